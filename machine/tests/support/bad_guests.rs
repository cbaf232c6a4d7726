//! Guests that do for ever what costs an emulated processor most (`programs/*/bad.c`), and how fast they are.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // measures with the host's clock

use std::time::{Duration, Instant};

use machine::disk::Disk;
use machine::{Activity, AgreedTime, Boot, Definition, Entry, Grant, Machine, Outputs, Ticks};

use super::{image, printed, rom, seeded, with_v3};

/// How long a guest prepares what it does.
const PREPARES: Duration = Duration::from_millis(500);
/// Instructions an entry: as many as a busy guest that is fast gets in one.
const TICKS: u64 = 3_000_000;

/// The disk that one of them reads.
const DISK_BYTES: usize = 1 << 20;

/// One of them.
pub struct Watched {
    /// What it does.
    pub name: String,
    /// Instructions of its grants a second. A PC's ports use up more of them than are executed.
    pub speed: f64,
    /// Of its entries.
    pub longest: Duration,
}

/// The boards that have such guests.
#[derive(Debug, Clone, Copy)]
pub enum Board {
    /// virt-arm64.
    Arm64,
    /// pc-x86-64.
    Pc,
    /// What x86-64-v3 adds to it.
    PcV3,
}

/// All of them, each for as long as `watched`, after as long; the first one is a good guest, to compare with. `None` where they
/// cannot be built, which is said.
pub fn watch_all(board: Board, watched: Duration) -> Option<Vec<Watched>> {
    let definition = all(board)?;
    let guests: Vec<Watched> = (0..).map_while(|number| watch(&definition, number, watched)).collect();
    let usual = guests[0].speed;
    for Watched { name, speed, longest } in &guests {
        println!(
            "  {name:34} {:7.2} M instructions/s, {:5.0} times slower, longest entry {longest:.1?}",
            speed / 1e6,
            usual / speed
        );
    }
    Some(guests)
}

/// What does for ever what has this number. `None` where it cannot be built, which is said.
pub fn guest(board: Board, number: u64) -> Option<Definition> {
    all(board).map(|definition| asked(&definition, number))
}

fn all(board: Board) -> Option<Definition> {
    match board {
        Board::Arm64 => image("bad"),
        Board::Pc => rom("bad"),
        Board::PcV3 => rom("bad_v3").map(with_v3),
    }
}

fn asked(definition: &Definition, number: u64) -> Definition {
    let Boot::Linux { kernel, .. } = &definition.boot else {
        return seeded(definition, number);
    };
    let mut kernel = kernel.to_vec();
    kernel[32..40].copy_from_slice(&number.to_le_bytes());
    let boot = Boot::Linux {
        kernel: kernel.into(),
        initramfs: Vec::new(),
        command_line: String::new(),
    };
    Definition {
        boot,
        disks: vec![Disk::from_bytes(vec![1; DISK_BYTES], true)],
        ..definition.clone()
    }
}

/// Runs an entry, and tells how long it took.
fn run(machine: &mut Machine, ticks: u64) -> (Duration, Outputs) {
    let grant = Grant {
        ticks: Ticks(ticks),
        until: AgreedTime(machine.time().0 + ticks),
    };
    let start = Instant::now();
    let outputs = machine.apply(&Entry { inputs: vec![], grant });
    (start.elapsed(), outputs)
}

/// `None` after the last one.
fn watch(definition: &Definition, number: u64, watched: Duration) -> Option<Watched> {
    let mut machine = Machine::new(&asked(definition, number)).unwrap();
    let (begin, mut name) = (Instant::now(), String::new());
    let (mut granted, mut took, mut longest) = (0, Duration::ZERO, Duration::ZERO);
    while begin.elapsed() < 2 * watched || took.is_zero() {
        let (elapsed, outputs) = run(&mut machine, TICKS);
        name += &printed(&outputs);
        if name.is_empty() && machine.activity() != Activity::Busy {
            return None;
        }
        longest = longest.max(elapsed);
        if begin.elapsed() > watched {
            granted += TICKS;
            took += elapsed;
        }
    }
    Some(Watched {
        name: name.lines().next().unwrap_or_default().to_owned(),
        speed: granted as f64 / took.as_secs_f64(),
        longest,
    })
}
