//! A survey as lines of `quorate check`: the verdict, each member, and each path that is not proved.

use quorate_membership::budget::Lack;
use quorate_membership::report::{GuestTrouble, MemberReport, MemberState, Obstacle, Resource, Trouble};
use quorate_membership::survey::{BEHIND_ENTRIES, Blocked, StoreKind, Survey};

use crate::{Finding, Verdict};

/// What to do on a host that finds no quorum. A recovery comes last, because the other hosts may be running the guest.
pub const RECONNECT: &str = "start the store members and hosts that are down, or reconnect this host to the others; if the keys have changed, \
                             run `quorate key change` here; only if the other hosts are lost for good, run `quorate db recover`";

/// What to do while a node replays the log.
pub const REPLAY: &str =
    "wait, and do not restart any node, because its replay would begin again; `quorate wait` shows the progress";

/// The first line has the verdict, and the last ones what is wrong with the guest.
#[must_use]
pub fn of_survey(survey: &Survey, machine: &str) -> Vec<Finding> {
    let newest = survey
        .members()
        .map(|(_, member)| member.archived)
        .max()
        .unwrap_or_default();
    let members = survey.members().map(|member| of_member(member, newest, machine));
    let paths = survey.blocked().map(of_path);
    std::iter::once(of_verdict(survey))
        .chain(members)
        .chain(paths)
        .chain(survey.lacks().iter().map(of_lack))
        .chain(engine_crashes(survey, machine))
        .chain(survey.guest.iter().map(of_guest))
        .collect()
}

/// A host has too little for all that its guests may take.
#[must_use]
pub fn of_lack(lack: &Lack) -> Finding {
    let about = match lack.resource {
        Resource::Cgroup => Resource::Memory.name(),
        other => other.name(),
    };
    let found = match lack.resource {
        Resource::Inodes => lack.to_string(),
        Resource::Disk => format!("if the guest fills its disks, {lack}"),
        _ => format!("if the guest fills its memory, {lack}"),
    };
    let remedy = format!(
        "{}; the guest pauses when its hosts run out of this resource",
        lack.resource.remedy()
    );
    Finding::new(about, found, Verdict::Look, &remedy)
}

fn engine_crashes(survey: &Survey, machine: &str) -> impl Iterator<Item = Finding> {
    survey.reports.iter().filter_map(move |report| {
        let (host, entry) = (&report.host, report.node.as_ref()?.engine_crash?);
        let found = format!("the CPU engine has crashed in entry {entry}, so that node uses slower, portable code");
        let remedy =
            format!("report this; after the next checkpoint, run `systemctl restart quorate@{machine}` on {host}");
        Some(Finding::new(
            &format!("CPU engine on {host}"),
            found,
            Verdict::Look,
            &remedy,
        ))
    })
}

fn of_guest(trouble: &GuestTrouble) -> Finding {
    let verdict = match trouble {
        GuestTrouble::Off { should_run: true, .. } | GuestTrouble::ServiceDown { .. } | GuestTrouble::Paused { .. } => {
            Verdict::Wrong
        }
        _ => Verdict::Look,
    };
    Finding::new(trouble.about(), trouble.to_string(), verdict, trouble.remedy())
}

fn of_verdict(survey: &Survey) -> Finding {
    let is_built_in = survey.store == StoreKind::BuiltIn;
    let (verdict, remedy) = match survey.tolerance.spare_hosts {
        1.. if survey.is_service_down() => (Verdict::Look, "see the finding about the guest's service"),
        1.. => (Verdict::Good, ""),
        _ if survey.waits_for_room() => (Verdict::Look, "see the finding about the guest"),
        _ if is_built_in && (survey.spare_votes() < 0 || !survey.has_archive()) => (Verdict::Wrong, RECONNECT),
        _ if survey.waits_only_for_replays() => (Verdict::Look, REPLAY),
        _ if survey.has_moved_member() => (
            Verdict::Look,
            "repeat `quorate node readdress` here; or copy cluster.toml from the host on which `quorate node replace` ran, and restart this node",
        ),
        _ if survey.blocked().next().is_some() => (Verdict::Look, "restore each path that is listed below"),
        _ if is_built_in && survey.members().count() < 3 => (
            Verdict::Look,
            "only a store of three hosts withstands a failure; one may be a witness (`quorate node add --witness`)",
        ),
        _ if survey.store == StoreKind::File => (Verdict::Look, "`quorate db move` takes the machine to another store"),
        _ if survey.standings.len() < 2 => (Verdict::Look, "`quorate node add` adds a host"),
        _ => (
            Verdict::Look,
            "join, start, undrain or repair the hosts that this finding names",
        ),
    };
    let about = if is_built_in { "store" } else { "hosts" };
    Finding::new(about, &survey.tolerance.summary, verdict, remedy)
}

fn of_path(path: &Blocked) -> Finding {
    let (verdict, remedy) = match path.obstacle {
        Obstacle::Closed => (
            Verdict::Look,
            "let the firewalls on both hosts, and any between them, pass these connections",
        ),
        Obstacle::DropsLarge => (
            Verdict::Look,
            "compare the MTUs of both hosts and of their switch ports",
        ),
        Obstacle::Untried => (Verdict::Unknown, "wait a few seconds"),
    };
    Finding::new(
        &format!("path from {} to {}", path.from, path.to),
        path.to_string(),
        verdict,
        remedy,
    )
}

/// `newest`: the last entry in any archive.
fn of_member((name, member): (&str, &MemberReport), newest: u64, machine: &str) -> Finding {
    let (state, unit) = (member.state, format!("quorate-store@{machine}"));
    let behind = newest.saturating_sub(member.archived);
    let look = |found: String, remedy: &str| (found, Verdict::Look, remedy.to_owned());
    let (found, verdict, remedy) = match (&member.fault, member.fetching) {
        _ if state == MemberState::NotJoined => look(
            state.to_string(),
            &format!(
                "start {name}; if it is new, run `quorate join` there, or `quorate db move --finish` after a move; repeat an interrupted `quorate node readdress`"
            ),
        ),
        _ if member.trouble == Some(Trouble::Moved) => (
            Trouble::Moved.to_string(),
            Verdict::Wrong,
            format!(
                "repeat `quorate node readdress` here; or copy cluster.toml from the host on which `quorate node replace` ran, and restart quorate@{machine}"
            ),
        ),
        (Some(fault), _) if state == MemberState::Unreachable => look(
            format!("{state}: {fault}"),
            &format!(
                "start {unit} on {name}, and check the firewalls; if that host has missed a key change, run `quorate key change` on it"
            ),
        ),
        (Some(fault), _) if member.trouble == Some(Trouble::Queued) => look(format!("{state}: {fault}"), "wait"),
        (Some(fault), _) if member.trouble == Some(Trouble::LacksRoom) => (
            format!("{state}: {fault}"),
            Verdict::Wrong,
            format!("free disk space on {name}; see /usr/share/doc/quorate/how-to/shortages.md"),
        ),
        (Some(fault), _) => (
            format!("{state}: {fault}"),
            Verdict::Wrong,
            format!("read `journalctl -u {unit}` on {name}; for damaged data, see docs/how-to/damage.md"),
        ),
        _ if !state.is_up() => look(
            state.to_string(),
            "the member must reach a majority of the store members",
        ),
        (_, Some((has, of))) => look(
            format!(
                "{state}; the member has fetched {} of {} MiB of a checkpoint",
                has >> 20,
                of >> 20
            ),
            "wait",
        ),
        _ if !member.is_witness && behind > BEHIND_ENTRIES => {
            look(format!("{state}; its archive lacks {behind} entries"), "wait")
        }
        _ => {
            let witness = if member.is_witness { ", witness" } else { "" };
            let mib = member.database_bytes.div_ceil(1 << 20);
            let found = format!("{state}{witness}; etcd {}, {mib} MiB", member.version);
            (found, Verdict::Good, String::new())
        }
    };
    Finding::new(&format!("store member {name}"), found, verdict, &remedy)
}

#[cfg(test)]
mod tests {
    use quorate_membership::Reason;
    use quorate_membership::report::MemberState::{Follower, Leader, NoQuorum, NotJoined, Unreachable};
    use quorate_membership::report::{HostReport, Listener, NodeReport, NodeState, Path};

    use super::*;

    const HOSTS: [&str; 3] = ["a", "b", "c"];

    /// Of hosts with these `members`, whose nodes and paths are sound.
    fn findings(members: &[MemberReport]) -> Vec<Finding> {
        let hosts = || HOSTS[..members.len()].iter().map(ToString::to_string);
        let paths = |to: String| {
            Listener::ALL.map(|listener| Path {
                to: to.clone(),
                listener,
                port: 0,
                obstacle: None,
            })
        };
        let report = |(host, member): (String, &MemberReport)| HostReport {
            host,
            member: Some(MemberReport {
                paths: Some(hosts().flat_map(paths).collect()),
                ..member.clone()
            }),
            node: Some(NodeReport {
                states: hosts().map(|host| (host, NodeState::Ready)).collect(),
                ..NodeReport::default()
            }),
        };
        let reports = hosts().zip(members).map(report).collect();
        of_survey(&Survey::of(StoreKind::BuiltIn, reports, Vec::new()), "door")
    }

    #[test]
    fn a_member_that_waits_for_its_turn_to_join_is_no_fault() {
        for (reason, trouble, verdict) in [
            (Reason::Queued, Some(Trouble::Queued), Verdict::Look),
            (Reason::Outranked, None, Verdict::Wrong),
        ] {
            let member = MemberReport {
                state: NoQuorum,
                fault: Some(reason.to_string()),
                trouble,
                ..MemberReport::default()
            };
            assert_eq!(findings(&[member])[1].verdict, verdict);
        }
    }

    #[test]
    fn a_small_database_is_not_shown_as_empty() {
        let member = MemberReport {
            state: Leader,
            database_bytes: 20 << 10,
            ..MemberReport::default()
        };
        let found = findings(&[member]).remove(1).found;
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
            let member = |state| MemberReport {
                state,
                voters: HOSTS.map(String::from)[..voters].to_vec(),
                ..MemberReport::default()
            };
            let whole = findings(&states.map(member)).remove(0);
            assert!(whole.found.contains(said) && whole.verdict == verdict, "{whole:?}");
        }
    }
}
