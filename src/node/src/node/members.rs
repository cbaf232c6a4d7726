//! What a node knows of the members of the built-in store, and what it asks of them.

use std::sync::Arc;
use std::time::Duration;

use quorate_guest::settings::{Config, ConfigError};
use quorate_membership::report::HostReport;
use quorate_protocol::log::Index;
use quorate_store::AnyLog;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tracing::info;

use super::NodeError;

/// How often the members are asked.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// How often they are told who belongs to them: a store that was recovered has forgotten that.
const FOLLOW_EVERY: Duration = Duration::from_secs(30);

/// With another store, it has nothing to do. Dropping it ends its tasks.
pub(super) struct Members {
    seen: watch::Receiver<Vec<HostReport>>,
    asks: watch::Sender<()>,
    leaves: Arc<Notify>,
    _tasks: JoinSet<()>,
}

impl Members {
    /// For the node of `config`, whose member has the same name. The log has put settings into force at entry `revised_at`; the host's own
    /// may be from entries that were given up, and then they are not announced.
    pub(super) fn start(log: &Arc<AnyLog>, config: &Config, revised_at: Option<Index>) -> Members {
        let wanted = config.cluster.revision.and(config.cluster.membership());
        let wanted = wanted.filter(|wanted| Some(Index(wanted.entry)) == revised_at);
        let (name, witnesses) = (config.node.clone(), config.cluster.witnesses());
        let (wanted, witnesses) = (
            wanted.unwrap_or_default(),
            Vec::from_iter(
                witnesses
                    .into_iter()
                    .filter(|_| config.cluster.listed_witnesses.is_none())
                    .map(|it| it.name),
            ),
        );
        let ((tell, seen), leaves, mut tasks) = (watch::channel(Vec::new()), Arc::new(Notify::new()), JoinSet::new());
        let (log, told, (asks, mut asked)) = (Arc::clone(log), Arc::clone(&leaves), watch::channel(()));
        tasks.spawn(async move {
            let AnyLog::Etcd(store) = &*log else { return };
            let ask = async {
                loop {
                    tell.send_replace(store.reports().await);
                    let _ = tokio::time::timeout(ASK_EVERY, asked.changed()).await; // either way it is time
                }
            };
            let leave = async {
                loop {
                    told.notified().await;
                    if store.hand_over(&name).await {
                        info!("another host leads the store now");
                    }
                }
            };
            let follow = async {
                loop {
                    let followed = store.follow_beside(&wanted, &witnesses).await;
                    let pause = followed.map_or(ASK_EVERY, |()| FOLLOW_EVERY);
                    tokio::time::sleep(pause).await;
                }
            };
            tokio::join!(ask, leave, follow);
        });
        Members {
            seen,
            asks,
            leaves,
            _tasks: tasks,
        }
    }

    /// As of a moment ago.
    pub(super) fn reports(&self) -> Vec<HostReport> {
        self.seen.borrow().clone()
    }

    /// A host has come or gone.
    pub(super) fn ask_again(&self) {
        self.asks.send_replace(());
    }

    /// This host is drained, so another one should lead the store.
    pub(super) fn leave(&self) {
        self.leaves.notify_one();
    }
}

/// Refuses if another host runs this node now. A start here would count as a restart of that one, and the others would shut it out.
pub(super) async fn check_place(log: &AnyLog, config: &Config) -> Result<(), NodeError> {
    match log {
        AnyLog::Etcd(store) if store.has_moved(&config.node).await? => Err(NodeError::Config(ConfigError::Misfit {
            what: format!(
                "this host was removed: node {} runs at another address now",
                config.node
            ),
            fix: "if this host has that address, run `quorate node readdress` here; otherwise `quorate leave` clears it",
        })),
        _ => Ok(()),
    }
}
