//! Hosts on one switch: their service `quorate lan`, and faults that spare the links between the nodes.

use std::fs::File;
use std::process::Stdio;

use quorate_demo::topology::switch::BRIDGE;
use quorate_demo::topology::{PEERS, UPLINK, node, peer_address};
use quorate_node::admin::Client;
use quorate_node::admin::probes::PathStatus;

use super::Lab;
use crate::process::Running;
use crate::shell::{printed, sh};

/// A host's firewall, for nft(8).
pub const DROPS_FORWARDED: &str = "table inet host { chain forward { type filter hook forward priority 0; policy drop; \
    ct state invalid drop; }; }";

/// Runs nft(8) in the namespace `host`.
pub fn nft(host: &str, commands: &str) -> String {
    printed(&format!("ip netns exec {host} nft '{commands}'"))
}

impl Lab {
    /// `quorate lan` on each host. Their messages go into the nodes' logs.
    pub fn start_lan_services(&self) -> Vec<Running> {
        let start = |index| {
            let log = File::options()
                .append(true)
                .open(self.cluster.node_directory(index).join("log"));
            let mut command = self.quorate(index, &["lan"]);
            Running::on(&node(index), command.stdin(Stdio::null()).stderr(log.unwrap()))
        };
        self.cluster.running().into_iter().map(start).collect()
    }

    /// What node `index` knows of the probes.
    pub fn paths(&self, index: usize) -> Vec<PathStatus> {
        let answer = Client::connect(&self.cluster.admin_socket(index)).and_then(Client::status);
        answer.map(|status| status.paths).unwrap_or_default()
    }

    /// Waits until all nodes serve, and probes reach them.
    pub fn wait_reached(&self) {
        let running = self.cluster.running();
        let is_well = |path: &&PathStatus| path.reached == Some(true) && path.hop.is_none();
        let knows_all = |index: &usize| self.paths(*index).iter().filter(is_well).count() == running.len();
        self.wait("probes to reach all nodes", || running.iter().all(knows_all));
        self.cluster.wait_ready(super::TIMEOUT).unwrap();
    }

    /// The switch passes nothing of these hosts but TCP and UDP between hosts, as if those had a network of their own. No carrier
    /// changes. All other hosts have the whole network.
    pub fn cut_off(&self, hosts: &[usize]) {
        let running = self.cluster.running();
        for (host, other) in running
            .iter()
            .flat_map(|host| running.iter().map(move |other| (*host, *other)))
        {
            let [host, of_other] = [host, other].map(node);
            let has_bridge = printed(&format!("ip -n {host} link")).contains(BRIDGE);
            let (device, address) = (if has_bridge { BRIDGE } else { UPLINK }, peer_address(other));
            let mac = format!("$(ip netns exec {of_other} cat /sys/class/net/{device}/address)");
            sh(&format!(
                "ip -n {host} neigh replace {address} dev {device} lladdr {mac} nud permanent"
            ));
        }
        let drop = |host: &usize| format!("iifname \"p{host}\" drop; oifname \"p{host}\" drop; ");
        let drops: String = hosts.iter().map(drop).collect();
        let links = "ip saddr 10.9.0.0/25 ip daddr 10.9.0.0/25 meta l4proto { tcp, udp } accept;";
        let chain = format!("chain cut {{ type filter hook forward priority 0; {links} {drops} }};");
        nft(
            PEERS,
            &format!("table bridge cut; delete table bridge cut; table bridge cut {{ {chain} }}"),
        );
    }
}
