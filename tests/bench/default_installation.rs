//! What the README installs: three hosts on one switch, the built-in store, and Debian on a PC with x86-64-v3 and one vCPU.
//! Beside it stand the same cluster on one PostgreSQL server, and the same guest on plain QEMU.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use harness::lab::guests::in_default_guest;
use harness::lab::{GuestKind, HARDWARE_OF_0_2, HARDWARE_OF_0_3, Lab, Setup, StoreKind, TIMEOUT, debian_on, python};
use machine::CpuModel;
use quorate_demo::debian::{Boot, Debian, DebianError};
use quorate_demo::topology::switch::FLOATING;
use quorate_guest::files::solo::Solo;
use quorate_guest::settings::PC_CPU;
use tempfile::TempDir;

use crate::built_in::{end, gap};
use crate::over_release::{self, Program};
use crate::qemu::PC_V3;
use crate::services::{GUEST, beside_qemu_with, search, serve};
use crate::sizes::write_command;
use crate::spent::nodes_s;
use crate::throughput::{BYTES, CUBIC, SINKS, SOURCES, at, listen, pull, push};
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
const IDLE: Duration = Duration::from_secs(20);

/// The guest, booted once and saved. It has a second disk.
pub struct Booted {
    settings: &'static str,
    _files: TempDir,
}

impl Booted {
    /// The disk is empty, and has so many MiB.
    pub fn new(disk_mib: u64) -> Booted {
        Booted::by(disk_mib, |debian, disk| debian.solo(disk, CPUS))
    }

    /// The same as releases 0.3.0 and 0.4.0 have it.
    fn for_latest_release(disk_mib: u64) -> Booted {
        Booted::by(disk_mib, |debian, disk| solo_of_0_3(debian, disk, CPUS))
    }

    /// The same as release 0.2.0 has it.
    pub fn released(disk_mib: u64) -> Booted {
        Booted::by(disk_mib, |debian, disk| {
            debian.solo_as_released(disk, CPUS, HARDWARE_OF_0_2)
        })
    }

    pub fn with_disk(disk: &Path, cpus: u8) -> Booted {
        Booted::save(
            debian_on(BOARD).solo(disk, cpus),
            (disk, cpus),
            tempfile::tempdir().unwrap(),
        )
    }

    /// With one vCPU of this model.
    pub fn with_cpu(disk: &Path, model: CpuModel) -> Booted {
        let solo = debian_on(BOARD).solo_with(disk, |guest| {
            guest.cpu = Some(model).filter(|it| *it != CpuModel::default());
            guest.pc.iter_mut().for_each(|pc| pc.cpu = model);
        });
        let booted = Booted::save(solo, (disk, CPUS), tempfile::tempdir().unwrap());
        Booted {
            settings: booted.settings.replace(&PC_CPU.to_string(), &model.to_string()).leak(),
            ..booted
        }
    }

    /// The same as releases 0.3.0 and 0.4.0 have it. Its [`Setup`] needs [`HARDWARE_OF_0_3`].
    pub fn released_with_disk(disk: &Path, cpus: u8) -> Booted {
        let solo = solo_of_0_3(&debian_on(BOARD), disk, cpus);
        Booted::save(solo, (disk, cpus), tempfile::tempdir().unwrap())
    }

    fn by(disk_mib: u64, boot: impl FnOnce(&Debian, &Path) -> Result<Solo, DebianError>) -> Booted {
        python(); // a cluster's namespace reaches no packages
        let files = tempfile::tempdir().unwrap();
        let disk = files.path().join("empty.img");
        std::fs::File::create(&disk).unwrap().set_len(disk_mib << 20).unwrap();
        Booted::save(boot(&debian_on(BOARD), &disk), (&disk, CPUS), files)
    }

    fn save(machine: Result<Solo, DebianError>, (disk, cpus): (&Path, u8), files: TempDir) -> Booted {
        let saved = files.path().join("booted.quorate");
        std::fs::write(&saved, machine.expect("the guest boots").guest().save_machine().0).unwrap();
        let guest = debian_on(BOARD).settings(Boot::Services, Some(&saved));
        let cpus = String::from_iter((cpus > 1).then(|| format!("cpus = {cpus}\ncpus_max = {cpus}\n")));
        let settings = format!("{cpus}{guest}[[guest.disk]]\nimage = {disk:?}\nraw = true\n");
        Booted {
            settings: settings.leak(),
            _files: files,
        }
    }

    pub fn setup(&self, store: StoreKind) -> Setup {
        let installed = Setup::default_installation();
        Setup {
            store,
            guest: GuestKind::Custom,
            guest_extra: self.settings,
            network_extra: (installed.network_extra.to_owned() + &Debian::network_settings()).leak(),
            ..installed
        }
    }
}

fn solo_of_0_3(debian: &Debian, disk: &Path, cpus: u8) -> Result<Solo, DebianError> {
    let mut solo = debian.solo_as_released(disk, cpus, HARDWARE_OF_0_3)?;
    solo.use_latest_revision();
    Ok(solo)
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
        end(lab, pid);
    }
}

pub fn start_echo() {
    in_default_guest(
        "busybox nc -ll -p 7 -e /bin/cat >/dev/null 2>&1 </dev/null & until busybox nc 127.0.0.1 7 </dev/null; do sleep 0.1; done",
    );
}

/// The host with all roles loses its power, and comes back.
pub fn power_gap(lab: &mut Lab) -> Duration {
    let host = lab.gather_roles();
    let gap = gap(lab, |lab| lab.power_off(host));
    lab.power_on(host);
    lab.cluster.wait_members().unwrap();
    lab.wait_answering();
    gap
}

pub fn measure(figures: &mut Figures) {
    let booted = [Booted::new(WRITTEN_MIB), Booted::for_latest_release(WRITTEN_MIB)];
    let cluster = |round: &mut Figures, (side, store): (&str, StoreKind), program: Program| {
        let setup = booted[usize::from(program.is_some())].setup(store);
        let lab = start(&setup.with_release(program));
        measure_network(round, side, FLOATING);
        round.add(&format!("{side}_disk_mb_s"), written_mb_s(&lab));
        round.add(&format!("{side}_backup_mb_s"), crate::backups::first_mb_s(&lab));
        finish(&lab);
    };
    figures.medians("default", ROUNDS, |round| {
        let [built_in, postgres] = STORES;
        over_release::measure(round, |side, program| cluster(side, built_in, program));
        apart(|| cluster(round, postgres, None));
        let parts = debian_on(BOARD).parts(Boot::Services);
        apart(|| {
            beside_qemu_with(PC_V3.with_cpus(CPUS), &parts, || {
                measure_network(round, "pc_qemu", GUEST)
            })
        });
        for (figure, unit) in [("ldap", "p50_ms"), ("in", "mb_s"), ("out", "mb_s"), ("disk", "mb_s")] {
            for peer in ["postgres", "qemu"] {
                let of = |side: &str| round.get(&format!("{side}_{figure}_{unit}"));
                if let Some((own, other)) = of("default").zip(of(&format!("pc_{peer}"))) {
                    round.add(&format!("default_{figure}_over_{peer}"), own / other);
                }
            }
        }
    });
}

fn measure_network(round: &mut Figures, side: &str, guest: Ipv4Addr) {
    round.add(&format!("{side}_ldap_p50_ms"), serve(search(guest)).p50_ms);
    listen(guest, TRANSFERS, TRANSFERS);
    let [mut into, mut out] = [Duration::ZERO; 2];
    for number in 0..TRANSFERS {
        into += push(at(guest, SINKS + number), CUBIC, BYTES);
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
    in_default_guest(&write_command(WRITTEN_MIB));
    lab.wait_for_checkpoint();
    (WRITTEN_MIB << 20) as f64 / 1e6 / begun.elapsed().as_secs_f64()
}

/// The host that loses its power has the sequencer, the guest's address and etcd's leader. PostgreSQL is on none of the hosts.
pub fn measure_failover(figures: &mut Figures) {
    let booted = [Booted::new(WRITTEN_MIB), Booted::for_latest_release(WRITTEN_MIB)];
    figures.add("rounds_default_failover", FAULTS as f64);
    for (side, store) in STORES {
        over_release::measure(figures, |figures, program| {
            let setup = booted[usize::from(program.is_some())].setup(store);
            let mut lab = start(&setup.with_release(program));
            start_echo();
            let gaps: Vec<Duration> = (0..FAULTS).map(|_| power_gap(&mut lab)).collect();
            lab.assert_digests_equal();
            println!("  {side}: {gaps:.0?}");
            figures.add_gaps(&format!("{side}_gap_powered_off"), &gaps);
        });
    }
}

/// The speaker's host loses the clients' network, but keeps its carrier and its links to the other hosts.
pub fn measure_lost_network(figures: &mut Figures) {
    figures.add("rounds_lost_network", FAULTS as f64);
    let booted = Booted::new(WRITTEN_MIB);
    let gaps: Vec<Duration> = apart(|| {
        let mut lab = start(&booted.setup(StoreKind::BuiltIn));
        start_echo();
        let fault = |_| {
            lab.cut_off(&[]);
            lab.wait_reached();
            let speaker = lab.speaker();
            gap(&mut lab, |lab| lab.cut_off(&[speaker]))
        };
        let gaps = (0..FAULTS).map(fault).collect();
        finish(&lab);
        gaps
    });
    println!("  {gaps:.0?}");
    figures.add_gaps("default_gap_lost_network", &gaps);
    figures.add_gaps(
        "keepalived_gap_lost_network",
        &apart(|| crate::keepalived::gaps(FAULTS)),
    );
}

/// The same idle cluster with a floating address, and with one outside the hosts' network, which has neither probes nor a responder.
pub fn measure_probes(figures: &mut Figures) {
    let booted = Booted::new(1);
    let probed = booted.setup(StoreKind::BuiltIn);
    let elsewhere = probed
        .network_extra
        .replace("'10.9.0.150', '2001:db8:a::150'", "'203.0.113.10'");
    let unprobed = Setup {
        network_extra: elsewhere.leak(),
        ..probed.clone()
    };
    let idle_percent = |setup: &Setup| {
        let lab = Lab::start_nodes(setup).expect("the benchmarks need root and etcd");
        lab.cluster.wait_ready(TIMEOUT).unwrap();
        lab.wait_for_checkpoint();
        lab.wait_for_checkpoint();
        let (before, begun) = (nodes_s(&lab), Instant::now());
        std::thread::sleep(IDLE);
        let percent = (nodes_s(&lab) - before) / begun.elapsed().as_secs_f64() * 100.0;
        finish(&lab);
        percent
    };
    figures.medians("probes", ROUNDS, |round| {
        let [with, without] = [&probed, &unprobed].map(|setup| apart(|| idle_percent(setup)));
        round.add("probes_idle_cpu_percent", with);
        round.add("probes_idle_cpu_ratio", with / without);
    });
}

/// Runs a bash `script` in the guest, and discards what the script prints.
pub fn run_script(script: &str) {
    in_default_guest(&format!("bash <<'END' >/dev/null 2>&1\n{script}\nEND"));
}

/// How long a client waits for [`run_script`], without its login.
pub fn time_script(script: &str) -> Duration {
    let [whole, login] = [script, "true"].map(|script| {
        let start = Instant::now();
        run_script(script);
        start.elapsed()
    });
    whole.saturating_sub(login)
}
