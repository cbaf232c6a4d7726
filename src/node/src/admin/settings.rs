//! The cluster's settings, as a node runs with them.

use serde::{Deserialize, Serialize};

/// What `quorate config` and `quorate node` build on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsStatus {
    /// [`SharedSettings`](quorate_guest::settings::SharedSettings), as text.
    pub text: String,
    /// The entry that put the log's newest settings into force; 0: it has none.
    pub revision: u64,
    /// A checkpoint has them.
    pub is_stored: bool,
    /// The names of the nodes by their numbers; `None`: that one was removed.
    pub nodes: Vec<Option<String>>,
}
