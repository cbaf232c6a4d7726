//! No command shows the guest's data to another user of its host, or what was typed to anybody. Every command has a row here.

use std::collections::BTreeSet;

use harness::hosts::Lab;
use harness::network::{HOSTS, Layout};

use crate::ledger::{Ledger, serves};
use crate::numbers::listed;

const TYPED: &str = "hunter-marker";
const NOBODY: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";
/// In this order, in a directory that all users can read.
const ROWS: &[(&str, &[&str])] = &[
    ("console", &["--timeout 1 <typed"]),
    ("capture", &["live.pcapng --duration 1"]),
    ("log tail", &["-n 1000", "-n 1000 --json"]),
    ("log show", &["$(cat entry)", "$(cat entry) --json"]),
    ("log verify", &[""]),
    ("snapshot create", &["one"]),
    ("snapshot list", &[""]),
    ("snapshot revert", &["one"]),
    ("snapshot delete", &["one"]),
    ("backup", &["backups"]),
    ("backup list", &["backups"]),
    ("backup verify", &["backups"]),
    ("backup mend", &["backups"]),
    (
        "replay",
        &[
            "--disk 0 --out disk.img",
            "--memory 0x7000:4096 --out memory.bin",
            "--capture past.pcapng",
            "--fork one --into fork",
            "--fork two --store sqlite:two.db",
        ],
    ),
    ("guest export", &["export", ". --format raw"]),
    (
        "boot",
        &["--cluster /etc/quorate/door/cluster.toml --until ] --quiet booted"],
    ),
    ("import", &["/root/ledger.img"]),
    ("key new", &["cluster.key"]),
    ("key node", &["node.key"]),
    ("key operator", &["operator.key"]),
    ("web enable", &[""]),
    ("web token", &[""]),
    ("web page", &[""]),
    ("config show", &["", "--json"]),
    ("config edit", &[""]),
    ("config apply", &[""]),
    ("guest apply", &[""]),
    ("guest resize", &["disk0 +1M"]),
    ("guest trim", &[""]),
    ("guest shutdown", &[""]),
    ("reset", &[""]),
    ("guest stop", &["--force"]),
    ("guest set", &["--ram 80M"]),
    ("screen", &[""]),
    ("guest cdrom", &["/root/ledger.img"]),
    ("guest start", &[""]),
    ("notify add", &["mail --mail root"]),
    ("notify set", &["--backup-within 26h"]),
    ("notify list", &[""]),
    ("notify remove", &["mail"]),
    ("digest", &[""]),
    ("digest diff", &["a"]),
    ("flows", &[""]),
    ("sql", &["'SELECT count(*) FROM log'"]),
    ("db check", &[""]),
    ("db migrate", &[""]),
    ("node list", &[""]),
    ("node undrain", &[""]),
    ("status", &["", "--json"]),
    ("list", &[""]),
    ("check", &["", "--json"]),
    ("check-config", &[""]),
    ("completions", &["bash"]),
    ("events", &["", "--json"]),
    ("db move", &["sqlite:/var/lib/quorate/door/moved.db"]),
    ("restore", &["backups --name copy --external 10.9.0.60"]),
];
/// The installation runs them.
const ALSO_RUN: [&str; 2] = ["init", "run"];
/// This guest has no agent and no screen, and its one host is not protected.
const MAY_FAIL: [&str; 6] = [
    "backup mend",
    "check",
    "digest diff",
    "guest cdrom",
    "guest trim",
    "screen",
];
/// They need further hosts, devices or versions, or end the machine, and name no file that they would create.
const LEFT_OUT: &str = "db recover, db remove, demo, destroy, drill, guest add-nic, guest reboot, invite, join, key change, \
    key generate, leave, node add, node drain, node readdress, node readmit, node remove, node replace, notify test, strict, upgrade, wait";

/// Those below `parent` that do something themselves.
fn commands(lab: &Lab, parent: &str) -> Vec<String> {
    let help = lab.on("a", &format!("quorate {parent} -h"));
    let mut below = listed(&help, "Commands:");
    below.retain(|name| *name != "help");
    let usage = help.lines().find(|line| line.starts_with("Usage:")).unwrap();
    let own = (!usage.contains("<COMMAND>")).then(|| parent.trim().to_owned());
    let below = below.iter().flat_map(|name| commands(lab, &format!("{parent} {name}")));
    own.into_iter().chain(below).collect()
}

#[test]
fn no_command_shows_the_guests_data_to_another_user() {
    let Some(mut lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    lab.nodes = &HOSTS[..1];
    let ledger = Ledger::prepare(&lab);
    lab.init_and_join();
    ledger.boots(&lab);
    let known = ROWS.iter().map(|row| row.0).chain(ALSO_RUN).chain(LEFT_OUT.split(", "));
    assert_eq!(
        BTreeSet::from_iter(commands(&lab, "")),
        known.map(str::to_owned).collect()
    );

    let warnings = || {
        let findings = lab.on("a", "quorate -m door check --json 2>/dev/null; true");
        ["none is recorded", "nobody is notified"].map(|words| findings.contains(words))
    };
    lab.wait("the warnings of a new machine", |_| warnings() == [true, true]);

    lab.on(
        "a",
        &format!("mkdir -m 755 /srv/out; echo {TYPED} | install -m 600 /dev/stdin /srv/out/typed"),
    );
    let at_work = |line: &str| lab.try_on("a", &format!("umask 022; cd /srv/out; export EDITOR=true; {line}"));
    let mut said = String::new();
    for (command, arguments) in ROWS.iter().flat_map(|row| row.1.iter().map(|it| (row.0, *it))) {
        serves(&lab, "a");
        let machine = if ["restore", "import", "boot"].contains(&command) {
            ""
        } else {
            "-m door"
        };
        let line = format!("quorate {machine} {command} {arguments} 2>&1");
        let printed = at_work(&format!("{line}; echo exit $?")).unwrap();
        assert!(
            printed.trim_end().ends_with("exit 0") || MAY_FAIL.contains(&command),
            "{line}: {printed}"
        );
        said += &printed;
        if command == "notify add" {
            assert_eq!(warnings(), [false, false]);
        }
        if command == "console" {
            let entry = format!(
                "quorate log tail -n 1000 --typed --json | grep {TYPED} | grep -o '\"index\":[0-9]*' | cut -d: -f2"
            );
            lab.wait("the typed text", |_| {
                at_work(&format!("umask 077; {entry} | grep . >entry")).is_ok()
            });
        }
    }
    said += &lab.on("a", "journalctl -o cat");
    assert!(!said.contains(TYPED), "{said}");
    let keys = lab.on("a", "cat /etc/quorate/door/root.key /etc/quorate/door/secrets/*.key");
    assert!(keys.lines().all(|key| !said.contains(key)), "{said}");

    assert!(
        at_work("quorate -m door capture typed --duration 1")
            .unwrap_err()
            .contains("exists")
    );
    assert_eq!(at_work("cat typed").unwrap().trim(), TYPED);

    // The debugger's port answers a stranger nothing, and goes on waiting for its user.
    let ask = "bash -c 'exec 3<>/dev/tcp/127.0.0.1/1234; printf \"+\\$?#3f\" >&3; head -c 2 <&3 2>/dev/null; echo .'";
    let debugger = format!(
        "(quorate -m door replay --gdb 1234 >/root/gdb 2>&1 &); until grep -q waiting /root/gdb; do sleep 0.1; done; {NOBODY} {ask}; {ask}"
    );
    assert_eq!(at_work(&debugger).unwrap(), ".\n+$.\n");

    // The list is root's, because a file may be open to whoever knows its name.
    let all = "find /srv/out /etc/quorate /var/lib/quorate /tmp /var/tmp -type f -o -type s";
    let open = format!(
        "{all} | {NOBODY} sh -c 'while read -r it; do [ ! -r \"$it\" ] && [ ! -w \"$it\" ] || echo \"$it\"; done'"
    );
    assert_eq!(lab.on("a", &open), "");
    assert!(lab.on("a", all).contains("/srv/out/fork/log.db"));
}
