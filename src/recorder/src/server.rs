//! Answers the [`Request`]s at the recorder's socket.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_history::Event;
use quorate_history::request::{BYTES_MAX, Overview, Request, State, TargetState, Trial};
use quorate_history::{Line, Message, Occasion, Text};
use quorate_protocol::log::LogError;
use serde_json::to_vec;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::delivery::{self, destination};
use crate::neighbours;
use crate::shared::Shared;

const CLIENTS_MAX: usize = 64;
const CLIENT_MAX: Duration = Duration::from_secs(40);
/// In the browser console.
const SHOWN_RECORDS: usize = 200;

pub(crate) async fn serve(shared: Rc<Shared>, listener: UnixListener) {
    let mut clients = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = clients.join_next() => {} // a client reports its own failure
            accepted = listener.accept(), if clients.len() < CLIENTS_MAX => match accepted {
                Ok((stream, _)) => drop(clients.spawn_local(timeout(CLIENT_MAX, answer(Rc::clone(&shared), stream)))),
                Err(_) => sleep(Duration::from_secs(1)).await, // no more files can be opened
            },
        }
    }
}

async fn answer(shared: Rc<Shared>, mut stream: UnixStream) -> io::Result<()> {
    let mut request = Vec::new();
    (&mut stream).take(BYTES_MAX).read_to_end(&mut request).await?;
    let answer = match serde_json::from_slice(&request)? {
        Request::Note(record) => {
            shared.note(record);
            to_vec(&())
        }
        Request::Gossip(gossip) => to_vec(&shared.with(|recorder, now| recorder.hear(gossip, now))),
        Request::Change(changes) => {
            let changed = shared.with(|it, now| {
                changes
                    .into_iter()
                    .try_for_each(|change| it.settings.change(change, now.real))
            });
            to_vec(&changed.and(Ok(shared.spread().await)))
        }
        Request::Test { target, is_for_all } => to_vec(&test(&shared, target, is_for_all).await),
        Request::State => to_vec(&state(&shared)),
        Request::Lines { since_ms, known } => {
            let (digest, history) = (*shared.digest.borrow(), &shared.recorder.borrow().history);
            let records = history
                .records()
                .filter(|it| it.end().is_none_or(|end| end >= since_ms));
            to_vec(&(digest, (known != Some(digest)).then(|| Line::of(records))))
        }
        Request::Overview => {
            let history = &shared.recorder.borrow().history;
            let newest = Vec::from_iter(history.records().rev().take(SHOWN_RECORDS));
            to_vec(&Overview {
                now_ms: shared.now().real,
                lines: Line::of(newest.into_iter().rev()),
                graphs: shared.graphs.borrow().clone(),
                neighbours: neighbours::others(),
            })
        }
    };
    stream.write_all(&answer?).await
}

fn state(shared: &Shared) -> State {
    let (recorder, faults) = (shared.recorder.borrow(), shared.faults.borrow());
    let targets = recorder.settings.targets().map(|(name, id, target)| {
        (
            name.clone(),
            TargetState {
                destination: destination(target),
                fault: faults.get(&id).cloned(),
            },
        )
    });
    State {
        targets: targets.collect(),
        grace_ms: recorder.settings.grace_ms(),
        backup_within_ms: recorder.settings.backup_within_ms.1,
        lacks_backup: !recorder
            .history
            .records()
            .any(|it| matches!(it.key.event, Event::Backup { .. })),
        incidents: Line::of(
            recorder
                .alarms(shared.now())
                .into_iter()
                .filter(|it| it.end().is_none()),
        ),
        unheard: recorder.unheard(shared.now()),
    }
}

async fn test(shared: &Shared, only: Option<Text>, is_for_all: bool) -> Vec<Trial> {
    let settings = shared.recorder.borrow().settings.clone();
    let targets = || {
        settings
            .targets()
            .filter(|it| only.as_ref().is_none_or(|name| name == it.0))
    };
    let trial = |host: &str, target: &Text, fault| Trial {
        host: host.into(),
        target: target.clone(),
        fault,
    };
    let own = join_all(targets().map(async |(name, id, target)| {
        trial(
            &shared.site().host,
            name,
            shared
                .send((name, id, target.clone()), &Message::new(Occasion::Test))
                .await
                .map(|(why, _)| why),
        )
    }));
    let others = join_all(shared.others().into_iter().filter(|_| is_for_all).map(async |host| {
        shared.gossip(&host).await;
        let request = Request::Test {
            target: only.clone(),
            is_for_all: false,
        };
        shared
            .ask::<Vec<Trial>>(&host, &request, delivery::TIMEOUT * 3 / 2)
            .await
            .unwrap_or_else(|error| {
                let why = if let LogError::Unavailable(why) = error {
                    why
                } else {
                    error.to_string()
                };
                targets()
                    .map(|it| trial(&host, it.0, Some(format!("that host cannot be asked: {why}").into())))
                    .collect()
            })
    }));
    let (own, others) = tokio::join!(own, others);
    own.into_iter().chain(others.into_iter().flatten()).collect()
}
