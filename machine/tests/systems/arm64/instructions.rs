//! Every encoding of A64 computes what it computes on QEMU's Cortex-A53: registers, memory, NZCV, FPSR and the exception.
//!
//! `encodings` makes the cases. Both machines run them in batches, and print six characters for each. A case that differs runs again,
//! and prints its registers. Where QEMU does not follow the architecture, `architecture` has the tests.

use super::encodings::{Case, Forms, Random, UNALLOCATED, forms, sweep};
use crate::support::{image, kernel, printed, run, skip, with_kernel};
use machine::{Activity, Definition, Machine};
use std::process::{Command, Stdio};

/// Bytes of cases in one image.
const BATCH_BYTES: usize = 4 << 20;
/// Where they begin in it.
const PROGRAM_BYTES: usize = 2 << 20;
/// Characters that the program prints for a case. The first is the class of the exception.
const RESULT_BYTES: usize = 6;
const UNDEFINED: u8 = b'0';
const SUPERVISOR_CALL: u8 = b'0' + 0x15;
const DATA_ABORT: u8 = b'0' + 0x24;
/// Bits of SCTLR_EL1: accesses must be aligned; the data of EL0 is big-endian.
const ALIGNED: u32 = 1 << 1;
const BIG_ENDIAN: u32 = 1 << 24;

/// How much is compared.
struct Extent {
    seed: u32,
    /// For [`sweep`]. With 1, each word of the sweep runs, otherwise a sample.
    thinned: usize,
    /// Words of each advertised form that run with all their variants, and from how many states.
    words: usize,
    states: u8,
    blocks: usize,
}

#[test]
fn some_encodings_compute_what_they_do_on_qemu() {
    compare(&Extent {
        seed: 1,
        thinned: 16,
        words: 1,
        states: 6,
        blocks: 2_000,
    });
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn all_encodings_compute_what_they_do_on_qemu() {
    compare(&Extent {
        seed: 2,
        thinned: 1,
        words: 2 * crate::support::rounds(),
        states: 64,
        blocks: 25_000 * crate::support::rounds(),
    });
}

/// The engine generates other code where the host lacks extensions.
#[test]
#[ignore = "takes minutes: make test-all"]
fn they_do_on_a_host_without_extensions_too() {
    super::on_another_host("arm64::instructions::some_encodings_compute_what_they_do_on_qemu");
}

fn compare(extent: &Extent) {
    let random = &mut Random(0x9e37_79b9_7f4a_7c15 ^ u64::from(extent.seed));
    let Some(mut both) = Both::new(extent.seed) else { return };
    let Some(forms) = forms(&sweep(extent.thinned, random)) else {
        return;
    };
    let (swept, advertised) = run_sweep(&mut both, &forms, extent, random);
    assert!(advertised.len() > 2_000, "only {} forms run", advertised.len());

    let (mut singles, mut accesses) = (Vec::new(), Vec::new());
    for &(form, words, _) in &advertised {
        let cases = if form.contains("[x") {
            &mut accesses
        } else {
            &mut singles
        };
        for _ in 0..extent.words {
            cases.extend(Case::variants(form, random.pick(words), extent.states));
        }
    }
    both.compare(&singles, 0);
    both.compare(&accesses, 0);
    accesses.retain(|_| random.below(4) == 0);
    both.compare(&accesses, BIG_ENDIAN);
    both.compare(&accesses, ALIGNED);
    both.compare(&blocks(&advertised, extent, random), 0);

    println!(
        "{swept} encodings of {} forms, of which the model has {}; {} cases in all, {} runs, {} differences",
        forms.len(),
        advertised.len(),
        both.cases,
        both.runs,
        both.differences.len()
    );
    assert!(both.differences.is_empty(), "{}", both.differences.join("\n"));
}

/// A form that QEMU executes, its words, and whether the next instruction follows.
type Advertised<'a> = (&'a str, &'a [u32], bool);

/// Runs words of all forms once. It returns how many, and the forms that are not UNDEFINED.
fn run_sweep<'a>(
    both: &mut Both,
    forms: &'a Forms,
    extent: &Extent,
    random: &mut Random,
) -> (usize, Vec<Advertised<'a>>) {
    let mut cases = Vec::new();
    let mut counts = Vec::new();
    for (form, words) in forms {
        let sample: Vec<u32> = match extent.thinned {
            1 => words.clone(),
            _ => (0..2 + words.len() / 32).map(|_| random.pick(words)).collect(),
        };
        counts.push(sample.len());
        cases.extend(sample.into_iter().map(|word| Case::single(form, word, 1)));
    }
    let mut classes = both.compare(&cases, 0).into_iter();
    let mut advertised = Vec::new();
    for ((form, words), count) in forms.iter().zip(counts) {
        let classes: Vec<u8> = classes.by_ref().take(count).collect();
        if form != UNALLOCATED && classes.iter().any(|&class| class != UNDEFINED) {
            let goes_on = classes
                .iter()
                .all(|class| [SUPERVISOR_CALL, DATA_ABORT].contains(class));
            advertised.push((form.as_str(), words.as_slice(), goes_on));
        }
    }
    (cases.len(), advertised)
}

/// The engine optimizes across instructions: flags, vectors that stay in registers, stores that it leaves out.
fn blocks(advertised: &[Advertised], extent: &Extent, random: &mut Random) -> Vec<Case> {
    let going_on = advertised
        .iter()
        .filter(|(form, _, goes_on)| *goes_on && !form.starts_with("svc"));
    let all: Vec<(&str, &[u32])> = going_on.map(|&(form, words, _)| (form, words)).collect();
    let those = |wanted: fn(&str) -> bool| -> Vec<_> { all.iter().copied().filter(|(form, _)| wanted(form)).collect() };
    let families = [
        those(|form| !form.contains("v.") && !form.contains('[') && !form.starts_with('f')),
        those(|form| !form.contains("v.")),
        those(|form| form.starts_with('f') && !form.contains('[')),
        those(|form| form.contains("v.") && !form.contains("[x")),
        those(|form| {
            ["aes", "sha1", "sha2", "pmul", "eor", "ins", "umov", "fmov", "ldr q"]
                .iter()
                .any(|name| form.starts_with(name))
        }),
        all.clone(),
    ];
    let mut cases = Vec::new();
    for &(form, words) in &all {
        if random.below(extent.thinned) == 0 {
            cases.push(Case::repeated(form, random.pick(words), random));
        }
    }
    for number in 0..extent.blocks {
        // Few forms meet each other often.
        let family = &families[number % families.len()];
        let some: Vec<_> = (0..random.pick(&[3, 8, 60])).map(|_| random.pick(family)).collect();
        cases.push(Case::block(&some, 4, random));
    }
    cases
}

/// Our machine and QEMU, and what they have compared.
struct Both {
    program: Definition,
    seed: u32,
    cases: usize,
    runs: usize,
    differences: Vec<String>,
}

impl Both {
    /// `None` where a tool is missing, which is said.
    fn new(seed: u32) -> Option<Both> {
        let version = Command::new("qemu-system-aarch64").arg("-version").output();
        version
            .inspect_err(|error| skip(&format!("qemu-system-aarch64: {error} (Debian: qemu-system-arm)")))
            .ok()?;
        Some(Both {
            program: image("instructions")?,
            seed,
            cases: 0,
            runs: 0,
            differences: Vec::new(),
        })
    }

    /// Notes the cases that differ with these bits of SCTLR_EL1. It returns the class of each one's exception on QEMU.
    fn compare(&mut self, cases: &[Case], sctlr: u32) -> Vec<u8> {
        let longest = cases.iter().map(|case| case.words.len()).max().unwrap();
        let mut classes = Vec::new();
        for batch in cases.chunks(BATCH_BYTES / (4 * (longest + 3))) {
            let [ours, theirs] = self.run(batch, sctlr, false).map(String::into_bytes);
            assert_eq!(
                [ours.len(), theirs.len()],
                [batch.len() * RESULT_BYTES; 2],
                "a batch did not end"
            );
            for (case, (ours, theirs)) in batch
                .iter()
                .zip(ours.chunks(RESULT_BYTES).zip(theirs.chunks(RESULT_BYTES)))
            {
                if ours != theirs {
                    let details = if self.differences.len() < 5 {
                        self.explain(case, sctlr)
                    } else {
                        String::new()
                    };
                    let [ours, theirs] = [ours, theirs].map(|result| result[0] - b'0');
                    let words = &case.words;
                    let line = format!(
                        "{words:08x?} with SCTLR {sctlr:#x}: exception {ours:#x}, on QEMU {theirs:#x}{details}"
                    );
                    self.differences.push(line);
                }
                self.runs += usize::from(case.states);
                classes.push(theirs[0]);
            }
        }
        self.cases += cases.len();
        classes
    }

    /// The first run of `case` that differs: the registers before it, and what differs after it.
    fn explain(&self, case: &Case, sctlr: u32) -> String {
        let [ours, theirs] = self.run(std::slice::from_ref(case), sctlr, true);
        let mut runs = ours.split("before: x0=").zip(theirs.split("before: x0="));
        let Some((ours, theirs)) = runs.find(|(ours, theirs)| ours != theirs) else {
            return "\n  It differs only among the other cases.".into();
        };
        let before = ours
            .lines()
            .take(100)
            .map(|line| line.replace("before: ", "").replace("half of a vector ", "h"));
        let after = ours.lines().zip(theirs.lines()).filter(|(ours, theirs)| ours != theirs);
        let after: String = after
            .take(8)
            .map(|(ours, theirs)| format!("\n  {ours}, on QEMU {theirs}"))
            .collect();
        format!("\n  from x0={}{after}", before.collect::<Vec<_>>().join(" "))
    }

    /// What our machine prints, and what QEMU does.
    fn run(&self, cases: &[Case], sctlr: u32, verbose: bool) -> [String; 2] {
        let mut kernel = kernel(&self.program);
        kernel.resize(PROGRAM_BYTES, 0);
        kernel.extend(
            [cases.len() as u32, sctlr, verbose.into(), self.seed]
                .map(u32::to_le_bytes)
                .concat(),
        );
        cases.iter().for_each(|case| case.emit(&mut kernel));
        // Loads of literals read what follows, so no loader may put anything there.
        kernel.resize(kernel.len() + (1 << 20), 0);

        let [file, serial] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, &kernel).unwrap();
        let mut qemu = Command::new("qemu-system-aarch64")
            .args("-M virt,gic-version=2 -cpu cortex-a53,pmu=off -m 64 -nodefaults -display none -serial".split(' '))
            .arg(format!("file:{}", serial.path().display()))
            .arg("-kernel")
            .arg(file.path())
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        let definition = Definition {
            ram_bytes: 64 << 20,
            ..with_kernel(&self.program, kernel)
        };
        let (mut machine, mut ours) = (Machine::new(&definition).unwrap(), String::new());
        // An entry can print a mebibyte at most, so they are short. No case takes ten of them.
        while machine.activity() != Activity::Stopped {
            let before = ours.len();
            (0..10).for_each(|_| ours += &printed(&run(&mut machine, 20_000_000)));
            if ours.len() == before && machine.activity() != Activity::Stopped {
                qemu.kill().unwrap();
                break;
            }
        }
        assert!(qemu.wait().unwrap().success(), "our machine hangs, or QEMU fails");
        [ours, std::fs::read_to_string(serial).unwrap()]
    }
}
