//! Gives a place to a new host without the log: that of a lost node while too few nodes run, or that of the witness.
//!
//! Only this host's cluster.toml changes. A node keeps its number, and gets another key and address. The next change of the settings takes
//! them into the log.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_guest::config::{Config, Difference, SharedSettings, Store};
use quorate_protocol::log::signing::PublicKey;
use quorate_store::etcd::membership::Membership;
use quorate_store::etcd::url::Url;
use quorate_store::{self as store, AnyLog, Missing};
use toml::Table;

use super::guest::Host;
use super::nodes::{with, with_key};
use crate::init::built_in::member_at;
use crate::install::{at, cluster_table};
use crate::waiting::runtime;
use crate::{Exit, Failure, moving};

/// Tells the store's members that the one called `name` is on the host of `peer` now.
pub(super) fn announce(config: &Config, name: &str, peer: SocketAddr) -> Result<(), Failure> {
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    Ok(runtime()?.block_on(async {
        let AnyLog::Etcd(store) = store::open(&url, machine, store::TIMEOUT, Missing::Refuse).await? else {
            return Ok(());
        };
        store.readdress(name, member_at(peer)).await?;
        let _ = store.follow(&Membership::default()).await; // if the former member cannot leave now, the nodes try again
        Ok::<_, quorate_protocol::log::LogError>(())
    })?)
}

/// Gives the host called `name` the address `peer`, and its node `key`. Returns the differences, and what is left to do.
pub(super) fn replace(
    (host, is_dry): (&Host, bool),
    (name, peer): (&str, SocketAddr),
    key: Option<PublicKey>,
) -> Result<(Vec<Difference>, String), Failure> {
    let (path, own) = own_table(&host.file)?;
    let Some(id) = host.config.cluster.node_id(name) else {
        return replace_witness((host, is_dry), (&path, own), (name, peer));
    };
    // The file may have replacements already that the running node does not know.
    let (node, mut settings) = (host.config.cluster.node(id), host.config.shared.clone());
    if let Some(key) = key {
        settings = with_key(settings, (id, node), key);
    }
    if peer != node.peer {
        settings = with(settings, id, "peer", peer.to_string().into());
        settings = with(settings, id, "store_member", true.into());
    }
    settings.check()?;
    let text = (!is_dry).then(|| write(&host.file, &host.config, &settings, &node.name));
    Ok((
        host.config.shared.differences(&settings),
        text.transpose()?.unwrap_or_default(),
    ))
}

/// `own`: the contents of the cluster.toml at `path`.
fn replace_witness(
    (host, is_dry): (&Host, bool),
    (path, mut own): (&Path, Table),
    (name, peer): (&str, SocketAddr),
) -> Result<(Vec<Difference>, String), Failure> {
    let before = own
        .get("store")
        .and_then(|store| store.as_str())
        .unwrap_or_default()
        .to_owned();
    let url = Url::parse(&before)
        .ok()
        .filter(|_| matches!(host.config.cluster.store, Store::Etcd(_)));
    let mut url = url.ok_or_else(|| {
        let what = format!("`store` in {} does not name the witness", path.display());
        Failure::new(Exit::Config, what, "run `quorate db move --finish` first")
    })?;
    let Some(at) = url
        .position(name)
        .filter(|at| url.members[*at].address != member_at(peer))
    else {
        return Ok(Default::default());
    };
    url.members[at].address = member_at(peer);
    // The file may still name a removed node at that address.
    let cluster = &host.config.cluster;
    let has_left = |other: &str| {
        other != name && cluster.node_id(other).is_none() && cluster.nodes.iter().any(|node| node.name == other)
    };
    url.members
        .retain(|member| member.address != member_at(peer) || !has_left(&member.name));
    Url::parse(&url.to_string()).map_err(|what| Failure::unchanged(Exit::Usage, what, "choose another address"))?;
    own.insert("store".to_owned(), url.to_string().into());
    let changes = vec![Difference {
        key: "store".to_owned(),
        before: Some(format!("{before:?}")),
        after: Some(format!("{:?}", url.to_string())),
    }];
    if is_dry {
        return Ok((changes, String::new()));
    }
    let old = save(path, &own)?;
    let (machine, path, old) = (&host.config.cluster.machine, path.display(), old.display());
    let text = format!(
        "\nOnly the hosts' own files name a witness, so {path} has the change; the former file is {old}.\n\
         Copy it to every other node's host. Then run `systemctl restart quorate@{machine}` on one host after the other.\n"
    );
    Ok((changes, text))
}

/// The cluster.toml of the node's `file`.
fn own_table(file: &Path) -> Result<(PathBuf, Table), Failure> {
    let (path, own) = cluster_table(file)?;
    let (why, fix) = (
        format!(
            "the log cannot take this change, and {} has no cluster.toml",
            file.display()
        ),
        "edit the key and the address there, on every host",
    );
    (path != file)
        .then_some((path, own))
        .ok_or_else(|| Failure::unchanged(Exit::Config, why, fix))
}

/// Returns the file with the former contents of `path`.
fn save(path: &Path, table: &Table) -> Result<PathBuf, Failure> {
    let old = path.with_added_extension("old");
    moving::replace_file(&old, &quorate_host::text::read(path).map_err(at(path))?, path)?;
    moving::replace_file(path, &table.to_string(), path)?;
    Ok(old)
}

/// The node for which [`write()`] was called last.
pub(super) fn filed(file: &Path) -> Option<String> {
    std::fs::read_to_string(file.with_file_name("invited")).ok()
}

/// Puts `settings` for a new host of node `name` into the cluster.toml of the node's `file`. Returns what is left to do.
pub(super) fn write(file: &Path, config: &Config, settings: &SharedSettings, name: &str) -> Result<String, Failure> {
    let (path, own) = own_table(file)?;
    let old = save(&path, &settings.on_host(&own))?;
    moving::replace_file(&file.with_file_name("invited"), name, &path)?;
    let (machine, path, old) = (&config.cluster.machine, path.display(), old.display());
    Ok(format!(
        "\nToo few nodes run to change the settings in the log, so {path} has the change; the former file is {old}.\n\
         Copy it to every other host that remains, also to one that comes back later: its node cannot read the log without it.\n\
         Then run `systemctl restart quorate@{machine}` on this host and those, and only then let {name} join.\n\
         Replace the next host when it serves.\n\
         The former key of {name} stays valid: if that host was stolen, remove the key an hour later.\n"
    ))
}
