//! `quorate check`: everything a node needs of its host, its database and the other nodes. Each finding that is not good says what to do.

mod edits;
mod events;
mod hosts;
mod members;
mod network;
mod paths;
pub mod recovery;
mod segment;
mod service;

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::change::growth::written_mib;
use crate::examine::{self, Job, NODE_DISK_MIB_MIN};
use crate::fate::{REMOVED, fate};
use crate::install::{check_restored, clear_host};
use crate::verdict::{Past, judge_on_host};
use crate::waiting::runtime;
use quorate_guest::settings::{Config, Settings};
use quorate_host::space::Space;
use quorate_membership::budget::{self, Work};
use quorate_membership::survey::StoreKind;
use quorate_node::admin::{self, Status};
use quorate_node::node::{Sizes, of_host};
use quorate_node::web::certificate::SelfSigned;
use quorate_protocol::log::{Entry, Index, LogError};
use quorate_protocol::replica::Readiness;
use quorate_recorder::site::Site;
use quorate_recorder::survey::Seen;
use quorate_store::etcd::findings::{REPLAY, of_lack, of_survey};
use quorate_store::{self as store, Finding, Missing, Verdict};

use super::{Exit, Failure};
pub use events::NOTIFICATIONS;

/// A peer in the same country answers within this time.
const DIAL_MAX: Duration = Duration::from_secs(2);
/// A checkpoint brings no more memory at once, as a rule.
const CHANGING_MIB: u64 = 1024;

/// All checks of the host of `site`, which has `seen` the others. `time_limit`: for reaching the store.
pub fn findings(site: &Site, seen: &Seen, time_limit: Duration) -> Result<Vec<Finding>, Failure> {
    let own = match &site.node {
        Some(config) => of_node((&site.file, config), seen, time_limit)?,
        None => {
            let survey = crate::survey::of_witness(site, seen)?;
            [of_survey(survey, &site.machine), hosts::health(survey, None)].concat()
        }
    };
    Ok([
        own,
        events::findings(site, time_limit),
        Vec::from_iter(crate::rekey::unfinished(site)),
    ]
    .concat())
}

fn of_node((file, config): (&Path, &Config), seen: &Seen, time_limit: Duration) -> Result<Vec<Finding>, Failure> {
    let whole = admin::Client::connect(&config.admin.socket).and_then(admin::Client::status);
    let (status, paths) = (whole.as_ref(), whole.as_ref().map_or(&[][..], |it| &it.paths));
    may_run(
        file,
        config,
        status.is_ok_and(|status| status.readiness.votes()),
        time_limit,
    )?;
    let starting = matches!(status, Err(admin::AdminError::NotRunning(_))).then(|| service::starting(config));
    let mut findings = vec![starting.flatten().unwrap_or_else(|| node(config, status))];
    if status.is_err() {
        findings.extend(service::failure(config));
    }
    findings.extend(service::ownership(config));
    findings.extend(service::isolation(file, config));
    findings.extend(status.ok().and_then(recovery::checkpoint));
    findings.extend(recovery::no_checkpoints(config));
    findings.extend(seen.survey.iter().flat_map(|survey| hosts::health(survey, status.ok())));
    findings.extend(status.ok().and_then(recovery::copy));
    let standing = recovery::standing(config, time_limit);
    let needs_recovery = standing.as_ref().is_some_and(|it| it.verdict == Verdict::Wrong);
    findings.extend(standing);
    findings.extend(crate::fate::unfinished_move(file));
    let pending = Settings::load(file)?.pending;
    findings.extend(edits::unapplied(&pending.edits).chain(edits::unapproved(file, &pending.next)));
    findings.extend(edits::unshared(config));
    findings.extend(network::interfaces(&pending.next));
    if !paths::is_cut_off(config, paths) {
        findings.extend(network::ways_to_guest(
            &edits::with_agreed_networks(config),
            status.ok(),
        ));
    }
    let is_ready = status.is_ok_and(|status| admin::NodeState::from(status.readiness) == admin::NodeState::Ready);
    findings.extend(paths::probes(config, paths, is_ready));
    findings.extend(status.iter().flat_map(|_| paths::firewall(config)));
    findings.extend(room(config, status.is_ok()));
    findings.push(examine::processor(Job::of_node(&config.cluster, &config.node)));
    findings.extend(
        seen.survey
            .iter()
            .flat_map(|survey| of_survey(survey, &config.cluster.machine)),
    );
    findings.extend(database(config, seen, time_limit, needs_recovery));
    findings.extend(members::set_aside(config));
    findings.extend(members::second_copy(config));
    findings.extend(certificate(config));
    findings.extend(peers(config, status.ok()));
    Ok(findings)
}

/// Fails if the node must not run yet, or not any more. The other checks would then mislead.
fn may_run(file: &Path, config: &Config, serves: bool, time_limit: Duration) -> Result<(), Failure> {
    check_restored(file, config, Exit::Config)?;
    let removed = config.cluster.node(config.me).removed.then_some(REMOVED);
    let Some(found) = removed.or_else(|| (!serves).then(|| fate(config, time_limit))?) else {
        return Ok(());
    };
    let what = format!("node {} {found}", config.node);
    Err(Failure::new(Exit::Config, what, clear_host(&config.cluster.machine)))
}

fn node(config: &Config, status: Result<&Status, &admin::AdminError>) -> Finding {
    let machine = &config.cluster.machine;
    match status {
        Ok(status) if status.readiness == Readiness::DatabaseBehind => {
            let found = admin::NodeState::DatabaseBehind.to_string();
            Finding::new("node", found, Verdict::Wrong, &recovery::advice(config))
        }
        Ok(Status {
            replay: Some(replay), ..
        }) => Finding::new("node", replay.to_string(), Verdict::Look, REPLAY),
        Ok(status) => {
            let state = admin::NodeState::from(status.readiness);
            let verdict = if state == admin::NodeState::Ready {
                Verdict::Good
            } else {
                Verdict::Look
            };
            let remedy = match state {
                admin::NodeState::Draining => "run `quorate node undrain` when your work is done",
                _ => {
                    "if the node has just started, wait; otherwise the other findings and `quorate status` give the cause"
                }
            };
            Finding::new("node", state.to_string(), verdict, remedy)
        }
        Err(error) => Finding::new(
            "node",
            error.to_string(),
            Verdict::Look,
            &format!("run `systemctl start quorate@{machine}`, and read `journalctl -u quorate@{machine}`"),
        ),
    }
}

/// What a browser must show for the certificate that this node has made.
fn certificate(config: &Config) -> Option<Finding> {
    let fingerprint = SelfSigned::of(config, config.cluster.web.as_ref()?)?.fingerprint()?;
    Some(Finding::good("console's certificate", format!("SHA-256 {fingerprint}")))
}

/// What a program prints, if it is there and succeeds.
fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    output.status.success().then_some(printed)
}

/// Memory and disk. `runs`: the guest has its memory already.
fn room(config: &Config, runs: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    let (guest, has_member) = (&config.cluster.guest, false); // a member runs without the node
    findings.extend((!runs).then(|| examine::memory(Job::Node { guest, has_member })));
    findings.extend((!runs).then(|| lack_of_space(config)).flatten());
    findings.extend(examine::file_system(&config.state_dir));
    let about = config.state_dir.display().to_string();
    findings.push(match Space::at(&config.state_dir) {
        Some(space) => disk(config, &about, space),
        None => Finding::new(
            &about,
            "does not exist",
            Verdict::Look,
            "the node's service creates the directory when it starts",
        ),
    });
    findings
}

/// What the survey would say if this host's node ran.
fn lack_of_space(config: &Config) -> Option<Finding> {
    let sizes = Sizes {
        memory: config.cluster.ram_bytes() >> 20,
        disks: written_mib(&config.cluster.guest.disks),
        ..Sizes::default()
    };
    let lacks = budget::lacks(&[(&config.node, &of_host(config, sizes))], Work::Claims);
    lacks.iter().find(|lack| !lack.resource.is_memory()).map(of_lack)
}

fn disk(config: &Config, about: &str, space: Space) -> Finding {
    let (memory, free) = (config.cluster.ram_bytes() >> 20, space.free_bytes >> 20);
    let found = format!("{free} MiB free");
    if free < NODE_DISK_MIB_MIN {
        Finding::new(about, found, Verdict::Wrong, "free some disk space")
    } else if free < (space.reserve_bytes >> 20) + memory.min(CHANGING_MIB) {
        let found = format!(
            "{found}; when a checkpoint leaves less than {} MiB, this host deletes older checkpoints",
            space.reserve_bytes >> 20
        );
        Finding::new(
            about,
            found,
            Verdict::Look,
            "free some disk space, or lower keep_mb in [checkpoint]",
        )
    } else {
        Finding::good(about, found)
    }
}

/// The database, the clock beside it, and whether this host has the same guest as the others.
fn database(config: &Config, seen: &Seen, time_limit: Duration, needs_recovery: bool) -> Vec<Finding> {
    let cluster = &config.cluster;
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(failure) => return vec![Finding::new("database", failure.to_string(), Verdict::Unknown, "")],
    };
    let surveyed = match &seen.survey {
        Some(survey) if survey.store == StoreKind::BuiltIn && survey.spare_votes() < 0 => Ok(Vec::new()),
        _ => runtime.block_on(store::survey_without_hosts(
            &cluster.store.url(),
            &cluster.machine,
            time_limit,
        )),
    };
    let mut findings = match surveyed {
        Ok(findings) => findings,
        Err(error) => {
            return vec![Finding::new(
                "database",
                error.to_string(),
                Verdict::Wrong,
                &remedy(error, needs_recovery),
            )];
        }
    };
    let genesis = runtime.block_on(async {
        let log = store::open(&cluster.store.url(), &cluster.machine, time_limit, Missing::Refuse).await?;
        let rows = log.read_range(Index(0), 1).await?;
        let genesis = rows.first().map(Entry::decode).transpose();
        genesis.map_err(|error| error.at(Index(0)))
    });
    if needs_recovery && matches!(genesis, Err(LogError::Schema(_))) {
        // The line of the guest says that the tables are missing, and the recovery creates them.
        findings.retain(|finding| finding.about != "tables");
    }
    findings.push(guest(config, genesis, needs_recovery));
    findings
}

fn remedy(error: LogError, needs_recovery: bool) -> String {
    match error {
        LogError::Schema(_) if needs_recovery => "run `quorate db recover` first".to_owned(),
        // The usual advice is to run this command.
        LogError::Unavailable(_) => {
            "check that the store's members, or the external database, are running and reachable from this host"
                .to_owned()
        }
        error => Failure::from(error).fix().to_owned(),
    }
}

/// `genesis`: the first entry, if there is one.
fn guest(config: &Config, genesis: Result<Option<Entry>, LogError>, needs_recovery: bool) -> Finding {
    let files = match judge_on_host(
        config,
        if let Ok(Some(_)) = genesis {
            Past::Unknown
        } else {
            Past::of(config)
        },
    ) {
        Ok(files) => files,
        Err(error) => return Finding::new("guest", error.what().to_owned(), Verdict::Wrong, error.fix()),
    };
    let genesis = match genesis {
        Ok(genesis) => genesis,
        Err(LogError::Machine(_)) => None,
        Err(error) => {
            let found = format!("the guest's files are readable, but cannot be compared with the log, because {error}");
            let verdict = match error {
                LogError::Damaged { .. } | LogError::Schema(_) | LogError::OtherTables(_) => Verdict::Wrong,
                _ => Verdict::Unknown,
            };
            return Finding::new("guest", found, verdict, &remedy(error, needs_recovery));
        }
    };
    let Some(genesis) = genesis else {
        return Finding::good(
            "guest",
            "the guest's files are readable; no node has started the guest yet",
        );
    };
    if let Err(error) = files.check(&config.cluster, &genesis) {
        return Finding::new("guest", error.to_string(), Verdict::Wrong, error.fix());
    }
    let present = crate::running::device_config(&config.admin.socket).ok().flatten();
    let lacks_ports = present.as_ref().is_some_and(|it| !it.has_ports());
    let is_older = (present.as_ref()).is_some_and(|it| it.clone().modernized(config.cluster.guest.is_pc()) != *it);
    match present.map(|present| present.changes_to(&files.device_config(&config.cluster, Some(&present)))) {
        Some(Err(error)) => Finding::new("guest", error.to_string(), Verdict::Wrong, error.fix()),
        Some(Ok(changes)) if !changes.is_empty() => {
            let found = format!("the settings differ from the log: {}", changes.join("; "));
            let remedy = "run `quorate guest apply`, or restore the settings";
            Finding::new("guest", found, Verdict::Look, remedy)
        }
        Some(Ok(_)) if lacks_ports => Finding::new(
            "guest",
            "the guest's files and settings match the log, but its NICs have no ports, and lose frames in a burst",
            Verdict::Look,
            "run `quorate guest apply`",
        ),
        Some(Ok(_)) if is_older => Finding::good(
            "guest",
            "the guest's files and settings match the log. Run \
             `quorate guest apply`, which reduces disk writes and gives a PC guest a faster processor",
        ),
        Some(Ok(_)) => Finding::good("guest", "the guest's files and settings match the log"),
        None => Finding::good(
            "guest",
            "the guest's files match the log's first entry; only a running node knows about later changes",
        ),
    }
}

/// The other nodes, both ways where this one runs.
fn peers(config: &Config, status: Option<&Status>) -> Vec<Finding> {
    let others = config
        .cluster
        .current_nodes()
        .map(|(_, node)| node)
        .filter(|node| node.name != config.node);
    let look = |node: &quorate_guest::settings::ClusterNode| {
        let about = format!("node {}", node.name);
        let way = dial(node.peer);
        let linked = status.and_then(|status| status.peers.iter().find(|peer| peer.node == node.name));
        match (way, linked.map(|peer| peer.link_up)) {
            (Ok(took), Some(true)) => {
                Finding::good(&about, format!("linked; {} answers in {:.1} ms", node.peer, ms(took)))
            }
            (Ok(took), None) => Finding::good(&about, format!("{} answers in {:.1} ms", node.peer, ms(took))),
            (Ok(_), Some(false)) => {
                let remedy = "wait if that node is starting or busy. Otherwise a firewall blocks its connections to this host, or the nodes reject each other. Compare their cluster keys and versions, and read the systemd journal";
                Finding::new(&about, "answers, but the link is down", Verdict::Wrong, remedy)
            }
            (Err(error), _) => {
                let remedy = "check that the node runs, and that firewalls allow this port between the two hosts";
                Finding::new(&about, format!("{}: {error}", node.peer), Verdict::Look, remedy)
            }
        }
    };
    others.map(look).collect()
}

fn dial(address: SocketAddr) -> std::io::Result<Duration> {
    let start = Instant::now();
    TcpStream::connect_timeout(&address, DIAL_MAX).map(|_| start.elapsed())
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}
