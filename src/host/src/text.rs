//! Text files as editors and shells save them.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::UTF_8;

/// Settings and keys are a page long, and a bundle of all public certificate authorities has 200 KiB.
pub const BYTES_MAX: u64 = 1 << 20;

/// Reads a file of at most [`BYTES_MAX`].
///
/// # Errors
/// It cannot be read, or is longer.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    match bytes.len() as u64 > BYTES_MAX {
        true => Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("longer than {BYTES_MAX} bytes"),
        )),
        false => Ok(bytes),
    }
}

/// Reads and [`decode`]s such a file.
///
/// # Errors
/// Those of both steps.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&read_bytes(path)?)
}

/// UTF-8, or UTF-16 with a byte order mark, as PowerShell writes it. The result has no such mark, and keeps its line ends.
///
/// # Errors
/// It is neither.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    match UTF_8.decode(bytes) {
        (text, _, false) => Ok(text.into_owned()),
        (text, _, true) => {
            let sound = text.chars().take_while(|it| *it != char::REPLACEMENT_CHARACTER);
            let line = 1 + sound.filter(|it| *it == '\n').count();
            Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("line {line} is not UTF-8 text"),
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_names_the_encoding_and_other_text_is_refused_with_its_line() {
        for bytes in [
            &b"\xc3\xa9\n"[..],
            b"\xef\xbb\xbf\xc3\xa9\n",
            b"\xff\xfe\xe9\0\n\0",
            b"\xfe\xff\0\xe9\0\n",
        ] {
            assert_eq!(decode(bytes).unwrap(), "é\n");
        }
        for bytes in [&b"a\ncaf\xe9\n"[..], b"\xff\xfe\n\0b"] {
            assert_eq!(decode(bytes).unwrap_err().to_string(), "line 2 is not UTF-8 text");
        }
    }
}
