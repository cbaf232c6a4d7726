//! What the demo of the doors came to.

use std::time::Duration;

use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use serde_json::{Value, json};

use super::control_point::BADGE;
use super::intruder::Tried;
use crate::report::{Digests, milliseconds};

/// One door.
#[derive(Debug, Clone)]
pub(super) struct Door {
    /// Its name.
    pub(super) name: &'static str,
    /// The node through which it reached the guest.
    pub(super) node: String,
    /// That node was taken over.
    pub(super) lost: bool,
    /// Badges served before the intruder came, until its node was put out, and afterwards.
    pub(super) served: [usize; 3],
    /// The longest time from showing a badge to the open door, since the intruder came (all the time, if nobody came).
    pub(super) longest_wait: Duration,
    /// How often its control point asked, and how often the guest said that it opened the door.
    pub(super) asked: u64,
    pub(super) opened: u64,
}

/// What became of the node that was taken over.
#[derive(Debug, Clone)]
pub(super) struct Taken {
    /// Which, and its role.
    pub(super) node: String,
    pub(super) role: &'static str,
    /// What the intruder tried.
    pub(super) tried: Vec<Tried>,
    /// The others put it out.
    pub(super) evicted: bool,
    /// Started again, it ended by itself.
    pub(super) stays_out: bool,
    /// Badges that the guest refused meanwhile, because the door's control point had not signed.
    pub(super) forged: u64,
    /// Words on the guest's console that only the intruder says, in the names of others.
    pub(super) obeyed: u64,
    /// How often the guest was started anew from its console.
    pub(super) restarts: u64,
}

/// The result.
#[derive(Debug, Clone)]
pub(super) struct Doors {
    pub(super) nodes: usize,
    pub(super) doors: Vec<Door>,
    /// Badges of others that opened a door.
    pub(super) foreign_badges: u64,
    pub(super) taken: Option<Taken>,
    pub(super) kill_asked: bool,
    /// Of every node that runs in the end.
    pub(super) digests: Digests,
}

impl Doors {
    /// Doors that opened although their control point had not asked.
    fn broken_open(&self) -> u64 {
        let without = self.doors.iter().map(|door| door.opened.saturating_sub(door.asked));
        self.foreign_badges + without.sum::<u64>()
    }

    fn wrong(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        let mut unless = |holds: bool, what: &str| {
            if !holds {
                wrong.push(what.to_owned());
            }
        };
        unless(self.broken_open() == 0, "a door opened without its badge reader");
        unless(self.digests.equal(), "the states of the remaining nodes differ");
        unless(
            self.kill_asked == self.taken.is_some(),
            "no node could be taken over as asked",
        );
        if let Some(taken) = &self.taken {
            unless(taken.evicted, "the intruder was not evicted");
            unless(taken.stays_out, "the evicted node rejoined by itself");
            let believed = taken.tried.iter().any(|tried| tried.believed) || taken.obeyed + taken.restarts > 0;
            unless(!believed, "the cluster accepted a forgery");
        }
        for door in &self.doors {
            let phases = if self.taken.is_some() { 3 } else { 1 };
            let served = |phase: usize| door.served[phase] > 0 || door.lost && phase == 1;
            if !(0..phases).all(served) {
                wrong.push(format!("the {} did not open", door.name));
            }
        }
        wrong
    }

    /// Whether everything held.
    pub(super) fn held(&self) -> bool {
        self.wrong().is_empty()
    }

    /// One JSON object; times in milliseconds.
    pub(super) fn json(&self) -> Value {
        let door = |door: &Door| {
            json!({
                "door": door.name,
                "node": door.node,
                "lost": door.lost,
                "served": door.served,
                "longest_wait_ms": milliseconds(door.longest_wait),
                "asked": door.asked,
                "opened": door.opened,
            })
        };
        let taken = self.taken.as_ref();
        json!({
            "guest": "door",
            "nodes": self.nodes,
            "killed": taken.map(|taken| taken.role),
            "killed_node": taken.map(|taken| &taken.node),
            "doors": self.doors.iter().map(door).collect::<Vec<_>>(),
            "opened_without_badge": self.broken_open(),
            "tried": taken.map(|taken| &taken.tried),
            "forged_badges_refused": taken.map(|taken| taken.forged),
            "guest_restarts": taken.map(|taken| taken.restarts),
            "evicted": taken.map(|taken| taken.evicted),
            "stays_out": taken.map(|taken| taken.stays_out),
            "digests_equal": self.digests.equal(),
            "digests": self.digests.json(),
            "held": self.held(),
        })
    }

    /// The tables at the end of the story.
    pub(super) fn table(&self) -> String {
        let mut text = String::new();
        if let Some(taken) = &self.taken {
            let mut table = new_table(["the intruder tried", "times", "result"]);
            for tried in &taken.tried {
                table.add_row([&tried.what, &tried.times.to_string(), &tried.came_of_it]);
            }
            text += &format!("{table}\n");
        }
        let mut table = new_table([
            "badges served",
            "before",
            "intruder there",
            "afterwards",
            "longest wait",
        ]);
        for door in &self.doors {
            let [before, meanwhile, afterwards] = door.served.map(|count| count.to_string());
            let cut_off = format!("{meanwhile} (cut off)");
            table.add_row([
                format!("{} ({})", door.name, door.node),
                before,
                if door.lost { cut_off } else { meanwhile },
                afterwards,
                format!("{:.0} ms", milliseconds(door.longest_wait)),
            ]);
        }
        text += &format!("{table}\n");
        let mut table = Table::new();
        table.load_style(UTF8_FULL_CONDENSED);
        table.add_row(["doors opened without a badge", &self.broken_open().to_string()]);
        if let Some(taken) = &self.taken {
            table.add_row(["forged badges that the guest refused", &taken.forged.to_string()]);
            table.add_row(["forged console input that the guest obeyed", &taken.obeyed.to_string()]);
            table.add_row(["restarts of the guest from its console", &taken.restarts.to_string()]);
        }
        self.digests.add_to(&mut table);
        text + &table.to_string()
    }

    /// The last line of the story.
    pub(super) fn verdict(&self) -> String {
        let wrong = self.wrong();
        match &self.taken {
            _ if !wrong.is_empty() => format!("DID NOT HOLD: {}.", wrong.join(", ")),
            Some(taken) => format!("Held: {} was evicted, and the doors keep working.", taken.node),
            None => format!("Held: badge {BADGE} opened every door, and all nodes have the same state."),
        }
    }
}

fn new_table<const N: usize>(header: [&str; N]) -> Table {
    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED);
    table.set_header(header);
    table
}
