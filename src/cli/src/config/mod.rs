//! `quorate config`: the cluster's settings, changed in one place.

pub(super) mod apply;
pub(super) mod change;
pub(super) mod disks;
pub(super) mod nodes;
pub(super) mod set;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, Subcommand};
use quorate_guest::settings::{Config, SharedSettings};
use quorate_manage::change::files::{apply, apply_own};
use quorate_manage::change::{Change, Changed, Scope, settings};
use quorate_manage::install::at;

use crate::admin::SocketArgs;
use crate::output::{print, print_json};
use crate::{Exit, Failure};
use change::{ChangeArgs, tell};

const HEADING: &str = "# The settings of all hosts. A file that you name here is copied to them.\n\n";

/// What `quorate config` can do.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Print the cluster's current settings
    Show {
        #[command(flatten)]
        socket: SocketArgs,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Edit the settings in $VISUAL or $EDITOR, then check and apply them on all hosts
    Edit(EditArgs),
    /// Read the settings from a file, then check and apply them on all hosts
    Apply {
        /// A cluster.toml, or a file in the format of `quorate config show`, or - for standard input [default: apply
        /// the edits in this host's cluster.toml]
        file: Option<PathBuf>,
        #[command(flatten)]
        edit: EditArgs,
    },
}

/// Arguments of `edit` and `apply`.
#[derive(Debug, Args)]
pub(super) struct EditArgs {
    /// Allow removing or replacing a disk, which deletes all data that the guest has written to that disk
    #[arg(long)]
    discard_disks: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

/// `node_file`: this host's node.toml.
pub(super) fn config(command: &ConfigCommand, node_file: impl Fn() -> Result<PathBuf, Failure>) -> Result<(), Failure> {
    let (arguments, file) = match command {
        ConfigCommand::Show { socket, json } => {
            let status = settings(&socket.path(|| Ok(Config::in_force(&node_file()?)?))?)?;
            let settings = status.text.parse::<SharedSettings>()?;
            let settings = settings.to_edit(&settings);
            return match json {
                true => print_json(&serde_json::json!({ "entry": status.revision, "settings": settings })),
                false => print(settings.to_string().as_bytes()),
            };
        }
        ConfigCommand::Edit(arguments) => (arguments, None),
        ConfigCommand::Apply { file, edit } => (edit, Some(file)),
    };
    let options = arguments.change.options();
    let mut change = Change::begin(&options, node_file)?;
    change.discards = arguments.discard_disks;
    let changed = match file {
        Some(Some(file)) if file == Path::new("-") => apply(&mut change, Path::new("/dev/stdin"), Path::new("")),
        Some(Some(file)) => apply(&mut change, file, file.parent().unwrap_or(Path::new(""))),
        Some(None) => apply_own(&mut change, Scope::Devices),
        None => edit(&mut change),
    };
    tell(&changed?, arguments.change.json)
}

fn edit(change: &mut Change<'_>) -> Result<Changed, Failure> {
    let shown = change.host.as_ref().map_or(&change.present, |host| &host.config.shared);
    let file = tempfile::Builder::new().prefix("quorate-").suffix(".toml").tempfile();
    let file = file.map_err(at(&std::env::temp_dir()))?.into_temp_path();
    fs::write(&file, format!("{HEADING}{}", shown.to_edit(&change.present))).map_err(at(&file))?;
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
                "{}\n  your edit is kept: `quorate config apply --dry-run {}` shows all that it would change now,\n  \
                 and the same command without --dry-run puts it into force",
                failure.fix(),
                file.display()
            );
            Failure::new(failure.exit, failure.what(), fix)
        }
        Err(_) => failure,
    })
}
