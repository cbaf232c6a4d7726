//! Somebody who took over the host of a node, for `quorate demo --guest door`: never part of the released program.
//!
//!     intruder NODE.TOML PARENT
//!
//! The node's own process is gone. This one has all that was on the host: the node's key, the cluster's key, and the database's
//! password. It speaks the nodes' protocol, reads the log, and so knows all that anybody says to the guest. It says what it likes,
//! and prints what it tried and what it saw come of it ([`Tried`]).

#![allow(clippy::unwrap_used)] // a broken assumption is a failed test
#![allow(unreachable_pub)] // a test program has no interface

mod attacks;
mod history;
mod packets;

use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_guest::files::images::GuestFiles;
use quorate_guest::settings::Config;
use quorate_node::node::lifetime;
use quorate_node::peers::{PeerEvent, Peers, PeersHandle};
use quorate_protocol::log::{Entry, Index, Input, InputId, Keys, Log, NodeId, Offer, Payload, Term};
use quorate_protocol::replica::{PeerMessage, Readiness};
use quorate_store::{AnyLog, Missing, TIMEOUT};
use tokio::sync::mpsc::Receiver;

use history::History;

/// How often it looks at the log, says how it is, and says again what is not in the log yet.
const LOOK_EVERY: Duration = Duration::from_millis(20);
const STATUS_EVERY: Duration = Duration::from_millis(60);
const OFFER_EVERY: Duration = Duration::from_millis(200);
/// So much of the past it reads first: some seconds.
const PAST: u64 = 200;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [config, parent] = arguments.as_slice() else {
        anyhow::bail!("usage: intruder NODE.TOML PARENT");
    };
    lifetime::end_with(parent.parse()?)?;
    Intruder::arrive(&Config::at_start(Path::new(config))?)
        .await?
        .attack()
        .await
}

/// What it has, and knows.
struct Intruder {
    me: NodeId,
    incarnation: u64,
    keys: Keys,
    log: AnyLog,
    peers: PeersHandle,
    events: Receiver<PeerEvent>,
    history: History,
    /// Own inputs so far.
    sequence: u64,
    /// Own offers that are not in the log.
    offers: VecDeque<Offer>,
    offered_at: Instant,
    status_at: Instant,
    /// It says nothing to this node.
    ignored: Option<NodeId>,
    /// The term that it says it sequences.
    claims: Option<Term>,
}

impl Intruder {
    /// Takes the node's place.
    async fn arrive(config: &Config) -> anyhow::Result<Intruder> {
        let cluster = &config.cluster;
        let log = quorate_store::open(&cluster.store.url(), &cluster.machine, TIMEOUT, Missing::Refuse).await?;
        let genesis = Entry::decode(&log.tail(Index(0), 1).await?[0])?;
        let keys = config.keys(genesis.chain.0)?;
        let incarnation = log.incarnate(config.me).await?;
        let digest = cluster.digest(GuestFiles::open(cluster)?.hashes());
        let links = config.peers(incarnation, digest.digest, keys.clone(), machine::ENGINE_ID)?;
        let (peers, events) = Peers::start(links, std::future::pending()).await?;
        let from = log.head().await?.index.0.saturating_sub(PAST).max(1);
        Ok(Intruder {
            me: config.me,
            incarnation,
            keys,
            log,
            peers,
            events,
            history: History::new(config.me, incarnation, Index(from)),
            sequence: 0,
            offers: VecDeque::new(),
            offered_at: Instant::now(),
            status_at: Instant::now(),
            ignored: None,
            claims: None,
        })
    }

    /// Lets this time pass, and does what a node would do meanwhile.
    async fn pass(&mut self, time: Duration) -> anyhow::Result<()> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            while self.events.try_recv().is_ok() {}
            self.read().await?;
            let arrived = self.history.own;
            self.offers
                .retain(|offer| offer.inputs.iter().any(|input| input.id.sequence > arrived));
            if self.status_at.elapsed() >= STATUS_EVERY {
                self.status_at = Instant::now();
                self.say(&self.status());
            }
            if self.offered_at.elapsed() >= OFFER_EVERY {
                self.offered_at = Instant::now();
                for offer in &self.offers {
                    self.say(&PeerMessage::Offer(offer.clone()));
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// What is new in the log.
    async fn read(&mut self) -> anyhow::Result<()> {
        for row in self.log.tail(self.history.next, 128).await? {
            self.history.read(Entry::decode(&row)?);
        }
        Ok(())
    }

    /// A healthy node that follows the log, and could let answers out.
    fn status(&self) -> PeerMessage {
        PeerMessage::Status {
            applied: Index(self.history.next.0 - 1),
            known: Index(self.history.next.0 - 1),
            placement: Default::default(),
            readiness: Readiness::Ready,
            ticks_per_s: 0,
            sequencing: self.claims,
            hears: self.history.end.as_ref().map(|end| end.term),
            suspects: None,
            links: self.others().collect(),
        }
    }

    /// The nodes that it has a link to.
    fn others(&self) -> impl Iterator<Item = NodeId> + use<> {
        let links = self.peers.links().into_iter();
        links.filter(|(_, up)| *up).map(|(node, _)| node)
    }

    fn say(&self, message: &PeerMessage) {
        for node in self.others().filter(|node| Some(*node) != self.ignored) {
            self.peers.send(node, message);
        }
    }

    /// Puts an input of its own into the log, as the node might. It is said again until it is there.
    fn offer(&mut self, payload: Payload) {
        self.sequence += 1;
        let id = InputId {
            origin: self.me,
            incarnation: self.incarnation,
            sequence: self.sequence,
        };
        let offer = self.signed(vec![Input { id, payload }]);
        self.say(&PeerMessage::Offer(offer.clone()));
        self.offers.push_back(offer);
    }

    /// With the only key that it has.
    fn signed(&self, inputs: Vec<Input>) -> Offer {
        let signature = Some(self.keys.sign_offer(&inputs));
        Offer { inputs, signature }
    }
}
