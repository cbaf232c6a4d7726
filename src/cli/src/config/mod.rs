//! `quorate config`: the cluster's settings, changed in one place.

pub(super) mod apply;
mod blocks;
pub(super) mod cdrom;
pub(super) mod change;
mod facts;
pub(super) mod guest;
mod minority;
pub(super) mod nodes;
pub(super) mod readdress;
pub(super) mod resize;
pub(super) mod set;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, Subcommand};
use quorate_guest::settings::{Config, LOCAL_KEYS, SharedSettings};
use quorate_node::admin::{NodeState, Status};

use crate::admin::SocketArgs;
use crate::install::{self, at};
use crate::output::{print, print_json};
use crate::{Exit, Failure};
use change::{Change, ChangeArgs, Scope};

const HEADING: &str = "# The settings of all hosts. A file that you name here is copied to them.\n\n";

/// What `quorate config` can do.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Print the cluster's settings in force
    Show {
        #[command(flatten)]
        socket: SocketArgs,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Edit them in $VISUAL or $EDITOR; then check them on all hosts, and put them into force
    Edit(EditArgs),
    /// Check the settings in a file on all hosts, and put them into force
    Apply {
        /// As `quorate config show` prints it, or a cluster.toml; - for standard input
        /// [default: this host's cluster.toml, as far as it was edited]
        file: Option<PathBuf>,
        #[command(flatten)]
        edit: EditArgs,
    },
}

/// Arguments of `edit` and `apply`.
#[derive(Debug, Args)]
pub(super) struct EditArgs {
    /// Allow removing or replacing a disk, with all that the guest has written to it
    #[arg(long)]
    discard_disks: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Whether a node in this state checks proposals.
fn follows(state: NodeState) -> bool {
    matches!(state, NodeState::Ready | NodeState::Draining | NodeState::EdgeUnfit)
}

/// Whether enough nodes do so for a change.
fn most_follow(status: &Status) -> bool {
    2 * status.nodes.iter().filter(|node| follows(node.state)).count() > status.nodes.len()
}

/// `node_file`: this host's node.toml.
pub(super) fn config(command: &ConfigCommand, node_file: impl Fn() -> Result<PathBuf, Failure>) -> Result<(), Failure> {
    let (arguments, file) = match command {
        ConfigCommand::Show { socket, json } => {
            let status = change::settings(&socket.path(|| Ok(Config::in_force(&node_file()?)?))?)?;
            let settings = status.text.parse::<SharedSettings>()?.for_people();
            return match json {
                true => print_json(&serde_json::json!({ "entry": status.revision, "settings": settings.0 })),
                false => print(settings.to_string().as_bytes()),
            };
        }
        ConfigCommand::Edit(arguments) => (arguments, None),
        ConfigCommand::Apply { file, edit } => (edit, Some(file)),
    };
    let mut change = Change::begin(&arguments.change, node_file)?;
    change.discards = arguments.discard_disks;
    match file {
        Some(Some(file)) if file == Path::new("-") => apply(&mut change, Path::new("/dev/stdin"), Path::new("")),
        Some(Some(file)) => apply(&mut change, file, file.parent().unwrap_or(Path::new(""))),
        Some(None) => apply_own(&mut change, Scope::Devices),
        None => edit(&mut change),
    }
}

/// Puts into force what this host's files say.
fn apply_own(change: &mut Change<'_>, scope: Scope) -> Result<(), Failure> {
    change.scope = scope;
    let Some(host) = &change.host else {
        return Err(Failure::new(
            Exit::Usage,
            "with --socket, there is no cluster.toml",
            "name a file",
        ));
    };
    let (wanted, file) = (host.config.shared.clone(), install::cluster_table(&host.file)?.0);
    let changed = change.make(wanted, file.parent().unwrap_or(Path::new("")))?;
    change.tell(&changed)
}

fn apply(change: &mut Change<'_>, file: &Path, directory: &Path) -> Result<(), Failure> {
    change.scope = Scope::Keys;
    let whole = SharedSettings::read_checked(file)?;
    if let Some(host) = &change.host {
        let own = install::cluster_table(&host.file)?.1;
        if let Some(key) = LOCAL_KEYS
            .into_iter()
            .find(|key| whole.get(*key).is_some_and(|value| Some(value) != own.get(*key)))
        {
            let what = format!(
                "{}: `{key}` is not one of the settings that the hosts share",
                file.display()
            );
            let fix = "remove it; `quorate db move` changes the store, `quorate key change` the key, and a machine keeps its name";
            return Err(Failure::new(Exit::Config, what, fix));
        }
    }
    let changed = change.make(SharedSettings::of(whole), directory)?;
    change.tell(&changed)
}

fn edit(change: &mut Change<'_>) -> Result<(), Failure> {
    let shown = change.host.as_ref().map_or(&change.present, |host| &host.config.shared);
    let file = tempfile::Builder::new().prefix("quorate-").suffix(".toml").tempfile();
    let file = file.map_err(at(&std::env::temp_dir()))?.into_temp_path();
    fs::write(&file, format!("{HEADING}{}", shown.for_people())).map_err(at(&file))?;
    let named = ["VISUAL", "EDITOR"]
        .into_iter()
        .find_map(|name| std::env::var(name).ok().filter(|it| !it.is_empty()));
    // As for git, the variable may have options.
    let editor = named.unwrap_or_else(|| "\"$(command -v editor || echo vi)\"".into());
    let status = Command::new("sh")
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(&file)
        .status();
    if !status.is_ok_and(|status| status.success()) {
        return Err(Failure::unchanged(
            Exit::Usage,
            "the editor has failed",
            "set EDITOR, or use `quorate config apply FILE`",
        ));
    }
    apply(change, &file, Path::new("")).map_err(|failure| match file.keep() {
        Ok(file) => {
            let fix = format!(
                "{}\n  your edit is kept: `quorate config apply {}`; --dry-run shows all that it would change",
                failure.fix(),
                file.display()
            );
            Failure::new(failure.exit, failure.what(), fix)
        }
        Err(_) => failure,
    })
}
