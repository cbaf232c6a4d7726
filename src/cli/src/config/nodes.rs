//! `quorate node add`, `remove` and `replace`, and the invitations of a machine that runs.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use quorate_guest::config::{Cluster, ClusterNode, Config, SharedSettings, Store, read_node_key, spelling};
use quorate_node::admin;
use quorate_protocol::log::NodeId;
use quorate_protocol::log::signing::PublicKey;
use toml::{Table, Value};

use super::change::{Change, ChangeArgs, Changed};
use super::{leaving, minority};
use crate::init::{self, built_in};
use crate::install::{self, Invitation, Secret, at, clear_host};
use crate::operator::OperatorArgs;
use crate::status::print_json;
use crate::{Exit, Failure, print};

/// Arguments of `node add` and `node replace`.
#[derive(Debug, Args)]
pub(crate) struct NewNodeArgs {
    /// The node's name and peer address, as in d=192.0.2.4 or d=192.0.2.4:7100; `replace` needs no address if it stays
    #[arg(value_name = "NAME=ADDRESS")]
    node: String,
    /// The node's public key, as `quorate key node` prints it [default: generate one, and print an invitation]
    #[arg(long, value_name = "KEY")]
    node_key: Option<PublicKey>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Arguments of `node remove`.
#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// The node's name
    name: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Arguments of `invite`.
#[derive(Debug, Args)]
pub(crate) struct InviteArgs {
    /// The node's name in the settings
    node: String,
    /// A file with the key that the settings already list for it (see `quorate key node`) [default: generate a new one]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Your operator's key, for a new key of the node [default: ~/.config/quorate/operator.key]
    #[arg(long, value_name = "FILE")]
    operator_key: Option<PathBuf>,
}

fn nodes(settings: &mut SharedSettings) -> &mut Vec<Value> {
    let nodes = settings.0.get_mut("node").and_then(Value::as_array_mut);
    nodes.expect("the settings were checked")
}

/// `settings` in which node `id` has `value` as its `key`.
pub(super) fn with(mut settings: SharedSettings, id: NodeId, key: &str, value: Value) -> SharedSettings {
    if let Some(Value::Table(node)) = nodes(&mut settings).get_mut(usize::from(id.0)) {
        node.insert(key.to_owned(), value);
    }
    settings
}

/// The same in which `node` has `key` beside its others: what it has signed must count until checkpoints stand for it.
pub(super) fn with_key(settings: SharedSettings, (id, node): (NodeId, &ClusterNode), key: PublicKey) -> SharedSettings {
    let keys: Vec<String> = node.keys.iter().chain([&key]).map(ToString::to_string).collect();
    with(settings, id, "key", keys.into())
}

fn unknown(cluster: &Cluster, name: &str) -> Failure {
    let names: Vec<&str> = cluster.members().map(|(_, node)| node.name.as_str()).collect();
    let what = format!("{name} is not a node of this cluster");
    Failure::new(Exit::Usage, what, format!("use one of {}", names.join(", ")))
}

/// Nothing happens if it was removed before.
fn remove_node(change: &mut Change<'_>, name: &str) -> Result<Changed, Failure> {
    let cluster = change.present.check()?;
    let Some(id) = cluster.node_id(name) else {
        let was_one = cluster.nodes.iter().any(|node| node.name == name);
        was_one.then_some(()).ok_or_else(|| unknown(&cluster, name))?;
        return leaving::wait_until_out(change, name).map(|()| Changed::default());
    };
    if cluster.members().count() == 1 {
        return Err(Failure::new(
            Exit::Usage,
            format!("{name} is the only node"),
            "add another one first",
        ));
    }
    if let Some(Store::Etcd(url)) = change.host.as_ref().map(|host| &host.config.cluster.store)
        && cluster
            .members()
            .all(|(other, node)| other == id || url.position(&node.name).is_none())
    {
        let what = format!("{name} is the only node with a member of the store");
        return Err(Failure::new(Exit::Usage, what, "add another one first"));
    }
    leaving::check(change, name)?;
    let changed = change.make(with(change.present.clone(), id, "removed", true.into()), Path::new(""))?;
    leaving::wait_until_out(change, name).map(|()| changed)
}

pub(crate) fn remove(arguments: &RemoveArgs, file: impl FnOnce() -> Result<PathBuf, Failure>) -> Result<(), Failure> {
    let (mut change, name) = (Change::begin(&arguments.change, file)?, &arguments.name);
    let changed = remove_node(&mut change, name)?;
    match change.arguments {
        ChangeArgs { json: true, .. } => print_json(&changed),
        ChangeArgs { dry_run: true, .. } => Ok(()),
        _ => change.say(&format!(
            "{name} is removed. If its host still exists, run there:\n{}\n",
            clear_host(
                &change
                    .host
                    .as_ref()
                    .map_or("NAME".into(), |host| host.config.cluster.machine.clone())
            )
        )),
    }
}

/// `node add`, or (`replaces`) `node replace`: that removes the node, and adds one of the same name.
pub(crate) fn add(
    arguments: &NewNodeArgs,
    replaces: bool,
    file: impl FnOnce() -> Result<PathBuf, Failure>,
) -> Result<(), Failure> {
    let mut change = Change::begin(&arguments.change, file)?;
    let cluster = change.present.check()?;
    let (name, peer) = name_and_address(&arguments.node, replaces, &cluster)?;
    if change.host.is_none() && arguments.node_key.is_none() && cluster.has_node_keys() {
        let what = "an invitation has the cluster's secrets, which only its hosts know";
        let fix = "on a host, run `quorate key node FILE`; repeat this command with its key as --node-key; then run `quorate invite NAME --key FILE` there";
        return Err(Failure::new(Exit::Usage, what, fix));
    }
    if let Some(host) = change
        .host
        .as_ref()
        .filter(|_| !arguments.change.dry_run && arguments.node_key.is_none())
    {
        if host.config.node == name {
            return Err(Failure::new(
                Exit::Usage,
                format!("{name} is this host's node"),
                "run this command on another host",
            ));
        }
        invitation(&host.file, &host.config, &name)?; // before anything has changed
    }
    let (secret, key) = match arguments.node_key {
        None if cluster.has_node_keys() => init::node_key().map(|(secret, key)| (Some(secret), Some(key)))?,
        key => (None, key),
    };
    if replaces && let Some(id) = cluster.node_id(&name).filter(|_| minority::is_needed(&change, &name)) {
        return minority::replace(&change, (id, peer), (secret, key));
    }
    let mut changed = if replaces {
        remove_node(&mut change, &name)?
    } else {
        Changed::default()
    };
    if !(replaces && arguments.change.dry_run) {
        let wanted = with_node(&change, (&name, peer), key)?;
        let removal = std::mem::replace(&mut changed, change.make(wanted, Path::new(""))?);
        changed.changes.splice(..0, removal.changes);
    }
    let host = change
        .host
        .as_ref()
        .filter(|_| !arguments.change.dry_run && arguments.node_key.is_none());
    let invitation = host
        .map(|host| invitation(&host.file, &Config::load(&host.file)?, &name))
        .transpose()?;
    let invitation = invitation.map(|mut invitation| {
        invitation.secrets.extend(secret);
        invitation.to_string()
    });
    match invitation {
        _ if arguments.change.json => print_json(&Added { changed, invitation }),
        Some(invitation) => change.say(&init::explain_line(&name, &invitation, peer.ip())),
        None if arguments.change.dry_run => Ok(()),
        None => change.say(&format!(
            "{name} is added; `quorate invite {name} --key FILE` prints its invitation\n"
        )),
    }
}

#[derive(serde::Serialize)]
pub(super) struct Added {
    #[serde(flatten)]
    pub changed: Changed,
    pub invitation: Option<String>,
}

/// Without a port, the address has that of the other nodes.
fn name_and_address(text: &str, replaces: bool, cluster: &Cluster) -> Result<(String, SocketAddr), Failure> {
    let (name, address) = text.split_once('=').unwrap_or((text, ""));
    let former = cluster.nodes.iter().rfind(|node| node.name == name);
    if replaces && former.is_none() {
        return Err(unknown(cluster, name));
    }
    let port = former.unwrap_or(&cluster.nodes[0]).peer.port();
    let peer = match former {
        Some(node) if replaces && address.is_empty() => Ok(node.peer),
        _ if address.is_empty() => Err(format!("{text:?} has no IP address")),
        _ => init::name(name).and_then(|_| spelling::address(address, port)),
    };
    let peer = peer.map_err(|what| Failure::new(Exit::Usage, what, "write NAME=ADDRESS, as in d=192.0.2.4"))?;
    let mut external = cluster.translated().flat_map(|(_, nat)| &nat.external);
    if external.any(|address| *address == peer.ip()) {
        let what = format!("{} is an address of the guest", peer.ip());
        return Err(Failure::new(Exit::Usage, what, "name the new host's own address"));
    }
    match cluster
        .members()
        .find(|(_, node)| (node.name == name) != (node.peer == peer))
    {
        Some((_, node)) if node.name != name || !replaces => {
            let what = format!("there is a node {} at {}", node.name, node.peer);
            Err(Failure::new(
                Exit::Usage,
                what,
                "choose another name and address, or use `quorate node replace`",
            ))
        }
        _ => Ok((name.to_owned(), peer)),
    }
}

/// The settings with a further node. One that is there has never run, so the command was interrupted: it gets `key`, too.
fn with_node(
    change: &Change<'_>,
    (name, peer): (&str, SocketAddr),
    key: Option<PublicKey>,
) -> Result<SharedSettings, Failure> {
    let (cluster, mut settings) = (change.present.check()?, change.present.clone());
    let status = change.status()?;
    if let Some(id) = cluster.node_id(name) {
        if status
            .nodes
            .iter()
            .any(|node| node.node == name && node.version.is_some())
        {
            let what = format!("{name} is a node already");
            return Err(Failure::new(
                Exit::Usage,
                what,
                "`quorate node replace` gives its place to another host",
            ));
        }
        let new = key.filter(|key| !cluster.node(id).keys.contains(key));
        return Ok(new.map_or(settings.clone(), |key| with_key(settings, (id, cluster.node(id)), key)));
    }
    let mut node = Table::new();
    let values = [
        ("name", Some(name.to_owned())),
        ("peer", Some(peer.to_string())),
        ("key", key.map(|key| key.to_string())),
    ];
    node.extend(
        values
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value?.into()))),
    );
    let members = &status.store_members;
    if members.iter().any(|it| it.member == name && it.is_witness) {
        return Err(Failure::new(
            Exit::Usage,
            format!("{name} is the store's witness"),
            "choose another name",
        ));
    }
    let others = cluster
        .members()
        .filter(|(_, node)| members.iter().any(|it| it.member == node.name));
    if status.store.starts_with(quorate_store::etcd::url::SCHEME)
        && (members.is_empty() || others.count() < built_in::NODE_MEMBERS_MAX)
    {
        node.insert("store_member".to_owned(), true.into());
    }
    nodes(&mut settings).push(node.into());
    Ok(settings)
}

/// The invitation of `node`, without its key. `file`: this node's settings.
pub(super) fn invitation(file: &Path, config: &Config, node: &str) -> Result<Invitation, Failure> {
    let failed = |path: &Path| {
        let path = path.display().to_string();
        move |error: std::io::Error| {
            let fix = "run it as root on a host that `quorate init` or `join` set up; otherwise use `quorate node add --node-key`";
            Failure::io(&error, format!("{path}: {error}"), fix)
        }
    };
    if let Some(unfinished) = crate::moving::unfinished(file) {
        return Err(Failure::new(Exit::Config, unfinished.found, unfinished.remedy));
    }
    let (cluster, secrets) = (file.with_file_name("cluster.toml"), file.with_file_name("secrets"));
    let mut invitation = Invitation {
        machine: config.cluster.machine.clone(),
        node: node.to_owned(),
        from: config.node.clone(),
        cluster: match config.shared == config.own {
            true => quorate_host::text::read(&cluster).map_err(failed(&cluster))?,
            false => config.shared.on_host(&install::cluster_table(file)?.1).to_string(),
        },
        secrets: Vec::new(),
    };
    for entry in std::fs::read_dir(&secrets).map_err(failed(&secrets))? {
        let path = entry.map_err(failed(&secrets))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // That one is this host's own.
        if name != install::NODE_KEY {
            invitation
                .secrets
                .push((name, std::fs::read(&path).map_err(failed(&path))?));
        }
    }
    Ok(invitation)
}

/// `quorate invite`. `file`: this node's settings.
pub(crate) fn invite(arguments: &InviteArgs, file: &Path) -> Result<(), Failure> {
    let (config, name) = (Config::load(file)?, arguments.node.as_str());
    let (mut invited, id) = (invitation(file, &config, name)?, config.cluster.node_id(name));
    if let (Store::Etcd(url), None) = (&config.cluster.store, id)
        && let Some(at) = url.position(name)
    {
        let line = built_in::of_witness(&invited, url).to_string();
        return print(init::explain_line(name, &line, url.members[at].address.ip()).as_bytes());
    }
    let Some(id) = id.filter(|id| *id != config.me) else {
        let others = config.cluster.members().filter(|(id, _)| *id != config.me);
        let names: Vec<&str> = others.map(|(_, node)| node.name.as_str()).collect();
        let what = format!("{name} is not another node of {}", config.cluster.machine);
        return Err(Failure::new(
            Exit::Usage,
            what,
            format!("use one of {}, or `quorate node add`", names.join(", ")),
        ));
    };
    let (node, mut text) = (config.cluster.node(id), String::new());
    let secret: Option<Secret> = match &arguments.key {
        Some(key) if !node.keys.contains(&read_node_key(key)?.public()) => {
            let what = format!("{} is not the key that the settings list for {name}", key.display());
            return Err(Failure::new(
                Exit::Config,
                what,
                "name the file that `quorate key node` generated for it",
            ));
        }
        Some(key) => Some((install::NODE_KEY.to_owned(), std::fs::read(key).map_err(at(key))?)),
        None if node.keys.is_empty() => None,
        None => {
            let (secret, key) = init::node_key()?;
            text = add_key(arguments, (file, &config), id, key)?;
            invited = invitation(file, &Config::load(file)?, name)?;
            Some(secret)
        }
    };
    invited.secrets.extend(secret);
    print((text + &init::explain_line(name, &invited.to_string(), node.peer.ip())).as_bytes())
}

/// Gives node `id` a further key: through the log, or in this host's file while too few nodes run for that. Returns what is left to do.
fn add_key(
    arguments: &InviteArgs,
    (file, config): (&Path, &Config),
    id: NodeId,
    key: PublicKey,
) -> Result<String, Failure> {
    let status = admin::client::status(&config.admin.socket).ok();
    let following = status
        .iter()
        .flat_map(|status| &status.nodes)
        .filter(|node| super::follows(node.state));
    let has_settings = || {
        admin::Client::connect(&config.admin.socket)
            .and_then(admin::Client::settings)
            .is_ok()
    };
    let is_possible = 2 * following.count() > config.cluster.members().count() && has_settings();
    if config.cluster.revision.is_none() && !(is_possible && config.settings_from_log) {
        return init::add_key_in_file(file, config, &arguments.node, key);
    }
    if !is_possible {
        let settings = with_key(config.shared.clone(), (id, config.cluster.node(id)), key);
        return minority::write(file, config, &settings, &arguments.node);
    }
    let quiet = ChangeArgs {
        dry_run: false,
        wait: Duration::from_secs(300),
        json: true,
        socket: Default::default(),
        operator: OperatorArgs::with(arguments.operator_key.clone()),
    };
    let mut change = Change::begin(&quiet, || Ok(file.to_owned()))?;
    let node = change.present.check()?.nodes.get(usize::from(id.0)).cloned();
    let node = node.ok_or_else(|| {
        Failure::new(
            Exit::Config,
            "the running node does not know that node",
            "use `quorate node add`",
        )
    })?;
    change.make(with_key(change.present.clone(), (id, &node), key), Path::new(""))?;
    Ok(format!(
        "{} has a further key now. If its former host was stolen, use `quorate node replace` instead.\n",
        node.name
    ))
}
