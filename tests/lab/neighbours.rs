//! What one machine's node can do to its host, and to the other machines there.

use harness::network::{FLOATING, HOSTS};

use crate::changes::{start, wait_until_protected};
use crate::manual::paste;
use crate::procedures::refuses;

#[test]
#[ignore = "make test-all"]
fn a_second_machine_gets_no_address_and_no_port_of_the_first() {
    let Some(lab) = start(2) else { return };
    let init = |port: &str, external: &str| {
        format!(
            "quorate init gate --node a=10.9.0.11 --node b=10.9.0.12{port} --witness c=10.9.0.13 --external {external} --guest /root/guest.toml"
        )
    };
    HOSTS
        .iter()
        .for_each(|host| drop(lab.on(host, "systemctl stop quorate@door quorate-store@door")));
    for address in FLOATING {
        refuses(&lab, "a", &init("", address), "is an address of the machine door");
    }
    refuses(
        &lab,
        "a",
        &init(":7000", "10.9.0.51"),
        "10.9.0.12:7100 is a port of the machine door",
    );
    let said = lab.on("a", &init("", "10.9.0.51"));
    ["b", "c"]
        .iter()
        .for_each(|host| paste(&lab, host, "quorate join", &said));
    lab.on("a", "quorate --machine gate wait --timeout 90");
    for command in [
        "config edit",
        "node add d=10.9.0.50",
        "node add d=10.9.0.13:7100",
        "node readdress a=10.9.0.11:7100",
    ] {
        let command = format!("EDITOR='sed -i s/10.9.0.51/10.9.0.50/' quorate --machine gate {command}");
        refuses(&lab, "a", &command, "of the machine door");
    }
    HOSTS
        .iter()
        .for_each(|host| drop(lab.on(host, "systemctl start --no-block multi-user.target")));
    wait_until_protected(&lab, "a");
    [FLOATING[0], "10.9.0.51"].iter().for_each(|it| lab.wait_answering(it));

    let pid = |unit: &str| format!("$(systemctl show -P MainPID {unit})");
    let reaches = |unit: &str, path: &str| {
        let enter = format!(
            "nsenter -t {} -m -U -S $(id -u quorate) -G $(id -g quorate) --preserve-credentials",
            pid(unit)
        );
        lab.try_on("a", &format!("{enter} test -r {path}")).is_ok()
    };
    for path in [
        "/var/lib/quorate/gate/admin.sock",
        "/var/lib/quorate/gate/gate.copy",
        "/var/lib/quorate/gate.guest",
        "/etc/quorate/gate/cluster.toml",
        "/run/credentials/quorate@gate.service/secrets_node.key",
        &format!("/proc/{}/root/var/lib/quorate/gate", pid("quorate@gate")),
    ] {
        assert!(reaches("quorate@gate", path), "{path}");
        assert!(
            !reaches("quorate@door", path) && !reaches("quorate-store@door", path),
            "{path}"
        );
    }
    assert!(!reaches("quorate@door", "/etc/quorate/door/root.key"));

    // A file that machines share stays usable.
    let is_warned = || {
        lab.on("a", "quorate --machine door check --json; true")
            .contains("files of the machine gate")
    };
    assert!(!is_warned());
    lab.on(
        "a",
        "cp /root/freertos.elf /var/lib/quorate && sed -i s,door.guest/,, /etc/quorate/door/cluster.toml &&
         systemctl daemon-reload && systemctl restart quorate@door",
    );
    assert!(is_warned());
}

#[test]
#[ignore = "make test-all"]
fn a_second_machine_adds_no_chores() {
    let Some(lab) = start(2) else { return };
    let hosts = "--node a=10.9.0.11 --node b=10.9.0.12 --witness c=10.9.0.13";
    let said = lab.on(
        "a",
        &format!("quorate init gate {hosts} --external 10.9.0.51 --guest /root/guest.toml"),
    );
    ["b", "c"]
        .iter()
        .for_each(|host| paste(&lab, host, "quorate join", &said));
    lab.on("a", "quorate notify set --backup-within off");
    for host in HOSTS {
        wait_until_protected(&lab, host);
        for command in [
            "status",
            "status --json",
            "events",
            "events --json",
            "check",
            "check --json",
            "check --plugin -t 30",
        ] {
            // All hosts share this one's cores, so the second machine's start makes them slow for a while. Monitoring is told of that.
            lab.wait(command, |lab| match lab.try_on(host, &format!("quorate {command}")) {
                Err(said) if command.starts_with("check") && said.contains("is slow") => false,
                Ok(said) if said.contains("door") && said.contains("gate") => true,
                other => panic!("{host}: {command}: {other:?}"),
            });
        }
    }
    let hook = crate::events::add_targets(&lab, "ops");
    lab.on("b", "quorate notify remove mail && quorate notify test");
    assert_eq!(hook.posted("ops").len(), 6);

    let drained = || lab.on("b", "quorate status --json").matches("\"drained\"").count();
    lab.on("b", "quorate node drain");
    lab.wait("the drain", |_| drained() >= 2);
    lab.on("b", "quorate node undrain");
    for (machine, port) in [("door", 8443), ("gate", 8444)] {
        wait_until_protected(&lab, "a");
        lab.on("a", &format!("quorate --machine {machine} web enable"));
        lab.wait("the console", |lab| {
            lab.on("b", "ss -ltn").contains(&format!(":{port} "))
        });
    }
    lab.on("a", "systemctl stop quorate@door");
    let said = lab.on("a", "quorate status 2>&1; test $? = 75");
    assert!(
        said.contains("== gate ==") && said.contains("quorate: door: "),
        "{said}"
    );
}

#[test]
#[ignore = "make test-all"]
fn root_takes_no_address_and_no_file_from_what_the_node_has_written() {
    let Some(lab) = start(2) else { return };
    lab.on(
        "a",
        "quorate backup /root/backups && systemctl stop quorate@door && install -m 600 /root/freertos.elf /srv/private",
    );
    let own = lab.on("a", "cat /etc/quorate/door/cluster.toml");
    let forged = own
        .replace(FLOATING[0], "10.9.0.77")
        .replace("/var/lib/quorate/door.guest/freertos.elf", "/srv/private");
    let kept = (1_u8, forged + "\n[revision]\nentry = 9\n", own, None::<String>);
    std::fs::write(
        lab.root("a").join("var/lib/quorate/door/door.settings"),
        postcard::to_stdvec(&kept).unwrap(),
    )
    .unwrap();
    refuses(
        &lab,
        "a",
        "quorate backup --force /root/backups",
        "/srv/private: Permission denied",
    );
    refuses(&lab, "a", "quorate invite b", "no root has approved");
    assert!(
        lab.on("a", "quorate check --json; true")
            .contains("no root has approved")
    );
    for without_key in [
        "true",
        "rm root.key root.pub; sed -i '1i settings_from_log = false' node.toml",
    ] {
        let rules = lab.on(
            "a",
            &format!(
                "cd /etc/quorate/door; {without_key}; systemctl restart quorate-lan@door && quorate tap && ip rule"
            ),
        );
        assert!(rules.contains(FLOATING[0]) && !rules.contains("10.9.0.77"), "{rules}");
    }
}
