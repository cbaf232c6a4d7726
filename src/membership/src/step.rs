//! What a member does next. A step may fail, and the power may fail after any of them: the next look shows what has happened.

use std::net::SocketAddr;

use crate::version::Misfit;
use crate::{Epoch, Listed, Record, Roster};

/// One action. `at` names the etcd that gets the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// There is nothing to do now.
    Wait(Reason),
    /// Replace the record.
    Write(Record),
    /// Clear the way for new data of etcd, which does not run. Then replace the record.
    Reset(Discard, Record),
    /// Remove the order.
    DropOrder,
    /// Start etcd.
    Start(Begin),
    /// Let another member lead, and stop etcd.
    Stop,
    /// Put the archive's machine into the new cluster, and the roster last.
    Seed {
        /// The founder's. Its entry must not lie beyond the archive's, or later settings would not count.
        roster: Roster,
        /// See [`Stage::Provisional`](crate::Stage::Provisional).
        is_provisional: bool,
    },
    /// Write the generation, for which clients wait.
    Open(u64),
    /// Add this host as a learner.
    Add {
        /// See above.
        at: SocketAddr,
    },
    /// Let a learner vote. etcd refuses until it has caught up.
    Promote {
        /// See above.
        at: SocketAddr,
        /// The learner.
        id: u64,
    },
    /// Take a member out of etcd.
    Remove {
        /// See above.
        at: SocketAddr,
        /// The member.
        id: u64,
    },
    /// Tell the others that the member with this id has this host's address.
    Readdress(u64),
    /// Replace the first epoch by the second, unless it has changed.
    NewEpoch(Epoch, Epoch),
    /// Clear etcd's alarms. One whose cause remains comes back.
    Disarm,
    /// This host is no member any more.
    End,
}

/// What becomes of a member's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Discard {
    /// etcd's data is that of no present member, or there is none. It is deleted.
    Unused,
    /// The others have all that etcd's data had. It is kept until the next repair.
    Broken,
    /// etcd's data is set aside for good. The archive is the source of a new store.
    Etcd,
    /// etcd's data and the archive are set aside for good: they may have a history that the store lacks.
    History,
}

/// How etcd starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Begin {
    /// As the only member of a new cluster.
    Found,
    /// As a new member; it is one of these.
    Join(Vec<Listed>),
    /// With its data.
    Again,
}

/// Why a member has nothing to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// It votes in a store that works.
    #[error("it votes")]
    Well,
    /// Its etcd runs, and has no quorum yet.
    #[error("it waits for a quorum")]
    NoQuorum,
    /// It has no data, and no store can add it.
    #[error("this member cannot join yet: the other members have no quorum")]
    NoStore,
    /// It has given its store up, and the other one has no quorum.
    #[error("another host has a later store, which has no quorum: start its hosts, or run `quorate db recover`")]
    Outranked,
    /// Its store is provisional, and the command has ended.
    #[error("`quorate db recover` was interrupted on this host: run it again, or start the other hosts")]
    Interrupted,
    /// etcd takes one learner at a time.
    #[error("this member cannot join yet: another one is joining")]
    Queued,
    /// Its settings are later than the store's, or from a history that was given up.
    #[error(
        "this member cannot join yet: the nodes have not announced it; if `quorate status` there lacks this host, add it again"
    )]
    Unannounced,
    /// Its etcd does not fit.
    #[error("this member cannot join: {0}")]
    Misfit(Misfit),
    /// Its data differs from that of another voter, and no majority tells which is damaged.
    #[error("its etcd has other data than another member's: start all hosts, or run `quorate db recover --replace`")]
    Differs,
}
