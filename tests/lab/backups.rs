//! A machine is backed up, loses all its hosts, and is restored, with the commands of docs/how-to/backups.md.

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout};
use harness::shell::sh;
use quorate_demo::client::get;

use crate::manual::{at_terminal, clear, destroy, paste, steps};
use crate::procedures::refuses;

const COPY: &str = "10.9.0.51";

fn boots() -> u64 {
    boots_at(FLOATING[0])
}

fn boots_at(address: &str) -> u64 {
    let (_, body) = get(
        (address.parse::<std::net::IpAddr>().unwrap(), 80).into(),
        "/status.json",
    )
    .unwrap();
    serde_json::from_slice::<serde_json::Value>(&body).unwrap()["boots"]
        .as_u64()
        .unwrap()
}

fn reboot_guest(lab: &Lab) {
    let before = boots();
    lab.on("c", "quorate guest reboot");
    lab.wait_answering(FLOATING[0]);
    lab.wait("the guest to boot", |_| boots() > before);
}

/// Nothing of the machine is left but the backups on b, which then restores it with `options`.
fn lose_and_restore(lab: &Lab, options: &str) {
    HOSTS.iter().for_each(|host| drop(destroy(lab, host)));
    let [restore, join] = steps("how-to/backups", "Restore");
    let said = lab.on("b", &format!("{} {options}", restore.trim()));
    ["a", "c"].iter().for_each(|host| paste(lab, host, &join, &said));
    lab.wait_answering(FLOATING[0]);
    lab.settle();
}

/// The copy is the guest of the backup, and neither its life nor its end touches the original.
fn try_backup(lab: &Lab, at_backup: u64) {
    let [copy, remove] = steps("how-to/backups", "Try a backup");
    for (from, to, why) in [
        (COPY, FLOATING[0], "an address of the original"),
        (COPY, "10.9.0.100", "is not free"),
        ("door-test", "door", "the name of the original"),
        ("door-test", "door-up", "door-up is a TAP of the machine door"),
    ] {
        refuses(lab, "b", &copy.replace(from, to), why);
    }
    let rules = || lab.on("b", "ip rule; ip -6 rule; nft list tables | sort");
    let (before, of_original) = (rules(), boots());
    // The first attempt fails at its end, and the second one keeps to that backup although there is a newer one.
    refuses(lab, "b", &format!("{} >/dev/full", copy.trim()), "standard output");
    for command in ["run", "status", "check"] {
        refuses(
            lab,
            "b",
            &format!("quorate -m door-test {command}"),
            "the restore of door-test is unfinished",
        );
    }
    assert!(lab.on("b", "quorate list").contains("is unfinished"));
    refuses(
        lab,
        "b",
        &copy.replace("door-test", "second"),
        "an address of the machine door-test",
    );
    let newer = "cd /var/backups/quorate; cp -a door former; quorate -m door backup door >&2; basename $(ls door/*.backup | tail -1)";
    let newer = lab.on("b", newer);
    refuses(
        lab,
        "b",
        &format!("{} {newer}", copy.trim()),
        "has begun with another backup",
    );
    lab.on("b", &copy);
    lab.on("b", "cd /var/backups/quorate; rm -r door; mv former door");
    lab.wait_answering(COPY);
    assert_eq!(boots_at(COPY), at_backup);
    assert!(
        lab.on("b", "quorate -m door-test check-config")
            .contains("refuse = [\"0.0.0.0/0\", \"::/0\"]")
    );
    lab.on(
        "b",
        "systemctl restart quorate@door-test && quorate -m door-test guest reboot",
    );
    lab.wait_answering(COPY);
    lab.wait("the copy to boot", |_| boots_at(COPY) > at_backup);
    clear(lab, "b", &remove, "door-test");
    assert_eq!((rules(), boots()), (before, of_original));
}

/// All hosts get addresses of 10.8.0.0/24.
fn restore_in_another_subnet(lab: &mut Lab, at_backup: u64) {
    const MOVED: &str = "10.8.0.50";
    let snapshots = lab.on("b", "quorate snapshot list --json");
    let ([restore, join], mut nodes) = (steps("how-to/backups", "Restore"), String::new());
    for (last, host) in (1..).zip(HOSTS) {
        destroy(lab, host);
        lab.on(
            host,
            &format!("ip address flush dev m0 scope global; ip address add 10.8.0.{last}/24 dev m0"),
        );
        nodes += &format!(" --node {host}=10.8.0.{last}");
    }
    sh("ip -n client address add 10.8.0.100/24 dev m0");
    let restore = restore.trim().to_owned() + &nodes;
    refuses(lab, "b", &restore, "10.9.0.50 is in no network of this host");
    // The first attempt fails when it has written the store.
    let said = at_terminal(lab, "b", &format!("{restore} >/dev/full"), MOVED).unwrap_err();
    assert!(
        said.contains("Its new address") && said.contains("standard output"),
        "{said}"
    );
    let said = lab.on("b", &restore);
    ["a", "c"].iter().for_each(|host| paste(lab, host, &join, &said));
    lab.wait_answering(MOVED);
    lab.settle();
    assert_eq!(boots_at(MOVED), at_backup);
    let kept = lab.on(
        "b",
        "cd /var/backups/quorate; for _ in 1 2; do quorate backup door --keep 1; done; quorate backup verify door",
    );
    assert_eq!(kept.matches("sound").count(), 2, "one of each log: {kept}");
    lab.wait("the real time", |lab| {
        lab.on("c", "quorate snapshot list --json") == snapshots
    });
    lab.survives(MOVED, "powered off", |lab, _, _| lab.power_off("b"));
    lab.on("a", "quorate log verify");
}

#[test]
fn a_backup_gets_another_address_in_another_subnet() {
    let Some(mut lab) = Lab::start(Layout::Floating) else {
        return;
    };
    let [back_up] = steps("how-to/backups", "Back up");
    reboot_guest(&lab);
    // The guest's clock lags after a pause.
    HOSTS.iter().for_each(|host| drop(lab.on(host, "pkill -STOP etcd")));
    lab.wait("a pause", |lab| {
        lab.status("b").and_then(|it| it.nodes[1].heartbeat_age_ms) > Some(5000)
    });
    HOSTS.iter().for_each(|host| drop(lab.on(host, "pkill -CONT etcd")));
    lab.settle();
    lab.on("b", "quorate snapshot create late");
    let listed = |lab: &Lab, host| lab.on(host, "quorate snapshot list --json");
    lab.wait("one time", |lab| {
        HOSTS.iter().all(|host| listed(lab, host) == listed(lab, "b"))
    });
    lab.on("b", &back_up);
    restore_in_another_subnet(&mut lab, boots());
}

fn back_up_and_restore(mut lab: Lab, options: impl FnOnce(&Lab) -> String) {
    reboot_guest(&lab);
    let at_backup = boots();
    lab.wait("a checkpoint", |lab| {
        lab.status("b").is_some_and(|status| status.checkpoint.is_some())
    });
    lab.survives(FLOATING[0], "backed up", |lab, _, _| {
        let timer = "cp /usr/share/doc/quorate/examples/quorate-backup@.* /etc/systemd/system
                     systemctl enable -q --now quorate-backup@door.timer && systemctl start quorate-backup@door";
        lab.on("b", timer);
    });
    assert!(
        lab.on("b", "quorate backup verify /var/backups/quorate/door")
            .contains("sound")
    );
    assert_eq!(lab.on("b", "find /var/backups/quorate/door -perm /077"), "");
    assert!(
        lab.try_on("b", "quorate backup /etc")
            .unwrap_err()
            .contains("other files")
    );
    assert!(lab.on("a", "quorate list").contains("3 of 3"));
    let refused = lab
        .try_on("b", "quorate restore /var/backups/quorate/door")
        .unwrap_err();
    assert!(refused.contains("the original still runs"), "{refused}");
    // As if a firewall hid the nodes.
    refuses(
        &lab,
        "b",
        "quorate restore /var/backups/quorate/door --force",
        "10.9.0.50 is not free",
    );
    let key = |lab: &Lab| lab.on("b", "cat /etc/quorate/door/secrets/cluster.key");
    let former_key = key(&lab);
    reboot_guest(&lab);
    lab.survives(FLOATING[0], "tried", |lab, _, _| try_backup(lab, at_backup));

    let options = options(&lab);
    lose_and_restore(&lab, &options);
    assert_eq!(boots(), at_backup, "it goes on, and has not booted");
    assert_ne!(key(&lab), former_key);
    lab.survives(FLOATING[0], "powered off", |lab, _, _| lab.power_off("b"));
    lab.on("a", "quorate log verify");
}

#[test]
fn a_backup_runs_again_on_the_built_in_store() {
    if let Some(lab) = Lab::start(Layout::Floating) {
        back_up_and_restore(lab, |_| String::new());
    }
}

#[test]
#[ignore = "make test-all"]
fn a_backup_runs_again_on_postgresql() {
    let Some(lab) = Lab::start_beside_database() else {
        return;
    };
    back_up_and_restore(lab, |lab| {
        let settings = lab.on("a", "cat /etc/quorate/door/cluster.toml");
        let url = settings.lines().find_map(|line| line.strip_prefix("store = ")).unwrap();
        HOSTS
            .iter()
            .for_each(|host| drop(lab.on(host, "systemctl stop quorate@door")));
        let refused = lab.try_on(
            "b",
            &format!("mv /etc/quorate/door /root; quorate restore /var/backups/quorate/door --store {url}"),
        );
        assert!(refused.unwrap_err().contains("already has a machine"));
        lab.on("b", "mv /root/door /etc/quorate");
        format!("--store {url}")
    });
}
