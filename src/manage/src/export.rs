//! Writes the guest's disks as images that other hypervisors take.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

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
use quorate_protocol::log::Index;
use serde::Serialize;

use crate::install::at;
use crate::report::{note, progress};
use crate::{Exit, Failure};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    Qcow2,
    Raw,
}

/// The options of `quorate guest export`.
pub struct Export {
    pub directory: PathBuf,
    pub format: Format,
    pub to: Option<Moment>,
    pub skip_damaged: bool,
    pub time_limit: Duration,
}

#[derive(Debug, Serialize)]
pub struct Exported {
    pub entry: u64,
    pub time: String,
    /// The disks are as after a power cut.
    pub was_running: bool,
    pub format: Format,
    pub disks: Vec<Image>,
}

#[derive(Debug, Serialize)]
pub struct Image {
    #[serde(serialize_with = "lossy")]
    pub file: PathBuf,
    /// As the guest sees it.
    pub bytes: u64,
    /// The offsets of the lost blocks, which were written as zeroes.
    pub skipped: Vec<u64>,
}

/// JSON has only UTF-8.
pub fn lossy<S: serde::Serializer>(path: &Path, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&path.to_string_lossy())
}

impl Export {
    fn file(&self, config: &Config, disk: usize) -> PathBuf {
        let ending = if self.format == Format::Raw { "raw" } else { "qcow2" };
        self.directory
            .join(format!("{}-disk{disk}.{ending}", config.cluster.machine))
    }
}

pub fn export(arguments: &Export, config: &Config) -> Result<Exported, Failure> {
    let (cluster, directory) = (&config.cluster, &arguments.directory);
    let file = |number| arguments.file(config, number);
    if cluster.guest.disk_count() == 0 {
        return Err(Failure::new(
            Exit::Usage,
            "the guest has no disk",
            "`quorate replay --memory` writes its memory",
        ));
    }
    // The last image gets its name last, so an interrupted export may have named the others.
    let mut files = (0..cluster.guest.disk_count()).map(file);
    let is_unfinished = files.clone().any(|file| file.with_added_extension("part").exists());
    if let Some(taken) = files.find(|file| file.exists() && !is_unfinished) {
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
    let mut source = Source::of(config, &crate::survey::readable_url(config)?, arguments.time_limit)?;
    let index = resolve(arguments.to, &source)?;
    let mut rebuilt = begin(&source, cluster, &files, index, Wanted::State)?;
    let waiting = progress("replaying the log", None);
    rebuilt.advance(&mut source, index, &mut History::default(), |_| waiting(0))?;
    drop(waiting);
    write_all(arguments, config, rebuilt.guest(), BTreeSet::new())
}

fn rescued(config: &Config) -> Result<Rescued, Failure> {
    let copy = Directory::of(&config.state_dir, &config.cluster.machine);
    let lock = crate::node_files::lock(config, &copy)?;
    let rescued = crate::recover::damage::rescued(config, &copy, &lock.0)?;
    let when = if rescued.stops_early {
        "just before it needed a lost block"
    } else {
        "when this node stopped"
    };
    note(format!(
        "the disks are those of {} by the guest's clock, {when}",
        rfc3339(rescued.guest.time())
    ));
    Ok(rescued)
}

/// `lost`: see [`Rescued::lost`].
fn write_all(
    arguments: &Export,
    config: &Config,
    guest: &Guest,
    mut lost: BTreeSet<(usize, u32)>,
) -> Result<Exported, Failure> {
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
    Ok(exported)
}

fn write(disk: &Overlay, path: &Path, format: Format) -> Result<(), Failure> {
    let _ = fs::remove_file(path); // there is one only after an interruption
    let (file, progress) = (
        quorate_host::private::file(path).map_err(at(path))?,
        progress("writing a disk", disk.bytes()),
    );
    let shown = Cell::new(0);
    let done = |bytes: u64| progress(bytes.saturating_sub(shown.replace(bytes)));
    let copied = match format {
        Format::Raw => show::copy_disk(disk, &file, done),
        Format::Qcow2 => show::copy_disk_as_qcow2(disk, &file, done),
    };
    drop(progress);
    copied.inspect_err(|_| drop(fs::remove_file(path)))?;
    Ok(file.sync_all().map_err(at(path))?)
}

/// The entry that `--to` names.
pub fn resolve(to: Option<Moment>, source: &Source) -> Result<Index, Failure> {
    let moment = to.unwrap_or_default();
    let index = moment.resolve(source)?;
    if let Some(text) = moment.beyond(source, index)? {
        note(format!("warning: {text}"));
    }
    Ok(index)
}
