//! `quorate backup mend`: takes damaged blocks of this host from backups.

use std::fs::{File, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use clap::Args;
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use quorate_guest::backup::{Backups, Mended};
use quorate_guest::config::Config;
use quorate_guest::copy::Directory;
use quorate_store::checked::{self, CheckedFile};

use crate::install::at;
use crate::output::{print, print_json, progress};
use crate::{Exit, Failure};

#[derive(Debug, Args)]
pub(super) struct MendArgs {
    /// The directory of this machine's backups
    directory: PathBuf,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The node may have put links into its directories, so root opens their files with the node's rights.
fn as_node<T>(config: &Config, open: impl FnOnce() -> T) -> Result<T, Failure> {
    let copy = Directory::of(&config.state_dir, &config.cluster.machine);
    let owner = copy.path().symlink_metadata().ok().filter(Metadata::is_dir);
    let owner = owner
        .map_or_else(|| config.state_dir.metadata(), Ok)
        .map_err(at(&config.state_dir))?;
    let (group, user) = (
        setfsgid(Gid::from_raw(owner.gid())),
        setfsuid(Uid::from_raw(owner.uid())),
    );
    let opened = open();
    setfsuid(user);
    setfsgid(group);
    Ok(opened)
}

/// See [`Directory::lock_blocks`].
pub(crate) fn lock(config: &Config, copy: &Directory) -> Result<(File, Option<File>), Failure> {
    let stop = format!("run `systemctl stop quorate@{}` first", config.cluster.machine);
    as_node(config, || copy.lock_blocks())?.map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => Failure::unchanged(Exit::Temporary, "this host's node runs", stop),
        _ => Failure::new(
            Exit::Data,
            format!("{}: {error}", copy.path().display()),
            "run the command as root, or restore a backup",
        ),
    })
}

pub(super) fn mend(arguments: &MendArgs, config: &Config) -> Result<(), Failure> {
    let (backups, machine) = (Backups::open(&arguments.directory)?, &config.cluster.machine);
    super::chosen(&backups, &arguments.directory, None)?;
    let (copy, checks) = (
        Directory::of(&config.state_dir, machine),
        checked::directory(&config.state_dir, machine),
    );
    let (locked, mut guest) = (lock(config, &copy)?, config.cluster.guest.clone());
    let files = as_node(config, || {
        Vec::from_iter(
            guest
                .files_mut()
                .filter_map(|path| CheckedFile::open(&checks, path, true)),
        )
    })?;
    let progress = progress("reading the machine", 0);
    let count = backups.mend(config, (&copy, &locked.0), &files, |bytes| progress.inc(bytes));
    progress.finish_and_clear();
    let count @ Mended { mended, lost } = count?;
    match arguments.json {
        true => print_json(&count),
        false => print(format!("damaged blocks: {}, mended: {mended}\n", mended + lost).as_bytes()),
    }?;
    let fix = "start the other hosts, restore a backup, or give them up with `quorate db recover --skip-damaged`; see docs/how-to/damage.md";
    match lost {
        0 => Ok(()),
        _ => Err(Failure::new(
            Exit::Data,
            format!("the backups in this directory lack {lost} of the damaged blocks"),
            fix,
        )),
    }
}
