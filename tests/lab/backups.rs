//! A machine is backed up, loses all its hosts, and is restored, with the commands of docs/how-to/backups.md.

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout};
use quorate::demo::client::get;

fn boots() -> u64 {
    let (_, body) = get(
        (FLOATING[0].parse::<std::net::IpAddr>().unwrap(), 80).into(),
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
    let lose = "systemctl disable -q --now quorate@door quorate-store@door; systemctl stop 'quorate*'
                rm -r /etc/quorate/door /var/lib/quorate/door*";
    HOSTS.iter().for_each(|host| drop(lab.on(host, lose)));
    let said = lab.on("b", &format!("quorate restore /var/backups/quorate/door {options}"));
    let invitations = said.lines().filter(|line| line.starts_with("quorate1-"));
    for (host, invitation) in ["a", "c"].into_iter().zip(invitations) {
        lab.on(host, &format!("echo {invitation} | quorate join"));
    }
    lab.wait_answering(FLOATING[0]);
    lab.settle();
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
    reboot_guest(&lab);

    let options = options(&lab);
    lose_and_restore(&lab, &options);
    assert_eq!(boots(), at_backup, "it goes on, and has not booted");
    lab.survives(FLOATING[0], "powered off", |lab, _, _| lab.power_off("b"));
    lab.on("a", "quorate log verify");
}

#[test]
fn a_backup_runs_again_on_the_built_in_store() {
    if let Some(lab) = Lab::start_bare() {
        back_up_and_restore(lab, |_| String::new());
    }
}

#[test]
#[ignore = "make soak"]
fn a_backup_runs_again_on_postgresql() {
    let Some(lab) = Lab::start(Layout::Floating) else {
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
        lab.on(
            "b",
            "mv /root/door /etc/quorate; until quorate db remove door --yes; do sleep 1; done",
        );
        format!("--store {url}")
    });
}
