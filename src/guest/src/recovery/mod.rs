//! What a node does about a database that lacks entries which the node has run.
//!
//! Whatever a client saw acknowledged is in an entry that some node has run. So a node follows a log only if the log has the highest
//! entry that the node has run ([`judge`]). If it does not, the entries are written again from the node's journal: by the node itself
//! after a failover of the database ([`mend`]), or with the node's checkpoint by `quorate db recover` ([`restore`]).
//!
//! An operator can give entries up instead. That begins a new **era** of terms, so that a node that is away learns of it whenever it
//! comes back, and without any further table.

pub mod rescue;
pub mod restore;
mod resume;
pub mod salvage;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::log::{AgreedTime, Appended, Entry, Index, Lease, Log, LogError, NodeId, Term};
use quorate_store::{self as store, AnyLog, AtHand, ERA_TERMS, Missing, Page, Restore, Store};

use crate::checkpoint::load::GAP;
use crate::copy::{Directory, Reached, journal};

/// Rows in one read.
const PAGE: u32 = 128;

/// How a log relates to what a node has run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// It has all of that.
    Whole,
    /// It lacks some, and the node has to forget that: an operator has accepted the loss, or the sequencer has told this node other
    /// entries than it appended.
    GivenUp,
    /// `quorate db recover` is writing it, was interrupted, or has moved the machine to another database.
    Recovering,
    /// It ends with this earlier entry.
    Older(Box<Entry>),
    /// It has other entries from this one on, if not from an earlier one; the node's began at this agreed time.
    Other(Index, AgreedTime),
}

impl Standing {
    /// How much of the guest's life is lost if the node that has `reached` an entry goes on with this log, in nanoseconds.
    #[must_use]
    pub fn lost_ns(&self, reached: &Reached) -> u64 {
        match self {
            Standing::Older(last) => reached.time.0.saturating_sub(last.grant.until.0),
            Standing::Other(_, since) => reached.time.0.saturating_sub(since.0),
            Standing::Whole | Standing::GivenUp | Standing::Recovering => 0,
        }
    }

    /// What is wrong, for people; `None`: nothing.
    #[must_use]
    pub fn describe(&self, reached: &Reached) -> Option<String> {
        let (own, later) = (reached.index.0, seconds(self.lost_ns(reached)));
        Some(match self {
            Standing::Whole | Standing::GivenUp => return None,
            Standing::Recovering => {
                "`quorate db recover` or `db move` is under way, was interrupted, or has moved the machine to another `store`"
                    .to_owned()
            }
            Standing::Older(last) => {
                let last = last.index.0;
                format!("the database ends at entry {last}, but this node has executed entry {own}, {later} later")
            }
            Standing::Other(Index(first), _) => {
                format!(
                    "the database's entries differ from the {later} that this node has executed from entry {first} to {own}"
                )
            }
        })
    }
}

/// What a database has under a machine's name.
#[derive(Debug)]
pub enum Found {
    /// The node's log.
    Log(Box<AnyLog>, Standing),
    /// Nothing, as this error says.
    Nothing(LogError),
    /// A log with another first entry.
    OtherLog,
}

/// Opens `machine` in the database at `url`, and compares it with the copy in `directory`, which has this first and last entry.
///
/// # Errors
/// Those of [`judge`].
pub async fn look(
    (url, machine, time_limit): (&str, &str, Duration),
    directory: &Directory,
    (genesis, reached): (&Entry, &Reached),
) -> Result<Found, LogError> {
    let found = async {
        let log = store::open(url, machine, time_limit, Missing::Refuse).await?;
        if log
            .tail(Index(0), 1)
            .await?
            .first()
            .is_some_and(|first| first.id != genesis.id)
        {
            return Ok(Found::OtherLog);
        }
        let standing = judge(&log, reached, journal::entries(directory)).await?;
        Ok::<_, LogError>(Found::Log(Box::new(log), standing))
    };
    match found.await {
        Err(error) if error.is_missing() => Ok(Found::Nothing(error)),
        found => found,
    }
}

/// Why a node cannot load the newest checkpoint of `log`, if only the nodes have its blocks. One whose `copy` is as new needs none.
///
/// # Errors
/// The database cannot be read.
pub async fn blocks_are_missing(log: &AnyLog, copy: Option<&Directory>) -> Result<Option<String>, LogError> {
    if log.at_hand().await? == AtHand::Gap {
        return Ok(Some(GAP.to_owned()));
    }
    let own = copy.and_then(Directory::kept).map(|kept| kept.entry.index);
    let newest = log.agreed().await?.pop().map(|newest| newest.index);
    match newest.filter(|newest| Some(*newest) > own) {
        Some(index) => why_unreadable(log, index).await,
        None => Ok(None),
    }
}

/// `None`: the database has the blocks of the checkpoint at `index`, or a node sends them.
async fn why_unreadable(log: &AnyLog, index: Index) -> Result<Option<String>, LogError> {
    if !log.lacks_blocks(index).await? {
        return Ok(None);
    }
    match log.blocks(index, None, 1).await {
        Err(LogError::Unavailable(why)) => Ok(Some(why)),
        found => found.map(|_| None),
    }
}

/// Removes the checkpoints that a restored dump lists although the nodes have given up their blocks. The newest one always stays.
///
/// # Errors
/// The database.
pub async fn remove_expired_checkpoints(log: &AnyLog) -> Result<(), LogError> {
    // From the newest on: each one that this host lacks may cost a timeout for every host that is down.
    for [earlier, later] in log.agreed().await?.array_windows().rev() {
        if why_unreadable(log, earlier.index).await?.is_some() {
            while log.remove(Page::Checkpoints, later.index, 1).await?.is_some() {}
            break;
        }
    }
    Ok(())
}

/// [`Found::Nothing`] for people. The error's own advice is for a new machine.
#[must_use]
pub fn describe_nothing(why: &LogError, reached: &Reached) -> String {
    let why = why.to_string();
    let (why, own) = (why.trim_end_matches(": run `quorate db migrate`"), reached.index.0);
    format!("the database does not have the machine ({why}), but this node has executed it up to entry {own}")
}

/// A span of agreed time, for people.
#[must_use]
pub fn seconds(ns: u64) -> String {
    let ms = ns.div_ceil(1_000_000);
    format!("{}.{:03} seconds", ms / 1000, ms % 1000)
}

/// Compares `log` with what a node has `reached`. `journal`: the node's entries, which are only read if something is wrong.
///
/// # Errors
/// The database cannot be read, or its last entry is damaged.
pub async fn judge(
    log: &impl Log,
    reached: &Reached,
    journal: impl Iterator<Item = Entry>,
) -> Result<Standing, LogError> {
    let (lease, head) = log.watch().await?;
    if lease.incarnation == Lease::RECOVERING {
        return Ok(Standing::Recovering);
    }
    let index = head.index.min(reached.index);
    let last = match log.tail(index, 1).await?.first().map(Entry::decode) {
        Some(Ok(last)) if last.chain != reached.chain => last,
        Some(Err(error)) if index < reached.index => {
            let what = error.to_string();
            return Err(LogError::Damaged { index, what });
        }
        None if index < reached.index => return Err(LogError::Unavailable("its log has just changed".into())),
        // One that was removed is older than a checkpoint, and one that is damaged is found by whoever needs it.
        _ => return Ok(Standing::Whole),
    };
    if lease.term.0 / ERA_TERMS > reached.term.0 / ERA_TERMS {
        return Ok(Standing::GivenUp);
    }
    Ok(match first_other(log, journal, &last).await? {
        Some((own, other)) if is_lie(log, &own, &other).await? => Standing::GivenUp,
        Some((own, other)) => Standing::Other(own.index, own.grant.until.min(other.grant.until)),
        None if last.index < reached.index => Standing::Older(Box::new(last)),
        None => Standing::Other(last.index, last.grant.until.min(reached.time)),
    })
}

/// Whether one sequencer has told the node `own` and appended `other`. Their term alone does not show that: a database that loses a
/// barrier and the lease may give the same node the same term again. But nodes take a barrier only from the database.
async fn is_lie(log: &impl Log, own: &Entry, other: &Entry) -> Result<bool, LogError> {
    if (own.term, own.author, own.previous) != (other.term, other.author, other.previous) {
        return Ok(false);
    }
    let before = log.tail(Index(own.index.0.saturating_sub(1)), 1).await?;
    Ok(before.first().is_some_and(|before| before.term == own.term))
}

/// The first entry of `journal` in whose place the log has another one, up to the log's entry `last`; and that other one.
async fn first_other(
    log: &impl Log,
    journal: impl Iterator<Item = Entry>,
    last: &Entry,
) -> Result<Option<(Entry, Entry)>, LogError> {
    let mut page = BTreeMap::new();
    for own in journal.filter(|own| own.index <= last.index) {
        if !page.contains_key(&own.index) {
            let rows = log.tail(own.index, PAGE).await?.into_iter();
            page = rows.map(|row| (row.index, row)).collect();
        }
        let other = page.get(&own.index).and_then(|row| Entry::decode(row).ok());
        if let Some(other) = other.filter(|other| other.chain != own.chain) {
            return Ok(Some((own, other)));
        }
    }
    Ok(None)
}

/// Those entries of `journal` that follow `last` without a gap.
pub fn following<J: Iterator<Item = Entry>>(last: &Entry, journal: J) -> impl Iterator<Item = Entry> + use<J> {
    let mut chain = last.chain;
    journal.filter(move |entry| {
        let follows = entry.fits(chain);
        if follows {
            chain = entry.chain;
        }
        follows
    })
}

/// Appends the entries of `journal` that follow `last`, with which `log` ends. These are fenced like any others, so several nodes may
/// do it at once. Returns the last one that the log has now: it stops where somebody has put another one.
///
/// # Errors
/// The database.
pub async fn mend(
    log: &impl Restore,
    last: &Entry,
    reached: &Reached,
    journal: impl Iterator<Item = Entry>,
) -> Result<Index, LogError> {
    // The lease and the counts of starts may be older, too. No term and no input's id may be used twice.
    log.raise_term(reached.term).await?;
    let (mut end, mut term, mut counted) = (last.index, last.term, BTreeMap::<NodeId, u64>::new());
    for entry in following(last, journal) {
        for id in entry.inputs.iter().map(|input| input.id) {
            if counted.insert(id.origin, id.incarnation) != Some(id.incarnation) {
                log.raise_incarnation(id.origin, id.incarnation).await?;
            }
        }
        let appended = match std::mem::replace(&mut term, entry.term) == entry.term {
            true => log.append(entry.to_row_again()).await?,
            false => log.barrier(entry.to_row_again()).await?,
        };
        if appended != Appended::Committed {
            break;
        }
        end = entry.index;
    }
    Ok(end)
}

/// Takes the lease, whoever has it, for an `incarnation` that no process has. `None`: somebody else was faster.
pub(crate) async fn take_lease(log: &impl Log, holder: NodeId, incarnation: u64) -> Result<Option<Term>, LogError> {
    take_in(log, log.watch().await?.0.term, holder, incarnation).await
}

/// The same if its term is still `term`.
pub(crate) async fn take_in(
    log: &impl Log,
    term: Term,
    holder: NodeId,
    incarnation: u64,
) -> Result<Option<Term>, LogError> {
    let seen = Lease {
        term,
        renewal: Lease::ANY_RENEWAL,
        ..Lease::default()
    };
    log.take(seen, holder, incarnation, Duration::ZERO).await
}

/// Gives up all that nodes have run beyond `log`; one of them has `reached` this.
///
/// # Errors
/// The database.
pub async fn accept_loss(log: &impl Restore, reached: &Reached) -> Result<(), LogError> {
    let (lease, head) = log.watch().await?;
    let era = lease.term.max(head.term).max(reached.term).0 / ERA_TERMS;
    log.raise_term(Term((era + 1) * ERA_TERMS)).await
}
