//! What the guest's work costs the host: processor seconds of a whole node beside those of plain QEMU.
//!
//! Three nodes share this host's cores, caches and memory, so what is compared with is one of three QEMUs that do.

use std::sync::OnceLock;
use std::time::Duration;

use harness::lab::guests::debian_on;
use harness::lab::{GuestKind, Lab, Setup, StoreKind, built, debian};
use harness::terminal::Terminal;
use quorate::demo::debian::{Boot, First, Parts};
use quorate::demo::topology::{Topology, isolate};

use crate::noise::process_times;
use crate::qemu::{ARM64, Model, PC, Qemu};
use crate::throughput::median;
use crate::turns::{Turn, in_turns};
use crate::{Bound, Figures, apart};

/// From power on to the shell, then the work of `quorate-bench` (tests/guests/debian/programs).
const WORKS: [&str; 5] = ["boot", "loop", "fork", "sha256", "syscall"];
/// Processor seconds for each work.
type Spent = [f64; WORKS.len()];
/// Each is done so often, and the median counts. All are printed.
const ROUNDS: usize = 5;
const PROMPT: &str = "quorate# ";
/// A server's disk on three machines that share two cores.
const BOOT_TIMEOUT: Duration = Duration::from_secs(600);

pub fn measure(figures: &mut Figures) {
    let parts = debian().parts(Boot::Shell);
    let longest = OnceLock::new();
    let [mut ours, mut qemu, icount] = in_turns([
        &|turn| {
            let (spent, longest_ms) = replicated(GuestKind::Shell, works(turn));
            longest.get_or_init(|| longest_ms);
            spent
        },
        &|turn| plain(ARM64, &parts, false, works(turn)),
        &|turn| plain(ARM64, &parts, true, works(turn)),
    ]);
    [ours[0], qemu[0]] = boots(&parts);
    let longest_ms = *longest.wait();
    figures.add("longest_entry_ms", longest_ms, Bound::AtMost(100.0)); // of Debian's boot and these works
    for (name, of) in [("a node", ours), ("QEMU", qemu), ("QEMU -icount", icount)] {
        println!("  {name}: {of:.2?} processor seconds for {WORKS:?}");
    }
    let mut ahead = 0;
    for (index, work) in WORKS.iter().enumerate() {
        let ratio = ours[index] / qemu[index];
        figures.add(&format!("qemu_ratio_{work}"), ratio, Bound::AtMost(0.9));
    }
    for (index, work) in WORKS.iter().enumerate() {
        let ratio = ours[index] / icount[index];
        ahead += usize::from(ratio < 1.0);
        let note = Bound::Note("processor seconds, a node's over QEMU's with -icount");
        figures.add(&format!("icount_ratio_{work}"), ratio, note);
    }
    figures.add("icount_ahead", ahead as f64, Bound::AtLeast(3.0)); // of five
}

/// The median boot of a node and of QEMU. Each round needs new machines.
fn boots(parts: &Parts) -> [f64; 2] {
    let shell = |terminals: &mut [&mut Terminal], pids: &[u32]| boot(pids, terminals, PROMPT);
    let rounds = [(); ROUNDS].map(|()| {
        let ours = apart(|| replicated(GuestKind::Shell, shell).0);
        [ours, apart(|| plain(ARM64, parts, false, shell))]
    });
    println!("  boot, a node and QEMU: {rounds:.2?}");
    [0, 1].map(|side| median(rounds.map(|both| both[side]).into()))
}

/// The same on the board `pc-x86-64`, and the way through UEFI on `virt-arm64`.
pub fn measure_firmware(figures: &mut Figures) {
    let parts = debian_on("pc-x86-64").parts(Boot::Shell);
    let on_nodes = |turn: &Turn| replicated(GuestKind::PcShell, works(turn)).0;
    let [ours, qemu] = in_turns([&on_nodes, &|turn| plain(PC, &parts, false, works(turn))]);
    println!("  a node: {ours:.2?}, QEMU: {qemu:.2?} processor seconds for {WORKS:?}");
    for (index, work) in WORKS.iter().enumerate() {
        let ratio = ours[index] / qemu[index];
        figures.add(&format!("x86_qemu_ratio_{work}"), ratio, Bound::AtMost(1.0));
    }
    let login = |terminals: &mut [&mut Terminal], pids: &[u32]| boot(pids, terminals, "login: ");
    let parts = Parts {
        ram_mb: 1024,
        first: First::Firmware("/usr/share/qemu-efi-aarch64/QEMU_EFI.fd".into()),
        disk: Some(built("tests/guests/debian/disk")),
    };
    let (ours, _) = apart(|| replicated(GuestKind::Uefi, login));
    let qemu = apart(|| plain(ARM64, &parts, false, login));
    println!("  a node: {ours:.2}, QEMU: {qemu:.2} processor seconds from power on through UEFI to the login");
    figures.add("qemu_ratio_uefi_boot", ours / qemu, Bound::AtMost(1.0));
}

/// A cluster's nodes, on PostgreSQL: all threads of their processes. And the longest entry, in ms, of the node on which that took
/// the least: the three share this host's two cores, and one that waits for them says nothing.
fn replicated<T>(guest: GuestKind, measure: impl FnOnce(&mut [&mut Terminal], &[u32]) -> T) -> (T, f64) {
    let setup = Setup {
        guest,
        ..Setup::on(StoreKind::Postgres)
    };
    let lab = Lab::start_nodes(&setup).expect("the benchmarks need root and PostgreSQL");
    let running = lab.cluster.running();
    let pids = running
        .iter()
        .map(|&index| lab.cluster.pid(index).expect("it runs"))
        .collect::<Vec<_>>();
    lab.wait_answering();
    let measured = measure(&mut [&mut Terminal::open(&lab, lab.sequencer())], &pids);
    let longest = running.iter().filter_map(|index| lab.cluster.status(*index));
    let longest_us = longest.map(|status| status.longest_entry_us).min();
    (measured, longest_us.expect("nodes answer") as f64 / 1000.0)
}

/// As many QEMUs beside each other.
fn plain<T>(model: Model, parts: &Parts, icount: bool, measure: impl FnOnce(&mut [&mut Terminal], &[u32]) -> T) -> T {
    isolate().expect("the benchmarks need root");
    let nodes = Setup::on(StoreKind::Postgres).nodes;
    let _topology = Topology::build(nodes).expect("the benchmarks need root");
    let mut machines: Vec<Qemu> = (0..nodes)
        .map(|index| Qemu::start(model, parts, index, icount))
        .collect();
    let pids: Vec<u32> = machines.iter().map(Qemu::pid).collect();
    let mut terminals: Vec<&mut Terminal> = machines.iter_mut().map(|machine| &mut machine.terminal).collect();
    measure(&mut terminals, &pids)
}

/// Processor seconds of one of the processes `pids`, on average, since they were started.
fn seconds(pids: &[u32]) -> f64 {
    let each = pids.iter().map(|pid| {
        let [user_s, system_s, ..] = process_times(&pid.to_string());
        user_s + system_s
    });
    each.sum::<f64>() / pids.len() as f64
}

/// The same until each terminal shows `prompt`.
fn boot(pids: &[u32], terminals: &mut [&mut Terminal], prompt: &str) -> f64 {
    for terminal in terminals {
        terminal.wait_for(prompt, BOOT_TIMEOUT);
    }
    seconds(pids)
}

fn works(turn: &Turn) -> impl FnOnce(&mut [&mut Terminal], &[u32]) -> Spent {
    |terminals, pids| spent(pids, terminals, turn)
}

/// Of one of the processes `pids`, on average; what is typed at `terminals` reaches them all.
fn spent(pids: &[u32], terminals: &mut [&mut Terminal], turn: &Turn) -> Spent {
    let wait = |terminals: &mut [&mut Terminal], text: &str| {
        terminals.iter_mut().for_each(|terminal| terminal.wait(text));
    };
    WORKS.map(|work| {
        if work == "boot" {
            return boot(pids, terminals, PROMPT);
        }
        let mut rounds = [(); ROUNDS].map(|()| {
            turn.pass();
            let before = seconds(pids);
            for terminal in terminals.iter_mut() {
                terminal.type_in(&format!("quorate-bench {work}\r"));
            }
            wait(terminals, &format!("bench {work} end"));
            wait(terminals, PROMPT);
            seconds(pids) - before
        });
        println!("  {work}: {rounds:.2?}");
        rounds.sort_unstable_by(f64::total_cmp);
        rounds[ROUNDS / 2]
    })
}
