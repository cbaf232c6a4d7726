//! Datagrams in parts.

use super::*;
use crate::Discard;
use crate::testing::*;

/// What a node's edge and the log do: a packet waits until the view admits it. Returns the packets for the guest.
fn through_edges(nat: &mut Nat, packets: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let (mut waiting, mut delivered) = (Vec::new(), Vec::new());
    for (node, packet) in (0..).zip(packets) {
        waiting.push((NodeId(node % 3), packet));
        while let Some(place) = waiting.iter().position(|(_, packet)| nat.view().admits(packet).is_ok()) {
            let (node, packet) = waiting.remove(place);
            let frames = nat.inbound(packet, node, seconds(1)).guest;
            delivered.extend(frames.iter().map(|frame| frame[14..].to_vec()));
        }
    }
    delivered
}

/// The parts of `packet` after one hop, in the order of their bytes.
fn expected(mut packet: Vec<u8>) -> Vec<Vec<u8>> {
    let hops = if packet[0] >> 4 == 6 { 7 } else { 8 };
    packet[hops] -= 1;
    sorted(fragments(&packet, 1400, 9))
}

fn sorted(mut packets: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    packets.sort();
    packets
}

#[test]
fn fragments_pass_in_any_order_through_any_node() {
    let data: Vec<u8> = (0..5000).map(|number| number as u8).collect();
    for (client, external, guest) in [(CLIENT, SECOND, GUEST), (CLIENT6, GUEST6, GUEST6)] {
        for order in [[0, 1, 2, 3], [3, 2, 1, 0], [2, 0, 3, 1]] {
            let in_order = |packet: &[u8]| order.map(|place| fragments(packet, 1400, 9).swap_remove(place));
            let mut nat = nat();
            let question = in_order(&udp((client, 5), (external, 53), &data));
            let delivered = sorted(through_edges(&mut nat, &question));
            assert_eq!(delivered, expected(udp((client, 5), (guest, 53), &data)));

            let answer = in_order(&udp((guest, 53), (client, 5), &data));
            let sent = answer
                .iter()
                .flat_map(|part| nat.outbound(&from_guest(part), seconds(1)).world);
            let (owners, sent): (Vec<_>, Vec<_>) = sent.map(|out| (out.owner, out.bytes)).unzip();
            assert_eq!(sorted(sent), expected(udp((external, 53), (client, 5), &data)));
            assert!(owners.iter().all(|owner| owner.is_some() && *owner == owners[0]));
        }
    }
}

#[test]
fn fragments_without_an_admitted_first_one_cost_no_entry() {
    let mut nat = nat();
    let closed = fragments(&udp((CLIENT, 5), (SHARED, 99), &[0; 3000]), 1400, 9);
    let headless = &fragments(&udp((CLIENT, 5), (SHARED, 53), &[0; 3000]), 1400, 10)[1..];
    assert!(through_edges(&mut nat, &[&closed[..], headless].concat()).is_empty());
    assert_eq!(nat.view().judge(&headless[0]), Err(Discard::FragmentAlone));
    assert_eq!(nat.counters().to_guest, 0);
}

#[test]
fn rfc_1858_no_fragment_hides_or_overwrites_a_tcp_header() {
    let nat = nat();
    let parts = fragments(&tcp((CLIENT, 5), (SHARED, 80), "S", 1, 0, &[0; 40]), 8, 9);
    assert_eq!(nat.view().admits(&parts[0]), Err(DropReason::Malformed));
    assert_eq!(nat.view().judge(&parts[1]), Err(DropReason::Fragment.into()));
}

#[test]
fn what_fragments_leave_behind_is_bounded_and_expires() {
    let mut nat = nat();
    let datagram = udp((GUEST, 5), (CLIENT, 53), &[0; 2000]);
    let empty = nat.save().len();
    for id in 0..10_000 {
        let part = fragments(&datagram, 1400, id).swap_remove(usize::from(id % 2));
        nat.outbound(&from_guest(&part), seconds(1));
    }
    assert!(nat.save().len() < 400_000, "{}", nat.save().len());
    nat.advance(seconds(31));
    assert!(nat.save().len() < empty + 100);
    assert_eq!(nat.counters().dropped_outbound.of(DropReason::Fragment), 5000);
}

#[test]
fn an_error_about_a_first_fragment_reaches_the_guest() {
    let mut nat = nat();
    let first = fragments(&udp((GUEST, 5), (CLIENT, 53), &[0; 2000]), 1400, 9).swap_remove(0);
    let sent = nat.outbound(&from_guest(&first), seconds(1)).world.remove(0).bytes;
    let told = inbound(&mut nat, &error(CLIENT, SHARED, 3, 3, &sent, 100), seconds(1)).unwrap();
    assert_eq!(told[28 + 12..], first[12..100]);
}
