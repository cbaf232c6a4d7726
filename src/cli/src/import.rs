//! `quorate import`: its arguments, and how the answer is printed. What it does is in `import`.

use std::path::PathBuf;

use clap::Args;
use quorate_guest::import::{Devices, Findings, Source};
use quorate_manage::import::judged;

use super::Failure;
use crate::output::{print, printable};

/// What to look at.
#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// A disk image (qcow2, raw, VMDK, VDI, VHD, VHDX, ISO), an OVA, a block device, a kernel or a firmware image,
    /// optionally compressed; or a VM definition (.ovf, .vmx, libvirt XML or a Proxmox .conf)
    file: PathBuf,
    /// The backing file of a qcow2 image; repeat the option for each further file in the backing chain
    #[arg(long, value_name = "IMAGE")]
    backing: Vec<PathBuf>,
    /// The firmware that boots the disk [default: the firmware from Debian's package]
    #[arg(long, value_name = "FILE")]
    firmware: Option<PathBuf>,
    /// The kind of disks and NICs for an x86-64 guest: virtio, or emulated (AHCI and e1000) [default: virtio if quorate
    /// finds virtio drivers in the image]
    #[arg(long, value_name = "KIND")]
    devices: Option<Devices>,
    /// Let a VM's description name disks outside its own directory, which the guest can then read
    #[arg(long)]
    allow_host_files: bool,
}

/// Prints a `[guest]` section with what was found out as comments.
pub(super) fn import(arguments: &ImportArgs) -> Result<(), Failure> {
    let Findings { about, guest } = judged(&Source {
        file: arguments.file.clone(),
        backing: arguments.backing.clone(),
        firmware: arguments.firmware.clone(),
        devices: arguments.devices,
        allows_host_files: arguments.allow_host_files,
    })?;
    let about: String = printable(&about).lines().map(|line| format!("# {line}\n")).collect();
    match guest {
        Ok(keys) => print(format!("{about}[guest]\n{keys}").as_bytes()),
        Err(obstacle) => {
            print(about.as_bytes())?;
            Err(obstacle.into())
        }
    }
}
