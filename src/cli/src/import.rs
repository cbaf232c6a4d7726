//! `quorate import`: its arguments, and how the answer is printed. What it does is in `import`.

use std::path::{Path, PathBuf};

use clap::Args;
use diskimage::Slice;
use quorate_guest::files::unpacked;
use quorate_guest::import::{self, Devices, Findings, Obstacle, Source};
use quorate_guest::settings::{Cluster, ConfigError, guest_keys};

use super::verdict::{Past, judge};
use super::{Exit, Failure};
use crate::output::print;

/// What to look at.
#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// A disk image (qcow2, raw, VMDK, VDI, VHD, VHDX, ISO), an OVA, a block device, a kernel or a firmware, which may be compressed;
    /// or a description: an .ovf, a .vmx, libvirt's XML or Proxmox's .conf
    file: PathBuf,
    /// The backing file of a qcow2 image; repeat for each further file of the chain
    #[arg(long, value_name = "IMAGE")]
    backing: Vec<PathBuf>,
    /// The firmware that boots the disk [default: from Debian's package]
    #[arg(long, value_name = "FILE")]
    firmware: Option<PathBuf>,
    /// A PC's disks and NICs: virtio, or emulated (AHCI and e1000) [default: virtio if the image shows that it has the drivers]
    #[arg(long, value_name = "KIND")]
    devices: Option<Devices>,
}

/// Prints a `[guest]` section with what was found out as comments.
pub(super) fn import(arguments: &ImportArgs) -> Result<(), Failure> {
    let Findings { about, guest } = judged(&Source {
        file: arguments.file.clone(),
        backing: arguments.backing.clone(),
        firmware: arguments.firmware.clone(),
        devices: arguments.devices,
    })?;
    let about: String = about.lines().map(|line| format!("# {line}\n")).collect();
    match guest {
        Ok(keys) => print(format!("{about}[guest]\n{keys}").as_bytes()),
        Err(obstacle) => {
            print(about.as_bytes())?;
            Err(obstacle.into())
        }
    }
}

/// Finds settings for a file, and judges them as every other command will.
pub(super) fn judged(source: &Source) -> Result<Findings, Failure> {
    let _unpacked = hold(&source.file)?;
    let import = look_at(source)?;
    if let Ok(keys) = &import.guest {
        judge_keys(guest_keys(&source.file, &keys.to_string()).map_err(of_file)?)?;
    }
    Ok(import)
}

/// Judges settings that were found for a file.
pub(super) fn judge_keys(keys: toml::Table) -> Result<(), Failure> {
    judge(&Cluster::around(keys)?, Past::None)
        .map(drop)
        .map_err(|failure| match failure.exit {
            Exit::Config => Failure::new(Exit::Data, failure.what(), failure.fix()),
            _ => failure,
        })
}

/// While the result lives, `file` is unpacked only once.
pub(super) fn hold(file: &Path) -> Result<Slice, Failure> {
    unpacked::file(file, &unpacked::temporary_directory()).map_err(of_file)
}

pub(super) fn look_at(source: &Source) -> Result<Findings, Failure> {
    import::examine(source).map_err(of_file)
}

/// What is wrong in the file is no mistake in settings: there are none yet.
fn of_file(error: ConfigError) -> Failure {
    match error {
        ConfigError::Unusable { .. } => Failure::new(Exit::Data, error.to_string(), error.fix()),
        other => other.into(),
    }
}

impl From<Obstacle> for Failure {
    fn from(obstacle: Obstacle) -> Failure {
        Failure::new(
            Exit::Data,
            format!("it cannot boot here: {}", obstacle.what),
            obstacle.fix,
        )
    }
}
