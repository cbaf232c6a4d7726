//! The sources and build scripts of the demo's guests. They are part of the program, and are unpacked into the user's cache.
//!
//! The scripts name what they build by the contents of their inputs. So this copy and a source tree share the built guests.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The name below the source tree's directory `tests`, the mode, and the contents. The build script lists them.
const FILES: &[(&str, u32, &[u8])] = include!(concat!(env!("OUT_DIR"), "/sources.rs"));

/// The cache, by the same rule as in the scripts. `None`: the environment names no place for it.
pub(super) fn cache() -> Option<PathBuf> {
    let variable = |name| {
        let value = std::env::var_os(name).filter(|value| !value.is_empty());
        value.map(PathBuf::from)
    };
    let of_user = || variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    variable("QUORATE_CACHE").or_else(|| Some(of_user()?.join("quorate")))
}

/// The directory in `cache` that holds the files. The first call writes them.
pub(super) fn unpack(cache: &Path) -> io::Result<PathBuf> {
    let mut hasher = blake3::Hasher::new();
    for (name, mode, contents) in FILES {
        hasher.update(format!("{name} {mode} {}\n", contents.len()).as_bytes());
        hasher.update(contents);
    }
    let parent = cache.join("sources");
    let directory = parent.join(hasher.finalize().to_hex().as_str());
    if directory.is_dir() {
        return Ok(directory);
    }
    fs::create_dir_all(&parent)?;
    let work = tempfile::Builder::new().prefix("unpacking.").tempdir_in(&parent)?;
    let tree = work.path().join("tree");
    for (name, mode, contents) in FILES {
        write(&tree, name, *mode, contents)?;
    }
    // The tree appears as a whole. If another demo was faster, its tree is the same.
    match fs::rename(&tree, &directory) {
        Err(error) if !directory.is_dir() => Err(error),
        _ => Ok(directory),
    }
}

/// Modes do not depend on the umask, because some of these files and directories are copied into a guest.
fn write(tree: &Path, name: &str, mode: u32, contents: &[u8]) -> io::Result<()> {
    let file = tree.join(name);
    fs::create_dir_all(file.parent().expect("the file is below the tree"))?;
    for directory in file.ancestors().skip(1).take_while(|above| above.starts_with(tree)) {
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }
    fs::write(&file, contents)?;
    fs::set_permissions(&file, Permissions::from_mode(mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_are_unpacked_once_with_their_modes() {
        let cache = tempfile::tempdir().unwrap();
        let tree = unpack(cache.path()).unwrap();
        let mode = |name: &str| fs::metadata(tree.join(name)).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode("guests/debian/root/usr/lib/quorate/console"), 0o755);
        assert_eq!(mode("guests/debian/root/etc"), 0o755);
        assert_eq!(mode("guests/debian/root/etc/fstab"), 0o644);
        assert_eq!(unpack(cache.path()).unwrap(), tree);
        assert_eq!(cache.path().join("sources").read_dir().unwrap().count(), 1);
    }
}
