//! VMware's `.vmx`: a key and a quoted value on each line. An OVF has some of the same keys.

use std::collections::BTreeMap;

use super::{
    Controller, Description, Drive, Nic, SECURE_BOOT, TPM, TRANSIENT, UNCLEAR, UNPLUGGED, hexadecimal, is_among,
    numbered,
};
use crate::ImageError;

pub(super) const NESTING: &str = "nested virtualization";
/// In the order in which its firmware tries them.
const BUSES: [(&str, Controller); 4] = [
    ("ide", Controller::Other("IDE")),
    ("scsi", Controller::Other("SCSI")),
    ("sata", Controller::Sata),
    ("nvme", Controller::Other("NVMe")),
];
/// Keys that are read here, and those for VMware's own tools, display, scheduling and bookkeeping.
const KNOWN_KEYS: &str = ".encoding config.version virtualhw.* memsize numvcpus cpuid.corespersocket* displayname annotation guestos* \
    nvram extendedconfigfile uuid.* vc.uuid vm.* vmci* pcibridge* hpet* svga* mks.* video* tools* powertype.* poweropinfo.* sched.* \
    numa.* migrate.* monitor* vmotion.* checkpoint.* cleanshutdown softpoweroff sound* usb* ehci* gui.* log* snapshot.* replay.* \
    guestinfo.* isolation.* remotedisplay.* mem.* vcpu.* cpuhot* memoryhot* flags.* slotinfo.* connectable.* backing.* wakeonlanenabled \
    uptcompatibilityenabled useautodetect enable3dsupport use3drenderer graphicsmemorysizeinkb numdisplays autoconnectdevices \
    allowunrestrictedcommunication bios.* bootoptions.* ctkenabled disk.enableuuid vmxstats.* viv.* evccompat* featmask.* virtualich7* \
    virtualsmc* virtualiommu* npt.* time.synchronize.* msg.* unity.* workingdir filesearchpath";

pub(super) fn is_one(text: &str) -> bool {
    let keys = keys(text);
    keys.contains_key("config.version") || keys.contains_key("virtualhw.version") || keys.contains_key("memsize")
}

/// Keys are in any case, and `|22` in a value is that byte.
fn keys(text: &str) -> BTreeMap<String, String> {
    let pair = |line: &str| {
        let (key, value) = line.split_once('=').filter(|_| !line.trim_start().starts_with('#'))?;
        let value = value.trim();
        let value = value
            .strip_prefix('"')
            .and_then(|rest| rest.split('"').next())
            .unwrap_or(value);
        let value = value.replace('%', "%25").replace('|', "%");
        let value = percent_encoding::percent_decode_str(&value).decode_utf8_lossy();
        Some((key.trim().to_ascii_lowercase(), value.into_owned()))
    };
    text.lines().filter_map(pair).collect()
}

fn is_true(value: &str) -> bool {
    value.eq_ignore_ascii_case("true")
}

pub(super) fn parse(text: &str) -> Result<Description, ImageError> {
    let keys = keys(text);
    let get = |device: &str, key: &str| keys.get(&format!("{device}.{key}")).map(String::as_str);
    let number = |key: &str| keys.get(key).map(|it| it.parse().map_err(|_| UNCLEAR)).transpose();
    let mut read = Description {
        ram_mb: number("memsize")?,
        cpus: number("numvcpus")?,
        has_local_time: keys.get("guestos").is_some_and(|os| is_among(os, "win*")),
        ..Description::default()
    };
    let (mut drives, mut nics) = (BTreeMap::new(), BTreeMap::new());
    for (key, value) in &keys {
        let device = key.split('.').next().unwrap_or_default();
        let (controller, unit) = device.split_once(':').unwrap_or((device, ""));
        let bus = |kind| BUSES.iter().position(|(name, _)| *name == kind);
        let is_unplugged = get(device, "startconnected").is_some_and(|it| !is_true(it));
        match (numbered(controller), key.ends_with(".present") && is_true(value)) {
            (Some(("ethernet", number)), true) => {
                let mac = get(device, "address").or(get(device, "generatedaddress"));
                read.unused.extend(is_unplugged.then(|| UNPLUGGED.to_owned()));
                nics.insert(number, Nic::new(mac, get(device, "virtualdev").or(Some("vlance"))));
            }
            (Some((kind, number)), true) if let (Some(bus), Ok(unit)) = (bus(kind), unit.parse::<u64>()) => {
                let mut order = get("bios", "hddorder").unwrap_or_default().split(',');
                let boot = order
                    .position(|it| it.trim().eq_ignore_ascii_case(device))
                    .map(|at| at as u64);
                let drive = drive(&mut read, device, get(device, "devicetype"), get(device, "filename"));
                let (mut drive, controller) = (drive, BUSES[bus].1);
                let unplugged = drive.take_if(|it| it.is_cd && is_unplugged);
                read.unused
                    .extend(unplugged.map(|_| "a CD that is disconnected".to_owned()));
                let is_transient = get(device, "mode").is_some_and(|mode| mode.contains("nonpersistent"));
                read.unused.extend(is_transient.then(|| TRANSIENT.to_owned()));
                drives.extend(drive.map(|it| ((bus, number, unit), Drive { controller, boot, ..it })));
            }
            (Some((kind, _)), _) if bus(kind).is_some() || kind == "ethernet" => {}
            (Some(("floppy", _)), true) if get(device, "filetype") != Some("file") => {}
            (Some(("floppy" | "serial" | "parallel" | "pcipassthru" | "sharedfolder", _)), is_present) => {
                read.unused.extend(is_present.then(|| device.to_owned()));
            }
            _ => read_option(&mut read, key, value),
        }
    }
    (read.drives, read.nics) = (drives.into_values().collect(), nics.into_values().collect());
    Ok(read)
}

fn drive(read: &mut Description, device: &str, kind: Option<&str>, file: Option<&str>) -> Option<Drive> {
    let (kind, file) = (
        kind.unwrap_or("disk").to_ascii_lowercase(),
        file.filter(|it| !it.is_empty())?,
    );
    match kind.as_str() {
        "cdrom-image" => Some(Drive {
            is_cd: true,
            ..Drive::of(file)
        }),
        "cdrom-raw" | "atapi-cdrom" => None, // the host's drive
        disk if disk.ends_with("disk") => Some(Drive::of(file)),
        _ => {
            read.leave_out(format!("{kind} at {device}"));
            None
        }
    }
}

/// Reads a key that belongs to no device.
pub(super) fn read_option(read: &mut Description, key: &str, value: &str) {
    match key.to_ascii_lowercase().as_str() {
        "firmware" => read.has_uefi = is_among(value, "efi*"),
        "uuid" => read.uuid = hexadecimal(value),
        "uuid.bios" => {
            // These are the bytes of SMBIOS, whose first three numbers are little-endian.
            read.uuid = hexadecimal(value).map(|mut bytes: [u8; 16]| {
                [0..4, 4..6, 6..8]
                    .into_iter()
                    .for_each(|number| bytes[number].reverse());
                bytes
            });
        }
        _ if value.eq_ignore_ascii_case("false") => {}
        "uefi.secureboot.enabled" | "bootoptions.efisecurebootenabled" => read.leave_out(SECURE_BOOT),
        "vhv.enable" | "nestedhvenabled" => read.leave_out(NESTING),
        "checkpoint.vmstate" if !value.is_empty() => read.leave_out("the memory of a suspended VM"),
        "rtc.difffromutc" => read.has_local_time = value != "0",
        tpm if tpm.starts_with("vtpm.") => read.leave_out(TPM),
        key if is_among(key, KNOWN_KEYS) => {}
        _ => read.leave_out(key),
    }
}
