use proptest::prelude::*;

use super::resources::RESOURCES_MAX;
use super::*;
use crate::Picture;
use crate::devices::Device;
use crate::devices::virtio::Mmio;
use crate::devices::virtio::test::Buffer::{In, Out};
use crate::devices::virtio::test::Driver;

/// Returns the type of the answer.
fn command(driver: &mut Driver<Gpu>, command: u32, words: &[u32]) -> u32 {
    let words = [&[command, FLAG_FENCE, 7, 8, 0, 0], words].concat();
    let bytes: Vec<u8> = words.into_iter().flat_map(u32::to_le_bytes).collect();
    driver.now.0 += 100_000_000;
    let (_, answer) = driver.request(0, &[Out(&bytes), In(24)]);
    assert_eq!(answer[4..], bytes[4..24], "the fence");
    u32::from_le_bytes(answer[..4].try_into().unwrap())
}

/// With a memory in which each byte is its address.
fn picture(driver: &Driver<Gpu>) -> Picture {
    let memory: Vec<u8> = (0..=255).collect();
    driver.device.scanout().unwrap().picture(&memory, None, &|_| true)
}

/// It shows the right column of 2 x 3 pixels, red first. The second pixel is in two pieces, and the third is not in memory.
fn showing() -> Driver<Gpu> {
    let mut driver = Driver::new(Gpu::new(4, 4));
    for (kind, words) in [
        (RESOURCE_CREATE_2D, &[1, 67, 2, 3][..]),
        (
            RESOURCE_ATTACH_BACKING,
            &[1, 3, 100, 0, 13, 0, 10, 0, 3, 0, u32::MAX, u32::MAX, 8, 0],
        ),
        (SET_SCANOUT, &[1, 0, 1, 3, 0, 1]),
        (TRANSFER_TO_HOST_2D, &[1, 1, 1, 1, 12, 0, 1, 0]),
        (RESOURCE_CREATE_2D, &[2, 1, 2, 1]),
        (RESOURCE_ATTACH_BACKING, &[2, 1, 248, 0, 8, 0]),
    ] {
        assert_eq!(command(&mut driver, kind, words), OK_NODATA);
    }
    driver
}

#[test]
fn scattered_pixels_are_shown_under_the_cursor() {
    let driver = &mut showing();
    assert_eq!(picture(driver).rgb(), [104, 105, 106, 112, 10, 11, 0, 0, 0]);
    command(driver, UPDATE_CURSOR, &[0, -1_i32 as u32, 1, 0, 2]);
    assert_eq!(picture(driver).rgb(), [104, 105, 106, 254, 253, 252, 0, 0, 0]);
    command(driver, RESOURCE_UNREF, &[1]);
    assert_eq!(picture(driver).rgb(), [0; 4 * 4 * 3]);
}

#[test]
fn a_driver_has_limits() {
    let driver = &mut showing();
    for id in 3..=RESOURCES_MAX as u32 {
        assert_eq!(command(driver, RESOURCE_CREATE_2D, &[id, 1, 9999, 9999]), OK_NODATA);
    }
    let mut backing = vec![3, EXTENTS_MAX as u32];
    backing.resize(2 + 4 * EXTENTS_MAX, 0);
    for (kind, words, refused) in [
        (RESOURCE_CREATE_2D, &[9999, 1, 1, 1][..], Refused::Memory),
        (RESOURCE_ATTACH_BACKING, &backing, Refused::Memory),
        (SET_SCANOUT, &[0, 0, 9999, 9999, 0, 3], Refused::Parameter),
        (SET_SCANOUT, &[0, 0, 1, 1, 1, 3], Refused::Scanout),
        (TRANSFER_TO_HOST_2D, &[1, 1, 1, 1, 0, 0, 1, 0], Refused::Parameter),
    ] {
        assert_eq!(command(driver, kind, words), refused as u32, "{kind:#x}");
    }
}

fn commands() -> impl Strategy<Value = Vec<(u32, Vec<u32>)>> {
    let word = prop_oneof![12 => 0..3_u32, 1 => Just(u32::MAX), 1 => Just(1 << 31), 1 => Just(0xffff)];
    let kind = prop_oneof![4 => GET_DISPLAY_INFO..0x109, 1 => UPDATE_CURSOR..=MOVE_CURSOR];
    prop::collection::vec((kind, prop::collection::vec(word, 3..14)), 0..100)
}

proptest! {
    #[test]
    fn any_commands_do_the_same_on_a_restored_device(commands in commands(), damage: (usize, u8)) {
        let (mut whole, mut cut) = (showing(), showing());
        for (kind, words) in commands {
            prop_assert_eq!(command(&mut whole, kind, &words), command(&mut cut, kind, &words));
            let saved = cut.device.save();
            cut.device = Mmio::new(Gpu::new(4, 4));
            cut.device.restore(&saved).unwrap();
            prop_assert_eq!((picture(&whole), whole.device.save()), (picture(&cut), saved));
        }
        // A damaged state is refused, or can be shown.
        let mut saved = cut.device.save();
        let place = damage.0 % saved.len();
        saved[place] = damage.1;
        if cut.device.restore(&saved).is_ok() {
            picture(&cut);
        }
    }
}
