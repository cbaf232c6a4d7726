//! The accesses of a generated driver. Random ones would seldom start a device, so requests begin well-formed, and the fuzzer's
//! bytes choose their commands, lengths and buffers.

use std::collections::BTreeMap;

const STEPS_MAX: usize = 2999;
/// What `fuzzed_driver.c` can do.
const OUT: u16 = 0;
const IN: u16 = 1;
const STORE: u16 = 2;
const LOAD: u16 = 3;
const STORE_LOADED: u16 = 4;
const END: u16 = 5;

const QUEUES: u32 = 6;
const QUEUE_SIZE: u32 = 8;

/// The address of a device's registers.
pub fn main_of(device: u32) -> u32 {
    0x8000_0000 + (device << 25)
}

/// A device's rings, lists and tables have 64 KiB.
fn rings_of(device: u32) -> u32 {
    0x40_0000 + (device << 16)
}

fn length(choice: u8) -> u32 {
    [
        0,
        1,
        8,
        12,
        16,
        24,
        51,
        108,
        512,
        1514,
        2048,
        4096,
        0x1_0000,
        0x40_0000,
        1 << 31,
        u32::MAX,
    ][usize::from(choice % 16)]
}

#[derive(Default)]
pub struct Plan {
    steps: Vec<[u8; 16]>,
    /// How many requests each queue of a device has got.
    requests: BTreeMap<(u32, u32), u32>,
}

impl Plan {
    /// Mostly one of a few buffers; otherwise the end of RAM, a device, the ROM or nothing.
    pub fn buffer(choice: u8) -> u32 {
        match choice {
            ..0xf8 => 0x100_0000 + u32::from(choice % 8) * 0x1_0000,
            _ => [
                (64 << 20) - 16,
                rings_of(2),
                main_of(2),
                main_of(19),
                0xfee0_0000,
                0xffff_fff0,
                0xa_0000,
                0x7000_0000,
            ][usize::from(choice % 8)],
        }
    }

    fn step(&mut self, kind: u16, bytes: u16, address: u32, value: u64) {
        let word = u128::from(kind) | u128::from(bytes) << 16 | u128::from(address) << 32 | u128::from(value) << 64;
        self.steps.push(word.to_le_bytes());
    }

    pub fn memory(&mut self, reads: bool, bytes: u16, address: u32, value: u64) {
        self.step(if reads { LOAD } else { STORE }, bytes, address, value);
    }

    pub fn port(&mut self, reads: bool, bytes: u16, port: u32, value: u64) {
        self.step(if reads { IN } else { OUT }, bytes.min(4), port, value);
    }

    fn store(&mut self, bytes: u16, address: u32, value: impl Into<u64>) {
        self.step(STORE, bytes, address, value.into());
    }

    fn store_all(&mut self, base: u32, registers: &[(u32, u32)]) {
        for (offset, value) in registers {
            self.store(4, base + offset, *value);
        }
    }

    /// Changes what `device` will read of its rings.
    pub fn damage(&mut self, device: u32, offset: u32, bytes: u16, value: u64) {
        self.store(bytes, rings_of(device) + (offset & 0x733f), value);
    }

    /// The number of this request in its queue, and whether it is the device's first one.
    fn count(&mut self, device: u32, queue: u32) -> (u32, bool) {
        let is_first = !self.requests.keys().any(|(other, _)| *other == device);
        let count = self.requests.entry((device, queue)).or_default();
        *count += 1;
        (*count - 1, is_first)
    }

    fn start_virtio(&mut self, device: u32, lacking: u8) {
        let main = main_of(device);
        self.store(1, main + 0x14, 0_u8);
        self.store(1, main + 0x14, 3_u8);
        for half in 0..2 {
            self.store_all(main, &[(0, half), (8, half)]);
            self.step(LOAD, 4, main + 4, 0);
            self.step(STORE_LOADED, 4, main + 12, !(u64::from(half == 0) << (lacking % 64)));
        }
        self.store(1, main + 0x14, 11_u8);
        for queue in 0..QUEUES {
            let rings = rings_of(device) + queue * 0x1000;
            self.store(2, main + 0x16, queue);
            self.store(2, main + 0x18, QUEUE_SIZE);
            self.store_all(main, &[(0x20, rings), (0x28, rings + 0x100), (0x30, rings + 0x200)]);
            self.store(2, rings + 0x102, 0_u8);
            self.store(2, main + 0x1c, 1_u8);
        }
        self.store(1, main + 0x14, 15_u8);
    }

    /// A chain of up to three descriptors, of which the first ones are read.
    pub fn virtio(&mut self, device: u32, record: [u8; 16]) {
        let (queue, count, read) = (
            u32::from(record[2]) % QUEUES,
            (record[3] & 3).max(1),
            record[3] >> 2 & 3,
        );
        let (number, is_first) = self.count(device, queue);
        if is_first {
            self.start_virtio(device, record[3].wrapping_add(63));
        }
        let (rings, head) = (rings_of(device) + queue * 0x1000, number * 3 % QUEUE_SIZE);
        let header = Plan::buffer(record[4]);
        self.store(4, header, u16::from_le_bytes([record[10], record[11]]));
        self.store(
            4,
            header + 8,
            u32::from_le_bytes([record[12], record[13], record[14], record[15]]),
        );
        for part in 0..count {
            let (index, choices) = (
                (head + u32::from(part)) % QUEUE_SIZE,
                &record[4 + 2 * usize::from(part)..],
            );
            let flags = u64::from(part + 1 < count) | u64::from(part >= read) << 1 | u64::from(choices[1] >= 0xf0) << 2;
            let next = u64::from((index + 1) % QUEUE_SIZE);
            self.store(8, rings + 16 * index, Plan::buffer(choices[0]));
            self.store(
                8,
                rings + 16 * index + 8,
                u64::from(length(choices[1])) | flags << 32 | next << 48,
            );
        }
        self.store(2, rings + 0x104 + 2 * (number % QUEUE_SIZE), head);
        self.store(2, rings + 0x102, number + 1);
        self.store(2, main_of(device) + 0x3000 + 4 * queue, queue);
    }

    /// A command of ATA, or a packet, with two buffers.
    pub fn ahci(&mut self, device: u32, record: [u8; 16]) {
        const COMMANDS: [u8; 8] = [0x25, 0x35, 0x60, 0x61, 0xa0, 0xa0, 0xec, 0x06];
        let (main, list) = (main_of(device), rings_of(device));
        let (number, is_first) = self.count(device, 0);
        if is_first || record[2] >= 0xe0 {
            let registers = [
                (0x118, 0),
                (0x100, list),
                (0x108, list + 0x1000),
                (0x110, !0),
                (0x114, !0),
                (0x130, !0),
            ];
            self.store_all(main, &registers);
            self.store_all(main, &[(4, 1 << 31 | 2), (0x118, 0x11)]);
        }
        let (slot, command) = (
            number % 4,
            *COMMANDS.get(usize::from(record[2] % 16)).unwrap_or(&record[3]),
        );
        let table = list + 0x2000 + slot * 0x1000;
        let flags = 5 | u32::from(command == 0xa0) << 5 | u32::from(command & 1 == 1 && command > 0x30) << 6;
        self.store_all(list + 32 * slot, &[(0, flags | 2 << 16), (8, table)]);
        self.store(
            8,
            table,
            u64::from_le_bytes([0x27, 0x80, command, record[8], record[9], record[10], 0, 0x40]),
        );
        self.store(
            4,
            table + 12,
            if command & 0xfe == 0x60 {
                slot << 3
            } else {
                record[11].into()
            },
        );
        let packet = [
            record[3], record[12], record[13], 0, record[14], record[9], 0, record[15],
        ];
        self.store(8, table + 0x40, u64::from_le_bytes(packet));
        self.store(4, table + 0x48, record[11]);
        for (place, choices) in [(0x80, &record[4..]), (0x90, &record[6..])] {
            self.store_all(
                table + place,
                &[(0, Plan::buffer(choices[0])), (12, length(choices[1]).wrapping_sub(1))],
            );
        }
        self.store_all(
            main,
            &[(0x134, u32::from(command & 0xfe == 0x60) << slot), (0x138, 1 << slot)],
        );
    }

    /// A descriptor to send, or one to receive into.
    pub fn e1000(&mut self, device: u32, record: [u8; 16]) {
        let (main, rings, receives) = (main_of(device), rings_of(device), record[2].is_multiple_of(4));
        let (number, is_first) = self.count(device, receives.into());
        if is_first {
            self.store_all(
                main,
                &[(0x2800, rings + 0x1000), (0x2808, 256), (0x3800, rings), (0x3808, 256)],
            );
            self.store_all(
                main,
                &[
                    (0x100, 0x803a | u32::from(record[3] & 3) << 16),
                    (0x400, 0xa),
                    (0xd0, !0),
                ],
            );
        }
        let descriptor = rings + u32::from(receives) * 0x1000 + number % 16 * 16;
        let [.., a, b, c, d, e, f, g, h] = record;
        // In a context descriptor the first half has offsets.
        let is_context = d & 0x20 != 0 && c & 0xf0 == 0;
        let offsets = u64::from_le_bytes([record[3], record[4], record[5], 0, record[6], record[7], 0, 0]);
        self.store(
            8,
            descriptor,
            if is_context {
                offsets
            } else {
                Plan::buffer(record[4]).into()
            },
        );
        self.store(8, descriptor + 8, u64::from_le_bytes([a, b, c, d, e, f, g, h]));
        self.store(4, main + if receives { 0x2818 } else { 0x3818 }, (number + 1) % 16);
    }

    pub fn finish(mut self) -> Vec<u8> {
        self.steps.truncate(STEPS_MAX);
        self.step(END, 0, 0, 0);
        self.steps.concat()
    }
}
