//! Reads the archive for damage: soon after the start, once a day, and while it fails.
//!
//! Damaged entries come from the other hosts. A file that SQLite finds damaged is given up, if another archive can take its place.

use std::sync::Arc;
use std::time::Duration;

use quorate_history::Data;
use quorate_host::recorder::note_repair;
use quorate_protocol::log::{Entry, Index, Log, LogError};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::TIMEOUT;
use super::archive::Archive;
use super::archived::ArchivedMachine;
use crate::etcd::service::Holding;
use crate::etcd::{Etcd, archives};
use crate::notes::{RETRY_EVERY, SCRUB_EVERY};
use crate::{Sqlite, Store};

const ROWS_AT_ONCE: u32 = 256;
/// The scrub rests so many times as long as it has read.
const REST: u32 = 20;
/// It may have to give up one checkpoint after the other.
const RETRIES_FOR: Duration = Duration::from_millis(200);

struct Unreadable;

pub(super) async fn run(archive: Arc<Archive>, machine: String) {
    let (mut due, mut rest) = (Instant::now(), Duration::ZERO);
    loop {
        sleep(RETRY_EVERY.max(std::mem::take(&mut rest))).await;
        let (begun, path) = (Instant::now(), archive.path.clone());
        let archived = archive.current(&machine);
        let is_replaced = archived.as_ref().is_some_and(|it| it.file.check_file().is_err());
        if begun < due && !is_replaced && archive.is_well(&machine) {
            continue;
        }
        let is_corrupt = tokio::task::spawn_blocking(move || Sqlite::is_corrupt(&path))
            .await
            .unwrap_or_default();
        rest = REST * begun.elapsed();
        let lost = match archived {
            _ if is_replaced || is_corrupt => Err(Unreadable),
            Some(archived) => mend_log(&archive, &archived).await,
            None => continue,
        };
        let damage = match lost {
            Ok(lost) => lost.map(|index| format!("no host sends its entry {} again", index.0)),
            Err(Unreadable) => {
                archive.board.get().drops_archive = has_substitute(&archive, &machine).await == Ok(true);
                Some("its file cannot be read".to_owned())
            }
        };
        due = begun + SCRUB_EVERY;
        archive.note_damage(damage);
    }
}

/// Whether another archive works, and has the newest checkpoint and the log since then.
async fn has_substitute(archive: &Archive, machine: &str) -> Result<bool, LogError> {
    let store = Etcd::new(archive.client.clone(), machine, TIMEOUT);
    let (extent, newest) = (store.extent().await?, store.state().await?.newest);
    let mut others = archives(&archive.client, TIMEOUT).await?;
    others.retain(|member| *member != archive.me);
    let is_whole = |it: &Holding| {
        let has_log = it.first <= newest.unwrap_or(Index(1)) && it.last.next() >= extent.floor;
        has_log && it.checkpoint.map(|(index, _)| index) >= newest && it.faults.iter().all(Option::is_none)
    };
    Ok(store
        .holdings(&others, extent.marker)
        .await
        .iter()
        .flatten()
        .any(is_whole))
}

/// Returns the first entry that stays damaged.
async fn mend_log(archive: &Archive, archived: &ArchivedMachine) -> Result<Option<Index>, Unreadable> {
    let (mut next, last) = (Index(1), archived.holding.borrow().last);
    let first = || archived.holding.borrow().first;
    while next.max(first()) <= last {
        next = next.max(first());
        let begun = Instant::now();
        let rows = match archived.file.tail(next, ROWS_AT_ONCE).await {
            Err(LogError::Refused(_)) => return Err(Unreadable),
            rows => rows.unwrap_or_default(),
        };
        let sound = rows.iter().take_while(|row| Entry::decode(row).is_ok()).count();
        if sound < rows.len() && !archive.is_damaged() {
            archive.note_damage(Some("its entries are being mended".to_owned()));
        }
        // Until it is done, one more damaged disk can lose entries.
        sleep(if archive.is_damaged() { 1 } else { REST } * begun.elapsed()).await;
        if sound == 0 {
            // This asks the own archive first, and gives it what another one sends.
            let _ = archived
                .store
                .archived_rows(archived.marker, (next, ROWS_AT_ONCE), RETRIES_FOR)
                .await; // the next line has the result
            if !archived.has_sound(next).await && next >= first() && give_up_until(archived, next).await != Ok(true) {
                return Ok(Some(next));
            }
        }
        next.0 += sound.max(1) as u64;
    }
    Ok(None)
}

/// Lets the archive begin at the checkpoint after a `lost` entry, if all archives answer and have got that far. Only time travel needs it.
async fn give_up_until(archived: &ArchivedMachine, lost: Index) -> Result<bool, LogError> {
    let (store, own) = (&archived.store, archived.file.agreed().await?);
    let Some(first) = own.iter().map(|it| it.index).find(|index| *index > lost) else {
        return Ok(false);
    };
    let holdings = store
        .holdings(&archives(store.client(), TIMEOUT).await?, archived.marker)
        .await;
    let is_past = |it: &Holding| it.last >= first && it.checkpoint.is_some_and(|(index, _)| index > first);
    if !holdings.iter().all(|it| it.as_ref().is_some_and(is_past)) {
        return Ok(false);
    }
    note_repair(Data::Archive);
    warn!(
        entry = lost.0,
        "no host has a damaged entry, so time travel begins after it; check this host's disk"
    );
    archived.holding.send_modify(|it| it.first = it.first.max(first));
    archived.file.set_origin(archived.marker, first).await.map(|()| true)
}
