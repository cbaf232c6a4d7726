//! Moves between stores in memory and in files, without nodes.

use machine::state::parts::{BLOCK_BYTES, ZERO_BLOCK};
use quorate_protocol::log::signing::{NodeKey, PublicKeys};
use quorate_protocol::log::{AgreedTime, Appended, Lease, NodeId};
use quorate_store::{AGREED, Content, Header, Memory, Missing, Place, STORING, Store, WHOLE};

use super::*;
use crate::recovery::take_in as take;
use crate::state::test::definition;
use crate::state::{Guest, NetworkConfig};

/// A machine whose sequencer is node 1.
struct Machine {
    log: AnyLog,
    genesis: Entry,
    last: Entry,
    keys: Keys,
    checkpoint: Option<Index>,
}

fn memory() -> AnyLog {
    AnyLog::Memory(Memory::new())
}

async fn is_open(log: &AnyLog) -> bool {
    log.watch().await.unwrap().0.incarnation != Lease::RECOVERING
}

impl Machine {
    async fn new(log: AnyLog) -> Machine {
        let genesis = Entry::genesis([1; 32], AgreedTime(5));
        log.genesis(genesis.to_row()).await.unwrap();
        let own = (NodeId(0), NodeKey::derived(&[2; 32], NodeId(0)));
        let mut machine = Machine {
            keys: Keys::new(own, PublicKeys::derived(&[2; 32], 3), genesis.chain.0),
            last: genesis.clone(),
            genesis,
            log,
            checkpoint: None,
        };
        machine.take_over().await;
        machine
    }

    /// Its cluster state fits each of the entries, which have no inputs.
    fn guest(&self) -> Guest {
        Guest::new(&definition(), &[NetworkConfig::L2], None, &self.genesis).unwrap()
    }

    fn next(&self, term: Term) -> Entry {
        let id = u128::from(self.last.index.0) + 77;
        Entry::by(NodeId(1), &self.last, (term, id), Vec::new(), self.last.grant)
    }

    async fn take_over(&mut self) {
        let before = self.log.watch().await.unwrap().0.term;
        let term = take(&self.log, before, NodeId(1), 1).await.unwrap().unwrap();
        self.last = self.next(term);
        assert_eq!(self.log.barrier(self.last.to_row()).await, Ok(Appended::Committed));
    }

    /// False: it is fenced.
    async fn append(&mut self, count: usize) -> bool {
        for _ in 0..count {
            let next = self.next(self.last.term);
            if self.log.append(next.to_row()).await != Ok(Appended::Committed) {
                return false;
            }
            self.last = next;
        }
        true
    }

    /// A checkpoint in which each of these blocks is filled with its byte.
    async fn store(&mut self, blocks: &[(i64, u8)]) {
        self.append(3).await;
        let (index, digest) = (self.last.index, [3; 32]);
        let header = Header {
            index,
            state: STORING,
            uploader: NodeId(1),
            at_ns: 5,
            digest,
            description: zstd::bulk::compress(&self.guest().describe(), 1).unwrap(),
            blocks: blocks.len() as u64,
            bytes: 0,
        };
        assert!(self.log.begin(&header, self.checkpoint).await.unwrap());
        for &(number, byte) in blocks {
            let (bytes, space) = ([byte; BLOCK_BYTES], number % 2 - 1);
            let hash = if byte == 0 {
                ZERO_BLOCK
            } else {
                *blake3::hash(&bytes).as_bytes()
            };
            if byte != 0 {
                let data = zstd::bulk::compress(&bytes, 1).unwrap();
                assert!(
                    self.log
                        .put_contents(index, vec![Content { hash, data }])
                        .await
                        .unwrap()
                );
            }
            assert!(
                self.log
                    .put_places(index, digest, vec![Place { space, number, hash }])
                    .await
                    .unwrap()
            );
        }
        assert!(self.log.raise(index, WHOLE).await.unwrap() && self.log.raise(index, AGREED).await.unwrap());
        self.checkpoint = Some(index);
    }

    fn to<'a>(&'a self, target: &'a AnyLog, id: u8) -> Mover<'a> {
        Mover {
            source: &self.log,
            target,
            target_id: [id; 32],
            genesis: &self.genesis,
            keys: &self.keys,
            nodes: 3,
        }
    }

    async fn copy_to(&self, target: &AnyLog, id: u8) -> Copied {
        assert_eq!(self.to(target, id).stage().await.unwrap(), Stage::Running);
        self.to(target, id).copy(drop).await.unwrap()
    }

    /// What a process leaves that dies just before it opens the target.
    async fn close_for(&self, target: &AnyLog, id: u8, copied: Copied) {
        let before = self.log.watch().await.unwrap().0.term;
        let term = take(&self.log, before, NodeId(0), Lease::RECOVERING)
            .await
            .unwrap()
            .unwrap();
        let (mover, claim) = (self.to(target, id), copied.term.0);
        let mut steps = Steps::new(&mover, &drop);
        steps.has = copied;
        moving::complete(&mut steps, (claim, term.0), false).await.unwrap();
    }

    async fn assert_is_in(&self, target: &AnyLog) {
        assert!(is_open(target).await && !is_open(&self.log).await);
        let from = target
            .agreed()
            .await
            .unwrap()
            .first()
            .map_or(Index(0), |header| header.index);
        assert_eq!(target.tail(from, 10_000).await, self.log.tail(from, 10_000).await);
        if let Some(index) = self.checkpoint {
            let blocks = target.blocks(index, None, 10_000).await.unwrap();
            let contents =
                |it: &quorate_store::StoredBlock| (it.place, quorate_store::checkpoints::contents(it).unwrap());
            let there = self.log.blocks(index, None, 10_000).await.unwrap();
            assert!(blocks.iter().map(contents).eq(there.iter().map(contents)));
        }
        let (lease, head) = target.watch().await.unwrap();
        assert!(lease.term > head.term, "no term is used twice");
    }
}

#[tokio::test]
async fn the_target_gets_the_newest_checkpoint_and_all_that_comes_meanwhile() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}", directory.path().join("log").display());
    quorate_store::migrate(&url, quorate_store::TIMEOUT).await.unwrap();
    let file = || quorate_store::open(&url, "door", quorate_store::TIMEOUT, Missing::Create);
    let mut machine = Machine::new(memory()).await;
    machine
        .store(&Vec::from_iter((0..1500).map(|number| (number, number as u8))))
        .await;
    machine.store(&[(1, 0), (2, 9), (2000, 1)]).await;
    assert_eq!(machine.log.incarnate(NodeId(2)).await, Ok(1));

    let target = file().await.unwrap();
    let copied = machine.copy_to(&target, 1).await;
    machine.take_over().await;
    machine.store(&[(2, 0), (3, 8), (3000, 9)]).await;
    machine.append(40).await;
    let mover = machine.to(&target, 1);
    let mut steps = Steps::new(&mover, &drop);
    steps.has = copied;
    steps.catch_up().await.unwrap();
    let copied = steps.has;
    machine.append(40).await;
    let barrier = machine.to(&target, 1).switch(copied).await.unwrap();
    assert_eq!(
        (barrier.index, machine.keys.check_entry(&barrier)),
        (machine.last.index.next(), Ok(()))
    );
    assert!(!machine.append(1).await, "the former sequencer is fenced");
    machine.assert_is_in(&target).await;
    assert_eq!(target.agreed().await.unwrap().len(), 2);
    assert_eq!(target.watch().await.unwrap().0.holder, NodeId(1));
    assert!(target.incarnate(NodeId(2)).await.unwrap() > 1);
    assert_eq!(machine.to(&target, 1).stage().await.unwrap(), Stage::Done);

    // And back, over what it has left there.
    let former = std::mem::replace(&mut machine.log, target);
    machine.last = barrier;
    machine.take_over().await;
    machine.store(&[(3, 7)]).await;
    let copied = machine.copy_to(&former, 2).await;
    machine.to(&former, 2).switch(copied).await.unwrap();
    machine.assert_is_in(&former).await;
}

#[tokio::test]
async fn a_store_that_has_a_machine_of_that_name_is_left_alone() {
    let (machine, other) = (Machine::new(memory()).await, memory());
    assert!(matches!(
        machine.to(&machine.log, 1).stage().await,
        Err(MoveError::Occupied)
    ));
    assert!(matches!(
        machine.to(&machine.log, 1).copy(drop).await,
        Err(MoveError::Occupied)
    ));
    other
        .genesis(
            Entry {
                id: 9,
                ..machine.genesis.clone()
            }
            .to_row_again(),
        )
        .await
        .unwrap();
    assert!(matches!(
        machine.to(&other, 1).stage().await,
        Err(MoveError::OtherMachine)
    ));
    assert!(is_open(&machine.log).await && is_open(&other).await);
}

#[tokio::test]
async fn an_interrupted_move_ends_only_in_its_own_target() {
    let (mut machine, first, second) = (Machine::new(memory()).await, memory(), memory());
    let (to_first, to_second) = (machine.copy_to(&first, 1).await, machine.copy_to(&second, 2).await);
    machine.append(5).await;
    machine.close_for(&first, 1, to_first).await;
    assert!(matches!(
        machine.to(&second, 2).switch(to_second).await,
        Err(MoveError::Paused(_))
    ));
    assert!(!is_open(&second).await && !is_open(&machine.log).await);

    let again = machine.to(&first, 1);
    assert_eq!(again.stage().await.unwrap(), Stage::Interrupted);
    again.switch(again.copy(drop).await.unwrap()).await.unwrap();
    machine.assert_is_in(&first).await;
    let again = machine.to(&second, 2);
    assert!(again.switch(again.copy(drop).await.unwrap()).await.is_err());
    assert!(!is_open(&second).await);
}

#[tokio::test]
async fn an_interrupted_move_does_not_end_in_a_target_that_another_one_has_begun_to_clear() {
    let (mut machine, target) = (Machine::new(memory()).await, memory());
    machine.store(&[(1, 1)]).await;
    machine.close_for(&target, 1, machine.copy_to(&target, 1).await).await;
    let AnyLog::Memory(tables) = &target else {
        unreachable!()
    };
    tables.lose_checkpoints(1);
    assert!(matches!(
        machine.to(&target, 1).copy(drop).await,
        Err(MoveError::Closed)
    ));
    assert!(target.head().await.unwrap().index > Index(0) && !is_open(&target).await);
}

#[tokio::test]
async fn the_source_opens_again_if_the_target_fails_at_the_last_moment() {
    let (machine, target) = (Machine::new(memory()).await, memory());
    let copied = machine.copy_to(&target, 1).await;
    take(&target, copied.term, NodeId(2), Lease::RECOVERING)
        .await
        .unwrap()
        .unwrap();
    assert!(matches!(
        machine.to(&target, 1).switch(copied).await,
        Err(MoveError::Contended)
    ));
    assert!(is_open(&machine.log).await && !is_open(&target).await);
}
