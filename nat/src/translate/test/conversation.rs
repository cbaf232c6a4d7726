//! A long seeded conversation with every kind of packet, between few addresses, so that flows collide and the table is full.

use super::*;
use crate::testing::*;
use crate::{Config, Translated};

/// One call.
pub(super) enum Step {
    In(Vec<u8>, NodeId),
    Proved(Vec<u8>),
    Out(Vec<u8>),
    Advance,
    Change(Config),
}

/// SplitMix64.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let value = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((value ^ (value >> 31)) % end as u64) as usize
    }

    fn of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn packet(&mut self, from: End, to: End) -> Vec<u8> {
        let flags = self.of(&["S", "SA", "A", "A", "FA", "R", "RA"]);
        let (sequence, acknowledgment) = (self.of(&[1, 100, 101]), self.of(&[2, 101, 4_000_000_000]));
        let whole = |dice: &mut Dice, from: End, to: End| match dice.below(8) {
            0..=3 => tcp(from, to, flags, sequence, acknowledgment, &[7; 40]),
            4 | 5 => udp(from, to, &[7; 40]),
            6 => echo(from.0, to.0, dice.of(&[true, false]), 5000, &[7; 40]),
            _ => other(from.0, to.0, dice.of(&[47, 50, 136]), &[7; 40]),
        };
        let part = |dice: &mut Dice, packet: &[u8]| {
            let mut parts = fragments(packet, 24, dice.of(&[1, 2]));
            parts.swap_remove(dice.below(parts.len()))
        };
        let kind = if from.0.is_ipv6() { 1 } else { 3 };
        let (own, peers) = (whole(self, from, to), whole(self, to, from));
        match self.below(16) {
            0 => error(from.0, to.0, kind, 3, &peers, 100),
            1 => error(from.0, to.0, kind, 3, &part(self, &peers), 100),
            2 | 3 => part(self, &own),
            4 if from.0.is_ipv4() => with_header(own, |header| header[8] = 1),
            _ => own,
        }
    }

    fn step(&mut self) -> Step {
        let (external, guest, client) = self.of(&[
            (SHARED, GUEST, CLIENT),
            (SHARED, GUEST, CLIENT),
            (SECOND, GUEST, CLIENT),
            (SECOND, GUEST, SHARED),
            (GUEST6, GUEST6, CLIENT6),
            (SECOND6, SECOND6, GUEST6),
            (CLIENT, SECOND, GATEWAY),
        ]);
        let (port, peer) = (self.of(&[80, 53, 4000]), (client, self.of(&[5000, 53, 80])));
        match self.below(200) {
            0 => {
                let mut config = config();
                config.external.truncate(self.of(&[1, 2, 2]));
                config.forward.truncate(self.of(&[1, 4, 4]));
                Step::Change(config)
            }
            1..10 => Step::Advance,
            10..15 => Step::Proved(tcp(peer, (external, port), "A", 2, 77, &[])),
            15..110 => Step::In(self.packet(peer, (external, port)), NodeId(self.of(&[0, 1, 2]))),
            _ => Step::Out(from_guest(&self.packet((guest, port), peer))),
        }
    }
}

/// The calls of a seed, with their times.
pub(super) fn steps(seed: u64, count: usize) -> impl Iterator<Item = (Step, AgreedTime)> {
    let (mut dice, mut now) = (Dice(seed), 0);
    (0..count).map(move |_| {
        now += dice.of(&[0, 0, 0, 1, 1, 10, 300, 2_000]) * dice.of(&[1, 1, 1, 1, 1, 1, 1, 50]) * 1_000_000;
        (dice.step(), AgreedTime(now))
    })
}

/// Makes a call, and returns all that it hands out as text.
pub(super) fn call(nat: &mut Nat, step: &Step, now: AgreedTime) -> String {
    let done = match step {
        Step::In(packet, node) => nat.inbound(packet, *node, now),
        Step::Proved(packet) => nat.accept(packet, 1400, NODE, now),
        Step::Out(frame) => nat.outbound(frame, now),
        Step::Advance => return format!("{:?}", nat.advance(now)),
        Step::Change(config) => {
            *nat = nat.changed(config.clone(), nat.settings().options().clone()).unwrap();
            Translated::default()
        }
    };
    format!(
        "{:?}",
        (done.guest, done.world, done.moved, done.acknowledged, done.dropped)
    )
}

/// A hash over all outputs and saved states of some conversations.
fn hash_of(new: impl Fn() -> Nat) -> String {
    let mut hash = blake3::Hasher::new();
    for seed in 0..10 {
        let mut nat = new();
        for (step, now) in steps(seed, 2000) {
            hash.update(call(&mut nat, &step, now).as_bytes());
            hash.update(&nat.save()).update(&nat.digest());
        }
    }
    hash.finalize().to_hex()[..32].to_owned()
}

/// Logs of released versions replay only while this holds. The first hash is that of commit d552e9f. Behaviour that differs is a
/// new revision.
#[test]
fn each_revision_computes_what_it_was_released_with() {
    let first = hash_of(|| Nat::with(config(), crate::Options::FIRST).unwrap());
    assert_eq!(
        [first, hash_of(nat)],
        ["662a3d8d07cb1118bece749186a24330", "0af20279be5195764cd698fbfd20a7c0"]
    );
}

#[test]
fn twice_and_restored_after_every_call_it_computes_the_same() {
    let translated = crate::Options {
        rules: vec!["tcp/4000:80".parse().unwrap(), "esp".parse().unwrap()],
        mtu_bytes: 1280,
        external_ipv6: "2001:db8:51::7".parse().ok(),
        ..crate::Options::default()
    };
    for (seed, options) in (0..).zip([crate::Options::FIRST, crate::Options::default(), translated]) {
        let [mut one, mut two, mut restored] = [0; 3].map(|_| Nat::with(config(), options.clone()).unwrap());
        for (step, now) in steps(seed, 3000) {
            let outputs = [&mut one, &mut two, &mut restored].map(|nat| call(nat, &step, now));
            assert!(outputs[0] == outputs[1] && outputs[0] == outputs[2], "{outputs:?}");
            two.settle();
            restored = Nat::restore_with(one.settings().config().clone(), options.clone(), &restored.save()).unwrap();
            assert_eq!([two.digest(), restored.digest()], [one.digest(); 2]);
        }
        assert!(one.counters().displaced > 0 && one.counters().expired > 0);
    }
}
