//! Asks the members for their hosts' [reports](quorate_membership::report). None of this needs a quorum.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_membership::report::{HostReport, MemberReport, MemberState, Trouble};
use quorate_membership::survey::{StoreKind, Survey};
use quorate_membership::version::Version;
use quorate_membership::{Host, Rank, Report, Roster};
use quorate_protocol::log::LogError;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::client::Client;
use super::service::{Request, exchange, unreadable};
use super::status::Reported;
use super::url::{Member, Url};
use super::{Etcd, health};
use crate::rpc::channel::framed;
use crate::rpc::{Refusal, encode};

const ANSWER_WITHIN: Duration = Duration::from_millis(1500);

/// When the members try their paths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Paths {
    /// Every few seconds.
    Usual,
    /// Also now, because a command is about to rely on them. A later report has the result.
    Again,
}

/// Asks a second time after a failure: a member drops its connections when the roster changes, and accepts new ones at once.
async fn ask<T: DeserializeOwned>(client: &Client, member: usize, request: &Request) -> Result<(T, Bytes), Refusal> {
    let (message, until) = (framed(&encode(request)), Instant::now() + ANSWER_WITHIN);
    let attempt = || exchange(client, member, message.clone(), until - Instant::now());
    let first = match attempt().await {
        Err(first) if Instant::now() < until => first,
        answer => return answer,
    };
    attempt()
        .await
        .map_err(|second| if second == Refusal::OtherVersion { second } else { first })
}

/// If a member asks, the other one learns `from` whom.
async fn ask_member(
    client: &Client,
    member: usize,
    machine: &str,
    from: Option<(SocketAddr, Rank)>,
) -> Result<Reported, Refusal> {
    let machine = machine.to_owned();
    Ok(ask(client, member, &Request::Report { machine, from }).await?.0)
}

async fn ask_host(client: &Client, member: usize, machine: &str, paths: Paths) -> Result<HostReport, Refusal> {
    let asked = Request::HostReport {
        machine: machine.to_owned(),
        tries_paths: paths == Paths::Again,
    };
    let ((), json) = ask(client, member, &asked).await?;
    let report = serde_json::from_slice(&json).map_err(unreadable)?;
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
    let roster = newest_roster(members().map(|it| (it.state, it.rank, &it.roster))).unwrap_or_default();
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
            is_up: reported.status.state.is_up(),
            version: Version::parse(&reported.status.version),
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

/// The names of the members that run a release before 0.5.0, and of those that do not answer.
///
/// Release 0.5.0 is the first that knows the request for a host's report. Each earlier one refuses that as a request of another version.
///
/// # Errors
/// The URL or the key is of no use.
pub async fn outdated(url: &str, machine: &str) -> Result<[Vec<String>; 2], LogError> {
    let client = Client::of(url)?;
    let members = 0..client.url().members.len();
    let answers = join_all(members.map(|member| ask_host(&client, member, machine, Paths::Usual))).await;
    let (mut outdated, mut silent) = (Vec::new(), Vec::new());
    for (member, answer) in client.url().members.iter().zip(answers) {
        match answer {
            Ok(_) => {}
            Err(Refusal::OtherVersion) => outdated.push(member.name.clone()),
            Err(_) => silent.push(member.name.clone()),
        }
    }
    Ok([outdated, silent])
}

fn newest_roster<'a>(members: impl Iterator<Item = (MemberState, Rank, &'a Roster)>) -> Option<Roster> {
    let working = members.filter(|(state, ..)| state.is_up());
    let (.., newest) = working.max_by_key(|(_, rank, roster)| (*rank, roster.entry))?;
    Some(newest.clone())
}

/// The roster that the members at `url` follow; `None`: none of them has a quorum.
///
/// # Errors
/// The key is of no use.
pub async fn roster(url: &Url, machine: &str) -> Result<Option<Roster>, LogError> {
    let client = Client::new(url.clone(), None)?;
    let answers = join_all((0..url.members.len()).map(|member| ask_member(&client, member, machine, None))).await;
    let members = answers.iter().flatten();
    Ok(newest_roster(members.map(|it| (it.status.state, it.rank, &it.roster))))
}

/// The `url` of a `witness` with the members that it knows now. No change of the nodes rewrites its file.
///
/// # Errors
/// The key is of no use.
pub async fn present_url(witness: &str, mut url: Url, machine: &str) -> Result<Url, LogError> {
    if let Some(own) = url.position(witness)
        && let Ok(Reported { roster, .. }) = ask_member(&Client::of(&url.to_string())?, own, machine, None).await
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

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::path::Path;
    use std::sync::Arc;

    use tokio::net::TcpListener;
    use tokio::sync::Semaphore;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::etcd::service::METHOD;
    use crate::etcd::url::PORT_STEP;
    use crate::rpc::serving::{HANDSHAKES_MAX, answer, serve};
    use crate::rpc::tls::Identity;

    /// Serves as a member that knows so many `requests`, and returns the member's address. `None`: it drops each connection.
    async fn member(ip: Ipv4Addr, key_file: &Path, requests: Option<u32>) -> SocketAddr {
        let listener = TcpListener::bind((ip, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port() - 2 * PORT_STEP;
        let acceptor = TlsAcceptor::from(Identity::new(key_file, Some(ip.into())).unwrap().server().unwrap());
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Some(requests) = requests else { continue };
                let reply = move |number: u32, _| {
                    std::future::ready(match number < requests {
                        true => Ok([answer(()), b"{}".to_vec()].concat()),
                        false => Err(Refusal::OtherVersion),
                    })
                };
                let permit = Arc::clone(&handshakes).acquire_owned().await.unwrap();
                tokio::spawn(serve((stream, permit), acceptor.clone(), METHOD, reply));
            }
        });
        (ip, port).into()
    }

    #[tokio::test]
    async fn a_member_of_release_0_4_is_outdated_and_one_of_release_0_5_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let key_file = directory.path().join("store.key");
        std::fs::write(&key_file, "5a".repeat(32)).unwrap();
        let mut members = Vec::new();
        for (host, name, requests) in [(2, "v0-4", Some(12)), (3, "v0-5", Some(14)), (4, "silent", None)] {
            let address = member([127, 0, 0, host].into(), &key_file, requests).await;
            members.push(format!("{name}={address}"));
        }
        let url = format!("etcd://{}?key_file={}", members.join(","), key_file.display());
        assert_eq!(outdated(&url, "door").await.unwrap(), [["v0-4"], ["silent"]]);
    }
}
