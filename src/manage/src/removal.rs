//! `quorate destroy` and `quorate leave`: whether a host may be cleared, and what comes before that.
//!
//! Neither reaches into another host: the nodes have no privileges, and a host that was taken over must not be able to wipe the others.

mod installed;

use std::path::Path;
use std::time::Duration;

use quorate_guest::settings::{Config, Store, Witness};
use quorate_node::admin;
use quorate_protocol::log::LogError;
use quorate_store::etcd::url::Member;
use quorate_store::heartbeats::Heartbeats;
use quorate_store::{self as store, Missing};

use crate::change::nodes::take_out;
use crate::change::{Change, ChangeOptions};
use crate::fate::{self, fate};
use crate::install::files;
use crate::operator::OperatorKey;
use crate::recover::RUNS_MS;
use crate::report::{ask, note, step};
use crate::waiting::{poll, runtime};
use crate::{Exit, Failure};
use installed::Installed;

/// For an answer of the store.
const TIMEOUT: Duration = Duration::from_secs(10);
const READ_HEARTBEATS_EVERY: Duration = Duration::from_millis(500);
const FORCE: &str = "`quorate leave --force` clears this host without telling the others";

/// The options of `quorate leave`.
pub struct Leave {
    pub yes: bool,
    pub force: bool,
    pub operator: OperatorKey,
}

/// `named`: the settings that the global options name.
pub fn destroy(name: &str, is_confirmed: bool, named: Option<&Path>) -> Result<(), Failure> {
    let installed = Installed::find(name)?;
    if named.is_some_and(|file| file != installed.node_file()) {
        let what = format!("--machine or --config names another machine than {name}");
        return Err(Failure::unchanged(Exit::Usage, what, "name it only once"));
    }
    // A host that was removed has no say in the machine.
    let config = installed
        .config
        .as_ref()
        .ok()
        .filter(|it| !it.cluster.node(it.me).removed);
    let in_database = config.filter(|config| match &config.cluster.store {
        Store::Etcd(_) => false,
        Store::Sqlite(file) => !file.starts_with(installed.state_dir()),
        _ => true,
    });
    let mut warning = format!("This destroys machine {name} on this host, with the guest's disks and snapshots.");
    if config.is_some_and(|config| !other_hosts(config).is_empty()) {
        warning += "\nThe other hosts are not told. If the machine is to go on there, use `quorate leave` instead.";
    }
    if let Some(config) = in_database {
        warning += &format!(
            "\nIf no other node runs, it also deletes it in {}.",
            config.cluster.store
        );
    }
    confirm(&installed, &warning, is_confirmed)?;
    installed.stop()?;
    if let Some(config) = in_database {
        let said = runtime()?.block_on(remove_from_database(config)).map_err(|error| {
            let fix = "run this command again when the database answers; `quorate leave --force` clears only this host";
            let failure = Failure::from(error);
            Failure::new(failure.exit, failure.what(), fix).after("the node is stopped, and nothing was deleted")
        })?;
        step(said)?;
    }
    installed.delete()?;
    let mut text = format!("{name} is removed from this host\n");
    if let Some(others) = config.map(other_hosts).filter(|others| !others.is_empty()) {
        text += &format!(
            "unless you have done so, run `quorate destroy {name}` on {}\n",
            others.join(", ")
        );
    }
    step(text)
}

fn other_hosts(config: &Config) -> Vec<String> {
    let nodes = config.cluster.current_nodes().filter(|(id, _)| *id != config.me);
    let all = nodes.map(|(_, node)| node.member()).chain(config.cluster.witnesses());
    all.map(|it| format!("{} ({})", it.name, it.address.ip())).collect()
}

/// Deletes the machine when the last heartbeats have expired, unless a node writes another one. Returns a line for people.
async fn remove_from_database(config: &Config) -> Result<String, LogError> {
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    let remove = async |name: &str| {
        let log = store::open(&url, name, TIMEOUT, Missing::Refuse).await?;
        let first = log.heartbeats().await?;
        loop {
            let now = log.heartbeats().await?;
            if let Some(running) = now.iter().find(|seen| seen.wrote_since(&first)) {
                let node = &running.heartbeat.name;
                return Ok(format!(
                    "the database keeps {machine}, because node {node} still runs\n"
                ));
            }
            if now.iter().all(|seen| seen.age_ms > RUNS_MS) {
                drop(log);
                store::remove(&url, name, TIMEOUT).await?;
                return Ok::<_, LogError>(format!("{machine} is removed from the database\n"));
            }
            tokio::time::sleep(READ_HEARTBEATS_EVERY).await;
        }
    };
    // Before a node has run, there are only the guest's files.
    for name in [machine, &files::name(machine)] {
        match remove(name).await {
            Err(error) if error.is_missing() => {}
            ended => return ended,
        }
    }
    Ok(format!("the database has no machine {machine}\n"))
}

/// `file`: where this host's node.toml is, or would be.
pub fn leave(arguments: &Leave, file: &Path, witness: Option<Witness>) -> Result<(), Failure> {
    let installed = match &witness {
        Some(witness) => Installed::find(&witness.machine)?,
        None => Installed::of_file(file)?,
    };
    let (name, is_checked) = (&installed.machine, !arguments.force && !installed.is_half_deleted());
    let node = match (&witness, &installed.config) {
        _ if !is_checked => None,
        (Some(witness), _) => check_replaced(witness).map(|()| None)?,
        (None, Ok(config)) => is_listed(config)?.then_some(config),
        (None, Err(failure)) => return Err(Failure::unchanged(failure.exit, failure.what(), FORCE)),
    };
    let warning = match node {
        Some(config) => {
            let others = other_hosts(config).join(", ");
            format!(
                "Node {} leaves machine {name} for good, which goes on with {others}.",
                config.node
            )
        }
        None if is_checked => format!("Machine {name} goes on without this host."),
        None => format!(
            "The other hosts are not told, and take this one for failed. Unless `quorate status` says that it may fail, machine {name}\n\
             stops until you recover it. If no other host has it, it is lost."
        ),
    };
    confirm(&installed, &warning, arguments.yes)?;
    if let Some(config) = node {
        let options = ChangeOptions::by(&arguments.operator);
        take_out(
            &mut Change::begin(&options, || Ok(installed.node_file()))?,
            &config.node,
        )?;
    }
    installed.stop()?;
    installed.delete()?;
    let next = match arguments.force {
        true => {
            "; if the others still list it, run `quorate node remove` or `replace` there, or see docs/how-to/recovery.md"
        }
        false => "",
    };
    step(format!("this host has left {name}{next}\n"))
}

/// Whether this host's node still has to be removed from the settings. Fails if this host cannot do that, or is still needed.
fn is_listed(config: &Config) -> Result<bool, Failure> {
    let (cluster, node) = (&config.cluster, &config.node);
    if cluster.node(config.me).removed {
        return check_member_is_out(&cluster.store, &cluster.machine, &cluster.node(config.me).member())
            .map(|()| false);
    }
    if cluster.current_nodes().count() == 1 {
        let fix = format!(
            "add another host first; `quorate destroy {}` deletes the machine",
            cluster.machine
        );
        return Err(Failure::unchanged(Exit::Usage, format!("{node} is the only node"), fix));
    }
    if admin::client::status(&config.admin.socket).is_ok_and(|status| status.readiness.votes()) {
        return Ok(true);
    }
    fate(config, TIMEOUT).map(|_| false).ok_or_else(|| {
        let what = format!("node {node} does not follow the log, so it cannot remove itself");
        let fix = format!(
            "`quorate status` says why; if the guest runs, run `quorate node remove {node}` on another host; {FORCE}"
        );
        Failure::unchanged(Exit::Temporary, what, fix)
    })
}

/// The quorum may still need the member of a removed node.
fn check_member_is_out(store: &Store, machine: &str, member: &Member) -> Result<(), Failure> {
    let Store::Etcd(url) = store else { return Ok(()) };
    let own = member.address.to_string();
    let is_out = || (!crate::survey::of_members(url, machine).ok()?.voters().contains(&own)).then_some(());
    poll(TIMEOUT, is_out).ok_or_else(|| {
        let what = format!("{} is removed, but its member still votes in the store", member.name);
        Failure::unchanged(
            Exit::Temporary,
            what,
            format!("start the hosts that are off, and try again; {FORCE}"),
        )
    })
}

fn check_replaced(witness: &Witness) -> Result<(), Failure> {
    let name = &witness.name;
    if fate::of_witness(witness)?.is_some() {
        let own = witness.store.members.iter().find(|it| it.name == *name);
        return own.map_or(Ok(()), |own| {
            check_member_is_out(&Store::Etcd(witness.store.clone()), &witness.machine, own)
        });
    }
    let fix = format!(
        "run `quorate node remove {name}` or `quorate node replace {name}=ADDRESS` on a node's host first; {FORCE}"
    );
    Err(Failure::unchanged(
        Exit::Temporary,
        format!("the store may still need its witness {name}"),
        fix,
    ))
}

/// The answer is the machine's name, because a host may have several.
fn confirm(installed: &Installed, warning: &str, is_confirmed: bool) -> Result<(), Failure> {
    if is_confirmed {
        return Ok(());
    }
    note(format!(
        "{warning}\nIts services, TAPs and rules on this host are removed, and all that is in:"
    ));
    installed
        .paths()
        .iter()
        .for_each(|path| note(format!("  {}", path.display())));
    let name = &installed.machine;
    match ask(&format!("Type {name} to go on: ")) {
        Some(answer) if answer == *name => Ok(()),
        Some(_) => Err(Failure::unchanged(
            Exit::Usage,
            format!("the answer was not {name}"),
            "",
        )),
        None => Err(Failure::unchanged(
            Exit::Usage,
            "there is no terminal to ask at",
            "add --yes to go on",
        )),
    }
}
