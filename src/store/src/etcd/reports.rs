//! Asks the members for their hosts' [reports](quorate_membership::report). None of this needs a quorum.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_membership::report::{HostReport, MemberReport, MemberState, Trouble};
use quorate_membership::survey::{StoreKind, Survey};
use quorate_membership::version::Version;
use quorate_membership::{Host, Rank, Report, Roster};
use quorate_protocol::log::LogError;
use tokio::time::Instant;

use super::client::Client;
use super::service::{Request, exchange, request};
use super::status::{MemberStatus, Reported};
use super::url::{Member, Url};
use super::{Etcd, health};
use crate::rpc::channel::framed;
use crate::rpc::{Refusal, encode, is_too_old};

const ANSWER_WITHIN: Duration = Duration::from_millis(1500);

/// When the members try their paths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Paths {
    /// Every few seconds.
    Usual,
    /// Also now, because a command is about to rely on them. A later report has the result.
    Again,
}

/// The question that members of all releases answer. If a member asks, they learn `from` whom.
async fn ask_member(
    client: &Client,
    member: usize,
    machine: &str,
    from: Option<(SocketAddr, Rank)>,
) -> Result<MemberReport, Refusal> {
    let machine = machine.to_owned();
    let asked = Request::Report {
        machine: machine.clone(),
        from,
    };
    let reported = match request::<Reported>(client, member, &asked, ANSWER_WITHIN).await {
        answer if is_too_old(&answer) => {
            let asked = Request::Status { machine };
            request::<MemberStatus>(client, member, &asked, ANSWER_WITHIN)
                .await?
                .into()
        }
        reported => reported?,
    };
    Ok(reported.into())
}

async fn ask_host(client: &Client, member: usize, machine: &str, paths: Paths) -> Result<HostReport, Refusal> {
    let asked = Request::HostReport {
        machine: machine.to_owned(),
        tries_paths: paths == Paths::Again,
    };
    let (asked, until) = (framed(&encode(&asked)), Instant::now() + ANSWER_WITHIN);
    let ask = || exchange::<()>(client, member, asked.clone(), until - Instant::now());
    // A member drops its connections when the roster changes, and accepts new ones at once.
    let answer = match ask().await {
        Err(first) if Instant::now() < until => ask().await.map_err(|_| first),
        answer => answer,
    };
    let whole = match answer {
        answer if is_too_old(&answer) => None,
        answer => serde_json::from_slice(&answer?.1).ok(),
    };
    let report = match whole {
        Some(report) => report,
        None => HostReport {
            member: Some(ask_member(client, member, machine, None).await?),
            ..HostReport::default()
        },
    };
    Ok(HostReport {
        host: client.name(member).to_owned(),
        ..report
    })
}

/// One for each member of the client's URL.
async fn ask_all(client: &Client, machine: &str, paths: Paths) -> Vec<HostReport> {
    let hosts = client.url().hosts();
    let answers = join_all((0..hosts.len()).map(|member| ask_host(client, member, machine, paths))).await;
    let members = || answers.iter().flatten().flat_map(|report| &report.member);
    let roster = newest_roster(members()).unwrap_or_default();
    let voters = Survey::of(
        StoreKind::BuiltIn,
        answers.iter().flatten().cloned().collect(),
        Vec::new(),
    );
    let of_silent = |host: &Host, refusal: &Refusal| match voters.voters() {
        _ if roster.has_moved(host) => MemberReport {
            fault: Some(Trouble::Moved.to_string()),
            trouble: Some(Trouble::Moved),
            ..MemberReport::default()
        },
        voters if !voters.is_empty() && !voters.contains(&host.0) => MemberReport {
            state: MemberState::NotJoined,
            ..MemberReport::default()
        },
        _ => MemberReport {
            fault: Some(refusal.to_string()),
            ..MemberReport::default()
        },
    };
    let report = |(answer, host): (Result<HostReport, Refusal>, &Host)| {
        answer.unwrap_or_else(|refusal| HostReport {
            host: host.0.clone(),
            member: Some(of_silent(host, &refusal)),
            node: None,
        })
    };
    answers.into_iter().zip(&hosts).map(report).collect()
}

pub(crate) async fn survey(client: &Client, machine: &str, paths: Paths) -> Survey {
    let (reports, health) = tokio::join!(ask_all(client, machine, paths), health::nearest(client));
    Survey::of(StoreKind::BuiltIn, reports, health)
}

/// The survey of what the members of the store at `url` say now.
///
/// # Errors
/// The URL or the key is of no use.
pub async fn of_members(url: &str, machine: &str) -> Result<Survey, LogError> {
    Ok(survey(&Client::of(url)?, machine, Paths::Usual).await)
}

impl Etcd {
    /// One for each member.
    pub async fn reports(&self) -> Vec<HostReport> {
        ask_all(&self.client, &self.machine, Paths::Usual).await
    }
}

/// What a controller needs of the members that answer. If a member asks, they learn `from` whom.
pub(crate) async fn ranks(client: &Client, machine: &str, from: Option<(SocketAddr, Rank)>) -> Vec<Report> {
    let report = async |member| {
        let reported = ask_member(client, member, machine, from).await.ok()?;
        Some(Report {
            address: client.url().members[member].address,
            rank: reported.rank,
            is_up: reported.state.is_up(),
            version: Version::parse(&reported.version),
            is_recovering: reported.is_recovering,
        })
    };
    let all = join_all((0..client.url().members.len()).map(report)).await;
    all.into_iter().flatten().collect()
}

/// What the members of the store at `url` tell each other's controllers.
///
/// # Errors
/// The URL or the key is of no use.
pub async fn ranks_at(url: &str, machine: &str) -> Result<Vec<Report>, LogError> {
    Ok(ranks(&Client::of(url)?, machine, None).await)
}

/// The names of the members that run release 0.2.0, and of those that do not answer.
///
/// # Errors
/// The URL or the key is of no use.
pub async fn outdated(url: &str, machine: &str) -> Result<[Vec<String>; 2], LogError> {
    let (client, machine, from) = (Client::of(url)?, machine.to_owned(), None);
    let asked = Request::Report { machine, from };
    let members = 0..client.url().members.len();
    let answers = join_all(members.map(|member| request::<Reported>(&client, member, &asked, ANSWER_WITHIN))).await;
    let mut names = [Vec::new(), Vec::new()];
    for (member, answer) in answers.iter().enumerate().filter(|(_, answer)| answer.is_err()) {
        names[usize::from(!is_too_old(answer))].push(client.name(member).to_owned());
    }
    Ok(names)
}

fn newest_roster<'a>(members: impl Iterator<Item = &'a MemberReport>) -> Option<Roster> {
    let working = members.filter(|member| member.state.is_up());
    Some(working.max_by_key(|it| (it.rank, it.roster.entry))?.roster.clone())
}

/// The roster that the members at `url` follow; `None`: none of them has a quorum.
///
/// # Errors
/// The key is of no use.
pub async fn roster(url: &Url, machine: &str) -> Result<Option<Roster>, LogError> {
    let client = Client::new(url.clone(), None)?;
    let answers = join_all((0..url.members.len()).map(|member| ask_member(&client, member, machine, None))).await;
    Ok(newest_roster(answers.iter().flatten()))
}

/// The `url` of a `witness` with the members that it knows now. No change of the nodes rewrites its file.
///
/// # Errors
/// The key is of no use.
pub async fn present_url(witness: &str, mut url: Url, machine: &str) -> Result<Url, LogError> {
    if let Some(own) = url.position(witness)
        && let Ok(MemberReport { roster, .. }) = ask_member(&Client::of(&url.to_string())?, own, machine, None).await
        && roster.members.contains(&url.hosts()[own])
    {
        url.members = Vec::from_iter(
            roster
                .members
                .into_iter()
                .map(|(name, address)| Member { name, address }),
        );
    }
    Ok(url)
}
