//! Log lines for changes of a node's role and readiness.

use quorate_guest::settings::Cluster;
use quorate_protocol::replica::{Cause, Readiness, Role};
use tracing::info;

use crate::admin::NodeState;

pub(super) fn log_role(cluster: &Cluster, role: Role, cause: Option<Cause>) {
    let (role, term, sequencer) = match role {
        Role::Follower(sequencer) => ("follower", None, sequencer.map(|node| cluster.name_of(node))),
        Role::Candidate(term) => ("candidate", Some(term.0), None),
        Role::Sequencer(term) => ("sequencer", Some(term.0), None),
    };
    let (sequencer, cause) = (sequencer.as_deref(), cause.map(describe));
    info!(role, term, sequencer, cause, "role changed");
}

pub(super) fn log_readiness(readiness: Readiness) {
    info!(readiness = NodeState::from(readiness).to_string(), "readiness changed");
}

fn describe(cause: Cause) -> String {
    let text = match cause {
        Cause::SequencerSilent(ms) => return format!("the sequencer was silent for {ms} ms"),
        Cause::LeaseEnded => "the lease expired",
        Cause::SequencerLost => "the link to the sequencer broke, or the sequencer stepped down",
        Cause::LogStuck => "the log made no progress, or was unreadable, for longer than the lease",
        Cause::TooSlow => "this node executes the guest too slowly",
        Cause::Alone => "this node is not ready, and reaches no node that is",
        Cause::VotedOut => "a majority reports that the sequencer omits their inputs",
        Cause::Draining => "this node is draining",
        Cause::Moved => "the lease moves to a healthier host, or to one that writes to the database faster",
        Cause::Replaced => "another node holds the lease",
    };
    text.to_owned()
}
