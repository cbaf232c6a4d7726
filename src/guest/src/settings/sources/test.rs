use proptest::prelude::*;
use toml::Value;

use super::*;
use crate::settings::Revised;

/// A start applies an edit of the first two, but the guest keeps its NICs and disks.
const KEYS: [&str; 4] = [
    "timing.lease_ms",
    "checkpoint.keep",
    "network.mtu",
    "guest.disk[0].size_mb",
];
const LIVE: usize = 2;

type Values = [i64; 4];

fn written([lease, keep, mtu, size]: Values, entry: u64) -> SharedSettings {
    let text = format!(
        "node = [{{name='a'}}]\ntiming.lease_ms={lease}\ncheckpoint.keep={keep}\nnetwork.mtu={mtu}\nguest.disk=[{{size_mb={size}}}]"
    );
    let revised = (entry > 0).then_some(Revised { entry, hardware: None });
    text.parse::<SharedSettings>().unwrap().with_revised(revised)
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Edit(usize),
    Undo(usize),
    Restart,
    Apply,
    /// Somebody changes this key on another host.
    Elsewhere(usize),
}

/// What changing.md promises, key by key.
#[derive(Default)]
struct Model {
    file: Values,
    log: Values,
    running: Values,
    entry: u64,
    /// What the file had before an edit that still wins.
    unedited: [Option<i64>; 4],
    overruled: [Option<i64>; 4],
}

impl Model {
    fn next(&self) -> Values {
        std::array::from_fn(|key| {
            if self.entry == 0 || self.unedited[key].is_some() {
                self.file[key]
            } else {
                self.log[key]
            }
        })
    }

    fn cut_over(&mut self, log: Values) {
        for (key, new) in log.into_iter().enumerate() {
            let before = if key < LIVE { self.running[key] } else { self.log[key] };
            if (new != before || new == self.file[key]) && self.unedited[key].take().is_some() {
                self.overruled[key] = Some(self.file[key]);
            }
            self.overruled[key].take_if(|value| *value == new || *value != self.file[key]);
        }
        (self.log, self.running, self.entry) = (log, log, self.entry + 1);
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let key = || 0..KEYS.len();
    let step = prop_oneof![
        3 => key().prop_map(Step::Edit),
        1 => key().prop_map(Step::Undo),
        2 => Just(Step::Restart),
        1 => Just(Step::Apply),
        2 => key().prop_map(Step::Elsewhere),
    ];
    proptest::collection::vec(step, 1..20)
}

fn started() -> Sources {
    let mut sources = Sources {
        file: written([0; 4], 0),
        ..Sources::default()
    };
    sources.start(&sources.resolve().next);
    sources
}

proptest! {
    #[test]
    fn each_edit_is_in_force_or_reported(steps in steps()) {
        let (mut model, mut sources) = (Model::default(), started());
        let mut read = sources.file.clone();
        for (value, step) in (1..).zip(steps) {
            let mut logged = None;
            match step {
                Step::Edit(key) => drop(model.unedited[key].get_or_insert(std::mem::replace(&mut model.file[key], value))),
                Step::Undo(key) => model.file[key] = model.unedited[key].take().unwrap_or(model.file[key]),
                Step::Restart => {
                    model.running = model.next();
                    // While the log has no settings, all hosts get the same files, and such an edit is done.
                    if model.entry == 0 {
                        model.log[..LIVE].copy_from_slice(&model.file[..LIVE]);
                        model.unedited[..LIVE].fill(None);
                    }
                    sources.start(&sources.resolve().next);
                    read = sources.file.clone();
                }
                Step::Apply => logged = Some(model.next()),
                Step::Elsewhere(key) => logged.insert(model.log)[key] = value,
            }
            sources.file = written(model.file, 0);
            if let Some(logged) = logged {
                model.cut_over(logged);
                sources.cut_over(&read, &sources.resolve().in_force, &written(logged, model.entry));
                read = sources.file.clone();
            }
            (sources.log, sources.run) = postcard::from_bytes(&postcard::to_stdvec(&(&sources.log, &sources.run))?)?;

            let Resolved { in_force, next, edits } = sources.resolve();
            prop_assert_eq!(in_force, written(model.running, model.entry));
            prop_assert_eq!(next, written(model.next(), model.entry));
            for (at, key) in KEYS.into_iter().enumerate() {
                let is = |state| edits.contains(&Edit { key: key.into(), state });
                prop_assert_eq!(is(EditState::Pending), model.next()[at] != model.running[at], "{}", key);
                prop_assert_eq!(is(EditState::Overruled), model.overruled[at] == Some(model.file[at]), "{}", key);
            }
        }
    }
}

fn with_nodes(mut settings: SharedSettings, nodes: &str) -> SharedSettings {
    settings.0.insert("node".into(), nodes.parse::<Value>().unwrap());
    settings
}

#[test]
fn a_repair_counts_at_once_unless_the_file_lacks_nodes() {
    let (mut sources, first) = (started(), written([0; 4], 0));
    let logged = with_nodes(written([0; 4], 1), "[{name='a'}, {name='b'}]");
    sources.cut_over(&first, &first, &logged);
    assert_eq!(sources.resolve().edits, []);

    sources.file = with_nodes(first, "[{name='a', peer='new'}]");
    let (key, state) = ("node[0].peer".to_owned(), EditState::LacksNodes);
    assert_eq!(
        (sources.resolve().in_force, sources.resolve().edits),
        (logged.clone(), vec![Edit { key, state }])
    );

    let all = "[{name='a', peer='new'}, {name='b'}]";
    sources.file = with_nodes(written([5; 4], 0), all);
    assert_eq!(sources.resolve().in_force, with_nodes(logged, all));
}

#[test]
fn a_cutover_by_an_earlier_release_outdates_what_the_node_has_noted() {
    let (mut sources, first) = (started(), written([0; 4], 0));
    let stored = (
        written([1; 4], 7).to_string(),
        first.to_string(),
        Some(first.to_string()),
    );
    sources.log = Some(postcard::from_bytes(&postcard::to_stdvec(&stored).unwrap()).unwrap());
    assert_eq!(
        (sources.resolve().in_force, sources.resolve().edits),
        (written([1; 4], 7), vec![])
    );
}

#[test]
fn neither_a_file_that_was_sent_nor_a_copy_of_the_logs_settings_is_overruled() {
    let (mut sources, first) = (started(), written([0; 4], 0));
    let with_kernel = |mut settings: SharedSettings, path: &str| {
        settings.0["guest"]
            .as_table_mut()
            .unwrap()
            .insert("kernel".into(), path.into());
        settings
    };
    sources.file = with_kernel(first.clone(), "/boot/k");
    let logged = with_kernel(written([1; 4], 1), &format!("blake3:{:064}/k", 0));
    sources.cut_over(&first, &first, &logged);
    assert_eq!(sources.resolve().edits, []);
    sources.file = logged.clone();
    sources.cut_over(&logged, &logged, &written([2; 4], 2));
    assert_eq!(sources.resolve().edits, []);
}
