//! Proxmox VE's `/etc/pve/qemu-server/ID.conf`: a key and its value on each line. Sections with snapshots and pending changes follow.

use std::collections::BTreeMap;

use super::{
    Controller, Description, Drive, NETWORK_BOOT, Nic, SECURE_BOOT, TPM, TRANSIENT, UNCLEAR, UNPLUGGED, hexadecimal,
    is_among, numbered, size,
};
use crate::ImageError;

const BUSES: [(&str, Controller); 4] = [
    ("ide", Controller::Other("IDE")),
    ("sata", Controller::Sata),
    ("scsi", Controller::Other("SCSI")),
    ("virtio", Controller::Virtio),
];
/// Keys that are read here, or say how the host runs the machine.
const KNOWN_KEYS: &str = "memory cores sockets vcpus bios boot bootdisk ostype localtime smbios1 name description tags meta digest agent \
    balloon shares cpu cpulimit cpuunits affinity numa* hugepages machine scsihw vga tablet keyboard onboot startup protection template \
    vmgenid hotplug acpi kvm arch parent lock reboot serial0 rng0 watchdog audio0 spice_enhancements migrate_* vmstatestorage";

pub(super) fn is_one(text: &str) -> bool {
    let is_device = |key: &&str| numbered(key).is_some_and(|(kind, _)| BUSES.iter().any(|(name, _)| *name == kind));
    keys(text)
        .keys()
        .any(|key| is_device(key) || is_among(key, "ostype smbios1 vmgenid net0"))
}

fn keys(text: &str) -> BTreeMap<&str, &str> {
    let lines = text
        .lines()
        .take_while(|line| !line.starts_with('['))
        .filter(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.split_once(':'))
        .map(|(key, value)| (key.trim_end(), value.trim()))
        .collect()
}

/// A value is a list of options. The one that is called `name` may come without its name if it is the `main` one.
fn option<'a>(value: &'a str, name: &str, is_main: bool) -> Option<&'a str> {
    value.split(',').find_map(|part| match part.split_once('=') {
        Some((key, value)) => (key == name).then_some(value),
        None => is_main.then_some(part),
    })
}

pub(super) fn parse(text: &str) -> Result<Description, ImageError> {
    let keys = keys(text);
    let get = |key: &str| keys.get(key).copied().unwrap_or_default();
    let number = |key: &str, default: u64| match keys.get(key) {
        Some(value) => option(value, "current", true)
            .and_then(|it| it.parse().ok())
            .ok_or(UNCLEAR),
        None => Ok(default),
    };
    let mut read = Description {
        ram_mb: Some(number("memory", 512)?),
        cpus: Some(number(
            "vcpus",
            number("cores", 1)?.saturating_mul(number("sockets", 1)?),
        )?),
        has_uefi: get("bios") == "ovmf",
        has_local_time: keys
            .get("localtime")
            .map_or(get("ostype").starts_with('w'), |it| *it == "1"),
        uuid: option(get("smbios1"), "uuid", false).and_then(hexadecimal),
        is_of_host: true,
        ..Description::default()
    };
    let order: Vec<&str> = option(get("boot"), "order", false)
        .unwrap_or(get("bootdisk"))
        .split(';')
        .collect();
    read.unused
        .extend(order[0].starts_with("net").then(|| NETWORK_BOOT.to_owned()));
    let (mut drives, mut nics) = (BTreeMap::new(), BTreeMap::new());
    for (key, value) in &keys {
        match numbered(key) {
            Some((kind, number)) if let Some(bus) = BUSES.iter().position(|(name, _)| *name == kind) => {
                let (controller, boot) = (BUSES[bus].1, order.iter().position(|it| it == key).map(|at| at as u64));
                drives.extend(drive(&mut read, key, value).map(|it| ((bus, number), Drive { controller, boot, ..it })));
            }
            Some(("net", number)) => drop(nics.insert(number, nic(&mut read, key, value))),
            Some(("efidisk", _)) if option(value, "pre-enrolled-keys", false) == Some("1") => {
                read.leave_out(SECURE_BOOT)
            }
            Some(("efidisk", _)) => {}
            Some(("tpmstate", _)) => read.leave_out(TPM),
            _ if is_among(key, KNOWN_KEYS) => {}
            _ => read.leave_out(*key),
        }
    }
    (read.drives, read.nics) = (drives.into_values().collect(), nics.into_values().collect());
    Ok(read)
}

fn nic(read: &mut Description, key: &str, value: &str) -> Nic {
    read.unused
        .extend(option(value, "tag", false).map(|tag| format!("VLAN {tag} of {key}")));
    read.unused
        .extend(option(value, "trunks", false).map(|_| format!("the VLAN filter of {key}")));
    read.unused
        .extend(option(value, "mtu", false).map(|mtu| format!("the MTU {mtu} of {key}")));
    read.unused
        .extend((option(value, "link_down", false) == Some("1")).then(|| UNPLUGGED.to_owned()));
    // Usually the model is the name of the option with the MAC address.
    let mut pairs = value.split(',').filter_map(|part| part.split_once('='));
    let short = pairs.find(|(name, mac)| *name != "macaddr" && mac.matches(':').count() == 5);
    Nic::new(
        short.map(|(_, mac)| mac).or(option(value, "macaddr", false)),
        short.map(|(model, _)| model).or(option(value, "model", true)),
    )
}

fn drive(read: &mut Description, key: &str, value: &str) -> Option<Drive> {
    let volume = option(value, "file", true).or(option(value, "volume", false));
    let volume = volume.filter(|volume| !["none", "cdrom"].contains(volume))?;
    if volume.contains("cloudinit") {
        read.leave_out("a drive for cloud-init");
        return None;
    }
    read.unused
        .extend(option(value, "serial", false).map(|_| format!("the serial number of {key}")));
    read.unused
        .extend((option(value, "snapshot", false) == Some("1")).then(|| TRANSIENT.to_owned()));
    let name = volume.rsplit([':', '/']).next().unwrap_or_default();
    // The storages of a default installation, then what people call a copy, and what `vma extract` does.
    let place = match volume.split_once(':') {
        Some(("local", path)) if path.starts_with("iso/") => Some(format!("/var/lib/vz/template/{path}")),
        Some(("local", path)) => Some(format!("/var/lib/vz/images/{path}")),
        Some(("local-lvm", _)) => Some(format!("/dev/pve/{name}")),
        Some(("local-zfs", _)) => Some(format!("/dev/zvol/rpool/data/{name}")),
        _ => None,
    };
    let copies = ["", ".raw", ".img", ".qcow2", ".vmdk"].map(|ending| format!("{name}{ending}"));
    let files = [volume.to_owned()]
        .into_iter()
        .chain(copies)
        .chain([format!("disk-drive-{key}.raw")])
        .chain(place);
    Some(Drive {
        files: files.collect(),
        is_cd: option(value, "media", false) == Some("cdrom"),
        is_read_only: option(value, "ro", false) == Some("1"),
        bytes: option(value, "size", false).and_then(|it| size(it, false)),
        ..Drive::default()
    })
}
