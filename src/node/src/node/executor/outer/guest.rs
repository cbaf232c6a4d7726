//! A guest in its executor, as the node has it. It can pass from a shadow to a main loop, and from one main loop to the next.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use machine::Definition;
use quorate_guest::checkpoint::{Built, Draft};
use quorate_guest::copy::lending::Lending;
use quorate_guest::copy::{Keeping, LocalCopy};
use quorate_guest::state::{DeviceConfig, DeviceConfigError, Guest, GuestError, NetworkConfig};
use quorate_host::crash::Crash;
use quorate_protocol::log::{AgreedTime, EncodedDeviceConfig, Entry, Index, StateDigest};
use quorate_protocol::replica::Unsaved;
use quorate_protocol::replica::cluster_state::{ClusterEvent, ClusterState};
use quorate_store::ReadableState;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc::UnboundedSender;

use super::drafts::{self, Drafts};
use super::files::{Files, answer};
use super::launch::Connection;
use crate::node::executor::frames::invalid;
use crate::node::executor::messages::{Ask, Call, Compared, CopyState, Facts, News, Outline};
use crate::node::executor::supply::Refusal;

/// What an executor finds out between its reports.
pub(in crate::node) enum Notice {
    Vote(StateDigest),
    Unsaved(Unsaved),
}

/// What follows from the log alone, up to the last entry that the guest was given.
pub(super) struct Agreed {
    pub applied: Index,
    chain: [u8; 32],
    pub cluster_state: ClusterState,
    time: AgreedTime,
    /// Agreed time of the newest checkpoint that counts, or of the state that the guest began with.
    stored_at: AgreedTime,
}

impl Agreed {
    pub(super) fn at(applied: Index, chain: [u8; 32], cluster_state: ClusterState) -> Agreed {
        Agreed {
            applied,
            chain,
            cluster_state,
            time: AgreedTime::default(),
            stored_at: AgreedTime::default(),
        }
    }

    pub(super) fn take_in(&mut self, entry: &Entry) -> Vec<ClusterEvent> {
        let turns = self.cluster_state.take_in(entry);
        let turns = turns.expect("the replica hands out entries whose inputs are next");
        (self.applied, self.chain, self.time) = (entry.index, entry.chain.0, entry.grant.until);
        let is_stored = |index: Index| {
            turns
                .iter()
                .any(|turn| matches!(turn, ClusterEvent::Stored(at, _) if *at == index))
        };
        if let Some(requested) = self.cluster_state.requested().filter(|it| is_stored(it.index)) {
            self.stored_at = requested.at;
        }
        turns
    }

    /// A draft without blocks and digest. Its `description` must not name other nodes, operators, settings or versions than the log.
    pub(super) fn draft(&self, outline: Outline, description: Vec<u8>) -> io::Result<Draft> {
        let (applied, chain, cluster_state) = Guest::position_in(&description).map_err(invalid)?;
        if (applied, chain, &cluster_state) != (self.applied, self.chain, &self.cluster_state) {
            return Err(invalid("its state of the cluster is not that of the log"));
        }
        Ok(Draft {
            index: applied,
            at_ns: self.time.0,
            digest: [0; 32],
            base: outline.base,
            description,
            places: Vec::new(),
            contents: Vec::new(),
            lent: Vec::new(),
            readable: ReadableState {
                registers: outline.registers,
                devices: serde_json::from_str(&outline.devices).map_err(invalid)?,
                serial: outline.serial,
                frames: outline.frames,
            },
            log_bytes: cluster_state.uncovered_bytes(),
        })
    }
}

/// What the executor has said of its guest when it last stood still.
#[derive(Default)]
struct Known {
    device_config: Option<DeviceConfig>,
    other_settings: Option<DeviceConfig>,
    is_supplied: bool,
    is_rebuild_due: bool,
    views: Vec<(u8, nat::View)>,
    vlans: Vec<(u8, BTreeSet<u16>)>,
}

/// Most methods are those of a [`Guest`]. None returns if the executor fails.
pub(in crate::node) struct GuestProcess {
    /// It ends first, so that nobody waits for the executor.
    pub(super) connection: Connection,
    /// `None`: this process has not been the node yet.
    pub(super) drafts: Option<Drafts>,
    pub(super) files: Files,
    pub(super) agreed: Agreed,
    known: Known,
    /// Those that lie ahead.
    pub(super) crashes: Vec<Crash>,
    /// The settings ask for portable code without any crash.
    pub(in crate::node) is_always_portable: bool,
    /// `None`: the guest waits for each digest, which is in the report of its entry.
    pub(in crate::node) notices: Option<UnboundedSender<Notice>>,
}

impl GuestProcess {
    pub(super) fn new(connection: Connection, agreed: Agreed, copy: Arc<LocalCopy>) -> GuestProcess {
        GuestProcess {
            connection,
            drafts: None,
            files: Files::of(copy),
            agreed,
            known: Known::default(),
            crashes: Vec::new(),
            is_always_portable: false,
            notices: None,
        }
    }

    /// The executor has its guest now, and has run none of its code.
    pub(super) fn built(mut self) -> GuestProcess {
        let time = self.ask_for_facts();
        (self.agreed.time, self.agreed.stored_at) = (time, time);
        self
    }

    pub(in crate::node) fn process(&self) -> u32 {
        self.connection.process
    }

    pub(in crate::node) fn applied(&self) -> Index {
        self.agreed.applied
    }

    pub(in crate::node) fn time(&self) -> AgreedTime {
        self.agreed.time
    }

    pub(in crate::node) fn stored_at(&self) -> AgreedTime {
        self.agreed.stored_at
    }

    pub(in crate::node) fn device_config(&self) -> Option<&DeviceConfig> {
        self.known.device_config.as_ref()
    }

    pub(in crate::node) fn other_settings(&self) -> Option<&DeviceConfig> {
        self.known.other_settings.as_ref()
    }

    pub(in crate::node) fn check_supply(&self) -> Result<(), DeviceConfigError> {
        match (self.known.is_supplied, self.device_config().zip(self.other_settings())) {
            (true, _) => Ok(()),
            (false, Some((due, own))) => due.check_supply(own).and(Err(DeviceConfigError::Rebuilt)),
            (false, None) => Err(DeviceConfigError::Rebuilt),
        }
    }

    /// Of each NIC with a translation.
    pub(in crate::node) fn views(&self) -> &[(u8, nat::View)] {
        &self.known.views
    }

    pub(super) fn vlans(&self) -> &[(u8, BTreeSet<u16>)] {
        &self.known.vlans
    }

    pub(in crate::node) fn resupply(
        &mut self,
        definition: &Definition,
        networks: &[NetworkConfig],
    ) -> Result<(), GuestError> {
        let call = self.resupply_call(definition, networks);
        self.call::<Result<(), Refusal>>(&call)?;
        self.ask_for_facts();
        Ok(())
    }

    /// Clients wait during this call. So it has the tens of megabytes of a kernel only for a rebuild, when the guest is off.
    pub(super) fn resupply_call(&mut self, definition: &Definition, networks: &[NetworkConfig]) -> Call {
        let supply = self.files.supply(definition, networks, self.known.is_rebuild_due);
        Call::Resupply(Box::new(supply))
    }

    /// The next draft cannot build on the newest checkpoint, and has to bring everything.
    pub(in crate::node) fn lose_base(&mut self) {
        self.connection.orders.send(&Call::LoseBase, &[]);
    }

    pub(in crate::node) fn use_portable_code(&mut self) {
        self.connection.orders.send(&Call::UsePortableCode, &[]);
    }

    /// Executes `entries` for the trial that began at `shadow_since`.
    pub(in crate::node) fn try_entries(&mut self, entries: Vec<Entry>, shadow_since: Index) -> Compared {
        for entry in entries.into_iter().map(Arc::new) {
            self.agreed.take_in(&entry);
            self.connection.orders.send_later(Call::Try { entry, shadow_since });
        }
        self.call(&Call::Compared)
    }

    /// Passes on all of its state: first a draft without blocks, and then drafts with some of them.
    pub(in crate::node) fn state(&mut self, mut take: impl FnMut(&Draft)) {
        self.connection.orders.send(&Call::State, &[]);
        let sent = self.next_news().and_then(|news| {
            let News::Whole(outline, _) = news else {
                return Err(invalid("no state"));
            };
            let mut draft = self.agreed.draft(*outline, self.connection.news.take_tail())?;
            loop {
                take(&draft);
                (draft.places, draft.contents, draft.lent) = Default::default();
                if !self.add_blocks(&mut draft)? {
                    return Ok(());
                }
            }
        });
        self.or_lost(sent);
    }

    /// The copy that its disks write into.
    pub(in crate::node) fn copy(&self) -> &Arc<LocalCopy> {
        self.lending().copy()
    }

    pub(super) fn lending(&self) -> &Arc<Lending> {
        &self.files.lending
    }

    /// From now on, its entries and drafts go to `keeping`.
    pub(in crate::node) fn keep_by(&mut self, keeping: Keeping) -> io::Result<()> {
        if let Some(drafts) = &mut self.drafts {
            drafts.keeping = keeping;
            drafts.prepare();
        } else {
            let socket = self.connection.calls.try_clone()?;
            self.drafts = Some(Drafts::start(Arc::clone(self.lending()), socket, keeping));
        }
        Ok(())
    }

    /// See [`Drafts::unfinished`].
    pub(in crate::node) fn unfinished(&self) -> Option<Arc<Draft>> {
        self.drafts.as_ref()?.unfinished()
    }

    /// Its next run heeds the crashes in `file`, and notes its own there. Returns the newest entry among them that it has to run again.
    pub(in crate::node) fn note_crashes_in(&mut self, file: &Path) -> Option<u64> {
        (self.crashes, self.files.crashes) = super::crashes::open(file, self.applied());
        self.crashes.last().map(|crash| crash.index)
    }

    /// Call this when the guest has run. Returns its time.
    pub(in crate::node) fn ask_for_facts(&mut self) -> AgreedTime {
        let facts: Facts = self.call(&Call::Facts);
        let decode =
            |it: Option<EncodedDeviceConfig>| it.as_ref().map(DeviceConfig::decode).transpose().map_err(invalid);
        let view = |(nic, change)| Some((nic, nat::View::changed(None, change)?));
        let views: Option<Vec<_>> = facts.views.into_iter().map(view).collect();
        self.known = Known {
            device_config: self.or_lost(decode(facts.device_config)),
            other_settings: self.or_lost(decode(facts.other_settings)),
            is_supplied: facts.is_supplied,
            is_rebuild_due: facts.is_rebuild_due,
            views: self.or_lost(views.ok_or_else(|| invalid("an impossible view"))),
            vlans: facts.vlans,
        };
        facts.time
    }

    fn call<T: DeserializeOwned>(&mut self, call: &Call) -> T {
        self.connection.orders.send(call, &[]);
        self.reply()
    }

    pub(super) fn reply<T: DeserializeOwned>(&mut self) -> T {
        let reply = self.next_news().and_then(|news| match news {
            News::Reply => postcard::from_bytes(self.connection.news.tail()).map_err(invalid),
            _ => Err(invalid("no reply")),
        });
        self.or_lost(reply)
    }

    pub(super) fn or_lost<T>(&self, result: io::Result<T>) -> T {
        result.unwrap_or_else(|error| self.connection.lost(&error))
    }

    /// Adds the next [`News::Blocks`] to `draft`. False: there are no more.
    pub(super) fn add_blocks(&mut self, draft: &mut Draft) -> io::Result<bool> {
        let News::Blocks(blocks) = self.next_news()? else {
            return Err(invalid("a state without blocks"));
        };
        drafts::add(draft, (&blocks, self.connection.news.tail()), &self.files.lending)?;
        Ok(!blocks.is_empty())
    }

    /// Serves the guest's files until other news comes.
    pub(super) fn next_news(&mut self) -> io::Result<News> {
        loop {
            match self.connection.news.next()? {
                News::Ask(ask) => self.answer(ask)?,
                News::DropsImage(image) => drop(self.files.images.remove(&image)),
                News::GivesBack(slots) => {
                    let mut loans = self.files.lending.loans();
                    slots.into_iter().for_each(|slot| loans.take_back(slot));
                }
                news => return Ok(news),
            }
        }
    }

    fn answer(&mut self, ask: Ask) -> io::Result<()> {
        let (files, to) = (&mut self.files, self.connection.news.socket());
        match (ask, &mut self.drafts) {
            (Ask::Image { image, offset, bytes }, _) => files.read_image(to, image, offset, bytes),
            (Ask::Slot(slot), _) => files.read_slot(to, slot),
            (Ask::Store(hashes), _) => files.store(to, &hashes, self.connection.news.tail()),
            (Ask::BlocksFile, _) => files.give_blocks(to),
            (Ask::CrashesFile, _) => files.give_crashes(to),
            (Ask::Copy(wait), Some(drafts)) => answer(to, &drafts.collect(wait, &self.agreed.cluster_state)),
            (Ask::Copy(_), None) => {
                let base = files.lending.copy().base();
                answer(to, &CopyState { base, is_busy: true })
            }
        }
    }
}

impl Built for GuestProcess {
    fn current_digest(&mut self) -> StateDigest {
        self.call(&Call::Digest)
    }

    fn chain(&self) -> [u8; 32] {
        self.agreed.chain
    }

    fn cluster_state(&self) -> &ClusterState {
        &self.agreed.cluster_state
    }
}
