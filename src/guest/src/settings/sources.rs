//! Which settings are in force on a host, and which edits of its `cluster.toml` are not. All of this is pure.
//!
//! | transition | what is in force afterwards |
//! |---|---|
//! | an **edit** of the file | the same as before; the edit is pending |
//! | a **repair**, which is an edit of the nodes or witnesses | that edit: without a majority, only the file can change |
//! | a [**start**](Sources::start) of the node | the log's settings, with each key that was edited since the host learned of them |
//! | a [**cutover**](Sources::cut_over) | the log's new settings; an edit stays pending, unless they change its key, too |

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::merge::{merge, without_waiting_edits};
use super::shared::{Difference, SharedSettings, WITNESSES, hash_in};

#[cfg(test)]
mod test;

/// All that a host knows of the shared settings.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Sources {
    /// What its `cluster.toml` says.
    pub file: SharedSettings,
    pub log: Option<Logged>,
    pub run: Run,
}

/// What the host has learned from the log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Logged {
    /// The newest settings there.
    pub settings: Text,
    /// The file when the host learned of those, without its pending edits. Whatever differs from this is an edit.
    pub base: Text,
    /// What the node ran with before the log had any.
    pub first: Option<Text>,
}

/// What the node has noted of its runs. Releases before 0.4.0 note nothing.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Run {
    /// What it runs with, or has run with last.
    pub settings: Option<Text>,
    /// What it has first run with. Until the log has settings, that has the disks and NICs of the log.
    pub first: Option<Text>,
    /// The edits that a cutover has overruled: each key with its value in the file.
    overruled: Vec<(String, Option<String>)>,
}

/// Settings that are stored as their text.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Text(pub SharedSettings);

impl TryFrom<String> for Text {
    type Error = super::ConfigError;

    fn try_from(text: String) -> Result<Text, Self::Error> {
        text.parse().map(Text)
    }
}

impl From<Text> for String {
    fn from(text: Text) -> String {
        text.0.to_string()
    }
}

/// The result of [`Sources::resolve`].
#[derive(Debug, PartialEq)]
pub(crate) struct Resolved {
    pub in_force: SharedSettings,
    /// What a start of the node or `quorate config apply` would put into force.
    pub next: SharedSettings,
    pub edits: Vec<Edit>,
}

/// A key that was edited in the file, and has another value in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edit {
    /// As in `guest.disk[1].image`.
    pub key: String,
    /// Why the edit is not in force.
    pub state: EditState,
}

/// See [`Edit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EditState {
    /// Nobody has applied it.
    Pending,
    /// The log has given the key another value since.
    Overruled,
    /// The file lacks nodes of the log, so its list of them cannot count.
    LacksNodes,
}

impl Sources {
    /// The one function that gives the settings.
    pub(crate) fn resolve(&self) -> Resolved {
        // A repair or an invitation writes the log's settings into the file.
        let log = self
            .log
            .as_ref()
            .filter(|log| log.settings.0.entry() > self.file.entry());
        let edited = |log: &Logged| SharedSettings(merge(&log.base.0.0, &self.file.0, log.settings.0.0.clone()));
        let next = log.map_or_else(|| self.file.clone(), edited);
        let running = self.run.settings.as_ref().filter(|it| it.0.entry() == next.entry());
        let running = running.map_or(&next, |it| &it.0);

        let with = |state: EditState| move |it: Difference| Edit { key: it.key, state };
        let mut edits = Vec::from_iter(running.differences(&next).into_iter().map(with(EditState::Pending)));
        let unused = next.differences(&self.file);
        let is_overruled = |it: &Difference| self.run.overruled.contains(&(it.key.clone(), it.after.clone()));
        edits.extend(
            unused
                .iter()
                .filter(|it| is_overruled(it))
                .cloned()
                .map(with(EditState::Overruled)),
        );
        let is_dropped =
            |it: &Difference| it.key.starts_with("node[") && unused.iter().any(|other| other.key == it.key);
        let made = log.into_iter().flat_map(|log| log.base.0.differences(&self.file));
        edits.extend(made.filter(is_dropped).map(with(EditState::LacksNodes)));
        Resolved {
            in_force: with_keys_of(running.clone(), &next, &["node", WITNESSES]),
            next,
            edits,
        }
    }

    /// Compares `settings` with those of the log's `entry`, or else of the first run. The guest's files and the hosts may differ for
    /// other reasons than an edit.
    pub(crate) fn unshared(&self, settings: &SharedSettings, entry: u64) -> Vec<Difference> {
        let agreed = self.log.as_ref().map(|it| &it.settings).or(self.run.first.as_ref());
        let edits = agreed
            .filter(|it| it.0.entry() == entry)
            .into_iter()
            .flat_map(|it| it.0.differences(settings));
        edits
            .filter(|edit| !["guest.", "node[", WITNESSES].iter().any(|it| edit.key.starts_with(it)))
            .collect()
    }

    /// The node goes from the settings `before` to those that are `logged`. It has last read the file as `read`.
    pub(crate) fn cut_over(&mut self, read: &SharedSettings, before: &SharedSettings, logged: &SharedSettings) {
        let first = self.log.as_ref().and_then(|log| log.first.clone());
        let first = first.or_else(|| before.revised().is_none().then(|| Text(before.clone())));
        // A start applies no edit of a disk or NIC, although the node has its keys from then on.
        let (base, before) = match (&self.log, &self.run.first) {
            (Some(log), _) => (log.base.0.clone(), before.clone().with_guest_of(&log.settings.0)),
            (None, Some(Text(first))) => (read.clone().with_guest_of(first), before.clone().with_guest_of(first)),
            (None, None) => (read.clone(), before.clone()),
        };
        let earlier = self
            .resolve()
            .edits
            .into_iter()
            .filter(|it| it.state == EditState::Overruled);
        let mut edited = Vec::from_iter(earlier.map(|it| it.key));
        // What a command has copied from the log into the file is no edit.
        let unlogged = self
            .log
            .as_ref()
            .map_or(&base, |log| &log.settings.0)
            .differences(&self.file);
        let keys = base.differences(&self.file).into_iter().map(|it| it.key);
        edited.extend(keys.filter(|key| unlogged.iter().any(|it| it.key == *key)));
        let base = SharedSettings(without_waiting_edits([&base.0, &self.file.0, &before.0, &logged.0]));
        self.log = Some(Logged {
            settings: Text(logged.clone()),
            base: Text(base),
            first,
        });
        self.run.settings = Some(Text(logged.clone()));
        let unused = self.resolve().next.differences(&self.file).into_iter();
        self.run.overruled = unused
            .filter(|it| edited.contains(&it.key) && !is_sent(it))
            .map(|it| (it.key, it.after))
            .collect();
    }

    /// The node has opened everything with these `settings`: the next ones, perhaps with the guest of a checkpoint.
    pub(crate) fn start(&mut self, settings: &SharedSettings) {
        self.run.first.get_or_insert_with(|| Text(settings.clone()));
        self.run.settings = Some(Text(settings.clone()));
    }
}

/// The `settings` with these `keys` of the `other` ones.
pub(super) fn with_keys_of(mut settings: SharedSettings, other: &SharedSettings, keys: &[&str]) -> SharedSettings {
    for &key in keys {
        match other.0.get(key) {
            Some(value) => settings.0.insert(key.to_owned(), value.clone()),
            None => settings.0.remove(key),
        };
    }
    settings
}

/// Whether the log has by its hash what the file names by its path.
fn is_sent(Difference { before, after, .. }: &Difference) -> bool {
    let [logged, own] =
        [before, after].map(|it| PathBuf::from(it.as_deref().unwrap_or_default().trim_matches(['[', ']', '"', '\''])));
    hash_in(&logged).is_some() && logged.file_name() == own.file_name()
}
