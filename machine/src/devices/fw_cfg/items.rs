//! What the device offers: items of bytes, each with a number. Some have fixed numbers, the others are files, which a guest finds
//! by their names in a directory.

use std::collections::BTreeMap;

/// "QEMU": the device is there.
const SIGNATURE: u16 = 0x00;
/// Which interfaces it has.
const ID: u16 = 0x01;
/// ID: bytes one by one, and DMA.
const INTERFACES: u32 = 0b11;
/// Whether there is nothing but a serial line to write to, in 16 bits.
const NO_GRAPHICS: u16 = 0x04;
/// How many CPUs the board has, in 16 bits.
const CPUS: u16 = 0x05;
/// The most that it can have, and so the highest number of a local APIC less one.
const CPUS_MAX: u16 = 0x0f;
/// The directory.
const DIRECTORY: u16 = 0x19;
/// The first file.
const FILES: u16 = 0x20;
/// Bits of the selector that name an item. Bit 14 once selected it for writing.
const NUMBER: u16 = 0xbfff;
/// Length of a name in the directory, with at least one zero.
const NAME_BYTES: usize = 56;

/// The items.
#[derive(Debug, Clone)]
pub(crate) struct Items {
    items: BTreeMap<u16, Vec<u8>>,
    /// Of the files: name, number and length.
    directory: Vec<(&'static str, u16, u32)>,
}

impl Items {
    /// Those that every board with one CPU has.
    pub(crate) fn new() -> Self {
        let mut items = Items {
            items: BTreeMap::new(),
            directory: Vec::new(),
        };
        items.put(SIGNATURE, b"QEMU".to_vec());
        items.put(ID, INTERFACES.to_le_bytes().to_vec());
        items.put(NO_GRAPHICS, vec![1, 0]);
        items.put(CPUS, vec![1, 0]);
        items.put(CPUS_MAX, vec![1, 0]);
        items.list();
        items
    }

    fn put(&mut self, number: u16, contents: Vec<u8>) {
        let before = self.items.insert(number, contents);
        assert!(before.is_none() || number == DIRECTORY, "one item a number");
    }

    /// The same for a board with several CPUs.
    pub(crate) fn with_cpus(mut self, cpus: crate::Cpus) -> Self {
        self.items
            .extend([(CPUS, vec![cpus.boot, 0]), (CPUS_MAX, vec![cpus.max, 0])]);
        self
    }

    /// Adds a file. The name and the contents are a board's, so too long ones are our own mistake.
    #[must_use]
    pub(crate) fn with_file(mut self, name: &'static str, contents: Vec<u8>) -> Self {
        assert!(name.len() < NAME_BYTES && contents.len() <= super::ITEM_BYTES_MAX);
        let number = FILES + self.directory.len() as u16;
        self.directory.push((name, number, contents.len() as u32));
        self.put(number, contents);
        self.list();
        self
    }

    /// The directory: how many files, then of each its length, its number and its name. Numbers are big-endian.
    fn list(&mut self) {
        let mut bytes = (self.directory.len() as u32).to_be_bytes().to_vec();
        for (name, number, length) in &self.directory {
            bytes.extend(length.to_be_bytes());
            bytes.extend(number.to_be_bytes());
            bytes.extend([0; 2]);
            bytes.extend(name.bytes().chain(std::iter::repeat(0)).take(NAME_BYTES));
        }
        self.put(DIRECTORY, bytes);
    }

    /// The item that `selector` names; nothing, if there is none.
    pub(super) fn get(&self, selector: u16) -> &[u8] {
        self.items.get(&(selector & NUMBER)).map_or(&[], Vec::as_slice)
    }
}

impl Default for Items {
    fn default() -> Self {
        Items::new()
    }
}
