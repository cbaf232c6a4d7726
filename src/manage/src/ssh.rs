//! `--ssh`: runs `quorate join` on the invited hosts through the system's `ssh`, and waits until the machine is protected.
//!
//! Until then each invitation is in the directory `joining` beside this host's settings, where only root can read it. A repeated
//! command finds its invitations there, and so skips what it has done before.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_history::Text;
use quorate_recorder::site::Site;
use serde::{Deserialize, Serialize};

use crate::install::{Invited, RESTORING, at};
use crate::report::{note, step};
use crate::services::has_systemd;
use crate::starting::{Starting, command_id};
use crate::{Exit, Failure, wait};

const JOINING: &str = "joining";
/// A host that is off or dies must not keep the others waiting.
const OPTIONS: [&str; 5] = ["-T", "-o", "ConnectTimeout=15", "-o", "ServerAliveInterval=15"];
/// For the other host's shell. `ssh_config` may name a user other than root.
const JOIN: &str = r#"$([ "$(id -u)" = 0 ] || echo sudo -n) quorate join --resume"#;
/// The exit codes of ssh's own failures, and of a shell that does not find a program.
const SSH_FAILED: i32 = 255;
const NOT_FOUND: i32 = 127;
/// A guest boots in less time, and a host fetches some gigabytes.
const PROTECTED_WITHIN: Duration = Duration::from_secs(600);

/// A file in [`JOINING`].
#[derive(Serialize, Deserialize)]
struct Kept {
    command: String,
    #[serde(flatten)]
    invited: Invited,
}

/// A command with `--ssh`.
pub struct Ssh {
    /// See [`command_id`].
    command: String,
    no_start: bool,
}

impl Ssh {
    /// Fails if this host has no ssh.
    pub fn new(options: &impl std::fmt::Debug, no_start: bool) -> Result<Ssh, Failure> {
        Command::new("ssh").arg("-V").output().map_err(|error| {
            let fix = "run `apt install openssh-client`, or leave --ssh out and paste the invitations";
            Failure::unchanged(Exit::Permission, format!("--ssh: cannot run ssh: {error}"), fix)
        })?;
        let command = command_id(options);
        Ok(Ssh { command, no_start })
    }

    /// What the host at `address` says of its processor. `None`: it does not answer, which its `join` will report.
    pub(crate) fn cpuinfo(address: IpAddr) -> Option<String> {
        let mut ssh = Command::new("ssh");
        ssh.args(OPTIONS)
            .arg(address.to_string())
            .arg("head -c 8192 /proc/cpuinfo");
        let output = ssh.stdin(Stdio::null()).output().ok()?;
        Some(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Keeps the invitations beside the settings in `file`.
    pub fn keep(&self, file: &Path, all: &[Invited]) -> Result<(), Failure> {
        let directory = file.with_file_name(JOINING);
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory);
        created.map_err(at(&directory))?;
        for invited in all.iter().cloned() {
            let (path, command) = (directory.join(&invited.node), self.command.clone());
            let bytes = serde_json::to_vec(&Kept { command, invited }).expect("texts can be encoded");
            quorate_host::durable::replace(&path, &bytes, |_| Ok(())).map_err(at(&path))?;
        }
        Ok(())
    }

    fn kept(&self, file: &Path) -> Vec<Invited> {
        let entries = fs::read_dir(file.with_file_name(JOINING))
            .into_iter()
            .flatten()
            .flatten();
        let all = entries.filter_map(|entry| serde_json::from_slice::<Kept>(&fs::read(entry.path()).ok()?).ok());
        let mut own = Vec::from_iter(all.filter(|it| it.command == self.command).map(|it| it.invited));
        own.sort_by(|one, other| one.node.cmp(&other.node));
        own
    }

    /// Completes this command, if it has kept invitations beside one of the settings in `files`. Returns whether it had.
    pub fn resume(&self, files: &[PathBuf]) -> Result<bool, Failure> {
        let is_begun = |file: &&PathBuf| !self.kept(file).is_empty() && !file.with_file_name(RESTORING).exists();
        let Some(file) = files.iter().find(is_begun) else {
            return Ok(false);
        };
        Starting::default().resume(&Site::load(file)?.machine, self.no_start)?;
        self.complete(file).map(|()| true)
    }

    /// Lets the hosts join whose invitations are kept beside `file`.
    pub fn complete(&self, file: &Path) -> Result<(), Failure> {
        let (site, mut all) = (Site::load(file)?, self.kept(file));
        all.retain(|it| site.peers().iter().any(|(name, _)| *name == it.node));
        let (mut failures, mut fixes) = (Vec::new(), BTreeSet::new());
        for invited in &all {
            let host = format!("{} ({})", invited.node, invited.address.ip());
            step(format!("running `quorate join` on {host}\n"))?;
            if let Err((why, fix)) = self.join(invited) {
                failures.push(format!("{host} has not joined: {}", why.trim_end_matches('.')));
                fixes.insert(fix);
            }
        }
        if !failures.is_empty() {
            let fixes = Vec::from_iter(fixes).join("\n  ");
            let fix = format!("{fixes}\n  then repeat this command, which does only what is left");
            return Err(Failure::new(Exit::Temporary, failures.join("; "), fix));
        }
        if has_systemd() && !self.no_start && !all.is_empty() {
            let names = Vec::from_iter(all.into_iter().map(|it| it.node));
            step(wait::until_joined(file, &names, PROTECTED_WITHIN)?)?;
            // Also those that another command has left.
            wait::working(&site)?.iter().for_each(|(name, _)| forget(file, name));
        }
        self.kept(file).iter().for_each(|it| forget(file, &it.node));
        Ok(())
    }

    /// Passes on what the other host says. An error says why that host has not joined, and what to do.
    fn join(&self, invited: &Invited) -> Result<(), (String, &'static str)> {
        let run = || {
            let (output, writer) = io::pipe()?;
            let mut ssh = Command::new("ssh")
                .args(OPTIONS)
                .arg(invited.address.ip().to_string())
                .arg(format!("{JOIN}{}", if self.no_start { " --no-start" } else { "" }))
                .stdin(Stdio::piped())
                .stdout(writer.try_clone()?)
                .stderr(writer)
                .spawn()?;
            let (mut input, mut said) = (ssh.stdin.take().expect("it is piped"), String::new());
            std::thread::scope(|scope| {
                // If ssh ends before it reads, its exit code and its message say why.
                scope.spawn(move || writeln!(input, "{}", invited.invitation));
                for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
                    let line = Text::from(String::from_utf8_lossy(&line).trim_end()).to_string();
                    note(format!("{}: {line}", invited.node));
                    // Advice is indented.
                    if line.starts_with(|first| first != ' ') {
                        said = line;
                    }
                }
            });
            Ok::<_, io::Error>((ssh.wait()?, said))
        };
        let (status, said) =
            run().map_err(|error| (format!("cannot run ssh: {error}"), "check that ssh is installed here"))?;
        Err(match status.code() {
            Some(0) => return Ok(()),
            Some(SSH_FAILED) => (
                format!("`ssh {}` fails: {said}", invited.address.ip()),
                "run that ssh as root until it works, and accept the host's key; if the address is mistyped, run \
                 `quorate node replace NAME=ADDRESS --ssh` instead",
            ),
            Some(NOT_FOUND) => (
                format!("a package is missing there: {said}"),
                "install the package quorate there, and sudo if ssh logs in as another user than root",
            ),
            Some(code) if code == Exit::Usage as i32 && !said.starts_with("quorate: ") => (
                "its quorate is too old for --ssh".to_owned(),
                "install this host's version there",
            ),
            _ if said.starts_with("sudo: ") => (
                said,
                "let ssh log in as root, or as a user whose sudo needs no password",
            ),
            _ if said.is_empty() => (
                format!("ssh has ended with {status}"),
                "check the connection to that host",
            ),
            _ => (
                said.trim_start_matches("quorate: ").to_owned(),
                "do what that host has advised above",
            ),
        })
    }
}

/// Removes the invitation of `node` that is kept beside the settings in `file`.
pub(crate) fn forget(file: &Path, node: &str) {
    let directory = file.with_file_name(JOINING);
    // Usually there is none, and the directory may have others.
    let _ = fs::remove_file(directory.join(node)).and_then(|()| fs::remove_dir(directory));
}

/// Whether a command with `--ssh` has yet to complete the machine with the settings in `directory`.
pub(crate) fn is_unfinished(directory: &Path) -> bool {
    directory
        .join(JOINING)
        .read_dir()
        .is_ok_and(|mut all| all.next().is_some())
}
