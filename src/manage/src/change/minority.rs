//! Gives a place to a new host without the log: that of a lost node while too few nodes run, or that of the witness.
//!
//! Only this host's cluster.toml changes. A node keeps its number, and gets another key and address. The next change of the settings takes
//! them into the log.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_guest::settings::{Config, Difference, Files, SharedSettings, Store};
use quorate_protocol::log::signing::PublicKey;
use quorate_store::etcd::membership::Membership;
use quorate_store::etcd::url::{Member, Url};
use quorate_store::{self as store, AnyLog, Missing};
use toml::Table;

use super::guest::Host;
use super::nodes::{with, with_key};
use crate::install::{at, cluster_table, replace_file};
use crate::waiting::runtime;
use crate::{Exit, Failure};

/// Tells the store's members that the one called `name` is on the host of `peer` now.
pub(super) fn announce(config: &Config, name: &str, peer: SocketAddr) -> Result<(), Failure> {
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    Ok(runtime()?.block_on(async {
        let AnyLog::Etcd(store) = store::open(&url, machine, store::TIMEOUT, Missing::Refuse).await? else {
            return Ok(());
        };
        store.readdress(name, Member::beside(name, peer).address).await?;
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
    own_table(&host.file)?;
    let Some(id) = host.config.cluster.node_id(name) else {
        return replace_witness((host, is_dry), (name, peer));
    };
    // The file may have replacements already that the running node does not know.
    let (node, mut settings) = (host.config.cluster.node(id), host.config.shared.clone());
    if let Some(key) = key {
        settings = with_key(settings, (id, node), key);
    }
    let settings = with_addresses(settings, &host.config.cluster.store, &[(name.to_owned(), peer)])?;
    let text = (!is_dry).then(|| write(&host.file, &host.config, &settings, &node.name));
    Ok((
        host.config.shared.differences(&settings),
        text.transpose()?.unwrap_or_default(),
    ))
}

fn replace_witness(
    (host, is_dry): (&Host, bool),
    (name, peer): (&str, SocketAddr),
) -> Result<(Vec<Difference>, String), Failure> {
    let (path, own) = own_table(&host.file)?;
    if host.config.cluster.witnesses().contains(&Member::beside(name, peer)) {
        return Ok(Default::default());
    }
    let (whole, mut moved) = (readdressed(&host.file, &[(name.to_owned(), peer)])?, own.clone());
    moved.extend(whole.into_iter().filter(|it| ["store", "witnesses"].contains(&&*it.0)));
    let changes = SharedSettings(own).differences(&SharedSettings(moved.clone()));
    if is_dry {
        return Ok((changes, String::new()));
    }
    let old = save(&path, &moved)?;
    let (machine, path, old) = (&host.config.cluster.machine, path.display(), old.display());
    let text = format!(
        "\nOnly {path} has the change; the former file is {old}.\n\
         Copy it to every other node's host. Then run `systemctl restart quorate@{machine}` on one host after the other.\n"
    );
    Ok((changes, text))
}

/// `settings` in which these nodes and witnesses have new addresses.
pub(super) fn with_addresses(
    mut settings: SharedSettings,
    store: &Store,
    moves: &[(String, SocketAddr)],
) -> Result<SharedSettings, Failure> {
    let cluster = settings.cluster()?;
    let mut witnesses = cluster.listed_witnesses.clone();
    for (name, peer) in moves {
        match (cluster.node_id(name), &mut witnesses) {
            (Some(id), _) if cluster.node(id).peer != *peer => {
                settings = with(settings, id, "peer", peer.to_string().into());
                if matches!(store, Store::Etcd(url) if url.position(name).is_some()) {
                    settings = with(settings, id, "store_member", true.into());
                }
            }
            (None, Some(witnesses)) => {
                witnesses.insert(name.clone(), *peer);
                settings = settings.with_witnesses(witnesses.clone());
            }
            _ => {}
        }
    }
    Ok(settings.cluster().map(|_| settings)?)
}

/// The `store` of a file gets these `members`, of which some have new addresses.
pub(super) fn set_members(file: &mut Table, members: &[Member], moves: &[(String, SocketAddr)]) -> Result<(), Failure> {
    let written = file.get("store").and_then(|it| Url::parse(it.as_str()?).ok());
    let former = || {
        Failure::unchanged(
            Exit::Config,
            "the settings name a former store",
            "run `quorate db move --finish` first",
        )
    };
    let moved = |it: &Member| {
        moves
            .iter()
            .find(|new| new.0 == it.name)
            .map_or(it.clone(), |new| Member::beside(&new.0, new.1))
    };
    let url = Url {
        members: members.iter().map(moved).collect(),
        ..written.ok_or_else(former)?
    }
    .to_string();
    Url::parse(&url).map_err(|what| Failure::unchanged(Exit::Usage, what, "choose another address"))?;
    file.insert("store".to_owned(), url.into());
    Ok(())
}

/// The cluster.toml of the node's `file`, with new addresses.
pub(super) fn readdressed(file: &Path, moves: &[(String, SocketAddr)]) -> Result<Table, Failure> {
    let config = Config::at_start(file)?; // the file keeps its edits
    Files::read(file)?.check_copy(&config.shared)?;
    let settings = with_addresses(config.shared.clone(), &config.cluster.store, moves)?;
    let mut whole = settings.on_host(&own_table(file)?.1);
    if let Store::Etcd(url) = &config.cluster.store {
        set_members(&mut whole, &url.members, moves)?;
    }
    Ok(whole)
}

/// The cluster.toml of the node's `file`.
pub(super) fn own_table(file: &Path) -> Result<(PathBuf, Table), Failure> {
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
pub(super) fn save(path: &Path, table: &Table) -> Result<PathBuf, Failure> {
    let old = path.with_added_extension("old");
    replace_file(&old, &quorate_host::text::read(path).map_err(at(path))?, path)?;
    replace_file(path, &table.to_string(), path)?;
    Ok(old)
}

/// The node for which [`write()`] was called last.
pub(super) fn filed(file: &Path) -> Option<String> {
    std::fs::read_to_string(file.with_file_name("invited")).ok()
}

/// Puts `settings` for a new host of node `name` into the cluster.toml of the node's `file`. Returns what is left to do.
pub(super) fn write(file: &Path, config: &Config, settings: &SharedSettings, name: &str) -> Result<String, Failure> {
    let (path, own) = own_table(file)?;
    Files::read(file)?.check_copy(settings)?;
    let old = save(&path, &settings.on_host(&own))?;
    replace_file(&file.with_file_name("invited"), name, &path)?;
    let (machine, path, old) = (&config.cluster.machine, path.display(), old.display());
    Ok(format!(
        "\nToo few nodes run to change the settings in the log, so {path} has the change; the former file is {old}.\n\
         Copy it to every other host that remains, also to one that comes back later: its node cannot read the log without it.\n\
         Then run `systemctl restart quorate@{machine}` on this host and those, and only then let {name} join.\n\
         Replace the next host when it serves.\n\
         The former key of {name} stays valid: if that host was stolen, remove the key an hour later.\n"
    ))
}

/// Gives `node` a further key in this host's `cluster.toml`, which is beside `file`. Returns what to do on the other hosts.
pub(super) fn add_key_in_file(file: &Path, config: &Config, node: &str, key: PublicKey) -> Result<String, Failure> {
    let (path, cluster) = (file.with_file_name("cluster.toml"), &config.cluster);
    let old = cluster.node_id(node).map_or(&[][..], |id| &cluster.node(id).keys);
    let text = quorate_host::text::read(&path).map_err(at(&path))?;
    std::fs::write(&path, text_with_key(&text, old, key)).map_err(at(&path))?;
    Ok(explain_key(config, node, key))
}

/// `cluster.toml` with `new` beside a node's `old` keys: what it signed before must count until checkpoints stand for it.
fn text_with_key(cluster: &str, old: &[PublicKey], new: PublicKey) -> String {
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
         Then run `systemctl restart quorate@{machine}` on this host and every other one, and only then let {node} join. An hour after {node} has joined, \
         remove its old key everywhere.\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn a_file_with_new_addresses_keeps_its_pending_edits() {
        let (_directory, file) = sample::host();
        let path = file.with_file_name("cluster.toml");
        Config::at_start(&file).unwrap().record_start().unwrap();
        std::fs::write(&path, format!("{}timing.lease_ms = 500", sample::CLUSTER)).unwrap();
        let moves =
            [("b", "192.0.2.8:7100"), ("w", "192.0.2.9:7100")].map(|it| (it.0.to_owned(), it.1.parse().unwrap()));
        save(&path, &readdressed(&file, &moves).unwrap()).unwrap();
        let [now, next] = [Config::in_force, Config::at_start].map(|load| load(&file).unwrap().cluster);
        assert_eq!([now.nodes[1].member().host(), now.witnesses()[0].host()], moves);
        assert_eq!((now.timing.lease_ms.get(), next.timing.lease_ms.get()), (1000, 500));
        assert!(readdressed(&file, &[("a".to_owned(), moves[1].1)]).is_err());
    }
}
