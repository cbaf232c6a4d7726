//! A log that no checkpoint shortens: strangers are refused before the database is full.

use std::net::TcpStream;
use std::time::Duration;

use harness::lab::{Lab, Setup, StoreKind, TIMEOUT, guest};

use crate::bulk;

#[test]
fn strangers_are_refused_before_the_database_is_full() {
    let Some(lab) = Lab::start(&Setup {
        cluster_extra: "\n[checkpoint]\nevery_s = 0\nlog_max_mb = 2\n",
        ..Setup::on(StoreKind::Sqlite)
    }) else {
        return;
    };
    let entry = lab.cluster.router.route().node.unwrap();
    let conversation = lab.converse();
    bulk::echo(guest(7), &bulk::payload(3_000_000)).unwrap();
    lab.cluster
        .wait_for("strangers to be refused", TIMEOUT, || {
            lab.log(entry).contains("refusing new clients")
        })
        .unwrap();
    let stranger = TcpStream::connect_timeout(&guest(7), Duration::from_secs(2));
    assert!(stranger.is_err(), "{stranger:?}");
    let heard = conversation.echoes();
    lab.cluster
        .wait_for("the known client to go on", TIMEOUT, || {
            conversation.echoes() > heard + 100
        })
        .unwrap();
    let transcript = conversation.finish();
    assert_eq!((transcript.broken.clone(), transcript.bytes_lost()), (None, 0));
    lab.assert_digests_equal();
}
