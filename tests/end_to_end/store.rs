//! The built-in store under a running guest: whole hosts are lost, each with its node and its member.

use std::fs;
use std::time::{Duration, Instant};

use harness::lab::{Lab, Setup, StoreKind};
use quorate::demo::client::{Conversation, Pace};
use quorate::store::etcd::status::MemberState;

use crate::bulk;

fn start() -> Option<Lab> {
    Lab::start(&Setup {
        cluster_extra: "[checkpoint]\nevery_s = 2\n",
        ..Setup::floating(StoreKind::BuiltIn)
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
    lab.wait("a checkpoint", || {
        let (members, status) = (lab.cluster.members(), lab.cluster.status(running[0]));
        running.iter().all(|at| members[*at].checkpoint > Some(now))
            && status
                .and_then(|status| status.checkpoint)
                .is_some_and(|it| it.index > now)
    });
}

fn assert_whole(lab: &Lab, conversation: Conversation) {
    lab.goes_on(&conversation);
    let transcript = conversation.finish();
    assert_eq!((transcript.bytes_lost(), &transcript.broken), (0, &None));
    lab.assert_digests_equal();
}

#[test]
fn one_connection_outlives_each_host_an_empty_disk_and_the_loss_of_all_power() {
    let Some(mut lab) = start() else { return };
    let conversation = Conversation::start(lab.guest(7), 256, Pace::WhenBack).unwrap();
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
    assert_whole(&lab, conversation);
    for index in 0..3 {
        lab.prints(index, &["log", "verify"]);
    }
}

#[test]
fn a_drain_moves_the_leader_and_a_leader_that_is_cut_off_is_replaced() {
    let Some(lab) = start() else { return };
    let conversation = lab.converse();
    let leads = |index: usize| lab.cluster.members()[index].state == MemberState::Leader;
    lab.cluster.lead_store(1).unwrap();
    lab.prints(1, &["node", "drain"]);
    lab.wait("another leader", || leads(0) || leads(2));
    lab.prints(1, &["node", "undrain"]);
    lab.cluster.lead_store(2).unwrap();
    quorate::demo::topology::switch::set_silent(2, true).unwrap();
    lab.goes_on(&conversation);
    lab.wait("the status to say so", || {
        lab.prints(0, &["status"]).contains("pauses if one more host fails")
    });
    quorate::demo::topology::switch::set_silent(2, false).unwrap();
    settle(&lab);
    assert_whole(&lab, conversation);
}

#[test]
fn the_third_host_goes_on_after_two_are_lost_and_they_join_it_again() {
    let Some(mut lab) = start() else { return };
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
    let archive = rusqlite::Connection::open(lab.cluster.node_directory(2).join("test.store/archive.sqlite")).unwrap();
    for view in [
        "machine_registers",
        "machine_devices",
        "machine_memory",
        "nic_rx",
        "cluster_status",
    ] {
        let count = archive.query_row(&format!("SELECT count(*) FROM {view}"), [], |row| row.get::<_, i64>(0));
        assert!(count.unwrap() > 0, "{view}");
    }
    drop(archive);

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
    lab.power_off(2);
    assert_whole(&lab, conversation);
}

#[test]
#[ignore = "an hour: make soak"]
fn etcds_size_and_memory_level_off_under_mixed_traffic() {
    const THIRD: Duration = Duration::from_secs(20 * 60);
    let Some(lab) = Lab::start(&Setup::floating(StoreKind::BuiltIn)) else {
        return;
    };
    let conversation = Conversation::start(lab.guest(7), 256, Pace::Every(Duration::from_millis(50))).unwrap();
    let data = bulk::payload(2 << 20);
    let [_, second, last] = [(); 3].map(|()| {
        let (begun, mut file_mb, mut memory_mb) = (Instant::now(), 0, 0);
        while begun.elapsed() < THIRD {
            bulk::upload(lab.guest(80), &data).unwrap();
            bulk::download(lab.guest(80), 100_000).unwrap();
            for member in lab.cluster.members() {
                file_mb = file_mb.max(member.database_bytes / 1_000_000);
                memory_mb = memory_mb.max(member.memory_bytes / 1_000_000);
            }
            std::thread::sleep(Duration::from_secs(3));
        }
        let (version, entries) = (
            &lab.cluster.members()[0].version,
            lab.cluster.status(0).unwrap().committed,
        );
        eprintln!("etcd {version} until entry {entries}: its file at most {file_mb} MB, its memory {memory_mb} MB");
        (file_mb, memory_mb)
    });
    assert!(last.0 <= second.0 + 50 && last.1 <= second.1 + 50 && last.1 <= 600);
    assert_whole(&lab, conversation);
}
