//! Names the conditions that a survey shows.

use quorate_history::{Event, Sight, Text, View};
use quorate_membership::health::{Ailment, Fitness};
use quorate_membership::report::{GuestTrouble, MemberState, NodeState, OffBy};
use quorate_membership::survey::{StoreKind, Survey};
use quorate_membership::tolerance::{Standing, Tolerance};

use crate::site::Site;
use crate::survey::Seen;

/// How far the clock of `host` is ahead of the others'.
pub(crate) fn clock_ahead_ms(seen: &Seen, host: &str) -> Option<i64> {
    let health = seen.survey.as_ref()?.health_of(host).filter(|it| it.vitals.is_some())?;
    let wrong = |ailment: &Ailment| match ailment {
        Ailment::WrongClock { ahead_ms } => *ahead_ms,
        _ => 0,
    };
    Some(health.ailments.iter().map(wrong).sum())
}

/// Without the conditions of this host's own disk.
pub(crate) fn view(seen: &Seen, site: &Site, names: &[String]) -> View {
    let mut view = View {
        hosts: names.iter().map(Text::from).collect(),
        sight: Sight::Blind,
        knows_guest: false,
        awaits_service: false,
        has_too_few_hosts: !site.can_be_protected(),
        conditions: Vec::new(),
    };
    let Some(survey) = &seen.survey else { return view };
    for standing in &survey.standings {
        let of_host = |event| (Some(Text::from(&standing.name)), event);
        view.conditions
            .extend(conditions(survey, standing).into_iter().map(of_host));
    }
    let mut lacks = survey.lacks();
    lacks.retain(|lack| lack.is_near);
    lacks.dedup_by(|one, other| one.host == other.host);
    view.conditions.extend(lacks.iter().map(|lack| {
        let why = lack.to_string().into();
        (Some(Text::from(&lack.host)), Event::Shortage { why })
    }));
    view.knows_guest = survey.nodes.values().any(|state| state.follows());
    view.awaits_service = survey.guest.iter().any(|trouble| match trouble {
        GuestTrouble::Off { by, .. } => *by != OffBy::Operator,
        other => matches!(other, GuestTrouble::ServiceStarts { .. }),
    });
    view.conditions
        .extend(survey.guest.iter().filter_map(|it| Some((None, of_guest(it)?))));
    // A member that is cut off says for some seconds that it has a quorum, so the voters are counted.
    let has_members = survey.store == StoreKind::BuiltIn;
    let voters = || survey.standings.iter().filter(|it| it.vote.is_some() || !has_members);
    let is_lost = |host: &Standing| view.conditions.contains(&(Some((&host.name).into()), Event::HostLost));
    let (heard, follows) = (
        voters().filter(|host| !is_lost(host)).count(),
        seen.status.as_ref().is_some_and(|it| it.readiness.votes()),
    );
    view.sight = match follows && !has_members || 2 * heard > voters().count() {
        false => Sight::Blind,
        // The log goes on, so only this host's questions to the members have failed.
        true if follows && has_members && survey.members().all(|it| it.1.state == MemberState::Unreachable) => {
            Sight::Blind
        }
        true if follows => Sight::Node,
        true if site.node.is_none() => Sight::Witness,
        true => Sight::Members,
    };
    let Tolerance {
        spare_hosts,
        summary,
        reasons,
        ..
    } = &survey.tolerance;
    if *spare_hosts < 1 && !view.has_too_few_hosts {
        view.conditions
            .push((None, Event::ProtectionLost { why: summary.into() }));
    }
    if *spare_hosts < 0 {
        let clause = |reason: &String| match reason.split_once(": ") {
            Some((host, fault)) => format!("on {host}, {fault}"),
            None => reason.clone(),
        };
        let why = Vec::from_iter(reasons.iter().map(clause)).join("; ").into();
        view.conditions.push((None, Event::Paused { why }));
    }
    view
}

fn of_guest(trouble: &GuestTrouble) -> Option<Event> {
    match trouble {
        GuestTrouble::Off { should_run, .. } => should_run.then_some(Event::GuestDown),
        GuestTrouble::WrongClock { .. } => Some(Event::GuestClock {
            why: trouble.to_string().replacen("the guest's clock", "it", 1).into(),
        }),
        GuestTrouble::ServiceDown { check, why } => Some(Event::ServiceDown {
            why: format!("{check}: {why}").into(),
        }),
        GuestTrouble::ServiceStarts { .. } | GuestTrouble::Paused { .. } | GuestTrouble::Unknown => None,
    }
}

fn conditions(survey: &Survey, standing: &Standing) -> Vec<Event> {
    let name = &standing.name;
    let (node, member, health) = (
        survey.nodes.get(name).copied(),
        survey.member(name),
        survey.health_of(name),
    );
    if member.is_some_and(|it| it.state == MemberState::NotJoined) {
        return Vec::new();
    }
    let fitness = health.map_or(Fitness::Unmeasured, |it| it.fitness);
    let is_silent = fitness == Fitness::Silent
        || fitness == Fitness::Unmeasured && member.is_none_or(|it| it.state == MemberState::Unreachable);
    if is_silent && node.is_none_or(NodeState::is_unheard) {
        return vec![Event::HostLost];
    }
    let matters = |it: &&Ailment| {
        fitness == Fitness::Sick
            || matches!(
                it,
                Ailment::WrongClock { .. } | Ailment::Rival { .. } | Ailment::TooSlowToVote { .. }
            )
    };
    let ailment = health.and_then(|it| it.ailments.iter().find(matters));
    let of_member = standing
        .vote
        .clone()
        .and_then(Result::err)
        .or_else(|| member?.fault.clone());
    let of_node = |why: String| match node {
        Some(NodeState::Draining) => Event::Drained,
        _ => Event::NodeDown { why: why.into() },
    };
    [
        ailment.map(|it| Event::HostSick {
            why: format!("its {} {}: {it}", it.part().name(), it.predicate()).into(),
        }),
        standing.node.clone().and_then(Result::err).map(of_node),
        of_member.map(|why| Event::MemberDown { why: why.into() }),
    ]
    .into_iter()
    .flatten()
    .collect()
}
