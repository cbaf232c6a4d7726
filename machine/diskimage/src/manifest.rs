//! The `.mf` file of an appliance: a line such as `SHA256(disk.vmdk)= 9f86…` for each of its files (DSP0243, section 5.1).

use std::collections::BTreeMap;
use std::io::{self, Read};

use sha1::Sha1;
use sha2::digest::DynDigest;
use sha2::{Sha256, Sha512};

use crate::contents::Reader;
use crate::{Contents, ImageError, PIECE_BYTES, description};

const UNREADABLE: ImageError =
    ImageError::Damaged("its manifest has a line that is no SHA1, SHA256 or SHA512 of a file");

/// The checksums by the names of their files.
pub struct Manifest(pub BTreeMap<String, Checksum>);

/// What a manifest says of one file.
pub struct Checksum {
    hasher: fn() -> Box<dyn DynDigest>,
    digest: Vec<u8>,
}

impl Manifest {
    /// Reads `file`.
    ///
    /// # Errors
    /// It cannot be read, or is no manifest.
    pub fn read(file: &dyn Contents) -> Result<Manifest, ImageError> {
        let text = description::text(file)?;
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        lines.map(entry).collect::<Option<_>>().map(Manifest).ok_or(UNREADABLE)
    }
}

fn entry(line: &str) -> Option<(String, Checksum)> {
    let (algorithm, rest) = line.split_once('(')?;
    let (name, digest) = rest.rsplit_once(')')?;
    let hasher: fn() -> Box<dyn DynDigest> = match &*algorithm.trim().to_ascii_uppercase() {
        "SHA1" => || Box::new(Sha1::default()),
        // OpenSSL 3 prints the longer names.
        "SHA256" | "SHA2-256" => || Box::new(Sha256::default()),
        "SHA512" | "SHA2-512" => || Box::new(Sha512::default()),
        _ => return None,
    };
    let digest = hex::decode(digest.trim_start().strip_prefix('=')?.trim()).ok()?;
    Some((name.trim_start_matches("./").to_owned(), Checksum { hasher, digest }))
}

impl Checksum {
    /// Whether it is that of `file`. `progress` is told how many bytes are read.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn fits(&self, file: &dyn Contents, progress: impl Fn(u64)) -> io::Result<bool> {
        let (mut hasher, mut reader, mut piece) = ((self.hasher)(), Reader { file, at: 0 }, vec![0; PIECE_BYTES]);
        while let length @ 1.. = reader.read(&mut piece)? {
            hasher.update(&piece[..length]);
            progress(reader.at);
        }
        let mut digest = vec![0; hasher.output_size()];
        hasher.finalize_into_reset(&mut digest).map_err(io::Error::other)?;
        Ok(digest == self.digest)
    }
}
