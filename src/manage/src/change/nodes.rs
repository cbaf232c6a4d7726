//! `quorate node add`, `remove` and `replace`, and the invitations of a machine that runs.

use std::net::SocketAddr;
use std::path::Path;

use quorate_guest::settings::{
    Cluster, ClusterNode, Config, Files, ROOT_KEY, SharedSettings, Store, read_node_key, spelling,
};
use quorate_membership::Host;
use quorate_membership::change::{Action, Command, Facts, Refusal, Wish};
use quorate_node::admin;
use quorate_protocol::log::NodeId;
use quorate_protocol::log::signing::PublicKey;
use quorate_recorder::site::Site;
use quorate_store::etcd::reports;
use quorate_store::etcd::url::{Member, PORT_STEP};
use toml::{Table, Value};

use super::{Change, ChangeOptions, Changed};
use super::{facts, majority, minority};
use crate::init::{self, built_in};
use crate::install::{self, Invitation, Invited, Secret, at};
use crate::operator::OperatorKey;
use crate::report::note;
use crate::ssh::{self, Ssh};
use crate::waiting::listening;
use crate::waiting::runtime;
use crate::{Exit, Failure};

fn nodes(settings: &mut SharedSettings) -> &mut Vec<Value> {
    let nodes = settings.0.get_mut("node").and_then(Value::as_array_mut);
    nodes.expect("the settings were checked")
}

/// `settings` in which node `id` has `value` as its `key`.
pub fn with(mut settings: SharedSettings, id: NodeId, key: &str, value: Value) -> SharedSettings {
    if let Some(Value::Table(node)) = nodes(&mut settings).get_mut(usize::from(id.0)) {
        node.insert(key.to_owned(), value);
    }
    settings
}

/// The same in which `node` has `key` beside its others: what it has signed must count until checkpoints stand for it.
pub(super) fn with_key(settings: SharedSettings, (id, node): (NodeId, &ClusterNode), key: PublicKey) -> SharedSettings {
    if node.keys.contains(&key) {
        return settings;
    }
    let keys: Vec<String> = node.keys.iter().chain([&key]).map(ToString::to_string).collect();
    with(settings, id, "key", keys.into())
}

/// What a command has done, and what is left to do.
#[derive(Default)]
struct Outcome {
    changed: Changed,
    /// `None`: the change went through the log.
    left: Option<String>,
}

/// Takes the steps of `command`. A new node gets `key`.
fn carry_out(change: &mut Change<'_>, mut command: Command, key: Option<PublicKey>) -> Result<Outcome, Failure> {
    let (name, is_dry, mut outcome) = (command.name.clone(), change.arguments.dry_run, Outcome::default());
    let peer = match command.wish {
        Wish::Add(peer) | Wish::AddWitness(peer) | Wish::Replace(peer) => peer,
        Wish::Remove => SocketAddr::from(([0; 4], 0)),
    };
    let status = match command.wish {
        Wish::Replace(_) => majority::known(|| change.status().ok(), |_| false)?,
        _ => None,
    };
    let status = status.map_or_else(|| change.status(), Ok)?;
    let (mut facts, mut is_removed) = (facts::gather(change, Some(&status))?, false);
    let mut next = command.next(&facts);
    loop {
        let (cluster, settings) = (change.present.cluster()?, change.present.clone());
        let tell = |failure: Failure| match is_removed {
            true => failure.after(&format!("the former node {name} is removed")),
            false => failure,
        };
        let action = next.map_err(|refusal| tell(facts::explain(refusal, &name, &cluster)))?;
        let id = |at: usize| NodeId(u16::try_from(at).expect("the settings bound their number"));
        let host = change.host.as_ref().map(|host| (host, is_dry));
        let wanted = match (action, host) {
            (Action::Done, _) => return Ok(outcome),
            (Action::Wait, _) if is_dry => return Ok(outcome),
            (Action::Wait, _) => {
                (next, facts) = wait_until_out(change, &mut command)?;
                continue;
            }
            (Action::Remove(at), _) => Some(with(settings, id(at), "removed", true.into())),
            (Action::Add { has_member }, _) => Some(with_node(settings, (&name, peer), key, has_member)),
            (Action::SetWitness(peer), _) => Some(with_witness(settings, &facts.witnesses, &name, peer)),
            (Action::AddKey(at), _) => key.map(|key| with_key(settings, (id(at), &cluster.nodes[at]), key)),
            (Action::Announce, Some((host, false))) => {
                minority::replace((host, true), (&name, peer), key)?; // before anything has changed
                minority::announce(&host.config, &name, peer).map(|()| None)?
            }
            (Action::File, Some(host)) => {
                let (changes, left) = minority::replace(host, (&name, peer), key)?;
                change.say(&(super::show(&changes) + &left))?;
                if change.arguments.quiet {
                    left.lines().for_each(note);
                }
                (outcome.changed.changes, outcome.left) = (changes, Some(left));
                None
            }
            (Action::Announce | Action::File, _) => None,
        };
        if let Some(wanted) = wanted {
            let earlier = std::mem::replace(&mut outcome.changed, change.make(wanted, Path::new("")).map_err(tell)?);
            outcome.changed.changes.splice(..0, earlier.changes);
            if is_dry {
                return Ok(outcome);
            }
        }
        match action {
            Action::Remove(_) => (is_removed, facts) = (true, facts::gather(change, None)?),
            Action::SetWitness(Some(peer)) => wait_until_announced(change, &Member::beside(&name, peer))?,
            _ => {}
        }
        next = command.next(&facts);
    }
}

/// `settings` with the present `witnesses`, of which the one called `name` is at `peer`, or is none.
pub(super) fn with_witness(
    settings: SharedSettings,
    witnesses: &[Host],
    name: &str,
    peer: Option<SocketAddr>,
) -> SharedSettings {
    let others = witnesses.iter().filter(|it| it.0 != name).cloned();
    settings.with_witnesses(others.chain(peer.map(|peer| (name.to_owned(), peer))))
}

/// A `witness` that joins earlier may take itself for a host that was removed.
fn wait_until_announced(change: &Change<'_>, witness: &Member) -> Result<(), Failure> {
    let (cluster, runtime) = (&change.host_with_files()?.config.cluster, runtime()?);
    let Store::Etcd(url) = &cluster.store else {
        return Ok(());
    };
    change.wait("waiting for the store's members", || {
        let roster = runtime.block_on(reports::roster(url, &cluster.machine)).ok()??;
        roster.members.iter().any(|it| it.1 == witness.address).then_some(())
    })
}

/// Adds the witness, unless the store has it.
pub(crate) fn add_witness(change: &mut Change<'_>, (name, peer): &Host) -> Result<(), Failure> {
    carry_out(change, Command::new(name, Wish::AddWitness(*peer)), None).map(drop)
}

/// Returns the next step when the member of the removed node has no vote any more.
fn wait_until_out(change: &mut Change<'_>, command: &mut Command) -> Result<(Result<Action, Refusal>, Facts), Failure> {
    let is_out = || {
        let facts = facts::gather(change, None).ok()?;
        (command.clone().next(&facts) != Ok(Action::Wait)).then_some(facts)
    };
    let mut facts = change
        .wait("waiting for its member to leave the store", is_out)
        .map_err(|failure| {
            let what = format!(
                "{} is removed, but its member still votes, because the store's quorum needs it",
                command.name
            );
            let fix = "keep its host running; start the hosts that `quorate status` misses, and run this command again";
            Failure::new(failure.exit, what, fix)
        })?;
    if command.wish != Wish::Remove && change.refresh()? {
        facts = facts::gather(change, None)?;
    }
    Ok((command.next(&facts), facts))
}

/// Removes the node or the witness called `name`, and returns when its member has left the store.
pub fn take_out(change: &mut Change<'_>, name: &str) -> Result<Changed, Failure> {
    let changed = carry_out(change, Command::new(name, Wish::Remove), None)?.changed;
    if let Some(host) = change.host.as_ref().filter(|_| !change.arguments.dry_run) {
        ssh::forget(&host.file, name);
    }
    Ok(changed)
}

/// What a new host becomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Node,
    Witness,
    /// It takes the place of the host with its name.
    Successor,
}

/// Adds the `host` that is written as `NAME=ADDRESS`. Without a `node_key`, it gets one, and an invitation.
pub fn add(change: &mut Change<'_>, host: &str, role: Role, node_key: Option<PublicKey>) -> Result<Added, Failure> {
    let cluster = change.present.cluster()?;
    let (name, peer) = name_and_address(host, role == Role::Successor, &cluster, &facts::witnesses(change))?;
    if let Some(Store::Etcd(url)) = change.host.as_ref().map(|host| &host.config.cluster.store) {
        check_ports(&url.members, (&name, peer))?; // before a host is removed for it
    }
    if change.host.is_none() && node_key.is_none() && cluster.has_node_keys() {
        let what = "an invitation has the cluster's secrets, which only its hosts know";
        let fix = "on a host, run `quorate key node FILE`; repeat this command with its key as --node-key; then run `quorate invite NAME --key FILE` there";
        return Err(Failure::new(Exit::Usage, what, fix));
    }
    let invites = !change.arguments.dry_run && node_key.is_none();
    if let Some(host) = change.host.as_ref().filter(|_| invites) {
        invitation(&host.file, &name)?; // before anything has changed
    }
    let (secret, key) = match node_key {
        None if cluster.has_node_keys() => init::node_key().map(|(secret, key)| (Some(secret), Some(key)))?,
        key => (None, key),
    };
    let wish = match role {
        Role::Node => Wish::Add(peer),
        Role::Witness => Wish::AddWitness(peer),
        Role::Successor => Wish::Replace(peer),
    };
    let Outcome { changed, left } = carry_out(change, Command::new(&name, wish), key)?;
    let invite = |file: &Path| {
        let config = Config::in_force(file)?;
        let mut invitation = invitation(file, &name)?;
        invitation.secrets.extend(secret);
        Ok::<_, Failure>(match &config.cluster.store {
            Store::Etcd(url) if config.cluster.node_id(&name).is_none() => built_in::of_witness(&invitation, url),
            _ => invitation,
        })
    };
    let file = change.host.as_ref().filter(|_| invites).map(|host| &*host.file);
    let invitation = file.map(invite).transpose()?.map(|it| it.to_string());
    Ok(Added {
        changed,
        invitation,
        host: (name, peer),
        is_in_file: left.is_some(),
    })
}

/// The same with `--ssh`: the `host` joins, too.
pub fn add_through_ssh(change: &mut Change<'_>, host: &str, role: Role) -> Result<(), Failure> {
    let (file, cluster) = (change.host_with_files()?.file.clone(), change.present.cluster()?);
    let wanted = name_and_address(host, role == Role::Successor, &cluster, &facts::witnesses(change))?;
    let ssh = Ssh::new(&(&wanted, role), false)?;
    if ssh.resume(std::slice::from_ref(&file))? {
        return Ok(());
    }
    // That host would lose its place, and could not join again while it has its settings.
    if role == Role::Successor && crate::wait::working(&Site::load(&file)?)?.contains(&wanted) {
        let why = format!(
            "{} works at {}, so there is nothing to replace",
            wanted.0,
            wanted.1.ip()
        );
        let fix =
            "to install that host anew, run `quorate leave` there, and `quorate node add NAME=ADDRESS --ssh` here";
        return Err(Failure::unchanged(Exit::Usage, why, fix));
    }
    let added = add(change, host, role, None)?;
    let ((node, address), invitation) = (
        added.host,
        added.invitation.expect("it has a new key, and this is no dry run"),
    );
    ssh.keep(
        &file,
        &[Invited {
            node,
            address,
            invitation,
        }],
    )?;
    if added.is_in_file {
        let what = format!("{} cannot join yet", wanted.0);
        return Err(Failure::new(
            Exit::Temporary,
            what,
            "take the steps above, and then repeat this command, which lets it join",
        ));
    }
    ssh.complete(&file)
}

#[derive(serde::Serialize)]
pub struct Added {
    #[serde(flatten)]
    pub changed: Changed,
    pub invitation: Option<String>,
    #[serde(skip)]
    pub host: Host,
    /// Only this host's file has the change.
    #[serde(skip)]
    pub is_in_file: bool,
}

/// Without a port, the address has that of the other nodes.
fn name_and_address(text: &str, replaces: bool, cluster: &Cluster, witnesses: &[Host]) -> Result<Host, Failure> {
    let (name, address) = text.split_once('=').unwrap_or((text, ""));
    let former = cluster
        .nodes
        .iter()
        .rfind(|node| node.name == name)
        .map(|node| node.peer);
    let former = witnesses.iter().find(|it| it.0 == name).map(|it| it.1).or(former);
    // A witness is a node already when the command that has made it one is repeated.
    let is_present = cluster.node_id(name).is_some() || witnesses.iter().any(|it| it.0 == name);
    let peer = match former {
        None if replaces => return Err(facts::explain(Refusal::Unknown, name, cluster)),
        Some(peer) if address.is_empty() && (replaces || is_present) => Ok(peer),
        _ if address.is_empty() => Err(format!("{text:?} has no IP address")),
        _ => init::name(name).and_then(|_| spelling::address(address, former.unwrap_or(cluster.nodes[0].peer).port())),
    };
    let peer = peer.map_err(|what| Failure::new(Exit::Usage, what, "write NAME=ADDRESS, as in d=192.0.2.4"))?;
    let mut external = cluster.translated().flat_map(|(_, nat)| &nat.external);
    if external.any(|address| *address == peer.ip()) {
        let what = format!("{} is an address of the guest", peer.ip());
        return Err(Failure::new(Exit::Usage, what, "name the new host's own address"));
    }
    Ok((name.to_owned(), peer))
}

/// Refuses a new host whose ports do not exist, or are those of one of the other `members`' hosts.
fn check_ports(members: &[Member], (name, peer): (&str, SocketAddr)) -> Result<(), Failure> {
    let ports = |member: &Member| [member.host().1, member.address, member.raft(), member.service()];
    let (own, highest) = (ports(&Member::beside(name, peer)), u16::MAX - 3 * PORT_STEP);
    let mut others = members
        .iter()
        .filter(|other| other.name != name && other.host().1 != peer);
    let why = match others.find(|other| ports(other).iter().any(|port| own.contains(port))) {
        _ if peer.port() > highest => format!("the port of {name} must be at most {highest}"),
        Some(other) => format!("{name} at {peer} would need a port of {}", other.name),
        None => return Ok(()),
    };
    let fix = "a host also has the ports 100, 200 and 300 above its own: choose another address or port";
    Err(Failure::unchanged(Exit::Usage, why, fix))
}

/// `settings` with a further node.
fn with_node(
    mut settings: SharedSettings,
    (name, peer): (&str, SocketAddr),
    key: Option<PublicKey>,
    has_member: bool,
) -> SharedSettings {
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
    node.extend(has_member.then(|| ("store_member".to_owned(), true.into())));
    nodes(&mut settings).push(node.into());
    if let Some(Value::Table(witnesses)) = settings.0.get_mut("witnesses") {
        witnesses.remove(name);
    }
    settings
}

/// The invitation of `node`, without its key. `file`: this node's settings.
fn invitation(file: &Path, node: &str) -> Result<Invitation, Failure> {
    let failed = |path: &Path| {
        let path = path.display().to_string();
        move |error: std::io::Error| {
            let fix = "run it as root on a host that `quorate init` or `join` set up; otherwise use `quorate node add --node-key`";
            Failure::io(&error, format!("{path}: {error}"), fix)
        }
    };
    if let Some(unfinished) = crate::fate::unfinished_move(file) {
        return Err(Failure::new(Exit::Config, unfinished.found, unfinished.remedy));
    }
    let (cluster, secrets) = (file.with_file_name("cluster.toml"), file.with_file_name("secrets"));
    let (config, files) = (Config::in_force(file)?, Files::read(file)?);
    files.check_copy(&config.shared)?;
    let mut invitation = Invitation {
        machine: config.cluster.machine.clone(),
        node: node.to_owned(),
        from: config.node.clone(),
        cluster: match config.shared == config.own {
            true => quorate_host::text::read(&cluster).map_err(failed(&cluster))?,
            false => config.shared.on_host(&files.table).to_string(),
        },
        secrets: Vec::new(),
        holdings_mib: crate::room::holdings_mib(&config),
    };
    for entry in std::fs::read_dir(&secrets).map_err(failed(&secrets))? {
        let path = entry.map_err(failed(&secrets))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // That one is this host's own.
        if name != install::NODE_KEY && name != ROOT_KEY && !name.starts_with(install::UNFINISHED) {
            invitation
                .secrets
                .push((name, std::fs::read(&path).map_err(failed(&path))?));
        }
    }
    let root_key = file.with_file_name(ROOT_KEY);
    if root_key.exists() {
        let bytes = std::fs::read(&root_key).map_err(failed(&root_key))?;
        invitation.secrets.push((ROOT_KEY.to_owned(), bytes));
    }
    Ok(invitation)
}

/// Returns the invitation of `name`, and what to do with it. `file`: this node's settings. `key`: a file with that node's key.
pub fn invite(file: &Path, name: &str, key: Option<&Path>, operator: &OperatorKey) -> Result<String, Failure> {
    let config = Config::at_start(file)?;
    let (mut invited, id) = (invitation(file, name)?, config.cluster.node_id(name));
    if let (Store::Etcd(url), None) = (&config.cluster.store, id)
        && let Some(at) = url.position(name)
    {
        let line = built_in::of_witness(&invited, url).to_string();
        return Ok(init::explain_line(name, &line, url.members[at].address.ip()));
    }
    let Some(id) = id.filter(|id| *id != config.me) else {
        let others = config.cluster.current_nodes().filter(|(id, _)| *id != config.me);
        let names: Vec<&str> = others.map(|(_, node)| node.name.as_str()).collect();
        let what = format!("{name} is not another node of {}", config.cluster.machine);
        return Err(Failure::new(
            Exit::Usage,
            what,
            format!("use one of {}, or `quorate node add`", names.join(", ")),
        ));
    };
    let (node, mut text) = (config.cluster.node(id), String::new());
    let secret: Option<Secret> = match key {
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
            text = add_key(operator, (file, &config), id, key)?;
            invited = invitation(file, name)?;
            Some(secret)
        }
    };
    invited.secrets.extend(secret);
    ssh::forget(file, name);
    Ok(text + &init::explain_line(name, &invited.to_string(), node.peer.ip()))
}

/// Gives node `id` a further key: through the log, or in this host's file while too few nodes run for that. Returns what is left to do.
fn add_key(
    operator: &OperatorKey,
    (file, config): (&Path, &Config),
    id: NodeId,
    key: PublicKey,
) -> Result<String, Failure> {
    let status = majority::known(|| admin::client::status(&config.admin.socket).ok(), |_| false)?;
    let most_listen = || 2 * listening(config).count() > config.cluster.current_nodes().count();
    if status.is_none() && config.settings_from_log && most_listen() {
        let why = "this host's node does not answer, so the others would not learn the new key";
        return Err(Failure::unchanged(
            Exit::Temporary,
            why,
            "start this node, or run the command on another host",
        ));
    }
    let has_settings = || {
        admin::Client::connect(&config.admin.socket)
            .and_then(admin::Client::settings)
            .is_ok()
    };
    let is_possible = status.as_ref().is_some_and(super::most_follow) && has_settings();
    if config.cluster.revision.is_none() && !(is_possible && config.settings_from_log) {
        return minority::add_key_in_file(file, config, &config.cluster.node(id).name, key);
    }
    if !is_possible {
        let settings = with_key(config.shared.clone(), (id, config.cluster.node(id)), key);
        return minority::write(file, config, &settings, &config.cluster.node(id).name);
    }
    let quiet = ChangeOptions {
        quiet: true,
        ..ChangeOptions::by(operator)
    };
    let mut change = Change::begin(&quiet, || Ok(file.to_owned()))?;
    let node = change.present.cluster()?.nodes.get(usize::from(id.0)).cloned();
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn an_invitation_has_no_pending_edit_and_a_witness_gets_only_the_stores_key() {
        let (_directory, file) = sample::host();
        let config = Config::at_start(&file).unwrap();
        config.record_start().unwrap();
        std::fs::write(
            file.with_file_name("cluster.toml"),
            format!("{}timing.lease_ms = 500", sample::CLUSTER),
        )
        .unwrap();
        let invited = |name| {
            invite(&file, name, None, &OperatorKey(None))
                .map(|text| text.lines().last().unwrap().parse::<Invitation>().unwrap())
        };
        let secrets = |name| std::collections::BTreeMap::from_iter(invited(name).unwrap().secrets).into_keys();
        assert_eq!(
            invited("b").unwrap().cluster.parse::<SharedSettings>().unwrap(),
            config.shared
        );
        assert!(secrets("b").eq(["cluster.key", ROOT_KEY, "store.key"]) && secrets("w").eq(["store.key"]));
        assert_eq!(invited("a").unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn a_new_host_needs_four_free_ports() {
        let members = [Member::beside("b", "192.0.2.2:7100".parse().unwrap())];
        for (name, peer, fits) in [
            ("d", "192.0.2.4:65235", true),
            ("d", "192.0.2.4:65236", false),
            ("b", "192.0.2.2:65535", false),
            ("b", "192.0.2.2:7200", true),
            ("d", "192.0.2.2:7101", true),
            ("d", "192.0.2.2:7400", false),
            ("d", "192.0.2.2:6800", false),
        ] {
            assert_eq!(
                check_ports(&members, (name, peer.parse().unwrap())).is_ok(),
                fits,
                "{peer}"
            );
        }
    }

    #[test]
    fn only_a_known_host_needs_no_address() {
        let (cluster, witnesses) = (
            sample::shared().cluster().unwrap(),
            [("w".to_owned(), "192.0.2.3:7101".parse().unwrap())],
        );
        for (text, replaces, peer) in [
            ("d=192.0.2.4", false, Some("192.0.2.4:7100")),
            ("w", false, Some("192.0.2.3:7101")),
            ("b", true, Some("192.0.2.2:7100")),
            ("b", false, Some("192.0.2.2:7100")),
            ("d", false, None),
            ("d=192.0.2.4", true, None),
            ("../d=192.0.2.4", false, None),
            ("d=203.0.113.10", false, None),
        ] {
            let found = name_and_address(text, replaces, &cluster, &witnesses).ok();
            assert_eq!(found.map(|it| it.1.to_string()).as_deref(), peer, "{text}");
        }
    }
}
