//! Remembers which log this node follows.
//!
//! A node whose settings name a wrong or an emptied database would otherwise begin a second machine there, which answers to
//! the same addresses as the real one. The id is the chain hash of the log's first entry, which is random.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use quorate_host::durable;

/// In a node's `state_dir`: where the id of this machine's log is.
pub fn file(state_dir: &Path, machine: &str) -> PathBuf {
    state_dir.join(format!("{machine}.log-id"))
}

/// The id of the log that this node followed last; `None`: it has followed none, or the file is damaged.
///
/// # Errors
/// The file cannot be read.
pub fn read(file: &Path) -> io::Result<Option<[u8; 32]>> {
    let text = match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text?,
    };
    let mut id = [0; 32];
    Ok(hex::decode_to_slice(text.trim_ascii(), &mut id).is_ok().then_some(id))
}

/// Whether `known` is `id`, perhaps with some damage. The ids of two logs have hardly a byte in common.
pub(super) fn is_same(known: &[u8; 32], id: &[u8; 32]) -> bool {
    2 * known.iter().zip(id).filter(|(known, byte)| known == byte).count() > id.len()
}

/// Remembers `id`. A power cut during this call leaves the old or the new id, and a later one leaves the new id.
///
/// # Errors
/// The file cannot be written.
pub fn write(file: &Path, id: &[u8; 32]) -> io::Result<()> {
    // The node's user must be able to read what a command of root has written.
    let share = |new: &File| new.set_permissions(Permissions::from_mode(0o644));
    durable::replace(file, format!("{}\n", hex::encode(id)).as_bytes(), share)
}

/// Forgets the id: the machine begins anew.
///
/// # Errors
/// The file cannot be removed.
pub fn forget(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_names_no_other_log() {
        let [id, other]: [[u8; 32]; 2] = [b"a", b"b"].map(|it| blake3::hash(it).into());
        let mut flipped = id;
        flipped[9] ^= 4;
        assert!(is_same(&flipped, &id) && !is_same(&other, &id));
    }

    #[test]
    fn an_id_replaces_the_file_as_a_whole_and_every_user_can_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let at = &file(directory.path(), "door");
        write(at, &[1; 32]).unwrap();
        let before = File::open(at).unwrap();
        write(at, &[7; 32]).unwrap();
        assert_eq!(io::read_to_string(before).unwrap(), "01".repeat(32) + "\n");
        assert_eq!(at.metadata().unwrap().permissions().mode() & 0o777, 0o644);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn an_id_is_remembered_until_it_is_forgotten() {
        let folder = tempfile::tempdir().unwrap();
        let at = &file(folder.path(), "door");
        assert_eq!(read(at).unwrap(), None);
        write(at, &[1; 32]).unwrap();
        write(at, &[7; 32]).unwrap();
        assert_eq!(read(at).unwrap(), Some([7; 32]));
        forget(at).unwrap();
        forget(at).unwrap();
        assert_eq!(read(at).unwrap(), None);
        fs::write(at, [0x30, 0x37, 0xff]).unwrap();
        assert_eq!(read(at).unwrap(), None, "half a file");
    }
}
