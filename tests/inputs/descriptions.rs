//! Other hypervisors' descriptions of a machine. Each gives the machine that it describes, or words on what differs.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use crate::{PC, Site, says};

/// What all descriptions here say: the system is on the second disk, and the first one is larger than its image.
const MACHINE: &str =
    "cpu = 'v3'\nhardware = 4\nram_mb = 512\ncpus = 2\nnic_model = 'e1000'\nmac = '00:50:56:01:02:03'\ncdrom = 'cd.iso'
    boot_order = ['disk1']\nvga_bios = '/usr/share/seabios/vgabios-stdvga.bin'\nscreen = {}
    disk = [{ image = 'data.raw', bus = 'ahci' }, { image = 'disk.raw', bus = 'ahci' }]";

const VMX: &str = r#".encoding = "windows-1252"
config.version = "8"
memSize = "512"
numvcpus = "2"
sata0.present = "TRUE"
sata0:10.present = "TRUE"
sata0:10.fileName = "system.vmdk"
sata0:2.present = "TRUE"
sata0:2.fileName = "C:\VMs\data.vmdk"
sata0:3.present = "FALSE"
sata0:3.fileName = "gone.vmdk"
ide1:0.present = "TRUE"
ide1:0.deviceType = "cdrom-image"
ide1:0.fileName = "cd.iso"
ethernet0.present = "TRUE"
ethernet0.virtualDev = "e1000"
ethernet0.generatedAddress = "00:50:56:01:02:03"
"#;

const LIBVIRT: &str = "<domain type='kvm'><name>x</name><memory unit='KiB'>524288</memory><vcpu>2</vcpu><os><type>hvm</type></os><devices>
    <disk device='cdrom'><source file='/srv/cd.iso'/><target dev='sda' bus='sata'/><readonly/></disk>
    <disk device='disk'><source file='/srv/system.vmdk'/><target dev='sdc' bus='sata'/><boot order='1'/></disk>
    <disk device='disk'><driver type='raw'/><source file='/srv/data.raw'/><target dev='sdb' bus='sata'/></disk>
    <interface type='bridge'><mac address='00:50:56:01:02:03'/><model type='e1000'/></interface></devices></domain>";

const PROXMOX: &str = "#a comment\nboot: order=sata1;ide2\ncores: 2\nide2: local:iso/cd.iso,media=cdrom\nmemory: 512
net0: e1000=00:50:56:01:02:03,bridge=vmbr0\nsata1: tank:system,size=12M\nsata0: tank:data,size=1M\n\n[before]\nmemory: 64\nsata0: tank:old\n";

/// Its second controller comes first, and so does a disk that only the larger size has.
fn ovf() -> String {
    let item = |kind: u8, rest: &str| format!("<Item><ResourceType>{kind}</ResourceType>{rest}</Item>");
    let sata =
        |id: u8| format!("<InstanceID>{id}</InstanceID><Address>{id}</Address><ResourceSubType>AHCI</ResourceSubType>");
    let medium = |name: &str, on: u8| format!("<HostResource>ovf:/disk/{name}</HostResource><Parent>{on}</Parent>");
    let items = [
        item(3, "<VirtualQuantity>2</VirtualQuantity>"),
        item(4, "<VirtualQuantity>512</VirtualQuantity>"),
        item(20, &sata(1)),
        item(20, &sata(0)),
        item(17, &medium("more", 0)).replace("<Item>", "<Item configuration='large'>"),
        item(17, &medium("system", 1)),
        item(17, &medium("data", 0)),
        item(15, "<HostResource>ovf:/file/cd</HostResource>"),
        item(
            10,
            "<Address>00:50:56:01:02:03</Address><ResourceSubType>E1000</ResourceSubType>",
        ),
    ];
    format!(
        "<Envelope><References><File id='s' href='system.vmdk'/><File id='d' href='data.vmdk'/><File id='cd' href='cd.iso'/></References>
         <DiskSection><Disk diskId='system' fileRef='s'/><Disk diskId='more' capacity='9'/><Disk diskId='data' fileRef='d'/></DiskSection>
         <VirtualSystem><VirtualHardwareSection>{}</VirtualHardwareSection></VirtualSystem></Envelope>",
        items.concat()
    )
}

fn site() -> Site {
    let site = Site::new();
    site.sh("seq 999 >data.raw; truncate -s 1M data.raw; xorriso -as mkisofs -quiet -o cd.iso node.toml
             qemu-img convert -O vmdk disk.raw system.vmdk; qemu-img convert -O vmdk -o subformat=monolithicFlat data.raw data.vmdk");
    site
}

#[test]
fn every_description_gives_its_machine() {
    let site = site();
    let clean = site.digest(&format!("{PC}{MACHINE}")).unwrap();
    let draft = ovf()
        .replace("<VirtualSystem>", "<Content type='ovf:VirtualSystem_Type'>")
        .replace("</VirtualSystem>", "</Content>");
    for text in [&ovf(), &draft, VMX, LIBVIRT, PROXMOX] {
        site.write("a", text);
        assert!(!site.sh("quorate import a").contains("the appliance has"), "{text}");
        for form in ["cp a x", "sed 's/$/\\r/' a >x", "iconv -t UTF-16 a >x"] {
            site.sh(form);
            assert_eq!(site.imported("x").as_ref(), Ok(&clean), "{form}: {text}");
        }
    }
    site.write("a.ovf", ovf());
    site.sh("mkdir vm; cp a.ovf *.vmdk cd.iso vm; tar cf a.ova vm");
    assert_eq!(site.imported("a.ova").as_ref(), Ok(&clean));
    site.write("vm/a.xml", LIBVIRT.replace("/srv/system", "/srv/other/system"));
    site.sh("mkdir other; mv vm/system.vmdk other; cp data.raw vm; cp data.raw vm/system.vmdk; rm vm/a.ovf; tar cf a.tar vm other");
    assert_eq!(site.imported("a.tar"), Ok(clean), "two members have the name");
}

#[test]
fn a_disk_has_the_capacity_that_is_described() {
    let site = site();
    site.sh("truncate -s 5M empty.raw");
    for (disk, table) in [
        (
            "fileRef='d' capacity='5' capacityAllocationUnits='byte * 2^20'",
            "image = 'data.raw', size_mb = 5",
        ),
        ("fileRef='' capacity='5242880'", "image = 'empty.raw'"),
    ] {
        site.write("a.ovf", ovf().replace("fileRef='d'", disk));
        let printed = site.sh("quorate import a.ovf");
        assert!(printed.contains("size_mb = 5\n"), "{printed}");
        let table = table.replace("image = 'empty.raw'", "size_mb = 5");
        assert_eq!(
            site.digest(&printed),
            site.digest(&format!("{PC}{}", MACHINE.replace("image = 'data.raw'", &table)))
        );
    }
}

#[test]
fn a_machine_keeps_virtio_scsi_and_its_identity() {
    let site = site();
    let machine = MACHINE
        .replace("'data.raw', bus = 'ahci'", "'data.raw', bus = 'ahci', serial = 'WD 1'")
        .replace("ahci", "virtio-scsi");
    let clean = site
        .digest(&format!(
            "{PC}smbios = {{ manufacturer = 'A, \"B\"', serial = '7' }}\n{machine}"
        ))
        .unwrap();
    let proxmox = PROXMOX
        .replace("sata", "scsi")
        .replace("size=1M", "size=1M,serial=WD%201");
    let proxmox = format!(
        "scsihw: virtio-scsi-single\nsmbios1: manufacturer=QSwgIkIi,serial=Nw==,base64=1\nvmgenid: 1\n{proxmox}"
    );
    let libvirt = LIBVIRT
        .replace("'sata'", "'scsi'")
        .replace("<driver type='raw'/>", "<driver type='raw'/><serial>WD 1</serial>")
        .replace(
            "<devices>",
            "<devices><controller type='scsi' index='0' model='virtio-scsi'/>",
        )
        .replace(
            "</os>",
            "<smbios mode='sysinfo'/></os><genid/><sysinfo type='smbios'><system><entry name='serial'>7</entry>
                           <entry name='manufacturer'>A, \"B\"</entry></system></sysinfo>",
        );
    for text in [&proxmox, &libvirt] {
        site.write("a", text);
        let printed = site.sh("quorate import a");
        assert!(!printed.contains("the appliance has"), "{printed}");
        assert_eq!(site.digest(&printed).as_ref(), Ok(&clean), "{printed}");
    }
    for (text, words) in [
        (
            proxmox.replace("virtio-scsi-single", "lsi"),
            "disk 0 on SCSI|bus = \"ahci\"\nserial = \"WD 1\"",
        ),
        (
            proxmox.replace("Nw==", "AA==").replace("WD%201", "%00"),
            "its serial in SMBIOS|serial number of disk 0",
        ),
        (libvirt.replace("<smbios mode='sysinfo'/>", ""), "<sysinfo>"),
        (
            format!("{VMX}uuid.bios = \"56 4d 77 8b c8 7c d9 c5-be bb e7 7e 8d 37 75 24\""),
            "smbios.serial = \"VMware-56 4d 77 8b c8 7c d9 c5-be bb e7 7e 8d 37 75 24\"",
        ),
    ] {
        site.write("a", &text);
        says(Err(site.sh("quorate import a")), words, &text);
    }
}

/// Whatever a description has, and whatever is asked for.
#[test]
fn the_notes_agree_with_the_settings() {
    let site = Site::new();
    for disk in ["ide0", "sata0", "virtio0", "scsi0", "scsihw: virtio-scsi-pci\nscsi0"] {
        for (nic, option) in [
            ("virtio", ""),
            ("e1000", ""),
            ("vmxnet3", ""),
            ("e1000", "--devices virtio"),
        ] {
            site.write("a", format!("net0: {nic}=BC:24:11:00:00:01\n{disk}: x:disk"));
            let printed = site.sh(&format!("quorate import a {option}"));
            let note = printed
                .lines()
                .find_map(|it| it.strip_prefix("# the guest gets ")?.split(':').next());
            let [has_ahci, has_e1000] = ["bus = \"ahci\"", "nic_model = \"e1000\""].map(|it| printed.contains(it));
            let agrees = |note: &str| note.contains("AHCI") == has_ahci && (has_e1000 || !note.contains("e1000"));
            assert!(note.is_none_or(agrees), "{printed}");
            assert_eq!(
                printed.contains("a NIC of the model"),
                nic != if has_e1000 { "e1000" } else { "virtio" },
                "{printed}"
            );
            assert_eq!(
                printed.contains("virtio-scsi"),
                disk.contains("virtio-scsi"),
                "{printed}"
            );
        }
    }
}

#[test]
fn what_the_machine_lacks_is_named() {
    let site = site();
    let ovf_with = |more: &str| ovf().replace("</VirtualSystem>", &format!("{more}</VirtualSystem>"));
    for (text, words) in [
        (
            ovf_with("<Config key='bootOptions.efiSecureBootEnabled' value='true'/>"),
            "Secure Boot",
        ),
        (ovf_with("<Unheard/>"), "Unheard"),
        (
            format!(
                "{VMX}ethernet0.startConnected = \"FALSE\"\nsata0:2.mode = \"independent-nonpersistent\"\ncheckpoint.vmState = \"a\""
            ),
            "disconnected|forgets its writes|suspended",
        ),
        (
            LIBVIRT
                .replace("<boot order='1'/>", "<transient/>")
                .replace("<model", "<link state='down'/><model"),
            "<transient>|disconnected",
        ),
        (
            LIBVIRT.replace("device='cdrom'", "device='disk'"),
            "cd.iso\"\nbus = \"ahci\"\nread_only",
        ),
        (format!("{VMX}vtpm.present = \"TRUE\"\nfuture = \"1\""), "a TPM, future"),
        (VMX.replace("e1000", "vmxnet3"), "vmxnet3"),
        (VMX.replace("sata", "scsi"), "disk 0 on SCSI"),
        (VMX.replace("cd.iso", "gone|0A.iso"), "the CD gone\u{fffd}.iso"),
        (
            LIBVIRT.replace("</devices>", "<hostdev/></devices><clock offset='localtime'/>"),
            "rtc_offset|hostdev",
        ),
        (
            PROXMOX.replace("vmbr0", "vmbr0,tag=7\nnet1: e1000=02:00:00:00:00:01\nusb0: host=1-2"),
            "VLAN 7|usb0|2 NICs|02:00:00:00:00:01",
        ),
    ] {
        site.write("a", &text);
        says(Err(site.sh("quorate import a")), words, &text);
    }
}

#[test]
fn a_machine_that_cannot_be_whole_is_refused() {
    let site = site();
    site.sh("mkdir vm; cp system.vmdk cd.iso vm; ln -s ../data.vmdk vm/; sed 's/^ddb.adapterType.*/ddb.uuid.parent=\"1\"/' data.vmdk >child.vmdk");
    site.sh("sed 's/^ddb.adapterType = \"ide\"/ddb.uuid.parent = \"123\"/' system.vmdk >sparse.vmdk");
    for (file, text, words) in [
        (
            "a",
            ovf().replace("fileRef='d'", "fileRef='d' parentRef='system'"),
            "data.vmdk|parent",
        ),
        ("a", VMX.replace("data.vmdk", "child.vmdk"), "parent"),
        ("a", VMX.replace("system.vmdk", "sparse.vmdk"), "parent"),
        (
            "a",
            PROXMOX.replace("tank:data", "tank:gone"),
            "tank:gone|not beside it",
        ),
        ("a", "ostype: l26\nmemory: 512\n".into(), "without any image"),
        (
            "a",
            (0..5).map(|it| format!("sata{it}: x:disk\n")).collect(),
            "5 disks|at most 4",
        ),
        (
            "a",
            PROXMOX.replace("tank:system", "other:data"),
            "other:data|one file for both",
        ),
        (
            "a",
            LIBVIRT.replace(
                "<boot order='1'/>",
                "<backingStore><source file='/gone/data.raw'/></backingStore>",
            ),
            "one file for both",
        ),
        ("a", PROXMOX.replace("512", "much"), "amount of memory"),
        ("a", LIBVIRT.replace("</domain>", ""), "description|never closed"),
        // A stranger's description gets no file of the host.
        ("vm/a", ovf(), "data.vmdk|not beside it"),
        (
            "vm/a",
            VMX.replace("C:\\VMs\\data.vmdk", "../data.raw"),
            "data.raw|not beside it",
        ),
    ] {
        site.write(file, &text);
        says(site.imported(file), words, &text);
    }
    let (_, undeclared) = VMX.split_once('\n').unwrap();
    let (before, after) = undeclared.split_once("data.vmdk").unwrap();
    site.write("a", [before.as_bytes(), b"d\xe4ta.vmdk", after.as_bytes()].concat());
    says(site.imported("a"), "not beside it|as UTF-8", "Latin-1");
}

#[test]
fn an_export_of_incus_boots_the_machine_and_not_its_snapshot() {
    let site = Site::new();
    site.sh("mkdir -p backup/virtual-machine-snapshots; cp disk.raw backup/virtual-machine.img; cp disk.raw old.img; echo old | put old.img 2M
             mv old.img backup/virtual-machine-snapshots/; echo 'type: virtual-machine' >backup/index.yaml
             tar czf x backup/virtual-machine-snapshots backup/index.yaml backup/virtual-machine.img");
    // Incus has its disks on virtio-scsi.
    let on_scsi = site.run("quorate import x").unwrap();
    let on_virtio = on_scsi.replace("bus = \"virtio-scsi\"", "bus = \"virtio\"");
    assert_ne!(on_scsi, on_virtio);
    assert_eq!(site.digest(&on_virtio), site.imported("--devices virtio disk.raw"));
    assert!(site.sh("quorate import x").contains("its snapshots"));
}

#[test]
fn uefi_gets_an_entry_for_a_boot_loader_that_it_would_not_find() {
    let site = Site::new();
    site.sh(
        "truncate -s 12M x; printf 'label: gpt\\n,,U\\n' | sfdisk -q x; mkfs.vfat --offset 2048 x 10000
             mmd -i x@@1M ::EFI '::EFI/Rocky Linux'; mcopy -i x@@1M node.toml '::EFI/Rocky Linux/grubx64.efi'",
    );
    let printed = site.sh("quorate import x");
    assert!(
        printed.contains("OVMF") && printed.contains("boot_loader = \"/EFI/Rocky Linux/GRUBX64.EFI\""),
        "{printed}"
    );
    site.digest(&printed).unwrap();
    says(
        site.imported("x --firmware /usr/share/OVMF/OVMF_VARS_4M.fd"),
        "variable|OVMF_CODE",
        "the other file",
    );
    for format in ["raw", "qcow2"] {
        site.sh(&format!(
            "qemu-img convert -O {format} /usr/share/OVMF/OVMF_VARS_4M.fd vars"
        ));
        says(site.imported("vars"), "variable store|disk image", format);
    }
}

/// Reading the holes would take hours.
#[test]
fn a_sparse_archive_is_read_without_its_holes() {
    let site = Site::new();
    site.sh("cp disk.raw x.raw; truncate -s 2T x.raw; seq 9 | put x.raw 1T; qemu-img convert -O qcow2 x.raw x.qcow2");
    let clean = site.imported("x.qcow2").unwrap();
    for format in [
        "gnu",
        "posix",
        "posix --sparse-version=0.0",
        "posix --sparse-version=0.1",
    ] {
        site.sh(&format!("tar cSf x --format={format} x.raw"));
        assert_eq!(site.imported("x").as_ref(), Ok(&clean), "{format}");
    }
}

#[test]
fn a_name_need_not_be_utf_8() {
    let site = Site::new();
    std::fs::copy(site.path("disk.raw"), site.0.path().join(OsStr::from_bytes(b"b\xfcro"))).unwrap();
    assert_eq!(site.imported("b?ro").unwrap(), site.imported("disk.raw").unwrap());
}
