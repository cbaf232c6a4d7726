//! What the guest's work costs the host: processor seconds of a whole node beside those of plain QEMU.
//!
//! Three nodes share this host's cores, caches and memory, so what is compared with is one of three QEMUs that do.

use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use harness::lab::guests::debian_on;
use harness::lab::{GuestKind, Lab, Setup, built, debian};
use harness::terminal::Terminal;
use quorate_demo::debian::{Boot, First, Parts};
use quorate_demo::topology::{Topology, isolate};

use crate::noise::process_s;
use crate::qemu::{ARM64, Model, PC, Qemu};
use crate::turns::{Turn, in_turns, median_ratio};
use crate::{Figures, apart, latest, median, setups};

/// The work of `quorate-bench` (tests/guests/debian/programs).
const WORKS: [&str; 4] = ["loop", "fork", "sha256", "syscall"];
/// Processor seconds of the boot to the shell, and of each work in each round.
struct Spent {
    boot: f64,
    works: [Vec<f64>; WORKS.len()],
}
const ROUNDS: usize = 5;
/// A boot needs new machines on both sides.
const BOOT_ROUNDS: usize = 3;
/// Two builds differ by far less than a build and QEMU.
const BASELINE_ROUNDS: usize = 21;
const NEWEST_PC: &str = "hardware = 2\n";
const PROMPT: &str = "quorate# ";
/// A server's disk on three machines that share two cores.
const BOOT_TIMEOUT: Duration = Duration::from_secs(600);

pub fn measure(figures: &mut Figures) {
    let parts = debian().parts(Boot::Shell);
    let longest = OnceLock::new();
    let release = Setup {
        guest: GuestKind::Shell,
        ..setups::firmware().with_release(Some(latest::program()))
    };
    let [ours, released, qemu, icount] = in_turns([
        &|turn| {
            let (spent, longest_ms) = replicated(GuestKind::Shell, works(turn));
            longest.get_or_init(|| longest_ms);
            spent
        },
        &|turn| on_cluster(&release, works(turn)).0,
        &|turn| plain(ARM64, &parts, false, works(turn)),
        &|turn| plain(ARM64, &parts, true, works(turn)),
    ]);
    figures.add("rounds_processor", ROUNDS as f64);
    figures.add("rounds_processor_boot", BOOT_ROUNDS as f64);
    figures.add("longest_entry_ms", *longest.wait()); // of Debian's boot and these works
    figures.add("qemu_ratio_boot", boot_ratio(GuestKind::Shell, ARM64, &parts));
    for (work, ratio) in ratios(&ours, &qemu) {
        figures.add(&format!("qemu_ratio_{work}"), ratio);
    }
    for (work, ratio) in ratios(&ours, &released).chain([("boot", ours.boot / released.boot)]) {
        figures.add(&format!("processor_{work}_over_release"), ratio);
    }
    let mut ahead = 0;
    for (work, ratio) in ratios(&ours, &icount).chain([("boot", ours.boot / icount.boot)]) {
        ahead += usize::from(ratio < 1.0);
        figures.add(&format!("icount_ratio_{work}"), ratio);
    }
    figures.add("icount_ahead", ahead as f64); // of five
}

/// For each work, the median of the rounds' ratios.
fn ratios(ours: &Spent, peer: &Spent) -> impl Iterator<Item = (&'static str, f64)> {
    let pairs = ours.works.iter().zip(&peer.works);
    WORKS
        .into_iter()
        .zip(pairs.map(|(ours, peer)| median_ratio(ours, peer)))
}

/// A node's boot over QEMU's: the median of the rounds' ratios.
fn boot_ratio(guest: GuestKind, model: Model, parts: &Parts) -> f64 {
    let shell = |terminals: &mut [&mut Terminal], pids: &[u32]| boot(pids, terminals, PROMPT);
    let rounds = [(); BOOT_ROUNDS].map(|()| {
        let ours = apart(|| replicated(guest, shell).0);
        [ours, apart(|| plain(model, parts, false, shell))]
    });
    println!("  boot, a node and QEMU: {rounds:.2?}");
    median(rounds.map(|[ours, qemu]| ours / qemu).into())
}

/// The same on the board `pc-x86-64`, and the way through UEFI on `virt-arm64`.
pub fn measure_firmware(figures: &mut Figures) {
    let parts = debian_on("pc-x86-64").parts(Boot::Shell);
    let on_nodes = |turn: &Turn| replicated(GuestKind::PcShell, works(turn)).0;
    let [ours, qemu] = in_turns([&on_nodes, &|turn| plain(PC, &parts, false, works(turn))]);
    figures.add("rounds_firmware", ROUNDS as f64);
    figures.add("rounds_firmware_boot", BOOT_ROUNDS as f64);
    figures.add("x86_qemu_ratio_boot", boot_ratio(GuestKind::PcShell, PC, &parts));
    for (work, ratio) in ratios(&ours, &qemu) {
        figures.add(&format!("x86_qemu_ratio_{work}"), ratio);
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
    figures.add("qemu_ratio_uefi_boot", ours / qemu);
}

/// The PC of this build over that of `baseline`. Their ratios to QEMU differ by the same factor.
pub fn compare_pc(baseline: &Path, figures: &mut Figures) {
    let setups = [None, Some(baseline.to_owned())].map(|program| Setup {
        guest: GuestKind::PcShell,
        program,
        ..setups::firmware()
    });
    compare("x86_baseline", &setups, figures);
}

/// Hardware version 2 of the PC over version 1.
pub fn measure_pc_versions(figures: &mut Figures) {
    let setups = [NEWEST_PC, ""].map(|guest_extra| Setup {
        guest: GuestKind::PcShell,
        guest_extra,
        ..setups::firmware()
    });
    figures.add("rounds_pc_versions", BASELINE_ROUNDS as f64);
    figures.add("rounds_pc_versions_boot", ROUNDS as f64);
    compare("pc_versions", &setups, figures);
}

fn compare(name: &str, setups: &[Setup; 2], figures: &mut Figures) {
    debian_on("pc-x86-64"); // a cluster's namespace cannot fetch its packages
    let of = |setup, turn: &Turn| on_cluster(setup, |terminals, pids| spent(pids, terminals, turn, BASELINE_ROUNDS)).0;
    let [own, other] = in_turns([&|turn| of(&setups[0], turn), &|turn| of(&setups[1], turn)]);
    for (work, ratio) in ratios(&own, &other) {
        figures.add(&format!("{name}_ratio_{work}"), ratio);
    }
    let shell = |terminals: &mut [&mut Terminal], pids: &[u32]| boot(pids, terminals, PROMPT);
    let boots = [(); ROUNDS].map(|()| setups.each_ref().map(|setup| apart(|| on_cluster(setup, shell).0)));
    println!("  boot, of both: {boots:.2?}");
    let ratio = median(boots.map(|[own, other]| own / other).into());
    figures.add(&format!("{name}_ratio_boot"), ratio);
}

/// A cluster's nodes, on PostgreSQL: all threads of their processes. And the median of the nodes' longest entries, in ms.
fn replicated<T>(guest: GuestKind, measure: impl FnOnce(&mut [&mut Terminal], &[u32]) -> T) -> (T, f64) {
    let setup = Setup {
        guest,
        guest_extra: if guest == GuestKind::PcShell { NEWEST_PC } else { "" },
        ..setups::firmware()
    };
    on_cluster(&setup, measure)
}

fn on_cluster<T>(setup: &Setup, measure: impl FnOnce(&mut [&mut Terminal], &[u32]) -> T) -> (T, f64) {
    let lab = Lab::start_nodes(setup).expect("the benchmarks need root and PostgreSQL");
    let running = lab.cluster.running();
    let pids = running
        .iter()
        .map(|&index| lab.cluster.pid(index).expect("it runs"))
        .collect::<Vec<_>>();
    lab.wait_answering();
    let measured = measure(&mut [&mut Terminal::open(&lab, lab.sequencer())], &pids);
    let longest = running.iter().filter_map(|index| lab.cluster.status(*index));
    let longest_ms = longest.map(|status| status.longest_entry_us as f64 / 1000.0);
    (measured, median(longest_ms.collect()))
}

/// As many QEMUs beside each other.
fn plain<T>(model: Model, parts: &Parts, icount: bool, measure: impl FnOnce(&mut [&mut Terminal], &[u32]) -> T) -> T {
    isolate().expect("the benchmarks need root");
    let nodes = setups::firmware().nodes;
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
    let processes = pids.iter().copied().flat_map(harness::executor::with);
    let each = processes.map(|pid| process_s(pid).expect("the process runs"));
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
    |terminals, pids| spent(pids, terminals, turn, ROUNDS)
}

/// Of one of the processes `pids`, on average; what is typed at `terminals` reaches them all.
fn spent(pids: &[u32], terminals: &mut [&mut Terminal], turn: &Turn, rounds: usize) -> Spent {
    let wait = |terminals: &mut [&mut Terminal], text: &str| {
        terminals.iter_mut().for_each(|terminal| terminal.wait(text));
    };
    let boot = boot(pids, terminals, PROMPT);
    let works = WORKS.map(|work| {
        let rounds = (0..rounds).map(|_| {
            turn.pass();
            let before = seconds(pids);
            for terminal in terminals.iter_mut() {
                terminal.type_in(&format!("quorate-bench {work}\r"));
            }
            wait(terminals, &format!("bench {work} end"));
            wait(terminals, PROMPT);
            seconds(pids) - before
        });
        let rounds: Vec<f64> = rounds.collect();
        println!("  {work}: {rounds:.2?}");
        rounds
    });
    Spent { boot, works }
}
