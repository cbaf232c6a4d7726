//! `quorate status`: how a node is and how it sees the others; or how all are, as the database says.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, IsTerminal};

use clap::Args;
use comfy_table::Table;
use quorate_guest::config::{Cluster, Config, Detect};
use quorate_guest::explain::rfc3339;
use quorate_node::admin::{
    CheckpointStatus, DatabaseStatus, DigestVerdict, EvictedNode, NodeRole, NodeState, NodeStatus, PeerStatus, Process,
    Status, StoppedMachine, unword,
};
use quorate_protocol::log::{AgreedTime, LogError};
use quorate_protocol::replica::Readiness;
use quorate_store::Store as _;
use quorate_store::heartbeats::{Heartbeats as _, Seen};
use serde::Serialize;

use super::admin::SocketArgs;
use super::log::StoreArgs;
use super::{Failure, print, runtime};

/// Arguments of `status`.
#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    socket: SocketArgs,
    /// Read the nodes' heartbeats from the database instead of asking this node
    #[arg(long, conflicts_with = "socket")]
    from_database: bool,
    #[command(flatten)]
    store: StoreArgs,
    /// Print one JSON object
    #[arg(long)]
    pub(super) json: bool,
}

impl StatusArgs {
    /// Whether they name neither a socket nor a database.
    pub(super) fn is_of_this_host(&self) -> bool {
        !self.socket.is_named() && !self.store.is_named()
    }
}

pub(super) fn status(arguments: &StatusArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    if arguments.from_database || arguments.store.is_named() {
        return from_database(arguments, config);
    }
    let mut status = arguments.socket.connect(config)?.status()?;
    if arguments.json {
        // The first release's name of this counter. Metrics have only one name, so that their sum is right.
        let dropped = &mut status.edge.dropped;
        if let Some(&count) = dropped.get("not_ip") {
            dropped.insert("not_ipv4".to_owned(), count);
        }
        return print_json(&status);
    }
    let members = super::member::show(&status.store_members);
    print(format!("{}\n{}{members}", show(&status), show_nodes(&status.nodes)).as_bytes())
}

pub(super) fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    let json = serde_json::to_string_pretty(value).expect("string keys and no custom code");
    print(format!("{json}\n").as_bytes())
}

fn from_database(arguments: &StatusArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    // Who names a store has perhaps no settings here: then only nodes that ever wrote are known.
    let cluster = match arguments.store.is_named() {
        true => None,
        false => Some(config()?.cluster),
    };
    let target = arguments.store.target_of(cluster.as_ref())?;
    let status = runtime()?.block_on(async {
        let log = target.open().await?;
        let (seen, checkpoints) = (log.heartbeats().await?, log.agreed().await?);
        let newest = checkpoints.last().map(|header| (header.index.0, header.at_ns));
        Ok::<_, LogError>(database_status(&target.machine, cluster.as_ref(), &seen, newest))
    })?;
    if arguments.json {
        return print_json(&status);
    }
    let mut text = format!("machine {}, according to its database\n", status.machine);
    if let Some(checkpoint) = status.checkpoint {
        let _ = writeln!(text, "checkpoint {}", show_checkpoint(checkpoint));
    }
    for evicted in &status.evicted {
        let _ = writeln!(text, "evicted {}", show_evicted(evicted));
    }
    if let Some(index) = status.split {
        let _ = writeln!(text, "split {}", show_split(index));
    }
    print(format!("{text}\n{}", show_nodes(&status.nodes)).as_bytes())
}

/// What the heartbeats say. `newest`: index and agreed time of the newest checkpoint.
fn database_status(
    machine: &str,
    cluster: Option<&Cluster>,
    seen: &[Seen],
    newest: Option<(u64, u64)>,
) -> DatabaseStatus {
    let limit_ms = cluster
        .map_or(Detect::default(), |cluster| cluster.detect)
        .heartbeat_max_ms
        .get();
    let furthest = seen.iter().max_by_key(|seen| seen.heartbeat.applied);
    let evicted = furthest
        .map(|seen| seen.heartbeat.evicted.as_slice())
        .unwrap_or_default();
    let mut nodes: BTreeMap<usize, NodeStatus> = BTreeMap::new();
    for (place, node) in cluster.iter().flat_map(|cluster| cluster.nodes.iter().enumerate()) {
        nodes.insert(place, never_heard_of(&node.name));
    }
    for one in seen {
        let mut status = of_heartbeat(one, seen, limit_ms);
        if evicted.contains(&status.node) {
            status.state = NodeState::Evicted;
        }
        nodes.insert(usize::from(one.heartbeat.node.0), status);
    }
    DatabaseStatus {
        machine: machine.to_owned(),
        nodes: nodes.into_values().collect(),
        checkpoint: newest.map(|(index, at_ns)| CheckpointStatus {
            index,
            age_ms: furthest.map(|seen| seen.heartbeat.time.0.saturating_sub(at_ns) / 1_000_000),
        }),
        evicted: evicted
            .iter()
            .map(|node| EvictedNode {
                node: node.clone(),
                index: None,
            })
            .collect(),
        split: furthest.and_then(|seen| seen.heartbeat.split).map(|index| index.0),
    }
}

fn never_heard_of(name: &str) -> NodeStatus {
    NodeStatus {
        node: name.to_owned(),
        state: NodeState::Unknown,
        role: None,
        applied: None,
        lag_entries: None,
        lag_ms: None,
        digest: DigestVerdict::None,
        carrier: None,
        heartbeat_age_ms: None,
        heard_age_ms: None,
        version: None,
    }
}

fn of_heartbeat(one: &Seen, all: &[Seen], limit_ms: u64) -> NodeStatus {
    let (heartbeat, lost) = (&one.heartbeat, one.age_ms > limit_ms);
    let applied = all
        .iter()
        .map(|seen| seen.heartbeat.applied.0)
        .max()
        .unwrap_or_default();
    let time_ns = all.iter().map(|seen| seen.heartbeat.time.0).max().unwrap_or_default();
    let said = unword(&heartbeat.readiness).unwrap_or(NodeState::Unknown);
    NodeStatus {
        node: heartbeat.name.clone(),
        state: if lost { NodeState::LostDatabase } else { said },
        role: unword(&heartbeat.role).filter(|_| !lost),
        applied: Some(heartbeat.applied.0),
        lag_entries: Some(applied - heartbeat.applied.0),
        lag_ms: Some((time_ns - heartbeat.time.0) / 1_000_000),
        digest: verdict(one, all),
        carrier: Some(heartbeat.carrier).filter(|_| !lost),
        heartbeat_age_ms: Some(one.age_ms),
        heard_age_ms: None,
        version: Some(heartbeat.version.clone()),
    }
}

/// Heartbeats hold one vote each: it is compared with those on the same entry. The log has them all.
fn verdict(one: &Seen, all: &[Seen]) -> DigestVerdict {
    let Some((index, digest)) = one.heartbeat.voted else {
        return DigestVerdict::None;
    };
    let same = all.iter().filter_map(|seen| seen.heartbeat.voted);
    let same: Vec<[u8; 32]> = same.filter(|(at, _)| *at == index).map(|(_, digest)| digest).collect();
    let agreeing = same.iter().filter(|other| **other == digest).count();
    match (agreeing, same.len() - agreeing) {
        (1, 0) => DigestVerdict::Voted(index.0),
        (_, 0) => DigestVerdict::Agrees(index.0),
        (agreeing, others) if agreeing > others => DigestVerdict::Agrees(index.0),
        _ => DigestVerdict::Differs(index.0),
    }
}

/// A status for people.
fn show(status: &Status) -> String {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    let mut row = |name: &str, value: String| {
        table.add_row([name.to_owned(), value]);
    };
    let sequencer = status.sequencer.as_deref().unwrap_or("none known");
    row("machine", status.machine.clone());
    row(
        "node",
        format!(
            "{} (version {}, up {} s)",
            status.node,
            status.version,
            status.uptime_ms / 1000
        ),
    );
    row(
        "role",
        format!(
            "{}, sequencer {sequencer}, term {}",
            show_role(status.role),
            status.term
        ),
    );
    row("readiness", show_readiness(status.readiness).to_owned());
    show_losses(status, &mut row);
    row(
        "entries",
        format!(
            "{} committed, {} applied, lag {} ms",
            status.committed, status.applied, status.lag_ms
        ),
    );
    row(
        "guest",
        format!(
            "{}, agreed time {}",
            status.activity,
            rfc3339(AgreedTime(status.agreed_time_ns))
        ),
    );
    if let Some(cpus) = status.cpus {
        row("vCPUs", processors(cpus));
    }
    if let Some(memory) = &status.memory {
        row("memory", memory.to_string());
    }
    for (number, disk) in status
        .disks
        .iter()
        .enumerate()
        .filter(|(_, disk)| disk.written_bytes_max > 0)
    {
        let [written, max] = [disk.written_bytes, disk.written_bytes_max].map(|bytes| bytes.div_ceil(1 << 20));
        row("disk", format!("{number}: {written} of {max} MiB written"));
    }
    if let Some(crash) = &status.crash {
        row("crashed", format!("{crash} (`quorate reset` starts it again)"));
    }
    if let Some(StoppedMachine { index, why }) = &status.stopped {
        row("stopped", format!("at entry {index}: {why}"));
        let advice = "this is a bug in quorate, not in the guest; `quorate reset` starts it again and keeps its disks";
        row("", advice.to_owned());
    }
    show_work(status, &mut row);
    format!("{}\n", table.trim_fmt())
}

/// What the database or the node's copy lacks.
fn show_losses(status: &Status, row: &mut impl FnMut(&str, String)) {
    if let Some(what) = &status.behind {
        row("", format!("{what}\n{}", super::recover::ADVICE));
    }
    if let Some(why) = &status.copy_fault {
        row("copy", format!("incomplete: {why}"));
    }
}

fn processors(machine::CpuCount { on, wanted, max }: machine::CpuCount) -> String {
    match on == wanted {
        true => format!("{on} of at most {max}"),
        false => format!("{on} of at most {max}; {wanted} requested"),
    }
}

/// What it does, and with whom.
fn show_work(status: &Status, row: &mut impl FnMut(&str, String)) {
    let mut append = format!("p50 {} us, p99 {} us", status.append_p50_us, status.append_p99_us);
    if status.append_depth > 1 {
        let _ = write!(append, ", up to {} at once", status.append_depth);
    }
    row("append", append);
    row(
        "longest entry",
        format!("{} ms", status.longest_entry_us.div_ceil(1000)),
    );
    row("pending inputs", status.pending_inputs.to_string());
    row(
        "frames",
        format!("{} in, {} out", status.edge.frames_in, status.edge.frames_out),
    );
    // A node of an older version knows only the coarse reasons.
    let exact = Some(&status.edge.drops).filter(|drops| !drops.is_empty());
    for (reason, count) in exact.unwrap_or(&status.edge.dropped) {
        row("  dropped", format!("{count} {reason}"));
    }
    if let (Some(speaker), true) = (&status.speaker, status.edge.responder) {
        row("speaker", format!("{speaker} answers ARP for the guest"));
    }
    if let Some(digest) = &status.digest {
        row("digest", format!("{} {}", digest.index, digest.digest));
    }
    let available = if status.store_available { "" } else { " (not available)" };
    row(
        "store",
        format!("{}{available}{}", status.store, show_writes(status.write_us)),
    );
    for peer in &status.peers {
        row("peer", show_peer(peer));
    }
    if let (Process::StandsIn, Some(version)) = (status.upgrade.process, &status.upgrade.version) {
        row(
            "upgrade",
            format!("version {version} failed to take over, and this program runs as a fallback: roll back"),
        );
    }
    if let Some(trial) = &status.upgrade.trial {
        row(
            "shadow run",
            format!("version {} since entry {}", trial.version, trial.since),
        );
        trial.nodes.iter().for_each(|node| row("", node.to_string()));
    }
    if let Some(text) = show_checkpoints(status) {
        row("checkpoint", text);
    }
    if !status.operators.is_empty() {
        row("operators", status.operators.join(", "));
    }
    if status.ignored > 0 {
        row(
            "  ignored",
            format!("{} inputs that no operator signed", status.ignored),
        );
    }
    for evicted in &status.evicted {
        row("evicted", show_evicted(evicted));
    }
    if let Some(index) = status.split {
        row("split", show_split(index));
    }
}

fn show_peer(peer: &PeerStatus) -> String {
    let mut text = format!("{}: link {}", peer.node, if peer.link_up { "up" } else { "down" });
    if let Some(readiness) = peer.readiness {
        let _ = write!(text, ", {}", show_readiness(readiness));
    }
    if let Some(applied) = peer.applied {
        let _ = write!(text, ", {applied} applied");
    }
    text += &show_writes(peer.write_us);
    if peer.link_up {
        let traffic = peer.traffic;
        let [out, into] = [traffic.bytes_out_per_s, traffic.bytes_in_per_s].map(|bytes| bytes as f64 * 8e-6);
        let _ = match traffic.round_trip_us {
            Some(us) => write!(text, "\n  round trip {:.1} ms", us as f64 / 1e3),
            None => write!(text, "\n  no answer over UDP"),
        };
        let _ = write!(text, ", {out:.2} Mbit/s out, {into:.2} in");
    }
    text
}

fn show_writes(write_us: Option<u32>) -> String {
    let show = |us| format!(", writes in {:.1} ms", f64::from(us) / 1e3);
    write_us.map(show).unwrap_or_default()
}

fn show_role(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Follower => "follower",
        NodeRole::Candidate => "candidate",
        NodeRole::Sequencer => "sequencer",
    }
}

fn show_readiness(readiness: Readiness) -> &'static str {
    match readiness {
        Readiness::Ready => "ready",
        Readiness::Unconfirmed => "not ready: the log was not confirmed in time",
        Readiness::CatchingUp => "not ready: catching up",
        Readiness::EdgeUnfit => "not ready: an uplink or the TAP is down",
        Readiness::Draining => "drained; `quorate node undrain` puts it back into service",
        Readiness::Unlisted => "not ready: the sequencer does not see this node",
        Readiness::Split => "not ready: the nodes' states differ and none has a majority; the guest is paused",
        Readiness::DatabaseBehind => "not ready: the database lacks entries that a node has executed",
        Readiness::Evicted => {
            "not ready: evicted, its state differed from the majority's; `quorate node readmit` allows it to return"
        }
    }
}

/// The newest confirmed checkpoint, and what it lacks.
pub(super) fn show_checkpoints(status: &Status) -> Option<String> {
    let Some(all) = status.checkpoints else {
        return status.checkpoint.map(show_checkpoint);
    };
    let mut text = match status.checkpoint {
        Some(CheckpointStatus { index, .. }) => format!("{index}, {} s old", all.age_ms / 1000),
        None => format!("none after {} s", all.age_ms / 1000),
    };
    if all.is_overdue() {
        text += ": overdue";
    }
    if all.unstored_bytes >= 1 << 20 {
        let _ = write!(text, "; the guest has written {} MiB since", all.unstored_bytes >> 20);
    }
    if let Some(copy) = all.copy {
        let _ = write!(text, "; this node's copy has {copy}");
    }
    Some(text)
}

fn show_checkpoint(checkpoint: CheckpointStatus) -> String {
    match checkpoint.age_ms {
        Some(age_ms) => format!("{}, {} s old", checkpoint.index, age_ms / 1000),
        None => checkpoint.index.to_string(),
    }
}

fn show_evicted(evicted: &EvictedNode) -> String {
    match evicted.index {
        Some(index) => format!("{}: its state diverged at entry {index}", evicted.node),
        None => evicted.node.clone(),
    }
}

fn show_split(index: u64) -> String {
    format!(
        "no state has a majority at entry {index}; the guest is paused until the nodes have recomputed their states"
    )
}

/// All nodes for people, in colour on a terminal.
pub(super) fn show_nodes(nodes: &[NodeStatus]) -> String {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    let heads = [
        "NODE", "STATE", "ROLE", "APPLIED", "LAG", "DIGEST", "CARRIER", "DATABASE", "LINK", "VERSION",
    ];
    table.set_header(heads);
    for node in nodes {
        table.add_row(cells(node));
    }
    let colour = io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let mut text = String::new();
    for (at, line) in table.trim_fmt().lines().enumerate() {
        // Line 0 is the header.
        match at.checked_sub(1).and_then(|at| nodes.get(at)).filter(|_| colour) {
            Some(node) => {
                let _ = writeln!(text, "\x1b[{}m{line}\x1b[0m", colour_of(node.state));
            }
            None => {
                let _ = writeln!(text, "{line}");
            }
        }
    }
    text
}

fn cells(node: &NodeStatus) -> [String; 10] {
    let unknown = || "-".to_owned();
    let ago = |ms: Option<u64>| ms.map_or_else(unknown, |ms| format!("{ms} ms ago"));
    let lag = match (node.lag_entries, node.lag_ms) {
        (Some(entries), Some(ms)) => format!("{entries}, {ms} ms"),
        (Some(entries), None) => entries.to_string(),
        _ => unknown(),
    };
    let carrier = |up| if up { "up" } else { "down" };
    [
        node.node.clone(),
        node.state.to_string(),
        node.role.map_or_else(unknown, |role| show_role(role).to_owned()),
        node.applied.map_or_else(unknown, |index| index.to_string()),
        lag,
        node.digest.to_string(),
        node.carrier.map_or_else(unknown, |up| carrier(up).to_owned()),
        ago(node.heartbeat_age_ms),
        ago(node.heard_age_ms),
        node.version.clone().unwrap_or_else(unknown),
    ]
}

/// ANSI colours: red for what needs an operator, yellow for what may pass.
fn colour_of(state: NodeState) -> u8 {
    match state {
        NodeState::Ready => 32,
        NodeState::Unconfirmed
        | NodeState::CatchingUp
        | NodeState::EdgeUnfit
        | NodeState::Draining
        | NodeState::Unlisted => 33,
        _ => 31,
    }
}

#[cfg(test)]
#[path = "../../node/src/admin/test/sample.rs"]
mod sample;

#[cfg(test)]
mod tests {
    use quorate_protocol::log::{AgreedTime, Index, NodeId, Term};
    use quorate_store::heartbeats::Heartbeat;

    use super::*;

    fn seen(node: u16, applied: u64, age_ms: u64, digest: u8) -> Seen {
        Seen {
            heartbeat: Heartbeat {
                node: NodeId(node),
                name: format!("node{node}"),
                incarnation: 1,
                applied: Index(applied),
                time: AgreedTime(applied * 1_000_000_000),
                readiness: "ready".to_owned(),
                role: "follower".to_owned(),
                term: Term(1),
                carrier: true,
                voted: Some((Index(5), [digest; 32])),
                evicted: vec![],
                split: None,
                version: "1".to_owned(),
            },
            counter: 1,
            age_ms,
        }
    }

    #[test]
    fn a_machine_that_failed_is_said_with_what_to_do() {
        let mut status = super::sample::status();
        assert!(!show(&status).contains("stopped"));
        let why = "machine/src/bus.rs:146: rtc wants to run at ...".to_owned();
        status.stopped = Some(StoppedMachine { index: 4711, why });
        let text = show(&status);
        println!("{text}");
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        let at = lines.iter().position(|line| line.starts_with("stopped")).unwrap();
        assert!(lines[at].ends_with("at entry 4711: machine/src/bus.rs:146: rtc wants to run at ..."));
        assert!(lines[at + 1].contains("`quorate reset` starts it again"), "{text}");
    }

    #[test]
    fn the_database_alone_says_who_is_there() {
        let mut all = [seen(0, 10, 100, 1), seen(1, 8, 6_000, 1), seen(2, 9, 700, 2)];
        all[0].heartbeat.evicted.push("node2".to_owned());
        all[1].heartbeat.evicted.push("node0".to_owned()); // it is behind: what it knows does not count
        let status = database_status("door", None, &all, Some((7, 4_000_000_000)));
        let states: Vec<NodeState> = status.nodes.iter().map(|node| node.state).collect();
        assert_eq!(states, [NodeState::Ready, NodeState::LostDatabase, NodeState::Evicted]);
        let verdicts: Vec<DigestVerdict> = status.nodes.iter().map(|node| node.digest).collect();
        assert_eq!(
            verdicts,
            [
                DigestVerdict::Agrees(5),
                DigestVerdict::Agrees(5),
                DigestVerdict::Differs(5)
            ]
        );
        assert_eq!(
            (status.nodes[1].lag_entries, status.nodes[1].lag_ms),
            (Some(2), Some(2_000))
        );
        assert_eq!(status.checkpoint.and_then(|checkpoint| checkpoint.age_ms), Some(6_000));
        let table = show_nodes(&status.nodes);
        assert!(
            table.contains("lost (database)") && table.contains("6000 ms ago"),
            "{table}"
        );
        assert_eq!(table.lines().count(), 4, "{table}");
    }
}
