//! Other settings for a translation that is in use.

use std::cmp::Reverse;

use super::Nat;
use crate::config::{ConfigError, Settings};
use crate::flow::{Class, Flow, Side, Transport};
use crate::{Config, Protocol};

impl Nat {
    /// The translation that goes on with `config`. It keeps the flows that these settings would let begin: a port that is closed is
    /// also closed for those who have a connection. If too many are left, established connections and recent flows stay. The gateway
    /// announces a prefix at once.
    ///
    /// # Errors
    /// Those of [`Nat::new`].
    pub fn changed(&self, config: Config) -> Result<Self, ConfigError> {
        let mut nat = Self::new(config)?;
        let allowed = self.flows().filter(|flow| allows(&nat.settings, flow));
        let mut flows: Vec<&Flow> = allowed.collect();
        flows.sort_by_key(|flow| Reverse((Class::of(flow), flow.last, flow.id)));
        flows.truncate(nat.settings.config().flows_max as usize);
        nat.table.inherit(&self.table, flows);
        (nat.now, nat.counters) = (self.now, self.counters.clone());
        Ok(nat)
    }
}

fn allows(settings: &Settings, flow: &Flow) -> bool {
    let (local, peer) = (flow.world.local, flow.world.peer);
    let protocol = match flow.world.transport {
        Transport::Tcp => Protocol::Tcp,
        Transport::Udp => Protocol::Udp,
        Transport::EchoToGuest | Transport::EchoToWorld => Protocol::Icmp,
    };
    settings.is_external(local.address)
        && flow.guest.local.address == settings.guest_for(local.address)
        && !settings.is_inside(peer.address)
        && (flow.started == Side::Guest || settings.forwards(protocol, local.port))
}

#[cfg(test)]
mod test {
    use super::*;
    use crate::testing::*;
    use crate::{AgreedTime, Forward, NodeId};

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
    fn flows_stay_that_the_new_settings_allow() {
        type Change = fn(&mut Config);
        let cases: [(Change, &[u64]); 7] = [
            (|config| config.flows_max = 99, &[0, 1, 2, 3, 4]),
            (|config| config.flows_max = 2, &[3, 4]),
            (|config| _ = config.forward.remove(0), &[0, 2, 3, 4]),
            (|config| config.forward.clear(), &[4]),
            (|config| config.external.truncate(1), &[0, 1, 3, 4]),
            (|config| config.external.push(ipv4(CLIENT)), &[3]),
            (|config| config.prefix = "2001:db8:78::/64".parse().ok(), &[0, 1, 2, 4]),
        ];
        let before = busy();
        for (change, expected) in cases {
            let mut config = config();
            change(&mut config);
            let after = before.changed(config.clone()).unwrap();
            assert_eq!(after.flows().map(|flow| flow.id).collect::<Vec<_>>(), expected);
            assert!(after.view_generation() > before.view_generation());
            assert_eq!(Nat::restore(config, &after.save()).unwrap().digest(), after.digest());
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
        let mut after = before.changed(config).unwrap();
        assert_eq!(after.advance(AgreedTime(7)).len(), 1, "and the next one at once");
        assert!(after.view().admits(&packet).is_ok());
        assert_eq!(after.inbound(&packet, NodeId(0), AgreedTime(8)).guest.len(), 1);
        assert_eq!(after.flows().last().unwrap().id, 5);
    }
}
