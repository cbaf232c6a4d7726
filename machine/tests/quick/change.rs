//! What a machine refuses to become, and how checkpoints name its disks after it has got one more.

use machine::disk::Disk;
use machine::state::parts::{Assembly, Space};
use machine::{Added, AgreedTime, BoardOptions, Boot, Definition, DefinitionError, Machine};

const MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];

/// A board with flash, which counts as a disk.
fn definition() -> Definition {
    Definition {
        board: "virt-arm64".into(),
        boot: Boot::Firmware(0x1400_0000_u32.to_le_bytes().repeat(1024)), // b .
        ram_bytes: 32 << 20,
        macs: vec![MAC],
        disks: vec![Disk::from_bytes(vec![1; 1024], false)],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [0; 32],
        start: AgreedTime(0),
        options: BoardOptions::default(),
    }
}

#[test]
fn a_change_that_is_refused_changes_nothing() {
    let Definition { disks, .. } = definition();
    let mut machine = Machine::new(&definition()).unwrap();
    let (digest, first) = (machine.digest(), || disks[0].clone());
    let lower = Disk {
        written_bytes_max: 1 << 20,
        ..first()
    };
    for disks in [
        vec![],
        vec![first().with_length(512)],
        vec![lower],
        vec![Disk::from_bytes(vec![2; 1024], false)],
        vec![Disk::from_bytes(vec![1; 1024], true)],
    ] {
        assert_eq!(machine.change(&[MAC], &disks, None), Err(DefinitionError::Change));
    }
    assert_eq!(machine.change(&[], &disks, None), Err(DefinitionError::Change));
    assert!(machine.change(&[MAC; 9], &disks, None).is_err());
    assert!(machine.change(&[MAC; 2], &vec![first(); 8], None).is_err());
    assert!(machine.change(&[MAC; 2], &[first().with_length(1025)], None).is_err());
    assert_eq!(machine.digest(), digest);
}

/// A checkpoint builds on blocks that were stored before the change.
#[test]
fn flash_keeps_its_number_when_a_disk_is_added() {
    let (mut definition, block) = (definition(), [7; 4096]);
    let mut machine = Machine::new(&definition).unwrap();
    machine.current_digest();
    let mark = machine.mark();
    definition.disks.push(Disk::from_bytes(vec![2; 512], false));
    machine.change(&definition.macs, &definition.disks, None).unwrap();
    machine.current_digest();
    assert_eq!(machine.changed_since(Some(&mark)).count(), 0);
    definition.added = vec![Added::Disk];
    assert_eq!(Machine::added_in(&machine.save()), definition.added);
    let mut assembly = Assembly::new(&definition).unwrap();
    assembly.put(Space::Disk(1), 9, Some(&block)).unwrap();
    assert!(assembly.put(Space::Disk(2), 9, Some(&block)).is_err(), "beyond its end");
}
