//! What old drivers do, and what no driver does.

use super::*;
use crate::devices::bench::{Bench, Step, same_with_memory, survives};
use crate::devices::virtio::net::Net;
use crate::devices::virtio::rng::Rng;
use proptest::prelude::*;

const QUEUE: u32 = 1;
const SIZE: u32 = 8;
/// Where the available ring and, at the next multiple of 256, the used ring of a queue at 0x1000 are.
const AVAILABLE: usize = 0x1080;
const USED: usize = 0x1100;

fn nic() -> Legacy<Net> {
    Legacy::new(Net::new([2, 0, 0, 0, 0, 1]))
}

/// A network card up to the point where OpenBSD's driver begins to use it: it is not told that the driver is ready.
fn bench(features: u32) -> Bench<Legacy<Net>> {
    let mut bench = Bench::new(nic(), AgreedTime(1_000_000_000));
    bench.memory = vec![0; 0x4000];
    bench.write(GUEST_PAGE_SIZE, 4, 0x200);
    for status in [0, 1, 3] {
        bench.write(STATUS, 4, status);
    }
    bench.write(DRIVER_FEATURES, 4, features);
    bench.write(QUEUE_SEL, 4, QUEUE);
    assert_eq!((bench.read(QUEUE_NUM_MAX, 4), bench.read(QUEUE_PFN, 4)), (256, 0));
    bench.write(QUEUE_NUM, 4, SIZE);
    bench.write(QUEUE_ALIGN, 4, 0x100);
    bench.write(QUEUE_PFN, 4, 8);
    assert_eq!(bench.read(QUEUE_PFN, 4), 8);
    bench
}

/// Lets the card send `bytes`, header and frame; what it sent.
fn send(bench: &mut Bench<Legacy<Net>>, bytes: &[u8]) -> Option<Vec<u8>> {
    bench.memory[0x2000..][..bytes.len()].copy_from_slice(bytes);
    bench.memory[0x1000..][..8].copy_from_slice(&0x2000u64.to_le_bytes());
    bench.memory[0x1008..][..4].copy_from_slice(&(bytes.len() as u32).to_le_bytes());
    let index = bench.memory[AVAILABLE + 2] + 1;
    bench.memory[AVAILABLE + 2] = index;
    bench.write(QUEUE_NOTIFY, 4, QUEUE);
    assert_eq!(bench.memory[USED + 2], index, "the driver gets its buffer back");
    bench.emitted.frames.pop().map(|frame| frame.bytes)
}

#[test]
fn it_says_what_it_is() {
    let mut bench = Bench::new(nic(), AgreedTime(0));
    assert_eq!([0, 4, 8].map(|offset| bench.read(offset, 4)), [0x7472_6976, 1, 1]);
    let mut features = [0, 1].map(|half| {
        bench.write(DEVICE_FEATURES_SEL, 4, half);
        bench.read(DEVICE_FEATURES, 4)
    });
    assert_eq!(features[1], 0, "there were 32");
    features[0] &= 1 << 29 | 1 << 27 | 1 << 5;
    assert_eq!(features[0], 1 << 29 | 1 << 27 | 1 << 5);
    assert_eq!(bench.read(CONFIG, 1), 2);
}

/// Without MRG_RXBUF (bit 15), the header has two bytes less.
#[test]
fn a_driver_that_never_says_it_is_ready_sends_frames() {
    let frame: Vec<u8> = (0..60).collect();
    for (features, header) in [(1 << 5, 10), (1 << 5 | 1 << 15, 12)] {
        let mut bench = bench(features);
        assert_eq!(bench.read(STATUS, 4), 3);
        let bytes = [&vec![0; header][..], &frame].concat();
        assert_eq!(send(&mut bench, &bytes).as_ref(), Some(&frame));
        assert_eq!(bench.read(INTERRUPT_STATUS, 4), 1);
    }
}

/// Linux writes the size of a page once, and then resets the device.
#[test]
fn a_reset_by_the_driver_leaves_the_size_of_a_page() {
    let mut bench = bench(0);
    bench.write(STATUS, 4, 0);
    bench.write(QUEUE_SEL, 4, QUEUE);
    assert_eq!((bench.read(STATUS, 4), bench.read(QUEUE_PFN, 4)), (0, 0));
    bench.write(QUEUE_NUM, 4, SIZE);
    bench.write(QUEUE_PFN, 4, 8);
    bench.write(STATUS, 4, 7);
    assert_eq!((bench.read(STATUS, 4), bench.read(QUEUE_PFN, 4)), (7, 8));
    assert!(send(&mut bench, &[0; 70]).is_some());
    bench.write(QUEUE_PFN, 4, 0);
    assert_eq!(bench.read(QUEUE_PFN, 4), 0, "it is no longer in use");
}

#[test]
fn queues_that_cannot_be_stop_the_device() {
    for (size, align, page_bytes, page) in [
        (0, 256, 4096, 1),
        (u32::MAX, 256, u32::MAX, u32::MAX),
        (8, 0, 4096, 1),
        (8, 1, 4096, 1),
        (8, u32::MAX, u32::MAX, u32::MAX),
    ] {
        let mut bench = bench(0);
        bench.write(GUEST_PAGE_SIZE, 4, page_bytes);
        bench.write(QUEUE_PFN, 4, 0);
        bench.write(QUEUE_NUM, 4, size);
        bench.write(QUEUE_ALIGN, 4, align);
        bench.write(QUEUE_PFN, 4, page);
        assert_eq!(bench.read(STATUS, 4) & 64, 64, "{size} {align} {page_bytes} {page}");
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let offset = prop_oneof![9 => (0..0x50u32).prop_map(|word| 4 * word), 1 => 0..0x1000u32];
    let value = prop_oneof![8 => 0..17u32, 1 => (0..32u32).prop_map(|bit| 1 << bit), 1 => any::<u32>()];
    let step = (any::<bool>(), offset, 0..8u32, value).prop_map(|(write, offset, width, value)| {
        let size = 1u8 << width.min(2);
        let offset = offset & !(u32::from(size) - 1);
        match write {
            true => Step::Write(offset, size, value),
            false => Step::Read(offset, size),
        }
    });
    let step = prop_oneof![30 => step, 3 => (0..1_000_000u64).prop_map(Step::Pass), 1 => Just(Step::Reset)];
    prop::collection::vec(step, 1..200)
}

proptest! {
    #[test]
    fn restored_copies_stay_equal(memory in prop::collection::vec(0..5u8, 4096), steps in steps()) {
        same_with_memory(nic, AgreedTime(0), &memory, &steps);
        same_with_memory(|| Legacy::new(Rng::new([1; 32])), AgreedTime(0), &memory, &steps);
    }

    #[test]
    fn hostile_states_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..60), steps in steps()) {
        survives(nic(), &[&[VERSION], &bytes[..]].concat(), &steps);
        // A sound state behind a layout from anywhere.
        let layout = Layout { page_bytes: bytes.len() as u32, aligns: vec![bytes.iter().map(|b| u32::from(*b)).sum(), 0] };
        let state = encode_state(VERSION, &(layout, bench(0).device.mmio.save()));
        prop_assert!(nic().restore(&state).is_ok());
        survives(nic(), &state, &steps);
    }
}
