//! Tells the nodes of the store to which `quorate db move` takes their machine.
//!
//! A notice is not in the log: it holds a password, and a node that was away may need it when the former store is gone. It changes
//! nothing by itself. A node goes to that store only when its own does not serve, and that one has the log of a later term.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::signing::NodeKey;
use super::{Index, Operator, Signature, Term};

/// Domain separation, as in [`signing`](super::signing).
const NOTICE: &[u8] = b"quorate 1 move\0";
/// The most bytes of its URL and files together: a bundle of all public certificate authorities fits.
pub const BYTES_MAX: usize = 300 << 10;
/// How the names of its files begin, so that none is mistaken for another secret.
pub const FILE_PREFIX: &str = "store";
/// Two certificates, a key, and root's approval.
const FILES_MAX: usize = 4;
const NAME_BYTES_MAX: usize = 64;

/// Where a machine moves.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveNotice {
    /// The last entry when the move began.
    pub after: Index,
    /// Its term.
    pub term: Term,
    /// The store. It names certificates and keys as `files` does.
    pub url: String,
    /// Their names and contents.
    pub files: Vec<(String, String)>,
    /// By an operator, if there are any.
    pub signature: Option<Signature>,
}

impl MoveNotice {
    /// Tells this notice from all others.
    #[must_use]
    pub fn id(&self) -> [u8; 32] {
        let signed = postcard::to_stdvec(&(self.after, self.term, &self.url, &self.files));
        *blake3::hash(&signed.expect("a vector takes every byte")).as_bytes()
    }

    /// Signs it for the machine whose first entry has the chain hash `log`.
    pub fn sign(&mut self, log: &[u8; 32], operator: &NodeKey) {
        self.signature = Some(operator.sign(&[NOTICE, log, &self.id()].concat()));
    }

    /// Checks that a node of `log` may keep it.
    ///
    /// # Errors
    /// Why not.
    pub fn check(&self, log: &[u8; 32], operators: &[Operator]) -> Result<(), &'static str> {
        let bytes: usize = self.files.iter().map(|(_, text)| text.len()).sum();
        if self.files.len() > FILES_MAX || self.url.len() + bytes > BYTES_MAX {
            return Err("the store's URL and certificates are larger than 300 KiB");
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '.' || c == '-';
        let is_name =
            |name: &str| name.starts_with(FILE_PREFIX) && name.len() <= NAME_BYTES_MAX && name.chars().all(is_allowed);
        if !self.files.iter().all(|(name, _)| is_name(name)) {
            return Err("a file of the store has a name that is not allowed");
        }
        let message = [NOTICE, log, &self.id()].concat();
        let has_signed = |operator: &Operator| self.signature.is_some_and(|it| operator.key.signed(&message, &it));
        match operators.is_empty() || operators.iter().any(has_signed) {
            true => Ok(()),
            false => Err("only an operator may move the machine, with a signature"),
        }
    }
}

/// Without the secrets.
impl fmt::Debug for MoveNotice {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "MoveNotice(after entry {})", self.after.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(file: &str) -> MoveNotice {
        MoveNotice {
            after: Index(9),
            term: Term(2),
            url: "postgresql://quorate:secret@db/quorate".into(),
            files: vec![(file.into(), "text".into())],
            signature: None,
        }
    }

    #[test]
    fn with_operators_only_what_one_has_signed_for_this_machine_counts() {
        let (alice, log) = (NodeKey::new([7; 32]), [1; 32]);
        let operators = [Operator {
            name: "alice".into(),
            key: alice.public(),
        }];
        let mut notice = notice("store.key");
        assert_eq!(notice.check(&log, &[]), Ok(()));
        assert!(notice.check(&log, &operators).is_err());
        notice.sign(&log, &NodeKey::new([8; 32]));
        assert!(notice.check(&log, &operators).is_err());
        notice.sign(&log, &alice);
        assert_eq!(notice.check(&log, &operators), Ok(()));
        assert!(notice.check(&[2; 32], &operators).is_err());
        notice.url.push('2');
        assert!(notice.check(&log, &operators).is_err());
        assert!(!format!("{notice:?}").contains("secret"));
    }

    #[test]
    fn its_files_replace_no_others() {
        for name in ["", "node.key", "store/../../x", "../store.key"] {
            assert!(notice(name).check(&[1; 32], &[]).is_err(), "{name}");
        }
    }
}
