//! The invitation that another host needs to join: one line of text, as secret as the cluster's key.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

/// Says what the text is, and of which version.
const PREFIX: &str = "quorate1-";
/// Bytes of BLAKE3 at its end: a piece that was not copied is noticed.
const CHECK_BYTES: usize = 4;
/// Settings, a key and certificates have some kilobytes.
const BYTES_MAX: usize = 1 << 20;
const ZSTD_LEVEL: i32 = 19;

/// A file that only root may read: its name, and what is in it.
pub(crate) type Secret = (String, Vec<u8>);

/// A node's settings and secrets. Its text is `quorate1-` and base64url (RFC 4648, section 5) of zstd of postcard, and a checksum.
/// `holdings_mib` follows the other fields if it is known.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// Name of the machine.
    pub machine: String,
    /// The node that joins.
    pub node: String,
    /// The node that invites it.
    pub from: String,
    /// `cluster.toml`.
    pub cluster: String,
    /// Keys and certificates.
    pub secrets: Vec<Secret>,
    /// The disk space that the new node will fetch: the guest's files, and what the guest has filled.
    #[serde(skip)]
    pub holdings_mib: Option<u64>,
}

/// A text that is no invitation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this is not an invitation: {0}")]
pub struct InvitationError(&'static str);

impl InvitationError {
    /// Its settings are not of the machine and node that it names.
    pub(super) const OTHER_NAMES: InvitationError = InvitationError("its settings name another machine or node");
}

impl Invitation {
    /// Whether its settings are those of a witness, not of a node.
    pub(crate) fn is_of_witness(&self) -> bool {
        let table = self.cluster.parse::<toml::Table>();
        table.is_ok_and(|table| table.contains_key("witness"))
    }

    /// For the host at `address`.
    pub fn at(self, address: SocketAddr) -> Invited {
        Invited {
            invitation: self.to_string(),
            node: self.node,
            address,
        }
    }
}

/// An invitation as text, and the host that it is for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Invited {
    pub node: String,
    pub address: SocketAddr,
    pub invitation: String,
}

impl fmt::Display for Invitation {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut plain = postcard::to_stdvec(self).map_err(|_| fmt::Error)?;
        plain.extend(self.holdings_mib.iter().flat_map(|mib| mib.to_le_bytes()));
        let mut bytes = zstd::bulk::compress(&plain, ZSTD_LEVEL).map_err(|_| fmt::Error)?;
        bytes.extend_from_slice(&blake3::hash(&plain).as_bytes()[..CHECK_BYTES]);
        write!(to, "{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for Invitation {
    type Err = InvitationError;

    fn from_str(text: &str) -> Result<Invitation, InvitationError> {
        let cut = InvitationError("a part of it is missing; copy the whole line");
        let encoded = text.trim().strip_prefix(PREFIX);
        let encoded = encoded.ok_or(InvitationError("it does not start with quorate1-"))?;
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(encoded).map_err(|_| cut.clone())?;
        let (bytes, check) = bytes.split_last_chunk::<CHECK_BYTES>().ok_or(cut.clone())?;
        let plain = zstd::bulk::decompress(bytes, BYTES_MAX).map_err(|_| cut.clone())?;
        if !blake3::hash(&plain).as_bytes().starts_with(check) {
            return Err(cut);
        }
        let (mut invitation, rest) = postcard::take_from_bytes::<Invitation>(&plain)
            .map_err(|_| InvitationError("it is from a different version of quorate"))?;
        invitation.holdings_mib = rest.first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
        // They become names of files, written by root.
        let is_name = |name: &str| !name.is_empty() && !name.starts_with('.') && !name.contains('/');
        let names = invitation.secrets.iter().map(|(name, _)| name.as_str());
        if !names
            .chain([&invitation.machine, &invitation.from].map(String::as_str))
            .all(is_name)
        {
            return Err(InvitationError("it contains paths instead of file names"));
        }
        Ok(invitation)
    }
}

/// Without the secrets.
impl fmt::Debug for Invitation {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "invitation of {} to {}", self.node, self.machine)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn invitation() -> Invitation {
        Invitation {
            machine: "door".to_owned(),
            node: "b".to_owned(),
            from: "a".to_owned(),
            cluster: "machine = \"door\"\n".repeat(20),
            secrets: vec![("cluster.key".to_owned(), vec![7; 65])],
            holdings_mib: Some(700),
        }
    }

    #[test]
    fn its_text_is_one_line_and_means_the_same() {
        let text = invitation().to_string();
        assert!(text.is_ascii() && !text.contains(char::is_whitespace));
        assert_eq!(format!("{text}\n").parse(), Ok(invitation()));
    }

    #[test]
    fn what_is_cut_or_leads_elsewhere_is_refused() {
        let text = invitation().to_string();
        for length in 0..text.len() {
            assert!(text[..length].parse::<Invitation>().is_err(), "{length}");
        }
        for machine in ["", ".", "..", "../door", "a/b"] {
            let elsewhere = Invitation {
                machine: machine.to_owned(),
                ..invitation()
            };
            assert!(elsewhere.to_string().parse::<Invitation>().is_err(), "{machine}");
        }
    }

    proptest! {
        #[test]
        fn nothing_panics(text in "quorate1-[A-Za-z0-9_-]{0,200}") {
            prop_assert!(text.parse::<Invitation>().is_err());
        }
    }
}
