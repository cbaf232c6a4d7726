//! A witness's [backlog](quorate_membership::backlog): the rows that etcd has given up while a node's host lacked them.
//!
//! ```text
//!   MACHINE.store/backlog/LOG-FIRST-END-BYTES   sealed rows, all numbers in hexadecimal. BYTES includes their payloads
//!   MACHINE.store/backlog/overrun               the backlog has passed its bound. It stays empty until no host is behind
//! ```

use std::ops::Range;
use std::path::PathBuf;
use std::{fs, io};

use quorate_history::Data;
use quorate_host::recorder::note_repair;
use quorate_host::{durable, space};
use quorate_membership::backlog::first_needed;
use quorate_protocol::log::{Index, LogError, Row};

use super::payloads::Payloads;
use super::{Settings, TIMEOUT, archive_file};
use crate::copies::{seal, unseal};
use crate::etcd::keys::Marker;
use crate::etcd::reading::Extent;
use crate::etcd::service::{Ask, Holding, StoredRow};
use crate::etcd::{Etcd, archives};
use crate::payloads::Name;
use crate::rpc::Refusal;
use crate::rpc::serving::answer;

const BYTES_MAX: u64 = 2 << 30;
/// A file counts at least so much, which bounds their number.
const FILE_BYTES_MIN: u64 = 64 << 10;
const OVERRUN: &str = "overrun";

#[derive(Debug, Clone)]
pub(super) struct Backlog(PathBuf);

/// One file.
struct Segment {
    path: PathBuf,
    /// See [`Marker::log`].
    log: u64,
    entries: Range<u64>,
    bytes: u64,
}

impl Segment {
    fn at(path: PathBuf) -> Option<Segment> {
        let mut numbers = path.file_name()?.to_str()?.split('-');
        let mut next = || u64::from_str_radix(numbers.next()?, 16).ok();
        let (log, entries, bytes) = (next()?, next()?..next()?, next()?);
        Some(Segment {
            path,
            log,
            entries,
            bytes,
        })
    }
}

impl Backlog {
    pub(super) fn of(settings: &Settings) -> Backlog {
        Backlog(archive_file(&settings.state_dir, &settings.machine).with_file_name("backlog"))
    }

    pub(super) fn delete(self) {
        let _ = fs::remove_dir_all(self.0); // usually there is none
    }

    /// In no order.
    fn segments(&self) -> impl Iterator<Item = Segment> + use<> {
        fs::read_dir(&self.0)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|file| Segment::at(file.path()))
    }

    /// Its newest entries that have no gap.
    pub(super) fn span(&self, marker: Marker) -> Range<u64> {
        let mut all = Vec::from_iter(self.segments().filter(|it| it.log == marker.log).map(|it| it.entries));
        all.sort_unstable_by_key(|entries| entries.start);
        let join = |span: Range<u64>, next: Range<u64>| match next.start <= span.end {
            true => span.start..span.end.max(next.end),
            false => next,
        };
        all.into_iter().reduce(join).unwrap_or_default()
    }

    /// Its sound rows from an entry on, of whichever log, ascending.
    pub(super) fn rows_from(&self, from: Index) -> impl Iterator<Item = Row> + use<> {
        let mut all = Vec::from_iter(self.segments().filter(|segment| segment.entries.end > from.0));
        all.sort_unstable_by_key(|segment| segment.entries.start);
        let rows = |segment: Segment| unseal::<Vec<StoredRow>>(&fs::read(segment.path).ok()?);
        let all = all.into_iter().filter_map(rows).flatten().map(Row::from);
        all.filter(move |row| row.index >= from)
    }

    pub(super) fn fault(&self) -> Option<String> {
        let why = "it has no room for the log that a node's host has missed, so that host cannot take over until it has caught up";
        self.0.join(OVERRUN).exists().then(|| why.to_owned())
    }

    fn failed(&self, error: &io::Error) -> LogError {
        LogError::Unavailable(format!("{}: {error}", self.0.display()))
    }

    fn remove(&self, is_needless: impl FnMut(&Segment) -> bool) -> Result<(), LogError> {
        let removed = self
            .segments()
            .filter(is_needless)
            .try_for_each(|it| fs::remove_file(it.path));
        removed.map_err(|error| self.failed(&error))
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), LogError> {
        let write = || {
            if !self.0.exists() {
                fs::create_dir(&self.0)?;
                fs::File::open(self.0.with_file_name("."))?.sync_all()?;
            }
            durable::replace(&self.0.join(name), bytes, |_| Ok(()))
        };
        write().map_err(|error| self.failed(&error))
    }

    /// Returns when etcd may give up the rows before `end`. This member is at position `me`.
    pub(super) async fn keep(
        &self,
        (store, me): (&Etcd, usize),
        payloads: &std::sync::Arc<Payloads>,
        (marker, end): (Marker, Index),
    ) -> Result<(), Refusal> {
        let mut next = store.extent().await?.floor.0.max(self.span(marker).end);
        let mut held: u64 = self.segments().map(|it| it.bytes).sum();
        while next < end.0 && self.fault().is_none() {
            if held > BYTES_MAX || space::is_short(&self.0.with_file_name("."), 0) {
                self.write(OVERRUN, &[])?;
                return Ok(self.remove(|_| true)?);
            }
            let (extent, mut rows) = store.page(Index(next), end.0 - next, Some(me)).await?;
            let last = rows
                .last()
                .filter(|_| extent.marker == marker)
                .ok_or(Refusal::Lacks)?
                .index;
            let mut bytes = 0;
            for row in &mut rows {
                payloads.keep(store, marker, row).await?;
                bytes += Name::in_stub(&row.entry).map_or(0, |name| name.bytes);
            }
            let sealed = seal(&Vec::from_iter(rows.into_iter().map(StoredRow::from)));
            let bytes = FILE_BYTES_MIN.max((bytes + sealed.len()) as u64);
            self.write(
                &format!("{:x}-{next:x}-{:x}-{bytes:x}", marker.log, last.next().0),
                &sealed,
            )?;
            (next, held) = (last.next().0, held + bytes);
        }
        Ok(())
    }

    /// Removes what no host needs any more.
    pub(super) async fn release(&self, store: &Etcd) -> Result<(), LogError> {
        if self.segments().next().is_none() && self.fault().is_none() {
            return Ok(());
        }
        let Extent { marker, floor, .. } = store.extent().await?;
        let holdings = store.holdings(&archives(store.client(), TIMEOUT).await?, marker).await;
        let needed = first_needed(&Holding::archived(&holdings));
        self.remove(|it| it.log != marker.log || it.entries.end <= needed)?;
        if needed >= floor.0 && self.fault().is_some() {
            fs::remove_file(self.0.join(OVERRUN)).map_err(|error| self.failed(&error))?;
        }
        Ok(())
    }

    /// Answers like an archive that has nothing but these rows.
    pub(super) fn answer(&self, marker: Marker, ask: &Ask) -> Result<Vec<u8>, Refusal> {
        match *ask {
            Ask::Backlog => Ok(answer(self.span(marker))),
            Ask::Rows { from, limit } => {
                let segment = self
                    .segments()
                    .find(|it| it.log == marker.log && it.entries.contains(&from.0));
                let path = segment.ok_or(Refusal::Lacks)?.path;
                let Some(mut rows) = unseal::<Vec<StoredRow>>(&fs::read(&path).map_err(|error| self.failed(&error))?)
                else {
                    note_repair(Data::Archive);
                    tracing::warn!(file = %path.display(), "a part of the backlog is damaged; check this host's disk");
                    self.remove(|it| it.path == path)?;
                    return Err(Refusal::Lacks);
                };
                rows.retain(|row| (from.0..from.0.saturating_add(limit.into())).contains(&row.0.0));
                Ok(answer(rows))
            }
            _ => Err(Refusal::Lacks),
        }
    }
}
