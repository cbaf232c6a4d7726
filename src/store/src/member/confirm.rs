//! What a member makes sure of before it acts on etcd's word.

use futures_util::future::join_all;
use quorate_protocol::log::LogError;

use super::{Board, TIMEOUT};
use crate::etcd::client::{Client, unavailable};
use crate::etcd::keys::{GENERATION, number};
use crate::etcd::proto::{Outcome, Txn};
use crate::etcd::quorum::At;

/// Fails unless the client has found the member's own store. The member sets its files aside before it joins another one.
pub(super) async fn own_generation(client: &Client, board: &Board) -> Result<u64, LogError> {
    let found = number(client.txn(&Txn::default().get(GENERATION), TIMEOUT).await?.one());
    let other = || LogError::Unavailable("its member has not joined this store".to_owned());
    (found == board.get().generation).then_some(found).ok_or_else(other)
}

/// Fails unless what most voters answer to `reads` is `expected`. A leader with damaged data must not make a member delete sound data.
pub(super) async fn most_find(
    client: &Client,
    board: &Board,
    reads: impl FnOnce(Txn) -> Txn,
    expected: impl Fn(Outcome) -> bool,
) -> Result<(), LogError> {
    let (own, read) = (
        own_generation(client, board).await?,
        reads(Txn::local(true).get(GENERATION)),
    );
    let leader = At(client, client.target().unwrap_or_default());
    let view = leader.view(false).await.map_err(unavailable)?;
    let agrees = async |member: usize| {
        view.at(client.url().members[member].address)
            .filter(|it| !it.is_learner)?;
        let mut found = At(client, member).txn(&read).await.ok()?;
        (number(found.one()) == own && expected(found)).then_some(())
    };
    let answers = join_all((0..client.url().members.len()).map(agrees)).await;
    let doubt = || LogError::Unavailable("most members do not confirm that the machine was replaced".to_owned());
    (2 * answers.into_iter().flatten().count() > view.voters().len())
        .then_some(())
        .ok_or_else(doubt)
}
