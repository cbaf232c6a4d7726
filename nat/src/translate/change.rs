//! Other settings for a translation that is in use.

use std::cmp::Reverse;

use super::Nat;
use crate::config::{ConfigError, Settings};
use crate::flow::{Class, Ends, Flow, Side};
use crate::{Config, Discard, DropReason, Options};

impl Nat {
    /// The translation that goes on with `config`. It keeps the flows whose addresses are still the guest's. If these are too many,
    /// established connections and recent flows stay. The gateway announces a prefix at once.
    ///
    /// A port that is closed is also closed for those who have a connection. Their flows stay until they expire, and carry nothing:
    /// without one, the guest's next packet would open the way again.
    ///
    /// Datagrams of which only some fragments have passed are lost.
    ///
    /// # Errors
    /// Those of [`Nat::with`].
    pub fn changed(&self, config: Config, options: Options) -> Result<Self, ConfigError> {
        let mut nat = Self::with(config, options)?;
        let settings = std::sync::Arc::clone(&nat.settings);
        let fits = |world: &Ends, guest: &Ends| {
            let peer = world.peer.address;
            let is_hairpin = self.settings.is_translated(peer) && settings.is_translated(peer);
            settings.pairs(world, guest) && settings.is_inside(peer) == is_hairpin
        };
        if nat.revision() > crate::Revision::First {
            nat.table.forgotten.clone_from(&self.table.forgotten);
            nat.table.forgotten.retain(fits);
            nat.chosen = self.chosen.within(&settings);
        }
        nat.fragments.follow(&self.fragments);
        let mut flows: Vec<&Flow> = self.flows().filter(|flow| fits(&flow.world, &flow.guest)).collect();
        flows.sort_by_key(|flow| Reverse((Class::of(flow), flow.last, flow.id)));
        flows.truncate(nat.settings.config().flows_max as usize);
        nat.table.inherit(&self.table, flows);
        (nat.now, nat.counters) = (self.now, self.counters.clone());
        Ok(nat)
    }
}

/// `flow`, unless a client began it at a port that is not forwarded there for this client any more.
pub(super) fn unless_closed<'a>(settings: &Settings, flow: &'a Flow) -> Result<&'a Flow, Discard> {
    match flow.started == Side::Guest || settings.guest_port(&flow.world)? == flow.guest.local.port {
        true => Ok(flow),
        false => Err(DropReason::NotForwarded.into()),
    }
}

#[cfg(test)]
mod test {
    use super::*;
    use crate::testing::*;
    use crate::{AgreedTime, Forward, NodeId, Protocol};

    /// Flows 0 to 4.
    fn busy() -> Nat {
        let mut nat = Nat::new(config()).unwrap();
        for (at, packet) in (1..).zip([
            tcp((CLIENT, 5), (SHARED, 80), "S", 1, 0, &[]),
            tcp((CLIENT, 6), (SHARED, 7), "S", 1, 0, &[]),
            udp((CLIENT, 7), (SECOND, 53), &[]),
            udp((CLIENT6, 8), (GUEST6, 53), &[]),
        ]) {
            nat.inbound(&packet, NodeId(1), AgreedTime(at));
        }
        nat.outbound(&from_guest(&udp((GUEST, 4000), (CLIENT, 53), &[])), AgreedTime(5));
        nat
    }

    #[test]
    fn flows_stay_whose_addresses_and_room_stay() {
        type Change = fn(&mut Config);
        let cases: [(Change, &[u64]); 5] = [
            (|config| config.flows_max = 99, &[0, 1, 2, 3, 4]),
            (|config| config.flows_max = 2, &[3, 4]),
            (|config| config.external.truncate(1), &[0, 1, 3, 4]),
            (|config| config.external.push(ipv4(CLIENT)), &[3]),
            (|config| config.prefix = "2001:db8:78::/64".parse().ok(), &[0, 1, 2, 4]),
        ];
        let before = busy();
        for (change, expected) in cases {
            let mut config = config();
            change(&mut config);
            let after = before
                .changed(config.clone(), before.settings().options().clone())
                .unwrap();
            assert_eq!(after.flows().map(|flow| flow.id).collect::<Vec<_>>(), expected);
            assert!(after.view_generation() > before.view_generation());
            assert_eq!(Nat::restore(config, &after.save()).unwrap().digest(), after.digest());
        }
    }

    #[test]
    fn the_guest_does_not_open_a_closed_port_for_its_client() {
        let closed = Config {
            forward: vec![],
            ..config()
        };
        let mut nat = busy().changed(closed, busy().settings().options().clone()).unwrap();
        for (answer, next, passes) in [
            (
                tcp((GUEST, 80), (CLIENT, 5), "SA", 9, 2, &[]),
                tcp((CLIENT, 5), (SHARED, 80), "A", 2, 10, &[]),
                0,
            ),
            (
                udp((GUEST, 53), (CLIENT, 7), &[]),
                udp((CLIENT, 7), (SECOND, 53), &[]),
                0,
            ),
            (
                udp((GUEST, 4000), (CLIENT, 53), &[]),
                udp((CLIENT, 53), (SHARED, 4000), &[]),
                1,
            ),
        ] {
            assert_eq!(nat.outbound(&from_guest(&answer), AgreedTime(6)).world.len(), passes);
            assert_eq!(usize::from(nat.view().admits(&next).is_ok()), passes);
            assert_eq!(nat.inbound(&next, NodeId(0), AgreedTime(6)).guest.len(), passes);
        }
    }

    #[test]
    fn a_port_that_is_opened_gets_a_flow_with_a_new_id() {
        let (packet, mut config) = (tcp((CLIENT, 5), (SHARED, 22), "S", 1, 0, &[]), config());
        config.forward = vec![Forward {
            protocol: Protocol::Tcp,
            ports: (22, 22),
        }];
        let mut before = busy();
        assert_eq!(before.advance(AgreedTime(6)).len(), 1, "the first announcement");
        assert!(before.view().admits(&packet).is_err());
        let mut after = before.changed(config, before.settings().options().clone()).unwrap();
        assert_eq!(after.advance(AgreedTime(7)).len(), 1, "and the next one at once");
        assert!(after.view().admits(&packet).is_ok());
        assert_eq!(after.inbound(&packet, NodeId(0), AgreedTime(8)).guest.len(), 1);
        assert_eq!(after.flows().last().unwrap().id, 5);
    }
}
