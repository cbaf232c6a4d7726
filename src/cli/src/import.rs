//! `quorate import`: its arguments, and how the answer is printed. What it does is in `import`.

use std::path::PathBuf;

use clap::Args;
use quorate_guest::import::{Devices, Findings, Source};
use quorate_manage::import::judged;

use super::Failure;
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
