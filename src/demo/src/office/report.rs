//! What the demo of the office came to.

use std::time::Duration;

use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use serde_json::{Value, json};

use crate::report::{Digests, milliseconds};

/// What Ada types.
pub(super) const WORDS: &str = "One machine for all of us, and no host can stop it.";
/// What Bob types.
pub(super) const DIGITS: &str = "31415926535897932384626433832795";

/// One timed run of the compiler.
pub(super) struct Compile {
    /// Processors and memory, as Linux counts them.
    pub(super) cpus: usize,
    pub(super) ram_mb: u64,
    /// By the host's clock.
    pub(super) took: Duration,
    /// Instructions one after the other: those that run in parallel count once. This does not need a host with free cores.
    pub(super) ticks: u64,
    /// A checksum of the result; empty: there is none.
    pub(super) sum: String,
}

/// The result.
pub(super) struct Day {
    pub(super) nodes: usize,
    /// Of this host.
    pub(super) cores: usize,
    pub(super) kill_asked: bool,
    /// Bob's node, and its role.
    pub(super) killed: Option<(String, &'static str)>,
    /// The file that the editor saved.
    pub(super) notes: String,
    /// Keys that died with Bob's node.
    pub(super) retyped: usize,
    pub(super) pictures_equal: bool,
    /// Before the machine grew, and afterwards; both with the same nodes.
    pub(super) compiles: [Compile; 2],
    pub(super) digests: Digests,
}

impl Day {
    /// Bob's and Ada's part of the file.
    fn parts(&self) -> (String, String) {
        self.notes.chars().partition(char::is_ascii_digit)
    }

    /// By the clock, and by ticks.
    fn speedups(&self) -> [f64; 2] {
        let [before, after] = &self.compiles;
        [
            before.took.div_duration_f64(after.took),
            before.ticks as f64 / after.ticks as f64,
        ]
    }

    /// Every node that runs computes every processor.
    fn cores_needed(&self) -> usize {
        (self.nodes - usize::from(self.killed.is_some())) * self.compiles[1].cpus
    }

    /// Speed is not among these: it depends on the host.
    fn wrong(&self) -> Vec<&'static str> {
        let [before, after] = &self.compiles;
        let checks = [
            (
                self.parts() == (DIGITS.into(), WORDS.into()),
                "the file is not what was typed",
            ),
            (self.pictures_equal, "the screens differ"),
            (
                !before.sum.is_empty() && before.sum == after.sum,
                "the compiler's results are missing or differ",
            ),
            (
                after.cpus > before.cpus && after.ram_mb > before.ram_mb,
                "the machine did not grow",
            ),
            (self.digests.equal(), "the states of the remaining nodes differ"),
            (
                self.kill_asked == self.killed.is_some(),
                "no node could be killed as asked",
            ),
        ];
        checks
            .into_iter()
            .filter(|(holds, _)| !holds)
            .map(|(_, what)| what)
            .collect()
    }

    /// Whether everything held.
    pub(super) fn held(&self) -> bool {
        self.wrong().is_empty()
    }

    /// One JSON object; times in milliseconds.
    pub(super) fn json(&self) -> Value {
        let compile = |run: &Compile| json!({ "cpus": run.cpus, "ram_mb": run.ram_mb, "ticks": run.ticks, "ms": milliseconds(run.took) });
        json!({
            "guest": "office",
            "nodes": self.nodes,
            "killed": self.killed.as_ref().map(|(_, role)| role),
            "killed_node": self.killed.as_ref().map(|(node, _)| node),
            "notes": self.notes,
            "keys_retyped": self.retyped,
            "pictures_equal": self.pictures_equal,
            "compiles": self.compiles.each_ref().map(compile),
            "speedup": self.speedups()[0],
            "speedup_ticks": self.speedups()[1],
            "cores": self.cores,
            "cores_needed": self.cores_needed(),
            "digests_equal": self.digests.equal(),
            "digests": self.digests.json(),
            "held": self.held(),
        })
    }

    /// The table at the end of the story.
    pub(super) fn table(&self) -> String {
        let mut table = Table::new();
        table.load_style(UTF8_FULL_CONDENSED);
        let (digits, words) = self.parts();
        table.add_row(["Ada's keystrokes in the file", &words]);
        table.add_row(["Bob's keystrokes in the file", &digits]);
        if let Some((node, _)) = &self.killed {
            table.add_row([format!("keystrokes lost with {node}"), self.retyped.to_string()]);
        }
        table.add_row(["their screens", if self.pictures_equal { "equal" } else { "DIFFER" }]);
        for Compile { cpus, ram_mb, took, .. } in &self.compiles {
            table.add_row([
                format!("compile with {cpus} vCPU, {ram_mb} MiB"),
                format!("{:.1} s", took.as_secs_f64()),
            ]);
        }
        for (by, speedup) in ["this host's clock", "sequential instructions"]
            .into_iter()
            .zip(self.speedups())
        {
            table.add_row([format!("speedup by {by}"), format!("{speedup:.2} times")]);
        }
        self.digests.add_to(&mut table);
        let (cores, needed) = (self.cores, self.cores_needed());
        if cores >= needed {
            return table.to_string();
        }
        format!(
            "{table}\nThe nodes need {needed} cores to get faster, and this host has {cores}. \
             With --nodes 1 --kill none, two are enough."
        )
    }

    /// The story's last line.
    pub(super) fn verdict(&self) -> String {
        match &self.wrong()[..] {
            [] => "Held: the file has every keystroke once, and the machine grew while it ran.".to_owned(),
            wrong => format!("DID NOT HOLD: {}.", wrong.join(", ")),
        }
    }
}
