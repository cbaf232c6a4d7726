//! What a cluster under test consists of.

use std::path::PathBuf;
use std::time::Duration;

use quorate_demo::cities::Distances;
use quorate_demo::topology::switch::Attachment;

use super::GuestKind;

/// Which store the log is in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    /// One SQLite file that all nodes share.
    Sqlite,
    /// A PostgreSQL server of the test's own, a gateway in front of it for each node: its wire to the database.
    Postgres,
    /// The same behind three gateways that all nodes name as the database's hosts, as CockroachDB's.
    Hosts,
    /// Three PostgreSQL servers with quorum commit and Patroni, on the network between the nodes.
    Quorum,
    /// The built-in store, with a member beside each node. `Cluster::kill` then takes the whole host, and `kill_node` only its node.
    BuiltIn,
}

/// What differs from the usual cluster.
#[derive(Debug, Clone)]
pub struct Setup {
    /// Which guest.
    pub guest: GuestKind,
    /// Further lines of `[guest]`.
    pub guest_extra: &'static str,
    /// Further lines of `[network]`.
    pub network_extra: &'static str,
    /// Where the log is.
    pub store: StoreKind,
    /// Where SQLite's file is, if not beside the nodes' directories.
    pub store_directory: Option<PathBuf>,
    /// How many nodes.
    pub nodes: usize,
    /// `nat` or `l2`.
    pub mode: &'static str,
    /// Egress policy.
    pub egress: &'static str,
    /// Further lines of cluster.toml.
    pub cluster_extra: &'static str,
    /// Further lines of every node.toml.
    pub node_extra: &'static str,
    /// The guest has a second network card, on a segment of its own as it is.
    pub second_nic: bool,
    /// Every node has an external address of its own, too.
    pub own_addresses: bool,
    /// Start with every node's wire to the database cut (PostgreSQL only).
    pub database_down: bool,
    /// The nodes reach PostgreSQL without gateways, which read each statement whole before they pass it on.
    pub direct: bool,
    /// The nodes are in different cities (PostgreSQL only, and without gateways).
    pub distances: Option<Distances>,
    /// The nodes are started as this version, beside which [`Lab::install`](super::Lab::install) puts others.
    pub version: Option<&'static str>,
    /// The nodes run this program instead of the one under test.
    pub program: Option<PathBuf>,
    /// Hosts, client and database are on one switch, without a router. `network_extra` has all addresses and rules then.
    pub switch: Option<Attachment>,
}

/// Three hosts with the built-in store. A test names another store only if that is its subject.
impl Default for Setup {
    fn default() -> Setup {
        Setup::on(StoreKind::BuiltIn)
    }
}

impl Setup {
    /// The lines behind `[network]`. As with `init`, the built-in store gets no blocks, unless `cluster_extra` names that key.
    pub(super) fn cluster_lines(&self) -> String {
        let lines = self.cluster_extra;
        if self.store != StoreKind::BuiltIn || lines.contains("sql_blocks") {
            return lines.to_owned();
        }
        let (before, after) = lines.split_once("[checkpoint]\n").unwrap_or((lines, ""));
        format!("{before}\n[checkpoint]\nsql_blocks = false\n{after}")
    }

    /// Three nodes, translated, answers leave where questions came in.
    pub fn on(store: StoreKind) -> Setup {
        Setup {
            guest: GuestKind::Freertos,
            guest_extra: "",
            network_extra: "",
            store,
            store_directory: None,
            nodes: 3,
            mode: "nat",
            egress: "ingress-owner",
            cluster_extra: "",
            node_extra: "",
            second_nic: false,
            own_addresses: false,
            database_down: false,
            direct: false,
            version: None,
            distances: None,
            program: None,
            switch: None,
        }
    }

    /// Three nodes on one switch; the guest has the floating addresses of [`quorate_demo::topology::switch`].
    pub fn floating() -> Setup {
        Setup {
            switch: Some(Attachment::Plain),
            network_extra: "guest = '10.77.0.2/24'\ngateway = '10.77.0.1'\n\
                 external = ['10.9.0.150', '2001:db8:a::150']\nforward = ['all']\n",
            ..Setup::default()
        }
    }

    /// What the README installs: three hosts on one switch with the built-in store. The guest is Debian on a PC with x86-64-v3 and
    /// two vCPUs, from power on.
    pub fn default_installation() -> Setup {
        Setup {
            guest: GuestKind::Pc(""),
            guest_extra: "cpus = 2\n",
            ..Setup::floating()
        }
    }

    /// Three nodes on PostgreSQL, in cities that are so many milliseconds apart; a commit takes as long from each.
    pub fn apart(ms: u64) -> Setup {
        let between = Duration::from_millis(ms);
        let database = vec![between; 3];
        Setup {
            distances: Some(Distances { between, database }),
            ..Setup::on(StoreKind::Postgres)
        }
    }

    /// The usual cluster with Debian as the guest.
    pub fn debian() -> Setup {
        Setup {
            guest: GuestKind::Debian,
            ..Setup::default()
        }
    }

    /// The same cluster with another store.
    pub fn with_store(self, store: StoreKind) -> Setup {
        Setup { store, ..self }
    }
}
