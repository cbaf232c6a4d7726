//! What a node that starts checks of the other nodes, by their heartbeats.

use std::time::Duration;

use quorate_guest::settings::Config;
use quorate_store::AnyLog;
use quorate_store::heartbeats::Heartbeats;
use tracing::warn;

use super::LOADING_MAX;
use crate::node::{NodeError, build as program, watched};

/// A node's number is its place in the list of nodes. If two hosts have different lists, two nodes may run under the same
/// number, and each would end the links of the other. The heartbeat of that number must not be another node's, unless it
/// stands still: then the node was renamed.
pub(super) async fn check_order(config: &Config, log: &AnyLog) -> Result<(), NodeError> {
    let of_another = async || {
        let rows = log.heartbeats().await?.into_iter();
        let mut mine = rows.filter(|seen| seen.heartbeat.node == config.me && seen.heartbeat.name != config.node);
        Ok::<_, NodeError>(mine.next())
    };
    let Some(before) = of_another().await? else {
        return Ok(());
    };
    tokio::time::sleep(3 * Duration::from_millis(config.cluster.detect.heartbeat_ms.get())).await;
    match of_another().await? {
        Some(seen) if seen.wrote_since(&[before]) => Err(NodeError::Order {
            other: seen.heartbeat.name,
            me: config.node.clone(),
        }),
        _ => Ok(()),
    }
}

/// Two builds may compute different states, and this node would be evicted. While others run another build, it waits: they are
/// being upgraded.
pub(super) async fn wait_for_one_build(config: &Config, log: &AnyLog) -> Result<(), NodeError> {
    let mut said = false;
    let differing = async || {
        let mut rows = log.heartbeats().await?;
        rows.retain(|seen| {
            let node = seen.heartbeat.node;
            let is_another = node != config.me && config.cluster.current_nodes().any(|(id, _)| id == node);
            is_another && program::differs(program::name(), &seen.heartbeat.version)
        });
        Ok::<_, NodeError>(rows)
    };
    loop {
        let before = differing().await?;
        if before.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(3 * Duration::from_millis(config.cluster.detect.heartbeat_ms.get())).await;
        let now = differing().await?;
        let Some(other) = now.iter().find(|seen| seen.wrote_since(&before)) else {
            return Ok(());
        };
        watched::busy_for(LOADING_MAX);
        watched::is_ready(); // or whoever restarts one node after the other would wait for this one
        watched::wait_for("waiting until all nodes run the same build");
        if !said {
            warn!(
                other = other.heartbeat.name,
                runs = other.heartbeat.version,
                here = program::name(),
                "a peer runs a different build: waiting until all peers are stopped or upgraded"
            );
            said = true;
        }
    }
}
