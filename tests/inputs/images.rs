//! Disk images, made by qemu-img and the usual tools.

use quorate_guest::files::images::GuestFiles;
use quorate_guest::settings::Cluster;
use quorate_guest::state::DeviceConfig;
use quorate_protocol::log::{AgreedTime, Version};

use crate::{CLUSTER, PC, Site, says};

/// An OVA's description with 2 GiB of memory, two processors, and a disk in each of `files`.
pub fn description(files: &[&str]) -> String {
    let item = |kind: u8, rest: &str| format!("<Item><r:ResourceType>{kind}</r:ResourceType>{rest}</Item>");
    let (mut references, mut disks) = (String::new(), String::new());
    let mut items = item(3, "<r:VirtualQuantity>2</r:VirtualQuantity>")
        + &item(
            4,
            "<r:AllocationUnits>byte * 2^30</r:AllocationUnits><r:VirtualQuantity>2</r:VirtualQuantity>",
        );
    for (id, file) in files.iter().enumerate() {
        references += &format!("<File o:id='f{id}' o:href='{file}'/>");
        disks.insert_str(0, &format!("<Disk o:diskId='d{id}' o:fileRef='f{id}'/>"));
        items += &item(17, &format!("<r:HostResource>ovf:/disk/d{id}</r:HostResource>"));
    }
    format!(
        "\u{feff}<?xml version='1.0'?>\r\n<Envelope xmlns:o='urn:o' xmlns:r='urn:r'><References>{references}</References><DiskSection>{disks}\
         </DiskSection><VirtualSystem><VirtualHardwareSection>{items}</VirtualHardwareSection></VirtualSystem></Envelope>"
    )
}

fn with_disk(keys: &str) -> String {
    format!("{PC}[[guest.disk]]\n{keys}\n")
}

/// Each makes `x` of `disk.raw`.
const FORMS: &[&str] = &[
    "gzip <disk.raw >x",
    "xz -1 <disk.raw >x",
    "zstd --long=30 <disk.raw >x",
    "pzstd -q <disk.raw >x",
    "bzip2 <disk.raw >x",
    "split -b 5M --filter gzip disk.raw >x",
    "split -b 5M --filter 'xz -1' disk.raw >x",
    "split -b 5M --filter bzip2 disk.raw >x",
    "gzip <disk.raw >x; echo '# signature' >>x",
    "tar cf x disk.raw",
    "tar cf x --format=v7 disk.raw",
    "tar czSf x ./disk.raw node.toml",
    "qemu-img convert -O qcow2 disk.raw x",
    "qemu-img convert -O qcow2 -c disk.raw y; xz -1 <y >x",
    "qemu-img convert -O qcow2 -o preallocation=metadata disk.raw x",
    "qemu-img convert -O vdi disk.raw x",
    "qemu-img convert -O vmdk disk.raw x",
    "qemu-img convert -O vpc -o force_size disk.raw x",
    "qemu-img convert -O vpc -o force_size,subformat=fixed disk.raw x",
    "qemu-img convert -O vhdx disk.raw x",
    "qemu-img convert -O vhdx -o subformat=fixed,block_size=1M disk.raw x",
];

#[test]
fn every_form_is_the_same_disk_and_no_part_of_it_is_another() {
    let site = Site::new();
    let clean = site.imported("disk.raw").unwrap();
    for form in FORMS {
        site.sh(&format!("rm -f x; {form}"));
        assert_eq!(site.imported("x").as_ref(), Ok(&clean), "{form}");
        let bytes = site.path("x").metadata().unwrap().len();
        for length in [bytes * 3 / 4 / 512 * 512, bytes / 2 + 1, bytes / 9, 600] {
            site.sh(&format!("truncate -s {length} x"));
            // Some files end in space that they do not use.
            let other = site.imported("x");
            if other.as_ref() != Ok(&clean) {
                says(other, "65|x: |get the image again", &format!("{form}, cut to {length}"));
            }
        }
    }
}

#[test]
fn long_and_empty_disks_read_as_qemu_reads_them() {
    let site = Site::new();
    for (format, size) in [("vpc", "100G"), ("vhdx", "100G"), ("vmdk", "100G"), ("vdi", "20G")] {
        site.sh(&format!(
            "qemu-img create -q -f {format} x {size}; qemu-io -f {format} -c 'write -P 7 4095M 2M' -c 'write -P 9 17G 1k' x
             qemu-img convert -f {format} -O qcow2 x y"
        ));
        assert_eq!(
            site.digest(&with_disk("image = 'x'")).unwrap(),
            site.digest(&with_disk("image = 'y'")).unwrap(),
            "{format}"
        );
    }
}

#[test]
fn what_is_no_whole_disk_is_refused_by_all_commands() {
    let site = Site::new();
    for (make, words) in [
        ("head -c 6M disk.raw >x", "cut off|partition 1"),
        (
            "truncate -s 12M x; echo , | sfdisk -q x; truncate -s 6M x",
            "cut off|partition 1",
        ),
        (
            "xorriso -as mkisofs -quiet -o x disk.raw; truncate -s 6M x",
            "cut off|CD",
        ),
        ("mke2fs -q x 12M; truncate -s 6M x", "cut off|file system"),
        (
            "qemu-img convert -O qcow2 disk.raw x; truncate -s -512 x",
            "cut off|cluster",
        ),
        (
            "truncate -s 12M x; printf 'g\\nw\\n' | fdisk -b 4096 x",
            "sector size of 4096",
        ),
        (
            "truncate -s 12M x; printf 'o\\nn\\np\\n1\\n256\\n\\nw\\n' | fdisk -b 4096 x; mke2fs -qF -E offset=1048576 x 8M",
            "sector size of 4096",
        ),
        ("python3 -m zipfile -c x disk.raw; truncate -s %512 x", "ZIP|unzip"),
        (": >x", "0 bytes"),
        ("seq 999 >x", "unknown format"),
        ("xz -0 -F lzma <disk.raw >x", "LZMA"),
        (
            "qemu-img convert -O qcow2 -o extended_l2=on disk.raw x",
            "subclusters|qemu-img convert",
        ),
        ("tar cf x node.toml", "tar archive|raw = true"),
        ("echo '<!DOCTYPE html>' >x", "web page"),
        (
            "gzip <disk.raw >x; echo sum | put x $(($(wc -c <x) - 8))",
            "does not unpack",
        ),
        ("gzip <disk.raw | gzip >x", "compressed|unpack it"),
        (
            "qemu-img create -q -f vmdk y 1M; qemu-img create -q -f vmdk -F vmdk -b y x",
            "snapshot|parent",
        ),
        (
            "qemu-img convert -O vhdx disk.raw x; printf '\\2' | put x 3211268",
            "snapshot|parent",
        ),
        ("qemu-img convert -O qed disk.raw x", "QED|qemu-img convert"),
    ] {
        site.sh(&format!("rm -f x; {make}"));
        says(site.imported("x"), words, make);
        site.all_refuse(&with_disk("image = 'x'"), words);
    }
}

#[test]
fn a_chain_is_held_against_its_headers() {
    let site = Site::new();
    site.sh(
        "qemu-img convert -O qcow2 disk.raw base; cp base cut; truncate -s 400k cut; mkdir far; cp disk.raw far/base
             qemu-img create -q -f qcow2 -F qcow2 -b base middle; qemu-img create -q -f qcow2 -F qcow2 -b middle top
             mkdir moved; cp middle moved/; xz -1 <base >moved/renamed",
    );
    for chain in [
        "top --backing middle --backing base",
        "moved/middle --backing moved/renamed",
    ] {
        assert_eq!(site.imported(chain).unwrap(), site.imported("disk.raw").unwrap());
    }
    for (keys, words) in [
        ("image = 'top'\nbacking = ['base', 'middle']", "order|\"middle\""),
        ("image = 'top'\nbacking = 'base'", "order|\"middle\""),
        ("image = 'top'\nbacking = 'middle'", "middle: it is an overlay|\"base\""),
        ("image = 'middle'\nbacking = 'far/base'", "far/base: it is raw|qcow2"),
        ("image = 'moved/middle'\nbacking = 'cut'", "cut: |cut off"),
    ] {
        site.all_refuse(&with_disk(keys), words);
    }
}

#[test]
fn an_appliance_brings_its_memory_and_its_disks_in_their_order() {
    let site = Site::new();
    site.write("a.ovf", description(&["z.vmdk", "d%61ta.vmdk.gz"]));
    site.sh(
        "truncate -s 1M data.raw; qemu-img convert -O vmdk data.raw data.vmdk; gzip data.vmdk
             qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw z.vmdk
             tar cf a.ova a.ovf data.vmdk.gz z.vmdk; tar cf lacking.ova a.ovf z.vmdk",
    );
    let clean = format!("{PC}cpu = 'v3'\nhardware = 4\nram_mb = 2048\ncpus = 2\nnic_model = 'e1000'\nvga_bios = '/usr/share/seabios/vgabios-stdvga.bin'\nscreen = {{}}
         disk = [{{ image = 'disk.raw', bus = 'ahci' }}, {{ image = 'data.raw', bus = 'ahci' }}]");
    assert_eq!(site.imported("a.ova").unwrap(), site.digest(&clean).unwrap());
    site.write("a.ovf", description(&["z.vmdk"]).replace(">2<", ">12<"));
    let large = site.sh("tar cf large.ova a.ovf z.vmdk; quorate import large.ova");
    assert!(
        large.contains("ram_mb = 12288\ncpus = 8\n# the appliance has 12 processors"),
        "{large}"
    );
    site.all_refuse(&with_disk("image = 'a.ova'"), "z.vmdk|member");
    says(
        site.imported("lacking.ova"),
        "lacks a disk|ta.vmdk.gz",
        "one file of two",
    );
    site.write(
        "a.ovf",
        description(&["z.vmdk"]).replace("</Envelope>", "<Firmware type='EFI'/></Envelope>"),
    );
    site.sh("tar cf a.ova a.ovf z.vmdk; quorate import a.ova --firmware /usr/share/seabios/bios.bin");
    says(site.imported("a.ova"), "asks for UEFI|--firmware", "a BIOS disk");
    site.write("a.ovf", "<a>".repeat(100_000));
    site.sh("tar cf a.ova a.ovf z.vmdk");
    says(site.imported("a.ova"), "64 levels", "deep XML");
}

#[test]
fn the_stub_of_parted_starts_only_a_partition_with_code() {
    let site = Site::new();
    site.sh("truncate -s 12M x; parted -s x mklabel msdos mkpart primary fat16 1MiB 100% set 1 boot on; mkfs.vfat --offset 2048 x");
    says(site.imported("x"), "neither a boot loader", "only the stub");
    site.sh("mmd -i x@@1M ::EFI ::EFI/BOOT; mcopy -i x@@1M node.toml ::EFI/BOOT/BOOTX64.EFI");
    assert!(site.sh("quorate import x").contains("OVMF"));
    assert!(
        site.sh("head -c 512 disk.raw | put x 1M; quorate import x")
            .contains("seabios")
    );
}

/// FreeBSD's code for a GPT has the same message as Windows' code for an MBR.
#[test]
fn boot_code_for_a_gpt_needs_no_active_partition() {
    let site = Site::new();
    site.sh("sfdisk -q --part-type disk.raw 1 83BD6B9D-7F41-11DC-BE0B-001560B84F0F; printf 'Invalid partition table' | put disk.raw 2");
    assert!(site.sh("quorate import disk.raw").contains("seabios"));
}

/// Release 0.1.0 read all of these as `raw = true` does.
#[test]
fn a_machine_keeps_a_disk_that_was_taken_for_raw() {
    let site = Site::new();
    let open = |keys: &str| {
        site.write("cluster.toml", format!("{CLUSTER}{}", with_disk(keys)));
        let cluster = Cluster::load(&site.path("cluster.toml")).unwrap();
        (GuestFiles::open(&cluster).unwrap(), cluster)
    };
    for make in [
        "qemu-img convert -O vpc -o subformat=fixed disk.raw x",
        "tar cf x node.toml",
        "tar cf x disk.raw",
        "head -c 6M disk.raw >x",
    ] {
        site.sh(make);
        let ((old, before), (new, now)) = (open("image = 'x'\nraw = true"), open("image = 'x'"));
        let genesis = old.genesis(&before, "0.1.0".parse::<Version>().unwrap(), AgreedTime(1), 1);
        new.check(&now, &genesis).unwrap();
        assert_eq!(
            new.definition(&now, &genesis).digest(),
            old.definition(&before, &genesis).digest(),
            "{make}"
        );
        assert_eq!(
            new.objections(DeviceConfig::first(&genesis).unwrap().as_ref()).count(),
            0,
            "{make}"
        );
    }
}
