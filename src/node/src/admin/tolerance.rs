//! Which hosts may fail now, from a node's status.

use quorate_membership::tolerance::{Standing, Tolerance, tolerance};
use quorate_store::etcd::standing::standings;

use super::{NodeState, Status};

impl Status {
    /// What this node knows of each host. It is empty unless members of the built-in store have answered.
    fn standings(&self) -> Vec<Standing> {
        let mut hosts = standings(&self.store_members);
        for node in self.nodes.iter().filter(|_| !self.store_members.is_empty()) {
            let at = hosts.iter().position(|host| host.name == node.node).unwrap_or_else(|| {
                hosts.push(Standing {
                    name: node.node.clone(),
                    ..Standing::default()
                });
                hosts.len() - 1
            });
            let fault = || format!("its node is {}", node.state);
            hosts[at].node = Some((node.state == NodeState::Ready).then_some(()).ok_or_else(fault));
        }
        hosts
    }

    /// `None`: no member of the built-in store has answered.
    #[doc(hidden)]
    #[must_use]
    pub fn tolerance(&self) -> Option<Tolerance> {
        (!self.store_members.is_empty()).then(|| tolerance(&self.standings()))
    }
}
