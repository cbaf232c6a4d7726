//! What a node keeps of the settings in the log, because it cannot write its own files: `STATE_DIR/MACHINE.settings`.
//!
//! They take the place of `cluster.toml` for the node and for every command. But a key that somebody has edited in that file since then
//! wins, so editing the files of all hosts works as on a machine without settings in its log. That is also how lost operators are replaced.

use std::io;
use std::path::{Path, PathBuf};

use quorate_store::etcd::membership::Membership;
use quorate_store::etcd::url::{Member, Url};
use serde::{Deserialize, Serialize};

use super::merge::{merge, without_waiting_edits};
use super::moved::{read_kept, write_kept};
use super::{Cluster, ClusterNode, ConfigError, SharedSettings, Store};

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

/// The texts in the file.
#[derive(Serialize, Deserialize)]
struct Kept {
    /// The newest settings in the log.
    logged: String,
    /// The host's own when it learned of those, without the edits that were still waiting to be applied.
    own: String,
    /// Those that the node ran with before the log had any.
    first: Option<String>,
}

/// One machine's settings from the log, on this host.
#[derive(Debug, Clone)]
pub struct LoggedSettings(PathBuf);

impl LoggedSettings {
    /// No file is read.
    #[must_use]
    pub fn at(state_dir: &Path, machine: &str) -> LoggedSettings {
        LoggedSettings(state_dir.join(format!("{machine}.settings")))
    }

    /// The directory of the files that the settings name by their hash.
    #[must_use]
    pub fn fetched(&self) -> PathBuf {
        self.0.with_extension(quorate_store::etcd::files::DIRECTORY_EXTENSION)
    }

    /// It is read if the file is damaged. The log cannot help there, because the settings say where that is.
    fn spare(&self) -> PathBuf {
        self.0.with_added_extension("spare")
    }

    /// Writes both files again if they differ.
    ///
    /// # Errors
    /// They cannot be written.
    #[doc(hidden)]
    pub fn mend(&self) -> io::Result<()> {
        let differ = std::fs::read(&self.0).ok() != std::fs::read(self.spare()).ok();
        self.read()
            .ok()
            .flatten()
            .filter(|_| differ)
            .map_or(Ok(()), |kept| self.write(&kept))
    }

    fn write(&self, kept: &Kept) -> io::Result<()> {
        write_kept(&self.spare(), kept).and_then(|()| write_kept(&self.0, kept))
    }

    fn read(&self) -> Result<Option<Kept>, ConfigError> {
        let kept =
            read_kept(&self.0).or_else(|error| read_kept(&self.spare()).ok().filter(Option::is_some).ok_or(error));
        kept.map_err(|error| ConfigError::Unusable {
            file: self.0.clone(),
            what: error.to_string(),
            fix: "remove this file, and restart the node: it takes the settings from the log again",
        })
    }

    /// What takes the place of the host's `own` settings, if anything does.
    pub(super) fn over(&self, own: &SharedSettings) -> Result<Option<SharedSettings>, ConfigError> {
        let Some(kept) = self.read()? else { return Ok(None) };
        let (before, logged): (SharedSettings, SharedSettings) = (kept.own.parse()?, kept.logged.parse()?);
        let entry = |settings: &SharedSettings| settings.revised().map(|revised| revised.entry);
        Ok((entry(&logged) > entry(own)).then(|| SharedSettings(merge(&before.0, &own.0, logged.0))))
    }

    /// The settings that the node ran with before the log had any.
    #[must_use]
    pub fn first(&self) -> Option<SharedSettings> {
        self.read().ok()??.first?.parse().ok()
    }

    /// Whether the log is known to have the `[guest]` and the `[network]` of `settings`.
    #[doc(hidden)]
    #[must_use]
    pub fn have_guest_of(&self, settings: &SharedSettings) -> bool {
        let logged = self.read().ok().flatten().and_then(|kept| kept.logged.parse().ok());
        logged.is_some_and(|logged| settings.clone().with_guest_of(&logged) == *settings)
    }

    /// The node goes from the settings `before` to those that are `logged`, while its `own` file says this. It said
    /// `own_before` when the node last read it.
    pub(super) fn keep(
        &self,
        (own_before, own): (&SharedSettings, &SharedSettings),
        before: &SharedSettings,
        logged: &SharedSettings,
    ) -> io::Result<()> {
        let first = self
            .first()
            .or_else(|| before.revised().is_none().then(|| before.clone()));
        let earlier = self.read().ok().flatten();
        let earlier = earlier.and_then(|kept| kept.own.parse().ok().zip(kept.logged.parse().ok()));
        let (known, before) = match &earlier {
            // A restart applies no edit of a disk or NIC, although the node has its keys from then on.
            Some((known, logged)) => (known, before.clone().with_guest_of(logged)),
            None => (own_before, before.clone()),
        };
        let kept = Kept {
            logged: logged.to_string(),
            own: without_waiting_edits([&known.0, &own.0, &before.0, &logged.0]).to_string(),
            first: first.map(|first| first.to_string()),
        };
        self.write(&kept)
    }

    /// This host gets new settings.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn forget(&self) -> io::Result<()> {
        std::fs::remove_file(&self.0).or_else(|error| if self.0.exists() { Err(error) } else { Ok(()) })
    }
}

impl ClusterNode {
    /// Its member of the built-in store, if it has one at the usual port.
    #[must_use]
    pub fn member(&self) -> Member {
        Member::beside(&self.name, self.peer)
    }
}

impl Cluster {
    /// How the machine was last made anew.
    pub(crate) fn last_rebuild(&self) -> Option<Hardware> {
        self.hardware().filter(|hardware| hardware.nics > 0)
    }

    /// The members of the built-in store that have no node.
    #[doc(hidden)]
    #[must_use]
    pub fn witnesses(&self) -> Vec<Member> {
        let Store::Etcd(url) = &self.store else {
            return Vec::new();
        };
        let others = url.members.iter().filter(|it| self.node_id(&it.name).is_none());
        others.cloned().collect()
    }

    /// The members that these settings want, and those that they have removed. `None`: the store is another one.
    #[doc(hidden)]
    #[must_use]
    pub fn membership(&self) -> Option<Membership> {
        let Store::Etcd(url) = &self.store else { return None };
        let pair = |member: Member| (member.name, member.address);
        let removed = self.removed().into_iter().map(|id| self.node(id).member());
        Some(Membership {
            entry: self.revised_at().0,
            members: url.members.iter().cloned().map(pair).collect(),
            removed: removed.map(pair).collect(),
        })
    }

    /// Goes on with `store`. If that is the built-in one, its members follow the nodes that were added and removed.
    pub fn use_store(&mut self, mut store: Store) {
        if let Store::Etcd(Url { members, .. }) = &mut store {
            let has_left = |name: &str| self.nodes.iter().any(|node| node.name == name) && self.node_id(name).is_none();
            members.retain(|member| !has_left(&member.name));
            for (_, node) in self.current_nodes().filter(|(_, node)| node.store_member) {
                members.retain(|member| member.name != node.name);
                members.push(node.member());
            }
        }
        self.store = store;
    }
}
