//! Confirms a checkpoint that each node keeps in its own [copy](crate::copies). No block crosses the network.

use quorate_protocol::log::{Index, LogError};
use tokio::time::{Instant, sleep};

use super::checkpoints::Pending;
use super::service::RETRY_AFTER;
use super::{Etcd, archives, keys};
use crate::copies::lacking_hosts;
use crate::{AGREED, Header, STORING, Store, WHOLE};

impl Etcd {
    /// See [`AnyLog::confirm_copies`](crate::AnyLog::confirm_copies).
    pub(crate) async fn confirm_copies(&self, header: &Header, stored: Option<Index>) -> Result<bool, LogError> {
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
            let ask = |member: usize| async move { self.keeps(member, marker, named, true).await.ok() };
            let questions = Vec::from_iter(members.iter().copied().map(ask));
            let Some(lacking) = lacking_hosts(questions, begun.elapsed()).await else {
                return self.change_pending(claim, |it| it.header.state = WHOLE).await;
            };
            if self.is_replaced(claim).await? {
                return Ok(false);
            }
            if begun.elapsed() >= self.time_limit {
                let names = Vec::from_iter(lacking.iter().map(|at| self.client.name(members[*at]))).join(", ");
                return Err(LogError::Unavailable(format!(
                    "too few hosts have the checkpoint: the node and the member must run this version on {names}"
                )));
            }
            sleep(RETRY_AFTER).await;
        }
    }
}
