//! Ends the moves that this node has heard of, before `quorate db recover` opens a store. Their commands may only be suspended.

use quorate_guest::config::{Moves, Store};
use quorate_guest::moving::revoke;
use quorate_guest::recovery::{self, Found, Standing};
use quorate_protocol::log::{Log, LogError, Term};

use super::{FORMER_TIMEOUT, Own};
use crate::{Exit, Failure};

impl Own<'_> {
    /// Fails if one of them is complete. `claim`: the term in which this command has closed its store.
    pub(super) async fn end_moves(&self, claim: Term) -> Result<(), Failure> {
        let (moves, machine) = (Moves::of(self.config), &self.config.cluster.machine);
        let own = Store::try_from(self.url.clone()).ok().map(|store| store.id());
        for notice in moves.announced() {
            let Some(target) = moves.store(&notice).ok().filter(|it| Some(it.id()) != own) else {
                continue;
            };
            let has_moved = async {
                let at = (&*target.url(), machine.as_str(), FORMER_TIMEOUT);
                Ok::<_, LogError>(
                    match recovery::look(at, &self.directory, (&self.genesis, &self.reached)).await? {
                        Found::Log(log, Standing::Recovering) => !revoke(&log, claim).await?,
                        Found::Log(log, Standing::Whole) => log.head().await?.term > notice.term,
                        _ => false,
                    },
                )
            };
            match has_moved.await {
                Ok(false) => {}
                Ok(true) => {
                    let what = format!("`quorate db move` has taken the machine to {target}, so it needs no recovery");
                    let fix = format!("run `systemctl start quorate@{machine}`: the node goes there");
                    return Err(Failure::new(Exit::Temporary, what, fix));
                }
                Err(_) => eprintln!(
                    "{target} does not answer; if a `quorate db move` to it still runs on some host, end that"
                ),
            }
        }
        Ok(())
    }
}
