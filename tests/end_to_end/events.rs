//! The history and its messages, without systemd. `tests/lab/events.rs` has Postfix and the package.

use std::net::TcpListener;
use std::process::{Command, Stdio};

use harness::certificates::Certificates;
use harness::lab::Lab;
use harness::lab::gray::{portable_tls_on, start_wrapped};
use harness::lab::guests::in_default_guest;
use harness::lab::{Setup, StoreKind};
use harness::shell::sh;
use harness::webhook::{Webhook, events};
use quorate_demo::topology::{PEERS, inside, node};
use serde_json::Value;

/// It tries to be a header, the end of a mail, JSON, a mention, a command and a colour.
const ODD: &str = "x\r\nBcc: y\n.\n\",<!channel>$(id)\x1b[31mü";
const SHOWN: &str = "x  Bcc: y . \",<!channel>$(id) [31mü";

/// The last such event, as soon as `host` has one.
pub fn event(lab: &Lab, host: usize, name: &str) -> Value {
    let mut found = None;
    lab.wait(name, || {
        let printed = lab.quorate(host, &["events", "--json"]).output().unwrap().stdout;
        found = events(&String::from_utf8(printed).unwrap(), name).pop();
        found.is_some()
    });
    found.unwrap()
}

fn webhook() -> Webhook {
    Webhook::serve(inside(PEERS, || TcpListener::bind("10.9.0.254:0")).unwrap())
}

fn on_host(lab: &Lab, host: usize, words: &str) -> (i32, String) {
    lab.says(host, &Vec::from_iter(words.split(' ')))
}

fn a_lost_host_is_told_and_remembered(setup: &Setup) {
    let Some(mut lab) = Lab::start(setup) else { return };
    let (hook, lost) = (webhook(), lab.sequencer());
    let (other, name) = ((lost + 1) % 3, node(lost));
    event(&lab, lost, "history-begins");
    for path in ["hangs", "ops"] {
        lab.prints(
            lost,
            &[
                "notify",
                "add",
                path,
                "--webhook",
                &hook.url(path),
                "--header",
                "Token: secret",
            ],
        );
    }
    assert_eq!(on_host(&lab, other, "wait --timeout 2m").0, 0);
    let conversation = lab.converse();
    lab.power_off(lost);
    lab.wait("the message", || {
        hook.has_told("ops", &format!("host-lost {name}")) && !hook.posted("hangs").is_empty()
    });
    lab.goes_on(&conversation);
    assert_eq!(conversation.finish().broken, None);
    let failover = event(&lab, other, &format!("failover {name}"));
    assert!(
        failover["cause"] != "handover" && failover["silence_ms"].as_u64() > Some(0),
        "{failover}"
    );
    assert_eq!(on_host(&lab, other, "wait --timeout 1").0, 75);
    let (code, line) = on_host(&lab, other, "check --plugin");
    assert!(
        [1, 2].contains(&code) && line.ends_with("| spare_hosts=0;1:;0:\n") && line.lines().count() == 1,
        "{line}"
    );
    for words in ["check --plugin --warning 3", "check --plugin -t 0.001"] {
        let (code, line) = on_host(&lab, other, words);
        assert!(code == 3 && line.starts_with("QUORATE UNKNOWN"), "{line}");
    }
    assert!(on_host(&lab, other, "node drain").1.contains("do not stop this host"));

    let others = [other, (other + 1) % 3];
    others.into_iter().for_each(|host| lab.power_off(host));
    let directory = lab.cluster.node_directory(other);
    sh(&format!(
        "find {} -name '*.day1' -exec sed -i s/host-lost/host-lust/ {{}} +; sleep 4",
        directory.display()
    ));
    (0..3).for_each(|host| lab.power_on(host));
    for host in 0..3 {
        event(&lab, host, &format!("host-back {name}"));
        assert!(event(&lab, host, "resumed")["lasted_ms"].as_u64() >= Some(4000));
        let said = ["events", "notify list --json", "status --json"].map(|words| on_host(&lab, host, words).1);
        assert!(said[0].contains("root runs `quorate notify add ops"), "{}", said[0]);
        assert!(!(said.concat() + &lab.log(host)).contains("secret"));
    }
    assert_eq!(event(&lab, lost, &format!("repair {}", node(other)))["data"], "history");
    println!("{}", on_host(&lab, 0, "events").1);
    lab.assert_digests_equal();
}

#[test]
fn a_lost_host_is_told_and_remembered_after_a_loss_of_all_power() {
    a_lost_host_is_told_and_remembered(&Setup::floating());
}

#[test]
#[ignore = "make test-all"]
fn so_it_is_beside_a_database() {
    a_lost_host_is_told_and_remembered(&Setup::floating().with_store(StoreKind::Postgres));
}

#[test]
#[ignore = "make test-all"]
fn text_stays_text_for_each_kind_of_target() {
    let files = tempfile::tempdir().unwrap();
    let (at, certificates) = (
        files.path().display(),
        Certificates::make(files.path(), "IP:10.9.0.254", "nobody"),
    );
    // No proxy listens there, so only a webhook that avoids it works.
    let proxy = "HTTPS_PROXY=http://10.9.0.254:1 NO_PROXY=10.9.0.254,10.9.0.253";
    let lines = format!("export SSL_CERT_FILE={at}/ca.crt {proxy}\n{}", portable_tls_on(1));
    let Some((lab, _files)) = start_wrapped(Setup::floating(), &lines) else {
        return;
    };
    let (hook, [certificate, key]) = (webhook(), ["crt", "key"].map(|what| certificates.file("server", what)));
    let mut socat = Command::new("socat");
    socat.arg(format!(
        "OPENSSL-LISTEN:443,fork,verify=0,cert={},key={}",
        certificate.display(),
        key.display()
    ));
    let mut tls = inside(PEERS, || {
        socat.arg(format!("TCP:{}", hook.address)).stderr(Stdio::null()).spawn()
    })
    .unwrap();
    std::fs::write(
        files.path().join("script"),
        format!("#!/bin/sh\ncat >/dev/null; printf '%s\\n' $# \"$2\" >>{at}/told"),
    )
    .unwrap();
    sh(&format!(
        "install {at}/script {at}/page; ip -n {PEERS} link set lo up; ip -n {PEERS} addr add 10.9.0.253/24 dev br0"
    ));
    event(&lab, 0, "history-begins");
    for (url, fault) in [
        (&*hook.url("moved"), "301"),
        (&hook.url("busy"), "429 Too Many Requests: slow down"),
        ("https://10.9.0.253/secret", "certificate"),
        (&hook.url("hangs"), "15 s"),
    ] {
        lab.prints(0, &["notify", "add", "page", "--webhook", url]);
        let (code, said) = on_host(&lab, 1, "notify test");
        assert!(
            code == 75 && said.lines().filter(|it| it.contains(fault)).count() == 3 && !said.contains("secret"),
            "{said}"
        );
    }
    lab.prints(1, &["notify", "add", "page", "--command", &format!("{at}/page")]);
    let formats = ["json", "ntfy", "slack", "gotify", "discord", "teams", "telegram"];
    for format in formats {
        lab.prints(
            2,
            &[
                "notify",
                "add",
                format,
                "--webhook",
                &format!("https://ann:b%40d@10.9.0.254/{format}?chat_id=7"),
                "--format",
                format,
            ],
        );
    }
    assert_eq!(lab.prints(0, &["notify", "test"]).matches("sent").count(), 24);
    lab.prints(1, &["notify", "add", "busy", "--webhook", &hook.url("busy")]);
    let requests = hook.posted("busy").len();
    assert_ne!(lab.says(1, &["backup", &format!("/proc/{ODD}")]).0, 0);
    let (told, find) = (files.path().join("told"), |format| {
        hook.posted(format).into_iter().find(|it| it.body.contains("Bcc"))
    });
    lab.wait("all", || {
        formats.iter().all(|it| find(it).is_some()) && std::fs::read_to_string(&told).unwrap().contains(SHOWN)
    });
    let [json, ntfy, slack, gotify, discord, teams, telegram] = formats.map(|it| find(it).unwrap());
    let field = |body: &str, key: &str| {
        let all: Value = serde_json::from_str(body).unwrap();
        all.pointer(&format!("/{key}")).unwrap().as_str().unwrap().to_owned()
    };
    for (posted, key) in [(&gotify, "message"), (&discord, "content"), (&telegram, "text")] {
        assert!(field(&posted.body, key).contains(SHOWN), "{posted:?}");
    }
    assert!(discord.body.contains(r#""allowed_mentions":{"parse":[]}"#) && field(&telegram.body, "chat_id") == "7");
    assert!(field(&teams.body, "attachments/0/content/body/0/inlines/0/text").starts_with("[quorate] test: a backup"));
    assert!(field(&json.body, "body").contains(SHOWN) && field(&slack.body, "text").contains("&lt;!channel&gt;"));
    assert!(ntfy.body.contains(SHOWN) && !ntfy.head.contains("Bcc"));
    assert!(
        ntfy.head.contains("title: [quorate] test: a backup on node1") && ntfy.head.contains("Basic YW5uOmJAZA=="),
        "{ntfy:?}"
    );
    lab.prints(1, &["backup", &format!("{at}/backups")]);
    lab.wait("the end", || hook.has_told("json", "backup-works node1"));
    assert_eq!(hook.posted("busy").len(), requests + 1);
    tls.kill().and_then(|()| tls.wait()).unwrap();
}

#[test]
#[ignore = "make test-all"]
fn the_work_the_panic_and_the_reboot_of_a_pc_are_recorded() {
    let guest = harness::lab::busy::BusyGuest::new(512);
    let Some(lab) = guest.start(1) else { return };
    let used = |command| {
        let before = lab.whole_status(0).unwrap().usage.unwrap();
        in_default_guest(command);
        let after = lab.whole_status(0).unwrap().usage.unwrap();
        let percent = 100 * (after.busy_us - before.busy_us) / (after.passed_us - before.passed_us);
        [
            percent,
            (after.read_bytes - before.read_bytes) >> 20,
            (after.written_bytes - before.written_bytes) >> 20,
        ]
    };
    let [disk, idle, busy] = [
        "dd if=/dev/urandom of=/root/x bs=1M count=20 oflag=direct; dd if=/root/x of=/dev/null bs=1M iflag=direct",
        "sleep 8",
        "for _ in $(seq $(nproc)); do timeout 8 sh -c 'while :; do :; done' & done; wait",
    ]
    .map(used);
    assert!(
        disk[1] >= 20 && disk[2] >= 20 && idle[0] < 40 && busy[0] > 70,
        "{disk:?} {idle:?} {busy:?}"
    );
    in_default_guest("echo 0 >/proc/sys/kernel/panic; (sleep 1; echo c >/proc/sysrq-trigger) >/dev/null 2>&1 &");
    assert!(
        event(&lab, 0, "guest-panic")["why"]
            .as_str()
            .unwrap()
            .contains("sysrq triggered crash")
    );
    lab.prints(0, &["reset"]);
    event(&lab, 0, "guest-recovered");
    assert_eq!(lab.cluster.status(0).unwrap().crash, None);
}
