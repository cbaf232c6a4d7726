//! Takes damaged blocks of this host from backups.

use std::path::Path;

use quorate_guest::backup::{Backups, Mended};
use quorate_guest::copy::Directory;
use quorate_guest::settings::Config;
use quorate_store::checked::{self, CheckedFile};

use crate::Failure;
use crate::node_files::{as_node, lock};
use crate::report::progress;

/// From those in `directory`.
pub fn mend(config: &Config, directory: &Path) -> Result<Mended, Failure> {
    let (backups, machine) = (Backups::open(directory)?, &config.cluster.machine);
    super::chosen(&backups, directory, None)?;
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
    Ok(backups.mend(config, (&copy, &locked.0), &files, progress("reading the machine", 0))?)
}
