//! `quorate node readdress`: carries out the steps of [`quorate_membership::readdress`].

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_guest::settings::{Store, read_table, spelling};
use quorate_membership::Host;
use quorate_membership::readdress::{Action, Facts, Refusal, plan};
use quorate_membership::survey::Survey;
use quorate_node::admin;
use quorate_node::admin::waits::waits_for;
use quorate_protocol::log::LogError;
use quorate_recorder::site::Site;
use quorate_store::etcd::url::{Member, Url};
use quorate_store::{Etcd, Missing};
use toml::Table;

use super::{Change, ChangeOptions};
use super::{majority, minority};
use crate::neighbours::{self, Claims};
use crate::operator::OperatorKey;
use crate::report::step;
use crate::services::{self, MEMBER, NODE, RECORDER};
use crate::waiting::{poll, runtime};
use crate::{Exit, Failure, survey, wait};

/// A member that has just been restarted finds its quorum in twice this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);

/// A node that has just ended its main loop, for a cutover or a reload, answers again by then.
const RETURNS_WITHIN: Duration = Duration::from_secs(10);

/// `file`: the settings of this host's node or witness.
pub fn readdress(file: &Path, hosts: &[String], operator: &OperatorKey) -> Result<(), Failure> {
    let load = || Ok::<_, Failure>(runtime()?.block_on(Site::load(file)?.updated())?);
    let mut site = load()?;
    let before = site.peers();
    let moves = Result::<Vec<Host>, _>::from_iter(hosts.iter().map(|text| parse(text, &site, &before)))?;
    written(&site, &moves)?; // before anything has changed
    let facts = gather(
        &site,
        moves
            .iter()
            .filter(|it| !before.contains(it))
            .map(|it| it.0.clone())
            .collect(),
    )?;
    let (actions, mut has_quorum) = (plan(&facts).map_err(explain)?, true);
    for action in actions {
        match action {
            Action::Wait => wait::until_bearable(&site)?,
            Action::Log => change_settings(&site, &moves, operator)?,
            // A node may announce the same at this moment, and a witness may have yet to learn where the nodes are.
            Action::Announce => has_quorum = announce(&site, &moves)? || announce(&load()?, &moves)?,
            Action::File => {
                let (path, table) = written(&load()?, &moves)?;
                if read_table(&path)? != table {
                    let old = minority::save(&path, &table)?;
                    step(format!(
                        "{} has the new addresses; the former file is {}\n",
                        path.display(),
                        old.display()
                    ))?;
                }
                site = Site::load(file)?;
            }
            Action::RestartMember if is_down(members(&site, survey::of_members)?.as_ref(), &site.host) => {
                services::restart(&site, &[MEMBER, RECORDER])?;
            }
            Action::RestartNode if site.node.is_some() => services::restart(&site, &[NODE])?,
            Action::RestartMember | Action::RestartNode => {}
        }
    }
    step(next_step(&facts, has_quorum))
}

fn gather(site: &Site, moving: Vec<String>) -> Result<Facts, Failure> {
    let survey = members(site, survey::of_settled_members)?;
    // A node that has just lost its address still counts as ready.
    let is_gone = |name: &str| moving.iter().any(|it| it == name) && is_down(survey.as_ref(), name);
    let ask = || {
        let socket = &site.node.as_ref()?.admin.socket;
        let answer = || admin::client::status(socket).ok();
        let is_awaited = || waits_for(socket).is_some() && !is_down(survey.as_ref(), &site.host);
        poll(RETURNS_WITHIN, || {
            answer().map(Some).or_else(|| (!is_awaited()).then_some(None))
        })?
    };
    let status = majority::known(ask, is_gone)?;
    let has_majority = status.is_some_and(|it| {
        let following = it.nodes.iter().filter(|it| it.state.follows() && !is_gone(&it.node));
        it.readiness.votes() && !is_gone(&site.host) && 2 * following.count() > it.nodes.len()
    });
    Ok(Facts {
        own: site.host.clone(),
        moving,
        has_majority,
        hosts: survey.as_ref().map_or(Vec::new(), Survey::of_store),
    })
}

fn parse(text: &str, site: &Site, hosts: &[Host]) -> Result<Host, Failure> {
    let names = Vec::from_iter(hosts.iter().map(|it| it.0.as_str())).join(", ");
    let usage =
        |what: String| Failure::unchanged(Exit::Usage, what, format!("write NAME=ADDRESS, with one of {names}"));
    let (name, address) = text
        .split_once('=')
        .ok_or_else(|| usage(format!("{text:?} has no address")))?;
    let former = hosts
        .iter()
        .find(|it| it.0 == name)
        .ok_or_else(|| usage(format!("the machine has no host {name:?}")))?;
    let peer = spelling::address(address, former.1.port()).map_err(usage)?;
    if name == site.host && !crate::neighbours::is_own(peer.ip()) {
        let what = format!("this host is {name}, and lacks the address {}", peer.ip());
        return Err(Failure::unchanged(
            Exit::Usage,
            what,
            "give it that address first; it may have both for a while",
        ));
    }
    if Claims::of(site).has_guest_at(peer.ip()) {
        return Err(usage(format!("{} is an address of the guest", peer.ip())));
    }
    neighbours::check(&site.machine, &Claims::of_host(peer), &Claims::of_host(former.1))?;
    Ok((name.to_owned(), peer))
}

/// This host's file, and its new contents.
fn written(site: &Site, moves: &[Host]) -> Result<(PathBuf, Table), Failure> {
    if site.node.is_some() {
        return Ok((
            minority::own_table(&site.file)?.0,
            minority::readdressed(&site.file, moves)?,
        ));
    }
    let mut table = read_table(&site.file)?;
    minority::set_members(&mut table, site.members(), moves)?;
    Ok((site.file.clone(), table))
}

/// `None`: the machine has another store.
fn members(site: &Site, ask: fn(&Url, &str) -> Result<Survey, Failure>) -> Result<Option<Survey>, Failure> {
    let Store::Etcd(url) = &site.store else { return Ok(None) };
    ask(url, &site.machine).map(Some)
}

/// Whether the host called `name` has a member that does not work.
fn is_down(survey: Option<&Survey>, name: &str) -> bool {
    survey
        .and_then(|survey| survey.member(name))
        .is_some_and(|member| !member.state.is_up())
}

fn change_settings(site: &Site, moves: &[Host], operator: &OperatorKey) -> Result<(), Failure> {
    let arguments = ChangeOptions::by(operator);
    let mut change = Change::begin(&arguments, || Ok(site.file.clone()))?;
    let (mut settings, witnesses) = (change.present.clone(), super::facts::witnesses(&change));
    if witnesses
        .iter()
        .any(|old| moves.iter().any(|new| new.0 == old.0 && new.1 != old.1))
    {
        settings = settings.with_witnesses(witnesses);
    }
    change.likely_cause = Some("a host that runs needs its new address first".to_owned());
    let changed = change.make(minority::with_addresses(settings, &site.store, moves)?, Path::new(""))?;
    step(changed.summary())
}

/// Returns false if the store has no quorum.
fn announce(site: &Site, moves: &[Host]) -> Result<bool, Failure> {
    let Store::Etcd(url) = &site.store else { return Ok(true) };
    let announced = async || {
        let store = Etcd::open(&url.to_string(), &site.machine, ANSWER_WITHIN, Missing::Refuse).await?;
        for (name, peer) in moves.iter().filter(|it| url.position(&it.0).is_some()) {
            let Member { name, address } = Member::beside(name, *peer);
            if !store.roster().await?.members.contains(&(name.clone(), address)) {
                store.readdress(&name, address).await?;
            }
        }
        Ok(())
    };
    match runtime()?.block_on(announced()) {
        Err(LogError::Unavailable(_)) => Ok(false),
        announced => Ok(announced.map(|()| true)?),
    }
}

fn next_step(facts: &Facts, has_quorum: bool) -> String {
    match (facts.has_majority, facts.moving.iter().find(|it| **it != facts.own)) {
        (true, None) => "the former address is no longer needed\n".to_owned(),
        (true, Some(other)) => format!("unless you have done so, run the same command on {other}\n"),
        _ if has_quorum => "unless you have done so, run the same command on another node's host\n".to_owned(),
        _ => "the store has no quorum: run the same command on all other hosts, and then `quorate db recover` on one node's host\n".to_owned(),
    }
}

fn explain(refusal: Refusal) -> Failure {
    let (exit, what, fix) = match refusal {
        Refusal::OneAtATime => (
            Exit::Usage,
            "the machine still runs at the former addresses".to_owned(),
            "name one host at a time",
        ),
        Refusal::Needed(why) => (
            Exit::Temporary,
            format!("the store would stop ({})", why.join("; ")),
            "first start or replace these hosts",
        ),
        Refusal::StillThere(name) => (
            Exit::Temporary,
            format!("{name} still works at its former address"),
            "run this command there, or on a host whose node serves",
        ),
    };
    Failure::unchanged(exit, what, fix)
}
