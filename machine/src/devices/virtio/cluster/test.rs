use super::*;
use crate::AgreedTime;
use crate::devices::Device;
use crate::devices::virtio::Mmio;
use crate::devices::virtio::test::Buffer::{In, Out};
use crate::devices::virtio::test::Driver;

fn tell(driver: &mut Driver<ClusterPorts>, index: u64, ready: &[u16]) {
    assert!(driver.input(DeviceInput::Cluster(&ClusterView {
        index,
        time: AgreedTime(5_000_000_007),
        nodes: 3,
        ready: ready.iter().copied().collect(),
        sequencer: 2,
    })));
}

fn control(driver: &mut Driver<ClusterPorts>, port: u32, event: u16, value: u16) {
    let message = u64::from(port) | u64::from(event) << 32 | u64::from(value) << 48;
    driver.request(CONTROL_TRANSMIT, &[Out(&message.to_le_bytes())]);
}

/// All that waits, through buffers that are shorter than a line. The device is saved and restored after each.
fn read(driver: &mut Driver<ClusterPorts>, queue: usize) -> String {
    let mut text = Vec::new();
    while driver.device.device().has_news(queue) {
        let (written, bytes) = driver.request(queue, &[In(30)]);
        text.extend(&bytes[..written as usize]);
        let saved = driver.device.save();
        driver.device = Mmio::new(ClusterPorts::default());
        driver.device.restore(&saved).unwrap();
    }
    String::from_utf8(text).unwrap()
}

#[test]
fn an_open_port_has_the_state_and_then_each_change() {
    let mut driver = Driver::new(ClusterPorts::default());
    tell(&mut driver, 7, &[0, 2]);
    control(&mut driver, 3, PORT_OPEN, 1);
    control(&mut driver, 0, PORT_OPEN, 1);
    control(&mut driver, 0, PORT_OPEN, 0);
    tell(&mut driver, 8, &[0, 2]);
    tell(&mut driver, 9, &[1, 2]);
    tell(&mut driver, 1, &[2]); // a fork
    let expected = "index=7 time=5.000000007 nodes=3 ready=0,2 sequencer=2 losses=0 lost= joined=\n\
                    index=9 time=5.000000007 nodes=3 ready=1,2 sequencer=2 losses=1 lost=0 joined=1\n\
                    index=1 time=5.000000007 nodes=3 ready=2 sequencer=2 losses=0 lost= joined=2\n";
    assert_eq!(RECEIVE.map(|queue| read(&mut driver, queue)), ["", "", "", expected]);
}

#[test]
fn a_slow_reader_misses_lines_but_not_the_last_one() {
    let mut driver = Driver::new(ClusterPorts::default());
    control(&mut driver, 0, PORT_OPEN, 1);
    for index in 1..=1000 {
        tell(&mut driver, index, &[index as u16 % 2]);
    }
    let text = read(&mut driver, RECEIVE[0]);
    assert_eq!(text.lines().count(), LINES_MAX);
    assert!(text.ends_with("losses=999 lost=1 joined=0\n"), "{text}");
}

#[test]
fn nothing_that_a_driver_says_piles_up() {
    let mut driver = Driver::new(ClusterPorts::default());
    for round in 0..600 {
        for port in [0, 1, 2, 3, 4, 256, u32::MAX] {
            control(&mut driver, port, round % 10, round % 3);
        }
        driver.request(RECEIVE[1] + 1, &[Out(b"ready=9\n")]);
    }
    assert!(driver.device.device().save().len() < 500);
    assert_eq!(read(&mut driver, CONTROL_RECEIVE).matches(NAME).count(), PORTS);
    driver.send(CONTROL_TRANSMIT, &[Out(&[0; 7])]);
    driver.notify(CONTROL_TRANSMIT);
    assert!(driver.needs_reset());
}
