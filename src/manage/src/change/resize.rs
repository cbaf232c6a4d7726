//! `quorate guest resize`: a short form of a change of `size_mb` in the settings.

use std::path::Path;

use quorate_guest::files::disks;
use quorate_guest::settings::{Config, Disk};

use super::{Change, Changed};
use crate::{Exit, Failure};

/// In MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    Total(u64),
    More(u64),
}

/// Also returns what is left to do.
pub fn resize(change: &mut Change<'_>, number: usize, size: Size) -> Result<(Changed, String), Failure> {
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
    let after = match size {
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
    let grown = changed
        .entry
        .map(|_| format!("disk{number} has {after} MiB; now grow its partition and its file system in the guest\n"));
    let quota = disk.written_max_mb.filter(|quota| *quota < after);
    let limited = quota.map(|quota| format!("the guest may still write only {quota} MiB to it: see written_max_mb\n"));
    Ok((changed, grown.into_iter().chain(limited).collect()))
}

fn size_mib(disk: &Disk) -> Result<u64, Failure> {
    disk.size_mb
        .map_or_else(|| Ok(disks::contents_of(disk)?.bytes().div_ceil(1 << 20)), Ok)
}
