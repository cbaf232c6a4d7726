//! The TAPs that need no line in node.toml: their names, and how a node asks root for them.

use std::io;
use std::path::{Path, PathBuf};

use super::kept::{read_kept, write_kept};
use super::{Config, Files, SharedSettings, Tap};

/// Longest name of a network interface (`IFNAMSIZ` - 1).
pub(super) const INTERFACE_BYTES_MAX: usize = 15;
const UP: &str = "-up";

/// The names of a NIC's TAP, and of the one that announces its route.
#[must_use]
pub fn usual_taps(machine: &str, nic: usize) -> [String; 2] {
    // No machine has a dot in its name.
    let whole = if nic == 0 {
        machine.to_owned()
    } else {
        format!("{machine}.{nic}")
    };
    let room = INTERFACE_BYTES_MAX - UP.len();
    let name = if whole.len() <= room {
        whole
    } else {
        let hash = blake3::hash(whole.as_bytes()).to_hex();
        format!("{}{}", &whole[..whole.floor_char_boundary(room - 4)], &hash[..4])
    };
    [name.clone(), name + UP]
}

impl Config {
    /// The TAPs after the first one that have their usual names. `quorate lan` makes these.
    pub fn usual_further_taps(&self) -> impl Iterator<Item = &Tap> {
        let further = self.taps.iter().enumerate().skip(1);
        further.filter_map(|(nic, tap)| (tap.name == usual_taps(&self.cluster.machine, nic)[0]).then_some(tap))
    }

    fn proposed_file(&self) -> PathBuf {
        self.state_dir.join(format!("{}.proposed", self.cluster.machine))
    }

    /// The node needs the TAPs of the `proposed` settings; `None`: not any more.
    ///
    /// # Errors
    /// Its `state_dir` cannot be written.
    pub fn ask_for_taps(&self, proposed: Option<&SharedSettings>) -> io::Result<()> {
        match proposed {
            Some(proposed) => write_kept(&self.proposed_file(), &proposed.to_string()),
            None => std::fs::remove_file(self.proposed_file()),
        }
    }

    /// The settings for which it has asked, if root has approved them. `file`: its node.toml.
    #[must_use]
    pub fn asked_for_taps(&self, file: &Path) -> Option<Config> {
        let proposed: SharedSettings = read_kept::<String>(&self.proposed_file()).ok()??.parse().ok()?;
        let is_approved = Files::read(file).ok()?.is_approved(&proposed).ok()?;
        Config::with(file, &proposed).ok().filter(|_| is_approved)
    }
}
