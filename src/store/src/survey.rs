//! Findings about the database that an operator must know, each with a verdict and a fix: the first half of
//! `quorate db check`.

use std::time::Duration;

use quorate_host::writes::{REMEDY, Rate};
use quorate_protocol::log::{Entry, Index, Log, LogError, Row};

use crate::etcd::{findings, reports};
use crate::finding::{Finding, Verdict, megabytes};
use crate::{AnyLog, Missing, Store, postgres};

/// Entries by which the log's growth is told.
const SAMPLE: u32 = 256;
const DAY_NS: f64 = 86_400e9;
/// With the default budget, only a guest that keeps changing more than 16 GB of memory waits longer.
const CHECKPOINT_AGE_S_MAX: u64 = 7200;
/// A shorter time does not show that the checkpoints spare the disks. Those that the store keeps by default span at least this time.
const TELLING_S: u64 = 1800;

/// Checks the database at `url` from this host, and how fast the log of `machine` grows, if it exists.
///
/// # Errors
/// No host of the database lets us in.
pub async fn survey(url: &str, machine: &str, time_limit: Duration) -> Result<Vec<Finding>, LogError> {
    let mut found = Vec::new();
    if url.starts_with(crate::etcd::url::SCHEME) {
        let hosts = reports::of_members(url, machine).await?;
        found = findings::of_survey(&hosts, machine);
        if hosts.spare_votes() < 0 {
            return Ok(found);
        }
    }
    Ok([found, survey_without_hosts(url, machine, time_limit).await?].concat())
}

/// The same without the members of the built-in store.
///
/// # Errors
/// See [`survey`].
pub async fn survey_without_hosts(url: &str, machine: &str, time_limit: Duration) -> Result<Vec<Finding>, LogError> {
    let mut findings = match url.split_once(':') {
        Some(("postgresql" | "postgres", _)) => postgres::survey(url, time_limit).await?,
        Some(("etcd", _)) => Vec::new(),
        Some((scheme, _)) if scheme != "sqlite" && scheme != "memory" => {
            return crate::open(url, machine, time_limit, Missing::Refuse)
                .await
                .map(|_| Vec::new());
        }
        _ => vec![Finding::new(
            "server",
            "SQLite, a file on this host",
            Verdict::Look,
            "the log survives a crash, but not the loss of this host: use the built-in store, CockroachDB or PostgreSQL",
        )],
    };
    if let Ok(log) = crate::open(url, machine, time_limit, Missing::Refuse).await {
        findings.extend(growth(&log).await?);
    }
    Ok(findings)
}

/// How much is written a day, at the present pace; `None`: the log is too young to tell.
async fn growth(log: &AnyLog) -> Result<Option<Finding>, LogError> {
    let head = match log.head().await {
        Err(LogError::Schema(_)) => return Ok(None), // it has no first entry yet
        head => head?.index,
    };
    let rows = log
        .tail(Index(head.0.saturating_sub(u64::from(SAMPLE) - 1)), SAMPLE)
        .await?;
    let time = |row: &Row| Entry::decode(row).map(|entry| entry.grant.until.0).unwrap_or_default();
    let [first, .., last] = &rows[..] else { return Ok(None) };
    let per_day = |bytes: u64, ns: u64| bytes as f64 / ns.max(1) as f64 * DAY_NS;
    let entries = rows.iter().map(|row| row.entry.len() as u64).sum();
    let log_bytes = per_day(entries, time(last).saturating_sub(time(first)));
    let stored = log.agreed().await?;
    let over_ns = stored
        .first()
        .map_or(0, |oldest| time(last).saturating_sub(oldest.at_ns));
    let (stored_bytes, over_s) = (
        per_day(stored.iter().skip(1).map(|header| header.bytes).sum(), over_ns),
        over_ns / 1_000_000_000,
    );
    let found = format!(
        "the data alone, before compression: log {}, checkpoints {} a day, measured over {over_s} s; {} checkpoints are kept, and the log since the oldest of them",
        megabytes(log_bytes),
        megabytes(stored_bytes),
        stored.len()
    );
    let newest_ns = match stored.last() {
        Some(newest) => newest.at_ns,
        None => log.tail(Index(0), 1).await?.first().map_or(0, time),
    };
    let age_s = time(last).saturating_sub(newest_ns) / 1_000_000_000;
    let bytes_per_day = stored_bytes as u64;
    Ok(judge(found, Rate { bytes_per_day, over_s }, age_s))
}

/// Judges the `rate` at which checkpoints are written, and the age of the newest one. `None`: they span too short a time to tell.
fn judge(found: String, rate: Rate, age_s: u64) -> Option<Finding> {
    if rate.wears_out() {
        return Some(Finding::new("written", found, Verdict::Look, REMEDY));
    }
    if age_s <= CHECKPOINT_AGE_S_MAX {
        return (rate.over_s >= TELLING_S).then(|| Finding::good("written", found));
    }
    let found = format!("{found}; none was confirmed in the last {age_s} s");
    let remedy = "unless `every_s` or `budget_gb_per_day` in [checkpoint] explains that, run `quorate check`";
    Some(Finding::new("written", found, Verdict::Look, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_growth_is_good_only_after_half_an_hour() {
        let verdict = |gb_per_day: u64, over_s, age_s| {
            let bytes_per_day = gb_per_day * 1_000_000_000;
            judge(String::new(), Rate { bytes_per_day, over_s }, age_s).map(|it| it.verdict)
        };
        assert_eq!(verdict(8, 52, 52), None);
        assert_eq!(verdict(8, 1800, 52), Some(Verdict::Good));
        assert_eq!(verdict(331, 1800, 52), Some(Verdict::Look));
        assert_eq!(verdict(0, 0, 7201), Some(Verdict::Look));
    }
}
