//! After each entry, the executor tells the edges of the guest's ports and NICs: what they have lost, how much room they have, and which
//! addresses a bridged guest uses. At a takeover it tells the switches of these addresses.

use machine::devices::nic::Loss;
use nat::stations::Stations;
use netbridge::{Mac, arp, vlan};
use quorate_guest::state::{Guest, Port};

use super::line::Line;
use crate::node::executor::messages::{News, PortNews};

/// As [`loss_reasons`](crate::node::executor::messages::loss_reasons) has them.
const REASONS: usize = Loss::ALL.len() + Port::LOSSES.len() + 1;

/// What the edge of each NIC has been told.
pub(super) struct Told(Vec<OfNic>);

#[derive(Default)]
struct OfNic {
    /// `None`: nothing. What was lost before this node ran the guest is not counted.
    lost: Option<[u64; REASONS]>,
    left_permille: Option<u32>,
    generation: Option<u64>,
}

impl Told {
    pub(super) fn nothing(nics: u8) -> Told {
        Told((0..nics).map(|_| OfNic::default()).collect())
    }

    /// Tells them what is new.
    pub(super) fn follow(&mut self, guest: &Guest, line: &Line) {
        for (nic, told) in (0..).zip(&mut self.0) {
            let tell = |news: PortNews| line.tell(&News::Port(nic, news), &[]);
            let port = guest.ports().find_map(|(of, port)| (of == nic).then_some(port));
            let lost = lost(guest, nic, port);
            let before = told.lost.replace(lost).unwrap_or(lost);
            // A snapshot takes the counters back.
            for (reason, (now, before)) in lost.into_iter().zip(before).enumerate().filter(|(_, it)| it.0 > it.1) {
                tell(PortNews::Lost(reason, now - before));
            }
            let Some(port) = port else { continue };
            if told.left_permille.replace(port.left_permille()) != told.left_permille {
                tell(PortNews::LeftPermille(port.left_permille()));
            }
            if told.generation.replace(port.stations().generation()) != told.generation {
                tell(inside(port.stations()));
            }
        }
    }
}

fn lost(guest: &Guest, nic: u8, port: Option<&Port>) -> [u64; REASONS] {
    let mut lost = [0; REASONS];
    let (by_nic, rest) = lost.split_at_mut(Loss::ALL.len());
    let (by_port, by_machine) = rest.split_at_mut(Port::LOSSES.len());
    by_nic.copy_from_slice(&guest.machine().losses(nic));
    by_port.copy_from_slice(&port.map(Port::lost).unwrap_or_default());
    if nic == 0 {
        by_machine[0] = guest.machine().counters().outputs_dropped;
    }
    lost
}

fn inside(stations: &Stations) -> PortNews {
    PortNews::Inside {
        macs: stations.macs().map(Iterator::collect),
        groups: stations.groups().collect(),
        addresses: stations.addresses().collect(),
    }
}

pub(super) fn announce(guest: &Guest, line: &Line) {
    for (nic, port) in guest.ports() {
        let active = port.stations().active(nat::AgreedTime(guest.time().0));
        let macs = active.map(|(mac, vlan)| (arp::station_announcement(Mac(mac)), vlan));
        for (frame, id) in macs.chain(port.stations().reports()) {
            let frame = if id == 0 { frame } else { vlan::tagged(&frame, id) };
            line.tell(&News::Port(nic, PortNews::Announcement(frame)), &[]);
        }
    }
}
