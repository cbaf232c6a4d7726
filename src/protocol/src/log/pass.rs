//! Passes: an operator lets somebody use the browser console for some hours, without handing out the operator's key.
//!
//! A **token** is a new secret key, and a pass for its public half. The browser signs its orders with this key, and each order
//! carries the pass. So all nodes can check an order by themselves, and no node learns a secret. The holder of a pass is a
//! **visitor**. The log decides which orders of visitors count (`replica/cluster_state/web_users.rs`).

use serde::{Deserialize, Serialize};

use super::Chain;
use super::signing::{NodeKey, PublicKey, Signature};

/// Domain separation, as in `signing.rs`.
const PASS: &[u8] = b"quorate 1 pass\0";
const LOGIN: &[u8] = b"quorate 1 login\0";

/// What a pass allows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The operator who gives it.
    pub issuer: String,
    /// What the visitor is called in logs.
    pub name: String,
    /// The public half of the token's key.
    pub holder: PublicKey,
    /// The machine's name, which the issuer can check.
    pub machine: String,
    /// The chain hash of its log's first entry, which the roll can check.
    pub log: Chain,
    /// When it ends, in seconds of real time since the UNIX epoch.
    pub expires_s: u64,
    /// The same in agreed time. The earlier end counts: a sequencer can state any real time, but cannot turn agreed time back.
    pub expires_agreed_s: u64,
    /// False: the visitor only watches.
    pub may_type: bool,
}

/// Terms that their issuer signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    /// What it allows.
    pub terms: Terms,
    signature: Signature,
}

impl Terms {
    /// Signs them with the issuer's `key`.
    #[must_use]
    pub fn sign(self, key: &NodeKey) -> Pass {
        let signature = key.sign(&self.message());
        Pass { terms: self, signature }
    }

    /// Whether they have ended at this real time, in nanoseconds since the UNIX epoch.
    #[must_use]
    pub fn have_ended(&self, now_ns: u64) -> bool {
        now_ns / 1_000_000_000 >= self.expires_s
    }

    fn message(&self) -> Vec<u8> {
        postcard::to_extend(self, PASS.to_vec()).expect("numbers and bytes can be encoded")
    }
}

impl Pass {
    /// Hexadecimal digits of an [id](Pass::id).
    pub const ID_DIGITS: usize = 16;

    /// Whether the owner of `key` signed it.
    #[must_use]
    pub fn is_signed_by(&self, key: &PublicKey) -> bool {
        key.signed(&self.terms.message(), &self.signature)
    }

    /// Whether its holder signed `challenge` for the node at `url`. The URL keeps this node from logging in at another one.
    #[must_use]
    pub fn is_held(&self, challenge: &[u8; 32], url: &str, signature: &Signature) -> bool {
        let message = [LOGIN, challenge, url.as_bytes()].concat();
        self.terms.holder.signed(&message, signature)
    }

    /// Names it in logs and settings. This is no secret.
    #[must_use]
    pub fn id(&self) -> String {
        self.terms.holder.to_string()[..Pass::ID_DIGITS].to_owned()
    }
}
