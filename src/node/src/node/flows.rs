//! The translation's flows as `quorate flows` shows them.

use std::collections::BTreeMap;

use nat::flow::{Flow, Phase, Progress, Side};
use nat::packet::{Opaque, Ports, Tuple};
use quorate_guest::state::Guest;
use quorate_protocol::log::{AgreedTime, Log, NodeId};
use tokio::sync::oneshot;

use serde::{Deserialize, Serialize};

use super::Node;
use super::executor::{Command, ExecutorGone};
use crate::admin::{Direction, FLOWS_PAGE, FlowStatus};

/// Some flows of each NIC, at one moment.
#[derive(Debug, Serialize, Deserialize)]
pub struct Listed {
    /// The guest's time then.
    pub now: AgreedTime,
    /// With their NICs.
    pub flows: Vec<(u8, Flow)>,
}

/// Asks the executor of `node` for the flows that come `after` this NIC and id.
pub(super) fn list<L: Log>(
    node: &mut Node<L>,
    after: Option<(u8, u64)>,
    to: oneshot::Sender<Vec<FlowStatus>>,
) -> Result<(), ExecutorGone> {
    let name = |id: NodeId| node.admin.node_name(id).into_owned();
    let ready: BTreeMap<NodeId, String> = node.replica.ready_nodes().iter().map(|id| (*id, name(*id))).collect();
    let (speaker, (reply, listed)) = (node.speaker().map(name), oneshot::channel::<Listed>());
    tokio::spawn(async move {
        let Ok(Listed { now, flows }) = listed.await else {
            return;
        };
        let sender = |flow: &Flow| {
            flow.owner
                .and_then(|owner| ready.get(&NodeId(owner.0)))
                .or(speaker.as_ref())
        };
        let flows = flows
            .iter()
            .map(|(nic, flow)| describe(*nic, flow, now, sender(flow).cloned()));
        drop(to.send(flows.collect())); // the client hung up: nobody to tell
    });
    node.executor.command(Command::Flows { after, reply })
}

impl Listed {
    /// A page of the flows of `guest` that come `after` this NIC and id.
    pub(super) fn of(guest: &Guest, after: Option<(u8, u64)>) -> Listed {
        let (first_nic, first_id) = after.map_or((0, 0), |(nic, id)| (nic, id.saturating_add(1)));
        let translations = guest.translations().filter(|(nic, _)| *nic >= first_nic);
        let flows = translations.flat_map(|(nic, nat)| {
            let flows = nat.flows_from(if nic == first_nic { first_id } else { 0 });
            flows.map(move |flow| (nic, flow.clone()))
        });
        Listed {
            now: guest.time(),
            flows: flows.take(FLOWS_PAGE).collect(),
        }
    }
}

fn describe(nic: u8, flow: &Flow, now: AgreedTime, node: Option<String>) -> FlowStatus {
    let (inbound, outbound) = (flow.world.tuple_toward_guest(), flow.guest.tuple_toward_world());
    let (original, reply) = match flow.started {
        Side::World => (inbound, outbound),
        Side::Guest => (outbound, inbound),
    };
    let (protocol, protocol_number) = match (flow.world.transport.protocol(), inbound.source.is_ipv6()) {
        (nat::packet::ipv4::ICMP, true) => ("icmpv6", nat::packet::ipv6::ICMP),
        (number, _) => (nat::rule::protocol_name(number).unwrap_or("unknown"), number),
    };
    let is_new = [Progress::Tcp(Phase::Opening), Progress::Udp { answered: false }].contains(&flow.progress);
    FlowStatus {
        nic,
        id: flow.id,
        protocol: protocol.into(),
        protocol_number,
        expires_s: flow.deadline().0.saturating_sub(now.0) / 1_000_000_000,
        state: state(flow.progress).map(String::from),
        original: direction(&original),
        reply: direction(&reply),
        unreplied: is_new,
        assured: matches!(
            flow.progress,
            Progress::Stream | Progress::Tcp(Phase::Established { .. })
        ),
        node,
    }
}

/// The state of a TCP connection in the words of `conntrack`.
fn state(progress: Progress) -> Option<&'static str> {
    let Progress::Tcp(phase) = progress else { return None };
    Some(match phase {
        Phase::Opening => "SYN_SENT",
        Phase::Answered { .. } => "SYN_RECV",
        Phase::Established {
            fin_world: false,
            fin_guest: false,
        } => "ESTABLISHED",
        Phase::Established { .. } => "CLOSE_WAIT",
        Phase::Closing => "TIME_WAIT",
        Phase::Reset | Phase::Resumed | Phase::Refused { .. } => "CLOSE",
    })
}

fn direction(tuple: &Tuple) -> Direction {
    let mut direction = Direction {
        src: tuple.source,
        dst: tuple.destination,
        sport: None,
        dport: None,
        icmp_type: None,
        icmp_id: None,
    };
    let (request, reply) = match tuple.source.is_ipv6() {
        true => (nat::packet::icmpv6::ECHO_REQUEST, nat::packet::icmpv6::ECHO_REPLY),
        false => (nat::packet::icmp::ECHO_REQUEST, nat::packet::icmp::ECHO_REPLY),
    };
    match tuple.ports {
        Ports::Tcp { source, destination } | Ports::Udp { source, destination } => {
            (direction.sport, direction.dport) = (Some(source), Some(destination));
        }
        Ports::EchoRequest { id } => (direction.icmp_type, direction.icmp_id) = (Some(request), Some(id)),
        Ports::EchoReply { id } => (direction.icmp_type, direction.icmp_id) = (Some(reply), Some(id)),
        Ports::Other(Opaque {
            source: 0,
            destination: 0,
            ..
        }) => {}
        Ports::Other(other) => (direction.sport, direction.dport) = (Some(other.source), Some(other.destination)),
    }
    direction
}
