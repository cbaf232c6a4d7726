//! Three bare hosts on one switch, with the store that comes with the package.

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout, number};

use crate::procedures::refuses;

fn assert_checks_pass(lab: &Lab, host: &str, protection: &str) {
    let says_so = |lab: &Lab| {
        lab.try_on(host, "quorate check --json")
            .is_ok_and(|said| said.contains(protection))
    };
    lab.wait(&format!("{host} to say: {protection}"), says_so);
}

#[test]
fn init_and_join_are_all_and_any_host_may_fail() {
    let Some(mut lab) = Lab::start(Layout::Floating) else {
        return;
    };

    HOSTS
        .iter()
        .for_each(|host| assert_checks_pass(&lab, host, "any one host may fail"));
    assert_eq!(lab.on("b", "ps -o user= -C etcd").trim(), "quorate");
    lab.survives_power_cut(FLOATING[0]);
    lab.survives(FLOATING[0], "rebooted", |lab, host, _| lab.reboot(host));
    lab.settle();
    // The other nodes fetch the file inside their services' sandboxes.
    lab.on(
        "a",
        r#"EDITOR='sed -i /^firmware/cfirmware=\"/root/freertos.elf\"' quorate config edit"#,
    );
    assert_eq!(lab.on("b", "ls /var/lib/quorate/door/door.files").lines().count(), 1);
    a_taken_port_is_named(&lab);
}

/// The member listens on the port that the node wants for its metrics.
fn a_taken_port_is_named(lab: &Lab) {
    let edit = r#"printf '\n[metrics]\nlisten = "10.9.0.12:7400"\n' >>/etc/quorate/door/node.toml"#;
    lab.on("b", &format!("{edit}; systemctl restart --no-block quorate@door"));
    lab.wait("the check to fail", |lab| {
        lab.try_on("b", "quorate check --json")
            .is_err_and(|said| said.contains("has failed again"))
    });
    // It must not matter whether systemd waits or tries at that moment.
    (0..4).for_each(|_| refuses(lab, "b", "quorate check --json", "has failed again"));
    assert!(
        lab.on("b", "journalctl -u quorate@door")
            .contains("stop the program that has this port")
    );
    // Nor must it matter how long an attempt takes.
    let slow = r"printf '[Service]\nExecStart=\nExecStart=sleep 600\n' >$D/slow.conf; systemctl daemon-reload";
    lab.on(
        "b",
        &format!("sleep 3; D=/run/systemd/system/quorate@door.service.d; mkdir -p $D; {slow}"),
    );
    lab.wait("the slow attempt", |lab| {
        lab.try_on("b", "systemctl status quorate@door | grep 'Main PID.*sleep'")
            .is_ok()
    });
    refuses(lab, "b", "quorate check --json", "has failed again");
}

#[test]
fn two_nodes_and_a_witness_beside_debians_own_etcd() {
    let Some(mut lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    HOSTS
        .iter()
        .for_each(|host| drop(lab.on(host, "dpkg -i /root/quorate.deb")));
    lab.on(
        "a",
        "echo 127.0.0.1 localhost >/etc/hosts; systemctl unmask etcd && systemctl start etcd",
    );
    let [a, b, c] = HOSTS.map(|host| format!("{host}=10.9.0.{}", number(host)));
    let hosts = format!("--node {a} --node {b} --witness {c}");
    let said = lab.on(
        "a",
        &format!(
            "quorate init door {hosts} --external {} --forward all --guest /root/guest.toml",
            FLOATING[0]
        ),
    );
    let invitation = |said: &str| {
        said.lines()
            .find(|line| line.starts_with("quorate1-"))
            .unwrap()
            .to_owned()
    };
    lab.wait_answering(FLOATING[0]);
    assert_checks_pass(&lab, "a", "only on host a");
    lab.on("b", &format!("echo {} | quorate join", invitation(&said)));
    assert_checks_pass(&lab, "b", "if either host fails");
    let join_as_witness = format!("echo {} | quorate join", invitation(&lab.on("b", "quorate invite c")));
    lab.on("c", &join_as_witness);
    assert_checks_pass(&lab, "c", "any one host may fail");
    assert_eq!(
        lab.on("c", "ls /etc/quorate/door/secrets; ip -o link show type tun")
            .trim(),
        "store.key"
    );
    assert!(lab.on("c", "quorate status").contains("c is a witness of door"));
    refuses(&lab, "c", "quorate config show", "this host is a witness of door");
    lab.nodes = &HOSTS[..2];
    lab.settle();
    lab.survives_power_cut(FLOATING[0]);
    assert_checks_pass(&lab, "c", "any one host may fail");
    lab.survives(FLOATING[0], "the witness is powered off", |lab, _, _| {
        lab.power_off("c")
    });
    lab.wait("a warning", |lab| {
        lab.on("a", "journalctl -u quorate@door")
            .contains("host c does not answer")
    });

    lab.add_host("d");
    let said = lab.on("a", &format!("quorate node replace c=10.9.0.{}", number("d")));
    lab.on(
        "d",
        &format!("dpkg -i /root/quorate.deb && echo {} | quorate join", invitation(&said)),
    );
    assert_checks_pass(&lab, "d", "any one host may fail");
    // The file of b still has the former address.
    lab.on(
        "b",
        "quorate config show | sed '/^sql_blocks = false/a every_s = 9' >/root/new.toml",
    );
    lab.on("b", "quorate config apply /root/new.toml");
    let file = |host| lab.root(host).join("etc/quorate/door/cluster.toml");
    std::fs::write(file("b"), std::fs::read(file("a")).unwrap()).unwrap();
    for host in ["a", "b"] {
        lab.on(host, "systemctl restart quorate@door");
        assert_checks_pass(&lab, host, "any one host may fail");
    }
    lab.power_on("c");
    lab.wait("the former witness to end", |lab| {
        lab.try_on("c", "journalctl -u quorate-store@door")
            .is_ok_and(|text| text.contains("was removed"))
    });
    refuses(&lab, "c", "quorate status", "runs on another host now");
    lab.on("c", "quorate leave --yes");
    refuses(&lab, "c", &join_as_witness, "this invitation is out of date");
    lab.settle();
    lab.survives(FLOATING[0], "powered off", |lab, host, _| lab.power_off(host));
}

#[test]
#[ignore = "make test-all"]
fn a_witness_reports_on_a_node_at_its_new_address() {
    let Some(mut lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    lab.nodes = &HOSTS[..2];
    lab.install();
    lab.power_off("b");
    lab.add_host("d");
    let said = lab.on("a", &format!("quorate node replace b=10.9.0.{}", number("d")));
    crate::hosts::join(&lab, &said, "d");
    for host in ["d", "c"] {
        assert_checks_pass(&lab, host, "any one host may fail");
    }
}

#[test]
#[ignore = "make test-all"]
fn a_machine_moves_from_postgresql_to_the_built_in_store_and_back() {
    let Some(mut lab) = Lab::start_beside_database() else {
        return;
    };
    let settings = lab.on("a", "cat /etc/quorate/door/cluster.toml");
    let url = settings.lines().find_map(|line| line.strip_prefix("store = ")).unwrap();
    let finish = |lab: &mut Lab, _, _| {
        HOSTS
            .iter()
            .for_each(|host| drop(lab.on(host, "quorate db move --finish")))
    };
    // The second attempt goes on with the store that the first one has begun.
    lab.on(
        "c",
        "cd /etc/quorate/door && cp root.pub /root && quorate key node /root/other.key >root.pub",
    );
    let refused = lab.on("b", "! quorate db move built-in --timeout 10 2>&1");
    assert!(refused.contains("node c: the move has no approval"), "{refused}");
    lab.on("c", "cp /root/root.pub /etc/quorate/door");
    lab.survives(FLOATING[0], "moved", |lab, _, _| {
        drop(lab.on("b", "quorate db move built-in"))
    });
    assert!(lab.on("c", "quorate check --json || true").contains("db move --finish"));
    lab.survives(FLOATING[0], "finished", finish);
    HOSTS
        .iter()
        .for_each(|host| assert_checks_pass(&lab, host, "any one host may fail"));
    lab.survives(FLOATING[0], "rebooted", |lab, _, _| lab.reboot("b"));
    assert_checks_pass(&lab, "b", "any one host may fail");

    lab.survives(FLOATING[0], "moved back", |lab, _, _| {
        drop(lab.on("c", &format!("quorate db move {url}")))
    });
    lab.survives(FLOATING[0], "finished", finish);
    for host in HOSTS {
        assert_eq!(lab.on(host, "cat /etc/quorate/door/cluster.toml"), settings);
        lab.on(host, "quorate check && ! pgrep etcd");
    }
    lab.survives(FLOATING[0], "moved by all at once", |lab, _, _| move_on_all_hosts(lab));
    lab.survives(FLOATING[0], "finished", finish);
    HOSTS
        .iter()
        .for_each(|host| assert_checks_pass(&lab, host, "any one host may fail"));
}

/// If the commands are in each other's way, they advise to stop the other members.
fn move_on_all_hosts(lab: &Lab) {
    let command = "quorate db move built-in --timeout 10 2>&1 || true";
    let said = std::thread::scope(|scope| {
        HOSTS
            .map(|host| scope.spawn(move || lab.on(host, command)))
            .map(|it| it.join().unwrap())
            .concat()
    });
    println!("{said}");
    if !said.contains("the machine has moved") {
        HOSTS
            .iter()
            .for_each(|host| drop(lab.on(host, "systemctl stop quorate-store@door")));
        lab.on("a", "quorate db move built-in");
    }
}
