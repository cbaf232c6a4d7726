//! The database hosts in a URL and their recent behaviour, which decides the order in which they are tried.
//!
//! tokio-postgres can try several hosts by itself, but it stays with a host that accepts a connection and then does not
//! answer (a stopped process). So each host is tried separately and with a time limit.
//!
//! - A host that lost a statement, did not answer it, or refused our connection comes last for a while.
//! - Among the others the fastest comes first: if the database's hosts are in several cities, this is the nearest one. The
//!   speed of each host is measured with every new connection, and again from time to time ([`Hosts::look_around`]).

use std::io;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;
use tokio_postgres::Config;
use tokio_postgres::config::Host as Address;

use super::session::Session;
use super::tls::Connector;

/// A host that failed comes last for this long; twice as long when it fails again soon after, up to the longest.
const FAILED_FOR: Duration = Duration::from_secs(30);
const FAILED_FOR_MAX: Duration = Duration::from_secs(1800);
/// How often all hosts are measured, where there are several.
const LOOK_EVERY: Duration = Duration::from_secs(20);
/// A host must have let us in after this long; otherwise another one is tried. Twice as long after each time that it did not:
/// where commits wait for a standby, every login that is given up stays behind on the server until there is one.
pub(super) const LOGIN: Duration = Duration::from_secs(3);
const LOGIN_MAX: Duration = Duration::from_secs(60);
/// A connection moves to another host that answers in less than half the time, and at least so much sooner.
const SOONER: Duration = Duration::from_millis(2);

/// One host.
#[derive(Debug)]
pub(super) struct Host {
    /// Host and port, for people.
    pub(super) name: String,
    pub(super) config: Config,
    /// `None`: not encrypted.
    pub(super) tls: Option<Connector>,
    record: Mutex<Record>,
}

/// How a host did lately.
#[derive(Debug, Clone, Copy, Default)]
struct Record {
    /// How long it took for its first answer in its newest session.
    answer: Option<Duration>,
    failure: Option<Failure>,
    /// Logins in a row that it did not answer.
    unanswered: u32,
    /// What its newest session found.
    is_cockroach: bool,
}

/// A host lost a statement or did not let us in.
#[derive(Debug, Clone, Copy)]
struct Failure {
    begun: Instant,
    /// For how long it counts, from its beginning.
    lasts: Duration,
    /// When it was last noticed.
    seen: Instant,
}

impl Record {
    /// When it last failed, if that still counts.
    fn failed_lately(&self, now: Instant) -> Option<Instant> {
        let failure = self.failure?;
        (now.duration_since(failure.begun) < failure.lasts).then_some(failure.seen)
    }
}

impl Host {
    pub(super) fn new(config: Config, tls: Option<Connector>) -> Host {
        let port = config.get_ports().first().copied().unwrap_or(5432);
        let name = match config.get_hosts().first() {
            Some(Address::Tcp(host)) => format!("{host}:{port}"),
            Some(Address::Unix(path)) => format!("{}:{port}", path.display()),
            None => format!("?:{port}"),
        };
        Host {
            name,
            config,
            tls,
            record: Mutex::default(),
        }
    }

    /// Whether what is sent to it stays on this host.
    pub(super) fn is_local(&self) -> bool {
        match self.config.get_hosts().first() {
            Some(Address::Tcp(name)) => is_local(name, self.config.get_hostaddrs().first()),
            _ => true,
        }
    }

    /// Its addresses now; `None` for one that is known without asking.
    pub(super) async fn addresses(&self) -> io::Result<Vec<Option<IpAddr>>> {
        match self.config.get_hosts().first() {
            Some(Address::Tcp(name)) if self.config.get_hostaddrs().is_empty() && name.parse::<IpAddr>().is_err() => {
                let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
                Ok(found.map(|address| Some(address.ip())).collect())
            }
            _ => Ok(vec![None]),
        }
    }

    /// It let us in, and its first answer took so long. A failure stays: a host may let everybody in and carry nothing out.
    pub(super) fn answered(&self, after: Duration) {
        let mut record = self.record();
        record.answer = Some(after);
        record.unanswered = 0;
    }

    /// A session has found out which database it is.
    pub(super) fn runs(&self, is_cockroach: bool) {
        self.record().is_cockroach = is_cockroach;
    }

    /// It did not let us in, or lost a statement.
    pub(super) fn failed(&self, now: Instant) {
        let mut record = self.record();
        let (begun, lasts) = match record.failure {
            // All lanes notice the same failure. Where every host failed lately, this one is now the last to ask again.
            Some(Failure { begun, lasts, .. }) if now.duration_since(begun) < lasts => (begun, lasts),
            Some(Failure { begun, lasts, .. }) if now.duration_since(begun) < 3 * lasts => {
                (now, (2 * lasts).min(FAILED_FOR_MAX))
            }
            _ => (now, FAILED_FOR),
        };
        record.failure = Some(Failure {
            begun,
            lasts,
            seen: now,
        });
    }

    /// It did not answer a login in time.
    pub(super) fn did_not_answer(&self) {
        self.record().unanswered += 1;
    }

    /// How long a login may take.
    pub(super) fn login_max(&self) -> Duration {
        let doubled = 1_u32.checked_shl(self.record().unanswered.min(10)).unwrap_or(u32::MAX);
        (LOGIN * doubled).min(LOGIN_MAX)
    }

    /// How long its first answer took, if that is known.
    pub(super) fn answer(&self) -> Option<Duration> {
        self.record().answer
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("nobody panics while he holds it")
    }
}

/// Whether `name`, at `address` if that is given, is this host.
pub(super) fn is_local(name: &str, address: Option<&IpAddr>) -> bool {
    let address = address.copied().or_else(|| name.parse().ok());
    address.map_or(name == "localhost", |address| address.is_loopback())
}

/// All hosts, in the URL's order.
#[derive(Debug)]
pub(super) struct Hosts {
    all: Vec<Host>,
    looked: Mutex<Instant>,
}

impl Deref for Hosts {
    type Target = [Host];

    fn deref(&self) -> &[Host] {
        &self.all
    }
}

impl Hosts {
    pub(super) fn new(all: Vec<Host>) -> Hosts {
        let looked = Mutex::new(Instant::now());
        Hosts { all, looked }
    }

    /// Whether the database is CockroachDB. This is known after the first login.
    pub(super) fn are_cockroach(&self) -> bool {
        self.all.iter().any(|host| host.record().is_cockroach)
    }

    /// Whom to ask first, second, ...: positions.
    pub(super) fn order(&self, now: Instant) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.all.len()).collect();
        order.sort_by_key(|&at| {
            let record = *self.all[at].record();
            // Of those that failed the one whose failure is longest ago.
            (record.failed_lately(now), record.answer.unwrap_or_default())
        });
        order
    }

    /// One of them let us in so long after all were asked: those that did not yet, and were never measured, are slower.
    pub(super) fn are_slower_than(&self, login: Duration) {
        for host in &self.all {
            host.record().answer.get_or_insert(login);
        }
    }

    /// Whether a connection to the host at `present` had better be one to another.
    pub(super) fn knows_better(&self, present: usize, now: Instant) -> bool {
        let Some(answer) = self.all[present].answer() else {
            return false;
        };
        self.all.iter().any(|other| {
            let record = *other.record();
            let sooner = |other: Duration| other * 2 < answer && other + SOONER < answer;
            record.failed_lately(now).is_none() && record.answer.is_some_and(sooner)
        })
    }

    /// Measure all hosts, if there are several and the last time is long ago; in the background.
    pub(super) fn look_around(self: &Arc<Hosts>) {
        if self.all.len() < 2 {
            return;
        }
        {
            let mut looked = self.looked.lock().expect("nobody panics while he holds it");
            if looked.elapsed() < LOOK_EVERY {
                return;
            }
            *looked = Instant::now();
        }
        let hosts = Arc::clone(self);
        tokio::spawn(async move {
            for host in &hosts.all {
                // What comes of it is written down there. A host that may not be written to is no news.
                let _ = Session::open(host).await;
            }
        });
    }
}

#[cfg(test)]
mod test {
    use super::*;

    fn hosts() -> Hosts {
        let host = |port| {
            let mut config = Config::new();
            config.host("db").port(port);
            Host::new(config, None)
        };
        Hosts::new((1..=4).map(host).collect())
    }

    #[test]
    fn the_fastest_comes_first_and_who_failed_last() {
        let (hosts, start) = (hosts(), Instant::now());
        assert_eq!(
            hosts.order(start),
            [0, 1, 2, 3],
            "the URL's order while nothing is known"
        );
        for (at, answer_ms) in [(0, 50), (1, 9), (2, 10)] {
            hosts[at].answered(Duration::from_millis(answer_ms));
        }
        assert_eq!(hosts.order(start), [3, 1, 2, 0], "who was never asked is asked");
        let later = start + Duration::from_secs(1);
        hosts[3].failed(start);
        hosts[1].failed(later);
        assert_eq!(hosts.order(later), [2, 0, 3, 1]);
        let forgiven = start + FAILED_FOR;
        assert_eq!(hosts.order(forgiven), [3, 2, 0, 1], "one is forgiven");
        hosts[1].answered(Duration::from_millis(9));
        assert_eq!(hosts.order(forgiven), [3, 2, 0, 1], "a login is no proof");
        assert_eq!(hosts.order(later + FAILED_FOR), [3, 1, 2, 0]);
    }

    #[test]
    fn where_all_failed_the_next_one_is_asked_each_time() {
        let (hosts, start) = (hosts(), Instant::now());
        for turn in 0..12 {
            let now = start + Duration::from_secs(turn);
            let first = hosts.order(now)[0];
            assert_eq!(first as u64, turn % 4);
            hosts[first].failed(now);
        }
    }

    #[test]
    fn who_fails_again_is_left_for_longer() {
        let (hosts, mut now) = (hosts(), Instant::now());
        for lasts in [1, 2, 4, 8] {
            hosts[0].failed(now);
            hosts[0].failed(now + Duration::from_secs(1)); // another lane
            now += lasts * FAILED_FOR;
            assert_eq!(hosts.order(now - Duration::from_secs(1))[3], 0);
            assert_eq!(hosts.order(now)[0], 0);
        }
        now += 100 * FAILED_FOR;
        hosts[0].failed(now);
        assert_eq!(hosts.order(now + FAILED_FOR)[0], 0, "that was long ago");
    }

    #[test]
    fn a_connection_moves_only_for_much() {
        let (hosts, now) = (hosts(), Instant::now());
        let moves = || (0..3).map(|at| hosts.knows_better(at, now)).collect::<Vec<_>>();
        hosts[0].answered(Duration::from_millis(50));
        hosts[1].answered(Duration::from_millis(30));
        assert_eq!(moves(), [false, false, false]);
        hosts[2].answered(Duration::from_millis(20));
        assert_eq!(moves(), [true, false, false]);
        hosts[2].failed(now);
        assert_eq!(moves(), [false, false, false], "not to one that failed");
        hosts[0].answered(Duration::from_micros(1500));
        hosts[1].answered(Duration::from_micros(300));
        assert_eq!(moves(), [false, false, true], "a millisecond is no reason, twenty are");
    }
}
