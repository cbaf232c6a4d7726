//! Saves the entries that follow a node's journal, before a recovery replaces the store that has them.

use std::fs::File;
use std::io::{self, BufWriter, Write};

use quorate_protocol::log::signing::PublicKeys;
use quorate_protocol::log::{Entry, Log};
use quorate_store::AnyLog;
use quorate_store::etcd::remains::Disks;

use super::restore::{Plan, RestoreError};
use super::{PAGE, following};
use crate::copy::{Directory, journal};

/// Adds to the copy in `directory` what `log` has beyond it, up to the first entry that a node would not execute. [`Plan`] then has that,
/// also after an interruption.
///
/// # Errors
/// The copy cannot be written.
pub async fn salvage(log: &AnyLog, directory: &Directory, (genesis, keys): (&Entry, &PublicKeys)) -> io::Result<()> {
    let plan = Plan::best(directory, genesis, None);
    let after = async |last: &Entry| {
        let rows = log.tail(last.index.next(), PAGE).await.unwrap_or_default();
        let entries = following(last, rows.iter().map_while(|row| Entry::decode(row).ok()));
        io::Result::Ok(Vec::from_iter(
            entries.take_while(|entry| keys.check_entry(&genesis.chain.0, entry).is_ok()),
        ))
    };
    save(directory, &plan, plan.last.clone(), after).await
}

/// The same with what the `disks` of the built-in store's members have. `end`: see [`Plan::best`].
///
/// # Errors
/// The copy cannot be written, or a member does not send its entries.
pub async fn salvage_disks(
    disks: &Disks,
    directory: &Directory,
    (genesis, keys): (&Entry, &PublicKeys),
    end: Option<&Entry>,
) -> Result<(), RestoreError> {
    let is_signed = |entry: &Entry| keys.check_entry(&genesis.chain.0, entry).is_ok();
    let after = async |last: &Entry| Ok::<_, RestoreError>(disks.after(last, is_signed).await?);
    // An earlier attempt, which reached fewer hosts, may have saved appends that have failed.
    let plan = Plan::best(directory, genesis, end);
    let executed = following(&plan.first, journal::entries(directory)).last();
    let executed = executed.unwrap_or_else(|| plan.first.clone());
    if executed.index < plan.last.index {
        save(directory, &plan, executed, after).await?;
    }
    let plan = Plan::best(directory, genesis, end);
    save(directory, &plan, plan.last.clone(), after).await
}

/// Saves the entries of `plan` up to `last`, and those that come `after` it, if they end in a later term or further on than the plan.
async fn save<E: From<io::Error>>(
    directory: &Directory,
    plan: &Plan,
    mut last: Entry,
    after: impl AsyncFn(&Entry) -> Result<Vec<Entry>, E>,
) -> Result<(), E> {
    let mut page = after(&last).await?;
    if page.is_empty() {
        return Ok(());
    }
    let mut to = BufWriter::new(tempfile::NamedTempFile::new_in(directory.path())?);
    to.write_all(journal::MAGIC)?;
    following(&plan.first, journal::with_salvaged(directory))
        .take_while(|entry| entry.index <= last.index)
        .try_for_each(|entry| journal::write(&mut to, &entry.to_row_again()))?;
    while !page.is_empty() {
        for entry in page {
            journal::write(&mut to, &entry.to_row_again())?;
            last = entry;
        }
        page = after(&last).await?;
    }
    if (last.term, last.index) > (plan.last.term, plan.last.index) {
        replace(directory, to)?;
    }
    Ok(())
}

fn replace(directory: &Directory, written: BufWriter<tempfile::NamedTempFile>) -> io::Result<()> {
    let file = written.into_inner()?;
    file.as_file().sync_all()?;
    file.persist(directory.path().join(journal::SALVAGED))?;
    File::open(directory.path())?.sync_all()
}
