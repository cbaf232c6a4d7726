//! Hardware breakpoints, watchpoints, SP alignment and tagged pointers as a program under Linux sees them.

use super::*;

#[test]
fn a_debugger_stops_its_child_and_the_kernel_sees_faults() {
    let Some(mut definition) = debian() else { return };
    let program = tempfile::NamedTempFile::new().unwrap();
    let compiled = Command::new("aarch64-linux-gnu-gcc")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs/arm64/linux/debugger.c"))
        .args(["-O2", "-Wall", "-Werror", "-static", "-o"])
        .arg(program.path())
        .status();
    assert!(compiled.expect("the guest was built with it").success());
    let mut disk = std::fs::read(program.path()).unwrap();
    disk.resize(disk.len().next_multiple_of(4096), 0);
    definition.disks = vec![Disk::from_bytes(disk, false)];

    let mut machine = Machine::new(&definition).unwrap();
    boot(&mut machine);
    let mut restored = Machine::restore(&definition, &machine.save()).unwrap();
    restored.disturb(Some(Disturbance {
        seed: 1,
        stop_every: 300_000,
        flush: Flush::Translations,
    }));
    for machine in [&mut machine, &mut restored] {
        let answer = command(machine, "cat /dev/vda > /debugger; chmod +x /debugger; /debugger");
        // 7 is SIGBUS.
        assert!(
            answer.contains("breakpoints=20 watchpoints=5 signal=7 dropped=0"),
            "{answer}"
        );
    }
    assert_eq!(machine.digest(), restored.digest());
}
