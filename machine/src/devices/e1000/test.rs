use super::registers::*;
use super::*;
use crate::devices::bench::{Bench, Step, same_with_memory, survives};
use crate::devices::tso::{self, LargeSegment, test::large};
use proptest::prelude::*;

/// The frames of `large` go there.
const MAC: [u8; 6] = [4; 6];
const BUFFER: usize = 0x1000;

/// Both rings have the same eight descriptors, at address 0.
fn started() -> Bench<E1000> {
    let mut bench = Bench::new(E1000::new(MAC), AgreedTime(0));
    bench.memory = vec![0; 0x2_0000];
    for (register, value) in [
        (RX + LENGTH, 128),
        (TX + LENGTH, 128),
        (RCTL, ENABLED | 1 << 26),
        (TCTL, ENABLED),
    ] {
        bench.write(register, 4, value);
    }
    bench
}

fn describe(bench: &mut Bench<E1000>, number: usize, words: [usize; 4]) {
    bench.memory[16 * number..][..16].copy_from_slice(words.map(|word| (word as u32).to_le_bytes()).as_flattened());
}

#[test]
fn a_segment_to_cut_leaves_as_a_large_one() {
    for (ipv6, tcp_at, length_at) in [(false, 34, 16), (true, 54, 18)] {
        let (mut bench, (mut whole, expected)) = (started(), large(ipv6, 60_000, 1400));
        whole[length_at..][..2].fill(0);
        bench.memory[BUFFER..][..whole.len()].copy_from_slice(&whole);
        describe(&mut bench, 0, [14, tcp_at, 0x2500_0000, 1400 << 16]);
        describe(&mut bench, 1, [BUFFER, 0, 0x2410_0000 | 100, 0x300]);
        describe(&mut bench, 2, [BUFFER + 100, 0, 0x2d10_0000 | (whole.len() - 100), 0]);
        bench.write(TX + TAIL, 4, 3);
        assert!(bench.emitted.frames.iter().map(|frame| &frame.bytes).eq([&expected]));
        assert_eq!(bench.memory[32 + STATUS_AT], DONE);
    }
}

#[test]
fn a_large_segment_arrives_in_parts_that_wait_for_buffers() {
    let (mut bench, (_, frame)) = (started(), large(false, 20_000, 1400));
    assert!(bench.accept(DeviceInput::Frame(&frame)));
    for (number, part) in LargeSegment::parse(&frame).unwrap().parts(&frame).enumerate() {
        describe(&mut bench, number % 8, [BUFFER, 0, 0, 0]);
        bench.write(RX + TAIL, 4, (number as u32 + 1) % 8);
        assert!(
            bench.memory[BUFFER..].starts_with(&part) && tso::is_right(&part),
            "part {number}"
        );
    }
    (0..receive::WAITING_MAX + 3).for_each(|_| _ = bench.accept(DeviceInput::Frame(&frame[..60])));
    assert_eq!([bench.read(MISSED, 4), bench.read(MISSED, 4)], [3, 0]);
    // A receiver that is disabled forgets them.
    let head = bench.read(RX + HEAD, 4);
    for (register, value) in [(RCTL, 0), (RCTL, ENABLED), (RX + TAIL, (head + 3) % 8)] {
        bench.write(register, 4, value);
    }
    assert_eq!(bench.read(RX + HEAD, 4), head);
}

#[test]
fn jumbo_frames_leave_and_arrive_if_the_driver_takes_long_packets() {
    let (mut bench, frame) = (started(), vec![4; 9014]);
    let saved = bench.device.save();
    bench.device = E1000::with_mtu(MAC, tso::Mtu::Jumbo);
    bench.device.restore(&saved).unwrap();
    bench.memory[BUFFER..][..frame.len()].copy_from_slice(&frame);
    describe(&mut bench, 0, [BUFFER, 0, 0x0100_0000 | frame.len(), 0]);
    bench.write(TX + TAIL, 4, 1);
    assert!(bench.emitted.frames.iter().map(|sent| &sent.bytes).eq([&frame]));

    (0..7).for_each(|number| describe(&mut bench, number, [0x8000 + 2048 * number, 0, 0, 0]));
    bench.write(RX + TAIL, 4, 7);
    for (long_packets, buffers) in [(0, 0), (1 << 5, 5)] {
        bench.write(RCTL, 4, ENABLED | 1 << 26 | long_packets);
        bench.accept(DeviceInput::Frame(&frame));
        assert_eq!(bench.read(RX + HEAD, 4), buffers);
    }
    assert!(bench.memory[0x8000..].starts_with(&frame));
}

/// A jumbo frame leaves from two buffers, and another one waits until the ring has five. Returns the digest after each step.
fn exchange_jumbo_frames(is_cut: bool) -> Vec<blake3::Hash> {
    let new = || E1000::with_mtu(MAC, tso::Mtu::Jumbo);
    let (mut bench, frame, mut digests) = (started(), vec![4; 9014], Vec::new());
    let mut write = |bench: &mut Bench<E1000>, register, value| {
        if is_cut {
            bench.restore_into(new());
        }
        bench.write(register, 4, value);
        digests.push(bench.digest());
    };
    bench.restore_into(new());
    bench.memory[BUFFER..][..frame.len()].copy_from_slice(&frame);
    describe(&mut bench, 0, [BUFFER, 0, 5000, 0]);
    describe(&mut bench, 1, [BUFFER + 5000, 0, 0x0100_0000 | (frame.len() - 5000), 0]);
    (1..=2).for_each(|tail| write(&mut bench, TX + TAIL, tail));
    assert!(bench.emitted.frames.iter().map(|sent| &sent.bytes).eq([&frame]));

    (0..7).for_each(|number| describe(&mut bench, number, [0x8000 + 2048 * number, 0, 0, 0]));
    write(&mut bench, RCTL, ENABLED | 1 << 26 | 1 << 5);
    bench.accept(DeviceInput::Frame(&frame));
    for (tail, head) in [(4, 0), (5, 5), (7, 5)] {
        write(&mut bench, RX + TAIL, tail);
        assert_eq!(bench.read(RX + HEAD, 4), head);
    }
    assert!(bench.memory[0x8000..].starts_with(&frame));
    digests
}

#[test]
fn jumbo_frames_are_the_same_twice_and_when_restored() {
    let first = exchange_jumbo_frames(false);
    assert_eq!(exchange_jumbo_frames(false), first);
    assert_eq!(exchange_jumbo_frames(true), first);
}

#[test]
fn a_negotiation_outlasts_a_reset_of_the_mac() {
    let mut bench = started();
    for (register, value) in [(CTRL, RESET_PHY), (CTRL, RESET), (IMS, LINK_CHANGED)] {
        bench.write(register, 4, value);
    }
    assert_eq!((bench.pass(1_000_000_000), bench.read(RCTL, 4)), (1, 0));
}

#[test]
fn a_full_ring_takes_agreed_time() {
    let mut bench = started();
    (0..4096).for_each(|number| describe(&mut bench, number, [0, 0, 0x0100_ffff, 0]));
    bench.write(TX + LENGTH, 4, 16 * 4096);
    bench.write(TX + TAIL, 4, 100);
    assert_eq!(bench.read(TX + HEAD, 4), 31);
    bench.pass(3_000_000);
    assert_eq!((bench.read(TX + HEAD, 4), bench.device.next_event()), (100, None));
    assert_eq!(bench.emitted.frames, [], "they are jumbo frames");
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let others = [
        CTRL,
        EECD,
        EERD,
        MDIC,
        ICR,
        ICS,
        IMS,
        RCTL,
        RXCSUM,
        PORT_ADDRESS,
        PORT_DATA,
    ];
    let of_rings = [RX, TX].map(|ring| [0, 4, LENGTH, HEAD, TAIL].map(|offset| ring + offset));
    let register = prop::sample::select([&others, of_rings.as_flattened()].concat());
    let step = prop_oneof![
        2 => register.clone().prop_map(|register| Step::Read(register, 4)),
        2 => (register, prop_oneof![0..9u32, any::<u32>()]).prop_map(|(register, value)| Step::Write(register, 4, value)),
        4 => (prop::sample::select(&[RX, TX]), 0..9u32).prop_map(|(ring, tail)| Step::Write(ring + TAIL, 4, tail)),
        1 => (0..200_000_000u64).prop_map(Step::Pass),
    ];
    prop::collection::vec(step, 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn any_driver_and_any_saved_state(steps in steps(), descriptors: [[u32; 4]; 8], place: prop::sample::Index, byte: u8) {
        let frame = large(false, 1500, 700).1;
        let mut bench = started();
        bench.accept(DeviceInput::Frame(&frame));
        bench.memory[BUFFER..][..frame.len()].copy_from_slice(&frame);
        for (number, words) in descriptors.into_iter().enumerate() {
            let [a, b, c, d] = words.map(|word| word as usize);
            describe(&mut bench, number, if a % 4 == 0 { [a >> 2, b, c & 0xff1f_ffff, d] } else { [BUFFER, 0, c & 0xff10_03ff, d] });
        }
        let mut saved = bench.device.save();
        let make = || E1000 { state: decode_state(VERSION, &saved).unwrap(), ..E1000::new(MAC) };
        same_with_memory(make, AgreedTime(0), &bench.memory[..0x2000], &steps);
        *place.get_mut(&mut saved[..80]) = byte;
        survives(E1000::new(MAC), &saved, &steps);
    }
}
