//! Writes a qcow2 image of version 3, in one pass (QEMU's docs/interop/qcow2.txt).
//!
//! ```text
//!   header | L1 table | clusters, and after them their L2 table | ... | refcount blocks | refcount table
//! ```
//!
//! Every cluster of the file is used once. The header is written last, so a file that is not finished is no image.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

const CLUSTER_BITS: u32 = 16;
const CLUSTER: u64 = 1 << CLUSTER_BITS;
const L2_ENTRIES: u64 = CLUSTER / 8;
/// Counts of references have 2^4 bits.
const REFCOUNT_ORDER: u32 = 4;
const REFCOUNTS_IN_BLOCK: u64 = CLUSTER / 2;
/// In an entry of either level: nothing else refers to the cluster.
const COPIED: u64 = 1 << 63;
const HEADER_BYTES: u32 = 104;

/// A new image.
#[derive(Debug)]
pub struct Qcow2Writer<'a> {
    file: &'a File,
    disk_bytes: u64,
    l1: Vec<u64>,
    /// The L2 table of the last clusters, and its position in `l1`.
    l2: Option<(usize, Vec<u64>)>,
    /// The file's length.
    end: u64,
}

fn big_endian(entries: &[u64]) -> Vec<u8> {
    entries.iter().flat_map(|entry| entry.to_be_bytes()).collect()
}

impl<'a> Qcow2Writer<'a> {
    /// The length of the pieces for [`Qcow2Writer::put`].
    pub const CLUSTER_BYTES: usize = CLUSTER as usize;

    /// An image of a disk of this length, in an empty `file`.
    #[must_use]
    pub fn new(file: &'a File, disk_bytes: u64) -> Qcow2Writer<'a> {
        let tables = disk_bytes.div_ceil(CLUSTER * L2_ENTRIES);
        Qcow2Writer {
            file,
            disk_bytes,
            l1: vec![0; tables as usize],
            l2: None,
            end: CLUSTER + (8 * tables).next_multiple_of(CLUSTER),
        }
    }

    /// Gives the disk this cluster at `offset`, which is behind all earlier ones. What it does not get is zero.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn put(&mut self, offset: u64, cluster: &[u8]) -> io::Result<()> {
        let (table, entry) = (
            (offset / CLUSTER / L2_ENTRIES) as usize,
            (offset / CLUSTER % L2_ENTRIES) as usize,
        );
        if self.l2.as_ref().is_some_and(|(current, _)| *current != table) {
            self.write_l2()?;
        }
        let at = self.append(cluster)?;
        self.l2.get_or_insert_with(|| (table, vec![0; L2_ENTRIES as usize])).1[entry] = at | COPIED;
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<u64> {
        let at = self.end;
        self.end += (bytes.len() as u64).next_multiple_of(CLUSTER);
        self.file.write_all_at(bytes, at).map(|()| at)
    }

    fn write_l2(&mut self) -> io::Result<()> {
        if let Some((table, entries)) = self.l2.take() {
            self.l1[table] = self.append(&big_endian(&entries))? | COPIED;
        }
        Ok(())
    }

    /// Writes the tables and the header.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn finish(mut self) -> io::Result<()> {
        self.write_l2()?;
        self.file.write_all_at(&big_endian(&self.l1), CLUSTER)?;
        // The refcount blocks and their table count themselves, too.
        let (used, mut blocks) = (self.end / CLUSTER, 0);
        let table_clusters = |blocks: u64| blocks.div_ceil(CLUSTER / 8);
        while blocks * REFCOUNTS_IN_BLOCK < used + blocks + table_clusters(blocks) {
            blocks += 1;
        }
        let (all, mut table) = (used + blocks + table_clusters(blocks), Vec::new());
        for block in 0..blocks {
            let counted = (all - block * REFCOUNTS_IN_BLOCK).min(REFCOUNTS_IN_BLOCK);
            table.push(self.append(&1_u16.to_be_bytes().repeat(counted as usize))?);
        }
        let table_at = self.append(&big_endian(&table))?;
        self.file.set_len(self.end)?;
        let mut header = [0; HEADER_BYTES as usize];
        let fields: [(usize, &[u8]); 10] = [
            (0, b"QFI\xfb"),
            (4, &3_u32.to_be_bytes()),
            (20, &CLUSTER_BITS.to_be_bytes()),
            (24, &self.disk_bytes.to_be_bytes()),
            (36, &(self.l1.len() as u32).to_be_bytes()),
            (40, &CLUSTER.to_be_bytes()),
            (48, &table_at.to_be_bytes()),
            (56, &(table_clusters(blocks) as u32).to_be_bytes()),
            (96, &REFCOUNT_ORDER.to_be_bytes()),
            (100, &HEADER_BYTES.to_be_bytes()),
        ];
        for (at, field) in fields {
            header[at..at + field.len()].copy_from_slice(field);
        }
        self.file.write_all_at(&header, 0)
    }
}
