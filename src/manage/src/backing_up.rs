//! Makes a backup of this host's copy, and verifies backups.

use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_guest::backup::{BackupError, Backups, Origin, Taken};
use quorate_guest::copy::Directory;
use quorate_guest::recovery::restore::Plan;
use quorate_guest::settings::Config;
use quorate_history::Event;
use quorate_node::admin::{self, NodeState};
use quorate_node::node::scheduling::yield_to_others;

use crate::backup::{Gathered, gather};
use crate::events::post;
use crate::report::{note, progress};
use crate::{Exit, Failure};

/// File systems and file managers leave these in an empty directory.
const OF_SYSTEMS: [&str; 4] = ["lost+found", "Thumbs.db", "desktop.ini", "System Volume Information"];
const CHECKPOINT_WITHIN: Duration = Duration::from_secs(30);

/// Backs up the machine of the settings in `file`, with `force` also from a node that does not serve. Returns the backup, and the names of
/// those that were removed to `keep` so many.
pub fn make(
    file: &Path,
    directory: &Path,
    keep: Option<NonZeroUsize>,
    force: bool,
) -> Result<(Taken, Vec<String>), Failure> {
    let config = Config::in_force(file)?;
    check_directory(directory)?;
    let state = admin::client::status(&config.admin.socket).map(|status| NodeState::from(status.readiness));
    if !force && !matches!(state, Ok(NodeState::Ready | NodeState::Draining | NodeState::EdgeUnfit)) {
        let what = match state {
            Ok(state) => format!("this host's data may be out of date, because the node's state is \"{state}\""),
            Err(error) => format!("this host's data may be out of date, because the node does not answer. {error}"),
        };
        return Err(Failure::new(Exit::Temporary, what, "use another host, or add --force"));
    }
    yield_to_others();
    let copy = &Directory::of(&config.state_dir, &config.cluster.machine);
    wait_for_checkpoint(&config);
    wait_for_hardware(&config, copy)?;
    let Gathered { texts, files, of_root } = gather(file, &config)?;
    let origin = Origin {
        machine: &config.cluster.machine,
        node: &config.node,
        keys: config.cluster.public_keys()?,
        copy,
        texts,
        files,
    };
    let backups = Backups::create(directory)?;
    let (taken, mut removed) = take(&backups, (&origin, &config, &of_root), keep)?;
    post(
        file,
        Event::Backup {
            name: (&taken.name).into(),
        },
    );
    // Only the status would lack it.
    let _ = admin::Client::connect(&config.admin.socket).and_then(|node| node.backed_up(taken.manifest.entry.0));
    if let Some(count) = keep {
        removed.extend(backups.keep(count.get())?);
    }
    Ok((taken, removed))
}

/// Reads all of the backups called `names`, and returns why each cannot be restored.
pub fn verify(backups: &Backups, names: &[String]) -> Vec<Option<BackupError>> {
    let progress = progress("reading the backups", 0);
    let faults = backups.verify(names, &progress);
    drop(progress);
    let proved = |(fault, name): (Option<_>, &String)| fault.or_else(|| crate::restore::prove(backups, name).err());
    faults.into_iter().zip(names).map(proved).collect()
}

/// Makes a backup. If it replaces an older one, all of it is read from the medium, also what it shares with that.
fn take_one(
    backups: &Backups,
    (origin, config, of_root): (&Origin<'_>, &Config, &[PathBuf]),
    keep: Option<NonZeroUsize>,
) -> Result<Taken, BackupError> {
    let progress = progress("reading the machine", 0);
    let taken = backups.take_checked(origin, config, of_root, &progress);
    drop(progress);
    let (taken, count) = (taken?, backups.names()?.len());
    if keep.is_some_and(|keep| count > keep.get())
        && let Some(fault) = verify(backups, std::slice::from_ref(&taken.name)).remove(0)
    {
        backups.withdraw(&taken.name)?;
        return Err(fault);
    }
    Ok(taken)
}

/// The same. On a full disk, the backups that `keep` would remove afterwards go first, if the newest is sound. Returns their names.
fn take(
    backups: &Backups,
    from: (&Origin<'_>, &Config, &[PathBuf]),
    keep: Option<NonZeroUsize>,
) -> Result<(Taken, Vec<String>), Failure> {
    let attempt = || match take_one(backups, from, keep) {
        Err(error @ BackupError::Damaged { .. }) => {
            note(format!("warning: {error}; it is written again, but check the medium"));
            take_one(backups, from, keep)
        }
        taken => taken,
    };
    let is_full = |error: &BackupError| {
        let full = [ErrorKind::StorageFull, ErrorKind::QuotaExceeded];
        matches!(error, BackupError::File { error, .. } if full.contains(&error.kind()))
    };
    let (mut taken, mut removed) = (attempt(), Vec::new());
    if let Some(count) = keep.filter(|_| taken.as_ref().is_err_and(is_full)) {
        backups.drop_incoming()?;
        if verify(backups, backups.names()?.pop().as_slice())
            .iter()
            .all(Option::is_none)
        {
            removed = backups.keep((count.get() - 1).max(1))?;
        }
        taken = attempt();
    }
    match taken {
        Err(error) if is_full(&error) => {
            backups.drop_incoming()?;
            removed.iter().for_each(|name| note(format!("removed: {name}")));
            let fix = "the disk must hold a new backup beside the ones that stay: make room, or name fewer with --keep";
            let what = error.to_string();
            Err(Failure::new(Failure::from(error).exit, what, fix))
        }
        taken => Ok((taken?, removed)),
    }
}

/// Refuses a directory whose file system is not mounted, and one that has other files and never had a backup.
fn check_directory(directory: &Path) -> Result<(), Failure> {
    if let Some(point) = quorate_host::mounts::missing_above(directory, true) {
        let what = format!(
            "{} is not mounted, so the backup would go to this host's own disk",
            point.display()
        );
        return Err(Failure::new(
            Exit::Temporary,
            what,
            "mount it, or name another directory",
        ));
    }
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names: Vec<String> = entries
        .map(|it| it.file_name().to_string_lossy().into_owned())
        .collect();
    let is_ours = |name: &String| ["chunks", "incoming"].contains(&name.as_str());
    match names
        .iter()
        .find(|name| !name.starts_with(['.', '@', '#', '$']) && !OF_SYSTEMS.contains(&name.as_str()))
    {
        Some(other) if !names.iter().any(is_ours) => {
            let what = format!("{} has other files, such as {other:?}", directory.display());
            Err(Failure::new(Exit::Usage, what, "name a new or empty directory"))
        }
        _ => Ok(()),
    }
}

/// Without one, the backup has more of the log, and is as whole.
fn wait_for_checkpoint(config: &Config) {
    let waits = || {
        admin::Client::connect(&config.admin.socket)
            .and_then(admin::Client::awaits_checkpoint)
            .unwrap_or(false)
    };
    if waits() {
        note("waiting for a new checkpoint, so that a restore need not replay for long");
        while waits() {
            std::thread::sleep(CHECKPOINT_WITHIN / 60);
        }
    }
}

/// A backup has the files of the present hardware, so its checkpoint must be of that, too.
fn wait_for_hardware(config: &Config, copy: &Directory) -> Result<(), Failure> {
    let (Some(hardware), Some(genesis), begun) = (config.cluster.hardware(), copy.genesis(), Instant::now()) else {
        return Ok(());
    };
    let is_old = || Plan::best(copy, &genesis, None).first.index.0 <= hardware.entry;
    if is_old() {
        let _ = admin::Client::connect(&config.admin.socket).and_then(admin::Client::wish_checkpoint); // the wait fails then
    }
    while is_old() {
        if begun.elapsed() > CHECKPOINT_WITHIN {
            let what = "this node has no checkpoint since the guest got other hardware";
            return Err(Failure::new(
                Exit::Temporary,
                what,
                "see `quorate status`, or use another host",
            ));
        }
        std::thread::sleep(CHECKPOINT_WITHIN / 60);
    }
    Ok(())
}
