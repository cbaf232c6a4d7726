//! `quorate guest apply`: a running guest gets other disks, cards and rules.

use std::fs;
use std::io::{Read, Write};
use std::time::Duration;

use harness::by_seed;
use harness::lab::{GuestKind, Lab, Setup, TIMEOUT, guest};
use harness::terminal::Terminal;
use quorate_demo::client::{connect, get};
use quorate_demo::topology::{SECOND_TAP, node};
use quorate_guest::settings::Config;

use crate::checkpoints::OFTEN;

#[test]
fn a_port_is_closed_under_a_connection_to_another_one() {
    let setup = Setup {
        network_extra: "release = \"vote\"\n",
        cluster_extra: OFTEN,
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let conversation = lab.converse();
    lab.edit(0, "cluster.toml", |text| text.replace("10.77.0.1", "10.77.0.9"));
    lab.fails(0, &["guest", "apply"], 78, "NIC 0 of the guest differs");
    lab.edit(0, "cluster.toml", |text| text.replace("10.77.0.9", "10.77.0.1"));
    let only_echo = |text: String| text.replace("[\"all\"]", "[\"tcp/7\"]");
    lab.edit(0, "cluster.toml", only_echo);
    let line = "to [tcp/7]\n";
    assert!(lab.prints(0, &["guest", "apply", "--dry-run"]).ends_with(line));
    lab.edit(1, "node.toml", |text| format!("settings_from_log = false\n{text}"));
    lab.fails(
        0,
        &["guest", "apply"],
        78,
        "node1: it takes settings only from its own files",
    );
    assert_eq!(lab.cluster.status(0).unwrap().upgrade.trial, None);

    // The log counts, not the file; but only for a node that has agreed to this log before.
    lab.cluster.kill_node(1);
    fs::remove_file(lab.cluster.node_directory(1).join("test.log-id")).unwrap();
    lab.edit(1, "cluster.toml", |text| text.replace("\"all\"", "\"udp/9\""));
    lab.fails(1, &["run"], 78, "a new node must have the settings of the log");
    lab.edit(1, "cluster.toml", |text| text.replace("\"udp/9\"", "\"all\""));
    lab.restart(&[1]);
    lab.restart(&[0]);
    lab.prefer(0);
    get(guest(80), "/status.json").unwrap();
    assert!(
        lab.log(0)
            .contains("differs from the running guest in disks or networks")
    );

    lab.edit(1, "cluster.toml", only_echo);
    lab.cluster.kill_node(2);
    let is_unlisted = || lab.prints(0, &["status"]).contains("lost");
    lab.wait("its loss", is_unlisted);
    let mut web = connect(guest(80)).unwrap();
    assert!(lab.prints(0, &["config", "apply", "--dry-run"]).contains(line));
    let pid = |lab: &Lab| lab.cluster.status(0).unwrap().upgrade.pid;
    let before = pid(&lab);
    assert!(lab.apply().contains(line));
    assert_eq!(pid(&lab), before, "no second process runs the guest");
    web.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    web.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    assert!(web.read(&mut [0]).is_err(), "also for who is connected");
    // Also for a node that has missed the change, and has the old file.
    lab.bring_up(&[2]);
    lab.prefer(2);
    assert!(get(guest(80), "/status.json").is_err());

    lab.edit(0, "cluster.toml", |text| text.replace("10.77.0.1", "10.77.0.9"));
    lab.fails(
        0,
        &["guest", "apply"],
        75,
        "network.gateway can change in this way only while the guest is off",
    );
    lab.assert_survived(conversation);
}

#[test]
fn linux_gets_a_disk_and_a_nic() {
    let (kind, guest_extra) = by_seed([(GuestKind::PcShell, ""), (GuestKind::Shell, "cpus = 2\n")]);
    let setup = Setup {
        guest: kind,
        guest_extra,
        // The end replays the first minute.
        cluster_extra: "\n[checkpoint]\nevery_s = 1\nkeep = 1000\n[[guest.disk]]\nsize_mb = 3\n",
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    Terminal::open(&lab, 0).wait_for("quorate# ", 5 * TIMEOUT);
    let before = lab.cluster.status(0).unwrap().committed.to_string();

    // Until the log has settings, only a host's file can name the images.
    let file = lab.cluster.node_directory(0).join("cluster.toml");
    let whole = fs::read_to_string(&file).unwrap();
    lab.cluster.kill_node(0);
    lab.edit(0, "cluster.toml", |text| {
        text.replace("[[guest.disk]]\nsize_mb = 3\n", "")
    });
    lab.fails(0, &["run"], 78, "the settings only");
    fs::write(&file, whole).unwrap();
    lab.bring_up(&[0]);

    let image = lab.cluster.node_directory(0).join("../data.img");
    fs::write(&image, "new disk".repeat(128)).unwrap();
    let disk = format!("[[guest.disk]]\nimage = {image:?}\nsize_mb = 1\n");
    lab.cluster.topology.add_second_taps().unwrap();
    lab.cluster.topology.join_segment(SECOND_TAP).unwrap();
    for index in 0..3 {
        let more = |text: String| text.replace("[network]", "[[network]]") + "[[network]]\nmode = \"l2\"\n" + &disk;
        lab.edit(index, "cluster.toml", more);
        let tap = |text: String| text.replace("[tap]", "[[tap]]") + &format!("[[tap]]\nname = \"{SECOND_TAP}\"\n");
        lab.edit(index, "node.toml", tap);
    }
    let said = lab.apply();
    assert!(said.contains(": new, 1 MiB\nNIC 1: new, "), "{said}");

    // The commands that it prints are the ones that work.
    let mut shell = Terminal::open(&lab, 1);
    let commands = said
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split("   #").next());
    commands.for_each(|command| shell.type_in(&format!("{command}\r")));
    shell.type_in("d=$(ls /sys/block | grep vd | tail -n 1); head -c 8 /dev/$d; echo; ifconfig eth1 10.77.0.2\r");
    shell.wait("new disk");
    let ping = |lab: &Lab| lab.client("ping", &["-c", "1", "-w", "30", "10.77.0.2"]);
    ping(&lab);

    for index in 0..3 {
        lab.edit(index, "cluster.toml", |text| {
            text.replace("size_mb = 1\n", "size_mb = 2\n")
        });
    }
    assert!(lab.apply().contains("size_mb from 1 MiB to 2 MiB"));
    let mut shell = Terminal::open(&lab, 2);
    shell.type_in("echo grown | dd of=/dev/$d bs=512 seek=4095 conv=fsync; echo $(cat /sys/block/$d/size) sectors\r");
    shell.wait("4096 sectors");

    // From checkpoints that build on those before the changes.
    lab.wait_for_checkpoints(2);
    lab.restart(&[1]);
    ping(&lab);
    lab.assert_digests_equal();
    let out = image.with_extension("out");
    let last = (Config::at_start(&lab.cluster.node_directory(0).join("node.toml"))
        .unwrap()
        .cluster
        .guest
        .disk_count()
        - 1)
    .to_string();
    lab.prints(0, &["replay", "--disk", &last, "--out", out.to_str().unwrap()]);
    assert!(fs::read(out).unwrap()[4095 * 512..].starts_with(b"grown\n"));
    lab.prints(0, &["replay", "--to", &before]);

    // Now the log names them, so a file that lacks a disk does not stop its node, and nobody loses the disk by it.
    lab.edit(0, "cluster.toml", |text| {
        text[..text.rfind("[[guest.disk]]").unwrap()].into()
    });
    lab.restart(&[0]);
    assert!(lab.log(0).contains("other hardware than this host's settings"));
    lab.assert_digests_equal();
    lab.fails(0, &["guest", "apply"], 75, "only while the guest is off");
}

#[test]
fn an_edit_of_a_file_outlasts_other_changes() {
    let Some(mut lab) = Lab::start(&Setup::default()) else {
        return;
    };
    lab.edit(1, "cluster.toml", |text| text.replace("\"all\"", "\"tcp/7\""));
    for _ in 0..2 {
        assert!(lab.apply().contains("the settings stay as they are"));
    }
    assert!(
        lab.prints(1, &["config", "apply"])
            .contains("+ network.forward = [\"tcp/7\"]")
    );
    assert!(lab.prints(1, &["config", "show"]).contains("tcp/7"));

    // Only this node has the edit that it has started with.
    lab.edit(1, "cluster.toml", |text| {
        text.replace("\"tcp/7\"]", "\"tcp/7\"]\nbypass_firewall = false")
    });
    lab.restart(&[1]);
    assert!(
        lab.prints(1, &["config", "apply"])
            .contains("+ network.bypass_firewall = false")
    );
    assert!(
        lab.prints(1, &["config", "apply"])
            .contains("the settings stay as they are")
    );
}

#[test]
fn of_two_changes_at_once_each_command_says_what_became_of_its_own() {
    let Some(lab) = Lab::start(&Setup {
        nodes: 4,
        ..Setup::default()
    }) else {
        return;
    };
    let start = |index, words: &[&str]| lab.quorate(index, words).spawn().unwrap();
    let shown = || {
        lab.wait("the settings", || lab.says(0, &["config", "show"]).0 == 0);
        serde_json::from_str::<serde_json::Value>(&lab.prints(0, &["config", "show", "--json"])).unwrap()["settings"]
            .take()
    };
    let removals = [1, 2].map(|index| (index, start(index, &["node", "remove", &node(index), "--wait", "60"])));
    let ended = removals.map(|(index, mut command)| (index, command.wait().unwrap().success()));
    for (index, has_succeeded) in ended {
        assert_eq!(shown()["node"][index]["removed"] == true, has_succeeded, "{ended:?}");
    }
}
