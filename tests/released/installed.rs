//! A host on which a release has installed a PC with the built-in store: its `/etc` and `/var/lib`, its backups, and a saved machine.
//!
//! The guest got "a" before the snapshot `first` and the first backup. Then its settings changed, and it got "b" before the second backup.
//! From 0.4.0 on, the host also has the history of all that, and a target for notifications.

use std::fs::{self, File};
use std::path::Path;
use std::process::Child;

use harness::postgres::signal;
use nix::mount::{MsFlags, mount};
use serde_json::Value;

use crate::FOLDER;
use crate::record::build_rom;
use crate::site::{Database, INSTALLED as PC, PROGRAM, Site, said, tool};

/// Commits, and the hardware versions of their PCs.
const RELEASES: [(&str, u8); 4] = [("3d90b67", 2), ("a07745f", 3), ("d122213", 3), ("d45aa68", 4)];
const ARCHIVE: &str = "installed.tar.gz";
const GUEST: &str = "board = \"pc-x86-64\"\ncpu = \"x86-64-v3\"\ncpus = 2\nram_mb = 64\nfirmware = \"pc.rom\"
nic_model = \"e1000\"\ndisk = [{ image = \"root.img\", bus = \"ahci\" }]\n";
const INIT: &str = "init pc --node a=127.0.0.1 --external 203.0.113.10 --forward tcp/80 --no-start --guest";
const MAIL: &str = "ops@example.org";
const ADDED_RULE: &str = "tcp/2222:22";

/// The store's member or the recorder on this host. It ends when this is dropped.
struct Service(Child);

impl Service {
    fn start(site: &Site, command: &str) -> Service {
        let log = File::create(site.path(&format!("{command}.log"))).unwrap();
        Service(site.command(PC, command).stderr(log).spawn().unwrap())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        signal("-TERM", self.0.id());
        let _ = self.0.wait(); // it has ended either way
    }
}

/// A site whose directories `etc` and `lib` are this thread's `/etc` and `/var/lib`. No systemd runs there.
fn host(program: &Path) -> Option<Site> {
    if !nix::unistd::geteuid().is_root() {
        harness::skip("an installed machine's files belong to root and to the user quorate");
        return None;
    }
    if let Err(error) = quorate_store::member::program() {
        harness::skip(&error.to_string());
        return None;
    }
    let site = Site::empty(program, Database::Sqlite)?;
    tool(site.folder.path(), "mkdir etc lib run pc");
    for tap in ["pc", "pc-up"] {
        tool(site.folder.path(), &format!("ip tuntap add {tap} mode tap"));
        tool(site.folder.path(), &format!("ip link set {tap} up"));
    }
    let users = "root:x:0:0::/:/bin/sh\nquorate:x:999:999::/:/bin/false\n";
    fs::write(site.path("etc/passwd"), users).unwrap();
    Some(site)
}

fn enter(site: &Site) {
    for (own, place) in [("etc", "/etc"), ("lib", "/var/lib"), ("run", "/run")] {
        mount(
            Some(&site.path(own)),
            place,
            None::<&str>,
            MsFlags::MS_BIND,
            None::<&str>,
        )
        .unwrap();
    }
}

/// Runs `test` on these directories of each recording, with this program.
fn with_each_recording(directories: &'static str, test: fn(&Site)) {
    for (release, _) in RELEASES {
        let on_host = move || {
            let Some(site) = host(Path::new(PROGRAM)) else { return };
            fs::copy(format!("{FOLDER}/{release}/{ARCHIVE}"), site.path("archive")).unwrap();
            tool(
                site.folder.path(),
                &format!("tar --numeric-owner -xzf archive {directories}"),
            );
            enter(&site);
            test(&site);
        };
        std::thread::spawn(on_host).join().expect(release); // each host has the namespaces of its thread
    }
}

/// Runs a command that needs no installed machine; it must succeed.
fn runs(site: &Site, line: &str) -> String {
    let done = site.command(PC, line).output().unwrap();
    assert!(done.status.success(), "{line}: {}", said(&done));
    said(&done)
}

fn replayed(site: &Site) -> Value {
    serde_json::from_slice(&site.attempt(PC, "replay --json").stdout).unwrap()
}

fn events(site: &Site) -> Vec<Value> {
    let lines = String::from_utf8(site.attempt(PC, "events --json").stdout).unwrap();
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn build_guest(site: &Site, hardware: u8) {
    build_rom(&site.path(PC), "pc.c");
    fs::write(site.path("pc/root.img"), vec![0; 64 << 10]).unwrap();
    fs::write(site.path("pc/guest.toml"), format!("{GUEST}hardware = {hardware}\n")).unwrap();
}

/// Writes the recording of `program` into the directory `into`. The calling thread loses the host's `/etc`.
pub fn record(program: &Path, into: &Path) {
    let site = host(program).unwrap();
    let release = RELEASES.into_iter().find(|(commit, _)| into.ends_with(commit));
    build_guest(&site, release.expect("RELEASES names the commit").1);
    enter(&site);
    runs(&site, &format!("{INIT} guest.toml"));
    let services = ["store", "recorder"].map(|command| Service::start(&site, command));
    let mut nodes = site.start(PC);
    nodes.type_in(b'a', "1 a");
    site.ends(PC, "snapshot create first", 0);
    nodes.checkpoint();
    site.ends(PC, "backup ../backups", 0);
    let settings = String::from_utf8(site.attempt(PC, "config show").stdout).unwrap();
    let settings = settings.replace("\"tcp/80\"", &format!("\"tcp/80\", \"{ADDED_RULE}\""));
    fs::write(site.path("changed.toml"), settings).unwrap();
    site.ends(PC, "config apply ../changed.toml", 0);
    nodes.wait_for("it is ready", |status| status["readiness"] == "ready");
    nodes.type_in(b'b', "2 ab");
    nodes.checkpoint();
    site.ends(PC, "backup ../backups", 0);
    site.ends(PC, &format!("notify add ops --mail {MAIL}"), 0);
    nodes.wait_for("the last event", |_| {
        events(&site).iter().any(|it| it.to_string().contains("notify add"))
    });
    fs::write(site.path("pc/events.json"), Value::from(events(&site)).to_string()).unwrap();
    nodes.stop();
    site.ends(PC, "replay --fork fork", 0);
    fs::rename(site.path("pc/fork/machine.quorate"), site.path("pc/forked.quorate")).unwrap();
    fs::remove_dir_all(site.path("pc/fork")).unwrap();
    drop(services);
    fs::write(site.path("pc/replay.json"), replayed(&site).to_string()).unwrap();
    let archive = "tar --numeric-owner --sparse -czf archive --exclude=admin.sock* etc lib backups pc";
    tool(site.folder.path(), archive);
    fs::copy(site.path("archive"), into.join(ARCHIVE)).unwrap();
}

/// The guest has its memory and its disk, and the machine its snapshot and its settings.
fn is_whole(site: &Site) {
    let mut nodes = site.start(PC);
    nodes.type_in(b'x', "3 abx");
    assert!(site.ends(PC, "config show", 0).contains(ADDED_RULE));
    site.ends(PC, "snapshot revert first", 0);
    nodes.type_in(b'y', "2 ay");
    nodes.checkpoint();
    let verified = site.ends(PC, "log verify", 0);
    assert!(!verified.contains("not checked"), "{verified}");
}

#[test]
fn an_installed_pc_goes_on_with_its_built_in_store() {
    with_each_recording("etc lib backups pc", |site| {
        let then: Value = serde_json::from_slice(&fs::read(site.path("pc/replay.json")).unwrap()).unwrap();
        let now = replayed(site);
        for (key, value) in then.as_object().unwrap() {
            assert_eq!(now[key], *value, "{key}");
        }
        let _member = Service::start(site, "store");
        is_whole(site);
    });
}

#[test]
fn the_history_and_the_targets_of_notifications_stay() {
    with_each_recording("etc lib pc", |site| {
        if !site.path("pc/events.json").exists() {
            return; // releases before 0.4.0 have no history
        }
        let then: Vec<Value> = serde_json::from_slice(&fs::read(site.path("pc/events.json")).unwrap()).unwrap();
        assert!(Value::from(then.clone()).to_string().contains("snapshot create"));
        let _services = ["store", "recorder"].map(|command| Service::start(site, command));
        let mut nodes = site.start(PC);
        nodes.wait_for("the recorder", |_| site.attempt(PC, "notify list").status.success());
        assert!(site.ends(PC, "notify list", 0).contains("ops"));
        let now = events(site);
        for event in then {
            let keeps = |it: &Value| event.as_object().unwrap().iter().all(|(key, value)| it[key] == *value);
            assert!(now.iter().any(keeps), "{event} in {now:?}");
        }
    });
}

#[test]
fn a_backup_is_restored_on_an_empty_host() {
    with_each_recording("backups pc", |site| {
        runs(site, "backup verify ../backups");
        runs(site, "restore ../backups --store sqlite:/var/lib/quorate/pc/log.db");
        is_whole(site);
    });
}

#[test]
fn a_saved_pc_goes_on() {
    with_each_recording("pc", |site| {
        let guest = fs::read_to_string(site.path("pc/guest.toml")).unwrap();
        fs::write(
            site.path("pc/saved.toml"),
            format!("{guest}saved = \"forked.quorate\"\n"),
        )
        .unwrap();
        runs(site, &format!("{INIT} saved.toml"));
        let _member = Service::start(site, "store");
        site.start(PC).type_in(b'x', "3 abx");
    });
}
