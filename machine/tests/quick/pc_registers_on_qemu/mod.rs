//! Devices of the PC beside those of QEMU's `-M pc`: a transcript runs on both, and all that it looks at must be equal.
//!
//! Transcripts use the offsets that our device sees. QEMU's guest halts at once, but its clock and its I/O run.

mod ahci;
mod e1000;
mod i8042;
mod vga;
mod watchdog;

use crate::qtest::Qtest;
use machine::AgreedTime;
use machine::devices::pci::header::{Bar, CONFIG_SPACE, Header, bar};
use machine::devices::{Context, Device, Emitted};
use std::process::Command;

/// A PCI device must have `addr=4` in QEMU.
const CONFIG_ADDRESS: u32 = 1 << 31 | 4 << 11;
/// Both sides have memory for DMA up to here.
const MEMORY_BYTES: usize = 0xa_0000;

/// Where QEMU has what our device has at an offset.
#[derive(Clone, Copy)]
enum Place {
    Memory(u32),
    Ports(u32),
    Config,
}

struct Ours {
    device: Box<dyn Device>,
    now: AgreedTime,
    memory: Vec<u8>,
    emitted: Emitted,
}

impl Ours {
    fn with<T>(&mut self, act: impl FnOnce(&mut dyn Device, &mut Context<'_>) -> T) -> T {
        act(
            &mut *self.device,
            &mut Context::new(self.now, 0, &mut self.emitted, &mut self.memory),
        )
    }
}

/// Both devices, in step.
struct Both {
    ours: Ours,
    qemu: Qtest,
    /// From these offsets on, ascending.
    places: Vec<(u32, Place)>,
}

impl Both {
    /// None if there is no QEMU on this host.
    fn start(device: impl Device + 'static, arguments: &str) -> Option<Both> {
        const HLT: u8 = 0xf4;
        let firmware = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&firmware, [HLT; 64 << 10]).unwrap();
        let mut command = Command::new("qemu-system-x86_64");
        let mut qemu = Qtest::start(
            command
                .args(["-nodefaults", "-bios"])
                .arg(firmware.path())
                .args(arguments.split_whitespace()),
        )?;
        qemu.get("read", 0, 1); // it has read the file
        let ours = Ours {
            device: Box::new(device),
            now: AgreedTime(0),
            memory: vec![0; MEMORY_BYTES],
            emitted: Emitted::default(),
        };
        Some(Both {
            ours,
            qemu,
            places: Vec::new(),
        })
    }

    /// Compares the identity and the BARs of QEMU's PCI device with `header`, and enables it.
    fn on_pci(mut self, header: &Header) -> Both {
        self.places.push((CONFIG_SPACE, Place::Config));
        let identity = [
            u32::from(header.device) << 16 | u32::from(header.vendor),
            header.class << 8 | u32::from(header.revision),
        ];
        assert_eq!([0, 8].map(|register| self.theirs(CONFIG_SPACE + register, 4)), identity);
        for (number, kind) in (0..).zip(header.bars) {
            let (register, memory, ports) = (
                CONFIG_SPACE + 0x10 + 4 * number,
                0xe000_0000 + bar(number),
                0xc000 + 0x100 * number,
            );
            let (measured, base, place) = match *kind {
                Bar::Unused => continue,
                Bar::Registers(bytes) => (bytes.wrapping_neg(), memory, Place::Memory(memory)),
                Bar::Memory(bytes) => (bytes.wrapping_neg() | 8, memory, Place::Memory(memory)),
                Bar::Ports(count) => (count.wrapping_neg() | 1, ports, Place::Ports(ports)),
            };
            self.write_theirs(register, 4, u32::MAX);
            assert_eq!(self.theirs(register, 4), measured, "BAR {number}");
            self.write_theirs(register, 4, base);
            self.places.insert(self.places.len() - 1, (bar(number), place));
        }
        self.write_theirs(CONFIG_SPACE + 4, 2, 7);
        self
    }

    fn locate(&mut self, offset: u32) -> ([&'static str; 2], u32) {
        let (first, place) = *self.places.iter().rfind(|(first, _)| *first <= offset).unwrap();
        match place {
            Place::Memory(base) => (["read", "write"], base + (offset - first)),
            Place::Ports(base) => (["in", "out"], base + (offset - first)),
            Place::Config => {
                self.qemu.set("out", 0xcf8, 4, CONFIG_ADDRESS | offset & 0xfc);
                (["in", "out"], 0xcfc + offset % 4)
            }
        }
    }

    fn theirs(&mut self, offset: u32, size: u8) -> u32 {
        let ([verb, _], address) = self.locate(offset);
        self.qemu.get(verb, address, size)
    }

    fn write_theirs(&mut self, offset: u32, size: u8, value: u32) {
        let ([_, verb], address) = self.locate(offset);
        self.qemu.set(verb, address, size, value);
    }

    fn write(&mut self, offset: u32, size: u8, value: u32) {
        self.ours.with(|device, cx| device.write(offset, size, value, cx));
        self.write_theirs(offset, size, value);
    }

    /// Compares these `bits` of a register, and returns them.
    #[track_caller]
    fn look_at(&mut self, offset: u32, size: u8, bits: u32) -> u32 {
        let ours = self.ours.with(|device, cx| device.read(offset, size, cx)) & bits;
        let theirs = self.theirs(offset, size) & bits;
        assert!(
            ours == theirs,
            "at {offset:#x} we have {ours:#x}, and QEMU has {theirs:#x}"
        );
        ours
    }

    #[track_caller]
    fn look(&mut self, offset: u32, size: u8) -> u32 {
        self.look_at(offset, size, u32::MAX >> (32 - 8 * size))
    }

    /// Lets time pass until these `bits` of a register have this `value` on both sides.
    #[track_caller]
    fn wait(&mut self, offset: u32, size: u8, bits: u32, value: u32) {
        self.wait_for_theirs(offset, size, |theirs| theirs & bits == value);
        self.wait_for_ours(offset, size, bits, value);
    }

    #[track_caller]
    #[allow(clippy::disallowed_methods)] // QEMU's time is the host's
    fn wait_for_theirs(&mut self, offset: u32, size: u8, is_right: impl Fn(u32) -> bool) {
        const LOOKS_MAX: u32 = 4000;
        for look in 0.. {
            let theirs = self.theirs(offset, size);
            if is_right(theirs) {
                break;
            }
            assert!(look < LOOKS_MAX, "QEMU still has {theirs:#x}");
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    }

    fn wait_for_ours(&mut self, offset: u32, size: u8, bits: u32, value: u32) {
        while self.ours.with(|device, cx| device.read(offset, size, cx)) & bits != value {
            self.ours.now = self
                .ours
                .now
                .max(self.ours.device.next_event().expect("we never have it"));
            self.ours.with(|device, cx| device.run_events(cx));
        }
    }

    fn fill(&mut self, address: u32, bytes: &[u8]) {
        self.ours.memory[address as usize..][..bytes.len()].copy_from_slice(bytes);
        self.qemu
            .ask(&format!("write {address:#x} {} {}", bytes.len(), hex(bytes)));
    }

    #[track_caller]
    fn look_at_memory(&mut self, address: u32, length: usize) {
        let theirs = self.qemu.ask(&format!("read {address:#x} {length}"));
        assert_eq!(
            hex(&self.ours.memory[address as usize..][..length]),
            theirs,
            "ours left, at {address:#x}"
        );
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold("0x".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}
