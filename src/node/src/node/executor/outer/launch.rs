//! Starts an executor, and ends the node if that fails. A node without its guest can do nothing, and its service starts it again.

use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, Read};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{Sender, SyncSender, channel, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_history::Text;
use quorate_host::child::executors;
use quorate_host::failure::Exit;
use quorate_host::lifetime;
use tracing::{error, info, warn};

use super::Orders;
use crate::node::executor::frames::{Frames, UNTRUSTED_BYTES_MAX};
use crate::node::executor::inner::PANIC_EXIT;

/// The environment may have the database's password. An executor gets only what loaders and debugging tools read.
const VARIABLES: [&str; 6] = ["LD_", "GLIBC_TUNABLES", "QEMU_", "RUST_BACKTRACE", "ASAN_", "UBSAN_"];
/// Of a line of its standard error.
const LINE_BYTES_MAX: u64 = 4096;
/// An executor that has closed its sockets exits within this time.
const EXITS_WITHIN: Duration = Duration::from_secs(5);
/// The kernel gives at most its `net.core.wmem_max`.
const SOCKET_BYTES: usize = 1 << 20;

/// The way to a thread with the node's first priority, which all that it starts inherits.
static LAUNCHER: OnceLock<Sender<SyncSender<io::Result<Connection>>>> = OnceLock::new();

/// Call this before a node runs. Each of its guests gets a process of `program`, which must call [`main`](crate::node::executor::main).
///
/// # Errors
/// The host cannot make a thread.
pub fn start_launcher(program: fn() -> Command) -> io::Result<()> {
    let (launcher, requests) = channel::<SyncSender<io::Result<Connection>>>();
    let launch = move || {
        requests
            .into_iter()
            .for_each(|to| drop(to.send(Connection::to_process(program()))))
    };
    thread::Builder::new().name("launcher".into()).spawn(launch)?;
    let _ = LAUNCHER.set(launcher); // there is one already
    Ok(())
}

/// The node's ends of the sockets. Dropping this ends the executor, and waits until its memory is free.
pub(super) struct Connection {
    pub orders: Orders,
    pub news: Frames,
    /// Its drafts come here.
    pub calls: UnixStream,
    pub process: u32,
    /// It waits for the executor's end. `None`: it has.
    watcher: Option<JoinHandle<()>>,
}

impl Connection {
    /// To a new executor without a guest.
    pub(super) fn open() -> Connection {
        let (to, launched) = sync_channel(1);
        let launcher = LAUNCHER.get().expect("the launcher is started before the node");
        let _ = launcher.send(to); // without a launcher, no answer comes
        let opened = launched.recv().unwrap_or_else(|error| Err(io::Error::other(error)));
        opened.unwrap_or_else(|error| {
            end(
                Exit::Temporary as i32,
                &format!("the executor cannot be started: {error}"),
            )
        })
    }

    fn to_process(program: Command) -> io::Result<Connection> {
        let ((calls, its_calls), (news, its_news)) = (UnixStream::pair()?, UnixStream::pair()?);
        for socket in [&calls, &its_calls, &news, &its_news] {
            rustix::net::sockopt::set_socket_send_buffer_size(socket, SOCKET_BYTES)?;
        }
        let (orders, (to, started)) = (Orders::start(calls.try_clone()?)?, sync_channel(1));
        // The process ends with the thread that has started it.
        let keep = move || match spawn(program, its_calls, its_news) {
            Ok(child) => {
                executors().push(child.id());
                drop(to.send(Ok(child.id())));
                watch(child);
            }
            Err(error) => drop(to.send(Err(error))),
        };
        let watcher = Some(thread::Builder::new().name("watcher".into()).spawn(keep)?);
        Ok(Connection {
            orders,
            news: Frames::new(news, UNTRUSTED_BYTES_MAX),
            calls,
            process: started.recv().map_err(io::Error::other)??,
            watcher,
        })
    }

    /// The executor is gone or has said something impossible, or this host cannot serve it.
    pub(super) fn lost(&self, error: &io::Error) -> ! {
        if error.kind() == io::ErrorKind::InvalidData {
            misbehaves(error);
        }
        thread::sleep(EXITS_WITHIN); // if the executor has ended, its watcher says why and ends this process
        end(
            Exit::Temporary as i32,
            &format!("this node cannot work with its executor: {error}"),
        )
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        executors().retain(|id| *id != self.process);
        let _ = kill(Pid::from_raw(self.process.cast_signed()), Signal::SIGKILL); // it is gone already
        for socket in [&self.calls, self.news.socket()] {
            let _ = socket.shutdown(Shutdown::Both); // it was
        }
        let _ = self.watcher.take().map(JoinHandle::join); // the panic hook has reported a panic
    }
}

/// No sound executor does that.
pub(super) fn misbehaves(error: &io::Error) -> ! {
    let why = format!(
        "the executor has misbehaved: {error}. The guest may have broken out of the CPU engine; see docs/reference/security.md"
    );
    end(Exit::Temporary as i32, &why)
}

fn end(code: i32, why: &str) -> ! {
    error!("{why}; this node exits");
    std::process::exit(code)
}

fn spawn(mut command: Command, calls: UnixStream, news: UnixStream) -> io::Result<Child> {
    let is_passed = |name: &OsStr| {
        VARIABLES
            .iter()
            .any(|it| name.as_encoded_bytes().starts_with(it.as_bytes()))
    };
    command.current_dir("/").env_clear();
    command.envs(std::env::vars_os().filter(|(name, _)| is_passed(name)));
    command.stdin(OwnedFd::from(calls)).stdout(OwnedFd::from(news));
    lifetime::tie(&mut command);
    command.stderr(Stdio::piped()).spawn()
}

/// Passes its messages on, until it ends.
fn watch(mut child: Child) {
    if let Some(mut lines) = child.stderr.take().map(BufReader::new) {
        let mut line = Vec::new();
        while let Ok(1..) = (&mut lines).take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
            say(String::from_utf8_lossy(&line).trim());
            line.clear();
        }
    }
    let status = child.wait();
    if executors().contains(&child.id()) {
        let how = status.as_ref().map_or_else(ToString::to_string, ToString::to_string);
        end(
            status.map_or(Exit::Temporary as i32, exit_code),
            &format!("the executor has ended ({how})"),
        );
    }
}

/// A line of the executor's log begins with its level. Others come from a panic or from the engine.
fn say(line: &str) {
    match line.split_once(' ').unwrap_or((line, "")) {
        ("", _) => {}
        ("INFO", text) => info!("{}", Text::from(text)),
        ("WARN", text) => warn!("{}", Text::from(text)),
        ("ERROR", text) => error!("{}", Text::from(text)),
        _ => error!("the executor: {}", Text::from(line)),
    }
}

/// That of the node. A panic would come again after each start.
fn exit_code(of_executor: ExitStatus) -> i32 {
    match (of_executor.signal(), of_executor.code()) {
        (Some(signal), _) => 128 + signal,
        (_, Some(PANIC_EXIT)) => Exit::Divergence as i32,
        _ => Exit::Temporary as i32,
    }
}
