use super::*;
use machine::devices::DeviceInput;
use machine::devices::e1000::{E1000, HEADER};
use machine::devices::tso::{self, LargeSegment};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

const MAC: [u8; 6] = [2, 0, 0, 0x12, 0x34, 0x56];
const RING: u32 = 0x1000;
const BUFFER: u32 = 0x2000;

/// Both NICs with VLAN tags enabled, and QEMU's cable, on which each frame follows its length.
fn nics() -> Option<(Both, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let arguments =
        format!("-netdev socket,id=n,connect={address} -device e1000,addr=4,netdev=n,romfile=,mac=02:00:00:12:34:56");
    let mut both = Both::start(E1000::new(MAC), &arguments)?.on_pci(&HEADER);
    let (cable, _) = listener.accept().unwrap();
    cable
        .set_read_timeout(Some(std::time::Duration::from_secs(20)))
        .unwrap();
    let control = both.look(0, 4);
    both.write(0, 4, control | 1 << 30);
    Some((both, cable))
}

fn words(words: [u32; 4]) -> Vec<u8> {
    words.map(u32::to_le_bytes).concat()
}

#[test]
fn registers_eeprom_and_phy() {
    let Some((mut both, _cable)) = nics() else { return };
    for register in [0x8, 0x38, 0xd0, 0x100, 0x400, 0xe00, 0x1000, 0x5400, 0x5404] {
        both.look(register, 4);
    }
    for register in [
        0x2800, 0x2804, 0x2808, 0x2810, 0x2818, 0x3800, 0x3808, 0x3810, 0x3818, 0x53fc, 0x5478, 0x57fc,
    ] {
        both.write(register, 4, 0xfedc_baf0);
        both.look(register, 4);
    }
    for (register, value, shown) in [
        (0xd0, 0x9d, 0xd0),
        (0xd8, 0x18, 0xd0),
        (0xc0, 0xffff, 0xc0),
        (0xc8, 0x84, 0xc0),
        (0xc8, 0, 0xc0),
    ] {
        both.write(register, 4, value);
        both.look(shown, 4);
    }
    for word in [0, 1, 2, 0xa, 0xd, 0xe, 0xf] {
        both.write(0x14, 4, word << 8 | 1);
        both.look(0x14, 4);
    }
    both.write(0x10, 4, 0x42);
    for edge in 0..9 + 32 {
        let data = if edge < 9 { 0b1_1000_0001 >> (8 - edge) & 1 } else { 0 };
        both.write(0x10, 4, 0x43 | data << 2);
        both.look_at(0x10, 4, if edge < 9 { !8 } else { !0 });
        both.write(0x10, 4, 0x42);
    }
    for register in [0, 1, 2, 3, 4, 5, 9, 10, 16, 17, 20] {
        both.write(0x20, 4, 0x0820_0000 | register << 16);
        both.look_at(
            0x20,
            4,
            if register == 5 {
                !0x4000
            } else if register == 1 {
                !0x20
            } else {
                !0
            },
        ); // QEMU's has not negotiated
    }
}

#[test]
fn frames_leave_with_checksums_tags_and_in_segments() {
    let Some((mut both, mut cable)) = nics() else { return };
    let mut frame = Vec::new();
    let builder = etherparse::PacketBuilder::ethernet2(MAC, [4; 6]).ipv4([1, 0, 0, 1], [1, 0, 0, 2], 9);
    builder
        .tcp(1, 2, 3, 4)
        .ack(5)
        .psh()
        .write(&mut frame, &[7; 4000])
        .unwrap();
    // As drivers leave them: no length, no checksum, and the sum of addresses and protocol.
    for (at, word) in [(16, [0, 0]), (24, [0, 0]), (50, [2, 9])] {
        frame[at..at + 2].copy_from_slice(&word);
    }
    both.fill(BUFFER, &frame);
    let ring = [
        [BUFFER, 0, 0x0b00_0040, 0],
        [BUFFER, 0, 0x4b00_0040, 0x2007 << 16],
        [0x21_180e, 0x3222, 0x2b00_0000, 0],
        [BUFFER, 0, 0x2210_0020, 0x300],
        [BUFFER + 0x20, 0, 0x2b10_0101, 0],
        [0x21_180e, 0x3222, 0x2700_0000 | 4000, 1400 << 16 | 54 << 8],
        [BUFFER, 0, 0x2f10_0000 | 4054, 0x300],
    ];
    both.fill(RING, &ring.map(words).concat());
    for (register, value) in [(0x3800, RING), (0x3808, 128), (0x400, 2), (0x3818, 7)] {
        both.write(register, 4, value);
    }
    both.wait(0x3810, 4, !0, 7);
    both.look_at_memory(RING, 128);
    both.look_at(0xc0, 4, 3);
    let mut sent: Vec<_> = both
        .ours
        .emitted
        .take_frames()
        .into_iter()
        .map(|frame| frame.bytes)
        .collect();
    let large = sent.pop().unwrap();
    sent.extend(LargeSegment::parse(&large).unwrap().parts(&large));
    assert!(sent.len() == 6 && tso::is_right(&sent[5]));
    for ours in sent {
        let mut theirs = vec![0; 4 + ours.len()];
        cable.read_exact(&mut theirs).unwrap();
        assert_eq!(hex(&ours), hex(&theirs[4..]));
    }
}

#[test]
fn frames_are_filtered_padded_and_spread_over_buffers() {
    let Some((mut both, mut cable)) = nics() else { return };
    both.fill(
        RING,
        &(0..16)
            .flat_map(|number| words([BUFFER + 256 * number, 0, 0, 0]))
            .collect::<Vec<_>>(),
    );
    // It takes broadcasts, one group and VLAN 7, into buffers of 256 bytes, without the FCS.
    for (register, value) in [
        (0x2800, RING),
        (0x2808, 256),
        (0x2818, 15),
        (0x5204, 1),
        (0x5600, 1 << 7),
        (0x100, 0x407_8002),
    ] {
        both.write(register, 4, value);
    }
    let group = |last| [1, 0, 0x5e, 0, 0, last];
    let (plain, tag) = ([8, 6, 0, 0], |vlan| [0x81, 0, 0, vlan]);
    for (to, kind, length) in [
        (MAC, plain, 20),
        ([6; 6], plain, 50),
        ([255; 6], plain, 50),
        (group(2), plain, 50),
        (group(3), plain, 50),
        (MAC, tag(8), 70),
        (MAC, tag(7), 70),
        (MAC, plain, 600),
    ] {
        let frame = [&to[..], &[4; 6], &kind, &vec![9; length]].concat();
        // QEMU 10 expects its cable to pad short frames.
        let padded = [frame.clone(), vec![0; 60_usize.saturating_sub(frame.len())]].concat();
        cable
            .write_all(&[&(padded.len() as u32).to_be_bytes()[..], &padded].concat())
            .unwrap();
        both.ours
            .with(|device, cx| device.accept(DeviceInput::Frame(&frame), cx));
    }
    both.wait(0x2810, 4, !0, 7);
    both.look_at_memory(RING, 256);
    both.look_at_memory(BUFFER, 8 * 256);
    both.look_at(0xc0, 4, 0xf0);
    assert_eq!([both.look(0x4074, 4), both.look(0x4074, 4)], [5, 0]);
}
