//! One verdict on a guest, for all commands. A node reaches the same one with the same checks when it starts.

use machine::{DefinitionError, StateError};
use quorate_guest::files::images::GuestFiles;
use quorate_guest::settings::{Boot, Cluster, Config, Guest};
use quorate_guest::state::{DeviceConfig, GuestError};
use quorate_node::node::{NodeError, log_id};

use super::{Exit, Failure};
use crate::report::note;

/// What a machine has already.
#[derive(Clone, Copy)]
pub enum Past<'a> {
    /// Nothing: it is new.
    None,
    /// These disks.
    Known(&'a DeviceConfig),
    /// It has run, with disks that only its log knows.
    Unknown,
}

impl Past<'_> {
    /// As far as this host's files tell.
    pub fn of(config: &Config) -> Past<'static> {
        let has_run =
            config.cluster.revision.is_some() || log_id::file(&config.state_dir, &config.cluster.machine).exists();
        if has_run { Past::Unknown } else { Past::None }
    }
}

/// Opens the guest's files if it can run with them. Nothing is written that outlives the process.
pub fn judge(cluster: &Cluster, past: Past<'_>) -> Result<GuestFiles, Failure> {
    judge_files(GuestFiles::open(cluster)?, cluster, past)
}

/// The same with the files as this host's node reads them.
pub fn judge_on_host(config: &Config, past: Past<'_>) -> Result<GuestFiles, Failure> {
    judge_files(GuestFiles::of_host(config)?, &config.cluster, past)
}

fn judge_files(files: GuestFiles, cluster: &Cluster, past: Past<'_>) -> Result<GuestFiles, Failure> {
    let present = if let Past::Known(present) = past {
        Some(present)
    } else {
        None
    };
    for objection in files.objections(present) {
        match past {
            Past::Unknown => note(format!(
                "warning: only a machine that has this already can use it: {objection}"
            )),
            _ => return Err(objection.into()),
        }
    }
    match (files.check_start(cluster), past) {
        // The guest may have changed since it was saved.
        (Ok(()), _) | (Err(GuestError::MachineState(StateError::OtherDefinition)), Past::Known(_) | Past::Unknown) => {
            if let Some(warning) = files.boot_warning(&cluster.guest, matches!(past, Past::None)) {
                note(format!("warning: {warning}"));
            }
            Ok(files)
        }
        (Err(error), _) => Err(explain(&cluster.guest, error)),
    }
}

/// Names the key or the file behind what a board refuses.
pub fn explain(guest: &Guest, error: GuestError) -> Failure {
    use DefinitionError as Refusal;
    let (Boot::Firmware { firmware: file } | Boot::Linux { kernel: file, .. }) = &guest.boot;
    let key = match &error {
        GuestError::Machine(Refusal::Ram { min, max, found }) => {
            let (board, step_mb) = (&guest.board, machine::board::RAM_STEP_BYTES >> 20);
            let what = format!("guest.ram_mb: the board {board} cannot have {} MiB of RAM", found >> 20);
            let fix = format!(
                "use {} to {} MiB, in steps of {step_mb}; a number without a unit counts MiB",
                min >> 20,
                max >> 20
            );
            return Failure::new(Exit::Data, what, fix);
        }
        GuestError::Machine(Refusal::Firmware(_) | Refusal::Image(_) | Refusal::Bios(_) | Refusal::Linux(_)) => {
            let fix = format!(
                "use a whole file that was built for the board {}, and enough memory for it",
                guest.board
            );
            return Failure::new(Exit::Data, format!("{}: {error}", file.display()), fix);
        }
        GuestError::Machine(Refusal::Board { .. }) => "board",
        GuestError::Machine(Refusal::Boot { .. }) => "kernel",
        GuestError::Machine(Refusal::Acpi) => "acpi",
        GuestError::Machine(Refusal::Disks { .. }) if guest.disks.is_empty() => {
            return Failure::new(
                Exit::Data,
                format!("guest.cloud_init: the board {} has no cloud-init", guest.board),
                "leave it out",
            );
        }
        GuestError::Machine(Refusal::Disks { .. } | Refusal::Disk { .. }) => "disk",
        GuestError::Machine(Refusal::Framebuffer | Refusal::Screens(_)) => "screen",
        _ => return NodeError::Guest(error).into(),
    };
    Failure::new(
        Exit::Data,
        format!("guest.{key}: {error}"),
        "correct it; guests.md says what each board can have",
    )
}
