//! A node that has lost its copy comes back from a checkpoint, and so does a whole cluster.

use harness::lab::{Lab, Setup, guest};
use quorate_demo::transactions::{Client, Transcript};

/// A checkpoint a second; few are kept. Each is gone before a node could load that of a Linux.
pub const OFTEN: &str = "\n[checkpoint]\nevery_s = 1\nkeep = 2\nkeep_s = 0\n";

/// The same, and nobody is ever taken off the list of members.
const OFTEN_AND_FIXED: &str = "\n[checkpoint]\nevery_s = 1\nkeep = 2\nkeep_s = 0\n\n[detect]\nenabled = false\n";

/// The directory's client.
pub fn directory_client() -> Client {
    harness::lab::guests::directory_client(&guest(389).ip().to_string())
}

/// Returns how many writes were acknowledged, and how many of them the client has found.
pub fn assert_unbroken(transcript: &Transcript) -> (u64, Option<u64>) {
    assert_eq!(transcript.broken(), None, "{}", transcript.errors);
    let (transactions, acknowledged, found) = transcript.counts();
    let gap = transcript.longest_gap(None);
    eprintln!("{transactions} transactions, {acknowledged} acknowledged, longest gap {gap:.0?}");
    (acknowledged, found)
}

pub fn ended_well(lab: &Lab, client: Client) {
    let (acknowledged, found) = assert_unbroken(&client.finish());
    assert_eq!(found, Some(acknowledged), "every acknowledged write is there");
    lab.assert_digests_equal();
}

/// Waits until `client` has done `more` further transactions.
pub fn goes_on(lab: &Lab, client: &Client, more: usize) {
    let enough = client.done() + more;
    lab.wait("the client to go on", || {
        assert!(client.alive(), "the client ended: {:?}", client.said().last());
        client.done() >= enough
    });
}

#[test]
fn one_node_and_then_all_come_back_from_checkpoints_under_load() {
    let Some(mut lab) = Lab::start(&Setup::debian()) else {
        return;
    };
    let client = directory_client();
    goes_on(&lab, &client, 20);
    lab.wait_for_checkpoints(2);
    let victim = harness::by_seed([lab.sequencer(), lab.follower(None)]);
    lab.cluster.kill(victim);
    std::fs::remove_dir_all(lab.cluster.node_directory(victim).join("test.copy")).unwrap();
    goes_on(&lab, &client, 20);
    lab.bring_up(&[victim]);
    assert!(lab.log(victim).contains("checkpoint loaded"), "{}", lab.log(victim));
    lab.assert_digests_equal();

    lab.wait_for_checkpoint();
    let loads = |lab: &Lab| [0, 1, 2].map(|index| lab.log(index).matches("checkpoint loaded").count());
    let before = loads(&lab);
    lab.restart(&[0, 1, 2]);
    goes_on(&lab, &client, 20);
    let after = loads(&lab);
    assert!(
        (0..3).all(|index| after[index] > before[index]),
        "{before:?}, {after:?}"
    );
    ended_well(&lab, client);
}

/// Who may answer is in the checkpoint: where the members are the same as before, no entry after it says so again.
#[test]
fn unchanged_members_answer_after_all_were_killed() {
    let setup = Setup {
        cluster_extra: OFTEN_AND_FIXED,
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let conversation = lab.converse();
    lab.wait_for_checkpoints(2);
    lab.restart(&[0, 1, 2]);
    assert!((0..3).all(|index| lab.log(index).contains("checkpoint loaded")));
    lab.wait_answering();
    lab.assert_survived(conversation);
}
