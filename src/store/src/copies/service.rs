//! Serves a node's copy and its settings to the other hosts, and lets them reach its recorder.

use std::io;
use std::sync::Arc;

use quorate_host::recorder::Directory;
use quorate_protocol::log::Index;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

use super::{Checkpoints, Holders};
use crate::checkpoints::Named;
use crate::rpc::Refusal;
use crate::rpc::relay::relay;
use crate::rpc::serving::{HANDSHAKES_MAX, Worker, answer, serve};
use crate::{ChangeKey, Place};

/// Has the version of the messages.
pub(crate) const METHOD: &str = "quorate.Copy1/Ask";
/// Most blocks or changes in one answer.
const LIMIT_MAX: u32 = 8192;
/// So many requests are read at once. Each has its answer in memory.
const READERS_MAX: usize = 4;

/// Each returns what the method of a store with its name does.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Returns a `bool`.
    Has(Named),
    Blocks(Named, (i64, i64), u32),
    Changes(Named, ChangeKey, u32),
    ContentsAt(Index, Vec<Place>),
    /// See [`relay`].
    Recorder,
    /// Returns the shared settings with which the node runs, as TOML.
    Settings,
}

impl Question {
    pub(super) async fn answer(self, copy: Checkpoints) -> Result<Vec<u8>, Refusal> {
        let read = move || {
            let open = |(index, digest): Named| copy.open(index, Some(digest)).ok_or(Refusal::Lacks);
            let answered = match self {
                Question::Recorder | Question::Settings => return Err(Refusal::Lacks),
                Question::Has(named) => Ok(answer(open(named).is_ok())),
                Question::Blocks(named, after, limit) => open(named)?.blocks(after, limit.min(LIMIT_MAX)).map(answer),
                Question::Changes(named, after, limit) => open(named)?.changes(after, limit.min(LIMIT_MAX)).map(answer),
                Question::ContentsAt(index, mut places) => {
                    places.truncate(LIMIT_MAX as usize);
                    copy.contents_at(index, &places).map(answer)
                }
            };
            answered.map_err(|error| Refusal::Failed(format!("its copy cannot be read: {error}")))
        };
        let answered = tokio::task::spawn_blocking(read).await;
        answered.map_err(|error| Refusal::Failed(error.to_string()))?
    }
}

/// A thread that answers. It has no port of its own, so that no firewall has to change: the node gives it connections.
pub struct Service {
    worker: Worker,
    copy: Checkpoints,
    recorder: Directory,
    settings: Arc<str>,
    acceptor: TlsAcceptor,
    handshakes: Arc<Semaphore>,
    readers: Arc<Semaphore>,
}

impl Service {
    /// Its connections begin with this byte, as all of TLS do.
    pub const FIRST_BYTE: u8 = 0x16;

    /// `begin` runs on the thread first.
    pub fn start(holders: &Holders, (recorder, settings): (Directory, String), begin: fn()) -> io::Result<Service> {
        let server = holders.identity(true).and_then(|identity| identity.server());
        Ok(Service {
            acceptor: TlsAcceptor::from(server.map_err(io::Error::other)?),
            worker: Worker::start("blocks", begin)?,
            copy: holders.own.clone(),
            recorder,
            settings: settings.into(),
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            readers: Arc::new(Semaphore::new(READERS_MAX)),
        })
    }

    /// Serves a connection from which nothing was read yet.
    pub fn take(&self, stream: std::net::TcpStream) {
        let Ok(permit) = Arc::clone(&self.handshakes).try_acquire_owned() else {
            return;
        };
        let (copy, readers, acceptor) = (self.copy.clone(), Arc::clone(&self.readers), self.acceptor.clone());
        let (recorder, settings) = (self.recorder.clone(), Arc::clone(&self.settings));
        let answer = move |question: Question, rest| {
            let (copy, readers) = (copy.clone(), Arc::clone(&readers));
            let (recorder, settings) = (recorder.clone(), Arc::clone(&settings));
            async move {
                match question {
                    Question::Recorder => relay(recorder, rest).await,
                    Question::Settings => Ok(answer(&*settings)),
                    _ => {
                        let _turn = readers.acquire().await;
                        question.answer(copy).await
                    }
                }
            }
        };
        let served = async move { serve((TcpStream::from_std(stream).ok()?, permit), acceptor, METHOD, answer).await };
        self.worker.runtime.spawn(served);
    }
}
