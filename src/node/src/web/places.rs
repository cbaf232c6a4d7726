//! Limits how many connections there are: of everybody, and of one owner, so that one cannot take all.

use std::sync::{Arc, Mutex, Weak};

/// The owner of each place that is taken.
pub(super) struct Places<Owner> {
    taken: Mutex<Vec<Weak<Owner>>>,
    all_max: usize,
    of_one_max: usize,
}

impl<Owner: PartialEq> Places<Owner> {
    pub(super) fn new(all_max: usize, of_one_max: usize) -> Self {
        let taken = Mutex::default();
        Places {
            taken,
            all_max,
            of_one_max,
        }
    }

    /// Takes a place until the result is dropped; `None`: there is none for `owner`.
    pub(super) fn take(&self, owner: Owner) -> Option<Arc<Owner>> {
        let mut taken = self.taken.lock().expect("no panic while it is held");
        taken.retain(|place| place.strong_count() > 0);
        let own = taken.iter().filter_map(Weak::upgrade).filter(|other| **other == owner);
        if taken.len() >= self.all_max || own.count() >= self.of_one_max {
            return None;
        }
        let place = Arc::new(owner);
        taken.push(Arc::downgrade(&place));
        Some(place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_takes_all_places() {
        let places = Places::new(3, 2);
        let taken = ['a', 'a', 'a', 'b', 'c'].map(|owner| places.take(owner));
        assert_eq!(taken.each_ref().map(Option::is_some), [true, true, false, true, false]);
        drop(taken);
        assert!(places.take('a').is_some());
    }
}
