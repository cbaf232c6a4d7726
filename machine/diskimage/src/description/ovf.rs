//! OVF (DMTF DSP0243), with what VMware and VirtualBox add to it.

use super::xml::{self, Element};
use super::{Controller, DRIVES_MAX, Description, Drive, Nic, SECURE_BOOT, TOO_MANY_DRIVES, TPM, UNCLEAR, UNPLUGGED};
use super::{bytes, hexadecimal, is_among, vmx};
use crate::ImageError;

/// Values of `ResourceType`.
const PROCESSOR: &str = "3";
const MEMORY: &str = "4";
const IDE: &str = "5";
const SCSI: &str = "6";
const ETHERNET: &str = "10";
const FLOPPY: &str = "14";
const CDS: [&str; 2] = ["15", "16"];
const DISK: &str = "17";
const OTHER_STORAGE: &str = "20";
/// Controllers for USB, graphics and sound, and VMware's names for such devices.
const HARMLESS_ITEMS: &str = "23 24 35 vmware.vmci vmware.soundcard*";
/// Sections that are read here, or are for people, or for the platform.
const KNOWN_SECTIONS: &str = "info name references disksection networksection deploymentoptionsection operatingsystemsection strings \
    annotationsection eulasection virtualhardwaresection virtualsystem* resourceallocationsection startupsection ipassignmentsection \
    productsection machine bootordersection storagesection storagegroupsection";

pub(super) fn parse(text: &str) -> Result<Description, ImageError> {
    let document = xml::parse(text)?;
    let root = Element(document.root_element());
    check(root)?;
    // An appliance may come in several sizes, and for several platforms.
    let size = root
        .all("Configuration")
        .min_by_key(|it| it.attribute("default") != Some("true"));
    let size = size.and_then(|it| it.attribute("id"));
    let counts = |item: &Element<'_>| {
        item.attribute("configuration")
            .is_none_or(|sizes| sizes.split(' ').any(|it| Some(it) == size))
            && item.attribute("bound").is_none_or(|bound| bound == "normal")
    };
    let hardware = root.all("VirtualHardwareSection").next().unwrap_or(root);
    let items = hardware.all("ResourceType").filter_map(|it| it.0.parent().map(Element));
    let (items, others): (Vec<_>, Vec<_>) = items.partition(counts);
    let mut read = Description::default();
    read_drives(&mut read, root, &items, &others)?;
    for item in &items {
        read_item(&mut read, *item)?;
    }
    for config in root.all("Config").chain(root.all("ExtraConfig")) {
        vmx::read_option(
            &mut read,
            config.attribute("key").unwrap_or_default(),
            config.attribute("value").unwrap_or_default(),
        );
    }
    read.has_uefi |= root
        .all("Firmware")
        .any(|it| it.attribute("type").is_some_and(|kind| is_among(kind, "efi*")));
    read.has_local_time |= root
        .all("OperatingSystemSection")
        .any(|it| it.attribute("osType").is_some_and(|os| is_among(os, "win*")));
    root.all("Machine")
        .for_each(|machine| read_virtualbox(&mut read, machine));
    let sections = root
        .children()
        .chain(root.all("VirtualSystem").flat_map(Element::children));
    read.unused.extend(
        sections
            .map(Element::name)
            .filter(|name| !is_among(name, KNOWN_SECTIONS))
            .map(String::from),
    );
    if root.all("ProductSection").any(|it| it.child("Property").is_some()) {
        read.leave_out("properties of the OVF environment");
    }
    if root.all("Configuration").count() > 1 {
        read.leave_out(format!("other sizes than {}", size.unwrap_or_default()));
    }
    Ok(read)
}

fn check(root: Element<'_>) -> Result<(), ImageError> {
    if root.all("VirtualSystem").count() > 1 {
        return Err(ImageError::NotADisk {
            what: "an appliance of several machines",
            fix: "export each machine by itself",
        });
    }
    if root.all("File").any(|file| file.attribute("chunkSize").is_some()) {
        return Err(ImageError::NotADisk {
            what: "an appliance whose disks are split into chunks",
            fix: "extract them with `tar xf`, and join them with cat",
        });
    }
    (root.all("Disk").count() <= DRIVES_MAX)
        .then_some(())
        .ok_or(TOO_MANY_DRIVES)
}

fn kind(item: Element<'_>) -> &str {
    item.value("ResourceType").unwrap_or_default()
}

/// The ID of the disk or the file that is in a drive.
fn medium(item: Element<'_>) -> Option<&str> {
    item.value("HostResource")?.rsplit('/').next()
}

fn read_item(read: &mut Description, item: Element<'_>) -> Result<(), ImageError> {
    let (quantity, subtype) = (
        item.value("VirtualQuantity").and_then(|it| it.parse().ok()),
        item.value("ResourceSubType"),
    );
    match kind(item) {
        PROCESSOR => read.cpus = Some(quantity.ok_or(UNCLEAR)?),
        MEMORY => {
            let bytes = quantity.and_then(|count| bytes(count, item.value("AllocationUnits").unwrap_or("MB"), false));
            read.ram_mb = Some(bytes.ok_or(UNCLEAR)?.div_ceil(1 << 20));
        }
        ETHERNET => {
            read.nics.push(Nic::new(item.value("Address"), subtype));
            read.unused
                .extend((item.value("AutomaticAllocation") == Some("false")).then(|| UNPLUGGED.to_owned()));
        }
        IDE | SCSI | OTHER_STORAGE | DISK => {}
        FLOPPY if medium(item).is_none() => {}
        kind if CDS.contains(&kind)
            || is_among(kind, HARMLESS_ITEMS)
            || subtype.is_some_and(|it| is_among(it, HARMLESS_ITEMS)) => {}
        _ if subtype == Some("vmware.vtpm") => read.leave_out(TPM),
        kind => read.leave_out(
            item.value("ElementName")
                .or(subtype)
                .map_or_else(|| format!("a device of type {kind}"), String::from),
        ),
    }
    Ok(())
}

/// `others`: the items of other sizes.
fn read_drives(
    read: &mut Description,
    root: Element<'_>,
    items: &[Element<'_>],
    others: &[Element<'_>],
) -> Result<(), ImageError> {
    let is_drive = |item: &Element<'_>| (kind(*item) == DISK || CDS.contains(&kind(*item))) && medium(*item).is_some();
    let mut attached: Vec<Element<'_>> = items.iter().copied().filter(is_drive).collect();
    if attached.len() > DRIVES_MAX {
        return Err(TOO_MANY_DRIVES);
    }
    let number = |item: Element<'_>, name| item.value(name).and_then(|it| it.parse::<u64>().ok());
    let controller = |drive: Element<'_>| {
        let parent = drive.value("Parent")?;
        items
            .iter()
            .position(|it| it.value("InstanceID").or(it.value("InstanceId")) == Some(parent))
    };
    attached.sort_by_cached_key(|drive| {
        let first_of_kind = |at: usize| items.iter().position(|it| kind(*it) == kind(items[at]));
        (
            controller(*drive).map(|at| (first_of_kind(at), number(items[at], "Address"), at)),
            number(*drive, "AddressOnParent"),
        )
    });
    for item in &attached {
        let (id, instance) = (medium(*item).unwrap_or_default(), item.value("InstanceID"));
        let mut order = root.all("BootOrderSection").map(|it| it.attribute("instanceId"));
        let Some(drive) = drive(read, root, id)? else {
            read.leave_out(format!("the drive {id}"));
            continue;
        };
        read.drives.push(Drive {
            is_cd: kind(*item) != DISK,
            controller: controller(*item).map_or(Controller::Unknown, |at| controller_of(items[at])),
            boot: order.position(|it| it.is_some() && it == instance).map(|at| at as u64),
            ..drive
        });
    }
    // Some writers attach no disk.
    for id in root.all("Disk").filter_map(|disk| disk.attribute("diskId")) {
        let is_parent = root.all("Disk").any(|disk| disk.attribute("parentRef") == Some(id));
        if !is_parent && !attached.iter().chain(others).any(|item| medium(*item) == Some(id)) {
            let drive = drive(read, root, id)?;
            read.drives.extend(drive);
        }
    }
    Ok(())
}

fn controller_of(item: Element<'_>) -> Controller {
    let subtype = item.value("ResourceSubType").unwrap_or_default().to_ascii_lowercase();
    match kind(item) {
        IDE => Controller::Other("IDE"),
        _ if subtype.contains("ahci") => Controller::Sata,
        _ if subtype.contains("nvme") => Controller::Other("NVMe"),
        _ => Controller::Other("SCSI"),
    }
}

/// The disk or the file with this `id`.
fn drive(read: &mut Description, root: Element<'_>, id: &str) -> Result<Option<Drive>, ImageError> {
    let file = |id: &str| {
        root.all("File")
            .find(|it| it.attribute("id") == Some(id))?
            .attribute("href")
    };
    let Some(disk) = root.all("Disk").find(|it| it.attribute("diskId") == Some(id)) else {
        return Ok(file(id).map(drive_at));
    };
    let image = match disk.attribute("fileRef").filter(|it| !it.is_empty()) {
        Some(id) => drive_at(file(id).ok_or(ImageError::Damaged("its description names a disk without a file"))?),
        None => Drive::default(),
    };
    let unit = disk.attribute("capacityAllocationUnits").unwrap_or_default();
    let bytes = disk
        .attribute("capacity")
        .and_then(|count| bytes(count.parse().ok()?, unit, false));
    if let (Some(capacity), None) = (disk.attribute("capacity"), bytes) {
        read.leave_out(format!("the capacity {capacity} of {id}"));
    }
    Ok(Some(Drive {
        bytes,
        needs_parent: disk.attribute("parentRef").is_some_and(|it| !it.is_empty()),
        ..image
    }))
}

/// `href` is a URI, but not every writer encodes it.
fn drive_at(href: &str) -> Drive {
    let mut drive = Drive::of(href);
    drive.files.push(
        percent_encoding::percent_decode_str(href)
            .decode_utf8_lossy()
            .into_owned(),
    );
    drive
}

/// Its own section repeats the items, and has more.
fn read_virtualbox(read: &mut Description, machine: Element<'_>) {
    let is_enabled = |it: &Element<'_>| it.attribute("enabled") == Some("true");
    let own = machine.all("Hardware").find_map(|it| it.attribute("uuid"));
    read.uuid = own.or(machine.attribute("uuid")).and_then(hexadecimal);
    read.has_local_time = machine.all("RTC").all(|it| it.attribute("localOrUTC") != Some("UTC"));
    let mut adapters: Vec<_> = machine.all("Adapter").filter(is_enabled).collect();
    adapters.sort_by_key(|it| it.attribute("slot").and_then(|slot| slot.parse::<u64>().ok()));
    if !adapters.is_empty() {
        read.nics = adapters
            .iter()
            .map(|it| Nic::new(it.attribute("MACAddress"), it.attribute("type")))
            .collect();
    }
    if machine
        .all("TrustedPlatformModule")
        .any(|it| it.attribute("type").is_some_and(|kind| kind != "None"))
    {
        read.leave_out(TPM);
    }
    for (name, what) in [
        ("SecureBoot", SECURE_BOOT),
        ("Port", "a serial or parallel port"),
        ("NestedHWVirt", vmx::NESTING),
    ] {
        read.unused
            .extend(machine.all(name).find(is_enabled).map(|_| what.to_owned()));
    }
    for (name, what) in [("SharedFolder", "shared folders"), ("DeviceFilter", "USB devices")] {
        read.unused.extend(machine.all(name).next().map(|_| what.to_owned()));
    }
}
