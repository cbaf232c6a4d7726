//! After each entry, the executor tells the edges of the guest's ports and NICs: what they have lost, how much room they have, and which
//! addresses a bridged guest uses. At a takeover it tells the switches of these addresses.

use machine::devices::nic::Loss;
use nat::stations::Stations;
use netbridge::inside::Inside;
use netbridge::{Mac, arp, vlan};
use quorate_guest::state::{Guest, Port};

use crate::node::edge::Wire;
use crate::node::egress::Egress;

const REASONS: usize = Loss::ALL.len() + Port::LOSSES.len();

/// What the edge of each NIC has been told.
#[derive(Default)]
pub(super) struct Told {
    nics: Vec<OfNic>,
    /// Of the whole machine; the first NIC counts them.
    outputs_dropped: Option<u64>,
}

#[derive(Default)]
struct OfNic {
    /// `None`: nothing. What was lost before this node ran the guest is not counted.
    lost: Option<[u64; REASONS]>,
    left_permille: Option<u32>,
    generation: Option<u64>,
}

impl Told {
    /// Tells them what is new.
    pub(super) fn follow(&mut self, guest: &Guest, egress: &mut Egress) {
        let takes_over = egress.take_announcement();
        let dropped = guest.machine().counters().outputs_dropped;
        let more = dropped.saturating_sub(self.outputs_dropped.replace(dropped).unwrap_or(dropped));
        if let (Some(wire), 1..) = (egress.outlets().next(), more) {
            wire.count_lost("output-limit", more);
        }
        self.nics.resize_with(egress.outlets().count(), OfNic::default);
        for ((nic, wire), told) in (0..).zip(egress.outlets()).zip(&mut self.nics) {
            let port = guest.ports().find_map(|(of, port)| (of == nic).then_some(port));
            let mut lost = [0; REASONS];
            let (by_nic, by_port) = lost.split_at_mut(Loss::ALL.len());
            by_nic.copy_from_slice(&guest.machine().losses(nic));
            by_port.copy_from_slice(&port.map(Port::lost).unwrap_or_default());
            let before = told.lost.replace(lost).unwrap_or(lost);
            let reasons = Loss::ALL.map(Loss::name).into_iter().chain(Port::LOSSES);
            // A snapshot takes the counters back.
            for (reason, (now, before)) in reasons.zip(lost.into_iter().zip(before)).filter(|(_, it)| it.0 > it.1) {
                wire.count_lost(reason, now - before);
            }
            let Some(port) = port else { continue };
            if told.left_permille.replace(port.left_permille()) != told.left_permille {
                wire.ingress().set_port_left(port.left_permille());
            }
            if told.generation.replace(port.stations().generation()) != told.generation {
                let inside = inside(port.stations());
                wire.ingress().set_inside(inside);
            }
            if takes_over {
                announce(port.stations(), nat::AgreedTime(guest.time().0), wire);
            }
        }
    }
}

fn inside(stations: &Stations) -> Inside {
    Inside {
        macs: stations.macs().map(|macs| macs.map(Mac).collect()),
        groups: stations.groups().map(Mac).collect(),
        addresses: stations.addresses().collect(),
    }
}

fn announce(stations: &Stations, at: nat::AgreedTime, wire: &Wire) {
    let macs = stations
        .active(at)
        .map(|(mac, vlan)| (arp::station_announcement(Mac(mac)), vlan));
    for (frame, id) in macs.chain(stations.reports()) {
        wire.say_as_guest(&if id == 0 { frame } else { vlan::tagged(&frame, id) });
    }
}
