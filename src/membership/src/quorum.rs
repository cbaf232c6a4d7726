//! Takes members out of etcd without taking its quorum away.

use std::net::SocketAddr;

use crate::{Listed, Report, View};

/// The next of the `unwanted` members that may leave now. `reports` say who is up.
///
/// Several hosts may ask at once, so all get the same answer from the same facts. Members that are down come first: without them, the
/// others need a smaller majority.
pub fn next_to_leave<'a>(
    view: &'a View,
    reports: &[Report],
    is_unwanted: impl Fn(SocketAddr) -> bool,
) -> Option<&'a Listed> {
    let is_up = |member: &Listed| {
        let mut working = reports.iter().filter(|it| it.is_up);
        working.any(|it| it.address == member.address && it.rank.generation() == view.generation)
    };
    let unwanted = view.members.iter().filter(|member| is_unwanted(member.address));
    let next = unwanted.min_by_key(|member| (is_up(member), member.id))?;
    let remaining = view.members.iter().filter(|it| !it.is_learner && it.id != next.id);
    (next.is_learner || 2 * remaining.clone().filter(|it| is_up(it)).count() > remaining.count()).then_some(next)
}
