//! What a member does for its host's [`Watch`], and what it concludes from the verdict.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_membership::health::{Ailment, Fitness, MEMBERS_EVERY, Monitor, host_id};
use quorate_membership::{Host, View};
use tokio::time::sleep;

use super::{Member, MemberError, Settings, io_error};
use crate::etcd::client::Client;
use crate::etcd::keys::random;
use crate::etcd::service::{Request, request};
use crate::etcd::url::Url;
use crate::rpc::tls::Identity;
use crate::watch::{Port, Watch, now};

const FETCH_AFTER: Duration = Duration::from_secs(1);
/// A busy disk is faster.
const WRITE_WITHIN_MS: u32 = 10_000;

pub(super) fn start(
    settings: &Settings,
    me: usize,
    identity: &Identity,
    directory: &Path,
) -> Result<Watch, MemberError> {
    let monitor = Monitor::new(
        &settings.name,
        settings.guest_files.is_none(),
        MEMBERS_EVERY,
        random()? as u32,
        now(),
    );
    let port = (
        Port::Own(settings.url.members[me].service()),
        identity.datagram_keys.clone(),
    );
    Watch::start(monitor, &hosts(&settings.url), port, directory.join("probe")).map_err(io_error("watch", directory))
}

pub(super) fn hosts(url: &Url) -> Vec<Host> {
    url.members.iter().map(|it| (it.name.clone(), it.service())).collect()
}

/// Looks after the datagrams of the member at the position `me`.
pub(super) async fn serve(watch: Watch, (client, me): (Client, usize)) {
    let others = (0..client.url().members.len()).filter(|other| *other != me);
    join_all(others.map(|other| fetch_datagrams(&watch, &client, [me, other]))).await;
}

/// A firewall may pass only TCP.
async fn fetch_datagrams(watch: &Watch, client: &Client, [me, other]: [usize; 2]) {
    let asked = Request::Datagrams(host_id(client.name(me)));
    loop {
        sleep(FETCH_AFTER).await;
        while watch.silence(host_id(client.name(other))) >= FETCH_AFTER
            && let Ok(outbox) = request::<Vec<_>>(client, other, &asked, FETCH_AFTER).await
            && !outbox.is_empty()
        {
            watch.receive_fetched(&outbox);
        }
    }
}

impl Member {
    /// See [`Look::is_unhindered`](quorate_membership::Look::is_unhindered). `view` is that of the others.
    pub(super) fn is_unhindered(&self, view: &View) -> bool {
        for (member, host) in self.settings.url.members.iter().zip(self.watch.health().hosts) {
            let is_well = host.vitals.is_some() && host.risk().is_none();
            let is_unhindered = match view.at(member.address) {
                _ if member.name == self.settings.name => is_well && host.fitness != Fitness::Sick,
                Some(listed) if !listed.is_learner => {
                    is_well && self.server.iter().any(|it| it.paths.reaches_raft(&member.name))
                }
                _ => true,
            };
            if !is_unhindered {
                return false;
            }
        }
        true
    }

    /// A follower's etcd that waits for its disk does not say so.
    pub(super) fn disk_fault(&self) -> Option<String> {
        let hangs = |it: &Ailment| matches!(it, Ailment::DiskHangs { ms: WRITE_WITHIN_MS.. });
        match self.watch.health().hosts[self.me].ailments.iter().any(hangs) {
            true => Some("its disk hangs".to_owned()),
            false => self.watch.disk_error().map(|error| format!("its disk fails: {error}")),
        }
    }

    /// The hosts that should not get the lead.
    pub(super) fn unfit_hosts(&self) -> Vec<String> {
        crate::etcd::health::unfit(self.watch.health().hosts)
    }

    /// That of the host at `address`.
    pub(super) fn fitness(&self, address: SocketAddr) -> Option<Fitness> {
        Some(self.watch.health().hosts.get(self.at(address)?.1)?.fitness)
    }
}
