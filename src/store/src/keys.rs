//! The files of a secret key that is being changed. `KEY.former` has a line for each key that still counts beside `KEY`.

use std::io;
use std::path::{Path, PathBuf};

use quorate_membership::rekey::{KEYS_MAX, Ring};

/// It exists only during a change.
#[must_use]
pub fn former_file(key_file: &Path) -> PathBuf {
    key_file.with_added_extension("former")
}

/// The key in `key_file`, and then the former ones.
///
/// # Errors
/// A file cannot be read, or has something else.
pub fn read(key_file: &Path) -> io::Result<Ring> {
    let parse = |text: &str, which: &str| {
        <[u8; 32] as hex::FromHex>::from_hex(text.trim())
            .map_err(|_| io::Error::other(format!("{which} is not 64 hexadecimal digits")))
    };
    let mut ring = vec![parse(&quorate_host::text::read(key_file)?, "it")?];
    let former = Some(former_file(key_file))
        .filter(|it| it.exists())
        .map(|it| quorate_host::text::read(&it));
    for line in former.transpose()?.unwrap_or_default().split_whitespace() {
        let key = parse(line, "a line of the file with its former keys")?;
        ring.extend((!ring.contains(&key) && ring.len() < KEYS_MAX).then_some(key));
    }
    Ok(ring)
}

/// A secret from each key of the `ring`, for the purpose that `context` names.
#[must_use]
pub fn derived(ring: &[[u8; 32]], context: &str) -> Ring {
    ring.iter().map(|key| blake3::derive_key(context, key)).collect()
}
