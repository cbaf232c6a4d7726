//! What a node keeps of the settings in the log, because it cannot write its own files: `STATE_DIR/MACHINE.settings`.
//!
//! They take the place of `cluster.toml` for the node and for every command. But a key that somebody has edited in that file since then
//! wins, so editing the files of all hosts works as on a machine without settings in its log. That is also how lost operators are replaced.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_store::etcd::membership::Membership;
use quorate_store::etcd::url::{Member, PORT_STEP, Url};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::moved::{read_kept, write_kept};
use super::shared::REVISION;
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

    fn read(&self) -> Result<Option<Kept>, ConfigError> {
        read_kept(&self.0).map_err(|error| ConfigError::Unusable {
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
        let known: Option<SharedSettings> = self.read().ok().flatten().and_then(|kept| kept.own.parse().ok());
        let known = known.as_ref().unwrap_or(own_before);
        let kept = Kept {
            logged: logged.to_string(),
            own: without_waiting_edits([&known.0, &own.0, &before.0, &logged.0]).to_string(),
            first: first.map(|first| first.to_string()),
        };
        write_kept(&self.0, &kept)
    }

    /// This host gets new settings.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn forget(&self) -> io::Result<()> {
        std::fs::remove_file(&self.0).or_else(|error| if self.0.exists() { Err(error) } else { Ok(()) })
    }
}

/// `logged` with the keys that differ between the host's own settings `before` and `now`.
fn merge(before: &Table, now: &Table, mut logged: Table) -> Table {
    let removed = before.keys().filter(|key| !now.contains_key(*key));
    let edited = now.keys().filter(|key| before.get(*key) != now.get(*key));
    for key in removed.chain(edited).filter(|key| *key != REVISION) {
        let merged = match (before.get(key), now.get(key), logged.remove(key)) {
            (before, Some(Value::Table(now)), Some(Value::Table(logged))) => {
                let before = before.and_then(Value::as_table).cloned().unwrap_or_default();
                Some(Value::Table(merge(&before, now, logged)))
            }
            // A node that does not know all others could not read the log.
            (_, Some(Value::Array(now)), Some(Value::Array(logged))) if key == "node" && !covers(now, &logged) => {
                Some(Value::Array(logged))
            }
            // An edit of one disk or NIC, or a further one, leaves what the log says of the others.
            (Some(Value::Array(before)), Some(Value::Array(now)), Some(Value::Array(logged)))
                if ["disk", "network"].contains(&key.as_str()) && have_same_places(before, now, &logged) =>
            {
                Some(Value::Array(merge_each(before, now, &logged)))
            }
            (_, now, _) => now.cloned(),
        };
        logged.extend(merged.map(|value| (key.clone(), value)));
    }
    logged
}

/// Whether neither the file nor the log has lost a table, and at most one of them has got further ones.
fn have_same_places(before: &[Value], now: &[Value], logged: &[Value]) -> bool {
    now.len().min(logged.len()) == before.len()
}

/// [`merge`] for each table of such arrays.
fn merge_each(before: &[Value], now: &[Value], logged: &[Value]) -> Vec<Value> {
    let each = |(at, now): (usize, &Value)| match (before.get(at), now, logged.get(at)) {
        (Some(Value::Table(before)), Value::Table(now), Some(Value::Table(logged))) => {
            merge(before, now, logged.clone()).into()
        }
        _ => now.clone(),
    };
    let further = logged.iter().skip(now.len()).cloned();
    now.iter().enumerate().map(each).chain(further).collect()
}

/// The host's `own` settings, with the `known` value of each key that was edited, is not in force, and is the same `before` and in the
/// `logged` settings. So a change of something else does not swallow that edit.
fn without_waiting_edits(all @ [known, own, _, _]: [&Table; 4]) -> Table {
    let value = |key: &String| match all.map(|table| table.get(key)) {
        [
            Some(Value::Table(known)),
            Some(Value::Table(own)),
            Some(Value::Table(before)),
            Some(Value::Table(logged)),
        ] => Some(without_waiting_edits([known, own, before, logged]).into()),
        [known, own, before, logged] if before == logged && own != logged => known.cloned(),
        [_, own, ..] => own.cloned(),
    };
    known
        .keys()
        .chain(own.keys())
        .filter_map(|key| Some((key.clone(), value(key)?)))
        .collect()
}

/// Whether the nodes of a file have all places of the `logged` ones, and have lost the same ones.
fn covers(nodes: &[Value], logged: &[Value]) -> bool {
    let is_alike = |(one, other): (&Value, &Value)| one.get("removed") == other.get("removed");
    nodes.len() >= logged.len() && nodes.iter().zip(logged).all(is_alike)
}

impl ClusterNode {
    /// Its member of the built-in store, if it has one at the usual port.
    #[must_use]
    pub fn member(&self) -> Member {
        Member {
            name: self.name.clone(),
            address: SocketAddr::new(self.peer.ip(), self.peer.port().saturating_add(PORT_STEP)),
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_waits_until_it_is_applied_or_the_log_changes_its_key() {
        let table = |keys: &str| format!("network = {{{keys}}}").parse::<Table>().unwrap();
        let known = table("waits=1, applied=1, overruled=1, logged=1, removed=1");
        let own = table("waits=2, applied=2, overruled=2, logged=1, added=2");
        let logged = table("waits=1, applied=2, overruled=3, logged=3, removed=1");
        let kept = without_waiting_edits([&known, &own, &known, &logged]);
        assert_eq!(without_waiting_edits([&kept, &own, &logged, &logged]), kept);
        assert_eq!(
            merge(&kept, &own, logged),
            table("waits=2, applied=2, overruled=3, logged=3, added=2")
        );
    }

    #[test]
    fn a_further_disk_in_the_file_leaves_the_size_that_the_log_has_given_another() {
        let table = |disks: &str| format!("guest.disk = [{disks}]").parse::<Table>().unwrap();
        let (before, logged) = (table("{image='a'}"), table("{image='a', size_mb=9}"));
        let merged = |now| merge(&before, &table(now), logged.clone());
        assert_eq!(
            merged("{image='a'}, {size_mb=1}"),
            table("{image='a', size_mb=9}, {size_mb=1}")
        );
        assert_eq!(merged("{image='a', size_mb=20}"), table("{image='a', size_mb=20}"));
        assert_eq!(merged(""), table(""));
        let with_further = merge(&before, &table("{image='b'}"), table("{image='a'}, {size_mb=1}"));
        assert_eq!(with_further, table("{image='b'}, {size_mb=1}"));
    }

    #[test]
    fn a_key_that_is_edited_in_the_file_wins_and_all_others_follow_the_log() {
        let table = |text: &str| text.parse::<Table>().unwrap();
        let before = table("node = [{name='a'}]\noperator = [{name='x'}]\nguest = {ram_mb=1, cpus=1}\nweb = {port=1}");
        let logged =
            "node = [{name='a'}, {name='b'}]\noperator = [{name='y'}]\nguest = {ram_mb=2, cpus=1}\nweb = {port=2}";
        assert_eq!(merge(&before, &before, table(logged)), table(logged));
        let now = table("node = [{name='c'}]\noperator = [{name='z'}]\nguest = {ram_mb=1, cpus=4}");
        let merged = "node = [{name='a'}, {name='b'}]\noperator = [{name='z'}]\nguest = {ram_mb=2, cpus=4}";
        assert_eq!(merge(&before, &now, table(logged)), table(merged));
    }
}
