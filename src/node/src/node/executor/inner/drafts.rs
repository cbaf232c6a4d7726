//! Sends the guest's state to the node: as a whole while the guest stands still, or from copy-on-write views while it runs on.

use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use machine::disk::{Contents, Slots};
use machine::state::parts::{self, FrozenDisks, FrozenMemory, Mark, Space};
use quorate_guest::checkpoint::{Draft, Record, place};
use quorate_guest::state::{Guest, LateDigest};
use quorate_protocol::log::Index;

use super::PANIC_EXIT;
use super::line::Line;
use crate::node::executor::blocks::Batch;
use crate::node::executor::frames::frame;
use crate::node::executor::messages::{DraftPart, News, Outline};

const LOOK_EVERY: Duration = Duration::from_millis(1);
/// The node hears of a late digest after so many looks, so that it can give up.
const LOOKS_AT_ONCE: usize = 50;

type Job = (FrozenDisks, FrozenMemory, LateDigest);

/// A checkpoint, and the mark that was taken there.
pub(super) type Base<'a> = Option<(Index, &'a Mark)>;

/// The way into the node's copy.
pub(super) struct Drafts {
    pub line: Arc<Line>,
    /// Those of the copy.
    pub slots: Arc<Slots>,
    /// One at most. The thread ends with this.
    jobs: Sender<Job>,
}

impl Drafts {
    pub(super) fn start(line: Arc<Line>, slots: Arc<Slots>, socket: Arc<UnixStream>) -> io::Result<Drafts> {
        let ((jobs, queue), in_copy) = (channel::<Job>(), Arc::clone(&slots));
        let work = move || queue.into_iter().try_for_each(|job| send_parts(&socket, &in_copy, job));
        std::thread::Builder::new().name("draft".into()).spawn(|| {
            // The node would wait for the draft for ever.
            if catch_unwind(AssertUnwindSafe(work)).is_err() {
                std::process::exit(PANIC_EXIT);
            }
        })?;
        Ok(Drafts { line, slots, jobs })
    }

    /// Only this part of a draft stops the guest. The node must have finished the one before.
    pub(super) fn begin(
        &self,
        guest: &mut Guest,
        base: Base<'_>,
        (digest, uploads): (LateDigest, bool),
        record: &mut Record,
    ) {
        let (base, mark) = base.unzip();
        guest.machine_mut().spill_to(&self.slots);
        let (outline, description) = outline(guest, base, record);
        let (disks, memory) = (
            guest.machine_mut().freeze_disks(mark),
            guest.machine_mut().freeze_memory(mark),
        );
        self.line.tell_given_back();
        self.line.tell(&News::Frozen { outline, uploads }, &description);
        self.line.flush(); // the guest may soon wait until its pages are read
        let _ = self.jobs.send((disks, memory, digest)); // the node is gone
    }
}

/// Sends all of the state of `guest`. The node has the blocks that are in `slots`.
pub(super) fn send_whole(line: &Line, guest: &mut Guest, slots: &Arc<Slots>, record: &mut Record) {
    let digest = guest.current_digest().digest;
    let (outline, description) = outline(guest, None, record);
    line.tell(&News::Whole(outline, digest), &description);
    for Batch { blocks, tail } in batches(guest.changed_since(None), slots) {
        line.tell(&News::Blocks(blocks), &tail);
    }
    line.flush();
}

fn outline(guest: &Guest, base: Option<Index>, record: &mut Record) -> (Box<Outline>, Vec<u8>) {
    let Draft {
        description, readable, ..
    } = Draft::outline(guest, base, record);
    let outline = Outline {
        base,
        registers: readable.registers,
        devices: serde_json::to_string(&readable.devices).expect("they are JSON already"),
        serial: readable.serial,
        frames: readable.frames,
    };
    (Box::new(outline), description)
}

/// The last one is empty.
fn batches<'a>(mut blocks: impl Iterator<Item = parts::Block<'a>>, slots: &Arc<Slots>) -> impl Iterator<Item = Batch> {
    let mut has_ended = false;
    let next = move || {
        let mut batch = Batch::default();
        while !batch.is_full()
            && let Some(block) = blocks.next()
        {
            let place = place(block.space, block.number, block.hash);
            match block.contents {
                Some(Contents::Scratch(slot)) if let Some(number) = slot.lend().number_in(slots) => {
                    batch.add_slot(place, (number, 0));
                }
                contents => batch.add(place, contents.map(Contents::bytes).as_deref().map(|it| &it[..])),
            }
        }
        (!std::mem::replace(&mut has_ended, batch.blocks.is_empty())).then_some(batch)
    };
    std::iter::from_fn(next)
}

fn send_parts(mut socket: &UnixStream, slots: &Arc<Slots>, (disks, memory, digest): Job) -> io::Result<()> {
    let mut send = |part: DraftPart, tail: &[u8]| socket.write_all(&frame(&part, tail));
    for Batch { blocks, tail } in batches(disks.blocks().fuse(), slots) {
        send(DraftPart::Disks(blocks), &tail)?;
    }
    drop(disks);
    let mut pages = memory.flatten().fuse();
    loop {
        let (mut batch, mut damaged) = (Batch::default(), Vec::new());
        while !batch.is_full()
            && let Some(page) = pages.next()
        {
            batch.add(place(Space::Memory, page.number, page.hash), page.contents.as_deref());
            damaged.push(page.is_damaged);
        }
        let is_last = damaged.is_empty();
        send(
            DraftPart::Pages(batch.blocks.into_iter().zip(damaged).collect()),
            &batch.tail,
        )?;
        if is_last {
            break;
        }
    }
    drop(pages); // the next draft may begin as soon as the node has the digest
    for look in 0.. {
        match digest.get() {
            Some(digest) => return send(DraftPart::Digest(Some(digest.digest)), &[]),
            None if look % LOOKS_AT_ONCE == 0 => send(DraftPart::Digest(None), &[])?,
            None => {}
        }
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(())
}
