//! Debian's own disk from power on through SeaBIOS and GRUB, the same machine whatever happens to it.

use super::quirks;
use crate::support::script::{Pace, typed};
use crate::support::{built, disturbed, with_v3};
use machine::disk::Disk;
use machine::{Activity, AgreedTime, Boot, Definition, Digest, Disturbance, Flush, Input, Machine};
use std::path::Path;
use std::sync::OnceLock;

/// An entry's grant: 20 ms at 500 M instructions/s, as a sequencer gives a busy guest.
const PACE: Pace = Pace {
    entry_ns: 20_000_000,
    entry_ticks: 10_000_000,
    entries_max: 3000,
};
/// Where the tests that compare stop: firmware and boot loader are done, and the kernel has patched itself and is running its
/// initcalls.
const MIDDLE: usize = 240;

fn debian() -> Option<&'static Definition> {
    static DEBIAN: OnceLock<Option<Definition>> = OnceLock::new();
    let definition = DEBIAN.get_or_init(|| {
        let folder = built("pc/build", &[])?;
        Some(Definition {
            board: "pc-x86-64".into(),
            boot: Boot::Firmware(std::fs::read(folder.join("bios.bin")).unwrap()),
            ram_bytes: 4 << 30, // half of it is above 4 GiB
            macs: vec![[2, 0, 0, 0, 0, 1]],
            disks: vec![Disk::from_bytes(std::fs::read(folder.join("disk.img")).unwrap(), false)],
            cd: None,
            choices: Default::default(),
            added: vec![],
            seed: [9; 32],
            start: AgreedTime(1_830_000_000_000_000_000), // later than the packages, or systemd sets another time
            options: machine::BoardOptions::default(),
        })
    });
    definition.as_ref()
}

/// Digests after every twentieth entry of the first [`MIDDLE`].
fn first_half(machine: &mut Machine) -> Vec<Digest> {
    let digests = (1..=MIDDLE).map(|entry| {
        PACE.apply(machine, vec![]);
        (entry % 20 == 0).then(|| machine.current_digest())
    });
    digests.collect::<Vec<_>>().into_iter().flatten().collect()
}

/// What [`first_half`] gives of a machine that nobody touches.
fn reference(definition: &Definition) -> &'static [Digest] {
    static REFERENCE: OnceLock<Vec<Digest>> = OnceLock::new();
    REFERENCE.get_or_init(|| first_half(&mut Machine::new(definition).unwrap()))
}

/// How many digests are equal from the start on.
fn equal(found: &[Digest], expected: &[Digest]) -> usize {
    found
        .iter()
        .zip(expected)
        .take_while(|(found, expected)| found == expected)
        .count()
}

/// From power on to a login, a session, the power button, and a reset: what was printed, and the states on the way. `program` is on
/// another disk, and is run.
fn session(definition: &Definition, program: &Path, disturbance: Option<Disturbance>) -> (String, [Digest; 2]) {
    let mut bytes = std::fs::read(program).unwrap();
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    let mut definition = definition.clone();
    definition.disks.push(Disk::from_bytes(bytes, true));
    let mut machine = Machine::new(&definition).unwrap();
    machine.disturb(disturbance);
    let mut text = PACE.talk(&mut machine, typed(""), "login:");
    let login = machine.current_digest();
    text += &PACE.talk(&mut machine, typed("root\n"), "# ");
    text += &PACE.talk(
        &mut machine,
        typed("grep -o ' sse4_2' /proc/cpuinfo; cat /sys/class/net/*/address; date +%Y; echo done\n"),
        "done\r\n",
    );
    let run = "cp /dev/vdb /tmp/quirks; chmod +x /tmp/quirks; /tmp/quirks\n";
    text += &PACE.talk(&mut machine, typed(run), quirks::DONE);
    text += &PACE.talk(&mut machine, Input::PowerButton, "reboot: Power down");
    PACE.apply(&mut machine, vec![]);
    assert_eq!(machine.activity(), Activity::Stopped);
    text += &PACE.talk(&mut machine, Input::Reset, "Linux version");
    (text, [login, machine.current_digest()])
}

/// The second time, the engine is stopped all the time. Other tests do that until the kernel runs.
#[test]
#[ignore = "takes minutes: make test-all"]
fn debian_from_its_disk_to_login_and_off_the_same_twice() {
    let (Some(definition), Some(program)) = (debian(), quirks::program()) else {
        return;
    };
    let (text, digests) = session(definition, &program, None);
    for part in [" sse4_2\r\n", "\n02:00:00:00:00:01", "\n2027"] {
        assert!(text.contains(part), "{part}:\n{text}");
    }
    quirks::compare(&program, &text);
    assert!(
        !text.contains("ACPI Error") && !text.contains("ACPI BIOS Error"),
        "{text}"
    );
    let disturbance = Disturbance {
        seed: 7,
        stop_every: 20_000_000,
        flush: Flush::Translations,
    };
    let (again, its_digests) = session(definition, &program, Some(disturbance));
    assert!((&text, digests) == (&again, its_digests), "{text}\n{again}");
}

#[test]
#[ignore = "boots Debian once more: make test-all"]
fn debian_uses_v3() {
    let Some(definition) = debian() else { return };
    let mut machine = Machine::new(&with_v3(definition.clone())).unwrap();
    PACE.talk(&mut machine, typed(""), "login:");
    PACE.talk(&mut machine, typed("root\n"), "# ");
    let line =
        "ld.so --help | grep v3; dmesg -l warn,err; grep -r . /sys/devices/system/cpu/vulnerabilities; echo do''ne\n";
    let text = PACE.talk(&mut machine, typed(line), "done\r\n");
    assert!(text.contains("x86-64-v3 (supported") && !text.contains("Call Trace") && !text.contains("Firmware Bug"));
    for flaw in ["meltdown", "retbleed", "spec_rstack_overflow"] {
        assert!(text.contains(&format!("{flaw}:Not affected")), "{flaw}");
    }
}

#[test]
fn cut_and_restored_in_the_middle_of_booting() {
    let Some(definition) = debian() else { return };
    let mut machine = Machine::new(definition).unwrap();
    let mut digests = Vec::new();
    for entry in 1..=MIDDLE {
        PACE.apply(&mut machine, vec![]);
        if entry % 20 == 0 {
            digests.push(machine.current_digest());
        }
        if entry % 17 == 3 {
            let state = machine.save();
            machine = Machine::restore(definition, &state).unwrap();
            assert!(machine.save() == state, "cut at {entry}");
        }
    }
    let reference = reference(definition);
    assert_eq!(equal(&digests, reference), reference.len());
}

/// From 20 us to whole entries, with translations and the TLB flushed at random.
#[test]
fn where_the_engine_stops_is_never_seen() {
    let Some(definition) = debian() else { return };
    let reference = reference(definition);
    let ways = [
        (20_000, Flush::Nothing),
        (1_000_000, Flush::Translations),
        (4_000_000, Flush::TranslationsAndTlb),
    ];
    for (mut machine, how) in disturbed(definition, ways) {
        let digests = first_half(&mut machine);
        assert_eq!(equal(&digests, reference), reference.len(), "{how}");
        assert_eq!(machine.activity(), Activity::Busy);
    }
}
