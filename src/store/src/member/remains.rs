//! Finds the entries on a member's disk for `quorate db recover`: in the archive or the backlog, and in etcd's own files.
//!
//! An etcd without a quorum serves no read after a start, and `--force-new-cluster` drops the last entries, whose commit it has not noted.
//! So this module searches etcd's write-ahead log and its database for our keys. Both have each key and its value in one protobuf message.
//! The search also finds appends that have failed. Each entry has its predecessor's hash, and
//! [`continuation`](quorate_membership::remains::continuation) chooses among them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::Bytes;
use memchr::memmem;
use quick_protobuf::BytesReader;
use quorate_protocol::log::{Head, Index, Row};

use super::backlog::Backlog;
use super::directory::last_open_etcd;
use super::{Settings, TIMEOUT, archive_file};
use crate::etcd::archived::is_sound;
use crate::etcd::keys::{Keys, Meta};
use crate::etcd::log::PIECE_BYTES;
use crate::etcd::proto::Pair;
use crate::etcd::remains::Page;
use crate::rpc::Refusal;
use crate::{Missing, Sqlite};

/// So much of a file is searched at once. A message with a piece is shorter than the overlap.
const WINDOW_BYTES: usize = 4 << 20;
const OVERLAP_BYTES: usize = 2 * PIECE_BYTES;
/// Protobuf's tags. The key is the first field of a `PutRequest` and of a `KeyValue`.
const KEY: u8 = 1 << 3 | 2;
const VALUE_OF_PUT: u32 = 2 << 3 | 2;
const VALUE_OF_PAIR: u32 = 5 << 3 | 2;
const NUMBERS_OF_PAIR: [u32; 3] = [2 << 3, 3 << 3, 4 << 3];
const ROWS_AT_ONCE: u32 = 256;

#[derive(Clone)]
pub(super) struct Remains {
    archive: PathBuf,
    backlog: Backlog,
}

impl Remains {
    pub(super) fn of(settings: &Settings) -> Remains {
        Remains {
            archive: archive_file(&settings.state_dir, &settings.machine),
            backlog: Backlog::of(settings),
        }
    }

    /// What cannot be read is left out.
    pub(super) async fn rows(self, machine: String, from: Index) -> Result<Page, Refusal> {
        let archived = self.archived(&machine, from).await;
        let search = move || {
            let (files, backlog) = (self.etcd_files(), self.backlog.rows_from(from));
            let has_etcd = !files.is_empty();
            let found = Found::search(files.iter().flat_map(File::open).collect(), Keys::of(&machine), from);
            let page = archived.and(Page::of(backlog)).and(Page::of(found.rows()));
            Page { has_etcd, ..page }
        };
        let searched = tokio::task::spawn_blocking(search).await;
        searched.map_err(|error| Refusal::Failed(error.to_string()))
    }

    /// Its write-ahead log in order, and its database. There are none without the log.
    fn etcd_files(&self) -> Vec<PathBuf> {
        let Some(etcd) = self.archive.parent().and_then(last_open_etcd) else {
            return Vec::new();
        };
        let listed = fs::read_dir(etcd.join("member/wal")).into_iter().flatten().flatten();
        let mut files = Vec::from_iter(listed.map(|it| it.path()));
        files.retain(|file| file.extension().is_some_and(|extension| extension == "wal"));
        files.sort_unstable();
        files.extend((!files.is_empty()).then(|| etcd.join("member/snap/db")));
        files
    }

    async fn archived(&self, machine: &str, mut from: Index) -> Page {
        let mut page = Page::default();
        let Ok(archive) = Sqlite::open(&self.archive, machine, TIMEOUT, Missing::Refuse).await else {
            return page;
        };
        while let Ok(rows) = archive.range(from, ROWS_AT_ONCE).await
            && let Some(last) = rows.last()
        {
            from = last.index.next();
            if !rows.into_iter().all(|row| page.add(row)) {
                break;
            }
        }
        page
    }
}

/// Where a value is.
#[derive(Clone, Copy)]
struct Place {
    file: usize,
    offset: u64,
    bytes: usize,
}

/// The rows and pieces in etcd's files.
struct Found {
    files: Vec<File>,
    keys: Keys,
    /// By their indexes and ids.
    metas: BTreeMap<(Index, u128), Vec<Meta>>,
    /// The first and the last place of each, by its key. One of them may be damaged.
    pieces: BTreeMap<String, [Place; 2]>,
}

impl Found {
    fn search(files: Vec<File>, keys: Keys, from: Index) -> Found {
        let (mut metas, mut pieces) = (BTreeMap::<_, Vec<Meta>>::new(), BTreeMap::<_, [Place; 2]>::new());
        let (of_rows, of_pieces) = (keys.named("row/"), keys.pieces(from)..keys.named("piece0"));
        for (number, file) in files.iter().enumerate() {
            let _ = each_pair(file, &keys.data, |key, value, offset| {
                let (key, bytes) = (key.to_owned(), value.len());
                if of_pieces.contains(&key) {
                    let place = Place {
                        file: number,
                        offset,
                        bytes,
                    };
                    pieces.entry(key).or_insert([place; 2])[1] = place;
                } else if key.starts_with(&of_rows)
                    && let Ok(meta) = Meta::decode(&Pair {
                        key,
                        value: Bytes::copy_from_slice(value),
                        revision: 0,
                    })
                    && meta.index >= from
                {
                    // An append may have been tried with a payload, and then in pieces.
                    let known = metas.entry((meta.index, meta.id)).or_default();
                    known.extend((!known.contains(&meta)).then_some(meta));
                }
            }); // the other files may have the rest
        }
        Found {
            files,
            keys,
            metas,
            pieces,
        }
    }

    /// Ascending.
    fn rows(&self) -> impl Iterator<Item = Row> {
        let sound = |meta: &Meta| {
            [0, 1]
                .into_iter()
                .filter_map(|copy| self.row(meta, copy))
                .find(is_sound)
        };
        self.metas.values().flatten().filter_map(sound)
    }

    /// With this `copy` of each piece.
    fn row(&self, meta: &Meta, copy: usize) -> Option<Row> {
        let mut entry = meta.payload.map_or(Vec::new(), |name| name.stub());
        for number in (0..meta.pieces).filter(|_| meta.payload.is_none()) {
            let (place, end) = (self.pieces.get(&self.keys.piece(meta, number))?[copy], entry.len());
            entry.resize(end + place.bytes, 0);
            self.files[place.file]
                .read_exact_at(&mut entry[end..], place.offset)
                .ok()?;
        }
        let Head { index, term, id } = meta.head();
        Some(Row { index, term, id, entry })
    }
}

/// Calls `take` with each key in `file` that begins with `prefix`, its value, and the offset of that.
fn each_pair(file: &File, prefix: &str, mut take: impl FnMut(&str, &[u8], u64)) -> io::Result<()> {
    let (mut window, mut offset, finder) = (Vec::new(), 0, memmem::Finder::new(prefix));
    loop {
        let is_last = file.take(WINDOW_BYTES as u64).read_to_end(&mut window)? < WINDOW_BYTES;
        for at in finder.find_iter(&window) {
            // The key's tag precedes its length, which has one or two bytes.
            let starts = [2, 3].into_iter().filter_map(|back| at.checked_sub(back));
            let mut pairs = starts.filter_map(|start| Some((start, pair_at(&window[start..])?)));
            if let Some((start, (key, value, end))) = pairs.find(|(_, (key, ..))| key.starts_with(prefix)) {
                take(key, value, offset + (start + end - value.len()) as u64);
            }
        }
        if is_last {
            return Ok(());
        }
        offset += window.drain(..window.len() - OVERLAP_BYTES).len() as u64;
    }
}

/// The key and the value of the message with which `bytes` begin, and where the value ends.
fn pair_at(bytes: &[u8]) -> Option<(&str, &[u8], usize)> {
    let fields = bytes.strip_prefix(&[KEY])?;
    let mut reader = BytesReader::from_bytes(fields);
    let key = reader.read_string(fields).ok()?;
    loop {
        match reader.next_tag(fields).ok()? {
            VALUE_OF_PUT | VALUE_OF_PAIR => {
                let value = reader
                    .read_bytes(fields)
                    .ok()
                    .filter(|value| value.len() <= PIECE_BYTES)?;
                return Some((key, value, bytes.len() - reader.len()));
            }
            tag if NUMBERS_OF_PAIR.contains(&tag) => reader.read_varint64(fields).ok()?,
            _ => return None,
        };
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Seek, Write};

    use super::*;
    use crate::etcd::proto::Message;

    #[test]
    fn a_pair_is_found_in_both_forms_wherever_a_window_ends() {
        let (short, long) = ("data/m|piece/1".to_owned(), format!("data/m|{}", "x".repeat(130)));
        let value = vec![7; PIECE_BYTES];
        let put = Message::default().bytes(1, &short).bytes(2, &value);
        let pair = Message::default()
            .bytes(1, &long)
            .number(2, 300)
            .number(3, 301)
            .number(4, 1)
            .bytes(5, b"v");
        let compare = Message::default().number(2, 1).bytes(3, &short).number(6, 0);
        let bytes = [compare.as_ref(), put.as_ref(), pair.as_ref(), &put.as_ref()[..99]].concat();
        for before in [
            0,
            WINDOW_BYTES - 20,
            WINDOW_BYTES - PIECE_BYTES - 45,
            WINDOW_BYTES - OVERLAP_BYTES - 22,
        ] {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&[&vec![0; before], &bytes[..]].concat()).unwrap();
            file.rewind().unwrap();
            let mut found = BTreeMap::new();
            each_pair(&file, "data/m|", |key, value, offset| {
                let mut there = vec![0; value.len()];
                file.read_exact_at(&mut there, offset).unwrap();
                assert!(there == value);
                found.insert(key.to_owned(), value.len());
            })
            .unwrap();
            assert_eq!(found, [(short.clone(), PIECE_BYTES), (long.clone(), 1)].into());
        }
    }
}
