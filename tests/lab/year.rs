//! An administrator's year with Debian on a PC, under one client that checks every acknowledged write. All commands are the documents'.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use harness::hosts::Lab;
use harness::lab::debian_on;
use harness::network::{FLOATING, HOSTS, Layout};
use harness::shell::sh;
use quorate_demo::debian::Boot;
use quorate_demo::{ssh, topology};

use crate::hosts::{add, remove, replace, wait_for_nodes};
use harness::pc::BOOT_TIMEOUT;

const BACKUPS: &str = "/var/backups/quorate/door";

/// Writes rising numbers to the guest's disk, on one connection at a time.
struct Client {
    key: PathBuf,
    /// Those that the guest has acknowledged, and must have.
    written: Arc<Mutex<Vec<u64>>>,
    connections: u64,
    ssh: Option<Child>,
}

impl Client {
    fn run(&self, command: &str) -> std::io::Result<String> {
        ssh::run_at(FLOATING[0].parse().unwrap(), &self.key, command)
    }

    fn count(&self) -> usize {
        self.written.lock().unwrap().len()
    }

    /// Waits for the guest, checks all writes, and goes on writing.
    fn connect(&mut self, lab: &Lab) {
        let begun = Instant::now();
        while self.run("touch /var/numbers").is_err() {
            assert!(begun.elapsed() < BOOT_TIMEOUT, "no guest\n{}", lab.describe());
            std::thread::sleep(Duration::from_secs(1));
        }
        self.check();
        let mut command = Command::new("ssh");
        command.args("-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=ERROR -i".split(' '));
        command.arg(&self.key).arg(format!("root@{}", FLOATING[0]));
        command.arg("while read n; do echo $n >>/var/numbers && sync /var/numbers && echo $n; done");
        let mut ssh = topology::spawn("client", command.stdin(Stdio::piped()).stdout(Stdio::piped())).unwrap();
        let (mut input, output) = (ssh.stdin.take().unwrap(), ssh.stdout.take().unwrap());
        self.connections += 1;
        let (written, first) = (Arc::clone(&self.written), self.connections * 1_000_000);
        std::thread::spawn(move || {
            let mut answers = BufReader::new(output).lines().map_while(Result::ok);
            for number in first.. {
                if writeln!(input, "{number}").is_err() || answers.next() != Some(number.to_string()) {
                    return;
                }
                written.lock().unwrap().push(number);
                std::thread::sleep(Duration::from_millis(500));
            }
        });
        self.ssh = Some(ssh);
        self.goes_on(lab, "connected");
    }

    fn check(&self) {
        let written = self.written.lock().unwrap().clone();
        let found = self.run("echo 3 >/proc/sys/vm/drop_caches; cat /var/numbers").unwrap();
        let is_lost = |number: &&u64| !found.lines().any(|line| line == number.to_string());
        assert_eq!(written.iter().find(is_lost), None);
    }

    /// The same connection still writes, and nothing is lost.
    fn goes_on(&self, lab: &Lab, after: &str) {
        let before = self.count();
        lab.wait(&format!("writes after: {after}"), |_| self.count() > before + 2);
        self.check();
        eprintln!("{after}: {} writes", self.count());
    }

    fn hang_up(&mut self) {
        let mut ssh = self.ssh.take().unwrap();
        ssh.kill().unwrap();
        ssh.wait().unwrap();
    }

    /// The machine has gone back to a moment at which so many writes were acknowledged.
    fn go_back(&mut self, lab: &Lab, count: usize) {
        let last = {
            let mut written = self.written.lock().unwrap();
            written.drain(count..).next_back().unwrap()
        };
        self.connect(lab);
        assert!(!self.run("cat /var/numbers").unwrap().contains(&last.to_string()));
    }
}

/// Installs Debian. Returns its client, which is not connected yet.
fn install(lab: &mut Lab) -> Client {
    let rescue = debian_on("pc-x86-64").parts(Boot::Shell);
    lab.copy("c", &rescue.disk.unwrap(), "rescue.iso");
    Client {
        key: harness::pc::install(lab, ""),
        written: Arc::default(),
        connections: 0,
        ssh: None,
    }
}

fn break_and_revert(lab: &Lab, client: &mut Client) {
    let at_snapshot = client.count();
    lab.on("c", "quorate snapshot create before-update");
    client.goes_on(lab, "a snapshot");
    client.hang_up();
    client.run("rm -rf /usr/bin /boot").unwrap();
    lab.on("a", "quorate snapshot revert before-update");
    client.go_back(lab, at_snapshot);
}

fn double_memory_and_rescue(lab: &Lab, client: &mut Client) {
    let edit = "EDITOR='sed -i s/^ram_mb.*/ram_mb=512/' quorate config edit";
    let refused = lab.try_on("b", edit).unwrap_err();
    assert!(
        refused.contains("guest.ram_mb") && refused.contains("quorate guest stop"),
        "{refused}"
    );
    client.hang_up();
    lab.on("b", &format!("quorate guest stop && {edit}"));
    lab.on(
        "c",
        "quorate guest cdrom /root/rescue.iso --boot && rm /root/rescue.iso && quorate guest start",
    );
    let wait = |text: &str| format!("until grep -q '{text}' /root/shown; do sleep 1; done");
    let repair = "mkdir /m; mount /dev/vda1 /m; echo rescued >/m/note; umount /m; echo is-$((7*7))";
    let (prompt, done) = (wait("quorate# "), wait("is-49"));
    lab.on(
        "a",
        &format!(": >/root/shown; ({prompt}; echo '{repair}'; {done}) | quorate console >/root/shown"),
    );
    lab.on(
        "b",
        "quorate guest stop --force && quorate guest cdrom --eject && quorate guest start",
    );
    client.connect(lab);
    let found = client.run("cat /note; echo $(( $(grep MemTotal /proc/meminfo | tr -dc 0-9) / 100000 ))");
    assert_eq!(found.unwrap(), "rescued\n4\n");
}

fn lose_all_and_restore(lab: &mut Lab) {
    let (kept, on_b) = (lab.folder.path().join("kept"), lab.root("b").join(&BACKUPS[1..]));
    let copy = |from: &Path, to: &Path| {
        std::fs::create_dir_all(to.parent().unwrap()).unwrap();
        sh(&format!("cp -a {} {}", from.display(), to.display()));
    };
    copy(&on_b, &kept);
    HOSTS.into_iter().for_each(|host| lab.power_off(host));
    for host in HOSTS {
        lab.exchange(host);
        lab.on(host, "dpkg -i /root/quorate.deb");
    }
    copy(&kept, &on_b);
    let said = lab.on(
        "b",
        &format!("quorate backup verify {BACKUPS} && quorate restore {BACKUPS}"),
    );
    let invitations = said.lines().filter(|line| line.starts_with("quorate1-"));
    for (host, invitation) in ["a", "c"].into_iter().zip(invitations) {
        lab.on(host, &format!("echo {invitation} | quorate join"));
    }
    wait_for_nodes(lab, 3);
}

#[test]
#[ignore = "make test-all"]
fn an_administrators_year() {
    debian_on("pc-x86-64"); // while there is a way to Debian's packages
    let Some(mut lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    let mut client = install(&mut lab);
    client.connect(&lab);
    lab.on("b", &format!("quorate backup {BACKUPS}"));
    client.goes_on(&lab, "a backup");
    break_and_revert(&lab, &mut client);
    double_memory_and_rescue(&lab, &mut client);

    add(&mut lab, "d");
    wait_for_nodes(&lab, 4);
    client.goes_on(&lab, "a node more");
    remove(&lab, "d");
    wait_for_nodes(&lab, 3);
    client.goes_on(&lab, "a node fewer");
    replace(&mut lab, "c");
    wait_for_nodes(&lab, 3);
    client.goes_on(&lab, "another host");

    let at_backup = client.count();
    lab.on("b", &format!("quorate backup {BACKUPS}"));
    client.goes_on(&lab, "a backup");
    client.hang_up();
    lose_all_and_restore(&mut lab);
    client.go_back(&lab, at_backup);
    assert!(lab.on("c", "quorate snapshot list").contains("before-update"));
    lab.power_off("b");
    client.goes_on(&lab, "a host lost");
    client.hang_up();
    lab.on("a", "quorate log verify");
}
