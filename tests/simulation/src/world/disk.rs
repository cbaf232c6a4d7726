//! A node's copy of the machine: the real journal in vectors of bytes, the highest entry that it has run, and its confirmed checkpoint.

use quorate_guest::copy::{Reached, journal};
use quorate_protocol::log::{AgreedTime, Entry, Index, NodeId};
use quorate_protocol::replica::Replica;
use quorate_protocol::replica::cluster_state::ClusterEvent;
use quorate_store::Restore;

use super::World;
use crate::dice::{Dice, MS};
use crate::fake_log::now_or_never;
use crate::guest::Guest;

/// The journal is synchronized this often.
const SYNC_EVERY_NS: u64 = 1_000 * MS;

#[derive(Default)]
pub struct Disk {
    files: Vec<File>,
    pub reached: Reached,
    /// What a power cut leaves of that at least.
    synced: Reached,
    /// The host went down while the node ran.
    pub is_uncertain: bool,
    pub checkpoint: Option<(Guest, Entry)>,
    /// The newest snapshot, until the nodes confirm it.
    taken: Option<(Guest, Entry)>,
}

struct File {
    bytes: Vec<u8>,
    synced_bytes: usize,
    /// It has no later entry than this.
    last: (Index, AgreedTime),
}

impl Disk {
    /// All entries that are whole, in the order in which they were written.
    pub fn entries(&self) -> impl Iterator<Item = Entry> {
        self.files.iter().flat_map(|file| journal::read(&file.bytes[..]))
    }

    pub fn forget(&mut self, genesis: &Entry) {
        self.files.clear();
        self.reached = self.reached.after(genesis);
        self.synced = self.reached;
    }

    /// The node stops in order.
    pub fn close(&mut self) {
        for file in &mut self.files {
            file.synced_bytes = file.bytes.len();
        }
        self.synced = self.reached;
    }

    fn begin_file(&mut self) {
        self.files.push(File {
            bytes: journal::MAGIC.to_vec(),
            synced_bytes: 0,
            last: (self.reached.index, self.reached.time),
        });
    }

    fn sync(&mut self) {
        if let Some(file) = self.files.last_mut() {
            file.synced_bytes = file.bytes.len();
        }
        self.synced = self.reached;
    }

    /// The nodes have confirmed the snapshot at `index`.
    fn keep(&mut self, index: Index) {
        let Some(taken) = self.taken.take_if(|(_, entry)| entry.index == index) else {
            return;
        };
        self.sync();
        self.checkpoint = Some(taken);
        let now = self.reached.time;
        let is_needed = |file: &File| file.last.0 >= index || file.last.1.0 + journal::COVERED_NS >= now.0;
        self.files.retain(is_needed);
        self.begin_file();
    }

    /// What was not synchronized is whole, cut off, or has wrong bytes somewhere.
    fn tear(&mut self, dice: &mut Dice) {
        for file in self
            .files
            .iter_mut()
            .filter(|file| file.synced_bytes < file.bytes.len())
        {
            let at = dice.between(file.synced_bytes as u64, file.bytes.len() as u64 - 1) as usize;
            match dice.between(0, 3) {
                0 => file.bytes.truncate(at),
                1 => file.bytes[at] ^= 1 << dice.between(0, 7),
                2 => file.bytes[at..].iter_mut().take(512).for_each(|byte| *byte = 0),
                _ => {}
            }
        }
        if dice.one_in(2) {
            self.reached = self.synced;
        }
        self.close();
        self.is_uncertain = true;
    }
}

impl World {
    /// A database that was restored may have counted fewer starts.
    pub(super) fn count_earlier_starts(&mut self, node: NodeId) {
        let incarnation = self.host(node).disk.reached.incarnation;
        now_or_never(self.log.memory.raise_incarnation(node, incarnation)).expect("memory");
    }

    /// As [`journal::Journal::open`]. Returns the node's `replica`, which knows what the disk says.
    pub(super) fn open_disk(&mut self, node: NodeId, start: &Entry, incarnation: u64, replica: Replica) -> Replica {
        if !self.has_disks() {
            return replica;
        }
        if self.host(node).disk.reached.index <= start.index {
            self.note_forgetting(node, start.index);
            let disk = &mut self.host(node).disk;
            disk.reached = disk.reached.after(start);
        }
        let host = self.host(node);
        let (life, disk) = (host.life, &mut host.disk);
        disk.reached.incarnation = incarnation;
        (disk.synced, disk.is_uncertain) = (disk.reached, false);
        disk.begin_file();
        let replica = replica.having_run(disk.reached.index, disk.reached.chain);
        self.sync_disk(node, life);
        replica
    }

    fn sync_disk(&mut self, node: NodeId, life: u64) {
        self.later(SYNC_EVERY_NS, move |world| {
            if world.host(node).life == life {
                world.host(node).disk.sync();
                world.sync_disk(node, life);
            }
        });
    }

    /// The executor runs `entry`, which brings these `turns`.
    pub(super) fn write_disk(&mut self, node: NodeId, entry: &Entry, turns: &[ClusterEvent]) {
        if !self.has_disks() {
            return;
        }
        let reached = self.host(node).disk.reached;
        if entry.index > reached.index && !entry.fits(reached.chain) {
            self.note_forgetting(node, entry.index);
        }
        let host = self.host(node);
        let (disk, process) = (&mut host.disk, host.process.as_ref().expect("it runs the entry"));
        let file = disk.files.last_mut().expect("the process has begun one");
        journal::write(&mut file.bytes, &entry.to_row()).expect("a vector takes all");
        file.last = (entry.index, entry.grant.until);
        if entry.index > reached.index {
            disk.reached = reached.after(entry);
        }
        for turn in turns {
            match turn {
                ClusterEvent::Snapshot(_) => disk.taken = Some((process.guest.clone(), entry.clone())),
                ClusterEvent::Stored(index, _) => disk.keep(*index),
                _ => {}
            }
        }
    }

    /// The host loses its power, and with it some of what it has not synchronized.
    pub fn cut_power(&mut self, node: NodeId) {
        let runs = self.replica(node).is_some();
        self.crash(node, true);
        let host = &mut self.hosts[usize::from(node.0)];
        (host.loading, host.life) = (false, host.life + 1);
        let was_uncertain = host.disk.is_uncertain;
        let is_closed = !runs && host.disk.synced == host.disk.reached;
        host.disk.tear(&mut self.dice);
        host.disk.is_uncertain = was_uncertain || !is_closed;
        self.note(|| format!("node {} loses its power", node.0));
    }
}
