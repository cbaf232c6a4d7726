//! `quorate init` and `quorate join`: from nothing to a node of a new machine.

pub(super) mod built_in;
pub(super) mod network;

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use quorate_guest::config::{ClusterNode, Config, Store, read_node_key};
use quorate_node::node::log_id;
use quorate_protocol::log::Operator;
use quorate_protocol::log::signing::{NodeKey, PublicKey};
use quorate_store as store;
use quorate_store::Missing;
use quorate_store::postgres::url;
use toml::{Table, Value};

use super::seconds;
use super::{Exit, Failure, print, runtime};
use crate::install::{self, InstallError, Invitation, InvitationError, MachineSpec, NewNode, Prepared, Secret, files};

/// An invitation has some kilobytes.
const LINE_BYTES_MAX: u64 = 1 << 20;
/// Where nodes reach each other, if nothing else is said.
const PORT: u16 = 7100;

/// What is asked of a new machine.
#[derive(Debug, Args)]
pub(super) struct InitArgs {
    /// The machine's name: 1 to 32 characters of a-z, 0-9 and -
    name: String,
    /// A node's name and peer address, as in a=192.0.2.1 or a=192.0.2.1:7100; repeat for each node
    #[arg(long = "node", value_name = "NAME=ADDRESS", required = true, value_parser = node)]
    nodes: Vec<(String, SocketAddr)>,
    /// An operator's name and public key, as `quorate key operator` prints them; may be repeated. Only operators can then type at
    /// the console, reset the machine and readmit nodes
    #[arg(long = "operator", value_name = "NAME=KEY", value_parser = operator)]
    operators: Vec<Operator>,
    /// The database, as in postgresql://quorate@db1,db2,db3/quorate?sslrootcert=ca.crt [default: the built-in store, on the
    /// nodes' hosts]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// A further host that has only a member of the built-in store, so that one of two nodes may fail
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = node, conflicts_with = "store")]
    witness: Option<(String, SocketAddr)>,
    #[command(flatten)]
    network: network::NetworkArgs,
    /// A file with the keys of [guest]: board, kernel, disks, ...
    #[arg(long, value_name = "FILE", required_unless_present = "firmware")]
    guest: Option<PathBuf>,
    /// Instead of --guest: a firmware for the Cortex-M0 board
    #[arg(long, value_name = "FILE", conflicts_with = "guest")]
    firmware: Option<PathBuf>,
    /// The name of this host's node [default: the node whose address belongs to this host]
    #[arg(long, value_name = "NAME")]
    this: Option<String>,
    #[command(flatten)]
    start: StartArgs,
}

/// What both have in common.
#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// Only write the files; start nothing
    #[arg(long)]
    no_start: bool,
    /// Timeout for reaching the database
    #[arg(long = "timeout", alias = "patience", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    time_limit: Duration,
}

/// Who invites.
#[derive(Debug, Args)]
pub(super) struct JoinArgs {
    /// The invitation that `quorate init` printed for this host [default: read it from standard input, unseen by other users]
    invitation: Option<String>,
    #[command(flatten)]
    start: StartArgs,
}

pub(super) fn node(text: &str) -> Result<(String, SocketAddr), String> {
    let (name, address) = text.split_once('=').ok_or("write NAME=ADDRESS")?;
    let alone = || address.parse().map(|address: IpAddr| SocketAddr::new(address, PORT));
    match address.parse().or_else(|_| alone()) {
        Ok(address) => Ok((name.to_owned(), address)),
        Err(_) => Err(format!("{address} is not an address")),
    }
}

fn operator(text: &str) -> Result<Operator, String> {
    let (name, key) = text.split_once('=').ok_or("write NAME=KEY")?;
    let (name, key) = (name.to_owned(), key.parse()?);
    Ok(Operator { name, key })
}

pub(super) fn init(arguments: &InitArgs) -> Result<(), Failure> {
    let here = this_node(&arguments.nodes, arguments.this.as_ref())?;
    let (store, secrets) = store_and_secrets(arguments.store.as_deref(), &arguments.nodes, arguments.witness.as_ref())?;
    let (nodes, keys) = new_nodes(&arguments.nodes)?;
    let spec = MachineSpec {
        machine: arguments.name.clone(),
        nodes,
        operators: arguments.operators.clone(),
        store,
        external: arguments.network.external_ipv4(),
        prefix: arguments.network.prefix(),
        forward: arguments.network.forward(),
        guest: guest(arguments)?,
    };
    let hosts: Vec<IpAddr> = arguments.nodes.iter().map(|(_, peer)| peer.ip()).collect();
    let (cluster, files) = spec.cluster_toml_with(&arguments.network.spec(&hosts)?);
    let invitation = |node: &str| Invitation {
        machine: spec.machine.clone(),
        node: node.to_owned(),
        from: here.clone(),
        cluster: cluster.clone(),
        secrets: secrets.iter().chain(keys.get(node)).cloned().collect(),
    };
    let prepared = Prepared::new(&invitation(&here)).map_err(network::blame_option)?;
    let store = prepared.config.cluster.store.clone();
    if let Store::Etcd(url) = &store {
        built_in::check_first_host(&prepared.config, url)?;
    }
    let copied = install::copy_guest(&prepared, &files)?;
    match &store {
        Store::Etcd(_) => prepared.found_store()?,
        _ => store_files(&prepared, &copied, arguments.start.time_limit)?,
    }
    // First: the lines are needed even if the service does not start.
    let others = arguments.nodes.iter().filter(|(name, _)| *name != here);
    let mut lines: String = others
        .map(|(name, address)| explain(&invitation(name), address.ip()))
        .collect();
    if let (Store::Etcd(url), Some((name, address))) = (&store, &arguments.witness) {
        lines += &explain(&built_in::of_witness(&invitation(name), url), address.ip());
    }
    if !lines.is_empty() {
        lines += "\nKeep these lines secret: whoever has one can run this node. \
                  If one is lost, `quorate invite NODE` generates a new one.\n\n";
    }
    if let Store::Etcd(url) = &store {
        lines += built_in::explain(url);
    }
    print(lines.as_bytes())?;
    arguments.network.tell_of_anycast();
    begin(prepared, &arguments.start)
}

/// Makes the tables, and puts the guest's files into the database for the other hosts.
fn store_files(prepared: &Prepared, copied: &[files::GuestFile], time_limit: Duration) -> Result<(), Failure> {
    let (url, machine) = (prepared.config.cluster.store.url(), &prepared.config.cluster.machine);
    let bytes = copied.iter().map(|file| file.bytes).sum();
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
        files::send(&store, copied, |bytes| progress.inc(bytes))
            .await
            .map_err(Failure::from)
    })?;
    progress.finish_and_clear();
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

/// What to do on another host.
fn explain(invitation: &Invitation, address: IpAddr) -> String {
    explain_line(&invitation.node, &invitation.to_string(), address)
}

/// The same for an `invitation` as text.
pub(super) fn explain_line(node: &str, invitation: &str, address: IpAddr) -> String {
    format!(
        "\nOn {node} ({address}), with the package installed, run `quorate join` as root, and paste:\n{invitation}\n"
    )
}

/// The same for a machine that is there. `file`: this node's settings. `key`: a file with the node's key; without it, the node
/// gets a new one.
pub(super) fn invite(file: &Path, config: &Config, node: &str, key: Option<&Path>) -> Result<(), Failure> {
    let failed = |path: &Path| {
        let path = path.display().to_string();
        move |error: io::Error| {
            Failure::io(
                &error,
                format!("{path}: {error}"),
                "run it as root on a host that `quorate init` or `join` set up",
            )
        }
    };
    if let Some(unfinished) = super::moving::unfinished(file) {
        return Err(Failure::new(Exit::Config, unfinished.found, unfinished.remedy));
    }
    let folder = file.parent().unwrap_or(Path::new(""));
    let (cluster, secrets) = (folder.join("cluster.toml"), folder.join("secrets"));
    let mut invitation = Invitation {
        machine: config.cluster.machine.clone(),
        node: node.to_owned(),
        from: config.node.clone(),
        cluster: std::fs::read_to_string(&cluster).map_err(failed(&cluster))?,
        secrets: Vec::new(),
    };
    for entry in std::fs::read_dir(&secrets).map_err(failed(&secrets))? {
        let path = entry.map_err(failed(&secrets))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // That one is this host's own.
        if name != install::NODE_KEY {
            let secret = std::fs::read(&path).map_err(failed(&path))?;
            invitation.secrets.push((name, secret));
        }
    }
    if let (Store::Etcd(url), None) = (&config.cluster.store, config.cluster.node_id(node))
        && let Some(at) = url.position(node)
    {
        return print(explain(&built_in::of_witness(&invitation, url), url.members[at].address.ip()).as_bytes());
    }
    let wanted = other_node(config, node)?;
    let text = match key {
        Some(file) => {
            if !wanted.keys.contains(&read_node_key(file)?.public()) {
                let what = format!("{} is not the key that cluster.toml lists for {node}", file.display());
                return Err(Failure::new(
                    Exit::Config,
                    what,
                    "name the file that `quorate key node` generated for it",
                ));
            }
            let secret = std::fs::read(file).map_err(failed(file))?;
            invitation.secrets.push((install::NODE_KEY.to_owned(), secret));
            String::new()
        }
        None if wanted.keys.is_empty() => String::new(),
        None => {
            let (secret, key) = node_key()?;
            invitation.secrets.push(secret);
            invitation.cluster = with_key(&invitation.cluster, &wanted.keys, key);
            std::fs::write(&cluster, &invitation.cluster).map_err(failed(&cluster))?;
            explain_key(config, node, key)
        }
    };
    print((text + &explain(&invitation, wanted.peer.ip())).as_bytes())
}

/// Another node of the cluster.
fn other_node<'a>(config: &'a Config, node: &str) -> Result<&'a ClusterNode, Failure> {
    let others = || config.cluster.nodes.iter().filter(|other| other.name != config.node);
    others().find(|other| other.name == node).ok_or_else(|| {
        let names: Vec<&str> = others().map(|node| node.name.as_str()).collect();
        let what = format!("{node} is not another node of {}", config.cluster.machine);
        Failure::new(Exit::Usage, what, format!("use one of {}", names.join(", ")))
    })
}

/// `cluster.toml` with `new` beside a node's `old` keys: what it signed before must count until checkpoints stand for it.
fn with_key(cluster: &str, old: &[PublicKey], new: PublicKey) -> String {
    let Some(newest) = old.last().map(|key| format!("\"{key}\"")) else {
        return cluster.to_owned();
    };
    let both = format!("{newest}, \"{new}\"");
    let of_line = |line: &str| match line.contains(&newest) {
        true if line.contains('[') => line.replace(&newest, &both),
        true => line.replace(&newest, &format!("[{both}]")),
        false => line.to_owned(),
    };
    cluster.lines().map(|line| of_line(line) + "\n").collect()
}

/// What to do on the hosts that do not know a node's new key.
fn explain_key(config: &Config, node: &str, key: PublicKey) -> String {
    let (machine, nodes) = (&config.cluster.machine, &config.cluster.nodes);
    let others = nodes.iter().map(|other| other.name.as_str());
    let others: Vec<&str> = others.filter(|other| ![node, &config.node].contains(other)).collect();
    let edit = match others.as_slice() {
        [] => String::new(),
        others => format!(
            "On {}, add it to the key of node {node} in /etc/quorate/{machine}/cluster.toml, as in\nkey = [\"OLD\", \"{key}\"]\n",
            others.join(", ")
        ),
    };
    format!(
        "\n{node} gets a new key, which the other nodes must know first. This host's cluster.toml has it. {edit}\
         Then run `systemctl restart quorate@{machine}` on every host but {node}, one after the other. An hour after {node} has joined, \
         remove its old key everywhere.\n"
    )
}

/// A new key for a node: as a secret, and its public half.
pub(super) fn node_key() -> Result<(Secret, PublicKey), Failure> {
    new_key(install::NODE_KEY).map(|(secret, key)| (secret, NodeKey::new(key).public()))
}

/// A new key: as the secret called `name`, and its bytes.
pub(super) fn new_key(name: &str) -> Result<(Secret, [u8; 32]), Failure> {
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(|error| Failure::new(Exit::Temporary, format!("random bytes: {error}"), ""))?;
    Ok(((name.to_owned(), format!("{}\n", hex::encode(key)).into_bytes()), key))
}

pub(super) fn join(arguments: &JoinArgs) -> Result<(), Failure> {
    let text = match &arguments.invitation {
        Some(text) => text.clone(),
        None => read_invitation().map_err(|error| Failure::io(&error, format!("standard input: {error}"), ""))?,
    };
    let invitation: Invitation = text.parse()?;
    if built_in::is_of_witness(&invitation) {
        return built_in::join_as_witness(&invitation, arguments.start.no_start);
    }
    let prepared = Prepared::new(&invitation)?;
    if let Store::Etcd(url) = &prepared.config.cluster.store {
        built_in::check_host(url, &prepared.config.node)?;
        built_in::fetch_files(&prepared, arguments.start.time_limit)?;
        return begin(prepared, &arguments.start);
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
        files::fetch(&store, &folder, |bytes| progress.inc(bytes)).await
    })?;
    progress.finish_and_clear();
    written.iter().try_for_each(|path| prepared.share(path, 0o640))?;
    begin(prepared, &arguments.start)
}

/// One line. A terminal does not show it, and lets all of it through: by lines it would keep 4,095 characters.
fn read_invitation() -> io::Result<String> {
    let stdin = io::stdin();
    let before = tcgetattr(&stdin).ok();
    if let Some(before) = &before {
        eprintln!("paste the invitation, and press Enter:");
        let mut quiet = before.clone();
        quiet.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO);
        tcsetattr(&stdin, SetArg::TCSANOW, &quiet)?;
    }
    let mut line = String::new();
    let read = stdin.lock().take(LINE_BYTES_MAX).read_line(&mut line);
    if let Some(before) = &before {
        // Lines that were pasted after it are not for the shell.
        tcsetattr(&stdin, SetArg::TCSAFLUSH, before)?;
    }
    read.map(|_| line)
}

/// The settings take effect, and the service starts where systemd runs.
fn begin(prepared: Prepared, arguments: &StartArgs) -> Result<(), Failure> {
    let (machine, node) = (prepared.config.cluster.machine.clone(), prepared.config.node.clone());
    let log = log_id::file(&prepared.config.state_dir, &machine);
    // A machine of this name that was here before had another log.
    log_id::forget(&log).map_err(|error| Failure::io(&error, format!("{}: {error}", log.display()), ""))?;
    let has_member = matches!(&prepared.config.cluster.store, Store::Etcd(url) if url.position(&node).is_some());
    let folder = prepared.finish()?;
    print(format!("{}: settings of node {node}\n", folder.display()).as_bytes())?;
    let services = [built_in::SERVICE, ("quorate", "run")];
    print(start_services(&machine, &services[usize::from(!has_member)..], arguments.no_start)?.as_bytes())
}

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

pub(super) fn systemctl(arguments: &[&str]) -> Result<(), Failure> {
    match Command::new("systemctl").args(arguments).status() {
        Ok(status) if status.success() => Ok(()),
        _ => Err(Failure::new(
            Exit::Temporary,
            format!("`systemctl {}` has failed", arguments.join(" ")),
            "check that the package is installed, and run that yourself; the settings are complete",
        )),
    }
}

/// Enables and starts `services` of `machine` where systemd runs. Each has its name, and the command that it runs. Returns what to tell.
pub(super) fn start_services(machine: &str, services: &[(&str, &str)], no_start: bool) -> Result<String, Failure> {
    let start = |(service, command): &(&str, &str)| {
        let unit = format!("{service}@{machine}.service");
        if no_start || !has_systemd() {
            return Ok(format!(
                "start it with `systemctl enable --now {unit}`, or `quorate --machine {machine} {command}`\n"
            ));
        }
        systemctl(&["enable", "--quiet", "--now", "--no-block", &unit])?;
        Ok(format!(
            "{unit} is starting; `quorate check --machine {machine}` shows its state\n"
        ))
    };
    services.iter().map(start).collect()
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
    // Only an address of this host can be bound.
    let is_here = |(_, address): &&(String, SocketAddr)| UdpSocket::bind((address.ip(), 0)).is_ok();
    let here = nodes.iter().find(is_here);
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

/// `[guest]`, with paths that hold wherever it is read.
fn guest(arguments: &InitArgs) -> Result<Table, Failure> {
    let failed = |path: &Path| {
        let path = path.display().to_string();
        move |error: io::Error| Failure::io(&error, format!("{path}: {error}"), "name a readable file")
    };
    let absolute = |path: &Path| path.canonicalize().map_err(failed(path));
    if let Some(firmware) = &arguments.firmware {
        let firmware = absolute(firmware)?.to_string_lossy().into_owned();
        let keys = [("board", "mps2-an385".to_owned()), ("firmware", firmware)];
        return Ok(keys
            .map(|(key, value)| (key.to_owned(), Value::String(value)))
            .into_iter()
            .collect());
    }
    let file = arguments.guest.as_deref().expect("clap wants one of both");
    let text = std::fs::read_to_string(file).map_err(failed(file))?;
    let mut table: Table = text.parse().map_err(|error| {
        Failure::new(
            Exit::Config,
            format!("{}: {error}", file.display()),
            "the file must hold the keys of [guest]; see /usr/share/doc/quorate/settings.md",
        )
    })?;
    // With its headline or without.
    if let Some(Value::Table(inner)) = table.remove("guest") {
        table = inner;
    }
    let folder = absolute(file)?.parent().map(Path::to_owned).unwrap_or_default();
    install::each_path(&mut table, |path| folder.join(path));
    Ok(table)
}

/// The store's URL with its certificates as secrets of the machine, and these secrets with a new key.
pub(super) fn store_and_secrets(
    store: Option<&str>,
    nodes: &[(String, SocketAddr)],
    witness: Option<&(String, SocketAddr)>,
) -> Result<(String, Vec<Secret>), Failure> {
    let mut secrets = vec![new_key("cluster.key")?.0];
    let Some(store) = store else {
        secrets.push(new_key(built_in::KEY)?.0);
        return Ok((built_in::url(nodes, witness)?, secrets));
    };
    if store == "etcd" || store.starts_with("etcd:") {
        let what = "quorate sets the built-in store up itself, and cannot use another etcd";
        return Err(Failure::new(Exit::Usage, what, "leave out --store"));
    }
    let mut paths = Vec::new();
    let store = url::relative_to(store, |path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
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

/// `bytes`: 0 if it is not known how many there are.
pub(super) fn progress(what: &'static str, bytes: u64) -> ProgressBar {
    let bar = if bytes == 0 {
        ProgressBar::new_spinner()
    } else {
        ProgressBar::new(bytes)
    };
    let style = ProgressStyle::with_template("{msg}: {bytes} {bytes_per_sec}").expect("a template of this file");
    bar.with_style(style).with_message(what)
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
            InstallError::Exists(folder) => {
                let fix = format!(
                    "choose another name; to set up this machine again, stop its nodes, run `quorate db remove` for NAME or NAME/files, \
                     and remove {}",
                    folder.display()
                );
                Failure::new(Exit::Config, what, fix)
            }
            InstallError::Busy => Failure::new(Exit::Temporary, what, "wait until that setup has finished"),
            InstallError::NoUser => Failure::new(
                Exit::Config,
                what,
                "install the package quorate: the service needs its user and units",
            ),
            InstallError::File { error, .. } => Failure::io(&error, what, "run it as root"),
            InstallError::Invitation(error) => error.into(),
            InstallError::Config(error) => error.into(),
            InstallError::Log(error) => error.into(),
            InstallError::Files(_) => Failure::new(Exit::Data, what, ""),
        }
    }
}
