//! `quorate db move --finish`: makes one host's settings and services fit the store that its node has gone to.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use quorate_guest::moving::MoveError;
use quorate_guest::settings::{Config, Files, MOVE_APPROVAL, Moves, Settings, Store, Witness};
use quorate_protocol::log::moving::MoveNotice;
use quorate_store::etcd::status;
use quorate_store::etcd::url::Url;
use quorate_store::member::left_over;
use serde::Deserialize;
use toml::{Spanned, Value};

use crate::init::built_in;
use crate::install::{at, cluster_table, replace_file};
use crate::services::{MEMBER, is_packaged, start_services, systemctl};
use crate::waiting::runtime;
use crate::{Exit, Failure};

const SECRETS: &str = "secrets";

#[derive(Deserialize)]
struct ClusterFile {
    store: Spanned<String>,
}

#[derive(Deserialize)]
struct NodeFile {
    cluster: ClusterFile,
}

/// What `quorate check` advises while the store is closed, if a move was announced.
pub(crate) fn if_interrupted(config: &Config) -> Option<String> {
    let moves = Moves::of(config);
    let store = moves.store(&moves.next()?).ok()?;
    Some(format!(
        "if the move to {store} was interrupted, nothing is lost: run `quorate db move` as before, on the same host if that runs"
    ))
}

/// What the command says on a witness, which cannot know where its machine is.
pub fn on_witness(witness: &Witness) -> Failure {
    let fix = format!(
        "if the machine has left this store, {}",
        crate::install::retire_witness(&witness.machine)
    );
    Failure::new(Exit::Usage, "this host is a witness, and has no node to move", fix)
}

pub struct Finished {
    pub store: String,
    /// The settings named another one.
    pub changed: bool,
    /// What was done, for people.
    pub text: String,
}

/// `file`: the node's settings.
pub fn finish(file: &Path) -> Result<Finished, Failure> {
    let Settings { in_force, pending } = Settings::load(file)?;
    let _lock = crate::recover::lock(&in_force)?.ok_or(MoveError::Contended)?;
    if let Store::Etcd(url) = &in_force.cluster.store
        && left_over(&in_force.state_dir, &in_force.cluster.machine, None).is_none()
        && quorate_store::member::program().is_ok()
    {
        built_in::check_host(url, &in_force.node)?;
    }
    let mut notice = pending
        .former_store
        .map(|it| Moves::of(&in_force).in_force(&it))
        .transpose()?
        .flatten();
    let mut text = String::new();
    if let Some(notice) = &mut notice {
        Moves::of(&in_force).believed(notice, &Files::read(file)?)?;
        notice.files.retain(|it| it.0 != MOVE_APPROVAL);
        notice
            .check(&[0; 32], &[])
            .map_err(|why| Failure::new(Exit::Data, why, "edit `store` in cluster.toml"))?;
        text += &format!(
            "{}: it names the new store now\n",
            write_store(file, &in_force, notice)?.display()
        );
    }
    let config = Config::in_force(file)?;
    let unit = format!("quorate@{}.service", config.cluster.machine);
    // systemd hands the secrets over only when a service starts.
    if notice.as_ref().is_some_and(|it| !it.files.is_empty()) && is_packaged(file) {
        systemctl(&[
            "try-restart",
            &unit,
            &format!("quorate-recorder@{}.service", config.cluster.machine),
        ])?;
        text += &format!("{unit} was restarted with the store's secrets\n");
    }
    text += &fit_member(file, &config)?;
    let store = config.cluster.store.to_string();
    Ok(Finished {
        store,
        changed: notice.is_some(),
        text,
    })
}

/// Stops a member that is left over, and starts this host's member if the store has one. Returns what to tell.
fn fit_member(file: &Path, config: &Config) -> Result<String, Failure> {
    let (machine, mut text) = (&config.cluster.machine, String::new());
    let (unit, own) = (format!("quorate-store@{machine}.service"), store_of(config));
    let has_moved = Moves::of(config).that_led_to(&config.cluster.store).is_some();
    if let Some(files) = left_over(&config.state_dir, machine, own.as_ref()).filter(|_| has_moved) {
        if is_packaged(file) {
            systemctl(&["disable", "--quiet", "--now", &unit])?;
        }
        // A member without systemd ends when its files are gone.
        let old = files.with_added_extension("old");
        let _ = fs::remove_dir_all(&old); // if it stays, the next line says why
        fs::rename(&files, &old).map_err(at(&files))?;
        text += &format!(
            "the member of a store that the machine is not in was stopped; you may remove its files, {}\n",
            old.display()
        );
    }
    if let Store::Etcd(url) = &config.cluster.store
        && url.position(&config.node).is_some()
    {
        built_in::check_version(url, &config.node, machine)?;
        let members = runtime()?.block_on(status::members(&url.to_string(), machine))?;
        if !members.iter().any(|it| it.member == config.node && it.state.is_up()) {
            text += &start_services(machine, &[MEMBER], !is_packaged(file))?;
        }
    }
    Ok(text)
}

/// Replaces the value of `store` and nothing else, and puts its files among the secrets. Returns the file that has it.
fn write_store(node_file: &Path, config: &Config, notice: &MoveNotice) -> Result<PathBuf, Failure> {
    let changed = |error: toml::de::Error| Failure::new(Exit::Config, error.to_string(), "run the command again");
    let file = cluster_table(node_file)?.0;
    let text = quorate_host::text::read(&file).map_err(at(&file))?;
    let span = match file == node_file {
        true => toml::from_str::<NodeFile>(&text).map_err(changed)?.cluster.store.span(),
        false => toml::from_str::<ClusterFile>(&text).map_err(changed)?.store.span(),
    };
    let (secrets, key) = (file.with_file_name(SECRETS), &config.cluster.key_file);
    for (name, text) in &notice.files {
        if !secrets.exists() {
            let owner = key.metadata().map_err(at(key))?.uid();
            let made = quorate_host::private::directory(&secrets);
            made.and_then(|()| chown(&secrets, Some(owner), None))
                .map_err(at(&secrets))?;
        }
        replace_file(&secrets.join(name), text, key)?;
    }
    let store = Moves::of(config).store(notice)?;
    let store = store.with_files(|path| Path::new(SECRETS).join(path.file_name().unwrap_or_default()));
    let text = format!(
        "{}{}{}",
        &text[..span.start],
        Value::String(store.url()),
        &text[span.end..]
    );
    replace_file(&file.canonicalize().map_err(at(&file))?, &text, &file)?;
    // `quorate invite` would pass on those of an earlier move.
    for name in ["store.key", "store-1.pem", "store-2.pem", "store-3.pem"] {
        if notice.files.iter().all(|(needed, _)| needed != name) {
            let _ = fs::remove_file(secrets.join(name)); // usually there is none
        }
    }
    Ok(file)
}

/// The store that this node's member serves. `quorate db move` begins one before the machine is in it.
pub fn store_of(config: &Config) -> Option<Url> {
    match &config.cluster.store {
        Store::Etcd(url) => Some(url.clone()),
        _ => Some(super::target::announced(config).next()?.1),
    }
}
