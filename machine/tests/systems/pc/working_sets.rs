//! More pages than the TLB has, more code than can be known, and hot code that moves (`programs/pc/working_sets.c`).

use machine::{CODE_BUFFER_BYTES_MIN, Definition, Digest, Flush, Machine, Revision};

use crate::support::{disturbed, printed, rom, run, seeded};

const CAREFUL_PAGES: u64 = 0;
const CARELESS_PAGES: u64 = 1;
const MUCH_CODE: u64 = 2;
const MOVING_CODE: u64 = 3;

fn program(seed: u64) -> Option<Definition> {
    Some(seeded(&rom("working_sets")?, seed))
}

/// What it prints in four entries of so many `ticks`, and its state then. After the second one it is saved, and goes on as `cut` says.
fn result(machine: &mut Machine, ticks: u64, cut: Option<&Definition>) -> (String, Digest) {
    let mut text = String::new();
    for entry in 0..4 {
        text += &printed(&run(machine, ticks));
        if entry == 1 {
            let state = machine.save();
            if let Some(definition) = cut {
                *machine = Machine::restore(definition, &state).unwrap();
            }
        }
    }
    assert!(text.lines().count() >= 3 && !text.contains('!'), "{text}");
    (text, machine.digest())
}

/// Returns what the guest prints.
fn is_the_same_on_all_hosts(seed: u64, revision: Revision) -> Option<String> {
    const TICKS: u64 = 25_000_000;
    let definition = program(seed)?;
    let new = || Machine::new(&definition).unwrap();
    let result = |mut machine: Machine, cut| {
        machine.set_revision(revision);
        result(&mut machine, TICKS, cut)
    };
    let (expected, mut portable) = (result(new(), None), new());
    portable.use_portable_code();
    assert_eq!(result(portable, None), expected, "portable");
    assert_eq!(result(new(), Some(&definition)), expected, "restored");
    for (machine, how) in disturbed(&definition, [(20_000, Flush::Nothing), (200_000, Flush::Translations)]) {
        assert_eq!(result(machine, None), expected, "{how}");
    }
    Some(expected.0)
}

#[test]
fn a_guest_that_invalidates_finds_each_page_where_it_has_put_it() {
    is_the_same_on_all_hosts(CAREFUL_PAGES, Revision::Third);
}

#[test]
fn all_hosts_have_the_same_stale_pages_of_their_revision() {
    let [first, second] = [Revision::First, Revision::Second].map(|it| is_the_same_on_all_hosts(CARELESS_PAGES, it));
    if let (Some(first), Some(second)) = (first, second) {
        assert_ne!(first.lines().nth(2), second.lines().nth(2), "the guest sees its TLB");
    }
}

#[test]
fn a_region_follows_the_pages_of_its_blocks() {
    is_the_same_on_all_hosts(MOVING_CODE, Revision::Third);
}

/// A host with the least buffer translates all of it again, and another one only what has changed.
#[test]
fn forgotten_code_costs_the_same_whether_a_host_keeps_it_or_not() {
    const TICKS: u64 = 80_000_000;
    let Some(definition) = program(MUCH_CODE) else { return };
    let least = u16::try_from(CODE_BUFFER_BYTES_MIN >> 20).unwrap();
    let [mut small, mut large] = [least, 1024].map(|mib| Machine::with_code_buffer(&definition, Some(mib)).unwrap());
    let expected = result(&mut large, TICKS, None);
    assert_eq!(result(&mut small, TICKS, Some(&definition)), expected);
    if machine::host_lacks_for_v3().is_empty() {
        assert!(large.direct_blocks() < 250_000, "{}", large.direct_blocks());
    }
}
