//! `quorate db move` under a running guest.

use std::process::Stdio;
use std::time::Duration;

use harness::by_seed;
use harness::lab::{Lab, Setup, StoreKind};
use harness::postgres::{Options, Postgres};
use harness::process::Running;
use quorate_demo::client::Conversation;
use quorate_demo::topology::{PEERS, node};
use quorate_guest::settings::{Config, Moves};
use quorate_protocol::log::{Lease, Log, NodeId};
use quorate_store::etcd::status::spare;
use quorate_store::{AnyLog, Missing};

fn start_member(lab: &Lab, index: usize) -> Running {
    let mut command = lab.quorate(index, &["store", "--parent", &std::process::id().to_string()]);
    Running::on(&node(index), command.stderr(Stdio::null()))
}

/// An attempt on one host gets as far as its member. Another host must not begin a second store beside that.
fn move_to_built_in(lab: &Lab) -> Vec<Running> {
    let hurried = ["db", "move", "built-in", "--timeout", "3"];
    lab.fails(0, &hurried, 75, "member of the new store does not answer");
    let mut members = vec![start_member(lab, 0)];
    lab.wait("the member", || {
        lab.cluster.node_directory(0).join("test.store").exists()
    });
    lab.fails(1, &hurried, 75, "has started a member of the new store on node0");
    assert!(!lab.cluster.node_directory(1).join("test.found").exists());
    assert!(lab.prints(0, &hurried[..3]).contains("on one host alone"));
    for index in 0..3 {
        lab.prints(index, &["db", "move", "--finish"]);
        members.extend((index > 0).then(|| start_member(lab, index)));
    }
    members
}

fn wait_until_in(lab: &Lab, store: &str, conversation: &Conversation) {
    let is_there = |index| lab.cluster.status(index).is_some_and(|it| it.store.starts_with(store));
    lab.wait(store, || lab.cluster.running().into_iter().all(is_there));
    lab.wait_answering();
    lab.goes_on(conversation);
}

fn restart(lab: &mut Lab, index: usize) {
    lab.cluster.kill(index);
    lab.cluster.start_node(index).unwrap();
}

#[test]
fn one_connection_lives_in_every_kind_of_store() {
    let cluster_extra = by_seed([
        "[checkpoint]\nevery_s = 1\n",
        "[checkpoint]\nevery_s = 1\nsql_blocks = false\ndatabase_blocks = false\n",
    ]);
    let Some(mut lab) = Lab::start(&Setup {
        cluster_extra,
        ..Setup::floating().with_store(StoreKind::Sqlite)
    }) else {
        return;
    };
    let options = Options {
        listen: vec!["10.9.0.254".into()],
        prefix: ["ip", "netns", "exec", PEERS].map(String::from).to_vec(),
        tls: Some("IP:10.9.0.254".into()),
        ..Options::default()
    };
    let Some(postgres) = Postgres::start_or_skip(options) else {
        return;
    };
    let (sqlite, url) = (lab.cluster.store_url(), postgres.tls_url("10.9.0.254"));
    let conversation = lab.converse();
    lab.wait_for_checkpoint();

    // A node that is away learns of it from the others, with the certificates.
    lab.cluster.kill(2);
    let said = lab.prints(1, &["db", "move", &url]);
    assert!(
        said.contains("has moved to postgresql://") && said.contains("not serving yet: node2"),
        "{said}"
    );
    assert!(lab.prints(0, &["db", "move", &url]).contains("is already in"));
    lab.cluster.start_node(2).unwrap();
    wait_until_in(&lab, "postgresql:", &conversation);
    restart(&mut lab, 0);
    wait_until_in(&lab, "postgresql:", &conversation);
    lab.fails(0, &["invite", "node1"], 78, "quorate db move --finish");
    lab.prints(2, &["log", "verify"]);

    let members = move_to_built_in(&lab);
    drop(postgres);
    wait_until_in(&lab, "etcd:", &conversation);
    lab.wait("all members", || {
        lab.cluster.status(0).is_some_and(|it| spare(&it.store_members) == 1)
    });
    // Its settings are enough now.
    lab.cluster.kill(1);
    for directory in ["test.moved", "test.copy"] {
        std::fs::remove_dir_all(lab.cluster.node_directory(1).join(directory)).unwrap();
    }
    lab.cluster.start_node(1).unwrap();
    wait_until_in(&lab, "etcd:", &conversation);
    lab.wait_for_checkpoint();

    lab.prints(2, &["db", "move", &sqlite]);
    drop(members);
    wait_until_in(&lab, "sqlite:", &conversation);
    lab.wait_for_checkpoint();
    (0..3).for_each(|index| restart(&mut lab, index));
    wait_until_in(&lab, "sqlite:", &conversation);
    lab.assert_survived(conversation);
    lab.prints(1, &["log", "verify"]);
}

#[test]
fn a_recovery_opens_no_second_store_beside_a_move() {
    let Some(mut lab) = Lab::start(&Setup::floating().with_store(StoreKind::Sqlite)) else {
        return;
    };
    let (former, url) = (
        lab.cluster.store_url(),
        lab.cluster.store_url().replace("/log.", "/new."),
    );
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let open = |url: &str| {
        runtime
            .block_on(quorate_store::open(
                url,
                "test",
                quorate_store::TIMEOUT,
                Missing::Refuse,
            ))
            .unwrap()
    };
    let take = |log: &AnyLog, seen: Lease, incarnation| {
        let renewal = Lease::ANY_RENEWAL;
        runtime
            .block_on(log.take(Lease { renewal, ..seen }, NodeId(0), incarnation, Duration::ZERO))
            .unwrap()
    };
    let lease = |log: &AnyLog| runtime.block_on(log.watch()).unwrap().0;

    lab.cluster.kill(2);
    lab.prints(0, &["db", "move", &url]);
    (0..2).for_each(|index| _ = lab.cluster.kill(index));
    let recover = ["db", "recover", "--accept-data-loss"];
    lab.fails(2, &recover, 75, "a store that this node has not heard of");

    // It has the notice, and has stopped before it could follow.
    let moves = |index| Moves::of(&Config::at_start(&lab.cluster.node_directory(index).join("node.toml")).unwrap());
    let notice = moves(0).that_led_to(&url.clone().try_into().unwrap());
    moves(2).announce(&notice.unwrap()).unwrap();
    lab.fails(2, &recover, 75, "has taken the machine to sqlite:");
    assert_eq!(lease(&open(&former)).incarnation, Lease::RECOVERING);

    // The same if the command is suspended before its last step.
    let target = open(&url);
    take(&target, lease(&target), Lease::RECOVERING).unwrap();
    let claim = lease(&target);
    let head = runtime.block_on(open(&former).head()).unwrap();
    lab.prints(2, &recover);
    assert_eq!(
        runtime.block_on(open(&former).head()),
        Ok(head),
        "what node 2 has missed stays"
    );
    assert_eq!(take(&target, claim, 0), None);
    assert_ne!(lease(&open(&former)).incarnation, Lease::RECOVERING);
}

#[test]
fn the_machine_stays_unless_every_node_can_use_the_new_store() {
    let Some(lab) = Lab::start(&Setup::floating().with_store(StoreKind::Sqlite)) else {
        return;
    };
    let options = Options {
        listen: vec!["127.0.0.1".into()],
        prefix: ["ip", "netns", "exec", &node(0)].map(String::from).to_vec(),
        ..Options::default()
    };
    let Some(postgres) = Postgres::start_or_skip(options) else {
        return;
    };
    let (conversation, term) = (lab.converse(), lab.cluster.status(0).unwrap().term);
    let url = postgres.tcp_url("127.0.0.1") + "?sslmode=disable";
    lab.fails(
        0,
        &["db", "move", &url, "--timeout", "5"],
        75,
        "node node2: the database is not available",
    );
    let same = lab.cluster.store_url().replace("/log.sqlite", "/node0/../log.sqlite");
    lab.fails(0, &["db", "move", &same], 78, "already has this machine");
    lab.fails(0, &["db", "move", "mysql://db/quorate"], 64, "built-in");
    lab.fails(0, &["db", "move", &format!("{url}&sslrootcert=/none")], 64, "/none");
    wait_until_in(&lab, "sqlite:", &conversation);
    assert_eq!(lab.cluster.status(0).unwrap().term, term, "the guest was never paused");
}
