//! One connection and the only way to run a statement on it: connect, run, retry, give up.
//!
//! ```text
//!   statement --> session at the best host --------------------------> answer
//!                   |  late: the same statement through the next host --^   (a hedged request; the faster session stays)
//!                   `- lost, or no answer: a new session, the next host first, until the patience ends
//! ```
//!
//! A statement is never canceled. While PostgreSQL waits for its standbys, a cancel makes it report success for a row that
//! is on one disk only; dropping the connection does not. So a database that hangs keeps our abandoned statements until it
//! continues. Its connection limit bounds their number.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::Params;
use super::fault::{Fault, classify};
use super::paging::Forms;
pub use super::session::Done;
use quorate_protocol::log::LogError;

use super::session::Session;
use super::settings::Settings;

/// A statement without an answer for this long is taken for lost with its connection: a stopped database process keeps
/// its connections alive. Longer than any sound commit, and shorter than the patience, which leaves time for another host.
const ANSWER: Duration = Duration::from_secs(5);
/// A statement without an answer for this long, or for so many times a host's usual one, is sent through another host, too:
/// later than nearly all sound commits, and sooner than a lease ends.
const LATE: Duration = Duration::from_millis(300);
const LATE_TIMES: u32 = 10;
/// While a host that was fast before does not let us in, the next one is tried after this long.
const NEXT_HOST: Duration = Duration::from_millis(100);
/// So many serialization failures in a row, an eighth of a second with the pauses, are no bad luck.
const REFUSALS_MAX: u32 = 6;
/// Pause before the first repetition; doubles up to the longest.
const PAUSE: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(500);
const EARLIER_WAITS: &str = "an earlier statement is still waiting for its answer";

/// What a statement gave.
#[derive(Debug)]
pub enum Answer {
    /// It was carried out.
    Done(Done),
    /// A unique key was taken: it changed nothing.
    Conflict,
}

impl Answer {
    /// For statements that cannot conflict.
    pub fn done(self) -> Result<Done, LogError> {
        match self {
            Answer::Done(done) => Ok(done),
            Answer::Conflict => Err(LogError::Refused("unexpected conflict of a unique key".to_owned())),
        }
    }
}

/// One connection, made when needed and made again when lost.
#[derive(Debug)]
pub struct Connection {
    /// For the logs.
    name: &'static str,
    settings: Settings,
    /// How long a statement may go without an answer.
    answer: Duration,
    hedged: bool,
    session: Mutex<Option<Open>>,
}

/// A session, and the position of its host.
#[derive(Debug)]
struct Open {
    host: usize,
    session: Session,
}

impl Connection {
    /// Connects at its first statement. Log messages call it by this `name`.
    pub fn new(name: &'static str, settings: Settings) -> Connection {
        Connection {
            name,
            settings,
            answer: ANSWER,
            hedged: false,
            session: Mutex::new(None),
        }
    }

    /// A late statement is sent through another host as well. Each must stand being carried out twice at the same time, and
    /// once more after later ones.
    pub(crate) fn hedged(self) -> Connection {
        Connection { hedged: true, ..self }
    }

    /// A statement may go without an answer for so long.
    pub(crate) fn answering_within(self, answer: Duration) -> Connection {
        Connection { answer, ..self }
    }

    /// Connect now, and prepare `statements`, so that the first run of each takes one round trip. `None`: that is not possible before
    /// `until`, or it would leave fewer than `spare` connections to others.
    pub(super) async fn connected(self, until: Instant, statements: &[&'static str], spare: u8) -> Option<Connection> {
        let mut open = self.connect(until, None).await.ok()?;
        timeout_at(until, open.session.prepare(statements)).await.ok()?.ok()?;
        let is_welcome = timeout_at(until, open.session.leaves(spare)).await.ok()?.ok()?;
        let session = Mutex::new(Some(open));
        is_welcome.then_some(Connection { session, ..self })
    }

    /// The position of the host with which it has a session.
    pub(super) fn host(&mut self) -> Option<usize> {
        let open = self.session.get_mut().as_ref();
        open.filter(|open| !open.session.is_closed()).map(|open| open.host)
    }

    /// Whether its present session has had this `statement`.
    pub(super) async fn has_run(&self, statement: &str) -> bool {
        let open = self.session.lock().await;
        open.as_ref().is_some_and(|open| open.session.has_prepared(statement))
    }

    /// Whether the database is CockroachDB. This is known after the first statement on any connection with these settings.
    pub(super) fn is_cockroach(&self) -> bool {
        self.settings.hosts.are_cockroach()
    }

    /// The form of a statement that this database takes; see [`Connection::is_cockroach`].
    pub(super) fn form(&self, forms: Forms) -> &'static str {
        if self.is_cockroach() {
            forms.cockroach
        } else {
            forms.postgres
        }
    }

    /// Like [`Connection::run`], but `Unavailable` after one attempt, so that the caller can try a smaller statement.
    pub(super) async fn run_once(
        &self,
        until: Instant,
        statement: &'static str,
        params: Params<'_>,
    ) -> Result<Done, LogError> {
        let Ok(mut open) = timeout_at(until, self.session.lock()).await else {
            return Err(unavailable(EARLIER_WAITS));
        };
        match self.attempt(&mut open, until, statement, params).await {
            Ok(done) => Ok(done),
            Err(Fault::Conflict) => Answer::Conflict.done(),
            Err(Fault::Final(error)) => Err(error),
            Err(Fault::Again(what) | Fault::Reconnect(what)) => Err(unavailable(&what)),
        }
    }

    /// Run one statement. It may be run more than once, also after an earlier attempt was carried out without our
    /// learning of it: the statement must stand that.
    ///
    /// # Errors
    /// `Unavailable` when `until` has passed; others at once.
    pub async fn run(&self, until: Instant, statement: &'static str, params: Params<'_>) -> Result<Answer, LogError> {
        let Ok(mut open) = timeout_at(until, self.session.lock()).await else {
            return Err(unavailable(EARLIER_WAITS));
        };
        let mut pause = PAUSE;
        let mut refusals = 0;
        loop {
            let last = match self.attempt(&mut open, until, statement, params).await {
                Ok(done) => return Ok(Answer::Done(done)),
                Err(Fault::Conflict) => return Ok(Answer::Conflict),
                Err(Fault::Final(error)) => return Err(error),
                Err(Fault::Reconnect(what)) => what,
                Err(Fault::Again(what)) => {
                    refusals += 1;
                    self.leave_after(refusals, &mut open);
                    what
                }
            };
            tracing::debug!(lane = self.name, "retrying a statement: {last}");
            if Instant::now() + pause >= until {
                return Err(unavailable(&last));
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// A host that refuses a statement again and again is sick: another one may carry it out.
    fn leave_after(&self, refusals: u32, slot: &mut Option<Open>) {
        let hosts = &self.settings.hosts;
        if refusals.is_multiple_of(REFUSALS_MAX)
            && hosts.len() > 1
            && let Some(open) = slot.take()
        {
            hosts[open.host].failed(Instant::now());
        }
    }

    /// One attempt, within the time for an answer and `until`.
    async fn attempt(
        &self,
        slot: &mut Option<Open>,
        until: Instant,
        statement: &'static str,
        params: Params<'_>,
    ) -> Result<Done, Fault> {
        let hosts = &self.settings.hosts;
        hosts.look_around();
        let usable = |open: &Open| !open.session.is_closed() && !hosts.knows_better(open.host, Instant::now());
        let mut open = match slot.take().filter(usable) {
            Some(open) => open,
            // The old one is dropped by now: a database short of connections has one back.
            None => self.connect(until, None).await?,
        };
        let host = &hosts[open.host];
        let until = until.min(Instant::now() + self.answer);
        let late = LATE.max(host.answer().unwrap_or_default() * LATE_TIMES);
        let (answer, sooner) = tokio::select! {
            biased;
            answer = open.session.execute(statement, params) => (answer.map_err(|error| classify(&error)), None),
            (answer, other) = self.elsewhere(open.host, late, until, statement, params),
                if self.hedged && hosts.len() > 1 => (answer, Some(other)),
            () = sleep_until(until) => (Err(Fault::Reconnect("no answer".to_owned())), None),
        };
        if let Some(other) = sooner {
            host.failed(Instant::now());
            let (host, other_host) = (&host.name, &hosts[other.host].name);
            tracing::warn!(
                lane = self.name,
                host,
                other_host,
                "this database host did not answer in time; using the other host"
            );
            open = other;
        } else if let Err(Fault::Reconnect(what)) = &answer {
            host.failed(Instant::now());
            tracing::warn!(lane = self.name, host = host.name, "database connection lost: {what}");
            return answer;
        }
        *slot = Some(open);
        answer
    }

    /// After `late`, run the statement through another host than `but`. Never ends if that does not answer either.
    async fn elsewhere(
        &self,
        but: usize,
        late: Duration,
        until: Instant,
        statement: &'static str,
        params: Params<'_>,
    ) -> (Result<Done, Fault>, Open) {
        sleep(late).await;
        if let Ok(mut open) = self.connect(until, Some(but)).await {
            match open.session.execute(statement, params).await {
                Ok(done) => return (Ok(done), open),
                Err(error) if classify(&error) == Fault::Conflict => return (Err(Fault::Conflict), open),
                Err(_) => {}
            }
        }
        std::future::pending().await
    }

    /// Open a session with whichever host lets us in first: the best one is asked first, the next one when that takes long, and
    /// each again until `until`. With `but`, another host than that, and each is asked only once.
    async fn connect(&self, until: Instant, but: Option<usize>) -> Result<Open, Fault> {
        let hosts = &self.settings.hosts;
        let (begun, mut next) = (Instant::now(), Instant::now());
        let mut waiting = hosts
            .order(Instant::now())
            .into_iter()
            .filter(|at| Some(*at) != but)
            .peekable();
        let mut knocking = FuturesUnordered::new();
        let mut said = BTreeMap::new();
        let mut refused = None;
        while !knocking.is_empty() || waiting.peek().is_some() {
            tokio::select! {
                Some(knocked) = knocking.next() => {
                    let (host, pause, opened): (usize, Duration, Result<Session, Fault>) = knocked;
                    let why = match opened {
                        Ok(session) => {
                            tracing::debug!(lane = self.name, host = hosts[host].name, "connected to the database");
                            hosts.are_slower_than(begun.elapsed());
                            return Ok(Open { host, session });
                        }
                        Err(Fault::Final(error)) => {
                            let why = error.to_string();
                            refused = Some(error);
                            why
                        }
                        Err(Fault::Again(why) | Fault::Reconnect(why)) => {
                            if but.is_none() {
                                knocking.push(self.knock(host, (pause * 2).clamp(PAUSE, PAUSE_MAX)));
                            }
                            why
                        }
                        Err(Fault::Conflict) => unreachable!("nothing was inserted"),
                    };
                    said.insert(host, format!("{}: {why}", hosts[host].name));
                    next = Instant::now();
                }
                () = sleep_until(next), if waiting.peek().is_some() => {
                    let host = waiting.next().expect("looked at just now");
                    // Who was never measured is tried together with the next one: the faster one wins.
                    next += hosts[host].answer().map_or(Duration::ZERO, |_| NEXT_HOST);
                    knocking.push(self.knock(host, Duration::ZERO));
                }
                () = sleep_until(until) => {
                    let silent = || "timed out without an answer".to_owned();
                    let said: Vec<String> = said.into_values().collect();
                    return Err(Fault::Reconnect(if said.is_empty() { silent() } else { said.join("; ") }));
                }
            }
        }
        Err(match refused {
            Some(error) => Fault::Final(error),
            None => Fault::Reconnect("no other database host accepts a connection".to_owned()),
        })
    }

    /// Ask one host after a pause. Returns both with what came of it.
    async fn knock(&self, host: usize, pause: Duration) -> (usize, Duration, Result<Session, Fault>) {
        sleep(pause).await;
        (host, pause, Session::open(&self.settings.hosts[host]).await)
    }
}

fn unavailable(last: &str) -> LogError {
    LogError::Unavailable(format!("timed out; last error: {last}"))
}
