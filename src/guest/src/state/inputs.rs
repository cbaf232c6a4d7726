//! What the log says in the machine's terms, and the reverse.

use machine::SnapshotAction;
use machine::{ClusterView, Input};
use quorate_protocol::log::{AgreedTime, Button, Entry, Size, SnapshotCommand, SnapshotVerb};
use quorate_protocol::replica::Activity;
use quorate_protocol::replica::cluster_state::ClusterState;

pub(super) fn pressed(button: Button) -> Input {
    match button {
        Button::Reset => Input::Reset,
        Button::Power => Input::PowerButton,
        Button::Clear => Input::Clear,
        Button::Off => Input::PowerCut,
    }
}

/// The machine drops sizes that it cannot have.
pub(super) fn resized(size: Size) -> impl Iterator<Item = Input> {
    let bytes = size.ram_mb.map(|mb| u64::from(mb) << 20);
    let memory = bytes.map(|bytes| Input::Memory { bytes });
    memory.into_iter().chain(size.cpus.map(Input::Processors))
}

/// What an aware guest is told when `entry` starts at `time`. `cluster_state` has taken the entry in. The nodes' names are not
/// here: they are
/// not in the log, and may differ between the nodes' settings.
pub(super) fn told(entry: &Entry, time: machine::AgreedTime, cluster_state: &ClusterState) -> Input {
    Input::Cluster(ClusterView {
        index: entry.index.0,
        time,
        nodes: cluster_state.nodes(),
        ready: cluster_state.ready().iter().map(|node| node.0).collect(),
        sequencer: entry.author.0,
    })
}

/// `None`: `machine` cannot go back to that snapshot.
pub(super) fn snapshot(
    command: &SnapshotCommand,
    machine: &machine::Machine,
    cluster_state: &ClusterState,
) -> Option<machine::Input> {
    let name = command.name.as_str().to_owned();
    let action = match command.verb {
        SnapshotVerb::Create => SnapshotAction::Create {
            real_ns: machine.time().0.saturating_add_signed(cluster_state.ahead_ns()),
        },
        SnapshotVerb::Revert => {
            let all = machine.snapshots();
            let is_possible = all.iter().any(|it| it.name == name) && all.iter().all(|it| it.complete);
            is_possible.then_some(SnapshotAction::Revert)?
        }
        SnapshotVerb::Delete => SnapshotAction::Delete,
    };
    Some(machine::Input::Snapshot { name, action })
}

/// Whether `input` starts a machine that has failed.
pub(super) fn restarts(input: &machine::Input) -> bool {
    match input {
        machine::Input::Snapshot { action, .. } => *action == SnapshotAction::Revert,
        input => matches!(input, machine::Input::Reset | machine::Input::Clear),
    }
}

pub(super) fn activity(of: machine::Activity) -> Activity {
    match of {
        machine::Activity::Busy => Activity::Busy,
        machine::Activity::Idle { next_timer } => Activity::Idle {
            next_timer: next_timer.map(|time| AgreedTime(time.0)),
        },
        machine::Activity::Stopped => Activity::Stopped,
    }
}
