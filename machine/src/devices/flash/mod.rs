//! NOR flash that the guest can write: two chips of 16 bits beside each other on a bus of 32, with the Intel command set (JEDEC
//! JESD68.01, Intel 290737 "StrataFlash"), as on QEMU's `-M virt`. UEFI firmware and U-Boot keep their variables here.
//!
//! This module contains the commands ([`commands`]), what a driver can ask of the chips (`query`), and the connection to the
//! machine ([`Flash`]). As in QEMU's model, the low chip alone decides what a command means, and there are no locks.
//!
//! The contents are an [`Overlay`], as those of a disk are: a digest and a checkpoint only look at blocks that were written. The
//! overlay holds every bit inverted, because an erased chip is all ones, and blocks of zeroes cost nothing.
//!
//! To erase a block costs the host more than any instruction should, so the chips need agreed time for it, like real ones.

pub mod commands;
pub mod firmware;
mod query;

#[cfg(test)]
mod test;

use super::{Context, Device, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};
use crate::Digest;
use crate::disk::{Disk, Overlay};
use commands::Commands;
use serde::de::DeserializeOwned;

/// Length of the bank. UEFI firmware uses three blocks: variables, working space, spare.
pub const BYTES: u64 = 4 * BLOCK_BYTES;
/// What is erased together.
pub const BLOCK_BYTES: u64 = 256 << 10;
/// Version 1: the commands' state, and the digest of the contents.
const VERSION: u8 = 1;

/// Both chips: a region of [`BYTES`], without interrupts.
pub struct Flash {
    commands: Commands,
    contents: Overlay,
}

impl Flash {
    /// Erased.
    pub fn new() -> Self {
        let erased = Disk::from_bytes(vec![0; BYTES as usize], false);
        Flash {
            commands: Commands::default(),
            contents: Overlay::new(&erased).expect("a length that a disk can have"),
        }
    }
}

/// The commands' state in `saved`, if it was saved beside these contents.
fn saved_beside<C: DeserializeOwned>(contents: &Overlay, version: u8, saved: &[u8]) -> Result<C, DeviceStateError> {
    let (commands, digest): (C, Digest) = decode_state(version, saved)?;
    if digest != contents.digest() {
        return Err(DeviceStateError::Impossible(
            "the flash contents differ from the saved ones".into(),
        ));
    }
    Ok(commands)
}

impl Default for Flash {
    fn default() -> Self {
        Flash::new()
    }
}

impl Device for Flash {
    fn read(&mut self, offset: u32, size: u8, cx: &mut Context<'_>) -> u32 {
        self.commands.read(offset, size, cx.at(), &self.contents)
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>) {
        self.commands.write(offset, size, value, cx.at(), &mut self.contents);
    }

    fn accept(&mut self, input: DeviceInput<'_>, _cx: &mut Context<'_>) -> bool {
        let is_clear = matches!(input, DeviceInput::Clear);
        if is_clear {
            let erased = self.contents.write_zeroes(0, BYTES);
            erased.expect("the bank is whole blocks, and has no quota");
        }
        is_clear
    }

    /// What is written stays.
    fn reset(&mut self) {
        self.commands.reset();
    }

    fn disk(&self) -> Option<&Overlay> {
        Some(&self.contents)
    }

    fn disk_mut(&mut self) -> Option<&mut Overlay> {
        Some(&mut self.contents)
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, &(&self.commands, self.contents.digest()))
    }

    fn describe(&self) -> serde_json::Value {
        name_state(&self.commands)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let commands: Commands = saved_beside(&self.contents, VERSION, saved)?;
        if !commands.is_sound() {
            return Err(DeviceStateError::Impossible(
                "more words than the write buffer holds, or elsewhere".into(),
            ));
        }
        self.commands = commands;
        Ok(())
    }
}
