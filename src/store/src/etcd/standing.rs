//! What the members' status means for the hosts: the facts on which [`quorate_membership::tolerance`] judges.

use quorate_membership::health::HostHealth;
use quorate_membership::tolerance::{Standing, Tolerance};

use super::status::{MemberState, Trouble, WholeMember};
use crate::{Finding, Verdict};

/// An archive that lacks more entries than this is catching up.
pub(super) const BEHIND_ENTRIES: u64 = 10_000;

/// Whether `member` was asked at its former address.
#[must_use]
pub fn has_moved(member: &WholeMember) -> bool {
    member.trouble == Some(Trouble::Moved)
}

/// The member that is most up to date.
fn best(members: &[WholeMember]) -> Option<&WholeMember> {
    let rank = |it: &&WholeMember| {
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
pub fn voters(members: &[WholeMember]) -> &[String] {
    best(members).map_or(&[], |best| &best.voters)
}

/// How many more votes the store has than it needs.
#[must_use]
pub fn spare_votes(members: &[WholeMember]) -> i64 {
    let up = members.iter().filter(|member| member.state.is_up()).count();
    let spare = up as i64 - (voters(members).len() / 2 + 1) as i64;
    // One that knows a leader has a quorum, even if this host cannot ask the others.
    if up > 0 { spare.max(0) } else { spare }
}

/// The hosts of `members`, and those of other voters. Only their `health` says anything of their nodes.
#[must_use]
pub fn standings(members: &[WholeMember], health: &[HostHealth]) -> Vec<Standing> {
    let (voters, generation) = (voters(members), best(members).map_or(0, |best| best.generation));
    let newest = members.iter().map(|member| member.archived).max().unwrap_or_default();
    // Nodes of release 0.3.0 tell their members nothing.
    let are_nodes_heard = health.iter().flat_map(|host| &host.vitals).any(|it| it.node.is_some());
    let standing = |it: &WholeMember| {
        let host = health.iter().find(|host| host.host == it.member);
        let ailment = host.and_then(HostHealth::risk).map(ToString::to_string);
        let vote = match &it.fault {
            _ if it.state.is_up() && it.generation == generation => Ok(()),
            _ if it.state.is_up() => Err("its member has an earlier store".to_owned()),
            Some(fault) if it.state != MemberState::Unreachable || has_moved(it) => Err(fault.clone()),
            _ if it.state == MemberState::Failed => Err("its etcd has failed".to_owned()),
            _ => Err(ailment.clone().unwrap_or_else(|| format!("its member is {}", it.state))),
        };
        let archive = match it.fault.clone().filter(|_| it.trouble == Some(Trouble::ArchiveFails)) {
            Some(fault) => Err(fault),
            None if it.fetching.is_some() || newest - it.archived > BEHIND_ENTRIES => {
                Err("its archive is catching up".to_owned())
            }
            None => Ok(()),
        };
        let votes = voters.is_empty() || voters.contains(&it.member);
        let node = host.filter(|_| are_nodes_heard).and_then(HostHealth::node);
        Standing {
            name: it.member.clone(),
            risk: vote
                .clone()
                .err()
                .filter(|_| !votes)
                .or_else(|| it.fault.clone())
                .or(ailment),
            archive: (votes && !it.is_witness).then(|| vote.clone().and(archive)),
            vote: votes.then_some(vote),
            node,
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
pub fn has_archive(members: &[WholeMember]) -> bool {
    standings(members, &[]).iter().any(|host| host.archive == Some(Ok(())))
}

/// The line of `quorate check` with this `tolerance`.
#[must_use]
pub fn finding(tolerance: &Tolerance, members: &[WholeMember]) -> Finding {
    let (verdict, remedy) = match tolerance.spare_hosts {
        1.. => (Verdict::Good, ""),
        _ if spare_votes(members) < 0 || !has_archive(members) => (
            Verdict::Wrong,
            "if the keys have changed, run `quorate key change` here; otherwise start the other hosts; if they are lost for good, run `quorate db recover`",
        ),
        _ if members.iter().any(has_moved) => (
            Verdict::Look,
            "repeat `quorate node readdress` here; or copy cluster.toml from the host on which `quorate node replace` ran, and restart this node",
        ),
        _ if members.len() < 3 => (
            Verdict::Look,
            "only a store of three hosts withstands a failure; one may be a witness (`quorate node add --witness`)",
        ),
        _ => (Verdict::Look, "join, start or repair the other hosts"),
    };
    let silent = members.iter().filter(|it| it.state == MemberState::Unreachable).count();
    let doubt = match tolerance.spare_hosts < 0 && 2 * silent > members.len() {
        true => ", unless the other hosts go on without this one",
        false => "",
    };
    Finding::new("store", format!("{}{doubt}", tolerance.summary), verdict, remedy)
}

#[cfg(test)]
mod tests {
    use quorate_membership::tolerance::may_leave;

    use super::MemberState::{Leader, NoQuorum, Unreachable};
    use super::*;
    use crate::etcd::status::MemberStatus;

    #[test]
    fn no_removal_counts_on_a_member_that_is_not_seen_to_vote() {
        for third in [NoQuorum, Unreachable] {
            let members = [("a", Unreachable), ("b", Leader), ("c", third)]
                .map(|(name, state)| MemberStatus {
                    member: name.to_owned(),
                    state,
                    voters: ["a", "b", "c"].map(String::from).to_vec(),
                    ..MemberStatus::default()
                })
                .map(|status| WholeMember { status, trouble: None });
            let [a, c] =
                [("a", Unreachable), ("c", third)].map(|(name, state)| format!("{name}: its member is {state}"));
            assert_eq!(may_leave(&standings(&members, &[]), "c"), Err(vec![a.clone()]));
            assert_eq!(may_leave(&standings(&members, &[]), "b"), Err(vec![a, c]));
        }
    }
}
