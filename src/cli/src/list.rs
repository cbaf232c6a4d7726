//! `quorate list`: the machines of this host.

use std::path::{Path, PathBuf};

use clap::Args;
use comfy_table::Table;
use quorate_guest::settings::{Config, Witness};
use quorate_manage::install::{SETTINGS, all_settings, check_restored};
use quorate_membership::survey::Survey;
use quorate_membership::tolerance::Tolerance;
use quorate_node::admin::waits::waits_for;
use quorate_node::admin::{self, AdminError, NodeState};
use quorate_recorder::site::Site;
use serde::Serialize;

use super::{Exit, Failure, power};
use crate::output::{print, print_json};
use quorate_membership::health::of_sick;

/// Arguments of `list`.
#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// One machine. What only a running node knows may be missing.
#[derive(Debug, Default, Serialize)]
struct Listed {
    machine: String,
    guest: Option<&'static str>,
    node: String,
    /// Of this host's node, or why it is not known.
    state: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    waits: Option<String>,
    nodes_ready: Option<usize>,
    nodes: Option<usize>,
    #[serde(serialize_with = "quorate_manage::export::lossy")]
    settings: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    tolerance: Option<Tolerance>,
    /// What is wrong with the hosts that roles avoid.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ailments: Vec<String>,
}

impl Listed {
    fn note(&mut self, survey: Option<Survey>) {
        self.ailments = survey.as_ref().map_or(Vec::new(), |survey| of_sick(&survey.health));
        self.tolerance = survey.map(|survey| survey.tolerance);
    }
}

fn describe(file: &Path, listed: &mut Listed) -> Result<(), Failure> {
    if file.ends_with(Witness::FILE) {
        let site = Site::load(file)?;
        // Only root may read the store's key.
        listed.note(quorate_manage::survey::now(&site).ok().and_then(|seen| seen.survey));
        (listed.machine, listed.node, listed.state) = (site.machine, site.host, "witness".to_owned());
        return Ok(());
    }
    let config = Config::in_force(file)?;
    let is_removed = config.cluster.node(config.me).removed;
    (listed.machine, listed.node, listed.nodes) = (
        config.cluster.machine.clone(),
        config.node.clone(),
        Some(config.cluster.current_nodes().count()),
    );
    check_restored(file, &config, Exit::Temporary)?;
    match admin::Client::connect(&config.admin.socket).and_then(admin::Client::status) {
        Err(AdminError::NotRunning(_)) if is_removed => listed.state = "removed".to_owned(),
        Err(AdminError::NotRunning(socket)) => {
            listed.waits = waits_for(&socket);
            listed.state = listed.waits.as_ref().map_or("not running", |_| "starting").to_owned();
        }
        status => {
            let status = status?;
            listed.waits = status.waits.clone();
            (listed.guest, listed.state) = (
                Some(power::state(&status)),
                NodeState::from(status.readiness).to_string(),
            );
            listed.note(status.survey());
            listed.nodes_ready = Some(status.nodes.iter().filter(|it| it.state == NodeState::Ready).count());
        }
    }
    Ok(())
}

/// `named`: the only settings to look at.
pub(super) fn list(arguments: &ListArgs, named: Option<&Path>) -> Result<(), Failure> {
    let files = named.map_or_else(all_settings, |file| vec![file.to_owned()]);
    let listed = |settings: PathBuf| {
        let directory = settings.parent().and_then(Path::file_name).unwrap_or_default();
        let mut listed = Listed {
            machine: directory.to_string_lossy().into_owned(),
            ..Listed::default()
        };
        if let Err(failure) = describe(&settings, &mut listed) {
            failure.what().clone_into(&mut listed.state);
        }
        Listed { settings, ..listed }
    };
    let all: Vec<Listed> = files.into_iter().map(listed).collect();
    if arguments.json {
        return print_json(&all);
    }
    if all.is_empty() {
        return print(format!("{SETTINGS} has no machine that you may read; `quorate init` creates one\n").as_bytes());
    }
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["machine", "guest", "nodes ready", "this host", "its state"]);
    for it in &all {
        let ready = it
            .nodes_ready
            .zip(it.nodes)
            .map_or("-".to_owned(), |(ready, all)| format!("{ready} of {all}"));
        let guest = match it.guest {
            Some("running") if it.tolerance.as_ref().is_some_and(|it| it.spare_hosts < 0) => "paused",
            guest => guest.unwrap_or("-"),
        };
        table.add_row([&it.machine, guest, &ready, &it.node, &it.state]);
    }
    let verdict = |it: &Listed| {
        let lines = it
            .tolerance
            .iter()
            .map(|tolerance| &tolerance.summary)
            .chain(&it.waits)
            .chain(&it.ailments);
        String::from_iter(lines.map(|line| format!(" {}: {line}\n", it.machine)))
    };
    print(format!("{}\n{}", table.trim_fmt(), all.iter().map(verdict).collect::<String>()).as_bytes())
}
