//! What the members' status means for the hosts: the facts on which [`quorate_membership::tolerance`] judges.

use quorate_membership::tolerance::{Standing, Tolerance};

use super::status::{MemberState, MemberStatus, spare};
use crate::{Finding, Verdict};

/// An archive that lacks more entries than this is catching up.
pub(super) const BEHIND_ENTRIES: u64 = 10_000;
/// How a member's fault begins if it is that of its archive.
pub(crate) const ARCHIVE_FAILS: &str = "its archive fails";

/// The fault of a member that `quorate node replace` has given another address than the URL has.
pub(super) const MOVED: &str = "it has a new address, and this host still uses the former one";

/// Whether `member` was asked at its former address.
#[must_use]
pub fn has_moved(member: &MemberStatus) -> bool {
    member.fault.as_deref() == Some(MOVED)
}

/// The member that is most up to date.
fn best(members: &[MemberStatus]) -> Option<&MemberStatus> {
    let rank = |it: &&MemberStatus| {
        (
            it.generation,
            it.state == MemberState::Leader,
            it.state.is_up(),
            it.voters.len(),
        )
    };
    members.iter().max_by_key(rank)
}

/// etcd's voters, by their names. One that the settings do not list has its address.
#[must_use]
pub fn voters(members: &[MemberStatus]) -> &[String] {
    best(members).map_or(&[], |best| &best.voters)
}

/// The hosts of `members`, and those of other voters. Nothing is known of their nodes.
#[must_use]
pub fn standings(members: &[MemberStatus]) -> Vec<Standing> {
    let (voters, generation) = (voters(members), best(members).map_or(0, |best| best.generation));
    let newest = members.iter().map(|member| member.archived).max().unwrap_or_default();
    let standing = |it: &MemberStatus| {
        let vote = match &it.fault {
            _ if it.state.is_up() && it.generation == generation => Ok(()),
            _ if it.state.is_up() => Err("its member has an earlier store".to_owned()),
            Some(fault) if it.state != MemberState::Unreachable || has_moved(it) => Err(fault.clone()),
            _ if it.state == MemberState::Failed => Err("its etcd has failed".to_owned()),
            _ => Err(format!("its member is {}", it.state)),
        };
        let archive = match it.fault.clone().filter(|fault| fault.starts_with(ARCHIVE_FAILS)) {
            Some(fault) => Err(fault),
            None if it.fetching.is_some() || newest - it.archived > BEHIND_ENTRIES => {
                Err("its archive is catching up".to_owned())
            }
            None => Ok(()),
        };
        let votes = voters.is_empty() || voters.contains(&it.member);
        Standing {
            name: it.member.clone(),
            risk: vote.clone().err().filter(|_| !votes).or_else(|| it.fault.clone()),
            archive: (votes && !it.is_witness).then(|| vote.clone().and(archive)),
            vote: votes.then_some(vote),
            node: None,
        }
    };
    let unlisted = voters
        .iter()
        .filter(|name| members.iter().all(|it| it.member != **name));
    let unlisted = unlisted.map(|name| Standing {
        name: name.clone(),
        vote: Some(Err("it still votes, but the settings do not list it".to_owned())),
        ..Standing::default()
    });
    members.iter().map(standing).chain(unlisted).collect()
}

/// Whether some archive has the machine's newest state.
#[must_use]
pub fn has_archive(members: &[MemberStatus]) -> bool {
    standings(members).iter().any(|host| host.archive == Some(Ok(())))
}

/// The line of `quorate check` with this `tolerance`.
#[must_use]
pub fn finding(tolerance: &Tolerance, members: &[MemberStatus]) -> Finding {
    let (verdict, remedy) = match tolerance.spare_hosts {
        1.. => (Verdict::Good, ""),
        _ if spare(members) < 0 || !has_archive(members) => (
            Verdict::Wrong,
            "start the other hosts; if they are lost for good, run `quorate db recover`",
        ),
        _ if members.iter().any(has_moved) => (
            Verdict::Look,
            "copy cluster.toml from the host on which `quorate node replace` ran, and restart this node",
        ),
        _ if members.len() < 3 => (
            Verdict::Look,
            "only a store of three hosts withstands a failure; one may be a witness",
        ),
        _ => (Verdict::Look, "join, start or repair the other hosts"),
    };
    Finding::new("store", tolerance.summary.clone(), verdict, remedy)
}

#[cfg(test)]
mod tests {
    use quorate_membership::tolerance::may_leave;

    use super::MemberState::{Leader, NoQuorum, Unreachable};
    use super::*;

    #[test]
    fn no_removal_counts_on_a_member_that_is_not_seen_to_vote() {
        for third in [NoQuorum, Unreachable] {
            let members = [("a", Unreachable), ("b", Leader), ("c", third)].map(|(name, state)| MemberStatus {
                member: name.to_owned(),
                state,
                voters: ["a", "b", "c"].map(String::from).to_vec(),
                ..MemberStatus::default()
            });
            let [a, c] =
                [("a", Unreachable), ("c", third)].map(|(name, state)| format!("{name}: its member is {state}"));
            assert_eq!(may_leave(&standings(&members), "c"), Err(vec![a.clone()]));
            assert_eq!(may_leave(&standings(&members), "b"), Err(vec![a, c]));
        }
    }
}
