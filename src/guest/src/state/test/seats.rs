//! Which input reaches a seat.

use machine::SeatAction::{Press, Release};
use quorate_protocol::log::{SeatEvent, SeatInput};

use super::*;

fn pressing(code: u8) -> SeatInput {
    let events = vec![SeatEvent::Key {
        code,
        down: true,
        shift: None,
    }];
    SeatInput {
        seat: 0,
        person: 1,
        events,
    }
}

#[test]
fn only_operators_press_keys_or_keep_them_down() {
    let mut story = Story::new();
    let genesis = story.last.clone();
    let key = || NodeKey::new([1; 32]);
    let (name, listed) = ("alice".to_owned(), key().public());
    let mut entries = vec![story.entry(vec![(0, Payload::Operators(vec![Operator { name, key: listed }]))])];
    let mut guest = fresh(&genesis);
    guest.apply(&entries[0]);
    let anchor = guest.cluster_state().operators().anchor().unwrap();
    let order = Box::new(Session::new("alice".to_owned(), key(), 5).sign(anchor, Act::Seat(pressing(30))));
    // A node repeats the order, and speaks for the same person.
    let mut fed = Vec::new();
    for _ in 0..6 {
        let entry = story.entry(vec![
            (0, Payload::Order(order.clone())),
            (0, Payload::Seat(pressing(31))),
        ]);
        let begun = guest.begin(&entry);
        fed.extend(begun.entry.inputs.clone());
        let outputs = guest.machine_mut().apply(&begun.entry);
        guest.finish(&entry, begun, outputs);
        entries.push(entry);
    }
    assert_eq!(
        fed,
        [Press(30), Release(30)].map(|action| machine::Input::Seat { seat: 0, action })
    );
    let mut guest = fresh(&genesis);
    let said: Vec<_> = entries.iter().map(|entry| apply(&mut guest, entry)).collect();
    assert_cut_anywhere(&genesis, &entries, &said);
}
