//! The lanes for appends: one for each append under way. A session carries out one statement after the other, so appends that
//! shared one would wait for each other's commits.
//!
//! A login takes several round trips, and every later entry would wait for it. So further lanes connect in the background, and
//! count only when they are ready. If the database is short of connections, fewer appends are under way.
//!
//! Invariants: there is always a lane, idle or lent; the semaphore has no more permits than there are idle lanes.

use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_protocol::log::LogError;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::connection::Connection;
use super::hosts::LOGIN;
use super::settings::Settings;

/// Lanes that nobody wanted for so long are closed.
const UNWANTED_MAX: Duration = Duration::from_secs(10);
/// Further lanes leave so many connections to others: enough for a node that starts, and stores a checkpoint.
const SPARE: u8 = 12;
/// First and longest pause after a lane could not connect.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Pool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    settings: Settings,
    /// What the lanes will run.
    statements: &'static [&'static str],
    /// It is fair, so the oldest row goes first.
    free: Semaphore,
    connections: Mutex<Connections>,
}

#[derive(Debug)]
struct Connections {
    /// The one that was used last is last.
    idle: Vec<Connection>,
    /// Idle and lent ones.
    count: u8,
    connecting: u8,
    connect_at: Instant,
    pause: Duration,
    /// When all of them were wanted last.
    wanted_at: Instant,
}

/// A lane for one append; it goes back when this is dropped.
pub(super) struct Lent<'a> {
    pool: &'a Shared,
    connection: Option<Connection>,
    /// Its host when it was lent.
    host: Option<usize>,
}

impl Pool {
    /// With one lane, which connects when it is needed.
    pub(super) fn new(settings: Settings, statements: &'static [&'static str]) -> Pool {
        let connections = Connections {
            idle: vec![connection(&settings)],
            count: 1,
            connecting: 0,
            connect_at: Instant::now(),
            pause: PAUSES.0,
            wanted_at: Instant::now(),
        };
        Pool(Arc::new(Shared {
            settings,
            statements,
            free: Semaphore::new(1),
            connections: Mutex::new(connections),
        }))
    }

    /// The next free lane.
    ///
    /// # Errors
    /// None became free before `until`.
    pub(super) async fn lend(&self, until: Instant) -> Result<Lent<'_>, LogError> {
        let Ok(Ok(permit)) = timeout_at(until, self.0.free.acquire()).await else {
            let why = "earlier appends are still waiting for their answers";
            return Err(LogError::Unavailable(why.to_owned()));
        };
        permit.forget();
        let mut connection = self.0.connections().idle.pop().expect("there is one for each permit");
        Ok(Lent {
            pool: &self.0,
            host: connection.host(),
            connection: Some(connection),
        })
    }

    /// See [`Log::keep_sessions`](quorate_protocol::log::Log::keep_sessions).
    pub(super) fn keep(&self, wanted: u8) -> u8 {
        let (now, mut connections) = (Instant::now(), self.0.connections());
        if wanted >= connections.count {
            connections.wanted_at = now;
        } else if now.duration_since(connections.wanted_at) > UNWANTED_MAX {
            self.0.close(&mut connections, wanted, |_| true);
        }
        self.0
            .close(&mut connections, 1, |connection| connection.host().is_none());
        // A follower's lane is connected, too: it may have to write a barrier at any time.
        let is_cold = connections.count == 1
            && connections
                .idle
                .first_mut()
                .is_some_and(|connection| connection.host().is_none());
        let connected = connections.count - u8::from(is_cold);
        // After a failure one lane tries first.
        let wanted = if connections.pause > PAUSES.0 {
            wanted.min(connected + 1)
        } else {
            wanted
        };
        while now >= connections.connect_at && connected + connections.connecting < wanted {
            let spare = if connected + connections.connecting == 0 {
                0
            } else {
                SPARE
            };
            connections.connecting += 1;
            tokio::spawn(Arc::clone(&self.0).connect(spare));
        }
        connections.count
    }
}

impl Shared {
    fn connections(&self) -> MutexGuard<'_, Connections> {
        self.connections.lock().expect("no panic while it is held")
    }

    async fn connect(self: Arc<Shared>, spare: u8) {
        let connection = connection(&self.settings)
            .connected(Instant::now() + LOGIN, self.statements, spare)
            .await;
        let (now, mut connections) = (Instant::now(), self.connections());
        connections.connecting -= 1;
        match connection {
            Some(connection) => {
                connections.idle.push(connection);
                connections.count += 1;
                connections.pause = PAUSES.0;
                self.free.add_permits(1);
            }
            None if now >= connections.connect_at => {
                connections.connect_at = now + connections.pause;
                connections.pause = (2 * connections.pause).min(PAUSES.1);
            }
            None => {} // it failed together with another one
        }
    }

    /// Closes idle connections that are `unfit`, while there are more than `least`.
    fn close(&self, connections: &mut Connections, least: u8, unfit: impl Fn(&mut Connection) -> bool) {
        let Connections { idle, count, .. } = connections;
        idle.retain_mut(|connection| {
            let closes = *count > least.max(1) && unfit(connection) && self.free.forget_permits(1) == 1;
            *count -= u8::from(closes);
            !closes
        });
    }
}

fn connection(settings: &Settings) -> Connection {
    Connection::new("append", settings.clone()).hedged()
}

impl Deref for Lent<'_> {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection.as_ref().expect("it is taken only when this is dropped")
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        let mut connection = self.connection.take().expect("this is dropped once");
        let mut connections = self.pool.connections();
        // It left its host. Each of the others would find out why by itself, while the log waits.
        if self.host.is_some() && connection.host() != self.host {
            self.pool.close(&mut connections, 1, |other| other.host() == self.host);
        }
        connections.idle.push(connection);
        self.pool.free.add_permits(1);
    }
}
