//! What a node knows of the members of the built-in store, and the one thing that it asks of them.

use std::sync::Arc;
use std::time::Duration;

use quorate_store::AnyLog;
use quorate_store::etcd::status::MemberStatus;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tracing::info;

/// How often the members are asked.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// With another store, it has nothing to do. Dropping it ends its tasks.
pub(super) struct Members {
    seen: watch::Receiver<Vec<MemberStatus>>,
    leaves: Arc<Notify>,
    _tasks: JoinSet<()>,
}

impl Members {
    /// For the node called `name`, whose member has the same name.
    pub(super) fn start(log: &Arc<AnyLog>, name: String) -> Members {
        let ((tell, seen), leaves, mut tasks) = (watch::channel(Vec::new()), Arc::new(Notify::new()), JoinSet::new());
        let (log, told) = (Arc::clone(log), Arc::clone(&leaves));
        tasks.spawn(async move {
            let AnyLog::Etcd(store) = &*log else { return };
            let ask = async {
                loop {
                    tell.send_replace(store.members().await);
                    tokio::time::sleep(ASK_EVERY).await;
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
            tokio::join!(ask, leave);
        });
        Members {
            seen,
            leaves,
            _tasks: tasks,
        }
    }

    /// As of a moment ago.
    pub(super) fn status(&self) -> Vec<MemberStatus> {
        self.seen.borrow().clone()
    }

    /// This host is drained, so another one should lead the store.
    pub(super) fn leave(&self) {
        self.leaves.notify_one();
    }
}
