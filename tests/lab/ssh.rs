//! `--ssh` with OpenSSH: one command on one host installs, extends and restores a machine.

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout};

use crate::manual::{destroy, install_package};
use crate::procedures::refuses;

const INIT: &str = "quorate init door --node a=10.9.0.11 --node b=10.9.0.12 --witness c=10.9.0.13 --external 10.9.0.50 --forward all \
                    --guest /root/guest.toml --ssh";

/// Root on a logs in as root, but on c as a user with sudo.
fn trust_a(lab: &Lab, host: &str) {
    let key = lab.on("a", "cat /root/.ssh/id_ed25519.pub");
    let user = if host == "c" { "pi" } else { "root" };
    lab.on(
        host,
        &format!(
            "useradd -m -p '*' pi; echo 'pi ALL=NOPASSWD: ALL' >/etc/sudoers.d/pi
             mkdir -p ~{user}/.ssh; echo '{key}' >~{user}/.ssh/authorized_keys; systemctl start ssh"
        ),
    );
}

/// The command has not returned before any host may fail.
fn protects(lab: &Lab, command: &str, hosts: usize) {
    let said = lab.on("a", command);
    assert!(
        said.contains("door runs, and is protected") && !said.contains("quorate1-"),
        "{said}"
    );
    let status: serde_json::Value = serde_json::from_str(&lab.on("a", "quorate status --json")).unwrap();
    let tolerance = &status["tolerance"];
    assert_eq!(
        (
            tolerance["may_fail"].as_array().unwrap().len(),
            &tolerance["spare_hosts"]
        ),
        (hosts, &1.into())
    );
    lab.on("a", "test ! -e /etc/quorate/door/joining");
}

#[test]
#[ignore = "make soak"]
fn one_command_installs_extends_and_restores() {
    let Some(mut lab) = Lab::boot_with(Layout::Floating, "openssh-server,sudo") else {
        return;
    };
    lab.nodes = &["a", "b"];
    lab.on(
        "a",
        "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
         printf 'StrictHostKeyChecking accept-new\\nHost 10.9.0.13\\nUser pi\\n' >/root/.ssh/config",
    );
    HOSTS.iter().for_each(|host| install_package(&lab, host));
    trust_a(&lab, "c");
    refuses(&lab, "a", INIT, "b (10.9.0.12) has not joined: `ssh 10.9.0.12` fails");

    // b joins, but its member cannot run.
    trust_a(&lab, "b");
    let broken = "/etc/systemd/system/quorate-store@door.service.d";
    lab.on(
        "b",
        &format!("mkdir {broken}; printf '[Service]\\nEnvironment=PATH=/nowhere\\n' >{broken}/path.conf"),
    );
    for words in [
        "b (10.9.0.12) has not joined: quorate-store@door.service does not start",
        "needs etcd",
    ] {
        refuses(&lab, "a", INIT, words);
    }
    lab.on("b", &format!("rm -r {broken}; systemctl daemon-reload"));
    protects(&lab, INIT, 3);
    lab.survives(FLOATING[0], "installed", |lab, _, _| lab.power_off("b"));
    lab.power_on("b");
    lab.settle();

    lab.add_host("d");
    trust_a(&lab, "d");
    let add = "quorate node add d=10.9.0.14 --ssh";
    refuses(&lab, "a", add, "d (10.9.0.14) has not joined: a package is missing");
    install_package(&lab, "d");
    protects(&lab, add, 4);

    lab.on("a", "quorate backup /root/backups");
    for host in ["a", "b", "c", "d"] {
        destroy(&lab, host);
    }
    lab.on("b", "systemctl stop ssh");
    let restore = "quorate restore /root/backups --ssh";
    refuses(&lab, "a", restore, "b (10.9.0.12) has not joined");
    lab.on("b", "systemctl start ssh");
    protects(&lab, restore, 4);
    lab.survives(FLOATING[0], "restored", |lab, _, _| lab.power_off("d"));
}
