//! The new process' side. As a **shadow** it loads the newest checkpoint, executes the log behind its node, and compares its digests
//! with the nodes' votes. It changes nothing in the database, and has neither a TAP nor a socket.
//!
//! At the switch it has the state already, with all code translated. Only if that is another state than its node's does it take the
//! node's, block by block.

use std::convert::Infallible;
use std::io;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use machine::Definition;
use machine::state::parts::BLOCK_BYTES;
use quorate_guest::checkpoint::{Built, LoadError, Loaded, Trust};
use quorate_guest::copy::builder::{Assembling, Builder, Plan};
use quorate_guest::copy::load::{Loader, WithCopy};
use quorate_guest::copy::{Directory, LocalCopy, open_store};
use quorate_guest::settings::Config;
use quorate_guest::state::{GuestError, NetworkConfig};
use quorate_protocol::log::{Entry, Finding, Index, Log, LogError, NodeId, Payload, Row, Term};
use quorate_protocol::replica::Start;
use quorate_store::checkpoints::space_of;
use quorate_store::{AnyLog, Missing};
use tokio::sync::oneshot;
use tracing::info;

use super::comparing::{PAGE, Shadow};
use super::link::{Link, Word, unexpected};
use super::supervisor::Predecessor;
use super::{Inherited, names_of};
use crate::node::executor::{GuestProcess, InExecutor};
use crate::node::scheduling::politely;
use crate::node::start::TIMEOUT;
use crate::node::{NodeError, tail};

/// At the log's end the shadow reads this often. The switch does not wait for that.
const READ_EVERY: Duration = Duration::from_millis(20);
/// A shadow keeps up if it reads and executes the rest of the log in this time,
const KEEPS_UP: Duration = Duration::from_millis(250);
/// and has done so lately.
pub(super) const LATELY: Duration = Duration::from_secs(3);
/// It says so this often: one that hangs in an entry must not count.
const SAY_EVERY: Duration = Duration::from_millis(500);
/// So many digests must be equal after the trial has begun.
const EQUAL_MIN: u32 = 2;
/// A checkpoint may be removed while it is loaded.
const LOADS_MAX: u32 = 3;

/// What a guest is made from.
pub(in crate::node) struct Origin<'a> {
    pub config: &'a Config,
    pub log: &'a AnyLog,
    pub directory: &'a Directory,
    pub trust: Trust<'a>,
    pub genesis: &'a Entry,
    pub definition: Definition,
    pub networks: Vec<NetworkConfig>,
    pub saved: Option<&'a machine::State>,
}

impl Origin<'_> {
    /// The newest checkpoint; see [`Loader::of_any_version`]. For a thread without a runtime.
    fn load(&self) -> Result<Option<(WithCopy<GuestProcess>, bool)>, NodeError> {
        let attempt = async || {
            let store = open_store(self.config, TIMEOUT, Missing::Refuse).await?;
            let loader = Loader {
                builder: InExecutor { is_polite: true },
                directory: self.directory,
                store: &store,
                definition: &self.definition,
                networks: &self.networks,
                trust: self.trust,
            };
            loader.of_any_version().await
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(of_link)?;
        let mut loads = 0;
        loop {
            match runtime.block_on(attempt()) {
                Err(LoadError::Log(LogError::Unavailable(_))) => std::thread::sleep(KEEPS_UP),
                Err(LoadError::Damaged { .. }) if loads < LOADS_MAX => loads += 1,
                result => return Ok(result?),
            }
        }
    }

    /// Asks what a new sequencer will ask, so that sessions are open and statements prepared: clients would wait for that longer than
    /// for all the rest. Nothing changes: no row comes before the first, and no node has this number.
    async fn rehearse(&self) {
        let (log, first) = (self.log, self.genesis.to_row());
        let _ = log.watch().await; // what fails here is only slower later
        let _ = log.renew(Term(0), NodeId(u16::MAX), TIMEOUT).await;
        let _ = log.barrier(first.clone()).await;
        let _ = log.append(first).await;
    }
}

/// The switch, and the digest after it.
type Go = (Entry, [u8; 32]);

impl Predecessor {
    /// Runs in the shadow until the switch. Returns the guest after it.
    pub(in crate::node) async fn shadow(&self, origin: &Origin<'_>) -> Result<(GuestProcess, Start), NodeError> {
        let mut told = self.listen().map_err(of_link)?;
        let (mut shadow, mut go) = (None, None);
        if let Some(shadow_since) = self.shadow_since {
            let oom_score = std::fs::read(format!("/proc/self/{OOM_SCORE}"));
            set_oom_score(b"1000"); // if memory runs out, the shadow goes first
            let (_until_cutover, cutover) = mpsc::channel();
            shadow = self.begin(origin, shadow_since, cutover).await?;
            if let Some(running) = &mut shadow {
                go = self.follow(running, origin, &mut told).await?;
            }
            shadow = shadow.filter(|_| go.is_some());
            go = Some(or_wait(go, &mut told).await?);
            let _ = oom_score.map(|score| set_oom_score(&score));
        }
        let (end, digest) = or_wait(go, &mut told).await?;
        let own = match shadow {
            Some(shadow) => shadow.finish(origin, &end, digest).await,
            None => None,
        };
        let warm = match own {
            Some(warm) => warm,
            None => self.receive_state(origin, &end)?,
        };
        warm.check_supply().map_err(GuestError::from)?;
        let cluster_state = warm.cluster_state().clone();
        Ok((
            warm,
            Start {
                end,
                roll: cluster_state,
            },
        ))
    }

    /// Says that this process is alive, though it is not ready: a database that is away is no failure of its version.
    pub(in crate::node) fn keep_waiting(&self) -> Result<(), NodeError> {
        self.link.say(&Word::Found(Finding::Behind)).map_err(of_link)
    }

    /// For how many of the first cards of `config` the node has the TAPs.
    pub(in crate::node) fn nics(&self, config: &Config) -> Result<usize, NodeError> {
        let given = &self.taps;
        // It may have more: of a card that the guest has not got, and that was taken out of the settings again.
        let is_given = |nics: &usize| given.starts_with(&names_of(&config.taps[..*nics]));
        let nics = (0..=config.taps.len()).rfind(is_given).unwrap_or_default();
        match nics == config.taps.len() || names_of(&config.taps[..nics]) == *given {
            true => Ok(nics),
            false => Err(of_link(io::Error::other(format!(
                "node.toml must name the TAPs {given:?} first: only a restart of the node changes them"
            )))),
        }
    }

    /// Says that this process has all it needs, and takes the node's work with the TAPs of these `nics`. `confirmed_at`: when it last
    /// asked the database.
    pub(in crate::node) fn take_over(self, confirmed_at: u64) -> Result<Inherited, NodeError> {
        let taps = self.taps.len();
        let link = self.link;
        link.say(&Word::Has).map_err(of_link)?;
        let duties = match link.hear().map_err(of_link)? {
            Word::Take(duties) => duties,
            word => return Err(of_link(unexpected(&word))),
        };
        let mut inputs = Vec::new();
        while let frame @ [_, ..] = &link.receive().map_err(of_link)?[..] {
            inputs.extend(postcard::from_bytes::<Payload>(frame)); // one that this version does not know is lost
        }
        let taps = (0..taps).map(|_| link.take()).collect::<io::Result<_>>();
        Ok(Inherited {
            duties,
            inputs,
            confirmed_at,
            taps: taps.map_err(of_link)?,
            predecessor: Some(link),
        })
    }

    /// Waits for the switch on a thread. A shadow whose node ends before that ends, too.
    fn listen(&self) -> io::Result<oneshot::Receiver<Go>> {
        let (link, (tell, told)) = (Link(self.link.0.try_clone()?), oneshot::channel());
        std::thread::Builder::new().spawn(move || match hear_go(&link) {
            Ok(go) => drop(tell.send(go)),
            Err(error) => {
                info!(%error, "the shadow process exits");
                std::process::exit(0);
            }
        })?;
        Ok(told)
    }

    /// `None`: this version computes another digest of the checkpoint.
    async fn begin(
        &self,
        origin: &Origin<'_>,
        shadow_since: Index,
        cutover: mpsc::Receiver<Infallible>,
    ) -> Result<Option<Shadow>, NodeError> {
        let loaded = politely(|| origin.load()).map_err(of_link)??;
        origin.rehearse().await;
        let (mut warm, end) = match loaded {
            Some(((Loaded { guest, start }, _), true)) => (guest, start.end),
            Some(((Loaded { start, .. }, _), false)) => {
                let (after, at) = (start.end.index, start.end.index);
                return self.found(Finding::Differs { after, at }).map(|()| None);
            }
            None => {
                let copy = LocalCopy::empty(origin.directory).map_err(LoadError::Copy)?;
                let (builder, supply) = (
                    InExecutor { is_polite: true },
                    (&origin.definition, &origin.networks[..]),
                );
                (
                    builder.first(copy, supply, origin.saved, origin.genesis)?,
                    origin.genesis.clone(),
                )
            }
        };
        // Otherwise all hosts would write their whole copies at the cutover, while the store has to commit a new term.
        warm.copy().write_back_until(cutover).map_err(of_link)?;
        if !origin.config.direct_blocks {
            warm.use_portable_code();
        }
        Shadow::start(warm, end, shadow_since).map(Some).map_err(of_link)
    }

    /// Until the switch, or (`None`) the first difference.
    async fn follow(
        &self,
        shadow: &mut Shadow,
        origin: &Origin<'_>,
        told: &mut oneshot::Receiver<Go>,
    ) -> Result<Option<Go>, NodeError> {
        let first = shadow.end.index;
        let (mut said, mut kept_up_at, mut pause) = ((Finding::Behind, Instant::now()), None, Duration::ZERO);
        while !shadow.is_at_cutover {
            let began = Instant::now() + pause;
            let read = async {
                tokio::time::sleep(pause).await;
                tail(origin.log, shadow.end.index.next(), PAGE).await
            };
            let rows = tokio::select! {
                biased;
                Ok(go) = &mut *told => return Ok(Some(go)),
                rows = read => match rows {
                    Err(LogError::Unavailable(_)) => Vec::new(),
                    rows => rows?,
                },
            };
            let compared = shadow.execute(&rows, origin.trust.keys).await?;
            if let (after, Some(at)) = (compared.after, compared.differs_at) {
                return self.found(Finding::Differs { after, at }).map(|()| None);
            }
            if !compared.agrees {
                return self.found(Finding::OtherSettings).map(|()| None);
            }
            let is_at_end = rows.len() < PAGE as usize;
            pause = if is_at_end { READ_EVERY } else { Duration::ZERO };
            if is_at_end && !rows.is_empty() && began.elapsed() < KEEPS_UP {
                kept_up_at = Some(Instant::now());
            }
            let keeps_up = kept_up_at.is_some_and(|at| at.elapsed() < LATELY);
            let finding = match keeps_up && compared.equal >= EQUAL_MIN {
                true => Finding::Same(first),
                false => Finding::Behind,
            };
            if said.0 != finding {
                self.found(finding)?;
            } else if said.1.elapsed() >= SAY_EVERY {
                self.link.say(&Word::Found(finding)).map_err(of_link)?;
            } else {
                continue;
            }
            said = (finding, Instant::now());
            // The operator would believe that the switch brings the new ones.
            if Config::at_start(&self.settings_file)? != *origin.config {
                return Err(NodeError::SettingsChanged);
            }
        }
        or_wait(None, told).await.map(Some)
    }

    fn found(&self, finding: Finding) -> Result<(), NodeError> {
        info!(%finding, "shadow run result");
        self.link.say(&Word::Found(finding)).map_err(of_link)
    }

    /// The node's guest after `end`. Its digest may be another one here: the nodes' next vote compares them.
    fn receive_state(&self, origin: &Origin<'_>, end: &Entry) -> Result<GuestProcess, NodeError> {
        let began = Instant::now();
        let broken = |what: &str| of_link(io::Error::other(what));
        self.link.say(&Word::Wants).map_err(of_link)?;
        let description = self.link.receive().map_err(of_link)?;
        let copy = LocalCopy::empty(origin.directory).map_err(LoadError::Copy)?;
        let plan = Plan {
            definition: &origin.definition,
            networks: &origin.networks,
            description: &description,
            is_of_any_version: true,
        };
        let mut assembly = InExecutor { is_polite: false }.begin(&copy, plan)?;
        while let mut rest @ [_, ..] = &self.link.receive().map_err(of_link)?[..] {
            while !rest.is_empty() {
                let (space, number, contents) = next_block(&mut rest).ok_or_else(|| broken("a block is truncated"))?;
                let space = space_of(space).ok_or_else(|| broken("a block names an unknown memory or disk"))?;
                assembly.put(space, number, contents)?;
            }
        }
        let (copy_ms, guest) = (began.elapsed().as_millis(), assembly.finish()?);
        if (guest.applied(), guest.chain()) != (end.index, end.chain.0) {
            return Err(broken("the received state differs from the state at the cutover"));
        }
        let hash_ms = began.elapsed().as_millis() - copy_ms;
        info!(copy_ms, hash_ms, "copied the whole state from the old version");
        Ok(guest)
    }
}

/// How soon the kernel ends this process when memory runs out, proc(5).
const OOM_SCORE: &str = "oom_score_adj";

/// Also for its executor; a later one inherits it.
fn set_oom_score(score: &[u8]) {
    for file in quorate_host::child::proc_files(OOM_SCORE) {
        let _ = std::fs::write(file, score); // it is only advice
    }
}

async fn or_wait(go: Option<Go>, told: &mut oneshot::Receiver<Go>) -> Result<Go, NodeError> {
    match go {
        Some(go) => Ok(go),
        None => told.await.map_err(|error| of_link(io::Error::other(error))),
    }
}

fn hear_go(link: &Link) -> io::Result<Go> {
    let word = link.hear()?;
    let Word::Go {
        index,
        term,
        id,
        digest,
    } = word
    else {
        return Err(unexpected(&word));
    };
    let (id, entry) = (
        u128::from_str_radix(&id, 16).map_err(io::Error::other)?,
        link.receive()?,
    );
    let end = Entry::decode(&Row { index, term, id, entry });
    Ok((end.map_err(io::Error::other)?, digest))
}

/// Space, number and contents, as `handover.rs` sends them.
fn next_block<'a>(frame: &mut &'a [u8]) -> Option<(i64, u64, Option<&'a [u8; BLOCK_BYTES]>)> {
    let (space, rest) = frame.split_first_chunk()?;
    let (number, rest) = rest.split_first_chunk()?;
    let (contents, rest) = match rest.split_first()? {
        (0, rest) => (None, rest),
        (_, rest) => rest
            .split_first_chunk()
            .map(|(contents, rest)| (Some(contents), rest))?,
    };
    *frame = rest;
    Some((i64::from_le_bytes(*space), u64::from_le_bytes(*number), contents))
}

fn of_link(error: io::Error) -> NodeError {
    let what = "take over from the running version".into();
    NodeError::Io { what, error }
}
