//! The browser console in a real Chromium.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::certificates::Certificates;
use harness::lab::gray::{portable_tls_on, start_wrapped};
use harness::lab::{GuestKind, Lab, Setup, TIMEOUT};
use harness::terminal::Terminal;
use quorate_demo::topology::{PEERS, inside, node, output, peer_address};
use quorate_guest::settings::{create_key_file, read_operator_key};
use serde_json::json;

use crate::browser::{Browser, Page};

const LETTERS: &str = "abcdefghijklmnopqrstuvwxyz";
const DIGITS: &str = "01234567890123456789012345";

/// The certificate of all nodes, and the key of the operator alice.
struct Secrets {
    certificates: Certificates,
    folder: tempfile::TempDir,
}

impl Secrets {
    fn new() -> Secrets {
        let folder = tempfile::tempdir().unwrap();
        let names = [0, 1, 2].map(|index| format!("IP:{}", peer_address(index)));
        let certificates = Certificates::make(folder.path(), &names.join(","), "nobody");
        create_key_file(&folder.path().join("alice")).unwrap();
        Secrets { certificates, folder }
    }

    fn start(&self, setup: Setup, has_operator: bool) -> Option<(Lab, Browser)> {
        assert!(quorate_node::web::page::is_built(), "run `make web` first");
        let [certificate, key] = ["crt", "key"].map(|what| self.certificates.file("server", what));
        let mut extra = format!(
            "{}[web]\ncertificate = {certificate:?}\nkey_file = {key:?}\n",
            setup.cluster_extra
        );
        if has_operator {
            let key = read_operator_key(&self.folder.path().join("alice")).unwrap().public();
            extra += &format!("[[operator]]\nname = \"alice\"\nkey = \"{key}\"\n");
        }
        let lab = Lab::start(&Setup {
            cluster_extra: extra.leak(),
            ..setup
        })?;
        let knows = || {
            lab.cluster
                .status(0)
                .is_some_and(|status| status.operators.is_empty() != has_operator)
        };
        lab.wait("the operators", knows);
        Some((lab, Browser::start(&[certificate])))
    }

    fn token(&self, lab: &Lab, options: &[&str]) -> String {
        let key = self.folder.path().join("alice");
        let arguments = [&["web", "token", "--key", key.to_str().unwrap()], options].concat();
        lab.prints(0, &arguments).trim().to_owned()
    }
}

fn url(index: usize) -> String {
    format!("https://{}:8443", peer_address(index))
}

pub fn log_in(page: &Page, token: &str) {
    page.wait_for("the login", || page.value("document.activeElement.id") == "token");
    page.enter(token);
}

/// Ann and Bob, each at a node.
fn two_people<'a>(secrets: &Secrets, lab: &Lab, browser: &'a Browser, at: [usize; 2]) -> [Page<'a>; 2] {
    [("ann", at[0]), ("bob", at[1])].map(|(name, index)| {
        let page = browser.open(&url(index));
        log_in(&page, &secrets.token(lab, &["--name", name]));
        page.shows("#health", "3 of 3 nodes ready");
        page
    })
}

/// The node that `page` uses.
fn route(page: &Page) -> Option<usize> {
    let route = page.text("#route");
    (0..3).find(|index| route.ends_with(&node(*index)))
}

/// Ann types letters and Bob digits, in turn. In the middle, `fault` hits Ann's node. Returns this node.
fn type_through([ann, bob]: &[Page; 2], mut fault: impl FnMut(usize) -> Instant) -> usize {
    let mut used = None;
    ann.wait_for("a node", || {
        used = route(ann);
        used.is_some()
    });
    for at in 0..LETTERS.len() {
        ann.type_in(&LETTERS[at..=at]);
        bob.type_in(&DIGITS[at..=at]);
        if at == LETTERS.len() / 2 {
            fault(used.unwrap());
        }
    }
    ann.wait_for("another node", || route(ann).is_some_and(|now| Some(now) != used));
    used.unwrap()
}

/// Waits until the serial console has a line with `prefix`, and then each key of both once and in order.
fn shows_all_keys(page: &Page, prefix: &str) {
    page.wait_for(&format!("all keys after {prefix:?}"), || {
        let text = page.text("#serial");
        let lines = text.lines().filter_map(|line| Some(line.split_once(prefix)?.1.trim()));
        let keys: Vec<(String, String)> = lines.map(|line| line.chars().partition(char::is_ascii_digit)).collect();
        keys == [(DIGITS.to_owned(), LETTERS.to_owned())]
    });
}

#[test]
fn two_people_type_while_nodes_hang_and_die() {
    let secrets = Secrets::new();
    let Some((mut lab, browser)) = secrets.start(Setup::default(), false) else {
        return;
    };
    let pages = two_people(&secrets, &lab, &browser, [lab.follower(None), lab.sequencer()]);
    let [ann, bob] = &pages;
    ann.shows("#serial", "net up");
    // Bob waits until he sees Ann's last key, so that key must be a visible one.
    ann.type_in("help\recho hung:");
    bob.shows("#serial", "echo hung:");
    // What a node got while it hung reaches the log a second time when it wakes up.
    let hung = type_through(&pages, |index| lab.cluster.pause(index));
    shows_all_keys(ann, "echo hung:");
    lab.cluster.resume(hung);
    lab.wait_ready();

    ann.type_in("\recho killed:");
    bob.shows("#serial", "echo killed:");
    let killed = type_through(&pages, |index| lab.cluster.kill(index));
    for page in &pages {
        shows_all_keys(page, "echo killed:");
        shows_all_keys(page, "echo hung:");
        page.shows("#health", "2 of 3 nodes ready");
        page.shows(&format!("#nodes > :nth-child({})", killed + 1), "lost");
    }
    assert_eq!(ann.text("#serial").trim(), bob.text("#serial").trim());
    ann.photograph("serial");
    lab.assert_digests_equal();
    assert_eq!(lab.cluster.status(lab.sequencer()).unwrap().ignored, 0);

    ann.click("#slider", 0.01, 0.5);
    ann.shows("#moment", "ago");
    assert!(!ann.text("#stage").contains("killed"));
    ann.value("$('#slider').value = -0.1; $('#slider').oninput()");
    ann.shows("#serial-past", "echo killed");
    assert_eq!(*browser.exceptions.borrow(), [""; 0]);
}

#[test]
fn only_a_valid_token_opens_the_console() {
    let secrets = Secrets::new();
    let setup = Setup {
        nodes: 1,
        ..Setup::default()
    };
    let Some((lab, browser)) = secrets.start(setup, true) else {
        return;
    };
    unauthenticated_clients_get_only_the_page(&secrets);
    assert_eq!(
        lab.says(0, &["web", "token", "--key", "/nonexistent"]).0,
        77,
        "root is no operator"
    );

    assert_eq!(lab.says(0, &["--machine", "other", "web", "token"]).0, 65);
    time_travel_is_careful(&lab);

    // A node knows the pass of everybody who logs in, but not the key.
    let (watcher, typist) = (
        secrets.token(&lab, &["--view-only"]),
        secrets.token(&lab, &["--name", "bob"]),
    );
    let page = browser.open(&url(0));
    let pass_at = typist.rfind('.').unwrap();
    log_in(&page, &[&watcher[..pass_at], &typist[pass_at..]].concat());
    page.shows("#problem", "damaged");
    page.photograph("login");

    // Somebody who may only watch changes the page.
    page.value(
        "{ const parse = JSON.parse; JSON.parse = text => parse(text, (key, value) => key == 'may_type' || value) }",
    );
    log_in(&page, &watcher);
    page.shows("#serial", "net up");
    page.type_in("echo forbidden\r");
    page.shows("#notice", "does not allow this");

    let file = secrets.folder.path().join("console.html");
    let for_another_node = lab.prints(0, &["web", "page"]).replacen("=\"node0=", "=\"other=", 1);
    std::fs::write(&file, for_another_node).unwrap();
    let own = browser.open(&format!("file://{}", file.display()));
    log_in(&own, &typist);
    own.shows("#nodes > :first-child", "reload the page");
    own.shows("#serial", "net up");
    own.type_in("echo allowed\r");
    page.shows("#serial", "\nallowed");
    assert!(!page.text("#serial").contains("forbidden"));
    assert!(lab.log(0).contains("for bob)"), "{}", lab.log(0));

    // A node lies once, and the page recovers. Its requests take so long that the node's reports cross them.
    page.value(
        "{ const { send } = WebSocket.prototype;
           WebSocket.prototype.send = function (bytes) { setTimeout(() => send.call(this, bytes), 600) } }",
    );
    for (number, lie) in (0..).zip(["seen = 1e300", "seen = told.status.committed = 9e15", "status = {}"]) {
        page.value(&format!("{{ const parse = JSON.parse; window.lied = false; JSON.parse = text => {{ const told = parse(text);
            if (told.status && !lied) {{ told.{lie}; lied = true }} return told }}; window.repent = () => JSON.parse = parse }}"));
        page.wait_for("the lie", || page.value("lied && !!repent()") == true);
        own.type_in(&format!("echo lie{number}\r"));
        page.shows("#serial", &format!("\nlie{number}"));
        assert!(page.text("#serial").contains("\nallowed"), "{lie} has cost output");
    }

    page.call("Page.reload", json!({}));
    page.shows("#visitor", "view only");
    page.click("#logout", 0.5, 0.5);
    page.shows("#login", "Paste a token");
    // A token also ends while it is used. A slow host needs a longer one to get in at all.
    let was_in = ["3s", "10s", "30s"].into_iter().any(|valid| {
        page.value("$('#problem').textContent = ''");
        log_in(&page, &secrets.token(&lab, &["--for", valid]));
        let mut was_in = false;
        page.wait_for("the token to expire", || {
            was_in |= page.text("#machine") == "test";
            page.text("#problem").contains("expired")
        });
        was_in
    });
    assert!(was_in);
    assert_eq!(*browser.exceptions.borrow(), [""; 0]);
}

/// Presses the button that `selector` finds, and answers the page's question.
fn confirm(page: &Page, selector: &str, answer: &str) {
    page.value(&format!("$({selector:?}).scrollIntoView()"));
    page.click(selector, 0.5, 0.5);
    page.shows("#ask", "?");
    page.click(answer, 0.5, 0.5);
}

/// Those of a snapshot called `later` are left out.
fn places_of_controls(page: &Page) -> Vec<serde_json::Value> {
    let places = page.value(
        "$$('#console :is(button, input):not(#notice, [value=later])')
            .map(it => (box => `${it.id} ${it.textContent}: ${[box.x, box.y, box.width, box.height]}`)(it.getBoundingClientRect()))",
    );
    places.as_array().unwrap().clone()
}

/// For a while, the nodes' reports say that all hosts are slow and a node is lost, and that somebody creates a snapshot.
fn controls_stay_in_place(page: &Page) {
    let before = places_of_controls(page);
    page.value(
        "window.parse = JSON.parse;
         JSON.parse = text => {
             const report = parse(text), slow = ['disk', 'link'].map(part => ({ part, found: 'it takes long '.repeat(9) }));
             report.status?.health.forEach(host => host.ailments = slow);
             if (report.status) report.status.tolerance = { spare_hosts: -1, summary: 'it takes long '.repeat(40) };
             report.status?.nodes.push({ ...report.status.nodes[0], node: 'gone', state: 'lost-link' });
             report.snapshots?.push({ ...report.snapshots[0], name: 'later', complete: false });
             return report;
         }",
    );
    page.shows("#nodes", "it takes long");
    page.shows("#snapshot-list", "later");
    assert_eq!(places_of_controls(page), before);
    page.value("JSON.parse = parse");
    page.wait_for("true reports", || !page.text("#snapshot-list").contains("later"));
}

#[test]
fn a_token_has_a_right_for_each_control() {
    let secrets = Secrets::new();
    let setup = Setup {
        cluster_extra: crate::checkpoints::OFTEN,
        ..Setup::default()
    };
    let Some((lab, browser)) = secrets.start(setup, true) else {
        return;
    };
    let page = browser.open(&url(0));
    log_in(&page, &secrets.token(&lab, &["--allow", "power,snapshots"]));
    page.shows("#facts", "none known");
    page.shows("#facts", "s ago");
    lab.prints(1, &["backup", secrets.folder.path().join("backups").to_str().unwrap()]);
    page.shows("#facts", "on node1, ");
    let conversation = lab.converse();
    page.value("$('#details summary').click()");
    page.shows("#traffic .bytes_out", "kB/s");
    page.shows("#latency output", " ms");
    assert_eq!(conversation.finish().broken, None);

    page.click("#snapshot-name", 0.5, 0.5);
    page.enter("two words");
    page.shows("#notice", "1 to 64 letters");
    page.click("#notice", 0.5, 0.5);
    page.value("$('#snapshot-name').select()");
    page.enter("before-update");
    page.shows("#snapshot-list", "before-update");
    let places = places_of_controls(&page);
    let boots = lab.guest_counter("boots");
    // The second question opens before the browser reports that the first has closed.
    page.value("['#power > :nth-child(3)', '#no', '#power > :nth-child(4)'].forEach(it => $(it).click())");
    page.shows("#ask", "?");
    page.click("#yes", 0.5, 0.5);
    page.shows("#power > :enabled", "Start");
    assert_eq!(places_of_controls(&page), places, "while the guest is off");
    page.click("#power > :first-child", 0.5, 0.5);
    page.shows("#power > :enabled", "Shut down");
    lab.wait_answering();
    assert_eq!(lab.guest_counter("boots"), boots + 1);
    confirm(&page, "[name=revert]", "#yes");
    page.shows("#events", "the guest is reverted");
    page.shows("#events", "presses a button: force off");
    lab.wait_answering();
    assert_eq!(lab.guest_counter("boots"), boots);
    page.photograph("desk");
    controls_stay_in_place(&page);
    let phone = json!({ "width": 390, "height": 1500, "deviceScaleFactor": 1, "mobile": true });
    page.call("Emulation.setDeviceMetricsOverride", phone);
    page.wait_for("a phone's width", || page.value("document.body.scrollWidth") == 390);
    page.photograph("phone");
    controls_stay_in_place(&page);

    // Somebody without these rights changes the page.
    let other = browser.open(&url(1));
    other.value(
        "{ const parse = JSON.parse; JSON.parse = text => parse(text, (key, value) => key == 'power' || value) }",
    );
    log_in(&other, &secrets.token(&lab, &["--deny", "ages,graphs"]));
    other.shows("#events", "the guest boots");
    assert!(page.text("#events").contains("backup") && !other.text("#events").contains("backup"));
    assert!(!other.text("#facts").contains("ago") && !other.text("#facts").contains("Backup"));
    assert_eq!(other.text("#graphs") + &other.text("#snapshots"), "");
    confirm(&other, "#power > :nth-child(4)", "#yes");
    other.shows("#notice", "does not allow this");

    confirm(&page, "[name=delete]", "#yes");
    lab.wait("no snapshot", || {
        lab.prints(2, &["snapshot", "list"]).contains("no snapshots")
    });
    lab.assert_digests_equal();
    assert_eq!(*browser.exceptions.borrow(), [""; 0]);
}

/// It leaves the node its room, and executes only what the nodes have signed.
fn time_travel_is_careful(lab: &Lab) {
    let ask = |room: [&str; 2], time_ms: u64| {
        let mut command = lab.quorate(0, &["web", "past", room[0], room[1]]);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let process = quorate_demo::topology::spawn(&node(0), &mut command).unwrap();
        let _ = writeln!(
            process.stdin.as_ref().unwrap(),
            "{}",
            json!({ "seat": 0, "time_ms": time_ms })
        ); // it may have ended
        let output = process.wait_with_output().unwrap();
        (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
    };
    let (none, much) = ("0", &*u64::MAX.to_string());
    assert!(ask([much, none], 0).unwrap().contains("of memory"));
    assert!(ask([none, much], 0).unwrap().contains("of disk space"));
    let is_stored = || lab.cluster.status(0).is_some_and(|status| status.checkpoint.is_some());
    lab.wait("a checkpoint", is_stored);
    assert_eq!(ask([none, none], u64::MAX), None);
    // With another key in the settings, all that is in the database is a stranger's.
    let [key, settings] = ["node.key", "cluster.toml"].map(|name| lab.cluster.node_directory(0).join(name));
    let public = || read_operator_key(&key).unwrap().public().to_string();
    let old = public();
    std::fs::write(&key, "7".repeat(64)).unwrap();
    std::fs::write(
        &settings,
        std::fs::read_to_string(&settings).unwrap().replace(&old, &public()),
    )
    .unwrap();
    assert!(ask([none, none], u64::MAX).unwrap().contains("do not confirm it"));
}

fn unauthenticated_clients_get_only_the_page(secrets: &Secrets) {
    let ask = |from: &str, path: &str, header: &str| {
        let mut curl = Command::new("curl");
        curl.args([
            "-si",
            "--noproxy",
            "*",
            "-m",
            "10",
            "-H",
            header,
            &(url(0) + path),
            "--cacert",
        ]);
        let answer = output(from, curl.arg(secrets.certificates.file("ca", "crt"))).unwrap();
        String::from_utf8_lossy(&answer.stdout).into_owned()
    };
    for (path, header, wanted) in [
        ("/", "", "frame-ancestors 'none'"),
        ("/socket", "", "403 Forbidden"),
        ("/socket", "Origin: https://example.org", "403 Forbidden"),
        ("/socket", &format!("Origin: {}", url(0)), "400 Bad Request"),
        ("/%2e%2e/node.key", "", "404 Not Found"),
    ] {
        assert!(ask(PEERS, path, header).contains(wanted), "{path} {header}");
    }
    // One address gets a few places, and shuts out nobody else.
    let connect = |_| TcpStream::connect((peer_address(0), 8443)).unwrap();
    let mut idle: Vec<TcpStream> = inside(&node(0), || (0..100).map(connect).collect());
    assert_eq!(ask(&node(0), "/", ""), "");
    assert!(ask(PEERS, "/", "").contains("200 OK"));
    let mut answer = Vec::new();
    idle[0].set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    idle[0].write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    idle[0].read_to_end(&mut answer).unwrap();
    assert!(!answer.starts_with(b"HTTP"), "nothing is served without TLS");
}

/// Waits until the canvas in `view` has this colour near its lower right corner.
fn shows_colour(page: &Page, view: &str, [red, green, blue]: [u8; 3]) {
    let pixel = format!("[...$('{view} canvas').getContext('2d').getImageData(600, 400, 1, 1).data]");
    page.wait_for(&format!("{red}, {green}, {blue} in {view}"), || {
        page.value(&pixel) == json!([red, green, blue, 255])
    });
}

#[test]
fn two_people_share_a_screen_and_look_back() {
    const RED: [u8; 3] = [170, 0, 0];
    const BLUE: [u8; 3] = [0, 0, 170];
    let secrets = Secrets::new();
    let setup = Setup {
        guest: GuestKind::Shell,
        guest_extra: "screen = { width = 640, height = 480 }\n",
        ..Setup::default()
    };
    let Some((mut lab, browser)) = secrets.start(setup, true) else {
        return;
    };
    let mut console = Terminal::open(&lab, 0);
    console.wait_for("quorate# ", 5 * TIMEOUT);
    let pages = two_people(&secrets, &lab, &browser, [1, 2]);
    let [ann, bob] = &pages;
    let [to_screen, to_serial] =
        ["first", "last"].map(|tab| move || bob.click(&format!("#tabs > :{tab}-child"), 0.5, 0.5));
    let now_ms = |lab: &Lab| lab.cluster.status(lab.sequencer()).unwrap().agreed_time_ns / 1_000_000;

    // Two commands for the shell on the screen. The guest also prints type, code and value of the pointer's events.
    to_serial();
    bob.enter(
        r#"echo 'printf "\033[4$1m\033[2J\033[H"' >/bin/paint; echo 'echo "${0#/bin/}s $1" >/dev/console' >/bin/say"#,
    );
    bob.enter("busybox chmod +x /bin/paint /bin/say");
    bob.enter("exec 3</dev/input/$(cd /sys/class/input; grep -l tablet event*/device/name | cut -d/ -f1)");
    bob.enter("echo is-$((7*7)); while dd bs=24 count=1 <&3 2>/dev/null | od -An -tx2; do :; done");
    bob.shows("#serial", "is-49");
    ann.type_in("paint 1\r");
    shows_colour(ann, "#screen .frame", RED);
    let red_ms = now_ms(&lab);
    ann.click("#screen .frame canvas", 0.26, 0.77);
    for event in ["0003 0000 21", "0003 0001 62", "0001 0110 0001", "0001 0110 0000"] {
        bob.shows("#serial", event);
    }
    ann.wait_for("time to pass", || now_ms(&lab) > red_ms + 3000);

    to_screen();
    ann.type_in("paint 2\rsay ");
    shows_colour(bob, "#screen .frame", [0, 170, 0]);
    settle(ann);
    type_through(&pages, |index| lab.cluster.kill(index));
    settle(bob);
    ann.type_in("\r");
    ann.photograph("screen");
    to_serial();
    shows_all_keys(bob, "says ");
    ann.type_in("paint 4\r");
    shows_colour(ann, "#screen .frame", BLUE);
    lab.assert_digests_equal();

    let slide = |back_ms: u64| {
        ann.value(&format!(
            "$('#slider').value = -{back_ms} / 1000; $('#slider').oninput()"
        ))
    };
    slide(now_ms(&lab) - red_ms - 2000);
    shows_colour(ann, "#screen-past", RED);
    ann.photograph("past");
    ann.click("#live", 0.5, 0.5);
    shows_colour(ann, "#screen .frame", BLUE);
    slide(100);
    shows_colour(ann, "#screen-past", BLUE);
    assert_eq!(*browser.exceptions.borrow(), [""; 0]);
}

/// Waits until the log has all that was typed at `page`.
fn settle(page: &Page) {
    page.wait_for("the log to have all input", || {
        page.value("$('#route').dataset.input") == "confirmed"
    });
}

#[test]
#[ignore = "starts another cluster and browser: make test-all"]
fn the_screen_follows_the_mode_of_a_vga() {
    let secrets = Secrets::new();
    let Some((lab, browser)) = secrets.start(crate::systems::setup("grub", 64), false) else {
        return;
    };
    let talk = |typed, shown| crate::systems::talk(&lab, 1, typed, shown);
    let page = browser.open(&url(0));
    log_in(&page, &secrets.token(&lab, &[]));
    let has_width = |width: u16| page.wait_for("the size", || page.value("$('#screen .frame canvas').width") == width);
    talk("", "grub>");
    has_width(720);
    // A VBE mode of 800 x 600, in which colour 0 is red. The BIOS has room for 15 keys, so the test waits for their echo.
    for line in [
        "function vbe { outw 0x1ce $1; outw 0x1cf $2; }",
        "function mode { vbe 1 800; vbe 2 600; vbe 4 1; }",
        "function red { outb 0x3c8 0; for v in 63 0 0; do outb 0x3c9 $v; done; }",
        "function again { outb 0x64 0xfe; }",
    ] {
        for start in (0..line.len()).step_by(12) {
            let end = line.len().min(start + 12);
            talk(&line[start..end], line[..end].trim_end());
        }
        talk("\n", "");
    }
    talk("mode\n", "");
    has_width(800);
    talk("red\n", "");
    shows_colour(&page, "#screen .frame", [255, 0, 0]);
    talk("again\n", "grub>");
    has_width(720);
}

/// The browser talks to a node with the portable TLS, and others load their new keys with the usual one.
#[test]
fn one_command_turns_the_console_on() {
    let Some((mut lab, _files)) = start_wrapped(Setup::default(), &portable_tls_on(1)) else {
        return;
    };
    lab.fails(0, &["web", "token"], 78, "quorate web enable");
    let taken = inside(&node(2), || std::net::TcpListener::bind("0.0.0.0:8443")).unwrap();
    let named = ["web", "enable", "--port", "8443"];
    lab.fails(1, &named, 78, "if port 8443 is in use there");
    drop(taken);
    let token = lab.prints(1, &["web", "enable"]);
    let config = quorate_guest::settings::Config::in_force(&lab.cluster.node_directory(1).join("node.toml")).unwrap();
    let made = quorate_node::web::certificate::SelfSigned::of(&config, config.cluster.web.as_ref().unwrap()).unwrap();
    // It trusts the certificate of before the restart.
    let (browser, fingerprint) = (Browser::start(&[&made.file]), made.fingerprint().unwrap());
    lab.cluster.kill(1);
    lab.cluster.start_node(1).unwrap();
    lab.wait_answering();
    assert_eq!(made.fingerprint(), Some(fingerprint));
    let page = browser.open(&url(1));
    log_in(&page, token.trim());
    page.shows("#health", "3 of 3 nodes ready");
    page.wait_for("each host's free space", || {
        page.text("#nodes").matches("B free").count() == 3
    });
    assert_eq!(page.value("document.getElementById('snapshots').hidden"), false);
}
