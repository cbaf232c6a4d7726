//! Somebody installs Debian at the screen of a PC without virtio disks or NICs, and a host is lost meanwhile.
//! `tests/guests/images/README.md` says which parts of the CD are Debian's.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::Path;

use harness::lab::guests::built_with;
use harness::lab::{GuestKind, Lab, Setup, TIMEOUT};
use quorate_demo::client::connect;

use crate::screen_text::VGA_BIOS;
use crate::systems::talk;

/// Its keysym.
const LEFT_ARROW: char = '\u{ff51}';
/// The installer serves its log here.
const LOG_PORT: u16 = 514;

/// The disk is empty at first, so the BIOS goes on to the CD.
fn settings(disk: &Path) -> String {
    let cd = built_with("tests/guests/images/build", &["live-x86-64"]);
    format!(
        "board = 'pc-x86-64'
hardware = 2
firmware = '/usr/share/seabios/bios-256k.bin'
vga_bios = {VGA_BIOS:?}
cpus = 4
ram_mb = 8192
nic_model = 'e1000'
screen = {{ device = 'vga' }}
cdrom = {cd:?}
boot_order = ['disk0', 'cdrom']
[[guest.disk]]
image = {disk:?}
bus = 'ahci'
"
    )
}

fn listen(lab: &Lab, port: u16) -> BufReader<TcpStream> {
    let mut stream = None;
    lab.wait("the guest to listen", || {
        stream = connect(lab.guest(port)).ok();
        stream.is_some()
    });
    let stream = stream.unwrap();
    stream.set_read_timeout(Some(5 * TIMEOUT)).unwrap();
    BufReader::new(stream)
}

fn read_until(log: &mut impl BufRead, wanted: &str) {
    let mut lines = log.lines().map(Result::unwrap).inspect(|line| eprintln!("log: {line}"));
    assert!(lines.any(|line| line.contains(wanted)), "no {wanted:?}");
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn debian_is_installed_from_a_cd_while_a_host_is_lost() {
    let disk = tempfile::NamedTempFile::new().unwrap();
    disk.as_file().set_len(1 << 30).unwrap();
    let setup = Setup {
        guest: GuestKind::Custom,
        guest_extra: settings(disk.path()).leak(),
        network_extra: "dns = ['10.77.0.1']\n",
        cluster_extra: "\n[checkpoint]\nevery_s = 120\n",
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    for (typed, shown) in [
        ("", "Select a language"),
        ("\n", "Select your location"),
        ("\n", "Keymap to use"),
        ("\n", "Hostname:"),
        ("-typed\n", "Erase quorate disk"),
    ] {
        talk(&lab, 0, typed, shown);
    }

    // The log comes on one connection, at first through the host that is lost.
    let victim = lab.sequencer();
    lab.prefer(victim);
    let mut log = listen(&lab, LOG_PORT);
    talk(&lab, victim, &format!("{LEFT_ARROW}\n"), "Copying data");
    lab.cluster.kill(victim);
    read_until(&mut log, "Menu item 'make-bootable' selected");

    let report =
        "echo $(nproc) vCPUs, $(lsmem | grep 'l online'), $(cd /; md5sum --quiet -c root/md5sums && echo intact)";
    let expected = "4 vCPUs, Total online memory: 8G, intact";
    for (typed, shown) in [
        ("", "Installation complete"),
        ("\n", "-typed login:"),
        ("root\n", ":~#"),
        (&format!("{report} | tee report; busybox nc -lp 7 <report\n"), expected),
    ] {
        talk(&lab, lab.cluster.running()[0], typed, shown);
    }
    read_until(&mut listen(&lab, 7), expected);
    lab.assert_digests_equal();
}
