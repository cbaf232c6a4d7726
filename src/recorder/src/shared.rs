//! What the tasks of a recorder share, and what several of them do. They run on one thread.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_history::graphs::Graphs;
use quorate_history::request::Request;
use quorate_history::{Failed, Gossip, Message, Now, Record, Recorder, Target, Text};
use quorate_host::clock::{mono_ns, wall_ns};
use quorate_protocol::log::LogError;
use quorate_store::recorders::Hosts;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::delivery::Letter;
use crate::site::Site;

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const EARLY_MAX: usize = 2000;
const ROUNDS_MAX: usize = 4;

pub(crate) struct Shared {
    pub site: RefCell<Rc<Site>>,
    pub hosts: RefCell<Rc<Hosts>>,
    pub recorder: RefCell<Recorder>,
    pub graphs: RefCell<Graphs>,
    /// Which hosts may fail.
    pub verdict: RefCell<Text>,
    /// Of this host's clock.
    pub ahead_ms: Cell<i64>,
    /// The notes that wait until that is known.
    pub early: RefCell<Option<Vec<Record>>>,
    /// The last attempt at each target, by its id, if it has failed.
    pub faults: RefCell<BTreeMap<u64, Text>>,
    /// The recorder's digest, and the one on the disk.
    pub digest: watch::Sender<u64>,
    pub saved: watch::Sender<u64>,
}

impl Shared {
    pub(crate) fn site(&self) -> Rc<Site> {
        Rc::clone(&self.site.borrow())
    }

    pub(crate) fn hosts(&self) -> Rc<Hosts> {
        Rc::clone(&self.hosts.borrow())
    }

    pub(crate) fn others(&self) -> Vec<String> {
        self.hosts()
            .names
            .iter()
            .filter(|it| **it != self.site().host)
            .cloned()
            .collect()
    }

    fn corrected(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_sub_signed(self.ahead_ms.get())
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            mono: mono_ns() / 1_000_000,
            real: self.corrected(wall_ns() / 1_000_000),
        }
    }

    /// What `act` changes is saved, and told to the other hosts.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Recorder, Now) -> T) -> T {
        let mut recorder = self.recorder.borrow_mut();
        let result = act(&mut recorder, self.now());
        self.digest
            .send_if_modified(|old| std::mem::replace(old, recorder.digest()) != *old);
        result
    }

    pub(crate) fn set_clock(&self, ahead_ms: i64) {
        self.ahead_ms.set(ahead_ms);
        self.early
            .take()
            .into_iter()
            .flatten()
            .for_each(|record| self.note(record));
    }

    /// Its times are by this host's clock.
    pub(crate) fn note(&self, mut record: Record) {
        if let Some(early) = self.early.borrow_mut().as_mut().filter(|it| it.len() < EARLY_MAX) {
            return early.push(record);
        }
        (record.key.at_ms, record.ended_ms) = (
            self.corrected(record.key.at_ms),
            record.ended_ms.map(|at| self.corrected(at)),
        );
        self.with(|recorder, _| recorder.note(record));
    }

    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        host: &str,
        request: &Request,
        timeout: Duration,
    ) -> Result<T, LogError> {
        let (hosts, unreadable) = (self.hosts(), |_| {
            LogError::Unavailable("its recorder has another version".to_owned())
        });
        let at = hosts
            .names
            .iter()
            .position(|it| it == host)
            .ok_or_else(|| LogError::Unavailable("it has left".to_owned()))?;
        serde_json::from_slice(
            &hosts
                .ask(at, &serde_json::to_vec(request).map_err(unreadable)?, timeout)
                .await?,
        )
        .map_err(unreadable)
    }

    /// Returns false if `host` does not answer.
    pub(crate) async fn gossip(&self, host: &str) -> bool {
        let mut own = self.recorder.borrow().greet(self.now());
        for _ in 0..ROUNDS_MAX {
            let Ok(theirs) = self.ask::<Gossip>(host, &Request::Gossip(own), ANSWER_WITHIN).await else {
                return false;
            };
            let digest = theirs.digest;
            own = self.with(|recorder, now| recorder.hear(theirs, now));
            if own.digest == digest {
                break;
            }
        }
        true
    }

    /// Waits a moment for this host's disk and for the other hosts. Returns those that do not answer.
    pub(crate) async fn spread(&self) -> Vec<String> {
        let (others, mut saved) = (self.others(), self.saved.subscribe());
        let (answers, _) = tokio::join!(join_all(others.iter().map(|host| self.gossip(host))), async {
            tokio::time::timeout(ANSWER_WITHIN, saved.wait_for(|it| *it == *self.digest.borrow()))
                .await
                .is_ok()
        });
        others
            .into_iter()
            .zip(answers)
            .filter(|it| !it.1)
            .map(|it| it.0)
            .collect()
    }

    /// Returns why the target has not taken the `message`.
    pub(crate) async fn send(
        &self,
        (name, id, target): (&Text, u64, Target),
        message: &Message,
    ) -> Option<(Text, Failed)> {
        let site = self.site();
        let letter = Letter::new(message, &target, (&site.machine, &site.host), &self.verdict.borrow());
        let fault = letter.send(target).await.err();
        let fault = fault.map(|error| (Text::from(error.to_string()), error.kind()));
        let before = self.faults.borrow_mut().remove(&id);
        match &fault {
            None => info!("target {name} has taken a message: {}", message.subject(&site.machine)),
            Some((why, _)) if before.as_ref() != Some(why) => warn!("target {name} takes no message: {why}"),
            Some(_) => {}
        }
        self.faults.borrow_mut().extend(fault.clone().map(|(why, _)| (id, why)));
        fault
    }
}
