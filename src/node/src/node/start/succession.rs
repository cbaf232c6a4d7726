//! The start of a node at a switch of versions: in the successor, or in the old process again if the successor fails.

use netbridge::Tap;
use quorate_guest::checkpoint::Built;
use quorate_guest::copy::Copier;
use quorate_guest::files::images::networks;
use quorate_guest::settings::Config;
use quorate_guest::state::GuestError;
use quorate_host::clock;
use quorate_protocol::log::{Log, LogError};
use quorate_protocol::replica::Start;
use quorate_store::AnyLog;
use tokio::sync::watch;
use tracing::{error, info};

use super::{Begun, DATABASE_RETRY, NodeSetup, Prepared, Taps, begin, open_taps, patiently};
use crate::node::upgrade::{Inherited, Leaving, Line, Origin, Predecessor, Successor};
use crate::node::{Node, NodeError, build};

/// Turns of the runtime in which tasks write what they were given, or end: each wakes the next, a few deep.
const TURNS: usize = 8;

/// How a handover has ended.
pub(super) enum Handed {
    /// This process is the node now.
    To(u32),
    /// This one goes on.
    Back(Box<Prepared>),
}

/// As a successor: from the shadow to the moment at which the predecessor has closed its sockets.
pub(super) async fn succeed(setup: &NodeSetup, predecessor: Predecessor) -> Result<Prepared, NodeError> {
    let NodeSetup { config, files, .. } = setup;
    let (log, genesis, keys) = quietly(async || setup.reach().await).await?;
    files.check(&config.cluster, &genesis)?;
    // Now, so that the trial fails if they are missing. They have no carrier until the switch.
    let (kept, new) = config.taps.split_at(predecessor.nics(config)?);
    let new_taps = open_taps(config, new, false).await?;
    let origin = Origin {
        config,
        log: &log,
        directory: &setup.directory,
        trust: setup.trust(&keys),
        genesis: &genesis,
        definition: files.definition(&config.cluster, &genesis),
        networks: networks(&config.cluster),
        saved: files.saved(),
    };
    let (warm, start) = predecessor.shadow(&origin).await?;
    let incarnate = async || {
        predecessor.keep_waiting()?;
        Ok((clock::mono_ns(), log.incarnate(config.me).await?))
    };
    let (asked_at, incarnation) = quietly(incarnate).await?;
    let mut inherited = predecessor.take_over(asked_at)?;
    let mut taps = adopt(kept, &mut inherited)?;
    taps.extend(new_taps);
    Ok(Prepared {
        begun: Begun {
            log,
            genesis,
            keys,
            incarnation,
            reached: None,
        },
        built: (warm, start),
        taps,
        inherited: Some(inherited),
    })
}

/// Like [`patiently`], but tells systemd nothing: another process is still the node.
async fn quietly<T>(attempt: impl AsyncFn() -> Result<T, NodeError>) -> Result<T, NodeError> {
    loop {
        match attempt().await {
            Err(NodeError::Log(LogError::Unavailable(_))) => tokio::time::sleep(DATABASE_RETRY).await,
            result => return result,
        }
    }
}

fn adopt(nics: &[quorate_guest::settings::Tap], inherited: &mut Inherited) -> Result<Vec<Taps>, NodeError> {
    let mut descriptors = inherited.taps.drain(..);
    let mut next = |name: &str| Tap::adopt(name, descriptors.next().expect("one was taken for each name"));
    let both = |of_nic: &quorate_guest::settings::Tap| {
        let guest = next(&of_nic.name)?;
        let announcing = of_nic.announce.as_deref().map(&mut next).transpose()?;
        Ok(Taps { guest, announcing })
    };
    nics.iter().map(both).collect()
}

/// As the old process: closes `node`, whose sockets end with `stop`, and lets the version that the log names take over.
pub(super) async fn hand_over(
    setup: &NodeSetup,
    (mut node, stop): (Node<AnyLog>, watch::Sender<()>),
    mut leaving: Leaving,
    line: &mut Line,
) -> Result<Handed, NodeError> {
    let version = leaving.warm.cluster_state().version().cloned();
    let version = version.expect("a cutover names a version");
    info!(%version, entry = leaving.end.index.0, "cutting over to another version");
    node.ring_last().await;
    let program = build::installed(&version)?;
    let successor = match node.upgrade.successor(&program) {
        Some(shadow) => Ok(shadow),
        None => Successor::start(&program, line, &setup.config, None),
    };
    let digest = leaving.warm.current_digest().digest;
    let successor = successor.and_then(|successor| successor.go(&leaving.end, digest).map(|()| successor));
    // These take long to end, and are in nobody's way.
    let slow = (
        node.checkpoints.uploader.take().map(|uploader| uploader.give_up()),
        node.checkpoints.copier.take().inspect(Copier::give_up),
        node.log.clone(),
    );
    close(node, stop, &mut leaving).await;
    let taken = async { successor?.take_over(&mut leaving, line).await }.await;
    drop(slow);
    match taken {
        Ok(process) => Ok(Handed::To(process)),
        Err(error) => {
            if let Err(lack) = leaving.warm.check_supply() {
                // Settings that were edited since this process started may have it.
                return Err(match line.has_settings(&setup.config) {
                    true => GuestError::from(lack).into(),
                    false => NodeError::Outgrown(lack),
                });
            }
            error!(%version, %error, "the new version has failed to take over: this program continues as a fallback; roll back");
            line.stands_in_for = Some(version);
            Ok(Handed::Back(Box::new(stand_in(setup, leaving).await?)))
        }
    }
}

impl Node<AnyLog> {
    /// The other nodes need the commit notice of the switch.
    pub(super) async fn ring_last(&mut self) {
        for (to, message) in self.commit_notices.unsent.drain(..) {
            self.peers.send(to, &message);
        }
        self.peers.flush();
        turn().await;
    }
}

/// Returns when the sockets of `node` are free. Its TAPs keep their carriers for a moment.
pub(super) async fn close(mut node: Node<AnyLog>, stop: watch::Sender<()>, leaving: &mut Leaving) {
    leaving.guards = Some(node.watched.take());
    drop(node);
    stop.send_replace(());
    stop.closed().await;
    turn().await;
}

pub(super) async fn turn() {
    for _ in 0..TURNS {
        tokio::task::yield_now().await;
    }
}

/// This process goes on after the switch that it has executed.
pub(super) async fn stand_in(setup: &NodeSetup, mut leaving: Leaving) -> Result<Prepared, NodeError> {
    let confirmed_at = clock::mono_ns();
    let begun = patiently(async || begin(setup).await).await?;
    let taps = retake_taps(&setup.config, std::mem::take(&mut leaving.taps)).await?;
    let inherited = Inherited {
        duties: leaving.duties(),
        inputs: leaving.inputs,
        confirmed_at,
        taps: Vec::new(),
        predecessor: None,
    };
    let (end, roll) = (leaving.end, leaving.warm.cluster_state().clone());
    Ok(Prepared {
        begun,
        built: (leaving.warm, Start { end, roll }),
        taps,
        inherited: Some(inherited),
    })
}

/// The TAPs of `config`. It keeps those that are `open`, and closes the others among them.
pub(super) async fn retake_taps(config: &Config, mut open: Vec<Tap>) -> Result<Vec<Taps>, NodeError> {
    let mut all = Vec::new();
    for of_nic in &config.taps {
        let mut take = |name: &str| Some(open.swap_remove(open.iter().position(|tap| tap.name() == name)?));
        match (take(&of_nic.name), of_nic.announce.as_deref().map(take)) {
            (Some(guest), None) => all.push(Taps {
                guest,
                announcing: None,
            }),
            (Some(guest), Some(announcing @ Some(_))) => all.push(Taps { guest, announcing }),
            partly => {
                drop(partly);
                all.extend(open_taps(config, std::slice::from_ref(of_nic), false).await?);
            }
        }
    }
    Ok(all)
}
