//! What the Arm ARM demands, and QEMU 7.2 does otherwise or not at all. The programs check themselves (`programs/arm64/attempt.h`).

use super::run_to_end;
use crate::support::{disturbed, image, printed, run};
use machine::{Flush, Machine};

/// The program finds nothing wrong in so many checks: also twice, disturbed, and cut and restored, with equal digests.
fn passes(name: &str, checks: u64, ns: u64) {
    let Some(definition) = image(name) else { return };
    let reference = run_to_end(&mut Machine::new(&definition).unwrap(), ns);
    assert_eq!(reference.0, format!("checks={checks:x}\n"));
    let ways = [
        (1 << 40, Flush::Nothing),
        (7, Flush::Nothing),
        (900, Flush::Translations),
    ];
    for (mut machine, how) in disturbed(&definition, ways) {
        assert_eq!(run_to_end(&mut machine, ns), reference, "{how}");
    }
    let (mut machine, mut text) = (Machine::new(&definition).unwrap(), String::new());
    for (cut, digest) in reference.1.iter().enumerate() {
        text += &printed(&run(&mut machine, ns));
        machine = Machine::restore(&definition, &machine.save()).unwrap();
        assert_eq!(machine.digest(), *digest, "restored after entry {cut}");
    }
    assert_eq!(text, reference.0);
}

#[test]
fn accesses_and_the_stack_pointer_must_be_aligned() {
    passes("alignment", 0x22f3, 19_997);
}

#[test]
fn breakpoints_and_watchpoints_fire() {
    passes("comparators", 0x395, 4_999);
}

#[test]
fn tags_page_tables_and_illegal_returns_follow_the_architecture() {
    passes("corners", 0x35, 997);
}
