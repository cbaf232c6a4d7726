//! The processes that are one node, one after the other.
//!
//! Whoever started the node knows only its first process. After a switch this process stays as the **keeper**: it has no guest and
//! no sockets, passes signals on, and ends as the node does. All later processes share a **lifeline** with it. Each names its
//! successor there before it ends, and each dies when the keeper does. So a node is stopped, killed and watched as before.

use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use nix::sys::signal::{Signal, kill, raise};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use quorate_guest::settings::Config;
use quorate_protocol::log::{Index, Version};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tracing::info;

use super::link::{Link, Word, unexpected};
use crate::node::{NodeError, Shutdown, build};

/// How often a node that starts becomes another version: to that of the newest checkpoint, and to that of an older one if the
/// newest is damaged. More means that two programs send the node back and forth.
const HOPS_MAX: u8 = 3;

/// How this process was started.
#[derive(Debug, Clone, Default)]
pub struct Launch {
    /// Its node.toml.
    pub settings_file: PathBuf,
    /// A running node started it, and talks to it through its standard input.
    pub is_successor: bool,
    /// So many other versions have been this process before.
    pub hops: u8,
}

impl Launch {
    /// Runs this node with `program`. The arguments are the same in every version.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.args(["run", "--config"]).arg(&self.settings_file);
        command
    }
}

/// This process among those of its node.
#[derive(Debug, Clone)]
pub(in crate::node) struct Line {
    pub(super) launch: Launch,
    /// The nodes' end of the lifeline.
    pub(super) lifeline: Arc<UnixStream>,
    /// The keeper's end, in the first process.
    kept: Option<Arc<UnixStream>>,
    /// This program goes on instead of that of this version, which failed.
    pub stands_in_for: Option<Version>,
}

/// A successor's way to the process that started it.
#[derive(Debug)]
pub(in crate::node) struct Predecessor {
    pub(super) link: Link,
    pub(super) shadow_since: Option<Index>,
    pub(super) taps: Vec<String>,
    pub(super) settings_file: PathBuf,
}

impl Predecessor {
    /// Keeps the link open for as long as the result lives.
    pub(in crate::node) fn hold(&self) -> io::Result<UnixStream> {
        self.link.0.try_clone()
    }
}

impl Line {
    /// Begins a line, or joins that of the predecessor.
    pub(in crate::node) fn new(launch: Launch) -> io::Result<(Line, Option<Predecessor>)> {
        let (lifeline, kept, predecessor) = if launch.is_successor {
            let link = Link(io::stdin().as_fd().try_clone_to_owned()?.into());
            // Or hooks would inherit the link.
            nix::unistd::dup2_stdin(std::fs::File::open("/dev/null")?)?;
            let (shadow_since, taps) = match link.hear()? {
                Word::Begin { shadow_since, taps } => (shadow_since, taps),
                word => return Err(unexpected(&word)),
            };
            let lifeline = Arc::new(UnixStream::from(link.take()?));
            die_with_supervisor(Arc::clone(&lifeline))?;
            let settings_file = launch.settings_file.clone();
            (
                lifeline,
                None,
                Some(Predecessor {
                    link,
                    shadow_since,
                    taps,
                    settings_file,
                }),
            )
        } else {
            let (lifeline, kept) = UnixStream::pair()?;
            kept.set_nonblocking(true)?;
            (Arc::new(lifeline), Some(Arc::new(kept)), None)
        };
        let stands_in_for = None;
        let line = Line {
            launch,
            lifeline,
            kept,
            stands_in_for,
        };
        Ok((line, predecessor))
    }

    /// Whether a node that starts must look which version the newest checkpoint names: otherwise another version did.
    pub(in crate::node) fn chooses(&self) -> bool {
        self.launch.hops == 0
    }

    /// The node's node.toml.
    pub(in crate::node) fn settings_file(&self) -> &Path {
        &self.launch.settings_file
    }

    /// Whether the files still say what `config` does.
    pub(in crate::node) fn has_settings(&self, config: &Config) -> bool {
        Config::at_start(&self.launch.settings_file).is_ok_and(|now| now == *config)
    }

    /// Returns if this program may execute entries of `named`. Otherwise this process becomes the program that may.
    ///
    /// # Errors
    /// That is not installed, or cannot be started.
    pub(in crate::node) fn run_as(&self, named: Option<&Version>) -> Result<(), NodeError> {
        let is_other = |named: &&Version| !build::runs(named) && Some(*named) != self.stands_in_for.as_ref();
        let Some(version) = named.filter(is_other) else {
            return Ok(());
        };
        let program = build::installed(version)?;
        if self.launch.is_successor {
            return Err(NodeError::StartAgain(version.clone()));
        }
        let error = if self.launch.hops < HOPS_MAX {
            info!(%version, "the log names another version: starting it");
            let mut command = self.launch.command(&program);
            command.arg(format!("--hops={}", self.launch.hops + 1)).exec()
        } else {
            io::Error::other("the installed programs disagree about which of them must run")
        };
        let what = format!("start {}", program.display());
        Err(NodeError::Io { what, error })
    }

    /// A successor will take over: the keeper becomes the parent of all that lose theirs.
    pub(super) fn prepare(&self) -> io::Result<()> {
        Ok(nix::sys::prctl::set_child_subreaper(self.kept.is_some())?)
    }

    /// The process `node` is the node now. Returns at once, unless this is the first process: that ends with the node's exit code.
    pub(in crate::node) async fn leave_to(self, node: u32, shutdown: &mut mpsc::Receiver<Shutdown>) -> io::Result<()> {
        let Some(kept) = self.kept else {
            return (&*self.lifeline).write_all(&node.to_le_bytes());
        };
        let mut node = Pid::from_raw(node.cast_signed());
        let mut newest = || {
            let mut named = [0; 4];
            while (&*kept).read_exact(&mut named).is_ok() {
                node = Pid::from_raw(i32::from_le_bytes(named));
            }
            node
        };
        let mut children = signal(SignalKind::child())?;
        let mut told = None;
        loop {
            loop {
                match waitpid(None, Some(WaitPidFlag::WNOHANG))? {
                    WaitStatus::StillAlive => break,
                    WaitStatus::Exited(ended, code) if ended == newest() => std::process::exit(code),
                    WaitStatus::Signaled(ended, by, _) if ended == newest() => std::process::exit(128 + by as i32),
                    _ => {}
                }
            }
            // A process that was told during its handover has left that to its successor.
            if let Some((by, _)) = told.filter(|(_, whom)| *whom != newest()) {
                told = Some((by, tell(newest(), by)));
            }
            tokio::select! {
                _ = children.recv() => {}
                Some(how) = shutdown.recv() => {
                    let by = if how == Shutdown::Now { Signal::SIGINT } else { Signal::SIGTERM };
                    told = Some((by, tell(newest(), by)));
                }
            }
        }
    }
}

fn tell(node: Pid, by: Signal) -> Pid {
    if node.as_raw() > 0 {
        let _ = kill(node, by); // gone already: the keeper learns that next
    }
    node
}

fn die_with_supervisor(lifeline: Arc<UnixStream>) -> io::Result<()> {
    let watch = move || {
        let _ = (&*lifeline).read_exact(&mut [0]); // the keeper never writes
        let _ = raise(Signal::SIGKILL);
    };
    std::thread::Builder::new()
        .name("lifeline".into())
        .spawn(watch)
        .map(drop)
}
