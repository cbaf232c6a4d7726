//! A member's status: a view of its [report](quorate_membership::report) for `store_members` in JSON, and for the other members.

use quorate_membership::report::{HostReport, MemberReport};
use quorate_membership::survey::{StoreKind, Survey};
use quorate_membership::{Rank, Roster};
use quorate_protocol::log::LogError;
use serde::{Deserialize, Serialize};

pub use quorate_membership::report::MemberState;

/// One member of the built-in store. Members send each other these fields in this order.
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

    /// A report that has only the member's vote.
    #[must_use]
    pub(crate) fn to_report(&self) -> HostReport {
        HostReport {
            host: self.member.clone(),
            member: Some(MemberReport {
                state: self.state,
                is_witness: self.is_witness,
                rank: Rank::new(self.generation, 0),
                voters: self.voters.clone(),
                ..MemberReport::default()
            }),
            node: None,
        }
    }
}

/// What a member tells another one's controller.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Reported {
    pub status: MemberStatus,
    pub rank: Rank,
    pub is_recovering: bool,
    pub roster: Roster,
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

/// What the members of the store at `url` say. This needs no quorum.
///
/// # Errors
/// The URL or the key is of no use.
pub async fn members(url: &str, machine: &str) -> Result<Vec<MemberStatus>, LogError> {
    Ok(MemberStatus::all_of(&super::reports::of_members(url, machine).await?))
}

/// How many more members may fail before the guest pauses; negative if the store has no quorum.
#[must_use]
pub fn spare(members: &[MemberStatus]) -> i64 {
    let reports = members.iter().map(MemberStatus::to_report).collect();
    Survey::of(StoreKind::BuiltIn, reports, Vec::new()).spare_votes()
}
