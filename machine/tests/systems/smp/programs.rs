//! Programs without an operating system.

use super::{Host, Run, with_cpus};
use crate::support::{self, image, image_file, program};
use machine::{Activity, Boot, Definition, DefinitionError, Disturbance, Entry, Flush, Input, Machine};
use std::sync::Arc;

const SEVERAL: &str = "count=4\noff=1\nstarted=0\nidentity=8000000308080808\nagain=4\nnobody=2\ncounter=190
senders=c00\nfirst=805\nsecond=c05\nothers=777\ntimer=1b\nnot here=3ff\nthere=28\npending=0
mapped=a\nremapped=b\ncode=1\ncode=2\nrestarted=0\nidentity=8000000102020202\nexceptions=0\n";

fn hosts(seed: u64) -> [Host; 5] {
    let plain = Host::default();
    let disturbed = |stop_every, flush| {
        Some(Disturbance {
            seed,
            stop_every,
            flush,
        })
    };
    [
        Host { helpers: 7, ..plain },
        Host {
            helpers: 1,
            restores: true,
            ..plain
        },
        Host {
            helpers: 2,
            disturbance: disturbed(300_000, Flush::Translations),
            ..plain
        },
        Host {
            disturbance: disturbed(500, Flush::Nothing),
            ..plain
        },
        Host { debugs: true, ..plain },
    ]
}

/// The run on a plain host, after those on all others were like it.
pub(super) fn on_every_host<'a>(run: impl Fn(Host) -> Run<'a>) -> Run<'a> {
    let reference = run(Host::default());
    for host in hosts(1) {
        run(host).assert_is_like(&reference);
    }
    reference
}

#[test]
fn firmware_interrupts_and_memory_are_as_on_qemu() {
    let (Some(definition), Some(file)) = (image("several"), image_file("several")) else {
        return;
    };
    let definition = with_cpus(definition, 4, 4);
    let run = |host| {
        let mut run = Run::new(&definition, host, 99_991, 3);
        run.until(vec![], "exceptions=0\n");
        run.entry(vec![]);
        assert_eq!((&*run.text, run.machine.activity()), (SEVERAL, Activity::Stopped));
        run
    };
    on_every_host(run);
    if let Some(text) = support::printed_on_qemu(&file, 4) {
        assert_eq!(text, SEVERAL);
    }
    std::fs::remove_file(file).unwrap();
}

#[test]
fn each_processor_has_its_own_breakpoints_and_watchpoints() {
    let Some(definition) = image("debugged") else { return };
    let definition = with_cpus(definition, 2, 2);
    let run = |host| {
        let mut run = Run::new(&definition, host, 99_991, 3);
        // 3,000 rounds. The upper half counts watchpoints, the lower one breakpoints.
        run.until(vec![], "first=bb800001770\nsecond=177000000bb8\n");
        run
    };
    on_every_host(run);
}

/// The program with these words in its header.
fn told(definition: &Definition, words: [u64; 2]) -> Definition {
    let mut definition = definition.clone();
    let Boot::Linux { kernel, .. } = &mut definition.boot else {
        unreachable!()
    };
    Arc::make_mut(kernel)[32..48].copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
    definition
}

fn races(seeds: std::ops::Range<u64>) {
    let Some(definition) = image("races") else { return };
    alike_on_every_host(seeds, |seed, count| {
        with_cpus(told(&definition, [seed, 0]), count, count)
    });
}

/// `racing` makes a machine from a seed and a number of processors.
pub fn alike_on_every_host(seeds: std::ops::Range<u64>, racing: impl Fn(u64, u8) -> Definition) {
    for seed in seeds {
        let count = [2, 3, 8][seed as usize % 3];
        let definition = racing(seed, count);
        let run = |host| {
            let mut run = Run::new(&definition, host, 199_999, 19);
            (0..150).for_each(|_| run.entry(vec![]));
            run
        };
        let reference = run(Host::default());
        println!("seed {seed}: {:?}", reference.machine.counters());
        assert!(reference.text.contains(|number| number != '0'), "others ran, too");
        // Block by block takes long.
        hosts(seed)
            .into_iter()
            .filter(|host| !host.debugs || count == 2)
            .for_each(|host| run(host).assert_is_like(&reference));
    }
}

#[test]
fn races_end_alike_on_every_host() {
    races(0..3);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn many_races_end_alike_on_every_host() {
    races(3..3 + 15 * crate::support::rounds() as u64);
}

#[test]
fn only_the_wanted_processors_start_also_after_a_reset() {
    let Some(definition) = image("several") else { return };
    let definition = with_cpus(definition, 3, 4);
    let mut run = Run::new(&definition, Host::default(), 100_000, 1);
    run.until(
        vec![Input::Processors(0), Input::Processors(5)],
        "started=fffffffffffffffd\n",
    );
    assert_eq!(run.machine.counters().inputs_dropped, 2);
    assert_eq!(run.machine.cpu_count().unwrap().on, 3);
    run.until(vec![Input::Processors(4), Input::Reset], SEVERAL);
}

#[test]
fn impossible_numbers_and_other_boards_are_refused() {
    let (Some(arm64), Some(small)) = (image("several"), program("probe")) else {
        return;
    };
    for (definition, boot, max) in [(&arm64, 0, 2), (&arm64, 3, 2), (&arm64, 1, 9), (&small, 2, 2)] {
        let checked = with_cpus(definition.clone(), boot, max).check();
        assert!(matches!(checked, Err(DefinitionError::Cpus { .. })), "{checked:?}");
    }
}

/// How many processors run at a time.
pub fn side_by_side(definition: &Definition) -> f64 {
    let mut machine = Machine::new(definition).unwrap();
    support::run(&mut machine, 20_000_000);
    let grant = support::grant(&machine, 500_000);
    let mut pieces = machine.begin_pieces(&Entry { inputs: vec![], grant });
    let sum: u64 = std::iter::from_fn(|| machine.run_piece(&mut pieces)).sum();
    sum as f64 / machine.end_pieces(pieces).executed.0 as f64
}

#[test]
fn processors_run_side_by_side_unless_they_contend() {
    let Some(definition) = image("races") else { return };
    let [reading, writing] = [0, 3].map(|action| side_by_side(&with_cpus(told(&definition, [1, 1 << action]), 4, 4)));
    assert!(reading > 3.9 && (0.99..=1.0).contains(&writing), "{reading}, {writing}");
}

/// As `bad_guests` asks of one processor.
#[test]
#[allow(clippy::disallowed_types)] // measures with the host's clock
fn eight_processors_keep_no_node_for_long() {
    let Some(definition) = image("races") else { return };
    let sets: [&[u8]; 10] = [
        &[0],
        &[15],
        &[1, 2, 15],
        &[0, 6, 15],
        &[8],
        &[10, 11, 15],
        &[12],
        &[13],
        &[16, 15],
        &[17],
    ];
    for actions in sets {
        let set = actions.iter().map(|action| 1 << action).sum();
        let mut machine = Machine::new(&with_cpus(told(&definition, [1, set]), 8, 8)).unwrap();
        let start = std::time::Instant::now();
        assert_eq!(support::run(&mut machine, 15_000_000).failure, None);
        println!("{actions:?}: {:?}", start.elapsed());
        assert!(start.elapsed().as_secs() < 5, "{actions:?}");
    }
}

#[test]
fn a_machine_that_failed_is_restored_and_starts_again() {
    let Some(definition) = image("several") else { return };
    let definition = with_cpus(definition, 4, 4);
    let mut run = Run::new(&definition, Host::default(), 100_000, 1);
    // The fourth processor is the first to read its targets.
    run.machine
        .set_trace(Some(Box::new(|access| assert_ne!(access.offset, 0x800))));
    let outputs = support::run(&mut run.machine, 10_000_000);
    assert!(outputs.failure.is_some() && outputs.activity == Activity::Stopped);
    run.machine = Machine::restore(&definition, &run.machine.save()).unwrap();
    run.until(vec![Input::Reset], SEVERAL);
}
