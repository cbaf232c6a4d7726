//! What tells disks apart: a hash over what the guest sees, which costs nothing where the disk is empty.

use std::io;

use crate::Contents;

/// What is hashed at once. Disks are empty in long runs, so shorter pieces would save little.
pub const PIECE_BYTES: usize = 1 << 16;
/// Begins what the identity is made from, so that no other hash is over the same bytes.
const TAG: &[u8] = b"quorate disk contents 1";

static ZEROES: [u8; PIECE_BYTES] = [0; PIECE_BYTES];

/// Hashes of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hashes {
    /// BLAKE3 over the length, and over place and BLAKE3 of each piece that is not all zero.
    pub identity: [u8; 32],
    /// BLAKE3 over all bytes, as `b3sum` prints it of a raw image; only if it was asked for, because it also costs time for zeroes.
    pub blake3: Option<[u8; 32]>,
}

/// Hashes what `disk` holds. `keep` gets each piece that is slow to read, with its offset, a multiple of [`PIECE_BYTES`].
/// `reached` gets the offset of each piece that is read.
///
/// # Errors
/// It cannot be read, or holds more than such a file can; or those of `keep`.
pub fn hash(
    disk: &dyn Contents,
    with_blake3: bool,
    mut keep: impl FnMut(u64, &[u8]) -> io::Result<()>,
    reached: &dyn Fn(u64),
) -> io::Result<Hashes> {
    disk.check()?;
    let (mut identity, mut all) = (blake3::Hasher::new(), with_blake3.then(blake3::Hasher::new));
    identity.update(TAG).update(&disk.bytes().to_le_bytes());
    let (mut offset, mut buffer) = (0, vec![0; PIECE_BYTES]);
    while offset < disk.bytes() {
        let length = (disk.bytes() - offset).min(PIECE_BYTES as u64);
        let zeroes = zeroes(disk, offset, length)?;
        let mut piece = &ZEROES[..length as usize];
        if zeroes < length {
            reached(offset);
            disk.read(offset, &mut buffer[..length as usize])?;
            piece = &buffer[..length as usize];
            if piece != &ZEROES[..piece.len()] {
                identity.update(&offset.to_le_bytes());
                identity.update(blake3::hash(piece).as_bytes());
            }
            if disk.is_slow(offset, length)? {
                keep(offset, piece)?;
            }
        }
        offset += match &mut all {
            None if zeroes > length => zeroes - zeroes % PIECE_BYTES as u64,
            None => length,
            Some(all) => {
                all.update(piece);
                length
            }
        };
    }
    Ok(Hashes {
        identity: identity.finalize().into(),
        blake3: all.map(|all| all.finalize().into()),
    })
}

/// How many bytes from `offset` on are known to be zero; it stops looking where they are at least `wanted`.
fn zeroes(disk: &dyn Contents, offset: u64, wanted: u64) -> io::Result<u64> {
    let mut known = 0;
    while known < wanted {
        match disk.zeroes(offset + known)? {
            0 => break,
            more => known += more,
        }
    }
    Ok(known)
}
