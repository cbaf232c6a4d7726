//! Decides when this host's etcd stands for election without waiting for its timeout.
//!
//! etcd has one timeout for a dead leader and for one whose disk pauses, and reads it only at its start. So that one is long, and the hosts
//! call an election when most voters have lost the leader or find it sick. Raft decides who wins, so a needless call costs only a pause.

use super::vitals::{HostId, Vitals};
use super::{Fitness, HostHealth, MS};

/// A candidate has so long to win, and so many commits of the slowest voter that it needs. It loses if it lacks an entry.
const TURN: u64 = 60 * MS;
const TURN_COMMITS: u64 = 4;
/// The turns double with each round, so often at most.
const DOUBLED_MAX: u32 = 5;
/// From one question to the answer to the next, each of which waits for the commit before it.
const SLACK_COMMITS: u64 = 4;
const SLACK_MAX: u64 = 4000 * MS;

/// What a voter's etcd says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Raft {
    /// Its own.
    pub id: u64,
    /// 0: it knows none.
    pub leader: u64,
    /// How many there are.
    pub voters: usize,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Election {
    /// When the present round has begun.
    since: Option<u64>,
    round: u32,
    /// This host's turn in it.
    pub due: Option<u64>,
    /// From that turn to the end of the round.
    length: u64,
}

/// The hosts that are heard and vote, the best leader first.
fn voters(hosts: &[HostHealth]) -> Vec<(Fitness, &Vitals)> {
    let mut all = Vec::from_iter(
        hosts
            .iter()
            .filter_map(|host| Some((host.fitness, host.vitals.as_ref()?))),
    );
    all.retain(|(_, vitals)| vitals.voter.is_some());
    all.sort_by_key(|(fitness, vitals)| (*fitness, vitals.is_witness, vitals.host));
    all
}

/// `None`: its host is not heard.
pub(super) fn leader(raft: Raft, hosts: &[HostHealth]) -> Option<&HostHealth> {
    hosts
        .iter()
        .find(|host| host.vitals.as_ref().is_some_and(|it| it.voter == Some(raft.leader)))
}

/// The host whose etcd most hosts follow.
#[must_use]
pub fn elected(hosts: &[HostHealth]) -> Option<&HostHealth> {
    let followers = |id: u64| {
        hosts
            .iter()
            .flat_map(|it| &it.vitals)
            .filter(|it| it.leader == Some(id))
            .count()
    };
    hosts.iter().find(|host| {
        host.vitals
            .iter()
            .flat_map(|it| it.voter)
            .any(|id| 2 * followers(id) > hosts.len())
    })
}

/// Whether this host wants another leader. `is_known`: the present one's host has ever been heard. `is_spared`: it may be slow.
pub(super) fn doubts(raft: Raft, is_known: bool, is_spared: bool, hosts: &[HostHealth]) -> bool {
    let Some(leader) = leader(raft, hosts) else {
        return is_known || raft.leader == 0;
    };
    let (voters, is_unfit) = (
        voters(hosts),
        leader.stalls() || leader.fitness == Fitness::Sick && !is_spared,
    );
    is_unfit && voters[0].0 == Fitness::Sound && 2 * (voters.len() - 1) > raft.voters
}

/// How much longer than usual a node waits for the store, by the slowest voter that a commit needs now. It is 0 if no majority is heard.
#[must_use]
pub fn slack(hosts: &[HostHealth]) -> u64 {
    SLACK_MAX.min(SLACK_COMMITS * commit(hosts, hosts.len()))
}

/// What a commit of most of so many voters can take now.
fn commit(hosts: &[HostHealth], count: usize) -> u64 {
    let mut waits = Vec::from_iter(
        voters(hosts)
            .iter()
            .map(|it| it.1.commit_us().max(it.1.disk.most_us.into())),
    );
    waits.sort_unstable();
    waits.get(count / 2).copied().unwrap_or(0)
}

impl Election {
    /// `raft`: of this host, if it [`doubts`].
    pub(crate) fn review(&mut self, me: HostId, raft: Option<Raft>, hosts: &[HostHealth], now: u64) {
        let voters = voters(hosts);
        let is_wanted = |raft: &Raft| {
            let agrees = |leader: u64| leader == raft.leader || leader == 0 || raft.leader == 0;
            2 * voters
                .iter()
                .filter(|it| it.1.host == me || it.1.doubts.is_some_and(agrees))
                .count()
                > raft.voters
        };
        let Some((raft, rank)) = raft.filter(is_wanted).zip(voters.iter().position(|it| it.1.host == me)) else {
            *self = Election::default();
            return;
        };
        let turn = (TURN + TURN_COMMITS * commit(hosts, raft.voters)) << self.round.min(DOUBLED_MAX);
        // Without a leader, an election may be under way.
        let since = *self.since.get_or_insert(now + if raft.leader == 0 { turn } else { 0 });
        let has_leader = voters.iter().any(|it| it.1.voter == Some(raft.leader));
        self.due = (!has_leader || voters[rank].0 == Fitness::Sound).then_some(since + rank as u64 * turn);
        self.length = (voters.len() - rank) as u64 * turn;
    }

    /// Whether it is this host's turn, which then counts as taken.
    pub(super) fn take_turn(&mut self, now: u64) -> bool {
        let is_due = self.due.take_if(|due| *due <= now).is_some();
        if is_due {
            (self.since, self.round) = (Some(now + self.length), self.round + 1);
        }
        is_due
    }
}
