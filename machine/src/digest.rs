//! The type of all digests. It is below every other module, because memory, disks and devices each compute one.

/// A BLAKE3 hash over machine state.
pub type Digest = [u8; 32];
