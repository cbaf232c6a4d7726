//! Firmware in the flash of a virt-arm64: what runs there, and what it keeps.

use std::collections::BTreeMap;

use crate::support::script::{always_plays, play, typed};
use crate::support::{self, run, skip};
use machine::disk::Disk;
use machine::{AgreedTime, BoardOptions, Boot, Definition, Input, Machine, Transport};

const MS: u64 = 1_000_000;
const UEFI: &str = "/usr/share/qemu-efi-aarch64/QEMU_EFI.fd";
const U_BOOT: &str = "/usr/lib/u-boot/qemu_arm64/u-boot.bin";

fn definition(firmware: Vec<u8>) -> Definition {
    Definition {
        board: "virt-arm64".into(),
        boot: Boot::Firmware(firmware),
        ram_bytes: 128 << 20,
        macs: vec![],
        disks: vec![],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [4; 32],
        start: AgreedTime(1_700_000_000_000_000_000),
        options: machine::BoardOptions::default(),
    }
}

/// UEFI firmware of 2022 writes variables of the code that it runs in place.
#[test]
fn what_is_written_to_the_code_is_lost() {
    // The MMU makes it Normal memory, where accesses need no alignment.
    let stores = [
        0xd280_1fe0u32, // mov x0, #0xff
        0xd518_a200,    // msr mair_el1, x0
        0xd282_0000,    // mov x0, #0x1000
        0xd518_2000,    // msr ttbr0_el1, x0
        0xd280_0320,    // mov x0, #25
        0xd518_2040,    // msr tcr_el1, x0
        0xd280_0020,    // mov x0, #1
        0xd518_1000,    // msr sctlr_el1, x0
        0xd503_3fdf,    // isb
        0xd280_1000,    // mov x0, #0x80
        0xf900_0000,    // str x0, [x0]
        0xa900_0000,    // stp x0, x0, [x0]
        0x3900_0400,    // strb w0, [x0, #1]
        0xf800_3000,    // stur x0, [x0, #3]
        0xc85f_7c01,    // ldxr x1, [x0]
        0xc802_7c00,    // stxr w2, x0, [x0]
        0xd50b_7420,    // dc zva, x0
        0x1400_0000,    // b .
    ];
    let mut firmware: Vec<u8> = stores.into_iter().flat_map(u32::to_le_bytes).collect();
    firmware.resize(0x1000, 0xaa);
    firmware.extend(0x401u64.to_le_bytes()); // the first gigabyte
    let definition = definition(firmware.clone());
    let mut machine = Machine::new(&definition).unwrap();
    run(&mut machine, MS);
    let registers: BTreeMap<_, _> = machine.registers().into_iter().collect();
    assert_eq!((registers["PC"], registers["X1"]), (68, 0xaaaa_aaaa_aaaa_aaaa));
    assert_eq!(machine.read_memory(0, firmware.len()).unwrap(), firmware);
}

/// A file of a Debian package, or `None` as for [`crate::support::program`].
fn installed(file: &str, package: &str) -> Option<Vec<u8>> {
    let read = std::fs::read(file);
    read.inspect_err(|error| skip(&format!("{file}: {error} (Debian: {package})")))
        .ok()
}

#[test]
fn u_boot_keeps_its_environment() {
    let Some(firmware) = installed(U_BOOT, "u-boot-qemu") else {
        return;
    };
    let script = [
        ("autoboot", typed(" ")),
        ("=> ", typed("setenv greeting hello; saveenv; reset\r")),
        ("autoboot", typed(" ")),
        ("=> ", typed("printenv greeting\r")),
        ("greeting=hello", Input::Clear),
        ("autoboot", typed(" ")),
        ("=> ", typed("printenv greeting\r")),
        ("not defined", typed("")),
    ];
    always_plays(&definition(firmware), &script, 7);
}

#[test]
fn uefi_draws_on_a_gpu() {
    let Some(firmware) = installed(UEFI, "qemu-efi-aarch64") else {
        return;
    };
    let mut definition = definition(firmware);
    definition.options.virtio = Some(Transport::Pci); // it looks for screens only there
    definition.options.screens = Some(machine::Screens {
        device: machine::ScreenDevice::VirtioGpu,
        width: 800,
        height: 600,
        seats: 1,
    });
    let mut machine = Machine::new(&definition).unwrap();
    let has_drawn = |_| {
        run(&mut machine, 100 * MS);
        machine.picture(0, None).unwrap().rgb().iter().any(|value| *value != 0)
    };
    assert!((0..40).any(has_drawn));
}

#[test]
fn uefi_finds_a_disk_on_a_pci_bus() {
    let Some(firmware) = installed(UEFI, "qemu-efi-aarch64") else {
        return;
    };
    let definition = Definition {
        disks: vec![Disk::from_bytes(vec![0; 1 << 20], false)],
        options: BoardOptions {
            virtio: Some(Transport::Pci),
            acpi: true,
            ..BoardOptions::default()
        },
        ..definition(firmware)
    };
    let script = [
        ("UEFI firmware", typed("\r")),
        ("startup.nsh", typed("\r")),
        ("Shell> ", typed("map\r")),
        ("PciRoot(0x0)/Pci(0x1,0x0)", typed("")),
    ];
    always_plays(&definition, &script, 7);
}

/// A FAT volume with these files. What its fields are: `machine/diskimage/src/fat.rs`.
fn volume(files: &[(&[u8; 11], Vec<u8>)]) -> Vec<u8> {
    const SECTOR_BYTES: usize = 512;
    const CLUSTER_BYTES: usize = 4 * SECTOR_BYTES;
    const CLUSTERS: usize = 24_000;
    const TABLE_SECTORS: usize = 94;
    const ROOT_SECTORS: usize = 1;
    const DATA_AT: usize = (1 + TABLE_SECTORS + ROOT_SECTORS) * SECTOR_BYTES;
    let mut volume = vec![0; DATA_AT + CLUSTERS * CLUSTER_BYTES];
    let sectors = volume.len() / SECTOR_BYTES;
    let mut put = |at: usize, bytes: &[u8]| volume[at..at + bytes.len()].copy_from_slice(bytes);
    put(0, &[0xeb, 0x3c, 0x90]);
    put(
        11,
        &[0, 2, 4, 1, 0, 1, 16, 0, 0, 0, 0xf8, TABLE_SECTORS as u8, 0, 32, 0, 2],
    );
    put(32, &(sectors as u32).to_le_bytes());
    put(36, &[0x80, 0, 0x29]);
    put(54, b"FAT16   ");
    put(510, &[0x55, 0xaa]);
    let mut table = vec![0xfff8_u16, 0xffff];
    for (number, (name, bytes)) in files.iter().enumerate() {
        let first = table.len();
        let clusters = bytes.len().div_ceil(CLUSTER_BYTES);
        table.extend((first + 1..first + clusters).map(|next| next as u16));
        table.push(0xffff);
        put(DATA_AT + (first - 2) * CLUSTER_BYTES, bytes);
        let entry = (1 + TABLE_SECTORS) * SECTOR_BYTES + 32 * number;
        put(entry, *name);
        put(entry + 26, &(first as u16).to_le_bytes());
        put(entry + 28, &(bytes.len() as u32).to_le_bytes());
    }
    let table: Vec<u8> = table.into_iter().flat_map(u16::to_le_bytes).collect();
    put(SECTOR_BYTES, &table);
    volume
}

/// Linux, started by UEFI without a device tree and told nothing of its console, finds the board and hears the power button.
fn linux_starts_by_acpi(virtio: Transport, cpus: Option<machine::Cpus>, found: &str) {
    let Some(firmware) = installed(UEFI, "qemu-efi-aarch64") else {
        return;
    };
    let Some(folder) = support::debian() else { return };
    let read = |name: &str| std::fs::read(folder.join(name)).unwrap();
    let volume = volume(&[
        (
            b"STARTUP NSH",
            b"fs0:\r\nlinux.efi initrd=initrd quorate.shell\r\n".to_vec(),
        ),
        (b"LINUX   EFI", read("vmlinuz")),
        (b"INITRD     ", read("initramfs.cpio.gz")),
    ]);
    let definition = Definition {
        ram_bytes: 256 << 20,
        disks: vec![Disk::from_bytes(volume, false)],
        options: BoardOptions {
            virtio: Some(virtio),
            acpi: true,
            cpus,
            ..BoardOptions::default()
        },
        ..definition(firmware)
    };
    let look = "cd /sys; echo $(ls firmware/acpi/tables) $(ls block) $(cat devices/system/cpu/online)\r";
    let wait = "echo wait''ing; head -c 24 /dev/input/event0 >/dev/null; poweroff -f\r";
    let script = [
        ("UEFI firmware", typed("\r")),
        ("startup.nsh", typed("\r")),
        ("quorate# ", typed(look)),
        (found, typed(wait)),
        ("waiting", Input::PowerButton),
        ("Power down", typed("")),
    ];
    play(&definition, &script, None, usize::MAX);
}

#[test]
fn linux_finds_pci_by_acpi() {
    linux_starts_by_acpi(Transport::Pci, None, "APIC DSDT FACP GTDT MCFG SPCR data dynamic vda");
}

#[test]
fn linux_finds_virtio_mmio_and_processors_by_acpi() {
    let cpus = Some(machine::Cpus { boot: 2, max: 2 });
    linux_starts_by_acpi(Transport::Mmio, cpus, "APIC DSDT FACP GTDT SPCR data dynamic vda 0-1");
}

/// A Debian with a disk that UEFI starts; `None` as for [`crate::support::program`].
fn debian() -> Option<Definition> {
    let firmware = installed(UEFI, "qemu-efi-aarch64")?;
    let disk = std::fs::read(support::built("debian/disk", &[])?).unwrap();
    Some(Definition {
        ram_bytes: 512 << 20,
        macs: vec![[2, 0, 0, 0, 0, 1]],
        disks: vec![Disk::from_bytes(disk, false)],
        ..definition(firmware)
    })
}

/// UEFI finds shim on the disk, shim finds GRUB, and GRUB starts the kernel.
#[test]
fn boot_loaders_start_a_kernel_from_a_disk() {
    if let Some(definition) = debian() {
        let script = [("UEFI firmware", typed("\r")), ("starting Linux", typed(""))];
        always_plays(&definition, &script, 31);
    }
}

/// Boot loaders, a kernel at a random address, and the power button at the end.
#[test]
#[ignore = "takes minutes: make test-all"]
fn debian_starts_from_its_disk_and_shuts_down() {
    let Some(definition) = debian() else { return };
    let address = "dmesg | grep -c 'page table isolation'; dmesg | grep -o 'KASLR.*'\r";
    let script = [
        ("UEFI firmware", typed("\r")),
        ("login: ", typed("root\r")),
        ("Password: ", typed("quorate\r")),
        ("# ", typed(address)),
        ("\n0\r\nKASLR enabled", Input::PowerButton),
        ("Power down", typed("")),
    ];
    always_plays(&definition, &script, 199);
}
