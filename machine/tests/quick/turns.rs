//! A guest that changes its memory faster than votes cover it.

use machine::state::{Part, Turns};
use machine::{Boot, Definition, Disturbance, Flush, Input, Machine, SnapshotAction};

use crate::snapshots::{CREATE, act, apply};
use crate::support::{image, kernel};

/// The instructions for all its pages. Misses of the TLB count as many more.
const PASS: u64 = 5 * 24_576;

/// It writes a new number into each page of 96 MiB, again and again.
fn restless() -> Option<Definition> {
    const PROGRAM: [u32; 8] = [
        0xd2a8_0801, // mov x1, #0x40400000
        0xd28c_0003, // mov x3, #24576
        0x9100_0442, // add x2, x2, #1
        0xf900_0022, // str x2, [x1]
        0x9140_0421, // add x1, x1, #4096
        0xf100_0463, // subs x3, x3, #1
        0x54ff_ff81, // b.ne .-16
        0x17ff_fff9, // b .-28
    ];
    let mut definition = image("memory")?;
    let mut program = kernel(&definition)[..64].to_vec();
    program[..4].copy_from_slice(&0x1400_0010_u32.to_le_bytes()); // b .+64
    program.extend(PROGRAM.iter().flat_map(|instruction| instruction.to_le_bytes()));
    definition.boot = Boot::Linux {
        kernel: program.into(),
        initramfs: Vec::new(),
        command_line: String::new(),
    };
    Some(Definition {
        ram_bytes: 128 << 20,
        ..definition
    })
}

#[test]
fn parts_and_their_digests_are_equal_however_late_a_host_hashes_and_after_a_restore() {
    let Some(definition) = restless() else { return };
    let mut eager = Machine::new(&definition).unwrap();
    apply(&mut eager, &[], PASS);
    let mut late = Machine::restore(&definition, &eager.save()).unwrap();
    let (mut turns, mut begun) = ([Turns::new(&mut eager), Turns::new(&mut late)], Vec::new());
    for (number, ticks) in (0..).zip([100, 200 * PASS, 200 * PASS, 200 * PASS, 100, 100]) {
        let inputs = Vec::from_iter((number == 2).then(|| act("a", CREATE)));
        assert_eq!(apply(&mut eager, &inputs, ticks), apply(&mut late, &inputs, ticks));
        let (whole, part) = (eager.current_digest(), turns[0].next(&mut eager, number));
        assert_eq!(
            (turns[1].next(&mut late, number), part == Part::ALL),
            (part, ticks == 100),
            "{number}"
        );
        begun.push((whole, part, eager.begin_digest(part), late.begin_digest(part)));
        late.hash_some(3000);
    }
    assert_eq!(begun[5].3.get(), None);
    assert_eq!([eager.current_digest(), late.current_digest()], [late.digest(); 2]);
    for (whole, part, eager, late) in begun {
        assert_eq!(
            (late.get(), late.get().unwrap() == whole),
            (eager.get(), part == Part::ALL)
        );
    }
}

#[test]
fn all_writes_are_tracked_through_reverts_and_resets() {
    for definition in [
        crate::support::program("mixture"),
        crate::support::rom("mixture"),
        restless(),
    ]
    .iter()
    .flatten()
    {
        let [mut plain, mut disturbed] = [(); 2].map(|()| Machine::new(definition).unwrap());
        disturbed.disturb(Some(Disturbance {
            seed: 5,
            stop_every: 200,
            flush: Flush::Nothing,
        }));
        let revert = || vec![act("a", SnapshotAction::Revert)];
        for inputs in [
            vec![act("a", CREATE)],
            vec![],
            revert(),
            vec![],
            vec![Input::Reset],
            revert(),
        ] {
            assert_eq!(apply(&mut plain, &inputs, 8_000), apply(&mut disturbed, &inputs, 8_000));
            assert_eq!([disturbed.digest(), disturbed.current_digest()], [plain.digest(); 2]);
        }
        assert_eq!(disturbed.snapshots()[0].reverts, 2);
    }
}
