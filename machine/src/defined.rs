//! What a running machine keeps of its definition: enough to add devices, and the digests.

use crate::Definition;
use crate::board::Board;
use crate::construction::BootDigest;
use crate::{Boot, Digest};

/// What a machine keeps of its definition.
pub(crate) struct Defined {
    pub board: &'static Board,
    /// Without the files that it boots: they have many megabytes, and devices that are added do not need them.
    pub definition: Definition,
    pub boot: BootDigest,
    /// [`Definition::hardware_digest`].
    pub hardware: Digest,
    /// [`Definition::digest`].
    pub digest: Digest,
}

impl Defined {
    pub(crate) fn new(board: &'static Board, definition: &Definition) -> Defined {
        let kept = Definition {
            board: definition.board.clone(),
            boot: Boot::Firmware(Vec::new()),
            macs: definition.macs.clone(),
            disks: definition.disks.clone(),
            added: definition.added.clone(),
            choices: definition.choices.clone(),
            cd: definition.cd.clone(),
            ..*definition
        };
        Defined::of(board, kept, BootDigest::of(&definition.boot))
    }

    pub(crate) fn of(board: &'static Board, definition: Definition, boot: BootDigest) -> Defined {
        let hardware = definition.hardware_digest_with(&boot);
        Defined {
            board,
            digest: definition.digest_on(&hardware),
            definition,
            boot,
            hardware,
        }
    }
}
