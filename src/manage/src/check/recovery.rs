//! Whether the database has all that this node has run, and checkpoints keep up.

use std::time::Duration;

use crate::recover::{ADVICE, NO_BLOCKS};
use crate::waiting::runtime;
use quorate_guest::copy::{Directory, Reached, holders};
use quorate_guest::recovery::{self, Found};
use quorate_guest::settings::Config;
use quorate_node::admin::Status;
use quorate_store::{AnyLog, Finding, Verdict};

use crate::running::show_checkpoints;

pub(super) fn checkpoint(status: &Status) -> Option<Finding> {
    let verdict = match status.checkpoints?.is_overdue() {
        true => Verdict::Wrong,
        false => Verdict::Good,
    };
    let remedy = "checkpoints need at least half of the nodes; if a component is slow, the next findings name it";
    Some(Finding::new("checkpoint", show_checkpoints(status)?, verdict, remedy))
}

pub(super) fn no_checkpoints(config: &Config) -> Option<Finding> {
    let found = "no new checkpoints are taken, so the log keeps growing, and so does the replay when a node starts";
    let remedy = "remove `every_s = 0` from [checkpoint]";
    config
        .cluster
        .checkpoint
        .every()
        .is_none()
        .then(|| Finding::new("checkpoint", found, Verdict::Look, remedy))
}

pub(super) fn copy(status: &Status) -> Option<Finding> {
    let remedy = "start the other hosts, so that the damage is repaired from their copies, or run `quorate backup mend`. The state_dir needs free space on a healthy disk; see docs/how-to/damage.md";
    Some(Finding::new("copy", status.copy_fault.clone()?, Verdict::Wrong, remedy))
}

/// `None`: this node has run nothing, or the database cannot be asked, which another finding says.
pub fn standing(config: &Config, time_limit: Duration) -> Option<Finding> {
    let directory = Directory::of(&config.state_dir, &config.cluster.machine);
    let (genesis, reached) = (directory.genesis()?, Reached::read(&directory)?);
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    let look = recovery::look((&url, machine, time_limit), &directory, (&genesis, &reached));
    let runtime = runtime().ok()?;
    let lacks = match runtime.block_on(look).ok()? {
        Found::Log(log, standing) => {
            let (log, lacks) = (log.with_holders(holders(config)), standing.describe(&reached));
            if lacks.is_none()
                && let Ok(Some(why)) = runtime.block_on(recovery::blocks_are_missing(&log, Some(&directory)))
            {
                let recover = "start the other hosts; if they are lost for good, run `quorate db recover`";
                let remedy = if matches!(log, AnyLog::Etcd(_)) {
                    recover
                } else {
                    NO_BLOCKS
                };
                return Some(Finding::new("blocks", why, Verdict::Wrong, remedy));
            }
            lacks
        }
        Found::Nothing(why) => Some(recovery::describe_nothing(&why, &reached)),
        Found::OtherLog => return None,
    };
    Some(match lacks {
        Some(what) => Finding::new("entries", what, Verdict::Wrong, &advice(config)),
        None => Finding::good("entries", "the database has every entry that this node has executed"),
    })
}

/// What to do about a database that lacks entries. A move closes its former store, which looks the same.
pub(super) fn advice(config: &Config) -> String {
    crate::moving::if_interrupted(config).map_or(ADVICE.to_owned(), |advice| format!("{advice}; otherwise {ADVICE}"))
}
