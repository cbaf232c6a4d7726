//! Guests that a released program runs come to this program. The processors of commit d552e9f compute otherwise, and those of
//! later releases the same.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::lab::busy::BusyGuest;
use harness::lab::guests::{built_with, directory_client, in_default_guest};
use harness::lab::{GuestKind, HARDWARE_OF_0_2, Lab, Setup, StoreKind, TIMEOUT, python};
use harness::terminal::Terminal;
use quorate_demo::client::{Conversation, Pace, connect};
use quorate_demo::topology::{node, output};
use quorate_guest::state::DeviceConfig;
use quorate_node::admin::{Client, DigestVerdict, NodeStatus};

use crate::debian::{ended_well, goes_on};

struct Release {
    /// The arguments of `tests/released/program`.
    build: &'static [&'static str],
    version: &'static str,
    /// The newest hardware version of its PCs.
    hardware: u8,
}

impl Release {
    /// With a `profile` of that script that builds sooner. None of them is fast enough for a PC on the built-in store.
    fn built_as(self, profile: &'static str) -> Self {
        let build = vec![self.build[0], profile].leak();
        Self { build, ..self }
    }
}

const FORMER_ENGINE: Release = Release {
    build: &["d552e9f", "debug"],
    version: OLD,
    hardware: 1,
};
const WITHOUT_PORTS: Release = Release {
    build: &["3d90b67"],
    version: "0.2.0",
    hardware: HARDWARE_OF_0_2,
};
const LATEST: Release = Release {
    build: &[harness::lab::LATEST_RELEASE],
    version: "0.4.0",
    hardware: 3,
};
const OLD: &str = "0.1.0";
const NEW: &str = env!("CARGO_PKG_VERSION");
/// New programs read new pages, whose accessed bits only this program sets.
const DIVERGES: &str = "ls -R /sys/class >/dev/null";

/// Three nodes of a release, and beside its program this one, as their packages install them.
fn start_release(
    Release {
        build,
        version,
        hardware,
    }: Release,
    setup: Setup,
) -> Option<(Lab, tempfile::TempDir)> {
    setup.guest.settings(); // builds it while this thread still reaches the packages
    let versions = tempfile::tempdir().unwrap();
    install(versions.path(), version, &built_with("tests/released/program", build));
    install(versions.path(), NEW, Path::new(env!("CARGO_BIN_EXE_quorate")));
    let command = versions.path().join("quorate");
    symlink(format!("{version}/quorate"), &command).unwrap();
    let program = Some(command.clone());
    let lab = Lab::start(&Setup {
        program,
        hardware,
        ..setup
    })?;
    fs::remove_file(&command).unwrap();
    symlink(format!("{NEW}/quorate"), &command).unwrap();
    Some((lab, versions))
}

fn install(versions: &Path, version: &str, program: &Path) {
    let mut copy = Command::new("install");
    let done = copy.arg("-D").arg(program).arg(versions.join(version).join("quorate"));
    assert!(done.status().unwrap().success());
}

fn all_run(lab: &Lab, version: &str) {
    let runs = |index| (lab.cluster.status(index)).is_some_and(|it| it.version.starts_with(&format!("{version}+")));
    lab.wait(version, || (0..3).all(runs));
    lab.cluster.wait_ready(TIMEOUT).unwrap();
}

fn upgrade(lab: &Lab, version: &str) {
    let tried = lab.prints(0, &["upgrade", "--try", version, "--wait", "600"]);
    assert_eq!(tried.matches("equal digests").count(), 3, "{tried}");
    lab.prints(0, &["upgrade", version, "--wait", "600"]);
    all_run(lab, version);
}

/// The store's members stay of the release until their hosts restart, so both versions work together meanwhile.
fn upgrade_and_restart_hosts(lab: &mut Lab, client_goes_on: impl Fn(&Lab)) {
    all_run(lab, LATEST.version);
    client_goes_on(lab);
    lab.wait_for_checkpoint();
    upgrade(lab, NEW);
    for host in 0..3 {
        client_goes_on(lab);
        lab.power_off(host);
        client_goes_on(lab);
        lab.power_on(host);
        lab.cluster.wait_members().unwrap();
        all_run(lab, NEW);
    }
    lab.assert_digests_equal();
    lab.prints(2, &["log", "verify"]);
}

/// The firmware needs no optimized node, so every run of CI can afford to build this one.
#[test]
fn three_hosts_of_the_latest_release_are_upgraded_and_rolled_back_under_a_connection() {
    let release = LATEST.built_as("firmware");
    let setup = Setup {
        guest: GuestKind::Freertos,
        guest_extra: "",
        ..Setup::default_installation()
    };
    let Some((mut lab, versions)) = start_release(release, setup) else {
        return;
    };
    let conversation = Conversation::start(lab.guest(7), 256, Pace::Every(Duration::from_millis(20))).unwrap();
    upgrade_and_restart_hosts(&mut lab, |lab| lab.goes_on(&conversation));
    upgrade(&lab, LATEST.version);
    lab.goes_on(&conversation);

    // On a host that lacks the release, this program runs beside it.
    fs::remove_dir_all(versions.path().join(LATEST.version)).unwrap();
    lab.power_off(2);
    lab.power_on(2);
    lab.cluster.wait_ready(TIMEOUT).unwrap();
    assert!(lab.cluster.status(2).unwrap().version.starts_with(NEW));
    lab.wait("the release to read its measurements", || {
        let status: serde_json::Value = serde_json::from_str(&lab.prints(0, &["status", "--json"])).unwrap();
        status["hosts"].as_array().is_some_and(|it| it.len() == 3)
    });
    lab.goes_on(&conversation);
    (0..3).for_each(|host| assert!(!lab.log(host).contains("protocol error"), "{}", lab.log(host)));
    let transcript = conversation.finish();
    assert_eq!((transcript.broken.as_deref(), transcript.bytes_lost()), (None, 0));
    lab.assert_digests_equal();
}

#[test]
#[ignore = "builds the release: make soak"]
fn the_default_installation_of_the_latest_release_is_upgraded_under_a_connection() {
    python();
    let Some((mut lab, _versions)) = start_release(LATEST, Setup::default_installation()) else {
        return;
    };
    let client = directory_client(&lab.guest(389).ip().to_string());
    upgrade_and_restart_hosts(&mut lab, |lab| goes_on(lab, &client, 20));
    assert!(lab.prints(0, &["guest", "apply"]).contains("revision"));
    goes_on(&lab, &client, 20);
    lab.fails(0, &["upgrade", LATEST.version], 65, "revision 3 of the processor");
    lab.wait_for_checkpoint();
    lab.power_off(1);
    lab.power_on(1);
    lab.cluster.wait_ready(TIMEOUT).unwrap();
    lab.assert_digests_equal();
    let (acknowledged, found) = ended_well(&client.finish());
    assert_eq!(found, Some(acknowledged), "every acknowledged write is there");
    crate::open_grants::assert_replay_has_digest(&lab);
}

/// Each version's shadow process follows a snapshot that the other takes, and the release's also meets votes on parts of the memory.
#[test]
#[ignore = "builds the release: make soak"]
fn a_busy_guest_of_the_latest_release_is_upgraded_and_rolled_back() {
    let guest = BusyGuest::new(1024, &[]);
    let Some((lab, _versions)) = start_release(LATEST, guest.setup(1)) else {
        return;
    };
    lab.install_loads();
    in_default_guest("load store 400 30000");
    for (version, snapshot) in [(NEW, "one"), (LATEST.version, "two")] {
        lab.wait_for_checkpoint();
        in_default_guest("sleep 4");
        lab.prints(0, &["upgrade", "--try", version, "--wait", "300"]);
        lab.prints(0, &["snapshot", "create", snapshot]);
        in_default_guest("sleep 4");
        lab.prints(0, &["upgrade", version, "--wait", "300"]);
        lab.cluster.wait_ready(TIMEOUT).unwrap();
        assert!(lab.cluster.status(0).unwrap().version.starts_with(version));
    }
    assert!(!lab.log(0).contains("different state at the cutover"));
    lab.prints(0, &["log", "verify"]);
}

/// Its blocks leave the archives when all members are new.
#[test]
#[ignore = "builds the release: make soak"]
fn the_default_installation_of_0_2_is_upgraded_under_a_connection() {
    python();
    let setup = Setup {
        cluster_extra: "",
        ..Setup::default_installation()
    };
    let Some((mut lab, _versions)) = start_release(WITHOUT_PORTS, setup) else {
        return;
    };
    all_run(&lab, WITHOUT_PORTS.version);
    let client = directory_client(&lab.guest(389).ip().to_string());
    goes_on(&lab, &client, 20);
    lab.wait_for_checkpoint();
    upgrade(&lab, NEW);
    let on_nodes = ["config", "apply", &lab.with_checkpoint_key("sql_blocks", false)];
    lab.fails(0, &on_nodes, 75, "needs newer members");
    for host in 0..3 {
        goes_on(&lab, &client, 20);
        lab.power_off(host);
        goes_on(&lab, &client, 20);
        if host == 2 {
            lab.fails(0, &on_nodes, 75, "none answers on node2");
        }
        lab.power_on(host);
        lab.cluster.wait_members().unwrap();
        all_run(&lab, NEW);
    }
    lab.prints(0, &on_nodes);
    lab.wait_for_checkpoint();
    lab.power_off(1);
    fs::remove_dir_all(lab.cluster.node_directory(1).join("test.copy")).unwrap();
    lab.power_on(1);
    all_run(&lab, NEW);
    goes_on(&lab, &client, 20);
    let (acknowledged, found) = ended_well(&client.finish());
    assert_eq!(found, Some(acknowledged), "every acknowledged write is there");
    lab.assert_digests_equal();
    lab.prints(2, &["log", "verify"]);
}

#[test]
#[ignore = "builds the release: make soak"]
fn a_machine_of_0_2_gets_ports_only_when_the_operator_says_so() {
    for has_settings_in_log in [false, true] {
        let of_release = move || {
            let Some((lab, _versions)) =
                start_release(WITHOUT_PORTS.built_as("debug"), Setup::floating(StoreKind::Sqlite))
            else {
                return;
            };
            let has_ports = || {
                let node = Client::connect(&lab.cluster.admin_socket(0));
                let encoded = node.and_then(Client::device_config).ok().flatten();
                encoded.map(|it| DeviceConfig::decode(&it).unwrap().has_ports())
            };
            let conversation = lab.converse();
            assert!(!lab.prints(0, &["guest", "apply", "--dry-run"]).contains("port"));
            lab.prints(0, &["upgrade", "--try", "--wait", "120"]);
            lab.prints(0, &["upgrade", "--wait", "120"]);
            all_run(&lab, NEW);
            if has_settings_in_log {
                lab.prints(0, &["config", "apply", &lab.with_checkpoint_key("sql_blocks", true)]);
            }
            lab.wait("the machine to be as it was", || has_ports() == Some(false));
            assert!(lab.apply().contains("with ports, this machine cannot go back"));
            lab.wait("the ports", || has_ports() == Some(true));
            for how in ["--try", "--allow-divergence"] {
                lab.fails(
                    0,
                    &["upgrade", how, WITHOUT_PORTS.version],
                    65,
                    "this machine has ports",
                );
            }
            lab.goes_on(&conversation);
            lab.wait_for_checkpoint();
            let transcript = conversation.finish();
            assert_eq!((transcript.broken.as_deref(), transcript.bytes_lost()), (None, 0));
            crate::open_grants::wait_until_open(&lab);
            lab.assert_digests_equal();
        };
        std::thread::spawn(of_release).join().unwrap(); // each cluster has the namespaces of its thread
    }
}

/// Three nodes of commit d552e9f. The guest has an echo server, and a word in its memory.
struct Site {
    lab: Lab,
    versions: tempfile::TempDir,
}

impl Site {
    fn start(guest: GuestKind) -> Option<Site> {
        let setup = Setup {
            guest,
            cluster_extra: "[checkpoint]\nevery_s = 10\n",
            ..Setup::on(StoreKind::Postgres)
        };
        let (lab, versions) = start_release(FORMER_ENGINE, setup)?;
        let mut shell = Terminal::open(&lab, 0);
        shell.wait_for("quorate# ", 5 * TIMEOUT);
        shell.type_in(
            "word=kept; ip addr add 10.77.0.2/24 dev eth0; ip link set eth0 up; ip route add default via 10.77.0.1; nc -ll -p 7 -e cat &\r",
        );
        lab.wait("the echo server", || connect(lab.guest(7)).is_ok());
        Some(Site { lab, versions })
    }

    fn converse(&self) -> Conversation {
        Conversation::start(self.lab.guest(7), 256, Pace::Every(Duration::from_millis(50))).unwrap()
    }

    /// Waits until the nodes have voted on a later entry than the present one.
    fn vote(&self) {
        let status = || self.lab.cluster.status(0).unwrap();
        let now = status().committed;
        let agrees = |node: &NodeStatus| matches!(node.digest, DigestVerdict::Agrees(index) if index > now);
        self.lab.wait("a vote", || status().nodes.iter().all(agrees));
    }

    /// Types `command`, and waits until the shell has run it.
    fn run(&self, command: &str) {
        let (mut shell, mark) = (
            Terminal::open(&self.lab, 0),
            self.lab.cluster.status(0).unwrap().committed,
        );
        shell.type_in(&format!("{command}; echo done''{mark}\r"));
        shell.wait(&format!("done{mark}"));
    }

    fn kill_all(&mut self) {
        for index in 0..3 {
            self.lab.cluster.kill(index);
        }
    }

    fn start_all(&mut self) {
        (0..3).for_each(|index| self.lab.cluster.start_node(index).unwrap());
    }

    fn keep_old_program(&self, keeps: bool) {
        let [installed, aside] = [OLD, "aside"].map(|name| self.versions.path().join(name));
        let (from, to) = if keeps { (aside, installed) } else { (installed, aside) };
        fs::rename(from, to).unwrap();
    }

    fn is_whole(&self, conversation: Conversation) {
        self.lab.goes_on(&conversation);
        let transcript = conversation.finish();
        assert_eq!((transcript.broken.as_deref(), transcript.bytes_lost()), (None, 0));
        eprintln!("longest gap: {:?}", transcript.longest_gap(None));
        let mut shell = Terminal::open(&self.lab, 1);
        shell.type_in("echo \"it has $word it\"\r");
        shell.wait("it has kept it");
        self.lab.assert_digests_equal();
    }

    fn switch(&self) {
        self.run(&format!("(until [ -e /end ]; do {DIVERGES}; sleep 0.2; done &)"));
        self.lab.wait_for_checkpoint(); // the shadows begin there
        self.lab
            .fails(0, &["upgrade", "--try", "--wait", "120"], 70, "the first difference");
        self.run(": >/end");
        self.lab.prints(0, &["upgrade", "--may-differ", "--wait", "60"]);
        all_run(&self.lab, NEW);
    }
}

fn is_upgraded_under_a_connection(guest: GuestKind) {
    let Some(mut site) = Site::start(guest) else { return };
    let conversation = site.converse();
    site.switch();
    site.lab.wait_for_checkpoint();
    site.lab.cluster.kill(2);
    site.lab.cluster.start_node(2).unwrap();
    all_run(&site.lab, NEW);
    site.is_whole(conversation);
}

#[test]
#[ignore = "make soak"]
fn a_pc_is_upgraded_under_a_connection() {
    is_upgraded_under_a_connection(GuestKind::PcShell);
}

#[test]
#[ignore = "make soak"]
fn an_arm64_guest_is_upgraded_under_a_connection() {
    is_upgraded_under_a_connection(GuestKind::Shell);
}

#[test]
#[ignore = "make soak"]
fn the_old_program_is_not_given_hardware_version_2() {
    let Some(Site { lab, versions }) = &Site::start(GuestKind::PcShell) else {
        return;
    };
    lab.edit(0, "cluster.toml", |text| {
        text.replace("[guest]\n", "[guest]\nhardware = 2\n")
    });
    // Only an installed program finds the old one, to which it leaves this command.
    let mut installed = Command::new(versions.path().join("quorate"));
    installed.args(lab.quorate(0, &["guest", "apply"]).get_args());
    let refused = output(&node(0), &mut installed).unwrap();
    let names_key = String::from_utf8_lossy(&refused.stderr).contains("`hardware`");
    assert!(refused.status.code() == Some(78) && names_key, "{refused:?}");
    lab.fails(0, &["guest", "apply"], 78, "`quorate upgrade` first");
    lab.fails(0, &["config", "apply"], 78, "`quorate upgrade` first");
}

fn opens_without_the_old_program(guest: GuestKind) {
    let Some(mut site) = Site::start(guest) else { return };
    site.lab.wait_for_checkpoint();
    site.lab.wait_for_checkpoint();
    site.vote();
    site.kill_all();
    site.keep_old_program(false);
    site.start_all();
    all_run(&site.lab, NEW);
    assert!(site.lab.log(0).contains("verifying the entries after it"));
    let conversation = site.converse();
    site.lab.goes_on(&conversation);
    // Beside nodes that have gone on, and perhaps from the same checkpoint.
    site.lab.cluster.kill(2);
    site.lab.cluster.start_node(2).unwrap();
    all_run(&site.lab, NEW);
    site.lab.upgrade(NEW);
    site.is_whole(conversation);
}

#[test]
#[ignore = "make soak"]
fn a_stopped_pc_opens_without_the_old_program() {
    opens_without_the_old_program(GuestKind::PcShell);
}

#[test]
#[ignore = "make soak"]
fn a_stopped_arm64_guest_opens_without_the_old_program() {
    opens_without_the_old_program(GuestKind::Shell);
}

#[test]
#[ignore = "make soak"]
fn only_the_old_program_executes_requests_that_it_has_answered() {
    let Some(mut site) = Site::start(GuestKind::PcShell) else {
        return;
    };
    site.lab.wait_for_checkpoint();
    let conversation = site.converse();
    site.lab.goes_on(&conversation);
    site.run(DIVERGES);
    site.vote();
    site.kill_all();
    site.keep_old_program(false);
    site.lab.cluster.start_node(0).unwrap();
    site.lab.wait("the refusal", || {
        site.lab.log(0).contains("could lose requests that it has answered")
    });
    site.lab.cluster.kill(0);
    site.keep_old_program(true);
    site.start_all();
    all_run(&site.lab, OLD);
    site.switch();
    site.is_whole(conversation);
}
