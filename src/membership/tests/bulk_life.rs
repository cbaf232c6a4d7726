//! Payloads and checkpoints in the hosts' own files, under seeded faults. The real rules decide; etcd is a log that most hosts can write.
//!
//! After every step, all hosts lose their power in thought, and any minority loses its disks. The others must still have the machine.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_membership::keeping::{Keeps, is_whole};
use quorate_membership::payloads::{Tally, needless};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const STEPS: usize = 1500;
const SEEDS: u64 = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    AnswersBeforeSync,
    OneHolderIsEnough,
    SweepsWhatEtcdNames,
    CheckpointBeforeSync,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum File {
    Payload(u64),
    Checkpoint(u64),
}

#[derive(Default)]
struct Host {
    is_off: bool,
    is_full: bool,
    is_witness: bool,
    synced: BTreeSet<File>,
    unsynced: BTreeSet<File>,
    archived: Range<u64>,
}

#[derive(Default)]
struct World {
    flaw: Option<Flaw>,
    hosts: Vec<Host>,
    /// The one host whose files may be damaged or lost. A minority includes it.
    unlucky: Option<usize>,
    /// etcd has the rows from `floor` to before `next`, and the store keeps those from its `checkpoint` on.
    floor: u64,
    next: u64,
    checkpoint: u64,
    /// The entries that etcd has itself.
    inline: BTreeSet<u64>,
    /// The append under way, and the hosts that have answered.
    append: Option<(Tally, BTreeSet<usize>)>,
    /// The checkpoint under way, and the last answer of each node.
    pending: Option<(u64, Vec<Option<Keeps>>)>,
}

impl World {
    fn nodes(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|it| !it.is_witness)
    }

    fn has_quorum(&self) -> bool {
        2 * self.hosts.iter().filter(|it| !it.is_off && !it.is_full).count() > self.hosts.len()
    }

    /// One step of writing `file`. Returns whether it is written; `None`: not yet.
    fn write(&mut self, at: usize, file: File, flaw: Flaw) -> Option<bool> {
        let host = &mut self.hosts[at];
        if host.is_off || host.is_full {
            return Some(false);
        }
        if host.synced.contains(&file) || host.unsynced.remove(&file) {
            host.synced.insert(file);
            return Some(true);
        }
        host.unsynced.insert(file);
        (self.flaw == Some(flaw)).then_some(true)
    }

    fn append(&mut self, at: usize) {
        let holders = if self.flaw == Some(Flaw::OneHolderIsEnough) {
            1
        } else {
            self.hosts.len()
        };
        let (mut tally, mut answered) = self.append.take().unwrap_or((Tally::of(holders), BTreeSet::new()));
        let answer = match answered.contains(&at) {
            true => None,
            false => self.write(at, File::Payload(self.next), Flaw::AnswersBeforeSync),
        };
        answered.extend(answer.map(|_| at));
        match answer.and_then(|is_stored| tally.count(is_stored)) {
            None => self.append = Some((tally, answered)),
            Some(_) if !self.has_quorum() => {}
            Some(is_durable) => {
                self.inline.extend((!is_durable).then_some(self.next));
                self.next += 1;
            }
        }
    }

    /// The archive of host `at` gets its next entry, or goes on at the checkpoint.
    fn archive(&mut self, at: usize) {
        let entry = self.hosts[at].archived.end;
        let is_sent = |it: &Host| !it.is_off && it.synced.contains(&File::Payload(entry));
        let is_there = entry >= self.floor && self.inline.contains(&entry) || self.hosts.iter().any(is_sent);
        if entry < self.checkpoint {
            self.hosts[at].archived = self.checkpoint..self.checkpoint;
        } else if entry < self.next
            && is_there
            && self.write(at, File::Payload(entry), Flaw::AnswersBeforeSync) == Some(true)
        {
            self.hosts[at].archived.end += 1;
        }
    }

    fn confirm(&mut self, at: usize) {
        let coming = vec![Some(Keeps::Coming); self.nodes().count()];
        let (entry, mut answers) = self.pending.take().unwrap_or((self.next, coming));
        answers[at] = match self.write(at, File::Checkpoint(entry), Flaw::CheckpointBeforeSync) {
            Some(true) => Some(Keeps::InCopy),
            _ => (!self.hosts[at].is_off).then_some(Keeps::Coming),
        };
        match is_whole(&answers, true) && self.has_quorum() {
            true => self.checkpoint = entry,
            false => self.pending = Some((entry, answers)),
        }
    }

    /// etcd is trimmed to what most archives have, and host `at` removes what it does not need.
    fn sweep(&mut self, at: usize) {
        let mut ends = Vec::from_iter(self.nodes().map(|it| it.archived.end));
        ends.sort_unstable();
        self.floor = self.floor.max(ends[(ends.len() - 1) / 2]);
        let (floor, oldest) = match self.flaw {
            Some(Flaw::SweepsWhatEtcdNames) => (self.next, self.next),
            _ => (self.floor, self.checkpoint),
        };
        let host = &mut self.hosts[at];
        let gone = needless(floor, oldest, (!host.is_witness).then(|| host.archived.clone()));
        host.synced.retain(|file| match file {
            File::Payload(entry) => !gone.iter().any(|range| range.contains(entry)),
            File::Checkpoint(entry) => *entry >= self.checkpoint,
        });
    }

    fn strike(&mut self, at: usize, random: &mut StdRng) {
        let (host, may_lose) = (&mut self.hosts[at], self.unlucky.is_none_or(|unlucky| unlucky == at));
        match random.random_range(0..8) {
            0 => (host.is_off, host.unsynced) = (true, BTreeSet::new()),
            1 => host.is_full = true,
            2 if may_lose => {
                host.synced.retain(|_| random.random());
                self.unlucky = Some(at);
            }
            3 => self
                .hosts
                .iter_mut()
                .for_each(|it| (it.is_off, it.unsynced) = (true, BTreeSet::new())),
            _ => self
                .hosts
                .iter_mut()
                .for_each(|it| (it.is_off, it.is_full) = (false, false)),
        }
    }

    /// What some majority lacks. Two nodes and a witness may have a checkpoint on one disk, so that does not count there.
    fn lost(&self) -> Option<File> {
        let count = self.hosts.len();
        let is_majority = |hosts: &u32| hosts.count_ones() as usize == count / 2 + 1;
        let majorities = (0..1_u32 << count).filter(is_majority);
        let needs_checkpoint = self.checkpoint > 0 && self.nodes().count() > 2;
        let entries = (self.checkpoint..self.next).filter(|it| *it < self.floor || !self.inline.contains(it));
        let needed = entries
            .map(File::Payload)
            .chain(needs_checkpoint.then_some(File::Checkpoint(self.checkpoint)));
        let mut sound = majorities.filter(|hosts| self.unlucky.is_none_or(|at| hosts >> at & 1 == 0));
        let has =
            |hosts: u32, file: &File| (0..count).any(|at| hosts >> at & 1 == 1 && self.hosts[at].synced.contains(file));
        sound.find_map(|hosts| needed.clone().find(|file| !has(hosts, file)))
    }
}

/// The last checkpoint, or what was lost.
fn run(seed: u64, flaw: Option<Flaw>) -> Result<u64, File> {
    let (mut random, (count, witness)) = (StdRng::seed_from_u64(seed), [(3, 3), (3, 2), (5, 5)][seed as usize % 3]);
    let host = |at| Host {
        is_witness: at == witness,
        ..Host::default()
    };
    let mut world = World {
        flaw,
        hosts: (0..count).map(host).collect(),
        ..World::default()
    };
    for _ in 0..STEPS {
        let at = random.random_range(0..count);
        let (is_on, is_node) = (!world.hosts[at].is_off, at != witness);
        match random.random_range(0..40) {
            0 => world.strike(at, &mut random),
            1..6 if is_node => world.confirm(at),
            6..10 if is_on => world.sweep(at),
            10..22 if is_on && is_node => world.archive(at),
            _ => world.append(at),
        }
        world.lost().map_or(Ok(()), Err)?;
    }
    Ok(world.checkpoint)
}

#[test]
fn most_hosts_have_the_machine_after_every_step() {
    for seed in 0..SEEDS {
        let checkpoint = run(seed, None);
        assert!(checkpoint.is_ok_and(|entry| entry > 0), "seed {seed}: {checkpoint:?}");
    }
}

#[test]
fn each_broken_rule_loses_something() {
    use Flaw::{AnswersBeforeSync, CheckpointBeforeSync, OneHolderIsEnough, SweepsWhatEtcdNames};
    for flaw in [
        AnswersBeforeSync,
        OneHolderIsEnough,
        SweepsWhatEtcdNames,
        CheckpointBeforeSync,
    ] {
        assert!((0..SEEDS).any(|seed| run(seed, Some(flaw)).is_err()), "{flaw:?}");
    }
}
