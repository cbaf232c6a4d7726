//! Parsers for single values in the settings files.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use nat::Rule;
use nat::rule::RuleError;
use quorate_store::postgres::url;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A whole number within limits, both included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Bounded<const MIN: u64, const MAX: u64>(u64);

impl<const MIN: u64, const MAX: u64> Bounded<MIN, MAX> {
    /// A default; checked when it is compiled.
    #[must_use]
    pub const fn new(value: u64) -> Self {
        assert!(MIN <= value && value <= MAX, "a default within its limits");
        Bounded(value)
    }

    /// The number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl<'de, const MIN: u64, const MAX: u64> Deserialize<'de> for Bounded<MIN, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = match toml::Value::deserialize(deserializer)? {
            toml::Value::Integer(value) => value,
            toml::Value::String(text) if let Ok(value) = text.trim().parse() => value,
            other => return Err(de::Error::custom(format!("{other} is not a whole number"))),
        };
        u64::try_from(value)
            .ok()
            .filter(|value| (MIN..=MAX).contains(value))
            .map(Bounded)
            .ok_or_else(|| de::Error::custom(format!("{value} is not between {MIN} and {MAX}")))
    }
}

/// A station (MAC) address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct Mac(pub [u8; 6]);

impl Mac {
    /// An address of our own, locally administered (IEEE 802 8.4), the same for the same names for ever.
    #[must_use]
    pub fn derived(purpose: &str, machine: &str, node: &str) -> Mac {
        let mut hasher = blake3::Hasher::new_derive_key("quorate station address 1");
        for part in [purpose, machine, node] {
            hasher.update(part.as_bytes()).update(b"\0");
        }
        let mut mac = [0; 6];
        hasher.finalize_xof().fill(&mut mac);
        mac[0] = (mac[0] & 0xfc) | 0x02;
        Mac(mac)
    }

    /// The same for the guest's network card `nic`, from 0.
    #[must_use]
    pub fn derived_for(nic: usize, purpose: &str, machine: &str, node: &str) -> Mac {
        match nic {
            0 => Mac::derived(purpose, machine, node),
            _ => Mac::derived(&format!("{purpose} {nic}"), machine, node),
        }
    }
}

impl FromStr for Mac {
    type Err = String;

    fn from_str(text: &str) -> Result<Mac, String> {
        let wrong = || format!("{text:?} is not a MAC address, such as \"02:00:00:00:00:01\"");
        let mut mac = [0; 6];
        let mut parts = text.split([':', '-']);
        for byte in &mut mac {
            let part = parts.next().filter(|part| part.len() == 2).ok_or_else(wrong)?;
            *byte = hex::decode(part).map_err(|_| wrong())?[0];
        }
        if parts.next().is_some() {
            return Err(wrong());
        }
        if mac[0] & 1 != 0 || mac == [0; 6] {
            return Err(format!(
                "{text} is a multicast or all-zero MAC address; a NIC needs a unicast one"
            ));
        }
        Ok(Mac(mac))
    }
}

impl TryFrom<String> for Mac {
    type Error = String;

    fn try_from(text: String) -> Result<Mac, String> {
        text.parse()
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl Serialize for Mac {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// A BLAKE3 hash, in hexadecimal as `b3sum` prints it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Blake3(pub [u8; 32]);

impl TryFrom<String> for Blake3 {
    type Error = String;

    fn try_from(text: String) -> Result<Blake3, String> {
        let bytes = hex::decode(&text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes
            .map(Blake3)
            .ok_or_else(|| format!("{text:?} is not a BLAKE3 hash of 64 hexadecimal digits"))
    }
}

impl fmt::Display for Blake3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl Serialize for Blake3 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// What kind of NIC the guest sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NicModel {
    /// A virtio NIC, or the one that a microcontroller's board has.
    Virtio,
    /// An Intel 82540EM.
    E1000,
}

/// Which nodes let a packet of the guest out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Egress {
    /// The node that took in the flow's last packet.
    IngressOwner,
    /// Every ready node: masks loss, multiplies traffic.
    All,
    /// One ready node, by a hash of the flow.
    FlowHash,
    /// The first ready node.
    #[serde(alias = "first-ready")]
    Leader,
}

/// When an output leaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Release {
    /// When the entry it follows from is committed.
    #[default]
    Commit,
    /// When, besides, more than half of the nodes have the same state after that entry.
    Vote,
}

/// One element of `forward`; [`nat::rule`] has the forms.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct ForwardRule(pub(super) Vec<Rule>);

impl TryFrom<String> for ForwardRule {
    type Error = RuleError;

    fn try_from(text: String) -> Result<ForwardRule, RuleError> {
        Rule::parse_all(&text).map(ForwardRule)
    }
}

/// Where the log is.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Store {
    /// `sqlite:PATH`: a file on this host, for a single node or a demonstration.
    Sqlite(PathBuf),
    /// `postgresql://...`: CockroachDB or PostgreSQL; several hosts may be listed.
    Postgresql(String),
    /// `etcd://...`: the built-in store.
    Etcd(quorate_store::etcd::url::Url),
}

impl Store {
    /// The URL with everything in it, the password too: do not print it.
    #[must_use]
    pub fn url(&self) -> String {
        match self {
            Store::Sqlite(path) => format!("sqlite:{}", path.display()),
            Store::Postgresql(url) => url.clone(),
            Store::Etcd(url) => url.to_string(),
        }
    }

    /// Tells it from other stores, wherever its certificates and keys are.
    #[must_use]
    pub fn id(&self) -> [u8; 32] {
        let url = match self {
            Store::Sqlite(path) => Store::Sqlite(std::path::absolute(path).unwrap_or_default()).url(),
            // Its members change.
            Store::Etcd(url) if let Ok(key) = quorate_host::text::read(&url.key_file) => format!("{}\n", key.trim()),
            _ => self.clone().with_files(|_| PathBuf::new()).url(),
        };
        blake3::derive_key("quorate 1 id of a store", url.as_bytes())
    }

    pub(super) fn relative_to(self, resolve: impl Fn(&Path) -> PathBuf) -> Store {
        match self {
            Store::Sqlite(path) => Store::Sqlite(resolve(&path)),
            store => store.with_files(resolve),
        }
    }

    /// With its certificates and keys where `resolve` says.
    #[must_use]
    pub fn with_files(self, mut resolve: impl FnMut(&Path) -> PathBuf) -> Store {
        match self {
            Store::Sqlite(_) => self,
            Store::Postgresql(url) => Store::Postgresql(url::relative_to(&url, resolve)),
            Store::Etcd(mut url) => {
                url.key_file = resolve(&url.key_file);
                Store::Etcd(url)
            }
        }
    }
}

impl TryFrom<String> for Store {
    type Error = String;

    fn try_from(text: String) -> Result<Store, String> {
        if let Some(path) = text.strip_prefix("sqlite:").filter(|path| !path.is_empty()) {
            return Ok(Store::Sqlite(PathBuf::from(path)));
        }
        if url::is_postgresql(&text) {
            // What the driver would refuse, here with the line.
            let text = url::canonical(&text).map_err(|what| format!("not a database URL: {what}"))?;
            return Ok(Store::Postgresql(text));
        }
        if text.starts_with(quorate_store::etcd::url::SCHEME) {
            let url = quorate_store::etcd::url::Url::parse(&text);
            return Ok(Store::Etcd(
                url.map_err(|what| format!("not a URL of the built-in store: {what}"))?,
            ));
        }
        Err("write \"sqlite:PATH\" or \"postgresql://USER@HOST:PORT/DATABASE\", or \"etcd://NODE=ADDRESS,...?key_file=FILE\"".to_owned())
    }
}

/// The URL without its password.
impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&url::shown(&self.url()))
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store({self})")
    }
}

impl Serialize for Store {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
