//! `quorate key generate` and `key change`. The operator carries the new keys to each host: a thief of the old ones could pose as a host.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs};

use quorate_guest::settings::Store;
use quorate_history::request::Request;
use quorate_membership::rekey::{self, Ring};
use quorate_recorder::site::Site;
use quorate_store::keys::{self, former_file};
use quorate_store::{Finding, Verdict};

use crate::fate::unfinished_move;
use crate::install::{at, replace_file};
use crate::report::{note, step};
use crate::services::{self, MEMBER, NODE, RECORDER};
use crate::waiting::{poll, runtime};
use crate::{Exit, Failure, init, wait};

const PREFIX: &str = "quorate-keys1";
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// The services of the host before this one answer again by then.
const RESTARTS_WITHIN: Duration = Duration::from_secs(10);
const FINISH: &str = "when all hosts have the new keys, run `quorate key change --finish` on one after the other";

/// Their text is one line, with a checksum.
#[derive(PartialEq)]
struct Keys {
    machine: String,
    store: [u8; 32],
    /// A witness does not get it.
    cluster: Option<[u8; 32]>,
}

impl fmt::Display for Keys {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = String::from_iter([self.store].into_iter().chain(self.cluster).map(hex::encode));
        let text = format!("{PREFIX}_{}_{keys}", self.machine);
        write!(to, "{text}_{}", &blake3::hash(text.as_bytes()).to_hex()[..8])
    }
}

impl Keys {
    fn parse(line: &str) -> Option<Keys> {
        let line = quorate_host::text::decode(line.as_bytes()).ok()?;
        let line = line.trim();
        let [PREFIX, machine, keys, _] = Vec::from_iter(line.split('_'))[..] else {
            return None;
        };
        let bytes = hex::decode(keys).ok()?;
        let (store, cluster) = bytes.split_first_chunk()?;
        let keys = Keys {
            machine: machine.to_owned(),
            store: *store,
            cluster: cluster.try_into().ok(),
        };
        (keys.to_string() == line).then_some(keys)
    }
}

fn check_possible(site: &Site) -> Result<(), Failure> {
    if site.node.as_ref().is_some_and(|it| !it.cluster.has_node_keys()) {
        let what = "the nodes have no keys of their own, so the cluster's key has signed the log, and must stay";
        return Err(Failure::unchanged(
            Exit::Config,
            what,
            "restore a backup first: that gives each node a key",
        ));
    }
    unfinished_move(&site.file).map_or(Ok(()), |it| Err(Failure::unchanged(Exit::Config, it.found, it.remedy)))
}

pub fn generate(site: &Site) -> Result<String, Failure> {
    check_possible(site)?;
    let (store, cluster) = (init::new_key("")?.1, init::new_key("")?.1);
    let mut text =
        "Nothing has changed yet. Keep these lines secret, and use them on one host after the other.\n".to_owned();
    for (name, peer) in site.peers() {
        let is_node = site.node.iter().any(|it| it.cluster.node_id(&name).is_some());
        let keys = Keys {
            machine: site.machine.clone(),
            store,
            cluster: is_node.then_some(cluster),
        };
        text += &format!(
            "\nOn {name} ({}), run `quorate key change` as root, and paste:\n{keys}\n",
            peer.ip()
        );
    }
    Ok(text)
}

/// Of the store and of the cluster, as far as this host has them.
fn key_files(site: &mut Site) -> [Option<&mut PathBuf>; 2] {
    let of_store = match &mut site.store {
        Store::Etcd(url) => Some(&mut url.key_file),
        _ => None,
    };
    [of_store, site.node.as_mut().map(|it| &mut it.cluster.key_file)]
}

/// What `quorate check` says during a change.
pub fn unfinished(site: &Site) -> Option<Finding> {
    let has_former = key_files(&mut site.clone())
        .into_iter()
        .flatten()
        .any(|it| former_file(it).exists());
    has_former.then(|| {
        Finding::new(
            "keys",
            "the former keys still count on this host",
            Verdict::Look,
            FINISH,
        )
    })
}

/// Gives this host the keys of its `line`. Without one, it drops the former keys. `force`: the other hosts are not asked.
pub fn change(site: Site, line: Option<&str>, force: bool) -> Result<(), Failure> {
    check_possible(&site)?;
    let new = match line {
        None => [None, None],
        Some(line) => read_keys(&site, line).map(|keys| [Some(keys.store), keys.cluster])?,
    };
    let mut site = runtime()?.block_on(site.updated())?;
    let mut steps = Vec::new();
    for (file, new) in key_files(&mut site).into_iter().zip(new) {
        let Some(file) = file else { continue };
        let full = || {
            Failure::unchanged(
                Exit::Config,
                "this host has begun too many changes of its keys",
                "finish one of them",
            )
        };
        let ring = keys::read(file).map_err(at(file))?;
        steps.push((file.clone(), rekey::next(&ring, new).ok_or_else(full)?, ring));
    }
    if !force {
        if line.is_none() && matches!(&steps[..], [store, cluster] if store.2.len() < cluster.2.len()) {
            let why = "an interrupted change has given this host the cluster's new key, but not the store's";
            return Err(Failure::unchanged(
                Exit::Config,
                why,
                "run `quorate key change` with its line again",
            ));
        }
        check_hosts_answer(site.clone(), steps.iter().map(|it| &it.1), line.is_none())?;
        wait::until_bearable(&site)?;
    }
    // The store's key comes last, because the other hosts take it as the sign for both.
    for (file, next, ring) in steps.iter().rev() {
        rekey::writes(ring, next)
            .iter()
            .try_for_each(|ring| write(file, ring, file))?;
    }
    let has_member = site.members().iter().any(|it| it.name == site.host);
    let own = [
        site.node.as_ref().map(|_| NODE),
        has_member.then_some(MEMBER),
        Some(RECORDER),
    ];
    services::restart(&site, &Vec::from_iter(own.into_iter().flatten()))?;
    // Up to here the services have the former keys, and the empty files tell `quorate check` so.
    for former in steps.iter().filter(|it| it.1.len() == 1).map(|it| former_file(&it.0)) {
        fs::remove_file(&former).map_err(at(&former))?;
    }
    match line.is_none() {
        true if steps.iter().all(|it| it.1 == it.2) => {
            step("this host had no former keys: it has finished before, or has not got its line\n")
        }
        true => step("this host has only its newest keys\n"),
        false => step(format!("this host has the new keys beside the former ones\n{FINISH}\n")),
    }
}

fn read_keys(site: &Site, line: &str) -> Result<Keys, Failure> {
    let what = match Keys::parse(line) {
        None => "this is not a whole line with keys".to_owned(),
        Some(keys) if keys.machine != site.machine => format!("these keys are for the machine {:?}", keys.machine),
        Some(keys) if keys.cluster.is_none() && site.node.is_some() => "this is the line for the witness".to_owned(),
        Some(keys) => return Ok(keys),
    };
    Err(Failure::unchanged(
        Exit::Usage,
        what,
        "paste the line that `quorate key generate` has printed for this host",
    ))
}

/// The files get the owner and the mode of `like`.
fn write(file: &Path, ring: &Ring, like: &Path) -> Result<(), Failure> {
    let text = |keys: &[[u8; 32]]| String::from_iter(keys.iter().map(|key| hex::encode(key) + "\n"));
    let (former, file) = (former_file(file), file.canonicalize().unwrap_or(file.to_owned()));
    replace_file(&former, &text(&ring[1..]), like)?;
    Ok(replace_file(&file, &text(&ring[..1]), like)?)
}

/// Asks each host's recorder with the `rings` that this host will have. Its member or node passes that on.
fn check_hosts_answer<'a>(mut site: Site, rings: impl Iterator<Item = &'a Ring>, is_last: bool) -> Result<(), Failure> {
    crate::install::remove_leftovers(&site.file.with_file_name("."));
    let directory = tempfile::Builder::new()
        .prefix(crate::install::UNFINISHED)
        .tempdir_in(site.file.with_file_name("."))
        .map_err(at(&site.file))?;
    for (number, (file, ring)) in key_files(&mut site).into_iter().flatten().zip(rings).enumerate() {
        let like = std::mem::replace(file, directory.path().join(number.to_string()));
        write(file, ring, &like)?;
    }
    let (runtime, request) = (runtime()?, serde_json::to_vec(&Request::State).expect("it is a word"));
    let hosts = runtime.block_on(async { site.hosts() })?;
    drop(directory);
    let fault = |(at, name): (usize, &String)| {
        Some(format!(
            "{name} ({})",
            runtime.block_on(hosts.ask(at, &request, ANSWER_WITHIN)).err()?
        ))
    };
    for (name, _) in site.peers().iter().filter(|it| is_last && !hosts.names.contains(&it.0)) {
        note(format!(
            "warning: {name} has no member that could be asked; if it has not got its line, its node is cut off until then"
        ));
    }
    let mut faults = Vec::new();
    let answer = || {
        faults = hosts.names.iter().enumerate().filter_map(fault).collect();
        faults.is_empty().then_some(())
    };
    poll(RESTARTS_WITHIN, answer).ok_or_else(|| {
        let fix = match is_last {
            true => "each host must run, and must have got its line of the same `quorate key generate`",
            false => "start, remove or replace that host; --force goes on without it",
        };
        Failure::unchanged(
            Exit::Temporary,
            format!("with these keys, this host would not reach {}", faults.join(", ")),
            fix,
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_is_read() {
        for cluster in [None, Some([7; 32])] {
            let keys = Keys {
                machine: "a-door".to_owned(),
                store: [9; 32],
                cluster,
            };
            let line = keys.to_string();
            assert!(Keys::parse(&format!("\u{feff} {line}\r\n")) == Some(keys));
            for at in 0..line.len() {
                let other = if &line[at..=at] == "1" { "2" } else { "1" };
                assert!(
                    Keys::parse(&line[..at])
                        .or(Keys::parse(&[&line[..at], other, &line[at + 1..]].concat()))
                        .is_none()
                );
            }
        }
    }
}
