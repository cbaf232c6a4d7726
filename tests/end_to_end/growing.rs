//! A running guest gets memory and gives it back, and hears of a node that is lost.

use harness::lab::{GuestKind, Lab, Setup, TIMEOUT};
use harness::terminal::Terminal;

/// The size of the region of pluggable memory. No other mapping of a node is so large.
const REGION_KIB: u64 = (4096 - 512) << 10;

/// MiB that the host has given node `index` for pluggable memory.
fn resident_mib(lab: &Lab, index: usize) -> u64 {
    let executor = harness::executor::of(lab.cluster.pid(index).unwrap());
    let maps = std::fs::read_to_string(format!("/proc/{executor}/smaps")).unwrap();
    let all = |name: &'static str| {
        let values = maps.lines().filter_map(move |line| line.strip_prefix(name));
        values.map(|value| value.trim_end_matches("kB").trim().parse::<u64>().unwrap())
    };
    let region = all("Size:").zip(all("Rss:")).find(|(size, _)| *size >= REGION_KIB);
    region.unwrap().1 >> 10
}

/// Waits until node 0 knows what so many hosts have free.
fn wait_for_hosts(lab: &Lab, count: usize) {
    let known = || {
        let hosts = lab.cluster.status(0)?.memory?.hosts;
        Some(hosts.iter().filter_map(|host| host.room).count())
    };
    lab.wait("the hosts' memory", || known() == Some(count));
}

#[test]
fn linux_grows_loses_a_node_and_shrinks() {
    let setup = Setup {
        guest: GuestKind::Shell,
        guest_extra: "ram_max_mb = 4096\naware = true\n",
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let mut console = Terminal::open(&lab, 0);
    console.wait_for("quorate# ", 5 * TIMEOUT);
    wait_for_hosts(&lab, 3);
    lab.fails(0, &["guest", "set", "--ram", "5G"], 64, "from 512M (ram_mb) to 4096M");
    assert_eq!(
        lab.prints(0, &["guest", "set", "--ram", "640M"]),
        "the guest has 640 MiB\n"
    );
    assert!(lab.prints(0, &["status"]).contains("640 MiB of at most 4096"));
    console.type_in("mount -t tmpfs tmp /tmp; for i in $(seq 12); do cp /bin/busybox /tmp/$i; done; ");
    console.type_in("quorate-cluster watch &\n");
    console.wait("nodes=3 ready=0,1,2 ");
    assert!(resident_mib(&lab, 0) >= 16);

    lab.cluster.kill_node(2);
    console.wait("lost=2 joined=");
    wait_for_hosts(&lab, 2);
    lab.fails(
        0,
        &["guest", "set", "--ram", "642M"],
        75,
        "does not report its free memory",
    );
    lab.prints(1, &["guest", "set", "--ram", "642M", "--force"]);
    lab.wait_for_checkpoints(2);
    lab.cluster.start_node(2).unwrap();
    console.wait("joined=2");
    lab.assert_digests_equal();

    assert_eq!(
        lab.prints(2, &["guest", "set", "--ram", "512M"]),
        "the guest has 512 MiB\n"
    );
    let given_back = || (0..3).all(|index| resident_mib(&lab, index) == 0);
    lab.wait("the hosts to have their memory", given_back);
    console.type_in("md5sum /bin/busybox /tmp/* | cut -c 1-32 | busybox uniq -c\n");
    console.wait("  13 ");
    // The checkpoints have forgotten the pages, too.
    lab.wait_for_checkpoints(2);
    lab.restart(&[1]);
    lab.assert_digests_equal();
}
