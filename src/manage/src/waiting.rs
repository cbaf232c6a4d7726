//! What commands need to wait: polling, a runtime for the database, and time for a node to catch up.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use quorate_guest::settings::Config;
use quorate_node::admin::AdminError;

use crate::{Exit, Failure};

const POLL_EVERY: Duration = Duration::from_millis(25);
/// A node that has just started, switched or fallen behind follows the log again within this time.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(10);

/// Calls `look` until it finds something, at least once. `None`: the `timeout` is over.
pub fn poll<T>(timeout: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let begun = Instant::now();
    loop {
        match look() {
            None if begun.elapsed() < timeout => std::thread::sleep(POLL_EVERY),
            found => return found,
        }
    }
}

/// A runtime of one thread for commands that talk to the database.
pub fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| {
            Failure::io(
                &error,
                format!("the runtime cannot start: {error}"),
                "check the limit of open files",
            )
        })
}

/// Asks a node about the `subject`, which it knows only while it follows the log, and gives it time to catch up.
pub fn ask_soon<T>(subject: &str, ask: impl Fn() -> Result<T, AdminError>) -> Result<T, Failure> {
    let begun = Instant::now();
    loop {
        match ask() {
            Err(AdminError::Refused(_)) if begun.elapsed() < FOLLOWS_WITHIN => std::thread::sleep(POLL_EVERY),
            Err(AdminError::Refused(why)) => {
                let what = format!("this node does not know {subject}: {why}");
                let fix = "`quorate status` says why; if the guest runs, use another host";
                return Err(Failure::new(Exit::Temporary, what, fix));
            }
            answer => return Ok(answer?),
        }
    }
}

/// The names of the other nodes that listen at their addresses.
pub(crate) fn listening(config: &Config) -> impl Iterator<Item = &str> {
    const ANSWERS_WITHIN: Duration = Duration::from_millis(500);
    let others = config.cluster.current_nodes().filter(|(id, _)| *id != config.me);
    others
        .filter(|(_, node)| TcpStream::connect_timeout(&node.peer, ANSWERS_WITHIN).is_ok())
        .map(|(_, node)| node.name.as_str())
}
