//! `quorate backup mend`: takes damaged blocks of this host from backups.

use std::path::PathBuf;

use clap::Args;
use quorate_guest::backup::{Backups, Mended};
use quorate_guest::copy::Directory;
use quorate_guest::settings::Config;
use quorate_manage::node_files::{as_node, lock};
use quorate_store::checked::{self, CheckedFile};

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
