//! `quorate config` and `quorate node`: settings, hardware and nodes are changed on one host.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Stdio;

use harness::echo::assert_whole;
use harness::lab::{GuestKind, Lab, Setup, StoreKind, TIMEOUT, guest};
use harness::shell::sh;
use harness::terminal::Terminal;
use quorate_demo::client::get;
use quorate_demo::topology::{node, output, peer_address};
use quorate_guest::settings::{create_key_file, read_node_key, read_operator_key};

use crate::checkpoints::OFTEN;

/// A file with the settings in force, changed. It is beside the nodes' directories.
fn changed(lab: &Lab, change: impl FnOnce(String) -> String) -> String {
    let (before, file) = (
        lab.prints(lab.cluster.running()[0], &["config", "show"]),
        beside(lab, "wanted.toml"),
    );
    let after = change(before.clone());
    assert_ne!(before, after);
    fs::write(&file, after).unwrap();
    file
}

fn beside(lab: &Lab, name: &str) -> String {
    let file = lab.cluster.node_directory(0).with_file_name(name);
    file.to_str().unwrap().to_owned()
}

fn lose(lab: &mut Lab, index: usize) {
    lab.cluster.kill_node(index);
    let other = lab.cluster.running()[0];
    lab.wait("its loss", || lab.prints(other, &["status"]).contains("lost"));
}

fn often() -> Setup {
    Setup {
        cluster_extra: OFTEN,
        ..Setup::default()
    }
}

#[test]
fn of_two_changes_at_once_none_waits_in_vain() {
    let Some(lab) = Lab::start(&often()) else {
        return;
    };
    let shown = lab.prints(0, &["config", "show"]);
    let apply = |index: usize| {
        let (rule, file) = (
            format!("\"tcp/{}\"", 7 + index),
            beside(&lab, &format!("wanted{index}.toml")),
        );
        fs::write(&file, shown.replace("\"all\"", &rule)).unwrap();
        let mut command = lab.quorate(index, &["config", "apply", &file, "--wait", "100"]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    for ended in [0, 1].map(apply).map(|command| command.wait_with_output().unwrap()) {
        let [said, error] = [&ended.stdout, &ended.stderr].map(|it| String::from_utf8_lossy(it));
        let is_timeout = error.contains("timeout");
        assert!(matches!(ended.status.code(), Some(0 | 75)) && !is_timeout, "{ended:?}");
        let blames_the_cutover = said.contains(": checked") && error.contains("is stopping");
        assert!(!blames_the_cutover, "{ended:?}");
    }
}

/// `quorate web enable` makes a token from that time.
#[test]
fn the_status_has_the_machines_time_from_the_first_moment_after_a_cutover() {
    let Some(lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let wanted = changed(&lab, |text| text.replace("[\"all\"]", "[\"tcp/7\"]"));
    let mut last = lab.cluster.status(1).unwrap();
    let mut command = lab.quorate(0, &["config", "apply", &wanted]).spawn().unwrap();
    let begun = (last.started_after, std::time::Instant::now());
    while last.started_after == begun.0 {
        let now = lab.cluster.status(1).unwrap_or_else(|| last.clone());
        assert!(
            now.agreed_time_ns >= last.agreed_time_ns && now.applied >= last.applied,
            "{now:?}"
        );
        assert!(begun.1.elapsed() < TIMEOUT);
        last = now;
    }
    assert!(command.wait().unwrap().success());
}

#[test]
fn one_host_changes_the_settings_of_all() {
    let Some(mut lab) = Lab::start(&often()) else {
        return;
    };
    let conversation = lab.converse();
    let other_board = changed(&lab, |text| text.replace("mps2-an385", "mps2-an386"));
    lab.fails(0, &["config", "apply", &other_board], 78, "guest.board");
    let other_mac = changed(&lab, |text| text.replace("00:00:02", "00:00:03"));
    lab.fails(0, &["config", "apply", &other_mac], 75, "guest.mac");
    let misspelt = changed(&lab, |text| format!("\n\n  colour = 1\n{text}"));
    lab.fails(0, &["config", "apply", &misspelt], 78, "wanted.toml:3:3: ");
    let mut edit = lab.quorate(0, &["config", "edit"]);
    let failed = output(&node(0), edit.env("VISUAL", "sed -i 1icolour=1")).unwrap();
    let said = String::from_utf8_lossy(&failed.stderr);
    let (_, offered) = said.split_once("`quorate config apply --dry-run ").expect(&said);
    let kept = offered.split('`').next().unwrap();
    assert!(std::fs::read_to_string(kept).unwrap().starts_with("colour=1\n"));
    std::fs::remove_file(kept).unwrap();

    lab.edit(1, "node.toml", |text| format!("settings_from_log = false\n{text}"));
    let only_echo = changed(&lab, |text| text.replace("[\"all\"]", "[\"tcp/7\"]"));
    lab.fails(0, &["config", "apply", &only_echo], 78, "node1 refuses");
    lab.edit(1, "node.toml", |text| text.replace("settings_from_log = false\n", ""));
    get(guest(80), "/status.json").unwrap();

    let outdated = beside(&lab, "outdated.toml");
    let before = lab.prints(0, &["config", "show"]);
    fs::write(&outdated, before.replace("[network]\n", "[network]\nmtu = 1400\n")).unwrap();
    lose(&mut lab, 2);
    let mut edit = lab.quorate(1, &["config", "edit"]);
    let done = output(&node(1), edit.env("VISUAL", "sed -i s,\\\"all\\\",\\\"tcp/7\\\",")).unwrap();
    let said = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success() && said.contains("node2: away"), "{done:?}");
    lab.bring_up(&[2]);
    lab.fails(0, &["config", "apply", &outdated], 75, "the file is outdated");
    let own = lab.cluster.node_directory(0).join("cluster.toml");
    lab.fails(0, &["config", "apply", own.to_str().unwrap()], 64, "without a file");
    lab.prefer(2);
    assert!(get(guest(80), "/status.json").is_err());
    assert_eq!(lab.prints(2, &["config", "show"]), lab.prints(0, &["config", "show"]));
    assert!(
        lab.prints(2, &["config", "apply", &only_echo])
            .contains("stay as they are")
    );

    // From then on, only the operator changes them.
    let key = beside(&lab, "alice");
    create_key_file(Path::new(&key)).unwrap();
    let public = read_operator_key(Path::new(&key)).unwrap().public();
    let with_alice = changed(&lab, |text| {
        format!("{text}[[operator]]\nname = 'alice'\nkey = '{public}'\n")
    });
    lab.prints(2, &["config", "apply", &with_alice]);
    let knows = |index| lab.cluster.status(index).is_some_and(|it| !it.operators.is_empty());
    lab.wait("the operator", || (0..3).all(knows));
    let open = changed(&lab, |text| text.replace("tcp/7", "all"));
    lab.fails(0, &["config", "apply", &open, "--key", "/nonexistent"], 77, "key");
    lab.prints(0, &["config", "apply", &open, "--key", &key]);
    lab.wait_answering();
    lab.goes_on(&conversation);
    assert_whole(conversation);

    let before = lab.prints(0, &["config", "show"]);
    (0..3).for_each(|index| lab.cluster.kill_node(index));
    (0..3).for_each(|index| lab.cluster.start_node(index).unwrap());
    lab.wait_answering();
    assert_eq!(lab.prints(1, &["config", "show"]), before);
    lab.assert_digests_equal();
    lab.prints(0, &["log", "verify"]);
}

/// As a tool like Ansible would: a new host in the place of node `index`, with a key and files of its own.
fn set_up_anew(lab: &mut Lab, index: usize, add: impl FnOnce(&Lab, &str)) {
    let directory = lab.cluster.node_directory(index);
    let [own, cluster] = ["node.toml", "cluster.toml"].map(|name| fs::read_to_string(directory.join(name)).unwrap());
    fs::remove_dir_all(&directory).unwrap();
    fs::create_dir(&directory).unwrap();
    let key = directory.join("node.key");
    create_key_file(&key).unwrap();
    add(lab, &read_node_key(&key).unwrap().public().to_string());
    let local: String = cluster.split_inclusive('\n').take(3).collect();
    fs::write(
        directory.join("cluster.toml"),
        local + &lab.prints(0, &["config", "show"]),
    )
    .unwrap();
    fs::write(directory.join("node.toml"), own).unwrap();
    lab.bring_up(&[index]);
}

#[test]
fn nodes_beside_a_database_are_removed_added_and_replaced_under_a_connection() {
    let Some(mut lab) = Lab::start(&often().with_store(StoreKind::Postgres)) else {
        return;
    };
    let conversation = lab.converse();
    lab.prefer(2);
    lab.fails(0, &["node", "remove", "node7"], 64, "node0, node1, node2");
    for _ in 0..2 {
        lab.prints(1, &["node", "remove", "node2"]);
    }
    assert_eq!(lab.wait_for_end(2), Some(0), "{}", lab.log(2));
    assert_eq!(lab.cluster.status(0).unwrap().nodes.len(), 2);
    lab.fails(2, &["run"], 0, "was removed");
    for command in ["status", "digest"] {
        lab.fails(2, &[command], 75, "`quorate leave");
    }
    lab.wait_for_checkpoints(2);

    let address = format!("node2={}", peer_address(2));
    set_up_anew(&mut lab, 2, |lab, key| {
        lab.prints(0, &["node", "add", &address, "--node-key", key]);
    });
    lab.prefer(2);
    lab.goes_on(&conversation);

    lose(&mut lab, 1);
    set_up_anew(&mut lab, 1, |lab, key| {
        lab.prints(2, &["node", "replace", "node1", "--node-key", key]);
    });
    // Two nodes of three, and neither was there at the beginning.
    lab.cluster.kill_node(0);
    lab.goes_on(&conversation);
    lab.wait_for_checkpoints(2);
    lab.bring_up(&[0]);
    lab.assert_survived(conversation);
    lab.prints(1, &["log", "verify"]);
}

/// What a command prints, once all nodes have caught up with the guest.
fn run(lab: &Lab, index: usize, arguments: &[&str]) -> String {
    lab.cluster.wait_ready(3 * TIMEOUT).unwrap();
    lab.prints(index, arguments)
}

fn stop(lab: &Lab) {
    run(lab, 0, &["guest", "stop", "--force"]);
    let is_off = |index| lab.cluster.status(index).is_some_and(|it| it.activity == "stopped");
    lab.wait("all nodes to stop it", || lab.cluster.running().into_iter().all(is_off));
}

fn boot(lab: &Lab) -> Terminal {
    run(lab, 1, &["guest", "start"]);
    let mut shell = Terminal::open(lab, 1);
    shell.wait_for("quorate# ", 5 * TIMEOUT);
    shell
}

/// A CD whose boot code prints `@` and this `name`.
fn talking_cd(lab: &Lab, name: u8) -> String {
    let (directory, file) = (beside(lab, "cd"), beside(lab, "cd.iso"));
    fs::create_dir_all(&directory).unwrap();
    // mov dx, 0x3f8; twice mov al and out; hlt in a loop
    let code = [0xba, 0xf8, 3, 0xb0, b'@', 0xee, 0xb0, name, 0xee, 0xf4, 0xeb, 0xfd];
    fs::write(format!("{directory}/boot"), [&code[..], &[0; 2036]].concat()).unwrap();
    sh(&format!(
        "xorriso -as mkisofs -quiet -b boot -no-emul-boot -o {file} {directory}"
    ));
    file
}

#[test]
fn a_running_pc_gets_other_cds_also_on_a_node_that_was_away() {
    let setup = Setup {
        guest: GuestKind::Custom,
        guest_extra: "board = 'pc-x86-64'\nhardware = 3\nfirmware = '/usr/share/seabios/bios-256k.bin'\nram_mb = 64\n\
                      boot_order = ['cdrom']\ndisk = [{ size_mb = 2097152 }]\n",
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start_nodes(&setup) else {
        return;
    };
    let boots = |lab: &Lab, index: usize, text: &str| {
        let mut console = Terminal::open(lab, index);
        run(lab, 0, &["reset"]);
        console.wait(text);
    };
    run(&lab, 0, &["guest", "cdrom", &talking_cd(&lab, b'1')]);
    boots(&lab, 1, "@1");
    lose(&mut lab, 2);
    run(&lab, 1, &["guest", "cdrom", &talking_cd(&lab, b'2')]);
    lab.bring_up(&[2]);
    boots(&lab, 2, "@2");
    run(&lab, 2, &["guest", "cdrom", "--eject"]);
    (0..3).for_each(|index| lab.cluster.kill_node(index));
    (0..3).for_each(|index| lab.cluster.start_node(index).unwrap());
    assert!(run(&lab, 0, &["guest", "cdrom", "--eject"]).contains("has no CD"));
    lab.assert_digests_equal();

    // Reading its empty disk would take hours.
    let directory = Path::new(&beside(&lab, "x")).with_file_name(OsStr::from_bytes(b"b\xfcro"));
    let exported = output(&node(0), lab.quorate(0, &["guest", "export", "--json"]).arg(&directory)).unwrap();
    assert!(exported.status.success(), "{exported:?}");
    assert_eq!(
        fs::read_dir(directory)
            .unwrap()
            .filter(|it| it.as_ref().unwrap().path().extension() == Some("qcow2".as_ref()))
            .count(),
        1
    );
}

#[test]
#[ignore = "make test-all"]
fn a_guest_that_is_off_gets_other_hardware_and_keeps_its_disk() {
    let setup = Setup {
        guest: GuestKind::Shell,
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    fs::write(beside(&lab, "data.img"), [0; 4096]).unwrap();
    let cd = beside(&lab, "rescue.iso");
    fs::write(&cd, "on the CD\n".repeat(1024)).unwrap();
    stop(&lab);
    let with_disk = changed(&lab, |text| text + "[[guest.disk]]\nimage = 'data.img'\n");
    run(&lab, 0, &["config", "apply", &with_disk]);
    fs::remove_file(beside(&lab, "data.img")).unwrap();
    let mut shell = boot(&lab);
    shell.type_in("echo on the disk | dd of=/dev/vda conv=fsync\r");
    shell.wait("records out");
    run(&lab, 0, &["snapshot", "create", "small"]);

    let larger = changed(&lab, |text| {
        let text = text.replace("ram_mb = 512", "ram_mb = 640");
        text.replace("quorate.shell", "quorate.shell word=other")
    });
    lab.wait_ready();
    lab.fails(0, &["config", "apply", &larger], 75, "guest.ram_mb");
    stop(&lab);
    lose(&mut lab, 2);
    run(&lab, 0, &["config", "apply", &larger]);
    run(&lab, 1, &["guest", "cdrom", &cd]);
    fs::remove_file(&cd).unwrap();
    lab.bring_up(&[2]);
    let mut shell = boot(&lab);
    shell.type_in("echo $word $(( $(grep MemTotal /proc/meminfo | tr -dc 0-9) / 550000 )) $(head -qn 1 /dev/vd?)\r");
    shell.wait("other 1 on the disk on the CD");
    lab.assert_digests_equal();

    // The memory of the snapshot does not fit any more, but its disk does.
    shell.type_in("echo lost | dd of=/dev/vda conv=fsync\r");
    shell.wait("records out");
    assert!(run(&lab, 2, &["snapshot", "revert", "small"]).contains("boots"));
    shell.wait_for("quorate: shell", 5 * TIMEOUT);
    shell.type_in("head -n 1 /dev/vda\r");
    shell.wait("on the disk");

    stop(&lab);
    run(&lab, 2, &["guest", "cdrom", "--eject"]);
    let without_disk = changed(&lab, |text| {
        let mut settings: toml::Table = text.parse().unwrap();
        settings["guest"].as_table_mut().unwrap().remove("disk");
        settings.to_string()
    });
    lab.fails(0, &["config", "apply", &without_disk], 64, "--discard-disks");
    run(&lab, 0, &["config", "apply", &without_disk, "--discard-disks"]);
    (0..3).for_each(|index| lab.cluster.kill_node(index));
    fs::remove_dir_all(lab.cluster.node_directory(2).join("test.copy")).unwrap();
    (0..3).for_each(|index| lab.cluster.start_node(index).unwrap());
    lab.wait_answering();
    let mut shell = boot(&lab);
    shell.type_in("echo $(ls /sys/block | grep -c vd) disks\r");
    shell.wait("0 disks");
    lab.assert_digests_equal();
}

#[test]
#[ignore = "make test-all"]
fn a_pc_keeps_its_hardware_until_it_is_changed_and_then_keeps_its_disk() {
    const LAST_SECTOR: &str = "$(($(cat /sys/block/vda/size) - 1))";
    GuestKind::PcShell.settings(); // while there is a way to Debian's packages
    let setup = Setup {
        guest: GuestKind::PcShell,
        ..Setup::default()
    };
    let Some(lab) = &Lab::start(&setup) else { return };
    let mut shell = Terminal::open(lab, 0);
    shell.wait_for("quorate# ", 5 * TIMEOUT);
    shell.type_in(&format!(
        "echo written | dd of=/dev/vda seek={LAST_SECTOR} conv=fsync\r"
    ));
    shell.wait("records out");
    let with_version_2 = |text: String| text.replace("[guest]\n", "[guest]\nhardware = 2\n");
    assert!(lab.prints(0, &["check-config"]).contains("has hardware version 1"));

    lab.cluster.wait_ready(3 * TIMEOUT).unwrap();
    let wanted = changed(lab, with_version_2);
    lab.fails(0, &["config", "apply", &wanted], 75, "guest.hardware");
    stop(lab);
    assert!(run(lab, 0, &["config", "apply", &wanted]).contains("from version 1 to version 2"));
    let mut shell = boot(lab);
    let settings = lab.prints(0, &["check-config"]);
    let uuid = settings
        .lines()
        .find_map(|line| line.strip_prefix("# digest of uuid: "))
        .unwrap();
    shell.type_in(&format!(
        "echo $(cat /sys/class/dmi/id/product_uuid; dd if=/dev/vda skip={LAST_SECTOR} | head -n 1)\r"
    ));
    shell.wait(&format!("{uuid} written"));
    lab.cluster.wait_ready(3 * TIMEOUT).unwrap();
    let with_e1000 = changed(lab, |text| text.replace("[network]\n", "[network]\nmodel = 'e1000'\n"));
    lab.fails(0, &["config", "apply", &with_e1000], 75, "only virtio devices");
    lab.assert_digests_equal();
}
