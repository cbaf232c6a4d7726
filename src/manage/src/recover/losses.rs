//! What a recovery loses, and whether the operator has accepted that.

use std::time::{Duration, Instant};

use quorate_guest::recovery::{self, restore::Plan};
use quorate_guest::settings::Store;
use quorate_node::admin::{self, PeerStatus};

use super::Own;
use crate::{Exit, Failure};

/// A node sends something over each link within this time.
const HEARD_WITHIN: Duration = Duration::from_secs(3);

impl Own<'_> {
    /// What the nodes have run beyond `plan`, or may have; and how long that is known to be.
    pub(super) fn losses(&self, plan: &Plan) -> (u64, Vec<String>) {
        let (last, reached) = (&plan.last, &self.reached);
        let mut losses = self.remains.map_or(Vec::new(), |it| it.losses.clone());
        losses.extend(self.unknown_quorum.iter().map(|hosts| {
            format!(
                "{} can form a quorum without this host, and their entries cannot be read: they may have answered clients for any time",
                hosts.join(" and ")
            )
        }));
        let lost_ns = reached.time.0.saturating_sub(last.grant.until.0);
        if reached.index > last.index {
            let (from, to, long) = (last.index.next().0, reached.index.0, recovery::seconds(lost_ns));
            losses.push(match self.remains {
                Some(_) => format!("the guest goes back by {long}, to before it needed a lost block"),
                None => format!("this node's copy lacks the last {long} that it has executed, entries {from} to {to}"),
            });
        }
        if !reached.is_certain() {
            losses.push(
                "this host went down while its node was running, or its copy is damaged: it may lack the last second"
                    .to_owned(),
            );
        }
        // Beside a database, one node is enough to go on at any time. With --replace, the operator says that this one has stopped last.
        let may_any_serve = !matches!(self.config.cluster.store, Store::Etcd(_)) && !self.arguments.replace;
        let heard = self.heard();
        for (id, node) in self.config.cluster.current_nodes() {
            let (name, served) = (&node.name, plan.ready.as_ref().is_none_or(|ready| ready.contains(&id)));
            match heard.iter().find(|peer| peer.node == *name).and_then(|peer| peer.known) {
                Some(known) if known > last.index.0.max(reached.index.0) => {
                    losses.push(format!(
                        "node {name} has executed entry {known}, but its copy lacks that entry"
                    ));
                }
                None if (served || may_any_serve) && id != self.config.me => {
                    losses.push(format!(
                        "node {name} may have executed later entries, and this node cannot reach it"
                    ));
                }
                _ => {}
            }
        }
        (lost_ns, losses)
    }

    /// The nodes from which this one hears now. The link to a host that has just been cut off still counts as up.
    fn heard(&self) -> Vec<PeerStatus> {
        let look = || admin::client::status(&self.config.admin.socket).map_or(Vec::new(), |status| status.peers);
        let (before, begun) = (look(), Instant::now());
        loop {
            let mut now = look();
            now.retain(|peer| peer.link_up);
            let has_sent = |peer: &PeerStatus| {
                before
                    .iter()
                    .any(|it| it.node == peer.node && it.traffic.bytes_in != peer.traffic.bytes_in)
            };
            if now.iter().all(has_sent) || begun.elapsed() > HEARD_WITHIN {
                now.retain(has_sent);
                return now;
            }
            std::thread::sleep(HEARD_WITHIN / 100);
        }
    }

    pub(super) fn accept(&self, losses: &[String]) -> Result<(), Failure> {
        if losses.is_empty() || self.arguments.accept_data_loss {
            return Ok(());
        }
        let hears_all =
            self.peers.iter().filter(|peer| peer.link_up).count() + 1 == self.config.cluster.current_nodes().count();
        let fix = match (self.arguments.from_database, hears_all) {
            _ if self.remains.is_some() => {
                "start the other hosts, or try `quorate backup mend`; if neither helps, add --accept-data-loss"
            }
            _ if self.unknown_quorum.is_some() => {
                "start these hosts, or reconnect this one to them. Only if they are lost for good, make sure that they are off, and add \
                 --accept-data-loss"
            }
            (true, _) => "add --accept-data-loss; or omit --from-database to keep the nodes' state",
            (false, true) => "run the command on the other hosts; if none of them loses less, add --accept-data-loss",
            (false, false) => {
                "start as many nodes as you can, including this one: they wait without serving. If this message \
                 persists, add --accept-data-loss"
            }
        };
        Err(Failure::unchanged(Exit::Data, losses.join(";\n  "), fix))
    }
}
