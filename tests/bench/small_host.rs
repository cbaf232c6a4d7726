//! The thirty programs of [`native`](crate::native) on a host that has only x86-64-v2 and AES, beside this host as it is.

use harness::lab::gray::start_wrapped;
use harness::lab::{Setup, StoreKind};
use machine::CpuModel;

use crate::Figures;
use crate::default_installation::Booted;
use crate::latest::{ratios, seconds};
use crate::native::{Programs, geometric_mean};
use crate::turns::{Turn, in_turns};

const ROUNDS: usize = 3;
/// The engine and the C library then do without these.
const SMALL: &str = "export GLIBC_TUNABLES=glibc.cpu.hwcaps=-AVX,-AVX2,-AVX512F,-BMI1,-BMI2,-FMA,-LZCNT,-MOVBE";

/// In the place of a group: this program then exits with the level of x86-64 that the engine uses.
pub const LEVEL: &str = "direct_level";

fn level_after(line: &str) -> Option<i32> {
    let mut shell = std::process::Command::new("sh");
    shell
        .args(["-c", &format!("{line}\nexec \"$0\"")])
        .env("QUORATE_BENCH", LEVEL);
    shell.arg(std::env::current_exe().unwrap()).status().unwrap().code()
}

/// With the model that `init` chooses there.
pub fn measure(figures: &mut Figures) {
    compare(figures, "small_host", CpuModel::V2);
}

/// With the model of larger hosts.
pub fn measure_with_v3(figures: &mut Figures) {
    compare(figures, "small_host_v3", CpuModel::V3);
}

fn compare(figures: &mut Figures, group: &str, model: CpuModel) {
    assert_eq!(level_after(""), Some(3), "{group} needs a host with x86-64-v3");
    assert_eq!(
        level_after(SMALL),
        Some(2),
        "{group} needs a C library that obeys GLIBC_TUNABLES"
    );
    let mut all = Vec::new();
    for programs in Programs::of_pc() {
        let [small, usual] = [model, CpuModel::V3].map(|model| Booted::with_cpu(&programs.disk, model));
        let of = |booted: &Booted, line: &str, turn: &Turn| {
            let setup = Setup {
                nodes: 1,
                ..booted.setup(StoreKind::BuiltIn)
            };
            let (lab, _files) = start_wrapped(setup, line).expect("the benchmarks need root and etcd");
            lab.wait_for_checkpoint();
            seconds(&lab, &programs, (turn, ROUNDS))
        };
        let sides = in_turns([&|turn| of(&small, SMALL, turn), &|turn| of(&usual, "", turn)]);
        all.extend(ratios(figures, group, &programs, sides));
    }
    figures.add(&format!("rounds_{group}"), ROUNDS as f64);
    figures.add(&format!("{group}_ratio_max"), all.iter().copied().fold(0.0, f64::max));
    figures.add(&format!("{group}_ratio_geomean"), geometric_mean(all.into_iter()));
}
