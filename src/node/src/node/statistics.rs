//! Counters of the node for `quorate status`. No decision depends on them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use quorate_protocol::log::{AgreedTime, Entry, Index, LogError, Term};
use quorate_protocol::replica::LogRequest;

use crate::admin::{DiskStatus, MemoryStatus, PERCENTILE_SAMPLES};
use crate::metrics::{Durations, observe};
use crate::node::executor::Report;

/// So many wrong addresses of the guest are logged: one that forwards packets has any number.
const WRONG_SOURCES_MAX: usize = 8;

/// The last [`PERCENTILE_SAMPLES`] durations, in nanoseconds.
#[derive(Debug, Default)]
pub(super) struct Samples(VecDeque<u64>);

impl Samples {
    pub(super) fn record(&mut self, ns: u64) {
        if self.0.len() == PERCENTILE_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back(ns);
    }

    /// The value `percent` percent of the samples do not exceed, in microseconds.
    pub(super) fn percentile_us(&self, percent: usize) -> Option<u64> {
        let mut sorted: Vec<u64> = self.0.iter().copied().collect();
        let last = sorted.len().checked_sub(1)?;
        Some(*sorted.select_nth_unstable(last * percent / 100).1 / 1000)
    }
}

/// Counters since the node started.
#[derive(Debug, Default)]
pub(super) struct Statistics {
    /// Appends, from request to answer.
    pub append_ns: Samples,
    /// How many there were, and how long they took together.
    pub appends: (u64, u64),
    /// Statements sent to the store.
    pub statements: u64,
    /// Requests the store could not answer.
    pub log_errors: u64,
    /// The last of these errors, in words.
    pub last_log_error: Option<String>,
    /// Own inputs that are in the log.
    pub acknowledged: u64,
    /// Own inputs refused because too many waited.
    pub refused: u64,
    /// Inputs committed that did not count, because no operator signed them.
    pub ignored: u64,
    /// Inputs committed, of all nodes.
    pub inputs: u64,
    /// Newest entry known to be committed.
    pub committed: Index,
    /// Its term.
    pub term: Term,
    /// Its agreed time.
    pub committed_time: AgreedTime,
    /// This host's time when it arrived, in nanoseconds since the UNIX epoch.
    committed_at_ns: Option<u64>,
    /// Newest entry applied.
    pub applied: Index,
    /// Guest time.
    pub time: AgreedTime,
    /// Instructions executed since the node started.
    pub executed: u64,
    /// Host time the executor worked, in nanoseconds.
    pub ran_ns: u64,
    /// The longest for one entry.
    pub longest_ns: u64,
    /// Packets dropped by translation.
    pub dropped: u64,
    /// The same by reason.
    pub drops: BTreeMap<&'static str, u64>,
    /// Addresses that the guest has used though they are not its own.
    wrong_sources: BTreeSet<IpAddr>,
    /// How long the guest stood still for drafts, in nanoseconds.
    pub draft_ns: Samples,
    /// The last checkpoint this node stored: at which entry, how many blocks, in how many milliseconds.
    pub stored: Option<(Index, u64, u64)>,
    /// The same durations for monitoring systems, since the start.
    pub durations: Durations,
    /// Bytes of inputs committed, of all nodes.
    pub log_bytes: u64,
    /// What the guest wrote to its disks.
    pub disks: Vec<DiskStatus>,
    /// Its named snapshots.
    pub named_snapshots: Vec<machine::SnapshotInfo>,
    /// Its processors, if it can have several.
    pub cpus: Option<machine::CpuCount>,
    /// Its memory, if that can change.
    pub memory: Option<MemoryStatus>,
    /// What the guest did last.
    pub activity: Option<quorate_protocol::replica::Activity>,
}

impl Statistics {
    /// Those of a node whose guest has run up to the entry `end`, and has this `time`.
    pub(super) fn after(end: &Entry, time: AgreedTime) -> Statistics {
        Statistics {
            committed: end.index,
            term: end.term,
            committed_time: end.grant.until,
            applied: end.index,
            time,
            ..Statistics::default()
        }
    }

    /// How far the newest entry was ahead of this host's clock when it arrived.
    pub(super) fn clock_offset_ms(&self) -> Option<i64> {
        let offset_ms = (i128::from(self.committed_time.0) - i128::from(self.committed_at_ns?)) / 1_000_000;
        i64::try_from(offset_ms).ok()
    }

    pub(super) fn asked(&mut self, _request: &LogRequest) {
        self.statements += 1;
    }

    pub(super) fn appended(&mut self, ns: u64) {
        self.append_ns.record(ns);
        self.appends = (self.appends.0 + 1, self.appends.1 + ns);
        observe(&self.durations.append, ns);
    }

    pub(super) fn log_failed(&mut self, error: &LogError) {
        self.log_errors += 1;
        self.last_log_error = Some(error.to_string());
    }

    /// Whether the store has answered this node's last request.
    pub(super) fn is_store_available(&self) -> bool {
        self.last_log_error.is_none()
    }

    pub(super) fn committed(&mut self, entry: &Entry) {
        self.committed_at_ns = Some(quorate_host::clock::wall_ns());
        self.committed = entry.index;
        self.term = entry.term;
        self.committed_time = entry.grant.until;
        self.inputs += entry.inputs.len() as u64;
        self.log_bytes += entry.input_bytes();
    }

    pub(super) fn applied(&mut self, report: &Report) {
        self.applied = report.applied.index;
        self.activity = Some(report.applied.activity);
        self.time = report.time;
        // An executor may claim any number.
        self.executed = self.executed.saturating_add(report.applied.executed);
        self.ran_ns = self.ran_ns.saturating_add(report.applied.ran_ns);
        self.longest_ns = self.longest_ns.max(report.applied.ran_ns);
        self.dropped += u64::from(report.dropped);
        for why in &report.drops {
            *self.drops.entry(why.name()).or_default() += 1;
        }
        self.named_snapshots.clone_from(&report.named_snapshots);
        self.disks.clone_from(&report.disks);
        self.cpus = report.cpus;
        self.memory.clone_from(&report.memory);
        observe(&self.durations.entry, report.applied.ran_ns);
        if let Some(ns) = report.snapshot_ns {
            self.draft_ns.record(ns);
            observe(&self.durations.snapshot, ns);
        }
    }

    /// Whether this wrong address of the guest is news.
    pub(super) fn note_wrong_source(&mut self, address: IpAddr) -> bool {
        self.wrong_sources.len() < WRONG_SOURCES_MAX && self.wrong_sources.insert(address)
    }

    pub(super) fn stored(&mut self, index: Index, blocks: u64, ms: u64) {
        self.stored = Some((index, blocks, ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_of_the_newest_samples() {
        let mut samples = Samples::default();
        assert_eq!(samples.percentile_us(50), None);
        for value in 0..PERCENTILE_SAMPLES as u64 + 100 {
            samples.record(value * 1000);
        }
        assert_eq!(samples.percentile_us(0), Some(100), "the oldest hundred are gone");
        assert_eq!(samples.percentile_us(100), Some(PERCENTILE_SAMPLES as u64 + 99));
        let middle = samples.percentile_us(50).unwrap();
        assert!((2146..=2148).contains(&middle), "{middle}");
    }
}
