//! What the operator is told, on hosts with the package and Postfix.

use std::net::TcpListener;
use std::time::Duration;

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout};
use harness::webhook::{Webhook, events};
use quorate_demo::topology::inside;

use crate::manual::steps;

/// Any message has come by then.
pub const MINUTE: Duration = Duration::from_secs(60);

pub fn recorded(lab: &Lab, host: &str, event: &str) -> usize {
    events(&lab.try_on(host, "quorate events --json").unwrap_or_default(), event).len()
}

/// Sets up mail to root and a webhook with the path `name`, or replaces them.
pub fn add_targets(lab: &Lab, name: &str) -> Webhook {
    let hook = Webhook::serve(inside("switch", || TcpListener::bind("10.9.0.254:0")).unwrap());
    lab.wait("the history", |lab| {
        HOSTS.iter().all(|host| recorded(lab, host, "history-begins") > 0)
    });
    lab.on(
        "c",
        &format!(
            "quorate notify add mail --mail root && echo {} | quorate notify add hook --webhook -",
            hook.url(name)
        ),
    );
    hook
}

/// How many mails on all hosts have this in their subjects.
pub fn mails(lab: &Lab, subject: &str) -> usize {
    let all = HOSTS
        .map(|host| std::fs::read_to_string(lab.root(host).join("var/mail/root")).unwrap_or_default())
        .concat();
    all.lines()
        .filter(|it| it.starts_with("Subject: [quorate] door: ") && it.contains(subject))
        .count()
}

fn start() -> Option<(Lab, Webhook)> {
    let mut lab = Lab::boot_with(Layout::Floating, "postfix")?;
    lab.nodes = &HOSTS[..2];
    lab.install();
    let hook = add_targets(&lab, "ops");
    Some((lab, hook))
}

fn warnings(lab: &Lab, host: &str) -> String {
    lab.on(host, "journalctl -q -p warning -t quorate")
}

#[test]
#[ignore = "make test-all"]
fn the_death_of_the_witness_of_the_quorum_and_of_all_power_is_told() {
    let Some((mut lab, hook)) = start() else { return };
    lab.on(
        "b",
        "quorate wait && quorate notify test && quorate notify set --backup-within off",
    );
    lab.wait("the tests", |lab| mails(lab, "this is a test") == 3);
    for host in HOSTS {
        assert_eq!(warnings(&lab, host), "");
        assert!(
            lab.on(host, "quorate check --plugin")
                .starts_with("QUORATE OK - door: any one host may fail")
        );
    }
    lab.timeout = MINUTE;
    lab.power_off("c");
    lab.wait("the mail", |lab| {
        mails(lab, "host c does not answer, and the machine is not protected") == 1
    });
    lab.wait("the journal", |lab| {
        warnings(lab, "b").contains("incident: host c does not answer")
    });
    assert_eq!(hook.messages("ops").len(), 1);
    lab.power_off("a");
    lab.wait("the last host", |lab| {
        hook.has_told("ops", "quorum-lost b") && mails(lab, "host b finds no quorum") == 1
    });
    assert!(
        lab.on("b", "quorate check --plugin; test $? = 2")
            .starts_with("QUORATE CRITICAL")
    );
    lab.power_off("b");
    lab.power_on("a");
    lab.wait("a node that waits", |lab| {
        lab.try_on("a", "quorate list")
            .is_ok_and(|it| it.contains("waiting for the database"))
    });
    ["b", "c"].iter().for_each(|host| lab.power_on(host));
    lab.settle();
    lab.wait("the end", |lab| {
        hook.has_told("ops", "protection-restored") && mails(lab, "resolved") > 0
    });
    println!("{}{}", lab.on("c", "quorate events"), lab.on("a", "cat /var/mail/root"));
    for event in [
        "host-lost c",
        "quorum-lost b",
        "paused",
        "resumed",
        "host-boot a",
        "host-boot b",
        "host-boot c",
        "host-back c",
    ] {
        assert_eq!(recorded(&lab, "c", event), 1, "{event}");
    }
}

#[test]
#[ignore = "make test-all"]
fn planned_work_sends_nothing_and_a_new_installation_runs_the_machines() {
    let Some((mut lab, hook)) = start() else { return };
    let [_, timer] = steps("how-to/operating", "Reboot the hosts in turn");
    lab.survives(FLOATING[0], "reboots in turn", |lab, _, _| {
        let mut before: Option<&str> = None;
        for host in HOSTS {
            lab.on(host, &format!("{timer} touch /run/reboot-required"));
            // Its turn comes while the host before it is still away.
            lab.on(host, "systemctl start --no-block quorate-reboot");
            // A command on a host that shuts down would hold its container up.
            let other = if host == "c" { "a" } else { "c" };
            before.inspect(|before| {
                lab.wait("a boot", |lab| {
                    recorded(lab, other, &format!("host-boot {before}")) == 1
                })
            });
            lab.wait("a shutdown", |lab| {
                recorded(lab, other, &format!("service-stop {host}")) > 0
            });
            before = Some(host);
        }
        lab.wait("the last boot", |lab| recorded(lab, "a", "host-boot c") == 1);
    });
    for host in ["a", "c"] {
        lab.on(
            host,
            "quorate wait && dpkg -r quorate && ! pgrep 'quorate|etcd' && dpkg -i /root/quorate.deb && quorate wait",
        );
    }
    lab.on("a", "systemctl restart quorate@door && quorate wait && quorate drill");
    std::thread::sleep(MINUTE * 2 / 3);
    let history = lab.on("a", "quorate events");
    println!("{history}{}", HOSTS.map(|host| warnings(&lab, host)).concat());
    assert_eq!(
        (hook.messages("ops"), mails(&lab, ""), recorded(&lab, "a", "paused")),
        (vec![], 0, 0),
        "{history}"
    );
}
