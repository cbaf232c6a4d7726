//! The settings in a backup. They name the guest's files and the secrets as `quorate init` does, wherever the original has them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::unistd::geteuid;
use quorate_guest::settings::{Config, SharedSettings, hash_in};
use quorate_node::node::snapshot_times_file;
use quorate_store::etcd::url::Member;
use toml::{Table, Value};

use crate::install::{self, at};
use crate::{Exit, Failure};

/// The names of a backup's items, and how they begin.
pub(super) const CLUSTER: &str = "cluster.toml";
pub(super) const SECRETS: &str = "secrets/";
pub(super) const GUEST: &str = "guest/";
pub(super) const SNAPSHOT_TIMES: &str = "snapshot-times";
pub(super) const WITNESSES: &str = "witnesses.toml";
/// A restored host gets the settings of a new one instead.
pub(super) const NODE: &str = "node.toml";

type Named<T> = Vec<(String, T)>;

/// What a backup has of the settings in `file`: short texts, and the guest's files.
pub(super) fn gather(file: &Path, config: &Config) -> Result<(Named<Vec<u8>>, Named<PathBuf>), Failure> {
    let (cluster_file, own) = install::cluster_table(file)?;
    let (mut cluster, fetched) = (config.shared.on_host(&own), config.logged_settings().fetched());
    let mut texts = vec![(NODE.to_owned(), fs::read(file).map_err(at(file))?)];
    let times = Some(snapshot_times_file(config)).filter(|it| check_node_reads(config, it).is_ok());
    texts.extend(
        times
            .and_then(|it| fs::read(it).ok())
            .map(|times| (SNAPSHOT_TIMES.to_owned(), times)),
    );
    let mut secrets = vec![(None, "key_file", "cluster.key", &config.cluster.key_file)];
    if let Some(named) = config.cluster.web.as_ref().and_then(|web| web.certificate.as_ref()) {
        secrets.push((Some("web"), "certificate", "web.crt", &named.chain));
        secrets.push((Some("web"), "key_file", "web.key", &named.key_file));
    }
    for (table, key, name, path) in secrets {
        let is_own = table.is_none_or(|table| own.get(table).is_some_and(|it| it.get(key).is_some()));
        if !is_own && path.parent() != Some(&cluster_file.with_file_name(SECRETS)) {
            check_node_reads(config, path)?;
        }
        let name = format!("{SECRETS}{name}");
        texts.push((name.clone(), fs::read(path).map_err(at(path))?));
        let table = match table {
            Some(table) => inner(&mut cluster, table)?,
            None => &mut cluster,
        };
        table.insert(key.to_owned(), name.into());
    }
    // A restored machine gets another store, so this one's password stays out.
    cluster.remove("store");
    cluster.remove("witnesses");
    cluster.remove("approval");
    let witnesses = SharedSettings::default().with_witnesses(config.cluster.witnesses().iter().map(Member::host));
    texts.push((WITNESSES.to_owned(), witnesses.to_string().into_bytes()));
    let guest = inner(&mut cluster, "guest")?;
    let place = |path: &Path| match hash_in(path) {
        Some(hash) => fetched.join(hash),
        None => cluster_file.with_file_name("").join(path),
    };
    let own_paths = config.own.paths();
    for path in config
        .shared
        .paths()
        .iter()
        .filter(|it| hash_in(it).is_some() || !own_paths.contains(*it))
    {
        check_node_reads(config, &place(path))?;
    }
    install::each_path(guest, place);
    let (moved, files) = install::moved_guest(&config.cluster.machine, guest);
    *guest = moved;
    texts.push((CLUSTER.to_owned(), cluster.to_string().into_bytes()));
    let files = files.into_iter().map(|(path, name)| (format!("{GUEST}{name}"), path));
    Ok((texts, files.collect()))
}

/// The node can write what names this `path`, and must not make root read more than it may read itself.
fn check_node_reads(config: &Config, path: &Path) -> Result<(), Failure> {
    let owner = config.state_dir.metadata().map_err(at(&config.state_dir))?;
    if !geteuid().is_root() || !path.exists() {
        return Ok(());
    }
    let mut test = Command::new("/bin/sh");
    test.args(["-c", "test -r \"$0\""])
        .arg(path)
        .uid(owner.uid())
        .gid(owner.gid());
    if test.status().map_err(at(path))?.success() {
        return Ok(());
    }
    let what = format!(
        "the node's settings name {path:?}, which its user may not read, and which this host's cluster.toml does not name"
    );
    Err(Failure::new(
        Exit::Permission,
        what,
        "check the file's owner; if you do not know the file, see docs/reference/security.md",
    ))
}

fn inner<'a>(cluster: &'a mut Table, name: &str) -> Result<&'a mut Table, Failure> {
    let lacking = || {
        Failure::new(
            Exit::Config,
            format!("the settings have no [{name}]"),
            "run the command again",
        )
    };
    cluster.get_mut(name).and_then(Value::as_table_mut).ok_or_else(lacking)
}
