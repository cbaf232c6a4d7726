//! The built-in store on the hosts of a [`Cluster`]: a member beside each node.

use std::fs::File;
use std::time::Duration;

use quorate_guest::settings::create_key_file;
use quorate_store::etcd::status::{self, MemberState, MemberStatus};
use quorate_store::member::found_file;

use super::{Cluster, ClusterError, io_error};
use crate::topology::{PEERS, inside, node, peer_address};

/// As [`Spec::store`](super::Spec::store): the cluster has the built-in store.
pub const BUILT_IN: &str = "etcd";
/// Further nodes have no member.
const MEMBERS_MAX: usize = 5;
const JOIN_WITHIN: Duration = Duration::from_secs(60);

/// Runs `work` on the network between the nodes.
fn among_nodes<T: Send, F: Future<Output = T>>(work: impl FnOnce() -> F + Send) -> Option<T> {
    inside(PEERS, || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Some(runtime.ok()?.block_on(work()))
    })
}

impl Cluster {
    /// How many of the first nodes have a member.
    pub(super) fn member_count(&self) -> usize {
        match self.spec.store == BUILT_IN {
            true => self.spec.nodes.min(MEMBERS_MAX),
            false => 0,
        }
    }

    /// The store's URL, as the nodes have it.
    #[must_use]
    pub fn store_url(&self) -> String {
        if self.member_count() == 0 {
            return self.spec.store.clone();
        }
        let members = (0..self.member_count()).map(|index| format!("{}={}", node(index), peer_address(index)));
        let key = quorate_store::postgres::url::encode(self.directory.as_os_str().as_encoded_bytes());
        format!(
            "etcd://{}?key_file={key}/store.key",
            members.collect::<Vec<_>>().join(",")
        )
    }

    /// Begins the store on the first host, and waits until the others have joined it.
    pub(super) fn start_store(&mut self) -> Result<(), ClusterError> {
        let missing =
            |error: quorate_store::member::MemberError| io_error("start the store")(std::io::Error::other(error));
        quorate_store::member::program().map_err(missing)?;
        create_key_file(&self.directory.join("store.key")).map_err(io_error("write the store's key"))?;
        File::create(found_file(&self.node_directory(0), &self.spec.machine)).map_err(io_error("begin the store"))?;
        (0..self.member_count()).try_for_each(|index| self.start_member(index))?;
        self.wait_members()
    }

    /// Waits until all members vote.
    ///
    /// # Errors
    /// They do not in time.
    pub fn wait_members(&self) -> Result<(), ClusterError> {
        let votes = |it: &MemberStatus| it.state.is_up() && it.voters.len() == self.member_count();
        let all_vote = || self.members().iter().filter(|it| votes(it)).count() == self.member_count();
        self.wait_for("the members of the store", JOIN_WITHIN, all_vote)
    }

    /// Plugs host `index` in and starts its member, unless that runs or there is none.
    pub(super) fn start_member(&mut self, index: usize) -> Result<(), ClusterError> {
        if index < self.member_count() && self.processes[index].member.is_none() {
            self.topology.set_peer_link(index, true)?;
            self.processes[index].member = Some(self.spawn(index, "store")?);
        }
        Ok(())
    }

    /// Cuts host `index` off before its processes die, if it has a member: nobody learns of their end.
    pub(super) fn unplug(&mut self, index: usize) {
        if let Some(mut member) = self.processes[index].member.take() {
            let _ = self.topology.set_peer_link(index, false); // its namespace is gone
            let _ = member.kill(); // gone already: the same
            let _ = member.wait();
        }
    }

    /// Process id of the member on host `index`, while it runs.
    #[must_use]
    pub fn member_pid(&self, index: usize) -> Option<u32> {
        self.processes[index].member.as_ref().map(std::process::Child::id)
    }

    /// What the members say; nothing with another store.
    #[must_use]
    pub fn members(&self) -> Vec<MemberStatus> {
        let (url, machine) = (self.store_url(), &self.spec.machine);
        let members = (self.member_count() > 0).then(|| among_nodes(|| status::members(&url, machine)));
        members.flatten().and_then(Result::ok).unwrap_or_default()
    }

    /// Makes the member on host `index` etcd's leader, if there is one.
    ///
    /// # Errors
    /// It does not lead in time.
    pub fn lead_store(&self, index: usize) -> Result<(), ClusterError> {
        let (url, name) = (self.store_url(), node(index));
        self.wait_for("the store's leader to move", JOIN_WITHIN, || {
            index >= self.member_count() || {
                among_nodes(|| quorate_store::etcd::make_leader(&url, &name));
                self.members()
                    .get(index)
                    .is_some_and(|it| it.state == MemberState::Leader)
            }
        })
    }

    /// What [`Cluster::kill`] does to node `index`, which has this `role`, in words.
    pub(crate) fn killing(&self, index: usize, role: &str) -> String {
        match self.members().get(index) {
            None => format!("kill -9 {} (the {role})", node(index)),
            Some(member) => format!(
                "{} loses its power (the {role}, and etcd's {})",
                node(index),
                member.state
            ),
        }
    }
}
