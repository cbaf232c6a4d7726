//! What an operator does on a running cluster: consoles, captures, the log, digests, resets.

use std::path::Path;
use std::process::Command;

use harness::by_seed;
use harness::lab::{Lab, Setup, StoreKind, guest};
use harness::process::Running;
use harness::terminal::Terminal;
use quorate_demo::topology::node;
use quorate_node::admin::{AdminError, Client};
use quorate_protocol::log::Button;

use harness::bulk;

/// `quorate console` with open ends; killed when dropped.
struct Console {
    _process: Running,
    terminal: Terminal,
}

impl Console {
    fn open(lab: &Lab, node: usize) -> Console {
        Console::of(lab.quorate(node, &["console"]))
    }

    fn of(mut command: Command) -> Console {
        let (_process, terminal) = Terminal::run(&node(0), &mut command);
        Console { _process, terminal }
    }
}

fn all_show(lab: &Lab, consoles: &[Console], text: &str) {
    let what = format!("every console to show {text:?}");
    let shown = || consoles.iter().all(|console| console.terminal.shows(text));
    lab.wait(&what, shown);
}

#[test]
fn consoles_and_resets() {
    let Some(lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let mut consoles = [Console::open(&lab, 0), Console::open(&lab, 1)];
    // What was shown before somebody connected is not lost; so everybody sees that the guest is up.
    all_show(&lab, &consoles, "net up");
    consoles[0].terminal.type_in("echo from-the-first\n");
    all_show(&lab, &consoles, "\nfrom-the-first"); // the answer: what is typed comes back behind the prompt
    consoles[1].terminal.type_in("help\n");
    all_show(&lab, &consoles, "resets the board");

    let boots = |lab: &Lab| {
        lab.wait_answering();
        lab.guest_counter("boots")
    };
    let before = boots(&lab);
    consoles[0].terminal.type_in("reboot\n");
    all_show(&lab, &consoles, "rebooting");
    lab.wait("the guest to boot again", || boots(&lab) == before + 1);
    lab.assert_digests_equal();

    lab.prints(2, &["reset"]);
    lab.wait("the guest to boot once more", || boots(&lab) == before + 2);
    lab.assert_digests_equal();
    bulk::upload(guest(80), &bulk::payload(100_000)).unwrap();
    lab.assert_digests_equal();
}

/// What tcpdump finds in a capture when asked for `filter`.
fn packets(file: &std::path::Path, filter: &str) -> usize {
    let output = Command::new("tcpdump")
        .args(["-n", "-r"])
        .arg(file)
        .arg(filter)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "tcpdump: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).lines().count()
}

#[test]
fn captures() {
    let Some(lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let node = lab.cluster.router.route().node.unwrap();
    let file = lab.cluster.node_directory(node).join("capture.pcapng");
    let mut capture = lab.quorate(node, &["capture", "--duration", "5"]);
    let mut capture = capture.arg(&file).spawn().unwrap();
    lab.wait("the capture to begin", || {
        std::fs::metadata(&file).is_ok_and(|metadata| metadata.len() > 0)
    });
    bulk::upload(guest(80), &bulk::payload(100_000)).unwrap();
    assert!(capture.wait().unwrap().success());
    let address = guest(0).ip();
    assert!(packets(&file, &format!("tcp and dst host {address}")) > 50);
    assert!(packets(&file, &format!("tcp and src host {address}")) > 10);
    assert_eq!(packets(&file, "ip and not host 203.0.113.10"), 0);
}

#[test]
fn the_log_can_be_read_while_it_grows() {
    for store in [StoreKind::BuiltIn, by_seed([StoreKind::Postgres, StoreKind::Sqlite])] {
        let Some(lab) = Lab::start(&Setup::on(store)) else {
            return;
        };
        let conversation = lab.converse();
        let long = || lab.cluster.status(0).is_some_and(|status| status.committed >= 20);
        lab.wait("a log of twenty entries", long);
        let tail = lab.prints(0, &["log", "tail", "-n", "20", "--json"]);
        let entries: Vec<serde_json::Value> = tail.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(entries.len() >= 20, "{tail}");
        let index = |entry: &serde_json::Value| entry["index"].as_u64().unwrap_or_else(|| panic!("{entry}"));
        assert!(
            entries.windows(2).all(|pair| index(&pair[1]) == index(&pair[0]) + 1),
            "{tail}"
        );
        let shown = lab.prints(1, &["log", "show", &index(&entries[0]).to_string(), "--json"]);
        let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
        // It says more, and nothing else.
        for (key, value) in entries[0].as_object().unwrap() {
            assert_eq!(&shown[key], value, "{key}: {shown}");
        }
        for command in [["log", "verify"], ["db", "check"]] {
            let report = lab.prints(2, &command);
            assert!(report.contains("entries of"), "{report}");
        }
        let digest = lab.prints(0, &["digest"]);
        assert_eq!(digest.trim().len(), digest.find(' ').unwrap() + 65, "{digest}");
        let status: serde_json::Value = serde_json::from_str(&lab.prints(1, &["status", "--json"])).unwrap();
        assert_eq!(
            (&status["node"], &status["readiness"]),
            (&"node1".into(), &"ready".into())
        );
        assert!(lab.prints(1, &["status"]).contains("readiness"));
        lab.assert_survived(conversation);
    }
}

/// Makes an operator's key, and returns its lines for cluster.toml.
fn key_of(name: &str, file: &Path) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let made = command
        .args(["key", "operator", "--name", name])
        .arg(file)
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    String::from_utf8(made.stdout).unwrap()
}

/// Whom the nodes take for operators.
fn wait_operators(lab: &Lab, names: &[&str]) {
    let are = |index| {
        lab.cluster
            .status(index)
            .is_some_and(|status| status.operators == names)
    };
    let what = format!("the operators to be {names:?}");
    lab.wait(&what, || lab.cluster.running().into_iter().all(are));
}

/// Restarts node `index` without operators in its settings.
fn restart_without_operators(lab: &mut Lab, index: usize, lines: &str) {
    let file = lab.cluster.node_directory(index).join("cluster.toml");
    let settings = std::fs::read_to_string(&file).unwrap();
    assert!(settings.contains(lines), "{settings}");
    std::fs::write(&file, settings.replace(lines, "")).unwrap();
    lab.cluster.terminate(index);
    lab.wait_for_end(index);
    lab.cluster.start_node(index).unwrap();
    lab.wait_answering();
}

#[test]
fn only_operators_type_and_reset() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name);
    let lines = key_of("alice", &file("alice"));
    assert_eq!(key_of("alice", &file("alice")), lines, "it is there already");
    key_of("mallory", &file("mallory"));
    let setup = Setup {
        cluster_extra: lines.clone().leak(),
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else {
        return;
    };
    wait_operators(&lab, &["alice"]);
    let command = |lab: &Lab, arguments: &[&str], key: Option<&str>| {
        let mut command = lab.quorate(1, arguments);
        command.env("HOME", folder.path()).env_remove("XDG_CONFIG_HOME");
        if let Some(key) = key {
            command.arg("--key").arg(file(key));
        }
        command
    };
    for (key, words) in [
        (None, "only an operator may do this (alice), and there is no key in"),
        (Some("mallory"), "is not that of an operator (alice)"),
    ] {
        let refused = command(&lab, &["reset"], key).output().unwrap();
        let text = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(77), "{text}");
        assert!(text.contains(words), "{text}");
    }
    // Whoever is root on the host asks the node itself.
    let unsigned = |lab: &Lab| {
        Client::connect(&lab.cluster.admin_socket(1))
            .unwrap()
            .press(Button::Reset, None)
    };
    assert!(matches!(unsigned(&lab), Err(AdminError::Refused(_))));

    let before = lab.guest_counter("boots");
    let boots = |lab: &Lab, boots| {
        let booted = || {
            lab.wait_answering();
            lab.guest_counter("boots") == boots
        };
        lab.wait("the guest to boot again", booted);
    };
    assert!(command(&lab, &["reset"], Some("alice")).status().unwrap().success());
    boots(&lab, before + 1);
    let consoles = [
        Console::of(command(&lab, &["console"], Some("alice"))),
        Console::of(command(&lab, &["console", "--watch"], None)),
    ];
    all_show(&lab, &consoles, "net up");
    let [mut alice, watching] = consoles;
    alice.terminal.type_in("echo signed\n");
    alice.terminal.type_in("echo again\n");
    all_show(&lab, &[alice, watching], "\nagain");
    let log = lab.log(0);
    assert!(log.contains("an operator presses a button") && log.contains("an operator types at the console"));
    let tail = lab.prints(0, &["log", "tail", "-n", "1000"]);
    assert!(tail.contains("alice types at serial port 0"), "{tail}");

    restart_without_operators(&mut lab, 0, &lines);
    wait_operators(&lab, &["alice"]);
    restart_without_operators(&mut lab, 2, &lines);
    wait_operators(&lab, &[]);
    unsigned(&lab).unwrap();
    boots(&lab, before + 2);
    lab.assert_digests_equal();
}
