//! Counts the established connections of each source, to find a source that has too many.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use crate::AgreedTime;

/// By address in the world, as [`holder`] sees it: its connections by the time of their last packet, and how many each has.
///
/// Invariant: `counts` has each address of `connections` once, with the size of its set, which is not empty.
#[derive(Debug, Clone, Default)]
pub(super) struct Sources {
    connections: BTreeMap<IpAddr, BTreeSet<(AgreedTime, u64)>>,
    counts: BTreeSet<(usize, IpAddr)>,
}

impl Sources {
    /// Flow `id` of `address`, whose last packet came at `last`, is established.
    pub(super) fn insert(&mut self, address: IpAddr, last: AgreedTime, id: u64) {
        let address = holder(address);
        let of_it = self.connections.entry(address).or_default();
        self.counts.remove(&(of_it.len(), address));
        of_it.insert((last, id));
        self.counts.insert((of_it.len(), address));
    }

    /// Undoes [`Sources::insert`].
    pub(super) fn remove(&mut self, address: IpAddr, last: AgreedTime, id: u64) {
        let address = holder(address);
        let of_it = self.connections.get_mut(&address).expect("it was inserted");
        self.counts.remove(&(of_it.len(), address));
        of_it.remove(&(last, id));
        if of_it.is_empty() {
            self.connections.remove(&address);
        } else {
            self.counts.insert((of_it.len(), address));
        }
    }

    /// The connection that is idle for longest, and since when, of the address that has most, if that are more than `fair`.
    pub(crate) fn oldest_of_greediest(&self, fair: usize) -> Option<(AgreedTime, u64)> {
        let (_, address) = self.counts.last().filter(|(count, _)| *count > fair)?;
        self.connections[address].first().copied()
    }
}

/// Who has an address. A host of IPv6 has a network of 64 bits, from which it may take as many as it likes (RFC 8981), so
/// all of them are one.
fn holder(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn who_has_most_is_known_at_any_time() {
        let [one, two] = [1, 2].map(|last| IpAddr::from([192, 0, 2, last]));
        let mut sources = Sources::default();
        assert_eq!(sources.oldest_of_greediest(0), None);
        for (id, (address, last)) in (0..).zip([(one, 7), (two, 3), (one, 5), (one, 9)]) {
            sources.insert(address, AgreedTime(last), id);
        }
        assert_eq!(sources.oldest_of_greediest(2), Some((AgreedTime(5), 2)));
        assert_eq!(sources.oldest_of_greediest(3), None, "that is fair");
        sources.remove(one, AgreedTime(5), 2);
        assert_eq!(sources.oldest_of_greediest(1), Some((AgreedTime(7), 0)));
        sources.remove(one, AgreedTime(7), 0);
        sources.remove(one, AgreedTime(9), 3);
        assert_eq!(sources.oldest_of_greediest(0), Some((AgreedTime(3), 1)));
    }
    #[test]
    fn a_host_of_ipv6_is_one_whichever_addresses_it_takes() {
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let mut sources = Sources::default();
        for (id, last) in (0..).zip([
            "2001:db8:1::1",
            "2001:db8:1::2",
            "2001:db8:1:0:ffff::",
            "2001:db8:1:1::1",
        ]) {
            sources.insert(address(last), AgreedTime(id), id);
        }
        assert_eq!(sources.oldest_of_greediest(2), Some((AgreedTime(0), 0)));
        assert_eq!(sources.oldest_of_greediest(3), None);
        sources.remove(address("2001:db8:1::1"), AgreedTime(0), 0);
        assert_eq!(sources.oldest_of_greediest(1), Some((AgreedTime(1), 1)));
    }
}
