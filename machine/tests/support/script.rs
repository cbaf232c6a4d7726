//! A conversation with a guest on its console, which must be the same on every machine.

use machine::state::parts::Assembly;
use machine::{AgreedTime, Definition, Digest, Disturbance, Entry, Flush, Grant, Input, Machine, Outputs, Ticks};

const MS: u64 = 1_000_000;

/// What happens when a text appears.
pub type Script<'a> = &'a [(&'a str, Input)];

/// Somebody types.
pub fn typed(text: &str) -> Input {
    let bytes = text.as_bytes().to_vec();
    Input::Serial { port: 0, bytes }
}

/// An entry's grant. Firmware waits for keys in loops, so a guest with few instructions a second gets on sooner.
const ENTRY_NS: u64 = 50 * MS;
const ENTRY_TICKS: u64 = 5 * MS;
/// So many entries after each cut are disturbed. A disturbed engine does little but translate, so a long boot has calm stretches.
const DISTURBED_ENTRIES: usize = 31;

/// The machine as another node gets it: as a whole, or in parts from a checkpoint.
pub fn again(definition: &Definition, machine: &mut Machine, as_a_whole: bool) -> Machine {
    if as_a_whole {
        return Machine::restore(definition, &machine.save()).unwrap();
    }
    let mut assembly = Assembly::new(definition).unwrap();
    for block in machine.changed_since(None) {
        let contents = block.contents.map(|held| held.bytes().into_owned());
        assembly.put(block.space, block.number, contents.as_ref()).unwrap();
    }
    machine.settle();
    let mut restored = assembly.finish(&machine.describe()).unwrap();
    assert_eq!(digest_from_hashes(definition, machine), restored.current_digest());
    restored
}

/// As a backup is proved.
fn digest_from_hashes(definition: &Definition, machine: &Machine) -> Digest {
    let (mut assembly, mut hashed) = (
        Assembly::new(definition).unwrap(),
        machine::state::parts::Hashed::default(),
    );
    let blocks = machine
        .changed_since(None)
        .map(|block| ((block.space, block.number), block.hash));
    for (place, hash) in std::collections::BTreeMap::from_iter(blocks) {
        hashed.put(&mut assembly, place, hash).unwrap();
    }
    hashed.flush(&mut assembly).unwrap();
    hashed.digest(&assembly.finish(&machine.describe()).unwrap()).unwrap()
}

/// Plays `script` up to its last text; what was printed, and the digest after each entry. The machine is saved and restored every
/// `cut` entries.
pub fn play(
    definition: &Definition,
    script: Script,
    disturbance: Option<Disturbance>,
    cut: usize,
) -> (String, Vec<Digest>) {
    let mut machine = Machine::new(definition).unwrap();
    machine.disturb(disturbance);
    let (mut text, mut seen, mut digests, mut inputs) = (String::new(), 0, Vec::new(), Vec::new());
    for (awaited, input) in script {
        while !text[seen..].contains(awaited) {
            let grant = Grant {
                ticks: Ticks(ENTRY_TICKS),
                until: AgreedTime(machine.time().0 + ENTRY_NS),
            };
            let outputs = machine.apply(&Entry { inputs, grant });
            text.extend(outputs.serial.iter().map(|part| String::from_utf8_lossy(&part.bytes)));
            digests.push(machine.current_digest());
            assert!(digests.len() < 9000, "no {awaited:?} in:\n{text}");
            if digests.len().is_multiple_of(cut) {
                machine = again(definition, &mut machine, digests.len().is_multiple_of(2));
                machine.disturb(disturbance);
            } else if digests.len() % cut == DISTURBED_ENTRIES {
                machine.disturb(None);
            }
            inputs = Vec::new();
        }
        seen = text.len();
        inputs = vec![input.clone()];
    }
    (text, digests)
}

/// The same on every machine, whatever happens to its host; what was printed.
pub fn always_plays(definition: &Definition, script: Script, cut: usize) -> String {
    let reference = play(definition, script, None, usize::MAX);
    let disturbance = Disturbance {
        seed: 7,
        stop_every: 1_000_000,
        flush: Flush::Translations,
    };
    let cut = cut.min(reference.1.len().div_ceil(2)); // a short boot is cut, too
    let (text, digests) = play(definition, script, Some(disturbance), cut);
    let differs = digests.iter().zip(&reference.1).position(|(one, other)| one != other);
    assert_eq!((&text, differs), (&reference.0, None));
    text
}

/// How a machine runs while a test waits for its console.
pub struct Pace {
    /// The length of an entry,
    pub entry_ns: u64,
    /// and its instructions.
    pub entry_ticks: u64,
    /// The test fails after this many entries.
    pub entries_max: usize,
}

impl Pace {
    /// Applies one entry, in which the machine must not fail.
    pub fn apply(&self, machine: &mut Machine, inputs: Vec<Input>) -> Outputs {
        let grant = Grant {
            ticks: Ticks(self.entry_ticks),
            until: AgreedTime(machine.time().0 + self.entry_ns),
        };
        let outputs = machine.apply(&Entry { inputs, grant });
        assert_eq!(outputs.failure, None);
        outputs
    }

    /// Gives the machine `input`, and runs it until it prints `wanted`. Returns all that it printed, which also goes to standard error.
    pub fn talk(&self, machine: &mut Machine, input: Input, wanted: &str) -> String {
        let (mut text, mut inputs) = (String::new(), vec![input.clone()]);
        for _ in 0..self.entries_max {
            let new = super::printed(&self.apply(machine, std::mem::take(&mut inputs)));
            eprint!("{new}");
            text += &new;
            if text.contains(wanted) {
                return text;
            }
        }
        panic!("no {wanted:?} after {input:?}:\n{text}");
    }
}
