//! `[web]` in `cluster.toml`: the browser console. Without this table, no node serves it.
//!
//! `docs/reference/settings.md` describes the keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;

use quorate_protocol::log::Pass;
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::error::Source;
use super::{Bounded, ClusterNode, ConfigError};

/// The usual one for HTTPS without privileges.
pub const PORT: u16 = 8443;

/// Settings of the browser console, checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Web {
    /// `None`: the node makes one itself.
    #[serde(flatten)]
    pub certificate: Option<Certificate>,
    /// How far back people may look, in seconds of agreed time.
    pub past_s: Bounded<0, 86_400>,
    /// Ids of passes that are refused.
    pub revoked: Vec<String>,
    /// Every node, by name.
    #[serde(rename = "node")]
    pub nodes: BTreeMap<String, WebNode>,
    /// The `node.toml` that led here: the process for time travel reads it again.
    #[serde(skip)]
    pub node_file: PathBuf,
}

/// Where a node serves the browser console.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct WebNode {
    /// Its socket.
    pub listen: SocketAddr,
    /// Its origin as a browser writes it (RFC 6454, section 6.2).
    pub url: String,
}

/// The files with which this host proves its name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Certificate {
    /// The certificate chain.
    #[serde(rename = "certificate")]
    pub chain: PathBuf,
    /// Its secret key.
    pub key_file: PathBuf,
}

impl Web {
    /// The URL of every node, by name.
    #[must_use]
    pub fn urls(&self) -> BTreeMap<String, String> {
        let nodes = self.nodes.iter();
        nodes.map(|(name, node)| (name.clone(), node.url.clone())).collect()
    }
}

/// The table as written.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WebTable {
    certificate: Option<PathBuf>,
    key_file: Option<PathBuf>,
    port: Option<Bounded<1, 65_535>>,
    #[serde(alias = "history_s")]
    past_s: Option<Bounded<0, 86_400>>,
    #[serde(default)]
    revoked: Vec<Spanned<String>>,
    #[serde(default)]
    node: BTreeMap<String, NodeTable>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeTable {
    listen: Option<SocketAddr>,
    url: Option<String>,
}

/// `url` as a browser writes an origin; `None`: it is more or less than HTTPS, host and port. The result needs no escaping in
/// HTML or in a header.
#[must_use]
pub fn origin(url: &str) -> Option<String> {
    let url = url.strip_suffix('/').unwrap_or(url).to_ascii_lowercase();
    let rest = url.strip_prefix("https://")?;
    let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
        Some((host, port)) => (host, port.parse::<NonZeroU16>().ok()?.get()),
        None => (rest, 443),
    };
    let is_name = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    let both = format!("{host}:{port}");
    let both = match both.parse::<SocketAddr>() {
        Ok(address) if !address.ip().is_unspecified() && !host.contains('%') => address.to_string(),
        Err(_) if is_name => both,
        _ => return None,
    };
    Some(format!("https://{}", both.strip_suffix(":443").unwrap_or(&both)))
}

/// Checks what the shape cannot say, and fills in what is derived.
pub(super) fn resolve(source: &Source, at: &Spanned<WebTable>, all: &[ClusterNode]) -> Result<Web, ConfigError> {
    let table = at.get_ref();
    if let Some(name) = table
        .node
        .keys()
        .find(|name| all.iter().all(|node| node.name != **name))
    {
        return Err(source.wrong(
            at,
            "web.node",
            format!("{name:?} is not a node"),
            "use the name of a [[node]]",
        ));
    }
    let is_id = |id: &str| id.len() == Pass::ID_DIGITS && id.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f'));
    if let Some(id) = table.revoked.iter().find(|id| !is_id(id.get_ref())) {
        let fix = "write the 16 digits that `quorate web token` printed; the nodes log them at each login";
        return Err(source.wrong(id, "web.revoked", "this is not the id of a token", fix));
    }
    let mut nodes = BTreeMap::<String, WebNode>::new();
    for ClusterNode { name, peer, .. } in all.iter().filter(|node| !node.removed) {
        let NodeTable { listen, url } = table.node.get(name).cloned().unwrap_or_default();
        let listen = listen.unwrap_or(SocketAddr::new(
            peer.ip(),
            table.port.map_or(PORT, |port| port.get() as u16),
        ));
        let url = url.unwrap_or_else(|| format!("https://{listen}"));
        let Some(url) = origin(&url).filter(|url| nodes.values().all(|other| other.url != *url)) else {
            let what = format!("a browser cannot tell from {url:?} how to reach node {name}");
            let fix =
                format!("set url = \"https://HOST:PORT\" in [web.node.{name}], with a different URL for each node");
            return Err(source.wrong(at, "web.node.url", what, fix));
        };
        nodes.insert(name.clone(), WebNode { listen, url });
    }
    let certificate = match (&table.certificate, &table.key_file) {
        (Some(certificate), Some(key_file)) => Some(Certificate {
            chain: source.secret(certificate),
            key_file: source.secret(key_file),
        }),
        (None, None) => None,
        _ => {
            let fix = "name both; without them, each node makes a certificate itself";
            return Err(source.wrong(at, "web", "only one of certificate and key_file is named", fix));
        }
    };
    Ok(Web {
        certificate,
        past_s: table.past_s.unwrap_or(Bounded::new(600)),
        revoked: table.revoked.iter().map(|id| id.get_ref().clone()).collect(),
        nodes,
        node_file: PathBuf::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_become_origins() {
        for (url, wanted) in [
            ("https://A.example.org:443/", "https://a.example.org"),
            ("https://192.0.2.1:8443", "https://192.0.2.1:8443"),
            ("https://[2001:db8:0::1]", "https://[2001:db8::1]"),
        ] {
            assert_eq!(origin(url).as_deref(), Some(wanted));
        }
        assert_eq!(origin("http://a"), None);
        for rest in [
            "",
            "a/b",
            "a:0",
            "u@a",
            "0.0.0.0:1",
            "a b",
            "a\"><script>",
            "*",
            "[fe80::1%2]",
        ] {
            assert_eq!(origin(&format!("https://{rest}")), None, "{rest}");
        }
    }
}
