//! Gives a lost node's place to a new host while too few nodes run to agree on that in the log.
//!
//! The node keeps its number, so the majority stays what it was. Only its key and its address change, in this host's cluster.toml. The
//! next change of the settings takes them into the log.

use std::net::SocketAddr;
use std::path::Path;

use quorate_guest::config::{Config, SharedSettings};
use quorate_protocol::log::NodeId;
use quorate_protocol::log::signing::PublicKey;
use quorate_store::{self as store, AnyLog, Missing};

use super::change::{Change, Changed};
use super::nodes::{Added, invitation, with, with_key};
use crate::install::{Secret, at, cluster_table};
use crate::status::print_json;
use crate::{Exit, Failure, init, moving, runtime};

/// Whether node `name` is lost, and the others are too few to remove it.
pub(super) fn is_needed(change: &Change<'_>, name: &str) -> bool {
    let nodes = change.status().map_or(Vec::new(), |status| status.nodes);
    let mut following = nodes.iter().filter(|node| super::follows(node.state));
    change.host.is_some() && 2 * following.clone().count() < nodes.len() && following.all(|node| node.node != name)
}

/// `quorate node replace`: node `id` gets the address `peer`, and the `key` of this `secret`.
pub(super) fn replace(
    change: &Change<'_>,
    (id, peer): (NodeId, SocketAddr),
    (secret, key): (Option<Secret>, Option<PublicKey>),
) -> Result<(), Failure> {
    let (host, cluster) = (
        change.host.as_ref().expect("`is_needed` asks for one"),
        change.present.check()?,
    );
    // The file may have replacements already that the running node does not know.
    let (node, mut settings) = (host.config.cluster.node(id), host.config.shared.clone());
    if let Some(key) = key.filter(|key| !node.keys.contains(key)) {
        settings = with_key(settings, (id, node), key);
    }
    let has_member = change.status()?.store_members.iter().any(|it| it.member == node.name);
    if peer != node.peer && !has_member {
        // Only the built-in store can tell the former host that it must not run the node again.
        let what = format!(
            "nothing was changed: too few nodes run to give {} another address",
            node.name
        );
        return Err(Failure::new(
            Exit::Temporary,
            what,
            format!("give the new host the address {}", node.peer.ip()),
        ));
    }
    if peer != node.peer {
        settings = with(settings, id, "peer", peer.to_string().into());
        settings = with(settings, id, "store_member", true.into());
    }
    let (changes, wanted) = (host.config.shared.differences(&settings), settings.check()?);
    let mut added = Added {
        changed: Changed {
            changes,
            ..Changed::default()
        },
        invitation: None,
    };
    let mut text = super::change::show(&added.changed.changes);
    if !change.arguments.dry_run {
        if has_member && (peer != node.peer || peer != cluster.node(id).peer) {
            announce(&host.config, &node.name, wanted.node(id).member().address)?;
        }
        text += &write(&host.file, &host.config, &settings, &node.name)?;
        if secret.is_some() || key.is_none() {
            let mut invited = invitation(&host.file, &Config::load(&host.file)?, &node.name)?;
            invited.secrets.extend(secret);
            text += &init::explain_line(&node.name, added.invitation.insert(invited.to_string()), peer.ip());
        }
    }
    if change.arguments.json {
        print_json(&added)
    } else {
        change.say(&text)
    }
}

/// Tells the store's members the new `address` of the one called `name`.
fn announce(config: &Config, name: &str, address: SocketAddr) -> Result<(), Failure> {
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    Ok(runtime()?.block_on(async {
        match store::open(&url, machine, store::TIMEOUT, Missing::Refuse).await? {
            AnyLog::Etcd(store) => store.readdress(name, address).await,
            _ => Ok(()),
        }
    })?)
}

/// Puts `settings` for a new host of node `name` into the cluster.toml of the node's `file`. Returns what is left to do.
pub(super) fn write(file: &Path, config: &Config, settings: &SharedSettings, name: &str) -> Result<String, Failure> {
    let (path, own) = cluster_table(file)?;
    if path == file {
        let what = format!(
            "nothing was changed: too few nodes run, and {} has no cluster.toml",
            file.display()
        );
        return Err(Failure::new(
            Exit::Config,
            what,
            "edit the node's key and address there, on every host",
        ));
    }
    let old = path.with_added_extension("old");
    moving::replace_file(&old, &quorate_host::text::read(&path).map_err(at(&path))?, &path)?;
    moving::replace_file(&path, &settings.on_host(&own).to_string(), &path)?;
    let (machine, path, old) = (&config.cluster.machine, path.display(), old.display());
    Ok(format!(
        "\nToo few nodes run to change the settings in the log, so {path} has the change; the former file is {old}.\n\
         Copy it to every other host that remains. Then run `systemctl restart quorate@{machine}` on this host and those, and only then \
         let {name} join.\nReplace the next host only after that: a host that joins with an earlier invitation needs this file, too.\n\
         The former key of {name} stays valid: if that host was stolen, remove the key an hour later.\n"
    ))
}
