//! The flash in which a PC's UEFI firmware keeps its variables: one chip of 8 bits, as on QEMU's `-M pc`. OVMF writes to it without ever
//! waiting, and takes it for flash only if its status is zero after it was cleared.
//!
//! The contents are an [`Overlay`] over what an empty store looks like, because OVMF does not make one itself.

use crate::devices::{Context, Device, DeviceInput, DeviceStateError, encode_state, name_state};
use crate::disk::{Disk, Overlay};
use serde::{Deserialize, Serialize};

/// What is erased together.
const BLOCK_BYTES: u32 = 4096;
/// Version 1: the state, and the digest of the contents.
const VERSION: u8 = 1;

const READ_ARRAY: u8 = 0xff;
const CLEAR_STATUS: u8 = 0x50;
const READ_STATUS: u8 = 0x70;
const PROGRAM: [u8; 2] = [0x10, 0x40];
const ERASE: u8 = 0x20;
const CONFIRM: u8 = 0xd0;
const READY: u8 = 0x80;

/// EFI_SYSTEM_NV_DATA_FV_GUID: a volume with variables.
const VOLUME: [u8; 16] = 0x504f_5b07_4727_85a9_4c8b_7696_fff1_2b8d_u128.to_le_bytes();
/// EFI_AUTHENTICATED_VARIABLE_GUID: their store.
const STORE: [u8; 16] = 0x9277_c34e_142e_80a1_439a_947b_aaf3_2c78_u128.to_le_bytes();
/// EFI_GLOBAL_VARIABLE: the vendor of boot entries.
const GLOBAL: [u8; 16] = 0x8c2b_0398_e000_0daa_11d2_93ca_8be4_df61_u128.to_le_bytes();

/// The chip.
pub struct FirmwareFlash {
    commands: Commands,
    contents: Overlay,
}

/// Every field is state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Commands {
    /// Reads give the status, not the contents.
    shows_status: bool,
    status: u8,
    next: Next,
}

/// What the next write is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Next {
    #[default]
    Command,
    Data,
    Erasure,
}

/// A store with `variables` in a flash of so many bytes (UEFI Platform Initialization 1.8, volume 3, 3.2.1; edk2's VariableFormat.h).
/// Half of the blocks are spare, one is a log, and one for work; they stay erased.
fn formatted(bytes: u32, variables: &[u8]) -> Vec<u8> {
    const VOLUME_BYTES: u16 = 72;
    const ATTRIBUTES: u32 = 0x4_feff;
    let blocks = bytes / BLOCK_BYTES;
    let mut volume = vec![0; 16];
    volume.extend(VOLUME);
    volume.extend(u64::from(bytes).to_le_bytes());
    volume.extend(*b"_FVH");
    volume.extend(ATTRIBUTES.to_le_bytes());
    volume.extend(VOLUME_BYTES.to_le_bytes());
    volume.extend([0, 0, 0, 0, 0, 2]); // checksum, no further header, revision
    volume.extend([blocks, BLOCK_BYTES, 0, 0].map(u32::to_le_bytes).as_flattened());
    let words = volume.chunks(2).map(|word| u16::from_le_bytes([word[0], word[1]]));
    let sum = words.fold(0_u16, u16::wrapping_add);
    volume[50..52].copy_from_slice(&0_u16.wrapping_sub(sum).to_le_bytes());
    let store = (blocks / 2 - 2) * BLOCK_BYTES - u32::from(VOLUME_BYTES);
    volume.extend(STORE);
    volume.extend(store.to_le_bytes());
    volume.extend([0x5a, 0xfe, 0, 0, 0, 0, 0, 0]); // formatted, healthy
    volume.extend(variables);
    volume.resize(bytes as usize, 0xff);
    volume
}

/// The variables that make the EFI program at `path` the first to start. The entry names no disk, so the firmware looks for the file on
/// each (UEFI 2.10, 3.1.2 and 3.1.3).
fn boot_entry(path: &str) -> Vec<u8> {
    const ACTIVE: u32 = 1;
    const FILE_PATH: [u8; 2] = [4, 4];
    const END: [u8; 4] = [0x7f, 0xff, 4, 0];
    let name = wide(path);
    let device_path = [&FILE_PATH[..], &(4 + name.len() as u16).to_le_bytes(), &name, &END].concat();
    let length = (device_path.len() as u16).to_le_bytes();
    let option = [&ACTIVE.to_le_bytes()[..], &length, &name, &device_path].concat();
    [variable("Boot0000", &option), variable("BootOrder", &[0, 0])].concat()
}

fn variable(name: &str, data: &[u8]) -> Vec<u8> {
    /// The start mark, the state "added", and the attributes: it is not volatile, and firmware and system can read it.
    const HEAD: [u8; 8] = [0xaa, 0x55, 0x3f, 0, 7, 0, 0, 0];
    /// Only a signed variable uses these fields.
    const SIGNATURE: [u8; 28] = [0; 28];
    let name = wide(name);
    let lengths = [name.len(), data.len()].map(|length| (length as u32).to_le_bytes());
    let mut bytes = [&HEAD[..], &SIGNATURE, lengths.as_flattened(), &GLOBAL, &name, data].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0xff);
    bytes
}

fn wide(text: &str) -> Vec<u8> {
    text.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect()
}

impl FirmwareFlash {
    /// A flash of so many bytes without variables.
    pub fn new(bytes: u32) -> Self {
        Self::starting(bytes, None)
    }

    /// The same with a boot entry for this `loader`.
    pub(crate) fn starting(bytes: u32, loader: Option<&str>) -> Self {
        let disk = Disk::from_bytes(formatted(bytes, &loader.map(boot_entry).unwrap_or_default()), false);
        FirmwareFlash {
            commands: Commands::default(),
            contents: Overlay::new(&disk).expect("a length that a disk can have"),
        }
    }

    fn stored(&self, offset: u32, bytes: &mut [u8]) {
        let read = self.contents.read(offset.into(), bytes);
        read.expect("accesses are inside the chip");
    }

    fn store(&mut self, offset: u32, bytes: &[u8]) {
        let written = self.contents.write(offset.into(), bytes);
        written.expect("accesses are inside the chip, which has no quota");
    }

    fn begin(&mut self, command: u8) {
        self.commands.shows_status = true;
        match command {
            READ_STATUS => {}
            CLEAR_STATUS => self.commands = Commands::default(),
            ERASE => self.commands.next = Next::Erasure,
            _ if PROGRAM.contains(&command) => self.commands.next = Next::Data,
            _ => self.commands.shows_status = false,
        }
    }
}

impl Device for FirmwareFlash {
    fn read(&mut self, offset: u32, size: u8, _cx: &mut Context<'_>) -> u32 {
        let mut bytes = [0; 4];
        match self.commands.shows_status {
            true => bytes[..size.into()].fill(self.commands.status),
            false => self.stored(offset, &mut bytes[..size.into()]),
        }
        u32::from_le_bytes(bytes)
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, _cx: &mut Context<'_>) {
        match (std::mem::take(&mut self.commands.next), value as u8) {
            (Next::Command, command) => return self.begin(command),
            (Next::Data, _) => {
                let (mut bytes, size) = ([0; 4], usize::from(size));
                self.stored(offset, &mut bytes[..size]);
                let bytes = (u32::from_le_bytes(bytes) & value).to_le_bytes(); // only erasing sets bits
                self.store(offset, &bytes[..size]);
            }
            (Next::Erasure, CONFIRM) => {
                let block = offset / BLOCK_BYTES * BLOCK_BYTES;
                self.store(block, &[0xff; BLOCK_BYTES as usize]);
            }
            (Next::Erasure, READ_ARRAY) => return self.commands = Commands::default(),
            (Next::Erasure, _) => {}
        }
        self.commands.status |= READY;
    }

    fn accept(&mut self, input: DeviceInput<'_>, _cx: &mut Context<'_>) -> bool {
        let is_clear = matches!(input, DeviceInput::Clear);
        if is_clear {
            let mut first = vec![0; self.contents.bytes() as usize];
            self.contents.disk().image.read(0, &mut first);
            self.store(0, &first);
        }
        is_clear
    }

    /// What is written stays.
    fn reset(&mut self) {
        self.commands = Commands::default();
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
        self.commands = super::saved_beside(&self.contents, VERSION, saved)?;
        Ok(())
    }
}

#[cfg(test)]
mod test {
    use super::*;
    use crate::AgreedTime;
    use crate::devices::bench::{Bench, Step, same_when_restored, survives};
    use proptest::prelude::*;

    fn flash() -> FirmwareFlash {
        FirmwareFlash::new(128 << 10)
    }

    /// As OVMF does it (edk2's QemuFlash.c).
    #[test]
    fn ovmf_takes_it_for_flash_and_writes() {
        let mut bench = Bench::new(flash(), AgreedTime(0));
        assert_eq!(bench.read(40, 4).to_le_bytes(), *b"_FVH");
        let before = bench.read(0, 1);
        bench.write(0, 1, CLEAR_STATUS.into());
        assert_eq!(bench.read(0, 1), before, "no memory");
        bench.write(0, 1, READ_STATUS.into());
        assert_eq!(bench.read(0, 1), 0);
        bench.write(0, 1, READ_ARRAY.into());
        for (place, value) in [(0x5000, 0x5a), (0x5000, 0xa6), (0x5003, 0x01)] {
            bench.write(place, 1, PROGRAM[0].into());
            bench.write(place, 1, value);
        }
        bench.write(0x5003, 1, READ_ARRAY.into());
        assert_eq!(bench.read(0x5000, 4), 0x01ff_ff02);
        bench.device.reset();
        bench.write(0x5fff, 1, ERASE.into());
        bench.write(0x5fff, 1, CONFIRM.into());
        bench.write(0, 1, READ_ARRAY.into());
        assert_eq!((bench.read(0x5000, 4), bench.read(40, 1)), (u32::MAX, b'_'.into()));
    }

    /// The beginnings of Debian's OVMF_VARS.fd and OVMF_VARS_4M.fd: length, checksum, blocks, length of the store.
    #[test]
    fn an_empty_store_is_that_of_edk2() {
        for (bytes, checksum, blocks, store) in
            [(0x2_0000, 0xf919_u16, 0x20, 0xdfb8), (0x8_4000, 0xb8af, 0x84, 0x3_ffb8)]
        {
            let found = formatted(bytes, &[]);
            let word = |place: usize| u32::from_le_bytes(found[place..place + 4].try_into().unwrap());
            assert_eq!((word(32), word(56), word(88)), (bytes, blocks, store));
            assert_eq!(found[50..52], checksum.to_le_bytes());
        }
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let place =
            || (0..0x2_0000u32, 0..3u8).prop_map(|(offset, size)| ((offset % 0x3000) >> size << size, 1 << size));
        let command = prop::sample::select(vec![
            READ_ARRAY,
            CLEAR_STATUS,
            READ_STATUS,
            PROGRAM[1],
            ERASE,
            CONFIRM,
            3,
        ]);
        let step = prop_oneof![
            place().prop_map(|(offset, size)| Step::Read(offset, size)),
            (place(), command).prop_map(|((offset, size), value)| Step::Write(offset, size, value.into())),
            Just(Step::Reset),
        ];
        prop::collection::vec(step, 1..50)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))] // each step makes a flash

        #[test]
        fn restored_copies_stay_equal(steps in steps()) {
            same_when_restored(flash, AgreedTime(0), &steps);
        }

        #[test]
        fn hostile_states_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..40), steps in steps()) {
            survives(flash(), &[&[VERSION], &bytes[..]].concat(), &steps);
        }
    }
}
