//! Secret keys, the cluster's, a node's own and an operator's: 32 bytes as 64 hexadecimal digits in a file that only its owner
//! can read.

use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use quorate_protocol::log::signing::NodeKey;

use super::ConfigError;
use crate::settings::ClusterKey;

/// Permissions of the world: a key that everybody can read is no key.
const WORLD: u32 = 0o007;
/// Permissions of the group: unusual, but how some sites hand out secrets.
const GROUP: u32 = 0o070;

/// Reads the cluster's key.
///
/// # Errors
/// If it cannot be read, is readable by everybody, or is not 64 hexadecimal digits.
pub(crate) fn read_key_file(path: &Path) -> Result<ClusterKey, ConfigError> {
    let fix = "generate one with `quorate key new FILE` and copy it to every node; name it as key_file";
    read_secret(path, "the cluster's key", fix).map(ClusterKey)
}

/// Reads a node's own key.
///
/// # Errors
/// Like [`read_key_file`].
pub fn read_node_key(path: &Path) -> Result<NodeKey, ConfigError> {
    let fix =
        "generate one with `quorate key node FILE`, and add the line that it prints to cluster.toml on every host";
    read_secret(path, "the node's key", fix).map(NodeKey::new)
}

/// Reads an operator's key.
///
/// # Errors
/// Like [`read_key_file`].
pub fn read_operator_key(path: &Path) -> Result<NodeKey, ConfigError> {
    let fix =
        "generate one with `quorate key operator`, and add the lines that it prints to cluster.toml on every host";
    read_secret(path, "the operator's key", fix).map(NodeKey::new)
}

/// Checks who may read the secret in `path`, which people know as `name`. Whoever reads the file finds out whether it is there.
///
/// # Errors
/// Everybody may.
pub fn check_secret(path: &Path, name: &str) -> Result<(), ConfigError> {
    let mode = path.metadata().map_or(0, |file| file.permissions().mode());
    if mode & WORLD != 0 {
        return Err(ConfigError::Key {
            file: path.to_owned(),
            what: format!("{name} has mode {:04o}: every user can access it", mode & 0o7777),
            fix: "run `chmod 600` on it, and generate a new key if others have seen it",
        });
    }
    // Since version 254, systemd grants the service's user access by an ACL, whose mask shows as the group's bits.
    let is_credential =
        std::env::var_os("CREDENTIALS_DIRECTORY").is_some_and(|directory| path.parent() == Some(directory.as_ref()));
    if mode & GROUP != 0 && !is_credential {
        tracing::warn!(file = %path.display(), mode = format_args!("{:04o}", mode & 0o7777), "the group can read {name}");
    }
    Ok(())
}

/// `name`: which key it is. `fix`: how to get one.
pub(super) fn read_secret(path: &Path, name: &str, fix: &'static str) -> Result<[u8; 32], ConfigError> {
    let wrong = |what: String, fix| ConfigError::Key {
        file: path.to_owned(),
        what,
        fix,
    };
    let unreadable = |error| ConfigError::Read {
        file: path.to_owned(),
        error,
        fix,
    };
    let text = quorate_host::text::read(path).map_err(unreadable)?;
    check_secret(path, name)?;
    let mut key = [0; 32];
    hex::decode_to_slice(text.trim(), &mut key)
        .map_err(|error| wrong(format!("{name} is not 64 hexadecimal digits: {error}"), fix))?;
    Ok(key)
}

/// Makes a new key in a new file that only the owner can read.
///
/// # Errors
/// If the file exists already or cannot be written.
pub fn create_key_file(path: &Path) -> io::Result<()> {
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(io::Error::other)?;
    // An interrupted command must not leave a file without a key.
    let mut file = tempfile::Builder::new()
        .prefix(quorate_host::durable::UNFINISHED)
        .tempfile_in(path.with_file_name("."))?;
    writeln!(file, "{}", hex::encode(key))?;
    file.as_file().sync_all()?;
    file.persist_noclobber(path)?.sync_all()
}
