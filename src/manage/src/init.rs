//! `quorate init` and `quorate join`: from nothing to a node of a new machine.

pub(crate) mod built_in;
pub mod guest;
pub mod network;
mod processor;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_guest::files::images::GuestFiles;
use quorate_guest::settings::{Cluster, ConfigError, ROOT_KEY, Store, spelling};
use quorate_membership::Host;
use quorate_node::node::log_id;
use quorate_protocol::log::Operator;
use quorate_protocol::log::signing::{NodeKey, PublicKey};
use quorate_store as store;
use quorate_store::Missing;
use quorate_store::etcd::url::Member;
use quorate_store::postgres::settings::Settings;
use quorate_store::postgres::url;
use toml::Table;

use super::verdict::{Past, judge};
use super::{Exit, Failure};
use crate::examine;
use crate::install::{
    self, InstallError, Invitation, InvitationError, Invited, MachineSpec, NewNode, Prepared, Secret, files,
};
use crate::neighbours::{self, is_everywhere, is_own};
use crate::report::{note, progress, step};
use crate::services;
use crate::ssh::{self, Ssh};
use crate::starting::{Starting, command_id};
use crate::waiting::runtime;

/// The options of `quorate init`.
pub struct NewMachine {
    pub name: String,
    pub nodes: Vec<NewHost>,
    pub operators: Vec<Operator>,
    /// `None`: the built-in one.
    pub store: Option<String>,
    pub witness: Option<NewHost>,
    pub network: network::NewNetwork,
    pub guest: guest::NewGuest,
    /// This host's node; `None`: the one with its address.
    pub this: Option<String>,
    /// See [`command_id`].
    pub command: String,
    pub ssh: Option<Ssh>,
    pub start: Start,
}

pub struct Start {
    pub no_start: bool,
    pub time_limit: Duration,
}

pub struct Join {
    /// The host may have the address of another node.
    pub force: bool,
    /// The host may have joined with this invitation before.
    pub resume: bool,
    pub start: Start,
}

impl Join {
    /// Warns if this host lacks the `address` of the invited host `name`. Refuses if it has that of another of the `hosts` instead.
    fn check_address(&self, name: &str, address: IpAddr, hosts: &[Member]) -> Result<(), Failure> {
        if is_own(address) {
            return Ok(());
        }
        let lack = format!("this invitation is for {name} at {address}, which is no address of this host");
        let mut hosts = hosts.iter().map(|host| (&host.name, host.address.ip()));
        match hosts.find(|(_, own)| !is_everywhere(*own) && is_own(*own)) {
            Some((other, own)) if !self.force => Err(Failure::unchanged(
                Exit::Usage,
                format!("{lack}; it has {own}, the address of {other}"),
                format!("paste the invitation of {other}; if this host is to become {name}, add --force"),
            )),
            _ => {
                note(format!(
                    "warning: {lack}. {name} cannot work until this host has it. If the address is wrong, run \
                     `quorate node replace {name}=ADDRESS` on another host, then `quorate leave` here, and join with the new invitation"
                ));
                Ok(())
            }
        }
    }
}

/// The nodes that have not been removed, and the witness.
fn hosts_of(cluster: &Cluster) -> Vec<Member> {
    let mut hosts: Vec<Member> = cluster.current_nodes().map(|(_, node)| node.member()).collect();
    if let Store::Etcd(url) = &cluster.store {
        hosts.extend_from_slice(&url.members);
    }
    hosts
}

/// A name becomes that of files and interfaces, so it is checked before anything else.
pub fn name(text: &str) -> Result<String, String> {
    spelling::is_name(text)
        .then(|| text.to_owned())
        .ok_or_else(|| format!("{text:?} is not a name: {}", spelling::NAME_RULE))
}

/// A host as the user has named it.
#[derive(Debug, Clone)]
pub struct NewHost {
    pub host: Host,
    pub has_port: bool,
}

impl NewMachine {
    /// The nodes and the witness, each with a port.
    fn hosts(&self) -> (Vec<Host>, Option<Host>) {
        let open = self.nodes.iter().chain(&self.witness).filter(|it| !it.has_port);
        let port = neighbours::free_port(&self.name, &Vec::from_iter(open.map(|it| it.host.1.ip())));
        if port != spelling::PEER_PORT {
            note(format!(
                "the usual ports are taken, so this machine gets {port}, and its store those 100, 200 and 300 above"
            ));
        }
        let placed = |it: &NewHost| {
            let mut host = it.host.clone();
            host.1.set_port(if it.has_port { host.1.port() } else { port });
            host
        };
        (
            self.nodes.iter().map(placed).collect(),
            self.witness.as_ref().map(placed),
        )
    }
}

pub fn init(arguments: &NewMachine) -> Result<(), Failure> {
    if let Some(left) = Starting::left_by(&arguments.command, &arguments.name) {
        return left.resume(&arguments.name, arguments.start.no_start);
    }
    // First, because that machine has the ports and the address which the checks below would find taken.
    if let Some(directory) = Some(Path::new(install::SETTINGS).join(&arguments.name)).filter(|it| it.exists()) {
        return Err(InstallError::Exists(directory).into());
    }
    let (peers, witness) = arguments.hosts();
    refuse_options(peers.iter().chain(&witness).map(|it| &it.0).chain([&arguments.name]))?;
    let here = this_node(&peers, arguments.this.as_ref())?;
    let (store, secrets) = store_and_secrets(arguments.store.as_deref(), &peers, witness.as_ref())?;
    let (nodes, keys) = new_nodes(&peers)?;
    let hosts: Vec<IpAddr> = peers.iter().map(|(_, peer)| peer.ip()).collect();
    let network = arguments.network.spec(&hosts)?;
    let small_host = || processor::small_host(&peers, &here, arguments.ssh.as_ref());
    let (guest, _unpacked) = arguments.guest.keys(arguments.network.nics(), small_host)?;
    let spec = MachineSpec {
        machine: arguments.name.clone(),
        nodes,
        operators: arguments.operators.clone(),
        store,
        external: arguments.network.external_ipv4(),
        prefix: arguments.network.prefix,
        forward: arguments.network.forward.clone(),
        guest,
    };
    let (cluster, files) = spec.cluster_toml_with(&network);
    let cluster = arguments.network.with_further_nics(cluster);
    let _judged = judge_new(&cluster, &spec.guest, &arguments.guest)?;
    let invitation = |node: &str| Invitation {
        machine: spec.machine.clone(),
        node: node.to_owned(),
        from: here.clone(),
        cluster: cluster.clone(),
        secrets: secrets.iter().chain(keys.get(node)).cloned().collect(),
        holdings_mib: None,
    };
    examine::admit(&invitation(&here), arguments.start.no_start)?;
    let prepared = Prepared::new(&invitation(&here))?;
    neighbours::check_new(&prepared.node_file())?;
    let store = prepared.config.cluster.store.clone();
    if let Store::Etcd(url) = &store {
        built_in::check_first_host(&prepared.config, url)?;
    }
    let copied = install::copy_guest(&prepared, &files)?;
    match &store {
        Store::Etcd(_) => prepared.found_store()?,
        _ => store_files(&prepared, &copied, arguments.start.time_limit)?,
    }
    let others = peers.iter().filter(|(name, _)| *name != here);
    let mut invited = Vec::from_iter(others.map(|(name, address)| invitation(name).at(*address)));
    if let (Store::Etcd(url), Some((name, address))) = (&store, &witness) {
        invited.push(built_in::of_witness(&invitation(name), url).at(*address));
    }
    // First: the invitations are needed even if the service does not start.
    let told = match &arguments.ssh {
        Some(ssh) if !invited.is_empty() => ssh.keep(&prepared.node_file(), &invited).map(|()| String::new())?,
        _ => explain(&invited, &store),
    };
    step(&told)?;
    network::tell_of_anycast(&arguments.network.external);
    let file = begin(prepared, (arguments.command.clone(), told), &arguments.start)?;
    arguments.ssh.as_ref().map_or(Ok(()), |ssh| ssh.complete(&file))
}

/// Refuses new `names` that look like options.
fn refuse_options<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), Failure> {
    let Some(name) = names.find(|it| it.starts_with('-')) else {
        return Ok(());
    };
    let what = format!("commands would take the name {name} for an option");
    Err(Failure::unchanged(
        Exit::Usage,
        what,
        "begin the name with a letter or a digit",
    ))
}

/// Makes the tables, and puts the guest's files into the database for the other hosts.
fn store_files(prepared: &Prepared, copied: &[files::GuestFile], time_limit: Duration) -> Result<(), Failure> {
    let (url, machine) = (prepared.config.cluster.store.url(), &prepared.config.cluster.machine);
    let bytes: u64 = copied.iter().map(|file| file.bytes).sum();
    let progress = progress("copying the guest's files to the database", bytes);
    runtime()?.block_on(async {
        store::migrate(&url, time_limit).await?;
        if store::open(&url, machine, time_limit, Missing::Refuse).await.is_ok() {
            let what = format!("the database already has a machine {machine} with its own settings");
            return Err(Failure::new(
                Exit::Config,
                what,
                "choose another name; to join the existing machine, use an invitation from `quorate invite`",
            ));
        }
        let store = store::open(&url, &files::name(machine), time_limit, Missing::Create).await?;
        files::send(&store, copied, &progress).await.map_err(Failure::from)
    })?;
    drop(progress);
    Ok(())
}

/// The nodes with new keys, and the secret halves of these, by name.
fn new_nodes(named: &[(String, SocketAddr)]) -> Result<(Vec<NewNode>, BTreeMap<String, Secret>), Failure> {
    let (mut nodes, mut keys) = (Vec::new(), BTreeMap::new());
    for (name, peer) in named {
        let (secret, key) = node_key()?;
        keys.insert(name.clone(), secret);
        nodes.push(NewNode {
            name: name.clone(),
            peer: *peer,
            key,
        });
    }
    Ok((nodes, keys))
}

/// What to do on the other hosts, and what is protected meanwhile.
fn explain(invited: &[Invited], store: &Store) -> String {
    let mut lines = String::from_iter(
        invited
            .iter()
            .map(|it| explain_line(&it.node, &it.invitation, it.address.ip())),
    );
    if !lines.is_empty() {
        lines += "\nKeep these lines secret: whoever has one can run this node. \
                  If one is lost, `quorate invite NODE` generates a new one.\n\n";
    }
    if let Store::Etcd(url) = store {
        lines += built_in::explain(url);
    }
    lines
}

/// What to do on another host with its `invitation`.
pub fn explain_line(node: &str, invitation: &str, address: IpAddr) -> String {
    format!(
        "\nOn {node} ({address}), with the package installed, run `quorate join` as root, and paste:\n{invitation}\n"
    )
}

/// A new key for a node: as a secret, and its public half.
pub fn node_key() -> Result<(Secret, PublicKey), Failure> {
    new_key(install::NODE_KEY).map(|(secret, key)| (secret, NodeKey::new(key).public()))
}

/// A new key: as the secret called `name`, and its bytes.
pub fn new_key(name: &str) -> Result<(Secret, [u8; 32]), Failure> {
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(|error| Failure::new(Exit::Temporary, format!("random bytes: {error}"), ""))?;
    Ok(((name.to_owned(), format!("{}\n", hex::encode(key)).into_bytes()), key))
}

pub fn join(invitation: &Invitation, arguments: &Join) -> Result<(), Failure> {
    let command = command_id(&invitation.to_string());
    if let Some(left) = Starting::left_by(&command, &invitation.machine) {
        return left.resume(&invitation.machine, arguments.start.no_start);
    }
    if let Some(site) = install::installed_by(invitation).filter(|_| arguments.resume) {
        step(format!("this host has joined as {} before\n", site.host))?;
        return step(services::start(&site, arguments.start.no_start)?);
    }
    examine::admit(invitation, arguments.start.no_start)?;
    if invitation.is_of_witness() {
        return built_in::join_as_witness(invitation, command, arguments);
    }
    let prepared = Prepared::new(invitation).map_err(|error| match error {
        InstallError::Exists(_) => {
            let clear = install::clear_host(&invitation.machine);
            let fix = format!("if its node was removed or replaced (see `quorate list`), first {clear}");
            Failure::new(Exit::Config, error.to_string(), fix)
        }
        other => other.into(),
    })?;
    neighbours::check_new(&prepared.node_file())?;
    let hosts = hosts_of(&prepared.config.cluster);
    arguments.check_address(&invitation.node, prepared.config.listen.ip(), &hosts)?;
    if let Store::Etcd(url) = &prepared.config.cluster.store {
        if !prepared.replaces_witness() {
            built_in::check_host(url, &prepared.config.node)?;
        }
        built_in::check_version(url, &prepared.config.node, &invitation.machine)?;
        built_in::check_still_invited(&prepared.config, arguments.start.time_limit)?;
        built_in::fetch_files(&prepared, arguments.start.time_limit)?;
        return begin(prepared, (command, String::new()), &arguments.start).map(drop);
    }
    let folder = prepared.guest_folder()?;
    let progress = progress("copying the guest's files from the database", 0);
    let url = prepared.config.cluster.store.url();
    let written = runtime()?.block_on(async {
        let store = store::open(
            &url,
            &files::name(&invitation.machine),
            arguments.start.time_limit,
            Missing::Refuse,
        )
        .await?;
        files::fetch(&store, &folder, &progress).await
    })?;
    drop(progress);
    written.iter().try_for_each(|path| prepared.share(path, 0o640))?;
    begin(prepared, (command, String::new()), &arguments.start).map(drop)
}

/// The settings take effect, and the services start where systemd runs. Returns the file with the node's settings.
fn begin(prepared: Prepared, (command, told): (String, String), arguments: &Start) -> Result<PathBuf, Failure> {
    let (machine, node) = (prepared.config.cluster.machine.clone(), prepared.config.node.clone());
    let log = log_id::file(&prepared.config.state_dir, &machine);
    // A machine of this name that was here before had another log.
    log_id::forget(&log).map_err(|error| Failure::io(&error, format!("{}: {error}", log.display()), ""))?;
    let was_witness = prepared.replaces_witness();
    let starting = Starting {
        command,
        told,
        was_witness,
    };
    starting.write(prepared.path())?;
    let folder = prepared.finish()?;
    step(format!("{}: settings of node {node}\n", folder.display()))?;
    starting.finish(&machine, arguments.no_start, step)?;
    Ok(folder.join("node.toml"))
}

/// The node whose address this host has.
pub(super) fn this_node(nodes: &[(String, SocketAddr)], named: Option<&String>) -> Result<String, Failure> {
    let names = || {
        nodes
            .iter()
            .map(|(name, _)| name.as_str())
            .collect::<Vec<_>>()
            .join(", ")
    };
    if let Some(this) = named {
        return match nodes.iter().any(|(name, _)| name == this) {
            true => Ok(this.clone()),
            false => Err(Failure::new(
                Exit::Usage,
                format!("--this {this} is not one of the nodes"),
                format!("use one of {}", names()),
            )),
        };
    }
    let here = nodes.iter().find(|(_, address)| is_own(address.ip()));
    if let Some((name, address)) = here
        && TcpListener::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    {
        let what = format!(
            "port {} of this host is in use, perhaps by a node of another machine",
            address.port()
        );
        let fix = format!(
            "use another port for this machine on all hosts, as in --node {name}={}:{}",
            address.ip(),
            address.port() + 1
        );
        return Err(Failure::new(Exit::Usage, what, fix));
    }
    here.map(|(name, _)| name.clone()).ok_or_else(|| {
        let what = format!("none of the nodes {} has an address of this host", names());
        Failure::new(
            Exit::Usage,
            what,
            "run this command on one of the nodes, or name this host's node with --this",
        )
    })
}

/// Judges the settings with the guest's files where they are now. The result keeps these unpacked.
fn judge_new(cluster: &str, keys: &Table, options: &guest::NewGuest) -> Result<GuestFiles, Failure> {
    let mut whole: Table = cluster.parse().expect("a serializer has written all values");
    whole.insert("guest".to_owned(), keys.clone().into());
    // The user has never seen the file, so a mistake in it is one in an option.
    let cluster = Cluster::of_table(&whole).map_err(|error| match error {
        ConfigError::At {
            key: Some(key),
            what,
            fix,
            ..
        } => {
            let option = match key.split_once('.').unwrap_or((&key, "")) {
                ("guest", _) => format!("{}: {key}", options.option(&key)),
                ("network", name) | (name, _) => format!("--{name}"),
            };
            Failure::new(Exit::Config, format!("{option}: {what}"), fix)
        }
        other => other.into(),
    })?;
    judge(&cluster, Past::None).map_err(|failure| guest::at(options.option(failure.what()))(failure))
}

/// The store's URL with its certificates as secrets of the machine, and these secrets with a new key.
pub(super) fn store_and_secrets(
    store: Option<&str>,
    nodes: &[(String, SocketAddr)],
    witness: Option<&(String, SocketAddr)>,
) -> Result<(String, Vec<Secret>), Failure> {
    let mut secrets = vec![new_key("cluster.key")?.0, new_key(ROOT_KEY)?.0];
    let Some(store) = store else {
        secrets.push(new_key(built_in::KEY)?.0);
        return Ok((built_in::url(nodes, witness)?, secrets));
    };
    if store == "etcd" || store.starts_with("etcd:") {
        let what = "quorate sets the built-in store up itself, and cannot use another etcd";
        return Err(Failure::new(Exit::Usage, what, "leave out --store"));
    }
    let wrong = |what: String| {
        Failure::new(
            Exit::Config,
            format!("--store: {what}"),
            "database.md describes the URL",
        )
    };
    let store = match store.strip_prefix("sqlite:").map(std::path::absolute) {
        Some(Ok(file)) => format!("sqlite:{}", file.display()),
        _ if url::is_postgresql(store) => url::self_contained(store).map_err(|error| wrong(error.to_string()))?,
        _ => store.to_owned(),
    };
    if url::is_postgresql(&store) {
        Settings::parse(&store).map_err(|error| wrong(error.to_string()))?;
    }
    let mut paths: Vec<(PathBuf, String)> = Vec::new();
    let store = url::relative_to(&store, |path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // It becomes the name of a credential of systemd.
        let mut name = name.replace(|c: char| !c.is_ascii_alphanumeric() && !".-_".contains(c), "_");
        while name.starts_with('.')
            || ["cluster.key", install::NODE_KEY, ROOT_KEY].contains(&name.as_str())
            || paths.iter().any(|it| it.1 == name)
        {
            name.insert_str(0, "db-");
        }
        paths.push((path.to_owned(), name.clone()));
        Path::new("secrets").join(name)
    });
    for (path, name) in paths {
        let bytes = std::fs::read(&path).map_err(|error| {
            Failure::io(
                &error,
                format!("{}: {error}", path.display()),
                "write the paths of the certificate files in the URL of --store",
            )
        })?;
        secrets.push((name, bytes));
    }
    Ok((store, secrets))
}

impl From<InvitationError> for Failure {
    fn from(error: InvitationError) -> Failure {
        Failure::new(
            Exit::Usage,
            error.to_string(),
            "copy the line that `quorate init` printed for this host",
        )
    }
}

impl From<InstallError> for Failure {
    fn from(error: InstallError) -> Failure {
        let what = error.to_string();
        match error {
            InstallError::Exists(folder) if ssh::is_unfinished(&folder) => {
                let name = folder.file_name().unwrap_or_default().display();
                let fix = format!(
                    "its installation with --ssh is unfinished: repeat that command with the same options, or begin anew after \
                     `quorate destroy {name}` on each host that has joined"
                );
                Failure::new(Exit::Config, what, fix)
            }
            InstallError::Exists(folder) => {
                let name = folder.file_name().unwrap_or_default().display();
                let fix = format!(
                    "if you meant that machine, `quorate status --machine {name}` shows it; for a new one, choose another name, or first run \
                     `quorate destroy {name}` on each of its hosts"
                );
                Failure::new(Exit::Config, what, fix)
            }
            InstallError::Busy => Failure::new(Exit::Temporary, what, "wait until that setup has finished"),
            InstallError::NoUser => Failure::new(
                Exit::Config,
                what,
                "install the package quorate: the service needs its user and units",
            ),
            InstallError::File { error, .. } => Failure::of_file(&error, what),
            InstallError::Invitation(error) => error.into(),
            InstallError::Config(error) => error.into(),
            InstallError::Log(error) => error.into(),
            InstallError::Files(_) => Failure::new(Exit::Data, what, ""),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_store_gets_distinct_keys_and_a_member_on_each_host() {
        let host = |name: &str, last| (name.to_owned(), SocketAddr::from(([192, 0, 2, last], 7100)));
        let nodes = [host("a", 1), host("b", 2)];
        let (url, secrets) = store_and_secrets(None, &nodes, Some(&host("w", 3))).unwrap();
        assert!(crate::sample::CLUSTER.contains(&format!("'{url}'")), "{url}");
        assert_eq!(BTreeMap::from_iter(secrets.into_iter().map(|it| (it.1, it.0))).len(), 3);
        for (store, witness) in [
            (None, host("a", 3)),
            (None, host("w", 1)),
            (Some("etcd://x"), host("w", 3)),
        ] {
            assert_eq!(
                store_and_secrets(store, &nodes, Some(&witness)).unwrap_err().exit,
                Exit::Usage
            );
        }
    }
}
