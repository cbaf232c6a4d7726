//! Gets the verdict on the hosts' health, and passes it to the replica. The member of the built-in store has the monitor. Beside a
//! database, the node runs it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use quorate_guest::settings::Config;
use quorate_host::clock;
use quorate_membership::health::{Fitness, HostHealth, NodeVitals, slack};
use quorate_membership::report::{NodeReport, NodeState};
use quorate_protocol::log::Log;
use quorate_protocol::replica::{Fitnesses, Mono, Now};
use quorate_store::AnyLog;
use quorate_store::etcd::health::Told;
use quorate_store::watch::{Gist, Watch, gist};
use tracing::{info, warn};

use super::Node;

/// While the member does not answer.
const ASK_EVERY: Duration = Duration::from_millis(500);
const LOG_EVERY: Duration = Duration::from_secs(60);

pub(super) struct Hosts {
    /// The newest verdict.
    pub health: Vec<HostHealth>,
    pub watch: Option<Watch>,
    /// The next one. Await it by reference.
    pub next: BoxFuture<'static, Told>,
    log: Arc<AnyLog>,
    name: String,
    /// Each host's fitness at the last look, and as it was logged last.
    logged: BTreeMap<String, [Fitness; 2]>,
    logged_at: Option<Instant>,
}

impl Hosts {
    pub(super) fn new(log: &Arc<AnyLog>, watch: Option<Watch>, config: &Config) -> Hosts {
        let mut hosts = Hosts {
            health: Vec::new(),
            watch,
            next: Box::pin(std::future::pending()),
            log: Arc::clone(log),
            name: config.node.clone(),
            logged: BTreeMap::new(),
            logged_at: None,
        };
        let starting = NodeReport {
            states: [(config.node.clone(), NodeState::CatchingUp)].into(),
            vitals: NodeVitals {
                unready: Some("starting".to_owned()),
                ..NodeVitals::default()
            },
            ..NodeReport::default()
        };
        hosts.ask(starting, Some(Gist::default()));
        hosts
    }

    /// `known`: of the last answer, if the monitor has given that.
    fn ask(&mut self, report: NodeReport, known: Option<Gist>) {
        let (log, watch, name) = (Arc::clone(&self.log), self.watch.clone(), self.name.clone());
        self.next = Box::pin(async move {
            if known.is_none() {
                tokio::time::sleep(ASK_EVERY).await;
            }
            match (watch, &*log, known.unwrap_or_default()) {
                (Some(watch), _, known) => Told::Own(watch.next(Some(report.vitals), &known).await),
                (None, AnyLog::Etcd(store), known) => store.next_health(&name, report, known).await,
                _ => Told::Nothing,
            }
        });
    }
}

impl<L: Log> Node<L> {
    /// The replica acts on it with its next event.
    pub(super) fn follow_hosts(&mut self, told: Told) {
        let now = Now {
            mono: Mono(clock::mono_ns()),
            wall: clock::wall_ns(),
        };
        let (known, hosts, clocks) = match told {
            Told::Own(health) => (
                Some(gist(&health)),
                health.hosts,
                health.clocks.iter().map(|us| us.saturating_mul(1000)).collect(),
            ),
            Told::Other(hosts) => (None, hosts, Vec::new()),
            Told::Nothing => (None, Vec::new(), vec![now.wall.wrapping_sub(now.mono.0).cast_signed()]),
        };
        if !clocks.is_empty() {
            self.replica.note_clocks(&clocks, now);
        }
        let is_heard = |host: &HostHealth| host.vitals.is_some();
        if hosts.iter().map(is_heard).ne(self.hosts.health.iter().map(is_heard)) {
            self.members.ask_again();
        }
        self.hosts.health = hosts;
        let those = |fitness: Fitness| {
            let is_so = |name: &String| {
                self.hosts
                    .health
                    .iter()
                    .any(|it| it.host == *name && it.fitness == fitness)
            };
            let nodes = self.admin.config().cluster.current_nodes();
            nodes.filter(|(_, node)| is_so(&node.name)).map(|(id, _)| id).collect()
        };
        let fitnesses = Fitnesses {
            sick: those(Fitness::Sick),
            sound: those(Fitness::Sound),
            silent: those(Fitness::Silent),
            hangs: self.own_health().is_some_and(HostHealth::hangs),
            slack_ns: 1000 * slack(&self.hosts.health),
        };
        self.gate.set_slack(fitnesses.slack_ns);
        self.replica.note_fitnesses(fitnesses);
        self.hosts.ask(self.own_report(), known);
    }

    pub(super) fn own_health(&self) -> Option<&HostHealth> {
        self.hosts.health.iter().find(|it| it.host == self.hosts.name)
    }

    /// Logs each change that has lasted since the last call, and this host's own ailments once a minute.
    pub(super) fn log_health(&mut self) {
        let Hosts {
            health,
            logged,
            logged_at,
            name,
            ..
        } = &mut self.hosts;
        let is_due = logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY);
        for HostHealth {
            host,
            fitness,
            ailments,
            ..
        } in health
        {
            for it in ailments.iter().filter(|_| is_due && host == name) {
                info!("the {} {} on this host: {it}", it.part().name(), it.predicate());
                *logged_at = Some(Instant::now());
            }
            let [seen, told] = logged.entry(host.clone()).or_insert([Fitness::Sound; 2]);
            if std::mem::replace(seen, *fitness) != *fitness || told == fitness {
                continue;
            }
            match fitness {
                Fitness::Sound => info!("host {host} is sound again"),
                Fitness::Sick => ailments
                    .iter()
                    .for_each(|it| warn!("roles avoid host {host}, because the {}", it.on(host))),
                Fitness::Silent => warn!("host {host} does not answer"),
                Fitness::Recovering | Fitness::Unmeasured => continue,
            }
            *told = *fitness;
        }
    }
}
