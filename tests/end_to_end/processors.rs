//! A running guest gets processors, and keeps them busy while a node dies.

use harness::lab::{GuestKind, Lab, Setup, TIMEOUT};
use harness::terminal::Terminal;

/// The numbers of seccomp filters of the threads with that name.
fn filters(pid: u32, name: &str) -> Vec<String> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let all = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("status")).ok());
    let named = all.filter(|status| status.starts_with(&format!("Name:\t{name}\n")));
    let line = |status: String| {
        status
            .lines()
            .find(|line| line.starts_with("Seccomp_filters"))
            .map(str::to_owned)
    };
    named.filter_map(line).collect()
}

#[test]
fn linux_gets_processors_and_loses_a_node() {
    let setup = Setup {
        guest: GuestKind::Shell,
        guest_extra: "cpus_max = 3\nram_max_mb = 1024\n",
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let mut console = Terminal::open(&lab, 0);
    console.wait_for("quorate# ", 5 * TIMEOUT);
    let pid = harness::executor::of(lab.cluster.pid(0).unwrap());
    let helpers = std::thread::available_parallelism().unwrap().get().min(3) - 1;
    assert_eq!(
        filters(pid, "processor"),
        vec![filters(pid, "executor").remove(0); helpers]
    );

    assert_eq!(lab.says(0, &["guest", "set", "--cpus", "4"]).0, 64);
    let said = lab.prints(0, &["guest", "set", "--cpus", "3", "--ram", "640M", "--force"]);
    assert_eq!(said, "the guest has 640 MiB\nthe guest has 3 vCPUs\n");
    assert!(lab.prints(0, &["status"]).contains("3 of at most 3"));
    console.type_in("for i in 1 2; do until [ -e /end ]; do quorate-bench sha256 2; done & done\n");
    console.wait("bench sha256 end");
    lab.cluster.kill_node(2);
    console.wait("bench sha256 end");
    console.type_in(": >/end; wait; echo on=$(cat /sys/devices/system/cpu/online)\n");
    console.wait("on=0-2");
    // Not before: the thread that stores them gets little time while the nodes keep all cores of this host busy.
    lab.wait_for_checkpoints(2);
    lab.bring_up(&[2]);
    assert_eq!(
        lab.prints(2, &["guest", "set", "--cpus", "1"]),
        "the guest has 1 vCPU\n"
    );
    lab.assert_digests_equal();
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn a_pc_gets_processors_and_memory_and_gives_them_back() {
    GuestKind::PcShell.settings(); // while there is a way to Debian's packages
    let setup = Setup {
        guest: GuestKind::PcShell,
        guest_extra: "cpus_max = 3\nram_max_mb = '64G'\n",
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let mut console = Terminal::open(&lab, 0);
    console.wait_for("quorate# ", 10 * TIMEOUT);
    let sizes = "echo on=$(cat online) gb=$(( $(grep MemTotal /proc/meminfo | tr -dc 0-9) / 1000000 ))\n";
    // This is udev's work in a whole system.
    console.type_in(
        "cd /sys/devices/system/cpu; for n in 1 2; do until echo 1 >cpu$n/online; do sleep 1; done 2>/dev/null; done\n",
    );
    lab.cluster.wait_ready(3 * TIMEOUT).unwrap();
    let said = lab.prints(
        0,
        &[
            "guest", "set", "--cpus", "3", "--ram", "1280M", "--force", "--wait", "120",
        ],
    );
    assert_eq!(said, "the guest has 1280 MiB\nthe guest has 3 vCPUs\n");
    lab.cluster.kill_node(2);
    console.type_in(sizes);
    console.wait("on=0-2 gb=1");
    lab.wait_for_checkpoints(2);
    lab.cluster.start_node(2).unwrap();
    lab.cluster.wait_ready(3 * TIMEOUT).unwrap();
    let said = lab.prints(2, &["guest", "set", "--cpus", "1", "--ram", "512M", "--wait", "120"]);
    assert_eq!(said, "the guest has 512 MiB\nthe guest has 1 vCPU\n");
    console.type_in(sizes);
    console.wait("on=0 gb=0");
    lab.assert_digests_equal();
}
