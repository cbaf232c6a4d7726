//! A database whose checkpoints have their blocks only on the nodes.

use std::fs;

use harness::echo::assert_whole;
use harness::lab::{Lab, Setup, StoreKind};

fn set(lab: &Lab, value: bool) {
    let file = lab.with_checkpoint_key("database_blocks", value);
    lab.prints(0, &["config", "apply", &file]);
}

fn number(lab: &Lab, query: &str) -> u64 {
    lab.sql(query).trim().parse().unwrap()
}

fn start_empty(lab: &mut Lab, nodes: &[usize]) {
    nodes.iter().for_each(|index| _ = lab.cluster.kill(*index));
    for index in nodes {
        fs::remove_dir_all(lab.cluster.node_directory(*index).join("test.copy")).unwrap();
        lab.cluster.start_node(*index).unwrap();
    }
    lab.wait_answering();
    lab.assert_digests_equal();
}

#[test]
fn blocks_leave_the_database_and_come_back_under_a_connection() {
    let Some(mut lab) = Lab::start(&Setup {
        cluster_extra: "[checkpoint]\nevery_s = 1\nkeep = 6\nkeep_s = 0\n",
        ..Setup::floating().with_store(StoreKind::Postgres)
    }) else {
        return;
    };
    let conversation = lab.converse();
    let rows = "SELECT (SELECT count(*) FROM block) + (SELECT count(*) FROM content)";
    lab.wait_for_checkpoint();
    let other_key = lab.with_checkpoint_key("sql_blocks", false);
    let said = lab.prints(0, &["config", "apply", "--dry-run", &other_key]);
    assert!(said.contains("its key is database_blocks"), "{said}");

    // The blocks of the first checkpoints are still there when the next one with blocks comes.
    set(&lab, false);
    lab.wait_for_checkpoint();
    set(&lab, true);
    lab.wait_for_checkpoint();
    start_empty(&mut lab, &[0, 1, 2]);

    set(&lab, false);
    lab.wait("empty tables", || number(&lab, rows) == 0);
    assert!(number(&lab, "SELECT count(*) FROM machine_registers") > 0);
    start_empty(&mut lab, &[1]);
    lab.prints(1, &["log", "verify"]);
    let past = number(&lab, "SELECT max(pos) FROM checkpoint WHERE state = 2").to_string();
    lab.prints(2, &["replay", "--to", &past]);
    let url = lab.cluster.store_url();
    lab.fails(
        0,
        &["log", "verify", "--store", &url, "--machine", "test"],
        69,
        "only the nodes have",
    );

    // Two hosts are enough for a checkpoint, and the third then fetches what has changed.
    lab.power_off(2);
    let known = lab.cluster.status(0).unwrap().committed;
    lab.wait("its log to be gone", || {
        number(&lab, "SELECT min(pos) FROM log WHERE pos > 0") > known
    });
    // While the others are stopped, it says what it waits for.
    (0..2).for_each(|index| _ = lab.cluster.kill(index));
    lab.power_on(2);
    lab.fails(2, &["db", "recover"], 65, "none sends them");
    lab.fails(2, &["check"], 78, "none sends them");
    (0..2).for_each(|index| lab.cluster.start_node(index).unwrap());
    lab.wait_answering();
    assert_eq!(number(&lab, rows), 0);

    set(&lab, true);
    lab.wait_for_checkpoint();
    start_empty(&mut lab, &[0, 1, 2]);
    lab.goes_on(&conversation);
    assert_whole(conversation);
}
