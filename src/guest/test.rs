//! A guest whose machine fails. The machine makes no mistake that could be used, so the trace of its device accesses panics, where
//! a device would.

mod change;
mod linux;
mod seats;
mod time;
mod visitors;

use machine::bus::{Access, Operation};
use machine::{Boot, Definition};

use super::*;
use crate::log::order::Session;
use crate::log::signing::NodeKey;
use crate::log::{Button, Grant, Input, InputId, Operator, Term};

/// Agreed time of an entry, and instructions it grants.
const ENTRY_NS: u64 = 300_000_000;
const ENTRY_TICKS: u64 = 20_000;

/// The guest's program: it prints what it reads from its serial port.
const ECHO: [u32; 8] = [
    0xd2a1_2001, // mov x1, #0x9000000  the UART
    0x5280_6022, // mov w2, #0x301      on, to send and to receive
    0xb900_3022, // str w2, [x1, #0x30]
    0xb940_1820, // ldr w0, [x1, #0x18]
    0x3727_ffe0, // tbnz w0, #4, .-4    nothing there
    0xb940_0020, // ldr w0, [x1]
    0xb900_0020, // str w0, [x1]
    0x17ff_fffc, // b .-16
];

/// A board that runs it.
pub(crate) fn definition() -> Definition {
    let mut kernel = vec![0; 64];
    kernel[..4].copy_from_slice(&0x1400_0010_u32.to_le_bytes()); // b .+64
    kernel[16..24].copy_from_slice(&4096_u64.to_le_bytes()); // image_size
    kernel[24] = 0xa; // pages of 4 KiB, anywhere in memory
    kernel[0x38..0x3c].copy_from_slice(b"ARM\x64");
    kernel.extend(ECHO.iter().flat_map(|instruction| instruction.to_le_bytes()));
    Definition {
        board: "virt-arm64".into(),
        boot: Boot::Linux {
            kernel: kernel.into(),
            initramfs: vec![],
            command_line: String::new(),
        },
        ram_bytes: 32 << 20,
        macs: vec![],
        disks: vec![],
        added: vec![],
        seed: [0; 32],
        start: machine::AgreedTime(0),
        options: machine::BoardOptions::default(),
    }
}

/// Lets the machine fail when its guest prints `!`.
pub(crate) fn make_fragile(guest: &mut Guest) {
    guest.machine_mut().set_trace(Some(Box::new(|access: &Access| {
        let loud = access.operation == Operation::Write(u32::from(b'!'));
        assert!(!loud, "no guest may be that loud");
    })));
}

pub(crate) fn typed(text: &str) -> Payload {
    let bytes = text.as_bytes().to_vec();
    Payload::Serial { port: 0, bytes }
}

/// A log that is made up entry by entry.
pub(crate) struct Story {
    pub(crate) last: Entry,
    offered: u64,
}

impl Story {
    pub(crate) fn new() -> Story {
        let last = Entry::genesis([7; 32], AgreedTime(0));
        Story { last, offered: 0 }
    }

    /// The next entry: what these nodes offered.
    pub(crate) fn entry(&mut self, payloads: Vec<(u16, Payload)>) -> Entry {
        let inputs = payloads.into_iter().map(|(node, payload)| {
            self.offered += 1;
            let id = InputId {
                origin: NodeId(node),
                incarnation: self.offered, // each input is the first of a new start
                sequence: 1,
            };
            Input { id, payload }
        });
        let grant = Grant {
            ticks: ENTRY_TICKS,
            until: AgreedTime(self.last.grant.until.0 + ENTRY_NS),
        };
        let id = u128::from(self.last.index.0) + 1;
        self.last = Entry::after(&self.last, Term(1), id, inputs.collect(), grant);
        self.last.clone()
    }
}

fn fresh(genesis: &Entry) -> Guest {
    let mut guest = Guest::new(&definition(), &[NetworkConfig::L2], None, genesis).unwrap();
    make_fragile(&mut guest);
    guest
}

/// What a node would say of an entry: serial output, whether it votes, why the machine stopped, and its digest.
type Said = (Vec<machine::SerialOut>, bool, Option<Stopped>, StateDigest);

/// A guest that is saved after any of the `entries`, and restored, says the same of the rest.
fn assert_cut_anywhere(genesis: &Entry, entries: &[Entry], said: &[Said]) {
    for cut in 0..entries.len() {
        let mut guest = fresh(genesis);
        entries[..cut].iter().for_each(|entry| drop(guest.apply(entry)));
        let saved = guest.save();
        let mut guest = Guest::restore(&definition(), &[NetworkConfig::L2], &saved).unwrap();
        make_fragile(&mut guest);
        let rest: Vec<_> = entries[cut..].iter().map(|entry| apply(&mut guest, entry)).collect();
        assert!(rest == said[cut..], "cut after {cut}");
    }
}

fn apply(guest: &mut Guest, entry: &Entry) -> Said {
    let outcome = guest.apply(entry);
    let stopped = guest.stopped().cloned();
    assert!(stopped.is_none() || outcome.activity == Activity::Stopped);
    (outcome.serial, outcome.vote, stopped, guest.current_digest())
}

/// The headline, with failures: the log says the same on every node, and on one that starts from any state in between.
#[test]
fn a_failure_is_agreed_state() {
    let mut story = Story::new();
    let genesis = story.last.clone();
    let said = [
        vec![typed("well")],
        vec![typed("oh!no")],
        vec![typed("is there")],
        vec![],
        vec![typed("anybody"), Payload::Button(Button::Reset), typed("yes")],
        vec![typed("again!")],
        vec![Payload::Button(Button::Reset), typed("and again!")],
        vec![Payload::Snapshot { uploader: NodeId(0) }],
        vec![Payload::Button(Button::Reset)],
        vec![typed("well")],
    ];
    let entries = said.map(|payloads| story.entry(payloads.into_iter().map(|payload| (0, payload)).collect()));
    let mut guest = fresh(&genesis);
    let reference: Vec<_> = entries.iter().map(|entry| apply(&mut guest, entry)).collect();

    let stopped = reference
        .iter()
        .map(|(_, _, stopped, _)| Some(stopped.as_ref()?.index.0));
    let expected = [
        None,
        Some(2),
        Some(2),
        Some(2),
        None,
        Some(6),
        Some(7),
        Some(7),
        None,
        None,
    ];
    assert_eq!(stopped.collect::<Vec<_>>(), expected);
    let (serial, vote, stopped, _) = &reference[1];
    assert_eq!(serial[0].bytes, b"oh!", "what it did before is done");
    assert!(vote, "nodes tell each other at once");
    assert!(stopped.as_ref().unwrap().why.ends_with(": no guest may be that loud"));

    assert_cut_anywhere(&genesis, &entries, &reference);
}

/// It may still reach the database, and append as sequencer what it likes.
#[test]
fn an_evicted_node_has_no_part_in_the_guest() {
    let mut story = Story::new();
    let genesis = story.last.clone();
    let vote = |node, of| {
        let (index, digest, nodes) = (Index(1), [of; 32], 3);
        (node, Payload::Digest { index, digest, nodes })
    };
    let said = [
        vec![(2, typed("a"))],
        vec![vote(0, 7), vote(1, 7), vote(2, 8), (2, typed("b"))],
        vec![(2, typed("c")), (2, Payload::Button(Button::Reset)), (1, typed("d"))],
        vec![(0, Payload::Readmit { node: NodeId(2) }), (2, typed("e"))],
    ];
    let entries = said.map(|inputs| story.entry(inputs));
    let mut guest = fresh(&genesis);
    let reference: Vec<_> = entries.iter().map(|entry| apply(&mut guest, entry)).collect();
    let printed = reference.iter().flat_map(|(serial, ..)| serial);
    let printed: Vec<u8> = printed.flat_map(|out| out.bytes.clone()).collect();
    assert_eq!(printed, b"ade");
    assert_cut_anywhere(&genesis, &entries, &reference);
}

/// A checkpoint of a machine that failed is one like others.
#[test]
fn a_checkpoint_holds_the_failure() {
    let mut story = Story::new();
    let mut guest = fresh(&story.last);
    guest.apply(&story.entry(vec![(0, typed("oh!"))]));
    guest.apply(&story.entry(vec![(0, Payload::Snapshot { uploader: NodeId(0) })]));
    let digest = guest.current_digest();
    let mut assembly = GuestAssembly::new(&definition(), &[NetworkConfig::L2], &guest.describe()).unwrap();
    for block in guest.changed_since(None) {
        let contents = block.contents.map(|held| held.bytes());
        assembly.put(block.space, block.number, contents.as_deref()).unwrap();
    }
    let mut again = assembly.finish().unwrap();
    assert_eq!((again.current_digest(), again.stopped()), (digest, guest.stopped()));
    assert!(again.stopped().is_some());
}

/// Where only one node's machine fails, its state is another one, and it is put out as for any other difference.
#[test]
fn one_that_fails_alone_is_evicted() {
    let mut story = Story::new();
    let mut guests = [0, 1, 2].map(|_| fresh(&story.last));
    guests[..2]
        .iter_mut()
        .for_each(|guest| guest.machine_mut().set_trace(None));
    let mut votes = Vec::new();
    let mut evicted = Vec::new();
    for payload in [typed("oh!"), typed("no"), typed("matter"), typed("more"), typed("then")] {
        let entry = story.entry(std::iter::once((0, payload)).chain(votes.drain(..)).collect());
        for (node, guest) in (0..).zip(&mut guests) {
            let outcome = guest.apply(&entry);
            let out = outcome.turns.iter().filter(|turn| matches!(turn, Turn::Evicted(..)));
            evicted.extend(out.cloned());
            if outcome.vote {
                let StateDigest { index, digest } = guest.current_digest();
                let nodes = 3;
                votes.push((node, Payload::Digest { index, digest, nodes }));
            }
        }
    }
    assert!(
        evicted.len() >= 3 && evicted.iter().all(|turn| matches!(turn, Turn::Evicted(NodeId(2), _))),
        "{evicted:?}"
    );
    let stopped = guests.map(|guest| guest.stopped().is_some());
    assert_eq!(stopped, [false, false, true]);
}

/// What no operator signed reaches neither the machine nor its record of a failure.
#[test]
fn only_operators_type_and_reset() {
    let mut story = Story::new();
    let genesis = story.last.clone();
    let key = || NodeKey::new([1; 32]);
    let (name, listed) = ("alice".to_owned(), key().public());
    let alice = Operator { name, key: listed };
    let mut guest = fresh(&genesis);
    let mut entries = vec![story.entry(vec![(0, Payload::Operators(vec![alice]))])];
    let mut said = vec![apply(&mut guest, &entries[0])];
    let anchor = guest.roll().operators().anchor().unwrap();
    let mut session = Session::new("alice".to_owned(), key(), 5);
    let mut order = |act| Payload::Order(Box::new(session.sign(anchor, act)));
    let mut types = |text: &str| {
        let (port, bytes) = (0, text.as_bytes().to_vec());
        order(Act::Type { port, bytes })
    };
    let (yes, fails) = (types("yes"), types("!"));
    let again = order(Act::Press(Button::Reset));
    for payloads in [
        vec![typed("no"), yes, typed("no")],
        vec![fails],
        vec![Payload::Button(Button::Reset)],
        vec![again],
        vec![typed("no")],
    ] {
        let entry = story.entry(payloads.into_iter().map(|payload| (0, payload)).collect());
        said.push(apply(&mut guest, &entry));
        entries.push(entry);
    }
    let printed = said.iter().flat_map(|(serial, ..)| serial).flat_map(|out| &out.bytes);
    assert_eq!(printed.copied().collect::<Vec<u8>>(), b"yes!");
    let stopped: Vec<bool> = said.iter().map(|(_, _, stopped, _)| stopped.is_some()).collect();
    assert_eq!(stopped, [false, false, true, true, false, false]);
    assert_cut_anywhere(&genesis, &entries, &said);
}

#[test]
fn only_operators_shut_down() {
    let key = || NodeKey::new([1; 32]);
    let (name, listed) = ("alice".to_owned(), key().public());
    let alice = Operator { name, key: listed };
    for operators in [vec![], vec![alice]] {
        let mut story = Story::new();
        let mut guest = fresh(&story.last);
        // The button's edge, as the guest finds it after an entry with this input; and what an operator signs with then.
        let mut after = |payload| {
            guest.apply(&story.entry(vec![(0, payload)]));
            let devices = guest.machine().devices();
            let (_, gpio) = devices.iter().find(|(name, _)| *name == "pl061").unwrap();
            (gpio["edges"] != 0, guest.roll().operators().anchor())
        };
        let needs_order = !operators.is_empty();
        let (pressed, anchor) = after(Payload::Operators(operators));
        assert!(!pressed);
        assert_eq!(after(Payload::Button(Button::Power)).0, !needs_order);
        if needs_order {
            let mut session = Session::new("alice".to_owned(), key(), 5);
            let order = session.sign(anchor.unwrap(), Act::Press(Button::Power));
            assert!(after(Payload::Order(Box::new(order))).0);
        }
    }
}
