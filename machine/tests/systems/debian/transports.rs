//! The same disk and network card behind each transport of the board.

use super::*;
use machine::{Added, BoardOptions, FrameOut, Transport};

/// The guest's address and the one that it asks for, as in ARP.
const GUEST: [u8; 10] = [2, 0, 0, 0, 0, 1, 10, 0, 0, 2];
const PEER: [u8; 10] = [2, 0, 0, 0, 0, 9, 10, 0, 0, 1];

/// What a station at [`PEER`] answers to ARP and pings.
fn answer(frame: &FrameOut) -> Option<Input> {
    let mut bytes = frame.bytes.clone();
    match bytes[12..14] {
        [8, 6] if bytes[20..22] == [0, 1] && bytes[38..42] == PEER[6..] => {
            bytes[21] = 2; // a reply
            bytes[22..32].copy_from_slice(&PEER);
            bytes[32..42].copy_from_slice(&GUEST);
        }
        [8, 0] if bytes[30..34] == PEER[6..] => {
            bytes[26..30].copy_from_slice(&PEER[6..]);
            bytes[30..34].copy_from_slice(&GUEST[6..]);
            bytes[34] = 0; // an echo reply instead of a request, which is 8
            let sum = u16::from_be_bytes([bytes[36], bytes[37]]);
            let (sum, carry) = sum.overflowing_add(0x0800);
            bytes[36..38].copy_from_slice(&(sum + u16::from(carry)).to_be_bytes());
        }
        _ => return None,
    }
    bytes[..6].copy_from_slice(&GUEST[..6]);
    bytes[6..12].copy_from_slice(&PEER[..6]);
    Some(Input::Frame { nic: frame.nic, bytes })
}

/// Types `text` at the prompt, with a peer on the network; what is printed up to the next prompt, and the digests on the way.
/// The machine is saved and restored after every eighth entry if `cut`.
fn session(definition: &Definition, machine: &mut Machine, text: &str, cut: bool) -> (String, Vec<Digest>) {
    let bytes = format!("{text}\n").into_bytes();
    let mut inputs = vec![Input::Serial { port: 0, bytes }];
    let (mut printed_all, mut digests) = (String::new(), Vec::new());
    while !printed_all.contains(PROMPT) {
        assert!(digests.len() < 500, "{text}: no prompt after\n{printed_all}");
        let outputs = apply(machine, inputs);
        printed_all += &printed(&outputs);
        inputs = outputs.frames.iter().filter_map(answer).collect();
        digests.push(machine.current_digest());
        if cut && digests.len() % 8 == 1 {
            *machine = Machine::restore(definition, &machine.save()).unwrap();
        }
    }
    (printed_all, digests)
}

/// `version_1` is the feature bit of that name, as the kernel prints it.
fn linux_finds_its_devices(virtio: Transport, place: &str, version_1: &str) {
    let Some(debian) = debian() else { return };
    let options = BoardOptions {
        virtio: Some(virtio),
        acpi: false,
        ..BoardOptions::default()
    };
    let definition = Definition {
        options,
        ram_bytes: 128 << 20,
        ..debian
    };
    let mut machine = Machine::new(&definition).unwrap();
    boot(&mut machine);
    let mut copy = Machine::restore(&definition, &machine.save()).unwrap();
    let line = "for i in block/vda class/net/eth0; do (cd -P /sys/$i; pwd); done; \
                echo version=$(cut -c 33 /sys/bus/virtio/devices/virtio0/features); head -c 4 /dev/vda | od -An -tx1; \
                echo written | dd of=/dev/vda bs=512 seek=9 conv=fsync 2>/dev/null; \
                ifconfig eth0 10.0.0.2; ping -c 1 10.0.0.1";
    let whole = session(&definition, &mut machine, line, false);
    let text = &whole.0;
    assert_eq!(text.matches(place).count(), 2, "{place}:\n{text}");
    for part in [version_1, "5a 5a 5a 5a", "1 packets received"] {
        assert!(text.contains(part), "{part}:\n{text}");
    }
    assert!(session(&definition, &mut copy, line, true) == whole, "cut and restored");
    linux_finds_what_is_added(definition, [machine, copy]);
}

/// Both machines get a longer disk, another disk and another card, whose slot is not its number.
fn linux_finds_what_is_added(mut definition: Definition, [mut machine, mut copy]: [Machine; 2]) {
    definition.disks[0] = definition.disks[0].clone().with_length(2 * DISK_BYTES as u64);
    definition.disks.push(Disk::from_bytes(vec![0x6b; 1 << 20], false));
    definition.macs.push([2, 0, 0, 0, 0, 2]);
    definition.added = vec![Added::Card, Added::Disk];
    for machine in [&mut machine, &mut copy] {
        machine.change(&definition.macs, &definition.disks, None).unwrap();
    }
    let line = "echo 1 > /sys/bus/pci/rescan; cd /sys/bus/platform; for d in devices/*virtio*; do echo ${d#*/} > drivers_probe; done; \
                echo sectors=$(cat /sys/block/vda/size); head -c 4 /dev/vdb | od -An -tx1; tail -c 2 /dev/vda | od -An -tx1; \
                ifconfig eth0 0.0.0.0 down; ifconfig eth1 hw ether 02:00:00:00:00:01 10.0.0.2; ping -c 1 10.0.0.1";
    let whole = session(&definition, &mut machine, line, false);
    for part in ["sectors=32768", "6b 6b 6b 6b", " 00 00\r", "1 packets received"] {
        assert!(whole.0.contains(part), "{part}:\n{}", whole.0);
    }
    assert!(session(&definition, &mut copy, line, true) == whole, "cut and restored");
}

#[test]
fn linux_finds_its_devices_on_a_pci_bus() {
    linux_finds_its_devices(Transport::Pci, "/pci0000:00/", "version=1");
}

#[test]
fn linux_finds_its_devices_behind_old_registers() {
    linux_finds_its_devices(Transport::MmioLegacy, "/platform/a00", "version=0");
}
