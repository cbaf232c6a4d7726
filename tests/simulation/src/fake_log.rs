//! The store as a cluster meets it: the memory store's semantics behind latency, lost answers, appends that land late,
//! commits a reader does not see yet, and outages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use quorate_protocol::log::{Appended, Entry, Index, Lease, Log, LogError, NodeId};
use quorate_protocol::replica::{LogReply, LogRequest};
use quorate_store::{Memory, Store};

use crate::dice::{Dice, MS, US};

/// What becomes of one request. Times count from the moment it is asked.
pub struct Fate {
    /// When it takes effect, if it does.
    pub effect_after: Option<u64>,
    /// When the answer comes.
    pub answer_after: u64,
    /// The answer is the effect's; otherwise "not available".
    pub answered: bool,
}

pub struct FakeLog {
    pub memory: Memory,
    /// Typical time of one statement.
    pub latency_ns: u64,
    /// What each node's way there and back adds to it.
    pub distances_ns: Vec<u64>,
    /// Rows that were stored beyond the end, and how many of them another one replaced.
    early: BTreeMap<Index, u128>,
    pub replaced: u64,
    /// One request in this many goes wrong.
    pub trouble: u32,
    /// One commit in this many is invisible for a while.
    pub invisible: u32,
    /// Nodes that cannot reach it until then (true time).
    pub outages: Vec<u64>,
    /// The broken variant for the mutation check: rows can be replaced and predecessors are not looked at.
    pub upsert: bool,
    /// Position of the last row, visible or not.
    end: Index,
    concealed: BTreeSet<Index>,
    /// The lease when each of the last rows was written.
    leases: VecDeque<(Index, Lease)>,
    /// Statements executed.
    pub statements: u64,
    /// Requests that get no answer from a node until then: its way to that table is broken, while all others answer.
    pub unheard: Vec<(NodeId, Kind, u64)>,
    /// Until then a node waits for such a read, and cannot vote.
    pub read_hangs_until: u64,
    /// Requests of a kind that take so long, of whichever node.
    pub slow: Option<(Kind, u64)>,
    /// The database does not have the machine.
    pub is_missing: bool,
    /// It has lost something at some time.
    pub has_lost: bool,
}

/// Whether a request is of a kind.
pub type Kind = fn(&LogRequest) -> bool;

/// So many rows can be taken back.
pub const LEASES: usize = 100;
/// How long the store waits for an answer.
const UNHEARD_NS: u64 = 5_000 * MS;

/// The memory store never waits.
pub fn now_or_never<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("the memory store does not wait"),
    }
}

impl FakeLog {
    pub fn new(genesis: &Entry, nodes: u16, dice: &mut Dice) -> FakeLog {
        let memory = Memory::new();
        now_or_never(memory.genesis(genesis.to_row())).expect("memory");
        FakeLog {
            memory,
            latency_ns: [200 * US, 600 * US, 2 * MS, 5 * MS][dice.between(0, 3) as usize],
            distances_ns: vec![0; usize::from(nodes)],
            early: BTreeMap::new(),
            replaced: 0,
            trouble: [20, 100, 1000][dice.between(0, 2) as usize],
            invisible: [5, 50, 1000][dice.between(0, 2) as usize],
            outages: vec![0; usize::from(nodes)],
            upsert: false,
            end: genesis.index,
            concealed: BTreeSet::new(),
            leases: VecDeque::new(),
            statements: 0,
            unheard: Vec::new(),
            read_hangs_until: 0,
            slow: None,
            is_missing: false,
            has_lost: false,
        }
    }

    /// Position of the last row, visible or not.
    pub fn end(&self) -> Index {
        self.end
    }

    /// Readers do not see the row at `index` for a while.
    pub fn conceal(&mut self, index: Index) {
        self.concealed.insert(index);
        self.memory.conceal(index);
    }

    pub fn lease(&self) -> Lease {
        now_or_never(self.memory.watch()).expect("memory").0
    }

    /// As it was when the last row was written.
    pub fn last_row_lease(&self) -> Lease {
        self.leases.back().expect("there is a row").1
    }

    /// The newest `rows` are gone, at most [`LEASES`], and what became of the lease since.
    pub fn take_back(&mut self, rows: u64) {
        let kept = self.leases.len() - rows as usize;
        self.leases.truncate(kept);
        let &(end, lease) = self.leases.back().expect("more than one row is there");
        self.memory.take_back(end.next(), lease);
        (self.end, self.has_lost) = (end, true);
    }

    /// Another database is at the same address; `None`: an empty one.
    pub fn replace(&mut self, memory: Option<Memory>) {
        (self.is_missing, self.has_lost) = (memory.is_none(), true);
        self.memory = memory.unwrap_or_default();
        self.concealed.clear();
        self.early.clear();
        self.leases.clear();
        self.end = now_or_never(self.memory.head()).map_or(Index(0), |head| head.index);
    }

    /// The log was cleared, and goes on after `end`.
    pub fn restart_at(&mut self, end: Index) {
        self.leases.clear();
        self.end = end;
    }

    /// The entries that have got into the log since the last call.
    pub fn advance(&mut self) -> Vec<Entry> {
        let mut new = Vec::new();
        while let Some(row) = self.memory.committed(self.end.next()) {
            self.end = row.index;
            self.leases.push_back((row.index, self.lease()));
            if self.leases.len() > LEASES {
                self.leases.pop_front();
            }
            new.push(Entry::decode(&row).expect("nodes append entries"));
        }
        self.early.retain(|index, _| *index > self.end);
        new
    }

    pub fn reveal(&mut self, index: Index) {
        self.concealed.remove(&index);
        self.memory.reveal(index);
    }

    pub fn all_visible(&self) -> bool {
        self.concealed.is_empty()
    }

    /// As a node reads: an end that is none, because the rest was removed, is told apart.
    fn tail(&self, from: Index, limit: u32) -> Result<LogReply, LogError> {
        let rows = now_or_never(self.memory.tail(from, limit))?;
        let oldest = now_or_never(self.memory.agreed())?.first().map(|header| header.index);
        match oldest {
            Some(oldest) if rows.is_empty() && oldest > from => Err(LogError::Trimmed { asked: from, oldest }),
            _ => Ok(LogReply::Tail(rows)),
        }
    }

    /// Nothing goes wrong from now on.
    pub fn heal(&mut self) {
        self.trouble = u32::MAX;
        self.invisible = u32::MAX;
        self.outages.fill(0);
        self.unheard.clear();
    }

    /// How long a statement of `node` takes when nothing goes wrong.
    pub fn takes_ns(&self, node: NodeId, dice: &mut Dice) -> u64 {
        self.distances_ns[usize::from(node.0)] + dice.latency(self.latency_ns)
    }

    pub fn fate(&mut self, node: NodeId, request: &LogRequest, now: u64, dice: &mut Dice) -> Fate {
        let is_unheard = |(of, kind, until): &(NodeId, Kind, u64)| *of == node && now < *until && kind(request);
        if self.unheard.iter().any(is_unheard) {
            if matches!(request, LogRequest::Tail { .. }) {
                self.read_hangs_until = now + UNHEARD_NS;
            }
            return Fate {
                effect_after: None,
                answer_after: UNHEARD_NS,
                answered: false,
            };
        }
        if let Some((kind, takes)) = self.slow
            && kind(request)
        {
            return Fate {
                effect_after: Some(takes / 2),
                answer_after: takes,
                answered: true,
            };
        }
        let out_until = self.outages[usize::from(node.0)];
        if out_until > now {
            // It hangs for a while, as long as the outage at most.
            let hangs = dice.between(MS, 300 * MS).min(out_until - now);
            let lands = dice.one_in(10).then(|| hangs + dice.between(0, 200 * MS));
            return Fate {
                effect_after: lands,
                answer_after: hangs,
                answered: false,
            };
        }
        let mut answer_after = self.takes_ns(node, dice);
        if dice.one_in(self.trouble) {
            answer_after += dice.between(1, 4) * self.latency_ns; // 40001: tried again by the store
        }
        let effect_after = answer_after / 2;
        if !dice.one_in(self.trouble) {
            return Fate {
                effect_after: Some(effect_after),
                answer_after,
                answered: true,
            };
        }
        let effect_after = match dice.between(0, 2) {
            0 => None,
            1 => Some(effect_after),
            _ => Some(answer_after + dice.between(0, 300 * MS)),
        };
        Fate {
            effect_after,
            answer_after,
            answered: false,
        }
    }

    /// Do it. The second value is the entries that got into the log by it. The only error is that the log was trimmed.
    pub fn execute(
        &mut self,
        node: NodeId,
        incarnation: u64,
        request: &LogRequest,
    ) -> (Result<LogReply, LogError>, Vec<Entry>) {
        self.statements += 1;
        let log = &self.memory;
        let reply: Result<LogReply, LogError> = match request.clone() {
            LogRequest::Tail { from, limit } => self.tail(from, limit),
            LogRequest::Watch => now_or_never(log.watch()).map(|(lease, head)| LogReply::Watch(lease, head)),
            LogRequest::Take { seen, lease } => {
                now_or_never(log.take(seen, node, incarnation, lease)).map(LogReply::Take)
            }
            LogRequest::Renew { term, lease } => now_or_never(log.renew(term, node, lease)).map(LogReply::Renew),
            LogRequest::Barrier(row) | LogRequest::Append { row, .. } if self.upsert => {
                log.overwrite(row.clone());
                let entry = Entry::decode(&row).expect("nodes append entries");
                return (Ok(LogReply::Appended(Appended::Committed)), vec![entry]);
            }
            LogRequest::Barrier(row) => now_or_never(log.barrier(row)).map(LogReply::Appended),
            LogRequest::Append { row, ahead } => now_or_never(log.append_ahead(row, ahead)).map(LogReply::Appended),
        };
        let mut new = Vec::new();
        if let (
            Ok(LogReply::Appended(Appended::Committed)),
            LogRequest::Barrier(row) | LogRequest::Append { row, .. },
        ) = (&reply, request)
        {
            self.replaced += u64::from(self.early.insert(row.index, row.id).is_some_and(|id| id != row.id));
            new = self.advance();
        }
        (reply, new)
    }
}
