use super::*;
use crate::SeatAction::{Move, Press, Release};
use crate::devices::Device;
use crate::devices::virtio::Mmio;
use crate::devices::virtio::test::{Buffer::In, Driver};

fn act(driver: &mut Driver<InputDevice>, seat: u8, action: SeatAction) -> bool {
    let size = [1024, 512];
    driver.input(DeviceInput::Seat { seat, action, size })
}

/// The events that wait, without those that end a report. The device is saved and restored before each.
fn events(driver: &mut Driver<InputDevice>) -> Vec<Event> {
    let mut events = Vec::new();
    while driver.device.device().wants(EVENTS) {
        let saved = driver.device.save();
        driver.device = Mmio::new(InputDevice::new(driver.device.device().shape, 1));
        driver.device.restore(&saved).unwrap();
        driver.now.0 += REPORT_NS;
        let (_, bytes) = driver.request(EVENTS, &[In(8)]);
        let value = i32::from_le_bytes(bytes[4..].try_into().unwrap());
        events.push((bytes[0], u16::from_le_bytes([bytes[2], bytes[3]]), value));
    }
    events.retain(|(kind, ..)| *kind != EV_SYN);
    events
}

#[test]
fn a_keyboard_takes_the_keys_of_its_seat() {
    let driver = &mut Driver::new(InputDevice::new(Shape::Keyboard, 1));
    assert!(!act(driver, 0, Press(30)) && !act(driver, 1, Press(0x110)) && !act(driver, 1, Move { x: 0, y: 0 }));
    for action in [Release(30), Press(30), Press(30), Release(30)] {
        assert!(act(driver, 1, action));
    }
    assert_eq!(events(driver), [1, 2, 0].map(|value| (EV_KEY, 30, value)));
}

#[test]
fn a_tablet_points_at_the_middle_of_a_pixel_of_the_screen() {
    let driver = &mut Driver::new(InputDevice::new(Shape::Tablet, 1));
    act(driver, 1, Move { x: 1, y: 1 }); // the next one replaces it
    act(driver, 1, Move { x: 512, y: u16::MAX });
    assert_eq!(events(driver), [(EV_ABS, ABS_X, 0x4010), (EV_ABS, ABS_Y, 0x7fff)]);
}

#[test]
fn no_key_sticks_if_the_driver_does_not_read() {
    let driver = &mut Driver::new(InputDevice::new(Shape::Keyboard, 1));
    let presses = SeatAction::KEYS.cycle().take(WAITING_MAX).map(Press);
    for action in presses.chain(SeatAction::KEYS.map(Release)) {
        act(driver, 1, action);
    }
    let saved = driver.device.save();
    driver.device.restore(&saved).unwrap();
    let State { waiting, dropped, .. } = &driver.device.device().state;
    assert_eq!(*dropped, WAITING_MAX as u64 / 2);
    assert!(
        SeatAction::KEYS
            .into_iter()
            .all(|code| waiting.contains(&(EV_KEY, code, 0)))
    );
}
