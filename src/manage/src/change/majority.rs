//! Keeps a command from going on without the log only because a node is not ready for a moment.

use std::time::Duration;

use quorate_membership::change::{Majority, majority};
use quorate_node::admin::{NodeState, Status};

use super::MOST_ANSWER_WITHIN;
use crate::waiting::poll;
use crate::{Exit, Failure};

/// By then, a node without a link has either one again or no heartbeat.
const LOST_WITHIN: Duration = Duration::from_secs(10);

/// The status of this host's node, as soon as that shows whether most nodes follow the log. A node that `is_gone` does not count.
/// `ask` gives `None` if this host's node does not answer.
pub(super) fn known(
    ask: impl Fn() -> Option<Status>,
    is_gone: impl Fn(&str) -> bool,
) -> Result<Option<Status>, Failure> {
    let judge = |status: &Option<Status>| match status {
        Some(status) if status.store_available && !is_gone(&status.node) => {
            let state = |name: &str, state| if is_gone(name) { NodeState::Lost } else { state };
            let others = status.nodes.iter().filter(|it| it.node != status.node);
            majority(
                status.readiness.into(),
                &Vec::from_iter(others.map(|it| state(&it.node, it.state))),
            )
        }
        _ => Majority::Lacks,
    };
    let unless = |open: &[Majority]| Some(ask()).filter(|status| !open.contains(&judge(status)));
    let decided = poll(LOST_WITHIN, || unless(&[Majority::Unclear, Majority::Coming]))
        .or_else(|| poll(MOST_ANSWER_WITHIN - LOST_WITHIN, || unless(&[Majority::Coming])));
    decided.ok_or_else(|| {
        let unready = ask()
            .into_iter()
            .flat_map(|status| status.nodes)
            .filter(|it| !it.state.follows());
        let unready = Vec::from_iter(unready.map(|it| format!("{} is {}", it.node, it.state)));
        let why = format!(
            "most nodes run, so the log must take this change, but {}",
            unready.join(", and ")
        );
        Failure::unchanged(
            Exit::Temporary,
            why,
            "run this command again when `quorate status` shows them as ready",
        )
    })
}
