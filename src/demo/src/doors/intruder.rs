//! Starts the program that attacks, and hears what it tries. The program is not part of this one: it is an example of the package,
//! `tests/intruder`, and there for tests only.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use serde::{Deserialize, Serialize};

use crate::DemoError;
use crate::cluster::Cluster;
use crate::io_error;
use crate::topology::{node, spawn};

/// Something that the intruder tried. It prints each as a line of JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tried {
    /// What.
    pub what: String,
    /// How often.
    pub times: u64,
    /// What it saw come of it.
    pub came_of_it: String,
    /// Whether the cluster took it for something that it is not.
    pub believed: bool,
    /// The node is put out since then.
    pub evicted: bool,
}

/// The running program; it is killed when this is dropped.
#[derive(Debug)]
pub(super) struct Intruder {
    child: Child,
    said: Receiver<Tried>,
}

impl Intruder {
    /// Let `program` take the place of node `index`, which was killed.
    ///
    /// # Errors
    /// It cannot be started.
    pub(super) fn start(program: &Path, cluster: &Cluster, index: usize) -> Result<Intruder, DemoError> {
        let mut command = Command::new(program);
        command.arg(cluster.node_directory(index).join("node.toml"));
        command
            .arg(std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        let mut child = spawn(&node(index), &mut command).map_err(io_error("start the intruder"))?;
        let (to, said) = channel();
        let lines = BufReader::new(child.stdout.take().expect("it was piped")).lines();
        let read = move || {
            let lines = lines.map_while(Result::ok);
            lines
                .filter_map(|line| serde_json::from_str(&line).ok())
                .try_for_each(|tried| to.send(tried))
        };
        std::thread::spawn(read);
        Ok(Intruder { child, said })
    }

    /// What it tries next; `None`: it has ended.
    pub(super) fn next(&mut self) -> Option<Tried> {
        self.said.recv().ok()
    }
}

impl Drop for Intruder {
    fn drop(&mut self) {
        let _ = self.child.kill(); // ended already: the same
        let _ = self.child.wait();
    }
}
