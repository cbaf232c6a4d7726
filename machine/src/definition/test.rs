use super::*;
use crate::construction::{board, check};
use crate::{CpuModel, DefinitionError, HardwareVersion, Pc};

fn pc(version: u8, choices: PcChoices) -> Definition {
    let version = HardwareVersion::numbered(version).unwrap();
    Definition {
        board: "pc-x86-64".into(),
        choices,
        boot: Boot::Firmware(vec![0xf4; 16]),
        ram_bytes: 64 << 20,
        macs: vec![[2, 0, 0, 0, 0, 1]],
        disks: vec![Disk::from_bytes(vec![7; 512], false)],
        cd: None,
        added: vec![],
        seed: [9; 32],
        start: AgreedTime(1000),
        options: BoardOptions {
            pc: version.has(Capability::Chipset).then_some(Pc {
                cpu: CpuModel::V3,
                e1000: 1,
                uuid: [5; 16],
                ..Pc::of(version)
            }),
            ..BoardOptions::default()
        },
    }
}

/// Those that version 3 has added, and those of version 4.
fn choices() -> [PcChoices; 2] {
    let third = PcChoices {
        lacks_rng: true,
        rtc_offset_minutes: -210,
        boot_loader: Some(r"\a.efi".into()),
        ..PcChoices::default()
    };
    let fourth = PcChoices {
        scsi: 1,
        serials: [(0, "x".into())].into(),
        smbios: [None, None, None, None, Some("5%".into()), None],
        ..PcChoices::default()
    };
    [third, fourth]
}

/// Saved machines and checkpoints hold these digests, and open only with a definition that has the same.
#[test]
fn every_hardware_version_keeps_its_digest() {
    let (none, [third, fourth]) = (PcChoices::default, choices());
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

#[test]
fn a_version_refuses_the_choices_of_later_ones() {
    let [third, fourth] = choices();
    for (version, choices, is_taken) in [
        (2, &third, false),
        (3, &third, true),
        (3, &fourth, false),
        (4, &fourth, true),
    ] {
        let definition = pc(version, choices.clone());
        let refusal = check(board(&definition).unwrap(), &definition).err();
        assert_eq!(
            matches!(refusal, Some(DefinitionError::Pc(_))),
            !is_taken,
            "version {version}: {refusal:?}"
        );
    }
}
