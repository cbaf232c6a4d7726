//! What a client of Debian's directory notices of a snapshot and of a change of nodes, and how long the commands take.

use std::time::{Duration, Instant};

use harness::lab::guests::directory_client;
use harness::lab::{Lab, guest};
use quorate_demo::topology::peer_address;
use quorate_guest::settings::{create_key_file, read_node_key};

use crate::over_release::{self, Program};
use crate::{Figures, setups};

const ROUNDS: usize = 5;
const TRANSACTIONS: usize = 20;

pub fn measure(figures: &mut Figures) {
    figures.medians("snapshots", ROUNDS, |round| over_release::measure(round, side));
}

fn side(round: &mut Figures, program: Program) {
    let lab = Lab::start(&setups::debian().with_release(program)).expect("the benchmarks need root and PostgreSQL");
    let timed = |verb: &str| {
        let begun = Instant::now();
        lab.prints(0, &["snapshot", verb, "one"]);
        begun.elapsed().as_secs_f64()
    };
    // Each time reaches through the next checkpoint, which stores the snapshot.
    let longest_gap = |act: &mut dyn FnMut()| -> Duration {
        let client = directory_client(&guest(389).ip().to_string());
        lab.wait("the client to begin", || client.done() > TRANSACTIONS);
        let begun = Instant::now();
        act();
        lab.wait_for_checkpoint();
        let transcript = client.finish();
        assert_eq!(transcript.broken(), None);
        transcript.longest_gap(Some(begun))
    };
    lab.wait_for_checkpoint();
    let without = longest_gap(&mut || ());
    let with = longest_gap(&mut || round.add("snapshot_create_s", timed("create")));
    round.add("snapshot_gap_ms", with.as_secs_f64() * 1000.0);
    round.add("snapshot_none_gap_ms", without.as_secs_f64() * 1000.0);
    round.add("snapshot_revert_s", timed("revert"));
    lab.wait_answering();
    lab.wait_for_checkpoint();

    let removed = longest_gap(&mut || drop(lab.prints(0, &["node", "remove", "node2"])));
    let file = lab.cluster.node_directory(0).join("new.key");
    create_key_file(&file).unwrap();
    let (new, key) = (
        format!("new={}", peer_address(2)),
        read_node_key(&file).unwrap().public(),
    );
    let added = longest_gap(&mut || drop(lab.prints(0, &["node", "add", &new, "--node-key", &key.to_string()])));
    round.add("node_remove_gap_ms", removed.as_secs_f64() * 1000.0);
    round.add("node_add_gap_ms", added.as_secs_f64() * 1000.0);
}
