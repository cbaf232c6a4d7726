use super::*;
use crate::devices::Device;
use crate::devices::virtio::Mmio;
use crate::devices::virtio::mmio::registers::{CONFIG, CONFIG_GENERATION, interrupt};
use crate::devices::virtio::test::Buffer::{In, Out};
use crate::devices::virtio::test::Driver;

const LAYOUT: Layout = Layout {
    base: 4 << 20,
    boot_bytes: 33 << 20,
    max_bytes: 41 << 20,
};

/// With four blocks requested.
fn driver() -> Driver<Mem> {
    let mut driver = Driver::new(Mem::new(LAYOUT));
    driver.memory.resize(12 << 20, 7);
    assert!(driver.input(DeviceInput::Memory(LAYOUT.max_bytes)));
    driver
}

fn at(block: u64) -> u64 {
    LAYOUT.base + block * BLOCK_BYTES
}

/// The device is saved and restored before each request.
fn ask(driver: &mut Driver<Mem>, kind: u16, address: u64, count: u16) -> (u8, u8) {
    let saved = driver.device.save();
    driver.device = Mmio::new(Mem::new(LAYOUT));
    driver.device.restore(&saved).unwrap();
    let request = [kind.into(), address, count.into()].map(u64::to_le_bytes);
    let (_, response) = driver.request(0, &[Out(request.as_flattened()), In(10)]);
    (response[0], response[8])
}

/// Plugged and requested, in MiB.
fn sizes(driver: &mut Driver<Mem>) -> [u32; 2] {
    [40, 48].map(|offset| driver.read(CONFIG + offset) >> 20)
}

fn wiped(driver: &Driver<Mem>) -> [bool; 4] {
    [0, 1, 2, 3].map(|block| is_zero(&driver.memory[at(block) as usize..at(block + 1) as usize]))
}

#[test]
fn the_driver_is_told_of_sizes_that_the_machine_can_have() {
    let mut driver = driver();
    assert_eq!(driver.acknowledge(), u32::from(interrupt::CONFIG));
    let generation = driver.read(CONFIG_GENERATION);
    for bytes in [0, 31 << 20, 34 << 20, 43 << 20, u64::MAX] {
        assert!(!driver.input(DeviceInput::Memory(bytes)) && !driver.interrupted());
    }
    assert!(driver.input(DeviceInput::Memory(35 << 20)) && driver.interrupted());
    assert_eq!(sizes(&mut driver), [0, 2]);
    assert_ne!(driver.read(CONFIG_GENERATION), generation);
}

#[test]
fn requests_are_answered_as_the_standard_says() {
    let mut driver = driver();
    for (kind, address, count, answer) in [
        (PLUG, at(1), 2, (ACK, 0)),
        (STATE, at(1), 2, (ACK, PLUGGED)),
        (STATE, at(0), 2, (ACK, MIXED)),
        (STATE, at(3), 61, (ACK, UNPLUGGED)),
        (PLUG, at(3), 3, (NACK, 0)),
        (PLUG, at(2), 2, (ERROR, 0)),
        (UNPLUG, at(2), 2, (ERROR, 0)),
        (UNPLUG, at(0), 1, (ERROR, 0)),
        (PLUG, at(0), 0, (ERROR, 0)),
        (PLUG, at(0) + 4096, 1, (ERROR, 0)),
        (PLUG, at(63), 2, (ERROR, 0)),
        (PLUG, 0, 1, (ERROR, 0)),
        (STATE, u64::MAX << 21, u16::MAX, (ERROR, 0)),
        (4, at(1), 1, (ERROR, 0)),
    ] {
        assert_eq!(ask(&mut driver, kind, address, count), answer, "{kind} {address:#x}");
        assert_eq!(sizes(&mut driver), [4, 8]);
    }
    driver.send(0, &[Out([2, 0, 0].map(u64::to_le_bytes).as_flattened()), In(9)]);
    driver.notify(0);
    assert!(driver.needs_reset());
    assert_eq!(sizes(&mut driver), [4, 8]);
}

#[test]
fn unplugged_blocks_are_wiped_one_at_a_time_and_plugged_ones_never() {
    let mut driver = driver();
    ask(&mut driver, PLUG, at(0), 4);
    ask(&mut driver, UNPLUG, at(1), 3);
    assert!(driver.pass());
    assert_eq!(wiped(&driver), [false, true, false, false]);
    ask(&mut driver, PLUG, at(2), 1);
    while driver.pass() {}
    assert_eq!(wiped(&driver), [false, true, false, true]);
    ask(&mut driver, UNPLUG_ALL, 0, 0);
    while driver.pass() {}
    assert_eq!((wiped(&driver), sizes(&mut driver)), ([true; 4], [0, 8]));
}

#[test]
fn a_reset_of_the_board_unplugs_and_one_by_the_driver_does_not() {
    let mut driver = driver();
    ask(&mut driver, PLUG, at(0), 3);
    driver.start(u64::MAX);
    assert_eq!(sizes(&mut driver), [6, 8]);
    driver.device.reset();
    assert_eq!(sizes(&mut driver), [0, 8]);
    assert!(driver.device.next_event().is_some());
}

#[test]
fn impossible_states_are_refused() {
    let changes: [fn(&mut State); 3] = [
        |state| state.blocks.push(Block::Plugged),
        |state| state.requested_bytes = u64::MAX << 21,
        |state| state.blocks[0] = Block::Stale,
    ];
    for change in changes {
        let mut device = Mem::new(LAYOUT);
        change(&mut device.state);
        assert!(Mem::new(LAYOUT).restore(&device.save()).is_err());
    }
}
