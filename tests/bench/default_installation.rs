//! What the README installs: three hosts on one switch, the built-in store, and Debian on a PC with x86-64-v3 and one vCPU.
//! Beside it stand the same cluster on one PostgreSQL server, and the same guest on plain QEMU.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use harness::lab::guests::in_default_guest;
use harness::lab::{GuestKind, Lab, Setup, StoreKind, debian_on, python};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_demo::client::{Conversation, Pace};
use quorate_demo::debian::{Boot, Debian};
use quorate_demo::topology::switch::FLOATING;
use tempfile::TempDir;

use crate::over_release::{self, Program};
use crate::services::{GUEST, beside_qemu, search_p50_ms};
use crate::transfers::{BYTES, SINKS, SOURCES, at, listen, pull, push};
use crate::{Figures, apart};

pub const BOARD: &str = "pc-x86-64";
const CPUS: u8 = 1;
const STORES: [(&str, StoreKind); 2] = [("default", StoreKind::BuiltIn), ("pc_postgres", StoreKind::Postgres)];
/// Each has new clusters and a new QEMU.
const ROUNDS: usize = 3;
const FAULTS: usize = 5;
/// Each way. Their times add up, so that those which meet a checkpoint count, too.
const TRANSFERS: u16 = 2;
/// Twice what a guest may write before its disks are slowed.
const WRITTEN_MIB: u64 = 512;
/// Writes so many MiB to the second disk. Each block differs from all others, and none can be compressed.
const WRITE: &str = "import os, sys
disk, block = os.open('/dev/vdb', os.O_WRONLY), bytearray(os.urandom(1 << 20))
for n in range(int(sys.argv[1])):
    for at in range(0, 1 << 20, 4096): block[at:at + 8] = (n << 20 | at).to_bytes(8, 'big')
    os.write(disk, block)
os.fsync(disk)";
/// A client talks so long before a fault.
const BEFORE: Duration = Duration::from_secs(1);

/// The guest, booted once and saved. It has a second disk. This build and the latest release both go on from there.
pub struct Booted {
    settings: &'static str,
    _files: TempDir,
}

impl Booted {
    fn with_empty_disk() -> Booted {
        python(); // a cluster's namespace reaches no packages
        let files = tempfile::tempdir().unwrap();
        let disk = files.path().join("empty.img");
        std::fs::File::create(&disk)
            .unwrap()
            .set_len(WRITTEN_MIB << 20)
            .unwrap();
        Booted::save(&disk, files)
    }

    pub fn with_disk(disk: &Path) -> Booted {
        Booted::save(disk, tempfile::tempdir().unwrap())
    }

    fn save(disk: &Path, files: TempDir) -> Booted {
        let (debian, saved) = (debian_on(BOARD), files.path().join("booted.quorate"));
        let machine = debian.solo(disk, CPUS);
        std::fs::write(&saved, machine.expect("the guest boots").guest().save_machine().0).unwrap();
        let guest = debian.settings(Boot::Services, Some(&saved));
        Booted {
            settings: format!("{guest}[[guest.disk]]\nimage = {disk:?}\nraw = true\n").leak(),
            _files: files,
        }
    }

    pub fn setup(&self, store: StoreKind, program: Program) -> Setup {
        let installed = Setup::default_installation();
        Setup {
            store,
            program,
            guest: GuestKind::Custom,
            guest_extra: self.settings,
            network_extra: (installed.network_extra.to_owned() + &Debian::network_settings()).leak(),
            ..installed
        }
    }
}

/// A cluster that has stored its first checkpoint, which has all of the guest's memory.
pub fn start(setup: &Setup) -> Lab {
    let lab = Lab::start(setup).expect("the benchmarks need root, etcd and PostgreSQL");
    lab.wait_for_checkpoint();
    lab
}

/// A node or a member that ends in order waits for its executor or its etcd, whose time then is ours and not noise.
pub fn finish(lab: &Lab) {
    lab.assert_digests_equal();
    let hosts = lab.cluster.running();
    let nodes = hosts.iter().filter_map(|host| lab.cluster.pid(*host));
    let members = hosts.iter().filter_map(|host| lab.cluster.member_pid(*host));
    for pid in Vec::from_iter(nodes.chain(members)) {
        kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM).unwrap();
        let state = || std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        lab.wait("a process to end", || state().contains(") Z "));
    }
}

fn start_echo() {
    in_default_guest(
        "busybox nc -ll -p 7 -e /bin/cat >/dev/null 2>&1 </dev/null & until busybox nc 127.0.0.1 7 </dev/null; do sleep 0.1; done",
    );
}

/// The host with all roles loses its power, and comes back. Returns a streaming client's longest silence.
fn power_gap(lab: &mut Lab) -> Duration {
    let host = lab.gather_roles();
    let conversation = Conversation::start(lab.guest(7), 256, Pace::Every(Duration::from_millis(5))).unwrap();
    std::thread::sleep(BEFORE);
    let struck = Instant::now();
    lab.power_off(host);
    let enough = conversation.echoes() + 300;
    lab.wait("the conversation to go on", || conversation.echoes() > enough);
    let transcript = harness::echo::assert_whole(conversation);
    lab.power_on(host);
    lab.cluster.wait_members().unwrap();
    lab.wait_answering();
    transcript.longest_gap(Some(struck))
}

pub fn measure(figures: &mut Figures) {
    let booted = Booted::with_empty_disk();
    figures.medians("default", ROUNDS, |round| {
        over_release::measure(round, |side, program| {
            let lab = start(&booted.setup(StoreKind::BuiltIn, program));
            measure_network(side, "default", FLOATING);
            side.add("default_disk_mb_s", written_mb_s(&lab));
            side.add("default_backup_mb_s", backup_mb_s(&lab));
            finish(&lab);
        });
        apart(|| {
            let lab = start(&booted.setup(StoreKind::Postgres, None));
            measure_network(round, "pc_postgres", FLOATING);
            finish(&lab);
        });
        let parts = debian_on(BOARD).parts(Boot::Services);
        apart(|| beside_qemu(&parts, || measure_network(round, "pc_qemu", GUEST)));
        for (figure, unit) in [("ldap", "p50_ms"), ("in", "mb_s"), ("out", "mb_s")] {
            for peer in ["postgres", "qemu"] {
                let of = |side: &str| round.get(&format!("{side}_{figure}_{unit}")).unwrap();
                let ratio = of("default") / of(&format!("pc_{peer}"));
                round.add(&format!("default_{figure}_over_{peer}"), ratio);
            }
        }
    });
}

fn measure_network(round: &mut Figures, side: &str, guest: Ipv4Addr) {
    round.add(&format!("{side}_ldap_p50_ms"), search_p50_ms(guest));
    listen(guest, TRANSFERS, TRANSFERS);
    let [mut into, mut out] = [Duration::ZERO; 2];
    for number in 0..TRANSFERS {
        into += push(at(guest, SINKS + number));
        out += pull(at(guest, SOURCES + number));
    }
    for (way, time) in [("in", into), ("out", out)] {
        let mb = f64::from(TRANSFERS) * BYTES as f64 / 1e6;
        round.add(&format!("{side}_{way}_mb_s"), mb / time.as_secs_f64());
    }
}

/// From the first write until a checkpoint has the last one: in the long run, a guest writes no faster.
fn written_mb_s(lab: &Lab) -> f64 {
    lab.wait_for_checkpoint();
    let begun = Instant::now();
    in_default_guest(&format!("python3 -c \"{WRITE}\" {WRITTEN_MIB}"));
    lab.wait_for_checkpoint();
    (WRITTEN_MIB << 20) as f64 / 1e6 / begun.elapsed().as_secs_f64()
}

/// The speed of a first backup, by the size of its files.
fn backup_mb_s(lab: &Lab) -> f64 {
    let directory = tempfile::tempdir().unwrap();
    let (mut command, begun) = (lab.quorate(0, &["backup"]), Instant::now());
    command.arg(directory.path().join("backups")).stdout(Stdio::null());
    assert!(command.status().unwrap().success());
    let seconds = begun.elapsed().as_secs_f64();
    let size = harness::shell::printed(&format!("du -s --block-size=1 {:?} | cut -f1", directory.path()));
    size.trim().parse::<f64>().unwrap() / 1e6 / seconds
}

/// The host that loses its power has the sequencer, the guest's address and etcd's leader. PostgreSQL is on none of the hosts.
pub fn measure_failover(figures: &mut Figures) {
    let booted = Booted::with_empty_disk();
    figures.add("rounds_default_failover", FAULTS as f64);
    for (side, store) in STORES {
        over_release::measure(figures, |figures, program| {
            let mut lab = start(&booted.setup(store, program));
            start_echo();
            let gaps: Vec<Duration> = (0..FAULTS).map(|_| power_gap(&mut lab)).collect();
            lab.assert_digests_equal();
            println!("  {side}: {gaps:.0?}");
            figures.add_gaps(&format!("{side}_gap_powered_off"), &gaps);
        });
    }
}
