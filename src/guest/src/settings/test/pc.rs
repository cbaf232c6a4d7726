use super::*;

fn pc(guest: &str, networks: &str) -> Result<Cluster, String> {
    let head = &CLUSTER[..CLUSTER.find("[guest]").unwrap()];
    let head: String = head
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("external"))
        .collect();
    let text =
        format!("{head}[guest]\nboard = 'pc-x86-64'\nfirmware = '/f'\n{guest}\n[[network]]\nmode = 'l2'\n{networks}");
    cluster(&text).map_err(|error| error.to_string())
}

#[test]
fn settings_of_earlier_releases_mean_version_1() {
    let keys = "ram_mb = 4096\nram_max_mb = 16384\ncpus = 1\ncpu = 'v2'\ncdrom = '/cd'\nscreen = {}";
    let read = pc(keys, "").unwrap();
    assert!(read.guest.pc.is_none() && !read.guest.has_vga() && read.guest.disks[0].media.is_none());
    assert_eq!(pc(&format!("hardware = 1\n{keys}"), "model = 'virtio'"), Ok(read));
}

#[test]
fn what_version_1_lacks_implies_version_2_and_is_fixed_while_the_guest_runs() {
    let mut digests = Vec::from(["", "hardware = 2"].map(|keys| pc(keys, "").unwrap().fixed_digest(&[])));
    for (guest, network, key) in [
        ("cpu = 'X86_64_v3'", "", "guest.cpu"),
        ("cpus = 8", "", "guest.cpus"),
        ("cpus_max = 2", "", "guest.cpus_max"),
        ("ram_mb = '64G'", "", "guest.ram_mb"),
        ("ram_max_mb = '64G'", "", "guest.ram_max_mb"),
        ("uuid = '{6BA7B810-9DAD-11D1-80B4-00C04FD430C8}'", "", "guest.uuid"),
        ("screen.device = 'VGA'", "", "guest.screen.device"),
        ("vga_bios = '/v'\nscreen.width = 800", "", "guest.vga_bios"),
        ("disk = [{ image = '/d', bus = 'AHCI' }]", "", "guest.disk.bus"),
        ("disk = [{ image = '/d', media = 'cdrom' }]", "", "guest.disk.media"),
        ("nic_model = 'e1000'", "[[network]]\nmode = 'l2'", "guest.nic_model"),
        ("", "model = 'E1000'", "network.model"),
    ] {
        let read = pc(guest, network).unwrap();
        assert_eq!(pc(&format!("hardware = 2\n{guest}"), network).as_ref(), Ok(&read));
        let refusal = pc(&format!("hardware = 1\n{guest}"), network).unwrap_err();
        assert!(refusal.contains(&format!("what {key} asks for")), "{refusal}");
        assert!(!digests.contains(&read.fixed_digest(&[])), "{key}");
        digests.push(read.fixed_digest(&[]));
    }
    let with_virtio = pc("hardware = 2\ndisk = [{ image = '/d' }]", "[[network]]\nmode = 'l2'");
    assert_eq!(with_virtio.unwrap().fixed_digest(&[]), digests[1]);
}

/// The first entry of a log holds this digest.
#[test]
fn the_settings_of_every_hardware_version_keep_their_digest() {
    let disk = "disk = [{ size_mb = 9 }]";
    let third = "disk = [{ size_mb = 9 }]\nrng = false\nrtc_offset = '-03:30'\nboot_loader = 'a.efi'";
    let fourth = "disk = [{ size_mb = 9, bus = 'virtio-scsi', serial = 'x' }]\nsmbios.sku = '5%'";
    let pinned = [
        (
            1,
            disk,
            "db791f1078f1d9b045dc706c755b5f5015083a9b21924ddbbeac201d5daf8146",
        ),
        (
            2,
            disk,
            "393928cd8228c154be6de15e36a5f3f116275d9582186712fc0f7a963d4a8bcb",
        ),
        (
            3,
            disk,
            "0187f58a0742825b6bac97781546c6eff21501b8799de6c419da8fbb84ca2f28",
        ),
        (
            4,
            disk,
            "7a031cb6d60c52ed3b1cb246b7df8bcace05e02b462ccdd2663eb79a3977bd9a",
        ),
        (
            3,
            third,
            "a2463c6da9ef83d7987c9305b8fe6648f0b3e856353ba1c32a32d5848d669641",
        ),
        (
            4,
            fourth,
            "4913801395568347c945e4c824e1e4ab0435fcd98e78b988daef4d02b901f938",
        ),
    ];
    for (version, keys, digest) in pinned {
        let uuid = if version > 1 {
            "uuid = '05050505-0505-0505-0505-050505050505'"
        } else {
            ""
        };
        let guest = format!("hardware = {version}\nram_mb = 64\nmac = '02:00:00:00:00:01'\n{uuid}\n{keys}");
        assert_eq!(
            hex::encode(pc(&guest, "").unwrap().digest(&[]).digest),
            digest,
            "{guest}"
        );
    }
}

#[test]
fn a_fork_keeps_the_devices_and_the_uuid() {
    let guest =
        "cpu = 'v3'\nnic_model = 'e1000'\ncdrom = '/cd'\ndisk = [{ image = '/a' }, { image = '/b', bus = 'ahci' }]";
    let mut read = pc(guest, "model = 'virtio'\n[[network]]\nmode = 'l2'").unwrap();
    assert_eq!(
        read.guest.pc.map(|pc| [pc.ahci, pc.cdroms, pc.e1000]),
        Some([0b10, 0b100, 0b10])
    );
    assert_eq!(
        read.guest.uuid.as_deref(),
        Some("ab1504f3-2caf-4af2-aad2-dae01aedeabb"),
        "it is in the digest, so it must never change"
    );
    read.machine = "fork".to_owned();
    assert_eq!(cluster(&toml::to_string(&read).unwrap()).unwrap().guest, read.guest);
}

#[test]
fn a_fork_keeps_the_keys_of_version_3() {
    let guest = "rng = false\nrtc_offset = '-0330'\nboot_loader = 'EFI\\a\\b.efi'\ncdrom = '/cd'\nboot_order = ['cdrom', 'disk0']\n\
                 disk = [{ size_mb = 9 }]";
    let read = pc(guest, "").unwrap();
    assert_eq!(
        read.guest.shown_board(),
        "pc-x86-64,hardware=3,rng=off,rtc=-210,loader=\\EFI\\a\\b.efi"
    );
    assert_eq!(cluster(&toml::to_string(&read).unwrap()).unwrap().guest, read.guest);
}

#[test]
fn a_fork_keeps_the_keys_of_version_4() {
    let guest = "smbios = { manufacturer = 'A, \"B\"', sku = '5%' }\n\
                 disk = [{ size_mb = 9, serial = 'x' }, { size_mb = 9, bus = 'VirtIO-SCSI' }]";
    let read = pc(guest, "").unwrap();
    assert_eq!(
        read.guest.shown_board(),
        "pc-x86-64,hardware=4,scsi=2,disk0=x,manufacturer=A%2C \"B\",sku=5%25"
    );
    assert_eq!(cluster(&toml::to_string(&read).unwrap()).unwrap().guest, read.guest);
}

#[test]
fn a_mistake_names_its_key() {
    for (guest, wanted) in [
        ("hardware = 5", "guest.hardware: 5 is not between 1 and 4"),
        ("hardware = 2\nrng = false", "version 2 does not have what guest.rng"),
        ("rtc_offset = 'CET'", "guest.rtc_offset: "),
        ("rtc_offset = '+15:00'", "guest.rtc_offset: "),
        ("boot_loader = '/EFI/a,b.efi'", "guest.boot_loader: "),
        ("disk = [{ bus = 'ahci' }]", "guest.disk: missing field `image`"),
        ("cpu = 'host'", "guest.cpu: \"host\" is not a model"),
        ("cpu = 4", "guest.cpu: 4 is not a model"),
        ("uuid = 'door'", "guest.uuid: "),
        ("uuid = '00000000-0000-0000-0000-000000000000'", "guest.uuid: "),
        ("vga_bios = '/v'", "guest.vga_bios: the guest has no VGA screen"),
        ("screen = { device = 'vga', seats = 2 }", "guest.screen.seats: "),
        (
            "disk = [{ image = '/d', bus = 'ide' }]",
            "`virtio`, `ahci`, `virtio-scsi`",
        ),
        (
            "hardware = 3\ndisk = [{ image = '/d', bus = 'virtio-scsi' }]",
            "version 3 does not have what guest.disk.bus",
        ),
        (
            "hardware = 3\nsmbios.sku = '1'",
            "version 3 does not have what guest.smbios",
        ),
        ("smbios.serial = \"a\\u0000b\"", "guest.smbios.serial: "),
        ("smbios.family = ''", "guest.smbios.family: "),
        (
            "disk = [{ image = '/d', serial = '123456789012345678901' }]",
            "cannot be this disk's serial number",
        ),
        (
            "disk = [{ size_mb = 1, serial = 'a' }, { size_mb = 1, serial = 'a' }]",
            "two disks have",
        ),
        (
            "disk = [{ image = '/d', media = 'cdrom', serial = 'a' }]",
            "a CD has no serial",
        ),
        (
            "disk = [{ image = '/d', media = 'cdrom', bus = 'virtio-scsi' }]",
            "only the built-in CD drive",
        ),
        (
            "disk = [{ image = '/d', bus = 'virtio', media = 'cdrom' }]",
            "virtio has no CD drives",
        ),
    ] {
        let refusal = pc(guest, "").unwrap_err();
        assert!(refusal.contains(wanted), "{refusal}");
    }
    for table in [
        "[guest]\nhardware = 2",
        "[guest]\ncpu = 'v2'",
        "[network]\nmodel = 'e1000'",
    ] {
        let refusal = cluster(&CLUSTER.replace(table.lines().next().unwrap(), table)).unwrap_err();
        assert!(refusal.to_string().contains("not for mps2-an385"), "{refusal}");
    }
}

#[test]
fn a_check_that_cannot_work_is_refused_with_its_key() {
    let bridged = "address = '10.0.0.2', from = '10.0.0.9'";
    for (keys, refusal) in [
        ("type = 'agent'".to_owned(), "hardware version 4"),
        ("type = 'ping'".to_owned(), "`tcp`, `http`, `agent`"),
        (format!("type = 'tcp', {bridged}"), "guest.check.port"),
        ("type = 'http'".to_owned(), "NIC 0 is bridged"),
        ("type = 'http', address = '10.0.0.2'".to_owned(), "guest.check.from"),
        (format!("type = 'http', nic = 1, {bridged}"), "has no NIC 1"),
        (
            format!("type = 'http', path = \"/ HTTP/1.0\\r\\nX: y\", {bridged}"),
            "guest.check.path",
        ),
        (format!("type = 'http', reset_after_s = 5, {bridged}"), "30"),
    ] {
        let said = pc(&format!("hardware = 3\ncheck = {{ {keys} }}"), "").unwrap_err();
        assert!(said.contains(refusal), "{said}");
    }
    for keys in [
        "type = 'agent'".to_owned(),
        format!("type = 'http', reset_after_s = 30, {bridged}"),
    ] {
        let read = pc(&format!("hardware = 4\ncatch_up = 'fast'\ncheck = {{ {keys} }}"), "").unwrap();
        let written = read.guest.supervision.keys();
        let again = format!(
            "hardware = 4\ncatch_up = {}\ncheck = {}",
            written["catch_up"], written["check"]
        );
        assert_eq!(pc(&again, ""), Ok(read));
    }
}
