//! Ends the moves that this node has heard of, before `quorate db recover` opens a store. Their commands may only be suspended.

use quorate_guest::moving::{leads_elsewhere, revoke};
use quorate_guest::recovery::{self, Found, Standing};
use quorate_guest::settings::{Files, Moves, Store};
use quorate_protocol::log::{Lease, Log, LogError, Term};
use quorate_store::AnyLog;

use super::{FORMER_TIMEOUT, Own};
use crate::report::note;
use crate::waiting::listening;
use crate::{Exit, Failure};

impl Own<'_> {
    /// Fails if another node runs, and this one does not. Only a node can hear that the store is gone because the machine has moved.
    pub(super) fn check_others_are_heard(&self) -> Result<(), Failure> {
        let Some(other) = self.peers.is_empty().then(|| listening(self.config).next()).flatten() else {
            return Ok(());
        };
        let why = format!("node {other} runs, perhaps from another store, and this node is stopped");
        let fix = format!(
            "run `systemctl start --no-block quorate@{}`, and then this command again",
            self.config.cluster.machine
        );
        Err(Failure::unchanged(Exit::Temporary, why, fix))
    }

    /// Fails if a move has closed `former` for a store that this node does not know. The other nodes may serve from there.
    pub(super) async fn check_move_is_known(&self, former: &AnyLog) -> Result<(), Failure> {
        let Ok((lease, head)) = former.watch().await else {
            return Ok(());
        };
        let moves = Moves::of(self.config);
        let announced = moves
            .announced()
            .into_iter()
            .filter_map(|notice| moves.store(&notice).ok());
        let known = announced
            .chain(Store::try_from(self.url.clone()))
            .map(|store| store.id());
        if lease.incarnation != Lease::RECOVERING || !leads_elsewhere(head, known) {
            return Ok(());
        }
        if self.arguments.replace && listening(self.config).next().is_none() {
            return Ok(());
        }
        let why = "`quorate db move` has taken the machine to a store that this node has not heard of";
        let fix = "start this node: it learns of the move from the others. If the move was interrupted, run this command on another \
                   host. Only if all other hosts are lost for good, add --replace";
        Err(Failure::unchanged(Exit::Temporary, why, fix))
    }

    /// Fails if one of them is complete. `claim`: the term in which this command has closed its store.
    pub(super) async fn end_moves(&self, claim: Term) -> Result<(), Failure> {
        let (moves, machine) = (Moves::of(self.config), &self.config.cluster.machine);
        let own = Store::try_from(self.url.clone()).ok().map(|store| store.id());
        for notice in moves.announced() {
            let target = match moves.believed(&notice, &Files::read(self.file)?) {
                Ok(target) if Some(target.id()) == own => continue,
                Ok(target) => target,
                Err(why) => {
                    note(format!(
                        "{why}; if such a `quorate db move` still runs on some host, end that"
                    ));
                    continue;
                }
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
                Err(_) => note(format!(
                    "{target} does not answer; if a `quorate db move` to it still runs on some host, end that"
                )),
            }
        }
        Ok(())
    }
}
