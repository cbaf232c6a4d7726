//! The subject: [`Nat`] behind the ingress filters of three nodes.
//!
//! A packet from the world reaches the NAT only if its node's view admits it. One that may merely be early waits, and is
//! tried again whenever the view changes. A twin of the NAT gets the same calls, but is saved and restored after each:
//! its outputs, its digest and its view's verdicts must be the same.

use nat::{AgreedTime, Config, DropReason, Nat, NodeId, Options, Translated, View};

use crate::network::{GATEWAY_MAC, GUEST_MAC, Network, Output, Side};
use crate::wire::hex;

pub const NODES: u16 = 3;

/// Agreed time per packet. A whole run stays below every timeout.
const TICK_NS: u64 = 100_000;

/// Where a packet from the world enters.
#[derive(Debug, Clone, Copy)]
pub struct Ingress {
    pub node: NodeId,
    /// The node has not renewed its view since the last packet that entered there. This is how a server's immediate
    /// answer finds it.
    pub lags: bool,
}

pub struct Cluster {
    config: Config,
    options: Options,
    nat: Nat,
    twin: Nat,
    now: AgreedTime,
    /// The latest view, and the one that each node last used.
    view: View,
    node_views: Vec<View>,
    waiting: Vec<(NodeId, Vec<u8>)>,
    /// Packets that were admitted after waiting.
    pub admitted_late: usize,
    /// Why packets were refused or dropped during the last call of `send`.
    pub drops: Vec<DropReason>,
}

impl Cluster {
    pub fn new(network: &Network) -> Self {
        let (config, options) = (network.config(), network.options());
        let nat = Nat::with(config.clone(), options.clone()).expect("the configuration is valid");
        Self {
            config,
            options,
            twin: nat.clone(),
            now: AgreedTime(0),
            view: nat.view(),
            node_views: vec![nat.view(); NODES.into()],
            waiting: Vec::new(),
            admitted_late: 0,
            drops: Vec::new(),
            nat,
        }
    }

    /// Hands the cluster a packet on one link, and returns what it sends on both.
    pub fn send(&mut self, side: Side, packet: &[u8], ingress: Ingress) -> Vec<Output> {
        self.now.0 += TICK_NS;
        self.drops.clear();
        let mut outputs = match side {
            Side::World => self.arrive(packet, ingress),
            Side::Guest => {
                let frame = [&ethernet_header(GATEWAY_MAC, GUEST_MAC, packet), packet].concat();
                self.apply(|nat, now| nat.outbound(&frame, now))
            }
        };
        while self.view.generation() != self.nat.view_generation() {
            self.view = self.nat.view();
            for (node, packet) in std::mem::take(&mut self.waiting) {
                if self.view.admits(&packet).is_ok() {
                    self.admitted_late += 1;
                    outputs.extend(self.apply(|nat, now| nat.inbound(&packet, node, now)));
                } else {
                    self.waiting.push((node, packet));
                }
            }
        }
        outputs
    }

    fn arrive(&mut self, packet: &[u8], Ingress { node, lags }: Ingress) -> Vec<Output> {
        let current = self.view.admits(packet);
        assert_eq!(
            current,
            self.twin.view().admits(packet),
            "a restored NAT's view differs"
        );
        let stale = std::mem::replace(&mut self.node_views[usize::from(node.0)], self.view.clone());
        let mut verdict = if lags { stale.admits(packet) } else { current };
        if verdict.is_err_and(may_be_early) && stale.generation() != self.view.generation() {
            verdict = current;
            self.admitted_late += usize::from(verdict.is_ok());
        }
        let Err(reason) = verdict else {
            return self.apply(|nat, now| nat.inbound(packet, node, now));
        };
        self.drops.push(reason);
        if may_be_early(reason) {
            self.waiting.push((node, packet.to_vec()));
        }
        Vec::new()
    }

    fn apply(&mut self, call: impl Fn(&mut Nat, AgreedTime) -> Translated) -> Vec<Output> {
        let translated = call(&mut self.nat, self.now);
        assert_eq!(
            translated,
            call(&mut self.twin, self.now),
            "a restored NAT's output differs"
        );
        let restored = Nat::restore_with(self.config.clone(), self.options.clone(), &self.twin.save());
        self.twin = restored.expect("saved state can be restored");
        assert_eq!(self.nat.digest(), self.twin.digest(), "a restored NAT's digest differs");
        self.drops.extend(translated.dropped);
        let to_world = translated.world.into_iter().map(|packet| (Side::World, packet.bytes));
        let to_guest = translated.guest.into_iter().map(|frame| {
            let (header, packet) = frame.split_at(14);
            assert_eq!(
                header,
                ethernet_header(GUEST_MAC, GATEWAY_MAC, packet),
                "{}",
                hex(&frame)
            );
            (Side::Guest, packet.to_vec())
        });
        to_world.chain(to_guest).collect()
    }
}

fn may_be_early(reason: DropReason) -> bool {
    matches!(reason, DropReason::NotForwarded | DropReason::Fragment)
}

fn ethernet_header(destination: [u8; 6], source: [u8; 6], packet: &[u8]) -> Vec<u8> {
    let ether_type: u16 = if packet[0] >> 4 == 4 { 0x0800 } else { 0x86dd };
    [&destination[..], &source, &ether_type.to_be_bytes()].concat()
}
