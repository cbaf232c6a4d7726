//! The settings in a backup. They name the guest's files as `quorate init` does, wherever the original has them.
//!
//! Backups are copied elsewhere, so they have no key and no password of the running machine. A restore makes new keys.

pub mod mending;

use std::fs;
use std::path::{Path, PathBuf};

use quorate_guest::backup::Backups;
use quorate_guest::settings::APPROVAL;
use quorate_guest::settings::{Config, Files, SharedSettings, hash_in, read_table};
use quorate_node::node::snapshot_times_file;
use quorate_store::etcd::url::Member;
use toml::{Table, Value};

use crate::install;
use crate::node_files::as_node;
use crate::report::note;
use crate::{Exit, Failure};

/// The names of a backup's items, and how they begin.
pub(super) const CLUSTER: &str = "cluster.toml";
pub(super) const GUEST: &str = "guest/";
pub(super) const SNAPSHOT_TIMES: &str = "snapshot-times";
pub(super) const WITNESSES: &str = "witnesses.toml";
/// A restored host gets the settings of a new one instead.
pub(super) const NODE: &str = "node.toml";

pub struct Gathered {
    pub texts: Vec<(String, Vec<u8>)>,
    pub files: Vec<(String, PathBuf)>,
    /// The files that root's own settings name. The node can name others, so they are opened with its rights.
    pub of_root: Vec<PathBuf>,
}

/// What a backup has of the settings in `file`.
pub(crate) fn gather(file: &Path, config: &Config) -> Result<Gathered, Failure> {
    let host = Files::read(file)?;
    if let Some(error) = host
        .check_believed(&config.shared)
        .err()
        .filter(|it| !it.is_permission())
    {
        note(format!("warning: {error}; a restore of this backup would use them"));
    }
    let (cluster_file, own) = (host.cluster_file(), &host.table);
    let (mut cluster, fetched) = (config.shared.on_host(own), config.logged_settings().fetched());
    let mut node = read_table(file)?;
    node.remove("cluster"); // as a table, it has the store's password
    let mut texts = vec![(NODE.to_owned(), node.to_string().into_bytes())];
    let times = as_node(config, || fs::read(snapshot_times_file(config)))?;
    texts.extend(times.map(|times| (SNAPSHOT_TIMES.to_owned(), times)));
    cluster.insert("key_file".to_owned(), "secrets/cluster.key".into());
    if let Some(Value::Table(web)) = cluster.get_mut("web") {
        web.retain(|key, _| !["certificate", "key_file"].contains(&key));
    }
    // A restored machine gets another store, so this one's password stays out.
    cluster.remove("store");
    cluster.remove("witnesses");
    cluster.remove(APPROVAL);
    let witnesses = SharedSettings::default().with_witnesses(config.cluster.witnesses().iter().map(Member::host));
    texts.push((WITNESSES.to_owned(), witnesses.to_string().into_bytes()));
    let guest = inner(&mut cluster, "guest")?;
    let place = |path: &Path| match hash_in(path) {
        Some(hash) => fetched.join(hash),
        None => cluster_file.with_file_name("").join(path),
    };
    let of_root = config
        .own
        .paths()
        .iter()
        .filter(|it| hash_in(it).is_none())
        .map(|it| place(it))
        .collect();
    install::each_path(guest, place);
    let (moved, files) = install::moved_guest(&config.cluster.machine, guest);
    *guest = moved;
    texts.push((CLUSTER.to_owned(), cluster.to_string().into_bytes()));
    let files = files.into_iter().map(|(path, name)| (format!("{GUEST}{name}"), path));
    Ok(Gathered {
        texts,
        files: files.collect(),
        of_root,
    })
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

/// The names of all backups, or only the `wanted` one. There is at least one.
pub fn chosen(backups: &Backups, directory: &Path, wanted: Option<&str>) -> Result<Vec<String>, Failure> {
    let mut names = backups.names()?;
    let fix = match names.last() {
        Some(newest) => format!("the newest one is {newest}; `quorate backup list` shows all"),
        None => "name the directory that `quorate backup` has written".to_owned(),
    };
    names.retain(|name| wanted.is_none_or(|wanted| wanted.trim_end_matches(".backup") == name));
    if names.is_empty() {
        let what = format!("{} has no backup {}", directory.display(), wanted.unwrap_or("at all"));
        return Err(Failure::new(Exit::Usage, what, fix));
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_has_the_witness_but_no_key() {
        let (_directory, file) = crate::sample::host();
        let Gathered { texts, files, of_root } = gather(&file, &Config::in_force(&file).unwrap()).unwrap();
        assert!(texts.iter().map(|it| &it.0).eq([NODE, WITNESSES, CLUSTER]));
        assert_eq!(texts[1].1, b"[witnesses]\nw = \"192.0.2.3:7100\"\n");
        assert!(!String::from_utf8_lossy(&texts[2].1).contains("etcd"));
        assert_eq!(files, [("guest/guest.elf".to_owned(), of_root[0].clone())]);
    }
}
