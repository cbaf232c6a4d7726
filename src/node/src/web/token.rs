//! A token as text: `web1.SECRET.PASS`. Both parts are base64url (RFC 4648, section 5): the 32 bytes of an Ed25519 key, and
//! its [`Pass`] as postcard. The page sends only the pass to a node.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_protocol::log::Pass;
use quorate_protocol::log::signing::NodeKey;

use crate::peers::ClusterKey;

/// Who issues passes while a machine has no operators.
pub const ROOT: &str = "root";

/// The key of [`ROOT`]: whoever is root on a node can compute it.
#[must_use]
pub fn root_key(ClusterKey(key): &ClusterKey) -> NodeKey {
    NodeKey::new(blake3::derive_key(
        "quorate 1 key for passes, derived from the cluster's key",
        key,
    ))
}

/// The token with this `secret` key and its `pass`.
#[must_use]
pub fn text(secret: &[u8; 32], pass: &Pass) -> String {
    let pass = postcard::to_stdvec(pass).expect("numbers and bytes can be encoded");
    format!(
        "web1.{}.{}",
        URL_SAFE_NO_PAD.encode(secret),
        URL_SAFE_NO_PAD.encode(pass)
    )
}
