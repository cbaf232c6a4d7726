//! What the log says, in the machine's terms.

use machine::{ClusterView, Input};
use quorate_protocol::log::{Button, Entry, Size};
use quorate_protocol::replica::cluster_state::ClusterState;

pub(super) fn pressed(button: Button) -> Input {
    match button {
        Button::Reset => Input::Reset,
        Button::Power => Input::PowerButton,
        Button::Clear => Input::Clear,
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
