//! The members' status as the releases have it: for outside code, for `store_members` in JSON, and for members of earlier releases.
//! All of it is derived from the hosts' [reports](quorate_membership::report).

use quorate_membership::report::{HostReport, Listener, MemberReport, NodeReport, NodeState, Path, Trouble};
use quorate_membership::survey::{StoreKind, Survey};
use quorate_membership::{Rank, Roster};
use quorate_protocol::log::LogError;
use serde::{Deserialize, Serialize};

use super::Etcd;
use crate::Finding;

pub use quorate_membership::report::MemberState;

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

impl MemberStatus {
    /// That of the member called `name`.
    pub(crate) fn of(name: &str, report: MemberReport) -> MemberStatus {
        MemberStatus {
            member: name.to_owned(),
            state: report.state,
            is_witness: report.is_witness,
            generation: report.rank.generation(),
            voters: report.voters,
            version: report.version,
            database_bytes: report.database_bytes,
            memory_bytes: report.memory_bytes,
            election_ms: report.election_ms,
            archived: report.archived,
            checkpoint: report.checkpoint,
            fetching: report.fetching,
            fault: report.fault,
        }
    }

    /// Those of all members.
    #[must_use]
    pub fn all_of(survey: &Survey) -> Vec<MemberStatus> {
        Vec::from_iter(
            survey
                .members()
                .map(|(name, report)| MemberStatus::of(name, report.clone())),
        )
    }

    /// The report of a host of which only this is known.
    #[must_use]
    pub fn to_report(&self) -> HostReport {
        HostReport {
            host: self.member.clone(),
            member: Some(Reported::from(self.clone()).into()),
            node: None,
        }
    }
}

/// What a member tells another one's controller, in the form of release 0.3.0.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Reported {
    status: MemberStatus,
    rank: Rank,
    is_recovering: bool,
    roster: Roster,
}

impl Reported {
    pub(crate) fn of(name: &str, mut report: MemberReport) -> Reported {
        Reported {
            rank: report.rank,
            is_recovering: report.is_recovering,
            roster: std::mem::take(&mut report.roster),
            status: MemberStatus::of(name, report),
        }
    }
}

impl From<MemberStatus> for Reported {
    fn from(status: MemberStatus) -> Reported {
        Reported {
            rank: Rank::new(status.generation, 0),
            status,
            is_recovering: false,
            roster: Roster::default(),
        }
    }
}

impl From<Reported> for MemberReport {
    fn from(reported: Reported) -> MemberReport {
        let status = reported.status;
        // The releases name a trouble only in words.
        let is_named = |trouble: &Trouble| status.fault.iter().any(|fault| fault.starts_with(&trouble.to_string()));
        MemberReport {
            trouble: [
                Trouble::Moved,
                Trouble::Queued,
                Trouble::ArchiveFails,
                Trouble::LacksRoom,
            ]
            .into_iter()
            .find(is_named),
            state: status.state,
            is_witness: status.is_witness,
            rank: reported.rank,
            is_recovering: reported.is_recovering,
            roster: reported.roster,
            voters: status.voters,
            version: status.version,
            database_bytes: status.database_bytes,
            memory_bytes: status.memory_bytes,
            election_ms: status.election_ms,
            archived: status.archived,
            logged: 0,
            checkpoint: status.checkpoint,
            fetching: status.fetching,
            fault: status.fault,
            paths: None,
        }
    }
}

/// What the members of the store at `url` say. This needs no quorum.
///
/// # Errors
/// The URL or the key is of no use.
pub async fn members(url: &str, machine: &str) -> Result<Vec<MemberStatus>, LogError> {
    Ok(MemberStatus::all_of(&super::reports::of_members(url, machine).await?))
}

impl Etcd {
    /// See [`members`].
    pub async fn members(&self) -> Vec<MemberStatus> {
        MemberStatus::all_of(&Survey::of(StoreKind::BuiltIn, self.reports().await, Vec::new()))
    }
}

/// A status has neither paths nor nodes, so the functions below judge the `members` as if those were sound.
fn survey(members: &[MemberStatus]) -> Survey {
    let paths = members.iter().flat_map(|other| {
        Listener::ALL.map(|listener| Path {
            to: other.member.clone(),
            listener,
            port: 0,
            obstacle: None,
        })
    });
    let with_node = members.iter().filter(|member| !member.is_witness);
    let node = NodeReport {
        states: with_node.map(|it| (it.member.clone(), NodeState::Ready)).collect(),
        ..NodeReport::default()
    };
    let report = |status: &MemberStatus| {
        let mut report = status.to_report();
        report
            .member
            .iter_mut()
            .for_each(|member| member.paths = Some(paths.clone().collect()));
        report.node = (!status.is_witness).then(|| node.clone());
        report
    };
    Survey::of(StoreKind::BuiltIn, members.iter().map(report).collect(), Vec::new())
}

/// How many more members may fail before the guest pauses; negative if the store has no quorum.
#[must_use]
pub fn spare(members: &[MemberStatus]) -> i64 {
    survey(members).spare_votes()
}

/// What the store withstands now, in a sentence. It judges neither the nodes nor the paths between the hosts.
#[must_use]
pub fn protection(members: &[MemberStatus]) -> String {
    survey(members).tolerance.summary
}

/// The lines of `quorate check` about the store of `machine`, as far as the status of its `members` tells.
#[must_use]
pub fn findings(members: &[MemberStatus], machine: &str) -> Vec<Finding> {
    super::findings::of_survey(&survey(members), machine)
}

#[cfg(test)]
mod tests {
    use quorate_membership::Reason;

    use super::MemberState::{Follower, Leader, NoQuorum, NotJoined, Unreachable};
    use super::*;
    use crate::Verdict;

    #[test]
    fn a_member_that_waits_for_its_turn_to_join_is_no_fault() {
        for (reason, verdict) in [(Reason::Queued, Verdict::Look), (Reason::Outranked, Verdict::Wrong)] {
            let member = MemberStatus {
                state: NoQuorum,
                fault: Some(reason.to_string()),
                ..MemberStatus::default()
            };
            assert_eq!(findings(&[member], "door")[1].verdict, verdict);
        }
    }

    #[test]
    fn a_small_database_is_not_shown_as_empty() {
        let member = MemberStatus {
            state: Leader,
            database_bytes: 20 << 10,
            ..MemberStatus::default()
        };
        let found = findings(&[member], "door").remove(1).found;
        assert!(found.ends_with(", 1 MiB"), "{found}");
    }

    #[test]
    fn protection_follows_from_the_voters_that_are_up() {
        for (states, voters, said, verdict) in [
            ([Leader, NotJoined, NotJoined], 1, "only on host a", Verdict::Look),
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
