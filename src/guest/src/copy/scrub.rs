//! The thread that finds damage in the node's copy, and mends it. It may wait long for other hosts, so it is not the one that keeps
//! checkpoints. What it cannot mend has a [note](quorate_store::notes), and is tried again.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use machine::disk::BLOCK_BYTES;
use quorate_history::Data;
use quorate_host::recorder::note_repair;
use quorate_protocol::log::Entry;
use quorate_store::copies::Holders;
use quorate_store::notes::{Notes, SCRUBBED_BYTES_PER_S, SPOT_BLOCKS, Spot};
use quorate_store::transfer::{Block, available};
use quorate_store::{self as store, Missing};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tracing::{error, warn};

use super::index::{Record, Runs};
use super::{LocalCopy, Source};
use crate::files::rounds::{Rounds, TICK};

/// How long one host is tried for damaged blocks, and how long their reader waits.
const TIMEOUT: Duration = Duration::from_secs(5);
const MEND_WITHIN: Duration = Duration::from_secs(60);

/// A slot that somebody cannot read, and who is told when it is worth another try.
type Job = (u32, SyncSender<()>);

/// The thread's handle. Dropping it ends the thread.
pub(super) struct Scrubber(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Scrubber {
    /// `begin` runs on the thread first.
    pub(super) fn start(
        copy: Arc<LocalCopy>,
        source: Source,
        holders: Option<Holders>,
        begin: fn(),
    ) -> io::Result<Scrubber> {
        let ((jobs, queue), (stop, stopped)) = (mpsc::unbounded_channel(), oneshot::channel()); // each reader waits for its job
        copy.file.mend_by(Arc::new(move |slot| {
            let (reply, answer) = sync_channel(1);
            jobs.send((slot, reply)).is_ok() && answer.recv_timeout(MEND_WITHIN).is_ok()
        }));
        let (notes, genesis) = (copy.directory.notes(), copy.directory.genesis());
        notes.begin();
        let work = Work {
            copy,
            source,
            holders,
            notes,
            genesis,
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name("scrub".into()).spawn(move || {
            begin();
            runtime.block_on(async {
                tokio::select! {
                    () = work.run(queue) => {}
                    _ = stopped => {}
                }
            });
        })?;
        Ok(Scrubber(Some((stop, thread))))
    }
}

impl Drop for Scrubber {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let _ = thread.join(); // a panic was reported by the panic hook already
        }
    }
}

struct Work {
    copy: Arc<LocalCopy>,
    source: Source,
    holders: Option<Holders>,
    notes: Notes,
    genesis: Option<Entry>,
}

impl Work {
    async fn run(&self, mut queue: mpsc::UnboundedReceiver<Job>) {
        let (mut due, mut rounds) = (Instant::now() + TICK, Rounds::begin());
        loop {
            while let Ok(job) = timeout_at(due, queue.recv()).await {
                let Some((slot, reply)) = job else { return };
                self.mend_slot(slot).await;
                let _ = reply.send(()); // it has given up
            }
            self.check_files();
            rounds.scrub(|key| self.scrub(key));
            if !self.mend_noted(rounds.to_mend(self.notes.all())).await {
                rounds.retry_later();
            }
            due = Instant::now() + TICK;
        }
    }

    fn runs(&self) -> Runs {
        self.copy.state().runs.clone()
    }

    /// The index as other processes find it.
    fn stored_runs(&self) -> io::Result<Runs> {
        let state = self.copy.state();
        let runs = self.copy.directory.checkpoints().runs(&state.runs.names())?;
        runs.has_sums()
            .then_some(runs)
            .ok_or_else(|| io::Error::other("the checksums of its index are missing"))
    }

    /// Looks after the small files that no checkpoint writes again.
    fn check_files(&self) {
        let directory = &self.copy.directory;
        if directory.lacks_files(&self.copy.id) {
            return; // the node loads the machine again
        }
        if let Err(error) = self.stored_runs() {
            self.copy.give_up_index(&error);
        }
        if let Some(genesis) = self.genesis.as_ref().filter(|_| directory.genesis().is_none())
            && directory.begin(genesis).is_ok()
        {
            note_repair(Data::Copy);
            warn!("the first entry in the node's copy was damaged; check this host's disk");
        }
    }

    /// So many records from this `key` on. `None`: the index is damaged.
    fn records(&self, key: u64, count: u64) -> Option<Vec<Record>> {
        let records = self.runs().from(key).and_then(|all| all.take(count as usize).collect());
        records.inspect_err(|error| self.copy.give_up_index(error)).ok()
    }

    /// Those of `records` that are damaged, and that no checkpoint has replaced meanwhile.
    fn damaged(&self, mut records: Vec<Record>) -> Vec<Record> {
        records.retain(|record| record.is_filled() && super::read(&self.copy.file, record).is_none());
        let runs = self.runs();
        records.retain(|record| has(&runs, record));
        records
    }

    /// Notes the damage among some blocks from this `key` on, and returns the next key.
    fn scrub(&self, key: u64) -> Option<u64> {
        let Some(records) = self.records(key, SCRUBBED_BYTES_PER_S / BLOCK_BYTES as u64) else {
            return Some(key);
        };
        let next = records.last()?.key() + 1;
        for record in self.damaged(records) {
            self.notes.add(Spot::of_block(record.key()));
        }
        Some(next)
    }

    /// False: some blocks are not to be had.
    async fn mend_noted(&self, noted: impl Iterator<Item = Spot>) -> bool {
        for spot in noted {
            match spot {
                Spot::Blocks(key) if !self.mend(key).await => return false,
                Spot::Index if !self.copy.needs_all.load(Ordering::Relaxed) => {
                    match self
                        .stored_runs()
                        .and_then(|runs| runs.from(0)?.try_for_each(|record| record.map(drop)))
                    {
                        Ok(()) => self.notes.remove(spot),
                        Err(error) => self.copy.give_up_index(&error),
                    }
                }
                _ => {}
            }
        }
        true
    }

    async fn mend_slot(&self, slot: u32) {
        let records = self.runs().from(0).into_iter().flatten().map_while(Result::ok);
        if let Some(record) = records.filter(Record::is_filled).find(|record| record.slot == slot) {
            self.notes.add(Spot::of_block(record.key()));
            self.mend(record.key()).await;
        }
    }

    /// Mends all blocks that share a note with the one of this `key`, and returns whether they are sound.
    async fn mend(&self, key: u64) -> bool {
        let spot = Spot::of_block(key);
        let Some(mut records) = self.records(key - key % SPOT_BLOCKS, SPOT_BLOCKS) else {
            return false;
        };
        records.retain(|record| Spot::of_block(record.key()) == spot);
        let damaged = self.damaged(records);
        let fetched = if damaged.is_empty() {
            Ok(())
        } else {
            self.fetch(&damaged).await
        };
        let (blocks, left) = (damaged.len(), self.damaged(damaged));
        if let Some(Record { place, .. }) = left.first() {
            let why = fetched
                .err()
                .map_or("no host that answers has it".to_owned(), |error| error.to_string());
            error!(
                space = place.space,
                block = place.number,
                "a damaged block cannot be fetched again: {why}"
            );
            if place.space < 0 {
                self.copy
                    .give_up_index(&io::Error::other("only the running guest has a page of its memory"));
            }
            return false;
        }
        if blocks > 0 {
            note_repair(Data::Copy);
            warn!(
                blocks,
                "damaged blocks of the node's copy were fetched again; check this host's disk"
            );
        }
        self.notes.remove(spot);
        true
    }

    /// Writes those of the `damaged` blocks again that another host or the database has.
    async fn fetch(&self, damaged: &[Record]) -> io::Result<()> {
        let store = store::open(&self.source.url, &self.source.machine, TIMEOUT, Missing::Refuse).await;
        let store = store.map_err(io::Error::other)?.with_holders(self.holders.clone());
        let places = damaged.iter().map(|it| it.place).collect();
        let blocks = available(&store, self.copy.checkpoint().unwrap_or_default(), places)
            .await
            .map_err(io::Error::other)?;
        let state = self.copy.state(); // no slot of its checkpoint is reused meanwhile
        for (record, block) in damaged.iter().zip(blocks) {
            if let Ok(Block { bytes, .. }) = block
                && has(&state.runs, record)
            {
                self.copy.file.store(record.slot, &bytes)?;
            }
        }
        drop(state);
        self.copy.file.sync()
    }
}

fn has(runs: &Runs, record: &Record) -> bool {
    runs.find(&[record.key()]).is_ok_and(|found| found == [Some(*record)])
}
