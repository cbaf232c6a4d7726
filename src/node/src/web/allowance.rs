//! Limits what one token adds to the log through this node, however many connections it has.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

/// An order costs this much for each byte that it may take in the log: 50 KB a second, or about 100 keys.
const NS_PER_BYTE: u64 = 20_000;
/// So much may be spent in advance: what a page sends again after a move.
const BURST: Duration = Duration::from_millis(500);

/// By the id of a pass: when its orders so far are paid for. Only passes that are in debt are kept.
#[derive(Default)]
pub(super) struct Allowances(Mutex<BTreeMap<String, Instant>>);

impl Allowances {
    /// When an order of so many `bytes` may be offered.
    pub(super) fn spend(&self, id: String, bytes: usize, now: Instant) -> Instant {
        let mut paid = self.0.lock().expect("no panic while it is held");
        paid.retain(|_, at| *at > now);
        let at = paid.entry(id).or_insert(now);
        *at += Duration::from_nanos(NS_PER_BYTE * bytes as u64);
        now + (*at - now).saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_delays_only_its_own_token() {
        let (allowances, now) = (Allowances::default(), Instant::now());
        let last = (0..100).map(|_| allowances.spend("a".into(), 1000, now)).max();
        assert_eq!(last, Some(now + Duration::from_secs(2) - BURST));
        assert_eq!(allowances.spend("b".into(), 1000, now), now);
        let later = now + Duration::from_secs(2);
        assert_eq!(allowances.spend("a".into(), 1000, later), later);
    }
}
