//! A [`Status`] as metrics.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use quorate_membership::health::{Fitness, HostHealth, Part};
use quorate_protocol::replica::Readiness;
use quorate_store::etcd::status::{MemberState, MemberStatus};

use crate::admin::{DigestVerdict, DiskStatus, NodeRole, NodeState, Service, Status};

/// What one request for metrics read.
#[derive(Debug)]
pub(super) struct Collected(pub(super) Status);

/// What this host's recorder has answered.
#[derive(Debug)]
pub(super) struct Recorded(pub(super) Option<quorate_history::request::State>);

impl Collector for Recorded {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let to = &mut encoder;
        flag(
            to,
            "recorder_up",
            "Whether this host's recorder answers",
            self.0.is_some(),
        )?;
        let incidents = self.0.iter().flat_map(|state| &state.incidents);
        let all = Vec::from_iter(incidents.map(|it| (it.kind(), it.key.host.clone().unwrap_or_default().to_string())));
        let all = all
            .iter()
            .map(|(kind, host)| ([("kind", *kind), ("of", host.as_str())], 1.0));
        labelled(to, "incident", "A condition that alarms now", all)
    }
}

impl Collector for Collected {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let to = &mut encoder;
        self.node(to)?;
        self.cluster(to)?;
        self.links(to)?;
        self.log(to)?;
        self.members(to)?;
        self.hosts(to)?;
        self.checkpoints(to)?;
        self.edge(to)
    }
}

impl Collected {
    fn node(&self, to: &mut DescriptorEncoder) -> fmt::Result {
        let Collected(status) = self;
        let of = [("version", status.version.as_str())];
        labelled(to, "build", "Version of the program", [(of, 1.0)])?;
        flag(
            to,
            "ready",
            "Whether the node is ready",
            status.readiness == Readiness::Ready,
        )?;
        flag(
            to,
            "drained",
            "Whether the node is drained",
            status.service != Service::In,
        )?;
        flag(
            to,
            "sequencer",
            "Whether the node is the sequencer, which appends to the log",
            status.role == NodeRole::Sequencer,
        )?;
        gauge(
            to,
            "uptime",
            "Time since the process started",
            Some(Unit::Seconds),
            seconds(status.uptime_ms),
        )?;
        let memory = quorate_host::child::own_memory_bytes(&["VmRSS"]);
        gauge(
            to,
            "memory",
            "Memory of the process, including the guest's, in bytes",
            Some(Unit::Bytes),
            memory as f64,
        )?;
        flag(
            to,
            "guest_crashed",
            "Whether the guest kernel panicked",
            status.crash.is_some(),
        )?;
        flag(
            to,
            "machine_stopped",
            "Whether the virtual machine failed for a reason outside the guest",
            status.stopped.is_some(),
        )?;
        self.guest(to)?;
        self.disks(to)?;
        counter(
            to,
            "instructions",
            "Instructions that the guest has executed",
            status.executed,
        )
    }

    fn guest(&self, to: &mut DescriptorEncoder) -> fmt::Result {
        flag(
            to,
            "guest_off",
            "Whether the guest is off",
            self.0.activity == "stopped",
        )
    }

    fn disks(&self, to: &mut DescriptorEncoder) -> fmt::Result {
        let disks: Vec<_> = (0..)
            .zip(&self.0.disks)
            .map(|(number, disk): (u8, _)| (number.to_string(), disk))
            .collect();
        let of = |what: fn(&DiskStatus) -> u64| {
            let values = disks
                .iter()
                .map(move |(number, disk)| ([("disk", number.as_str())], what(disk) as f64));
            values.collect::<Vec<_>>()
        };
        let (written, max) = (of(|disk| disk.written_bytes), of(|disk| disk.written_bytes_max));
        labelled(
            to,
            "disk_written_bytes",
            "Bytes of the disk that the guest has written",
            written,
        )?;
        labelled(to, "disk_written_max_bytes", "Write quota of the disk, in bytes", max)
    }

    /// As this node sees it.
    fn cluster(&self, to: &mut DescriptorEncoder) -> fmt::Result {
        let Collected(status) = self;
        let nodes = || status.nodes.iter().map(|node| ([("of", node.node.as_str())], node));
        let ready = nodes().map(|(of, node)| (of, f64::from(node.state == NodeState::Ready)));
        labelled(to, "node_ready", "Whether a node of the cluster is ready", ready)?;
        let lost = |state| matches!(state, NodeState::Lost | NodeState::LostLink | NodeState::LostDatabase);
        let lost = nodes().map(|(of, node)| (of, f64::from(lost(node.state))));
        labelled(
            to,
            "node_lost",
            "Whether a node is lost: it is silent on its peer link or in the database",
            lost,
        )?;
        let differs = |verdict| matches!(verdict, DigestVerdict::Differs(_));
        let differs = nodes().map(|(of, node)| (of, f64::from(differs(node.digest))));
        labelled(
            to,
            "node_differs",
            "Whether a node's state differs from the majority's",
            differs,
        )?;
        let lag = nodes().filter_map(|(of, node)| Some((of, seconds(node.lag_ms?))));
        labelled(to, "node_lag_seconds", "How far a node lags behind the log", lag)?;
        flag(
            to,
            "split",
            "Whether the nodes' states differ and none has a majority",
            status.split.is_some(),
        )
    }

    fn links(&self, to: &mut DescriptorEncoder) -> fmt::Result {
        let Collected(status) = self;
        let peers = || {
            status
                .peers
                .iter()
                .map(|peer| ([("of", peer.node.as_str())], peer.traffic))
        };
        let round_trips = peers().filter_map(|(of, traffic)| Some((of, traffic.round_trip_us? as f64 / 1e6)));
        labelled(
            to,
            "link_round_trip_seconds",
            "Round-trip time to another node",
            round_trips,
        )?;
        let sent = peers().map(|(of, traffic)| (of, traffic.bytes_out));
        counters(to, "link_sent_bytes", "Bytes sent to another node", sent)?;
        let received = peers().map(|(of, traffic)| (of, traffic.bytes_in));
        counters(to, "link_received_bytes", "Bytes received from another node", received)?;
        let help = "Maximum number of appends that the node may have in flight";
        gauge(to, "append_depth", help, None, status.append_depth.into())
    }

    fn hosts(&self, to: &mut DescriptorEncoder) -> fmt::Result {
        let Collected(Status { health, paths, .. }) = self;
        let each = |value: fn(&HostHealth) -> Option<f64>| {
            health
                .iter()
                .filter_map(move |it| Some(([("of", it.host.as_str())], value(it)?)))
        };
        let heard = each(|it| Some(it.vitals.is_some().into()));
        labelled(to, "host_heard", "Whether a host's datagrams arrive", heard)?;
        let sick = each(|it| Some((it.fitness == Fitness::Sick).into()));
        labelled(to, "host_sick", "Whether roles leave a host", sick)?;
        let free = each(|it| Some(it.vitals.as_ref()?.disk.free_bytes? as f64));
        labelled(to, "host_free_disk_bytes", "Free space in a host's state_dir", free)?;
        let fsync = each(|it| Some(f64::from(it.vitals.as_ref()?.disk.usual_us) / 1e6));
        labelled(to, "host_fsync_seconds", "Median time of a small write", fsync)?;
        let ahead = each(|it| Some(it.vitals.as_ref()?.clock_ahead_ms as f64 / 1e3));
        labelled(
            to,
            "host_clock_offset_seconds",
            "How far a host's clock is ahead",
            ahead,
        )?;
        let writes = each(|it| Some(crate::load::HostWrites::of(it)?.rate.bytes_per_day as f64));
        labelled(to, "host_daily_write_bytes", "What a host writes in a day", writes)?;
        let parts = health.iter().flat_map(|host| {
            let is_faulty = |part| host.ailments.iter().any(|it| it.part() == part);
            Part::ALL.map(|part| {
                (
                    [("of", host.host.as_str()), ("part", part.name())],
                    is_faulty(part).into(),
                )
            })
        });
        labelled(to, "host_faulty", "Whether a part of a host is slow or wrong", parts)?;
        let nics = Vec::from_iter(paths.iter().map(|path| path.nic.to_string()));
        let reached = paths.iter().zip(&nics).filter_map(|(path, nic)| {
            Some((
                [("of", path.node.as_str()), ("nic", nic.as_str())],
                path.reached?.into(),
            ))
        });
        labelled(to, "path_reached", "Whether probes reach a node", reached)
    }

    /// Only the built-in store has those of members.
    fn members(&self, to: &mut DescriptorEncoder) -> fmt::Result {
        let members = &self.0.store_members;
        let Some(survey) = self.0.survey() else {
            return Ok(());
        };
        let help = "How many hosts may fail now, whichever they are; negative while the guest is paused";
        gauge(to, "spare_hosts", help, None, survey.tolerance.spare_hosts as f64)?;
        if members.is_empty() {
            return Ok(());
        }
        let each =
            |value: fn(&MemberStatus) -> f64| members.iter().map(move |it| ([("of", it.member.as_str())], value(it)));
        let help = "How many more members of the store may fail before the guest pauses";
        gauge(to, "store_spare_members", help, None, survey.spare_votes() as f64)?;
        let up = each(|it| (it.state.is_up() && it.fault.is_none()).into());
        labelled(to, "store_member_up", "Whether a member votes, and has no fault", up)?;
        let leads = each(|it| (it.state == MemberState::Leader).into());
        labelled(to, "store_member_leader", "Whether a member leads", leads)?;
        let bytes = each(|it| it.database_bytes as f64);
        labelled(to, "store_member_database_bytes", "Size of a member's etcd file", bytes)?;
        let bytes = each(|it| it.memory_bytes as f64);
        labelled(to, "store_member_memory_bytes", "Memory of a member's etcd", bytes)
    }

    fn log(&self, to: &mut DescriptorEncoder) -> fmt::Result {
        let Collected(status) = self;
        gauge(
            to,
            "log_index",
            "Index of the newest committed entry",
            None,
            status.committed as f64,
        )?;
        gauge(
            to,
            "applied_index",
            "Index of the newest entry that the machine has executed",
            None,
            status.applied as f64,
        )?;
        gauge(to, "term", "Term of the current sequencer", None, status.term as f64)?;
        let time = status.agreed_time_ns as f64 / 1e9;
        gauge(
            to,
            "agreed_time",
            "The guest's clock, as Unix time",
            Some(Unit::Seconds),
            time,
        )?;
        counter(to, "inputs", "Inputs of all nodes that are in the log", status.inputs)?;
        counter(to, "log_written_bytes", "Bytes of the log's entries", status.log_bytes)?;
        flag(
            to,
            "store_up",
            "Whether the database is reachable",
            status.store_available,
        )?;
        counter(
            to,
            "store_statements",
            "Statements sent to the database",
            status.statements,
        )
    }

    fn checkpoints(&self, to: &mut DescriptorEncoder) -> fmt::Result {
        let Collected(status) = self;
        let help = "Whether the database lacks entries that a node has executed";
        flag(
            to,
            "database_behind",
            help,
            status.readiness == Readiness::DatabaseBehind,
        )?;
        let help = "Whether the node's local copy of the machine lacks entries that the node has executed";
        flag(to, "copy_incomplete", help, status.copy_fault.is_some())?;
        if let Some(checkpoint) = status.checkpoint {
            let help = "Index of the newest agreed checkpoint";
            gauge(to, "checkpoint_index", help, None, checkpoint.index as f64)?;
        }
        if let Some(age_ms) = status.backup.and_then(|newest| newest.age_ms) {
            let help = "Time since this host's newest backup";
            gauge(to, "backup_age", help, Some(Unit::Seconds), seconds(age_ms))?;
        }
        let age_ms = status.checkpoints.map(|all| all.age_ms);
        if let Some(age_ms) = age_ms.or(status.checkpoint.and_then(|newest| newest.age_ms)) {
            let help = "Agreed time since the newest agreed checkpoint, or since the log was created";
            gauge(to, "checkpoint_age", help, Some(Unit::Seconds), seconds(age_ms))?;
        }
        let Some(all) = status.checkpoints else { return Ok(()) };
        let help = "Present interval between checkpoints";
        gauge(to, "checkpoint_interval", help, Some(Unit::Seconds), all.every_s as f64)?;
        let help = "Bytes that the guest has written to its disks since the newest agreed checkpoint";
        gauge(
            to,
            "checkpoint_backlog",
            help,
            Some(Unit::Bytes),
            all.unstored_bytes as f64,
        )
    }

    fn edge(&self, to: &mut DescriptorEncoder) -> fmt::Result {
        let edge = &self.0.edge;
        counter(
            to,
            "frames_received",
            "Frames for the guest that this node proposed for the log",
            edge.frames_in,
        )?;
        counter(
            to,
            "frames_sent",
            "Frames from the guest that this node sent",
            edge.frames_out,
        )?;
        counter(
            to,
            "frames_repeated",
            "Sent frames that were resent on behalf of a lost node",
            edge.repeated,
        )?;
        let dropped = edge.dropped.iter();
        let dropped = dropped.map(|(reason, count)| ([("reason", reason.as_str())], *count));
        counters(to, "frames_dropped", "Frames dropped, by reason", dropped)?;
        let drops = edge.drops.iter();
        let drops = drops.map(|(reason, count)| ([("reason", reason.as_str())], *count));
        counters(to, "drops", "Frames dropped, by detailed reason", drops)
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

fn flag(to: &mut DescriptorEncoder, name: &str, help: &str, on: bool) -> fmt::Result {
    gauge(to, name, help, None, f64::from(on))
}

fn gauge(to: &mut DescriptorEncoder, name: &str, help: &str, unit: Option<Unit>, value: f64) -> fmt::Result {
    let gauge = ConstGauge::new(value);
    gauge.encode(to.encode_descriptor(name, help, unit.as_ref(), gauge.metric_type())?)
}

fn counter(to: &mut DescriptorEncoder, name: &str, help: &str, value: u64) -> fmt::Result {
    let counter = ConstCounter::new(value);
    counter.encode(to.encode_descriptor(name, help, None, counter.metric_type())?)
}

/// A counter for each value of a label.
fn counters<'a>(
    to: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = ([(&'a str, &'a str); 1], u64)>,
) -> fmt::Result {
    let mut encoder = to.encode_descriptor(name, help, None, ConstCounter::new(0u64).metric_type())?;
    for (label, value) in values {
        ConstCounter::new(value).encode(encoder.encode_family(&label)?)?;
    }
    Ok(())
}

/// A gauge for each value of a label.
fn labelled<'a, const LABELS: usize>(
    to: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = ([(&'a str, &'a str); LABELS], f64)>,
) -> fmt::Result {
    let mut encoder = to.encode_descriptor(name, help, None, ConstGauge::new(0.0).metric_type())?;
    for (label, value) in values {
        ConstGauge::new(value).encode(encoder.encode_family(&label)?)?;
    }
    Ok(())
}
