//! Proxmox VE's `/etc/pve/qemu-server/ID.conf`: a key and its value on each line. Sections with snapshots and pending changes follow.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};

use super::{
    Controller, Description, Drive, NETWORK_BOOT, Nic, Part, SECURE_BOOT, SMBIOS_KEYS, TPM, TRANSIENT, UNCLEAR,
    UNPLUGGED, hexadecimal, in_order, is_among, mac, numbered, size,
};
use crate::ImageError;

const BUSES: [(&str, Controller); 4] = [
    ("ide", Controller::Other("IDE")),
    ("sata", Controller::Sata),
    ("scsi", Controller::Other("SCSI")),
    ("virtio", Controller::Virtio),
];
/// These say how the host runs the machine, or have their default.
const HARMLESS: &str = "name description tags meta digest agent ostype balloon shares cpulimit cpuunits affinity numa* hugepages \
    machine scsihw vga tablet keyboard onboot startup protection template vmgenid hotplug kvm parent lock rng0 \
    audio0 spice_enhancements migrate_* vmstatestorage bios=seabios acpi,reboot=1 arch=x86_64,aarch64 \
    serial0=socket cpu/cputype boot/legacy=c* smbios1/base64 net*/bridge,queues efidisk*/file,efitype,size,format \
    ide*,sata*,scsi*,virtio*/aio,backup,cache,discard,detect_zeroes,format,iothread,queues,replicate,ssd,shared \
    */media=disk";
/// A real value has fewer options.
const OPTIONS_MAX: usize = 48;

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

/// Some values are lists of options, of which the main one may come without its name.
fn part((key, value): (&str, &str)) -> Part {
    let main = match numbered(key).map_or(key, |(kind, _)| kind) {
        "ide" | "sata" | "scsi" | "virtio" | "efidisk" => "file",
        "net" => "model",
        "memory" => "current",
        "boot" => "legacy",
        "cpu" => "cputype",
        "smbios" => "uuid",
        _ => return Part::new(key, value, Vec::new()),
    };
    let options = value
        .splitn(OPTIONS_MAX, ',')
        .filter(|it| !it.is_empty())
        .map(|option| {
            let (name, value) = option.split_once('=').unwrap_or((main, option));
            Part::new(name.trim(), value, Vec::new())
        });
    let part = Part::new(key, "", options.collect());
    part.consume();
    part
}

pub(super) fn parse(text: &str) -> Result<Description, ImageError> {
    let root = Part::new("", "", keys(text).into_iter().map(part).collect());
    let number = |key: &str, default: u64| match root.child(key) {
        Some(it) => it
            .value("current")
            .or(it.text())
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
        has_uefi: root.is("bios", "ovmf"),
        has_local_time: root.flag("localtime").unwrap_or(root.is("ostype", "w*")),
        uuid: root.child("smbios1").and_then(|it| it.parsed("uuid", hexadecimal)),
        smbios: root.child("smbios1").map(smbios).unwrap_or_default(),
        is_windows: root.is("ostype", "w*"),
        ..Description::default()
    };
    let order = root.child("boot").and_then(|it| it.value("order"));
    let order = order.or(root.value("bootdisk")).unwrap_or_default();
    read.leave_out_if(order.starts_with("net"), NETWORK_BOOT);
    read.leave_out_if(
        text.lines().any(|it| it.trim_end() == "[PENDING]"),
        "its pending changes",
    );
    let (mut drives, mut nics) = (Vec::new(), Vec::new());
    for key in &root.parts {
        match numbered(key.name()) {
            Some((kind, number)) if let Some(bus) = BUSES.iter().position(|(name, _)| *name == kind) => {
                let boot = order.split(';').position(|it| it == key.name()).map(|at| at as u64);
                let is_virtio = kind == "scsi" && root.is("scsihw", "virtio-scsi*");
                let controller = if is_virtio {
                    Controller::VirtioScsi
                } else {
                    BUSES[bus].1
                };
                match drive(&mut read, key) {
                    Some(it) => drives.push(((bus, number), Drive { controller, boot, ..it })),
                    None => key.dismiss(),
                }
            }
            Some(("net", number)) => nics.push((number, nic(&mut read, key))),
            Some(("efidisk", _)) => read.leave_out_if(key.flag("pre-enrolled-keys") == Some(true), SECURE_BOOT),
            Some(("tpmstate", _)) => read.leave_out_if(key.text().is_some(), TPM),
            _ => {}
        }
    }
    (read.drives, read.nics) = (in_order(drives), in_order(nics));
    Ok(read.finish(&root, HARMLESS))
}

fn smbios(options: &Part) -> BTreeMap<&'static str, String> {
    let is_encoded = options.flag("base64") == Some(true);
    let decoded = |text: &str| match is_encoded {
        true => String::from_utf8(BASE64_STANDARD.decode(text).ok()?).ok(),
        false => Some(text.to_owned()),
    };
    let string = |key| Some((key, options.parsed(key, decoded)?));
    SMBIOS_KEYS.into_iter().filter_map(string).collect()
}

fn nic(read: &mut Description, nic: &Part) -> Nic {
    let key = nic.name();
    if let Some(tag) = nic.parsed("tag", |it| it.parse::<u16>().ok()) {
        read.leave_out(format!("VLAN {tag} of {key}"));
    }
    read.leave_out_if(
        nic.flag("firewall") == Some(true),
        &format!("the firewall that protects {key}"),
    );
    read.leave_out_if(nic.flag("link_down") == Some(true), UNPLUGGED);
    // Usually the model is the name of the option with the MAC address.
    let mut names = nic.parts.iter().map(Part::name);
    let short = names.find(|name| is_among(name, "virtio e1000* i825* ne2k* pcnet rtl8139 vmxnet3"));
    Nic::new(
        nic.parsed(short.unwrap_or("macaddr"), mac),
        short.or_else(|| nic.value("model")),
    )
}

fn drive(read: &mut Description, drive: &Part) -> Option<Drive> {
    let volume = drive.value("file").or_else(|| drive.value("volume"));
    let volume = volume.filter(|volume| !["none", "cdrom"].contains(volume))?;
    let (key, name) = (drive.name(), volume.rsplit([':', '/']).next().unwrap_or_default());
    let owner = name.split('.').next().and_then(|it| it.strip_suffix("-cloudinit"));
    if name == "cloudinit" || matches!(owner.and_then(numbered), Some(("vm-", _))) && !name.ends_with(".iso") {
        read.leave_out("a drive for cloud-init");
        return None;
    }
    read.leave_out_if(drive.flag("snapshot") == Some(true), TRANSIENT);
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
        is_cd: drive.is("media", "cdrom"),
        is_read_only: drive.flag("ro") == Some(true),
        bytes: drive.parsed("size", |it| size(it, false)),
        serial: drive.parsed("serial", |it| {
            Some(percent_encoding::percent_decode_str(it).decode_utf8().ok()?.into())
        }),
        ..Drive::default()
    })
}
