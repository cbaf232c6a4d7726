//! `quorate guest resize`: a short form of a change of `size_mb` in the settings.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_guest::files::disks;
use quorate_guest::settings::{Config, Disk, spelling};

use super::change::{Change, ChangeArgs};
use crate::{Exit, Failure};

/// Arguments of `guest resize`.
#[derive(Debug, Args)]
pub(crate) struct ResizeArgs {
    /// The disk, in the order of the settings: disk0, disk1 and so on
    #[arg(value_parser = disk_number)]
    disk: usize,
    /// Its new size, as in 20G; or what it gains, as in +10G
    #[arg(value_parser = size, allow_hyphen_values = true)]
    size: Size,
    #[command(flatten)]
    change: ChangeArgs,
}

/// In MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Size {
    Total(u64),
    More(u64),
}

fn disk_number(text: &str) -> Result<usize, &'static str> {
    let number = text.strip_prefix("disk").unwrap_or(text).parse();
    number.map_err(|_| "write disk0 for the first [[guest.disk]] of `quorate config show`, disk1 for the second")
}

fn size(text: &str) -> Result<Size, String> {
    match text.strip_prefix('+') {
        _ if text.starts_with('-') => Err("a disk cannot shrink".to_owned()),
        Some(more) => spelling::mebibytes(more).map(Size::More),
        None => spelling::mebibytes(text).map(Size::Total),
    }
}

pub(crate) fn resize(
    arguments: &ResizeArgs,
    node_file: impl FnOnce() -> Result<PathBuf, Failure>,
) -> Result<(), Failure> {
    let (mut change, number) = (Change::begin(&arguments.change, node_file)?, arguments.disk);
    let guest = Config::with(&change.host_with_files()?.file, &change.present)?
        .cluster
        .guest;
    let mut wanted = change.present.clone();
    let table = wanted
        .0
        .get_mut("guest")
        .and_then(|guest| guest.get_mut("disk")?.get_mut(number)?.as_table_mut());
    let (Some(table), Some(disk)) = (table, guest.disks.get(number).filter(|disk| !disk.read_only)) else {
        let fix = "`quorate config show` lists the disks, and `quorate config edit` adds one";
        return Err(Failure::unchanged(
            Exit::Usage,
            format!("the guest has no writable disk{number}"),
            fix,
        ));
    };
    let before = size_mib(disk)?;
    let after = match arguments.size {
        Size::Total(mib) => mib,
        Size::More(mib) => before.saturating_add(mib),
    };
    if after < before {
        let what = format!("disk{number} has {before} MiB, and cannot shrink to {after} MiB");
        return Err(Failure::unchanged(
            Exit::Usage,
            what,
            "name a larger size, or what to add, as in +10G",
        ));
    }
    if after > before {
        table.insert("size_mb".to_owned(), i64::try_from(after).unwrap_or(i64::MAX).into());
    }
    let changed = change.make(wanted, Path::new(""))?;
    change.tell(&changed)?;
    if changed.entry.is_some() {
        change.say(&format!(
            "disk{number} has {after} MiB; now grow its partition and its file system in the guest\n"
        ))?;
    }
    match disk.written_max_mb.filter(|quota| *quota < after) {
        Some(quota) => change.say(&format!(
            "the guest may still write only {quota} MiB to it: see written_max_mb\n"
        )),
        None => Ok(()),
    }
}

fn size_mib(disk: &Disk) -> Result<u64, Failure> {
    disk.size_mb
        .map_or_else(|| Ok(disks::contents_of(disk)?.bytes().div_ceil(1 << 20)), Ok)
}
