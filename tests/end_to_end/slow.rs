//! `quorate status` names what is slow, and where. Other tests may slow the hosts, too, so these look only for what they cause.

use std::process::Command;
use std::time::SystemTime;

use harness::lab::gray::start_preloaded;
use harness::lab::{Lab, Setup, StoreKind};
use harness::shell::sh;
use quorate_demo::topology::{PEERS, node, peer_address, spawn};

fn wait_until_it_says(lab: &Lab, line: &str, says: bool) {
    lab.wait(&format!("{line}: {says}"), || {
        lab.prints(0, &["status"]).contains(line) == says
    });
}

#[test]
fn the_status_names_a_slow_disk_link_and_processor_of_other_hosts() {
    let Some((lab, _files)) = start_preloaded(
        Setup::on(StoreKind::Postgres),
        "tests/end_to_end/slow.c",
        "export SLOW_DISK=$node/slow",
    ) else {
        return;
    };
    let flag = lab.cluster.node_directory(1).join("slow");
    std::fs::write(&flag, "").unwrap();
    // Long pings take a little more than a narrow link has, and keep its queue filled.
    let shaping = |verb: &str| {
        sh(&format!(
            "tc -n {PEERS} qdisc {verb} dev p2 root tbf rate 1mbit burst 3k limit 12k"
        ))
    };
    shaping("add");
    let mut ping = Command::new("ping");
    ping.args("-q -i 0.008 -l 50 -s 1400 -w 150".split(' '))
        .arg(peer_address(0).to_string());
    let mut ping = spawn(&node(2), &mut ping).unwrap();
    wait_until_it_says(&lab, "The disk is slow on node1: a write takes", true);
    wait_until_it_says(&lab, "The link is slow on node2: a round trip takes", true);
    ping.kill().and_then(|()| ping.wait()).unwrap();
    shaping("del");
    std::fs::remove_file(flag).unwrap();
    wait_until_it_says(&lab, "The disk is slow on node1", false);
    wait_until_it_says(&lab, "The link is slow on node2", false);

    let (pid, conversation) = (lab.cluster.pid(1).unwrap(), lab.converse());
    let core = nix::sched::sched_getcpu().unwrap().to_string();
    for pid in harness::executor::with(pid) {
        sh(&format!(
            "taskset -acp {core} {pid}; renice -n 15 -p $(ls /proc/{pid}/task) || true"
        ));
    }
    let spin = "while ((SECONDS < 150)); do :; done";
    let mut busy = Command::new("taskset")
        .args(["-c", &core, "bash", "-c", spin])
        .spawn()
        .unwrap();
    wait_until_it_says(&lab, "The processor is slow on node1: the node waits for a core", true);
    busy.kill().and_then(|()| busy.wait()).unwrap();
    assert_eq!(conversation.finish().broken, None);
    assert!(lab.log(1).contains("is slow on this host"));
    assert!(lab.json(0, "status")["hosts"][0]["free_disk_bytes"].as_u64() > Some(0));
}

fn now_ns() -> Option<u64> {
    Some(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64)
}

fn created_ns(lab: &Lab, index: usize) -> Option<u64> {
    let all: serde_json::Value = serde_json::from_str(&lab.prints(index, &["snapshot", "list", "--json"])).unwrap();
    all[0]["created_ns"].as_u64()
}

#[test]
#[ignore = "make test-all"]
fn a_snapshot_has_the_real_time_after_a_pause_that_is_not_made_up() {
    let Some(lab) = Lab::start(&Setup::on(StoreKind::Postgres)) else {
        return;
    };
    let server = lab.postgres().pid();
    sh(&format!(
        "kill -STOP {server}; pkill -STOP -P {server}; sleep 8; pkill -CONT -P {server}; kill -CONT {server}"
    ));
    lab.wait_answering();
    let before = now_ns().map(|ns| ns - 1_000_000_000); // the time of the entry before counts
    lab.prints(0, &["snapshot", "create", "late"]);
    let real = before..now_ns().map(|ns| ns + 100_000_000); // an idle guest's entry ends up to a step in the future
    eprintln!("created at {:?}, really in {real:?}", created_ns(&lab, 0));
    for index in 0..3 {
        lab.wait("the real time", || real.contains(&created_ns(&lab, index)));
    }
}

#[test]
fn a_store_that_hangs_is_named_and_times_are_real_afterwards() {
    let Some(mut lab) = Lab::start(&Setup {
        // Only with this setting does the log's time lag so far that the nodes correct a snapshot's time.
        guest_extra: "catch_up = 'fast'\n",
        cluster_extra: crate::checkpoints::OFTEN,
        ..Setup::on(StoreKind::Postgres)
    }) else {
        return;
    };
    lab.wait_for_checkpoints(2);
    lab.cluster.kill(2);
    let server = lab.postgres().pid();
    sh(&format!("kill -STOP {server}; pkill -STOP -P {server}"));
    for node in ["node1", "node0"] {
        wait_until_it_says(&lab, &format!("The store is slow on {node}: a commit takes"), true);
    }
    let (_, checked) = lab.says(0, &["check", "--json", "--timeout", "1"]);
    assert!(checked.contains("store on node0"), "{checked}");
    lab.wait("the checkpoint to age", || {
        lab.json(0, "status")["checkpoint"]["age_ms"].as_u64() > Some(10_000)
    });
    sh(&format!("pkill -CONT -P {server}; kill -CONT {server}"));
    lab.wait_answering();

    let before = now_ns();
    lab.prints(0, &["snapshot", "create", "late"]);
    let real = before..now_ns();
    let offset_ms = lab.cluster.status(0).unwrap().clock_offset_ms.unwrap();
    assert!(offset_ms < -2000, "the guest's clock lags: {offset_ms}");
    lab.cluster.start_node(2).unwrap();
    lab.wait_answering();
    for index in 0..3 {
        lab.wait("the real time", || real.contains(&created_ns(&lab, index)));
    }
}
