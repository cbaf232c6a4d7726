//! A node's part in `quorate drill`: it asks the others for a round, agrees to theirs, and stands still when it is its turn.

use quorate_host::clock;
use quorate_protocol::drill::{Drills, OUTAGE, Round, Stance, Step};
use quorate_protocol::log::{Log, NodeId};
use quorate_protocol::replica::{Mono, PeerView, Readiness};
use tokio::sync::oneshot;
use tracing::warn;

use super::Node;
use crate::admin::Refusal;
use crate::admin::drill::{Consent, DrillRequest};

type Reply = oneshot::Sender<Result<Consent, Refusal>>;

/// The main loop's part.
pub(super) struct Drill {
    drills: Drills,
    /// As the peers have it.
    pub told: Stance,
    /// For the round that this node asks for.
    reply: Option<(Round, Reply)>,
}

impl Drill {
    pub(super) fn new(me: NodeId) -> Drill {
        Drill {
            drills: Drills::new(me, Mono(clock::mono_ns())),
            told: Stance::default(),
            reply: None,
        }
    }
}

impl<L: Log> Node<L> {
    pub(super) fn ask_for_round(&mut self, DrillRequest { drill, number, node }: DrillRequest, reply: Reply) {
        let config = self.admin.config();
        let known = |name: String| config.cluster.node_id(&name).ok_or(name);
        let answer = match node.map(known).transpose().map(|node| Round { drill, number, node }) {
            Err(name) => Err(Refusal(format!("{name} is not a node of this cluster"))),
            Ok(round) if self.drill.drills.ask(round, Mono(clock::mono_ns())) => {
                self.drill.reply = Some((round, reply));
                return;
            }
            Ok(_) => Ok(Consent::Withheld(vec![config.node.clone()])),
        };
        drop(reply.send(answer)); // the client hung up: nobody to tell
    }

    pub(super) fn look_at_drill(&mut self) {
        let now = Mono(clock::mono_ns());
        let serves = |peer: PeerView| peer.fresh && peer.status.is_some_and(|it| it.readiness == Readiness::Ready);
        let all_serve = self.replica.readiness() == Readiness::Ready
            && self.drain.announces()
            && self.replica.peers(now).all(serves)
            && self.replica.cluster_state().active_proposal().is_none();
        let others: Vec<Stance> = self.replica.peers(now).map(|it| self.peers.stance(it.node)).collect();
        let step = self.drill.drills.look(now, &others, all_serve);
        if std::mem::replace(&mut self.drill.told, self.drill.drills.stance()) != self.drill.told {
            self.peers.broadcast_stance(self.drill.told);
        }
        match step {
            Some(Step::Answer(is_agreed)) => {
                let (round, reply) = self.drill.reply.take().expect("only a question is answered");
                drop(reply.send(Ok(self.consent(round, is_agreed)))); // the client hung up: nobody to tell
            }
            Some(Step::StandStill) => {
                warn!("`quorate drill` stops this node for {} s", OUTAGE.as_secs());
                quorate_host::recorder::note(quorate_history::Event::Drill);
                self.hosts.watch.iter().for_each(|watch| watch.pause(OUTAGE));
                std::thread::sleep(OUTAGE); // nobody is told: the others have to notice it
            }
            None => {}
        }
    }

    fn consent(&self, round: Round, is_agreed: bool) -> Consent {
        if is_agreed {
            let addresses = self.edges.wires().flat_map(|wire| wire.ingress().addresses());
            let addresses = addresses.collect();
            return Consent::Given { addresses };
        }
        let others = self.replica.peers(Mono(clock::mono_ns()));
        let others = others.map(|peer| (peer.node, self.peers.stance(peer.node)));
        let all = [(self.me, self.drill.told)].into_iter().chain(others);
        let against = all.filter(|(_, stance)| stance.agrees != Some(round));
        Consent::Withheld(against.map(|(node, _)| self.admin.node_name(node).into()).collect())
    }
}
