//! Lets `init`, `join` and `restore` be repeated after the new settings have taken effect, and before the services have started.
//!
//! The file `starting` lies beside the settings for that time. Only root can read it, because it may have invitations.

use std::fs;
use std::path::Path;

use quorate_guest::settings::Witness;
use quorate_recorder::site::Site;
use serde::{Deserialize, Serialize};

use crate::Failure;
use crate::install::{InstallError, SETTINGS, at};
use crate::report::step;
use crate::services::{self, MEMBER, RECORDER};

const FILE: &str = "starting";

/// The hash of a command's `options`, by which it is known when it is repeated.
pub fn command_id(options: &impl std::fmt::Debug) -> String {
    blake3::hash(format!("{options:?}").as_bytes()).to_string()
}

/// What the file has.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Starting {
    /// See [`command_id`].
    pub command: String,
    /// What the command has told. Its terminal may have been lost with it.
    pub told: String,
    /// The host's member has run as a witness.
    pub was_witness: bool,
}

impl Starting {
    pub(crate) fn write(&self, directory: &Path) -> Result<(), InstallError> {
        let (file, bytes) = (directory.join(FILE), serde_json::to_vec(self));
        quorate_host::durable::replace(&file, &bytes.expect("texts can be encoded"), |_| Ok(())).map_err(at(&file))
    }

    /// What this `command` has left of `machine`.
    pub(crate) fn left_by(command: &str, machine: &str) -> Option<Starting> {
        let directory = Path::new(SETTINGS).join(machine);
        let left: Starting = serde_json::from_slice(&fs::read(directory.join(FILE)).ok()?).ok()?;
        let is_still_witness = left.was_witness && !directory.join("node.toml").exists();
        (left.command == command && !is_still_witness).then_some(left)
    }

    /// Tells again what the command has told, and does the rest.
    pub(crate) fn resume(&self, machine: &str, no_start: bool) -> Result<(), Failure> {
        step(format!(
            "this command has run before, and now does what is left\n{}",
            self.told
        ))?;
        self.finish(machine, no_start, step)
    }

    /// Starts the services of `machine` where systemd runs, and `tell`s of that. The file goes even if they fail.
    pub(crate) fn finish(
        &self,
        machine: &str,
        no_start: bool,
        tell: fn(String) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let directory = Path::new(SETTINGS).join(machine);
        let start = || {
            let site = Site::load(&directory.join("node.toml"))?;
            if self.was_witness {
                let _ = fs::remove_file(directory.join(Witness::FILE)); // it is there only after an interruption
                match no_start {
                    true => step(format!(
                        "restart its member with `systemctl restart quorate-store@{machine} quorate-recorder@{machine}`\n"
                    ))?,
                    false => services::restart(&site, &[MEMBER, RECORDER])?,
                }
            }
            tell(services::start(&site, no_start)?)
        };
        let (started, file) = (start(), directory.join(FILE));
        if file.exists() {
            fs::remove_file(&file).map_err(at(&file))?;
        }
        started
    }
}
