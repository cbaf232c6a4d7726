//! The built-in store under a running guest: whole hosts are lost, each with its node and its member.

use std::fs;

use harness::by_seed;
use harness::lab::gray::start_preloaded;
use harness::lab::{Lab, Setup};
use harness::network::interface_counters;
use quorate_demo::topology::{inside, node};
use quorate_store::etcd::status::MemberState;
use quorate_store::{Missing, Store};

use harness::bulk;

const IN_ARCHIVES: &str = "[checkpoint]\nevery_s = 2\nsql_blocks = true\n";
const ON_NODES: &str = "[checkpoint]\nevery_s = 2\nsql_blocks = false\n";

fn start(cluster_extra: &'static str) -> Option<Lab> {
    Lab::start(&Setup {
        cluster_extra,
        ..Setup::floating()
    })
}

fn settle(lab: &Lab) {
    lab.cluster.wait_members().unwrap();
    lab.wait_answering();
}

/// Waits until each running host has a checkpoint in its archive that is newer than the log is now.
fn wait_until_archived(lab: &Lab) {
    let running = lab.cluster.running();
    let now = lab.cluster.status(running[0]).unwrap().committed;
    lab.wish_checkpoint();
    lab.wait("a checkpoint", || {
        let (members, status) = (lab.cluster.members(), lab.cluster.status(running[0]));
        running.iter().all(|at| members[*at].checkpoint > Some(now))
            && status
                .and_then(|status| status.checkpoint)
                .is_some_and(|it| it.index > now)
    });
}

#[test]
fn one_connection_outlives_each_host_an_empty_disk_and_the_loss_of_all_power() {
    let Some(mut lab) = start(by_seed([ON_NODES, IN_ARCHIVES])) else {
        return;
    };
    let conversation = lab.converse();
    for round in 0..harness::lab::rounds(3) {
        let victim = lab.sequencer();
        lab.cluster.lead_store(victim).unwrap();
        lab.power_off(victim);
        lab.goes_on(&conversation);
        if round == 1 {
            wait_until_archived(&lab);
            for directory in ["test.store", "test.copy"] {
                fs::remove_dir_all(lab.cluster.node_directory(victim).join(directory)).unwrap();
            }
        }
        lab.power_on(victim);
        settle(&lab);
    }
    (0..3).for_each(|index| lab.power_off(index));
    (0..3).for_each(|index| lab.power_on(index));
    settle(&lab);
    wait_until_archived(&lab);
    lab.assert_survived(conversation);
    for index in 0..3 {
        lab.prints(index, &["log", "verify"]);
    }
}

#[test]
fn a_drain_moves_the_leader_and_a_leader_that_is_cut_off_is_replaced() {
    let Some(lab) = start(ON_NODES) else { return };
    let conversation = lab.converse();
    let leads = |index: usize| lab.cluster.members()[index].state == MemberState::Leader;
    lab.cluster.lead_store(1).unwrap();
    lab.prints(1, &["node", "drain"]);
    lab.wait("another leader", || leads(0) || leads(2));
    lab.prints(1, &["node", "undrain"]);
    lab.cluster.lead_store(2).unwrap();
    quorate_demo::topology::switch::set_silent(2, true).unwrap();
    lab.goes_on(&conversation);
    lab.wait("the status to say so", || {
        lab.prints(0, &["status"]).contains("pauses if one more host fails")
    });
    quorate_demo::topology::switch::set_silent(2, false).unwrap();
    settle(&lab);
    lab.assert_survived(conversation);
}

#[test]
fn the_third_host_goes_on_after_two_are_lost_and_they_join_it_again() {
    if let Some(lab) = start(IN_ARCHIVES) {
        third_host_goes_on(lab, IN_ARCHIVES);
    }
}

#[test]
#[ignore = "make test-all"]
fn hosts_without_holes_and_hard_links_join_a_recovered_host_again() {
    let setup = Setup {
        cluster_extra: ON_NODES,
        ..Setup::floating()
    };
    if let Some((lab, _files)) = start_preloaded(setup, "tests/end_to_end/no_holes_no_links.c", "") {
        third_host_goes_on(lab, ON_NODES);
    }
}

#[test]
fn long_entries_reach_a_node_through_its_member_or_else_through_its_link() {
    const BYTES: u64 = 4_000_000;
    let Some(lab) = start(ON_NODES) else { return };
    settle(&lab);
    let data = bulk::payload(60_000);
    // On a busy host, the roles move by themselves.
    let without_role = || lab.follower(Some(lab.speaker()));
    let socket = inside("client", || std::net::UdpSocket::bind("0.0.0.0:0")).unwrap();
    // What comes through the node's links, and what its host receives in all, over the log's bytes.
    let percents = |follower: usize| {
        let counts = || {
            let status = lab.cluster.status(follower).unwrap();
            let linked = status.peers.iter().map(|it| it.traffic.bytes_in).sum();
            [status.log_bytes, linked, received_bytes(follower)]
        };
        let before = counts();
        lab.wait("long entries", || {
            (0..4).for_each(|_| drop(socket.send_to(&data, lab.guest(9))));
            counts()[0] > before[0] + BYTES
        });
        let after = counts();
        let [logged, linked, received] = std::array::from_fn(|at| after[at] - before[at]);
        eprintln!("logged {logged}, linked {linked}, received {received}");
        (100 * linked / logged, 100 * received / logged)
    };
    // A second copy of each entry would make it 200 %, to which heartbeats and etcd add more.
    lab.wait("short notices", || matches!(percents(without_role()), (..50, 80..190)));
    lab.wait("whole notices", || {
        let follower = without_role();
        let payloads = lab.cluster.node_directory(follower).join("test.store/payloads");
        lab.wait("a member that takes no payload", || {
            let _ = fs::remove_dir_all(&payloads); // the member may make it again
            fs::write(&payloads, "no directory").is_ok()
        });
        let (linked, _) = percents(follower);
        fs::remove_file(&payloads).unwrap();
        linked > 80
    });
    lab.assert_digests_equal();
}

/// By all interfaces of a host. Its loopback interface counts what the node reads from its member's service.
fn received_bytes(index: usize) -> u64 {
    interface_counters(&node(index))
        .values()
        .map(|columns| columns[0])
        .sum()
}

fn rows(lab: &Lab, index: usize, table: &str) -> i64 {
    let archive = rusqlite::Connection::open(lab.cluster.node_directory(index).join("test.store/archive.sqlite"));
    archive
        .unwrap()
        .query_row(&format!("SELECT count(*) FROM {table}"), [], |row| row.get(0))
        .unwrap()
}

#[test]
fn status_makes_no_stale_claim_without_a_quorum() {
    let Some(lab) = start("") else { return };
    let (sequencer, follower) = (lab.sequencer(), lab.follower(None));
    for host in [0, 1] {
        harness::shell::sh(&format!("kill {}", lab.cluster.member_pid(host).unwrap()));
    }
    lab.wait("a commit on a silent host to hang", || {
        let status = lab.json(2, "status");
        let report = lab.whole_status(2).and_then(|it| it.reports[0].node.clone());
        status["tolerance"]["summary"].to_string().contains("no quorum")
            && status["health"][0]["fitness"] == "silent"
            && report.is_some_and(|it| it.vitals.commit_ms >= 1000)
    });
    let said = lab.prints(2, &["status"]);
    assert!(!said.contains("store is slow"), "{said}");
    let status = lab.json(2, "status");
    for key in ["hosts", "health"] {
        assert!(!status[key].to_string().contains(r#""store""#), "{}", status[key]);
    }
    lab.wait("the follower to miss the store", || {
        lab.json(follower, "status")["store_available"] == false
    });
    let status = lab.json(follower, "status");
    assert_ne!(status["nodes"][sequencer]["role"], "follower");
    assert!(status["write_us"].is_null(), "{status}");
}

fn third_host_goes_on(mut lab: Lab, settings: &str) {
    let conversation = lab.converse();
    wait_until_archived(&lab);
    let past = lab.cluster.status(2).unwrap().checkpoint.unwrap().index.to_string();
    wait_until_archived(&lab);
    lab.power_off(0);
    lab.power_off(1);
    lab.wait("no quorum", || !lab.cluster.members()[2].state.is_up());

    // Its own files are enough to look into the past.
    lab.prints(2, &["log", "verify"]);
    lab.prints(2, &["replay", "--to", &past]);
    for view in ["machine_registers", "machine_devices", "nic_rx", "cluster_status"] {
        assert!(rows(&lab, 2, view) > 0, "{view}");
    }
    assert_eq!(rows(&lab, 2, "machine_memory") > 0, settings == IN_ARCHIVES);
    let has_data = "SELECT min(length(data)) > 0 AS a, x'0aff' AS b, char(10, 27) AS c FROM machine_memory";
    assert_eq!(lab.prints(2, &["sql", has_data]), "a\tb\tc\n1\t0aff\t\\n\\u{1b}\n");
    lab.fails(2, &["sql", "DELETE FROM log"], 64, "would change the store");
    lab.fails(2, &["sql", "SELECT * FROM none"], 64, "no such table");

    lab.fails(
        2,
        &["db", "recover", "--timeout", "2"],
        65,
        "may have executed later entries",
    );
    lab.prints(2, &["db", "recover", "--timeout", "2", "--accept-data-loss"]);
    lab.wait_answering();
    lab.prints(2, &["replay", "--to", &past]);
    drop(conversation);
    let conversation = lab.converse();
    // Together they have a quorum of the former store.
    lab.power_on(0);
    lab.power_on(1);
    settle(&lab);
    wait_until_archived(&lab);
    let aside = format!(
        "sqlite:{}/test.store/aside/1/archive.sqlite",
        lab.cluster.node_directory(0).display()
    );
    assert!(blocks_of_newest(&aside) > 0, "what a host has given up can be read");
    lab.power_off(2);
    lab.assert_survived(conversation);
}

/// Reads and checks all blocks of the newest checkpoint at `url`, and counts them.
fn blocks_of_newest(url: &str) -> usize {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let store = quorate_store::open(url, "test", quorate_store::TIMEOUT, Missing::Refuse)
            .await
            .unwrap();
        let newest = store.agreed().await.unwrap().pop().unwrap().index;
        let blocks = store.blocks(newest, None, 10_000).await.unwrap();
        blocks
            .iter()
            .filter_map(|block| quorate_store::checkpoints::contents(block).unwrap())
            .count()
    })
}

#[test]
fn blocks_leave_the_archives_and_come_back_under_a_connection() {
    let Some(mut lab) = start("[checkpoint]\nevery_s = 1\nkeep = 4\nkeep_s = 0\nsql_blocks = true\n") else {
        return;
    };
    let conversation = lab.converse();
    let set = |lab: &Lab, value| lab.prints(0, &["config", "apply", &lab.with_checkpoint_key("sql_blocks", value)]);
    let kept = |lab: &Lab, index| {
        let files = fs::read_dir(lab.cluster.node_directory(index).join("test.copy")).unwrap();
        let number = |name: String| name.strip_prefix("checkpoint.")?.parse::<u64>().ok();
        files
            .filter_map(|file| number(file.unwrap().file_name().into_string().unwrap()))
            .min()
    };
    wait_until_archived(&lab);
    set(&lab, false);
    lab.wait("empty tables", || {
        (0..3).all(|at| rows(&lab, at, "content") + rows(&lab, at, "block") == 0)
    });
    let oldest = kept(&lab, 1).unwrap();
    lab.wait("the oldest checkpoint to go", || kept(&lab, 1).unwrap() > oldest);

    // The others give its checkpoint up meanwhile.
    lab.cluster.kill(2);
    let known = lab.cluster.status(0).unwrap().committed;
    lab.wait("a later oldest one", || {
        (0..2).all(|at| kept(&lab, at).unwrap() > known)
    });
    lab.cluster.start_node(2).unwrap();
    settle(&lab);
    wait_until_archived(&lab);

    set(&lab, true);
    lab.wait("the copies to have only the newest", || {
        (0..3).all(|at| kept(&lab, at).is_none())
    });
    for at in 0..3 {
        assert!(rows(&lab, at, "machine_memory") > 0);
    }
    lab.cluster.kill(1);
    fs::remove_dir_all(lab.cluster.node_directory(1).join("test.copy")).unwrap();
    lab.cluster.start_node(1).unwrap();
    settle(&lab);
    lab.assert_survived(conversation);
    lab.prints(1, &["log", "verify"]);
}

#[test]
fn a_checkpoint_that_one_host_has_missed_and_two_have_lost_is_given_up() {
    let Some(mut lab) = start(ON_NODES) else { return };
    wait_until_archived(&lab);
    lab.power_off(2);
    wait_until_archived(&lab);
    let missed = lab.cluster.status(0).unwrap().checkpoint.unwrap().index;
    wait_until_archived(&lab);
    lab.power_on(2);
    for at in 0..2 {
        settle(&lab);
        wait_until_archived(&lab);
        lab.cluster.kill(at);
        fs::remove_dir_all(lab.cluster.node_directory(at).join("test.copy")).unwrap();
        lab.cluster.start_node(at).unwrap();
    }
    settle(&lab);
    lab.prints(0, &["log", "verify"]);
    lab.prints(1, &["replay", "--to", &(missed + 1).to_string()]);
}

#[test]
fn a_new_file_of_the_guest_lies_on_each_host_once() {
    let Some(mut lab) = start(ON_NODES) else { return };
    let (file, settings) = ["new.elf", "new.toml"]
        .map(|name| lab.cluster.node_directory(0).with_file_name(name))
        .into();
    let firmware = [fs::read(harness::lab::guests::firmware()).unwrap(), vec![1]].concat();
    fs::write(&file, &firmware).unwrap();
    let mut shown: toml::Table = lab.prints(0, &["config", "show"]).parse().unwrap();
    shown["guest"]["firmware"] = file.to_str().unwrap().into();
    fs::write(&settings, shown.to_string()).unwrap();
    lab.prints(0, &["guest", "stop", "--force"]);
    lab.power_off(2);
    lab.wait("the change", || {
        lab.says(0, &["config", "apply", settings.to_str().unwrap()]).0 == 0
    });
    fs::remove_file(file).unwrap();
    lab.power_on(2);
    lab.wait_ready();
    lab.prints(0, &["guest", "start"]);
    settle(&lab);
    lab.assert_digests_equal();
    for at in 0..3 {
        let path = lab
            .cluster
            .node_directory(at)
            .join("test.files")
            .join(blake3::hash(&firmware).to_string());
        assert!(fs::read(path).unwrap() == firmware && rows(&lab, at, "content") == 0);
    }
}

#[test]
#[ignore = "make test-all"]
fn etcds_size_and_memory_level_off_under_mixed_traffic() {
    // etcd keeps its last 5,000 requests in memory.
    let entries_of_a_third = 6_000 * harness::lab::rounds(1) as u64;
    let Some(lab) = Lab::start(&Setup::floating()) else {
        return;
    };
    let conversation = harness::echo::ask_and_wait(lab.guest(7));
    let (data, committed) = (bulk::payload(2 << 20), || lab.cluster.status(0).unwrap().committed);
    let [_, second, last] = [(); 3].map(|()| {
        let (end, mut file_mb, mut memory_mb) = (committed() + entries_of_a_third, 0, 0);
        while committed() < end {
            bulk::upload(lab.guest(80), &data).unwrap();
            bulk::download(lab.guest(80), 100_000).unwrap();
            for member in lab.cluster.members() {
                file_mb = file_mb.max(member.database_bytes / 1_000_000);
                memory_mb = memory_mb.max(member.memory_bytes / 1_000_000);
            }
        }
        let (version, entries) = (&lab.cluster.members()[0].version, committed());
        eprintln!("etcd {version} until entry {entries}: its file at most {file_mb} MB, its memory {memory_mb} MB");
        (file_mb, memory_mb)
    });
    assert!(last.0 <= second.0 + 50 && last.1 <= second.1 + 50 && last.1 <= 600);
    lab.assert_survived(conversation);
}
