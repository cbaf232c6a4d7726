//! Where messages go. This has secrets, so it is not among the cluster's settings, which are in the log.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::event::Text;
use crate::history::{TIME_MAX, digest};
use crate::units::{MINUTE, SECOND};

const GRACE: u64 = 10 * MINUTE;
const TARGETS_MAX: usize = 16;
/// With those that were removed.
const NAMES_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Target {
    Mail {
        to: Vec<String>,
        from: Option<String>,
    },
    Webhook {
        url: String,
        format: Format,
        headers: Vec<String>,
    },
    Command {
        program: String,
    },
}

/// Of a webhook's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    Json,
    Ntfy,
    Slack,
    Gotify,
    Discord,
    Teams,
    Telegram,
}

/// A value, after when it was set. The later one wins.
type Dated<T> = (u64, Option<T>);

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Each with its id.
    targets: BTreeMap<Text, Dated<(u64, Target)>>,
    grace_ms: Dated<u64>,
    /// `None`: the rhythm of the backups decides. 0: none is ever overdue.
    pub backup_within_ms: Dated<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Change {
    /// It replaces one with the same name.
    Add(Text, Target),
    Remove(Text),
    Grace(u64),
    BackupWithin(Option<u64>),
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeError {
    #[error("there is no target {0}")]
    Unknown(Text),
    #[error("there are {TARGETS_MAX} targets already")]
    TooMany,
}

impl Settings {
    /// Name, id and target. An id is about the time at which its target was added.
    pub fn targets(&self) -> impl Iterator<Item = (&Text, u64, &Target)> {
        self.targets
            .iter()
            .flat_map(|(name, it)| it.1.as_ref().map(|(id, target)| (name, *id, target)))
    }

    /// For how long planned work is no incident.
    pub fn grace_ms(&self) -> u64 {
        self.grace_ms.1.unwrap_or(GRACE).min(TIME_MAX)
    }

    pub fn change(&mut self, change: Change, now: u64) -> Result<(), ChangeError> {
        fn set<T>(dated: &mut Dated<T>, value: Option<T>, now: u64) {
            *dated = (now.max(dated.0.saturating_add(1)), value);
        }
        match change {
            Change::Add(name, _) if self.targets().filter(|it| *it.0 != name).count() >= TARGETS_MAX => {
                return Err(ChangeError::TooMany);
            }
            Change::Add(name, target) => {
                // Two hosts may add one each at the same time.
                let mut ids = now.saturating_sub(digest(&name) % SECOND)..;
                let id = ids.find(|id| self.targets().all(|it| it.1 != *id)).unwrap_or(now);
                set(self.targets.entry(name).or_default(), Some((id, target)), now);
            }
            Change::Remove(name) => match self.targets.get_mut(&name).filter(|it| it.1.is_some()) {
                Some(dated) => set(dated, None, now),
                None => return Err(ChangeError::Unknown(name)),
            },
            Change::Grace(ms) => set(&mut self.grace_ms, Some(ms), now),
            Change::BackupWithin(ms) => set(&mut self.backup_within_ms, ms, now),
        }
        self.merge(Settings::default());
        Ok(())
    }

    pub fn merge(&mut self, other: Settings) {
        self.grace_ms = self.grace_ms.max(other.grace_ms);
        self.backup_within_ms = self.backup_within_ms.max(other.backup_within_ms);
        for (name, dated) in other.targets {
            let own = self.targets.entry(name).or_default();
            *own = dated.max(own.clone());
        }
        let mut all = Vec::from_iter(std::mem::take(&mut self.targets));
        all.sort_by_key(|(_, (at, target))| (target.is_some(), *at));
        self.targets = all.into_iter().rev().take(NAMES_MAX).collect();
    }
}
