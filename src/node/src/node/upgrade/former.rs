//! Decides whether this program may go on from a state of the former CPU engine, which computed other results.
//!
//! The entries after that state have been executed and answered. If this engine computes something else from them, the guest picks
//! other sequence numbers and keys than its clients have seen, and drops the requests that it once acknowledged. So the entries run once
//! on trial, and a difference counts if frames follow the last equal vote. All other inputs do not depend on the guest's answers.
//!
//! Every node decides alone, and all decide alike: once some have gone on, their newest vote is equal to this node's digest.
//!
//! The log still names the former version afterwards. But its program must never run these entries again, even if it is installed later:
//! it would take an older checkpoint, and compute something else in its turn.

use std::time::{Duration, Instant};

use quorate_guest::checkpoint::{LoadError, Trust, load};
use quorate_guest::state::Guest;
use quorate_protocol::log::{Entry, Index, Keys, LogError};
use quorate_protocol::replica::Start;
use quorate_protocol::replica::cluster_state::ClusterState;
use quorate_store::AnyLog;
use quorate_store::heartbeats::{Heartbeats, Seen};
use tracing::{info, warn};

use super::comparing::{PAGE, Shadow};
use crate::node::executor::{Compared, GuestProcess};
use crate::node::{NodeError, build, tail};

/// Nodes that run append more often than this.
const SILENCE: Duration = Duration::from_secs(3);
/// They vote once a second, so a log that grows for this long without a vote will have none.
const VOTE_WITHIN: Duration = Duration::from_secs(30);
const READ_EVERY: Duration = Duration::from_millis(100);

/// What the entries after a state of the former engine allow.
pub(in crate::node) enum Verdict {
    /// The newest vote is equal to this program's digest.
    Equal,
    /// Another result would lose nothing after this entry, which is the newest that is known to be equal.
    Harmless(Index),
    /// It could.
    Doubtful(Index),
}

impl Verdict {
    /// # Errors
    /// Only the former program can go on.
    pub(in crate::node) fn go_on(self) -> Result<(), NodeError> {
        match self {
            Verdict::Equal => info!("this program computes the digests that the nodes voted for"),
            Verdict::Harmless(Index(after)) => warn!(
                after,
                "this program may compute a different state; the guest has received no frames since, and continues \
                 with all its other inputs"
            ),
            Verdict::Doubtful(after) => {
                let program = build::former_program();
                return Err(NodeError::FormerEngine { after, program });
            }
        }
        Ok(())
    }
}

/// Whether the former engine computed the checkpoint at `index`. `None`: the database has lost it, or it is damaged.
async fn has_stored(log: &AnyLog, index: Index) -> Result<Option<bool>, LogError> {
    match load::described(log, index).await {
        Ok((_, description)) => Ok(Guest::is_of_former_engine(&description).ok()),
        Err(LoadError::Log(error)) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Whether the former engine computed the state at `start`.
pub(in crate::node) async fn has_computed(log: &AnyLog, start: &Start) -> Result<bool, LogError> {
    match start.end.index {
        Index(0) => Ok(start.roll.version().is_some_and(build::is_former)),
        index => Ok(has_stored(log, index).await? == Some(true)),
    }
}

/// Who has run a machine since a checkpoint that names the former version.
pub(in crate::node) enum Runner {
    /// The program that the log names.
    Named,
    /// This one, as far as this host can tell.
    This,
    /// Another one wrote the last heartbeat: in the former one's place, or after a switch.
    Unknown,
}

pub(in crate::node) async fn runner(log: &AnyLog, trust: Trust<'_>, genesis: &Entry) -> Result<Runner, LogError> {
    let newest = load::newest_vouched(log, trust).await?;
    let named = match newest {
        Some(_) => load::version(log, trust).await?,
        None => ClusterState::at(genesis).version().cloned(),
    };
    let Some(named) = named.filter(build::is_former) else {
        return Ok(Runner::Named);
    };
    if build::runs(&named) || matches!(newest, Some(index) if has_stored(log, index).await? == Some(false)) {
        return Ok(Runner::This);
    }
    let last = log.heartbeats().await?.into_iter().min_by_key(|seen| seen.age_ms);
    let is_other = |seen: Seen| seen.heartbeat.version.split('+').next() != Some(named.as_str());
    Ok(if last.is_some_and(is_other) {
        Runner::Unknown
    } else {
        Runner::Named
    })
}

/// Executes the log after `start` with a guest that is used up by this.
pub(in crate::node) async fn try_log(
    log: &AnyLog,
    keys: &Keys,
    (warm, start): (GuestProcess, Start),
) -> Result<Verdict, NodeError> {
    let entry = start.end.index.0;
    info!(
        entry,
        "a different CPU engine computed this state: verifying the entries after it"
    );
    let mut shadow = Shadow::start(warm, start.end, Index(u64::MAX)).map_err(|error| NodeError::Io {
        what: "start a thread".into(),
        error,
    })?;
    let followed = follow(&mut shadow, log, keys).await;
    shadow.discard();
    let (compared, is_running) = followed?;
    Ok(match compared.newest {
        Some((_, true)) => Verdict::Equal,
        _ if is_running || compared.frame_at > Some(compared.after) => Verdict::Doubtful(compared.after),
        _ => Verdict::Harmless(compared.after),
    })
}

/// Follows the log until its newest vote is equal, or it stands still. `true`: nodes are running, and have voted otherwise.
async fn follow(shadow: &mut Shadow, log: &AnyLog, keys: &Keys) -> Result<(Compared, bool), NodeError> {
    let mut compared = to_the_end(shadow, log, keys).await?;
    let (end, since, mut grown_at) = (shadow.end.index, Instant::now(), Instant::now());
    loop {
        match compared.newest {
            Some((_, true)) => return Ok((compared, false)),
            Some((index, false)) if index > end => return Ok((compared, true)),
            _ if grown_at.elapsed() > SILENCE || since.elapsed() > VOTE_WITHIN => return Ok((compared, false)),
            _ => tokio::time::sleep(READ_EVERY).await,
        }
        let before = shadow.end.index;
        compared = to_the_end(shadow, log, keys).await?;
        if shadow.end.index > before {
            grown_at = Instant::now();
        }
    }
}

async fn to_the_end(shadow: &mut Shadow, log: &AnyLog, keys: &Keys) -> Result<Compared, NodeError> {
    loop {
        let rows = tail(log, shadow.end.index.next(), PAGE).await?;
        let compared = shadow.execute(&rows, keys).await?;
        if rows.len() < PAGE as usize {
            return Ok(compared);
        }
    }
}
