//! Without `--machine`, some commands cover all machines of a host that has several.

use std::path::{Path, PathBuf};

use quorate_manage::install::{SETTINGS, all_settings};
use quorate_recorder::site::Site;
use tracing::Level;

use crate::output::print;
use crate::{Failure, logging};

/// One of them.
pub(super) struct Machine {
    pub name: String,
    /// The settings of this host's node or witness.
    pub file: PathBuf,
}

impl Machine {
    pub(super) fn site(&self) -> Result<Site, Failure> {
        Ok(Site::load(&self.file)?)
    }

    pub(super) fn has_node(&self) -> bool {
        self.file.ends_with("node.toml")
    }
}

/// By their names. `None`: there is at most one, or /etc/quorate/node.toml names the default.
pub(super) fn several() -> Option<Vec<Machine>> {
    let machine = |file: PathBuf| {
        let name = file.parent()?.file_name()?.to_string_lossy().into_owned();
        Some(Machine { name, file })
    };
    let mut all = Vec::from_iter(all_settings().into_iter().filter_map(machine));
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all.dedup_by(|one, other| one.name == other.name);
    (all.len() > 1 && !Path::new(SETTINGS).join("node.toml").exists()).then_some(all)
}

/// Does `act` for each, whatever fails. Each failure is told at once, and the first one gives the exit code.
pub(super) fn each<'a>(
    machines: impl IntoIterator<Item = &'a Machine>,
    mut act: impl FnMut(&Machine) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut first = Ok(());
    for machine in machines {
        if let Err(failure) = act(machine) {
            let what = format!("{}: {}", machine.name, failure.what());
            if !failure.is_told() {
                logging::say(Level::ERROR, Failure::new(failure.exit, what, failure.fix()));
            }
            first = first.and(Err(Failure::told(failure.exit)));
        }
    }
    first
}

/// The same, with each one's name above what `act` prints.
pub(super) fn each_headed<'a>(
    machines: impl IntoIterator<Item = &'a Machine>,
    mut act: impl FnMut(&Machine) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut gap = "";
    each(machines, |machine| {
        print(format!("{}== {} ==\n", std::mem::replace(&mut gap, "\n"), machine.name).as_bytes())?;
        act(machine)
    })
}

/// The same for JSON: one array has the objects that `act` gives for each, with the key `machine`.
pub(super) fn each_as_json<'a>(
    machines: impl IntoIterator<Item = &'a Machine>,
    mut act: impl FnMut(&Machine, &mut Vec<serde_json::Value>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut all = Vec::new();
    let done = each(machines, |machine| {
        let mut own = Vec::new();
        let done = act(machine, &mut own);
        for object in own.iter_mut().filter_map(|it| it.as_object_mut()) {
            object.insert("machine".to_owned(), machine.name.clone().into());
        }
        all.extend(own);
        done
    });
    crate::output::print_json(&all).and(done)
}
