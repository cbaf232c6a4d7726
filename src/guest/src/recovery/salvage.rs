//! Saves the entries that follow a node's journal, before a recovery replaces the store that has them.

use std::fs::File;
use std::io::{self, BufWriter, Write};

use quorate_protocol::log::signing::PublicKeys;
use quorate_protocol::log::{Entry, Log};
use quorate_store::AnyLog;

use super::restore::Plan;
use super::{PAGE, following};
use crate::copy::{Directory, journal};

/// Adds to the copy in `directory` what `log` has beyond it, up to the first entry that a node would not execute. [`Plan`] then has that,
/// also after an interruption.
///
/// # Errors
/// The copy cannot be written.
pub async fn salvage(log: &AnyLog, directory: &Directory, (genesis, keys): (&Entry, &PublicKeys)) -> io::Result<()> {
    let Plan { first, mut last, .. } = Plan::best(directory, genesis, None);
    let after = async |last: &Entry| {
        let rows = log.tail(last.index.next(), PAGE).await.unwrap_or_default();
        let entries = following(last, rows.iter().map_while(|row| Entry::decode(row).ok()));
        Vec::from_iter(entries.take_while(|entry| keys.check_entry(&genesis.chain.0, entry).is_ok()))
    };
    let mut page = after(&last).await;
    if page.is_empty() {
        return Ok(());
    }
    let mut to = BufWriter::new(tempfile::NamedTempFile::new_in(directory.path())?);
    to.write_all(journal::MAGIC)?;
    following(&first, journal::with_salvaged(directory))
        .try_for_each(|entry| journal::write(&mut to, &entry.to_row_again()))?;
    while !page.is_empty() {
        for entry in page {
            journal::write(&mut to, &entry.to_row_again())?;
            last = entry;
        }
        page = after(&last).await;
    }
    let file = to.into_inner()?;
    file.as_file().sync_all()?;
    file.persist(directory.path().join(journal::SALVAGED))?;
    File::open(directory.path())?.sync_all()
}
