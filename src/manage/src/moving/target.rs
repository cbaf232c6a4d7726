//! The store that `quorate db move` names, and how the built-in one begins.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_guest::settings::{Config, Moves, Store};
use quorate_membership::moving::{Founder, Founding};
use quorate_protocol::log::Head;
use quorate_protocol::log::moving::{FILE_PREFIX, MoveNotice};
use quorate_store::etcd::status::{self, MemberState};
use quorate_store::etcd::url::Url;
use quorate_store::member::{found_file, left_over};
use quorate_store::postgres::url;
use tokio::time::sleep;

use super::LOOK_EVERY;
use crate::fate::unfinished_move;
use crate::init::{built_in, new_key};
use crate::install::write_state;
use crate::report::note;
use crate::services::{MEMBER, is_packaged, start_services};
use crate::{Exit, Failure};

const BUILT_IN: &str = "built-in";

/// A store, and the files that go with it to each node.
pub(super) struct Target {
    /// With the files of this host. The built-in store's key is in none yet.
    pub store: Store,
    files: Vec<(String, String)>,
}

fn usage(what: impl Into<String>) -> Failure {
    let fix = format!("write postgresql://USER@HOST/DATABASE, sqlite:PATH or {BUILT_IN}");
    Failure::new(Exit::Usage, what.into(), fix)
}

impl Target {
    /// The store as the operator has `named` it.
    pub(super) fn named(
        named: &str,
        witness: Option<&(String, SocketAddr)>,
        file: &Path,
        config: &Config,
    ) -> Result<Target, Failure> {
        if [BUILT_IN, "etcd"].contains(&named) {
            return Target::built_in(witness, file, config);
        }
        if named.starts_with("etcd:") {
            return Err(usage(
                "quorate sets the built-in store up itself, and cannot use another etcd",
            ));
        }
        if witness.is_some() {
            return Err(usage("only the built-in store has a witness"));
        }
        let named = match named {
            _ if url::is_postgresql(named) => url::self_contained(named).map_err(|error| usage(error.to_string()))?,
            _ if named.starts_with("sqlite:") => named.to_owned(),
            _ => return Err(usage("this is not the URL of a store")),
        };
        let store = match Store::try_from(named).map_err(usage)? {
            Store::Sqlite(path) => Store::Sqlite(std::path::absolute(&path).unwrap_or(path)),
            store => store,
        };
        let mut paths = Vec::new();
        let store = store.with_files(|path| {
            paths.push(path.to_owned());
            path.to_owned()
        });
        let read = |(number, path): (u8, &PathBuf)| match quorate_host::text::read(path) {
            Ok(text) => Ok((format!("{FILE_PREFIX}-{number}.pem"), text)),
            Err(error) => Err(Failure::new(
                Exit::Usage,
                format!("{}: {error}", path.display()),
                "name PEM files in the URL",
            )),
        };
        let files = (1..).zip(&paths).map(read).collect::<Result<_, _>>()?;
        Ok(Target { store, files })
    }

    fn built_in(witness: Option<&(String, SocketAddr)>, file: &Path, config: &Config) -> Result<Target, Failure> {
        let nodes: Vec<_> = config
            .cluster
            .current_nodes()
            .map(|(_, it)| (it.name.clone(), it.peer))
            .collect();
        let store = Store::try_from(built_in::url(&nodes, witness)?).map_err(usage)?;
        let Store::Etcd(url) = &store else {
            unreachable!("it is the URL of the built-in store")
        };
        // An earlier attempt may have begun a store with its key, which is no secret from the node.
        let files = match announced(config).find(|it| it.1.members == url.members) {
            Some((next, _)) => next.files.into_iter().filter(|it| it.0 == built_in::KEY).collect(),
            None if matches!(config.cluster.store, Store::Etcd(_)) => Vec::new(),
            None => {
                let machine = &config.cluster.machine;
                if let Some(former) = left_over(&config.state_dir, machine, None) {
                    return Err(match unfinished_move(file) {
                        Some(unfinished) => Failure::new(Exit::Config, unfinished.found, unfinished.remedy),
                        None => Failure::new(
                            Exit::Config,
                            format!(
                                "{} holds an earlier store, which the machine is not in",
                                former.display()
                            ),
                            format!(
                                "run `systemctl disable --now quorate-store@{machine}`, and move that directory away"
                            ),
                        ),
                    });
                }
                built_in::check_first_host(config, url)?;
                let ((name, key), _) = new_key(built_in::KEY)?;
                vec![(name, String::from_utf8_lossy(&key).into_owned())]
            }
        };
        Ok(Target { store, files })
    }

    /// Whether a machine in `store` is there already.
    pub(super) fn is(&self, store: &Store) -> bool {
        self.store.id() == store.id() || matches!((&self.store, store), (Store::Etcd(_), Store::Etcd(_)))
    }

    /// For a move that begins when the log has this `head`.
    pub(super) fn notice(&self, head: Head) -> MoveNotice {
        let mut names = self.files.iter().map(|(name, _)| PathBuf::from(name));
        MoveNotice {
            after: head.index,
            term: head.term,
            url: self
                .store
                .clone()
                .with_files(|_| names.next().unwrap_or_default())
                .url(),
            files: self.files.clone(),
            signature: None,
        }
    }
}

/// The built-in stores that commands have announced: first the one that this host's member has files of, and then the newest.
pub(super) fn announced(config: &Config) -> impl Iterator<Item = (MoveNotice, Url)> {
    let moves = Moves::of(config);
    let mut stores = Vec::from_iter(
        moves
            .announced()
            .into_iter()
            .filter_map(|notice| match moves.store(&notice) {
                Ok(Store::Etcd(url)) => Some((notice, url)),
                _ => None,
            }),
    );
    stores.sort_by_cached_key(|it| left_over(&config.state_dir, &config.cluster.machine, Some(&it.1)).is_some());
    stores.into_iter()
}

/// Creates an SQLite file for the node's user, unless it is there.
pub(super) fn create_file(path: &Path, config: &Config) -> Result<(), Failure> {
    let create = || {
        let owner = config.state_dir.metadata()?;
        let file = quorate_host::private::file(path)?;
        fchown(file, Some(owner.uid()), Some(owner.gid()))
    };
    match create() {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            let fix = format!("name a file in {}", config.state_dir.display());
            Err(Failure::io(&error, format!("{}: {error}", path.display()), fix))
        }
        _ => Ok(()),
    }
}

/// Has this host's member begin `store`, unless an attempt on any host begins it. `file`: this node's settings.
pub(super) async fn found(file: &Path, config: &Config, store: &Store, time_limit: Duration) -> Result<(), Failure> {
    let (machine, begun, mut founder) = (&config.cluster.machine, Instant::now(), Founder::default());
    loop {
        let mut members = status::members(&store.url(), machine).await?;
        if members.iter().any(|member| member.generation > 0) {
            return Ok(());
        }
        members.retain(|it| ![MemberState::Unreachable, MemberState::NotJoined].contains(&it.state));
        let other = members.iter().map(|it| &it.member).find(|name| **name != config.node);
        match founder.next(members.iter().any(|it| it.member == config.node), other.is_some()) {
            Founding::StartMember => note(start_services(machine, &[MEMBER], !is_packaged(file))?.trim_end()),
            Founding::Order => {
                let found = found_file(&config.state_dir, machine);
                if !found.exists() {
                    write_state(&found, &[])?;
                }
                return Ok(());
            }
            Founding::Wait if begun.elapsed() < time_limit => sleep(LOOK_EVERY).await,
            Founding::Wait => return Err(not_founded(machine, other)),
        }
    }
}

fn not_founded(machine: &str, other: Option<&String>) -> Failure {
    let unit = format!("quorate-store@{machine}");
    let (what, fix) = match other {
        Some(host) => (
            format!("another attempt has started a member of the new store on {host}, and has not begun the store"),
            format!("run `systemctl stop {unit}` on all other hosts"),
        ),
        None => (
            "this host's member of the new store does not answer".to_owned(),
            format!("run `systemctl stop {unit}` here, see `journalctl -u {unit}`"),
        ),
    };
    Failure::new(
        Exit::Temporary,
        what,
        format!("the machine stays where it is; {fix}, and run the command again on this host only"),
    )
}
