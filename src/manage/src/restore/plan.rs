//! Makes the settings of a restored machine from those in its backup.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use quorate_guest::backup::{Backups, Manifest};
use quorate_guest::settings::{Cluster, SharedSettings, Store, each_path, spelling};
use quorate_membership::Host;
use quorate_protocol::log::signing::{NodeKey, PublicKey};
use toml::{Table, Value};

use super::{Restore, below, elsewhere};
use crate::backup::{CLUSTER, NODE, WITNESSES};
use crate::install::{NODE_KEY, STATE, Secret, guest_folder};
use crate::report::note;
use crate::{Exit, Failure, init};

/// A node of the original accepts a connection within this time.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

pub(super) type Nodes = Vec<(String, SocketAddr)>;

/// The settings of the restored machine.
pub(super) struct Planned {
    pub cluster: Table,
    pub nodes: Nodes,
    pub witness: Option<Host>,
    /// Of each node, also as bytes.
    pub keys: Vec<(Secret, [u8; 32])>,
    /// Of all nodes.
    pub secrets: Vec<Secret>,
    pub has_new_log: bool,
}

pub(super) fn plan(
    arguments: &Restore,
    backups: &Backups,
    manifest: &Manifest,
    machine: &str,
) -> Result<Planned, Failure> {
    let (mut cluster, elsewhere) = (settings(backups, manifest, machine)?, &arguments.elsewhere);
    let (original, is_copy) = (original(&cluster)?, machine != manifest.machine);
    let (nodes, store, has_new_log) = if is_copy {
        let node = elsewhere.make_copy(&mut cluster, &original, machine)?;
        (
            vec![node],
            Some(format!("sqlite:{STATE}/{machine}/{machine}.sqlite")),
            true,
        )
    } else {
        let (nodes, former) = move_nodes(&mut cluster, arguments)?;
        let hosts: Vec<IpAddr> = nodes.iter().chain(&arguments.witness).map(|it| it.1.ip()).collect();
        let own = table(backups, manifest, NODE).unwrap_or_default();
        let has_moved = elsewhere.move_guest(&mut cluster, &original, (&former, own), &hosts)?;
        (nodes, arguments.store.clone(), has_moved)
    };
    if has_new_log {
        elsewhere::forget_log(&mut cluster);
    }
    let keys = renew_keys(&mut cluster, if has_new_log { &[] } else { &manifest.keys })?;
    let witness = match (&arguments.witness, &store) {
        (None, None) => former_witness(backups, manifest, &nodes)?,
        (named, _) => named.clone(),
    };
    // Otherwise the URL names it, which cannot have a witness with the name of a removed node.
    let has_node_name = witness
        .iter()
        .any(|witness| original.nodes.iter().any(|it| it.name == witness.0));
    if has_node_name {
        cluster = SharedSettings(cluster).with_witnesses(witness.clone()).0;
    }
    let (store, mut secrets) = init::store_and_secrets(store.as_deref(), &nodes, witness.as_ref())?;
    // Backups up to release 0.5.0 have the console's certificate, which their settings name. Their cluster key is not used again.
    for (name, item) in below(manifest, "secrets/").filter(|it| !is_copy && ["web.crt", "web.key"].contains(&it.0)) {
        secrets.push((name.to_owned(), backups.read(item)?));
    }
    cluster.insert("store".to_owned(), store.into());
    Ok(Planned {
        cluster,
        nodes,
        witness,
        keys,
        secrets,
        has_new_log,
    })
}

/// The witness of the original, unless one of the `nodes` has its address now. Backups of release 0.3.0 name none.
fn former_witness(backups: &Backups, manifest: &Manifest, nodes: &Nodes) -> Result<Option<Host>, Failure> {
    if manifest.files.iter().all(|item| item.name != WITNESSES) {
        return Ok(None);
    }
    let listed = table(backups, manifest, WITNESSES)?.remove("witnesses");
    let mut listed: BTreeMap<String, SocketAddr> = listed.and_then(|it| it.try_into().ok()).ok_or_else(unreadable)?;
    Ok(match listed.pop_first() {
        Some((name, peer)) if nodes.iter().any(|it| it.1 == peer) => {
            note(format!(
                "warning: a node has the address of the witness {name} now, so that one is left out"
            ));
            None
        }
        first => first,
    })
}

fn table(backups: &Backups, manifest: &Manifest, name: &str) -> Result<Table, Failure> {
    let item = manifest
        .files
        .iter()
        .find(|item| item.name == name)
        .ok_or_else(unreadable)?;
    let text = quorate_host::text::decode(&backups.read(item)?).map_err(|_| unreadable())?;
    text.parse().map_err(|_| unreadable())
}

/// The backup's cluster.toml, with the guest's files where `machine` has them.
pub(super) fn settings(backups: &Backups, manifest: &Manifest, machine: &str) -> Result<Table, Failure> {
    let mut cluster = table(backups, manifest, CLUSTER)?;
    let guest = cluster
        .get_mut("guest")
        .and_then(Value::as_table_mut)
        .ok_or_else(unreadable)?;
    each_path(guest, |path| {
        guest_folder(machine).join(path.file_name().unwrap_or_default())
    });
    Ok(cluster)
}

/// What these settings say of the guest. They have no store, and the names of their hosts may be gone.
pub(super) fn original(settings: &Table) -> Result<Cluster, Failure> {
    let mut whole = settings.clone();
    whole.remove("web");
    whole.insert("store".to_owned(), Store::Sqlite("none".into()).url().into());
    for (port, node) in (1..).zip(elsewhere::tables(&mut whole, "node")) {
        node.remove("store_member");
        node.insert("peer".to_owned(), format!("127.0.0.1:{port}").into());
    }
    Ok(Cluster::of_table(&whole)?)
}

/// Gives each node in `cluster` a new key beside the `former` ones, which have signed the backup. Returns the secret keys.
fn renew_keys(cluster: &mut Table, former: &[Vec<PublicKey>]) -> Result<Vec<(Secret, [u8; 32])>, Failure> {
    let mut secrets = Vec::new();
    for (at, node) in elsewhere::tables(cluster, "node").enumerate() {
        let mut keys = former.get(at).cloned().unwrap_or_default();
        if !elsewhere::is_removed(node) {
            let key = init::new_key(NODE_KEY)?;
            keys.push(NodeKey::new(key.1).public());
            secrets.push(key);
        }
        node.insert(
            "key".to_owned(),
            Vec::from_iter(keys.iter().map(ToString::to_string)).into(),
        );
    }
    Ok(secrets)
}

/// Gives each node in `cluster` its new address. Returns names and addresses, and the former addresses.
fn move_nodes(cluster: &mut Table, arguments: &Restore) -> Result<(Nodes, Vec<IpAddr>), Failure> {
    let (mut nodes, mut before) = (Nodes::new(), Vec::new());
    for node in elsewhere::tables(cluster, "node") {
        node.remove("store_member"); // the new store's URL names its members
        if elsewhere::is_removed(node) {
            continue;
        }
        let text = |key: &str| node.get(key).and_then(Value::as_str).ok_or_else(unreadable);
        let (name, former): (String, SocketAddr) = (
            text("name")?.to_owned(),
            former_address(arguments, text("name")?, text("peer")?)?,
        );
        if !arguments.force && TcpStream::connect_timeout(&former, ANSWERS_WITHIN).is_ok() {
            let what = format!("the original still runs; node {name} answers at {former}");
            let fix = "to test the backup, add --name and --external; to replace the machine, first run `quorate destroy` on its hosts; if another program answers at that address, add --force";
            return Err(Failure::unchanged(Exit::Temporary, what, fix));
        }
        let address = arguments.nodes.iter().find(|it| it.0 == name).map_or(former, |it| it.1);
        node.insert("peer".to_owned(), address.to_string().into());
        nodes.push((name, address));
        before.push(former.ip());
    }
    let names: Vec<&str> = nodes.iter().map(|(name, _)| name.as_str()).collect();
    if let Some((other, _)) = arguments.nodes.iter().find(|(name, _)| !names.contains(&name.as_str())) {
        let (what, fix) = (
            format!("--node: the machine has no node {other}"),
            format!("use {}", names.join(", ")),
        );
        return Err(Failure::new(Exit::Usage, what, fix));
    }
    Ok((nodes, before))
}

/// The address of a node in the backup. Its host's name may be gone with the host.
fn former_address(arguments: &Restore, name: &str, peer: &str) -> Result<SocketAddr, Failure> {
    let given = arguments.nodes.iter().find(|node| node.0 == name).map(|node| node.1);
    let fix = format!("give it an address with --node {name}=ADDRESS");
    spelling::address(peer, spelling::PEER_PORT)
        .or_else(|what| given.ok_or(Failure::new(Exit::Config, format!("node {name}: {what}"), fix)))
}

fn unreadable() -> Failure {
    Failure::new(
        Exit::Data,
        "the settings in the backup cannot be read",
        "use another backup",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn nodes_get_the_named_addresses_and_keys_beside_those_that_have_signed() {
        let mut cluster: Table = sample::CLUSTER.parse().unwrap();
        let moving = |name: &str| Restore {
            nodes: vec![(name.to_owned(), "192.0.2.9:7100".parse().unwrap())],
            force: true,
            ..Restore::default()
        };
        assert_eq!(move_nodes(&mut cluster, &moving("x")).unwrap_err().exit, Exit::Usage);
        move_nodes(&mut cluster, &moving("b")).unwrap();
        let former = [1, 2].map(|seed| vec![NodeKey::new([seed; 32]).public()]);
        let secrets = renew_keys(&mut cluster, &former).unwrap();
        let nodes = Cluster::of_table(&cluster).unwrap().nodes;
        assert!(
            nodes
                .iter()
                .map(|it| it.peer.to_string())
                .eq(["192.0.2.1:7100", "192.0.2.9:7100"])
        );
        assert_eq!(nodes[1].keys, [former[1][0], NodeKey::new(secrets[1].1).public()]);
    }

    #[test]
    fn an_original_that_answers_is_not_restored() {
        let original = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let cluster = sample::CLUSTER.replace("192.0.2.1:7100", &original.local_addr().unwrap().to_string());
        let failure = move_nodes(&mut cluster.parse().unwrap(), &Restore::default()).unwrap_err();
        assert!(failure.what().contains("node a answers"), "{failure}");
    }
}
