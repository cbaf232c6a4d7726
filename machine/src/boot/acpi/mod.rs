//! The ACPI tables, by which a firmware and a system learn what a board has (ACPI 6.5), as files of [`crate::devices::fw_cfg`].
//!
//! [`Tables`] collects tables in one file, and commands in another: where the firmware puts the first, which of its places are
//! addresses of others, and which bytes checksums (QEMU hw/acpi/bios-linker-loader.c). A third file is the pointer to them all,
//! which a system looks for. The definition blocks are written with [`aml`] and [`resources`]; each board has a file of its own.

pub(crate) mod aml;
pub(crate) mod generation;
pub(crate) mod pc;
pub(crate) mod pc2;
pub(crate) mod processors;
pub(crate) mod resources;
pub(crate) mod virt;

#[cfg(test)]
mod test;

use crate::devices::fw_cfg::Items;

/// Length of the header that every table has (5.2.6).
pub(crate) const HEADER_BYTES: usize = 36;
const OEM: &[u8; 6] = b"QUORAT";
const OEM_TABLE: &[u8; 8] = b"QUORATE ";
const COMPILER: &[u8; 4] = b"QRTE";
/// Offset of the checksum in a header.
const CHECKSUM: usize = 9;
/// Tables begin at multiples of this: one of them must.
const ALIGNMENT: usize = 64;

const TABLES: &str = "etc/acpi/tables";
const POINTER: &str = "etc/acpi/rsdp";
const LOADER: &str = "etc/table-loader";

/// The Root System Description Pointer: offsets of its parts (5.2.5.3).
const POINTER_BYTES: usize = 36;
const POINTER_V1_BYTES: usize = 20;
const POINTER_CHECKSUM: usize = 8;
const POINTER_XSDT: usize = 24;
const POINTER_CHECKSUM_ALL: usize = 32;

/// Where a table is in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place(u32);

/// A table that is being written.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    bytes: Vec<u8>,
    /// Offsets of addresses, their lengths, and the tables there.
    addresses: Vec<(usize, u8, Place)>,
}

impl Table {
    /// A table of which only the header is there.
    pub(crate) fn new(signature: &[u8; 4], revision: u8) -> Self {
        let mut bytes = signature.to_vec();
        bytes.extend([0, 0, 0, 0, revision, 0]);
        bytes.extend(OEM.iter().chain(OEM_TABLE));
        bytes.extend(1_u32.to_le_bytes());
        bytes.extend(COMPILER);
        bytes.extend(1_u32.to_le_bytes());
        Table {
            bytes,
            addresses: Vec::new(),
        }
    }

    /// Appends `bytes`.
    #[must_use]
    pub(crate) fn with(mut self, bytes: &[u8]) -> Self {
        self.bytes.extend_from_slice(bytes);
        self
    }

    /// Puts `bytes` at `offset`, counted from the header's start as the specification does; the table grows as far as needed.
    #[must_use]
    pub(crate) fn with_field(mut self, offset: usize, bytes: &[u8]) -> Self {
        let end = offset + bytes.len();
        self.bytes.resize(self.bytes.len().max(end), 0);
        self.bytes[offset..end].copy_from_slice(bytes);
        self
    }

    /// Puts the address of another table at `offset`, in 4 or 8 bytes.
    #[must_use]
    pub(crate) fn with_address(mut self, offset: usize, length: u8, of: Place) -> Self {
        self.addresses.push((offset, length, of));
        self.with_field(offset, &u64::from(of.0).to_le_bytes()[..length.into()])
    }
}

/// The tables of a board.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tables {
    bytes: Vec<u8>,
    /// What the directory of tables lists.
    listed: Vec<Place>,
    commands: Vec<u8>,
}

impl Tables {
    /// None yet.
    pub(crate) fn new() -> Self {
        let mut tables = Tables::default();
        // Anywhere below 4 GiB, and the pointer where a system searches for it.
        tables.command(1, &[&file(TABLES), &(ALIGNMENT as u32).to_le_bytes(), &[1]]);
        tables.command(1, &[&file(POINTER), &16_u32.to_le_bytes(), &[2]]);
        tables
    }

    fn command(&mut self, number: u32, operands: &[&[u8]]) {
        const BYTES: usize = 128;
        let start = self.commands.len();
        self.commands.extend(number.to_le_bytes());
        self.commands.extend(operands.concat());
        self.commands.resize(start + BYTES, 0);
    }

    fn address(&mut self, of: &str, offset: usize, length: u8) {
        self.command(
            2,
            &[&file(of), &file(TABLES), &(offset as u32).to_le_bytes(), &[length]],
        );
    }

    fn checksum(&mut self, of: &str, offset: usize, start: usize, length: usize) {
        let numbers = [offset, start, length].map(|number| (number as u32).to_le_bytes());
        self.command(3, &[&file(of), numbers.as_flattened()]);
    }

    /// Adds bytes that are no table with a header.
    pub(crate) fn add_block(&mut self, block: &[u8]) -> Place {
        let start = self.bytes.len().next_multiple_of(ALIGNMENT);
        self.bytes.resize(start, 0);
        self.bytes.extend_from_slice(block);
        Place(start as u32)
    }

    /// Adds a table that only others name.
    pub(crate) fn add_unlisted(&mut self, mut table: Table) -> Place {
        let length = table.bytes.len();
        table.bytes[4..8].copy_from_slice(&(length as u32).to_le_bytes());
        let place = self.add_block(&table.bytes);
        let start = place.0 as usize;
        for (offset, length, _) in table.addresses {
            self.address(TABLES, start + offset, length);
        }
        self.checksum(TABLES, start + CHECKSUM, start, length);
        place
    }

    /// Adds a table.
    pub(crate) fn add(&mut self, table: Table) -> Place {
        let place = self.add_unlisted(table);
        self.listed.push(place);
        place
    }

    /// Puts the three files among `items`.
    pub(crate) fn into_items(mut self, items: Items) -> Items {
        let mut directory = Table::new(b"XSDT", 1);
        for (number, place) in std::mem::take(&mut self.listed).into_iter().enumerate() {
            directory = directory.with_address(HEADER_BYTES + 8 * number, 8, place);
        }
        let directory = self.add_unlisted(directory);
        let mut pointer = vec![0; POINTER_BYTES];
        pointer[..8].copy_from_slice(b"RSD PTR ");
        pointer[9..15].copy_from_slice(OEM);
        pointer[15] = 2; // revision
        pointer[20] = POINTER_BYTES as u8;
        pointer[POINTER_XSDT..][..4].copy_from_slice(&directory.0.to_le_bytes());
        self.address(POINTER, POINTER_XSDT, 8);
        self.checksum(POINTER, POINTER_CHECKSUM, 0, POINTER_V1_BYTES);
        self.checksum(POINTER, POINTER_CHECKSUM_ALL, 0, POINTER_BYTES);
        items
            .with_file(TABLES, self.bytes)
            .with_file(POINTER, pointer)
            .with_file(LOADER, self.commands)
    }
}

/// A file's name in a command.
fn file(name: &str) -> [u8; 56] {
    let mut field = [0; 56];
    field[..name.len()].copy_from_slice(name.as_bytes());
    field
}
