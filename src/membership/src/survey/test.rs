use super::*;
use crate::Rank;
use crate::report::{Listener, NodeReport, Obstacle, Path};
use crate::tolerance::may_leave;

/// Sound hosts with a letter as their name. `w` is a witness.
fn sound(names: &str) -> Vec<HostReport> {
    let all = || names.chars().map(String::from);
    let paths = |to: String| {
        let ports = Listener::ALL.into_iter().zip([7200, 7300, 7400]);
        ports.map(move |(listener, port)| Path {
            to: to.clone(),
            listener,
            port,
            obstacle: None,
        })
    };
    let report = |host: String| HostReport {
        member: Some(MemberReport {
            state: MemberState::Follower,
            is_witness: host == "w",
            rank: Rank::new(1, 1),
            voters: all().collect(),
            paths: Some(all().filter(|to| *to != host).flat_map(paths).collect()),
            ..MemberReport::default()
        }),
        node: (host != "w").then(|| NodeReport {
            states: all().filter(|it| it != "w").map(|it| (it, NodeState::Ready)).collect(),
            port: 7100,
            ..NodeReport::default()
        }),
        host,
    };
    all().map(report).collect()
}

fn member(reports: &mut [HostReport], at: usize) -> &mut MemberReport {
    reports[at].member.as_mut().unwrap()
}

fn says(reports: &mut [HostReport], by: usize, of: &str, state: NodeState) {
    reports[by].node.as_mut().unwrap().states.insert(of.to_owned(), state);
}

fn block(reports: &mut [HostReport], from: usize, to: &str, port: u16, obstacle: Obstacle) {
    let mut paths = member(reports, from).paths.iter_mut().flatten();
    paths.find(|it| it.to == to && it.port == port).unwrap().obstacle = Some(obstacle);
}

fn silence(reports: &mut [HostReport], at: usize) {
    (reports[at].member, reports[at].node) = (Some(MemberReport::default()), None);
}

fn verdict(reports: Vec<HostReport>) -> (i64, String, String) {
    let found = Survey::of(StoreKind::BuiltIn, reports, Vec::new()).tolerance;
    (found.spare_hosts, found.may_fail.concat(), found.summary)
}

#[track_caller]
fn assert_verdict(reports: &[HostReport], spare: i64, may_fail: &str, summary: &str) {
    assert_eq!(
        verdict(reports.to_vec()),
        (spare, may_fail.to_owned(), summary.to_owned())
    );
}

#[test]
fn a_closed_port_between_two_hosts_lets_only_these_fail() {
    let mut reports = sound("abc");
    assert_verdict(&reports, 1, "abc", "any one host may fail");
    block(&mut reports, 1, "c", 7300, Obstacle::Closed);
    assert_verdict(
        &reports,
        0,
        "bc",
        "no further host may fail. Host b does not reach c on TCP port 7300",
    );
    block(&mut reports, 1, "c", 7200, Obstacle::Closed);
    block(&mut reports, 2, "a", 7400, Obstacle::DropsLarge);
    let reasons =
        "Host b does not reach c on TCP ports 7200 and 7300. Full-size packets from c do not reach a on TCP port 7400";
    assert_verdict(&reports, 0, "c", &format!("no further host may fail. {reasons}"));
}

#[test]
fn a_path_that_nobody_has_tried_is_not_good() {
    let mut reports = sound("abw");
    member(&mut reports, 2)
        .paths
        .as_mut()
        .unwrap()
        .retain(|it| it.to != "a");
    assert_verdict(
        &reports,
        0,
        "aw",
        "no further host may fail. Host w has not yet reached a",
    );
    member(&mut reports, 2).paths = None;
    let summary = "no further host may fail. Host w has not yet reached a. Host w has not yet reached b";
    assert_verdict(&reports, 0, "w", summary);
}

#[test]
fn the_ports_of_a_lost_host_are_no_reason() {
    let mut reports = sound("abcde");
    silence(&mut reports, 4);
    for at in 0..4 {
        for port in [7200, 7300, 7400] {
            block(&mut reports, at, "e", port, Obstacle::Closed);
        }
        says(&mut reports, at, "e", NodeState::Lost);
    }
    assert_verdict(
        &reports,
        1,
        "abcde",
        "any one host may fail. On e, the store member is unreachable",
    );
}

#[test]
fn a_node_is_lost_if_it_is_missed_and_misses_nobody() {
    let mut reports = sound("abw");
    says(&mut reports, 0, "b", NodeState::LostLink);
    assert_verdict(
        &reports,
        0,
        "bw",
        "no further host may fail. On b, the node is lost, because it does not answer over its link",
    );
    says(&mut reports, 1, "a", NodeState::LostLink);
    let summary = "no further host may fail. The nodes a and b have no link on TCP port 7100";
    assert_verdict(&reports, 0, "ab", summary);
}

#[test]
fn a_node_that_is_cut_off_does_not_judge_the_others() {
    let mut reports = sound("abc");
    for (of, state) in [
        ("a", NodeState::Lost),
        ("b", NodeState::Lost),
        ("c", NodeState::Unconfirmed),
    ] {
        says(&mut reports, 2, of, state);
    }
    let summary = "no further host may fail. On c, the node is not ready, because the log was not confirmed in time";
    assert_verdict(&reports, 0, "c", summary);
}

#[test]
fn members_alone_do_not_prove_that_a_node_runs() {
    let mut reports = sound("abw");
    (reports[0].node, reports[1].node) = (None, None);
    let summary = "no further host may fail. On a, the node has not reported. On b, the node has not reported";
    assert_verdict(&reports, 0, "", summary);
    reports[0].node = Some(NodeReport::of_lost("a"));
    let summary = "no node is ready, so the guest is paused. On a, the node is lost. On b, the node is lost";
    assert_verdict(&reports, -1, "", summary);
}

#[test]
fn a_host_that_hears_no_quorum_does_not_know_that_the_guest_is_paused() {
    for (names, is_doubted) in [("abc", true), ("ab", false)] {
        let mut reports = sound(names);
        (1..names.len()).for_each(|at| silence(&mut reports, at));
        member(&mut reports, 0).state = MemberState::NoQuorum;
        let (spare, _, summary) = verdict(reports);
        assert_eq!((spare, summary.contains("unless the hosts")), (-1, is_doubted));
    }
}

#[test]
fn a_store_without_a_quorum_is_not_called_slow() {
    let ailments = vec![Ailment::SlowStore { ms: 9000 }, Ailment::SlowDisk { ms: 80 }];
    let health = HostHealth {
        host: "a".to_owned(),
        fitness: crate::health::Fitness::Unmeasured,
        ailments: ailments.clone(),
        vitals: None,
    };
    let shown = |reports: &[HostReport]| {
        let mut survey = Survey::of(StoreKind::BuiltIn, reports.to_vec(), vec![health.clone()]);
        survey.health.remove(0).ailments
    };
    let mut reports = sound("abc");
    assert_eq!(shown(&reports), ailments);
    member(&mut reports, 0).state = MemberState::NoQuorum;
    silence(&mut reports, 1);
    silence(&mut reports, 2);
    assert_eq!(shown(&reports), ailments[1..]);
}

#[test]
fn every_store_has_a_verdict() {
    let mut reports = sound("abc");
    reports.iter_mut().for_each(|report| report.member = None);
    let of = |store, reports: &[HostReport]| Survey::of(store, reports.to_vec(), Vec::new()).tolerance;
    assert_eq!(of(StoreKind::Database, &reports).spare_hosts, 1);
    assert_eq!(of(StoreKind::File, &reports).spare_hosts, 0);
    says(&mut reports, 1, "c", NodeState::LostLink);
    says(&mut reports, 2, "b", NodeState::LostLink);
    assert_eq!(of(StoreKind::Database, &reports).may_fail, ["b", "c"]);
}

#[test]
fn no_removal_counts_on_a_member_that_is_not_seen_to_vote_or_is_not_reached() {
    let leaves = |reports: &[HostReport], name| {
        may_leave(
            &Survey::of(StoreKind::BuiltIn, reports.to_vec(), Vec::new()).of_store(),
            name,
        )
    };
    for third in [MemberState::NoQuorum, MemberState::Unreachable] {
        let mut reports = sound("abc");
        silence(&mut reports, 0);
        member(&mut reports, 2).state = third;
        let [a, c] = [("a", MemberState::Unreachable), ("c", third)]
            .map(|(name, state)| format!("{name}: its member is {state}"));
        assert_eq!(leaves(&reports, "c"), Err(vec![a.clone()]));
        assert_eq!(leaves(&reports, "b"), Err(vec![a, c]));
    }
    let mut reports = sound("abc");
    block(&mut reports, 1, "c", 7300, Obstacle::Closed);
    assert_eq!(
        leaves(&reports, "a"),
        Err(vec!["host b does not reach c on TCP port 7300".to_owned()])
    );
    assert_eq!(leaves(&reports, "b"), Ok(()));
}

#[test]
fn a_report_of_a_later_version_is_read() {
    let text = r#"{ "host": "a", "weather": 1, "member": { "state": "leader", "mood": [] } }"#;
    let report: HostReport = serde_json::from_str(text).unwrap();
    assert_eq!(report.member.unwrap().state, MemberState::Leader);
}

#[test]
fn the_guests_troubles_are_known_from_the_first_node_that_follows_the_log() {
    let (mut reports, ahead_s) = (sound("abc"), -420);
    let troubles = vec![GuestTrouble::WrongClock {
        ahead_s,
        is_measured: false,
    }];
    let first = reports[0].node.as_mut().unwrap();
    (first.applied, first.guest) = (9, troubles.clone());
    says(&mut reports, 1, "a", NodeState::LostDatabase);
    assert_eq!(Survey::of(StoreKind::BuiltIn, reports, Vec::new()).guest, troubles);
}
