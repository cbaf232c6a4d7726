//! Passes another host's request on to this host's recorder, which so needs no port.

use std::time::Duration;

use bytes::Bytes;
use quorate_host::recorder::Directory;
use tokio::sync::Semaphore;

use super::Refusal;
use super::serving::answer;

/// A test of the targets takes less.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Each has a thread.
static PLACES: Semaphore = Semaphore::const_new(16);

/// The recorder's answer follows an empty one.
pub(crate) async fn relay(recorder: Directory, request: Bytes) -> Result<Vec<u8>, Refusal> {
    let silent = || Refusal::Failed("its recorder does not answer".to_owned());
    let (place, (tell, told)) = (
        PLACES.try_acquire().map_err(|_| silent())?,
        tokio::sync::oneshot::channel(),
    );
    // A runtime waits for its own threads when it ends.
    let ask = move || drop((tell.send(recorder.exchange(&request, ANSWER_WITHIN)), place));
    std::thread::Builder::new()
        .name("relay".into())
        .spawn(ask)
        .map_err(|_| silent())?;
    Ok([answer(()), told.await.ok().and_then(Result::ok).ok_or_else(silent)?].concat())
}
