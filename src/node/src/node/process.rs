//! The life of a node's process: it is the node, and after a cutover it may supervise its successor.

use futures_util::future::LocalBoxFuture;
use quorate_guest::settings::Config;
use tokio::sync::mpsc;

use super::start::{io_error, serve};
use super::upgrade::{Launch, Line, Predecessor};
use super::{NodeError, Shutdown};

/// Run a node until `shutdown` says so. Must be called in a tokio runtime of one thread.
///
/// # Errors
/// The node cannot start, or an invariant is violated while it runs. An unreachable database is not an error: the node
/// waits for it.
pub async fn run(config: Config, launch: Launch, shutdown: mpsc::Receiver<Shutdown>) -> Result<(), NodeError> {
    // An `async fn` is compiled in the crate that awaits it. Behind a plain function, the node is compiled here.
    fn boxed(
        config: Config,
        launch: Launch,
        shutdown: mpsc::Receiver<Shutdown>,
    ) -> LocalBoxFuture<'static, Result<(), NodeError>> {
        Box::pin(serve_and_supervise(config, launch, shutdown))
    }
    boxed(config, launch, shutdown).await
}

async fn serve_and_supervise(
    config: Config,
    launch: Launch,
    mut shutdown: mpsc::Receiver<Shutdown>,
) -> Result<(), NodeError> {
    let (mut line, predecessor) = Line::new(launch).map_err(io_error("reach the node's other processes".into()))?;
    let link = predecessor.as_ref().map(Predecessor::hold);
    // A node kills a successor whose link has closed. This one has yet to say why it fails.
    let served = serve(config, &mut line, predecessor, &mut shutdown).await;
    let Some(successor) = served.inspect_err(|_| std::mem::forget(link))? else {
        return Ok(());
    };
    let left = line.leave_to(successor, &mut shutdown).await;
    left.map_err(io_error("keep the node's process".into()))
}
