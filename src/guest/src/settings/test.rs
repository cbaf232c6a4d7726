mod aliases;
mod host;
mod mistakes;
mod pc;
mod web;

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use proptest::prelude::*;
use quorate_protocol::log::signing::{NodeKey, PublicKeys};
use quorate_protocol::log::{Keys, NodeId};

use super::cluster::ClusterFile;
use super::error::Source;
use super::values::ForwardRule;
use super::*;

const CLUSTER: &str = r#"machine = "door"
store = "sqlite:door.db"
key_file = "cluster.key"

[[node]]
name = "a"
peer = "192.0.2.1:7100"
external = ["203.0.113.11"]

[[node]]
name = "b"
peer = "192.0.2.2:7100"

[guest]
board = "mps2-an385"
firmware = "guest.elf"

[network]
guest = "10.77.0.2/24"
gateway = "10.77.0.1"
external = ["203.0.113.10"]
forward = ["tcp/7", "tcp/1000-2000", "icmp"]
"#;

const NODE: &str = r#"node = "b"
state_dir = "state"

[tap]
name = "tap0"
"#;

fn cluster(text: &str) -> Result<Cluster, ConfigError> {
    let source = Source::new("/etc/quorate/cluster.toml", text);
    let file: ClusterFile = source.parse()?;
    cluster::resolve(&source, file)
}

fn node(text: &str) -> Result<Config, ConfigError> {
    let files = Files::of(Source::new("/etc/quorate/node.toml", text))?;
    Ok(files.settings()?.in_force)
}

/// The cluster as a table of `node.toml`.
fn inline() -> String {
    let cluster = CLUSTER
        .replace("[[node]]", "[[cluster.node]]")
        .replace("[guest]", "[cluster.guest]");
    format!("{NODE}[cluster]\n{}", cluster.replace("[network]", "[cluster.network]"))
}

#[test]
fn a_complete_cluster_with_its_defaults() {
    let cluster = cluster(CLUSTER).expect("valid");
    assert_eq!(cluster.store.url(), "sqlite:/etc/quorate/door.db");
    assert_eq!(cluster.key_file, Path::new("/etc/quorate/cluster.key"));
    assert_eq!(cluster.node_id("b"), Some(NodeId(1)));
    assert_eq!(cluster.timing.lease_ms.get(), 1_000);
    assert_eq!(cluster.networks[0].egress, Egress::IngressOwner);
    let Mode::Nat(nat) = &cluster.networks[0].mode else {
        panic!("nat is the default")
    };
    assert_eq!(
        nat.external,
        ["203.0.113.10", "203.0.113.11"].map(|text| text.parse::<std::net::Ipv4Addr>().expect("address"))
    );
    assert_eq!(nat.forward.len(), 3);
    assert_eq!(nat.flows_max, 65_536);
    assert_eq!(nat.guest_mac, cluster.guest.macs[0].0);
    assert_ne!(nat.gateway_mac, nat.guest_mac);
    assert_eq!(nat.gateway_mac[0] & 3, 2, "locally administered, individual");
}

/// Neighbours have these addresses in their tables. They are what version 0.1.0 derives.
#[test]
fn derived_mac_addresses_never_change() {
    let config = node(&inline()).expect("valid");
    let gateway = Mac(config.cluster.networks[0].translation().expect("nat").gateway_mac);
    let all = [config.taps[0].mac, config.cluster.guest.macs[0], gateway];
    assert_eq!(
        all.map(|mac| mac.to_string()),
        ["e6:7b:b7:1e:ed:cd", "ca:e8:a8:67:9e:08", "1e:81:45:69:11:2e"]
    );
}

#[test]
fn a_complete_node_with_the_cluster_inside() {
    let config = node(&inline()).expect("valid");
    assert_eq!(config.me, NodeId(1));
    assert_eq!(config.listen, config.cluster.nodes[1].peer);
    assert_eq!(config.admin.socket, Path::new("/etc/quorate/state/admin.sock"));
    assert_eq!(config.cluster, cluster(CLUSTER).expect("valid"));
    let other = node(&inline().replace("node = \"b\"", "node = \"a\"")).expect("valid");
    assert_ne!(config.taps[0].mac, other.taps[0].mac);
    let keys = Keys::new((NodeId(0), NodeKey::new([1; 32])), PublicKeys::default(), [0; 32]);
    let settings = config.replica(3, 4, keys);
    assert_eq!(
        (settings.nodes, settings.me, settings.incarnation, settings.seed),
        (2, NodeId(1), 3, 4)
    );
    toml::to_string(&config).expect("it can be printed");
    assert_eq!(settings.detect, quorate_protocol::replica::Detect::default());
    assert_eq!(config.hooks, Hooks::default());
    let hooked = inline().replace("[tap]", "[hooks]\nevicted = \"page\"\n[tap]");
    let hooks = node(&hooked).expect("valid").hooks;
    assert_eq!(hooks.evicted.as_deref(), Some(Path::new("/etc/quorate/page")));
}

#[test]
fn operators_have_names_and_keys_of_their_own() {
    let table = |name: &str, secret| {
        let key = NodeKey::new([secret; 32]).public();
        format!("[[operator]]\nname = \"{name}\"\nkey = \"{key}\"\n")
    };
    let with = |tables: &[String]| cluster(&format!("{CLUSTER}\n{}", tables.concat()));
    let sorted = with(&[table("bob", 2), table("alice", 1)]).expect("valid").operators;
    assert_eq!(
        sorted,
        with(&[table("alice", 1), table("bob", 2)]).expect("valid").operators
    );
    let names: Vec<&str> = sorted.iter().map(|operator| operator.name.as_str()).collect();
    assert_eq!(names, ["alice", "bob"]);
    let many: Vec<String> = (0..17).map(|secret| table(&format!("o{secret}"), secret)).collect();
    for (tables, holds) in [
        (&[table("Alice", 1)][..], "operator.name: \"Alice\" is not a name"),
        (
            &[table("alice", 1), table("alice", 2)],
            "operator.name: \"alice\" is listed twice",
        ),
        (
            &[table("alice", 1), table("bob", 1)],
            "operator.key: \"bob\" has the key of \"alice\"",
        ),
        (&many, "more than 16 operators"),
    ] {
        let error = with(tables).expect_err(holds).to_string();
        assert!(error.contains(holds), "{error:?} holds {holds:?}");
    }
}

#[test]
fn files_are_read_from_disk_and_paths_are_relative_to_them() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("node.toml"), NODE).expect("written");
    std::fs::write(folder.path().join("cluster.toml"), CLUSTER).expect("written");
    let config = Config::at_start(&folder.path().join("node.toml")).expect("valid");
    let firmware = folder.path().join("guest.elf");
    assert_eq!(config.cluster.guest.boot, Boot::Firmware { firmware });
    std::fs::remove_file(folder.path().join("cluster.toml")).expect("it is there");
    let error = Config::at_start(&folder.path().join("node.toml")).expect_err("no cluster file");
    assert!(error.to_string().contains("cluster.toml"), "{error}");
}

#[test]
fn transparent_mode_needs_no_addresses() {
    let (before, _) = CLUSTER.split_once("guest = \"10").expect("it is there");
    let text = format!("{before}mode = \"l2\"\n").replace("external = [\"203.0.113.11\"]\n", "");
    let cluster = cluster(&text).expect("valid");
    assert_eq!(
        cluster.networks,
        [Network {
            port: PortSettings::default(),
            model: NicModel::Virtio,
            egress: Egress::Leader,
            release: Release::Commit,
            mode: Mode::L2,
            options: nat::Options::default(),
            bridge: None,
        }]
    );
    assert!(cluster.digest(&[]).parts.contains(&("network", "l2".to_owned())));
}

#[test]
fn rules_addresses_and_the_mtu_are_shown_as_they_are_written() {
    let text = CLUSTER
        .replace("\"icmp\"", "\"tcp/2222:22 from 192.0.2.0/24\", \"esp to 203.0.113.11\"")
        .replace("\"203.0.113.10\"", "\"203.0.113.10\", \"2001:db8::10\"");
    let network = &cluster(&format!("{text}mtu = 1420\n")).expect("valid").networks[0];
    let shown = serde_json::to_value(network).unwrap();
    let forward = [
        "tcp/7",
        "tcp/1000-2000",
        "tcp/2222:22 from 192.0.2.0/24",
        "esp to 203.0.113.11",
    ];
    assert_eq!(shown["forward"], serde_json::json!(forward));
    let external = ["203.0.113.10", "203.0.113.11", "2001:db8::10"];
    assert_eq!(shown["external"], serde_json::json!(external));
    assert_eq!(
        (&shown["mtu"], &shown["prefix"]),
        (&1420.into(), &"fd71:756f:7261::/64".into())
    );

    for (text, key) in [
        (format!("{text}mtu = 1000\n"), "network.mtu"),
        (format!("{text}bridge = \"br0\"\n"), "network.bridge"),
        (text.replace("to 203.0.113.11", "to 203.0.113.99"), "network.forward"),
        (
            text.replace("tcp/7", "tcp/2222:23 from 192.0.2.0/24"),
            "network.forward",
        ),
        (text.replace("::10\"", "::10\", \"2001:db8::11\""), "network.external"),
    ] {
        let said = cluster(&text).expect_err(key).to_string();
        assert!(said.contains(key), "{said}");
    }
}

/// A second network card, in `cluster.toml` and `node.toml`.
const PLANT: &str = "\n[[network]]\nmode = \"l2\"\n";
const PLANT_TAP: &str = "\n[[tap]]\nname = \"tap1\"\n";

#[test]
fn each_nic_has_a_network_and_a_tap() {
    let text = inline()
        .replace("[cluster.network]", "[[cluster.network]]")
        .replace("[tap]", "[[tap]]");
    let both = text.replace("\n[cluster]\n", &format!("{PLANT_TAP}[cluster]\n"))
        + &PLANT.replace("network", "cluster.network");
    let config = node(&both).expect("valid");
    let one = node(&inline()).expect("valid");
    assert_eq!(
        config.cluster.networks[0], one.cluster.networks[0],
        "the first card's does not change"
    );
    assert_eq!((config.taps[0].clone(), config.taps.len()), (one.taps[0].clone(), 2));
    assert_eq!(
        (config.cluster.guest.macs[0], config.cluster.networks[1].mode.clone()),
        (one.cluster.guest.macs[0], Mode::L2)
    );
    assert_ne!(config.cluster.guest.macs[0], config.cluster.guest.macs[1]);
    assert_ne!(config.taps[0].mac, config.taps[1].mac);
    let digest = |config: &Config| config.cluster.digest(&[]).digest;
    assert_ne!(digest(&config), digest(&one));
    // As `quorate check-config` shows it, it can be read again.
    let shown = toml::to_string(&config.cluster).expect("it can be printed");
    assert!(shown.contains("[[network]]") && !toml::to_string(&one.cluster).expect("likewise").contains("[[network]]"));

    let same = "[[network]]\nguest = \"10.77.0.2/16\"\ngateway = \"10.77.0.1\"\nexternal = [\"203.0.113.40\"]\n";
    let same = CLUSTER.replace("[network]", "[[network]]") + "\n" + same;
    for (error, found) in [
        (
            node(&text.replace("name = \"tap0\"\n", &format!("name = \"tap0\"\n{PLANT_TAP}"))).map(drop),
            "tap: 2 for the 1 NICs",
        ),
        (
            node(&both.replace("tap1", "tap0")).map(drop),
            "tap.name: \"tap0\" is listed twice",
        ),
        (
            node(&both.replace("name = \"tap1\"\n", "name = \"tap1\"\nrefuse = [\"192.0.2.0/24\"]\n")).map(drop),
            "tap.refuse, tap.reach: in mode l2, quorate does not filter",
        ),
        (cluster(&same).map(drop), "network: 10.77.0.2/16 overlaps 10.77.0.2/24"),
        (
            cluster(&same.replace("10.77.0.2/16", "10.78.0.2/16").replace(
                "10.77.0.1\"\nexternal = [\"203.0.113.40",
                "10.78.0.1\"\nexternal = [\"203.0.113.10",
            ))
            .map(drop),
            "network: 203.0.113.10 is external in two networks",
        ),
        (
            cluster(&CLUSTER.replace(
                "board =",
                "mac = [\"02:00:00:00:00:01\", \"02:00:00:00:00:02\"]\nboard =",
            ))
            .map(drop),
            "guest.mac: 02:00:00:00:00:02 is one MAC address more",
        ),
    ] {
        let error = error.expect_err(found).to_string();
        assert!(error.contains(found), "{error}");
    }
}

#[test]
fn the_digest_holds_what_must_be_equal_and_nothing_else() {
    let digest = |text: &str, firmware: &[u8]| {
        let files = [("firmware", *blake3::hash(firmware).as_bytes())];
        cluster(text).expect("valid").digest(&files)
    };
    let here = digest(CLUSTER, b"elf");
    for (from, to) in [
        ("mps2-an385", "other"),
        ("\"door\"", "\"window\""),
        ("10.77.0.2/24", "10.77.0.3/24"),
        ("10.77.0.1\"", "10.77.0.4\""),
        ("203.0.113.10", "203.0.113.20"),
        ("tcp/7", "tcp/8"),
        ("[network]", "[network]\ndns = [\"192.0.2.53\"]"),
        ("[network]", "[network]\nflows_max = 5000"),
        ("[network]", "[network]\nmtu = 1400"),
        ("tcp/7", "tcp/7:8"),
        ("[network]", "[network]\nprefix = \"2001:db8:77::/64\""),
        ("[guest]", "[guest]\nram_mb = 512"),
        (
            "firmware = \"guest.elf\"",
            "kernel = \"guest.elf\"\ncommand_line = \"quiet\"",
        ),
        (
            "[network]",
            "[[guest.disk]]\nimage = \"root.img\"\nread_only = true\n[network]",
        ),
        (
            "[network]",
            "[[guest.disk]]\nimage = \"root.img\"\nwritten_max_mb = 64\n[network]",
        ),
    ] {
        let other = digest(&CLUSTER.replacen(from, to, 1), b"elf");
        assert_ne!(other.digest, here.digest, "{to}");
        assert_ne!(other.parts, here.parts, "{to}: an operator can see it");
    }
    assert_ne!(digest(CLUSTER, b"ELF").digest, here.digest);
    for (from, to) in [
        ("sqlite:door.db", "postgresql://db/door"),
        ("192.0.2.2:7100", "192.0.2.3:7100"),
        ("[guest]", "[[node]]\nname = \"c\"\npeer = \"192.0.2.9:1\"\n[guest]"),
        ("[network]", "[timing]\nlease_ms = 2000\n[network]\negress = \"all\""),
        (
            "\"tcp/7\", \"tcp/1000-2000\"",
            "\"tcp/1000-2000\", \"tcp/7\", \"tcp/7\"",
        ),
    ] {
        assert_eq!(
            digest(&CLUSTER.replacen(from, to, 1), b"elf").digest,
            here.digest,
            "{to}"
        );
    }
    // Pinned: a change here makes every existing log unreadable and needs a new CONTEXT.
    assert_eq!(hex::encode(&here.digest[..8]), "ad4b97fb83e0f7a7");
    here.check(here.digest).expect("equal");
    let error = here.check([0; 32]).expect_err("other settings");
    assert!(error.to_string().contains(&hex::encode(here.digest)) && error.fix().contains("check-config"));
}

#[test]
fn a_linux_guest_has_a_kernel_memory_and_disks() {
    const LINUX: &str = r#"kernel = "vmlinuz"
initramfs = "initramfs.cpio.gz"
command_line = "console=ttyAMA0 root=/dev/vda"
ram_mb = 512
saved = "/var/lib/quorate/booted"
[[guest.disk]]
image = "root.img"
blake3 = "0000000000000000000000000000000000000000000000000000000000000007"
[[guest.disk]]
image = "data.qcow2"
backing = "base.img"
read_only = true"#;
    let text = CLUSTER.replace("firmware = \"guest.elf\"", LINUX);
    let read = cluster(&text).expect("valid");
    let folder = Path::new("/etc/quorate");
    let (kernel, initramfs) = (folder.join("vmlinuz"), Some(folder.join("initramfs.cpio.gz")));
    let command_line = "console=ttyAMA0 root=/dev/vda".to_owned();
    assert_eq!(
        read.guest.boot,
        Boot::Linux {
            kernel,
            initramfs,
            command_line
        }
    );
    assert_eq!(read.ram_bytes(), 512 << 20);
    assert_eq!(read.guest.saved.as_deref(), Some(Path::new("/var/lib/quorate/booted")));
    let disks: Vec<_> = read
        .guest
        .disks
        .iter()
        .map(|disk| (disk.image.clone(), disk.read_only))
        .collect();
    assert_eq!(
        disks,
        [(folder.join("root.img"), false), (folder.join("data.qcow2"), true)]
    );
    let printed = toml::to_string(&read).expect("it can be printed");
    for line in [
        "kernel = \"/etc/quorate/vmlinuz\"",
        "ram_mb = 512",
        "[[guest.disk]]",
        "backing = \"/etc/quorate/base.img\"",
        "read_only = true",
    ] {
        assert!(printed.contains(line), "{line} in {printed}");
    }
}

#[test]
fn a_guest_boots_exactly_one_thing() {
    for (instead, what) in [
        ("", "guest: names neither a firmware nor a kernel"),
        (
            "firmware = \"f\"\nkernel = \"k\"",
            "guest: names a firmware and a kernel",
        ),
        (
            "firmware = \"f\"\ninitramfs = \"i\"",
            "guest.initramfs: has no meaning for a firmware",
        ),
        (
            "firmware = \"f\"\ncommand_line = \"c\"",
            "guest.command_line: has no meaning for a firmware",
        ),
        (
            "kernel = \"k\"\ncommand_line = \"a\\nb\"",
            "guest.command_line: contains a control character",
        ),
        (
            "kernel = \"k\"\nram_mb = 0",
            "guest.ram_mb: 0 is not between 1 and 65536",
        ),
        (
            "firmware = \"f\"\nvirtio = \"pci\"",
            "guest.virtio: the board mps2-an385 has no virtio devices on pci",
        ),
        (
            "firmware = \"f\"\nram_max_mb = 64",
            "guest.ram_max_mb: the board mps2-an385 has no virtio devices",
        ),
        (
            "firmware = \"f\"\ncpus = 2",
            "guest.cpus: the board mps2-an385 has only one vCPU",
        ),
        (
            "firmware = \"f\"\ncpus = 3\ncpus_max = 2",
            "guest.cpus_max: 2 is less than cpus",
        ),
        (
            "firmware = \"f\"\naware = true",
            "guest.aware: the board mps2-an385 has no virtio devices",
        ),
        (
            "kernel = \"k\"\n[[guest.disk]]\nimage = \"i\"\nblake3 = \"7\"",
            "is not a BLAKE3 hash",
        ),
        (
            "kernel = \"k\"\ndisk = [{image=\"1\"}, {image=\"2\"}, {image=\"3\"}, {image=\"4\"}, {image=\"5\"}]",
            "guest.disk: 5 disks",
        ),
    ] {
        let error = cluster(&CLUSTER.replace("firmware = \"guest.elf\"", instead)).expect_err(instead);
        assert!(error.to_string().contains(what), "{instead}: {error}");
        assert!(!error.fix().is_empty());
    }
}

#[test]
fn screens_belong_to_the_machine() {
    let with = |board: &str, screen: &str| {
        let text = CLUSTER.replace("mps2-an385", board);
        let text = text.replace("firmware = \"guest.elf\"", &format!("kernel = \"k\"\n{screen}"));
        let digest = cluster(&text).map(|cluster| cluster.digest(&[]).digest);
        digest.map_err(|error| error.to_string())
    };
    let usual = with("virt-arm64", "screen = {}").expect("valid");
    assert_eq!(with("virt-arm64", "screen.device = \"framebuffer\""), Ok(usual));
    assert_ne!(with("virt-arm64", "screen.seats = 2").expect("valid"), usual);
    for (board, screen) in [("virt-arm64", "screen.seats = 5"), ("mps2-an385", "screen = {}")] {
        assert!(with(board, screen).expect_err(screen).contains("guest.screen"));
    }
}

#[test]
fn the_default_transport_is_the_same_machine() {
    let digest = |virtio: &str| {
        let text = CLUSTER.replace("mps2-an385", "virt-arm64");
        let text = text.replace("firmware = \"guest.elf\"", &format!("kernel = \"k\"\n{virtio}"));
        cluster(&text).expect("valid").digest(&[]).digest
    };
    assert_eq!(digest(""), digest("virtio = \"mmio\""));
    assert_ne!(digest(""), digest("virtio = \"pci\""));
    assert_ne!(digest(""), digest("acpi = true"));
}

#[test]
fn a_database_url_is_shown_without_its_password() {
    for (url, shown) in [
        ("postgresql://u:secret@h:1,i:2/db", "postgresql://u:***@h:1,i:2/db"),
        ("postgres://h/db?password=secret", "postgres://h/db?***"),
        ("postgresql://u@h/db", "postgresql://u@h/db"),
    ] {
        let store = Store::try_from(url.to_owned()).expect("valid");
        assert_eq!(store.to_string(), shown);
        assert_eq!(store.url(), url);
        assert!(!format!("{store:?}").contains("secret"));
    }
    assert!(Store::try_from("postgresql://h:notaport/db".to_owned()).is_err());
}

#[test]
fn a_key_is_made_once_and_must_be_private() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("cluster.key");
    create_key_file(&path).expect("made");
    assert_eq!(
        std::fs::metadata(&path).expect("there").permissions().mode() & 0o777,
        0o600
    );
    let key = read_key_file(&path).expect("a key");
    assert_eq!(format!("{key:?}"), "ClusterKey(..)");
    let error = create_key_file(&path).expect_err("it is there");
    assert_eq!(error.kind(), std::io::ErrorKind::AlreadyExists);
    for (mode, allowed) in [(0o640, true), (0o644, false), (0o604, false), (0o400, true)] {
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("our own file");
        assert_eq!(read_key_file(&path).is_ok(), allowed, "{mode:o}");
    }
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).expect("our own file");
    for wrong in ["", "12", &"g".repeat(64), &"1".repeat(63), &"1".repeat(66)] {
        std::fs::write(&path, wrong).expect("our own file");
        let error = read_key_file(&path).expect_err(wrong).to_string();
        assert!(
            error.contains("64 hexadecimal digits") && error.contains("cluster.key"),
            "{error}"
        );
    }
}

proptest! {
    #[test]
    fn random_text_never_panics(text in "\\PC{0,200}") {
        let _ = cluster(&text);
        let _ = node(&text);
        let _ = text.parse::<Mac>();
        let _ = ForwardRule::try_from(text.clone());
        if let Ok(store) = Store::try_from(text) {
            let _ = store.to_string();
        }
    }

    #[test]
    fn damaged_files_never_panic(at in 0..CLUSTER.len(), length in 0usize..20, with in "[\\[\\]=\"a\\n0.é]{0,6}") {
        let mut text = CLUSTER.to_owned();
        let end = (at + length).min(text.len());
        text.replace_range(at..end, &with);
        let _ = cluster(&text);
        let text = inline();
        let end = (at + length).min(text.len());
        let mut text = text;
        text.replace_range(at..end, &with);
        let _ = node(&text);
    }

    #[test]
    fn a_station_address_is_read_as_it_is_shown(mut mac: [u8; 6]) {
        mac[0] = (mac[0] & 0xfe) | 2;
        prop_assert_eq!(Mac(mac).to_string().parse(), Ok(Mac(mac)));
    }

    #[test]
    fn a_rule_is_read_as_it_is_shown(first in 1u16.., more in 0u16..100, tcp: bool) {
        let text = format!("{}/{first}-{}", if tcp { "tcp" } else { "udp" }, first.saturating_add(more));
        let ForwardRule(rules) = ForwardRule::try_from(text).expect("a rule");
        prop_assert_eq!(ForwardRule::try_from(rules[0].to_string()), Ok(ForwardRule(rules)));
    }
}
