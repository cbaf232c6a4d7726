use super::*;
use machine::cpu::{GuestMemory, NoMemory};
use machine::devices::vga::{HEADER, MEMORY, PORTS, VBE_PORTS, Vga, WINDOW};

const MAPPED_VBE: u32 = bar(2) + 0x500;

const fn port(number: u32) -> u32 {
    PORTS + number - 0x3b0
}

fn start() -> Option<Both> {
    let mut both = Both::start(Vga::new(1024, 768), "-device VGA,addr=4,romfile=")?.on_pci(&HEADER);
    both.places.extend([
        (VBE_PORTS, Place::Ports(0x1ce)),
        (PORTS, Place::Ports(0x3b0)),
        (WINDOW, Place::Memory(0xa_0000)),
    ]);
    Some(both)
}

fn dice() -> impl FnMut(u32) -> u32 {
    let mut state = 1u64;
    move |sides| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 32) as u32 % sides
    }
}

#[test]
fn the_ports_keep_the_same_bits() {
    let Some(mut both) = start() else { return };
    let mut roll = dice();
    for _ in 0..200 {
        both.write(port(0x3c2), 1, roll(256));
        for (number, registers) in [(0x3c4, 5), (0x3ce, 9), (0x3b4, 25), (0x3d4, 25)] {
            both.write(port(number), 2, roll(256) << 8 | roll(registers));
            both.look(port(number), 2);
        }
        let colour = roll(256);
        for (number, value) in [(0x3c0, roll(64)), (0x3c0, roll(256)), (0x3c8, colour)] {
            both.write(port(number), 1, value);
        }
        (0..3).for_each(|_| both.write(port(0x3c9), 1, roll(256)));
        both.write(port(0x3c7), 1, colour);
        for number in [0x3c0, 0x3c1, 0x3c7, 0x3c8, 0x3c9, 0x3c9, 0x3c9, 0x3cc, 0x3ba, 0x3da] {
            both.look(port(number), 1);
        }
        both.look(bar(2) + 0x404, 2);
    }
}

#[test]
fn vbe_modes_are_fitted_into_memory_alike() {
    let Some(mut both) = start() else { return };
    let usual = [
        (0, 0xb0c0),
        (0, 7),
        (1, 1024),
        (2, 768),
        (3, 32),
        (4, 0x41),
        (6, 2048),
        (8, 16),
        (9, 1279),
        (5, 3),
    ];
    let absurd = [
        (9, 1280),
        (6, 8000),
        (3, 7),
        (3, 4),
        (3, 15),
        (6, 8),
        (2, 0),
        (5, 999),
        (4, 0),
        (4, 0xa1),
    ];
    for (index, value) in [usual, absurd].concat() {
        eprintln!("{value} to {index}");
        both.write(VBE_PORTS, 2, index);
        both.write(VBE_PORTS + 1, 2, value);
        both.look(VBE_PORTS + 2, 2);
        for index in 0..11 {
            both.look(MAPPED_VBE + 2 * index, 2);
        }
    }
    for offset in [0, 4, 0x600, 0x604] {
        both.look(bar(2) + offset, 4);
    }
}

struct VideoMemory(Vec<u8>);

impl GuestMemory for VideoMemory {
    fn read_memory(&self, address: u64, bytes: &mut [u8]) -> Result<(), NoMemory> {
        self.0.read_memory(address - MEMORY.base, bytes)
    }

    fn write_memory(&mut self, address: u64, bytes: &[u8]) -> Result<(), NoMemory> {
        self.0.write_memory(address - MEMORY.base, bytes)
    }
}

#[test]
fn all_read_and_write_modes_give_the_same_bytes() {
    let Some(mut both) = start() else { return };
    let (mut roll, mut memory, mut emitted) = (dice(), VideoMemory(vec![0; 1 << 20]), Emitted::default());
    let mut cx = Context::new(AgreedTime(0), 0, &mut emitted, &mut memory);
    // QEMU 10 places the bytes of the odd/even and chain-4 modes elsewhere than QEMU 7.2, which we follow. There only the planar modes run.
    let version = Command::new("qemu-system-x86_64")
        .arg("--version")
        .output()
        .unwrap()
        .stdout;
    let is_planar = !version.starts_with(b"QEMU emulator version 7.");
    for step in 0..3000 {
        let (value, index) = (roll(256), roll(9));
        let odd_even = match index {
            5 if is_planar => 0x10,
            6 if is_planar => 0x02,
            _ => 0,
        };
        both.write(port(0x3ce), 2, (value & !odd_even) << 8 | index);
        both.write(port(0x3c4), 2, roll(16) << 8 | 2);
        both.write(port(0x3c4), 2, if is_planar { 6 } else { roll(9) } << 8 | 4);
        let (part, value) = (WINDOW + 0x8000 * roll(4), roll(0x1_0000));
        let [to, from] = [roll(4), roll(4)].map(|word| part + 2 * word);
        both.ours.device.write(to, 2, value, &mut cx);
        both.write_theirs(to, 2, value);
        assert_eq!(
            both.ours.device.read(from, 2, &mut cx),
            both.theirs(from, 2),
            "step {step}"
        );
    }
}
