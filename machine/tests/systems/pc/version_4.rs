//! What hardware version 4 has for imported systems, under the drivers of SeaBIOS, OVMF and Linux.

use super::ahci::{CUT, IMAGE, LOADED, OVMF, SEABIOS};
use crate::support::script::{Pace, again, always_plays, play, typed};
use machine::disk::Disk;
use machine::{
    AgreedTime, BoardOptions, Boot, Cpus, Definition, HardwareVersion, Input, Machine, Pc, PcChoices, SnapshotAction,
};

const PROMPT: &str = "quorate# ";
const PACE: Pace = Pace {
    entry_ns: 20_000_000,
    entry_ticks: 10_000_000,
    entries_max: 3000,
};
const WAIT_FOR_DISKS: &str = "until [ $(ls /sys/block | grep -c d) = 4 ]; do usleep 100000; done";
/// Names the SCSI disk of 3 TiB.
const FIND_LARGE: &str = "D=$(basename $(dirname $(grep -l 6442450944 /sys/block/*/size)))";

/// Disk 0 is empty, has 3 TiB, and takes 3 MiB of writes. The machine boots from disk 1. Both are on virtio-scsi, and two more are not.
fn definition(firmware: &str) -> Option<Definition> {
    let empty = |bytes| Disk {
        written_bytes_max: 3 << 20,
        ..Disk::from_bytes(vec![], false).with_length(bytes)
    };
    let mut choices = PcChoices {
        scsi: 0b11,
        ..PcChoices::default()
    };
    choices.serials = [(0, "large, on SCSI"), (2, "on-virtio-0123456789"), (3, "on AHCI")]
        .map(|(disk, it)| (disk, it.into()))
        .into();
    choices.smbios = [Some("Müller"), None, None, Some("S 1"), None, Some("doors")].map(|it| it.map(String::from));
    Some(Definition {
        board: "pc-x86-64".into(),
        choices,
        cd: None,
        disks: vec![empty(3 << 40), IMAGE.clone()?, empty(1 << 20), empty(1 << 20)],
        boot: Boot::Firmware(std::fs::read(firmware).unwrap()),
        ram_bytes: 512 << 20,
        macs: vec![],
        added: vec![],
        seed: [9; 32],
        start: AgreedTime(1_830_000_000_000_000_000),
        options: BoardOptions {
            pc: Some(Pc {
                ahci: 0b1000,
                ..Pc::of(HardwareVersion::V4)
            }),
            boot_order: [Some(1), None, None, None],
            ..BoardOptions::default()
        },
    })
}

#[track_caller]
fn says(machine: &mut Machine, command: &str, expected: &str) {
    let text = PACE.talk(machine, typed(&format!("{command}; echo do''ne\n")), "done\r\n");
    assert!(
        text.split_once("ne\r\n").unwrap().1.contains(expected),
        "no {expected:?} in:\n{text}"
    );
}

fn at_shell(mut machine: Machine) -> Machine {
    PACE.talk(&mut machine, typed(""), PROMPT);
    machine
}

/// Linux reseeds its random numbers whenever the generation ID changes. Returns the ID, after it has checked how often that was.
#[track_caller]
fn generation(machine: &mut Machine, changes: u8) -> String {
    let count = "usleep 100000; echo changes=$(dmesg | grep -c 'virtual machine fork')";
    says(machine, count, &format!("changes={changes}"));
    let text = PACE.talk(machine, typed("echo id=$(devmem 0xfed10000 64) do''ne\n"), "done\r\n");
    text.split_once("id=0x").unwrap().1[..16].to_owned()
}

#[test]
fn firmware_boots_from_a_disk_on_virtio_scsi() {
    let (Some(bios), Some(uefi)) = (definition(SEABIOS), definition(OVMF)) else {
        return;
    };
    let script = [(LOADED, typed(""))];
    for text in [always_plays(&bios, &script, 7), play(&uefi, &script, None, CUT).0] {
        let before = text.split(LOADED).next().unwrap();
        assert!(!before.contains("error") && !before.contains("failed"), "{text}");
    }
}

fn check_identity(machine: &mut Machine) {
    let strings =
        "cd /sys/class/dmi/id; echo $(cat sys_vendor product_name product_serial product_sku product_family); cd /";
    says(machine, strings, "Müller pc-x86-64 S 1 doors");
    says(
        machine,
        "dmesg | grep 'tsc: Detected' | grep -E -c '(1999|2000).... MHz'",
        "1\r",
    );
    for serial in ["large, on SCSI", "quorate-1", "on-virtio-0123456789", "on AHCI"] {
        says(
            machine,
            "tail -c +5 /sys/block/*/device/vpd_pg80; cat /sys/block/vda/serial",
            serial,
        );
    }
}

/// The large disk is used beyond 2 TiB.
const DISK_STEPS: [(&str, &str); 6] = [
    (
        "head -c 2097152 /dev/urandom >/a; put() { dd if=/a of=/dev/$D bs=1M seek=$1 oflag=direct conv=fsync; }",
        "",
    ),
    ("put 3000000", "2+0 records out"),
    ("put 3000002", "No space left"),
    (
        "busybox blkdiscard -o $((3000000 << 20)) -l $((40 << 20)) /dev/$D; put 3000004",
        "2+0 records out",
    ),
    (
        "dd if=/dev/$D bs=1M skip=3000004 count=2 | busybox cmp - /a; echo differs=$?",
        "differs=0",
    ),
    ("echo protected=$(dmesg | grep -c 'Write Protect is on')", "protected=1"),
];

fn check_generations(definition: &Definition, mut machine: Machine) {
    let snapshot = |action| Input::Snapshot {
        name: "a".into(),
        action,
    };
    let mut seen = vec![generation(&mut machine, 0)];
    machine.current_digest(); // a checkpoint has the pages that this finds
    machine = again(definition, &mut machine, false);
    machine.enter_era(0, &[1; 32]);
    assert_eq!(generation(&mut machine, 0), seen[0], "another node goes on");

    PACE.apply(&mut machine, vec![snapshot(SnapshotAction::Create { real_ns: 0 })]);
    while !machine.snapshots()[0].complete {
        PACE.apply(&mut machine, vec![]);
    }
    let saved = machine.save();
    let mut twin = Machine::restore(definition, &saved).unwrap();
    for _ in 0..2 {
        for each in [&mut machine, &mut twin] {
            PACE.apply(each, vec![snapshot(SnapshotAction::Revert)]);
        }
        seen.push(generation(&mut machine, 1));
        generation(&mut twin, 1);
    }
    machine.enter_era(1, &[1; 32]);
    twin.enter_era(1, &[1; 32]);
    twin = again(definition, &mut twin, true); // before the guest has heard of it
    seen.push(generation(&mut machine, 2));
    generation(&mut twin, 2);
    machine.settle();
    twin.settle();
    assert_eq!(machine.current_digest(), twin.current_digest());

    let fork = |seed| Definition {
        seed: [seed; 32],
        ..definition.clone()
    };
    seen.push(generation(&mut Machine::resume(&fork(1), &saved).unwrap(), 1));
    seen.push(generation(&mut twin.transplant(&fork(2)).unwrap(), 3));
    assert_eq!(
        std::collections::BTreeSet::from_iter(&seen).len(),
        seen.len(),
        "{seen:?}"
    );
}

#[test]
fn linux_finds_its_disks_its_identity_and_each_new_generation() {
    let Some(mut definition) = definition(SEABIOS) else {
        return;
    };
    let mut machine = at_shell(Machine::new(&definition).unwrap());
    says(&mut machine, &format!("{WAIT_FOR_DISKS}; {FIND_LARGE}"), "");
    check_identity(&mut machine);
    for (command, expected) in DISK_STEPS {
        says(&mut machine, command, expected);
    }
    definition.disks[0] = definition.disks[0].clone().with_length(4 << 40);
    machine.change(&definition.macs, &definition.disks, None).unwrap();
    says(&mut machine, "usleep 200000; cat /sys/block/$D/size", "8589934592");
    check_generations(&definition, machine);
}

/// Linux reads the MSR instead of the page only if the page says that it is not valid.
#[test]
fn linux_keeps_time_by_the_reference_tsc_page() {
    let Some(mut definition) = definition(SEABIOS) else {
        return;
    };
    definition.options.cpus = Some(Cpus { boot: 2, max: 2 });
    let mut machine = Machine::new(&definition).unwrap();
    machine.pose_as_hyper_v();
    let mut machine = at_shell(machine);
    let source = "cat /sys/devices/system/clocksource/clocksource0/current_clocksource";
    says(&mut machine, source, "hyperv_clocksource_tsc_page");
    let before = machine.time();
    says(&mut machine, "sleep 10", "");
    let ms = (machine.time().0 - before.0) / 1_000_000;
    assert!((10_000..10_100).contains(&ms), "{ms} ms");
}

#[test]
#[ignore = "boots Linux twice: make test-all"]
fn linux_uses_virtio_scsi_in_the_same_way_on_every_node() {
    let Some(definition) = definition(SEABIOS) else { return };
    let commands = [WAIT_FOR_DISKS, FIND_LARGE]
        .into_iter()
        .chain(DISK_STEPS.map(|(it, _)| it))
        .chain([""]);
    let script = Vec::from_iter(commands.map(|it| (PROMPT, typed(&format!("{it}\n")))));
    assert!(always_plays(&definition, &script, 31).contains("differs=0"));
}
