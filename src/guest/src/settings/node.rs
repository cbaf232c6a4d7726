//! `node.toml`: what is different on every node.
//!
//! `docs/reference/settings.md` describes the keys.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnetwork::IpNetwork;
use quorate_protocol::log::NodeId;
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::cluster::{Cluster, check_name};
use super::cluster_at::ClusterAt;
use super::error::Source;
use super::screen::{self, Vnc};
use super::several::OneOrMore;
use super::taps::{INTERFACE_BYTES_MAX, usual_taps};
use super::values::{Bounded, Mac};
use super::{ConfigError, Mode, SharedSettings, several};

/// Routers of one site forget a route in some 20 ms. But the kernel may tell the routing daemon a second late, when another link of
/// the host changed just now.
const WITHDRAW_MS: u64 = 1500;
/// Longest path of a Unix socket (`sun_path` - 1).
const SOCKET_BYTES_MAX: usize = 107;

/// All settings of a node, checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Config {
    /// Its name.
    pub node: String,
    /// Its id: its place in the cluster's list.
    #[serde(skip)]
    pub me: NodeId,
    /// Where it keeps its files.
    pub state_dir: PathBuf,
    /// Its own key; read it with [`Config::keys`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// Who invited it (see [`Trust::inviter`](crate::checkpoint::Trust::inviter)).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invited_by: Option<String>,
    /// False: it agrees only to settings that its own `cluster.toml` has.
    pub settings_from_log: bool,
    /// False: the CPU engine uses only portable code, which computes the same.
    pub direct_blocks: bool,
    /// Where peers connect.
    pub listen: SocketAddr,
    /// Its network devices: one for each of the guest's network cards, in their order.
    #[serde(rename = "tap", serialize_with = "several::serialize")]
    pub taps: Vec<Tap>,
    /// Providers with addresses of their own.
    #[serde(rename = "uplink", skip_serializing_if = "Vec::is_empty")]
    pub uplinks: Vec<Uplink>,
    /// How it serves the screens on a network; see [`screen`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vnc: Option<Vnc>,
    /// How it is measured.
    pub metrics: Metrics,
    /// What it logs.
    pub log: LogSettings,
    /// Its admin socket.
    pub admin: Admin,
    /// Programs it runs when something happens.
    pub hooks: Hooks,
    /// What bounds its queues.
    pub limits: Limits,
    /// What it has in common with the others.
    pub cluster: Cluster,
    /// The same as it is written.
    #[serde(skip)]
    pub shared: SharedSettings,
    /// This host's `cluster.toml` alone, without its own keys.
    #[serde(skip)]
    pub own: SharedSettings,
}

/// The node's network device for one of the guest's network cards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Tap {
    /// Name of the interface.
    pub name: String,
    /// Station address the router sees.
    pub mac: Mac,
    /// A second TAP whose carrier announces that this node accepts traffic from outside. Without it, the carrier of the
    /// first TAP does this.
    pub announce: Option<String>,
    /// After the carrier is dropped, traffic from outside may still arrive here for this long.
    pub withdraw_ms: Bounded<0, 600_000>,
    /// Mode `l2`: the bridge that `quorate tap` puts it into.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bridge: Option<String>,
    /// The uplinks.
    pub watch_links: Vec<String>,
    /// How many of them must have a carrier.
    pub need_links: NeedLinks,
    /// Networks that the guest may not begin to talk to, besides the hosts of nodes and database.
    pub refuse: Vec<IpNetwork>,
    /// Exceptions: the guest may begin to talk to these.
    pub reach: Vec<IpNetwork>,
}

impl Config {
    /// Whether the packets of this NIC pass the host's firewall by.
    #[must_use]
    pub fn bypasses_firewall(&self, nic: usize) -> bool {
        self.cluster.networks.get(nic).is_none_or(|it| !it.port.uses_firewall)
    }

    /// After the carriers are dropped, traffic from outside may still arrive here for this long.
    #[must_use]
    pub fn withdraw(&self) -> Duration {
        let times = self.taps.iter().map(|tap| tap.withdraw_ms.get());
        Duration::from_millis(times.max().unwrap_or_default())
    }
}

/// How many of the uplinks a node needs to be ready.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NeedLinks {
    /// Every one.
    #[default]
    All,
    /// At least one.
    Any,
}

/// A provider that routes addresses of its own to this host, and takes only packets from these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Uplink {
    /// Its interface.
    pub link: String,
    /// Its router there.
    pub gateway: Ipv4Addr,
    /// The guest's addresses that it routes.
    pub external: Vec<Ipv4Addr>,
}

/// How the node is measured.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Metrics {
    /// Where `/metrics`, `/livez` and `/readyz` are served, without a password.
    pub listen: Option<SocketAddr>,
}

/// How the program logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One object a line.
    Json,
    /// To systemd's journal, with fields to search for: `journalctl QUORATE_ENTRY=4711`.
    Journal,
}

/// What is logged, and how.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogSettings {
    /// Format.
    pub format: LogFormat,
    /// Filter, as in `info,quorate_node::peers=debug`.
    pub level: String,
}

impl Default for LogSettings {
    fn default() -> LogSettings {
        LogSettings {
            format: LogFormat::default(),
            level: "info".to_owned(),
        }
    }
}

/// The admin socket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Admin {
    /// Its path.
    pub socket: PathBuf,
}

/// Programs that a node runs when something happens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Hooks {
    /// Runs when another node was evicted.
    pub evicted: Option<PathBuf>,
    /// Runs after a split: no state has a majority, and the guest is paused while the nodes recompute their states. Its
    /// argument: the entry.
    pub split: Option<PathBuf>,
}

/// Limits for this node's queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Most bytes of inputs in one entry.
    pub entry_bytes_max: Bounded<65_536, 3_800_000>,
    /// Packets of this node that wait for their commit, and as many other inputs.
    pub pending_max: Bounded<16, 65_536>,
    /// Packets a second that may enter the log here.
    pub ingress_per_s: Bounded<1, 1_000_000>,
    /// Packets at once on top of that.
    pub ingress_burst: Bounded<1, 65_536>,
    /// Bytes a second, likewise.
    pub ingress_bytes_per_s: Bounded<10_000, 10_000_000_000>,
    /// Packets a second from one address, or from one station in mode `l2`.
    pub source_per_s: Bounded<1, 1_000_000>,
    /// Bytes a second, likewise.
    pub source_bytes_per_s: Bounded<10_000, 10_000_000_000>,
}

/// A source may use most of what all may, because everybody may come from one address. One TCP connection may fill a gigabit;
/// its segments mostly come joined, as a few thousand packets a second. Who gives way when there is not enough for all is not a
/// setting (see [`netbridge::limits`]).
impl Default for Limits {
    fn default() -> Limits {
        Limits {
            entry_bytes_max: Bounded::new(1 << 20),
            pending_max: Bounded::new(4_096),
            ingress_per_s: Bounded::new(25_000),
            ingress_burst: Bounded::new(2_500),
            ingress_bytes_per_s: Bounded::new(250_000_000),
            source_per_s: Bounded::new(20_000),
            source_bytes_per_s: Bounded::new(200_000_000),
        }
    }
}

/// The file as written.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeFile {
    node: Spanned<String>,
    pub(super) state_dir: PathBuf,
    #[serde(default)]
    pub(super) cluster: ClusterAt,
    key_file: Option<PathBuf>,
    invited_by: Option<Spanned<String>>,
    pub(super) settings_from_log: Option<bool>,
    direct_blocks: Option<bool>,
    listen: Option<SocketAddr>,
    tap: Spanned<OneOrMore<TapTable>>,
    #[serde(default, rename = "uplink")]
    uplinks: Vec<Spanned<Uplink>>,
    vnc: Option<Spanned<Vnc>>,
    #[serde(default)]
    metrics: Metrics,
    #[serde(default)]
    log: LogTable,
    #[serde(default)]
    admin: AdminTable,
    #[serde(default)]
    hooks: HooksTable,
    #[serde(default)]
    limits: Limits,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TapTable {
    name: Spanned<String>,
    mac: Option<Mac>,
    announce: Option<Spanned<String>>,
    withdraw_ms: Option<Bounded<0, 600_000>>,
    bridge: Option<Spanned<String>>,
    #[serde(default)]
    watch_links: Vec<Spanned<String>>,
    #[serde(default)]
    need_links: NeedLinks,
    #[serde(default, alias = "deny_outbound")]
    refuse: Option<Spanned<Vec<IpNetwork>>>,
    #[serde(default, alias = "allow_outbound")]
    reach: Option<Spanned<Vec<IpNetwork>>>,
}

impl TapTable {
    fn usual(names: [String; 2]) -> TapTable {
        let [name, announce] = names.map(|name| Spanned::new(0..0, name));
        TapTable {
            name,
            mac: None,
            announce: Some(announce),
            withdraw_ms: None,
            bridge: None,
            watch_links: Vec::new(),
            need_links: NeedLinks::default(),
            refuse: None,
            reach: None,
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct LogTable {
    format: LogFormat,
    level: Option<Spanned<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct AdminTable {
    socket: Option<Spanned<PathBuf>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct HooksTable {
    evicted: Option<PathBuf>,
    split: Option<PathBuf>,
}

/// Checks what the shape cannot say, and fills in what is derived. `shared`: the `cluster` as it is written; `own`: the host's file.
pub(super) fn resolve(
    source: &Source,
    file: NodeFile,
    cluster: Cluster,
    [shared, own]: [SharedSettings; 2],
) -> Result<Config, ConfigError> {
    check_name(source, &file.node, "node")?;
    let log = resolve_log(source, file.log)?;
    let state_dir = source.relative(&file.state_dir);
    let admin = resolve_admin(source, &file.admin, &state_dir)?;
    let me = place(source, &file.node, &cluster, &own)?;
    check_uplinks(source, &file.uplinks, &cluster)?;
    if cluster.has_node_keys() && file.key_file.is_none() {
        let what = "the nodes of this machine have keys, but this node's key file is not set";
        let fix = "set key_file = \"FILE\"; `quorate key node FILE` generates one";
        return Err(source.wrong(&file.node, "key_file", what, fix));
    }
    if let Some(name) = &file.invited_by
        && cluster.nodes.iter().all(|node| node.name != *name.get_ref())
    {
        let what = format!("{:?} is not a node of machine {:?}", name.get_ref(), cluster.machine);
        return Err(source.wrong(
            name,
            "invited_by",
            what,
            "name a node of the cluster, or remove the line",
        ));
    }
    let node = file.node.into_inner();
    let taps = resolve_taps(source, file.tap, &cluster, &node, shared != own)?;
    Ok(Config {
        me,
        state_dir,
        key_file: file.key_file.map(|path| source.secret(&path)),
        invited_by: file.invited_by.map(Spanned::into_inner),
        settings_from_log: file.settings_from_log.unwrap_or(true),
        direct_blocks: file.direct_blocks.unwrap_or(true),
        listen: file.listen.unwrap_or(cluster.node(me).peer),
        taps,
        uplinks: file.uplinks.into_iter().map(Spanned::into_inner).collect(),
        vnc: screen::vnc(source, file.vnc, cluster.guest.screen)?,
        metrics: file.metrics,
        log,
        admin,
        hooks: Hooks {
            evicted: file.hooks.evicted.map(|path| source.relative(&path)),
            split: file.hooks.split.map(|path| source.relative(&path)),
        },
        limits: file.limits,
        cluster,
        shared,
        own,
        node,
    })
}

/// The place of the node called `name`. The host's `own` file decides: a node that has replaced this one may have the same name.
fn place(
    source: &Source,
    name: &Spanned<String>,
    cluster: &Cluster,
    own: &SharedSettings,
) -> Result<NodeId, ConfigError> {
    let known = own.0.get("node").and_then(toml::Value::as_array).map_or(0, Vec::len);
    let named = (0..)
        .map(NodeId)
        .zip(&cluster.nodes)
        .filter(|(_, node)| node.name == *name.get_ref());
    let place = named.map(|(id, _)| id).filter(|id| usize::from(id.0) < known).last();
    place.or_else(|| cluster.node_id(name.get_ref())).ok_or_else(|| {
        let names: Vec<&str> = cluster.current_nodes().map(|(_, node)| node.name.as_str()).collect();
        let what = format!("{:?} is not a node of machine {:?}", name.get_ref(), cluster.machine);
        source.wrong(
            name,
            "node",
            what,
            format!("use one of {}, or add a [[node]]", names.join(", ")),
        )
    })
}

fn check_uplinks(source: &Source, uplinks: &[Spanned<Uplink>], cluster: &Cluster) -> Result<(), ConfigError> {
    let known: Vec<&Ipv4Addr> = cluster.translated().flat_map(|(_, nat)| &nat.external).collect();
    for uplink in uplinks {
        if let Some(address) = uplink
            .get_ref()
            .external
            .iter()
            .find(|address| !known.contains(address))
        {
            let what = format!("{address} is not an external address of machine {:?}", cluster.machine);
            return Err(source.wrong(
                uplink,
                "uplink.external",
                what,
                "also list it in network.external of cluster.toml",
            ));
        }
    }
    Ok(())
}

/// One for each network card, each with interfaces of its own.
fn resolve_taps(
    source: &Source,
    tables: Spanned<OneOrMore<TapTable>>,
    cluster: &Cluster,
    node: &str,
    differs_from_file: bool,
) -> Result<Vec<Tap>, ConfigError> {
    let span = tables.span();
    let mut tables = several::all(tables);
    let nics = cluster.networks.len();
    if cluster.revision.is_some() || differs_from_file {
        tables.truncate(nics); // the log may have removed a NIC, or the files may have a new one
    }
    if cluster.revision.is_some() {
        let usual = |nic| Spanned::new(span.clone(), TapTable::usual(usual_taps(&cluster.machine, nic)));
        tables.extend((tables.len().max(1)..nics).map(usual)); // the log has added a NIC
    }
    if tables.len() != nics {
        let what = format!("{} for the {nics} NICs of machine {:?}", tables.len(), cluster.machine);
        let fix = "add a [[tap]] for each [[network]] of cluster.toml, in the same order";
        return Err(source.wrong(&Spanned::new(span, ()), "tap", what, fix));
    }
    let mut names: Vec<String> = Vec::new();
    let mut taps = Vec::new();
    for (nic, table) in tables.into_iter().enumerate() {
        let network = &cluster.networks[nic];
        check_tap(source, table.get_ref(), &network.mode)?;
        let tap = table.into_inner();
        for name in std::iter::once(&tap.name).chain(&tap.announce) {
            if names.contains(name.get_ref()) {
                let what = format!("{:?} is listed twice", name.get_ref());
                return Err(source.wrong(name, "tap.name", what, "give every NIC its own TAP"));
            }
            names.push(name.get_ref().clone());
        }
        let (refuse, reach) = resolve_reach(source, tap.refuse, tap.reach, &network.mode)?;
        taps.push(Tap {
            name: tap.name.into_inner(),
            mac: tap
                .mac
                .unwrap_or_else(|| Mac::derived_for(nic, "edge", &cluster.machine, node)),
            announce: tap.announce.map(Spanned::into_inner),
            withdraw_ms: tap.withdraw_ms.unwrap_or(Bounded::new(WITHDRAW_MS)),
            bridge: tap.bridge.map(Spanned::into_inner).or_else(|| network.bridge.clone()),
            watch_links: tap.watch_links.into_iter().map(Spanned::into_inner).collect(),
            need_links: tap.need_links,
            refuse,
            reach,
        });
    }
    Ok(taps)
}

/// Where the guest may not begin to talk to, and exceptions.
fn resolve_reach(
    source: &Source,
    refuse: Option<Spanned<Vec<IpNetwork>>>,
    reach: Option<Spanned<Vec<IpNetwork>>>,
    mode: &Mode,
) -> Result<(Vec<IpNetwork>, Vec<IpNetwork>), ConfigError> {
    if let (Mode::L2, Some(networks)) = (mode, refuse.as_ref().or(reach.as_ref())) {
        let what = "in mode l2, quorate does not filter the guest's outbound traffic";
        let fix = "remove `refuse` and `reach`, and filter on the bridge";
        return Err(source.wrong(networks, "tap.refuse, tap.reach", what.to_owned(), fix));
    }
    let listed = |networks: Option<Spanned<Vec<IpNetwork>>>| networks.map(Spanned::into_inner).unwrap_or_default();
    Ok((listed(refuse), listed(reach)))
}

fn check_tap(source: &Source, tap: &TapTable, mode: &Mode) -> Result<(), ConfigError> {
    match (&tap.bridge, mode) {
        (Some(bridge), Mode::L2) => check_interface(source, bridge, "tap.bridge")?,
        (Some(bridge), _) => {
            return Err(source.wrong(bridge, "tap.bridge", "has no meaning in mode \"nat\"", "remove it"));
        }
        (None, _) => {}
    }
    check_interface(source, &tap.name, "tap.name")?;
    for link in &tap.watch_links {
        check_interface(source, link, "tap.watch_links")?;
    }
    let Some(announce) = &tap.announce else { return Ok(()) };
    check_interface(source, announce, "tap.announce")?;
    if announce.get_ref() == tap.name.get_ref() {
        let what = format!("{:?} is already used as tap.name", announce.get_ref());
        return Err(source.wrong(announce, "tap.announce", what, "name a second TAP, or remove the line"));
    }
    Ok(())
}

fn resolve_log(source: &Source, table: LogTable) -> Result<LogSettings, ConfigError> {
    let Some(level) = table.level else {
        return Ok(LogSettings {
            format: table.format,
            ..LogSettings::default()
        });
    };
    let fix = "write a level (error, warn, info, debug, trace) or a filter like info,quorate_node::peers=debug";
    let wrong = |what: String| source.wrong(&level, "log.level", what, fix);
    let level = super::spelling::log_filter(level.get_ref()).map_err(wrong)?;
    tracing_subscriber::EnvFilter::try_new(&level).map_err(|error| wrong(error.to_string()))?;
    Ok(LogSettings {
        format: table.format,
        level,
    })
}

fn resolve_admin(source: &Source, table: &AdminTable, state_dir: &std::path::Path) -> Result<Admin, ConfigError> {
    let Some(socket) = &table.socket else {
        return Ok(Admin {
            socket: state_dir.join("admin.sock"),
        });
    };
    let path = source.relative(socket.get_ref());
    if path.as_os_str().len() > SOCKET_BYTES_MAX {
        let what = format!("{} bytes are too long for the path of a socket", path.as_os_str().len());
        return Err(source.wrong(
            socket,
            "admin.socket",
            what,
            format!("use at most {SOCKET_BYTES_MAX} bytes"),
        ));
    }
    Ok(Admin { socket: path })
}

pub(super) fn check_interface(source: &Source, name: &Spanned<String>, key: &str) -> Result<(), ConfigError> {
    let text = name.get_ref();
    let forbidden = |c: char| c == '/' || c == ':' || c.is_whitespace() || c.is_control();
    if text.is_empty() || text.len() > INTERFACE_BYTES_MAX || text == "." || text == ".." || text.contains(forbidden) {
        let fix = format!("use 1 to {INTERFACE_BYTES_MAX} bytes, as `ip link` shows them");
        return Err(source.wrong(name, key, format!("{text:?} is not a name of a network interface"), fix));
    }
    Ok(())
}
