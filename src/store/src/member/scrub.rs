//! Reads the archive for damage: soon after the start, once a day, and while it fails.
//!
//! Damaged entries come from the other hosts. A file that SQLite finds damaged is given up, if another archive can take its place.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::log::{Entry, Index, Log, LogError};
use tokio::time::{Instant, sleep};

use super::TIMEOUT;
use super::archive::Archive;
use super::archived::ArchivedMachine;
use crate::Sqlite;
use crate::etcd::service::Holding;
use crate::etcd::{Etcd, archives};
use crate::notes::{RETRY_EVERY, SCRUB_EVERY};

const ROWS_AT_ONCE: u32 = 256;
/// The scrub rests so many times as long as it has read.
const REST: u32 = 20;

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
        let damage = if is_replaced || is_corrupt {
            archive.board.get().drops_archive = has_substitute(&archive, &machine).await == Ok(true);
            Some("its file cannot be read".to_owned())
        } else if let Some(archived) = archived {
            mend_log(&archived)
                .await
                .map(|index| format!("no host sends its entry {} again", index.0))
        } else {
            continue;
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
async fn mend_log(archived: &ArchivedMachine) -> Option<Index> {
    let (mut next, last) = (Index(1), archived.holding.borrow().last);
    let first = || archived.holding.borrow().first;
    loop {
        next = Some(next.max(first())).filter(|next| *next <= last)?;
        let (begun, rows) = (
            Instant::now(),
            archived.file.tail(next, ROWS_AT_ONCE).await.unwrap_or_default(),
        );
        let sound = rows.iter().take_while(|row| Entry::decode(row).is_ok()).count();
        sleep(REST * begun.elapsed()).await;
        next.0 += sound as u64;
        if sound == 0 {
            // This asks the own archive first, and gives it what another one sends.
            let _ = archived
                .store
                .archived_rows(archived.marker, (next, ROWS_AT_ONCE))
                .await; // the next line has the result
            if !archived.has_sound(next).await && next >= first() {
                return Some(next);
            }
        }
    }
}
