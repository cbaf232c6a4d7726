//! The disasters of docs/how-to/recovery.md, each with the commands that it names.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use harness::lab::{GuestKind, Lab, Setup, StoreKind, built};
use harness::shell;
use harness::traffic::Guest;
use quorate_demo::client::Conversation;
use quorate_demo::postgres::find_programs;
use quorate_demo::topology::{EXTERNAL, output, spawn};
use quorate_protocol::replica::Readiness;

use crate::checkpoints::{OFTEN, directory_client, ended_well, goes_on};
use crate::drain::{METRICS, page};

const DESTROY: &str = "DROP SCHEMA public CASCADE; CREATE SCHEMA public";

fn start(store: StoreKind, cluster_extra: &'static str) -> Option<Lab> {
    Lab::start(&Setup {
        cluster_extra,
        node_extra: METRICS,
        ..Setup::on(store)
    })
}

fn all_wait(lab: &Lab) {
    for index in lab.cluster.running() {
        lab.wait_readiness(index, Readiness::DatabaseBehind);
    }
    // Each has to hear the others, too.
    lab.wait("the nodes to hear each other", || {
        let running = lab.cluster.running();
        let hears = |index: &usize| {
            let peers = lab
                .cluster
                .status(*index)
                .map(|status| status.peers)
                .unwrap_or_default();
            let waiting = peers
                .iter()
                .filter(|peer| peer.readiness == Some(Readiness::DatabaseBehind));
            waiting.count() + 1 == running.len()
        };
        running.iter().all(hears)
    });
}

/// The node that has run most.
fn furthest(lab: &Lab) -> usize {
    let applied = |index: &usize| lab.cluster.status(*index).unwrap().applied;
    lab.cluster.running().into_iter().max_by_key(applied).unwrap()
}

fn recover(lab: &Lab) {
    let said = lab.prints(furthest(lab), &["db", "recover"]);
    assert!(said.contains("nothing is lost"), "{said}");
    lab.wait_ready();
}

fn lost_nothing(lab: &Lab, conversation: Conversation) {
    lab.assert_survived(conversation);
    lab.prints(lab.cluster.running()[0], &["log", "verify"]);
}

fn kill_all(lab: &mut Lab) {
    for index in lab.cluster.running() {
        lab.cluster.kill(index);
    }
}

fn start_all(lab: &mut Lab) {
    (0..3).for_each(|index| lab.cluster.start_node(index).unwrap());
}

fn copy_of(lab: &Lab, index: usize) -> PathBuf {
    lab.cluster.node_directory(index).join("test.copy")
}

/// Files of node `index`'s copy that have `part` in their names.
fn files(lab: &Lab, index: usize, part: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(copy_of(lab, index))
        .unwrap()
        .map(|file| file.unwrap().path());
    all.filter(|file| file.file_name().unwrap().to_str().unwrap().contains(part))
        .collect()
}

/// Runs one of PostgreSQL's programs on the store's database.
fn on_store(lab: &Lab, program: &str, arguments: &[&str]) {
    let mut command = Command::new(find_programs().unwrap().join(program));
    shell::output(command.args(["--dbname", &lab.postgres().url()]).args(arguments)).unwrap();
}

#[test]
fn the_database_is_lost_then_replaced_by_a_dump() {
    let Some(mut lab) = start(StoreKind::Postgres, OFTEN) else {
        return;
    };
    let conversation = lab.converse();
    wait_for_checkpoints(&lab, 2);
    let dump = lab.cluster.node_directory(0).join("dump").display().to_string();
    on_store(&lab, "pg_dump", &["--format=custom", "--file", &dump]);
    let restore = |lab: &Lab| {
        lab.sql(DESTROY);
        all_wait(lab);
        on_store(lab, "pg_restore", &["--single-transaction", &dump]);
        let is_older = |index| {
            lab.json(index, "status")["behind"]
                .as_str()
                .unwrap()
                .contains("ends at entry")
        };
        lab.wait("the nodes to see the dump", || (0..3).all(is_older));
    };
    // Also while the log lacks its first row.
    for _ in 0..2 {
        let arguments = ["db", "recover", "--store", "sqlite:other.db"];
        lab.fails(0, &arguments, 75, "these nodes run the machine");
        lab.sql("UPDATE log SET machine = -1 - machine WHERE pos = 0");
    }
    assert!(lab.prints(0, &["db", "recover"]).contains("nothing to recover"));

    lab.sql(DESTROY);
    all_wait(&lab);
    assert!(lab.prints(1, &["status"]).contains("`quorate db recover`"));
    lab.fails(1, &["check"], 78, "the database lacks entries");
    assert_eq!(page(1, "/readyz").0, 503);
    let metrics = page(1, "/metrics").1;
    assert!(
        metrics.contains("quorate_database_behind{machine=\"test\",node=\"node1\"} 1"),
        "{metrics}"
    );
    recover(&lab);
    lab.goes_on(&conversation);
    wait_for_checkpoints(&lab, 2);
    let loads = (0..3).filter(|index| lab.log(*index).contains("checkpoint loaded"));
    assert_eq!(loads.count(), 0, "the nodes have kept their states");

    restore(&lab);
    kill_all(&mut lab);
    start_all(&mut lab);
    all_wait(&lab);
    lab.fails(0, &["db", "check"], 78, "seconds later");
    recover(&lab);
    lost_nothing(&lab, conversation);

    // An operator's mistake: the dump is wanted.
    let before = lab.cluster.status(0).unwrap().applied;
    lab.cluster.kill(2);
    lab.sql(DESTROY);
    lab.cluster.start_node(2).unwrap();
    restore(&lab);
    lab.cluster.kill(2);
    lab.fails(
        0,
        &["db", "recover", "--from-database"],
        65,
        "seconds of the guest's work",
    );
    let said = lab.prints(0, &["db", "recover", "--from-database", "--accept-data-loss", "--json"]);
    let said: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert!(
        said["entry"].as_u64() < Some(before) && said["lost_ms"].as_u64() > Some(1000),
        "{said}"
    );
    lab.wait_answering();
    lab.bring_up(&[2]);
    lab.assert_digests_equal();
}

#[test]
fn a_dump_is_refused_when_the_nodes_have_given_up_its_blocks() {
    let on_nodes = "[checkpoint]\nevery_s = 1\nkeep = 2\nkeep_s = 0\ndatabase_blocks = false\n";
    let Some(lab) = start(StoreKind::Postgres, on_nodes) else {
        return;
    };
    let conversation = lab.converse();
    wait_for_checkpoints(&lab, 2);
    let dump = lab.cluster.node_directory(0).join("dump").display().to_string();
    on_store(&lab, "pg_dump", &["--format=custom", "--file", &dump]);
    let dumped = lab.cluster.status(0).unwrap().committed;
    let is_later = |file: &PathBuf| {
        let number = file.extension().unwrap().to_str().unwrap().parse::<u64>();
        number.is_ok_and(|number| number > dumped)
    };
    lab.wait("its checkpoints to expire", || {
        (0..3).all(|index| files(&lab, index, "checkpoint.").iter().all(is_later))
    });
    lab.sql(DESTROY);
    all_wait(&lab);
    on_store(&lab, "pg_restore", &["--single-transaction", &dump]);
    let back = ["db", "recover", "--from-database", "--accept-data-loss"];
    lab.fails(0, &back, 65, "whose checkpoint the nodes still keep");
    recover(&lab);
    lost_nothing(&lab, conversation);
}

/// Nothing expires by itself here, so whatever the recovery leaves in the database stays there.
#[test]
fn a_recovery_into_a_dump_leaves_no_checkpoint_without_blocks() {
    let on_nodes = "[checkpoint]\nevery_s = 1\nkeep = 100\ndatabase_blocks = false\n";
    let Some(lab) = start(StoreKind::Postgres, on_nodes) else {
        return;
    };
    let dump = lab.cluster.node_directory(0).join("dump").display().to_string();
    let checkpoint = |which: &str| {
        let found = lab.sql(&format!("SELECT {which}(pos) FROM checkpoint WHERE state = 2"));
        found.trim().parse::<u64>().unwrap()
    };
    let back = ["--from-database", "--accept-data-loss"];
    for (expired, flags) in [("min", &[][..]), ("min", &back), ("max", &[])] {
        wait_for_checkpoints(&lab, 2);
        on_store(&lab, "pg_dump", &["--format=custom", "--file", &dump]);
        wait_for_checkpoints(&lab, 2);
        lab.sql(DESTROY);
        all_wait(&lab);
        on_store(&lab, "pg_restore", &["--single-transaction", &dump]);
        let (lost, newest) = (checkpoint(expired), checkpoint("max"));
        for file in (0..3).flat_map(|index| files(&lab, index, "checkpoint.")) {
            if file.extension().unwrap().to_str().unwrap().parse() == Ok(lost) {
                fs::remove_file(file).unwrap();
            }
        }
        lab.prints(furthest(&lab), &[&["db", "recover"], flags].concat());
        let oldest = checkpoint("min");
        assert!(oldest > lost, "{expired} {flags:?}");
        assert_eq!(oldest <= newest, lost < newest, "the dump's other checkpoints stay");
        lab.wait_answering();
        lab.assert_digests_equal();
        lab.prints(0, &["log", "verify"]);
    }
}

#[test]
fn a_failover_that_drops_entries_is_mended_by_the_nodes() {
    let Some(lab) = start(StoreKind::Postgres, OFTEN) else {
        return;
    };
    let conversation = lab.converse();
    for more in [0, 1] {
        lab.goes_on(&conversation);
        wait_for_checkpoints(&lab, 1 + more);
        lab.gateways.iter().for_each(|gateway| gateway.set_cut(true));
        // The second time, the newest checkpoint is lost with them.
        let from = format!("SELECT max(pos) + 1 - {more} FROM checkpoint WHERE state = 2");
        let from = lab.sql(&from);
        let tables = ["log", "checkpoint", "block", "cpu_register", "device"];
        let lose = tables.map(|table| format!("DELETE FROM {table} WHERE pos >= {};", from.trim()));
        lab.sql(&(lose.concat() + "UPDATE lease SET term = term - 1; UPDATE node SET incarnation = 0"));
        lab.gateways.iter().for_each(|gateway| gateway.set_cut(false));
    }
    lab.goes_on(&conversation);
    wait_for_checkpoints(&lab, 1);
    let logs: String = (0..3).map(|index| lab.log(index)).collect();
    assert!(
        logs.contains("has rewritten entries") && !logs.contains("discards them"),
        "{logs}"
    );
    lost_nothing(&lab, conversation);
}

#[test]
fn hosts_are_lost_with_and_without_the_database() {
    let Some(mut lab) = start(StoreKind::Sqlite, OFTEN) else {
        return;
    };
    let conversation = lab.converse();
    let has_copy = |lab: &Lab, index| {
        let copy = || lab.cluster.status(index)?.checkpoints?.copy;
        lab.wait("a checkpoint on the node's disk", || copy().is_some());
    };
    (0..3).for_each(|index| has_copy(&lab, index));

    // Most hosts, with their disks.
    for index in [0, 1] {
        lab.cluster.kill(index);
        fs::remove_dir_all(copy_of(&lab, index)).unwrap();
    }
    lab.goes_on(&conversation);
    [0, 1]
        .into_iter()
        .for_each(|index| lab.cluster.start_node(index).unwrap());
    lab.wait_ready();
    (0..3).for_each(|index| has_copy(&lab, index));

    // Somebody tidies up under a running node.
    let gone = copy_of(&lab, 2).with_extension("gone");
    fs::rename(copy_of(&lab, 2), &gone).unwrap();
    fs::remove_dir_all(gone).unwrap();
    lab.wait("a new copy", || copy_of(&lab, 2).join("checkpoint").exists());
    lab.wait_ready();

    // The file goes under running nodes.
    let root = lab.cluster.node_directory(0).join("..").canonicalize().unwrap();
    let (old, new) = ("log.sqlite", "new.sqlite");
    let remove = |name: &str| {
        fs::remove_file(root.join(name)).unwrap();
        ["-wal", "-shm"].map(|ending| fs::remove_file(root.join(format!("{name}{ending}"))).is_ok())
    };
    remove(old);
    all_wait(&lab);
    lab.fails(0, &["db", "check"], 78, "`quorate db recover`");
    recover(&lab);
    lab.goes_on(&conversation);

    // All power; one journal and one checkpoint do not survive it.
    kill_all(&mut lab);
    files(&lab, 0, "journal")
        .iter()
        .for_each(|file| fs::write(file, "QJ").unwrap());
    files(&lab, 1, ".blocks")
        .iter()
        .for_each(|file| fs::write(file, "").unwrap());
    lab.bring_up(&[0, 1, 2]);
    lab.goes_on(&conversation);

    // A host and the database at once; the machine moves to another one.
    kill_all(&mut lab);
    remove(old);
    fs::write(copy_of(&lab, 1).join("reached"), "garbled").unwrap();
    [0, 1]
        .into_iter()
        .for_each(|index| lab.cluster.start_node(index).unwrap());
    all_wait(&lab);
    let (index, store) = (furthest(&lab), format!("sqlite:{}", root.join(new).display()));
    let recover = ["db", "recover", "--store", &store, "--accept-data-loss"];
    lab.fails(index, &recover[..4], 65, "node node2 may have executed later entries");
    assert!(!root.join(new).exists());
    assert!(lab.prints(index, &recover).contains("set `store` to this database"));
    kill_all(&mut lab);
    (0..3).for_each(|index| lab.edit(index, "cluster.toml", |text| text.replace(old, new)));
    start_all(&mut lab);
    lab.wait_answering();
    lab.assert_digests_equal();

    // It moves back, and one host is forgotten.
    kill_all(&mut lab);
    let store = format!("sqlite:{}", root.join(old).display());
    lab.prints(0, &["db", "recover", "--store", &store, "--accept-data-loss"]);
    lab.cluster.start_node(2).unwrap();
    lab.wait_readiness(2, Readiness::DatabaseBehind);
    assert!(lab.prints(2, &["status"]).contains("has moved the machine"));
    lab.cluster.kill(2);
    (0..3).for_each(|index| lab.edit(index, "cluster.toml", |text| text.replace(new, old)));

    // Only one checkpoint is left.
    remove(old);
    files(&lab, 0, "journal")
        .iter()
        .for_each(|file| fs::remove_file(file).unwrap());
    lab.fails(0, &["db", "recover"], 65, "seconds that it has executed, entries");
    let said = lab.prints(0, &["db", "recover", "--accept-data-loss"]);
    assert!(said.contains("to each host that has no copy"), "{said}");
    for index in [1, 2] {
        fs::remove_dir_all(copy_of(&lab, index)).unwrap();
        shell::output(
            Command::new("cp")
                .arg("-a")
                .args([0, index].map(|index| copy_of(&lab, index))),
        )
        .unwrap();
    }
    start_all(&mut lab);
    lab.wait_answering();
    lab.assert_digests_equal();
}

#[test]
fn the_last_node_leaves_a_checkpoint_of_the_end_of_the_log() {
    let Some(mut lab) = start(StoreKind::Postgres, "") else {
        return;
    };
    let conversation = lab.converse();
    let stop = |lab: &mut Lab, nodes: &[usize]| {
        nodes.iter().for_each(|index| lab.cluster.terminate(*index));
        nodes
            .iter()
            .for_each(|index| assert_eq!(lab.wait_for_end(*index), Some(0)));
    };
    // One vote of three confirms nothing.
    for (turns, state) in [(&[&[0, 1, 2][..]][..], 2), (&[&[0], &[1], &[2]], 1)] {
        lab.goes_on(&conversation);
        turns.iter().for_each(|nodes| stop(&mut lab, nodes));
        let newest = lab.sql(&format!(
            "SELECT pos FROM checkpoint WHERE state = {state} ORDER BY pos DESC LIMIT 1"
        ));
        let newest: u64 = newest.trim().parse().unwrap();
        let tail = lab.prints(0, &["log", "tail", "--json", "-n", "200"]);
        let entries = tail
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        let last: Vec<_> = entries
            .filter(|entry| entry["index"].as_u64() >= Some(newest))
            .collect();
        assert!(
            last.len() < 50 && last.iter().all(|entry| entry["grant_ticks"] == 0),
            "{last:#?}"
        );
        lab.bring_up(&[0, 1, 2]);
    }
    lost_nothing(&lab, conversation);
}

#[test]
fn damage_in_a_copy_of_the_disks_is_mended_while_the_guest_runs() {
    let Some(mut lab) = Lab::start(&Setup::debian()) else {
        return;
    };
    let (client, shell) = (directory_client(), Guest::log_in());
    let sum = "sync; echo 3 >/proc/sys/vm/drop_caches; md5sum file";
    let before = shell.run(&format!("yes 'this very line.' | head -c 400000 >file; {sum}"));
    lab.wait_for_checkpoints(3);
    let victim = lab.follower(None);
    lab.cluster.kill(victim);
    let file = files(&lab, victim, ".blocks").remove(0);
    let (bytes, to) = (
        fs::read(&file).unwrap(),
        fs::File::options().write(true).open(file).unwrap(),
    );
    let is_of_file = |(_, block): &(u64, &[u8])| block.chunks(16).all(|line| line == b"this very line.\n");
    let damage = |(number, _)| to.write_all_at(b"damage", number * 4096).unwrap();
    assert!((0..).zip(bytes.chunks(4096)).filter(is_of_file).map(damage).count() >= 90);
    lab.bring_up(&[victim]);
    assert_eq!(shell.run(sum), before);
    goes_on(&lab, &client, 20);
    let log = lab.log(victim);
    assert!(
        log.contains("fetched again") || log.contains("verifying the node's whole copy"),
        "{log}"
    );
    ended_well(&lab, client);
}

/// PostgreSQL in the guest counts what its clients have seen acknowledged.
#[test]
#[ignore = "make test-all"]
fn pgbench_keeps_its_connections_and_transactions_when_the_database_is_destroyed() {
    const TRANSACTIONS: usize = 1500;
    let disk = built("tests/guests/debian/database-disk");
    let setup = Setup {
        guest: GuestKind::DebianWith(Box::leak(disk.into_boxed_path())),
        ..Setup::on(StoreKind::Postgres)
    };
    let Some(lab) = Lab::start(&setup) else { return };
    lab.wait("sshd", || quorate_demo::client::connect(lab.guest(22)).is_ok());
    Guest::log_in().run("mount /dev/vdb /mnt && /mnt/start >/mnt/log 2>&1 || { cat /mnt/log >&2; false; }");
    let client = |program: &str, arguments: &str| {
        let mut command = Command::new(find_programs().unwrap().join(program));
        command
            .env("PGDATABASE", "postgres")
            .args(["-h", &EXTERNAL.to_string(), "-U", "postgres"])
            .args(arguments.split('|'));
        command
    };
    let printed = |program, arguments| {
        let done = output("client", &mut client(program, arguments)).unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stdout).unwrap().trim().to_owned()
    };
    printed("pgbench", "-i|-q");
    let mut run = client("pgbench", &format!("-c|4|-t|{TRANSACTIONS}"));
    let run = spawn("client", run.stdout(Stdio::piped())).unwrap();
    let count = || {
        printed("psql", "-XAtc|SELECT count(*) FROM pgbench_history")
            .parse::<usize>()
            .unwrap()
    };
    lab.wait("some transactions", || count() > 500);
    assert!(count() < 3 * TRANSACTIONS, "pgbench is nearly done");
    lab.sql(DESTROY);
    all_wait(&lab);
    recover(&lab);
    // pgbench does not connect again.
    let done = run.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success() && said.contains("processed: 6000/6000"), "{said}");
    assert_eq!(count(), 4 * TRANSACTIONS);
    let balanced =
        "-XAtc|SELECT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(delta) FROM pgbench_history)";
    assert_eq!(printed("psql", balanced), "t");
    lab.assert_digests_equal();
}

/// The log names a checkpoint before the database marks it as agreed.
pub fn wait_for_checkpoints(lab: &Lab, more: u64) {
    let newest = || lab.sql("SELECT coalesce(max(pos), 0) FROM checkpoint WHERE state = 2");
    for _ in 0..more {
        let before = newest();
        lab.wait("another agreed checkpoint", || newest() != before);
    }
}
