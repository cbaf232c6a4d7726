use super::*;
use crate::log::order::Session;
use crate::log::signing::NodeKey;
use crate::log::{Act, AgreedTime, Button, Grant, Term};

const S: u64 = 1_000_000_000;

fn key(of: u8) -> NodeKey {
    NodeKey::new([of; 32])
}

fn operator(name: &str, of: u8) -> Operator {
    let (name, key) = (name.to_owned(), key(of).public());
    Operator { name, key }
}

fn session(number: u64) -> Session {
    Session::new("alice".to_owned(), key(1), number)
}

/// A log without inputs, and what it says of operators.
struct Log {
    operators: Operators,
    last: Entry,
}

impl Log {
    /// Of three nodes that list alice.
    fn new() -> Log {
        let mut log = Log {
            operators: Operators::default(),
            last: Entry::genesis([0; 32], AgreedTime(0)),
        };
        (0..2).for_each(|node| log.operators.state(NodeId(node), &[operator("alice", 1)], 3));
        log.pass(0);
        log
    }

    /// Lets agreed time pass, in entries of five seconds.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..=seconds / 5 {
            let until = AgreedTime(self.last.grant.until.0 + 5 * S.min(seconds * S));
            self.last = Entry::after(&self.last, Term(1), 1, vec![], Grant { ticks: 0, until });
            self.operators.end(&self.last);
        }
    }

    fn anchor(&self) -> Anchor {
        self.operators.anchor().unwrap()
    }

    fn reset(&mut self, session: &mut Session) -> Result<(), Ignored> {
        self.operators
            .take_in(&session.sign(self.anchor(), Act::Press(Button::Reset)))
    }
}

#[test]
fn operators_are_whom_most_nodes_list() {
    let (alice, bob) = ([operator("alice", 1)], [operator("bob", 2)]);
    let mut operators = Operators::default();
    assert!(!operators.lacks(NodeId(2), &[]) && operators.lacks(NodeId(2), &alice));
    operators.state(NodeId(2), &bob, 3);
    assert_eq!(operators.in_force(), [], "a node alone makes nobody an operator");
    operators.state(NodeId(0), &alice, 3);
    operators.state(NodeId(1), &alice, 3);
    assert_eq!(operators.in_force(), alice);
    operators.state(NodeId(0), &bob, 3);
    assert_eq!(operators.in_force(), bob, "one node after the other gets new settings");
    operators.state(NodeId(0), &[], 3);
    operators.state(NodeId(1), &[], 3);
    assert_eq!(operators.in_force(), []);
    // The first node of a new machine lies. The others list nobody, and say so.
    let mut operators = Operators::default();
    operators.state(NodeId(2), &bob, 1);
    assert_eq!(operators.in_force(), bob);
    assert!(operators.lacks(NodeId(0), &[]));
    operators.state(NodeId(0), &[], 3);
    assert_eq!(operators.in_force(), bob, "who said nothing yet may list him, too");
    operators.state(NodeId(1), &[], 3);
    assert_eq!(operators.in_force(), []);
}

#[test]
fn an_order_counts_once_in_its_place_and_for_two_minutes() {
    let mut log = Log::new();
    let mut alice = session(1);
    let orders: Vec<Order> = (0..3)
        .map(|_| alice.sign(log.anchor(), Act::Press(Button::Reset)))
        .collect();
    assert_eq!(log.operators.take_in(&orders[1]), Err(Ignored::Misplaced));
    assert_eq!(log.operators.take_in(&orders[0]), Ok(()));
    assert_eq!(log.operators.take_in(&orders[0]), Err(Ignored::Misplaced));
    assert_eq!(
        log.operators.take_in(&alice.dry_run(log.anchor())),
        Err(Ignored::Misplaced)
    );
    log.pass(100);
    assert_eq!(log.operators.take_in(&orders[1]), Ok(()));
    log.pass(30);
    assert_eq!(log.operators.take_in(&orders[2]), Err(Ignored::Expired));
    assert_eq!(log.operators.check(&orders[2]), Err(Ignored::Expired));
    let unknown_signer = Session::new("alice".to_owned(), key(2), 3).sign(log.anchor(), Act::Press(Button::Reset));
    assert_eq!(log.operators.take_in(&unknown_signer), Err(Ignored::Forged));
}

/// A session is forgotten only when none of its orders can be repeated; one that goes on later than others is not.
#[test]
fn memory_is_bounded_and_never_forgets_too_early() {
    let mut log = Log::new();
    let mut console = session(0);
    log.reset(&mut console).unwrap();
    let (anchor, mut first) = (log.anchor(), session(1));
    let repeated = first.sign(anchor, Act::Press(Button::Reset));
    assert_eq!(log.operators.take_in(&repeated), Ok(()));
    for number in 2..SESSIONS_MAX as u64 {
        log.reset(&mut session(number)).unwrap();
    }
    assert_eq!(log.reset(&mut session(1000)), Err(Ignored::Crowded));
    assert_eq!(log.reset(&mut console), Ok(()), "who is known goes on");
    log.pass(60);
    assert_eq!(log.reset(&mut console), Ok(()));
    log.pass(70);
    for number in 1000..1000 + SESSIONS_MAX as u64 - 1 {
        assert_eq!(log.reset(&mut session(number)), Ok(()), "{number}");
    }
    assert_eq!(log.operators.sessions.len(), SESSIONS_MAX);
    assert_eq!(log.operators.take_in(&repeated), Err(Ignored::Expired));
    assert_eq!(
        log.reset(&mut console),
        Ok(()),
        "its last order is newer than those of the others"
    );
    log.pass(10_000);
    assert!(log.operators.anchors.0.len() <= 13);
}

/// The headline: the same twice, and from every state in between.
#[test]
fn it_goes_on_the_same_after_it_was_saved() {
    let run = |is_saved: bool| {
        let mut log = Log::new();
        let mut sessions: Vec<Session> = (0..5).map(session).collect();
        let mut results = Vec::new();
        for step in 0..200_usize {
            results.push(log.reset(&mut sessions[step * step % 5]));
            let late = session(9).sign(log.anchor(), Act::Press(Button::Reset));
            log.pass(step as u64 % 30);
            results.push(log.operators.take_in(&late));
            if is_saved {
                let saved = postcard::to_stdvec(&log.operators).unwrap();
                log.operators = postcard::from_bytes(&saved).unwrap();
            }
        }
        (results, log.operators)
    };
    let (results, operators) = run(false);
    assert!(results.contains(&Ok(())) && results.contains(&Err(Ignored::Misplaced)));
    assert_eq!((&results, &operators), (&run(false).0, &run(false).1));
    assert_eq!((results, operators), run(true));
}
