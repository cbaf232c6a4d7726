//! Frames in both directions.

use super::*;
use crate::devices::Device;
use crate::devices::tso::test::large;
use crate::devices::virtio::mmio::registers::{CONFIG, STATUS};
use crate::devices::virtio::test::{Buffer, Driver};
use Buffer::{In, Out};

const MAC: [u8; 6] = [2, 0x77, 0, 0, 0, 2];
const EMPTY_HEADER: [u8; 12] = [0; 12];
const RECEIVED_HEADER: [u8; 12] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0];

/// One that does everything itself.
fn driver() -> Driver<Net> {
    Driver::with_features(Net::new(MAC), !OFFLOADS)
}

/// flags, gso_type, hdr_len, gso_size, csum_start, csum_offset, num_buffers
fn header(flags: u8, kind: u8, headers: u8, part_bytes: u16, start: u8, buffers: u8) -> [u8; 12] {
    let [low, high] = part_bytes.to_le_bytes();
    let offset = if start > 0 { 16 } else { 0 };
    [flags, kind, headers, 0, low, high, start, 0, offset, 0, buffers, 0]
}

/// As a driver leaves it: with the sum of the pseudo header in place of the checksum.
fn left_to_the_nic(ipv6: bool, payload: usize) -> (Vec<u8>, Vec<u8>) {
    let (whole, mut frame) = large(ipv6, payload, 100);
    let segment = LargeSegment::parse_any(&frame).unwrap();
    let at = segment.header_at + tso::CHECKSUM_AT;
    let sum = segment.pseudo_header(&frame);
    frame[at..at + 2].copy_from_slice(&sum);
    (whole, frame)
}

#[test]
fn checksums_are_the_nics_work() {
    for (ipv6, start) in [(false, 34), (true, 54)] {
        let mut driver = Driver::new(Net::new(MAC));
        let (whole, frame) = left_to_the_nic(ipv6, 1000);
        driver.request(TRANSMIT, &[Out(&header(1, 0, 0, 0, start, 0)), Out(&frame)]);
        let sent = driver.emitted.frames.pop().unwrap().bytes;
        assert_eq!(sent, whole);
        let places = post(&mut driver, 1530);
        driver.arrives(&sent);
        driver.take(RECEIVE).unwrap();
        assert_eq!(driver.contents(&places)[..12], header(2, 0, 0, 0, 0, 1), "it is right");
        let places = post(&mut driver, 1530);
        driver.arrives(&frame);
        driver.take(RECEIVE).unwrap();
        assert_eq!(driver.contents(&places)[..12], header(0, 0, 0, 0, 0, 1), "it is not");
    }
}

#[test]
fn a_large_segment_passes_whole_over_several_buffers() {
    for (ipv6, kind, start) in [(false, 0x81, 34), (true, 0x84, 54)] {
        let mut driver = Driver::new(Net::new(MAC));
        let (_, frame) = left_to_the_nic(ipv6, 5000);
        driver.request(
            TRANSMIT,
            &[Out(&header(1, kind, start + 20, 1000, start, 0)), Out(&frame)],
        );
        let sent = driver.emitted.frames.pop().unwrap().bytes;
        assert_eq!(sent, large(ipv6, 5000, 1000).1);
        let first: Vec<_> = (0..3).map(|_| post(&mut driver, 1530)).collect();
        driver.arrives(&sent);
        assert_eq!(driver.take(RECEIVE), None, "three are too few");
        // The same after it was saved meanwhile.
        let saved = driver.device.save();
        driver.device = crate::devices::virtio::Mmio::new(Net::new(MAC));
        driver.device.restore(&saved).unwrap();
        let last = post(&mut driver, 1530);
        assert!(driver.is_notification_wanted(RECEIVE));
        driver.notify(RECEIVE);
        let written: Vec<u32> = std::iter::from_fn(|| driver.take(RECEIVE))
            .map(|(_, written)| written)
            .collect();
        assert_eq!(written, [1530, 1530, 1530, (12 + frame.len() - 3 * 1530) as u32]);
        let places: Vec<_> = first.into_iter().chain([last]).flatten().collect();
        let bytes = driver.contents(&places);
        assert_eq!(bytes[..12], header(1, kind, start + 20, 1000, start, 4));
        assert_eq!(bytes[12..][..frame.len()], frame);
    }
}

#[test]
fn a_large_segment_is_cut_for_a_driver_that_takes_none() {
    let (_, frame) = large(false, 5000, 1000);
    for missing in [FEATURE_GUEST_TSO4, FEATURE_GUEST_ECN, FEATURE_MRG_RXBUF, OFFLOADS] {
        let mut driver = Driver::with_features(Net::new(MAC), !missing);
        let places: Vec<_> = (0..6).map(|_| post(&mut driver, 1530)).collect();
        driver.arrives(&frame);
        for place in &places[..5] {
            let (_, written) = driver.take(RECEIVE).unwrap();
            let part = &driver.contents(place)[12..written as usize];
            assert!(part.len() == 1054 && tso::is_right(part));
        }
        assert_eq!(driver.take(RECEIVE), None);
    }
    // A short one is cut on its way out.
    let mut driver = Driver::new(Net::new(MAC));
    let (_, frame) = left_to_the_nic(false, 1200);
    driver.request(TRANSMIT, &[Out(&header(1, 0x81, 54, 500, 34, 0)), Out(&frame)]);
    let lengths: Vec<_> = driver.emitted.frames.iter().map(|frame| frame.bytes.len()).collect();
    assert_eq!(lengths, [554, 554, 254]);
}

#[test]
fn what_was_not_agreed_on_or_cannot_be_does_not_leave() {
    let (_, frame) = left_to_the_nic(false, 5000);
    let mut without = Driver::with_features(Net::new(MAC), !FEATURE_HOST_TSO4);
    without.request(TRANSMIT, &[Out(&header(1, 0x81, 54, 1000, 34, 0)), Out(&frame)]);
    assert_eq!(without.device.device().counters().tx_length, 1);
    let mut driver = Driver::new(Net::new(MAC));
    for wrong in [
        header(1, 0x84, 54, 1000, 34, 0),
        header(1, 0x81, 54, 1000, 35, 0),
        header(1, 0x81, 54, 0, 34, 0),
        header(1, 0x81, 54, 1, 34, 0),
        header(1, 0x81, 54, 1461, 34, 0),
        header(1, 0x81, 54, 1000, 255, 0),
    ] {
        driver.request(TRANSMIT, &[Out(&wrong), Out(&frame)]);
    }
    driver.request(TRANSMIT, &[Out(&header(1, 0, 0, 0, 200, 0)), Out(&frame[..100])]);
    // One packet that is as long as one with a tag may be.
    driver.request(TRANSMIT, &[Out(&EMPTY_HEADER), Out(&large(false, 1464, 1000).1)]);
    assert!(driver.emitted.frames.is_empty());
    assert_eq!(driver.device.device().counters().tx_offload, 8);
    assert!(!driver.needs_reset());
}

fn frame(length: usize) -> Vec<u8> {
    (0..length).map(|n| (n % 251) as u8).collect()
}

/// Gives the card a buffer as Linux does: header and frame in one.
fn post(driver: &mut Driver<Net>, length: usize) -> Vec<(u64, usize)> {
    driver.send(RECEIVE, &[In(length)])
}

/// Takes a received frame, whose buffer was at `places`.
fn received(driver: &mut Driver<Net>, places: &[(u64, usize)]) -> Option<Vec<u8>> {
    let (_, written) = driver.take(RECEIVE)?;
    let bytes = driver.contents(places);
    assert_eq!(bytes[..12], RECEIVED_HEADER, "one buffer, no offload");
    Some(bytes[12..written as usize].to_vec())
}

#[test]
fn the_configuration_tells_address_link_and_mtu() {
    let mut driver = driver();
    let bytes: Vec<u8> = (0..12).map(|n| driver.read_sized(CONFIG + n, 1) as u8).collect();
    assert_eq!(bytes, [2, 0x77, 0, 0, 0, 2, 1, 0, 0, 0, 0xdc, 0x05]);
    assert_eq!(Net::new(MAC).features(), 1 << 3 | 1 << 5 | 1 << 16 | OFFLOADS);
}

#[test]
fn a_frame_leaves_within_its_notification() {
    let mut driver = driver();
    for length in [14, 60, 1514, 1518] {
        let (written, _) = driver.request(TRANSMIT, &[Out(&EMPTY_HEADER), Out(&frame(length))]);
        assert_eq!(written, 0);
        let sent = driver.emitted.frames.pop().unwrap();
        assert_eq!((sent.nic, sent.at, sent.bytes), (3, driver.now, frame(length)));
    }
    // Header and frame in one buffer, and in many.
    let whole = [&EMPTY_HEADER[..], &frame(60)].concat();
    driver.request(TRANSMIT, &[Out(&whole)]);
    let pieces: Vec<_> = whole.chunks(7).map(Out).collect();
    driver.request(TRANSMIT, &pieces);
    assert!(driver.emitted.frames.iter().all(|sent| sent.bytes == frame(60)));
    assert_eq!(
        (driver.emitted.frames.len(), driver.device.device().counters()),
        (2, Counters::default())
    );
}

#[test]
fn what_is_no_frame_does_not_leave() {
    let mut driver = driver();
    for length in [0, 13, 1519, 60_000] {
        driver.request(TRANSMIT, &[Out(&EMPTY_HEADER), Out(&frame(length))]);
    }
    driver.request(TRANSMIT, &[Out(&EMPTY_HEADER[..11])]);
    driver.request(TRANSMIT, &[In(1526)]);
    for (flags, gso_type) in [(1, 0), (0, 1)] {
        let mut header = EMPTY_HEADER;
        header[..2].copy_from_slice(&[flags, gso_type]);
        driver.request(TRANSMIT, &[Out(&header), Out(&frame(60))]);
    }
    assert!(driver.emitted.frames.is_empty());
    let counters = driver.device.device().counters();
    assert_eq!((counters.tx_length, counters.tx_offload), (6, 2));
    assert!(!driver.needs_reset());
}

#[test]
fn a_frame_enters_the_next_buffer_at_once() {
    let mut driver = driver();
    let first = post(&mut driver, 1530);
    let second = driver.send(RECEIVE, &[In(5), In(0), In(12), In(1600)]);
    driver.notify(RECEIVE);
    assert!(!driver.interrupted());
    driver.arrives(&frame(1518));
    driver.arrives(&frame(61));
    assert_eq!(driver.acknowledge(), 1);
    assert_eq!(received(&mut driver, &first), Some(frame(1518)));
    assert_eq!(received(&mut driver, &second), Some(frame(61)));
    assert_eq!(received(&mut driver, &[]), None);
}

/// Buffers need to be announced only while a frame waits for one.
#[test]
fn frames_wait_for_buffers() {
    for features in [u64::MAX, 0] {
        let mut driver = Driver::with_features(Net::new(MAC), features);
        driver.notify(RECEIVE);
        let quiet = post(&mut driver, 1530);
        assert!(!driver.is_notification_wanted(RECEIVE));
        driver.arrives(&frame(60));
        assert_eq!(received(&mut driver, &quiet), Some(frame(60)));
        for length in 100..103 {
            driver.arrives(&frame(length));
        }
        assert_eq!(driver.take(RECEIVE), None);
        let waited: Vec<_> = (0..4).map(|_| post(&mut driver, 1530)).collect();
        assert!(driver.is_notification_wanted(RECEIVE));
        driver.notify(RECEIVE);
        for (length, places) in (100..103).zip(&waited) {
            assert_eq!(received(&mut driver, places), Some(frame(length)));
        }
        assert_eq!(driver.take(RECEIVE), None);
        post(&mut driver, 1530);
        assert!(!driver.is_notification_wanted(RECEIVE));
        assert!(driver.is_notification_wanted(TRANSMIT) || features == u64::MAX);
    }
}

#[test]
fn frames_nobody_can_take_are_counted() {
    let mut driver = driver();
    (0..WAITING_FRAMES_MAX + 3).for_each(|_| driver.arrives(&frame(60)));
    assert_eq!(driver.device.device().counters().rx_full, 3);
    post(&mut driver, 71);
    let good = post(&mut driver, 72);
    driver.notify(RECEIVE);
    assert_eq!(
        driver.take(RECEIVE),
        Some((0, 0)),
        "a buffer too small comes back empty"
    );
    assert_eq!(received(&mut driver, &good), Some(frame(60)));
    assert_eq!(driver.device.device().counters().rx_buffer, 1);
    driver.write(STATUS, 0);
    driver.arrives(&frame(60));
    assert_eq!(driver.device.device().counters().rx_down, 1);
    driver.start(u64::MAX);
    post(&mut driver, 1530);
    driver.notify(RECEIVE);
    assert_eq!(driver.take(RECEIVE), None, "what waited is gone with the reset");
}

#[test]
fn impossible_states_are_refused() {
    for (count, length) in [(WAITING_FRAMES_MAX + 1, 60), (1, 13), (1, 1519)] {
        let nic = Nic {
            waiting: vec![frame(length); count].into(),
            counters: Counters::default(),
        };
        let refused = Net::new(MAC).restore(&state::save(&nic));
        assert!(matches!(refused, Err(DeviceStateError::Impossible(_))), "{refused:?}");
    }
}

#[test]
fn waiting_frames_are_state() {
    let mut driver = driver();
    driver.arrives(&frame(1518));
    driver.arrives(&frame(14));
    let saved = driver.device.save();
    driver.device = crate::devices::virtio::Mmio::new(Net::new(MAC));
    driver.device.restore(&saved).unwrap();
    let (first, second) = (post(&mut driver, 1530), post(&mut driver, 26));
    driver.notify(RECEIVE);
    assert_eq!(received(&mut driver, &first), Some(frame(1518)));
    assert_eq!(received(&mut driver, &second), Some(frame(14)));
}

/// Buffers without any room are looked at again and again: agreed time must pass for that.
#[test]
fn looking_for_room_costs_time() {
    let mut driver = Driver::new(Net::new(MAC));
    for _ in 0..200 {
        driver.send(RECEIVE, &[In(0)]);
    }
    driver.arrives(&frame(60));
    let looks = (0..100_000).take_while(|_| {
        driver.notify(RECEIVE);
        driver.device.next_event().is_none()
    });
    assert!(looks.count() < 100_000, "the card would look for ever");
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(32))]

    /// Each step offers frames, of which only those with room arrive, posts buffers, and perhaps resets the NIC.
    #[test]
    fn every_frame_is_delivered_or_counted_and_none_with_room_finds_the_queue_full(
        steps in proptest::collection::vec((0..400_usize, 0..20_usize, proptest::bool::weighted(0.1)), 1..10),
    ) {
        let (mut driver, frame) = (driver(), [7; 60]);
        let (mut arrived, mut delivered, mut is_up) = (0, 0, true);
        for (offered, buffers, resets) in steps {
            for _ in 0..driver.device.room_for(&mut std::iter::repeat_n(&frame[..], offered)) {
                driver.arrives(&frame);
                arrived += 1;
            }
            // A buffer is posted only for a frame that waits, so the ring never fills.
            let waiting = WAITING_FRAMES_MAX - driver.device.room_for(&mut std::iter::repeat_n(&frame[..], WAITING_FRAMES_MAX));
            for _ in 0..buffers.min(waiting) {
                post(&mut driver, 1530);
                driver.notify(RECEIVE);
                delivered += u64::from(driver.take(RECEIVE).is_some());
            }
            if resets {
                driver.device.reset();
                is_up = false;
            }
        }
        driver.device.reset();
        let [down, others @ ..] = driver.device.losses();
        proptest::prop_assert_eq!((delivered + down, others), (arrived, [0; 4]), "it was up at the end: {}", is_up);
    }
}
