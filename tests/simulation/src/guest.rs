//! A toy guest: deterministic, with a state that everything it was fed changes, memory in blocks, work to do, timers and
//! outputs. Like the real one it holds the roll and the translation, votes, and comes back from its description and blocks.

use quorate_guest::checkpoint::Draft;
use quorate_guest::state::{Effect, Output, VOTE_EVERY_NS};
use quorate_protocol::log::{AgreedTime, Entry, Grant, Index, Input, NodeId, Payload};
use quorate_protocol::replica::Activity;
use quorate_protocol::replica::cluster_state::{ClusterEvent, ClusterState};
use quorate_store::{Place, ReadableState};
use serde::{Deserialize, Serialize};

use crate::clock::EPOCH;
use crate::dice::Dice;
use crate::service::Network;

/// Blocks of memory.
pub const BLOCKS: usize = 12;
/// Bytes of a block that are ever used; the rest is zero.
const USED_BYTES: usize = 32;
const BLOCK_BYTES: usize = 4096;
/// A frame whose first eight octets are a number with these bits is no packet of a client's.
pub const NOISE: u64 = 0xff << 56;

#[derive(Clone)]
pub struct Guest {
    registers: Registers,
    memory: [[u8; USED_BYTES]; BLOCKS],
    /// The last entry that changed each block.
    changed: [Index; BLOCKS],
    cluster_state: ClusterState,
    network: Network,
}

#[derive(Clone, Serialize, Deserialize)]
struct Registers {
    /// 0: mostly idle, 1: computes often, 2: computes for as long as it sleeps, 3: stops for good until a frame comes.
    character: u8,
    state: [u8; 32],
    outputs: [u8; 32],
    time: AgreedTime,
    /// Instructions it still wants to execute.
    work: u64,
    timer: Option<AgreedTime>,
    applied: Index,
    chain: [u8; 32],
    /// How often that entry's grant has repeated.
    repeats: u8,
}

/// What an entry brought forth.
pub struct Ran {
    pub executed: u64,
    pub activity: Activity,
    pub gateway_pending: bool,
    pub digest: [u8; 32],
    /// What is to be done outside, and after how many instructions of the entry.
    pub effects: Vec<(u64, Effect)>,
    pub turns: Vec<ClusterEvent>,
    /// The digest of everything, if it is voted on.
    pub vote: Option<[u8; 32]>,
    /// Most nodes had another state than this one.
    pub differs: bool,
}

impl Ran {
    /// This together with the repeats that have run `earlier`.
    pub fn after(mut self, mut earlier: Ran) -> Ran {
        let later = self.effects.into_iter();
        earlier
            .effects
            .extend(later.map(|(ticks, effect)| (earlier.executed + ticks, effect)));
        (self.effects, self.executed) = (earlier.effects, earlier.executed + self.executed);
        self
    }
}

/// The first entry of a guest with this `character`.
pub fn genesis(character: u8, has_open_grants: bool) -> Entry {
    let device_config = vec![4, u8::from(has_open_grants)].try_into().expect("it is short");
    Entry::genesis([character; 32], AgreedTime(EPOCH)).outlining("0".parse().expect("a digit"), device_config)
}

impl Guest {
    pub fn new(genesis: &Entry) -> Guest {
        Guest {
            registers: Registers {
                character: genesis.config.map_or(0, |config| config[0]),
                state: genesis.chain.0,
                outputs: [0; 32],
                time: genesis.grant.until,
                work: 3_000_000, // it boots
                timer: None,
                applied: genesis.index,
                chain: genesis.chain.0,
                repeats: 0,
            },
            memory: [[0; USED_BYTES]; BLOCKS],
            changed: [Index(0); BLOCKS],
            cluster_state: ClusterState::at(genesis),
            network: Network::new(),
        }
    }

    /// The caller has run the repeats before `entry`. `salt` other than 0 makes it another machine.
    pub fn apply(&mut self, entry: &Entry, salt: u8) -> Ran {
        let open = self.cluster_state.open_grant();
        let began = open.map_or(self.registers.time, |open| open.grant.until);
        let turns = self.cluster_state.take_in(entry).unwrap_or_default();
        let mut ran = self.run((&entry.inputs, entry.grant), turns, salt);
        let registers = &mut self.registers;
        (registers.applied, registers.chain, registers.repeats) = (entry.index, entry.chain.0, 0);
        let takes_draft = ran.turns.iter().any(|turn| matches!(turn, ClusterEvent::Snapshot(_)));
        let votes = takes_draft || began.0 / VOTE_EVERY_NS != registers.time.0 / VOTE_EVERY_NS;
        ran.vote = votes.then(|| self.digest());
        ran
    }

    /// Lets the last entry's grant repeat up to `horizon`.
    pub fn repeat(&mut self, horizon: u8) -> Ran {
        let mut all = self.ran(0, Vec::new(), Vec::new());
        while let Some(open) = self
            .cluster_state
            .open_grant()
            .filter(|_| self.registers.repeats < horizon)
        {
            self.registers.repeats += 1;
            let until = open.after(self.registers.repeats);
            all = self.run((&[], Grant { until, ..open.grant }), Vec::new(), 0).after(all);
        }
        all
    }

    pub fn repeats(&self) -> u8 {
        self.registers.repeats
    }

    fn run(&mut self, (inputs, grant): (&[Input], Grant), turns: Vec<ClusterEvent>, salt: u8) -> Ran {
        let begin = self.registers.time;
        let mut hash = blake3::Hasher::new();
        let at = usize::from(self.registers.state[7]) % BLOCKS;
        hash.update(&self.registers.state)
            .update(&self.memory[at])
            .update(&[salt]);
        let mut effects: Vec<Effect> = turns.iter().filter_map(membership).collect();
        self.network.advance(begin);
        let mut frames: u32 = 0;
        for input in inputs {
            if let Payload::Frame { bytes, .. } = &input.payload {
                hash.update(bytes);
                frames += 1;
                if bytes[7] == NOISE.to_le_bytes()[7] {
                    effects.push(noise(&bytes[..8], Some(input.id.origin)));
                } else {
                    self.network.let_in(bytes, input.id.origin, begin, &mut effects);
                }
            }
        }
        self.cluster_state.ready().iter().for_each(|node| {
            hash.update(&node.0.to_le_bytes());
        });
        let timer_fired = self.registers.timer.is_some_and(|timer| timer <= grant.until);
        let executed = self.work(grant, frames, timer_fired);
        hash.update(&executed.to_le_bytes())
            .update(&self.registers.work.to_le_bytes());
        hash.update(&self.registers.time.0.to_le_bytes());
        self.registers.state = *hash.finalize().as_bytes();
        self.write(at, self.registers.applied.next());
        let Registers { state, time, timer, .. } = &mut self.registers;
        if timer.is_none() && state[3] < 200 {
            *timer = Some(AgreedTime(time.0 + u64::from(state[4]) * 1_000_000));
        }
        let sends = timer_fired && state[6] < 64;
        effects.extend(sends.then(|| noise(&state[..8], None)));
        self.network.wake(self.registers.time, &mut effects);
        for effect in &effects {
            if let Effect::Emit(output) = effect {
                let mut hash = blake3::Hasher::new();
                hash.update(&self.registers.outputs).update(&output.bytes);
                self.registers.outputs = *hash.finalize().as_bytes();
            }
        }
        Ran {
            gateway_pending: frames > 0 && self.registers.state[5] < 16,
            ..self.ran(executed, effects, turns)
        }
    }

    fn ran(&self, executed: u64, effects: Vec<Effect>, turns: Vec<ClusterEvent>) -> Ran {
        Ran {
            executed,
            activity: self.activity(),
            gateway_pending: false,
            digest: self.registers.state,
            effects: spread(effects, executed),
            turns,
            vote: None,
            differs: false,
        }
    }

    fn work(&mut self, grant: Grant, frames: u32, timer_fired: bool) -> u64 {
        let registers = &mut self.registers;
        if timer_fired {
            registers.timer = None;
            registers.work += u64::from(registers.state[0]) * 200;
        }
        registers.work += u64::from(frames) * (20_000 + u64::from(registers.state[1]) * 500);
        if registers.state[2] == 7 || registers.character == 1 && registers.state[2] < 5 {
            registers.work += 4_000_000; // now and then it computes for a while
        }
        if registers.character == 2 && timer_fired {
            registers.work += 8_000_000;
        }
        let executed = registers.work.min(grant.ticks);
        registers.work -= executed;
        registers.time = grant.until;
        executed
    }

    /// Write to a block of memory; now and then it becomes zero again.
    fn write(&mut self, at: usize, index: Index) {
        let state = self.registers.state;
        self.memory[at] = if state[8] < 40 { [0; USED_BYTES] } else { state };
        self.changed[at] = index;
    }

    fn activity(&self) -> Activity {
        if self.registers.work > 0 {
            return Activity::Busy;
        }
        let timers = [self.registers.timer, self.network.next_timer()];
        let next_timer = timers.into_iter().flatten().min();
        Activity::Idle { next_timer }
    }

    pub fn cluster_state(&self) -> &ClusterState {
        &self.cluster_state
    }

    pub fn time(&self) -> AgreedTime {
        self.registers.time
    }

    pub fn applied(&self) -> Index {
        self.registers.applied
    }

    pub fn chain(&self) -> [u8; 32] {
        self.registers.chain
    }

    /// Of everything replicated.
    pub fn digest(&self) -> [u8; 32] {
        let mut hash = blake3::Hasher::new();
        self.memory.iter().for_each(|block| {
            hash.update(block);
        });
        hash.update(&self.describe());
        *hash.finalize().as_bytes()
    }

    fn describe(&self) -> Vec<u8> {
        postcard::to_stdvec(&(&self.registers, &self.cluster_state, self.network.save())).expect("plain data")
    }

    /// What each block of memory is known by: the BLAKE3 of its contents, or zero.
    pub fn hashes(&self) -> [[u8; 32]; BLOCKS] {
        self.memory.map(|block| match block {
            zero if zero == [0; USED_BYTES] => [0; 32],
            filled => *blake3::hash(&padded(&filled)).as_bytes(),
        })
    }

    /// As the executor takes it: what changed after the entry at `base`.
    pub fn draft(&self, base: Option<Index>) -> Draft {
        let (mut places, mut contents) = (Vec::new(), Vec::new());
        for (number, hash) in self.hashes().into_iter().enumerate() {
            let listed = match base {
                Some(base) => self.changed[number] > base,
                None => hash != [0; 32],
            };
            if listed {
                let number = number as i64;
                places.push(Place {
                    space: -1,
                    number,
                    hash,
                });
            }
            if listed && hash != [0; 32] {
                contents.extend(padded(&self.memory[number]));
            }
        }
        Draft {
            index: self.registers.applied,
            at_ns: self.registers.time.0,
            digest: self.digest(),
            base,
            description: self.describe(),
            places,
            contents,
            lent: Vec::new(),
            readable: ReadableState::default(),
            log_bytes: 0,
        }
    }

    /// From its description and those blocks that are not zero; `None`: the description is none.
    pub fn assemble(description: &[u8], blocks: &[(usize, Vec<u8>)]) -> Option<Guest> {
        let (registers, cluster_state, network): (Registers, ClusterState, Vec<u8>) =
            postcard::from_bytes(description).ok()?;
        let network = Network::restore(&network)?;
        let mut memory = [[0; USED_BYTES]; BLOCKS];
        for (number, contents) in blocks {
            memory.get_mut(*number)?.copy_from_slice(contents.get(..USED_BYTES)?);
        }
        let changed = [registers.applied; BLOCKS];
        Some(Guest {
            registers,
            memory,
            changed,
            cluster_state,
            network,
        })
    }

    /// A bit of its state turns over; never the same one on two nodes.
    pub fn flip(&mut self, node: NodeId, dice: &mut Dice) {
        let bit = 1 << dice.between(0, 7);
        let byte = usize::from(node.0 % 8) + 8 * dice.between(0, 3) as usize;
        match dice.between(0, 2) {
            0 => self.registers.state[byte] ^= bit,
            1 => self.memory[dice.between(0, BLOCKS as u64 - 1) as usize][byte] ^= bit,
            _ => self.registers.outputs[byte] ^= bit,
        }
    }
}

fn membership(turn: &ClusterEvent) -> Option<Effect> {
    match turn {
        ClusterEvent::Membership { ready, leader } => Some(Effect::Membership {
            ready: ready.clone(),
            leader: *leader,
        }),
        _ => None,
    }
}

/// An output that is nothing to anybody.
fn noise(bytes: &[u8], owner: Option<NodeId>) -> Effect {
    let mut bytes = bytes.to_vec();
    bytes[0] = 0;
    Effect::Emit(Output {
        nic: 0,
        bytes,
        owner,
        flow: 0,
        tcp: false,
        by_guest: false,
    })
}

/// What came in has its effects at once, and what is sent leaves while the guest computes.
fn spread(effects: Vec<Effect>, executed: u64) -> Vec<(u64, Effect)> {
    let count = effects.len() as u64;
    let spread = (1..).zip(effects).map(|(number, effect)| match effect {
        Effect::Emit(_) => (executed * number / (count + 1), effect),
        _ => (0, effect),
    });
    spread.collect()
}

fn padded(block: &[u8; USED_BYTES]) -> [u8; BLOCK_BYTES] {
    let mut contents = [0; BLOCK_BYTES];
    contents[..USED_BYTES].copy_from_slice(block);
    contents
}
