//! The time that the gateway tells: a guest that only sleeps, and questions that it could have sent.

use std::net::Ipv4Addr;

use nat::packet::ethernet::Frame;
use nat::packet::ntp::{CLIENT, Message, PORT, Timestamp};
use nat::packet::udp;
use quorate_protocol::log::{Grant, Input, InputId, Term};

use super::*;

const MS: u64 = 1_000_000;
const START: AgreedTime = AgreedTime(1_700_000_000_000_000_000);
const GUEST: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
const GUEST_MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
const GATEWAY_MAC: [u8; 6] = [2, 0, 0, 0, 0, 2];

/// A firmware that sleeps, as an ELF file: header, one segment for address 0, and in it stack, start, and `wfi; b .-2`.
fn sleeper() -> Vec<u8> {
    let identification = [0x464c_457f, 0x0001_0101, 0, 0];
    let header = [0x0028_0002, 1, 9, 52, 0, 0x0500_0000, 0x0020_0034, 0x0028_0001, 0];
    let segment = [1, 84, 0, 0, 12, 12, 5, 4];
    let program = [0x2000_1000, 0x0000_0009, 0xe7fd_bf30];
    let words = identification.iter().chain(&header).chain(&segment).chain(&program);
    words.flat_map(|word: &u32| word.to_le_bytes()).collect()
}

fn definition() -> Definition {
    Definition {
        choices: Default::default(),
        cd: None,
        board: "mps2-an385".into(),
        boot: machine::Boot::Firmware(sleeper()),
        ram_bytes: 0,
        macs: vec![GUEST_MAC],
        disks: vec![],
        added: vec![],
        seed: [0; 32],
        start: machine::AgreedTime(START.0),
        options: machine::BoardOptions::default(),
    }
}

fn network() -> [NetworkConfig; 1] {
    [NetworkConfig::Nat(nat::Config {
        guest: "10.77.0.2/24".parse().unwrap(),
        guest_mac: GUEST_MAC,
        gateway: GATEWAY,
        gateway_mac: GATEWAY_MAC,
        external: vec![Ipv4Addr::new(203, 0, 113, 10)],
        prefix: None,
        forward: Vec::new(),
        dns: Vec::new(),
        flows_max: 10,
    })]
}

struct Run {
    guest: Guest,
    last: Entry,
    sequence: u64,
}

impl Run {
    fn new() -> Run {
        let last = Entry::genesis([7; 32], START);
        let guest = Guest::new(&definition(), &network(), None, &last).unwrap();
        Run {
            guest,
            last,
            sequence: 0,
        }
    }

    /// An entry that lets 50 ms pass, with what real time is if that is said. The guest asks for the time `asks_ms` after its
    /// beginning. What entered the guest, and when.
    fn entry(&mut self, ahead_ns: Option<i64>, asks_ms: Option<u64>) -> (Vec<machine::Input>, AgreedTime) {
        let inputs = ahead_ns.map(|ahead_ns| {
            self.sequence += 1;
            let id = InputId {
                origin: NodeId(0),
                incarnation: 1,
                sequence: self.sequence,
            };
            let payload = Payload::RealTime { ahead_ns };
            Input { id, payload }
        });
        let began = self.guest.time();
        let until = AgreedTime(self.last.grant.until.0 + 50 * MS);
        let grant = Grant { ticks: 1000, until };
        let entry = Entry::after(&self.last, Term(1), 1, inputs.into_iter().collect(), grant);
        let begun = self.guest.begin(&entry);
        let entered = begun.entry.inputs.clone();
        let mut outputs = self.guest.machine_mut().apply(&begun.entry);
        outputs.frames.extend(asks_ms.map(|ms| question(began.0 + ms * MS)));
        self.guest.finish(&entry, begun, outputs);
        self.last = entry;
        (entered, began)
    }
}

/// The guest's clock is agreed time: that is what its stamp says.
fn question(at_ns: u64) -> machine::FrameOut {
    let question = Message {
        version: 4,
        mode: CLIENT,
        transmit: Timestamp::from_unix_ns(at_ns),
        ..Message::default()
    };
    let bytes = Frame {
        destination: GATEWAY_MAC,
        source: GUEST_MAC,
        ethertype: etherparse::EtherType::IPV4,
        payload: &udp::emit((GUEST.into(), 4000), (GATEWAY.into(), PORT), &question.emit()),
    };
    machine::FrameOut {
        nic: 0,
        at: machine::AgreedTime(at_ns),
        bytes: bytes.emit(),
    }
}

/// What a client takes from the answer that entered at `at` (RFC 5905 section 8): how far its clock is behind, and how long
/// the answer was on its way, in nanoseconds.
fn measured(inputs: &[machine::Input], at: AgreedTime) -> (i64, i64) {
    let [machine::Input::Frame { bytes, .. }] = inputs else {
        panic!("one answer, not {inputs:?}")
    };
    let answer = Message::parse(&Frame::parse(bytes).unwrap().payload[28..]).unwrap();
    let (t1, t2, t3) = (answer.origin, answer.receive, answer.transmit);
    let t4 = Timestamp::from_unix_ns(at.0);
    let between = |from: Timestamp, to: Timestamp| i128::from(to.0.wrapping_sub(from.0).cast_signed());
    let ns = |difference: i128| ((difference * 1_000_000_000 + (1 << 31)) >> 32) as i64;
    (
        ns((between(t1, t2) + between(t4, t3)) / 2),
        ns(between(t1, t4) - between(t2, t3)),
    )
}

#[test]
fn a_client_measures_exactly_what_the_log_says() {
    let mut run = Run::new();
    run.entry(None, Some(3));
    let (inputs, at) = run.entry(None, Some(49));
    assert_eq!(measured(&inputs, at), (0, 0), "nothing is said yet: agreed time");
    // What is said while the answer waits counts for all of it.
    for ahead_ns in [595_000_000_123, -2_000_000_001, 0] {
        let (inputs, at) = run.entry(Some(ahead_ns), Some(1));
        assert_eq!(measured(&inputs, at), (ahead_ns, 0));
    }
    run.entry(None, None);
    assert_eq!(run.entry(None, None).0, []);
}

#[test]
fn a_guest_that_asks_for_the_time_is_deterministic_cut_anywhere() {
    let script = [
        (None, Some(3)),
        (Some(7), Some(20)),
        (None, None),
        (Some(-5), None),
        (None, Some(0)),
        (None, None),
    ];
    let digests = |cut: Option<usize>| {
        let mut run = Run::new();
        let steps = script.iter().enumerate().map(|(step, (ahead_ns, asks_ms))| {
            let entered = run.entry(*ahead_ns, *asks_ms);
            if cut == Some(step) {
                let saved = run.guest.save();
                run.guest = Guest::restore(&definition(), &network(), &saved).unwrap();
            }
            (entered, run.guest.digest())
        });
        steps.collect::<Vec<_>>()
    };
    let whole = digests(None);
    assert_eq!(digests(None), whole);
    (0..script.len()).for_each(|cut| assert_eq!(digests(Some(cut)), whole, "cut after {cut}"));
    // What is known of real time, and a question that waits, are part of the state.
    let digest = |ahead_ns, asks_ms| {
        let mut run = Run::new();
        run.entry(ahead_ns, asks_ms);
        (run.guest.digest().digest, run.guest.chain())
    };
    assert_ne!(digest(None, Some(1)).0, digest(None, Some(2)).0);
    assert_eq!(digest(None, Some(1)).1, digest(None, Some(2)).1);
}
