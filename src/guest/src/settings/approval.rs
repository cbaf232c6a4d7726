//! What root believes of the settings that its unprivileged node has kept.
//!
//! Root routes the guest's addresses, and puts its TAPs into bridges. A change of these comes through the node, which could invent it. So
//! the hosts' roots share a key that no node can read, and the command that proposes settings adds its signature, the **approval**.
//! A node checks it, too, so that it agrees to nothing that its root would not follow. The same holds for a move to another store, which
//! root's commands open.

use std::path::Path;

use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use hex::FromHex;
use quorate_protocol::log::moving::MoveNotice;
use toml::{Table, Value};

use super::key::{read_node_key, read_secret};
use super::shared::APPROVAL;
use super::{Config, ConfigError, Files, SharedSettings, read_table};

/// The key lies beside node.toml, and not among the secrets, which systemd hands to the node.
pub const ROOT_KEY: &str = "root.key";
/// Its public half, as `quorate key node` prints that. A host without this file believes its node.
pub const ROOT_PUB: &str = "root.pub";

/// The approval of a move is a detached signature among the files of its notice.
pub const MOVE_APPROVAL: &str = "store.sig";

const GET_KEY: &str =
    "copy root.key and root.pub from another node's host, or make new ones as docs/reference/security.md says";

/// The keys of `[network]` that root acts on.
const CLAIMED: [&str; 5] = ["mode", "external", "prefix", "bridge", "bypass_firewall"];

/// What `settings` ask of root: some keys of each NIC, and the nodes' own addresses. Stored approvals cover this very text.
fn claims(settings: &SharedSettings) -> String {
    let tables = |key: &str| super::merge::devices(settings.0.get(key)).iter();
    // serde also reads a table from a list of its values.
    let of = |table: &Value, key: &str| {
        if table.is_table() {
            table.get(key).cloned()
        } else {
            Some(table.clone())
        }
    };
    let of_nic = |table: &Value| Vec::from_iter(CLAIMED.map(|key| of(table, key)));
    let nics = Vec::from_iter(tables("network").map(of_nic));
    let nodes = Vec::from_iter(tables("node").filter_map(|node| of(node, "external")));
    serde_json::json!([nics, nodes]).to_string()
}

/// What `notice` asks of root. No [`claims`] begin like this.
fn destination(notice: &MoveNotice) -> String {
    let files = Vec::from_iter(notice.files.iter().filter(|it| it.0 != MOVE_APPROVAL));
    serde_json::json!(["move", notice.url, files]).to_string()
}

fn has_signed(key: &VerifyingKey, text: &str, signature: &str) -> bool {
    signature
        .parse::<Signature>()
        .is_ok_and(|it| key.verify_strict(text.as_bytes(), &it).is_ok())
}

impl Files {
    /// The key in [`ROOT_PUB`], and all of that file.
    fn public(&self) -> Result<Option<(VerifyingKey, Table)>, ConfigError> {
        let Some(file) = Some(self.beside(ROOT_PUB)).filter(|it| it.exists()) else {
            return Ok(None);
        };
        let public = read_table(&file)?;
        let key = public
            .get("key")
            .and_then(|it| VerifyingKey::from_bytes(&FromHex::from_hex(it.as_str()?).ok()?).ok());
        let key = key.ok_or_else(|| ConfigError::Key {
            file,
            what: "it has no public key".to_owned(),
            fix: "run `quorate key node root.key >root.pub` in its directory",
        })?;
        Ok(Some((key, public)))
    }

    /// Whether this host needs no approval, or `settings` have one that is valid here.
    pub(super) fn is_approved(&self, settings: &SharedSettings) -> Result<bool, ConfigError> {
        let Some((key, public)) = self.public()? else {
            return Ok(true);
        };
        let mut written = [&settings.0, &public]
            .into_iter()
            .filter_map(|it| it.get(APPROVAL)?.as_str());
        Ok(written.any(|it| has_signed(&key, &claims(settings), it)))
    }

    /// That of this host's root for `text`.
    fn signature(&self, text: &str) -> Result<String, ConfigError> {
        let (file, fix) = (self.beside(ROOT_KEY), GET_KEY);
        let key = SigningKey::from_bytes(&read_secret(&file, "root's key", fix)?);
        if self.public()?.is_some_and(|(public, _)| public != key.verifying_key()) {
            let what = "it does not belong to root.pub".to_owned();
            return Err(ConfigError::Key { file, what, fix });
        }
        Ok(format!("{:x}", key.sign(text.as_bytes())))
    }

    /// `settings` with the approval of this host's root.
    fn sign(&self, settings: &SharedSettings) -> Result<SharedSettings, ConfigError> {
        let mut signed = settings.clone();
        signed
            .0
            .insert(APPROVAL.to_owned(), self.signature(&claims(settings))?.into());
        Ok(signed)
    }

    /// Gives `notice` the approval of this host's root, if it needs one.
    pub fn approve_move(&self, notice: &mut MoveNotice) -> Result<(), ConfigError> {
        if !self.believes_move(notice)? {
            notice
                .files
                .push((MOVE_APPROVAL.to_owned(), self.signature(&destination(notice))?));
        }
        Ok(())
    }

    /// Whether this host needs no approval, or `notice` has one that is valid here.
    pub fn believes_move(&self, notice: &MoveNotice) -> Result<bool, ConfigError> {
        let written = notice.files.iter().find(|it| it.0 == MOVE_APPROVAL);
        Ok(self
            .public()?
            .is_none_or(|(key, _)| written.is_some_and(|it| has_signed(&key, &destination(notice), &it.1))))
    }

    /// The text of [`ROOT_PUB`] for a new host. It approves the first settings, which a node still has when the file is edited.
    pub fn root_pub(&self) -> Result<String, ConfigError> {
        let key = read_node_key(&self.beside(ROOT_KEY))?.public();
        Ok(format!(
            "key = \"{key}\"\n{APPROVAL} = {}\n",
            self.sign(&self.own)?.0[APPROVAL]
        ))
    }

    /// Checks that this host has both halves of the key that has approved the log's settings, or needs none.
    pub fn check_root_key(&self) -> Result<(), ConfigError> {
        let signed = self
            .sources()?
            .log
            .map(|it| it.settings.0)
            .filter(|it| it.0.contains_key(APPROVAL));
        let what = match ([ROOT_KEY, ROOT_PUB].map(|name| self.beside(name).exists()), signed) {
            ([false, false], None) => return Ok(()),
            ([_, false], _) => "this host lacks root.pub, so root believes whatever the node keeps",
            (_, Some(signed)) if !self.is_approved(&signed)? => {
                "another key than this host's has approved the settings"
            }
            _ => return self.sign(&self.own).map(drop),
        };
        Err(ConfigError::Misfit {
            what: what.to_owned(),
            fix: GET_KEY,
        })
    }

    /// The next settings if root believes them, and otherwise those of its own file.
    fn believed(&self) -> Result<SharedSettings, ConfigError> {
        if !self.settings_from_log {
            return Ok(self.own.clone());
        }
        let sources = self.sources()?;
        let next = sources.resolve().next;
        let logged = sources.log.map(|it| it.settings.0).unwrap_or_default();
        let is_believed = next.has_claims_of(&self.own) || self.is_approved(&logged)?;
        Ok(if is_believed { next } else { self.own.clone() })
    }

    /// Refuses `settings` of the node that root does not believe. They must get neither an approval, nor into a file of root's.
    pub fn check_believed(&self, settings: &SharedSettings) -> Result<(), ConfigError> {
        if settings.has_claims_of(&self.believed()?) || self.is_approved(settings)? {
            return Ok(());
        }
        Err(ConfigError::Misfit {
            what: "the node's settings have addresses or bridges that are not in this host's cluster.toml, and that no root has approved".to_owned(),
            fix: "apply or undo a pending edit of them; or, if `quorate config show` is right, write its [network] and each node's \
                  `external` into cluster.toml, and see that root.pub is the same on all hosts; otherwise see docs/reference/security.md",
        })
    }

    /// Refuses the same, and files that only the node names.
    pub fn check_copy(&self, settings: &SharedSettings) -> Result<(), ConfigError> {
        self.check_believed(settings)?;
        SharedSettings(settings.on_host(&self.own.0)).check_paths(&[&self.own]).map_err(|error| ConfigError::Misfit {
            what: error.to_string(),
            fix: "apply or undo a pending edit of that path; or, if `quorate config show` is right, write it into cluster.toml",
        })
    }

    /// Whether root follows the node from the settings `before` to the `proposed` ones, or loses nothing by them.
    pub fn root_follows(&self, before: &SharedSettings, proposed: &SharedSettings) -> Result<bool, ConfigError> {
        Ok(proposed.has_claims_of(&self.own)
            || self.is_approved(proposed)?
            || proposed.has_claims_of(before) && !self.is_approved(before)?)
    }
}

impl SharedSettings {
    /// Whether root does the same for `other`.
    #[must_use]
    pub fn has_claims_of(&self, other: &SharedSettings) -> bool {
        claims(self) == claims(other)
    }

    /// These settings, which somebody has made from the `present` ones of a node, with an approval. `files`: those of the command's host.
    pub fn approved(mut self, present: &SharedSettings, files: Option<&Files>) -> Result<SharedSettings, ConfigError> {
        let (is_same, old) = (self.has_claims_of(present), present.0.get(APPROVAL));
        self.0.remove(APPROVAL);
        self.0.extend(old.map(|it| (APPROVAL.to_owned(), it.clone())));
        let signed = match files {
            Some(files) if old.is_some() || files.beside(ROOT_PUB).exists() => files
                .check_believed(&self)
                .or_else(|_| files.check_believed(present))
                .and_then(|()| files.sign(&self)),
            None if old.is_some() => Err(ConfigError::Misfit {
                what: "a change of the guest's addresses or bridges needs root.key".to_owned(),
                fix: "run this command as root on a node's host, without --socket",
            }),
            _ => return Ok(self),
        };
        signed.or_else(|error| is_same.then_some(self).ok_or(error))
    }
}

impl Config {
    /// The settings of a service that runs as root. It prepares the host for pending edits, too, and needs no store.
    pub fn for_root(path: &Path) -> Result<Config, ConfigError> {
        let files = Files::read(path)?;
        files.with_written_store(&files.believed()?)
    }
}
