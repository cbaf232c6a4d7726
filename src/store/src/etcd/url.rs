//! The URL of the built-in store: `etcd://a=192.0.2.1,b=192.0.2.2,c=192.0.2.3:7200?key_file=secrets/store.key`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;

/// How such a URL begins.
pub const SCHEME: &str = "etcd://";
/// Where etcd's clients connect, if the URL names no port.
pub const PORT: u16 = 7200;
/// Each further member slows every append.
pub const MEMBERS_MAX: usize = 7;
/// From one port of a member to its next. The machines of a host usually have neighbouring ports.
pub const PORT_STEP: u16 = 100;
/// A member's two further ports lie above the one in the URL.
const PORT_MAX: u16 = u16::MAX - 2 * PORT_STEP;
const ELECTION_MS: std::ops::RangeInclusive<u64> = 100..=10_000;

/// What is wrong with a URL, and how to write it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // the messages explain the variants
pub enum UrlError {
    #[error("it does not begin with {SCHEME}")]
    Scheme,
    #[error("{0:?} is not a member: write NAME=ADDRESS or NAME=ADDRESS:PORT")]
    Member(String),
    #[error("the port of member {0} must be from 1 to {PORT_MAX}")]
    Port(String),
    #[error("the store has at most {MEMBERS_MAX} members")]
    TooManyMembers,
    #[error("member {0} has the name or a port of another one")]
    Duplicate(String),
    #[error("election_ms must be a number from 100 to 10000")]
    Election,
    #[error("its only parameters are key_file and election_ms")]
    Parameter,
    #[error("add ?key_file=FILE with the store's key")]
    NoKey,
}

/// One host's part in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The name of its node, or of the witness.
    pub name: String,
    /// Where etcd's clients connect.
    pub address: SocketAddr,
}

impl Member {
    /// That of a host which has, or would have, a node at `peer`.
    #[must_use]
    pub fn beside(name: &str, peer: SocketAddr) -> Member {
        Member {
            name: name.to_owned(),
            address: SocketAddr::new(peer.ip(), peer.port().saturating_add(PORT_STEP)),
        }
    }

    /// The reverse of [`Member::beside`].
    #[must_use]
    pub fn host(&self) -> (String, SocketAddr) {
        (
            self.name.clone(),
            SocketAddr::new(self.address.ip(), self.address.port().saturating_sub(PORT_STEP)),
        )
    }

    /// Where the other members' etcd connects.
    #[must_use]
    pub fn raft(&self) -> SocketAddr {
        SocketAddr::new(self.address.ip(), self.address.port().saturating_add(PORT_STEP))
    }

    /// Where it serves its archive and its status.
    #[must_use]
    pub fn service(&self) -> SocketAddr {
        SocketAddr::new(self.address.ip(), self.address.port().saturating_add(2 * PORT_STEP))
    }

    fn parse(text: &str) -> Result<Member, UrlError> {
        let form = || UrlError::Member(text.to_owned());
        let (name, address) = text.split_once('=').ok_or_else(form)?;
        let alone = || address.parse().map(|ip: IpAddr| SocketAddr::new(ip, PORT));
        let address: SocketAddr = address.parse().or_else(|_| alone()).map_err(|_| form())?;
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if name.is_empty() || !name.chars().all(is_allowed) || address.ip().is_unspecified() {
            return Err(form());
        }
        if !(1..=PORT_MAX).contains(&address.port()) {
            return Err(UrlError::Port(name.to_owned()));
        }
        let name = name.to_owned();
        Ok(Member { name, address })
    }
}

/// A checked URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    /// In the URL's order.
    pub members: Vec<Member>,
    /// The file with the store's key, from which all certificates follow.
    pub key_file: PathBuf,
    /// etcd's election timeout; `None`: two seconds.
    pub election_ms: Option<u64>,
}

impl Url {
    /// The members' names and addresses.
    #[must_use]
    pub fn hosts(&self) -> Vec<(String, SocketAddr)> {
        self.members.iter().map(|it| (it.name.clone(), it.address)).collect()
    }

    /// As text, for a client that uses only the etcd of the member called `name`, and its store even if that is provisional.
    #[must_use]
    pub fn as_member(&self, name: &str) -> String {
        format!("{self}{}{name}", super::client::AS_MEMBER)
    }

    /// No file is read, and nothing is connected to.
    ///
    /// # Errors
    /// What is wrong, and how to write it.
    pub fn parse(url: &str) -> Result<Url, UrlError> {
        let rest = url.strip_prefix(SCHEME).ok_or(UrlError::Scheme)?;
        let (members, query) = rest.split_once('?').unwrap_or((rest, ""));
        let members = members.split(',').map(Member::parse).collect::<Result<Vec<_>, _>>()?;
        if members.len() > MEMBERS_MAX {
            return Err(UrlError::TooManyMembers);
        }
        let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        for member in &members {
            let own = [member.address, member.raft(), member.service()];
            if !names.insert(&member.name) || !own.into_iter().all(|address| addresses.insert(address)) {
                return Err(UrlError::Duplicate(member.name.clone()));
            }
        }
        let (mut key_file, mut election_ms) = (None, None);
        for parameter in query.split('&').filter(|text| !text.is_empty()) {
            match parameter.split_once('=') {
                Some(("key_file", path)) => key_file = Some(percent_decode_str(path).decode_utf8_lossy()),
                Some(("election_ms", ms)) => {
                    let ms = ms.parse().ok().filter(|ms| ELECTION_MS.contains(ms));
                    election_ms = Some(ms.ok_or(UrlError::Election)?);
                }
                _ => return Err(UrlError::Parameter),
            }
        }
        let key_file = key_file.ok_or(UrlError::NoKey)?;
        Ok(Url {
            members,
            key_file: Path::new(&*key_file).to_owned(),
            election_ms,
        })
    }

    /// The position of the member called `name`.
    #[must_use]
    pub fn position(&self, name: &str) -> Option<usize> {
        self.members.iter().position(|member| member.name == name)
    }
}

impl std::fmt::Display for Url {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let written = |member: &Member| format!("{}={}", member.name, member.address);
        let members: Vec<String> = self.members.iter().map(written).collect();
        let key_file = crate::postgres::url::encode(self.key_file.as_os_str().as_encoded_bytes());
        write!(to, "{SCHEME}{}?key_file={key_file}", members.join(","))?;
        self.election_ms.map_or(Ok(()), |ms| write!(to, "&election_ms={ms}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_read_as_it_was_written() {
        let url = Url::parse("etcd://a=192.0.2.1,b=[2001:db8::2]:7201?election_ms=300&key_file=/a%20b/k").unwrap();
        assert_eq!(url.members[0].service(), "192.0.2.1:7400".parse().unwrap());
        assert_eq!(
            super::super::quorum::raft_url(url.members[1].address),
            "https://[2001:db8::2]:7301"
        );
        assert_eq!((url.key_file.to_str(), url.election_ms), (Some("/a b/k"), Some(300)));
        assert_eq!(Url::parse(&url.to_string()), Ok(url));
    }

    #[test]
    fn mistakes_are_named() {
        for (url, said) in [
            ("etcd://192.0.2.1:2379?key_file=k", "NAME=ADDRESS"),
            ("etcd://a=192.0.2.1", "key_file"),
            ("etcd://a=192.0.2.1:65500?key_file=k", "port"),
            ("etcd://a=192.0.2.1,a=192.0.2.2?key_file=k", "another one"),
            ("etcd://a=192.0.2.1,b=192.0.2.1:7300?key_file=k", "another one"),
            ("etcd://a=192.0.2.1?key_file=k&sslmode=disable", "only parameters"),
            ("etcd://a=192.0.2.1?key_file=k&election_ms=5", "100 to"),
        ] {
            let error = Url::parse(url).unwrap_err().to_string();
            assert!(error.contains(said), "{url}: {error}");
        }
    }
}
