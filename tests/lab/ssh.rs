//! `--ssh` with OpenSSH: one command on one host installs, extends and restores a machine.

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout};

use crate::manual::{destroy, install_package};
use crate::procedures::refuses;

const INIT: &str = "quorate init door --node a=10.9.0.11 --node b=10.9.0.12 --witness c=10.9.0.13 --external 10.9.0.50 --forward all \
                    --guest /root/guest.toml --ssh";

/// Three hosts with the package, of which a has a key for ssh.
fn prepare() -> Option<Lab> {
    let lab = Lab::boot_with(Layout::Floating, "openssh-server,sudo")?;
    lab.on(
        "a",
        "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
         printf 'StrictHostKeyChecking accept-new\\nHost 10.9.0.13\\nUser pi\\n' >/root/.ssh/config",
    );
    HOSTS.iter().for_each(|host| install_package(&lab, host));
    Some(lab)
}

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
#[ignore = "make test-all"]
fn the_advice_for_mistyped_addresses_leads_to_a_protected_machine() {
    let Some(lab) = prepare() else { return };
    ["b", "c"].iter().for_each(|host| trust_a(&lab, host));
    let mistyped = INIT
        .replace("10.9.0.12", "10.9.0.22")
        .replace("--witness c=10.9.0.13", "--node c=10.9.0.33");
    refuses(&lab, "a", &mistyped, "quorate node replace NAME=ADDRESS --ssh");
    refuses(&lab, "a", "quorate node replace b=10.9.0.12 --ssh", "b cannot join yet");
    lab.on("a", "systemctl restart --no-block quorate@door");
    lab.wait("the new address", |lab| {
        lab.try_on("a", "quorate config show | grep 10.9.0.12").is_ok() && lab.status("a").is_some()
    });
    refuses(&lab, "a", "quorate node replace b --ssh", "door is not protected");
    protects(&lab, "quorate node replace c=10.9.0.13 --ssh", 3);
}

#[test]
#[ignore = "make test-all"]
fn one_command_installs_extends_and_restores() {
    let Some(mut lab) = prepare() else { return };
    lab.nodes = &["a", "b"];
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
    refuses(&lab, "a", "quorate node replace d --ssh", "d works at 10.9.0.14");
    refuses(&lab, "a", INIT, "already has a machine");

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
