//! Every instruction of ring 3 beside the host's own processor: registers, memory, defined flags, and the exception.
//!
//! The long comparison of `make test-all` has three settings. `QUORATE_SEED` gives it other cases, `QUORATE_ROUNDS` more of them, and
//! `QUORATE_INSTRUCTIONS=Fsin,Cmpxchg_` limits it to the encodings whose names begin so.

mod cases;
mod direct;
mod encodings;
mod regions;
mod run;
mod segments;
mod state;
mod table;
mod v3;
mod values;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};

use iced_x86::{Code, CpuidFeature, EncodingKind, FlowControl};
use machine::{CpuModel, Definition, Disturbance, Flush, HardwareVersion, Machine};

use super::programs::{is_emulated, is_printed_on_another_host};
use crate::support::{rom, skip, with_v3};
use cases::Case;
use encodings::{Encoded, Judge, LEAVES, encode, holes};
use run::{CASES_MAX, Host, in_guest, latest, with_cases};
use table::{is_advertised, is_of_v3, table};
use values::Values;

const MODES: [u32; 3] = [64, 32, 16];
/// The exception with which a case ends that raises none of its own.
const BREAKPOINT: u64 = 3;

fn program(model: CpuModel) -> Option<Definition> {
    rom("instructions").map(|it| if model == CpuModel::V3 { with_v3(it) } else { it })
}

/// Cases on their way through both processors.
struct Comparison {
    program: Definition,
    host: Host,
    waiting: Vec<Case>,
    cases: usize,
    encodings: BTreeSet<(Judge, Code)>,
    /// By their first instructions.
    differences: BTreeMap<String, Vec<String>>,
}

impl Comparison {
    fn new(model: CpuModel) -> Option<Comparison> {
        if !cfg!(target_arch = "x86_64") {
            skip("this host has no x86-64 processor to compare with");
            return None;
        }
        if model == CpuModel::V3 && !machine::host_lacks_for_v3().is_empty() {
            skip("this host has no x86-64-v3 to compare with");
            return None;
        }
        Some(Comparison {
            program: program(model)?,
            host: Host::build(),
            waiting: Vec::new(),
            cases: 0,
            encodings: BTreeSet::new(),
            differences: BTreeMap::new(),
        })
    }

    fn add(&mut self, case: Option<Case>) {
        // On another make, a branch may have another length or target, and never end.
        let has_judge = |case: &Case| match case.model {
            _ if case.judge == Judge::InvalidOpcode => true,
            CpuModel::V2 => self.host.is_amd || verdict::is_common(case),
            CpuModel::V3 => v3::is_for_host(case, self.host.is_amd),
        };
        self.waiting.extend(case.filter(has_judge));
        if self.waiting.len() == CASES_MAX {
            self.run();
        }
    }

    fn run(&mut self) {
        let cases = std::mem::take(&mut self.waiting);
        let definition = with_cases(&self.program, cases.iter().map(|case| &case.before));
        let ours = in_guest(&mut latest(&definition), cases.len(), |_| ());
        let is_for_host = |case: &&Case| case.judge != Judge::InvalidOpcode;
        let theirs = self
            .host
            .run(&cases.iter().filter(is_for_host).map(Case::for_host).collect::<Vec<_>>());
        let mut theirs = theirs.iter();
        for (case, ours) in cases.iter().zip(&ours) {
            let theirs = is_for_host(&case).then(|| theirs.next().unwrap());
            let must_agree = |theirs: &state::State| match case.model {
                CpuModel::V2 => self.host.is_amd || theirs.word(state::VECTOR) == BREAKPOINT,
                CpuModel::V3 => v3::must_agree(case, self.host.is_amd, ours, theirs),
            };
            if !theirs.is_none_or(must_agree) {
                continue;
            }
            let first = case.instructions[0];
            self.cases += 1;
            self.encodings.insert((case.judge, first.code()));
            if let Some(text) = verdict::difference(case, ours, theirs) {
                self.differences
                    .entry(format!("{:?}", first.mnemonic()))
                    .or_default()
                    .push(text);
            }
        }
    }

    fn finish(mut self) {
        self.run();
        let invalid = self
            .encodings
            .iter()
            .filter(|(judge, _)| *judge == Judge::InvalidOpcode)
            .count();
        let (cases, compared) = (self.cases, self.encodings.len() - invalid);
        println!("{cases} cases: {compared} encodings beside the host's processor, and {invalid} that must raise #UD");
        if !self.host.is_amd {
            println!(
                "the host's processor is not AMD's, so of x86-64-v2 it judged only what Intel's manuals define alike"
            );
        }
        for (mnemonic, texts) in &self.differences {
            println!(
                "{mnemonic} differs in {} cases:\n{}",
                texts.len(),
                texts[..texts.len().min(4)].join("\n")
            );
        }
        assert!(cases > 0);
        assert_eq!(self.differences.values().map(Vec::len).sum::<usize>(), 0, "differences");
    }
}

/// `rounds` cases of each advertised encoding that is `wanted`, in both modes, and fewer of the others.
fn singles(rounds: usize, wanted: impl Fn(Code) -> bool, values: &mut Values, mut each: impl FnMut(Option<Case>)) {
    for bitness in MODES {
        for code in table(bitness).filter(|code| wanted(*code)) {
            let few = rounds.isqrt() / 4 + 1;
            let count = match values.model {
                CpuModel::V2 if is_advertised(code, CpuModel::V2) => rounds,
                CpuModel::V3 if is_of_v3(code) => {
                    if bitness == 64 {
                        rounds
                    } else {
                        rounds / 4
                    }
                }
                CpuModel::V3 if bitness != 64 || code.encoding() == EncodingKind::EVEX => 0,
                _ => few,
            };
            for _ in 0..count {
                match encode(code, bitness, values) {
                    Some(encoded) => each(Case::new(bitness, &[encoded], values)),
                    // Other instructions have taken their opcodes.
                    None => assert!(
                        code.op_code().is_reserved_nop() || code == Code::Popw_CS,
                        "{code:?} cannot be encoded"
                    ),
                }
            }
        }
    }
}

/// The engine computes flags only when they are read, and keeps values in the host's registers: so instructions depend on those before.
fn sequences(count: usize, values: &mut Values, mut each: impl FnMut(Option<Case>)) {
    let model = values.model;
    for bitness in MODES
        .into_iter()
        .filter(|bitness| model == CpuModel::V2 || *bitness == 64)
    {
        let all: Vec<Code> = table(bitness)
            .filter(|code| is_advertised(*code, model) && code.op_code().cpl3())
            .collect();
        let has_flags = |code: &Code| {
            let instruction = encode(*code, bitness, &mut Values::new(0)).map(|encoded| encoded.instruction);
            instruction.is_some_and(|it| (it.rflags_read() | it.rflags_modified()) & 0x3f != 0)
        };
        let with_flags: Vec<Code> = all.iter().copied().filter(has_flags).collect();
        for _ in 0..count {
            let (codes, length) = (values.pick(&[&all, &with_flags]), 2 + values.below(5) as usize);
            let (mut parts, mut undefined) = (Vec::<Encoded>::new(), 0);
            while parts.len() < length {
                let Some(part) = encode(values.pick(codes), bitness, values) else {
                    continue;
                };
                let it = &part.instruction;
                let may_branch = parts.len() + 1 == length && it.flow_control() == FlowControl::ConditionalBranch;
                let goes_on = it.flow_control() == FlowControl::Next && !it.has_lock_prefix() && !it.is_privileged();
                let fits = verdict::is_exact(it)
                    && v3::is_exact(it)
                    && it.rflags_read() & undefined == 0
                    && part.judge(bitness, model) == Judge::Host;
                if fits && (goes_on || may_branch) {
                    undefined = verdict::undefined_after(undefined, it);
                    parts.push(part);
                }
            }
            each(Case::new(bitness, &parts, values));
        }
    }
}

#[allow(clippy::disallowed_methods)] // a setting of the test run
fn setting(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// So many cases of each encoding, so many kinds of operands for each opcode that is none, and so many sequences.
fn compare(model: CpuModel, seed: u64, rounds: usize, kinds: usize, count: usize) {
    let Some(mut comparison) = Comparison::new(model) else {
        return;
    };
    let (mut values, names) = (Values::for_model(model, seed), setting("QUORATE_INSTRUCTIONS"));
    let wanted = |code: Code| {
        names
            .as_ref()
            .is_none_or(|names| names.split(',').any(|name| format!("{code:?}").starts_with(name)))
    };
    singles(rounds, wanted, &mut values, |case| comparison.add(case));
    if names.is_none() {
        for bitness in MODES {
            let holes = match model {
                CpuModel::V2 => holes(bitness, kinds, &mut values),
                CpuModel::V3 => v3::holes(bitness, 2 * kinds * kinds, &mut values),
            };
            for hole in holes {
                comparison.add(Case::new(bitness, &[hole], &mut values));
            }
        }
        sequences(count, &mut values, |case| comparison.add(case));
    }
    comparison.finish();
}

#[test]
fn instructions_compute_what_the_host_computes() {
    compare(CpuModel::V2, 1, 16, 1, 5000);
}

#[test]
fn instructions_of_v3_compute_what_the_host_computes() {
    compare(CpuModel::V3, 1, 16, 1, 5000);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn instructions_compute_what_the_host_computes_in_many_cases() {
    compare_for_long(CpuModel::V2);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn instructions_of_v3_compute_what_the_host_computes_in_many_cases() {
    compare_for_long(CpuModel::V3);
}

fn compare_for_long(model: CpuModel) {
    let seed = setting("QUORATE_SEED").map_or(2, |text| text.parse().unwrap());
    let rounds = 150 * crate::support::rounds();
    compare(model, seed, rounds, 9, 300 * rounds);
}

#[test]
fn the_list_of_features_is_that_of_cpuid() {
    for (model, leaves) in [(CpuModel::V2, LEAVES), (CpuModel::V3, v3::LEAVES)] {
        let Some(program) = program(model) else { return };
        assert_eq!(features(&program, model), leaves);
    }
}

#[test]
fn hardware_version_4_adds_only_aes_and_pclmulqdq() {
    let Some(mut program) = program(CpuModel::V2) else {
        return;
    };
    let [mut third, fourth] = [HardwareVersion::V3, HardwareVersion::V4].map(|version| {
        program.options.pc.get_or_insert_default().version = version;
        features(&program, CpuModel::V2)
    });
    third[0].1[0] ^= 1 << 25 | 1 << 1;
    assert_eq!(fourth, third);
}

#[test]
fn aes_of_hardware_version_4_is_the_same_twice_and_when_cut() {
    let Some(mut program) = program(CpuModel::V2) else {
        return;
    };
    program.options.pc.get_or_insert_default().version = HardwareVersion::V4;
    let is_added = |code: &Code| matches!(code.cpuid_features(), [CpuidFeature::AES | CpuidFeature::PCLMULQDQ]);
    let (codes, mut values) = (
        Vec::from_iter(table(64).filter(is_added)),
        Values::for_model(CpuModel::V2, 5),
    );
    let case = |code: &Code| Some(Case::new(64, &[encode(*code, 64, &mut values)?], &mut values)?.before);
    let cases = Vec::from_iter(codes.iter().cycle().filter_map(case).take(700));
    let definition = with_cases(&program, cases.iter());
    let [(calm, expected), (again, _)] = [0; 2].map(|_| {
        let mut machine = latest(&definition);
        let results = in_guest(&mut machine, cases.len(), |machine| drop(machine.save()));
        (machine, results)
    });
    let completed = expected
        .iter()
        .filter(|it| it.word(state::VECTOR) == BREAKPOINT)
        .count();
    assert!(codes.len() == 7 && completed > 200, "{codes:?}: {completed}");
    assert_eq!(again.digest(), calm.digest());
    is_the_same_when_cut(&definition, cases.len(), &expected, &calm);
}

/// What CPUID says at the [`LEAVES`].
fn features(program: &Definition, model: CpuModel) -> Vec<(u64, [u64; 2])> {
    let mut values = Values::for_model(model, 0);
    let cases = LEAVES.map(|(leaf, _)| {
        let mut before = Case::new(64, &[encode(Code::Nopd, 64, &mut values).unwrap()], &mut values)
            .unwrap()
            .before;
        before.set_word(state::RIP, state::CODE.start);
        before.set_word(state::FLAGS, 0x202);
        before.write(state::CODE.start, &[0x0f, 0xa2]);
        before.set_register(0, leaf);
        before.set_register(1, 0);
        before
    });
    let results = in_guest(&mut latest(&with_cases(program, cases.iter())), cases.len(), |_| ());
    let found = LEAVES.iter().zip(results).map(|(&(leaf, _), result)| {
        let registers = if leaf == 7 { [3, 1] } else { [1, 2] };
        (leaf, registers.map(|number| result.register(number)))
    });
    found.collect()
}

/// Also what the manuals leave undefined has one value: wherever the engine stops, after a restore, and on a host without AVX and BMI.
#[test]
fn results_are_the_same_on_all_hosts() {
    is_the_same_on_all_hosts(CpuModel::V2, "pc::instructions::results_are_the_same_on_all_hosts");
}

#[test]
fn results_of_v3_are_the_same_on_all_hosts() {
    is_the_same_on_all_hosts(
        CpuModel::V3,
        "pc::instructions::results_of_v3_are_the_same_on_all_hosts",
    );
}

fn is_the_same_on_all_hosts(model: CpuModel, test: &str) {
    let Some(program) = program(model) else { return };
    let (mut values, mut cases) = (Values::for_model(model, 4), Vec::new());
    let codes: Vec<Code> = table(64)
        .filter(|code| is_advertised(*code, model) && code.op_code().cpl3())
        .collect();
    while cases.len() < CASES_MAX {
        let parts = [0; 2].map(|_| encode(values.pick(&codes), 64, &mut values));
        cases.extend(
            Case::new(64, &parts.into_iter().flatten().collect::<Vec<_>>(), &mut values).map(|case| case.before),
        );
    }
    let definition = with_cases(&program, cases.iter());
    let mut calm = latest(&definition);
    let expected = in_guest(&mut calm, cases.len(), |machine| drop(machine.save()));
    let found = format!("result {:?}", calm.digest());
    println!("{found}");
    if is_emulated() {
        return;
    }
    is_the_same_when_cut(&definition, cases.len(), &expected, &calm);
    is_printed_on_another_host(test, &found);
}

/// A machine that is restored and disturbed again and again ends like the `calm` one.
fn is_the_same_when_cut(definition: &Definition, cases: usize, expected: &[state::State], calm: &Machine) {
    let mut cut = latest(definition);
    let results = in_guest(&mut cut, cases, |machine| {
        *machine = Machine::restore(definition, &machine.save()).unwrap();
        machine.disturb(Some(Disturbance {
            seed: 1,
            stop_every: 300,
            flush: Flush::Translations,
        }));
    });
    assert!(results == expected);
    assert_eq!(cut.digest(), calm.digest());
}
