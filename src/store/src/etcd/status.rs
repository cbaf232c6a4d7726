//! What the members say of themselves, and what that means: for `quorate status`, `quorate check` and the metrics.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_membership::health::HostHealth;
use quorate_membership::tolerance::tolerance;
use quorate_membership::version::Version;
use quorate_membership::{Host, Rank, Reason, Report, Roster};
use quorate_protocol::log::LogError;
use serde::{Deserialize, Serialize};

use super::Etcd;
use super::client::Client;
use super::service::{Request, request};
use super::standing::{BEHIND_ENTRIES, finding, has_moved, spare_votes, standings, voters};
use super::url::{Member, Url};
use crate::rpc::{Refusal, is_too_old};
use crate::{Finding, Verdict};

const ANSWER_WITHIN: Duration = Duration::from_millis(1500);

/// A member's part in etcd's quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberState {
    /// It leads.
    Leader,
    /// It votes, and knows the leader.
    Follower,
    /// It runs, and does not vote yet.
    Joining,
    /// It runs, and knows no leader.
    NoQuorum,
    /// Its service runs, but its etcd does not.
    Failed,
    /// It does not answer.
    #[default]
    Unreachable,
    /// It does not answer, and the others do not count on it.
    NotJoined,
}

impl MemberState {
    /// Whether it belongs to a working quorum.
    #[must_use]
    pub fn is_up(self) -> bool {
        matches!(self, MemberState::Leader | MemberState::Follower)
    }
}

impl std::fmt::Display for MemberState {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(match self {
            MemberState::Leader => "leader",
            MemberState::Follower => "follower",
            MemberState::Joining => "joining",
            MemberState::NoQuorum => "without a quorum",
            MemberState::Failed => "failed",
            MemberState::Unreachable => "unreachable",
            MemberState::NotJoined => "not joined",
        })
    }
}

/// One member of the built-in store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Its name.
    pub member: String,
    /// Its part in the quorum.
    pub state: MemberState,
    /// Whether it has no node and no archive.
    pub is_witness: bool,
    /// Of its etcd cluster; `quorate db recover` may begin a later one.
    pub generation: u64,
    /// The members that vote, as far as it knows.
    pub voters: Vec<String>,
    /// Of its etcd.
    pub version: String,
    /// The size of etcd's file.
    pub database_bytes: u64,
    /// The resident memory of its etcd.
    pub memory_bytes: u64,
    /// Its election timeout.
    pub election_ms: u64,
    /// The last entry in its archive.
    pub archived: u64,
    /// The newest checkpoint in its archive.
    pub checkpoint: Option<u64>,
    /// While its archive catches up: so many bytes of a checkpoint, of so many.
    pub fetching: Option<(u64, u64)>,
    /// What is wrong with it.
    pub fault: Option<String>,
}

/// The faults of a member that decide something.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Trouble {
    /// `quorate node replace` has given it another address than the URL has.
    #[error("it has a new address, and this host still uses the former one")]
    Moved,
    #[error("{}", Reason::Queued)]
    Queued,
    #[error("its archive fails")]
    ArchiveFails,
}

/// The complete successor of [`MemberStatus`].
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholeMember {
    pub status: MemberStatus,
    pub trouble: Option<Trouble>,
}

impl WholeMember {
    /// The releases name a trouble only in words.
    #[must_use]
    pub fn of_released(status: &MemberStatus) -> WholeMember {
        let is_named = |trouble: &Trouble| {
            status
                .fault
                .as_ref()
                .is_some_and(|it| it.starts_with(&trouble.to_string()))
        };
        WholeMember {
            status: status.clone(),
            trouble: [Trouble::Moved, Trouble::Queued, Trouble::ArchiveFails]
                .into_iter()
                .find(is_named),
        }
    }

    /// As the releases have them.
    #[must_use]
    pub fn released(members: &[WholeMember]) -> Vec<MemberStatus> {
        members.iter().map(|it| it.status.clone()).collect()
    }
}

impl std::ops::Deref for WholeMember {
    type Target = MemberStatus;

    fn deref(&self) -> &MemberStatus {
        &self.status
    }
}

/// What a member tells the others.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Reported {
    pub status: MemberStatus,
    pub rank: Rank,
    pub is_recovering: bool,
    pub roster: Roster,
}

async fn ask(
    client: &Client,
    member: usize,
    machine: &str,
    from: Option<(SocketAddr, Rank)>,
) -> Result<Reported, Refusal> {
    let machine = machine.to_owned();
    let asked = Request::Report {
        machine: machine.clone(),
        from,
    };
    match request(client, member, &asked, ANSWER_WITHIN).await {
        answer if is_too_old(&answer) => {
            let status: MemberStatus = request(client, member, &Request::Status { machine }, ANSWER_WITHIN).await?;
            Ok(Reported {
                rank: Rank::new(status.generation, 0),
                status,
                ..Reported::default()
            })
        }
        reported => reported,
    }
}

/// Of the members that answer. If a member asks, they learn `from` whom.
pub(crate) async fn reports(client: &Client, machine: &str, from: Option<(SocketAddr, Rank)>) -> Vec<Report> {
    let report = async |member| {
        let reported = ask(client, member, machine, from).await.ok()?;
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

/// What the members of the store at `url` tell each other.
///
/// # Errors
/// The URL or the key is of no use.
#[doc(hidden)]
pub async fn survey(url: &str, machine: &str) -> Result<Vec<Report>, LogError> {
    Ok(reports(&Client::of(url)?, machine, None).await)
}

/// The names of the members that run release 0.2.0, and of those that do not answer.
///
/// # Errors
/// The URL or the key is of no use.
#[doc(hidden)]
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

async fn ask_whole(client: &Client, member: usize, machine: &str) -> Result<(Reported, Option<Trouble>), Refusal> {
    match request(
        client,
        member,
        &Request::WholeReport {
            machine: machine.to_owned(),
        },
        ANSWER_WITHIN,
    )
    .await
    {
        answer if is_too_old(&answer) => {
            let reported = ask(client, member, machine, None).await?;
            let trouble = WholeMember::of_released(&reported.status).trouble;
            Ok((reported, trouble))
        }
        answer => answer,
    }
}

fn newest_roster<'a>(reports: impl Iterator<Item = &'a Reported>) -> Option<Roster> {
    let working = reports.filter(|it| it.status.state.is_up());
    Some(working.max_by_key(|it| (it.rank, it.roster.entry))?.roster.clone())
}

/// The roster that the members at `url` follow; `None`: none of them has a quorum.
///
/// # Errors
/// The key is of no use.
#[doc(hidden)]
pub async fn roster(url: &Url, machine: &str) -> Result<Option<Roster>, LogError> {
    let client = Client::new(url.clone(), None)?;
    let answers = join_all((0..url.members.len()).map(|member| ask(&client, member, machine, None))).await;
    Ok(newest_roster(answers.iter().flatten()))
}

pub(crate) async fn ask_all(client: &Client, machine: &str) -> Vec<WholeMember> {
    let hosts = client.url().hosts();
    let answers = join_all((0..hosts.len()).map(|member| ask_whole(client, member, machine))).await;
    let roster = newest_roster(answers.iter().flatten().map(|it| &it.0)).unwrap_or_default();
    let whole = |(answer, host): (Result<(Reported, _), Refusal>, &Host)| match answer {
        Ok((Reported { status, .. }, trouble)) => WholeMember { status, trouble },
        Err(refusal) => {
            let trouble = roster.has_moved(host).then_some(Trouble::Moved);
            let fault = Some(trouble.map_or(refusal.to_string(), |it| it.to_string()));
            WholeMember {
                status: MemberStatus {
                    member: host.0.clone(),
                    fault,
                    ..MemberStatus::default()
                },
                trouble,
            }
        }
    };
    let mut members: Vec<WholeMember> = answers.into_iter().zip(&hosts).map(whole).collect();
    let voters = voters(&members).to_vec();
    for WholeMember { status, .. } in members.iter_mut().filter(|it| !has_moved(it)) {
        if status.state == MemberState::Unreachable && !voters.is_empty() && !voters.contains(&status.member) {
            (status.state, status.fault) = (MemberState::NotJoined, None);
        }
    }
    members
}

/// What the members of the store at `url` say. This needs no quorum.
///
/// # Errors
/// The URL or the key is of no use.
pub async fn members(url: &str, machine: &str) -> Result<Vec<MemberStatus>, LogError> {
    Ok(WholeMember::released(&whole_members(url, machine).await?))
}

/// The same with all that they say.
///
/// # Errors
/// The URL or the key is of no use.
#[doc(hidden)]
pub async fn whole_members(url: &str, machine: &str) -> Result<Vec<WholeMember>, LogError> {
    Ok(ask_all(&Client::of(url)?, machine).await)
}

/// The same for the `witness`. No change of the nodes rewrites its file, but its member knows their present addresses.
///
/// # Errors
/// The key is of no use.
#[doc(hidden)]
pub async fn members_beside(witness: &str, url: Url, machine: &str) -> Result<Vec<WholeMember>, LogError> {
    whole_members(&present_url(witness, url, machine).await?.to_string(), machine).await
}

/// The `url` of a `witness` with the members that it knows now.
///
/// # Errors
/// The key is of no use.
#[doc(hidden)]
pub async fn present_url(witness: &str, mut url: Url, machine: &str) -> Result<Url, LogError> {
    if let Some(own) = url.position(witness)
        && let Ok(Reported { roster, .. }) = ask(&Client::of(&url.to_string())?, own, machine, None).await
        && roster.members.contains(&url.hosts()[own])
    {
        url.members = roster
            .members
            .into_iter()
            .map(|(name, address)| Member { name, address })
            .collect();
    }
    Ok(url)
}

impl Etcd {
    /// See [`members`].
    pub async fn members(&self) -> Vec<MemberStatus> {
        WholeMember::released(&self.whole_members().await)
    }

    /// See [`whole_members`].
    #[doc(hidden)]
    pub async fn whole_members(&self) -> Vec<WholeMember> {
        ask_all(&self.client, &self.machine).await
    }
}

fn of_released(members: &[MemberStatus]) -> Vec<WholeMember> {
    members.iter().map(WholeMember::of_released).collect()
}

/// How many more members may fail before the guest pauses; negative if the store has no quorum.
#[must_use]
pub fn spare(members: &[MemberStatus]) -> i64 {
    spare_votes(&of_released(members))
}

/// What the store withstands now, in a sentence.
#[must_use]
pub fn protection(members: &[MemberStatus]) -> String {
    tolerance(&standings(&of_released(members), &[])).summary
}

/// The lines of `quorate check` about the store of `machine`.
#[must_use]
pub fn findings(members: &[MemberStatus], machine: &str) -> Vec<Finding> {
    whole_findings(&of_released(members), &[], machine)
}

/// The same from all that is known.
#[doc(hidden)]
#[must_use]
pub fn whole_findings(members: &[WholeMember], health: &[HostHealth], machine: &str) -> Vec<Finding> {
    let newest = members.iter().map(|member| member.archived).max().unwrap_or_default();
    let whole = finding(&tolerance(&standings(members, health)), members);
    let each = members.iter().map(|member| of_member(member, newest, machine));
    std::iter::once(whole).chain(each).collect()
}

/// `newest`: the last entry in any archive.
fn of_member(it: &WholeMember, newest: u64, machine: &str) -> Finding {
    let (name, state, unit) = (&it.member, it.state, format!("quorate-store@{machine}"));
    let behind = newest.saturating_sub(it.archived);
    let (found, verdict, remedy) = match (&it.fault, it.fetching) {
        _ if state == MemberState::NotJoined => (
            state.to_string(),
            Verdict::Look,
            format!(
                "start {name}; if it is new, run `quorate join` there, or `quorate db move --finish` after a move; repeat an interrupted `quorate node readdress`"
            ),
        ),
        _ if has_moved(it) => (
            Trouble::Moved.to_string(),
            Verdict::Wrong,
            format!(
                "repeat `quorate node readdress` here; or copy cluster.toml from the host on which `quorate node replace` ran, and restart quorate@{machine}"
            ),
        ),
        (Some(fault), _) if state == MemberState::Unreachable => (
            format!("{state}: {fault}"),
            Verdict::Look,
            format!(
                "start {unit} on {name}, and check the firewalls; a host that has missed `quorate key change` needs that"
            ),
        ),
        (Some(fault), _) if it.trouble == Some(Trouble::Queued) => {
            (format!("{state}: {fault}"), Verdict::Look, "wait".to_owned())
        }
        (Some(fault), _) => (
            format!("{state}: {fault}"),
            Verdict::Wrong,
            format!("read `journalctl -u {unit}` on {name}; for damaged data, see docs/how-to/damage.md"),
        ),
        _ if !state.is_up() => (
            state.to_string(),
            Verdict::Look,
            "it needs most of the other members".to_owned(),
        ),
        (_, Some((has, of))) => (
            format!(
                "{state}; it has fetched {} of {} MiB of a checkpoint",
                has >> 20,
                of >> 20
            ),
            Verdict::Look,
            "wait".to_owned(),
        ),
        _ if !it.is_witness && behind > BEHIND_ENTRIES => (
            format!("{state}; its archive lacks {behind} entries"),
            Verdict::Look,
            "wait".to_owned(),
        ),
        _ => {
            let witness = if it.is_witness { ", witness" } else { "" };
            let mib = it.database_bytes.div_ceil(1 << 20);
            let found = format!("{state}{witness}; etcd {}, {mib} MiB", it.version);
            (found, Verdict::Good, String::new())
        }
    };
    Finding::new(&format!("store member {name}"), found, verdict, &remedy)
}

#[cfg(test)]
mod tests {
    use super::MemberState::{Follower, Leader, NoQuorum, NotJoined, Unreachable};
    use super::*;

    #[test]
    fn a_member_that_waits_for_its_turn_to_join_is_no_fault() {
        for (reason, verdict) in [(Reason::Queued, Verdict::Look), (Reason::Outranked, Verdict::Wrong)] {
            let member = MemberStatus {
                state: NoQuorum,
                fault: Some(reason.to_string()),
                ..MemberStatus::default()
            };
            assert_eq!(
                of_member(&WholeMember::of_released(&member), 0, "door").verdict,
                verdict
            );
        }
    }

    #[test]
    fn a_small_database_is_not_shown_as_empty() {
        let member = MemberStatus {
            state: Leader,
            database_bytes: 20 << 10,
            ..MemberStatus::default()
        };
        let found = of_member(&WholeMember::of_released(&member), 0, "door").found;
        assert!(found.ends_with(", 1 MiB"), "{found}");
    }

    #[test]
    fn protection_follows_from_the_voters_that_are_up() {
        for (states, voters, said, verdict) in [
            ([Leader, NotJoined, NotJoined], 1, "on a alone", Verdict::Look),
            ([Leader, Follower, NotJoined], 2, "if either host fails", Verdict::Look),
            ([Leader, Follower, Follower], 3, "any one host", Verdict::Good),
            ([Leader, Follower, Unreachable], 3, "one more host", Verdict::Look),
            ([Follower, Unreachable, Unreachable], 3, "one more host", Verdict::Look),
            ([NoQuorum, Unreachable, Unreachable], 3, "no quorum", Verdict::Wrong),
        ] {
            let member = |at: usize| MemberStatus {
                member: ["a", "b", "c"][at].to_owned(),
                state: states[at],
                voters: ["a", "b", "c"].map(String::from)[..voters].to_vec(),
                ..MemberStatus::default()
            };
            let whole = findings(&[0, 1, 2].map(member), "door").remove(0);
            assert!(whole.found.contains(said) && whole.verdict == verdict, "{whole:?}");
        }
    }
}
