//! Confirms a checkpoint that each node keeps in its own [copy](crate::copies). No block crosses the network.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_membership::keeping::{Keeps, is_whole};
use quorate_protocol::log::{Index, LogError};
use tokio::time::{Instant, sleep};

use super::checkpoints::Pending;
use super::service::RETRY_AFTER;
use super::{Etcd, archives, keys};
use crate::{AGREED, Header, STORING, Store, WHOLE};

/// Half of the hosts wait so long for a further one.
const HALF_WAITS: Duration = Duration::from_secs(5);

impl Etcd {
    /// Makes `header` the pending checkpoint, and that whole when enough hosts have it on disk. `stored`: the newest one that the log
    /// counts. Returns false if a later one has replaced it.
    ///
    /// # Errors
    /// Too few hosts have it after this handle's time limit.
    #[doc(hidden)]
    pub async fn confirm_copies(&self, header: &Header, stored: Option<Index>) -> Result<bool, LogError> {
        let (marker, before, listed) = self.find(header.index).await?;
        if listed.is_some_and(|it| it.state >= WHOLE && it.digest == header.digest) {
            return Ok(true); // this node has started again before it could report that
        }
        let is_unmarked = |it: &Pending| Some(it.header.index) == stored && it.header.state == WHOLE;
        if let Some(earlier) = before.pending.filter(is_unmarked) {
            self.raise(earlier.header.index, AGREED).await?;
        }
        let (claim, named, begun) = (keys::random()?, (header.index, header.digest), Instant::now());
        let pending = Pending {
            header: Header {
                state: STORING,
                description: Vec::new(),
                ..*header
            },
            archive: String::new(),
            claim,
            is_uploaded: false,
        };
        if !self.claim(pending, self.state().await?.newest).await? {
            return Ok(false);
        }
        loop {
            let members = archives(&self.client, self.time_limit).await?;
            let ask = async |(at, member): (usize, usize)| (at, self.keeps(member, marker, named, true).await.ok());
            let mut asked: FuturesUnordered<_> = members.iter().copied().enumerate().map(ask).collect();
            let mut answers = vec![Some(Keeps::Coming); members.len()];
            while let Some((at, answer)) = asked.next().await {
                answers[at] = answer;
                if is_whole(&answers, begun.elapsed() < HALF_WAITS) {
                    return self.change_pending(claim, |it| it.header.state = WHOLE).await;
                }
            }
            if self.state().await?.pending.is_none_or(|now| now.claim != claim) {
                return Ok(false);
            }
            if begun.elapsed() >= self.time_limit {
                let lacks =
                    |(_, answer): &(&usize, Option<Keeps>)| !matches!(answer, Some(Keeps::InCopy | Keeps::InTables));
                let lacking = members.iter().zip(answers).filter(lacks);
                let names = Vec::from_iter(lacking.map(|(member, _)| self.client.name(*member))).join(", ");
                return Err(LogError::Unavailable(format!(
                    "too few hosts have the checkpoint: the node and the member must run this version on {names}"
                )));
            }
            sleep(RETRY_AFTER).await;
        }
    }
}
