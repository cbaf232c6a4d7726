//! Paths as the settings write them. TOML has only UTF-8, so any other byte is a NUL, which no path has, and two hexadecimal digits.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use serde::Serializer;

/// The text for `path`.
#[must_use]
pub fn path_text(path: &Path) -> String {
    let mut text = String::new();
    for chunk in path.as_os_str().as_bytes().utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().iter().map(|byte| format!("\0{byte:02X}")));
    }
    text
}

/// The reverse.
pub(super) fn of_text(text: &Path) -> PathBuf {
    let mut parts = text.as_os_str().as_bytes().split(|byte| *byte == 0);
    let mut bytes = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(part.len().min(2));
        match hex::decode(digits).as_deref() {
            Ok(&[byte @ 0x80..=0xff]) => bytes.push(byte),
            _ => return text.to_owned(), // no file has this name
        }
        bytes.extend(rest);
    }
    OsString::from_vec(bytes).into()
}

pub(super) fn serialize<S: Serializer>(path: &Path, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&path_text(path))
}

pub(super) fn serialize_all<S: Serializer>(paths: &[PathBuf], to: S) -> Result<S::Ok, S::Error> {
    super::several::serialize(&paths.iter().map(|path| path_text(path)).collect::<Vec<_>>(), to)
}

pub(super) fn serialize_some<S: Serializer>(path: &Option<PathBuf>, to: S) -> Result<S::Ok, S::Error> {
    serialize(path.as_deref().unwrap_or(Path::new("")), to)
}
