//! What the recorder needs of the settings of a node or a witness.

use std::path::{Path, PathBuf};

use quorate_guest::copy::nodes;
use quorate_guest::settings::{Config, ConfigError, Store, Witness};
use quorate_host::recorder::Directory;
use quorate_membership::Host;
use quorate_protocol::log::LogError;
use quorate_store::etcd::reports::present_url;
use quorate_store::etcd::url::Member;
use quorate_store::recorders::Hosts;

#[derive(Clone)]
pub struct Site {
    /// Where a node's settings are, or would be.
    pub file: PathBuf,
    pub machine: String,
    pub host: String,
    pub state_dir: PathBuf,
    pub store: Store,
    /// `None`: it is a witness.
    pub node: Option<Box<Config>>,
}

impl Site {
    pub fn load(file: &Path) -> Result<Site, ConfigError> {
        let file = file.to_owned();
        if let Some(beside) = Witness::file_for(&file) {
            let Witness {
                name: host,
                machine,
                store,
                state_dir,
            } = Witness::load(&beside)?;
            return Ok(Site {
                file,
                machine,
                host,
                state_dir,
                store: Store::Etcd(store),
                node: None,
            });
        }
        let config = Config::in_force(&file)?;
        Ok(Site {
            file,
            machine: config.cluster.machine.clone(),
            host: config.node.clone(),
            state_dir: config.state_dir.clone(),
            store: config.cluster.store.clone(),
            node: Some(Box::new(config)),
        })
    }

    pub fn directory(&self) -> Directory {
        Directory::of(&self.state_dir, &self.machine)
    }

    /// Of the built-in store.
    pub fn members(&self) -> &[Member] {
        match &self.store {
            Store::Etcd(url) => &url.members,
            _ => &[],
        }
    }

    /// All hosts, each with the address that its node has or would have.
    pub fn peers(&self) -> Vec<Host> {
        let nodes = self.node.iter().flat_map(|it| it.cluster.current_nodes());
        let mut peers = Vec::from_iter(nodes.clone().map(|(_, it)| (it.name.clone(), it.peer)));
        let others = self
            .members()
            .iter()
            .filter(|member| nodes.clone().all(|it| it.1.name != member.name));
        peers.extend(others.map(Member::host));
        peers
    }

    pub fn is_removed(&self) -> bool {
        self.node.as_ref().is_some_and(|it| it.cluster.node(it.me).removed)
    }

    /// A witness learns of other hosts only through its member.
    pub async fn updated(mut self) -> Result<Site, LogError> {
        if let (Store::Etcd(url), None) = (&mut self.store, &self.node) {
            *url = present_url(&self.host, url.clone(), &self.machine).await?;
        }
        Ok(self)
    }

    pub fn hosts(&self) -> Result<Hosts, LogError> {
        match (&self.store, &self.node) {
            (Store::Etcd(url), _) => Hosts::of_members(url.clone(), &self.host),
            (_, node) => Ok(Hosts::of_nodes(&nodes(
                node.as_ref().expect("a witness has the built-in store"),
            ))),
        }
    }

    pub(crate) fn has_hosts_of(&self, other: &Site) -> bool {
        self.store == other.store && self.peers() == other.peers()
    }

    /// Whether any host may fail while all are well.
    pub fn can_be_protected(&self) -> bool {
        match &self.store {
            Store::Sqlite(_) => false,
            Store::Etcd(url) if url.members.len() < 3 => false,
            _ => self
                .node
                .as_ref()
                .is_none_or(|it| it.cluster.current_nodes().count() > 1),
        }
    }
}
