//! `quorate db recover --skip-damaged`: the guest goes on without the blocks that no host has.

use std::cell::Cell;
use std::fs::File;

use machine::disk::BLOCK_BYTES;
use quorate_guest::copy::Directory;
use quorate_guest::files::images::GuestFiles;
use quorate_guest::recovery::blocks_are_missing;
use quorate_guest::recovery::rescue::{Rescued, rescue};
use quorate_guest::recovery::restore::Plan;
use quorate_guest::settings::Config;
use quorate_guest::state::Guest;
use quorate_host::build;
use quorate_protocol::log::{Entry, Lease, Log};
use quorate_store::member::archive_url;
use quorate_store::{self as store, AnyLog, Missing, Store};

use super::{FORMER_TIMEOUT, Own};
use crate::waiting::listening;
use crate::waiting::runtime;
use crate::{Exit, Failure};

/// `quorate guest export --skip-damaged` lists all.
const LISTED_MAX: usize = 16;

/// What a recovery writes in the place of a damaged copy.
pub(super) struct Remains {
    /// It is taken when it is written.
    pub guest: Cell<Option<Guest>>,
    pub last: Entry,
    pub losses: Vec<String>,
    /// The node must not run further meanwhile.
    _lock: (File, Option<File>),
}

/// The caller has locked the `blocks` of the `copy`.
pub fn rescued(config: &Config, copy: &Directory, blocks: &File) -> Result<Rescued, Failure> {
    let fix =
        "set TMPDIR to a directory with room for the guest's disks, or restore a backup; see docs/how-to/damage.md";
    let unusable = |error| Failure::unchanged(Exit::Data, format!("{}: {error}", copy.path().display()), fix);
    rescue((copy, blocks), config, &GuestFiles::of_host(config)?).map_err(unusable)
}

impl Own<'_> {
    /// Their heartbeats do not show nodes that have only just started.
    pub(super) fn check_others_are_stopped(&self) -> Result<(), Failure> {
        let fix = format!(
            "run `systemctl stop quorate@{}` on its host first",
            self.config.cluster.machine
        );
        let runs = |other| Err(Failure::unchanged(Exit::Temporary, format!("node {other} runs"), fix));
        listening(self.config).next().map_or(Ok(()), runs)
    }

    /// Fails if `log` has a state that replaces the copy, as after this very command.
    async fn check_copy_counts(&self, log: &AnyLog) -> Result<(), Failure> {
        let oldest = log.agreed().await.unwrap_or_default().first().map(|it| it.index);
        let is_newer = oldest > self.directory.kept().map(|it| it.entry.index)
            && log.watch().await.is_ok_and(|it| it.0.incarnation != Lease::RECOVERING)
            && blocks_are_missing(log, None).await == Ok(None);
        let why = "the store has a newer state than this copy";
        let fix = "run the command on the host whose node stopped last; if it has succeeded already, start the nodes";
        if is_newer {
            Err(Failure::unchanged(Exit::Temporary, why, fix))
        } else {
            Ok(())
        }
    }

    /// `None`: no block may be given up. An only node that replaces its store has nothing else to try.
    pub(super) fn remains(&self) -> Result<Option<Remains>, Failure> {
        let (config, machine) = (self.config, &self.config.cluster.machine);
        let is_last_resort = self.arguments.replace
            && config.cluster.current_nodes().count() == 1
            && Plan::best(&self.directory, &self.genesis, None).check().is_err();
        if !self.arguments.skip_damaged && !is_last_resort {
            return Ok(None);
        }
        let lock = crate::node_files::lock(config, &self.directory)?;
        self.check_others_are_stopped()?;
        let archive = archive_url(&config.state_dir, machine);
        let runtime = runtime()?;
        for url in self
            .built_in()
            .map(|_| archive)
            .into_iter()
            .chain([config.cluster.store.url()])
        {
            if let Ok(log) = runtime.block_on(store::open(&url, machine, FORMER_TIMEOUT, Missing::Refuse)) {
                if url == config.cluster.store.url() {
                    runtime.block_on(self.check_copy_counts(&log))?;
                }
                runtime.block_on(self.salvage(&log))?;
            }
        }
        let mut rescued = rescued(config, &self.directory, &lock.0)?;
        let losses = losses(&rescued);
        if losses.is_empty() {
            let fix = format!(
                "run `systemctl start --no-block quorate@{machine}`; if most hosts are lost, go on with docs/how-to/recovery.md"
            );
            return Err(Failure::new(
                Exit::Data,
                "no block that the guest needs is lost: any damage in the copy is mended, and nothing was given up",
                fix,
            ));
        }
        if let Some(version) = rescued
            .guest
            .cluster_state()
            .version()
            .filter(|it| *it != build::version())
        {
            let what = format!(
                "the machine runs version {version}, and this program is {}",
                build::version()
            );
            let fix = "run that version's program, or save the disks with `quorate guest export --skip-damaged`";
            return Err(Failure::unchanged(Exit::Config, what, fix));
        }
        rescued.accept().map_err(|(disk, error)| {
            let what = format!("the image of disk {disk} is damaged, and the loss cannot be recorded: {error}");
            Failure::unchanged(
                Exit::Data,
                what,
                "copy the original image over it, or run `quorate backup mend`",
            )
        })?;
        Ok(Some(Remains {
            guest: Cell::new(Some(rescued.guest)),
            last: rescued.last,
            losses,
            _lock: lock,
        }))
    }
}

fn losses(rescued: &Rescued) -> Vec<String> {
    let block = |(disk, number): &(usize, u32)| {
        let offset = u64::from(*number) * BLOCK_BYTES as u64;
        format!("the {BLOCK_BYTES} bytes at offset {offset} of disk {disk} are lost, and give a read error")
    };
    let mut losses = Vec::from_iter(rescued.lost.iter().take(LISTED_MAX).map(block));
    let more = rescued.lost.len() - losses.len();
    losses.extend((more > 0).then(|| format!("so are {more} further blocks")));
    losses.extend(
        rescued
            .lacks_memory
            .then(|| "a part of the guest's memory is lost, so the guest is reset".into()),
    );
    losses.extend(
        rescued
            .lacks_snapshots
            .then(|| "a part of its snapshots is lost, so all are deleted".into()),
    );
    let has_snapshots = !rescued.guest.machine().snapshots().is_empty();
    losses.extend(
        (has_snapshots && !rescued.lost.is_empty()).then(|| "a revert to one of its snapshots boots the guest".into()),
    );
    losses
}
