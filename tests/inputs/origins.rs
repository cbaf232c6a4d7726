//! An import reads only what it was given, and only what is at rest and whole.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use crate::images::description;
use crate::init::{INIT, on_new_host};
use crate::{PC, Site, says};

const CONSENT: &str = "--allow-host-files";

/// One in each format, with a second disk at `path`.
fn descriptions(path: &str) -> [String; 5] {
    let disk = |file, dev| format!("<disk><driver type='raw'/><source file='{file}'/><target dev='{dev}'/></disk>");
    let libvirt = |disks| format!("<domain><devices>{disks}</devices></domain>");
    let vmx = |at, file| format!("sata0:{at}.present = \"TRUE\"\nsata0:{at}.fileName = \"{file}\"\n");
    [
        libvirt(disk("boot.raw", "vda") + &disk(path, "vdb")),
        libvirt(disk("boot.raw", "vda") + &disk(path, "vdb").replace("<disk>", "<disk device='cdrom'>")),
        format!("sata0: boot.raw\nsata1: {path}\n"),
        format!("config.version = \"8\"\n{}{}", vmx(0, "boot.raw"), vmx(1, path)),
        description(&["boot.raw", path]),
    ]
}

#[test]
fn no_description_gets_a_file_of_the_host_without_consent() {
    let site = Site::new();
    site.sh(
        "mkdir -p vm/.ssh private; cp disk.raw vm/boot.raw; truncate -s 4K private/secret vm/.ssh/secret
             ln -s ../private/secret vm/link; ln -s ../private vm/through",
    );
    let absolute = site.path("private/secret").display().to_string();
    for path in [&absolute, "../private/secret", "link", "through/secret", ".ssh/secret"] {
        for text in descriptions(path) {
            site.write("vm/appliance.ovf", &text);
            let words = format!("/secret|{CONSENT}");
            says(site.run("quorate import vm/appliance.ovf"), &words, &text);
            let printed = site.sh(&format!("quorate import vm/appliance.ovf {CONSENT}"));
            assert!(printed.contains(path), "{text}: {printed}");
        }
    }
    site.write("vm/appliance.ovf", &descriptions(&absolute)[0]);
    let init = format!("{INIT} door --image vm/appliance.ovf");
    says(on_new_host(&site, &init), CONSENT, "init");
    assert_eq!(site.sh("ls -A lib"), "");
    on_new_host(
        &site,
        &format!("{init} {CONSENT}; test -e lib/quorate/door.guest/secret"),
    )
    .unwrap();
}

#[test]
fn a_hypervisors_own_description_needs_no_consent() {
    let site = Site::new();
    site.write("vm.conf", format!("sata0: {}\n", site.path("disk.raw").display()));
    let places = "mkdir -p vm /etc/libvirt/qemu /etc/pve/nodes/a/qemu-server; ln -s nodes/a/qemu-server /etc/pve/
                  for to in vm /etc/libvirt/qemu /etc/pve/qemu-server; do cp vm.conf $to; done
                  ln -sf /etc/libvirt/qemu/vm.conf vm/in.conf; ln -s $PWD/vm/vm.conf /etc/pve/out.conf";
    let import = |file| on_new_host(&site, &format!("{places}; quorate import {file}"));
    for file in ["/etc/libvirt/qemu/vm.conf", "/etc/pve/qemu-server/vm.conf"] {
        assert!(import(file).unwrap().contains("disk.raw"));
    }
    for file in ["vm/vm.conf", "vm/in.conf", "/etc/pve/out.conf"] {
        says(import(file), CONSENT, file);
    }
}

#[test]
fn an_image_that_a_vm_writes_to_is_refused() {
    let site = Site::new();
    site.sh("qemu-img create -q -f qcow2 -b disk.raw -F raw vm.qcow2; qemu-img create -q -f qcow2 -u -b vm.qcow2 -F qcow2 top.qcow2 12M");
    let mut qemu = Command::new("qemu-io");
    qemu.arg(site.path("vm.qcow2")).stdin(Stdio::piped());
    let mut qemu = qemu.stdout(Stdio::piped()).spawn().unwrap();
    writeln!(qemu.stdin.as_ref().unwrap(), "write 8M 1M").unwrap();
    let mut lines = BufReader::new(qemu.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().contains("wrote"));

    site.write("vm.conf", "sata0: disk.raw\nsata1: vm.qcow2\n");
    site.write("raw.toml", format!("{PC}disk = [{{ image = 'vm.qcow2', raw = true }}]"));
    for command in [
        "quorate import vm.qcow2 --backing disk.raw",
        "quorate import top.qcow2 --backing vm.qcow2 --backing disk.raw",
        "quorate import vm.conf",
        &format!("{INIT} door --image vm.qcow2 --backing disk.raw"),
        &format!("{INIT} door --guest raw.toml"),
    ] {
        says(on_new_host(&site, command), "vm.qcow2|locked|shut the VM down", command);
    }
    site.imported("disk.raw").expect("QEMU only reads it");
    assert!(qemu.wait().unwrap().success());
    site.imported("vm.qcow2 --backing disk.raw").unwrap();

    site.sh("mkdir disk.raw.lck");
    says(site.imported("disk.raw"), "disk.raw.lck", "VMware");
}

#[test]
fn an_appliance_has_the_checksums_of_its_manifest() {
    let site = Site::new();
    site.sh("mkdir vm; qemu-img convert -O vmdk disk.raw 'vm/d (1).vmdk'");
    site.write("vm/a.ovf", description(&["d (1).vmdk"]));
    let clean = site.imported("vm/a.ovf").unwrap();
    let both = || {
        site.sh("tar cf a.ova vm");
        ["a.ova", "vm/a.ovf"].map(|file| site.imported(file))
    };
    let flip = |byte| {
        site.sh(&format!(
            "ln -sf vm/*.vmdk disk; printf {byte} | put disk $(($(stat -c %s vm/*.vmdk) - 70000))"
        ))
    };
    for form in [
        "sha1sum --tag *.vmdk *.ovf",
        "sha256sum --tag *.vmdk *.ovf | sed 's/ (/(/; s/) =/)=/'",
        "sha512sum --tag *.vmdk *.ovf | sed 's/$/\\r/; 1s/^/\\xef\\xbb\\xbf/'",
    ] {
        flip("0");
        site.sh(&format!("cd vm; {form} >a.mf"));
        let [packed, loose] = both().map(Result::unwrap);
        assert_eq!(packed, loose);
        flip("1");
        both().into_iter().for_each(|it| says(it, "d (1).vmdk|checksum", form));
    }
    site.sh("cd vm; qemu-img convert -O vmdk ../disk.raw 'd (1).vmdk'; sha1sum --tag *.vmdk *.ovf >a.mf; echo >>a.ovf");
    let [packed, loose] = both();
    says(packed, "a.ovf|checksum", "an edited description");
    assert_eq!(loose, Ok(clean));
    site.write("vm/a.mf", "MD5(a.ovf)= 00");
    both()
        .into_iter()
        .for_each(|it| says(it, "manifest", "another algorithm"));
}

/// Each of these kept the parser busy for long.
#[test]
fn xml_with_too_many_names_is_refused() {
    let site = Site::new();
    let attributes =
        |name, numbers: std::ops::Range<u32>| String::from_iter(numbers.map(|it| format!(" {name}{it}='u{it}'")));
    let nested =
        String::from_iter((0..60).map(|level| format!("<a{}>", attributes("xmlns:a", 60 * level..60 * level + 60))));
    let leaves = "<b xmlns:z='q'/>".repeat(15_000);
    for (inside, words) in [
        (
            format!("<a{}>{leaves}</a>", attributes("xmlns:a", 0..30_000)),
            "64 attributes",
        ),
        (format!("<a{}/>", attributes("a", 0..30_000)), "64 attributes"),
        (nested + &leaves + &"</a>".repeat(60), "64 namespaces"),
    ] {
        site.write("a.ovf", format!("<Envelope>{inside}</Envelope>"));
        says(site.imported("a.ovf"), words, words);
    }
}
