//! A guest that is left alone: its time passes without commits, and the log still says all that it does.

use std::io::{Read, Write};
use std::net::TcpStream;

use harness::by_seed;
use harness::lab::{Lab, Setup, StoreKind};
use quorate_demo::client::connect;

/// Waits until the guest's time has passed a whole second with at most four entries. Without open grants there are at least ten.
pub fn wait_until_open(lab: &Lab) {
    let node = lab.cluster.running()[0];
    let place = || lab.cluster.status(node).map(|it| (it.committed, it.agreed_time_ns));
    let mut first = None;
    lab.wait("open grants", || {
        let Some((index, time_ns)) = place() else { return false };
        let (first_index, first_ns) = *first.get_or_insert((index, time_ns));
        first.take_if(|_| index > first_index + 4).is_none() && time_ns > first_ns + 1_000_000_000
    });
}

fn echoes(stream: &mut TcpStream) {
    let mut answer = [0; 5];
    stream.write_all(b"hello").unwrap();
    stream.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"hello");
}

#[test]
fn a_silent_connection_outlives_a_failover_and_a_move_during_an_open_grant() {
    failover_and_move(StoreKind::BuiltIn);
}

#[test]
fn so_it_does_beside_a_database() {
    failover_and_move(by_seed([StoreKind::Postgres, StoreKind::Sqlite]));
}

fn failover_and_move(store: StoreKind) {
    let Some(mut lab) = Lab::start(&Setup::floating().with_store(store)) else {
        return;
    };
    let mut stream = connect(lab.guest(7)).unwrap();
    echoes(&mut stream);
    wait_until_open(&lab);
    let lost = lab.gather_roles();
    lab.power_off(lost);
    echoes(&mut stream);
    lab.power_on(lost);
    lab.cluster.wait_members().unwrap();
    lab.wait_answering();

    wait_until_open(&lab);
    let file = lab.cluster.node_directory(0).with_file_name("moved.db");
    lab.prints(0, &["db", "move", &format!("sqlite:{}", file.display())]);
    echoes(&mut stream);
    lab.wait_answering();

    assert_replay_has_digest(&lab);
}

/// The nodes run the repeats at the horizon, and a replay runs them with the next entry.
pub fn assert_replay_has_digest(lab: &Lab) {
    wait_until_open(lab);
    let digests = lab.cluster.digests(&[0, 1, 2]).unwrap();
    assert!(digests.iter().all(|it| *it == digests[0]), "{digests:?}");
    let (index, digest) = &digests[0];
    let replayed = lab.prints(1, &["replay", "--json", "--to", &index.to_string()]);
    assert!(replayed.contains(digest), "{digest}: {replayed}");
    assert!((0..3).all(|node| !lab.log(node).contains("cuts the open grant")));
}
