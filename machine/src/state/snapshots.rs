//! Snapshots: earlier states that the machine keeps under a name, and to which it can go back.
//!
//! They are part of its state, so every checkpoint, backup and replay has them. A snapshot has a description, a copy of the memory, and
//! what has since been overwritten on the disks (`disk::overlay::undo`). Memory is copied in steps while the guest runs: each pass copies
//! the pages that differ from the copy, and the snapshot is taken at the end of a pass that found few.
//!
//! The blocks of a snapshot lie on **shelves**, one for each block of memory and two for each disk. In a checkpoint, a snapshot is one
//! space, and the upper half of a block's number is its shelf.

use super::{StateError, read_description};
use crate::disk::Overlay;
use crate::ram::{PAGE_BYTES, Part};
use crate::snapshots::{Copying, DISK_LAYERS, LayerId, SNAPSHOTS_MAX, Snapshot, SnapshotInfo, Snapshots};
use crate::{Activity, AgreedTime, Digest, Machine, SnapshotAction};

/// A step copies so many pages, 8 MiB, and steps are so much agreed time apart.
const STEP_PAGES: u64 = 2048;
const STEP_EVERY_NS: u64 = 40_000_000;
/// The snapshot is taken after a pass that has copied no more pages than this, or after so many passes.
const LAST_PASS_PAGES: u64 = 4 * STEP_PAGES;
const PASSES_MAX: u8 = 4;

impl Machine {
    /// Its snapshots, the oldest first.
    pub fn snapshots(&self) -> Vec<SnapshotInfo> {
        let all = self.snapshots.listed.iter().flat_map(|listed| &listed.all);
        let info = |snapshot: &Snapshot| {
            let layers = self.layers().filter(|((id, _), _)| *id == snapshot.id);
            SnapshotInfo {
                name: snapshot.name.clone(),
                created_ns: snapshot.created_ns,
                bytes: layers.map(|(_, layer)| layer.written_bytes()).sum(),
                complete: !snapshot.description.is_empty(),
                boots: snapshot.hardware != self.defined.hardware,
                reverts: snapshot.reverts,
            }
        };
        all.map(info).collect()
    }

    /// The sum of [`SnapshotInfo::reverts`].
    #[must_use]
    pub fn reverts(&self) -> u64 {
        self.snapshots
            .listed
            .iter()
            .flat_map(|listed| &listed.all)
            .map(|it| it.reverts)
            .sum()
    }

    /// Frees the blocks of deleted snapshots at once, instead of a few in each entry. The guest cannot tell.
    pub fn free_deleted(&mut self) {
        self.layers_mut().for_each(|(_, layer)| layer.free_all());
    }

    /// Carries out an input. False: it is not possible.
    pub(crate) fn act_on_snapshot(&mut self, name: &str, action: SnapshotAction) -> bool {
        let mut listed = self.snapshots.listed.clone().unwrap_or_default();
        let found = listed.all.iter().position(|snapshot| snapshot.name == name);
        let is_free = |id: &u8| listed.all.iter().all(|snapshot| snapshot.id != *id);
        match (action, found, (0..SNAPSHOTS_MAX as u8).find(is_free)) {
            (SnapshotAction::Create { real_ns }, None, Some(id)) if listed.copying.is_none() => {
                (listed.copying, self.snapshots.knows_uncopied) = (Some(Copying::default()), false);
                listed.all.push(Snapshot {
                    name: name.to_owned(),
                    id,
                    created_ns: real_ns,
                    reverts: 0,
                    hardware: self.defined.hardware,
                    description: Vec::new(),
                });
            }
            (SnapshotAction::Revert, Some(at), _) if listed.copying.is_none() => {
                listed.all[at].reverts = listed.all[at].reverts.saturating_add(1);
                let present = self.generation();
                self.revert(&listed.all[at..]);
                self.renew_generation(present, &self.now.0.to_le_bytes());
            }
            (SnapshotAction::Delete, Some(at), _) => {
                let (id, older) = (listed.all.remove(at).id, at.checked_sub(1));
                listed.copying.take_if(|_| at == listed.all.len());
                self.snapshots.forget_memory(id);
                let older = older.map(|older| listed.all[older].id);
                self.system.bus.disks_mut().for_each(|(_, disk)| disk.forget(id, older));
            }
            _ => return false,
        }
        self.snapshots.listed = Some(listed);
        self.keep_for_snapshots();
        true
    }

    /// Tells the disks which snapshot is the newest.
    pub(crate) fn keep_for_snapshots(&mut self) {
        let Snapshots { listed, slots, .. } = &self.snapshots;
        let newest = listed.as_ref().and_then(|listed| Some(listed.complete().last()?.id));
        let disks = self.system.bus.disks_mut();
        disks.for_each(|(_, disk)| disk.keep_for(newest, slots));
    }

    /// Goes back to the first of `newer`, which ends with the newest snapshot. An entry has just begun.
    fn revert(&mut self, newer: &[Snapshot]) {
        let (snapshot, now, span, counters) = (&newer[0], self.now, self.system.span(), self.counters);
        let chain: Vec<u8> = newer.iter().rev().map(|snapshot| snapshot.id).collect();
        self.system.bus.disks_mut().for_each(|(_, disk)| disk.revert(&chain));
        self.start_anew();
        let description = read_description(&snapshot.description).ok();
        let description = description.filter(|_| snapshot.hardware == self.defined.hardware);
        let Some(description) = description.filter(|it| it.now <= now && self.check_description(it).is_ok()) else {
            return;
        };
        self.clear_memory();
        let (engine, id) = (self.cpu.engine_mut(), snapshot.id);
        for ((_, block), layer) in self.snapshots.memory.range((id, 0)..=(id, u16::MAX)) {
            let memory = engine.ram_mut(usize::from(*block));
            for (page, contents) in layer.blocks().filter_map(|(page, it)| Some((page as usize, it?))) {
                memory.write(page * PAGE_BYTES, &contents.bytes()[..]);
            }
        }
        self.cpu.flush(crate::cpu::Engine::flush_translations);
        let loaded = self.load_description(description);
        if loaded.is_ok() {
            self.catch_up(now);
        }
        (self.now, self.counters) = (now, counters);
        self.system.begin(span);
        loaded.expect("the machine has had this state");
    }

    /// Takes the next step of a snapshot that is being taken, if one is due. An entry has just ended.
    pub(crate) fn go_on_with_snapshot(&mut self) {
        self.layers_mut().for_each(|(_, layer)| layer.free_some());
        let listed = self.snapshots.listed.as_ref();
        let Some((mut copying, id)) = listed.and_then(|it| Some((it.copying?, it.all.last()?.id))) else {
            return;
        };
        if self.now < copying.due {
            return;
        }
        copying.due = AgreedTime(self.now.0.saturating_add(STEP_EVERY_NS));
        self.spill_snapshots(usize::MAX); // what a node has not spilled between the steps
        let is_off = self.activity() == Activity::Stopped;
        let mut is_complete = is_off;
        if is_off {
            self.snapshots.forget_memory(id);
        } else if self.copy_memory(id, &mut copying, STEP_PAGES) {
            let pages = std::mem::take(&mut copying.pages);
            copying.passes = copying.passes.saturating_add(1);
            is_complete = pages <= LAST_PASS_PAGES || copying.passes >= PASSES_MAX;
            if is_complete {
                self.copy_memory(id, &mut copying, u64::MAX);
            }
        }
        let mut listed = self.snapshots.listed.take().expect("it was there above");
        listed.copying = (!is_complete).then_some(copying);
        if let Some(snapshot) = listed.all.last_mut().filter(|_| is_complete) {
            (snapshot.description, snapshot.hardware) = (self.description(), self.defined.hardware);
        }
        self.snapshots.listed = Some(listed);
        self.keep_for_snapshots();
    }

    /// Copies at most `pages_max` pages that differ from those of snapshot `id`. Returns whether the pass has ended.
    fn copy_memory(&mut self, id: u8, copying: &mut Copying, mut pages_max: u64) -> bool {
        self.collect_written(Part::ALL);
        if !std::mem::replace(&mut self.snapshots.knows_uncopied, true) {
            for (block, tree, _) in self.cpu.engine_mut().trees_mut() {
                let kept = self
                    .snapshots
                    .memory
                    .get(&(id, block as u16))
                    .into_iter()
                    .flat_map(Overlay::blocks);
                tree.written.forget_copies(kept.map(|(page, _)| page as usize));
            }
        }
        let (first_block, first_page) = std::mem::take(&mut copying.next);
        for (index, tree, (_, ram)) in self.cpu.engine_mut().trees_mut() {
            let block = u16::try_from(index).expect("a board has few blocks of memory");
            if block < first_block {
                continue;
            }
            let layer = self.snapshots.memory((id, block));
            let mut next = if block == first_block { first_page as usize } else { 0 };
            while let Some(page) = tree.written.next_uncopied(next) {
                let (number, hash) = (page as u32, tree.current_hash(ram, page));
                if layer.block_hash(number) != hash.as_ref() {
                    if pages_max == 0 {
                        copying.next = (block, number);
                        return false;
                    }
                    (pages_max, copying.pages) = (pages_max - 1, copying.pages.saturating_add(1));
                    match hash {
                        Some(hash) => layer.put_page(number, ram.page(page), hash),
                        None => layer.remove(number),
                    }
                }
                tree.written.note_copied(page);
                next = page + 1;
            }
        }
        true
    }

    /// All layers, also those without blocks.
    pub(super) fn layers(&self) -> impl Iterator<Item = (LayerId, &Overlay)> {
        let disks = (0..).zip(self.system.bus.disks());
        let undos = disks.flat_map(|(number, disk)| disk.undos().flat_map(move |undo| of_disk(number, undo)));
        self.snapshots
            .memory
            .iter()
            .map(|(key, layer)| (*key, layer))
            .chain(undos)
    }

    /// The same, to change them.
    pub(super) fn layers_mut(&mut self) -> impl Iterator<Item = (LayerId, &mut Overlay)> {
        let disks = (0..).zip(self.system.bus.disks_mut());
        let undos = disks.flat_map(|(number, (_, disk))| disk.undos_mut().flat_map(move |undo| of_disk(number, undo)));
        let memory = self.snapshots.memory.iter_mut();
        memory.map(|(key, layer)| (*key, layer)).chain(undos)
    }

    /// One layer, to fill it.
    pub(super) fn layer(&mut self, (id, number): LayerId) -> Result<&mut Overlay, StateError> {
        let layer = match number.checked_sub(DISK_LAYERS).map(usize::from) {
            _ if usize::from(id) >= SNAPSHOTS_MAX => None,
            None => Some(self.snapshots.memory((id, number))),
            Some(number) => self.system.bus.disk_mut(number / 2).and_then(|(_, disk)| {
                let layers = disk.undo_layers(id, &self.snapshots.slots);
                layers.into_iter().nth(number % 2)
            }),
        };
        layer.ok_or_else(|| StateError::Impossible(format!("layer {number} of snapshot {id}")))
    }

    /// The layers that have blocks.
    pub(super) fn filled_layers(&self) -> impl Iterator<Item = (LayerId, &Overlay)> {
        self.layers().filter(|(_, layer)| layer.written_bytes() > 0)
    }

    /// A hash over the blocks of all snapshots.
    pub(super) fn layers_digest(&self) -> Digest {
        let mut hasher = blake3::Hasher::new();
        for ((id, number), layer) in self.filled_layers() {
            hasher
                .update(&[id])
                .update(&number.to_le_bytes())
                .update(&layer.digest());
        }
        hasher.finalize().into()
    }
}

fn of_disk<T>(disk: u16, (id, layers): (u8, [T; 2])) -> impl Iterator<Item = (LayerId, T)> {
    (DISK_LAYERS + 2 * disk..).map(move |number| (id, number)).zip(layers)
}
