//! `quorate status`: how a node is and how it sees the others; or how all are, as the database says.

mod database;
mod guest;

use std::fmt::Write as _;
use std::io::{self, IsTerminal};
use std::mem::take;
use std::path::Path;

use clap::Args;
use comfy_table::Table;
use quorate_guest::explain::rfc3339;
use quorate_guest::settings::Config;
use quorate_manage::install::check_restored;
use quorate_manage::running::{show_checkpoint, show_checkpoints};
use quorate_membership::tolerance::Tolerance;
use quorate_node::admin::probes::PathStatus;
use quorate_node::admin::{
    AdminError, Client, EvictedNode, NodeRole, NodeState, NodeStatus, PeerStatus, Process, Status, StoppedMachine, word,
};
use quorate_node::load::HostCondition;
use quorate_protocol::log::AgreedTime;
use quorate_protocol::replica::Readiness;
use serde::Serialize;
use serde_json::json;

use super::admin::SocketArgs;
use super::log::StoreArgs;
use super::machines::{self, Machine};
use super::{Exit, Failure};
use crate::output::{print, print_json};

/// Arguments of `status`.
#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    socket: SocketArgs,
    /// Read the nodes' heartbeats from the store, instead of asking this host's node
    #[arg(long, conflicts_with = "socket")]
    from_database: bool,
    #[command(flatten)]
    store: StoreArgs,
    /// Print one JSON object, or an array of objects if the command covers several machines
    #[arg(long)]
    pub(super) json: bool,
}

impl StatusArgs {
    pub(super) fn asks_database(&self) -> bool {
        self.from_database
    }

    /// Whether they name neither a socket nor a database.
    pub(super) fn is_of_this_host(&self) -> bool {
        !self.socket.is_named() && !self.store.is_named()
    }
}

pub(super) fn status(arguments: &StatusArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    if arguments.from_database || arguments.store.is_named() {
        return database::from_database(arguments, config);
    }
    let mut status = of_node(&arguments.socket.path(config)?)?;
    if arguments.json {
        return print_json(&Judged::of(status));
    }
    let survey = status.survey();
    let (paths, hosts, health) = (
        take(&mut status.paths),
        take(&mut status.hosts),
        take(&mut status.health),
    );
    // The monitors have no verdict on a host whose datagrams do not arrive.
    let is_judged = |name: &String| health.iter().any(|it| it.host == *name && it.vitals.is_some());
    let others = Vec::from_iter(hosts.into_iter().filter(|it| !is_judged(&it.node)));
    let waits = status
        .waits
        .as_ref()
        .filter(|_| status.behind.is_none())
        .map(|what| format!("The node is {what}.\n"));
    let health = waits.unwrap_or_default() + &crate::health::show(&health);
    let members = survey.as_ref().map(super::member::show).unwrap_or_default();
    // The rows below tell what the guest did last, which looks harmless during an outage.
    let outage = survey.iter().map(|it| &it.tolerance).find(|it| it.spare_hosts < 0);
    let outage = outage.map_or_else(String::new, |it| format!("{}: {}\n", status.machine, it.summary));
    print(
        format!(
            "{}{outage}{}\n{}{}{}{health}{members}",
            guest::headlines(&status),
            show(&status),
            show_nodes(&status.nodes),
            show_paths(&paths),
            show_slow(&others)
        )
        .as_bytes(),
    )
}

/// For a command that shows all nodes, which the database can show too.
pub(super) fn of_node(socket: &Path) -> Result<Status, Failure> {
    match Client::connect(socket) {
        Err(error @ AdminError::NotRunning(_)) => {
            let stopped = Failure::from(error);
            let others = "`quorate status --from-database` shows the other nodes";
            Err(Failure::new(
                stopped.exit,
                stopped.what(),
                format!("{}. {others}", stopped.fix()),
            ))
        }
        client => Ok(client?.status()?),
    }
}

#[derive(Serialize)]
struct Judged {
    #[serde(flatten)]
    status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    tolerance: Option<Tolerance>,
    #[serde(flatten)]
    health: crate::health::Keys,
}

impl Judged {
    fn of(mut status: Status) -> Judged {
        // The first release's name of this counter. Metrics have only one name, so that their sum is right.
        let dropped = &mut status.edge.dropped;
        if let Some(&count) = dropped.get("not_ip") {
            dropped.insert("not_ipv4".to_owned(), count);
        }
        Judged {
            tolerance: status.survey().map(|survey| survey.tolerance),
            health: crate::health::keys(&status.health),
            // Only the program itself reads these parts, so their form may change.
            status: Status {
                health: Vec::new(),
                reports: Vec::new(),
                usage: None,
                waits: None,
                ..status
            },
        }
    }
}

/// Of this host's part in each of the `machines`.
pub(super) fn of_all(arguments: &StatusArgs, machines: &[Machine]) -> Result<(), Failure> {
    let config = |machine: &Machine| {
        let config = Config::in_force(&machine.file)?;
        check_restored(&machine.file, &config, Exit::Temporary).map(|()| config)
    };
    if arguments.json {
        return machines::each_as_json(machines, |machine, all| {
            all.push(match machine.has_node() {
                true => json!(Judged::of(arguments.socket.connect(|| config(machine))?.status()?)),
                false => super::member::as_json(&machine.site()?)?,
            });
            Ok(())
        });
    }
    machines::each_headed(machines, |machine| match machine.has_node() {
        true => status(arguments, || config(machine)),
        false => super::member::report(&machine.site()?, false),
    })
}

fn show_slow(hosts: &[HostCondition]) -> String {
    let all = hosts
        .iter()
        .flat_map(|host| host.slow.iter().map(|slow| (&host.node, slow)));
    all.map(|(node, slow)| format!("The {} is slow on {node}: {}.\n", word(&slow.part), slow.found))
        .collect()
}

/// A line for each node that the probes do not reach.
fn show_paths(paths: &[PathStatus]) -> String {
    let has_several = paths.iter().any(|path| path.nic > 0);
    let line = |PathStatus {
                    node,
                    nic,
                    reached,
                    hop,
                }: &PathStatus| {
        let at = if has_several {
            format!(" at NIC {nic}")
        } else {
            String::new()
        };
        match (hop, reached) {
            (Some(hop), _) => format!("Clients cannot reach node {node}{at}: {hop}.\n"),
            (None, Some(false)) => format!("No probe reaches node {node}{at}. Run `quorate check` on {node}.\n"),
            (None, _) => String::new(),
        }
    };
    paths.iter().map(line).collect()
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
            "{} in term {} (sequencer: {sequencer})",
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
    guest::rows(status, &mut row);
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
        row("crashed", format!("{crash} (`quorate reset` restarts the guest)"));
    }
    if let Some(StoppedMachine { index, why }) = &status.stopped {
        row("stopped", format!("at entry {index}: {why}"));
        let advice =
            "this is a bug in quorate, not in the guest; `quorate reset` restarts the guest and keeps its disks";
        row("", advice.to_owned());
    }
    show_work(status, &mut row);
    format!("{}\n", table.trim_fmt())
}

/// What the database or the node's copy lacks.
fn show_losses(status: &Status, row: &mut impl FnMut(&str, String)) {
    if let Some(what) = &status.behind {
        row("", format!("{what}\n{}", quorate_manage::recover::ADVICE));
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
    for (reason, count) in &status.edge.drops {
        row("  dropped", format!("{count} {reason}"));
    }
    if let (Some(speaker), true) = (&status.speaker, status.edge.responder) {
        row("speaker", format!("{speaker} is chosen to answer ARP for the guest"));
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
    show_changes(status, row);
    if let Some(text) = show_checkpoints(status) {
        row("checkpoint", text);
    }
    if let Some(backup) = status.backup {
        let age = humantime::format_duration(std::time::Duration::from_secs(backup.age_ms.unwrap_or(0) / 1000));
        row("backup", format!("entry {}, {age} ago", backup.index));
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

/// Other versions and settings.
fn show_changes(status: &Status, row: &mut impl FnMut(&str, String)) {
    if let (Process::StandsIn, Some(version)) = (status.upgrade.process, &status.upgrade.version) {
        row(
            "upgrade",
            format!(
                "version {version} failed to take over, and this program runs as a fallback. Roll the upgrade back"
            ),
        );
    }
    if let Some(proposed) = status.upgrade.trial.as_ref().filter(|proposed| proposed.of_settings) {
        row(
            "settings",
            format!(
                "a change was proposed at entry {}; `quorate upgrade --cancel` cancels the change",
                proposed.since
            ),
        );
    } else if let Some(shadow_run) = &status.upgrade.trial {
        row(
            "shadow run",
            format!("version {} since entry {}", shadow_run.version, shadow_run.since),
        );
        shadow_run.nodes.iter().for_each(|node| row("", node.to_string()));
    }
}

fn show_peer(peer: &PeerStatus) -> String {
    let mut text = format!("{}: link {}", peer.node, if peer.link_up { "up" } else { "down" });
    if let Some(readiness) = peer.readiness {
        // A node that hangs keeps its link for a while. The table of nodes has the verdict.
        let _ = match readiness {
            // A node also drains when it is stopped, and then needs no `undrain`.
            Readiness::Draining if !peer.link_up => write!(text, "; last reported as drained or stopping"),
            Readiness::Draining => write!(
                text,
                "; last reported as drained (to undo, run `quorate node undrain` on {})",
                peer.node
            ),
            _ => write!(text, "; last reported as {}", show_readiness(readiness)),
        };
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
        Readiness::Unconfirmed => "not ready, because the log was not confirmed in time",
        Readiness::CatchingUp => "not ready, because it is catching up",
        Readiness::EdgeUnfit => "not ready, because an uplink or the TAP is down, or no probe gets through",
        Readiness::Draining => "drained; `quorate node undrain` puts the node back into service",
        Readiness::Unlisted => "not ready, because the sequencer does not see the node",
        Readiness::Split => "not ready, because the nodes' states differ and none has a majority; the guest is paused",
        Readiness::DatabaseBehind => "not ready, because the database lacks entries that a node has executed",
        Readiness::Evicted => {
            "not ready, because it was evicted when its state differed from the majority's; `quorate node readmit` allows the node to return"
        }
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
    use super::*;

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
        assert!(lines[at + 1].contains("`quorate reset` restarts the guest"), "{text}");
    }

    #[test]
    fn what_a_peer_has_reported_is_not_given_as_a_fact() {
        let mut peer = PeerStatus {
            node: "b".to_owned(),
            link_up: false,
            readiness: Some(Readiness::Ready),
            applied: Some(7),
            known: None,
            write_us: None,
            traffic: Default::default(),
        };
        assert_eq!(show_peer(&peer), "b: link down; last reported as ready, 7 applied");
        peer.link_up = true;
        assert!(show_peer(&peer).starts_with("b: link up; last reported as ready, 7 applied\n"));
        peer.readiness = Some(Readiness::Draining);
        assert!(show_peer(&peer).contains("drained (to undo, run `quorate node undrain` on b), 7 applied"));
        peer.link_up = false;
        assert!(show_peer(&peer).ends_with("reported as drained or stopping, 7 applied"));
    }
}
