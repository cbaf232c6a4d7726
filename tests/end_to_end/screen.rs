//! People at the guest's screens, with TigerVNC and with gtk-vnc, the viewer of virt-manager. Both run on a real X server.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::by_seed;
use harness::certificates::Certificates;
use harness::lab::{GuestKind, Lab, Setup, TIMEOUT};
use harness::process::Running;
use harness::terminal::Terminal;
use harness::viewer::Viewer;
use quorate_demo::topology::{self, node};
use quorate_node::screen::socket_path;

const PASSWORD: &str = "a long password";
const WIDTH: usize = 648;
/// What the guest writes to a screen again and again, a word for each 64 rows: tiles of 1, 2, 3, 7 and 27 colours.
const WORDS: [&str; 5] = ["a0z", "a0zz0a0", "z0", "a0zA9Z", "abcdefghijklmnopqrstuvwxyz"];
const BAND_BYTES: usize = WIDTH * 64 * 4;

/// Starts `command` on the host of node 1.
fn launch(command: &mut Command) -> Running {
    Running::on(&node(1), command.stdout(Stdio::piped()))
}

fn first_line(of: &mut Running) -> String {
    let mut lines = BufReader::new(of.0.stdout.as_mut().unwrap()).lines();
    lines.next().unwrap().unwrap()
}

/// An X server whose screen is a file.
struct Desktop {
    _server: Running,
    display: String,
    folder: PathBuf,
}

impl Desktop {
    const WIDTH: usize = 800;
    const HEIGHT: usize = 600;

    fn start(folder: &Path) -> Desktop {
        // Only the abstract socket, which belongs to the network namespace.
        let options = "-displayfd 1 -nolisten unix -noreset -nocursor -screen 0 800x600x24 -fbdir";
        let mut server = launch(Command::new("Xvfb").args(options.split(' ')).arg(folder));
        Desktop {
            display: format!(":{}", first_line(&mut server)),
            _server: server,
            folder: folder.to_owned(),
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut words = line.split(' ');
        let mut command = Command::new(words.next().unwrap());
        command.args(words).current_dir(&self.folder);
        command
            .env("DISPLAY", &self.display)
            .env("HOME", &self.folder)
            .env("NO_AT_BRIDGE", "1");
        command.env("VNC_USERNAME", "anybody").env("VNC_PASSWORD", PASSWORD);
        command
    }

    /// Whether a window shows all that the guest has [painted](paint), with colours that are off by `error` at most.
    fn shows_painting(&self, error: u8) -> bool {
        let file = std::fs::read(self.folder.join("Xvfb_screen0")).unwrap();
        let shown = file[file.len() - Self::WIDTH * Self::HEIGHT * 4..].as_chunks::<4>().0;
        let painted = WORDS
            .map(|word| format!("{word}\n").repeat(BAND_BYTES)[..BAND_BYTES].to_owned())
            .concat();
        let painted = painted.as_bytes().as_chunks::<4>().0;
        let is_at = |corner: usize, place: usize| {
            let pixel = shown.get(corner + place / WIDTH * Self::WIDTH + place % WIDTH);
            pixel.is_some_and(|pixel| (0..3).all(|colour| pixel[colour].abs_diff(painted[place][colour]) <= error))
        };
        let corner = (0..shown.len()).find(|corner| is_at(*corner, 0));
        corner.is_some_and(|corner| (0..painted.len()).all(|place| is_at(corner, place)))
    }

    /// Starts a viewer, which must show the painting. Then somebody types a command there, with an arrow key, and the guest runs it.
    fn uses(&self, lab: &Lab, console: &mut Terminal, viewer: &str, error: u8) {
        let wait = |shown| lab.wait(viewer, || self.shows_painting(error) == shown);
        let running = launch(&mut self.command(viewer));
        wait(true);
        let run = |line, last: &str| {
            let output = topology::output(&node(1), self.command(line).arg(last)).unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        let place = run("xdotool mousemove 300 300 click 1", "getmouselocation");
        run("xdotool windowfocus", place.trim().rsplit(':').next().unwrap());
        run("xdotool type", "echo Hi_$((6*7)) >/dev/consoe");
        run("xdotool key Left l", "Return");
        console.wait("Hi_42");
        drop(running);
        wait(false);
    }
}

/// Three nodes, and the guest's shell.
fn start(setup: Setup) -> Option<(Lab, Terminal)> {
    let lab = Lab::start(&setup)?;
    let mut console = Terminal::open(&lab, 0);
    console.wait_for("quorate# ", 5 * TIMEOUT);
    Some((lab, console))
}

fn sit_down(lab: &Lab, index: usize, seat: u8) -> Viewer {
    Viewer::connect(&socket_path(&lab.cluster.node_directory(index), seat))
}

/// Lets the guest paint the screen of seat 1.
fn paint(viewer: &mut Viewer) {
    let words = WORDS.join(" ");
    viewer.type_in("echo 0,0 >/sys/class/graphics/fb1/pan\n");
    viewer.type_in(&format!(
        "for w in {words}; do busybox yes $w | head -c {BAND_BYTES}; done >/p; dd if=/p of=/dev/fb1 bs=1M\n"
    ));
}

#[test]
fn people_use_screens_at_all_nodes_and_one_node_dies() {
    let folder = tempfile::tempdir().unwrap();
    let certificates = Certificates::make(folder.path(), "IP:127.0.0.1", "nobody");
    let password = folder.path().join("password");
    std::fs::write(&password, format!("{PASSWORD}\n")).unwrap();
    std::fs::set_permissions(&password, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let [certificate, key] = ["crt", "key"].map(|what| certificates.file("server", what));
    let files = format!("certificate = {certificate:?}\nkey_file = {key:?}\npassword_file = {password:?}\n");
    let setup = Setup {
        guest: GuestKind::Shell,
        guest_extra: "screen = { width = 648, height = 410, seats = 2 }\n",
        node_extra: format!("[vnc]\nlisten = \"127.0.0.1:5900\"\n{files}").leak(),
        ..Setup::default()
    };
    let Some((mut lab, mut console)) = start(setup) else {
        return;
    };
    let (mut alice, mut bob) = (sit_down(&lab, 0, 0), sit_down(&lab, 2, 0));
    paint(&mut alice);

    let connect = |_| TcpStream::connect("127.0.0.1:5901").unwrap();
    let mut unauthenticated_clients: Vec<_> = topology::inside(&node(1), || (0..40).map(connect).collect());
    unauthenticated_clients[0]
        .set_read_timeout(Some(Duration::from_secs(30)))
        .unwrap();
    unauthenticated_clients[0].read_to_end(&mut Vec::new()).unwrap(); // it had to make room

    let desktop = Desktop::start(folder.path());
    let tiger = "xtigervncviewer -AlertOnFatalError=0 -ReconnectOnError=0 -MenuKey= -X509CA=ca.crt 127.0.0.1::5901";
    let refused = topology::output(&node(1), desktop.command(tiger).env("VNC_PASSWORD", "a wrong guess")).unwrap();
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("wrong password"),
        "{refused:?}"
    );
    desktop.uses(&lab, &mut console, tiger, 0);
    let few_colours = format!("{tiger} -AutoSelect=0 -FullColor=0 -LowColorLevel=2");
    desktop.uses(&lab, &mut console, &few_colours, 43);
    let socket = socket_path(&lab.cluster.node_directory(2), 1);
    desktop.uses(&lab, &mut console, &format!("gvncviewer {}", socket.display()), 0);

    // Bob holds Ctrl while checkpoints are taken, and then his node dies. The guest prints type, code and value of each event.
    console
        .type_in("exec 3</dev/input/$(cd /sys/class/input; grep -l 'keyboard 0' event*/device/name | cut -d/ -f1); ");
    console.type_in("echo $((7*7)); while dd bs=24 count=1 <&3 2>/dev/null | od -An -tx2; do :; done\n");
    console.wait("49");
    bob.key(0xffe3, true);
    console.wait("0001 001d 0001 0000");
    lab.wait_for_checkpoint();
    lab.cluster.kill(2);
    console.wait("0001 001d 0000 0000");
    alice.type_in("printf '\\033c%40s' X\n");
    lab.bring_up(&[2]);
    sit_down(&lab, 2, 0).wait_until(|bob| bob.has_letter(39) && !bob.has_letter(0));
    lab.assert_digests_equal();
}

#[test]
fn only_an_operator_types_at_a_screen() {
    let folder = tempfile::tempdir().unwrap();
    let (key, socket) = (folder.path().join("key"), folder.path().join("vnc.sock"));
    let mut make_key = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let listed = make_key.args(["key", "operator"]).arg(&key).output().unwrap().stdout;
    let setup = Setup {
        guest: by_seed([GuestKind::PcShell, GuestKind::Shell]),
        guest_extra: "screen = { device = \"virtio-gpu\", width = 648, height = 410, seats = 2 }\n",
        cluster_extra: String::from_utf8(listed).unwrap().leak(),
        node_extra: "[limits]\npending_max = 16\n",
        nodes: 2,
        ..Setup::default()
    };
    let Some((lab, mut console)) = start(setup) else { return };
    let mut unauthenticated = sit_down(&lab, 1, 0);
    assert!(unauthenticated.title.contains("view only"), "{}", unauthenticated.title);
    unauthenticated.type_in("echo intruder >/dev/console\n");
    assert_eq!(lab.says(1, &["screen", "--key", "none"]).0, 77);

    let mut relay = launch(
        lab.quorate(1, &["screen", "--seat", "1", "--key"])
            .args([&key, &socket]),
    );
    assert!(first_line(&mut relay).contains("vncviewer"));
    let mut operator = Viewer::connect(&socket);
    paint(&mut operator);
    Desktop::start(folder.path()).uses(&lab, &mut console, "xtigervncviewer -MenuKey= ./vnc.sock", 0);
    // While the store takes nothing, more keys come than the node has room for.
    lab.without_store(|| {
        lab.wait("the node to have no room", || {
            operator.type_in(" ");
            lab.cluster.status(1).is_some_and(|it| it.pending_inputs >= 8) // viewers get half of `pending_max`
        });
        operator.type_in("printf '\\033c%40s' X\n");
    });
    unauthenticated.wait_until(|screen| screen.has_letter(39) && !screen.has_letter(0));
    assert!(!console.shows("intruder"));
    lab.assert_digests_equal();
}
