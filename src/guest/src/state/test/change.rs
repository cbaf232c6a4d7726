//! A guest that gets other disks and cards at a switch, made from real settings.

use std::path::PathBuf;

use quorate_protocol::log::{EncodedDeviceConfig, Finding, Step, Version};

use super::*;
use crate::files::images::{GuestFiles, networks};
use crate::settings::Cluster;

pub(super) const FIRST: &str = r#"machine = "door"
store = "sqlite:none"
key_file = "none"
[[node]]
name = "a"
peer = "192.0.2.1:7700"
[guest]
board = "virt-arm64"
kernel = "kernel"
ram_mb = 32
[guest.cloud_init]
[[guest.disk]]
image = "one"
written_max_mb = 2
[[network]]
guest = "10.77.0.2/24"
gateway = "10.77.0.1"
external = ["203.0.113.10"]
forward = ["udp/7"]
"#;
const DISK: &str = "[[guest.disk]]\nimage = \"two\"\n";
const NIC: &str = "[[network]]\nmode = \"l2\"\n";

/// A longer first disk, another port, a disk and a card more.
fn second() -> String {
    let text = FIRST
        .replace("written_max_mb = 2", "size_mb = 3")
        .replace("udp/7", "udp/9");
    text + DISK + NIC
}

/// A host with these settings.
pub(super) struct Host {
    cluster: Cluster,
    files: GuestFiles,
    folder: tempfile::TempDir,
}

impl Host {
    pub(super) fn new(settings: &str) -> Host {
        let folder = tempfile::tempdir().unwrap();
        let machine::Boot::Linux { kernel, .. } = definition().boot else {
            unreachable!()
        };
        let contents = [&kernel[..], &[1; 1024], &[2; 1024], settings.as_bytes()];
        for (name, bytes) in ["kernel", "one", "two", "cluster.toml"].into_iter().zip(contents) {
            std::fs::write(folder.path().join(name), bytes).unwrap();
        }
        std::fs::write(folder.path().join("rom"), [0xf4; 1 << 16]).unwrap(); // HLT
        // After its first key it calls PSCI's SYSTEM_OFF, instead of the echo.
        let off = [0x5280_0100_u32, 0x72b0_8000, 0xd400_0002].map(u32::to_le_bytes);
        std::fs::write(folder.path().join("off"), [&kernel[..84], off.as_flattened()].concat()).unwrap();
        let cluster = Cluster::load(&folder.path().join("cluster.toml")).unwrap();
        let files = GuestFiles::open(&cluster).unwrap();
        Host { cluster, files, folder }
    }

    pub(super) fn begin(&self) -> Story {
        let last = self.files.genesis(&self.cluster, version(), AgreedTime(0), 1);
        Story { last, offered: 0 }
    }

    /// As release 0.4.0 does.
    pub(super) fn begin_as_released(&self) -> Story {
        let devices = self
            .files
            .device_config(&self.cluster, None)
            .with_extension(Default::default());
        let first = Entry::begin(self.begin().last.config.unwrap(), AgreedTime(0), 1);
        let last = first.outlining(version(), devices.encode());
        Story { last, offered: 0 }
    }

    pub(super) fn guest(&self, genesis: &Entry) -> Guest {
        self.files.check(&self.cluster, genesis).unwrap();
        let definition = self.files.definition(&self.cluster, genesis);
        Guest::new(&definition, &networks(&self.cluster), self.files.saved(), genesis).unwrap()
    }

    /// As from a checkpoint of `guest`.
    pub(super) fn load(&self, genesis: &Entry, guest: &mut Guest) -> Result<Guest, GuestError> {
        guest.current_digest();
        let definition = self.files.definition(&self.cluster, genesis);
        let mut assembly = GuestAssembly::new(&definition, &networks(&self.cluster), &guest.describe())?;
        for block in guest.changed_since(None) {
            let contents = block.contents.map(|held| held.bytes());
            assembly.put(block.space, block.number, contents.as_deref())?;
        }
        assembly.finish()
    }

    pub(super) fn wants(&self, guest: &Guest) -> DeviceConfig {
        self.files.device_config(&self.cluster, guest.device_config())
    }
}

fn version() -> Version {
    "1".parse().unwrap()
}

fn datagram(port: u16) -> (u16, Payload) {
    let mut packet = Vec::new();
    let udp = etherparse::PacketBuilder::ipv4([198, 51, 100, 1], [203, 0, 113, 10], 64).udp(4000, port);
    udp.write(&mut packet, b"hello").unwrap();
    (0, Payload::frame(packet))
}

/// Three entries: the proposal of `device_config`, which ends with `then`; the nodes' findings; the cutover.
pub(super) fn cutover(story: &mut Story, device_config: EncodedDeviceConfig, then: Option<Step>) -> [Entry; 3] {
    let (version, ready, witnesses) = (version(), vec![NodeId(0)], vec![]);
    let listed = Payload::Membership {
        ready,
        witnesses,
        nodes: 3,
    };
    let steps = std::iter::once(Step::Change {
        version,
        outline: device_config,
    })
    .chain(then);
    let steps = steps.map(|step| (2, Payload::Upgrade(step)));
    let proposal = story.entry(std::iter::once((0, listed)).chain(steps).collect());
    let (since, finding) = (proposal.index, Finding::Same(Index(0)));
    let found = story.entry([0, 1].map(|node| (node, Payload::Tried { since, finding })).into());
    let (version, may_differ) = (self::version(), false);
    let cutover = Payload::Upgrade(Step::Switch { version, may_differ });
    [proposal, found, story.entry(vec![(2, cutover)])]
}

fn lengths(guest: &Guest) -> Vec<u64> {
    guest.machine().disks().map(|disk| disk.bytes()).collect()
}

#[test]
fn a_change_is_the_same_twice_and_after_every_cut() {
    let (old, new) = (Host::new(FIRST), Host::new(&second()));
    let mut story = old.begin();
    let genesis = story.last.clone();
    let (mut behind, mut whole, mut cut) = (old.guest(&genesis), new.guest(&genesis), new.guest(&genesis));
    let (wanted, cloud_init) = (new.wants(&whole), lengths(&whole)[1]);
    let lines = behind.device_config().unwrap().changes_to(&wanted).unwrap().join("\n");
    let expected = "disk 0: size_mb from 1 MiB to 3 MiB\ndisk 0: written_max_mb from 2 MiB to no limit\ndisk 2: new, 1 MiB\n\
                    NIC 0: forward from [udp/7] to [udp/9]\nNIC 1: new, ";
    assert!(lines.starts_with(expected), "{lines}");

    let mut log = vec![story.entry(vec![datagram(7), datagram(9), datagram(9)])];
    log.extend(cutover(&mut story, wanted.encode(), None));
    log.push(story.entry(vec![datagram(7), datagram(9), datagram(9)]));
    let mut seen = Vec::new();
    for entry in &log {
        let dropped = whole.apply(entry).dropped;
        cut.apply(entry);
        cut = new.load(&genesis, &mut cut).unwrap();
        assert_eq!(cut.current_digest(), whole.current_digest());
        // Until the switch, a host with the old settings computes the same.
        if behind.check_supply().is_ok() {
            behind.apply(entry);
            assert_eq!(behind.current_digest(), whole.current_digest());
        }
        seen.push((
            dropped,
            lengths(&whole).len(),
            behind.agrees_to_proposal(),
            whole.agrees_to_proposal(),
        ));
    }
    let proposed = (0, 2, false, true);
    let expected = [
        (2, 2, true, true),
        proposed,
        proposed,
        (0, 2, true, true),
        (1, 3, true, true),
    ];
    assert_eq!(seen, expected);
    assert_eq!(lengths(&whole), [3 << 20, cloud_init, 1024]);
    assert_eq!(whole.other_settings(), None);
    let refused = old.load(&genesis, &mut whole).err().unwrap().to_string();
    assert_eq!(refused, "the guest has 2 NICs, the settings only 1");
}

/// Commit d552e9f began machines with the first revision, and with a smaller table by default.
#[test]
fn a_machine_of_the_first_revision_takes_its_flows_into_the_second() {
    let host = Host::new(FIRST);
    let first = host.files.device_config(&host.cluster, None).in_first_revision();
    let first = first.with_extension(Default::default());
    let digest = host.begin().last.config.unwrap();
    let genesis = Entry::begin(digest, AgreedTime(0), 1).outlining(version(), first.encode());
    let (mut whole, mut cut) = (host.guest(&genesis), host.guest(&genesis));
    let (last, wanted) = (genesis.clone(), host.wants(&whole));
    let mut story = Story { last, offered: 0 };
    assert!(wanted.continues(&first));
    assert_eq!(
        first.changes_to(&wanted).unwrap(),
        [
            "NIC 0: translation from revision 1 to revision 2",
            "NIC 0: flows_max from 4096 to 65536"
        ]
    );

    let fragment = || {
        let (_, Payload::Frame { bytes, .. }) = datagram(7) else {
            unreachable!()
        };
        let (mut header, payload) = etherparse::Ipv4Header::from_slice(&bytes).unwrap();
        (header.more_fragments, header.dont_fragment) = (true, false);
        header.set_payload_len(8).unwrap();
        header.header_checksum = header.calc_header_checksum();
        (0, Payload::frame([&header.to_bytes()[..], &payload[..8]].concat()))
    };
    let mut log = vec![story.entry(vec![datagram(7), fragment()])];
    log.extend(cutover(&mut story, wanted.encode(), None));
    log.extend([story.entry(vec![]), story.entry(vec![fragment()])]);
    let mut seen = Vec::new();
    for entry in &log {
        let dropped = whole.apply(entry).dropped;
        cut.apply(entry);
        cut = host.load(&genesis, &mut cut).unwrap();
        assert_eq!(cut.current_digest(), whole.current_digest());
        let flows = whole.translations().flat_map(|(_, nat)| nat.flows_from(0));
        assert_eq!(flows.map(|flow| flow.id).collect::<Vec<_>>(), [0]);
        seen.push((dropped, whole.describe()[4]));
    }
    // The format of the description stays one that d552e9f reads until the switch.
    assert_eq!(seen, [(1, 2), (0, 2), (0, 2), (0, 3), (0, 3), (0, 3)]);
    assert_eq!(whole.other_settings(), None);
}

/// Also a moment before the change, with the settings after it.
#[test]
fn a_saved_machine_begins_another_log_with_narrowed_settings() {
    let (old, new) = (Host::new(FIRST), Host::new(&second()));
    let mut story = old.begin();
    let mut guest = new.guest(&story.last);
    let mut log = Vec::from(cutover(&mut story, new.wants(&guest).encode(), None));
    log.push(story.entry(vec![]));
    for entry in &log {
        guest.apply(entry);
        let (mut cluster, saved): (_, PathBuf) = (new.cluster.clone(), new.folder.path().join("saved"));
        cluster.narrow(guest.present_device_config().unwrap());
        std::fs::write(&saved, guest.save_machine().0).unwrap();
        cluster.guest.saved = Some(saved);
        let (files, folder) = (GuestFiles::open(&cluster).unwrap(), tempfile::tempdir().unwrap());
        let fork = Host { cluster, files, folder };
        let forked = fork.guest(&fork.begin().last);
        assert_eq!((lengths(&forked), forked.other_settings()), (lengths(&guest), None));
        assert_eq!(forked.machine().added(), guest.machine().added());
    }
    assert_eq!(guest.machine().added().len(), 2);
}

#[test]
fn what_a_running_guest_cannot_do_is_refused_by_name() {
    let guest = {
        let host = Host::new(&second());
        host.guest(&host.begin().last)
    };
    for (from, to, why) in [
        (DISK, "", "3 disks, the settings only 2"),
        (NIC, "", "2 NICs, the settings only 1"),
        (
            "\"one\"",
            "\"two\"",
            "disk 0 of the guest differs from the settings in the contents",
        ),
        ("size_mb = 3", "size_mb = 3\nread_only = true", "in read_only"),
        ("size_mb = 3", "size_mb = 2", "disk 0 cannot get a lower size_mb"),
        ("size_mb = 3", "size_mb = 3\nwritten_max_mb = 9", "lower written_max_mb"),
        ("10.77.0.1", "10.77.0.9", "NIC 0 of the guest differs"),
        ("ram_mb = 32", "ram_mb = 32\nmac = \"02:00:00:00:00:09\"", "in mac"),
        ("ram_mb = 32", "ram_mb = 64", "that cannot change"),
        ("cloud_init]", "cloud_init]\nhost_name = \"gate\"", "that cannot change"),
    ] {
        let wanted = Host::new(&second().replace(from, to)).wants(&guest);
        let refused = guest
            .device_config()
            .unwrap()
            .changes_to(&wanted)
            .unwrap_err()
            .to_string();
        assert!(refused.contains(why), "{to}: {refused}");
    }
}

/// Most nodes would have to lie for such a cutover.
#[test]
fn a_cutover_to_what_cannot_be_changes_nothing() {
    let (old, new) = (Host::new(FIRST), Host::new(&second()));
    let mut story = old.begin();
    let mut guest = new.guest(&story.last);
    let (first, wanted) = (guest.device_config().cloned(), new.wants(&guest));
    let with = |change: fn(&mut DeviceConfig)| {
        let mut device_config = wanted.clone();
        change(&mut device_config);
        (device_config.encode(), None)
    };
    let no_flows = |device_config: &mut DeviceConfig| match &mut device_config.nics[0].network {
        NetworkConfig::Translated(nat, _) => nat.flows_max = 0,
        _ => unreachable!(),
    };
    for (device_config, then) in [
        (vec![1, 2, 3].try_into().unwrap(), None),
        (wanted.encode(), Some(Step::Try(version()))),
        with(|device_config| device_config.disks.clear()),
        with(|device_config| device_config.disks[2].bytes = 7),
        with(|device_config| device_config.disks[0].bytes = u64::MAX),
        with(no_flows),
    ] {
        let [proposal, found, cutover] = cutover(&mut story, device_config, then.clone());
        guest.apply(&proposal);
        assert_eq!(guest.agrees_to_proposal(), then.is_some());
        guest.apply(&found);
        assert!(guest.apply(&cutover).turns.contains(&ClusterEvent::Switched));
        guest.apply(&story.entry(vec![]));
        assert_eq!((guest.device_config(), lengths(&guest).len()), (first.as_ref(), 2));
    }
}

/// A node that damages a checkpoint makes all shadows differ, before they have compared the outline with their settings.
#[test]
fn a_cutover_that_may_differ_keeps_the_device_config() {
    let (old, new) = (Host::new(FIRST), Host::new(&second()));
    let mut story = old.begin();
    let mut guest = old.guest(&story.last);
    let [proposal, found, _] = cutover(&mut story, new.wants(&guest).encode(), None);
    story.last = found.clone();
    let (version, may_differ) = (version(), true);
    let forced = story.entry(vec![(2, Payload::Upgrade(Step::Switch { version, may_differ }))]);
    let turns = [proposal, found, forced]
        .map(|entry| guest.apply(&entry).turns)
        .concat();
    assert!(turns.contains(&ClusterEvent::Switched));
    assert_eq!((guest.other_settings(), guest.check_supply()), (None, Ok(())));
}

#[test]
fn the_order_does_not_say_which_devices_are_added() {
    let (old, new) = (Host::new(FIRST), Host::new(&second()));
    let mut story = old.begin();
    let mut guest = new.guest(&story.last);
    let (wanted, mut padded) = (new.wants(&guest), new.wants(&guest));
    padded.added = vec![machine::Added::Disk; 40_000];
    for entry in cutover(&mut story, padded.encode(), None) {
        guest.apply(&entry);
    }
    assert_eq!(guest.device_config(), Some(&wanted));
}

/// Commit 3d90b67 began machines without ports.
#[test]
fn a_machine_gets_ports_only_by_a_cutover_and_keeps_its_filter() {
    let host = Host::new(FIRST);
    let new = host.files.device_config(&host.cluster, None);
    let mut old = new.clone().with_extension(Default::default());
    old.nics[0].port = None;
    let genesis = Entry::begin(host.begin().last.config.unwrap(), AgreedTime(0), 1).outlining(version(), old.encode());
    let (mut whole, mut cut) = (host.guest(&genesis), host.guest(&genesis));
    assert_eq!((host.wants(&whole), whole.other_settings()), (old.clone(), None));
    let (last, wanted) = (genesis.clone(), old.clone().with_ports());
    assert_eq!(old.changes_to(&wanted).unwrap().len(), 1);
    assert!(wanted.has_had_mac_filter() && !new.has_had_mac_filter());

    let mut story = Story { last, offered: 0 };
    let mut log = vec![story.entry(vec![datagram(7)])];
    log.extend(cutover(&mut story, wanted.encode(), None));
    log.push(story.entry(vec![datagram(7)]));
    let mut seen = Vec::new();
    for entry in &log {
        whole.apply(entry);
        cut.apply(entry);
        cut = host.load(&genesis, &mut cut).unwrap();
        assert_eq!(cut.current_digest(), whole.current_digest());
        seen.push((cut.ports().count(), whole.describe()[4]));
    }
    assert_eq!(seen, [(0, 3), (0, 3), (0, 3), (0, 6), (1, 6)]);
}

#[test]
fn the_largest_device_config_fits_into_the_log() {
    let host = Host::new(FIRST);
    let mut device_config = host.files.device_config(&host.cluster, None);
    let NetworkConfig::Translated(nat, options) = &mut device_config.nics[0].network else {
        unreachable!()
    };
    let (protocol, ports) = (nat::Protocol::Udp, (u16::MAX, u16::MAX));
    nat.external = vec![[203, 0, 113, 255].into(); nat::config::RULES_MAX];
    nat.forward = vec![nat::Forward { protocol, ports }; nat::config::RULES_MAX];
    nat.dns = vec!["2001:db8::53".parse().unwrap(); nat::config::DNS_MAX];
    let address = "fd77:7777:7777:7777:7777:7777:7777:7777";
    let longest = format!("udp/65535:65534 to {address} from {address}").parse().unwrap();
    options.rules = vec![longest; crate::settings::QUALIFIED_RULES_MAX / 8];
    options.external_ipv6 = address.parse().ok();
    (device_config.nics, device_config.disks) =
        (vec![device_config.nics[0].clone(); 8], vec![device_config.disks[0]; 7]);
    let first = Entry::genesis([0; 32], AgreedTime(0)).outlining(version(), device_config.encode());
    assert_eq!(
        DeviceConfig::first(&Entry::decode(&first.to_row()).unwrap()),
        Ok(Some(device_config))
    );
}

#[test]
fn a_pc_gets_the_second_revision_with_its_ports_and_then_the_third() {
    use machine::Revision::{First, Second, Third};
    let host = Host::new(
        &FIRST
            .replace("virt-arm64", "pc-x86-64")
            .replace("ram_mb = 32", "ram_mb = 64")
            .replace("kernel = \"kernel\"", "firmware = \"rom\""),
    );
    let mut old = host
        .files
        .device_config(&host.cluster, None)
        .with_extension(Default::default());
    old.nics[0].port = None;
    assert_eq!(host.guest(&host.begin().last).machine().revision(), Second);
    let genesis = Entry::begin(host.begin().last.config.unwrap(), AgreedTime(0), 1).outlining(version(), old.encode());
    let (mut whole, mut cut) = (host.guest(&genesis), host.guest(&genesis));
    let (last, mut seen) = (genesis.clone(), Vec::new());
    let mut story = Story { last, offered: 0 };
    let mut entries = Vec::new();
    for next in [old.clone().with_ports(), old.with_ports().modernized(true)] {
        entries.extend(cutover(&mut story, next.encode(), None));
        entries.push(story.entry(vec![]));
    }
    for entry in &entries {
        whole.apply(entry);
        cut.apply(entry);
        cut = host.load(&genesis, &mut cut).unwrap();
        assert_eq!(cut.current_digest(), whole.current_digest());
        seen.push(cut.machine().revision());
    }
    assert_eq!(seen, [First, First, First, Second, Second, Second, Second, Third]);
}
