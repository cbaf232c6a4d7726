//! The AHCI controller beside port 0 of QEMU's `ich9-ahci`.
//!
//! QEMU 7.2 departs from AHCI 1.3 in ways that are not compared: it frees the slot of a command that failed, sends a register FIS
//! after a PIO read, and interrupts for a signature.

use super::Both;
use machine::devices::ahci::{Ahci, HEADER};
use machine::devices::pci::header::bar;
use machine::disk::Disk;

const CAP: u32 = bar(5);
const GHC: u32 = CAP + 4;
const IS: u32 = CAP + 8;
const PX_CLB: u32 = CAP + 0x100;
const PX_FB: u32 = CAP + 0x108;
const PX_IS: u32 = CAP + 0x110;
const PX_IE: u32 = CAP + 0x114;
const PX_CMD: u32 = CAP + 0x118;
const PX_TFD: u32 = CAP + 0x120;
const PX_SIG: u32 = CAP + 0x124;
const PX_SSTS: u32 = CAP + 0x128;
const PX_SCTL: u32 = CAP + 0x12c;
const PX_SERR: u32 = CAP + 0x130;
const PX_SACT: u32 = CAP + 0x134;
const PX_CI: u32 = CAP + 0x138;

// Bits of PxIS.
const REGISTER_FIS: u32 = 1;
const PIO_SETUP_FIS: u32 = 2;
const SET_DEVICE_BITS_FIS: u32 = 8;
const ERRORS: u32 = 0xff00_0000;
/// Of PxTFD.
const SEEK_COMPLETE: u32 = 0x10;

const LIST: u32 = 0x1000;
const RECEIVED: u32 = 0x2000;
const TABLE: u32 = 0x3000;
const DATA: u32 = 0x4000;
const DATA_BYTES: usize = 4096;

/// `kind` is QEMU's name of the drive.
fn start(kind: &str) -> Option<Both> {
    let bytes: Vec<u8> = (0..4u32 << 20).map(|offset| (offset % 251) as u8).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &bytes).unwrap();
    let make = if kind == "ide-cd" { Ahci::cdrom } else { Ahci::disk };
    let arguments = format!(
        "-device ich9-ahci,addr=4,id=a -drive if=none,id=d,format=raw,file={} -device {kind},bus=a.0,drive=d,serial=quorate-0",
        file.path().display()
    );
    let mut both = Both::start(make(&Disk::from_bytes(bytes, false), 0).unwrap(), &arguments)?.on_pci(&HEADER);
    for (register, value) in [
        (GHC, 1),
        (GHC, 1 << 31 | 2),
        (PX_CLB, LIST),
        (PX_FB, RECEIVED),
        (PX_IE, u32::MAX),
        (PX_CMD, 0x16),
    ] {
        both.write(register, 4, value);
        both.look(register, 4);
    }
    Some(both)
}

/// Runs a command until the FIS `last`, and compares status and interrupts. `table` begins with the command's code.
#[track_caller]
fn run(both: &mut Both, table: &[u8], last: u32) {
    let flags = match table[0] {
        0xa0 => 1 << 5,
        0x35 | 0x61 => 1 << 6,
        _ => 0,
    };
    both.fill(
        LIST,
        [1 << 16 | flags | 5, 0, TABLE, 0].map(u32::to_le_bytes).as_flattened(),
    );
    both.fill(TABLE, &[&[0x27, 0x80], table, &[0; 20]].concat());
    both.fill(
        TABLE + 0x80,
        [DATA, 0, 0, DATA_BYTES as u32 - 1].map(u32::to_le_bytes).as_flattened(),
    );
    let is_queued = last == SET_DEVICE_BITS_FIS;
    for (register, value) in [
        (PX_CMD, 0x16),
        (PX_IS, u32::MAX),
        (PX_CMD, 0x17),
        (PX_SACT, is_queued.into()),
        (PX_CI, 1),
    ] {
        both.write(register, 4, value);
    }
    // After a command that has failed, QEMU 10 reports only the error, and not its FIS.
    both.wait_for_theirs(PX_IS, 4, |theirs| theirs & (last | ERRORS) != 0);
    both.wait_for_ours(PX_IS, 4, last, last);
    // A PIO read has such a FIS for each sector, so only the freed slot tells that it is over.
    if both.look_at(PX_IS, 4, ERRORS) == 0 {
        both.wait(PX_CI, 4, 1, 0);
    }
    both.look_at(PX_TFD, 4, !SEEK_COMPLETE);
    for register in [IS, PX_CMD, PX_SACT] {
        both.look(register, 4);
    }
}

/// Runs a SCSI command, and compares so many bytes of the reply.
#[track_caller]
fn ask(both: &mut Both, packet: &[u8], compared: usize) {
    run(both, &[&[0xa0, 1], &[0; 60][..], packet].concat(), REGISTER_FIS);
    if compared > 0 {
        both.look_at_memory(DATA, compared);
    }
}

#[test]
fn a_port_finds_its_drive_after_comreset() {
    for mut both in ["ide-hd", "ide-cd"].into_iter().filter_map(start) {
        // QEMU has six ports, and lacks command list override and the flag for PIO of several blocks.
        both.look_at(CAP, 4, !(1 << 24 | 1 << 15 | 0x1f));
        both.write(PX_SCTL, 4, 0x301);
        both.write(PX_SCTL, 4, 0x300);
        for register in [PX_SIG, PX_SSTS, PX_SCTL, PX_SERR, PX_SACT, PX_CI] {
            both.look(register, 4);
        }
        both.look(PX_SIG + 2, 2);
        both.look_at(PX_TFD, 4, 0xff89);
        both.look_at_memory(RECEIVED + 0x43, 4);
    }
}

#[test]
fn a_disk_is_identified_read_and_written() {
    let Some(mut both) = start("ide-hd") else { return };
    run(&mut both, &[0xec], PIO_SETUP_FIS);
    // Geometry, serial number, block size, length, queue depth.
    for (word, words) in [(0, 4), (6, 1), (10, 10), (47, 1), (59, 3), (75, 1), (100, 4)] {
        both.look_at_memory(DATA + 2 * word, 2 * words);
    }
    // Eight sectors each, which overlap.
    for (code, sector, last) in [
        (0x20, 1, PIO_SETUP_FIS),
        (0x35, 20, REGISTER_FIS),
        (0xc8, 17, REGISTER_FIS),
        (0x61, 40, SET_DEVICE_BITS_FIS),
        (0x60, 42, SET_DEVICE_BITS_FIS),
        (0x25, 39, REGISTER_FIS),
    ] {
        let (features, count) = if last == SET_DEVICE_BITS_FIS { (8, 0) } else { (0, 8) };
        run(
            &mut both,
            &[code, features, sector, 1, 0, 0x40, 0, 0, 0, 0, count],
            last,
        );
        both.look_at_memory(DATA, DATA_BYTES);
        match last {
            SET_DEVICE_BITS_FIS => both.look_at_memory(RECEIVED + 0x58, 8),
            _ => both.look_at_memory(LIST, 8),
        }
    }
    for code in [0xe5, 0xe0, 0xea, 0xa1, 0x00] {
        run(&mut both, &[code], REGISTER_FIS);
    }
}

#[test]
fn a_cd_is_described_read_and_ejected() {
    let Some(mut both) = start("ide-cd") else { return };
    run(&mut both, &[0xec], REGISTER_FIS);
    both.look_at_memory(RECEIVED + 0x43, 4);
    run(&mut both, &[0xa1], PIO_SETUP_FIS);
    both.look_at_memory(DATA, 40);
    ask(&mut both, &[0x12, 0, 0, 0, 36], 2); // INQUIRY
    ask(&mut both, &[0x25], 8); // READ CAPACITY
    ask(&mut both, &[0x28, 0, 0, 0, 1, 2, 0, 0, 2], 4096);
    ask(&mut both, &[0xa8, 0, 0, 0, 7, 0xfe, 0, 0, 0, 2], 4096);
    ask(&mut both, &[0xbe, 0, 0, 0, 0, 5, 0, 0, 2, 0x10], 4096);
    for form in [0, 2] {
        ask(&mut both, &[0x43, form, 0, 0, 0, 0, 0, 0, 20], 13); // READ TOC; QEMU permits copies of the lead-out
        both.look_at_memory(DATA + 14, 6);
    }
    ask(&mut both, &[0x43, 2, 0, 0, 0, 0, 0, 0, 48, 0x80], 48);
    ask(&mut both, &[0x51, 0, 0, 0, 0, 0, 0, 0, 34], 34); // READ DISC INFORMATION
    ask(&mut both, &[0x4a, 1, 0, 0, 0x10, 0, 0, 0, 8], 0); // GET EVENT STATUS NOTIFICATION
    both.look_at_memory(DATA + 2, 6);
    ask(&mut both, &[0x46, 0, 0, 0, 0, 0, 0, 0, 20], 0); // GET CONFIGURATION
    both.look_at_memory(DATA + 4, 16);

    // An unknown command, a block beyond the end, and an open tray.
    let failing: [&[&[u8]]; _] = [
        &[&[0xff]],
        &[&[0x28, 0, 0, 1, 0, 0, 0, 0, 1]],
        &[&[0x1b, 0, 0, 0, 2], &[0x00]],
    ];
    for packets in failing {
        packets.iter().for_each(|packet| ask(&mut both, packet, 0));
        ask(&mut both, &[0x03, 0, 0, 0, 18], 0); // REQUEST SENSE
        both.look_at_memory(DATA + 1, 12);
    }
}
