//! Other people's drivers for the VGA, the keyboard and the mouse.

#[path = "../../../../../tests/guests/systems/dialogues.rs"]
mod dialogues;
mod modes;

use crate::support::built;
use crate::support::screen_text::{Font, VGA_BIOS};
use crate::support::script::{Pace, again};
use dialogues::System;
use machine::SeatAction::{self, Move, Press, Release};
use machine::disk::Disk;
use machine::{
    AgreedTime, BoardOptions, Boot, Cpus, Definition, Digest, Disturbance, Flush, Input, Machine, Pc, ScreenDevice,
    Screens,
};

const SEABIOS: &str = "/usr/share/seabios/bios-256k.bin";
const PACE: Pace = Pace {
    entry_ns: 100_000_000,
    entry_ticks: 10_000_000,
    entries_max: 2000,
};

fn definition(disk: Vec<u8>) -> Definition {
    let [firmware, vga_bios] = [SEABIOS, VGA_BIOS].map(|file| std::fs::read(file).unwrap());
    Definition {
        board: "pc-x86-64".into(),
        boot: Boot::Bios { firmware, vga_bios },
        ram_bytes: 128 << 20,
        macs: vec![],
        disks: vec![Disk::from_bytes(disk, false)],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [9; 32],
        start: AgreedTime(1_830_000_000_000_000_000),
        options: BoardOptions {
            pc: Some(Pc::default()),
            screens: Some(Screens {
                device: ScreenDevice::Vga,
                width: 800,
                height: 600,
                seats: 1,
            }),
            ..BoardOptions::default()
        },
    }
}

fn disk(name: &str) -> Option<Vec<u8>> {
    Some(std::fs::read(built("systems/build", &[name])?).unwrap())
}

/// `text` on a US keyboard.
fn keys(text: &str) -> Vec<SeatAction> {
    // By their codes.
    const PLAIN: &str = "\0\x1b1234567890-=\0\tqwertyuiop[]\n\0asdfghjkl;'`\0\\zxcvbnm,./\0\0\0 ";
    const SHIFTED: &str = "\0\0!@#$%^&*()_+\0\0QWERTYUIOP{}\0\0ASDFGHJKL:\"~\0|ZXCVBNM<>?";
    const SHIFT: u16 = 42;
    let strokes = text.chars().flat_map(|character| {
        let code = PLAIN.find(character).or(SHIFTED.find(character)).unwrap() as u16;
        let shift = SHIFTED.contains(character).then_some(SHIFT);
        [
            shift.map(Press),
            Some(Press(code)),
            Some(Release(code)),
            shift.map(Release),
        ]
    });
    strokes.flatten().collect()
}

/// Somebody in front of a machine.
struct Seat<'a> {
    definition: &'a Definition,
    machine: Machine,
    font: Font,
    /// The machine is restored after so many entries, and disturbed from then on.
    cut: usize,
    digests: Vec<Digest>,
    /// What the serial port has sent since the last actions.
    printed: String,
}

impl Seat<'_> {
    fn new(definition: &Definition, cut: usize) -> Seat<'_> {
        let machine = Machine::new(definition).unwrap();
        Seat {
            definition,
            machine,
            font: Font::of_vga_bios(),
            cut,
            digests: Vec::new(),
            printed: String::new(),
        }
    }

    fn text(&self) -> String {
        let picture = self.machine.picture(0, None).unwrap();
        self.font.read(picture.width().into(), &picture.rgb())
    }

    /// Does all `actions` in one entry, and waits.
    fn act(&mut self, actions: &[SeatAction], is_done: impl Fn(&Self) -> bool) {
        let mut inputs = actions.iter().map(|&action| Input::Seat { seat: 0, action }).collect();
        self.printed.clear();
        for _ in 0..PACE.entries_max {
            let serial = PACE.apply(&mut self.machine, std::mem::take(&mut inputs)).serial;
            self.printed
                .extend(serial.iter().map(|part| String::from_utf8_lossy(&part.bytes)));
            self.digests.push(self.machine.current_digest());
            if self.digests.len().is_multiple_of(self.cut) {
                self.machine = again(self.definition, &mut self.machine, self.digests.len().is_multiple_of(2));
                self.machine.disturb(Some(Disturbance {
                    seed: 7,
                    stop_every: 5_000_000,
                    flush: Flush::Translations,
                }));
            }
            if is_done(self) {
                return;
            }
        }
        panic!(
            "the guest printed:\n{}\nand its screen shows:\n{}",
            self.printed,
            self.text()
        );
    }

    fn talk(&mut self, typed: &str, shown: &str) {
        eprintln!("entry {}: {typed:?}, waiting for {shown:?}", self.digests.len());
        self.act(&keys(typed), |seat| seat.text().contains(shown));
    }
}

/// The `session` is the same on a machine that is disturbed, and restored every `cut` entries.
fn always(definition: &Definition, cut: usize, session: impl Fn(&mut Seat)) {
    let [one, other] = [usize::MAX, cut].map(|cut| {
        let mut seat = Seat::new(definition, cut);
        session(&mut seat);
        seat.digests
    });
    assert_eq!(one.iter().zip(&other).position(|(one, other)| one != other), None);
}

/// Through the BIOS, which has interrupts and translation, and then with its own driver, which polls.
#[test]
fn grub_takes_pasted_text_and_resets_the_board() {
    let Some(disk) = disk("grub") else { return };
    let text = "The 5 boxing Wizards jump_quickly, (twice): 0123456789 @ ~^%+=";
    always(&definition(disk), 3, |seat| {
        seat.talk("", "grub>");
        seat.talk(&format!("echo '{text}'\n"), &format!("\n{text}\n"));
        seat.talk("terminal_input at_keyboard\n", "at_keyboard\ngrub>");
        seat.talk("echo Polled\n", "\nPolled\n");
        seat.act(&keys("outb 0x64 0xfe\n"), |seat| !seat.text().contains("Polled"));
        seat.talk("", "grub>");
    });
}

#[test]
fn uefi_takes_the_monitors_size_and_keys() {
    let definition = Definition {
        boot: Boot::Firmware(std::fs::read("/usr/share/OVMF/OVMF_CODE_4M.fd").unwrap()),
        disks: vec![],
        ..definition(vec![0; 512])
    };
    always(&definition, 41, |seat| {
        seat.act(&[], |seat| seat.printed.contains("startup.nsh"));
        seat.act(&keys("\n"), |seat| seat.printed.contains("Shell>"));
        // A blue background.
        seat.act(&keys("cls 1\n"), |seat| {
            let picture = seat.machine.picture(0, None).unwrap();
            assert_eq!((picture.width(), picture.height()), (800, 600));
            matches!(picture.row(300)[400 * 4..], [0x80..=0xff, 0, 0, ..])
        });
    });
}

fn runs(system: &System, afterwards: impl Fn(&mut Seat)) {
    let Some(disk) = disk(system.name) else { return };
    let mut definition = definition(disk);
    definition.ram_bytes = system.ram_mb << 20;
    definition.options.cpus = Some(Cpus { boot: 2, max: 2 });
    always(&definition, 53, |seat| {
        system
            .dialogue
            .iter()
            .for_each(|(typed, shown)| seat.talk(typed, shown));
        afterwards(seat);
        eprintln!("{}", seat.text());
    });
}

fn linux_follows_the_mouse(seat: &mut Seat) {
    seat.talk("(echo open; od -An -tx1 -N3) </dev/input/mice\n", "\nopen\n");
    seat.act(&[Move { x: 9, y: 9 }, Move { x: 14, y: 11 }], |seat| {
        seat.text().contains("28 05 fe")
    });
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn xen_runs_a_linux_dom0() {
    runs(&dialogues::XEN, linux_follows_the_mouse);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn a_32_bit_kernel_runs() {
    runs(&dialogues::LINUX_686, linux_follows_the_mouse);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn memtest_finds_no_errors() {
    runs(&dialogues::MEMTEST, |_| ());
}
