//! Merges what several people do at one seat into its one keyboard and tablet.
//!
//! - A key or button is down while anybody holds it: it is released when the last person lets go.
//! - A key that somebody else holds is released and pressed again, so both people get their letter. Modifiers just stay down.
//! - Holding is a lease: a person without any input for [`SeatInput::HELD_NS`] lets go of everything. So it does not matter whether
//!   a viewer, a network or a node failed.
//!
//! Invariant: only people who hold something are remembered, and at most [`PEOPLE_MAX`] at each seat.

use std::collections::{BTreeMap, BTreeSet};

use machine::SeatAction::{self, Move, Press, Release, Scroll};
use machine::{AgreedTime, Input, Machine, Screens};
use quorate_protocol::log::{Index, SeatEvent, SeatInput};
use serde::{Deserialize, Serialize};

/// People who hold something at one seat. One more lets go at once, so that a crowd takes nobody's Ctrl away.
const PEOPLE_MAX: usize = 64;
/// Events are dropped in an entry that has so many inputs for the machine already. Nobody types that much.
const FED_MAX: usize = 2 * quorate_protocol::log::INPUTS_MAX;
/// Left and right Shift, as in Linux' input-event-codes.h.
const SHIFTS: [u16; 2] = [42, 54];
/// Shift, Ctrl, Alt and Meta.
const MODIFIERS: [u16; 8] = [42, 54, 29, 97, 56, 100, 125, 126];
/// Bits of [`SeatEvent::Pointer`] that are buttons, and their codes.
const BUTTONS: [(u8, u16); 4] = [(0, 0x110), (1, 0x112), (2, 0x111), (7, 0x113)];
/// The other bits, and their steps to the right and up.
const WHEELS: [(u8, i8, i8); 4] = [(3, 0, 1), (4, 0, -1), (5, -1, 0), (6, 1, 0)];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Person {
    /// Codes of keys and buttons.
    held: BTreeSet<u16>,
    heard_at: AgreedTime,
}

/// Who holds what, by seat and person.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct People(BTreeMap<(u8, u64), Person>);

impl People {
    /// The entry at `index` begins: appends the releases of people who are cut off.
    pub(super) fn begin(&mut self, index: Index, machine: &Machine, inputs: &mut Vec<Input>) {
        if let (Index(1), Some(screens)) = (index, machine.options().screens) {
            // A fork has none of the people who held keys in its machine. Devices ignore this for keys that are up.
            for action in SeatAction::KEYS.chain(SeatAction::BUTTONS).map(Release) {
                inputs.extend((0..screens.seats).map(|seat| Input::Seat { seat, action }));
            }
        }
        self.expire(machine.time(), inputs);
    }

    /// Appends what the seat's devices get because of `input`.
    pub(super) fn take_in(&mut self, input: &SeatInput, now: AgreedTime, inputs: &mut Vec<Input>) {
        if inputs.len() >= FED_MAX || input.seat >= *Screens::SEATS.end() {
            return;
        }
        self.play((input.seat, input.person), &input.events, now, inputs);
        if self.0.range((input.seat, 0)..=(input.seat, u64::MAX)).count() > PEOPLE_MAX {
            self.play((input.seat, input.person), &[SeatEvent::Leave], now, inputs);
        }
    }

    fn expire(&mut self, now: AgreedTime, inputs: &mut Vec<Input>) {
        let is_gone = |person: &Person| now.0.saturating_sub(person.heard_at.0) > SeatInput::HELD_NS;
        while let Some((&gone, _)) = self.0.iter().find(|(_, person)| is_gone(person)) {
            self.play(gone, &[SeatEvent::Leave], now, inputs);
        }
    }

    fn play(&mut self, who: (u8, u64), events: &[SeatEvent], heard_at: AgreedTime, inputs: &mut Vec<Input>) {
        let (seat, held) = (who.0, self.0.remove(&who).unwrap_or_default().held);
        let mut actor = Actor {
            others: self,
            seat,
            held,
            inputs,
        };
        events.iter().for_each(|event| actor.play(*event));
        let held = actor.held;
        if !held.is_empty() {
            self.0.insert(who, Person { held, heard_at });
        }
    }
}

/// The person who acts.
struct Actor<'a> {
    others: &'a People,
    seat: u8,
    held: BTreeSet<u16>,
    inputs: &'a mut Vec<Input>,
}

impl Actor<'_> {
    fn play(&mut self, event: SeatEvent) {
        match event {
            SeatEvent::Key { code, down: false, .. } => self.release(code.into()),
            SeatEvent::Key { code, .. } if MODIFIERS.contains(&code.into()) => self.hold(code.into()),
            SeatEvent::Key { code, shift, .. } => self.strike(code.into(), shift),
            SeatEvent::Pointer { x, y, buttons } => {
                self.send(Move { x, y });
                for (bit, code) in BUTTONS {
                    if buttons >> bit & 1 == 1 {
                        self.hold(code)
                    } else {
                        self.release(code)
                    }
                }
                for (_, right, up) in WHEELS.into_iter().filter(|(bit, ..)| buttons >> bit & 1 == 1) {
                    self.send(Scroll { right, up });
                }
            }
            SeatEvent::Leave => self.held.clone().into_iter().for_each(|code| self.release(code)),
        }
    }

    /// Presses a key that types something, with Shift as the person means it.
    fn strike(&mut self, code: u16, shift: Option<bool>) {
        let is_down = |shift: &u16| self.held.contains(shift) || self.others_hold(*shift);
        let down: Vec<u16> = SHIFTS.into_iter().filter(is_down).collect();
        let around = match shift {
            Some(true) if down.is_empty() => vec![(Press(SHIFTS[0]), Release(SHIFTS[0]))],
            Some(false) => down.iter().map(|&shift| (Release(shift), Press(shift))).collect(),
            _ => Vec::new(),
        };
        around.iter().for_each(|(before, _)| self.send(*before));
        if self.held.insert(code) && self.others_hold(code) {
            self.send(Release(code));
        }
        self.send(Press(code));
        around.iter().for_each(|(_, after)| self.send(*after));
    }

    fn hold(&mut self, code: u16) {
        if self.held.insert(code) && !self.others_hold(code) {
            self.send(Press(code));
        }
    }

    fn release(&mut self, code: u16) {
        if self.held.remove(&code) && !self.others_hold(code) {
            self.send(Release(code));
        }
    }

    fn others_hold(&self, code: u16) -> bool {
        let mut others = self.others.0.range((self.seat, 0)..=(self.seat, u64::MAX));
        others.any(|(_, person)| person.held.contains(&code))
    }

    fn send(&mut self, action: SeatAction) {
        self.inputs.push(Input::Seat {
            seat: self.seat,
            action,
        });
    }
}

#[cfg(test)]
mod test {
    use proptest::prelude::*;

    use super::*;

    const A: u8 = 30;
    const SHIFT: u8 = 42;

    fn key(code: u8, down: bool) -> SeatEvent {
        SeatEvent::Key {
            code,
            down,
            shift: None,
        }
    }

    /// What the devices get from an entry at `ms` with these events.
    fn entry(people: &mut People, ms: u64, (seat, person): (u8, u64), events: &[SeatEvent]) -> Vec<SeatAction> {
        let (now, events, mut inputs) = (AgreedTime(ms * 1_000_000), events.to_vec(), Vec::new());
        people.expire(now, &mut inputs);
        people.take_in(&SeatInput { seat, person, events }, now, &mut inputs);
        let action = |input| match input {
            Input::Seat { action, .. } => action,
            other => panic!("{other:?}"),
        };
        inputs.into_iter().map(action).collect()
    }

    #[test]
    fn a_key_of_two_people_is_released_when_both_let_go() {
        let people = &mut People::default();
        let [down, up] = [true, false].map(|down| [key(SHIFT, down), key(A, down)]);
        assert_eq!(entry(people, 0, (0, 1), &down), [Press(42), Press(30)]);
        assert_eq!(entry(people, 0, (0, 2), &down), [Release(30), Press(30)]);
        assert_eq!(entry(people, 0, (1, 2), &down), [Press(42), Press(30)], "another seat");
        assert_eq!(entry(people, 0, (0, 3), &up), []);
        assert_eq!(entry(people, 0, (0, 1), &up), []);
        assert_eq!(entry(people, 0, (0, 2), &up), [Release(42), Release(30)]);
    }

    #[test]
    fn a_crowd_releases_no_key_of_somebody_else() {
        let people = &mut People::default();
        entry(people, 0, (0, 0), &[key(SHIFT, true)]);
        for person in 1..200 {
            assert!(!entry(people, 1, (0, person), &[key(A, true)]).contains(&Release(42)));
        }
        assert_eq!(entry(people, 1, (1, 0), &[key(A, true)]), [Press(30)], "another seat");
        assert_eq!(entry(people, 1, (200, 0), &[key(A, true)]), [], "no machine has it");
    }

    #[test]
    fn who_is_cut_off_lets_go() {
        let people = &mut People::default();
        entry(people, 0, (0, 1), &[key(SHIFT, true)]);
        entry(people, 0, (0, 2), &[key(SHIFT, true), key(A, true)]);
        assert_eq!(entry(people, 900, (0, 1), &[]), []);
        assert_eq!(entry(people, 1100, (0, 3), &[]), [Release(30)]);
        assert_eq!(entry(people, 2000, (0, 3), &[]), [Release(42)]);
    }

    #[test]
    fn a_character_does_not_depend_on_who_holds_shift() {
        let people = &mut People::default();
        let letter = |shift| {
            [SeatEvent::Key {
                code: A,
                down: true,
                shift: Some(shift),
            }]
        };
        assert_eq!(
            entry(people, 0, (0, 1), &letter(true)),
            [Press(42), Press(30), Release(42)]
        );
        entry(people, 0, (0, 2), &[key(SHIFT, true)]);
        assert_eq!(
            entry(people, 0, (0, 1), &letter(false)),
            [Release(42), Press(30), Press(42)]
        );
    }

    fn event() -> impl Strategy<Value = SeatEvent> {
        let keys = (40..56_u8, any::<bool>(), any::<Option<bool>>());
        prop_oneof![
            8 => keys.prop_map(|(code, down, shift)| SeatEvent::Key { code, down, shift }),
            2 => any::<u8>().prop_map(|buttons| SeatEvent::Pointer { x: 0, y: 0, buttons }),
            1 => Just(SeatEvent::Leave),
        ]
    }

    proptest! {
        #[test]
        fn down_is_what_somebody_holds(crowd in 1..200_u64, steps in prop::collection::vec((any::<u64>(), event()), 0..400)) {
            let (mut people, mut down) = (People::default(), BTreeSet::new());
            for (ms, (person, event)) in (0..).step_by(4).zip(steps) {
                for action in entry(&mut people, ms, (0, person % crowd), &[event]) {
                    match action {
                        Press(code) => drop(down.insert(code)),
                        Release(code) => prop_assert!(down.remove(&code)),
                        Move { .. } | Scroll { .. } => {}
                    }
                }
                prop_assert_eq!(&down, &people.0.values().flat_map(|person| person.held.clone()).collect());
                prop_assert!(people.0.len() <= PEOPLE_MAX);
            }
        }
    }
}
