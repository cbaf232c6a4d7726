//! What `quorate init`, `invite` and `join` do for the built-in store.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_guest::settings::{Config, Witness};
use quorate_membership::change::NODE_MEMBERS_MAX;
use quorate_store::etcd::files::{self, FetchError};
use quorate_store::etcd::reports::ranks_at;
use quorate_store::etcd::url::{Member, Url};
use quorate_store::keys::former_file;
use quorate_store::member::{archive_file, version};

use super::Join;
use crate::fate::{self, fate};
use crate::install::{self, Invitation, Prepared, SETTINGS, STATE, retire_witness};
use crate::neighbours;
use crate::report::{note, progress, step};
use crate::starting::Starting;
use crate::waiting::runtime;
use crate::{Exit, Failure};

/// The secret with the store's key.
pub(crate) const KEY: &str = "store.key";
/// A store without a quorum cannot say what has become of a node, and may need that node's member.
const FATE_WITHIN: Duration = Duration::from_secs(5);

/// The URL of a new store on these hosts. Each member's ports follow from the node's.
pub(crate) fn url(nodes: &[(String, SocketAddr)], witness: Option<&(String, SocketAddr)>) -> Result<String, Failure> {
    let member = |(name, peer): &(String, SocketAddr)| Member::beside(name, *peer);
    let url = Url {
        members: nodes.iter().take(NODE_MEMBERS_MAX).chain(witness).map(member).collect(),
        key_file: PathBuf::from("secrets").join(KEY),
        election_ms: None,
    };
    let fix = "give each host of --node and --witness its own name, of a-z, 0-9 and -, and its own address";
    if let Some((name, _)) = witness.filter(|(name, _)| nodes.iter().any(|(node, _)| node == name)) {
        return Err(Failure::new(
            Exit::Usage,
            format!("{name} is both a node and the witness"),
            fix,
        ));
    }
    Url::parse(&url.to_string()).map_err(|what| Failure::new(Exit::Usage, what.to_string(), fix))?;
    Ok(url.to_string())
}

/// Refuses if this host cannot run the member called `name`, if `url` has one. Returns whether it has.
pub(crate) fn check_host(url: &Url, name: &str) -> Result<bool, Failure> {
    let Some(member) = url.position(name).map(|at| &url.members[at]) else {
        return Ok(false);
    };
    let fix = "nothing was changed: install it, and run this command again";
    version().map_err(|error| Failure::new(Exit::Permission, error.to_string(), fix))?;
    for address in [member.address, member.raft(), member.service()] {
        if TcpListener::bind(address).is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse) {
            let what = format!("the store needs port {} of this host, which is in use", address.port());
            let fix = "free it; or give the nodes another port (NAME=ADDRESS:PORT in `init`, `node add`, `node replace` or `node readdress`): the store's are 100, 200 and 300 above it";
            return Err(Failure::new(Exit::Usage, what, fix));
        }
    }
    Ok(true)
}

/// Refuses if the member called `name`, if `url` has one, could not join the others with this host's etcd.
pub(crate) fn check_version(url: &Url, name: &str, machine: &str) -> Result<(), Failure> {
    let Some(own) = url.position(name).map(|_| version()).transpose()?.flatten() else {
        return Ok(());
    };
    let reports = runtime()?.block_on(ranks_at(&url.to_string(), machine))?;
    let fits = own.fits(reports.iter().filter(|it| it.is_up).filter_map(|it| it.version));
    let fix = "then run this command again; store.md says which versions work together";
    fits.map_err(|misfit| Failure::new(Exit::Config, misfit.to_string(), fix))
}

/// Refuses the invitation of a node that was removed or replaced afterwards.
pub(super) fn check_still_invited(config: &Config, time_limit: Duration) -> Result<(), Failure> {
    match fate(config, time_limit.min(FATE_WITHIN)) {
        Some(_) => Err(outdated(&config.node)),
        None => Ok(()),
    }
}

fn outdated(name: &str) -> Failure {
    let what = format!("this invitation is out of date: {name} has been removed or replaced since");
    let fix = format!(
        "paste a newer one; on a host of the machine, `quorate invite {name}` prints one if `quorate status` lists {name}, and \
         `quorate node add {name}=ADDRESS` otherwise"
    );
    Failure::unchanged(Exit::Config, what, fix)
}

/// Refuses if this host's member cannot begin the store, and warns if that has only two members.
pub(crate) fn check_first_host(config: &Config, url: &Url) -> Result<(), Failure> {
    let Config {
        node,
        state_dir,
        cluster,
        ..
    } = config;
    if !check_host(url, node)? {
        let what = format!("only the first {NODE_MEMBERS_MAX} nodes have a member of the store");
        return Err(Failure::new(Exit::Usage, what, "run this command on one of them"));
    }
    if let Some(former) = archive_file(state_dir, &cluster.machine)
        .parent()
        .filter(|it| it.exists())
    {
        let what = format!("{} holds an earlier store of a machine of this name", former.display());
        return Err(Failure::new(
            Exit::Config,
            what,
            format!("if you do not need it, run `quorate destroy {}`", cluster.machine),
        ));
    }
    if url.members.len() == 2 {
        note(
            "warning: without a witness, the guest pauses if either host fails; `quorate node add --witness` adds one",
        );
    }
    Ok(())
}

/// What is protected while hosts join.
pub(crate) fn explain(url: &Url) -> &'static str {
    match url.members.len() {
        1 => "The store is on this host alone: if this host is lost, the machine is lost.\n",
        2 => {
            "Until the other host has joined, the machine is on this host alone. Then it is on both, but the guest pauses if either\n\
             fails. Only with a third host, which may be a small one (--witness), does the guest go on by itself.\n"
        }
        _ => {
            "Until a second host has joined, the machine is on this host alone. With two, nothing is lost with either, but the guest\n\
             pauses if one fails. From the third on, any one host may fail. `quorate status` says which of these holds.\n"
        }
    }
}

/// Fetches the guest's files from the other hosts. What an earlier attempt has fetched is kept.
pub(super) fn fetch_files(prepared: &Prepared, time_limit: Duration) -> Result<(), Failure> {
    let (folder, mut guest) = (prepared.guest_folder()?, prepared.config.cluster.guest.clone());
    let paths: BTreeSet<PathBuf> = guest.files_mut().map(|path| path.clone()).collect();
    let (url, progress) = (
        prepared.config.cluster.store.url(),
        progress("copying the guest's files from the other hosts", 0),
    );
    for path in paths.iter().filter(|path| path.parent() == Some(&folder)) {
        match runtime()?.block_on(files::fetch(&url, path, time_limit, &progress)) {
            Ok(()) => prepared.share(path, 0o640)?,
            Err(FetchError::Store(error)) => {
                let fix = "check that quorate-store@.service runs on a host that has joined, and the firewalls; then run this command again";
                return Err(Failure::new(Failure::from(error.clone()).exit, error.to_string(), fix));
            }
            Err(FetchError::File(error)) => {
                return Err(Failure::io(&error, format!("{}: {error}", path.display()), ""));
            }
        }
    }
    drop(progress);
    Ok(())
}

/// The invitation of a witness: it gets only the store's URL and key of what `as_node` has.
pub(crate) fn of_witness(as_node: &Invitation, url: &Url) -> Invitation {
    let Invitation {
        machine, node: name, ..
    } = as_node;
    let url = Url {
        key_file: PathBuf::from("secrets").join(KEY),
        ..url.clone()
    };
    let mut table = toml::Table::new();
    let keys = [
        ("witness", name.to_owned()),
        ("machine", machine.to_owned()),
        ("store", url.to_string()),
    ];
    table.extend(keys.map(|(key, value)| (key.to_owned(), value.into())));
    table.insert("state_dir".to_owned(), format!("{STATE}/{machine}").into());
    Invitation {
        cluster: table.to_string(),
        secrets: as_node
            .secrets
            .iter()
            .filter(|(name, _)| name == KEY || Path::new(name) == former_file(KEY.as_ref()))
            .cloned()
            .collect(),
        holdings_mib: None,
        ..as_node.clone()
    }
}

pub(super) fn join_as_witness(invitation: &Invitation, command: String, arguments: &Join) -> Result<(), Failure> {
    let machine = &invitation.machine;
    if Path::new(SETTINGS).join(machine).join(Witness::FILE).exists() {
        let what = format!("this host is already a witness of {machine}");
        let fix = format!(
            "if it was replaced, or is that of a former store, {}",
            retire_witness(machine)
        );
        return Err(Failure::new(Exit::Config, what, fix));
    }
    if Path::new(SETTINGS).join(machine).exists() {
        let what = format!(
            "this invitation is for the witness {}, and this host has a node of {machine}",
            invitation.node
        );
        return Err(Failure::unchanged(
            Exit::Config,
            what,
            format!("paste it on that host, or first {}", install::clear_host(machine)),
        ));
    }
    let (staged, witness) = install::stage_witness(invitation)?;
    if let Some(at) = witness.store.position(&witness.name) {
        let hosts = &witness.store.members;
        arguments.check_address(&witness.name, hosts[at].address.ip(), hosts)?;
    }
    neighbours::check_new(&staged.path().join(Witness::FILE))?;
    check_host(&witness.store, &witness.name)?;
    check_version(&witness.store, &witness.name, machine)?;
    if fate::of_witness(&witness)?.is_some() {
        return Err(outdated(&witness.name));
    }
    let starting = Starting {
        command,
        ..Starting::default()
    };
    starting.write(staged.path())?;
    let directory = staged.finish()?;
    step(format!(
        "{}: settings of witness {}\n",
        directory.display(),
        witness.name
    ))?;
    starting.finish(machine, arguments.start.no_start, step)
}
