//! Programs that we did not write check the guest's disks while the hosts of the default installation lose what they have not synced.

use std::fs;
use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::fs::MetadataExt;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use harness::disk::Disk;
use harness::lab::guests::{built, in_default_guest};
use harness::lab::{GuestKind, Lab, Setup, TIMEOUT};
use harness::shell::sh;
use quorate_demo::client::connect;

use harness::bulk;

const FIO: &str = "/srv/fio/fio --name=check --filename=/srv/fio/data --size=16M --rw=randwrite --bs=16k --direct=1 --fsync=64 \
                   --verify=crc32c --verify_fatal=1 --randrepeat=0";
const PGBENCH: &str = "/mnt/pgbench --no-vacuum --client 2 --transactions 50";
/// It divides by zero unless the accounts add up to their history.
const BALANCE: &str =
    "SELECT 1 / ((SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(delta) FROM pgbench_history))::int";
const SINK: &str = "import socket, zlib
stream, total = socket.create_server(('', 9000)).accept()[0], 0
while some := stream.recv(1 << 20): total = zlib.crc32(some, total)
stream.sendall(b'%d' % total)";
/// Checkpoints. A host that returns has that long to load one.
const KEPT: usize = 9;
/// Of a program in the guest, which shares its vCPUs with two others.
const ROUND_WITHIN: Duration = Duration::from_secs(300);

fn start() -> Option<(Lab, [Disk; 3])> {
    let (servers, fio) = (built("tests/guests/debian/servers"), built("tests/guests/debian/fio"));
    let disks = [servers.join("disk.img"), fio].map(|image| format!("[[guest.disk]]\nimage = {image:?}\n"));
    let setup = Setup {
        guest: GuestKind::Pc(disks.concat().leak()),
        cluster_extra: format!("[checkpoint]\nsql_blocks = false\nkeep = {KEPT}\nkeep_s = 0\n").leak(),
        ..Setup::default_installation()
    };
    setup.guest.settings();
    let mut lab = Lab::start(&setup)?;
    (0..3).for_each(|host| lab.power_off(host));
    let disks = [0, 1, 2].map(|host| {
        let at = lab.cluster.node_directory(host);
        let before = at.with_extension("before");
        fs::rename(&at, &before).unwrap();
        let disk = Disk::new(at.with_extension("img"), at.clone());
        sh(&format!(
            "cp -a --sparse=always {before:?}/. {at:?}; sync -f {at:?}; rm -r {before:?}"
        ));
        disk
    });
    bring_back(&mut lab, &[0, 1, 2]);
    Some((lab, disks))
}

fn bring_back(lab: &mut Lab, hosts: &[usize]) {
    hosts.iter().for_each(|host| lab.power_on(*host));
    lab.cluster.wait_members().unwrap();
    lab.cluster.wait_ready(ROUND_WITHIN).unwrap();
    lab.wait_answering();
    lab.assert_digests_equal();
}

/// Each round of a program adds a line to its file in /run.
fn begin_work() {
    in_default_guest(
        "set -e; mkdir -p /usr/share/zoneinfo /srv/fio; mount /dev/vdb /mnt; mount /dev/vdc /srv/fio; /mnt/pgbench --initialize 2>&1",
    );
    for (name, command) in [("fio", FIO), ("pgbench", PGBENCH)] {
        let rounds = format!(
            "until [ -e /run/stop ]; do {command} || {{ touch /run/failed; break; }}; echo >>/run/{name}; done"
        );
        in_default_guest(&format!(
            "touch /run/{name}; ({rounds}; touch /run/{name}.ended) >/run/{name}.log 2>&1 </dev/null &"
        ));
    }
    in_default_guest(&format!("python3 -c \"{SINK}\" >/dev/null 2>&1 </dev/null &"));
}

/// Until `condition`, a command of the guest, succeeds. Fails if a program has failed.
fn wait_in_guest(lab: &Lab, condition: &str) {
    let holds = || {
        let wait = format!(
            "for n in $(seq 5); do [ -e /run/failed ] && tail -n 30 /run/*.log; {condition} && exit; sleep 1; done; echo no"
        );
        let said = in_default_guest(&wait);
        assert!(said.is_empty() || said == "no\n", "{said}");
        said.is_empty()
    };
    lab.cluster.wait_for(condition, ROUND_WITHIN, holds).unwrap();
}

fn work_goes_on(lab: &Lab) {
    in_default_guest(": >/run/fio; : >/run/pgbench");
    wait_in_guest(lab, "[ -s /run/fio -a -s /run/pgbench ]");
}

/// Sends long frames on one connection until the sender is dropped, and then compares the guest's checksum.
fn upload(lab: &Lab) -> (Sender<()>, JoinHandle<()>) {
    let (mut stream, (stop, stopped)) = (None, channel());
    lab.wait("the sink", || {
        stream = connect(lab.guest(9000)).ok();
        stream.is_some()
    });
    let (mut stream, data, mut sum) = (stream.unwrap(), bulk::payload(200_000), crc32fast::Hasher::new());
    stream.set_write_timeout(Some(ROUND_WITHIN)).unwrap();
    stream.set_read_timeout(Some(ROUND_WITHIN)).unwrap();
    let thread = std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
            stream.write_all(&data).unwrap();
            sum.update(&data);
        }
        let mut answer = String::new();
        stream.shutdown(Shutdown::Write).unwrap();
        stream.read_to_string(&mut answer).unwrap();
        assert_eq!(answer, sum.finalize().to_string());
    });
    (stop, thread)
}

fn lose_power(lab: &mut Lab, disks: &[Disk], hosts: &[usize]) {
    hosts.iter().for_each(|host| lab.power_off(*host));
    hosts.iter().for_each(|host| disks[*host].lose_power());
}

fn copy_mb(lab: &Lab, host: usize) -> u64 {
    let files = fs::read_dir(lab.cluster.node_directory(host).join("test.copy"));
    let sizes = files
        .into_iter()
        .flatten()
        .filter_map(|file| file.ok()?.metadata().ok());
    sizes.map(|about| about.blocks() * 512).sum::<u64>() / 1_000_000
}

fn faults(lab: &mut Lab, disks: &[Disk]) {
    eprintln!("the sequencer's host loses its power, and its payloads");
    let host = lab.sequencer();
    lose_power(lab, disks, &[host]);
    let payloads = lab.cluster.node_directory(host).join("test.store/payloads");
    let harm = "while read -r one; do rm $one; read -r other && echo damage 1<>$other; done";
    sh(&format!(
        "test -n \"$(find {payloads:?} -type f)\" && find {payloads:?} -type f | {{ {harm}; true; }}"
    ));
    bring_back(lab, &[host]);
    work_goes_on(lab);

    eprintln!("all hosts lose their power");
    lose_power(lab, disks, &[0, 1, 2]);
    bring_back(lab, &[0, 1, 2]);
    work_goes_on(lab);

    eprintln!("a disk fills up");
    let host = lab.sequencer();
    disks[host].fill(true);
    work_goes_on(lab);
    lose_power(lab, disks, &[host]);
    lab.wait_for_checkpoint();
    disks[host].fill(false);
    bring_back(lab, &[host]);

    eprintln!("a host without its files catches up, and loses its power meanwhile");
    let host = lab.sequencer();
    lose_power(lab, disks, &[host]);
    for directory in ["test.store", "test.copy"] {
        fs::remove_dir_all(lab.cluster.node_directory(host).join(directory)).unwrap();
    }
    lab.power_on(host);
    let has_some = || copy_mb(lab, host) > 100;
    lab.cluster
        .wait_for("a part of the checkpoint", 3 * TIMEOUT, has_some)
        .unwrap();
    lose_power(lab, disks, &[host]);
    bring_back(lab, &[host]);
    work_goes_on(lab);
}

/// The guest's page cache is not used, so that only the disk changes.
fn space_comes_back(lab: &Lab) {
    let all = || [0, 1, 2].map(|host| copy_mb(lab, host));
    in_default_guest("dd if=/dev/urandom of=/srv/fio/large bs=1M count=300 oflag=direct 2>&1");
    lab.wait_for_checkpoint();
    lab.prints(0, &["snapshot", "create", "large"]);
    in_default_guest("rm /srv/fio/large; sync; fstrim /srv/fio");
    lab.wait_for_checkpoints(KEPT + 1);
    let with_draft = all();
    lab.prints(0, &["snapshot", "delete", "large"]);
    // The kept checkpoints still have the snapshot, and an idle guest needs no new ones.
    lab.wait_for_checkpoints(KEPT + 1);
    let is_back = || all().iter().zip(with_draft).all(|(now, before)| now + 300 <= before);
    lab.cluster.wait_for("the space", ROUND_WITHIN, is_back).unwrap();
    eprintln!(
        "MB in the copies: {with_draft:?} with the snapshot, {:?} without",
        all()
    );
}

#[test]
#[ignore = "a quarter of an hour: make test-all"]
fn fio_and_pgbench_find_nothing_wrong_after_faults_and_deleted_data_frees_its_space() {
    let Some((mut lab, disks)) = start() else { return };
    begin_work();
    let (stop, uploading) = upload(&lab);
    work_goes_on(&lab);
    faults(&mut lab, &disks);
    drop(stop);
    uploading.join().unwrap();
    in_default_guest("touch /run/stop");
    wait_in_guest(
        &lab,
        "[ -e /run/fio.ended -a -e /run/pgbench.ended -a ! -e /run/failed ]",
    );
    in_default_guest(&format!(
        "set -e; echo 3 >/proc/sys/vm/drop_caches; echo '{BALANCE}' >/run/balance; /mnt/pgbench -n -t 1 -f /run/balance"
    ));
    space_comes_back(&lab);
    lab.assert_digests_equal();
    lab.prints(0, &["log", "verify"]);
    disks.iter().for_each(Disk::unmount);
}
