//! What a host says of itself. The survey is made of these reports and of the monitors' measurements.
//!
//! A host's member serves the whole report, and its node sends the node's part over its links. Reports travel as JSON, and each field has a
//! default, so a later version may add fields.

mod blocked;
mod guest;
mod member;
mod node;
mod resources;

use serde::{Deserialize, Serialize};

pub use blocked::Blocked;
pub use guest::{GuestTrouble, OffBy, Replay};
pub use member::{Listener, MemberReport, MemberState, Obstacle, Path, Trouble};
pub use node::{NodeReport, NodeState};
pub use resources::{Holdings, Resource, Resources, Shortage, Stock};

/// One host's report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostReport {
    /// The name of its node, or of the witness.
    pub host: String,
    /// `None`: the settings give it no member of the built-in store.
    pub member: Option<MemberReport>,
    /// `None`: it has no node, or that is not heard.
    pub node: Option<NodeReport>,
}

/// Puts a newer report of the `node` on `host` among the `reports`.
pub fn add_node(reports: &mut Vec<HostReport>, host: &str, node: NodeReport) {
    match reports.iter_mut().find(|report| report.host == host) {
        Some(report) => report.node = Some(node),
        None => reports.push(HostReport {
            host: host.to_owned(),
            member: None,
            node: Some(node),
        }),
    }
}
