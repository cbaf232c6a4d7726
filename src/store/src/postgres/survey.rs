//! Findings about a PostgreSQL or CockroachDB database that an operator must know, as seen from this host.
//!
//! If a check cannot run (different version, missing privilege), this is also reported as a finding, and the other checks
//! continue.

use std::time::Duration;

use quorate_host::clock;
use quorate_protocol::log::LogError;
use tokio::time::Instant;
use tokio_postgres::Row;
use tokio_postgres::config::SslMode;

use super::connection::Connection;
use super::fault::{Fault, classify};
use super::hosts::Host;
use super::session::Session;
use super::settings::{Settings, with_source};
use super::{SERVER, licence, value};
use crate::SCHEMA_VERSION;
use crate::finding::{Finding, Verdict, megabytes};
use crate::schema::zones::ZONES;

const VERSION_NUMBER: &str = "SELECT current_setting('server_version_num')::INT8";
const TABLES: &str = "SELECT coalesce(max(version), 0)::INT8 FROM quorate_schema";
const CLOCK: &str = "SELECT (extract(epoch FROM clock_timestamp()) * 1000)::INT8";
const ROUND_TRIP: &str = "SELECT 1::INT8";
/// A row that is there, written as it is.
const COMMIT: &str = "UPDATE quorate_schema SET version = version WHERE version = 1";
const MISSING_PRIVILEGES: &str = "SELECT DISTINCT p.name FROM
    unnest(ARRAY['machine', 'node', 'lease', 'log', 'checkpoint', 'content', 'content_use', 'block', 'heartbeat']) AS t (name),
    unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS p (name) WHERE NOT has_table_privilege(t.name, p.name)";
const DURABILITY: &str = "SELECT current_setting('fsync'), current_setting('full_page_writes'),
    current_setting('synchronous_standby_names')";
/// Who may not see the standbys sees them without their state.
const STANDBYS: &str = "SELECT count(*)::INT8, count(sync_state)::INT8 FROM pg_stat_replication
    WHERE sync_state IS NULL OR sync_state IN ('sync', 'quorum')";
const SIZE: &str = "SELECT coalesce(sum(pg_total_relation_size(c.oid)), 0)::INT8 FROM pg_class c WHERE c.relkind = 'r'
    AND c.relname IN ('log', 'content', 'content_use', 'block', 'checkpoint', 'serial_output', 'frame')
    AND pg_table_is_visible(c.oid)";
const SIZE_COCKROACH: &str =
    "SELECT coalesce(sum(range_size), 0)::INT8 FROM [SHOW RANGES FROM TABLE content WITH DETAILS]";
/// Every user sees the names of other users' sessions. Patroni keeps one open on each of its servers.
const PATRONI: &str = "SELECT count(*) > 0 FROM pg_stat_activity WHERE application_name LIKE 'Patroni%'";

/// Statements by which a time is told: the median of so many.
const TIMES: usize = 21;
/// Each input of a client waits for a commit: longer ones are felt.
const COMMIT_MAX: Duration = Duration::from_millis(20);
/// Hosts that an NTP client looks after differ by less. The guest's clock follows that of the sequencer's host.
const CLOCK_OFF_MS_MAX: u64 = 500;
/// The oldest PostgreSQL whose statements we use.
const VERSION_MIN: i64 = 120_000;
/// CockroachDB keeps the versions of a row for so long; a reader of the log passes all of them.
const VERSIONS_KEPT_S: u64 = 3600;
/// The check of the licence holds its transactions for no longer than this.
const LICENCE_WITHIN: Duration = Duration::from_secs(5);

pub(crate) async fn survey(url: &str, time_limit: Duration) -> Result<Vec<Finding>, LogError> {
    let settings = Settings::parse(url)?;
    let mut findings = Vec::new();
    for host in settings.hosts.iter() {
        findings.push(look_at_host(host).await);
    }
    let several = settings.hosts.len() > 1;
    let database = Database {
        connection: Connection::new("survey", settings.clone()),
        time_limit,
    };
    let server = database.ask(SERVER).await?;
    let server: String = value(&server[0], 0)?;
    let cockroach = server.contains("CockroachDB");
    findings.push(if cockroach {
        Finding::good("server", server.split(" (").next().unwrap_or_default())
    } else {
        database.version().await
    });
    findings.push(database.time("round trip", ROUND_TRIP, "").await);
    findings.push(database.clock().await);
    let tables = database.tables().await;
    if tables.verdict == Verdict::Good {
        findings.push(database.privileges().await);
        let slow = "every input waits for a commit: use a closer database or faster disks";
        findings.push(database.time("commit", COMMIT, slow).await);
    }
    findings.push(tables);
    if cockroach {
        findings.push(look_at_licence(&settings).await);
        findings.extend(database.zones().await);
        findings.push(database.size(SIZE_COCKROACH).await);
    } else {
        findings.extend(database.durability(several).await);
        findings.push(database.size(SIZE).await);
    }
    Ok(findings)
}

async fn look_at_host(host: &Host) -> Finding {
    let about = format!("host {}", host.name);
    let (way, is_private) = match (&host.tls, host.is_local()) {
        (Some(_), _) if host.config.get_ssl_mode() == SslMode::Prefer => {
            ("not encrypted if the server or an attacker declines TLS", false)
        }
        (Some(_), _) => ("TLS", true),
        (None, true) => ("on this host", true),
        (None, false) => ("not encrypted", false),
    };
    // A pooler shows only at the second login.
    let opened = match Session::open(host).await.map(drop) {
        Ok(()) => Session::open(host).await.map(drop),
        failed => failed,
    };
    match opened {
        Ok(()) if !is_private => Finding::new(
            &about,
            format!("accepts writes, {way}"),
            Verdict::Look,
            "add sslmode=verify-full&sslrootcert=FILE to the URL, unless the network is private",
        ),
        Ok(()) => Finding::good(&about, format!("accepts writes, {way}")),
        Err(Fault::Reconnect(why)) if why.contains("does not allow writes") => {
            Finding::good(&about, format!("a standby, {way}"))
        }
        Err(Fault::Final(error)) => Finding::new(
            &about,
            error.to_string(),
            Verdict::Wrong,
            "correct the cause in the column FOUND",
        ),
        Err(Fault::Again(why) | Fault::Reconnect(why)) => Finding::new(
            &about,
            why,
            Verdict::Wrong,
            "check that the server runs, and that this host can reach it",
        ),
        Err(Fault::Conflict) => unreachable!("nothing was inserted"),
    }
}

/// CockroachDB speaks of its licence only to a client that exceeds the limit of a throttled host. So this exceeds it, for a moment.
async fn look_at_licence(settings: &Settings) -> Finding {
    let finding = |found: String, verdict| Finding::new("licence", found, verdict, licence::REMEDY);
    let host = &settings.hosts[settings.hosts.order(Instant::now())[0]];
    let logins = (0..licence::TRANSACTIONS_MAX + 2).map(|_| Session::open(host));
    let held = async {
        let sessions = futures_util::future::try_join_all(logins).await?;
        for session in &sessions {
            match session.hold_transaction().await {
                Ok(None) => {}
                Ok(Some(warning)) => return Ok(Some((warning, Verdict::Look))),
                Err(error) if error.code().is_some_and(|code| code.code() == licence::THROTTLED) => {
                    let said = format!("{} (SQLSTATE {})", with_source(&error), licence::THROTTLED);
                    return Ok(Some((said, Verdict::Wrong)));
                }
                Err(error) => return Err(classify(&error)),
            }
        }
        Ok(None)
    };
    match tokio::time::timeout(LICENCE_WITHIN, held).await {
        Ok(Ok(None)) => Finding::good("licence", "no limit on open transactions, and no warning of one"),
        Ok(Ok(Some((said, verdict)))) => finding(said, verdict),
        Ok(Err(Fault::Again(why) | Fault::Reconnect(why))) => finding(why, Verdict::Unknown),
        Ok(Err(Fault::Final(error))) => finding(error.to_string(), Verdict::Unknown),
        Ok(Err(Fault::Conflict)) | Err(_) => finding("the database did not answer".to_owned(), Verdict::Unknown),
    }
}

struct Database {
    connection: Connection,
    time_limit: Duration,
}

impl Database {
    async fn ask(&self, statement: &'static str) -> Result<Vec<Row>, LogError> {
        let until = Instant::now() + self.time_limit;
        Ok(self.connection.run(until, statement, &[]).await?.done()?.rows)
    }

    /// What `statement` says, judged by `judge`; whatever goes wrong is the finding.
    async fn find(
        &self,
        about: &str,
        statement: &'static str,
        judge: impl FnOnce(&[Row]) -> Result<Finding, LogError>,
    ) -> Finding {
        let found = match self.ask(statement).await {
            Ok(rows) => judge(&rows),
            Err(error) => Err(error),
        };
        found.unwrap_or_else(|error| Finding::new(about, error.to_string(), Verdict::Unknown, ""))
    }

    async fn version(&self) -> Finding {
        let judge = |rows: &[Row]| {
            let number: i64 = value(&rows[0], 0)?;
            let verdict = if number < VERSION_MIN {
                Verdict::Wrong
            } else {
                Verdict::Good
            };
            let found = format!("PostgreSQL {}.{}", number / 10_000, number % 10_000);
            Ok(Finding::new("server", found, verdict, "version 12 or newer is needed"))
        };
        self.find("server", VERSION_NUMBER, judge).await
    }

    /// This host's clock beside the database's.
    async fn clock(&self) -> Finding {
        let begun = clock::wall_ns() / 1_000_000;
        let judge = |rows: &[Row]| {
            let there: i64 = value(&rows[0], 0)?;
            let (there, ended) = (u64::try_from(there).unwrap_or_default(), clock::wall_ns() / 1_000_000);
            // The question was under way for a while.
            let off_ms = there.saturating_sub(ended).max(begun.saturating_sub(there));
            let verdict = if off_ms > CLOCK_OFF_MS_MAX {
                Verdict::Look
            } else {
                Verdict::Good
            };
            let found = match off_ms {
                0 => "same as the database's".to_owned(),
                off_ms => format!("{off_ms} ms different from the database's"),
            };
            let remedy = "run an NTP client on all hosts: the guest's clock follows the clock of the sequencer's host";
            Ok(Finding::new("clock", found, verdict, remedy))
        };
        self.find("clock", CLOCK, judge).await
    }

    async fn tables(&self) -> Finding {
        let judge = |rows: &[Row]| {
            let found: i64 = value(&rows[0], 0)?;
            let verdict = match u64::try_from(found) {
                Ok(SCHEMA_VERSION) => Verdict::Good,
                _ => Verdict::Wrong,
            };
            let found = format!("version {found}, {SCHEMA_VERSION} is needed");
            Ok(Finding::new("tables", found, verdict, "quorate db migrate"))
        };
        let found = self.ask(TABLES).await.and_then(|rows| judge(&rows));
        found.unwrap_or_else(|error| {
            let remedy = match error {
                LogError::Refused(_) | LogError::NoDatabase(_) => "correct the cause in the column FOUND",
                _ => "quorate db migrate",
            };
            Finding::new("tables", error.to_string(), Verdict::Wrong, remedy)
        })
    }

    async fn privileges(&self) -> Finding {
        let judge = |rows: &[Row]| {
            let missing = rows.iter().map(|row| value::<String>(row, 0));
            let missing = missing.collect::<Result<Vec<_>, _>>()?.join(", ");
            if missing.is_empty() {
                return Ok(Finding::good("privileges", "all that the nodes need"));
            }
            let remedy = "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO the URL's user";
            Ok(Finding::new(
                "privileges",
                format!("{missing} is not granted on some tables"),
                Verdict::Wrong,
                remedy,
            ))
        };
        self.find("privileges", MISSING_PRIVILEGES, judge).await
    }

    /// The median time of a statement.
    async fn time(&self, about: &str, statement: &'static str, remedy: &str) -> Finding {
        let mut times = Vec::new();
        for _ in 0..TIMES {
            let begun = Instant::now();
            if let Err(error) = self.ask(statement).await {
                return Finding::new(about, error.to_string(), Verdict::Unknown, "");
            }
            times.push(begun.elapsed());
        }
        times.sort_unstable();
        let median = times[TIMES / 2];
        let verdict = if median > COMMIT_MAX {
            Verdict::Look
        } else {
            Verdict::Good
        };
        Finding::new(
            about,
            format!("{:.1} ms", median.as_secs_f64() * 1000.0),
            verdict,
            remedy,
        )
    }

    /// Whether what is committed can be lost.
    async fn durability(&self, several_hosts: bool) -> Vec<Finding> {
        let mut quorum = String::new();
        let disk = |rows: &[Row]| {
            let (fsync, pages): (&str, &str) = (value(&rows[0], 0)?, value(&rows[0], 1)?);
            quorum = value(&rows[0], 2)?;
            let found = format!("fsync {fsync}, full_page_writes {pages}");
            let verdict = match (fsync, pages) {
                ("on", "on") => Verdict::Good,
                _ => Verdict::Wrong,
            };
            let remedy = "set both to on in postgresql.conf: otherwise a crash of the host can lose or damage entries";
            Ok(Finding::new("disk", found, verdict, remedy))
        };
        let disk = self.find("disk", DURABILITY, disk).await;
        let patroni = self.ask(PATRONI).await;
        let is_patroni = patroni.is_ok_and(|rows| value(&rows[0], 0) == Ok(true));
        let standbys = |rows: &[Row]| {
            let (all, visible): (i64, i64) = (value(&rows[0], 0)?, value(&rows[0], 1)?);
            // Behind a proxy or a floating address, the URL has one host although Patroni has several.
            Ok(judge_standbys(&quorum, all, visible, several_hosts || is_patroni))
        };
        let standbys = self.find("standbys", STANDBYS, standbys).await;
        [disk, standbys]
            .into_iter()
            .chain(is_patroni.then(look_at_patroni))
            .collect()
    }

    async fn size(&self, statement: &'static str) -> Finding {
        let judge = |rows: &[Row]| {
            let bytes: i64 = value(&rows[0], 0)?;
            Ok(Finding::good("size", megabytes(bytes as f64)))
        };
        self.find("size", statement, judge).await
    }

    /// How CockroachDB keeps the tables that change all the time.
    async fn zones(&self) -> Vec<Finding> {
        let mut zones = Vec::new();
        for zone in &ZONES {
            let shown = self.ask(zone.show).await;
            match shown.and_then(|rows| rows.first().map_or(Ok(String::new()), |row| value(row, 0))) {
                Ok(shown) => zones.push((zone.table, shown)),
                Err(error) => return vec![Finding::new("replicas", error.to_string(), Verdict::Unknown, "")],
            }
        }
        judge_zones(&zones)
    }
}

/// Patroni keeps its settings outside the database, and they show there only when it is too late.
fn look_at_patroni() -> Finding {
    Finding::new(
        "Patroni",
        "it manages this server. Without synchronous_mode_strict, it allows commits when the last standby is lost; \
         SQL cannot show this setting. Since 3.2 its ttl is at least 20, so a failover pauses the guest for about 20 s",
        Verdict::Look,
        "`patronictl show-config` must list synchronous_mode and synchronous_mode_strict: true",
    )
}

/// `quorum`: `synchronous_standby_names`; of `all` standbys that a commit waits for, so many are `visible`.
fn judge_standbys(quorum: &str, all: i64, visible: i64, several_hosts: bool) -> Finding {
    let remedy = "with standbys connected: ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)', or under Patroni \
                  synchronous_mode: true and synchronous_mode_strict: true";
    match (quorum, visible) {
        ("", _) if several_hosts => Finding::new(
            "standbys",
            "commits do not wait for a standby: a failover can lose entries that nodes have executed",
            Verdict::Wrong,
            remedy,
        ),
        ("", _) => Finding::new(
            "standbys",
            "none, so the loss of this server would destroy the log",
            Verdict::Look,
            remedy,
        ),
        (names, 0) if all > 0 => Finding::new(
            "standbys",
            format!("commits wait for {names}; this user may not see their state"),
            Verdict::Unknown,
            "GRANT pg_monitor TO the URL's user",
        ),
        (names, 0) => Finding::new(
            "standbys",
            format!("commits wait for {names}, but no standby is connected"),
            Verdict::Wrong,
            "start a standby: without it, no commit can finish",
        ),
        (names, there) => Finding::good("standbys", format!("commits wait for {names}; {there} are connected")),
    }
}

/// `zones`: tables with their `raw_config_sql` of CockroachDB, `... CONFIGURE ZONE USING name = value, ...`.
fn judge_zones(zones: &[(&str, String)]) -> Vec<Finding> {
    let numbers = |name: &str| {
        let number = |zone: &str| {
            let (_, rest) = zone.split_once(&format!("{name} = "))?;
            rest.split(|c: char| !c.is_ascii_digit()).next()?.parse::<u64>().ok()
        };
        let all = zones.iter().map(|(table, zone)| Some((*table, number(zone)?)));
        all.collect::<Option<Vec<_>>>()
    };
    let judge = |about: &str, name: &str, is_bad: fn(u64) -> bool, verdict, remedy: &str| {
        let Some(numbers) = numbers(name) else {
            let remedy = "SHOW ZONE CONFIGURATION FROM TABLE log";
            return Finding::new(about, "not in the zone configuration", Verdict::Unknown, remedy);
        };
        let any_bad = numbers.iter().any(|(_, number)| is_bad(*number));
        let shown = numbers.iter().filter(|(_, number)| is_bad(*number) == any_bad);
        let shown: Vec<String> = shown.map(|(table, number)| format!("{table} {number}")).collect();
        let verdict = if any_bad { verdict } else { Verdict::Good };
        Finding::new(about, format!("{name}: {}", shown.join(", ")), verdict, remedy)
    };
    let replicate = "ALTER TABLE ... CONFIGURE ZONE USING num_replicas = 3; this needs at least three hosts";
    let shorten = "run `quorate db migrate` as a user who may configure zones: it sets gc.ttlseconds = 600";
    vec![
        judge("replicas", "num_replicas", |count| count < 3, Verdict::Wrong, replicate),
        judge(
            "old versions",
            "gc.ttlseconds",
            |seconds| seconds > VERSIONS_KEPT_S,
            Verdict::Look,
            shorten,
        ),
    ]
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn a_zone_is_judged_by_its_numbers() {
        let zone = |replicas: u32, seconds: u32| {
            let zone = format!(
                "ALTER TABLE quorate.public.log CONFIGURE ZONE USING\n\trange_min_bytes = 134217728,\n\t\
                 range_max_bytes = 536870912,\n\tgc.ttlseconds = {seconds},\n\tnum_replicas = {replicas},\n\t\
                 constraints = '[]',\n\tlease_preferences = '[]'"
            );
            let sound = "gc.ttlseconds = 600, num_replicas = 3".to_owned();
            let findings = judge_zones(&[("log", sound), ("block", zone)]);
            assert!(findings.iter().all(|finding| finding.found.contains("block")));
            findings.iter().map(|finding| finding.verdict).collect::<Vec<_>>()
        };
        assert_eq!(zone(3, 600), [Verdict::Good, Verdict::Good]);
        assert_eq!(zone(5, 14_400), [Verdict::Good, Verdict::Look]);
        assert_eq!(zone(1, 600), [Verdict::Wrong, Verdict::Good]);
        assert!(
            judge_zones(&[("log", String::new())])
                .iter()
                .all(|finding| finding.verdict == Verdict::Unknown)
        );
    }

    #[test]
    fn commits_must_wait_where_another_server_may_take_over() {
        let verdict = |quorum, all, visible, several| judge_standbys(quorum, all, visible, several).verdict;
        assert_eq!(verdict("", 0, 0, true), Verdict::Wrong);
        assert_eq!(verdict("", 0, 0, false), Verdict::Look);
        assert_eq!(verdict("ANY 1 (*)", 2, 2, true), Verdict::Good);
        assert_eq!(verdict("ANY 1 (*)", 2, 0, true), Verdict::Unknown);
        assert_eq!(verdict("ANY 1 (*)", 0, 0, true), Verdict::Wrong);
    }
}
