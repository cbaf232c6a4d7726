use super::*;
use crate::{CpuModel, Pc};

fn pc(version: u8, mut choices: Version3) -> Definition {
    choices.is_version_4 = version == 4;
    Definition {
        board: "pc-x86-64".into(),
        version_3: (version > 2).then_some(choices),
        boot: Boot::Firmware(vec![0xf4; 16]),
        ram_bytes: 64 << 20,
        macs: vec![[2, 0, 0, 0, 0, 1]],
        disks: vec![Disk::from_bytes(vec![7; 512], false)],
        cd: None,
        added: vec![],
        seed: [9; 32],
        start: AgreedTime(1000),
        options: BoardOptions {
            pc: (version > 1).then_some(Pc {
                cpu: CpuModel::V3,
                e1000: 1,
                uuid: [5; 16],
                ..Pc::default()
            }),
            ..BoardOptions::default()
        },
    }
}

/// Those that version 3 has added, and those of version 4.
fn choices() -> [Version3; 2] {
    let third = Version3 {
        lacks_rng: true,
        rtc_offset_minutes: -210,
        boot_loader: Some(r"\a.efi".into()),
        ..Version3::default()
    };
    let fourth = Version3 {
        scsi: 1,
        serials: [(0, "x".into())].into(),
        smbios: [None, None, None, None, Some("5%".into()), None],
        ..Version3::default()
    };
    [third, fourth]
}

/// Saved machines and checkpoints hold these digests, and open only with a definition that has the same.
#[test]
fn every_hardware_version_keeps_its_digest() {
    let (none, [third, fourth]) = (Version3::default, choices());
    let pinned = [
        (
            1,
            none(),
            "b4641e89f6db07d7ef6d952a5b062ca26d9792d77461aa0a7293af35870fdbdb",
        ),
        (
            2,
            none(),
            "eae3236666cdee593edc93afdc251b4cdd4b22406ef9a2a0a01b500e40966e67",
        ),
        (
            3,
            none(),
            "5d82297fd2fd5e3cec972b47a60b43d4b9f9657301200c3c4f4a3e6a5b0db32d",
        ),
        (
            4,
            none(),
            "c37c319a7e25a2db352f30bb6a2518396159fdacce8443b1bb34e6ab68ddfaf4",
        ),
        (
            3,
            third,
            "bff02618f32c75e46c7e835591900b5526184dcb886273dfd817be5ab8688b20",
        ),
        (
            4,
            fourth,
            "f99fb851a2d9674e3041bd505da4028d4434e00cbb2454f82f7fce0c3ef1a9d4",
        ),
    ];
    for (version, choices, digest) in pinned {
        let definition = pc(version, choices);
        let found = blake3::Hash::from(definition.digest()).to_hex();
        assert_eq!(
            found.as_str(),
            digest,
            "version {version}: {}",
            definition.digested_board()
        );
    }
}
