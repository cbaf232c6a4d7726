use super::*;
use crate::log::Button;
use crate::log::Index;

const MS: u64 = 1_000_000;

fn offers(count: usize) -> Offers {
    let mut offers = Offers::new(NodeId(2), 5, 100);
    for n in 0..count {
        offers.push(Payload::frame(vec![n as u8])).expect("room");
    }
    offers
}

/// Everything that is offered now.
fn all(offers: &mut Offers, now_ms: u64) -> Vec<Input> {
    let offered = std::iter::from_fn(|| offers.next_offer(Mono(now_ms * MS)));
    offered.flatten().collect()
}

fn sequences(batch: &[Input]) -> Vec<u64> {
    batch.iter().map(|input| input.id.sequence).collect()
}

fn id(sequence: u64) -> InputId {
    InputId {
        origin: NodeId(2),
        incarnation: 5,
        sequence,
    }
}

#[test]
fn a_transfer_gives_way_to_short_messages_if_that_helps_them() {
    let [ack, short] = [&b""[..], b"?"].map(|data| {
        let (mut packet, ip) = (Vec::new(), etherparse::PacketBuilder::ipv4([1; 4], [2; 4], 9));
        ip.tcp(1, 2, 3, 4).ack(5).write(&mut packet, data).expect("it is short");
        Payload::frame(packet)
    });
    let long = Payload::frame(vec![0; crate::log::INPUT_BYTES_MAX]);
    for (append_ms, beside, segments) in [
        (1, &long, 23),
        (1, &ack, 23),
        (1, &short, 1),
        (10, &short, 5),
        (30, &short, 31),
    ] {
        let (mut offers, now) = (offers(1), Mono(append_ms * MS));
        all(&mut offers, 0);
        offers.observe(&long, now);
        offers.observe(beside, now);
        assert_eq!(offers.acknowledge(id(1), now), Ok(true));
        (0..40).for_each(|_| offers.push(long.clone()).expect("room"));
        assert_eq!(all(&mut offers, append_ms).len(), segments, "{append_ms} ms");
    }
}

#[test]
fn offered_once_until_something_changes() {
    let mut offers = offers(3);
    assert_eq!(sequences(&all(&mut offers, 0)), [1, 2, 3]);
    assert_eq!(sequences(&all(&mut offers, 0)), [0; 0]);
    assert_eq!(offers.acknowledge(id(1), Mono(10)), Ok(true));
    offers.start_over();
    assert_eq!(sequences(&all(&mut offers, 20)), [2, 3]);
}

#[test]
fn offered_again_when_nothing_moves_and_less_and_less_often() {
    let mut offers = offers(1);
    let mut times = Vec::new();
    for ms in 0..4000 {
        if !all(&mut offers, ms).is_empty() {
            times.push(ms);
        }
    }
    assert_eq!(times, [0, 200, 600, 1400, 3000]);
}

#[test]
fn too_many_or_too_large_is_refused() {
    let mut offers = offers(100);
    assert!(offers.push(Payload::frame(vec![0])).is_err());
    assert!(
        Offers::new(NodeId(0), 1, 10)
            .push(Payload::frame(vec![0; 70_000]))
            .is_err()
    );
}

/// Full of large frames, as many offered as may be.
fn flooded() -> Offers {
    let mut offers = Offers::new(NodeId(2), 5, 4096);
    while offers.push(Payload::frame(vec![0; 60_000])).is_ok() {}
    let offered = all(&mut offers, 0).len();
    assert_eq!(offered, FRAMES_WINDOW_BYTES[0] / 60_032, "the window is bounded");
    offers
}

#[test]
fn a_vote_is_taken_and_offered_before_frames_that_wait() {
    let mut offers = flooded();
    let vote = Payload::Digest {
        index: Index(9),
        digest: [7; 32],
        nodes: 3,
    };
    offers.push(vote.clone()).expect("room that frames cannot use");
    let batch = all(&mut offers, 0);
    assert_eq!(batch.len(), 1, "frames have used up their window");
    assert_eq!(batch[0].payload, vote);
    assert_eq!(batch[0].id, id(FRAMES_WINDOW_BYTES[0] as u64 / 60_032 + 1));
}

#[test]
fn numbers_stay_and_have_no_gaps() {
    let mut offers = flooded();
    let on_offer = FRAMES_WINDOW_BYTES[0] as u64 / 60_032;
    offers.push(Payload::Button(Button::Reset)).expect("room");
    offers.start_over();
    let again = all(&mut offers, 0);
    assert_eq!(sequences(&again), (1..=on_offer + 1).collect::<Vec<_>>());
    assert_eq!(
        again.last().map(|input| &input.payload),
        Some(&Payload::Button(Button::Reset))
    );
    for sequence in 1..=on_offer + 1 {
        assert_eq!(offers.acknowledge(id(sequence), Mono(0)), Ok(true));
    }
    assert_eq!(all(&mut offers, 0)[0].id, id(on_offer + 2));
}

#[test]
fn control_inputs_are_bounded_too() {
    let mut offers = Offers::new(NodeId(0), 1, 4096);
    let typed = || Payload::Serial {
        port: 0,
        bytes: vec![0; 60_000],
    };
    let count = (0..).take_while(|_| offers.push(typed()).is_ok()).count();
    assert_eq!(count, CONTROL_BYTES_MAX / 60_032);
    assert_eq!(all(&mut offers, 0).len(), CONTROL_WINDOW_BYTES / 60_032);
    assert!(offers.push(Payload::frame(vec![0; 60])).is_ok());
}

/// A sequencer may have appended an offer that is repeated: with other limits, half of it would be in the log.
#[test]
fn an_offer_is_repeated_as_it_was() {
    let mut offers = offers(2);
    let first = offers.next_offer(Mono(0));
    offers.push(Payload::frame(vec![9])).expect("room");
    let second = offers.next_offer(Mono(0));
    assert_eq!(first.as_deref().map(sequences), Some(vec![1, 2]));
    offers.start_over();
    assert_eq!(
        (offers.next_offer(Mono(0)), offers.next_offer(Mono(0))),
        (first, second)
    );
    for sequence in 1..=3 {
        assert_eq!(offers.acknowledge(id(sequence), Mono(0)), Ok(true));
    }
    assert!(offers.ends.is_empty());
}

#[test]
fn somebody_with_our_name_is_noticed() {
    let mut offers = offers(2);
    all(&mut offers, 0);
    assert!(offers.acknowledge(id(2), Mono(0)).is_err());
    assert_eq!(
        offers.acknowledge(
            InputId {
                incarnation: 4,
                ..id(9)
            },
            Mono(0)
        ),
        Ok(false)
    );
}

#[test]
fn bulk_shares_a_signature_only_where_nobody_waits_behind_it() {
    let long = Payload::frame(vec![0; 65_000]);
    let cases = [
        (1, 1 << 20, None, 6),
        (1, 1 << 16, None, 1),
        (1, 1 << 20, Some(1 << 20), 1),
        (30, 1 << 20, None, 1),
    ];
    for (append_ms, entry_bytes, link, segments) in cases {
        let (mut offers, now) = (offers(1).with_limits(entry_bytes, link), Mono(append_ms * MS));
        all(&mut offers, 0);
        offers.observe(&long, now);
        assert_eq!(offers.acknowledge(id(1), now), Ok(true));
        (0..40).for_each(|_| offers.push(long.clone()).expect("room"));
        let (inputs, signature) = (offers.next_offer(now).expect("some wait"), None);
        assert_eq!(inputs.len(), segments);
        assert!(Offer { inputs, signature }.is_sound(NodeId(2)));
    }
}

#[test]
fn only_the_very_offer_that_was_signed_is_recognized() {
    use crate::log::signing::{Keys, NodeKey, PublicKeys};
    let keys = Keys::new((NodeId(2), NodeKey::new([1; 32])), PublicKeys::default(), [0; 32]);
    let mut offers = offers(2);
    let inputs = all(&mut offers, 0);
    let signature = keys.sign_offer(&inputs);
    assert!(!offers.has_signed(&inputs, &signature));
    offers.note_signed(&Offer {
        inputs: inputs.clone(),
        signature: Some(signature),
    });
    assert!(offers.has_signed(&inputs, &signature));
    assert!(!offers.has_signed(&inputs, &Signature::default()));
    offers.push(Payload::frame(vec![2])).expect("room");
    let longer = [inputs.clone(), all(&mut offers, 0)].concat();
    let mut altered = inputs.clone();
    altered[1].payload = Payload::frame(vec![7]);
    for other in [
        &inputs[..0],
        &inputs[..1],
        &inputs[1..],
        &longer,
        &longer[1..],
        &altered,
    ] {
        assert!(!offers.has_signed(other, &signature), "{other:?}");
    }
    assert_eq!(offers.acknowledge(id(1), Mono(0)), Ok(true));
    assert!(offers.signed.is_empty());
}

#[test]
fn packets_are_joined_until_they_have_a_number_and_leave_no_bytes_behind() {
    let frame = |bytes| Payload::frame(crate::replica::coalesce::tests::packet(false, bytes));
    let (mut offers, mut offered) = (offers(0), Vec::new());
    for batch in [[0..3000, 3000..6000], [6000..9000, 12_000..15_000]] {
        batch
            .into_iter()
            .for_each(|bytes| offers.push(frame(bytes)).expect("room"));
        offered.extend(all(&mut offers, 0).into_iter().map(|input| input.payload));
    }
    assert!(offered == [0..6000, 6000..9000, 12_000..15_000].map(frame));
    (1..=3).for_each(|sequence| assert_eq!(offers.acknowledge(id(sequence), Mono(MS)), Ok(true)));
    assert_eq!((offers.len(), offers.frames.bytes), (0, 0));
}
