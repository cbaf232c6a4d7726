//! Collects the entries that the members' disks have, for a store without a quorum. `member::remains` finds them.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_membership::remains::continuation;
use quorate_protocol::log::{Entry, Index, LogError, Row};
use serde::{Deserialize, Serialize};

use super::Etcd;
use super::client::Client;
use super::service::{Request, StoredRow, request};
use crate::payloads::Name;

/// Of one source on one member, with the payloads that its rows name.
const PAGE_BYTES: usize = 16 << 20;
/// A member reads some hundred megabytes, perhaps from an SD card.
const ANSWER_WITHIN: Duration = Duration::from_secs(120);
/// For a payload, which only a lost host may have.
const FETCHED_WITHIN: Duration = Duration::from_secs(10);

/// The rows of a member from some entry on. Several may have one index.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Page {
    pub rows: Vec<StoredRow>,
    /// The rows from this index on are left for the next page.
    pub end: Option<Index>,
    /// The member has etcd's write-ahead log.
    pub has_etcd: bool,
    #[serde(skip)]
    pub bytes: usize,
}

impl Page {
    /// The first of these ascending `rows`.
    pub(crate) fn of(mut rows: impl Iterator<Item = Row>) -> Page {
        let mut page = Page::default();
        rows.all(|row| page.add(row));
        page
    }

    /// Returns false if it is full. It has at least two indexes then, because a choice needs the next one.
    pub(crate) fn add(&mut self, row: Row) -> bool {
        if self.bytes > PAGE_BYTES && self.rows.first().is_some_and(|first| row.index > first.0.next()) {
            self.end = Some(row.index);
            return false;
        }
        self.bytes += Name::in_stub(&row.entry).map_or(row.entry.len(), |name| name.bytes);
        self.rows.push(row.into());
        true
    }

    /// Both together, as far as both reach.
    pub(crate) fn and(mut self, other: Page) -> Page {
        self.end = self.end.into_iter().chain(other.end).min();
        self.rows.extend(other.rows);
        self.rows.retain(|row| self.end.is_none_or(|end| row.0 < end));
        // A row with its entry comes before one with a stub.
        self.rows
            .sort_by_key(|row| (row.0, row.2, Name::in_stub(&row.3).is_some()));
        self.rows
            .dedup_by(|one, other| (one.0, one.2, &one.3) == (other.0, other.2, &other.3));
        self
    }
}

/// The disks of the members that answer.
pub struct Disks {
    store: Etcd,
    members: Vec<usize>,
}

impl Disks {
    /// Those of the members at `url` with these `names`.
    ///
    /// # Errors
    /// The URL or the key is of no use.
    pub fn of(url: &str, machine: &str, names: &[&str]) -> Result<Disks, LogError> {
        let client = Client::of(url)?;
        Ok(Disks {
            members: names.iter().filter_map(|name| client.url().position(name)).collect(),
            store: Etcd::new(client, machine, FETCHED_WITHIN),
        })
    }

    async fn pages(&self, from: Index) -> Result<Vec<(&str, Page)>, LogError> {
        let (client, machine) = (&self.store.client, self.store.machine.clone());
        let asked = Request::Remains { machine, from };
        let page = async |member: &usize| {
            let name = client.name(*member);
            let page = request(client, *member, &asked, ANSWER_WITHIN).await;
            let failed = |refusal| LogError::Unavailable(format!("the member on {name} sends no entries: {refusal}"));
            page.map(|page| (name, page)).map_err(failed)
        };
        join_all(self.members.iter().map(page)).await.into_iter().collect()
    }

    /// The names of the members whose disks have etcd's log.
    ///
    /// # Errors
    /// A member does not say.
    pub async fn with_etcd(&self) -> Result<Vec<&str>, LogError> {
        let pages = self.pages(Index(i64::MAX.cast_unsigned())).await?.into_iter();
        Ok(pages.filter(|(_, page)| page.has_etcd).map(|(name, _)| name).collect())
    }

    /// The next entries after `last`, of those that `are_valid`. There are none only if no disk has any.
    ///
    /// # Errors
    /// A member does not send its entries.
    pub async fn after(&self, last: &Entry, are_valid: impl Fn(&Entry) -> bool) -> Result<Vec<Entry>, LogError> {
        let pages = self.pages(last.index.next()).await?.into_iter();
        let page = pages.fold(Page::default(), |all, (_, page)| all.and(page));
        let mut found = Vec::<Entry>::new();
        for mut row in page.rows.into_iter().map(Row::from) {
            // Nothing can follow a gap, and a missing payload takes long.
            if row.index > found.last().unwrap_or(last).index.next() {
                break;
            }
            if found
                .last()
                .is_some_and(|entry| (entry.index, entry.id) == (row.index, row.id))
            {
                continue;
            }
            if let Some(name) = Name::in_stub(&row.entry) {
                row.entry = self.store.fetch(name).await.unwrap_or_default().into();
            }
            found.extend(Entry::decode(&row).ok().filter(&are_valid));
        }
        Ok(continuation(last, &found, page.end).into_iter().cloned().collect())
    }
}
