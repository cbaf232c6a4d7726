//! What all stories do with their nodes: start them, and choose the one that dies.

use std::time::Duration;

use quorate_host::clock;

use crate::cities::Distances;
use crate::cluster::{Cluster, Spec};
use crate::story::Story;
use crate::topology::node;
use crate::{DemoError, Options, Show, Victim, city_clients, io_error};

/// Patience for the nodes to get ready: the engine starts in milliseconds, a first database connection in a second, and a
/// guest's disk images are hashed.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The same for an image of any length, which every node hashes and perhaps unpacks.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(600);

/// Start the nodes and wait until they are ready. `guest`: the lines of `[guest]`; further lines: of `[network]`, and of the rest of
/// cluster.toml.
pub(crate) fn start(
    options: &Options,
    guest: String,
    [network_extra, mut cluster_extra]: [String; 2],
    story: &Story,
) -> Result<Cluster, DemoError> {
    let program = std::env::current_exe().map_err(io_error("find the program's own file"))?;
    if let Some(Distances { between, database }) = &options.distances {
        story.say(&format!(
            "The nodes are connected by a simulated WAN with a round-trip time of {between:?}. A commit takes"
        ));
        let each = database.iter().enumerate();
        let each: Vec<String> = each
            .map(|(index, time)| format!("{time:?} from {}", node(index)))
            .collect();
        story.say(&format!("  {}, where the database has its leader", each.join(", ")));
        cluster_extra += city_clients::SETTINGS;
    }
    let spec = Spec {
        program,
        nodes: options.nodes,
        // A database may hold logs of earlier demos.
        machine: format!("demo-{:x}", clock::wall_ns() / 1_000_000),
        store: options.store.clone(),
        stores: Vec::new(),
        guest,
        network_extra,
        mode: "nat",
        egress: "ingress-owner",
        cluster_extra,
        node_extra: String::new(),
        second_card: false,
        own_addresses: false,
        distances: options.distances.clone(),
    };
    let step = story.step("starting the nodes");
    let cluster = Cluster::start(spec, &options.directory)?;
    cluster.wait_ready(match options.show {
        Show::Image(_) => IMAGE_TIMEOUT,
        _ => START_TIMEOUT,
    })?;
    step.done(&format!(
        "{} nodes ready, {} sequences the log",
        options.nodes,
        cluster.sequencer().map_or("no node".into(), node)
    ));
    Ok(cluster)
}

/// The node that is to die. A sequencer's host first gets the leader of the built-in store, too, which is the worst case.
pub(crate) fn victim(kill: Victim, cluster: &Cluster) -> Option<usize> {
    let sequencer = cluster.sequencer();
    match kill {
        // If that fails, the story says what the host has instead.
        Victim::Sequencer => sequencer.inspect(|index| drop(cluster.lead_store(*index))),
        Victim::Follower => cluster.running().into_iter().find(|&index| Some(index) != sequencer),
        Victim::None => None,
    }
}

/// What a victim is called.
pub(crate) fn role(kill: Victim) -> &'static str {
    if kill == Victim::Sequencer {
        "sequencer"
    } else {
        "follower"
    }
}
