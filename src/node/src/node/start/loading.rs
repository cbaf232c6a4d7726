//! Gets the guest with which a node starts.

use quorate_guest::checkpoint::{Built, LoadError, Loaded, cannot_follow, load};
use quorate_guest::copy::LocalCopy;
use quorate_guest::copy::load::Loader;
use quorate_guest::files::images::networks;
use quorate_guest::settings::Config;
use quorate_protocol::log::{Entry, Log, LogError};
use quorate_protocol::replica::Start;

use super::{Begun, patiently};
use crate::node::NodeError;
use crate::node::build::replace_former;
use crate::node::executor::{GuestProcess, InExecutor};
use crate::node::setup::NodeSetup;
use crate::node::upgrade::Line;
use crate::node::upgrade::former::{self, Runner, Verdict};

/// The guest that this process had when its main loop ended, if the log has the entry that it ran last.
pub(super) async fn resume(
    (config, warm): (&Config, Option<GuestProcess>),
    begun: &Begun,
    line: &Line,
) -> Result<Option<(GuestProcess, Start)>, NodeError> {
    let Some(mut warm) = warm else { return Ok(None) };
    let (applied, chain) = (warm.applied(), warm.chain());
    let rows = patiently(async || Ok(begun.log.tail(applied, 1).await?)).await?;
    let end = rows.first().and_then(|row| Entry::decode(row).ok());
    let Some(end) = end.filter(|end| end.chain.0 == chain) else {
        return Ok(None);
    };
    let cluster_state = warm.cluster_state().clone();
    line.run_as(cluster_state.version())?;
    let (stored, on_nodes) = (cluster_state.stored(), config.cluster.keeps_blocks_on_nodes());
    if patiently(async || Ok(cannot_follow(&begun.log, stored, on_nodes).await?)).await? {
        warm.lose_base();
    }
    Ok(Some((
        warm,
        Start {
            end,
            roll: cluster_state,
        },
    )))
}

/// The guest as it is at the newest checkpoint, or after `genesis`. If the log names another version there, this process becomes that
/// version's program instead.
pub(super) async fn build(setup: &NodeSetup, begun: &Begun, line: &Line) -> Result<(GuestProcess, Start), NodeError> {
    let Begun { log, keys, genesis, .. } = begun;
    let runner = former::runner(log, setup.trust(keys), genesis).await?;
    replace_former(!matches!(runner, Runner::Named));
    let built = newest(setup, begun, line).await?;
    if !former::has_computed(log, &built.1).await? {
        return Ok(built);
    }
    match (runner, former::try_log(log, keys, built).await?) {
        (Runner::Unknown, Verdict::Harmless(_) | Verdict::Doubtful(_)) => replace_former(false),
        (_, verdict) => verdict.go_on()?,
    }
    newest(setup, begun, line).await
}

async fn newest(setup: &NodeSetup, begun: &Begun, line: &Line) -> Result<(GuestProcess, Start), NodeError> {
    let (NodeSetup { files, directory, .. }, Begun { log, genesis, .. }) = (setup, begun);
    let (cluster, trust) = (&setup.config.cluster, setup.trust(&begun.keys));
    if line.chooses() {
        line.run_as(load::version(log, trust).await?.as_ref())?;
    }
    files.check(cluster, genesis)?;
    let (definition, networks) = (&files.definition(cluster, genesis), &networks(cluster));
    let builder = InExecutor { is_polite: false };
    let loader = Loader {
        builder,
        directory,
        store: log,
        definition,
        networks,
        trust,
    };
    if let Some((Loaded { guest: mut warm, start }, _)) = loader.newest().await? {
        line.run_as(start.roll.version())?;
        if cannot_follow(log, Some(start.end.index), setup.config.cluster.keeps_blocks_on_nodes()).await? {
            warm.lose_base();
        }
        return Ok((warm, start));
    }
    if log.head().await?.index > genesis.index && log.tail(genesis.index.next(), 1).await?.is_empty() {
        let why = "the log's first entries were removed, and there is no checkpoint to start from: start the other nodes, \
         which store one from their local copies as long as they form a majority; see docs/how-to/recovery.md";
        return Err(LogError::Unavailable(why.into()).into());
    }
    let start = Start::at(genesis);
    line.run_as(start.roll.version())?;
    directory.forget_checkpoint().map_err(LoadError::Copy)?;
    let copy = LocalCopy::empty(directory).map_err(LoadError::Copy)?;
    Ok((
        builder.first(copy, (definition, networks), files.saved(), genesis)?,
        start,
    ))
}
