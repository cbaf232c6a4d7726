//! libvirt's XML of a domain, as `virsh dumpxml` prints it.

use super::{
    Controller, Description, Drive, NETWORK_BOOT, Nic, SECURE_BOOT, TPM, UNCLEAR, UNPLUGGED, bytes, hexadecimal,
};
use super::{Part, SMBIOS_KEYS, mac, xml};
use crate::ImageError;

/// These say how the host runs the machine, or every board has them in some form, or a server does without them.
const HARMLESS: &str = "type id genid name title description metadata currentmemory maxmemory on_crash pm resource seclabel cputune numatune \
    memtune blkiotune memorybacking iothreads iothreadids perf memory/dumpcore vcpu/placement,cpuset \
    on_reboot=restart on_poweroff=destroy features/acpi,apic,pae,vmport,gic,smm cpu/mode,match,check,migratable,vendor,topology \
    cpu/model=qemu64,kvm64 clock/timer os/type,nvram,bootmenu,bios os/firmware=bios loader/readonly,type,format \
    firmware/feature devices/emulator,controller,graphics,video,memballoon,rng,sound,audio,redirdev,hub,panic \
    */alias,address serial,console,channel/type=pty,unix,spicevmc serial,console,channel/source,target,tty,log \
    input/bus input/type=mouse,keyboard,tablet watchdog/model=itco watchdog/action \
    interface/type=bridge,network,direct interface/source,target,driver,rom,virtualport link/state=up \
    disk/type,auth disk/device=disk driver/name,type,cache,io,discard,detect_zeroes,queues,iothread \
    source/index,pool,protocol,host,seclabel disk/backingstore target/dev";

pub(super) fn parse(text: &str) -> Result<Description, ImageError> {
    let domain = &xml::parse(text)?;
    let memory = |it: &Part| bytes(it.text()?.parse().ok()?, it.value("unit").unwrap_or("k"), true);
    let cpus = |it: &Part| it.value("current").or(it.text())?.parse().ok();
    let mut read = Description {
        ram_mb: domain
            .child("memory")
            .map(|it| memory(it).ok_or(UNCLEAR))
            .transpose()?
            .map(|it| it.div_ceil(1 << 20)),
        cpus: domain.child("vcpu").map(|it| cpus(it).ok_or(UNCLEAR)).transpose()?,
        uuid: domain.parsed("uuid", hexadecimal),
        has_local_time: domain
            .child("clock")
            .is_some_and(|it| it.value("basis").or(it.value("offset")).is_some_and(|it| it != "utc")),
        is_windows: domain.all("os").any(|it| it.is("id", "http://microsoft.com/win*")),
        ..Description::default()
    };
    read_smbios(&mut read, domain);
    let mut disks = Vec::new();
    for device in domain.child("devices").into_iter().flat_map(|it| &it.parts) {
        match device.name() {
            "disk" => disks.push(device),
            "interface" => read_nic(&mut read, device),
            "tpm" => {
                read.leave_out(TPM);
                device.dismiss();
            }
            _ => {}
        }
    }
    // vdz comes before vdaa, and hda before sda before vda.
    disks.sort_by_key(|disk| {
        disk.child("target")
            .and_then(|it| it.value("dev"))
            .map(|name| (name.get(..2), name.len(), name))
    });
    for disk in disks {
        match drive(&mut read, domain, disk) {
            Some(drive) => read.drives.push(drive),
            None => disk.dismiss(),
        }
    }
    domain.child("os").into_iter().for_each(|os| read_os(&mut read, os));
    Ok(read.finish(domain, HARMLESS))
}

/// `<sysinfo>` counts only if `<os>` says so.
fn read_smbios(read: &mut Description, domain: &Part) {
    let mode = domain.peek("os").and_then(|os| os.peek("smbios"));
    if !mode.is_some_and(|it| it.is("mode", "sysinfo")) {
        return;
    }
    let systems = domain.all("sysinfo").filter(|it| it.is("type", "smbios"));
    for entry in systems
        .filter_map(|it| it.peek("system"))
        .flat_map(|it| it.all("entry"))
    {
        if let Some(key) = SMBIOS_KEYS.into_iter().find(|key| entry.is("name", key)) {
            read.smbios.extend(entry.text().map(|text| (key, text.to_owned())));
        } else if entry.is("name", "uuid") {
            entry.dismiss(); // libvirt allows only the domain's
        }
    }
}

/// The SCSI controller that `disk` is attached to.
fn scsi_controller(domain: &Part, disk: &Part) -> Controller {
    let index = disk
        .peek("address")
        .and_then(|it| it.value("controller"))
        .unwrap_or("0");
    let is_its = |it: &&Part| it.is("type", "scsi") && it.value("index").unwrap_or("0") == index;
    match domain.all("controller").find(is_its) {
        Some(it) if it.is("model", "virtio*") => Controller::VirtioScsi,
        _ => Controller::Other("SCSI"),
    }
}

fn read_nic(read: &mut Description, nic: &Part) {
    let of = |child, name| nic.child(child)?.value(name);
    read.nics.push(Nic::new(
        nic.child("mac").and_then(|it| it.parsed("address", mac)),
        of("model", "type"),
    ));
    read.unused
        .extend((of("link", "state") == Some("down")).then(|| UNPLUGGED.to_owned()));
    read.unused
        .extend((of("boot", "order") == Some("1")).then(|| NETWORK_BOOT.to_owned()));
}

/// The path of an image, or the name of one that the host gets elsewhere.
fn source(of: &Part) -> Option<&str> {
    let source = of.child("source")?;
    ["file", "dev", "volume", "name", "dir"]
        .into_iter()
        .find_map(|name| source.value(name))
}

fn drive(read: &mut Description, domain: &Part, disk: &Part) -> Option<Drive> {
    read.leave_out_if(
        source(disk).is_none() && !disk.is("device", "cdrom floppy"),
        "a disk without an image",
    );
    let (file, of) = (source(disk)?, |child, name| disk.child(child)?.value(name));
    if disk.is("device", "floppy") {
        read.leave_out("a floppy");
        return None;
    }
    Some(Drive {
        backing: disk.all("backingStore").filter_map(source).map(String::from).collect(),
        is_cd: disk.is("device", "cdrom"),
        is_raw: of("driver", "type").is_none_or(|format| format == "raw") && disk.child("driver").is_some(),
        is_read_only: disk.child("readonly").is_some(),
        serial: disk.value("serial").map(String::from),
        controller: match of("target", "bus") {
            Some("virtio") => Controller::Virtio,
            Some("sata") => Controller::Sata,
            Some("scsi") => scsi_controller(domain, disk),
            Some("ide") => Controller::Other("IDE"),
            Some("usb") => Controller::Other("USB"),
            Some(_) => Controller::Other("another bus"),
            None => Controller::Unknown,
        },
        boot: of("boot", "order").and_then(|order| order.parse().ok()),
        ..Drive::of(file)
    })
}

fn read_os(read: &mut Description, os: &Part) {
    let loader = |name| os.child("loader")?.value(name);
    let is_ovmf = os.value("loader").is_some_and(|path| path.contains("OVMF"));
    read.has_uefi = os.is("firmware", "efi") || loader("type") == Some("pflash") || is_ovmf;
    let is_secure = |it: &Part| (it.value("name"), it.value("enabled")) == (Some("secure-boot"), Some("yes"));
    if loader("secure") == Some("yes") || os.all("feature").any(is_secure) {
        read.leave_out(SECURE_BOOT);
    }
    for (place, kind) in (0..).zip(os.all("boot").filter_map(|it| it.value("dev"))) {
        read.unused
            .extend(((place, kind) == (0, "network")).then(|| NETWORK_BOOT.to_owned()));
        let is_meant = |drive: &&mut Drive| kind == if drive.is_cd { "cdrom" } else { "hd" };
        read.drives
            .iter_mut()
            .filter(is_meant)
            .take(1)
            .for_each(|drive| drive.boot = Some(place));
    }
}
