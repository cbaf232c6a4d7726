//! A whole cluster on one host: node processes in the namespaces of a [`Topology`], with real configuration files, a real
//! store and real signals. The demo, the end-to-end tests and the benchmarks share it.

mod members;

pub use members::BUILT_IN;

use std::fs::{self, File};
use std::io;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_guest::settings::{create_key_file, read_node_key};
use quorate_node::admin::{self, NodeRole, Status};
use quorate_protocol::log::signing::PublicKey;
use quorate_protocol::replica::Readiness;

use super::cities::{Distances, Network};
use super::router::Router;
use super::topology::{
    ANNOUNCE, SECOND_TAP, TAP, Topology, TopologyError, UPLINK, node, output, own_address, peer_address, spawn,
};

/// How often a condition is looked at while waiting for it.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Lines of a node's log shown when something went wrong.
const LOG_TAIL_LINES: usize = 15;

/// What all translated guests have in `[network]`.
const NAT: &str = "guest = \"10.77.0.2/24\"\ngateway = \"10.77.0.1\"\nexternal = [\"203.0.113.10\"]\n\
     prefix = \"2001:db8:77::/64\"\nforward = [\"all\"]\n";

/// Why the cluster does not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The namespaces.
    #[error(transparent)]
    Topology(#[from] TopologyError),
    /// A file or process.
    #[error("cannot {what}: {error}")]
    Io {
        /// What was tried.
        what: String,
        /// What the system said.
        error: io::Error,
    },
    /// A condition did not come true in time.
    #[error("waited {seconds} s for {what}\n{state}")]
    Timeout {
        /// The condition.
        what: String,
        /// How long.
        seconds: u64,
        /// What the nodes say, and the ends of their logs.
        state: String,
    },
}

/// What to start.
#[derive(Debug, Clone)]
pub struct Spec {
    /// The `quorate` program.
    pub program: PathBuf,
    /// How many nodes.
    pub nodes: usize,
    /// Name of the machine, and so of its log.
    pub machine: String,
    /// Store URL as in cluster.toml; a node's own URL can differ (a relay in front of it), see `stores`.
    pub store: String,
    /// Per-node store URLs, where they differ.
    pub stores: Vec<String>,
    /// The lines of `[guest]`; see [`firmware`] and [`Debian::settings`](super::debian::Debian::settings).
    pub guest: String,
    /// Further lines of `[network]`. They replace usual ones with the same key.
    pub network_extra: String,
    /// `nat` or `l2`.
    pub mode: &'static str,
    /// Egress policy.
    pub egress: &'static str,
    /// Further lines of cluster.toml.
    pub cluster_extra: String,
    /// Further lines of every node.toml.
    pub node_extra: String,
    /// Whether the guest has a second network card, which is on a segment as it is.
    pub second_card: bool,
    /// Whether every node has an external address of its own beside the shared one (mode `nat`).
    pub own_addresses: bool,
    /// How far the nodes are from each other and from `store`, which then replaces `stores`. `None`: all are in one room.
    pub distances: Option<Distances>,
}

/// The lines of `[guest]` for a microcontroller with `firmware`. It answers at [`FIRMWARE_IPV6`], too, because it makes that
/// address of its station address (RFC 4291 appendix A).
#[must_use]
pub fn firmware(firmware: &Path) -> String {
    format!("board = \"mps2-an385\"\nfirmware = {firmware:?}\nmac = \"02:77:00:00:00:02\"\n")
}

/// See [`firmware`].
pub const FIRMWARE_IPV6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0x77, 0, 0x77, 0xff, 0xfe00, 2);

impl Spec {
    /// The cluster's settings, as a file in a node's directory. `nat`: its addresses and rules in that mode.
    fn cluster_toml(&self, store: &str, keys: &[PublicKey], nat: &str) -> String {
        let Spec { machine, guest, .. } = self;
        let mut text = format!("machine = \"{machine}\"\nstore = \"{store}\"\nkey_file = \"../cluster.key\"\n");
        for (index, key) in keys.iter().enumerate() {
            let (name, peer) = (node(index), peer_address(index));
            text += &format!("\n[[node]]\nname = \"{name}\"\npeer = \"{peer}:7700\"\nkey = \"{key}\"\n");
            if self.own_addresses {
                text += &format!("external = [\"{}\"]\n", own_address(index));
            }
        }
        text += &format!("\n[guest]\n{guest}\n");
        let network = if self.second_card { "[[network]]" } else { "[network]" };
        text += &format!("{network}\nmode = \"{}\"\negress = \"{}\"\n", self.mode, self.egress);
        if self.mode == "nat" {
            let same_key = |line: &str, other: &str| line.split(' ').next() == other.split(' ').next();
            let is_kept = |line: &&str| !self.network_extra.lines().any(|other| same_key(line, other));
            text.extend(nat.split_inclusive('\n').filter(is_kept));
        }
        text += &self.network_extra;
        if self.second_card {
            text += "[[network]]\nmode = \"l2\"\n";
        }
        text + &self.cluster_extra
    }

    /// A node's settings.
    fn node_toml(&self, index: usize) -> String {
        let name = node(index);
        let (tap, second) = match self.second_card {
            true => ("[[tap]]", format!("\n[[tap]]\nname = \"{SECOND_TAP}\"\n")),
            false => ("[tap]", String::new()),
        };
        format!(
            "node = \"{name}\"\nstate_dir = \".\"\ncluster = \"cluster.toml\"\nkey_file = \"node.key\"\n\n\
             {tap}\nname = \"{TAP}\"\nannounce = \"{ANNOUNCE}\"\nwatch_links = [\"{UPLINK}\"]\n{second}\n\
             [admin]\nsocket = \"admin.sock\"\n{}",
            self.node_extra
        )
    }

    /// Settings of a cluster of one node with the same network, for a guest that is booted by itself.
    #[must_use]
    pub fn settings_of_one(guest: &str, network_extra: &str) -> String {
        format!(
            "machine = \"solo\"\nstore = \"sqlite:none\"\nkey_file = \"none\"\n\n\
             [[node]]\nname = \"{}\"\npeer = \"{}:7700\"\n\n[guest]\n{guest}\n[network]\n{NAT}{network_extra}",
            node(0),
            peer_address(0)
        )
    }
}

/// A node's process.
#[derive(Debug)]
struct Process {
    child: Option<Child>,
    paused: bool,
    /// Of the built-in store.
    member: Option<Child>,
}

/// The running cluster. Dropping it kills the nodes and removes their files.
#[derive(Debug)]
pub struct Cluster {
    /// The namespaces and links.
    pub topology: Topology,
    /// The router between the client and the nodes.
    pub router: Router,
    /// The network between the nodes, if they are far apart.
    pub network: Option<Network>,
    spec: Spec,
    directory: PathBuf,
    processes: Vec<Process>,
}

impl Cluster {
    /// Build the topology in the calling thread's namespaces (see [`isolate`](super::topology::isolate)), write the
    /// configuration under `directory` and start every node.
    ///
    /// # Errors
    /// Something cannot be made or started.
    pub fn start(spec: Spec, directory: &Path) -> Result<Cluster, ClusterError> {
        let topology = Topology::build(spec.nodes)?;
        Cluster::start_on(topology, spec, directory)
    }

    /// The same on a topology that is there already, with as many nodes: the store may be on one of its hosts.
    ///
    /// # Errors
    /// Something cannot be made or started.
    pub fn start_on(topology: Topology, mut spec: Spec, directory: &Path) -> Result<Cluster, ClusterError> {
        if spec.own_addresses {
            topology.route_own_addresses()?;
        }
        if spec.second_card {
            topology.add_second_taps()?;
            topology.join_segment(SECOND_TAP)?;
        } else if spec.mode == "l2" {
            topology.join_segment(TAP)?;
        }
        let mut network = None;
        if let Some(distances) = &spec.distances {
            let built = distances.build(&topology, &spec.store, directory);
            let (wide, stores) = built.map_err(io_error("set up the simulated WAN"))?;
            (network, spec.stores) = (Some(wide), stores);
        }
        let router = Router::start((0..spec.nodes).collect()).map_err(io_error("start the router"))?;
        let mut cluster = Cluster::new(topology, router, spec, directory);
        cluster.network = network;
        cluster.configure(NAT)?;
        cluster.start_all()
    }

    /// The same on [one switch](super::topology::switch). `network_extra` has all addresses and rules, and `quorate tap` prepares each
    /// host.
    ///
    /// # Errors
    /// Something cannot be made or started.
    pub fn start_on_switch(topology: Topology, spec: Spec, directory: &Path) -> Result<Cluster, ClusterError> {
        let cluster = Cluster::new(topology, Router::absent(), spec, directory);
        cluster.configure("")?;
        (0..cluster.spec.nodes).try_for_each(|index| cluster.prepare_host(index))?;
        cluster.start_all()
    }

    fn new(topology: Topology, router: Router, spec: Spec, directory: &Path) -> Cluster {
        let processes = (0..spec.nodes)
            .map(|_| Process {
                child: None,
                paused: false,
                member: None,
            })
            .collect();
        let directory = directory.to_owned();
        Cluster {
            topology,
            router,
            network: None,
            spec,
            directory,
            processes,
        }
    }

    fn start_all(mut self) -> Result<Cluster, ClusterError> {
        match self.member_count() {
            0 => self.migrate()?,
            _ => self.start_store()?,
        }
        for index in 0..self.spec.nodes {
            self.start_node(index)?;
        }
        Ok(self)
    }

    fn configure(&self, nat: &str) -> Result<(), ClusterError> {
        create_key_file(&self.directory.join("cluster.key")).map_err(io_error("write the cluster key"))?;
        let mut keys = Vec::new();
        for index in 0..self.spec.nodes {
            let directory = self.node_directory(index);
            fs::create_dir_all(&directory).map_err(io_error("create a node's directory"))?;
            let file = directory.join("node.key");
            create_key_file(&file).map_err(io_error("write a node's key"))?;
            let key = read_node_key(&file).map_err(|error| io_error("read a node's key")(io::Error::other(error)))?;
            keys.push(key.public());
        }
        for index in 0..self.spec.nodes {
            let directory = self.node_directory(index);
            let store = &self.spec.stores.get(index).cloned().unwrap_or_else(|| self.store_url());
            write(
                &directory.join("cluster.toml"),
                &self.spec.cluster_toml(store, &keys, nat),
            )?;
            write(&directory.join("node.toml"), &self.spec.node_toml(index))?;
        }
        Ok(())
    }

    /// Make the tables, as an operator would on a node.
    fn migrate(&self) -> Result<(), ClusterError> {
        let mut command = Command::new(&self.spec.program);
        command.args(["db", "migrate", "--store", &self.spec.store]);
        run_on(0, &mut command).map_err(io_error("create the tables in the database"))
    }

    /// Run `quorate tap` on node `index`'s host, as its service does at every boot.
    ///
    /// # Errors
    /// It fails.
    pub fn prepare_host(&self, index: usize) -> Result<(), ClusterError> {
        // `ip netns exec` mounts the namespace's own /sys.
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &node(index)]).arg(&self.spec.program);
        let config = self.node_directory(index).join("node.toml");
        run_on(index, command.args(["tap", "--config"]).arg(config)).map_err(io_error("run `quorate tap`"))
    }

    /// Start node `index`, which must not run. It is killed when the calling thread ends.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start_node(&mut self, index: usize) -> Result<(), ClusterError> {
        // After a switch of versions, the node is a child of the process that was killed, and answers for a moment longer.
        let begun = Instant::now();
        while admin::Client::connect(&self.admin_socket(index)).is_ok() && begun.elapsed() < Duration::from_secs(2) {
            std::thread::sleep(LOOK_EVERY);
        }
        self.start_member(index)?;
        self.processes[index].child = Some(self.spawn(index, "run")?);
        self.processes[index].paused = false;
        Ok(())
    }

    /// Starts `quorate SUBCOMMAND` on node `index`'s host.
    fn spawn(&self, index: usize, subcommand: &str) -> Result<Child, ClusterError> {
        let directory = self.node_directory(index);
        let log = File::options().create(true).append(true).open(directory.join("log"));
        let log = log.map_err(io_error("open a node's log"))?;
        let mut command = Command::new(&self.spec.program);
        command
            .arg(subcommand)
            .arg("--config")
            .arg(directory.join("node.toml"))
            .arg("--parent")
            .arg(std::process::id().to_string())
            .stdin(Stdio::null());
        command
            .stdout(log.try_clone().map_err(io_error("open a node's log"))?)
            .stderr(log);
        spawn(&node(index), &mut command).map_err(io_error("start a node"))
    }

    /// Where node `index` keeps its files; `log` in it is what the node printed.
    #[must_use]
    pub fn node_directory(&self, index: usize) -> PathBuf {
        self.directory.join(node(index))
    }

    /// The admin socket of node `index`.
    #[must_use]
    pub fn admin_socket(&self, index: usize) -> PathBuf {
        self.node_directory(index).join("admin.sock")
    }

    /// Process id of node `index`, while it runs.
    #[must_use]
    pub fn pid(&self, index: usize) -> Option<u32> {
        self.processes[index].child.as_ref().map(Child::id)
    }

    /// `kill -9` node `index` and wait until it is gone. With the built-in store, its whole host loses its power. Returns when that began.
    pub fn kill(&mut self, index: usize) -> Instant {
        let at = Instant::now();
        self.unplug(index);
        self.kill_node(index);
        at
    }

    /// `kill -9` only the node: a member of the built-in store on its host runs on.
    pub fn kill_node(&mut self, index: usize) {
        if let Some(mut child) = self.processes[index].child.take() {
            let _ = child.kill(); // gone already: the same
            let _ = child.wait();
        }
    }

    /// `SIGSTOP` node `index`.
    pub fn pause(&mut self, index: usize) -> Instant {
        self.signal(index, Signal::SIGSTOP);
        self.processes[index].paused = true;
        Instant::now()
    }

    /// `SIGTERM` node `index`: it leaves its share to the others, and ends.
    pub fn terminate(&self, index: usize) {
        self.signal(index, Signal::SIGTERM);
    }

    /// `SIGCONT` node `index`.
    pub fn resume(&mut self, index: usize) {
        self.signal(index, Signal::SIGCONT);
        self.processes[index].paused = false;
    }

    fn signal(&self, index: usize, signal: Signal) {
        if let Some(pid) = self.pid(index).and_then(|pid| i32::try_from(pid).ok()) {
            let _ = kill(Pid::from_raw(pid), signal); // gone already: nothing to signal
        }
    }

    /// Nodes that run and are not paused.
    #[must_use]
    pub fn running(&self) -> Vec<usize> {
        let runs = |process: &Process| process.child.is_some() && !process.paused;
        (0..self.processes.len())
            .filter(|&index| runs(&self.processes[index]))
            .collect()
    }

    /// How node `index`'s process ended, if it did by itself.
    pub fn ended(&mut self, index: usize) -> Option<std::process::ExitStatus> {
        self.processes[index].child.as_mut()?.try_wait().ok()?
    }

    /// What node `index` says of itself; `None` while it does not answer.
    #[must_use]
    pub fn status(&self, index: usize) -> Option<Status> {
        admin::client::status(&self.admin_socket(index)).ok()
    }

    /// The node besides `victim` that has seen most of the guest's console. One that comes up late starts from a checkpoint, and
    /// misses the boot. Of three or more nodes, two at least have seen all: they voted for the first checkpoint.
    #[must_use]
    pub fn console_node(&self, victim: Option<usize>) -> Option<usize> {
        let others = self.running().into_iter().filter(|&index| Some(index) != victim);
        others.min_by_key(|&index| self.status(index).map_or(u64::MAX, |status| status.started_after))
    }

    /// The node that sequences now, as it says itself.
    #[must_use]
    pub fn sequencer(&self) -> Option<usize> {
        let sequences = |status: Status| status.role == NodeRole::Sequencer;
        self.running()
            .into_iter()
            .find(|&index| self.status(index).is_some_and(sequences))
    }

    /// Wait until every running node is ready and one of them sequences.
    ///
    /// # Errors
    /// Not within `time_limit`.
    pub fn wait_ready(&self, time_limit: Duration) -> Result<(), ClusterError> {
        self.wait_for("all nodes to be ready", time_limit, || {
            let ready = |index| {
                self.status(index)
                    .is_some_and(|status| status.readiness == Readiness::Ready)
            };
            self.running().into_iter().all(ready) && self.sequencer().is_some()
        })
    }

    /// Wait until `condition` holds.
    ///
    /// # Errors
    /// Not within `time_limit`.
    pub fn wait_for(
        &self,
        what: &str,
        time_limit: Duration,
        mut condition: impl FnMut() -> bool,
    ) -> Result<(), ClusterError> {
        let start = Instant::now();
        while !condition() {
            if start.elapsed() > time_limit {
                let (what, state) = (what.to_owned(), self.describe());
                return Err(ClusterError::Timeout {
                    what,
                    seconds: time_limit.as_secs(),
                    state,
                });
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(())
    }

    /// Digests of the machine on nodes `of`, all at one index a little ahead of now.
    ///
    /// # Errors
    /// A node does not answer.
    pub fn digests(&self, of: &[usize]) -> Result<Vec<(u64, String)>, ClusterError> {
        // No node may have passed the entry when the last one is asked. A quiet guest gets only one or two entries a second.
        self.digests_ahead(of, 2).or_else(|_| self.digests_ahead(of, 20))
    }

    fn digests_ahead(&self, of: &[usize], entries: u64) -> Result<Vec<(u64, String)>, ClusterError> {
        let applied = of.iter().filter_map(|&index| Some(self.status(index)?.applied)).max();
        let at = applied.unwrap_or_default() + entries;
        std::thread::scope(|scope| {
            let ask = |index| move || admin::client::digest(&self.admin_socket(index), Some(at));
            let asked: Vec<_> = of.iter().map(|&index| scope.spawn(ask(index))).collect();
            let answers = asked
                .into_iter()
                .map(|thread| thread.join().expect("the client does not panic"));
            answers
                .map(|answer| match answer {
                    Ok(digest) => Ok((digest.index, digest.digest)),
                    Err(error) => Err(io_error("ask for a digest")(io::Error::other(error))),
                })
                .collect()
        })
    }

    /// What the nodes say, and the ends of their logs: for error messages.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut text = String::new();
        for index in 0..self.spec.nodes {
            text += &format!("--- {}: {:?}\n", node(index), self.status(index));
            let log = fs::read_to_string(self.node_directory(index).join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            for line in &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..] {
                text += &format!("    {line}\n");
            }
        }
        text
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for index in 0..self.processes.len() {
            self.kill(index);
        }
        for index in 0..self.spec.nodes {
            let _ = fs::remove_dir_all(self.node_directory(index));
        }
    }
}

/// Run a command on node `index`'s host; the error is what it complains of.
fn run_on(index: usize, command: &mut Command) -> io::Result<()> {
    let output = output(&node(index), command.stdin(Stdio::null()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
}

fn write(path: &Path, text: &str) -> Result<(), ClusterError> {
    fs::write(path, text).map_err(io_error(&format!("write {}", path.display())))
}

fn io_error(what: &str) -> impl FnOnce(io::Error) -> ClusterError {
    let what = what.to_owned();
    move |error| ClusterError::Io { what, error }
}
