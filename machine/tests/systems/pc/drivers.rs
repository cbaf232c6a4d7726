//! Drivers that nobody meant.

use crate::support::{rom, run, seeded};
use machine::{Boot, Cpus, Disturbance, Flush, HardwareVersion, Machine, Pc, ScreenDevice, Screens};

/// OVMF_CODE.fd: a firmware of this length has flash before it.
const UEFI_BYTES: usize = 1920 << 10;

/// The machine does not fail, and whatever state it reaches can be restored and goes on alike.
#[test]
fn random_accesses_harm_only_the_guest() {
    let Some(program) = rom("drivers") else { return };
    let mut resets = 0;
    for seed in 1..=12u64 {
        let mut definition = seeded(&program, seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        if let Boot::Firmware(firmware) = &mut definition.boot {
            firmware.splice(..0, vec![0; UEFI_BYTES - firmware.len()]);
        }
        // Some machines have hardware version 1, some version 3, and some several vCPUs.
        if seed % 3 != 0 {
            definition.options.pc = Some(Pc::default());
            definition.options.cpus = (seed % 3 == 2).then_some(Cpus { boot: 2, max: 3 });
            definition.options.screens = Some(Screens {
                device: ScreenDevice::Vga,
                width: 640,
                height: 480,
                seats: 1,
            });
        }
        if seed > 9 {
            definition.options.pc = Some(Pc::of(HardwareVersion::V3));
        }
        let mut machine = Machine::new(&definition).unwrap();
        for entry in 0..10 {
            let mut restored = Machine::restore(&definition, &machine.save()).unwrap();
            restored.disturb(Some(Disturbance {
                seed,
                stop_every: 1000,
                flush: Flush::Nothing,
            }));
            let outputs = run(&mut machine, 1_000_003);
            assert_eq!(outputs.failure, None, "seed {seed}, entry {entry}");
            assert_eq!(run(&mut restored, 1_000_003), outputs, "seed {seed}, entry {entry}");
            assert_eq!(machine.digest(), restored.digest(), "seed {seed}, entry {entry}");
        }
        resets += machine.counters().resets;
    }
    assert!((1..400).contains(&resets), "{resets} resets");
}
