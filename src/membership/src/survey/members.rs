//! What the members' reports say of each host's vote and archive.

use crate::health::{Fitness, HostHealth, elected};
use crate::report::{HostReport, MemberReport, MemberState, Trouble};
use crate::tolerance::Standing;

/// An archive that lacks more entries than this is catching up.
pub const BEHIND_ENTRIES: u64 = 10_000;

pub(super) fn of(reports: &[HostReport]) -> impl Iterator<Item = (&str, &MemberReport)> + Clone {
    reports
        .iter()
        .filter_map(|report| Some((report.host.as_str(), report.member.as_ref()?)))
}

/// The member that is most up to date.
fn best(reports: &[HostReport]) -> Option<&MemberReport> {
    of(reports).map(|(_, member)| member).max_by_key(|member| {
        (
            member.rank.generation(),
            member.state == MemberState::Leader,
            member.state.is_up(),
            member.voters.len(),
        )
    })
}

pub(super) fn voters(reports: &[HostReport]) -> &[String] {
    best(reports).map_or(&[], |best| &best.voters)
}

/// A round of questions waits for a lost host, so the monitors know sooner who leads.
pub(super) fn follow_election(reports: &mut [HostReport], health: &[HostHealth]) {
    let Some(leader) = elected(health) else { return };
    for HostReport { host, member, .. } in reports {
        let Some(member) = member.as_mut().filter(|member| member.state.is_up()) else {
            continue;
        };
        let measured = health.iter().find(|measured| measured.host == *host);
        let vitals = measured.and_then(|measured| measured.vitals.as_ref());
        member.state = match member.state {
            _ if *host == leader.host => MemberState::Leader,
            MemberState::Leader if measured.is_some_and(|it| it.fitness == Fitness::Silent) => MemberState::Unreachable,
            MemberState::Leader if vitals.is_some_and(|vitals| vitals.voter.is_none()) => MemberState::Failed,
            _ => MemberState::Follower,
        };
    }
}

/// Of the members' hosts, and of other voters.
pub(super) fn standings(reports: &[HostReport], health: &[HostHealth]) -> Vec<Standing> {
    let (voters, generation) = (voters(reports), best(reports).map_or(0, |best| best.rank.generation()));
    let newest = of(reports).map(|(_, member)| member.archived).max().unwrap_or_default();
    let standing = |(name, member): (&str, &MemberReport)| {
        let measured = health.iter().find(|measured| measured.host == name);
        let ailment = measured.and_then(HostHealth::risk).map(ToString::to_string);
        let (state, has_moved) = (member.state, member.trouble == Some(Trouble::Moved));
        let vote = match &member.fault {
            _ if state.is_up() && member.rank.generation() == generation => Ok(()),
            _ if state.is_up() => Err("its member has an earlier store".to_owned()),
            Some(fault) if state != MemberState::Unreachable || has_moved => Err(fault.clone()),
            _ if state == MemberState::Failed => Err("its etcd has failed".to_owned()),
            _ => Err(ailment.clone().unwrap_or_else(|| format!("its member is {state}"))),
        };
        let archive = match &member.fault {
            Some(fault) if member.trouble == Some(Trouble::ArchiveFails) => Err(fault.clone()),
            _ if member.fetching.is_some() || newest.max(member.logged) - member.archived > BEHIND_ENTRIES => {
                Err("its archive is catching up".to_owned())
            }
            _ => Ok(()),
        };
        let votes = voters.is_empty() || voters.iter().any(|voter| voter == name);
        let without_vote = vote.clone().err().filter(|_| !votes);
        Standing {
            name: name.to_owned(),
            risk: without_vote.or_else(|| member.fault.clone()).or(ailment),
            archive: (votes && !member.is_witness).then(|| vote.clone().and(archive)),
            vote: votes.then_some(vote),
            is_silent: state == MemberState::Unreachable,
            ..Standing::default()
        }
    };
    let unlisted = voters.iter().filter(|name| of(reports).all(|(host, _)| host != *name));
    let unlisted = unlisted.map(|name| Standing {
        name: name.clone(),
        vote: Some(Err("it still votes, but the settings do not list it".to_owned())),
        is_silent: true,
        ..Standing::default()
    });
    of(reports).map(standing).chain(unlisted).collect()
}
