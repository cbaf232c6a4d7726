//! Checkpoints of PostgreSQL whose blocks only the nodes have.

use quorate_protocol::log::{Index, LogError};
use quorate_store::copies::{Checkpoints, Holder, Holders};
use quorate_store::{ChangedBlocks, Changes, Store};
use tokio::net::TcpListener;

use crate::checkpoints::{place_of, store_agreed};
use crate::postgres::started;
use crate::suite::Place;

const MAKE_HOLLOW: &str = r"UPDATE checkpoint SET description = '\xff51434f505901'";

#[tokio::test(flavor = "multi_thread")]
async fn one_that_expires_while_the_nodes_are_asked_has_no_blocks() {
    let Some(postgres) = started().await else { return };
    let (place, copy) = (Place::new(&postgres.url()), tempfile::tempdir().unwrap());
    for (question, expires) in (0..3).flat_map(|question| [(question, false), (question, true)]) {
        let peer = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let holder = |name: &str| Holder {
            name: name.to_owned(),
            address: peer.local_addr().unwrap(),
        };
        let log = place.begun(&format!("hollow-{question}-{expires}")).await;
        let log = log.with_holders(Some(Holders {
            own: Checkpoints(copy.path().to_owned()),
            nodes: vec![holder("own"), holder("peer")],
            keys: Ok(vec![[1; 32]]),
        }));
        store_agreed(&log, 1, None, &[]).await;
        postgres.psql(MAKE_HOLLOW).unwrap();
        let ask = async {
            Ok::<_, LogError>(match question {
                0 => log.blocks(Index(1), None, 1).await?.len(),
                1 => log.changes(ChangedBlocks::after(None), Index(1), 1).await?.len(),
                _ => log.contents_at(Index(1), vec![place_of((0, 0, 1))]).await?.len(),
            })
        };
        let hang_up = async {
            let _asked = peer.accept().await.unwrap();
            drop(peer);
            if expires {
                postgres.psql("DELETE FROM checkpoint").unwrap();
            }
        };
        match tokio::join!(ask, hang_up).0 {
            answer if expires => assert_eq!(answer, Ok(0)),
            answer => assert!(matches!(answer, Err(LogError::Unavailable(_))), "{answer:?}"),
        }
    }
}
