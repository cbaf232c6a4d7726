//! A sequencer that lies wants to do what only an operator may do. Each of its tricks is in the log, and none counts.

use super::*;
use crate::log::order::Session;
use crate::log::signing::NodeKey;
use crate::log::{Act, AgreedTime, Anchor, Button, Chain, Grant, OfferSignature, Operator, Order};

const S: u64 = 1_000_000_000;

pub(super) fn operator(name: &str, secret: u8) -> Operator {
    let (name, key) = (name.to_owned(), NodeKey::new([secret; 32]).public());
    Operator { name, key }
}

pub(super) fn session(name: &str, secret: u8, number: u64) -> Session {
    Session::new(name.to_owned(), NodeKey::new([secret; 32]), number)
}

fn typing(text: &str) -> Act {
    let bytes = text.as_bytes().to_vec();
    Act::Type { port: 0, bytes }
}

/// Node 1, which follows the liar, node 0.
struct Stage {
    node: Node,
    /// The liar's inputs so far.
    said: u64,
}

impl Stage {
    /// All nodes list alice.
    fn new() -> Stage {
        let mut node = Node::new(1, 3);
        node.replica.settings.operators = vec![operator("alice", 1)];
        let node = make_follower(node.with_keys());
        let mut stage = Stage { node, said: 1 };
        let listed = Payload::Operators(vec![operator("alice", 1)]);
        let inputs = [1, 2].map(|origin| input(origin, 1, listed.clone()));
        stage.append(inputs.to_vec(), 0);
        stage.node.transcript();
        assert_eq!(stage.node.replica.cluster_state().operators().in_force().len(), 1);
        stage
    }

    /// The liar appends `inputs`; those of others with their signatures.
    fn append(&mut self, inputs: Vec<Input>, passes_ns: u64) {
        let others = inputs.iter().filter(|input| input.id.origin != NodeId(0));
        let offers = others.map(|input| OfferSignature {
            inputs: 1,
            signature: keys(input.id.origin.0).sign_offer(std::slice::from_ref(input)),
        });
        let offers = offers.collect();
        let end = self.node.replica.follower.end();
        let until = AgreedTime(end.grant.until.0 + passes_ns);
        let id = (Term(1), u128::from(end.index.0) + 100);
        let mut entry = Entry::by(NodeId(0), end, id, inputs, Grant { ticks: 0, until });
        keys(0).sign_entry(&mut entry, offers);
        now_or_never(self.node.log.append(entry.to_row())).expect("memory");
        self.node.peer(0, commit_notice(&entry.to_row()));
        self.node.settle();
    }

    /// The liar appends this as its own input. Returns what node 1 says of it.
    fn says(&mut self, payload: Payload) -> String {
        self.said += 1;
        self.append(vec![input(0, self.said, payload)], 0);
        self.node.only(&["ignored", "alice", "mallory", "fatal", "reload"])
    }

    fn orders(&mut self, order: &Order) -> String {
        self.says(Payload::Order(Box::new(order.clone())))
    }

    fn anchor(&self) -> Anchor {
        self.node
            .replica
            .cluster_state()
            .operators()
            .anchor()
            .expect("there are operators")
    }
}

#[test]
fn a_liar_cannot_invent_or_change_what_an_operator_does() {
    let mut stage = Stage::new();
    let anchor = stage.anchor();
    let (port, bytes) = (0, b"open".to_vec());
    for payload in [
        Payload::Serial { port, bytes },
        Payload::Button(Button::Reset),
        Payload::Resize(crate::log::Size::default()),
        Payload::Readmit { node: NodeId(2) },
    ] {
        assert_eq!(stage.says(payload), "ignored from 0: Unsigned");
    }
    let forged = session("alice", 2, 1).sign(anchor, typing("open"));
    assert_eq!(stage.orders(&forged), "ignored from 0: Forged");
    let mut changed = session("alice", 1, 1).sign(anchor, typing("do not open"));
    changed.act = typing("open");
    assert_eq!(stage.orders(&changed), "ignored from 0: Forged");
    // It makes itself an operator, and is the only one who says so.
    assert_eq!(stage.says(Payload::Operators(vec![operator("mallory", 3)])), "");
    let own = session("mallory", 3, 1).sign(anchor, typing("open"));
    assert_eq!(stage.orders(&own), "ignored from 0: Unknown");
    let real = session("alice", 1, 1).sign(anchor, typing("hello"));
    assert_eq!(stage.orders(&real), "alice: Typed");
}

#[test]
fn a_liar_cannot_repeat_reorder_or_move_orders() {
    let mut stage = Stage::new();
    let anchor = stage.anchor();
    let mut alice = session("alice", 1, 7);
    let pieces: Vec<Order> = ["a", "b", "c"]
        .map(|text| alice.sign(anchor, typing(text)))
        .into_iter()
        .collect();
    assert_eq!(stage.orders(&pieces[0]), "alice: Typed");
    assert_eq!(stage.orders(&pieces[0]), "ignored from 0: Misplaced");
    assert_eq!(stage.orders(&pieces[2]), "ignored from 0: Misplaced");
    assert_eq!(stage.orders(&pieces[1]), "");
    assert_eq!(stage.orders(&pieces[2]), "");
    let elsewhere = Anchor {
        chain: Chain([9; 32]),
        ..anchor
    };
    let of_another_machine = session("alice", 1, 8).sign(elsewhere, Act::Press(Button::Reset));
    assert_eq!(stage.orders(&of_another_machine), "ignored from 0: Expired");
}

/// It says that no real time has passed, and that does not help.
#[test]
fn a_liar_cannot_hold_an_order_back() {
    let mut stage = Stage::new();
    let order = session("alice", 1, 7).sign(stage.anchor(), typing("open"));
    (0..14).for_each(|_| stage.append(vec![], 9 * S));
    let ahead_ns = -(14 * 9 * S as i64);
    assert_eq!(stage.says(Payload::RealTime { ahead_ns }), "");
    assert_eq!(stage.orders(&order), "ignored from 0: Expired");
    let fresh = session("alice", 1, 8).sign(stage.anchor(), Act::Press(Button::Reset));
    assert_eq!(stage.orders(&fresh), "alice: Pressed(Reset)");
}
