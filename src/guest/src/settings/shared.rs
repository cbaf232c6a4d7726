//! The part of `cluster.toml` that is the same on every host, as the log carries it.
//!
//! A host keeps the machine's name, `store` and the paths of its secrets to itself. A file that came through the log is named
//! `blake3:HASH/NAME`. Any other path must be one that the host's own settings name: no node can make another one read a file.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use quorate_protocol::replica::cluster_state::SettingsEntry;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::{ConfigError, Store};

/// Keys that each host has for itself.
pub const LOCAL_KEYS: [&str; 3] = ["machine", "store", "key_file"];
/// Keys of `[guest]` that name a file.
const FILES: [&str; 6] = ["firmware", "vga_bios", "kernel", "initramfs", "saved", "cdrom"];
const BY_HASH: &str = "blake3:";
/// The key with the signature by which root has approved the settings.
pub const APPROVAL: &str = "approval";
/// The key with the [fingerprint](SharedSettings::fingerprint) of the settings that a file was made from.
pub const BASED_ON: &str = "based_on";
pub(super) const WITNESSES: &str = "witnesses";
pub(super) const REVISION: &str = "revision";

/// `[revision]`: which of the log's settings these are. Only quorate writes it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Revised {
    /// The entry that put them into force. A host that has them ignores older ones.
    pub entry: u64,
    /// `None`: the guest has the hardware of the log's first entry, or more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hardware: Option<Hardware>,
}

/// A change of the guest's hardware: the machine was made anew, and kept its disks. Or it has lost a CD since then, and with it a file
/// that earlier entries need. If it was never made anew, all but `entry` is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hardware {
    /// The entry after which that was; 0 while it is on trial.
    pub entry: u64,
    /// Makes its random numbers differ from those of the former machine.
    pub seed: u32,
    /// It had so many NICs then,
    pub nics: u8,
    /// and so many disks, with the one for cloud-init.
    pub disks: u8,
}

/// Settings that the hosts have in common. They are not checked yet.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SharedSettings(pub Table);

/// No setting is a float.
impl Eq for SharedSettings {}

impl fmt::Display for SharedSettings {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(to)
    }
}

impl FromStr for SharedSettings {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<SharedSettings, ConfigError> {
        let table = text.parse().map_err(|error: toml::de::Error| ConfigError::Misfit {
            what: format!("the settings in the log cannot be read: {}", error.message()),
            fix: "use the version that the log names",
        })?;
        Ok(SharedSettings::of(table))
    }
}

/// A key with another value.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Difference {
    /// As in `guest.disk[1].image`.
    pub key: String,
    /// As TOML; `None`: it was not set.
    pub before: Option<String>,
    /// Likewise.
    pub after: Option<String>,
}

impl SharedSettings {
    /// Those of a whole `cluster.toml`.
    #[must_use]
    pub fn of(mut cluster: Table) -> SharedSettings {
        cluster.retain(|key, _| !LOCAL_KEYS.contains(&key) && key != BASED_ON);
        for (alias, key) in [("failure_detection", "detect"), ("wan", "apart")] {
            let value = cluster.remove(alias);
            cluster.extend(value.map(|value| (key.to_owned(), value)));
        }
        SharedSettings(cluster)
    }

    /// Those that the log has put into force.
    ///
    /// # Errors
    /// They are no TOML.
    pub fn in_force(logged: &SettingsEntry) -> Result<SharedSettings, ConfigError> {
        let settings: SharedSettings = logged.text.parse()?;
        let entry = logged.entry.0;
        let hardware = settings.revised().and_then(|revised| revised.hardware);
        let hardware = hardware.map(|hardware| match hardware.entry {
            0 => Hardware { entry, ..hardware },
            _ => hardware,
        });
        Ok(settings.with_revised(Some(Revised { entry, hardware })))
    }

    /// Their table `[revision]`.
    #[must_use]
    pub fn revised(&self) -> Option<Revised> {
        self.0.get(REVISION)?.clone().try_into().ok()
    }

    /// The same with another one.
    #[must_use]
    pub fn with_revised(mut self, revised: Option<Revised>) -> SharedSettings {
        self.0.remove(REVISION);
        let table = revised.and_then(|revised| Value::try_from(revised).ok());
        self.0.extend(table.map(|table| (REVISION.to_owned(), table)));
        self
    }

    /// The same with another table `[witnesses]`.
    #[must_use]
    pub fn with_witnesses(mut self, witnesses: impl IntoIterator<Item = (String, SocketAddr)>) -> SharedSettings {
        let table = Table::from_iter(
            witnesses
                .into_iter()
                .map(|(name, peer)| (name, peer.to_string().into())),
        );
        self.0.insert(WITNESSES.to_owned(), table.into());
        self
    }

    /// The entry that has put them into force; 0: none has.
    pub(super) fn entry(&self) -> u64 {
        self.revised().map_or(0, |revised| revised.entry)
    }

    /// The same without the keys that only quorate writes.
    #[must_use]
    pub fn for_people(&self) -> SharedSettings {
        let mut settings = self.clone().with_revised(None);
        settings.0.remove(APPROVAL);
        settings
    }

    /// Differs for settings that differ.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        blake3::hash(self.for_people().to_string().as_bytes()).to_hex()[..16].to_owned()
    }

    /// What somebody edits to change the `present` settings.
    #[must_use]
    pub fn to_edit(&self, present: &SharedSettings) -> Table {
        let based_on = (BASED_ON.to_owned(), present.fingerprint().into());
        [based_on].into_iter().chain(self.for_people().0).collect()
    }

    /// The same with the guest and the networks of `other`.
    #[must_use]
    pub fn with_guest_of(mut self, other: &SharedSettings) -> SharedSettings {
        for key in ["guest", "network", APPROVAL] {
            self.0
                .extend(other.0.get(key).map(|value| (key.to_owned(), value.clone())));
        }
        let hardware = other.revised().and_then(|revised| revised.hardware);
        let revised = self.revised().unwrap_or_default();
        self.with_revised(Some(Revised { hardware, ..revised }))
    }

    /// A whole `cluster.toml` for the host whose `own` file that is.
    #[must_use]
    pub fn on_host(&self, own: &Table) -> Table {
        let mut whole = self.0.clone();
        let local = own.iter().filter(|(key, _)| LOCAL_KEYS.contains(&key.as_str()));
        whole.extend(local.map(|(key, value)| (key.clone(), value.clone())));
        if let (Some(Value::Table(web)), Some(own)) = (whole.get_mut("web"), own.get("web")) {
            let secret = |key: &str| Some((key.to_owned(), own.get(key)?.clone()));
            web.extend(["certificate", "key_file"].into_iter().filter_map(secret));
        }
        whole
    }

    /// The guest's files, as they are written.
    #[must_use]
    pub fn paths(&self) -> BTreeSet<PathBuf> {
        let mut paths = BTreeSet::new();
        self.clone().replace_paths(|path| {
            paths.insert(path.to_owned());
            path.to_owned()
        });
        paths
    }

    /// See [`each_path`].
    pub fn replace_paths(&mut self, to: impl FnMut(&Path) -> PathBuf) {
        if let Some(Value::Table(guest)) = self.0.get_mut("guest") {
            each_path(guest, to);
        }
    }

    /// The hashes of the files that come through the log.
    #[must_use]
    pub fn hashes(&self) -> BTreeSet<String> {
        let paths = self.paths();
        paths
            .iter()
            .filter_map(|path| hash_in(path))
            .map(str::to_owned)
            .collect()
    }

    /// Refuses a path that none of the `known` settings names.
    pub(super) fn check_paths(&self, known: &[&SharedSettings]) -> Result<(), ConfigError> {
        let secrets = |settings: &SharedSettings| {
            let named =
                ["certificate", "key_file"].map(|key| settings.0.get("web")?.get(key)?.as_str().map(PathBuf::from));
            named.into_iter().flatten()
        };
        let known: BTreeSet<PathBuf> = known
            .iter()
            .flat_map(|it| it.paths().into_iter().chain(secrets(it)))
            .collect();
        let is_secret = |path: &PathBuf| {
            path.file_name()
                .is_some_and(|name| *path == Path::new("secrets").join(name))
        };
        let files = self.paths().into_iter().filter(|path| hash_in(path).is_none());
        let mut all = files.chain(secrets(self).filter(|path| !is_secret(path)));
        all.find(|path| !known.contains(path)).map_or(Ok(()), |path| {
            Err(ConfigError::Misfit {
                what: format!("the cluster's settings name {path:?}, which this host's do not"),
                fix: "use the same path in cluster.toml on every host",
            })
        })
    }

    /// The keys that have other values in `after`.
    #[must_use]
    pub fn differences(&self, after: &SharedSettings) -> Vec<Difference> {
        let [before, after] = [self, after].map(|it| Value::Table(it.for_people().0));
        let mut found = Vec::new();
        compare("", Some(&before), Some(&after), &mut found);
        found
    }
}

/// Values for [`LOCAL_KEYS`] that pass every check.
pub(super) fn stand_ins() -> Table {
    let values = [
        "machine".to_owned(),
        Store::Sqlite("none".into()).url(),
        "none".to_owned(),
    ];
    LOCAL_KEYS
        .map(str::to_owned)
        .into_iter()
        .zip(values.map(Value::String))
        .collect()
}

fn compare(key: &str, before: Option<&Value>, after: Option<&Value>, found: &mut Vec<Difference>) {
    let both = || before.into_iter().chain(after);
    let has_tables = |value: &Value| value.as_array().is_some_and(|all| all.iter().all(Value::is_table));
    if before == after {
        return;
    }
    if both().all(Value::is_table) {
        let inner: BTreeSet<&String> = both().filter_map(Value::as_table).flat_map(Table::keys).collect();
        for name in &inner {
            let [before, after] = [before, after].map(|table| table?.get(name));
            compare(format!("{key}.{name}").trim_start_matches('.'), before, after, found);
        }
        if !inner.is_empty() {
            return;
        }
    } else if both().all(has_tables) {
        for at in 0..both().filter_map(Value::as_array).map(Vec::len).max().unwrap_or(0) {
            let [before, after] = [before, after].map(|array| array?.get(at));
            compare(&format!("{key}[{at}]"), before, after, found);
        }
        return;
    }
    let (key, before, after) = (
        key.to_owned(),
        before.map(Value::to_string),
        after.map(Value::to_string),
    );
    found.push(Difference { key, before, after });
}

/// How the settings name a file that comes through the log. `name` is only for people.
#[must_use]
pub fn by_hash(hash: &str, name: &str) -> PathBuf {
    format!("{BY_HASH}{hash}/{name}").into()
}

/// The hash in such a name.
#[must_use]
pub fn hash_in(path: &Path) -> Option<&str> {
    let hash = path.to_str()?.strip_prefix(BY_HASH)?.split('/').next()?;
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    (hash.len() == 64 && hash.bytes().all(is_digit)).then_some(hash)
}

/// Puts what `to` says for each path into the place of a file that `[guest]` names.
pub fn each_path(guest: &mut Table, mut to: impl FnMut(&Path) -> PathBuf) {
    let mut replace = |value: &mut Value| {
        let paths = match value {
            Value::Array(paths) => paths.as_mut_slice(),
            one => std::slice::from_mut(one),
        };
        for path in paths {
            if let Value::String(path) = path {
                *path = super::path_text(&to(&super::paths::of_text(Path::new(&*path))));
            }
        }
    };
    for key in FILES {
        guest.get_mut(key).into_iter().for_each(&mut replace);
    }
    if let Some(Value::Table(cloud_init)) = guest.get_mut("cloud_init") {
        cloud_init.get_mut("user_data_file").into_iter().for_each(&mut replace);
    }
    if let Some(Value::Array(disks)) = guest.get_mut("disk") {
        for disk in disks.iter_mut().filter_map(Value::as_table_mut) {
            for key in ["image", "backing"] {
                disk.get_mut(key).into_iter().for_each(&mut replace);
            }
        }
    }
}
