//! The recorder's files. Each line has 16 digits of the BLAKE3 of its JSON, a space, and that JSON. So damage costs only a line, which
//! the other hosts send again.
//!
//! ```text
//!   STATE_DIR/MACHINE.events/
//!     N.day1      the records of day N since the UNIX epoch
//!     settings2   the targets, with their secrets
//!     settings1   the same, or a part of them, as releases up to 0.5.0 have left them; the next change removes it
//!     graphs1
//!     boot1       the id of the host's last boot, and whether the recorder has ended in order
//! ```
//! The last digit of a name is the version of its format.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use quorate_history::{History, Record, Settings};
use quorate_host::durable;
use quorate_host::recorder::Directory;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) const SETTINGS: [&str; 2] = ["settings1", "settings2"];
pub(crate) const GRAPHS: &str = "graphs1";
pub(crate) const BOOT: &str = "boot1";
const DAY: &str = ".day1";
const FILE_BYTES_MAX: u64 = 2 << 20;
const DIGITS: usize = 16;

pub(crate) fn day(number: u64) -> String {
    format!("{number}{DAY}")
}

pub(crate) fn encode(values: &[impl Serialize]) -> Vec<u8> {
    let lines = values
        .iter()
        .map(|it| serde_json::to_string(it).expect("all keys are numbers or texts"));
    String::from_iter(lines.map(|json| format!("{} {json}\n", &blake3::hash(json.as_bytes()).to_hex()[..DIGITS])))
        .into()
}

/// Root reads these files, too, and another user has written them.
pub(crate) fn read_bytes(file: &Path) -> io::Result<Vec<u8>> {
    let (flags, mut bytes) = (OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK, Vec::new());
    File::options()
        .read(true)
        .custom_flags(flags.bits())
        .open(file)?
        .take(FILE_BYTES_MAX)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The sound lines of `file`. It is added to the `damaged` ones if it has others.
pub(crate) fn read<T: DeserializeOwned>(file: PathBuf, damaged: &mut Vec<PathBuf>) -> Vec<T> {
    let bytes = match read_bytes(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
        bytes => bytes.unwrap_or_default(),
    };
    let lines = Vec::from_iter(bytes.trim_ascii_end().split(|it| *it == b'\n').map(|line| {
        let json = line.get(DIGITS + 1..)?;
        line.starts_with(&blake3::hash(json).to_hex().as_bytes()[..DIGITS])
            .then_some(json)
    }));
    damaged.extend(lines.contains(&None).then_some(file));
    lines
        .into_iter()
        .filter_map(|json| serde_json::from_slice(json?).ok())
        .collect()
}

pub(crate) fn days(directory: &Directory) -> io::Result<Vec<u64>> {
    let number = |file: io::Result<fs::DirEntry>| file.ok()?.file_name().to_str()?.strip_suffix(DAY)?.parse().ok();
    Ok(fs::read_dir(&directory.0)?.filter_map(number).collect())
}

pub fn read_history(directory: &Directory, damaged: &mut Vec<PathBuf>) -> io::Result<History> {
    let mut history = History::default();
    for number in days(directory)? {
        history.merge(read(directory.0.join(day(number)), damaged));
    }
    Ok(history)
}

pub(crate) fn read_settings(directory: &Directory, damaged: &mut Vec<PathBuf>) -> Settings {
    let mut whole = Settings::default();
    for name in SETTINGS {
        whole.merge(read(directory.0.join(name), damaged).pop().unwrap_or_default());
    }
    whole
}

/// The new file is written before the old one is removed, so a loss of power between them loses no target.
pub(crate) fn encode_settings(settings: &Settings) -> [(String, Vec<u8>); 2] {
    let [old, new] = SETTINGS;
    [(new.into(), encode(&[settings; 2])), (old.into(), Vec::new())]
}

/// The notes in the inbox, by their files.
pub(crate) fn inbox(directory: &Directory) -> BTreeMap<PathBuf, Option<Record>> {
    let files = fs::read_dir(directory.inbox()).into_iter().flatten().flatten();
    let whole = files.filter(|it| !it.file_name().as_encoded_bytes().starts_with(b"."));
    whole
        .map(|it| {
            (
                it.path(),
                read_bytes(&it.path())
                    .ok()
                    .and_then(|it| serde_json::from_slice(&it).ok()),
            )
        })
        .collect()
}

/// Replaces these files in turn. One without bytes is removed.
pub(crate) fn write(files: &[(PathBuf, Vec<u8>)]) -> io::Result<()> {
    files.iter().try_for_each(|(file, bytes)| match bytes.is_empty() {
        true => fs::remove_file(file).or(Ok(())), // one that stays is read again, to no effect
        false => durable::replace(file, bytes, |_| Ok(())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_in_the_first_file_are_read_and_move_to_the_second() {
        let root = tempfile::tempdir().unwrap();
        let (directory, mut damaged, mut settings) = (Directory(root.path().into()), Vec::new(), Settings::default());
        settings.backup_within_ms = (1, Some(7));
        fs::write(root.path().join("settings1"), encode(&[&settings; 2])).unwrap();
        assert!(read_settings(&directory, &mut damaged) == settings);
        write(&encode_settings(&settings).map(|(name, bytes)| (root.path().join(name), bytes))).unwrap();
        assert_eq!(SETTINGS.map(|name| root.path().join(name).exists()), [false, true]);
        assert!(read_settings(&directory, &mut damaged) == settings && damaged.is_empty());
    }

    #[test]
    fn a_flipped_bit_is_noticed_and_costs_two_lines_at_most() {
        let (file, sound) = (tempfile::NamedTempFile::new().unwrap(), encode(&[10, 20, 30]));
        for at in (0..sound.len()).filter(|at| sound[*at] != b' ') {
            let (mut bytes, mut damaged) = (sound.clone(), Vec::new());
            bytes[at] ^= 1;
            fs::write(&file, bytes).unwrap();
            let found = read::<u8>(file.path().into(), &mut damaged);
            assert!(
                damaged.len() == 1 && !found.is_empty() && found.iter().all(|it| it % 10 == 0),
                "{at}"
            );
        }
    }
}
