//! The etcd process of a member, and its settings. They go through the environment, where a version ignores those that it does not know.

use std::fs;
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_membership::version::Version;
use quorate_membership::{Begin, Listed};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::server::free_port;
use super::{Member, MemberError, io_error};
use crate::etcd::quorum::raft_url;

/// Names another etcd than the one on `PATH`.
const PROGRAM: &str = "QUORATE_ETCD";
/// It outlasts an SD card's pauses, and a failover does not wait for it: see `election`.
pub(super) const ELECTION_MS: u64 = 2000;
/// etcd needs five heartbeats in its election timeout.
const HEARTBEAT_MS: u64 = 100;
/// etcd would wait for its clients' watches to end.
const STOP_WITHIN: Duration = Duration::from_millis(300);
/// Of etcd's last line.
const SAID_CHARACTERS_MAX: usize = 400;
pub(super) const QUOTA_BYTES: u64 = 2 << 30;
/// An etcd whose file has reached its quota cannot even be trimmed. So the quota is at least this far above the file's size at the start.
const HEADROOM_BYTES: u64 = 1 << 30;

const FIXED: [(&str, &str); 17] = [
    ("ETCD_CLIENT_CERT_AUTH", "true"),
    ("ETCD_PEER_CLIENT_CERT_AUTH", "true"),
    ("ETCD_ENABLE_GRPC_GATEWAY", "false"),
    // A member that comes back does not unseat the leader.
    ("ETCD_PRE_VOTE", "true"),
    // The controller guards the quorum. This check would refuse a learner while any host is down.
    ("ETCD_STRICT_RECONFIG_CHECK", "false"),
    // etcd keeps this many requests in memory, and 5,000 more.
    ("ETCD_SNAPSHOT_COUNT", "1000"),
    ("ETCD_MAX_WALS", "2"),
    // Its write-ahead log makes a request durable. Each commit of its database writes some pages more, also while the guest is idle.
    ("ETCD_BACKEND_BATCH_INTERVAL", "10s"),
    // Each read copies the changes that wait for that.
    ("ETCD_BACKEND_BATCH_LIMIT", "500"),
    // The longest entry has 120 pieces, and a recovery writes it at once.
    ("ETCD_MAX_TXN_OPS", "512"),
    ("ETCD_MAX_REQUEST_BYTES", "8388608"),
    ("ETCD_EXPERIMENTAL_BACKEND_BBOLT_FREELIST_TYPE", "map"),
    ("ETCD_LOGGER", "zap"),
    ("ETCD_LOG_LEVEL", "error"),
    ("ETCD_LOG_OUTPUTS", "stderr"),
    ("ETCD_UNSUPPORTED_ARCH", "arm64"),
    // Without it, Go lets its heap grow to twice what is in use.
    ("GOMEMLIMIT", "340MiB"),
];

/// etcd's program.
///
/// # Errors
/// It is not installed.
pub fn program() -> Result<PathBuf, MemberError> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|directory| directory.join("etcd"));
    let mut programs = std::env::var_os(PROGRAM).map(PathBuf::from).into_iter().chain(on_path);
    let missing = "the built-in store needs etcd, which this host lacks: run `apt install etcd-server`";
    let found = programs.find(|program| program.is_file());
    found.ok_or_else(|| MemberError::Settings(missing.to_owned()))
}

/// The version of etcd's program; `None`: it is a wrapper that does not pass its arguments on.
///
/// # Errors
/// It is not installed, or does not run.
pub fn version() -> Result<Option<Version>, MemberError> {
    let (program, unreadable) = (program()?, ("ETCD_HEARTBEAT_INTERVAL", "never")); // an etcd without the argument must not start
    let mut command = std::process::Command::new(&program);
    let output = command
        .env_clear()
        .envs(FIXED)
        .envs([unreadable])
        .arg("--version")
        .output();
    let said = String::from_utf8_lossy(&output.map_err(io_error("run", &program))?.stdout).into_owned();
    Ok(said
        .lines()
        .find_map(|line| Version::parse(line.strip_prefix("etcd Version:")?)))
}

/// A host with several addresses may connect from another one than its certificate has. etcd 3.7 knows only the second name of this
/// setting, and 3.6 refuses to get both.
fn any_peer_address(version: Option<Version>) -> (&'static str, &'static str) {
    match version < Some(Version(3, 6, 0)) {
        true => ("ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION", "true"),
        false => ("ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION", "true"),
    }
}

/// Writes the files of the authority, the certificate and the key unless they are right.
/// etcd reads the authority only when it starts, and the other two for each connection.
pub(super) fn keep_certificates(member: &Member) -> Result<[PathBuf; 3], MemberError> {
    let tls = member.directory.path().join("tls");
    let files = ["ca.crt", "member.crt", "member.key"].map(|name| tls.join(name));
    for (file, text) in files.iter().zip(member.identity.pem()) {
        if !fs::read(file).is_ok_and(|found| found == text.as_bytes()) {
            fs::create_dir_all(&tls)
                .and_then(|()| fs::write(file, text))
                .map_err(io_error("write", file))?;
        }
    }
    Ok(files)
}

/// It is killed when this is dropped, and when the thread ends that has started it.
pub(super) struct Process {
    child: Child,
    quota_bytes: u64,
    /// Returns the last line that it wrote.
    said: JoinHandle<String>,
}

impl Process {
    pub(super) fn start(member: &Member, begin: &Begin, election_ms: u64) -> Result<Process, MemberError> {
        let (own, directory) = (&member.settings.url.members[member.me], member.directory.path());
        for address in [own.address, own.raft()] {
            let what = format!("listen on {address}");
            free_port(&TcpListener::bind(address).map_err(|error| MemberError::Io { what, error })?);
        }
        let program = program()?;
        let mut command = Command::new(&program);
        command
            .env_clear()
            .envs(FIXED)
            .envs([any_peer_address(member.looks.version)])
            .env("ETCD_DATA_DIR", directory.join("etcd"));
        for (file, kind) in keep_certificates(member)?
            .into_iter()
            .zip(["TRUSTED_CA", "CERT", "KEY"])
        {
            command.envs(["ETCD", "ETCD_PEER"].map(|side| (format!("{side}_{kind}_FILE"), &file)));
        }
        let alone = format!("{}={}", own.name, raft_url(own.address));
        let (cluster, state) = match begin {
            Begin::Found => (alone, "new"),
            Begin::Join(members) => {
                let other = |it: &Listed| format!("{:x}={}", it.id, raft_url(it.address));
                let others = members.iter().filter(|it| it.address != own.address).map(other);
                (others.chain([alone]).collect::<Vec<_>>().join(","), "existing")
            }
            Begin::Again => (alone, "existing"),
        };
        let file_bytes = directory
            .join("etcd/member/snap/db")
            .metadata()
            .map_or(0, |file| file.len());
        let quota_bytes = QUOTA_BYTES.max(file_bytes + HEADROOM_BYTES);
        command.envs([
            ("ETCD_NAME", own.name.clone()),
            ("ETCD_LISTEN_CLIENT_URLS", format!("https://{}", own.address)),
            ("ETCD_ADVERTISE_CLIENT_URLS", format!("https://{}", own.address)),
            ("ETCD_LISTEN_PEER_URLS", raft_url(own.address)),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", raft_url(own.address)),
            ("ETCD_INITIAL_CLUSTER", cluster),
            ("ETCD_INITIAL_CLUSTER_STATE", state.to_owned()),
            // It decides the cluster's id, by which members of different generations refuse each other.
            ("ETCD_INITIAL_CLUSTER_TOKEN", crate::etcd::keys::random()?.to_string()),
            ("ETCD_HEARTBEAT_INTERVAL", HEARTBEAT_MS.min(election_ms / 5).to_string()),
            ("ETCD_ELECTION_TIMEOUT", election_ms.to_string()),
            ("ETCD_QUOTA_BACKEND_BYTES", quota_bytes.to_string()),
        ]);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        quorate_host::lifetime::tie(command.kill_on_drop(true).as_std_mut());
        let mut child = command.spawn().map_err(io_error("start", &program))?;
        let mut lines = BufReader::new(child.stderr.take().expect("it is piped")).lines();
        let watch = member.watch.clone();
        let said = tokio::spawn(async move {
            let mut last = String::new();
            while let Ok(Some(line)) = lines.next_line().await {
                tracing::debug!("etcd: {line}");
                last = in_short(&line).unwrap_or(last);
            }
            watch.with(|monitor, now| monitor.note_raft(None, now));
            last
        });
        Ok(Process {
            child,
            quota_bytes,
            said,
        })
    }

    /// How it has ended, if it has, and whether somebody has killed it. Call this only once more after that.
    pub(super) async fn ended(&mut self) -> Option<(String, bool)> {
        let status = self.child.try_wait().ok()??;
        let said = (&mut self.said).await.unwrap_or_default();
        let is_killed = [Signal::SIGKILL, Signal::SIGTERM]
            .iter()
            .any(|it| status.signal() == Some(*it as i32));
        Some((format!("etcd has ended ({status}): {said}"), is_killed))
    }

    pub(super) fn is_at_quota(&self, file_bytes: u64) -> bool {
        file_bytes + HEADROOM_BYTES / 16 > self.quota_bytes
    }

    pub(super) fn id(&self) -> Option<u32> {
        self.child.id()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        let read = || {
            let status = fs::read_to_string(format!("/proc/{}/status", self.child.id()?)).ok()?;
            quorate_host::child::size_kib(&status, "VmRSS:")
        };
        read().unwrap_or_default() << 10
    }

    /// Stops etcd and the calling thread for this `time`. If the member is killed meanwhile, so is etcd.
    pub(super) fn stand_still(&self, time: Duration) {
        self.signal(Signal::SIGSTOP);
        std::thread::sleep(time);
        self.signal(Signal::SIGCONT);
    }

    fn signal(&self, signal: Signal) {
        if let Some(pid) = self.child.id() {
            let _ = kill(Pid::from_raw(pid.cast_signed()), signal); // it has ended
        }
    }

    pub(super) async fn stop(mut self) {
        self.signal(Signal::SIGTERM);
        if timeout(STOP_WITHIN, self.child.wait()).await.is_err() {
            let _ = self.child.kill().await; // the same
        }
    }
}

/// The message of one of etcd's lines; `None` for a line of a stack trace, or about its settings.
fn in_short(line: &str) -> Option<String> {
    let text = match serde_json::from_str::<serde_json::Value>(line) {
        Ok(record) => ["msg", "error"]
            .map(|key| record[key].as_str().unwrap_or_default())
            .join(" "),
        Err(_) if ["panic:", "fatal error"].iter().any(|word| line.starts_with(word)) || line.contains(" | ") => {
            line.to_owned()
        }
        Err(_) => return None,
    };
    (!text.contains("recognized")).then(|| text.trim().chars().take(SAID_CHARACTERS_MAX).collect())
}
