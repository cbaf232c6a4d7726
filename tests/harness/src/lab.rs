//! A cluster under test: namespaces, nodes, router, client, and a real store whose wire to each node can be cut.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use quorate_demo::client::{Conversation, Transcript, connect, get};
use quorate_demo::cluster::{BUILT_IN, Cluster, Spec};
use quorate_demo::topology::switch::{self, Attachment, FLOATING};
use quorate_demo::topology::{self, EXTERNAL, PEERS, Topology, isolate, node, output};
use quorate_node::admin::Process;
use quorate_protocol::replica::Readiness;

use crate::gateway::Gateway;
use crate::patroni::Patroni;
use crate::postgres::{Options, Postgres};
use crate::{echo, skip};

pub mod busy;
pub mod gray;
pub mod guests;
pub mod lan;
mod setup;
pub use guests::{GuestKind, built, debian, debian_on, python};
pub use setup::{Setup, StoreKind};

/// Patience for what takes seconds at most on two busy cores.
pub const TIMEOUT: Duration = Duration::from_secs(150);
/// The commit of release 0.5.0, the only one that upgrades live.
pub const LATEST_RELEASE: &str = "d45aa68";

/// Hosts of the database with [`StoreKind::Hosts`].
const HOSTS: usize = 3;
/// The switch's own address, where its database listens.
const DATABASE: &str = "10.9.0.254";

/// The cluster and what it stands on. Fields are dropped in this order.
pub struct Lab {
    pub cluster: Cluster,
    /// Of each node ([`StoreKind::Postgres`]), or the database's hosts ([`StoreKind::Hosts`]).
    pub gateways: Vec<Gateway>,
    guest: GuestKind,
    program: PathBuf,
    /// Where clients reach a translated guest.
    external: IpAddr,
    postgres: Option<Postgres>,
    quorum: Option<Patroni>,
    directory: tempfile::TempDir,
}

impl Lab {
    /// Start nodes and wait until they are ready and the guest answers. `None`: cannot run here (said so).
    pub fn start(setup: &Setup) -> Option<Lab> {
        let lab = Lab::start_nodes(setup)?;
        lab.wait_answering();
        Some(lab)
    }

    /// Start nodes and wait for nothing.
    pub fn start_nodes(setup: &Setup) -> Option<Lab> {
        if !nix::unistd::geteuid().is_root() {
            skip("network namespaces need root");
            return None;
        }
        let directory = tempfile::Builder::new().prefix("quorate-test-").tempdir().unwrap();
        isolate().unwrap();
        let (topology, options) = match setup.switch {
            None => (Topology::build(setup.nodes), Options::default()),
            Some(attachment) => (one_switch(setup, attachment), on_the_switch()),
        };
        let topology = topology.unwrap();
        let postgres = match setup.store {
            StoreKind::Sqlite | StoreKind::Quorum | StoreKind::BuiltIn => None,
            StoreKind::Postgres | StoreKind::Hosts => Some(Postgres::start_or_skip(options)?),
        };
        let quorum = (setup.store == StoreKind::Quorum).then(|| Patroni::start(&topology));
        let count = match setup.store {
            StoreKind::Hosts => HOSTS,
            _ if setup.direct || setup.switch.is_some() => 0,
            _ => setup.nodes,
        };
        let gateway = |postgres: &Postgres, index| {
            let gateway = Gateway::start(&directory.path().join(format!("db{index}")), &postgres.socket());
            gateway.set_cut(setup.database_down);
            gateway
        };
        let gateways: Vec<Gateway> = match &postgres {
            None => Vec::new(),
            Some(postgres) => (0..count).map(|index| gateway(postgres, index)).collect(),
        };
        let stores = match setup.store {
            StoreKind::Hosts => vec![Gateway::url(&gateways); setup.nodes],
            _ => gateways.iter().map(|gateway| Gateway::url([gateway])).collect(),
        };
        let (guest, network_extra) = setup.guest.settings();
        let program = setup.program.clone().unwrap_or_else(crate::program);
        let spec = Spec {
            program: match setup.version {
                Some(version) => install(directory.path(), version, &program),
                None => program.clone(),
            },
            nodes: setup.nodes,
            machine: "test".into(),
            store: match (&postgres, &quorum) {
                (Some(postgres), _) if setup.switch.is_some() => postgres.tcp_url(DATABASE) + "?sslmode=disable",
                (Some(postgres), _) => postgres.url(),
                (None, Some(quorum)) => quorum.url(),
                (None, None) if setup.store == StoreKind::BuiltIn => BUILT_IN.to_owned(),
                (None, None) => format!(
                    "sqlite:{}/log.sqlite",
                    setup.store_directory.as_deref().unwrap_or(directory.path()).display()
                ),
            },
            stores,
            guest: format!("{}{guest}", setup.guest_extra),
            network_extra: match setup.mode {
                "nat" => network_extra + setup.network_extra,
                _ => setup.network_extra.into(),
            },
            mode: setup.mode,
            egress: setup.egress,
            cluster_extra: setup.cluster_lines(),
            node_extra: setup.node_extra.into(),
            second_card: setup.second_nic,
            own_addresses: setup.own_addresses,
            distances: setup.distances.clone(),
        };
        let (cluster, external) = match setup.switch {
            None => (Cluster::start_on(topology, spec, directory.path()), EXTERNAL),
            Some(_) => (Cluster::start_on_switch(topology, spec, directory.path()), FLOATING),
        };
        Some(Lab {
            cluster: cluster.unwrap(),
            external: external.into(),
            gateways,
            guest: setup.guest,
            postgres,
            quorum,
            program,
            directory,
        })
    }

    /// Wait until every running node is ready and the guest answers the client.
    pub fn wait_answering(&self) {
        match self.guest {
            GuestKind::Freertos => self.wait_answering_at(self.guest(80)),
            GuestKind::Debian | GuestKind::DebianWith(_) | GuestKind::Pc(_) => {
                self.wait_ready();
                let answers = || connect(self.guest(389)).is_ok();
                self.cluster
                    .wait_for("the directory to answer", TIMEOUT, answers)
                    .unwrap();
            }
            GuestKind::Shell | GuestKind::PcShell | GuestKind::Uefi | GuestKind::Cloud | GuestKind::Custom => {
                self.wait_ready();
            }
        }
    }

    /// The same, through one of its addresses.
    pub fn wait_answering_at(&self, address: SocketAddr) {
        self.wait_ready();
        self.cluster
            .wait_for("the guest to answer", TIMEOUT, || get(address, "/status.json").is_ok())
            .unwrap();
    }

    /// A port of the guest, as this lab's client knows it.
    pub fn guest(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.external, port)
    }

    /// Wait until `condition` holds. One that starts programs is asked less often, or it would take a core from the cluster.
    pub fn wait(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let mut next = Instant::now();
        let sparingly = || {
            let asked = Instant::now();
            if asked < next {
                return false;
            }
            let holds = condition();
            next = asked + (10 * asked.elapsed()).min(Duration::from_millis(300));
            holds
        };
        if let Err(error) = self.cluster.wait_for(what, TIMEOUT, sparingly) {
            panic!("{error}");
        }
    }

    /// Waits until every running node is ready, and one of them sequences.
    pub fn wait_ready(&self) {
        if let Err(error) = self.cluster.wait_ready(TIMEOUT) {
            panic!("{error}");
        }
    }

    /// Waits until `conversation` has had further echoes.
    pub fn goes_on(&self, conversation: &Conversation) {
        let enough = conversation.echoes() + echo::GOING_ON;
        self.wait("the conversation to go on", || conversation.echoes() > enough);
    }

    /// The `conversation` still goes on and has lost nothing, and all running nodes hold the same machine.
    #[track_caller]
    pub fn assert_survived(&self, conversation: Conversation) -> Transcript {
        self.goes_on(&conversation);
        let transcript = echo::assert_whole(conversation);
        self.assert_digests_equal();
        transcript
    }

    /// Starts these nodes, and waits until all are ready.
    pub fn bring_up(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|index| self.cluster.start_node(*index).unwrap());
        self.wait_ready();
    }

    /// Kills these nodes together, and brings them up again.
    pub fn restart(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|index| self.cluster.kill_node(*index));
        self.bring_up(nodes);
    }

    /// Waits until node `index` has ended by itself, and returns its exit code. It no longer counts as running.
    pub fn wait_for_end(&mut self, index: usize) -> Option<i32> {
        let begun = Instant::now();
        loop {
            if let Some(status) = self.cluster.ended(index) {
                self.cluster.kill_node(index);
                return status.code();
            }
            assert!(begun.elapsed() < TIMEOUT, "node {index} goes on");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// The built-in store stands still `meanwhile`.
    pub fn without_store<T>(&self, meanwhile: impl FnOnce() -> T) -> T {
        let signals = Vec::from_iter(
            self.cluster
                .running()
                .into_iter()
                .map(|host| gray::signaller(host, "etcd")),
        );
        signals.iter().for_each(|signal| signal(Signal::SIGSTOP));
        let result = meanwhile();
        signals.iter().for_each(|signal| signal(Signal::SIGCONT));
        result
    }

    /// What `quorate ... --json` prints about node `index`.
    pub fn json(&self, index: usize, command: &str) -> serde_json::Value {
        serde_json::from_str(&self.prints(index, &[command, "--json"])).unwrap()
    }

    /// The node that answers ARP for the guest; waits until all running nodes name the same one of them.
    pub fn speaker(&self) -> usize {
        let mut agreed = None;
        self.wait("the nodes to name one speaker", || {
            let running = self.cluster.running();
            let named: Vec<_> = running.iter().map(|&index| self.json(index, "status")).collect();
            let is_named = |index: &usize| named.iter().all(|status| status["speaker"] == node(*index));
            agreed = running.into_iter().find(is_named);
            agreed.is_some()
        });
        agreed.unwrap()
    }

    /// Packets that the running nodes have dropped for `reason`, together.
    pub fn drops(&self, reason: &str) -> u64 {
        let of = |index| self.json(index, "status")["edge"]["drops"][reason].as_u64();
        self.cluster.running().into_iter().filter_map(of).sum()
    }

    /// Returns a host on the switch that has the sequencer, the guest's address and, with the built-in store, etcd's leader.
    pub fn gather_roles(&self) -> usize {
        let mut host = 0;
        self.wait("one host to have all roles", || {
            host = self.speaker();
            if host != self.sequencer() {
                let others = || self.cluster.running().into_iter().filter(|other| *other != host);
                others().for_each(|other| drop(self.prints(other, &["node", "drain"])));
                others().for_each(|other| drop(self.prints(other, &["node", "undrain"])));
                self.wait_answering();
            }
            self.cluster.lead_store(host).unwrap();
            (self.speaker(), self.sequencer()) == (host, host)
        });
        host
    }

    pub fn wish_checkpoint(&self) {
        let node = quorate_node::admin::Client::connect(&self.cluster.admin_socket(self.cluster.running()[0]));
        let _ = node.and_then(quorate_node::admin::Client::wish_checkpoint); // a node that restarts takes no wish
    }

    /// Asks for a checkpoint of a later entry than the present one, and waits until the nodes have agreed on it.
    pub fn wait_for_checkpoint(&self) {
        let status = || self.cluster.status(self.cluster.running()[0]);
        let now = status().unwrap().committed;
        self.wish_checkpoint();
        let is_new = || status().and_then(|it| it.checkpoint).is_some_and(|it| it.index > now);
        self.cluster.wait_for("a checkpoint", 3 * TIMEOUT, is_new).unwrap();
    }

    pub fn wait_for_checkpoints(&self, count: usize) {
        (0..count).for_each(|_| self.wait_for_checkpoint());
    }

    /// Node `index`'s host on the switch loses its power: nobody gets a FIN, and no carrier changes.
    pub fn power_off(&mut self, index: usize) {
        switch::set_silent(index, true).unwrap();
        self.cluster.kill(index);
    }

    /// And has it again.
    pub fn power_on(&mut self, index: usize) {
        self.cluster.topology.set_peer_link(index, true).unwrap();
        switch::set_silent(index, false).unwrap();
        self.cluster.prepare_host(index).unwrap();
        self.cluster.start_node(index).unwrap();
    }

    /// Change one of node `index`'s settings files.
    pub fn edit(&self, index: usize, file: &str, change: impl Fn(String) -> String) {
        let file = self.cluster.node_directory(index).join(file);
        std::fs::write(&file, change(std::fs::read_to_string(&file).unwrap())).unwrap();
    }

    /// The path of a file for `quorate config apply`, which changes only this key of `[checkpoint]`.
    pub fn with_checkpoint_key(&self, key: &str, value: bool) -> String {
        let (shown, file) = (
            self.prints(0, &["config", "show"]),
            self.cluster.node_directory(0).join("new.toml"),
        );
        let mut text = shown.replace(&format!("{key} = {}\n", !value), "");
        if !text.contains("[checkpoint]\n") {
            text += "[checkpoint]\n";
        }
        std::fs::write(
            &file,
            text.replace("[checkpoint]\n", &format!("[checkpoint]\n{key} = {value}\n")),
        )
        .unwrap();
        file.display().to_string()
    }

    /// What `quorate guest apply` prints, when all nodes have switched.
    pub fn apply(&self) -> String {
        let first = self.cluster.running()[0];
        let said = self.prints(first, &["guest", "apply", "--wait", "120"]);
        let has_cut_over = |index| {
            let status = self.cluster.status(index).map(|status| status.upgrade);
            status.is_some_and(|status| status.trial.is_none() && status.process == Process::Running)
        };
        self.wait("all to switch", || self.cluster.running().into_iter().all(has_cut_over));
        self.wait_ready();
        said
    }

    /// Send the client's traffic through `first` while it can take it.
    pub fn prefer(&self, first: usize) {
        let others = self.cluster.running().into_iter().filter(|&index| index != first);
        self.cluster
            .router
            .prefer(std::iter::once(first).chain(others).collect());
        self.cluster
            .wait_for("the route to move", TIMEOUT, || {
                self.cluster.router.route().node == Some(first)
            })
            .unwrap();
    }

    /// The `quorate` program under test, about node `index`.
    pub fn quorate(&self, index: usize, arguments: &[&str]) -> Command {
        let mut command = Command::new(crate::program());
        let config = self.cluster.node_directory(index).join("node.toml");
        command.arg("--config").arg(config).args(arguments);
        command
    }

    /// What `quorate ...` prints about node `index`, and on its host; it must succeed.
    pub fn prints(&self, index: usize, arguments: &[&str]) -> String {
        printed_on(&node(index), &mut self.quorate(index, arguments))
    }

    /// Installs the nodes' program as `version`, and returns its path.
    pub fn install(&self, version: &str) -> PathBuf {
        install(self.directory.path(), version, &self.program)
    }

    /// Tries `version`, and switches to it.
    pub fn upgrade(&self, version: &str) {
        self.prints(0, &["upgrade", "--try", version, "--wait", "60"]);
        self.prints(0, &["upgrade", version, "--wait", "60"]);
    }

    /// The process that runs in the shadow of node `index`.
    pub fn shadow(&self, index: usize) -> u32 {
        let pid = self.cluster.status(index).unwrap().upgrade.pid;
        let read = |file: String| std::fs::read_to_string(file).unwrap_or_default();
        let children = read(format!("/proc/{pid}/task/{pid}/children"));
        let is_shadow = |child: &&str| read(format!("/proc/{child}/cmdline")).contains("--successor");
        children.split_whitespace().find(is_shadow).unwrap().parse().unwrap()
    }

    /// What node `index` logged.
    pub fn log(&self, index: usize) -> String {
        std::fs::read_to_string(self.cluster.node_directory(index).join("log")).unwrap_or_default()
    }

    /// A number in the guest's own status.
    pub fn guest_counter(&self, name: &str) -> u64 {
        let (_, body) = get(self.guest(80), "/status.json").unwrap();
        let status: serde_json::Value = serde_json::from_slice(&body).unwrap();
        status[name]
            .as_u64()
            .unwrap_or_else(|| panic!("no number {name}: {status}"))
    }

    /// Wait until node `index` says that it is so.
    pub fn wait_readiness(&self, index: usize, readiness: Readiness) {
        let what = format!("node {index} to be {readiness:?}");
        let is_so = || {
            self.cluster
                .status(index)
                .is_some_and(|status| status.readiness == readiness)
        };
        self.cluster.wait_for(&what, TIMEOUT, is_so).unwrap();
    }

    /// The node that sequences now; waits for one.
    pub fn sequencer(&self) -> usize {
        self.cluster
            .wait_for("a sequencer", TIMEOUT, || self.cluster.sequencer().is_some())
            .unwrap();
        self.cluster.sequencer().unwrap()
    }

    /// A running node that does not sequence, and is not `but`.
    pub fn follower(&self, but: Option<usize>) -> usize {
        let sequencer = self.sequencer();
        self.cluster
            .running()
            .into_iter()
            .find(|&index| index != sequencer && Some(index) != but)
            .unwrap()
    }

    /// All running nodes hold the same machine.
    pub fn assert_digests_equal(&self) {
        let running = self.cluster.running();
        let digests = self.cluster.digests(&running).unwrap_or_else(|error| panic!("{error}"));
        let same = digests.windows(2).all(|pair| pair[0] == pair[1]);
        assert!(same, "digests differ: {digests:?}");
    }

    /// The exit code of `quorate ...` on the host of node `index`, and both of its outputs, with each cell of a table on one line.
    pub fn says(&self, index: usize, arguments: &[&str]) -> (i32, String) {
        let done = output(&node(index), &mut self.quorate(index, arguments)).unwrap();
        let said = String::from_utf8_lossy(&done.stdout) + String::from_utf8_lossy(&done.stderr);
        (done.status.code().expect(&said), crate::shell::unwrapped(&said))
    }

    /// `quorate ...` at node `index` ends with `code`, and says `what`.
    #[track_caller]
    pub fn fails(&self, index: usize, arguments: &[&str], code: i32, what: &str) {
        let (ended, said) = self.says(index, arguments);
        assert!(ended == code && said.contains(what), "{arguments:?}: {ended}\n{said}");
    }

    /// A conversation with the guest's echo service that goes on while a test does something.
    pub fn converse(&self) -> Conversation {
        echo::stream(self.guest(7))
    }

    /// The host of the database that most statements go through ([`StoreKind::Hosts`] only).
    pub fn busiest_host(&self) -> usize {
        let passed = || self.gateways.iter().map(Gateway::passed).collect::<Vec<_>>();
        let before = passed();
        std::thread::sleep(Duration::from_millis(300));
        let through = passed().into_iter().zip(before).map(|(after, before)| after - before);
        let (host, _) = through.enumerate().max_by_key(|(_, statements)| *statements).unwrap();
        host
    }

    /// The database's servers ([`StoreKind::Quorum`] only).
    pub fn quorum(&mut self) -> &mut Patroni {
        self.quorum.as_mut().unwrap()
    }

    /// What the store's server answers to `sql` (PostgreSQL only).
    pub fn sql(&self, sql: &str) -> String {
        let answer = match &self.quorum {
            Some(quorum) => quorum.psql(sql),
            None => self.postgres.as_ref().unwrap().psql(sql),
        };
        answer.unwrap()
    }

    /// The server of the store ([`StoreKind::Postgres`] only).
    pub fn postgres(&self) -> &Postgres {
        self.postgres.as_ref().unwrap()
    }

    /// The client gets one reply to each of five pings. Without a deadline, ping would wait only two round trips for the last one.
    pub fn ping(&self, address: impl ToString) {
        let said = self.client("ping", &["-c", "5", "-i", "0.2", "-w", "60", &address.to_string()]);
        let has_one_reply = |number| said.matches(&format!("icmp_seq={number} ttl")).count() == 1;
        assert!((1..=5).all(has_one_reply), "{said}");
    }

    /// Run a client program in the client's namespace and return what it prints; it must succeed.
    pub fn client(&self, program: &str, arguments: &[&str]) -> String {
        printed_on("client", Command::new(program).args(arguments))
    }
}

/// The nodes' logs go with the lab, so a test that fails prints their ends.
impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.cluster.describe());
        }
    }
}

/// Hosts on one switch. The guest's second NIC gets another one.
fn one_switch(setup: &Setup, attachment: Attachment) -> Result<Topology, topology::TopologyError> {
    let topology = switch::build(setup.nodes, attachment)?;
    if setup.second_nic {
        topology.add_second_taps()?;
        topology.join_segment(topology::SECOND_TAP)?;
    }
    Ok(topology)
}

/// A database that the nodes reach through their switch ports, so that a silent port cuts it off, too.
fn on_the_switch() -> Options {
    Options {
        listen: vec![DATABASE.into()],
        prefix: ["ip", "netns", "exec", PEERS].map(String::from).to_vec(),
        ..Options::default()
    }
}

fn install(directory: &Path, version: &str, program: &Path) -> PathBuf {
    use std::os::unix::fs::DirBuilderExt;
    let folder = directory.join("versions").join(version);
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o755)
        .create(&folder)
        .unwrap();
    // By another process: a file that this one has open for writing cannot be executed.
    let mut copy = Command::new("install");
    assert!(copy.arg(program).arg(&folder).status().unwrap().success());
    folder.join("quorate")
}

/// How often a test of faults in a row goes round: `usual` times, or as `QUORATE_ROUNDS` says.
pub fn rounds(usual: usize) -> usize {
    let rounds = std::env::var("QUORATE_ROUNDS").ok();
    rounds.and_then(|text| text.parse().ok()).unwrap_or(usual)
}

/// The guest as the world knows it.
pub fn guest(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(EXTERNAL), port)
}

/// Runs `ip` in the namespace `host`.
pub fn ip(host: &str, arguments: &[&str]) {
    printed_on(host, Command::new("ip").args(arguments));
}

/// What `command` prints in the namespace `host`; it must succeed.
pub fn printed_on(host: &str, command: &mut Command) -> String {
    topology::inside(host, || crate::shell::output(command)).unwrap_or_else(|why| panic!("{command:?}: {why}"))
}
