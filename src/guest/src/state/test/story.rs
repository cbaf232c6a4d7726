//! A tiny guest and a log for it. The tests of the executor in `quorate-node` include this file, too.

use machine::Definition;
use machine::bus::{Access, Operation};
use machine::{Boot, Machine};
use quorate_protocol::log::{AgreedTime, Entry, Grant, Input, InputId, NodeId, Payload, Term};

/// Agreed time of an entry, and instructions it grants.
pub(crate) const ENTRY_NS: u64 = 300_000_000;
pub(crate) const ENTRY_TICKS: u64 = 20_000;

/// The guest's program: it prints what it reads from its serial port.
const ECHO: [u32; 8] = [
    0xd2a1_2001, // mov x1, #0x9000000  the UART
    0x5280_6022, // mov w2, #0x301      on, to send and to receive
    0xb900_3022, // str w2, [x1, #0x30]
    0xb940_1820, // ldr w0, [x1, #0x18]
    0x3727_ffe0, // tbnz w0, #4, .-4    nothing there
    0xb940_0020, // ldr w0, [x1]
    0xb900_0020, // str w0, [x1]
    0x17ff_fffc, // b .-16
];

/// A board that runs it.
pub(crate) fn definition() -> Definition {
    let mut kernel = vec![0; 64];
    kernel[..4].copy_from_slice(&0x1400_0010_u32.to_le_bytes()); // b .+64
    kernel[16..24].copy_from_slice(&4096_u64.to_le_bytes()); // image_size
    kernel[24] = 0xa; // pages of 4 KiB, anywhere in memory
    kernel[0x38..0x3c].copy_from_slice(b"ARM\x64");
    kernel.extend(ECHO.iter().flat_map(|instruction| instruction.to_le_bytes()));
    Definition {
        choices: Default::default(),
        cd: None,
        board: "virt-arm64".into(),
        boot: Boot::Linux {
            kernel: kernel.into(),
            initramfs: vec![],
            command_line: String::new(),
        },
        ram_bytes: 32 << 20,
        macs: vec![],
        disks: vec![],
        added: vec![],
        seed: [0; 32],
        start: machine::AgreedTime(0),
        options: machine::BoardOptions::default(),
    }
}

/// Lets the machine fail when its guest prints `!`.
pub(crate) fn make_fragile(machine: &mut Machine) {
    machine.set_trace(Some(Box::new(|access: &Access| {
        let loud = access.operation == Operation::Write(u32::from(b'!'));
        assert!(!loud, "no guest may be that loud");
    })));
}

pub(crate) fn typed(text: &str) -> Payload {
    let bytes = text.as_bytes().to_vec();
    Payload::Serial { port: 0, bytes }
}

/// A log that is made up entry by entry.
pub(crate) struct Story {
    pub(crate) last: Entry,
    pub(crate) offered: u64,
}

impl Story {
    pub(crate) fn new() -> Story {
        let last = Entry::genesis([7; 32], AgreedTime(0));
        Story { last, offered: 0 }
    }

    /// The next entry: what these nodes offered.
    pub(crate) fn entry(&mut self, payloads: Vec<(u16, Payload)>) -> Entry {
        let inputs = payloads.into_iter().map(|(node, payload)| {
            self.offered += 1;
            let id = InputId {
                origin: NodeId(node),
                incarnation: self.offered, // each input is the first of a new start
                sequence: 1,
            };
            Input { id, payload }
        });
        let grant = Grant {
            ticks: ENTRY_TICKS,
            until: AgreedTime(self.last.grant.until.0 + ENTRY_NS),
        };
        let id = u128::from(self.last.index.0) + 1;
        self.last = Entry::after(&self.last, Term(1), id, inputs.collect(), grant);
        self.last.clone()
    }
}
