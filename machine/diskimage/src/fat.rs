//! FAT volumes (Microsoft's "FAT32 File System Specification", whose names are in brackets): finds a file by its short name, and makes
//! small volumes.
//!
//! What a volume is made of decides its bytes, for ever: they are hashed on every node, also after an upgrade.

use std::io;

use crate::Contents;
use crate::contents::array;

const SECTOR_BYTES: usize = 512;
const ENTRY_BYTES: usize = 32;
/// The longest directory; also ends a chain that goes in circles.
const DIRECTORY_BYTES_MAX: u64 = 1 << 21;
/// Numbers of clusters begin here.
const FIRST_CLUSTER: u64 = 2;
/// DIR_Attr: the entry is the volume's label; a directory; part of a long name.
const LABEL: u8 = 0x08;
const DIRECTORY: u8 = 0x10;
const LONG_NAME: u8 = 0x0f;

/// A name as a directory has it: eight characters and three, both filled up with spaces.
pub(crate) type ShortName = [u8; 11];

/// A volume to look into.
pub(crate) struct Volume<'a> {
    of: &'a dyn Contents,
    /// Of an entry of the table: 12, 16 or 32.
    bits: u64,
    table_at: u64,
    data_at: u64,
    cluster_bytes: u64,
    clusters: u64,
    root: Directory,
}

#[derive(Clone, Copy)]
enum Directory {
    /// The root of old volumes.
    Fixed { at: u64, bytes: u64 },
    /// Begins at this cluster.
    Chain(u64),
}

/// DIR_FstClusHI, DIR_FstClusLO
fn directory_of(entry: &Entry) -> Directory {
    Directory::Chain(u32::from_le_bytes([entry[26], entry[27], entry[20], entry[21]]).into())
}

impl<'a> Volume<'a> {
    /// The volume that fills `of`, if there is one.
    pub(crate) fn read(of: &'a dyn Contents) -> io::Result<Option<Volume<'a>>> {
        if of.bytes() < SECTOR_BYTES as u64 {
            return Ok(None);
        }
        let boot: [u8; SECTOR_BYTES] = array(of, 0)?;
        let short = |at: usize| u64::from(u16::from_le_bytes([boot[at], boot[at + 1]]));
        let long = |at: usize| short(at) | short(at + 2) << 16;
        let either = |old: usize, new: usize| if short(old) == 0 { long(new) } else { short(old) };
        // BPB_BytsPerSec, BPB_SecPerClus, BPB_RsvdSecCnt, BPB_NumFATs, BPB_RootEntCnt
        let (sector, sectors_per_cluster, reserved) = (short(11), u64::from(boot[13]), short(14));
        let (tables, root_entries) = (u64::from(boot[16]), short(17));
        let is_power = |number: u64, most: u64| number.is_power_of_two() && number <= most;
        let plausible = sector >= 512 && is_power(sector, 4096) && is_power(sectors_per_cluster, 128);
        if !plausible || boot[510..] != [0x55, 0xaa] || reserved == 0 || !(1..=2).contains(&tables) {
            return Ok(None);
        }
        // BPB_TotSec16 and 32, BPB_FATSz16 and 32
        let (sectors, table_sectors) = (either(19, 32), either(22, 36));
        let root_at = (reserved + tables * table_sectors) * sector;
        let data_at = (root_at + root_entries * ENTRY_BYTES as u64).next_multiple_of(sector);
        let cluster_bytes = sectors_per_cluster * sector;
        let clusters = (sectors * sector).saturating_sub(data_at) / cluster_bytes;
        // Only the number of clusters decides.
        let bits = match clusters {
            0 => return Ok(None),
            1..4085 => 12,
            4085..65525 => 16,
            _ => 32,
        };
        let root = match bits {
            32 => Directory::Chain(long(44)), // BPB_RootClus
            _ => Directory::Fixed {
                at: root_at,
                bytes: data_at - root_at,
            },
        };
        Ok(Some(Volume {
            of,
            bits,
            table_at: reserved * sector,
            data_at,
            cluster_bytes,
            clusters,
            root,
        }))
    }

    /// The volume's label, empty if it has none.
    pub(crate) fn label(&self) -> io::Result<String> {
        let label = self.find(self.root, |entry| entry[11] & LONG_NAME == LABEL)?;
        let name = label.map(|entry| String::from_utf8_lossy(&entry[..11]).trim_end().to_owned());
        Ok(name.unwrap_or_default())
    }

    /// Whether there is a file of this name in these directories, outermost first.
    pub(crate) fn has(&self, directories: &[ShortName], file: &ShortName) -> io::Result<bool> {
        let mut inside = self.root;
        for name in directories {
            let is_it = |entry: &Entry| entry[..11] == *name && entry[11] & DIRECTORY != 0;
            let Some(entry) = self.find(inside, is_it)? else {
                return Ok(false);
            };
            inside = directory_of(&entry);
        }
        let is_it = |entry: &Entry| entry[..11] == *file && entry[11] & (DIRECTORY | LABEL) == 0;
        Ok(self.find(inside, is_it)?.is_some())
    }

    /// The paths of the files in the directory `top` of the root, and up to two levels below it.
    pub(crate) fn files_below(&self, top: &str) -> io::Result<Vec<String>> {
        let (mut files, mut open) = (Vec::new(), vec![(String::new(), self.root, 0)]);
        while let Some((path, directory, level)) = open.pop() {
            for (name, entry) in self.list(directory)? {
                match (entry[11] & DIRECTORY != 0, level) {
                    (_, 0) if !name.eq_ignore_ascii_case(top) => {}
                    (false, _) => files.push(format!("{path}/{name}")),
                    (true, ..3) if !name.starts_with('.') => {
                        open.push((format!("{path}/{name}"), directory_of(&entry), level + 1))
                    }
                    (true, _) => {}
                }
            }
        }
        files.sort_unstable();
        Ok(files)
    }

    /// The entries of a directory, each with its long name if it has one.
    fn list(&self, directory: Directory) -> io::Result<Vec<(String, Entry)>> {
        const LONG_NAME_UNITS_MAX: usize = 260;
        let (mut all, mut long) = (Vec::new(), Vec::new());
        self.find(directory, |entry| {
            if entry[11] & LONG_NAME == LONG_NAME {
                // LDIR_Name1 to LDIR_Name3. The last part of a name comes first.
                let part = [&entry[1..11], &entry[14..26], &entry[28..]].concat();
                long.splice(
                    ..0,
                    part.as_chunks()
                        .0
                        .iter()
                        .map(|unit| u16::from_le_bytes(*unit))
                        .take_while(|unit| *unit != 0),
                );
                long.truncate(LONG_NAME_UNITS_MAX);
            } else {
                let [stem, ending] =
                    [&entry[..8], &entry[8..11]].map(|part| String::from_utf8_lossy(part.trim_ascii_end()));
                let name = match std::mem::take(&mut long) {
                    long if !long.is_empty() => String::from_utf16_lossy(&long),
                    _ if ending.is_empty() => stem.into_owned(),
                    _ => format!("{stem}.{ending}"),
                };
                all.push((name, *entry));
            }
            false
        })?;
        Ok(all)
    }

    fn find(&self, directory: Directory, mut is_it: impl FnMut(&Entry) -> bool) -> io::Result<Option<Entry>> {
        let (mut at, mut left, mut cluster) = match directory {
            Directory::Fixed { at, bytes } => (at, bytes, None),
            Directory::Chain(first) => (0, 0, Some(first)),
        };
        for _ in 0..DIRECTORY_BYTES_MAX / ENTRY_BYTES as u64 {
            if left < ENTRY_BYTES as u64 {
                let next = cluster.filter(|next| (FIRST_CLUSTER..self.clusters + FIRST_CLUSTER).contains(next));
                let Some(next) = next else { return Ok(None) };
                (at, left) = (
                    self.data_at + (next - FIRST_CLUSTER) * self.cluster_bytes,
                    self.cluster_bytes,
                );
                cluster = Some(self.after(next)?);
            }
            let entry: Entry = array(self.of, at)?;
            match entry[0] {
                0 => return Ok(None),
                0xe5 => {} // deleted
                _ if is_it(&entry) => return Ok(Some(entry)),
                _ => {}
            }
            (at, left) = (at + ENTRY_BYTES as u64, left - ENTRY_BYTES as u64);
        }
        Ok(None)
    }

    /// What the table says: the next cluster, or a number that none has.
    fn after(&self, cluster: u64) -> io::Result<u64> {
        let at = self.table_at + cluster * self.bits / 8;
        Ok(match self.bits {
            32 => u64::from(u32::from_le_bytes(array(self.of, at)?) & 0x0fff_ffff),
            16 => u64::from(u16::from_le_bytes(array(self.of, at)?)),
            _ => u64::from(u16::from_le_bytes(array(self.of, at)?) >> (4 * (cluster % 2)) & 0xfff),
        })
    }
}

type Entry = [u8; ENTRY_BYTES];

/// The shape of the volumes that are made here: FAT16 with clusters of one sector.
const SECTORS: usize = 67 * 64;
const TABLE_SECTORS: usize = 17;
const ROOT_SECTORS: usize = 4;
const ROOT_AT: usize = (1 + TABLE_SECTORS) * SECTOR_BYTES;
const DATA_AT: usize = ROOT_AT + ROOT_SECTORS * SECTOR_BYTES;
/// DIR_WrtDate of every file: 1 January 1980.
const DATE: u16 = 0x0021;

/// What files on a volume that is made here may take together. The clusters of a file are not shared.
pub const VOLUME_BYTES_MAX: usize = SECTORS * SECTOR_BYTES - DATA_AT;

/// Makes a volume with these files in its root; `None`: they are too long. A name has at most 26 characters, ASCII only.
pub fn volume(label: &ShortName, files: &[(&str, &[u8])]) -> Option<Vec<u8>> {
    let mut volume = vec![0; SECTORS * SECTOR_BYTES];
    volume[..62].copy_from_slice(&boot_sector(label));
    volume[510..512].copy_from_slice(&[0x55, 0xaa]);
    let (mut table, mut root) = (vec![0xfff8_u16, 0xffff], Vec::new());
    root.extend(entry(label, LABEL, 0, 0));
    for (number, (name, bytes)) in (1..).zip(files) {
        let first = table.len();
        let clusters = bytes.len().div_ceil(SECTOR_BYTES);
        let at = DATA_AT + (first - FIRST_CLUSTER as usize) * SECTOR_BYTES;
        volume.get_mut(at..at + bytes.len())?.copy_from_slice(bytes);
        table.extend((first + 1..).take(clusters).map(|next| next as u16));
        if let Some(last) = table[first..].last_mut() {
            *last = 0xffff;
        }
        let short = short_name(name, number);
        root.extend(long_name(name, &short));
        let first = if clusters == 0 { 0 } else { first as u16 };
        root.extend(entry(&short, 0, first, bytes.len() as u32));
    }
    let table: Vec<u8> = table.into_iter().flat_map(u16::to_le_bytes).collect();
    volume[SECTOR_BYTES..][..table.len()].copy_from_slice(&table);
    volume[ROOT_AT..DATA_AT].get_mut(..root.len())?.copy_from_slice(&root);
    Some(volume)
}

fn boot_sector(label: &ShortName) -> [u8; 62] {
    let mut boot = [0; 62];
    let mut put = |at: usize, bytes: &[u8]| boot[at..at + bytes.len()].copy_from_slice(bytes);
    put(0, &[0xeb, 0x3c, 0x90]);
    put(3, b"quorate ");
    put(11, &(SECTOR_BYTES as u16).to_le_bytes());
    put(13, &[1, 1, 0, 1]); // a sector in a cluster, one reserved, one table
    put(17, &((ROOT_SECTORS * SECTOR_BYTES / ENTRY_BYTES) as u16).to_le_bytes());
    put(19, &(SECTORS as u16).to_le_bytes());
    put(21, &[0xf8]); // a disk that stays
    put(22, &(TABLE_SECTORS as u16).to_le_bytes());
    put(24, &[32, 0, 2, 0]); // sectors on a track, heads
    put(36, &[0x80, 0, 0x29]); // an extended boot signature: serial number, label and type follow
    put(39, b"quor");
    put(43, label);
    put(54, b"FAT16   ");
    boot
}

fn entry(name: &ShortName, attributes: u8, cluster: u16, bytes: u32) -> Entry {
    let mut entry = [0; ENTRY_BYTES];
    entry[..11].copy_from_slice(name);
    entry[11] = attributes;
    for date in [16, 18, 24] {
        entry[date..date + 2].copy_from_slice(&DATE.to_le_bytes());
    }
    entry[26..28].copy_from_slice(&cluster.to_le_bytes());
    entry[28..].copy_from_slice(&bytes.to_le_bytes());
    entry
}

/// `META-D~2`: the number makes it unique.
fn short_name(name: &str, number: u8) -> ShortName {
    let mut short = [b' '; 11];
    let start = name.bytes().chain(std::iter::repeat(b'_')).take(6);
    let start = start.map(|byte| if byte == b'.' { b'_' } else { byte.to_ascii_uppercase() });
    short.iter_mut().zip(start).for_each(|(to, from)| *to = from);
    short[6..8].copy_from_slice(&[b'~', b'0' + number % 10]);
    short
}

/// The entries before a file's own, with 13 characters each, the last ones first.
fn long_name(name: &str, short: &ShortName) -> Vec<u8> {
    /// Where they are in an entry.
    const PLACES: [usize; 13] = [1, 3, 5, 7, 9, 14, 16, 18, 20, 22, 24, 28, 30];
    let checksum = short
        .iter()
        .fold(0_u8, |sum, byte| sum.rotate_right(1).wrapping_add(*byte));
    let mut characters: Vec<u16> = name.encode_utf16().collect();
    if !characters.len().is_multiple_of(PLACES.len()) {
        characters.push(0);
    }
    let parts = characters.chunks(PLACES.len());
    let count = parts.len();
    let part = |(number, part): (usize, &[u16])| {
        let mut entry = [0; ENTRY_BYTES];
        let is_last = u8::from(number == count) << 6;
        (entry[0], entry[11], entry[13]) = (number as u8 | is_last, LONG_NAME, checksum);
        let filled = part.iter().copied().chain(std::iter::repeat(0xffff));
        for (place, character) in PLACES.into_iter().zip(filled) {
            entry[place..place + 2].copy_from_slice(&character.to_le_bytes());
        }
        entry
    };
    (1..)
        .zip(parts)
        .map(part)
        .collect::<Vec<Entry>>()
        .into_iter()
        .rev()
        .flatten()
        .collect()
}
