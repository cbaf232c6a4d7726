//! The settings files of a new machine, as a person would write them.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use ipnetwork::{Ipv4Network, Ipv6Network};
use quorate_guest::files::unpacked::{is_compressed, plain_name};
use quorate_guest::settings::{each_path, usual_taps};
use quorate_protocol::log::Operator;
use quorate_protocol::log::signing::PublicKey;
use toml::{Table, Value};

use super::{STATE, guest_folder};

/// The secret with a node's own key.
pub(crate) const NODE_KEY: &str = "node.key";

/// A node of a new machine.
#[derive(Debug, Clone)]
pub(crate) struct NewNode {
    /// Its name.
    pub name: String,
    /// Where the others reach it.
    pub peer: SocketAddr,
    /// Its key's public half.
    pub key: PublicKey,
}

/// A new machine, as its operator describes it.
#[derive(Debug, Clone)]
pub(crate) struct MachineSpec {
    /// Its name.
    pub machine: String,
    /// Its nodes.
    pub nodes: Vec<NewNode>,
    /// Who may type at the console, reset the machine and readmit nodes; nobody: who is root on a node.
    pub operators: Vec<Operator>,
    /// The database.
    pub store: String,
    /// How the world knows the guest.
    pub external: Vec<Ipv4Addr>,
    /// The guest's IPv6 network.
    pub prefix: Option<Ipv6Network>,
    /// What the world may start, as `network.forward` says it.
    pub forward: Vec<String>,
    /// `[guest]`, with paths that exist on this host.
    pub guest: Table,
}

/// More of a new machine's network than its [`MachineSpec`] says.
#[derive(Debug, Clone)]
pub(crate) struct NetworkSpec {
    /// The guest's private address. The gateway has the first one of its network.
    pub guest: Ipv4Network,
    /// External addresses of IPv6.
    pub external_ipv6: Vec<IpAddr>,
    /// The guest's name servers.
    pub dns: Vec<IpAddr>,
    /// The MTU, if it is not the default.
    pub mtu: Option<u16>,
    /// The guest is on this bridge, without translation. Nothing else counts then.
    pub bridge: Option<String>,
}

impl Default for NetworkSpec {
    fn default() -> NetworkSpec {
        NetworkSpec {
            guest: Ipv4Network::new([10, 77, 0, 2].into(), 24).expect("24 bits are not too many"),
            external_ipv6: Vec::new(),
            dns: Vec::new(),
            mtu: None,
            bridge: None,
        }
    }
}

fn quoted(text: &dyn ToString) -> String {
    Value::String(text.to_string()).to_string()
}

fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| quoted(&item)).collect();
    format!("[{}]", items.join(", "))
}

impl MachineSpec {
    /// The text of `cluster.toml`, and the guest's files: where they are now, and what they are called on every node.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn cluster_toml(&self) -> (String, Vec<(PathBuf, String)>) {
        self.cluster_toml_with(&NetworkSpec::default())
    }

    /// The same with this `network`.
    #[must_use]
    pub(crate) fn cluster_toml_with(&self, network: &NetworkSpec) -> (String, Vec<(PathBuf, String)>) {
        let (guest, files) = moved_guest(&self.machine, &self.guest);
        let mut text = format!(
            "# Machine {}: the same file on every host.\nmachine = {}\nstore = {}\nkey_file = \"secrets/cluster.key\"\n",
            self.machine.escape_debug(),
            quoted(&self.machine),
            quoted(&self.store)
        );
        for NewNode { name, peer, key } in &self.nodes {
            let (name, peer) = (quoted(name), quoted(peer));
            let _ = write!(text, "\n[[node]]\nname = {name}\npeer = {peer}\nkey = \"{key}\"\n");
        }
        for Operator { name, key } in &self.operators {
            let _ = write!(text, "\n[[operator]]\nname = {}\nkey = \"{key}\"\n", quoted(name));
        }
        if self.store.starts_with(quorate_store::etcd::url::SCHEME) {
            text += "\n[checkpoint]\nsql_blocks = false\n";
        }
        let _ = writeln!(
            text,
            "\n[network]\n{}",
            network_keys(network, &self.external, self.prefix, &self.forward)
        );
        let guest = Table::from_iter([("guest".to_owned(), Value::Table(guest))]);
        text += &guest.to_string();
        (text, files)
    }
}

/// The keys of a `[network]`.
pub(crate) fn network_keys(
    network: &NetworkSpec,
    external: &[Ipv4Addr],
    prefix: Option<Ipv6Network>,
    forward: &[String],
) -> String {
    if let Some(bridge) = &network.bridge {
        return format!("mode = \"l2\"\nbridge = {}\n", quoted(bridge));
    }
    let gateway = Ipv4Addr::from_bits(network.guest.network().to_bits() + 1);
    let external = external.iter().copied().map(IpAddr::V4);
    let keys = [
        ("guest", Some(quoted(&network.guest))),
        ("gateway", Some(quoted(&gateway))),
        (
            "external",
            Some(list(external.chain(network.external_ipv6.iter().copied()))),
        ),
        ("prefix", prefix.map(|prefix| quoted(&prefix))),
        ("forward", Some(list(forward))),
        ("dns", Some(list(&network.dns))),
        ("mtu", network.mtu.map(|mtu| mtu.to_string())),
    ];
    keys.into_iter()
        .filter_map(|(key, value)| Some(format!("{key} = {}\n", value?)))
        .collect()
}

/// `[guest]` with the files where the nodes have them; and the files: where they are now, and what they are called there.
pub(crate) fn moved_guest(machine: &str, guest: &Table) -> (Table, Vec<(PathBuf, String)>) {
    let folder = guest_folder(machine);
    let mut files = Vec::new();
    let mut images = Vec::new();
    each_path(
        &mut guest
            .clone()
            .into_iter()
            .filter(|(key, _)| key == "disk" || key == "cdrom")
            .collect(),
        |path| {
            images.extend(is_compressed(path).then(|| path.to_owned()));
            PathBuf::new()
        },
    );
    let shift = |from: &Path| {
        let name = from.file_name().unwrap_or_default().to_string_lossy();
        let name = if images.iter().any(|it| it == from) {
            plain_name(&name)
        } else {
            &name
        }
        .to_owned();
        // Two files of one name stay two.
        let is_taken = files
            .iter()
            .any(|(other, taken): &(PathBuf, String)| *taken == name && other != from);
        let name = if is_taken {
            format!("{}-{name}", files.len())
        } else {
            name
        };
        if !files.iter().any(|(_, taken)| *taken == name) {
            files.push((from.to_owned(), name.clone()));
        }
        folder.join(name)
    };
    let mut guest = guest.clone();
    each_path(&mut guest, shift);
    (guest, files)
}

/// Names of the guest's TAP, and of the one that announces its route.
#[must_use]
pub fn interfaces(machine: &str) -> (String, String) {
    usual_taps(machine, 0).into()
}

/// The same for the networks of `cluster`, a text of cluster.toml: each further one gets a TAP, too.
pub(super) fn node_toml_for(cluster: &str, machine: &str, (node, inviter): (&str, &str), uplinks: &[String]) -> String {
    let networks = |table: Table| Some(table.get("network")?.as_array()?.len());
    let mut text = node_toml_with(machine, node, inviter, uplinks);
    for nic in 1..cluster.parse().ok().and_then(networks).unwrap_or(1) {
        let [tap, announce] = usual_taps(machine, nic);
        text = text.replace("\n[tap]", "\n[[tap]]")
            + &format!("\n[[tap]]\nname = {}\nannounce = {}\n", quoted(&tap), quoted(&announce));
    }
    text
}

/// The same for a node that is not ready while one of these `uplinks` has no carrier.
fn node_toml_with(machine: &str, node: &str, inviter: &str, uplinks: &[String]) -> String {
    let watched = match uplinks {
        [] => "# watch_links = [\"eth0\"]".to_owned(),
        names => format!("watch_links = {}", list(names)),
    };
    let (tap, announce) = interfaces(machine);
    let invited = match inviter {
        itself if itself == node => String::new(),
        inviter => format!("invited_by = {}\n", quoted(&inviter)),
    };
    let [node, state_dir, tap, announce] =
        [node, &format!("{STATE}/{machine}"), &tap, &announce].map(|text| quoted(&text));
    let machine = machine.escape_debug();
    format!(
        "# This host's part in machine {machine}. All keys: /usr/share/doc/quorate/reference/settings.md\n\
         node = {node}\nstate_dir = {state_dir}\nkey_file = \"secrets/{NODE_KEY}\"\n{invited}\n\
         [tap]\nname = {tap}\nannounce = {announce}   # its carrier: announce the guest's address\n\
         {watched}        # not ready while the uplink has no carrier\n\n\
         # [metrics]\n# listen = \"127.0.0.1:9464\"\n"
    )
}

#[cfg(test)]
mod tests {
    use quorate_protocol::log::signing::NodeKey;

    use super::*;

    #[test]
    fn files_of_the_guest_are_where_all_nodes_have_them() {
        let guest = "board = \"virt-arm64\"\nkernel = \"/boot/image\"\ncommand_line = \"/boot/image\"\n\
                     [[disk]]\nimage = \"/a/disk\"\n[[disk]]\nimage = \"/b/disk\"\nbacking = [\"/a/disk\", \"/c/base\"]\n\
                     [cloud_init]\nuser_data_file = \"/d/user\"\nhost_name = \"/d/user\"\n";
        let spec = MachineSpec {
            machine: "door".to_owned(),
            nodes: vec![NewNode {
                name: "a".to_owned(),
                peer: "192.0.2.1:7100".parse().unwrap(),
                key: NodeKey::new([1; 32]).public(),
            }],
            operators: vec![Operator {
                name: "alice".to_owned(),
                key: NodeKey::new([2; 32]).public(),
            }],
            store: "postgresql://u:\"x\"@h/d".to_owned(),
            external: vec!["203.0.113.10".parse().unwrap()],
            prefix: Some("2001:db8:77::/64".parse().unwrap()),
            forward: vec!["tcp/22".to_owned()],
            guest: guest.parse().unwrap(),
        };
        let (text, files) = spec.cluster_toml();
        let table: Table = text.parse().unwrap();
        assert_eq!(table["store"].as_str(), Some(spec.store.as_str()));
        assert_eq!(table["operator"][0]["name"].as_str(), Some("alice"));
        let guest = table["guest"].as_table().unwrap();
        assert_eq!(guest["kernel"].as_str(), Some("/var/lib/quorate/door.guest/image"));
        assert_eq!(guest["command_line"].as_str(), Some("/boot/image"));
        assert_eq!(
            guest["disk"][1]["image"].as_str(),
            Some("/var/lib/quorate/door.guest/3-disk")
        );
        let backing = ["/var/lib/quorate/door.guest/disk", "/var/lib/quorate/door.guest/base"];
        assert_eq!(guest["disk"][1]["backing"], Value::from(backing.to_vec()));
        let told = &guest["cloud_init"];
        let file = Some("/var/lib/quorate/door.guest/user");
        assert_eq!(
            (told["user_data_file"].as_str(), told["host_name"].as_str()),
            (file, Some("/d/user"))
        );
        let names: Vec<&str> = files.iter().map(|(_, name)| name.as_str()).collect();
        assert_eq!(names, ["image", "user", "disk", "3-disk", "base"]);
    }

    #[test]
    fn each_network_gets_a_tap() {
        let taps = |cluster| {
            node_toml_for(cluster, "door", ("b", "a"), &[])
                .parse::<Table>()
                .unwrap()
                .remove("tap")
                .unwrap()
        };
        assert_eq!(taps("[network]")["name"].as_str(), Some("door"));
        let two = taps("[[network]]\n[[network]]");
        assert_eq!(
            [&two[0]["name"], &two[1]["name"]].map(Value::as_str),
            [Some("door"), Some("door.1")]
        );
    }

    #[test]
    fn interfaces_have_names_that_the_kernel_takes() {
        assert_eq!(interfaces("door"), ("door".to_owned(), "door-up".to_owned()));
        let (long, announce) = interfaces("a-machine-with-a-long-name");
        assert!(long.len() <= 15 && announce.len() == 15);
        assert_ne!(long, interfaces("a-machine-with-a-long-gone").0);
    }
}
