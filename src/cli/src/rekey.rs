//! `quorate key generate` and `key change`. The operator carries the new keys to each host: a thief of the old ones could pose as a host.

use std::fmt;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use quorate_guest::config::Store;
use quorate_membership::rekey::{Answer, Effect, effect, may_change};
use quorate_recorder::site::Site;
use quorate_store::etcd::status::survey;
use quorate_store::etcd::url::Url;
use quorate_store::member::former_keys;

use crate::in_force::unfinished_move;
use crate::install::{at, replace_file};
use crate::output::print;
use crate::services::{self, MEMBER, NODE, RECORDER};
use crate::waiting::{poll, runtime};
use crate::{Exit, Failure, init};

const PREFIX: &str = "quorate-keys1";
/// The member of the host before this one is back by then.
const RESTARTS_WITHIN: Duration = Duration::from_secs(10);

/// Arguments of `key change`.
#[derive(Debug, Args)]
pub(crate) struct ChangeArgs {
    /// Go on although a host does not answer
    #[arg(long)]
    force: bool,
}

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
        let line = line.trim_start_matches('\u{feff}').trim();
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

fn file_text(key: &[u8; 32]) -> String {
    hex::encode(key) + "\n"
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

pub(crate) fn generate(site: &Site) -> Result<(), Failure> {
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
    print(text.as_bytes())
}

pub(crate) fn change(arguments: &ChangeArgs, site: Site) -> Result<(), Failure> {
    check_possible(&site)?;
    let keys = read_keys(&site)?;
    let (site, mut next) = (
        runtime()?.block_on(site.updated())?,
        "do the same on each other host\n".to_owned(),
    );
    if let Store::Etcd(url) = &site.store {
        if let Some(others) = ask_others(&site, url, &keys.store)? {
            next = judge(&others, arguments.force)?;
        }
        let (file, text) = former_keys(url)?;
        replace_file(&file, &text, &url.key_file)?;
        replace_key(&url.key_file, &keys.store)?;
    }
    if let Some((config, key)) = site.node.as_ref().zip(keys.cluster) {
        replace_key(&config.cluster.key_file, &key)?;
    }
    let has_member = site.members().iter().any(|it| it.name == site.host);
    let own = [
        site.node.as_ref().map(|_| NODE),
        has_member.then_some(MEMBER),
        Some(RECORDER),
    ];
    services::restart(&site, &Vec::from_iter(own.into_iter().flatten()))?;
    print(format!("this host has the new keys\n{next}").as_bytes())
}

fn read_keys(site: &Site) -> Result<Keys, Failure> {
    let line = init::read_secret_line("this host's line").map_err(at(Path::new("standard input")))?;
    let what = match Keys::parse(&line) {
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

fn replace_key(file: &Path, key: &[u8; 32]) -> Result<(), Failure> {
    Ok(replace_file(
        &file.canonicalize().map_err(at(file))?,
        &file_text(key),
        file,
    )?)
}

/// To which key each other member answers. `None`: this host has the `new` one already, and so cannot try the former one.
fn ask_others(site: &Site, url: &Url, new: &[u8; 32]) -> Result<Option<Vec<(String, Answer)>>, Failure> {
    if quorate_host::text::read(&url.key_file).map_err(at(&url.key_file))? == file_text(new) {
        return Ok(None);
    }
    let mut file = tempfile::tempfile_in(url.key_file.with_file_name(".")).map_err(at(&url.key_file))?;
    file.write_all(file_text(new).as_bytes()).map_err(at(&url.key_file))?;
    let key_file = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
    let [former, new] = [
        url.clone(),
        Url {
            key_file,
            ..url.clone()
        },
    ]
    .map(|it| it.to_string());
    let runtime = runtime()?;
    let ask = || {
        let (former, new) = runtime
            .block_on(async { tokio::try_join!(survey(&former, &site.machine), survey(&new, &site.machine)) })?;
        let answer = |address| match [&new, &former].map(|all| all.iter().any(|it| it.address == address)) {
            [true, _] => Answer::New,
            [_, true] => Answer::Former,
            _ => Answer::Neither,
        };
        let others = url.members.iter().filter(|it| it.name != site.host);
        Ok(Vec::from_iter(others.map(|it| (it.name.clone(), answer(it.address)))))
    };
    let is_whole = |all: &Vec<(String, Answer)>| all.iter().all(|it| it.1 != Answer::Neither);
    poll(RESTARTS_WITHIN, || ask().ok().filter(is_whole))
        .map_or_else(ask, Ok)
        .map(Some)
}

/// Returns what the operator has to know afterwards.
fn judge(others: &[(String, Answer)], is_forced: bool) -> Result<String, Failure> {
    let names = |fits: fn(Answer) -> bool| {
        Vec::from_iter(others.iter().filter(|it| fits(it.1)).map(|it| it.0.as_str())).join(", ")
    };
    let (answers, rest) = (
        Vec::from_iter(others.iter().map(|it| it.1)),
        names(|it| it != Answer::New),
    );
    if !is_forced && !may_change(&answers) {
        let what = format!(
            "neither the present key nor the new one reaches {}",
            names(|it| it == Answer::Neither)
        );
        let fix = "start, remove or replace that host, and use the lines of one `quorate key generate` everywhere; --force goes on anyway";
        return Err(Failure::unchanged(Exit::Temporary, what, fix));
    }
    Ok(match effect(&answers) {
        _ if rest.is_empty() => "so have all other members of the store\n".to_owned(),
        Effect::LeftOut => format!("the guest runs without this host until most have them: go on with {rest}\n"),
        Effect::Paused => format!("the guest is paused until most hosts have them: go on at once with {rest}\n"),
        Effect::Moved => format!("most hosts have them, and the guest runs on those: go on with {rest}\n"),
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
