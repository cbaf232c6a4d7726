//! Something breaks while clients are in the middle of their transfers; they must not notice more than a pause.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::scope;
use std::time::Duration;

use harness::by_seed;
use harness::echo::assert_whole;
use harness::lab::{Lab, Setup, StoreKind, guest};
use harness::network::interface_counters;
use quorate_demo::client::{Conversation, Pace};
use quorate_demo::topology::node;
use quorate_node::admin::NodeRole;
use quorate_protocol::replica::Readiness;

use harness::bulk;

/// Of each transfer that is under way when the fault strikes. At some 5 MB/s they last beyond it.
const BYTES: usize = 10 << 20;
/// The fault strikes when every transfer has moved one part in so many: in their middle, however fast they are.
const UNDER_WAY: u64 = 8;

/// Upload, download, echo and a conversation run; `strike` happens in their middle. All must end with every byte right.
fn transfers_survive(lab: &mut Lab, strike: impl FnOnce(&mut Lab)) {
    let (data, conversation) = (bulk::payload(BYTES), lab.converse());
    let moved: [AtomicU64; 3] = Default::default();
    scope(|scope| {
        let [up, down, back] = &moved;
        let transfers = [
            ("upload", scope.spawn(|| bulk::upload_counted(guest(80), &data, up))),
            (
                "download",
                scope.spawn(|| bulk::download_counted(guest(80), BYTES, down)),
            ),
            ("echo", scope.spawn(|| bulk::echo_counted(guest(7), &data, back))),
        ];
        lab.wait("the transfers to be under way", || {
            moved
                .iter()
                .all(|moved| moved.load(Ordering::Relaxed) > BYTES as u64 / UNDER_WAY)
        });
        for (name, thread) in &transfers {
            assert!(
                !thread.is_finished(),
                "the {name} ended before the fault: make it larger"
            );
        }
        strike(lab);
        for (name, thread) in transfers {
            let transfer = thread.join().unwrap();
            let transfer = transfer.unwrap_or_else(|error| panic!("{name}: {error}"));
            let (size_mib, took, gap) = (transfer.bytes >> 20, transfer.took, transfer.longest_gap);
            eprintln!("{name}: {size_mib} MiB in {took:.1?}, longest gap {gap:.0?}");
        }
    });
    assert_whole(conversation);
}

fn sequencer_killed(store: StoreKind) {
    let Some(mut lab) = Lab::start(&Setup::on(store)) else {
        return;
    };
    transfers_survive(&mut lab, |lab| {
        let victim = lab.sequencer();
        lab.cluster.kill(victim);
    });
    lab.sequencer();
    lab.assert_digests_equal();
}

#[test]
fn sequencer_killed_on_the_built_in_store() {
    sequencer_killed(StoreKind::BuiltIn);
}

#[test]
fn sequencer_killed_on_postgres() {
    sequencer_killed(StoreKind::Postgres);
}

/// What the survivors repeat of a conversation is what the client did not acknowledge, not all they remember of it.
#[test]
fn what_the_client_has_is_not_repeated() {
    let Some(mut lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let victim = lab.follower(None);
    lab.prefer(victim);
    let conversation = Conversation::start(guest(7), 256, Pace::Every(Duration::from_millis(5))).unwrap();
    // Nobody would repeat what is older than a second.
    lab.wait("400 echoes", || conversation.echoes() >= 400);
    lab.cluster.kill_node(victim);
    let has_repeated = |index| lab.cluster.status(index).is_some_and(|it| it.edge.repeated > 0);
    lab.wait("the repetition", || lab.cluster.running().into_iter().all(has_repeated));
    lab.goes_on(&conversation);
    assert_whole(conversation);
    for survivor in lab.cluster.running() {
        let repeated = lab.cluster.status(survivor).unwrap().edge.repeated;
        assert!(
            (1..60).contains(&repeated),
            "node{survivor} repeated {repeated} segments"
        );
    }
    lab.assert_digests_equal();
}

/// The node that takes the traffic in is a follower, and dies.
#[test]
fn follower_killed_and_restarted() {
    let Some(mut lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let victim = lab.follower(None);
    lab.prefer(victim);
    transfers_survive(&mut lab, |lab| {
        lab.cluster.kill(victim);
    });
    lab.assert_digests_equal();
    lab.bring_up(&[victim]);
    lab.assert_digests_equal();
}

#[test]
fn uplink_cut_and_mended() {
    let Some(mut lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let victim = lab.follower(None);
    lab.prefer(victim);
    transfers_survive(&mut lab, |lab| lab.cluster.topology.set_uplink(victim, false).unwrap());
    lab.wait_readiness(victim, Readiness::EdgeUnfit);
    lab.cluster.topology.set_uplink(victim, true).unwrap();
    lab.wait_ready();
    lab.assert_digests_equal();
}

/// Frames that ever left node `index` through its TAP, as its kernel counts them.
fn frames_out(index: usize) -> u64 {
    interface_counters(&node(index))["vm0"][1] // received packets: what came out of the TAP
}

/// What a node knew of the log counts for `confirm_max_ms`, 1.5 s.
const FORGOTTEN_AFTER: Duration = Duration::from_millis(1600);

/// Stop the sequencer in the middle of its work until another one serves and its lease is long over, while every node emits
/// everything. Returns the
/// cluster, the stopped node, the conversation, and the stopped node's `frames_out`.
fn sequencer_paused() -> Option<(Lab, usize, Conversation, u64)> {
    let setup = Setup {
        egress: "all",
        ..Setup::on(StoreKind::Postgres)
    };
    let mut lab = Lab::start(&setup)?;
    let victim = lab.sequencer();
    lab.prefer(lab.follower(None));
    let conversation = lab.converse();
    let emitted = |lab: &Lab| lab.cluster.status(victim).map(|status| status.edge.frames_out);
    lab.wait("the sequencer to emit", || {
        emitted(&lab).is_some_and(|count| count > 100)
    });
    lab.cluster.pause(victim);
    std::thread::sleep(FORGOTTEN_AFTER);
    lab.sequencer(); // another one
    lab.goes_on(&conversation);
    Some((lab, victim, conversation, frames_out(victim)))
}

fn ends_well(lab: &Lab, conversation: Conversation) {
    lab.wait_ready();
    lab.assert_survived(conversation);
}

/// It wakes up without its database: from the first moment on not one frame may leave it, though the policy has every
/// node emit everything and its executor holds entries from before.
#[test]
fn sequencer_paused_past_its_lease_stays_silent() {
    let Some((mut lab, victim, conversation, emitted)) = sequencer_paused() else {
        return;
    };
    lab.gateways[victim].set_cut(true);
    lab.cluster.resume(victim);
    lab.wait_readiness(victim, Readiness::Unconfirmed);
    lab.goes_on(&conversation);
    assert_eq!(
        frames_out(victim),
        emitted,
        "a node that cannot confirm the log emitted"
    );
    let status = lab.cluster.status(victim).unwrap();
    assert_ne!(status.role, NodeRole::Sequencer);
    lab.gateways[victim].set_cut(false);
    ends_well(&lab, conversation);
    assert!(frames_out(victim) > emitted, "it is back and emits again");
}

/// It wakes up with its database at hand, believes for a moment that it sequences, and must not get anything into the log:
/// no entry of its term comes after its successor's barrier.
#[test]
fn sequencer_paused_past_its_lease_appends_nothing() {
    let Some((mut lab, victim, conversation, _)) = sequencer_paused() else {
        return;
    };
    lab.cluster.resume(victim);
    lab.wait_ready();
    lab.goes_on(&conversation);
    let log = lab.prints(victim, &["log", "tail", "-n", "1000000", "--json"]);
    let entries = log
        .lines()
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let terms: Vec<u64> = entries.map(|entry| entry["term"].as_u64().unwrap()).collect();
    assert!(terms.is_sorted(), "an entry of an older term follows");
    let last = *terms.last().unwrap();
    assert!(
        (2..=3).contains(&last),
        "one takeover, two if the nodes were slow: {last}"
    );
    lab.prints(victim, &["log", "verify"]);
    ends_well(&lab, conversation);
}

/// It hears of every commit and goes along with the guest, and lets nothing out: what it hears might be a sequencer's that
/// was replaced.
#[test]
fn a_node_that_cannot_confirm_the_log_applies_and_stays_silent() {
    let setup = Setup {
        egress: "all",
        ..Setup::on(StoreKind::Postgres)
    };
    let Some(lab) = Lab::start(&setup) else { return };
    let sequencer = lab.sequencer();
    let victim = lab.follower(None);
    lab.prefer(sequencer);
    let conversation = lab.converse();
    lab.gateways[victim].set_cut(true);
    lab.wait_readiness(victim, Readiness::Unconfirmed);
    let (emitted, before) = (frames_out(victim), lab.cluster.status(victim).unwrap());
    let withheld = |lab: &Lab| lab.cluster.status(victim).unwrap().edge.withheld;
    lab.wait("outputs to withhold", || withheld(&lab) > before.edge.withheld + 100);
    assert_eq!(frames_out(victim), emitted, "it emitted");
    assert!(lab.cluster.status(victim).unwrap().applied > before.applied);
    lab.gateways[victim].set_cut(false);
    ends_well(&lab, conversation);
}

#[test]
fn the_database_writes_each_frame_once_and_one_node_loses_it() {
    let Some(mut lab) = Lab::start(&Setup::on(StoreKind::Postgres)) else {
        return;
    };
    let wal_bytes = |lab: &Lab| {
        lab.sql("SELECT pg_current_wal_lsn() - '0/0'")
            .trim()
            .parse::<f64>()
            .unwrap()
    };
    let (before, upload) = (wal_bytes(&lab), bulk::payload(4_000_000));
    bulk::upload(guest(80), &upload).unwrap();
    // A frame of 1,514 bytes carries 1,448 of the upload.
    let ratio = (wal_bytes(&lab) - before) / (upload.len() as f64 * 1514.0 / 1448.0);
    assert!(ratio <= 1.2, "the database writes each frame {ratio} times");

    let victim = lab.sequencer();
    transfers_survive(&mut lab, |lab| lab.gateways[victim].set_cut(true));
    lab.wait_readiness(victim, Readiness::Unconfirmed);
    assert_ne!(lab.sequencer(), victim);
    lab.gateways[victim].set_cut(false);
    lab.wait_ready();
    lab.assert_digests_equal();
}

/// Nobody reaches the database: the guest stands still, and goes on where it was.
#[test]
fn everybody_loses_the_database() {
    let Some(mut lab) = Lab::start(&Setup::on(StoreKind::Postgres)) else {
        return;
    };
    transfers_survive(&mut lab, |lab| {
        lab.gateways.iter().for_each(|gateway| gateway.set_cut(true));
        let unready = |lab: &Lab| {
            let statuses = (0..3).map(|index| lab.cluster.status(index).unwrap());
            statuses
                .into_iter()
                .all(|status| status.readiness == Readiness::Unconfirmed)
        };
        lab.wait("every node to notice", || unready(lab));
        let applied = |lab: &Lab| (0..3).map(|index| lab.cluster.status(index).unwrap().applied).max();
        let committed = (0..3).map(|index| lab.cluster.status(index).unwrap().committed).max();
        lab.wait("the committed entries to run", || applied(lab) >= committed);
        let stood_at = applied(lab);
        std::thread::sleep(Duration::from_secs(1)); // the guest must stand still meanwhile
        assert_eq!(applied(lab), stood_at, "the guest went on without the database");
        lab.gateways.iter().for_each(|gateway| gateway.set_cut(false));
    });
    lab.wait_ready();
    lab.assert_digests_equal();
}

#[test]
fn database_down_at_the_start() {
    let setup = Setup {
        database_down: true,
        ..Setup::on(StoreKind::Postgres)
    };
    let Some(mut lab) = Lab::start_nodes(&setup) else {
        return;
    };
    let waiting = |index| lab.log(index).contains("waiting for the database");
    lab.wait("the nodes to say that they wait", || (0..3).all(waiting));
    for index in 0..3 {
        assert_eq!(lab.cluster.ended(index), None, "a node gave up");
        lab.gateways[index].set_cut(false);
    }
    lab.wait_answering();
    lab.assert_digests_equal();
}

/// It still reads the log in the database. What comes in through a follower would reach no sequencer.
#[test]
fn the_ingress_node_or_the_sequencer_is_alone_on_the_peer_network() {
    let Some(mut lab) = Lab::start(&Setup::on(StoreKind::Postgres)) else {
        return;
    };
    let ingress = lab.follower(None);
    let victim = by_seed([ingress, lab.sequencer()]);
    lab.prefer(ingress);
    transfers_survive(&mut lab, |lab| {
        lab.cluster.topology.set_peer_link(victim, false).unwrap()
    });
    lab.wait_readiness(victim, Readiness::Unlisted);
    lab.cluster.topology.set_peer_link(victim, true).unwrap();
    lab.wait_ready();
    lab.assert_digests_equal();
}
