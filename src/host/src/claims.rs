//! The machines of one host tell each other what their guests may still take, in `/run/quorate/MACHINE/claims.json`.
//!
//! A machine's recorder writes the file, and systemd removes it when the recorder ends. A node sees no other file of another machine.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::durable;

const ALL: &str = "/run/quorate";
const FILE: &str = "claims.json";
const MACHINES_MAX: usize = 100;
const BYTES_MAX: u64 = 4096;

/// In MiB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claims {
    /// Of the host's memory.
    pub memory: u64,
    /// Of the file system with `state_dir`.
    pub disk: u64,
    /// The number of that file system.
    pub device: u64,
}

impl Claims {
    /// Writes them into the machine's runtime `directory`.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn tell(&self, directory: &Path) -> std::io::Result<()> {
        let is_public = |file: &File| file.set_permissions(PermissionsExt::from_mode(0o644));
        durable::replace(&directory.join(FILE), &serde_json::to_vec(self)?, is_public)
    }

    /// The sum over the host's machines but `machine`. Only those on the file system of its `state_dir` claim disk space.
    #[must_use]
    pub fn of_others(machine: &str, state_dir: &Path) -> Claims {
        Claims::below(Path::new(ALL), machine, device(state_dir))
    }

    fn below(all: &Path, machine: &str, device: u64) -> Claims {
        let read = |directory: fs::DirEntry| {
            let (flags, mut bytes) = (libc::O_NOFOLLOW | libc::O_NONBLOCK, Vec::new());
            let file = File::options()
                .read(true)
                .custom_flags(flags)
                .open(directory.path().join(FILE));
            file.ok()?.take(BYTES_MAX).read_to_end(&mut bytes).ok()?;
            serde_json::from_slice::<Claims>(&bytes).ok()
        };
        let others = fs::read_dir(all).into_iter().flatten().flatten();
        let others = others.filter(|it| it.file_name() != machine).take(MACHINES_MAX);
        others.filter_map(read).fold(Claims::default(), |sum, other| Claims {
            memory: sum.memory.saturating_add(other.memory),
            disk: sum
                .disk
                .saturating_add(if other.device == device { other.disk } else { 0 }),
            device,
        })
    }
}

/// The number of the file system with `path`; 0: it is not known.
#[must_use]
pub fn device(path: &Path) -> u64 {
    path.metadata().map_or(0, |about| about.dev())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_machines_are_added_up_and_a_damaged_file_counts_as_none() {
        let all = tempfile::tempdir().unwrap();
        for (machine, memory, device) in [("own", 1, 7), ("near", 10, 7), ("far", 100, 8), ("damaged", 1000, 7)] {
            fs::create_dir(all.path().join(machine)).unwrap();
            let claims = Claims {
                memory,
                disk: 2 * memory,
                device,
            };
            claims.tell(&all.path().join(machine)).unwrap();
        }
        fs::write(all.path().join("damaged").join(FILE), "{").unwrap();
        let sum = Claims::below(all.path(), "own", 7);
        assert_eq!((sum.memory, sum.disk), (110, 20));
    }
}
