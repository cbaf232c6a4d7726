//! Tells the monitor what this host's etcd knows, and lets that stand for election when the monitor says so.
//!
//! etcd's own hand-over needs the leader. So the member sends its etcd the message with which that ends: Raft's TimeoutNow (Ongaro,
//! "Consensus: Bridging Theory and Practice", section 3.10). If an etcd ignores it, its election timeout still works.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_membership::health::{Monitor, Raft};
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::{Board, LOOK_EVERY};
use crate::etcd::client::Client;
use crate::etcd::proto::{EtcdStatus, Message};
use crate::watch::Watch;

/// While the leader is in doubt. The pause grows with a twentieth of that time.
const ASK_EVERY: Duration = Duration::from_millis(5);
/// While clients wait for this etcd.
const CHECK_EVERY: Duration = Duration::from_millis(80);
const SENT_WITHIN: Duration = Duration::from_secs(1);
/// In `raftpb.MessageType`.
const TIMEOUT_NOW: u64 = 14;

pub(super) async fn run(watch: Watch, board: Board, (client, me): (Client, usize), mut tls: Arc<ClientConfig>) {
    Arc::make_mut(&mut tls).alpn_protocols.clear();
    let (mut changes, mut content_at) = (watch.changes(), Instant::now());
    loop {
        let limit = Duration::from_micros(watch.with(Monitor::ask_raft));
        let asked = timeout(limit, client.status_at(me)).await;
        watch.with(|monitor, now| monitor.note_raft_answer(asked.is_ok(), now));
        if let Ok(Ok(status)) = asked {
            let raft = Raft {
                id: status.origin.member,
                leader: status.leader,
                voters: board.get().report.voters.len(),
            };
            let campaigns = watch.with(|monitor, now| {
                monitor.note_raft(Some(raft).filter(|raft| raft.voters > 0 && !status.is_learner), now);
                // A candidate must know who votes, and older versions of etcd do not check that here.
                status.has_applied_all && monitor.campaigns(now)
            });
            if campaigns {
                let sent = timeout(SENT_WITHIN, campaign(client.url().members[me].raft(), &status, &tls)).await;
                match sent.map_err(io::Error::from).flatten() {
                    Ok(()) => info!("the store's leader is lost or sick, so this member stands for election"),
                    Err(error) => {
                        warn!(%error, "etcd takes no call for an election, so a failover waits for its timeout")
                    }
                }
            }
        }
        let doubts = watch.with(|monitor, _| monitor.doubts_leader());
        let pause = if doubts {
            LOOK_EVERY.min(ASK_EVERY + content_at.elapsed() / 20)
        } else if watch.with(|monitor, _| monitor.is_awaited()) {
            CHECK_EVERY
        } else {
            LOOK_EVERY
        };
        if timeout(pause, changes.changed()).await.is_ok() || !doubts {
            content_at = Instant::now();
        }
    }
}

/// The message has no term, so etcd takes it as its own. Only a follower acts on it.
async fn campaign(address: SocketAddr, status: &EtcdStatus, tls: &Arc<ClientConfig>) -> io::Result<()> {
    let (id, cluster, version) = (status.origin.member, status.origin.cluster, &status.version);
    let message = Message::default().number(1, TIMEOUT_NOW).number(2, id).number(3, id);
    let head = format!(
        "POST /raft HTTP/1.1\r\nHost: {address}\r\nX-Etcd-Cluster-ID: {cluster:x}\r\nX-Server-Version: {version}\r\n\
         Connection: close\r\nContent-Length: {}\r\n\r\n",
        message.as_ref().len()
    );
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let mut stream = tokio_rustls::TlsConnector::from(Arc::clone(tls))
        .connect(address.ip().into(), stream)
        .await?;
    stream.write_all(&[head.as_bytes(), message.as_ref()].concat()).await?;
    stream.flush().await?;
    let mut answer = [0; 12];
    stream.read_exact(&mut answer).await?;
    match &answer {
        b"HTTP/1.1 204" => Ok(()),
        _ => Err(io::Error::other(String::from_utf8_lossy(&answer))),
    }
}
