//! `cluster.toml`: what all nodes have in common.
//!
//! `docs/reference/settings.md` describes the keys.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use quorate_protocol::log::order::OPERATORS_MAX;
use quorate_protocol::log::settings::PLACES_MAX;
use quorate_protocol::log::signing::{PublicKey, PublicKeys};
use quorate_protocol::log::{Index, NodeId, Operator};
use quorate_store::etcd::url::{Member, Url};
use serde::{Deserialize, Serialize};
use toml::{Spanned, Table};

use super::apart::{self, Apart};
use super::checkpoint::Checkpoints;
use super::error::Source;
use super::guest::{self, Guest, GuestTable};
use super::network::{self, Network, NetworkTable};
use super::several::OneOrMore;
use super::shared::{Hardware, Revised, SharedSettings, stand_ins};
use super::spelling::{NAME_RULE, is_name};
use super::values::{Bounded, Release, Store};
use super::web::{self, Web, WebTable};
use super::{ConfigError, read_key_file, several};
use crate::settings::ClusterKey;

/// Every node has a link to every other one and checks every entry: far below this the database is the limit.
const NODES_MAX: usize = 32;
/// Beside five nodes, the store has room for so many members.
const WITNESSES_MAX: usize = 2;
/// The boards have places for so many network cards.
pub(super) const NICS_MAX: usize = 8;
/// A heartbeat that is late, and one that is lost, are no loss of the node.
const HEARTBEATS_MISSED: u64 = 3;

/// Settings all nodes have in common, checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Cluster {
    /// Name of the machine.
    pub machine: String,
    /// The database that contains its log.
    pub store: Store,
    /// The cluster's key; read it with [`Cluster::key`].
    pub key_file: PathBuf,
    /// The nodes; a node's place is its [`NodeId`].
    #[serde(rename = "node")]
    pub nodes: Vec<ClusterNode>,
    /// `[witnesses]`; `None`: the store's URL names those.
    #[serde(skip)]
    pub listed_witnesses: Option<BTreeMap<String, SocketAddr>>,
    /// Who may type at the console, reset the machine and readmit nodes, by name; nobody: who is root on a node.
    #[serde(rename = "operator", skip_serializing_if = "Vec::is_empty")]
    pub operators: Vec<Operator>,
    /// The guest.
    pub guest: Guest,
    /// How it meets the network, with each of its network cards.
    #[serde(rename = "network", serialize_with = "several::serialize")]
    pub networks: Vec<Network>,
    /// Limits in time.
    pub timing: Timing,
    /// How the loss of a node is noticed.
    pub detect: Detect,
    /// What matters when hosts are far apart.
    pub apart: Apart,
    /// When checkpoints are made, and how long they are kept.
    pub checkpoint: Checkpoints,
    /// The browser console.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub web: Option<Web>,
    /// Which of the log's settings these are; `None`: the log has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<Revised>,
}

/// One node as all know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterNode {
    /// Its name.
    pub name: String,
    /// Where the others reach it.
    pub peer: SocketAddr,
    /// Its public keys; none: they follow from the cluster's key.
    #[serde(
        rename = "key",
        skip_serializing_if = "Vec::is_empty",
        serialize_with = "several::serialize"
    )]
    pub keys: Vec<PublicKey>,
    /// External addresses that are routed to it only.
    pub external: Vec<Ipv4Addr>,
    /// It has left the cluster. It keeps its place and its keys, for what it has signed before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
    /// It has a member of the built-in store, even if the store's URL does not list it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub store_member: bool,
}

/// Limits in time, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// The right to append lasts this long without renewal.
    pub lease_ms: Bounded<100, 60_000>,
    /// An idle guest may be this much ahead of real time.
    pub lead_max_ms: Bounded<1, 1_000>,
    /// Not ready when the log was not confirmed for this long.
    pub confirm_max_ms: Bounded<100, 60_000>,
    /// Not ready when execution is this far behind the log.
    pub lag_max_ms: Bounded<10, 60_000>,
    /// Packets later than this are not let out.
    pub stale_max_ms: Bounded<10, 60_000>,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            lease_ms: Bounded::new(1_000),
            lead_max_ms: Bounded::new(50),
            confirm_max_ms: Bounded::new(1_500),
            lag_max_ms: Bounded::new(1_000),
            stale_max_ms: Bounded::new(1_000),
        }
    }
}

/// How the loss of a node is noticed; times in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Detect {
    /// False: a fixed set of nodes. All nodes that were not evicted count as ready, even if they are down.
    pub enabled: bool,
    /// A node without a message on its link for this long does not count as ready; normally it sends one every 100 ms.
    pub status_max_ms: Bounded<200, 60_000>,
    /// Between two heartbeats in the database.
    pub heartbeat_ms: Bounded<100, 60_000>,
    /// A node whose heartbeat stands still for this long does not count as ready.
    pub heartbeat_max_ms: Bounded<300, 600_000>,
}

impl Default for Detect {
    fn default() -> Detect {
        Detect {
            enabled: true,
            status_max_ms: Bounded::new(500),
            heartbeat_ms: Bounded::new(1_000),
            heartbeat_max_ms: Bounded::new(5_000),
        }
    }
}

impl Cluster {
    /// Reads a `cluster.toml`.
    pub fn load(path: &Path) -> Result<Cluster, ConfigError> {
        let source = Source::read(path)?;
        resolve(&source, source.parse()?)
    }

    /// Bytes of guest memory; 0: as much as the board has by default.
    #[must_use]
    pub fn ram_bytes(&self) -> u64 {
        self.guest.ram_mb.unwrap_or_default() << 20
    }

    /// How the machine was last made anew.
    pub(crate) fn last_rebuild(&self) -> Option<Hardware> {
        self.hardware().filter(|hardware| hardware.nics > 0)
    }

    /// Whether the guest sees no difference in `other`.
    #[must_use]
    pub fn has_guest_of(&self, other: &Cluster) -> bool {
        let without_port = |it: &Network| Network {
            port: Default::default(),
            ..it.clone()
        };
        self.guest == other.guest
            && self
                .networks
                .iter()
                .map(without_port)
                .eq(other.networks.iter().map(without_port))
    }

    /// Whether only the nodes' copies have the blocks of checkpoints.
    #[must_use]
    pub fn keeps_blocks_on_nodes(&self) -> bool {
        self.checkpoint.has_blocks_in(&self.store) == Some(false)
    }

    /// The id of the node called `name`.
    #[must_use]
    pub fn node_id(&self, name: &str) -> Option<NodeId> {
        self.current_nodes()
            .find(|(_, node)| node.name == name)
            .map(|(id, _)| id)
    }

    /// The nodes that were not removed.
    pub fn current_nodes(&self) -> impl Iterator<Item = (NodeId, &ClusterNode)> + Clone {
        (0..).map(NodeId).zip(&self.nodes).filter(|(_, node)| !node.removed)
    }

    /// The others, ascending.
    #[must_use]
    pub fn removed(&self) -> Vec<NodeId> {
        let all = (0..).map(NodeId).zip(&self.nodes);
        all.filter(|(_, node)| node.removed).map(|(id, _)| id).collect()
    }

    /// The guest's last change of hardware, if it had one.
    #[must_use]
    pub fn hardware(&self) -> Option<Hardware> {
        self.revision?.hardware
    }

    /// The entry that put these settings into force; 0: none did.
    #[must_use]
    pub fn revised_at(&self) -> Index {
        Index(self.revision.map_or(0, |logged| logged.entry))
    }

    /// The settings of a node.
    ///
    /// # Panics
    /// If `id` is not one of this cluster's nodes.
    #[must_use]
    pub fn node(&self, id: NodeId) -> &ClusterNode {
        self.nodes.get(usize::from(id.0)).expect("an id of this cluster")
    }

    /// The name of a node in the settings. A node that was removed from them, but still occurs in the log, is called `#`
    /// and its id.
    #[must_use]
    pub fn name_of(&self, id: NodeId) -> Cow<'_, str> {
        match self.nodes.get(usize::from(id.0)) {
            Some(node) => Cow::Borrowed(&node.name),
            None => Cow::Owned(format!("#{}", id.0)),
        }
    }

    /// When outputs leave: if one network has them wait for a majority, all do.
    #[must_use]
    pub fn release(&self) -> Release {
        let mut releases = self.networks.iter().map(|network| network.release);
        releases.find(|release| *release == Release::Vote).unwrap_or_default()
    }

    /// The settings of the translated networks, with the number of their network card.
    pub fn translated(&self) -> impl Iterator<Item = (usize, &nat::Config)> {
        let networks = self.networks.iter().enumerate();
        networks.filter_map(|(nic, network)| Some((nic, network.translation()?)))
    }

    /// Reads the cluster's key.
    ///
    /// # Errors
    /// If the file is missing, readable by everybody, or no key.
    pub fn key(&self) -> Result<ClusterKey, ConfigError> {
        read_key_file(&self.key_file)
    }

    /// The same, followed by the former keys that still count.
    ///
    /// # Errors
    /// See [`Cluster::key`].
    pub fn key_ring(&self) -> Result<Vec<[u8; 32]>, ConfigError> {
        self.key()?;
        let (file, fix) = (self.key_file.clone(), "copy that file from another node's host");
        quorate_store::keys::read(&file).map_err(|error| ConfigError::Read { file, error, fix })
    }

    /// Whether each node has a key of its own.
    #[must_use]
    pub fn has_node_keys(&self) -> bool {
        self.nodes.iter().all(|node| !node.keys.is_empty())
    }

    /// The public keys of all nodes.
    ///
    /// # Errors
    /// They follow from the cluster's key, and it cannot be read.
    pub fn public_keys(&self) -> Result<PublicKeys, ConfigError> {
        if self.has_node_keys() {
            return Ok(PublicKeys(self.nodes.iter().map(|node| node.keys.clone()).collect()));
        }
        let ClusterKey(key) = self.key()?;
        let nodes = u16::try_from(self.nodes.len()).expect("PLACES_MAX fits");
        Ok(PublicKeys::derived(&key, nodes))
    }
}

impl SharedSettings {
    /// Checks them as far as that is possible without a host.
    ///
    /// # Errors
    /// Names the key, and what to do.
    pub fn cluster(&self) -> Result<Cluster, ConfigError> {
        let source = Source::new("cluster.toml", "").revised(self.on_host(&stand_ins()).to_string());
        resolve(&source, source.parse()?)
    }

    /// Reads a `file` with such settings, or a whole `cluster.toml`, and checks them likewise.
    ///
    /// # Errors
    /// Names the file, the line and the key, and what to do.
    pub fn read_checked(file: &Path) -> Result<Table, ConfigError> {
        let source = Source::read_named(file)?;
        let (whole, mut lacking) = (source.table()?, stand_ins());
        lacking.retain(|key, _| !whole.contains_key(key));
        let source = source.after(&lacking.to_string());
        resolve(&source, source.parse()?).map(|_| whole)
    }
}

/// The file as written.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterFile {
    machine: Spanned<String>,
    store: Store,
    key_file: PathBuf,
    node: Spanned<Vec<NodeTable>>,
    witnesses: Option<Spanned<BTreeMap<String, SocketAddr>>>,
    #[serde(default)]
    operator: Vec<Spanned<OperatorTable>>,
    guest: Spanned<GuestTable>,
    network: Spanned<OneOrMore<NetworkTable>>,
    #[serde(default)]
    timing: Timing,
    #[serde(alias = "failure_detection")]
    detect: Option<Spanned<Detect>>,
    #[serde(alias = "wan")]
    apart: Option<Spanned<Apart>>,
    web: Option<Spanned<WebTable>>,
    #[serde(default)]
    checkpoint: Checkpoints,
    revision: Option<Revised>,
    /// It is no setting, but a signature of some: see `approval`.
    #[serde(rename = "approval")]
    _approval: Option<String>,
    /// Only `quorate config apply FILE` looks at it.
    #[serde(rename = "based_on")]
    _based_on: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeTable {
    name: Spanned<String>,
    peer: Spanned<SocketAddr>,
    key: Option<Spanned<OneOrMore<PublicKey>>>,
    #[serde(default)]
    pub(super) external: Vec<Spanned<Ipv4Addr>>,
    #[serde(default)]
    removed: bool,
    #[serde(default)]
    store_member: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct OperatorTable {
    name: Spanned<String>,
    key: Spanned<PublicKey>,
}

/// Checks what the shape cannot say, and fills in what is derived.
pub(super) fn resolve(source: &Source, file: ClusterFile) -> Result<Cluster, ConfigError> {
    check_name(source, &file.machine, "machine")?;
    check_nodes(source, &file.node)?;
    let operators = resolve_operators(source, &file.operator)?;
    let machine = file.machine.into_inner();
    if matches!(file.network.get_ref(), OneOrMore::More(networks) if !(1..=NICS_MAX).contains(&networks.len())) {
        let fix = format!("write 1 to {NICS_MAX} networks as [[network]]");
        return Err(source.wrong(&file.network, "network", "too many NICs, or none", fix));
    }
    let networks = several::all(file.network);
    let nics: Vec<_> = networks.iter().map(|network| network.get_ref().model.clone()).collect();
    let check = file.guest.get_ref().check_place();
    let guest = guest::resolve(source, file.guest, &machine, &nics)?;
    let networks = network::resolve(source, &networks, file.node.get_ref(), &machine, &guest)?;
    guest.supervision.check_nic(source, &check, &networks)?;
    let detect = resolve_detect(source, file.detect)?;
    let plain = |node: NodeTable| ClusterNode {
        name: node.name.into_inner(),
        peer: node.peer.into_inner(),
        keys: node
            .key
            .map(several::all)
            .into_iter()
            .flatten()
            .map(Spanned::into_inner)
            .collect(),
        external: node.external.into_iter().map(Spanned::into_inner).collect(),
        removed: node.removed,
        store_member: node.store_member,
    };
    let nodes: Vec<ClusterNode> = file.node.into_inner().into_iter().map(plain).collect();
    file.witnesses
        .iter()
        .try_for_each(|it| check_witnesses(source, it, &nodes))?;
    Ok(Cluster {
        store: file.store.relative_to(|path| source.secret(path)),
        key_file: source.secret(&file.key_file),
        web: file.web.map(|table| web::resolve(source, &table, &nodes)).transpose()?,
        nodes,
        operators,
        machine,
        guest,
        networks,
        timing: file.timing,
        detect,
        apart: apart::resolve(source, file.apart)?,
        checkpoint: file.checkpoint,
        listed_witnesses: file.witnesses.map(Spanned::into_inner),
        revision: file.revision,
    })
}

fn check_witnesses(
    source: &Source,
    table: &Spanned<BTreeMap<String, SocketAddr>>,
    nodes: &[ClusterNode],
) -> Result<(), ConfigError> {
    let wrong = |what: String| {
        source.wrong(
            table,
            "witnesses",
            what,
            "use `quorate node add --witness` and `node remove`",
        )
    };
    let witnesses = table.get_ref().iter().map(|(name, peer)| Member::beside(name, *peer));
    if witnesses.len() > WITNESSES_MAX {
        return Err(wrong(format!("the store has at most {WITNESSES_MAX} witnesses")));
    }
    for node in nodes.iter().filter(|node| !node.removed && witnesses.len() > 0) {
        let members = [node.member()].into_iter().chain(witnesses.clone()).collect();
        let url = Url {
            members,
            key_file: "key".into(),
            election_ms: None,
        };
        Url::parse(&url.to_string()).map_err(|error| wrong(error.to_string()))?;
    }
    Ok(())
}

/// By name: then all nodes state the same, however their files are sorted.
fn resolve_operators(source: &Source, tables: &[Spanned<OperatorTable>]) -> Result<Vec<Operator>, ConfigError> {
    let mut operators: Vec<Operator> = Vec::new();
    for table in tables {
        let OperatorTable { name, key } = table.get_ref();
        check_name(source, name, "operator.name")?;
        if operators.len() == OPERATORS_MAX {
            let what = format!("more than {OPERATORS_MAX} operators");
            return Err(source.wrong(table, "operator", what, "remove the operators that are not needed"));
        }
        if operators.iter().any(|other| other.name == *name.get_ref()) {
            let what = format!("{:?} is listed twice", name.get_ref());
            return Err(source.wrong(name, "operator.name", what, "give every operator a unique name"));
        }
        if let Some(other) = operators.iter().find(|other| other.key == *key.get_ref()) {
            let what = format!("{:?} has the key of {:?}", name.get_ref(), other.name);
            return Err(source.wrong(
                key,
                "operator.key",
                what,
                "have every operator generate a key with `quorate key operator`",
            ));
        }
        let (name, key) = (name.get_ref().clone(), *key.get_ref());
        operators.push(Operator { name, key });
    }
    operators.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(operators)
}

fn resolve_detect(source: &Source, table: Option<Spanned<Detect>>) -> Result<Detect, ConfigError> {
    let Some(table) = table else {
        return Ok(Detect::default());
    };
    let (every_ms, limit_ms) = (
        table.get_ref().heartbeat_ms.get(),
        table.get_ref().heartbeat_max_ms.get(),
    );
    if limit_ms < HEARTBEATS_MISSED * every_ms {
        let what = format!("{limit_ms} ms are too short for a heartbeat every {every_ms} ms");
        let fix = format!("use at least {}", HEARTBEATS_MISSED * every_ms);
        return Err(source.wrong(&table, "detect.heartbeat_max_ms", what, fix));
    }
    Ok(table.into_inner())
}

/// Checks a name of a machine or a node.
pub(super) fn check_name(source: &Source, name: &Spanned<String>, key: &str) -> Result<(), ConfigError> {
    let text = name.get_ref();
    if !is_name(text) {
        return Err(source.wrong(name, key, format!("{text:?} is not a name"), NAME_RULE));
    }
    Ok(())
}

fn check_nodes(source: &Source, nodes: &Spanned<Vec<NodeTable>>) -> Result<(), ConfigError> {
    let current_nodes = || nodes.get_ref().iter().filter(|node| !node.removed);
    let count = current_nodes().count();
    if nodes.get_ref().len() > PLACES_MAX.into() && count <= NODES_MAX {
        let what = format!("a machine can have only {PLACES_MAX} nodes in its life");
        return Err(source.wrong(
            nodes,
            "node",
            what,
            "give a new host the key and the name of a node that it has",
        ));
    }
    if count == 0 || count > NODES_MAX {
        let what = format!("{count} nodes");
        return Err(source.wrong(nodes, "node", what, format!("list 1 to {NODES_MAX} nodes as [[node]]")));
    }
    let has_key = |node: &&NodeTable| match node.key.as_ref().map(Spanned::get_ref) {
        Some(OneOrMore::More(keys)) => !keys.is_empty(),
        one => one.is_some(),
    };
    let without = nodes.get_ref().iter().find(|node| !has_key(node));
    if let (true, Some(node)) = (nodes.get_ref().iter().any(|node| has_key(&node)), without) {
        let what = format!("{:?} has no key, and other nodes have one", node.name.get_ref());
        let fix = "write the line that `quorate key node` prints on its host, or remove the keys of all nodes";
        return Err(source.wrong(&node.name, "node.key", what, fix));
    }
    let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    let mut all = nodes.get_ref().iter();
    all.try_for_each(|node| check_name(source, &node.name, "node.name"))?;
    for node in current_nodes() {
        if !names.insert(node.name.get_ref()) {
            let what = format!("{:?} is listed twice", node.name.get_ref());
            return Err(source.wrong(&node.name, "node.name", what, "give every node its own name"));
        }
        let peer = node.peer.get_ref();
        if peer.port() == 0 || peer.ip().is_unspecified() {
            let what = format!("{peer} is not an address that other nodes can connect to");
            return Err(source.wrong(&node.peer, "node.peer", what, "write the node's own \"ADDRESS:PORT\""));
        }
        if !addresses.insert(peer) {
            let what = format!("{peer} is listed twice");
            return Err(source.wrong(&node.peer, "node.peer", what, "give every node its own address"));
        }
    }
    Ok(())
}
