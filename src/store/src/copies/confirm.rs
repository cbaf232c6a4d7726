//! Asks the hosts whether their copies have a checkpoint.

use std::future::Future;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_membership::keeping::{Keeps, is_whole};

/// Half of the hosts wait so long for a further one.
const HALF_WAITS: Duration = Duration::from_secs(5);

/// Waits for the `questions`, one for each host, until enough hosts have the checkpoint. Otherwise returns the positions of those that
/// lack it. The caller has `waited` so long already.
pub(crate) async fn lacking_hosts(
    questions: Vec<impl Future<Output = Option<Keeps>>>,
    waited: Duration,
) -> Option<Vec<usize>> {
    let (mut answers, mut asked) = (vec![Some(Keeps::Coming); questions.len()], FuturesUnordered::new());
    for (at, question) in questions.into_iter().enumerate() {
        asked.push(async move { (at, question.await) });
    }
    while let Some((at, answer)) = asked.next().await {
        answers[at] = answer;
        if is_whole(&answers, waited < HALF_WAITS) {
            return None;
        }
    }
    let lacks = |at: &usize| !matches!(answers[*at], Some(Keeps::InCopy | Keeps::InTables));
    Some((0..answers.len()).filter(lacks).collect())
}
