//! `quorate drill`: each host in turn stands still without a warning, while a client pings the guest.
//!
//! A node and a member go on by themselves afterwards, so nothing depends on this process living to the end.

mod client;
mod target;

use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU16;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_membership::report::MemberState;
use quorate_membership::survey::{StoreKind, Survey};
use quorate_node::admin::drill::{Consent, DrillRequest};
use quorate_node::admin::{AdminError, Client, NodeState, Status};
use quorate_protocol::drill::{BEGINS_WITHIN, HOLD, OUTAGE};
use quorate_recorder::site::Site;
use quorate_recorder::survey::Seen;
use quorate_store::etcd::status::MemberStatus;
use quorate_store::recorders::Hosts;
use serde::Serialize;
use tokio::runtime::Runtime;

use super::{Exit, Failure};
use crate::report::{note, step};
use crate::waiting::runtime;
use target::{Target, describe, refuse_other_address};

const LOOK_EVERY: Duration = Duration::from_millis(20);
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A node that has missed much of a busy guest may have to load a checkpoint.
const BACK_WITHIN: Duration = Duration::from_secs(300);
/// After so long it says what it waits for.
const TELL_AFTER: Duration = Duration::from_secs(3);
/// Answers that were under way hide so much of an outage in which nobody has taken over.
const UNDER_WAY: Duration = Duration::from_millis(250);
const FIX_FIRST: &str = "`quorate status` and `quorate check` say more";

/// The options of `quorate drill`.
pub struct Options {
    /// `None`: the guest's first one that answers.
    pub address: Option<IpAddr>,
    /// SYNs go there instead of pings.
    pub port: Option<NonZeroU16>,
    /// No step is reported.
    pub quiet: bool,
}

/// Scripts read these keys.
#[derive(Serialize)]
pub struct Outcome {
    address: IpAddr,
    port: Option<u16>,
    outage_ms: u128,
    hosts: Vec<Turn>,
}

#[derive(Serialize)]
struct Turn {
    host: String,
    roles: Vec<&'static str>,
    gap_ms: u128,
    /// The guest has answered during the outage.
    served: bool,
    /// From the end of the outage until all was well again. `None`: it has not come to that.
    back_ms: Option<u128>,
}

struct Drill<'a> {
    site: &'a Site,
    socket: &'a Path,
    runtime: Runtime,
    hosts: Hosts,
    id: u64,
    rounds: u32,
}

/// Runs on a node's host. `tell` gets the outcome, also if a host has failed the drill.
pub fn drill(
    arguments: &Options,
    site: &Site,
    tell: impl FnOnce(&Outcome) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let config = site.node.as_deref().expect("a witness leads no drill");
    let say = |line: String| if arguments.quiet { Ok(()) } else { step(line + "\n") };
    arguments
        .address
        .map_or(Ok(()), |address| refuse_other_address(address, config, &[]))?;
    let mut drill = Drill::new(site, &config.admin.socket)?;
    let refused = |why| Failure::unchanged(Exit::Temporary, format!("a drill is not safe now: {why}"), FIX_FIRST);
    drill.status()?.map_err(refused)?;
    let (_, bridged) = drill.ask(None)?;
    let mut status = drill.status()?.map_err(refused)?;
    let target = Target::find(arguments, (config, &status), &bridged)?;
    refuse_other_address(target.ping.to, config, &drill.ask(None)?.1)?; // a bridged guest has just used it
    let (ping, seconds) = (target.ping, OUTAGE.as_secs());
    let what = match site.members().is_empty() {
        false => "Each host's node and member of the store stop",
        true => "Each node, but not the database, stops",
    };
    say(format!(
        "{what} for {seconds} s in turn, while this host sends {}.\nEach outage ends by itself, also if you interrupt this command.",
        describe(ping.to, ping.port)
    ))?;

    let (mut left, mut hosts, mut failure) = (hosts(&status), Vec::new(), None);
    while failure.is_none() && !left.is_empty() {
        let speaker = left.iter().position(|host| status.speaker.as_ref() == Some(host));
        match drill.take_out(left.remove(speaker.unwrap_or(0)), &target, &mut status) {
            Ok((turn, why)) => {
                say(turn.line())?;
                failure = turn.failure(why);
                hosts.push(turn);
            }
            Err(refusal) if hosts.is_empty() => return Err(refusal),
            Err(refusal) => failure = Some(refusal.after("the drill has ended early")),
        }
    }
    let longest_ms = hosts.iter().map(|turn| turn.gap_ms).max().unwrap_or_default();
    tell(&Outcome {
        address: ping.to,
        port: ping.port,
        outage_ms: OUTAGE.as_millis(),
        hosts,
    })?;
    failure.map_or(Ok(()), Err)?;
    say(format!(
        "The guest survived the failure of each host. The longest gap was {longest_ms} ms."
    ))
}

impl<'a> Drill<'a> {
    fn new(site: &'a Site, socket: &'a Path) -> Result<Drill<'a>, Failure> {
        let failed = |error| Failure::new(Exit::Temporary, format!("cannot get random bytes: {error}"), "");
        Ok(Drill {
            site,
            socket,
            runtime: runtime()?,
            hosts: site.hosts()?,
            id: getrandom::u64().map_err(failed)?,
            rounds: 0,
        })
    }

    fn node(&self) -> Result<Client, AdminError> {
        Client::connect(self.socket)
    }

    /// The status, or why no host may fail now.
    fn status(&self) -> Result<Result<Status, String>, Failure> {
        let Seen { status, survey } = self.runtime.block_on(Seen::now(self.site, &self.hosts));
        let mut whole = status.map_or_else(|| self.node()?.status(), Ok)?;
        let Some(survey) = survey else {
            return Ok(Err("this host's node has not answered in time".to_owned()));
        };
        whole.store_members = MemberStatus::all_of(&survey);
        Ok(obstacle(&whole, survey).map_or(Ok(whole), Err))
    }

    /// Gets the consent of all nodes to an outage of `node`, which then begins. Returns when it was asked for, and the guest's addresses.
    fn ask(&mut self, node: Option<&String>) -> Result<(Instant, Vec<Ipv4Addr>), Failure> {
        // At first, a drill may just have ended, or a node have started. A later round must not wait: its status would get old.
        let until = Instant::now() + if self.rounds == 0 { HOLD } else { Duration::ZERO };
        loop {
            self.rounds += 1;
            let request = DrillRequest {
                drill: self.id,
                number: self.rounds,
                node: node.cloned(),
            };
            let asked_at = Instant::now();
            match self.node()?.drill(&request) {
                Ok(Consent::Given { addresses }) => return Ok((asked_at, addresses)),
                Ok(Consent::Withheld(_)) if asked_at < until => std::thread::sleep(CHECK_EVERY),
                Ok(Consent::Withheld(nodes)) => {
                    let what = format!("not all nodes agree to an outage: {} refused", nodes.join(", "));
                    let fix =
                        "if somebody else runs a drill, wait for its end; otherwise see `quorate status` on each host";
                    return Err(Failure::unchanged(Exit::Temporary, what, fix));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Also returns what is wrong if the host has not come back. Otherwise it renews the `status`.
    fn take_out(&mut self, host: String, target: &Target, status: &mut Status) -> Result<(Turn, String), Failure> {
        let (roles, is_own) = (roles(status, &host), host == status.node);
        let (asked_at, _) = self.ask(status.nodes.iter().map(|it| &it.node).find(|it| **it == host))?;
        let ends_at = Instant::now() + OUTAGE;
        if is_own {
            target.pinger.go_outside(true);
        }
        if !self.site.members().is_empty() {
            let paused = match asked_at.elapsed() < BEGINS_WITHIN {
                true => self
                    .runtime
                    .block_on(self.hosts.pause(&host))
                    .map_err(|it| it.to_string()),
                false => Err("this command was held up".to_owned()),
            };
            let fix = "look at `quorate status`, and run the drill again when that member answers";
            let failed = |why| {
                Failure::new(
                    Exit::Temporary,
                    format!("the member {host} has not stopped: {why}"),
                    fix,
                )
            };
            paused.map_err(failed)?;
        }
        while Instant::now() < ends_at {
            if !is_own {
                target.follow(&self.node()?.status()?);
            }
            std::thread::sleep(LOOK_EVERY);
        }
        let served = target.pinger.longest_gap_after(asked_at) + UNDER_WAY < OUTAGE;
        let back = self.wait_well(target, ends_at);
        if target.pinger.was_held_up() {
            let what = "this command was suspended, so it has measured nothing";
            return Err(Failure::new(Exit::Temporary, what, "run it again"));
        }
        let turn = Turn {
            host,
            roles,
            gap_ms: target.pinger.longest_gap_after(asked_at).as_millis(),
            served,
            back_ms: back.as_ref().ok().map(|(_, after)| after.as_millis()),
        };
        Ok((turn, back.map(|(well, _)| *status = well).err().unwrap_or_default()))
    }

    /// Waits until all has been well for a second: the host's return may disturb the others. Also returns when that began, after `since`.
    fn wait_well(&self, target: &Target, since: Instant) -> Result<(Status, Duration), String> {
        let (mut well_since, mut told) = (None, String::new());
        loop {
            let before = Instant::now();
            while before.elapsed() < CHECK_EVERY {
                if let Ok(status) = self.node().and_then(Client::status) {
                    target.follow(&status);
                }
                std::thread::sleep(LOOK_EVERY);
            }
            let status = self.status().unwrap_or_else(|failure| Err(failure.what().to_owned()));
            let answers = target.pinger.has_answer_after(before);
            match status.and_then(|status| answers.then_some(status).ok_or("the guest does not answer".to_owned())) {
                Ok(status) => {
                    let at = *well_since.get_or_insert_with(Instant::now);
                    if at.elapsed() >= Duration::from_secs(1) {
                        return Ok((status, at - since));
                    }
                }
                Err(why) if since.elapsed() >= BACK_WITHIN => return Err(why),
                Err(why) => {
                    if since.elapsed() >= TELL_AFTER && std::mem::replace(&mut told, why) != told {
                        note(format!("  waiting: {told}"));
                    }
                    well_since = None;
                }
            }
        }
    }
}

/// Why the machine may not bear the loss of a host.
fn obstacle(status: &Status, survey: Survey) -> Option<String> {
    // A drill stops only the nodes, and leaves a file alone.
    let is_exposed = survey.tolerance.spare_hosts < 1 && survey.store != StoreKind::File;
    Some(match status.nodes.iter().find(|it| it.state != NodeState::Ready) {
        Some(it) => format!("node {} is {}", it.node, it.state),
        None if status.nodes.len() < 2 => "the machine has only one node".to_owned(),
        None if !status.store_available => "the store is not available".to_owned(),
        None if is_exposed || !survey.tolerance.reasons.is_empty() => survey.tolerance.summary,
        None if status.upgrade.trial.is_some() => "an upgrade or a change of settings is under way".to_owned(),
        None => format!(
            "no probe reaches node {}",
            status.paths.iter().find(|path| path.reached == Some(false))?.node
        ),
    })
}

/// The nodes, and then the witnesses.
fn hosts(status: &Status) -> Vec<String> {
    let witnesses = status.store_members.iter().filter(|member| member.is_witness);
    let nodes = status.nodes.iter().map(|it| it.node.clone());
    nodes.chain(witnesses.map(|it| it.member.clone())).collect()
}

fn roles(status: &Status, host: &String) -> Vec<&'static str> {
    let member = status.store_members.iter().find(|it| it.member == *host);
    let all = [
        ("speaker", status.speaker.as_ref() == Some(host)),
        ("sequencer", status.sequencer.as_ref() == Some(host)),
        ("store leader", member.is_some_and(|it| it.state == MemberState::Leader)),
        ("witness", member.is_some_and(|it| it.is_witness)),
    ];
    all.into_iter().filter(|it| it.1).map(|it| it.0).collect()
}

impl Turn {
    fn line(&self) -> String {
        let roles = match self.roles.is_empty() {
            true => String::new(),
            false => format!(" ({})", self.roles.join(", ")),
        };
        let back = |ms: u128| format!("; all was well {:.1} s after the outage", ms as f64 / 1000.0);
        let back = self.back_ms.map(back).unwrap_or_default();
        format!("  without {}{roles}: a gap of {} ms{back}", self.host, self.gap_ms)
    }

    /// `why`: it has not come back.
    fn failure(&self, why: String) -> Option<Failure> {
        let (host, seconds) = (&self.host, BACK_WITHIN.as_secs());
        let what = match (self.served, self.back_ms) {
            (_, None) => format!("the drill has failed: {seconds} s after the outage of {host}, {why}"),
            (false, _) => format!("the drill has failed: the guest has not answered without {host}"),
            (true, Some(_)) => return None,
        };
        let fix = "run `quorate check` on the other hosts, and read their journals";
        Some(Failure::new(Exit::Temporary, what, fix))
    }
}
