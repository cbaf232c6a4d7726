//! `quorate guest export`: writes the guest's disks as images that other hypervisors take.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use indicatif::HumanBytes;
use machine::Activity;
use machine::disk::{BLOCK_BYTES, Overlay};
use quorate_guest::copy::Directory;
use quorate_guest::explain::rfc3339;
use quorate_guest::files::images::GuestFiles;
use quorate_guest::recovery::rescue::Rescued;
use quorate_guest::replay::history::History;
use quorate_guest::replay::{Moment, Source, Wanted, begin, show};
use quorate_guest::settings::Config;
use quorate_guest::state::Guest;
use quorate_manage::install::at;
use serde::Serialize;

use super::{Exit, Failure};
use crate::output::{print, print_json, progress};
use crate::values::seconds;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    Qcow2,
    Raw,
}

/// Arguments of `guest export`.
#[derive(Debug, Args)]
pub(super) struct ExportArgs {
    /// The directory for the images; it is created if it does not exist
    directory: PathBuf,
    /// The format of the images
    #[arg(long, value_enum, ignore_case = true, default_value = "qcow2")]
    format: Format,
    /// The disks as they were after this entry or at this time, as for `quorate replay` [default: now]
    #[arg(long, value_name = "INDEX|TIME", allow_hyphen_values = true)]
    to: Option<Moment>,
    /// Read this host's copy, whose node must be stopped; write zeroes for damaged blocks, and list them
    #[arg(long, conflicts_with = "to")]
    skip_damaged: bool,
    /// Timeout for reaching the database
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    time_limit: Duration,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Exported {
    entry: u64,
    time: String,
    /// The disks are as after a power cut.
    was_running: bool,
    format: Format,
    disks: Vec<Image>,
}

#[derive(Debug, Serialize)]
struct Image {
    #[serde(serialize_with = "crate::output::lossy")]
    file: PathBuf,
    /// As the guest sees it.
    bytes: u64,
    /// The offsets of the lost blocks, which were written as zeroes.
    skipped: Vec<u64>,
}

impl ExportArgs {
    fn file(&self, config: &Config, disk: usize) -> PathBuf {
        let ending = if self.format == Format::Raw { "raw" } else { "qcow2" };
        self.directory
            .join(format!("{}-disk{disk}.{ending}", config.cluster.machine))
    }
}

pub(super) fn export(arguments: &ExportArgs, config: &Config) -> Result<(), Failure> {
    let (cluster, directory) = (&config.cluster, &arguments.directory);
    let file = |number| arguments.file(config, number);
    if cluster.guest.disk_count() == 0 {
        return Err(Failure::new(
            Exit::Usage,
            "the guest has no disk",
            "`quorate replay --memory` writes its memory",
        ));
    }
    if let Some(taken) = (0..cluster.guest.disk_count()).map(file).find(|file| file.exists()) {
        return Err(Failure::new(
            Exit::Usage,
            format!("{} exists", taken.display()),
            "remove it, or name another directory",
        ));
    }
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(at(directory))?;
    if arguments.skip_damaged {
        let Rescued { guest, lost, .. } = rescued(config)?;
        return write_all(arguments, config, &guest, lost);
    }
    let files = GuestFiles::of_host(config)?;
    let mut source = Source::of(
        config,
        &quorate_manage::survey::readable_url(config)?,
        arguments.time_limit,
    )?;
    let index = super::replay::resolve(arguments.to, &source)?;
    let mut rebuilt = begin(&source, cluster, &files, index, Wanted::State)?;
    super::replay::advance(&mut rebuilt, &mut source, index, &mut History::default())?;
    write_all(arguments, config, rebuilt.guest(), BTreeSet::new())
}

fn rescued(config: &Config) -> Result<Rescued, Failure> {
    let copy = Directory::of(&config.state_dir, &config.cluster.machine);
    let lock = quorate_manage::node_files::lock(config, &copy)?;
    let rescued = quorate_manage::recover::damage::rescued(config, &copy, &lock.0)?;
    let when = if rescued.stops_early {
        "just before it needed a lost block"
    } else {
        "when this node stopped"
    };
    eprintln!(
        "the disks are those of {} by the guest's clock, {when}",
        rfc3339(rescued.guest.time())
    );
    Ok(rescued)
}

/// `lost`: see [`Rescued::lost`].
fn write_all(
    arguments: &ExportArgs,
    config: &Config,
    guest: &Guest,
    mut lost: BTreeSet<(usize, u32)>,
) -> Result<(), Failure> {
    let machine = guest.machine();
    for (at, disk) in machine.disks().enumerate() {
        lost.extend(disk.lost_blocks().map(|number| (at, number)));
    }
    let image = |(number, disk): (usize, &Overlay)| Image {
        file: arguments.file(config, number),
        bytes: disk.bytes(),
        skipped: lost
            .iter()
            .filter(|it| it.0 == number)
            .map(|it| u64::from(it.1) * BLOCK_BYTES as u64)
            .collect(),
    };
    let exported = Exported {
        entry: guest.applied().0,
        time: rfc3339(guest.time()),
        was_running: machine.activity() != Activity::Stopped,
        format: arguments.format,
        disks: machine.disks().enumerate().map(image).collect(),
    };
    // No image has its name before all are whole, so the command can be repeated.
    for (image, disk) in exported.disks.iter().zip(machine.disks()) {
        write(disk, &image.file.with_added_extension("part"), arguments.format)?;
    }
    for Image { file, .. } in &exported.disks {
        fs::rename(file.with_added_extension("part"), file).map_err(at(file))?;
    }
    match arguments.json {
        true => print_json(&exported),
        false => print(tell(&exported).as_bytes()),
    }
}

fn write(disk: &Overlay, path: &Path, format: Format) -> Result<(), Failure> {
    let _ = fs::remove_file(path); // there is one only after an interruption
    let (file, progress) = (
        quorate_manage::install::create(path, 0o600)?,
        progress("writing a disk", disk.bytes()),
    );
    let done = |bytes| progress.set_position(bytes);
    let copied = match format {
        Format::Raw => show::copy_disk(disk, &file, done),
        Format::Qcow2 => show::copy_disk_as_qcow2(disk, &file, done),
    };
    progress.finish_and_clear();
    copied.inspect_err(|_| drop(fs::remove_file(path)))?;
    Ok(file.sync_all().map_err(at(path))?)
}

fn tell(exported: &Exported) -> String {
    let line = |image: &Image| {
        let skipped: String = image
            .skipped
            .iter()
            .map(|at| format!("  the {BLOCK_BYTES} bytes at offset {at} are lost, and read as zeroes\n"))
            .collect();
        format!("{}: {}\n{skipped}", image.file.display(), HumanBytes(image.bytes))
    };
    let mut text: String = exported.disks.iter().map(line).collect();
    if exported.was_running {
        text += "the guest was running, so these disks are as after a power cut; `quorate guest stop` first gives clean ones\n";
    }
    text
}
