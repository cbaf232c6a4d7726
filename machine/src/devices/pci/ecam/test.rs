//! What kernels do with the bridge, and random accesses.

use super::*;
use crate::AgreedTime;
use crate::devices::bench::{Bench, Step, same_when_restored, survives};
use proptest::prelude::*;

const DISK: Function = Function {
    id: 2,
    class: 0x01_0000,
};

fn host() -> EcamHost {
    EcamHost::new(&[DISK; 5])
}

/// The register of a device on bus 0.
fn register(device: u32, register: u32) -> u32 {
    ECAM + (device << 15) + register
}

#[test]
fn kernels_find_the_bridge_and_the_devices() {
    let mut bench = Bench::new(host(), AgreedTime(0));
    let found = [0, 1, 5, 6].map(|device| bench.read(register(device, 0), 4));
    assert_eq!(found, [0x0008_1b36, 0x1042_1af4, 0x1042_1af4, u32::MAX]);
    // Another function, another bus, and what only PCI Express has.
    for nothing in [1 << 12, 1 << 20, 0x100] {
        assert_eq!(bench.read(register(1, nothing), 4), u32::MAX);
    }
    assert_eq!(bench.read(PORTS, 1), 0xff);
}

#[test]
fn a_region_is_where_the_kernel_puts_it() {
    let mut bench = Bench::new(host(), AgreedTime(0));
    bench.write(register(2, 0x10), 4, BASE as u32 + 0x8000);
    assert_eq!(bench.device.behind(0x8010), None);
    bench.write(register(2, 4), 2, 7);
    assert_eq!(bench.device.behind(0x8010), Some((1, 0x10)));
    assert_eq!((bench.device.behind(0x7fff), bench.device.behind(0xc000)), (None, None));
    // Through the configuration space.
    bench.write(register(2, 0x8c), 4, 0x2004);
    assert_eq!(bench.device.behind(register(2, 0x94)), Some((1, 0x2004)));
}

#[test]
fn interrupts_take_turns_on_four_lines() {
    let mut bench = Bench::new(host(), AgreedTime(0));
    let routed = [0, 1, 2, 3, 4].map(|device| bench.device.route(1 << FIRST_LINE << device | 1 << 2));
    assert_eq!(routed, [4, 5, 6, 3, 4].map(|line| 1 << line | 1 << 2));
    bench.write(register(1, 4), 2, 1 << 10);
    assert_eq!(bench.device.route(1 << FIRST_LINE), 0);
}

#[test]
fn a_state_of_other_devices_is_refused() {
    assert!(EcamHost::new(&[DISK]).restore(&host().save()).is_err());
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let place = prop_oneof![
        8 => (0..7u32, 0..CONFIG_BYTES as u32 + 4).prop_map(|(device, place)| register(device, place)),
        1 => 0..BYTES as u32,
    ];
    let step = (any::<bool>(), 0..3u32, place, any::<u32>()).prop_map(|(write, width, offset, value)| {
        let offset = offset & !((1 << width) - 1);
        match write {
            true => Step::Write(offset, 1 << width, value),
            false => Step::Read(offset, 1 << width),
        }
    });
    prop::collection::vec(step, 1..200)
}

proptest! {
    #[test]
    #[ignore = "make test-all"]
    fn restored_copies_stay_equal(steps in steps(), lines in any::<u32>(), offset in 0..BYTES as u32) {
        same_when_restored(host, AgreedTime(0), &steps);
        let mut bench = Bench::new(host(), AgreedTime(0));
        for step in &steps {
            if let Step::Write(offset, size, value) = step {
                bench.write(*offset, *size, *value);
            }
            let behind = bench.device.behind(offset);
            prop_assert!(behind.is_none_or(|(number, offset)| number < 5 && offset < 0x4000));
            prop_assert!(bench.device.route(lines) >> FIRST_LINE == 0);
        }
    }

    #[test]
    fn hostile_states_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..80), steps in steps()) {
        survives(host(), &[&[VERSION], &bytes[..]].concat(), &steps);
    }
}
