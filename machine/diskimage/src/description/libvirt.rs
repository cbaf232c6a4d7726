//! libvirt's XML of a domain, as `virsh dumpxml` prints it.

use super::xml::{self, Element};
use super::{
    Controller, Description, Drive, NETWORK_BOOT, Nic, SECURE_BOOT, TPM, UNCLEAR, UNPLUGGED, bytes, hexadecimal,
    is_among,
};
use crate::ImageError;

/// Elements that are read here, or say how the host runs the machine.
const KNOWN: &str = "name title description metadata uuid memory currentmemory maxmemory vcpu vcpus os features cpu clock devices on_* pm \
    resource seclabel cputune numatune memtune blkiotune memorybacking iothreads iothreadids perf";
/// Devices that every board has in some form, or that a server does without.
const HARMLESS_DEVICES: &str = "emulator controller serial console input graphics video memballoon rng sound audio redirdev watchdog \
    channel hub panic";

pub(super) fn parse(text: &str) -> Result<Description, ImageError> {
    let document = xml::parse(text)?;
    let domain = Element(document.root_element());
    let memory = |it: Element<'_>| bytes(it.text()?.parse().ok()?, it.attribute("unit").unwrap_or("k"), true);
    let cpus = |it: Element<'_>| it.attribute("current").or(it.text())?.parse().ok();
    let mut read = Description {
        ram_mb: domain
            .child("memory")
            .map(|it| memory(it).ok_or(UNCLEAR))
            .transpose()?
            .map(|it| it.div_ceil(1 << 20)),
        cpus: domain.child("vcpu").map(|it| cpus(it).ok_or(UNCLEAR)).transpose()?,
        uuid: domain.value("uuid").and_then(hexadecimal),
        has_local_time: domain
            .child("clock")
            .and_then(|it| it.attribute("offset"))
            .is_some_and(|it| it != "utc"),
        is_of_host: true,
        ..Description::default()
    };
    read.unused.extend(
        domain
            .children()
            .map(Element::name)
            .filter(|name| !is_among(name, KNOWN))
            .map(String::from),
    );
    let mut disks = Vec::new();
    for device in domain.child("devices").into_iter().flat_map(Element::children) {
        match device.name() {
            "disk" => disks.push(device),
            "interface" => read_nic(&mut read, device),
            "tpm" => read.leave_out(TPM),
            name if is_among(name, HARMLESS_DEVICES) => {}
            name => read.leave_out(name),
        }
    }
    // vdz comes before vdaa, and hda before sda before vda.
    disks.sort_by_key(|disk| {
        disk.child("target")
            .and_then(|it| it.attribute("dev"))
            .map(|name| (name.get(..2), name.len(), name))
    });
    for disk in disks {
        let drive = drive(&mut read, disk);
        read.drives.extend(drive);
    }
    domain.child("os").into_iter().for_each(|os| read_os(&mut read, os));
    Ok(read)
}

fn read_nic(read: &mut Description, nic: Element<'_>) {
    let of = |child, name| nic.child(child)?.attribute(name);
    read.nics.push(Nic::new(of("mac", "address"), of("model", "type")));
    read.unused
        .extend((of("link", "state") == Some("down")).then(|| UNPLUGGED.to_owned()));
    read.unused
        .extend((of("boot", "order") == Some("1")).then(|| NETWORK_BOOT.to_owned()));
    name_others(
        read,
        nic,
        "mac model link boot source target address alias driver rom virtualport bandwidth",
    );
}

/// Names the elements of a `device` that are not `known`.
fn name_others(read: &mut Description, device: Element<'_>, known: &str) {
    let others = device
        .children()
        .map(Element::name)
        .filter(|name| !is_among(name, known));
    read.unused
        .extend(others.map(|name| format!("<{name}> in <{}>", device.name())));
}

/// The path of an image, or the name of one that the host gets elsewhere.
fn source(of: Element<'_>) -> Option<&str> {
    let source = of.child("source")?;
    ["file", "dev", "volume", "name", "dir"]
        .into_iter()
        .find_map(|name| source.attribute(name))
}

fn drive(read: &mut Description, disk: Element<'_>) -> Option<Drive> {
    let (file, of) = (source(disk)?, |child, name| disk.child(child)?.attribute(name));
    if disk.attribute("device") == Some("floppy") {
        read.leave_out("a floppy");
        return None;
    }
    name_others(
        read,
        disk,
        "driver source target boot address alias readonly backingstore iotune auth",
    );
    Some(Drive {
        backing: disk.all("backingStore").filter_map(source).map(String::from).collect(),
        is_cd: disk.attribute("device") == Some("cdrom"),
        is_raw: of("driver", "type").is_none_or(|format| format == "raw") && disk.child("driver").is_some(),
        is_read_only: disk.child("readonly").is_some(),
        controller: match of("target", "bus") {
            Some("virtio") => Controller::Virtio,
            Some("sata") => Controller::Sata,
            Some("scsi") => Controller::Other("SCSI"),
            Some("ide") => Controller::Other("IDE"),
            Some("usb") => Controller::Other("USB"),
            Some(_) => Controller::Other("another bus"),
            None => Controller::Unknown,
        },
        boot: of("boot", "order").and_then(|order| order.parse().ok()),
        ..Drive::of(file)
    })
}

fn read_os(read: &mut Description, os: Element<'_>) {
    let loader = |name| os.child("loader")?.attribute(name);
    let is_ovmf = os.value("loader").is_some_and(|path| path.contains("OVMF"));
    read.has_uefi = os.attribute("firmware") == Some("efi") || loader("type") == Some("pflash") || is_ovmf;
    let is_secure =
        |it: Element<'_>| (it.attribute("name"), it.attribute("enabled")) == (Some("secure-boot"), Some("yes"));
    if loader("secure") == Some("yes") || os.all("feature").any(is_secure) {
        read.leave_out(SECURE_BOOT);
    }
    for (place, kind) in (0..).zip(os.all("boot").filter_map(|it| it.attribute("dev"))) {
        read.unused
            .extend(((place, kind) == (0, "network")).then(|| NETWORK_BOOT.to_owned()));
        let is_meant = |drive: &&mut Drive| kind == if drive.is_cd { "cdrom" } else { "hd" };
        read.drives
            .iter_mut()
            .filter(is_meant)
            .take(1)
            .for_each(|drive| drive.boot = Some(place));
    }
    let others = os
        .children()
        .map(Element::name)
        .filter(|name| !is_among(name, "type loader nvram firmware boot bootmenu bios smbios"));
    read.unused.extend(others.map(String::from));
}
