//! The replicated state, and nothing else: the machine, the address translation, and the data in transit between them.
//!
//! [`Guest::apply`] is a pure function of the state and one entry: it uses no clock and no I/O. Actions for the outside are
//! returned as [`Effect`]s, in order, each as soon as it is certain; the executor carries them out. So the whole module can
//! be tested by replaying a log.
//!
//! A panic here would stop every node, and again after each restart. So failures of the machine and of the translation are
//! caught: a failed machine is switched off ([`Stopped`]), and a failed translation forgets its flows (`network`). Only an
//! entry that is out of order still causes a panic.
//!
//! Invariant: `applied` and `chain` belong to the last applied entry.

mod change;
mod device_config;
mod digest;
mod error;
mod extension;
mod inputs;
mod network;
mod network_config;
mod nic;
mod outcome;
mod people;
mod port;
mod repeats;
mod saved;
mod stopped;
mod supervisor;

#[cfg(test)]
pub(crate) mod test;

use std::collections::{BTreeMap, BTreeSet};

use machine::Definition;
use machine::state::parts::{Block, Mark};
use machine::strict::{Accesses, HalError};
use machine::{Machine, State};
use quorate_protocol::log::{ActRef, AgreedTime, Entry, Grant, Index, NodeId, Payload};
use quorate_protocol::replica::cluster_state::{ClusterEvent, ClusterState};

use change::{Changes, DeviceConfigs, Fitted};
use inputs::{activity, pressed, resized, snapshot, told};
use network::Networks;
use people::People;
use supervisor::{Ended, Moment, Supervisor};

pub use device_config::{DeviceConfig, DeviceConfigError};
pub use digest::LateDigest;
pub use error::GuestError;
pub use network::{Dropped, Translation};
pub use network_config::NetworkConfig;
pub use outcome::append_serial;
pub use outcome::{Effect, Outcome, Output};
pub use port::Port;
pub use saved::GuestAssembly;
pub use stopped::Care;
pub use stopped::Stopped;
pub use supervisor::{AgentView, FileSystem, GuestView, Restart, TRIM, Trimmed, fuzz_answers};

/// Every node votes on the digest of its state once in this much agreed time, in nanoseconds.
pub const VOTE_EVERY_NS: u64 = 1_000_000_000;

/// An entry of which the network's part is done and the machine's is not.
#[derive(Debug)]
pub struct Begun {
    /// What the machine has to apply.
    pub entry: machine::Entry,
    /// The end of the entry before.
    began: AgreedTime,
    /// The machine's count before it.
    resets: u64,
    outcome: Outcome,
    /// Of the repeats that [`Guest::begin`] has run.
    repeated: Option<Outcome>,
}

/// The machine, the translation, and the data in transit between them.
pub struct Guest {
    machine: Machine,
    networks: Networks,
    people: People,
    /// BLAKE3 over the last value and the next output: packets, frames and serial bytes, in order.
    outputs: [u8; 32],
    cluster_state: ClusterState,
    changes: Option<Changes>,
    stopped: Option<Stopped>,
    supervisor: Supervisor,
    /// Of the last entry. It is no state.
    restart: Option<Restart>,
    applied: Index,
    chain: [u8; 32],
    /// How often the grant of that entry has repeated.
    repeats: u8,
}

impl Guest {
    /// The guest before the first entry after `genesis`: switched on, or going on from the machine `saved`. `networks`: of its
    /// cards, in their order. If `genesis` has an [`DeviceConfig`], the guest has the disks and cards that this names.
    ///
    /// # Errors
    /// The definition, the settings or the saved machine cannot be used.
    pub fn new(
        definition: &Definition,
        networks: &[NetworkConfig],
        saved: Option<&State>,
        genesis: &Entry,
    ) -> Result<Guest, GuestError> {
        let fitted = Fitted::new(
            definition,
            networks,
            DeviceConfig::first(genesis)?.map(DeviceConfigs::first),
        )?;
        let mut machine = match saved {
            Some(state) => Machine::resume(&fitted.definition, state)?,
            None => Machine::new(&fitted.definition)?,
        };
        machine.set_revision(fitted.revision());
        Ok(Guest {
            supervisor: Supervisor::beside(&machine, present(&fitted.changes), 0),
            restart: None,
            machine,
            networks: fitted.with_ports(Networks::new(&fitted.networks)?),
            people: People::default(),
            outputs: [0; 32],
            cluster_state: ClusterState::at(genesis),
            changes: fitted.changes,
            stopped: None,
            applied: genesis.index,
            chain: genesis.chain.0,
            repeats: 0,
        })
    }

    /// In strict mode: how often registers and memory were accessed.
    #[must_use]
    pub fn accesses(&self) -> Option<Accesses> {
        self.machine.accesses()
    }

    /// In strict mode: why registers and memory cannot be reached any more. Then this guest is of no further use.
    #[must_use]
    pub fn hal_failure(&self) -> Option<HalError> {
        self.machine.hal_failure()
    }

    /// Checks whether [`Guest::new`] would succeed, as far as this is possible with a fraction of its time and memory.
    ///
    /// # Errors
    /// Those of [`Guest::new`], except errors that devices find in their parts of a saved machine.
    pub fn check(definition: &Definition, networks: &[NetworkConfig], saved: Option<&State>) -> Result<(), GuestError> {
        Networks::new(networks)?;
        match saved {
            Some(state) => Ok(Machine::check(definition, state)?),
            None => Ok(definition.check()?),
        }
    }

    /// Apply the next entry: the only way replicated state changes.
    ///
    /// # Panics
    /// `entry` is not the next one: the replica hands them out in order and checked. Or it comes after a switch, and
    /// [`Guest::check_supply`] fails.
    pub fn apply(&mut self, entry: &Entry) -> Outcome {
        self.apply_with(entry, &mut |_| {})
    }

    /// The same, but passes on each effect as soon as it is certain, while the guest still has to run the rest of the
    /// grant. So the guest's packets do not wait for its later work.
    ///
    /// # Panics
    /// Like [`Guest::apply`].
    pub fn apply_with(&mut self, entry: &Entry, show: &mut dyn FnMut(&Effect)) -> Outcome {
        self.apply_with_care(entry, Care::Usual, show)
    }

    /// The same where the engine may have crashed before.
    ///
    /// # Panics
    /// Like [`Guest::apply`].
    pub fn apply_with_care(&mut self, entry: &Entry, care: Care, show: &mut dyn FnMut(&Effect)) -> Outcome {
        let mut begun = self.begin(entry);
        begun.repeated.iter().flat_map(|it| &it.effects).for_each(&mut *show);
        let outputs = self.run(&mut begun, care, show);
        self.finish(entry, begun, outputs)
    }

    /// The machine's part of what has `begun`.
    fn run(&mut self, begun: &mut Begun, care: Care, show: &mut dyn FnMut(&Effect)) -> machine::Outputs {
        begun.outcome.effects.iter().for_each(&mut *show);
        let Guest {
            machine,
            networks,
            supervisor,
            changes,
            ..
        } = self;
        if care != Care::Usual {
            machine.use_portable_code();
        }
        let mut send = |frame, outcome: &mut Outcome| {
            let shown = outcome.effects.len();
            if !supervisor.takes(&frame, present(changes)) {
                networks.let_out(frame, outcome);
            }
            outcome.effects[shown..].iter().for_each(&mut *show);
        };
        match care {
            Care::Usual | Care::Portable => {
                machine.apply_with(&begun.entry, &mut |frame| send(frame, &mut begun.outcome))
            }
            Care::FailAfter(outputs) => {
                if outputs == 0 {
                    begun
                        .entry
                        .inputs
                        .retain(|input| !matches!(input, machine::Input::Frame { .. }));
                }
                machine.apply_and_fail(&begun.entry, stopped::ENGINE_CRASHED, &mut |frames| {
                    frames.into_iter().for_each(|frame| send(frame, &mut begun.outcome));
                    (begun.outcome.emitted_at.len() as u64) < outputs
                })
            }
        }
    }

    /// The first half of [`Guest::apply`]: runs what is left of an open grant before `entry`, and prepares the inputs for the machine.
    /// The caller then runs them on the machine, as a whole or in pieces.
    ///
    /// # Panics
    /// Like [`Guest::apply`].
    pub fn begin(&mut self, entry: &Entry) -> Begun {
        assert_eq!(entry.index, self.applied.next(), "entries are applied in order");
        assert_eq!(entry.previous.0, self.chain, "the entry belongs to this history");
        let open = self.cluster_state.open_grant();
        let (began, repeated) = (open.map_or(self.time(), |it| it.grant.until), self.repeat_until(entry));
        self.change();
        // The id in an era's first entry is random, so two restores of one backup differ.
        self.machine
            .enter_era(entry.term.0 / quorate_store::ERA_TERMS, &entry.chain.0);
        let begin = nat::AgreedTime(self.machine.time().0);
        let mut outcome = Outcome::new();
        let author = self.cluster_state.marks().incarnation(entry.author);
        let turns = self.cluster_state.take_in(entry);
        outcome.turns = turns.expect("the replica hands out entries whose inputs are next");
        if let Some(changes) = &mut self.changes {
            changes.device_configs.take_in(&outcome.turns);
        }
        outcome.effects.extend(outcome.turns.iter().filter_map(membership));
        let mut inputs = self
            .networks
            .advance(begin, self.cluster_state.ahead_ns(), &mut outcome);
        self.people.begin(entry.index, &self.machine, &mut inputs);
        let ignored: BTreeSet<usize> = outcome.turns.iter().filter_map(ignored).collect();
        for (_, input) in (0..).zip(&entry.inputs).filter(|(place, _)| !ignored.contains(place)) {
            // A sequencer appends nothing of an evicted node, but that node may append as sequencer itself.
            let is_signed = matches!(input.payload, Payload::Order(_));
            if is_signed || !self.cluster_state.is_evicted(input.id.origin) {
                self.take_in(&input.payload, input.id.origin, begin, &mut inputs, &mut outcome);
            }
        }
        let moment = Moment {
            now: begin.0,
            ahead_ns: self.cluster_state.ahead_ns(),
            has_new_author: (1..self.cluster_state.marks().incarnation(entry.author)).contains(&author),
            is_cutover: outcome.turns.contains(&ClusterEvent::Switched),
        };
        let in_repeats = self.restart;
        self.supervise(moment, &mut inputs);
        self.restart = in_repeats.or(self.restart);
        if self.machine.options().aware {
            inputs.push(told(entry, self.machine.time(), &self.cluster_state));
        }
        Begun {
            repeated,
            ..self.begun((inputs, entry.grant), began, outcome)
        }
    }

    /// Adds the `inputs` of the supervisor, and passes all frames through the ports.
    fn supervise(&mut self, moment: Moment, inputs: &mut Vec<machine::Input>) {
        self.machine.set_real_time(moment.ahead_ns);
        let guest = (&self.machine, present(&self.changes));
        self.restart = self.supervisor.begin(moment, guest, inputs);
        self.networks.pass_ports(inputs, &self.machine);
    }

    fn begun(&self, (inputs, grant): (Vec<machine::Input>, Grant), began: AgreedTime, outcome: Outcome) -> Begun {
        let grant = machine::Grant {
            ticks: machine::Ticks(grant.ticks),
            until: machine::AgreedTime(grant.until.0),
        };
        Begun {
            entry: machine::Entry { inputs, grant },
            began,
            resets: self.machine.counters().resets,
            outcome,
            repeated: None,
        }
    }

    /// The second half: processes the machine's `outputs`. Some of their frames may have been sent before.
    pub fn finish(&mut self, entry: &Entry, mut begun: Begun, outputs: machine::Outputs) -> Outcome {
        let (began, repeated) = (begun.began, begun.repeated.take());
        let mut outcome = self.conclude(entry.index, begun, outputs);
        // At a switch, too, some nodes may go on with a machine that was restored.
        let takes_draft = outcome
            .turns
            .iter()
            .any(|turn| matches!(turn, ClusterEvent::Snapshot(_) | ClusterEvent::Switched));
        if takes_draft {
            self.machine.settle();
        }
        outcome.vote |= takes_draft || began.0 / VOTE_EVERY_NS != self.machine.time().0 / VOTE_EVERY_NS;
        (self.applied, self.chain) = (entry.index, entry.chain.0);
        outcome.after(repeated)
    }

    /// What the entry at `index` and the repeats before it have in common at their end.
    fn conclude(&mut self, index: Index, begun: Begun, mut outputs: machine::Outputs) -> Outcome {
        let mut outcome = begun.outcome;
        for frame in outputs.frames {
            if !self.supervisor.takes(&frame, present(&self.changes)) {
                self.networks.let_out(frame, &mut outcome);
            }
        }
        self.note_outputs(&outcome.effects, &outputs.serial);
        let ended = Ended {
            has_booted: self.machine.counters().resets > begun.resets,
            has_failed: outputs.failure.is_some(),
        };
        self.supervisor.finish(&self.machine, ended, &mut outputs.serial);
        let reset = begun.entry.inputs.iter().any(inputs::restarts);
        outcome.vote = self.note_failure(index, reset, outputs.failure);
        (outcome.serial, outcome.executed) = (outputs.serial, outputs.executed.0);
        outcome.activity = activity(outputs.activity);
        outcome
    }

    /// One input on its way to the machine.
    fn take_in(
        &mut self,
        payload: &Payload,
        origin: NodeId,
        now: nat::AgreedTime,
        inputs: &mut Vec<machine::Input>,
        outcome: &mut Outcome,
    ) {
        match payload {
            Payload::Frame { nic, proved, bytes } => {
                let frame = (*nic, bytes.as_slice(), *proved);
                self.networks.let_in(frame, origin, now, inputs, outcome);
            }
            Payload::DiskPause { ms } => inputs.push(machine::Input::DiskPause(*ms)),
            _ => match payload.act() {
                Some(ActRef::Type { port, bytes }) => inputs.push(machine::Input::Serial {
                    port,
                    bytes: bytes.to_vec(),
                }),
                Some(ActRef::Press(button)) => inputs.push(pressed(button)),
                Some(ActRef::Seat(input)) => self.people.take_in(input, self.machine.time(), inputs),
                Some(ActRef::Resize(size)) => inputs.extend(resized(size)),
                Some(ActRef::Snapshot(command)) => inputs.extend(snapshot(command, &self.machine, &self.cluster_state)),
                // These only change the cluster's state.
                Some(ActRef::Readmit { .. } | ActRef::Upgrade(_)) | None => {}
            },
        }
    }

    fn note_outputs(&mut self, effects: &[Effect], serial: &[machine::SerialOut]) {
        let emitted = effects.iter().filter_map(|effect| match effect {
            Effect::Emit(output) => Some((u64::MAX - u64::from(output.nic), &output.bytes)),
            Effect::Moved { .. } | Effect::Acknowledged { .. } | Effect::Membership { .. } => None,
        });
        let printed = serial.iter().map(|out| (u64::from(out.port), &out.bytes));
        let mut together = Vec::new();
        for (port, bytes) in emitted.chain(printed) {
            // BLAKE3 hashes its chunks side by side only if it gets them together.
            together.clear();
            for part in [&self.outputs[..], &port.to_le_bytes(), bytes] {
                together.extend_from_slice(part);
            }
            self.outputs = blake3::hash(&together).into();
        }
    }

    /// The last entry applied.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The log's chain hash after the last entry applied.
    #[must_use]
    pub fn chain(&self) -> [u8; 32] {
        self.chain
    }

    /// Guest time.
    #[must_use]
    pub fn time(&self) -> AgreedTime {
        AgreedTime(self.machine.time().0)
    }

    /// Whether a gateway has answers, or a port has frames, that wait only for the next entry.
    #[must_use]
    pub fn gateway_pending(&self) -> bool {
        self.networks.is_any_waiting(&self.machine)
    }

    /// The port of each NIC, if the machine has ports.
    pub fn ports(&self) -> impl Iterator<Item = (u8, &Port)> {
        self.networks.ports()
    }

    /// The new ingress filter of each network card whose generation differs from `seen` (by card). Transparent cards have
    /// none: they admit everything.
    #[must_use]
    pub fn views_since(&self, seen: &BTreeMap<u8, u64>) -> Vec<(u8, nat::View)> {
        self.networks.views_since(seen)
    }

    /// The translation of each NIC that has one.
    pub fn translations(&self) -> impl Iterator<Item = Translation<'_>> {
        self.networks.translations()
    }

    /// The VLANs in which the guest has sent, of each transparent network card.
    pub fn vlans(&self) -> impl Iterator<Item = (u8, &BTreeSet<u16>)> {
        self.networks.vlans()
    }

    /// The machine, to look at.
    #[must_use]
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// The machine, to run the inputs from [`Guest::begin`].
    pub fn machine_mut(&mut self) -> &mut Machine {
        &mut self.machine
    }

    /// Save the machine alone. Takes `&mut` for the same reason as [`Guest::save`].
    pub fn save_machine(&mut self) -> State {
        self.machine.save()
    }

    /// The machine's own digest.
    #[must_use]
    pub fn machine_digest(&self) -> machine::Digest {
        self.machine.digest()
    }

    /// The roll after the last applied entry.
    #[must_use]
    pub fn cluster_state(&self) -> &ClusterState {
        &self.cluster_state
    }

    /// What differs from `other` besides machine and log: of what is for people.
    pub(crate) fn others_unlike(&self, other: &Guest) -> Vec<&'static str> {
        let (mine, theirs) = (self.rest(), other.rest());
        let translation = mine.networks != theirs.networks;
        let outputs = mine.outputs != theirs.outputs;
        let stopped = self.stopped != other.stopped;
        let (people, supervisor) = (self.people != other.people, self.supervised() != other.supervised());
        let names = ["translation", "outputs", "stopped", "held keys", "supervisor"].into_iter();
        let differ = names.zip([translation, outputs, stopped, people, supervisor]);
        differ.filter(|(_, differs)| *differs).map(|(name, _)| name).collect()
    }

    /// A mark of this moment, right after [`Guest::current_digest`].
    pub fn mark(&mut self) -> Mark {
        self.machine.mark()
    }

    /// The blocks of memory and disks that changed after `mark` (`None`: all that are not as at power on), as of the last
    /// [`Guest::current_digest`].
    pub fn changed_since(&self, mark: Option<&Mark>) -> impl Iterator<Item = Block<'_>> {
        self.machine.changed_since(mark)
    }
}

fn present(changes: &Option<Changes>) -> Option<&DeviceConfig> {
    changes.as_ref().map(|it| it.device_configs.present())
}

fn membership(turn: &ClusterEvent) -> Option<Effect> {
    match turn {
        ClusterEvent::Membership { ready, leader } => Some(Effect::Membership {
            ready: ready.clone(),
            leader: *leader,
        }),
        _ => None,
    }
}

/// The place of an input that does not count.
fn ignored(turn: &ClusterEvent) -> Option<usize> {
    match turn {
        ClusterEvent::Ignored { place, .. } => Some(*place),
        _ => None,
    }
}
