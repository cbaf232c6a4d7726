//! Slots whose users are in another process. Their owner keeps [`Loans`], and the user has [`Slots::borrowed`].

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Hashed, Lent, Slot, Slots, Use};

/// In [`Loans::first_holds`].
const NOT_LENT: u32 = u32::MAX;

/// The way to the owner of some slots. Like a [`Scratch`](super::Scratch), it cannot fail.
pub trait Lender: Send + Sync {
    /// The number of a slot with the contents of each block.
    fn store(&self, blocks: &[Hashed<'_>]) -> Vec<u32>;

    /// This slot is not needed any more.
    fn give_back(&self, number: u32);
}

/// The slots that are lent out, each once. Most have no other owner, and take four bytes here.
pub struct Loans {
    slots: Arc<Slots>,
    /// By number, of those without another owner: see [`Use`].
    first_holds: Vec<u32>,
    shared: BTreeMap<u32, Slot>,
    /// Those that have come back since [`Loans::freeze`].
    deferred: Option<Vec<u32>>,
}

impl Loans {
    /// None of `slots` yet.
    pub fn of(slots: Arc<Slots>) -> Loans {
        Loans {
            slots,
            first_holds: Vec::new(),
            shared: BTreeMap::new(),
            deferred: None,
        }
    }

    /// Keeps `slot` until it is [taken back](Loans::take_back), and returns its number.
    pub fn lend(&mut self, mut slot: Slot) -> u32 {
        let number = slot.number();
        match slot.0.used.take().map(Arc::try_unwrap) {
            Some(Ok(used)) => {
                let length = self.first_holds.len().max(number as usize + 1);
                self.first_holds.resize(length, NOT_LENT);
                self.first_holds[number as usize] = used.first_hold;
            }
            shared => {
                slot.0.used = shared.and_then(Result::err);
                self.shared.insert(number, slot);
            }
        }
        number
    }

    /// Does nothing for a slot that is not lent.
    pub fn take_back(&mut self, number: u32) {
        match &mut self.deferred {
            Some(deferred) => deferred.push(number),
            None => drop(self.remove(number)),
        }
    }

    /// What a slot holds that is lent.
    pub fn contents(&mut self, number: u32) -> Option<Lent> {
        let slot = self.remove(number)?;
        Some(self.shared.entry(number).or_insert(slot).lend())
    }

    /// The present loans last at least until [`Loans::thaw`], so that a draft can ask for their contents later.
    pub fn freeze(&mut self) {
        self.deferred.get_or_insert_default();
    }

    /// See [`Loans::freeze`].
    pub fn thaw(&mut self) {
        for number in self.deferred.take().into_iter().flatten() {
            self.take_back(number);
        }
    }

    /// Frees the memory that slots have taken while they had other owners. It looks at `count` of them from the number `first` on, and
    /// returns where to go on.
    pub fn compact(&mut self, first: u32, count: usize) -> Option<u32> {
        let numbers = Vec::from_iter(self.shared.range(first..).take(count).map(|(number, _)| *number));
        for number in &numbers {
            if let Some(slot) = self.shared.remove(number) {
                self.lend(slot);
            }
        }
        numbers.last()?.checked_add(1)
    }

    fn remove(&mut self, number: u32) -> Option<Slot> {
        let Some(first_hold) = self.first_holds.get_mut(number as usize).filter(|it| **it != NOT_LENT) else {
            return self.shared.remove(&number);
        };
        let first_hold = std::mem::replace(first_hold, NOT_LENT);
        Some(Slot(Lent {
            slots: Arc::clone(&self.slots),
            used: Some(Arc::new(Use { number, first_hold })),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::BLOCK_BYTES;

    fn lend(loans: &mut Loans, value: u8) -> u32 {
        let slot = loans.slots.store(&[([value; 32], &[value; BLOCK_BYTES])]).remove(0);
        loans.lend(slot)
    }

    #[test]
    fn a_slot_is_free_when_it_is_back_and_nobody_else_needs_it() {
        let mut loans = Loans::of(Slots::in_memory());
        assert_eq!([1, 2, 3].map(|value| lend(&mut loans, value)), [0, 1, 2]);
        let contents = loans.contents(1).unwrap();
        [0, 0, 1, 99].into_iter().for_each(|number| loans.take_back(number));
        assert!(loans.contents(1).is_none());
        assert_eq!([4, 5].map(|value| lend(&mut loans, value)), [0, 3]);
        assert_eq!(contents.read(), [2; BLOCK_BYTES]);
        drop(contents);
        let hold = loans.slots.hold();
        loans.take_back(2);
        assert_eq!([6, 7].map(|value| lend(&mut loans, value)), [1, 4]);
        drop(hold);
        assert_eq!(lend(&mut loans, 8), 2);
    }

    #[test]
    fn a_draft_finds_what_came_back_after_it_began() {
        let mut loans = Loans::of(Slots::in_memory());
        let [first, second] = [1, 2].map(|value| lend(&mut loans, value));
        loans.freeze();
        loans.take_back(first);
        let contents = [first, second].map(|number| loans.contents(number).unwrap());
        loans.thaw();
        assert_eq!(contents.each_ref().map(|it| it.read()[0]), [1, 2]);
        assert_eq!((loans.compact(0, 9), loans.shared.len()), (Some(second + 1), 1));
        drop(contents);
        assert_eq!((loans.compact(0, 9), loans.shared.len()), (Some(second + 1), 0));
        assert!(loans.contents(first).is_none() && loans.contents(second).is_some());
    }
}
