//! This host's member of the built-in store: `quorate store`, and the commands that work on a witness.

use std::path::{Path, PathBuf};

use clap::Args;
use comfy_table::Table;
use quorate_guest::settings::{Config, ConfigError, LogSettings, Witness};
use quorate_history::{Event, Service};
use quorate_host::lifetime::end_with;
use quorate_host::recorder::{Directory, note};
use quorate_manage::install::{SETTINGS, guest_folder};
use quorate_manage::moving::store_of;
use quorate_manage::survey;
use quorate_manage::waiting::runtime;
use quorate_membership::survey::Survey;
use quorate_membership::tolerance::Tolerance;
use quorate_node::load::HostCondition;
use quorate_node::node::scheduling::yield_to_others;
use quorate_recorder::site::Site;
use quorate_store::etcd::status::MemberStatus;
use quorate_store::member::{self, MemberError, Settings, archive_file};
use tokio::signal::unix::{SignalKind, signal};

use super::{Exit, Failure, logging};
use crate::output::{print, print_json};

/// How to run.
#[derive(Debug, Args)]
pub(super) struct MemberArgs {
    /// Exit when this parent process exits: for a demo or a test
    #[arg(long, hide = true, value_name = "PID")]
    parent: Option<u32>,
}

/// This host's settings as a witness, if it is one. `file` is where a node's would be.
pub(super) fn witness(file: &Path) -> Result<Option<Witness>, Failure> {
    Ok(witness_file(file).map(|file| Witness::load(&file)).transpose()?)
}

/// The file with these.
pub(super) fn witness_file(file: &Path) -> Option<PathBuf> {
    Witness::file_for(file).or_else(|| match &quorate_manage::install::of_machines(Witness::FILE)[..] {
        [only] if !file.exists() && file.parent() == Some(Path::new(SETTINGS)) => Some(only.clone()),
        _ => None,
    })
}

/// `file`, for a command that needs the settings of a node.
pub(super) fn unless_witness(file: PathBuf) -> Result<PathBuf, Failure> {
    let Some(witness) = witness(&file)? else {
        return Ok(file);
    };
    let what = format!("this host is a witness of {}, and has no node", witness.machine);
    let fix = "run this command on a node's host; `quorate status`, `check`, `list`, `events`, `notify`, `wait`, `node readdress`, `key change`, `leave` and `destroy` work here";
    Err(Failure::new(Exit::Config, what, fix))
}

/// Runs the member until SIGTERM or SIGINT.
pub(super) fn run(file: &Path, arguments: &MemberArgs) -> Result<(), Failure> {
    let mut past = (Vec::new(), false);
    let (settings, log) = match witness(file)? {
        Some(witness) => {
            let settings = Settings {
                url: witness.store,
                revised_at: 0,
                name: witness.name,
                machine: witness.machine,
                state_dir: witness.state_dir,
                guest_files: None,
            };
            (settings, LogSettings::default())
        }
        None => match Config::at_start(file).map_err(ConfigError::of_service)? {
            config if store_of(&config).is_none() && quorate_manage::fate::unfinished_move(file).is_some() => {
                return print(b"the machine has left the built-in store; run `quorate db move --finish`\n");
            }
            config => {
                let (cluster, own) = (&config.cluster, config.cluster.node(config.me));
                let removed = cluster.removed().into_iter().map(|id| cluster.node(id).member());
                past = (removed.map(|it| (it.name, it.address)).collect(), own.removed);
                if own.removed && !archive_file(&config.state_dir, &cluster.machine).exists() {
                    return print(format!("{}\n", MemberError::Removed).as_bytes());
                }
                of_node(config)?
            }
        },
    };
    logging::start(&log);
    if let Some(parent) = arguments.parent {
        end_with(parent).map_err(|error| Failure::io(&error, error.to_string(), ""))?;
    }
    let (events, file) = (
        Directory::of(&settings.state_dir, &settings.machine),
        witness_file(file).unwrap_or(file.to_owned()),
    );
    let _recorder = crate::recorder::attach(Some(Service::Member), events, Some(&file))?;
    runtime()?.block_on(async {
        let asked = |kind| signal(kind).map_err(|error| Failure::io(&error, format!("watch for signals: {error}"), ""));
        let (mut terminate, mut interrupt) = (asked(SignalKind::terminate())?, asked(SignalKind::interrupt())?);
        let stop = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            note(Event::ServiceStop {
                service: Service::Member,
            });
        };
        match member::run_after(settings, past, yield_to_others, Box::pin(stop)).await {
            Err(removed @ MemberError::Removed) => print(format!("{removed}\n").as_bytes()),
            ended => Ok(ended?),
        }
    })
}

fn of_node(config: Config) -> Result<(Settings, LogSettings), Failure> {
    let Some(mut url) = store_of(&config) else {
        let what = format!("machine {} does not use the built-in store", config.cluster.machine);
        return Err(Failure::new(
            Exit::Config,
            what,
            "disable quorate-store@.service for it",
        ));
    };
    // The quorum may still need the member of a removed node.
    let own = config.cluster.node(config.me);
    if own.removed {
        url.members.retain(|member| member.name != own.name);
        url.members.push(own.member());
    }
    let settings = Settings {
        url,
        revised_at: config.cluster.revised_at().0,
        name: config.node,
        guest_files: Some(guest_folder(&config.cluster.machine)),
        machine: config.cluster.machine,
        state_dir: config.state_dir,
    };
    Ok((settings, config.log))
}

/// `quorate status` on a witness.
pub(super) fn report(site: &Site, json: bool) -> Result<(), Failure> {
    if json {
        return print_json(&as_json(site)?);
    }
    let seen = survey::now(site)?;
    let survey = survey::of_witness(site, &seen)?;
    let troubles = String::from_iter(survey.guest.iter().map(|it| format!("{}: {it}\n", site.machine)));
    let (name, machine, health) = (&site.host, &site.machine, crate::health::show(&survey.health));
    print(format!("{troubles}{name} is a witness of {machine}\n{health}{}", show(survey)).as_bytes())
}

pub(super) fn as_json(site: &Site) -> Result<serde_json::Value, Failure> {
    let seen = survey::now(site)?;
    let survey = survey::of_witness(site, &seen)?;
    Ok(serde_json::json!(Judged {
        machine: &site.machine,
        store_members: MemberStatus::all_of(survey),
        tolerance: &survey.tolerance,
        hosts: HostCondition::of_all(&survey.health, &survey.reports, &survey.standings),
        health: crate::health::keys(&survey.health),
    }))
}

#[derive(serde::Serialize)]
struct Judged<'a> {
    machine: &'a str,
    store_members: Vec<MemberStatus>,
    tolerance: &'a Tolerance,
    hosts: Vec<HostCondition>,
    #[serde(flatten)]
    health: crate::health::Keys,
}

/// The members, if there are any, and the verdict.
pub(super) fn show(survey: &Survey) -> String {
    let verdict = format!("\n {}\n", survey.tolerance.summary);
    if survey.members().next().is_none() {
        return verdict;
    }
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["store member", "state", "archive"]);
    for (name, member) in survey.members() {
        let archive = match (&member.fault, member.fetching) {
            (Some(fault), _) => fault.clone(),
            (_, Some((has, of))) => format!("has fetched {} of {} MiB", has >> 20, of >> 20),
            _ if member.is_witness => "none, as a witness has no archive".to_owned(),
            _ if member.archived == 0 => String::new(),
            _ => format!("up to entry {}", member.archived),
        };
        table.add_row([name.to_owned(), member.state.to_string(), archive]);
    }
    format!("\n{}{verdict}", table.trim_fmt())
}
