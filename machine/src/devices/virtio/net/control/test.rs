//! The control queue, and jumbo frames.

use super::*;
use crate::devices::Device;
use crate::devices::tso::test::large;
use crate::devices::virtio::mmio::registers::CONFIG;
use crate::devices::virtio::net::TRANSMIT;
use crate::devices::virtio::test::Buffer::{In, Out};
use crate::devices::virtio::test::Driver;

const OWN: Mac = [2, 0x77, 0, 0, 0, 2];
const OTHER: Mac = [2, 1, 1, 1, 1, 1];
const GROUP: Mac = [1, 0, 0x5e, 0, 0, 18];
const HEADER_BYTES: usize = 12;

fn is_accepted(driver: &mut Driver<Controlled>, command: [u8; 2], data: &[u8]) -> bool {
    driver.request(CONTROL, &[Out(&command), Out(data), In(1)]).1 == [0]
}

fn tables(unicast: &[Mac], multicast: &[Mac]) -> Vec<u8> {
    let table = |macs: &[Mac]| [&(macs.len() as u32).to_le_bytes(), macs.as_flattened()].concat();
    [table(unicast), table(multicast)].concat()
}

/// Which frames reach the driver, also in a restored NIC: to its own address, another one, a group, and all.
fn passing(driver: &mut Driver<Controlled>) -> [bool; 4] {
    let saved = driver.device.save();
    driver.device = crate::devices::virtio::Mmio::new(Controlled::new(OWN));
    driver.device.restore(&saved).unwrap();
    [OWN, OTHER, GROUP, [0xff; 6]].map(|to| {
        driver.send(RECEIVE, &[In(100)]);
        driver.arrives(&[&to[..], &[0; 54]].concat());
        driver.take(RECEIVE).is_some()
    })
}

#[test]
fn filters_follow_the_drivers_commands() {
    let mut driver = Driver::new(Controlled::new(OWN));
    assert_eq!(passing(&mut driver), [true; 4]);
    for (command, data, passes) in [
        (PROMISCUOUS, vec![0], [true, false, false, true]),
        (ALL_MULTICAST, vec![1], [true, false, true, true]),
        (ALL_MULTICAST, vec![0], [true, false, false, true]),
        (SET_TABLES, tables(&[], &[GROUP]), [true, false, true, true]),
        (SET_TABLES, tables(&[OTHER], &[]), [true, true, false, true]),
        (
            SET_TABLES,
            tables(&[], &[[1; 6]; TABLE_MAX + 1]),
            [true, false, true, true],
        ),
        (SET_MAC, OTHER.to_vec(), [false, true, true, true]),
    ] {
        assert!(is_accepted(&mut driver, command, &data), "{command:?}");
        assert_eq!(passing(&mut driver), passes, "{command:?} {data:?}");
    }
    assert_eq!(driver.read(CONFIG).to_le_bytes(), OTHER[..4]);
    driver.start(u64::MAX);
    assert_eq!(
        (driver.read(CONFIG).to_le_bytes(), passing(&mut driver)),
        ([2, 0x77, 0, 0], [true; 4])
    );
}

#[test]
fn a_wrong_command_changes_nothing() {
    let mut driver = Driver::new(Controlled::new(OWN));
    assert!(is_accepted(&mut driver, PROMISCUOUS, &[0]));
    for (command, data) in [
        ([9, 9], vec![0]),
        (PROMISCUOUS, vec![1, 1]),
        (SET_MAC, vec![2; 5]),
        (SET_TABLES, tables(&[OTHER], &[GROUP])[..19].to_vec()),
        (SET_TABLES, vec![0xff; 8]),
        (SET_TABLES, tables(&vec![OTHER; 20_000], &[])),
        (SET_OFFLOADS, vec![0xff; 8]),
    ] {
        assert!(!is_accepted(&mut driver, command, &data), "{command:?}");
        assert_eq!(passing(&mut driver), [true, false, false, true], "{command:?}");
    }
}

/// A router switches the offloads off.
#[test]
fn a_large_segment_that_waits_is_cut_when_the_driver_takes_no_more() {
    let mut driver = Driver::new(Controlled::new(OWN));
    driver.arrives(&large(false, 3000, 1000).1);
    assert!(is_accepted(&mut driver, SET_OFFLOADS, &[0; 8]));
    (0..4).for_each(|_| drop(driver.send(RECEIVE, &[In(4000)])));
    driver.notify(RECEIVE);
    let lengths: Vec<u32> = std::iter::from_fn(|| driver.take(RECEIVE)).map(|it| it.1).collect();
    assert_eq!(lengths, [HEADER_BYTES as u32 + 54 + 1000; 3]);
}

#[test]
fn frames_have_up_to_9000_bytes_of_payload() {
    for (bytes, is_sent) in [(9018, true), (9019, false)] {
        let (mut driver, frame) = (Driver::new(Controlled::new(OWN)), vec![2; bytes]);
        driver.request(TRANSMIT, &[Out(&[0; HEADER_BYTES]), Out(&frame)]);
        assert_eq!(driver.emitted.frames.pop().map(|it| it.bytes), is_sent.then_some(frame));
    }
}

#[test]
fn a_jumbo_frame_with_tcp_travels_as_a_large_segment_with_one_part() {
    let (mut driver, (whole, one_part)) = (Driver::new(Controlled::new(OWN)), large(false, 8900, 8900));
    driver.request(TRANSMIT, &[Out(&[0; HEADER_BYTES]), Out(&whole)]);
    assert_eq!(driver.emitted.frames.pop().unwrap().bytes, one_part);
    let places = driver.send(RECEIVE, &[In(HEADER_BYTES + whole.len())]);
    driver.arrives(&one_part);
    assert_eq!(driver.contents(&places)[HEADER_BYTES..], whole);
}
