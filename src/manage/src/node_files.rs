//! Opens the files of a stopped node for a command that runs as root.

use std::fs::{File, Metadata};
use std::io::ErrorKind;
use std::path::Path;

use quorate_guest::copy::Directory;
use quorate_guest::settings::Config;
use quorate_host::rights::as_owner_of;

use crate::install::at;
use crate::{Exit, Failure};

/// The node may have put links into its directories, so root opens their files with the node's rights.
pub(crate) fn as_node<T>(config: &Config, open: impl FnOnce() -> T) -> Result<T, Failure> {
    let copy = Directory::of(&config.state_dir, &config.cluster.machine);
    as_owner(copy.path(), &config.state_dir, open)
}

/// The same with the rights of whoever owns this `directory` in `state_dir`.
pub(crate) fn as_owner<T>(directory: &Path, state_dir: &Path, open: impl FnOnce() -> T) -> Result<T, Failure> {
    let owner = directory.symlink_metadata().ok().filter(Metadata::is_dir);
    let owner = owner.map_or_else(|| state_dir.metadata(), Ok).map_err(at(state_dir))?;
    Ok(as_owner_of(&owner, open))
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
