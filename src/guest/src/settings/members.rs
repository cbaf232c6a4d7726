//! The members of the built-in store, as the settings want them.

use quorate_store::etcd::membership::Membership;
use quorate_store::etcd::url::{Member, Url};

use super::{Cluster, ClusterNode, ConfigError, Store};

impl ClusterNode {
    /// Its member of the built-in store, if it has one at the usual port.
    #[must_use]
    pub fn member(&self) -> Member {
        Member::beside(&self.name, self.peer)
    }
}

impl Cluster {
    /// The members of the built-in store that have no node.
    #[must_use]
    pub fn witnesses(&self) -> Vec<Member> {
        let Store::Etcd(url) = &self.store else {
            return Vec::new();
        };
        let others = url.members.iter().filter(|it| self.node_id(&it.name).is_none());
        others.cloned().collect()
    }

    /// The members that these settings want, and those that they have removed. `None`: the store is another one.
    #[must_use]
    pub fn membership(&self) -> Option<Membership> {
        let Store::Etcd(url) = &self.store else { return None };
        let pair = |member: Member| (member.name, member.address);
        let removed = self.removed().into_iter().map(|id| self.node(id).member());
        Some(Membership {
            entry: self.revised_at().0,
            members: url.members.iter().cloned().map(pair).collect(),
            removed: removed.map(pair).collect(),
        })
    }

    /// Refuses nodes and witnesses that give the built-in store no usable URL: no node could start with them.
    pub(super) fn check_members(&self) -> Result<(), ConfigError> {
        let Store::Etcd(url) = &self.store else { return Ok(()) };
        Url::parse(&url.to_string()).map(drop).map_err(|why| ConfigError::Misfit {
            what: format!("these hosts cannot be the members of the built-in store: {why}"),
            fix: "a member has the ports 100, 200 and 300 above its host's, so choose another address, or a port up to 65235",
        })
    }

    /// Goes on with `store`. If that is the built-in one, its members follow the nodes and the witnesses of these settings.
    pub fn use_store(&mut self, mut store: Store) {
        if let Store::Etcd(Url { members, .. }) = &mut store {
            let has_left = |name: &str| self.nodes.iter().any(|node| node.name == name) && self.node_id(name).is_none();
            members.retain(|member| !has_left(&member.name));
            for (_, node) in self.current_nodes().filter(|(_, node)| node.store_member) {
                members.retain(|member| member.name != node.name);
                members.push(node.member());
            }
            if let Some(witnesses) = &self.listed_witnesses {
                members.retain(|member| self.node_id(&member.name).is_some());
                members.extend(witnesses.iter().map(|(name, peer)| Member::beside(name, *peer)));
            }
        }
        self.store = store;
    }
}
