//! What root believes of the settings that its unprivileged node has kept.
//!
//! Root routes the guest's addresses, and puts its TAPs into bridges. A change of these comes through the node, which could invent it. So
//! the hosts' roots share a key that no node can read, and the command that proposes settings adds its MAC, the **approval**.

use std::path::Path;

use toml::Value;

use super::key::read_secret;
use super::shared::APPROVAL;
use super::{Config, ConfigError, Files, SharedSettings};

/// The key lies beside node.toml, and not among the secrets, which systemd hands to the node.
pub const ROOT_KEY: &str = "root.key";

/// The keys of `[network]` that root acts on.
const CLAIMED: [&str; 5] = ["mode", "external", "prefix", "bridge", "bypass_firewall"];

/// What `settings` ask of root: some keys of each NIC, and the nodes' own addresses. Stored approvals cover this very text.
fn claims(settings: &SharedSettings) -> String {
    let tables = |key: &str| super::merge::devices(settings.0.get(key)).iter();
    let of_nic = |table: &Value| Vec::from_iter(CLAIMED.map(|key| table.get(key).cloned()));
    let nics = Vec::from_iter(tables("network").map(of_nic));
    let nodes = Vec::from_iter(tables("node").filter_map(|node| node.get("external")));
    serde_json::json!([nics, nodes]).to_string()
}

fn approval(key: &[u8; 32], settings: &SharedSettings) -> blake3::Hash {
    blake3::keyed_hash(key, claims(settings).as_bytes())
}

fn is_approved(key: &[u8; 32], settings: &SharedSettings) -> bool {
    let written = settings
        .0
        .get(APPROVAL)
        .and_then(|it| blake3::Hash::from_hex(it.as_str()?).ok());
    written == Some(approval(key, settings))
}

impl Files {
    fn root_key(&self) -> Result<Option<[u8; 32]>, ConfigError> {
        let (file, fix) = (
            self.beside(ROOT_KEY),
            "run the command as root, or copy that file from another node's host",
        );
        file.exists().then(|| read_secret(&file, "root's key", fix)).transpose()
    }

    /// The next settings if root believes them, and otherwise those of its own file.
    fn believed(&self) -> Result<SharedSettings, ConfigError> {
        if !self.settings_from_log {
            return Ok(self.own.clone());
        }
        let sources = self.sources()?;
        let next = sources.resolve().next;
        let is_approved = |key: [u8; 32]| sources.log.is_some_and(|log| is_approved(&key, &log.settings.0));
        let is_believed = claims(&next) == claims(&self.own) || self.root_key()?.is_none_or(is_approved);
        Ok(if is_believed { next } else { self.own.clone() })
    }

    /// Refuses `settings` of the node that root does not believe. They must get neither an approval, nor into a file of root's.
    pub fn check_believed(&self, settings: &SharedSettings) -> Result<(), ConfigError> {
        if claims(settings) == claims(&self.believed()?)
            || self.root_key()?.is_none_or(|key| is_approved(&key, settings))
        {
            return Ok(());
        }
        Err(ConfigError::Misfit {
            what: "the node's settings have addresses or bridges that are not in this host's cluster.toml, and that no root has approved".to_owned(),
            fix: "if [network] in `quorate config show` is right, write it into cluster.toml, and see that root.key is the same on all hosts; \
                  otherwise see docs/reference/security.md",
        })
    }

    /// Refuses the same, and files that only the node names.
    pub fn check_copy(&self, settings: &SharedSettings) -> Result<(), ConfigError> {
        self.check_believed(settings)?;
        SharedSettings(settings.on_host(&self.own.0)).check_paths(&[&self.own])
    }

    /// Whether root would not follow these `proposed` settings, as far as a node can tell.
    #[must_use]
    pub fn lacks_approval(&self, proposed: &SharedSettings) -> bool {
        let logged = self
            .sources()
            .ok()
            .and_then(|it| it.log)
            .map(|it| it.settings.0)
            .unwrap_or_default();
        let [old, new] = [&logged, proposed].map(|it| it.0.get(APPROVAL));
        let is_stale = new.is_none() || new == old && claims(proposed) != claims(&logged);
        self.beside(ROOT_KEY).exists() && claims(proposed) != claims(&self.own) && is_stale
    }
}

impl SharedSettings {
    /// These settings, which somebody has made from the `present` ones of a node, with an approval. `files`: those of the command's host.
    #[doc(hidden)]
    pub fn approved(mut self, present: &SharedSettings, files: Option<&Files>) -> Result<SharedSettings, ConfigError> {
        let (is_same, old) = (claims(&self) == claims(present), present.0.get(APPROVAL));
        let key = match files.map(Files::root_key).transpose() {
            Err(error) if error.is_permission() && is_same => None,
            key => key?.flatten(),
        };
        let new = match files.zip(key) {
            Some((files, key)) => {
                files.check_believed(&self).or_else(|_| files.check_believed(present))?;
                Some(approval(&key, &self).to_string().into())
            }
            None if is_same || old.is_none() => old.cloned(),
            None => {
                let what =
                    "a change of the guest's addresses or bridges needs root.key, which this host lacks".to_owned();
                let fix = "use a host that `quorate init` or `join` has set up, or copy that file from there, beside node.toml";
                return Err(ConfigError::Misfit { what, fix });
            }
        };
        self.0.remove(APPROVAL);
        self.0.extend(new.map(|it| (APPROVAL.to_owned(), it)));
        Ok(self)
    }
}

impl Config {
    /// The settings of a service that runs as root. It prepares the host for pending edits, too, and needs no store.
    pub fn for_root(path: &Path) -> Result<Config, ConfigError> {
        let files = Files::read(path)?;
        files.with_written_store(&files.believed()?)
    }
}
