//! `quorate guest cdrom`, `resize` and `add-nic`: short forms of a change of the settings.

use std::path::PathBuf;

use clap::Args;
use quorate_guest::settings::spelling;
use quorate_manage::change::resize::Size;
use quorate_manage::change::{Change, cdrom, nic, resize};

use super::change::{ChangeArgs, tell};
use crate::Failure;
use crate::init::NetworkArgs;

/// Arguments of `guest cdrom`.
#[derive(Debug, Args)]
pub(crate) struct CdromArgs {
    /// The image to insert; it is copied to all hosts
    #[arg(required_unless_present = "eject")]
    image: Option<PathBuf>,
    /// Boot from it first; the guest must be off
    #[arg(long, conflicts_with = "eject")]
    boot: bool,
    /// Take the CD out; only on a PC of hardware version 3 or 4 may the guest be running
    #[arg(long, conflicts_with = "image")]
    eject: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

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

/// Arguments of `guest add-nic`.
#[derive(Debug, Args)]
pub(crate) struct NicArgs {
    #[command(flatten)]
    network: NetworkArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(crate) fn add_nic(it: NicArgs, node_file: impl FnOnce() -> Result<PathBuf, Failure>) -> Result<(), Failure> {
    let options = it.change.options();
    let changed = nic::add(&mut Change::begin(&options, node_file)?, &it.network.into())?;
    tell(&changed, it.change.json)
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

pub(crate) fn cdrom(it: &CdromArgs, node_file: impl FnOnce() -> Result<PathBuf, Failure>) -> Result<(), Failure> {
    let options = it.change.options();
    let changed = cdrom::change(&mut Change::begin(&options, node_file)?, it.image.as_deref(), it.boot)?;
    tell(&changed, it.change.json)
}

pub(crate) fn resize(it: &ResizeArgs, node_file: impl FnOnce() -> Result<PathBuf, Failure>) -> Result<(), Failure> {
    let options = it.change.options();
    let mut change = Change::begin(&options, node_file)?;
    let (changed, advice) = resize::resize(&mut change, it.disk, it.size)?;
    tell(&changed, it.change.json).and_then(|()| change.say(&advice))
}
