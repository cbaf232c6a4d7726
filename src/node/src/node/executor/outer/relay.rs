//! The thread that carries out what a running executor says: it sends the guest's outputs, keeps the journal, serves the disks, and
//! reports to the main loop.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use machine::Picture;
use netbridge::Mac;
use netbridge::inside::Inside;
use quorate_guest::checkpoint::Draft;
use quorate_guest::copy::drafter::{Progress, Wait};
use quorate_guest::settings::Release;
use quorate_guest::state::Output;
use quorate_host::clock::mono_ns;
use quorate_protocol::log::{Entry, Index, NodeId, StateDigest};
use quorate_protocol::replica::Applied;
use quorate_protocol::replica::cluster_state::ClusterEvent;

use super::{GuestProcess, Meter, Notice, Orders};
use crate::admin::MemoryStatus;
use crate::node::egress::Egress;
use crate::node::executor::frames::invalid;
use crate::node::executor::messages::{Call, News, Order, Outline, PortNews, Ran, Run, loss_reasons};
use crate::node::executor::{Command, DigestError, DigestReply, Report};
use crate::node::scheduling::Yields;
use crate::screen::Seats;

/// Each command whose order is on its way, and has news to come.
pub(in crate::node::executor) type Handed = Sender<Job>;

pub(in crate::node::executor) enum Job {
    Command(Command),
    Repeats { received: u64 },
}

/// What the executor is applying.
struct Present {
    /// `None`: repeats of the last entry's grant.
    entry: Option<Arc<Entry>>,
    received: u64,
    yielded: bool,
    is_switch: bool,
}

/// Everything the thread owns.
pub(in crate::node::executor) struct Relay {
    guest: GuestProcess,
    egress: Egress,
    seats: Seats,
    handed: Receiver<Job>,
    pub meter: Meter,
    pub yields: Yields,
    present: Option<Present>,
    views: BTreeMap<u8, nat::View>,
    /// The last one of each seat, also if its viewers have left since.
    pictures: BTreeMap<u8, Picture>,
    digests: Vec<(Index, DigestReply)>,
}

impl Relay {
    /// Tells the executor of `guest` to run the log.
    pub(in crate::node::executor) fn new(
        (me, release): (NodeId, Release),
        mut guest: GuestProcess,
        mut egress: Egress,
        seats: Seats,
    ) -> (Relay, Orders, Handed) {
        guest
            .vlans()
            .iter()
            .for_each(|(nic, vlans)| egress.speaks_in(*nic, vlans));
        // A checkpoint's members may be those of the log's end: then no entry says so again.
        let cluster_state = &guest.agreed.cluster_state;
        egress.membership(cluster_state.ready(), cluster_state.leader(), mono_ns());
        let run = Run {
            me,
            nics: egress.outlets().count() as u8,
            seats: seats.count(),
            holds_outputs: release == Release::Vote,
            votes_late: guest.notices.is_some(),
            is_always_portable: guest.is_always_portable,
            crashes: std::mem::take(&mut guest.crashes),
        };
        let (orders, (to, handed)) = (guest.connection.orders.clone(), channel());
        orders.send(&Call::Run(run), &[]);
        let mut relay = Relay {
            guest,
            egress,
            seats,
            handed,
            meter: Meter::default(),
            yields: Yields::default(),
            present: None,
            views: BTreeMap::new(),
            pictures: BTreeMap::new(),
            digests: Vec::new(),
        };
        relay.ask_for_announcements();
        (relay, orders, to)
    }

    pub(in crate::node::executor) fn draft_progress(&self) -> Arc<Progress> {
        self.guest.drafts.as_ref().map(|it| it.progress()).unwrap_or_default()
    }

    /// Until the executor has obeyed [`Order::Leave`].
    pub(in crate::node::executor) fn run(mut self, report: &impl Fn(Report)) -> GuestProcess {
        loop {
            let followed = match self.guest.next_news() {
                Ok(News::Reply) => break,
                news => news.and_then(|news| self.follow(news, report)),
            };
            self.guest.or_lost(followed);
        }
        self.guest.ask_for_facts();
        self.guest
    }

    fn follow(&mut self, news: News, report: &impl Fn(Report)) -> io::Result<()> {
        match news {
            News::Begins => self.begin()?,
            News::Output {
                nic,
                owner,
                flow,
                tcp,
                by_guest,
            } => {
                let output = Output {
                    nic,
                    bytes: Vec::new(),
                    owner,
                    flow,
                    tcp,
                    by_guest,
                };
                self.egress
                    .emit_bytes(&output, self.guest.connection.news.tail(), mono_ns());
            }
            News::Moved { nic, flow, node } => self.egress.inherit(nic, flow, node, mono_ns()),
            News::Acknowledged { nic, flow, number } => self.egress.acknowledged(nic, flow, number),
            News::Released(received) => self.egress.begin(received),
            News::Withheld => self.egress.count_withheld(),
            News::Ran(ran) => {
                report(self.end(*ran)?);
                self.collect();
            }
            News::Looks => self.collect(),
            News::Vote(vote) => self.tell(Notice::Vote(self.checked(vote)?)),
            News::Unsaved(mut unsaved) => {
                unsaved.unsynced_bytes = self.guest.copy().unsynced_bytes();
                self.tell(Notice::Unsaved(unsaved));
            }
            News::Frozen { outline, uploads } => self.begin_draft(*outline, uploads)?,
            News::Whole(outline, digest) => self.take_draft(*outline, digest)?,
            News::Flows(listed) => match self.handed.try_recv() {
                Ok(Job::Command(Command::Flows { reply, .. })) => drop(reply.send(listed)),
                _ => return Err(unasked()),
            },
            News::Asked { at, is_possible } => self.await_digest(at, is_possible)?,
            News::Digest(digest) => {
                let index = self.guest.applied();
                let due = self.digests.extract_if(.., |(at, _)| *at <= index);
                due.for_each(|(_, reply)| _ = reply.send(Ok(StateDigest { index, digest })));
            }
            News::Port(nic, news) => self.follow_port(nic, news),
            News::Picture(seat, rows) => self.show(seat, rows)?,
            News::Reply | News::Ask(_) | News::GivesBack(_) | News::DropsImage(_) | News::Blocks(_) => {
                return Err(unasked());
            }
        }
        Ok(())
    }

    fn begin(&mut self) -> io::Result<()> {
        let (entry, received) = match (&self.present, self.handed.try_recv()) {
            (None, Ok(Job::Command(Command::Apply { entry, received }))) => (Some(entry), received),
            (None, Ok(Job::Repeats { received })) => (None, received),
            _ => return Err(unasked()),
        };
        self.egress.begin(received);
        let turns = match &entry {
            Some(entry) => self.begin_entry(entry),
            None => {
                self.egress.announce(mono_ns());
                Vec::new()
            }
        };
        self.present = Some(Present {
            entry,
            received,
            yielded: self.yields.now(),
            is_switch: turns.contains(&ClusterEvent::Switched),
        });
        Ok(())
    }

    /// The journal gets an entry before anything leaves that follows from it.
    fn begin_entry(&mut self, entry: &Entry) -> Vec<ClusterEvent> {
        self.guest.drafts.iter().for_each(|drafts| drafts.keeping.runs(entry));
        self.egress.follow(entry, mono_ns());
        let turns = self.guest.agreed.take_in(entry);
        for turn in &turns {
            if let ClusterEvent::Membership { ready, leader } = turn {
                self.egress.membership(ready, *leader, mono_ns());
            }
        }
        turns
    }

    fn end(&mut self, ran: Ran) -> io::Result<Report> {
        let (present, index) = (self.present.take().ok_or_else(unasked)?, self.guest.applied());
        match &present.entry {
            Some(entry) => self.meter.add((index, &entry.inputs), &ran),
            None => self.meter.add((index.next(), &[]), &ran),
        }
        ran.drops.iter().for_each(|dropped| self.egress.dropped(dropped));
        self.ask_for_announcements();
        let mut views = Vec::new();
        for (nic, change) in ran.views {
            let view = nat::View::changed(self.views.get(&nic), change).ok_or_else(|| invalid("an impossible view"))?;
            self.views.insert(nic, view.clone());
            views.push((nic, view));
        }
        Ok(Report {
            applied: Applied {
                index,
                activity: ran.activity,
                gateway_pending: ran.wants_entry,
                executed: ran.executed,
                ran_ns: ran.ran_ns,
                yielded: present.yielded || self.yields.now(),
            },
            time: ran.time,
            serial: ran.serial,
            dropped: ran.dropped,
            drops: ran.drops.iter().map(|dropped| dropped.why).collect(),
            wrong_source: checked_source(ran.wrong_source, self.egress.outlets().count())?,
            received: present.received,
            views,
            vote: ran.vote.map(|vote| self.checked(vote)).transpose()?,
            snapshot_ns: ran.snapshot_ns,
            differs: ran.differs,
            stopped: ran.stopped,
            disks: ran.disks,
            named_snapshots: ran.named_snapshots,
            written: ran.written,
            cpus: ran.cpus,
            memory: ran.memory.map(|(size, used_bytes)| MemoryStatus {
                size,
                used_bytes,
                hosts: Vec::new(),
            }),
            network_failure: ran.network_failure,
            is_switch: present.is_switch,
        })
    }

    fn checked(&self, vote: StateDigest) -> io::Result<StateDigest> {
        (vote.index <= self.guest.applied()).then_some(vote).ok_or_else(unasked)
    }

    fn tell(&self, notice: Notice) {
        let _ = self.guest.notices.as_ref().map(|to| to.send(notice)); // the main loop has ended
    }

    fn ask_for_announcements(&mut self) {
        if self.egress.take_announcement() {
            self.guest.connection.orders.order(Order::Announce);
        }
    }

    fn collect(&mut self) {
        if let Some(drafts) = &mut self.guest.drafts {
            drafts.collect(Wait::Never, &self.guest.agreed.cluster_state);
        }
    }

    fn begin_draft(&mut self, outline: Outline, uploads: bool) -> io::Result<()> {
        let draft = self
            .guest
            .agreed
            .draft(outline, self.guest.connection.news.take_tail())?;
        let entry = self.present.as_ref().and_then(|present| present.entry.as_ref());
        let (drafts, entry) = self.guest.drafts.as_mut().zip(entry).ok_or_else(unasked)?;
        drafts.begin(entry, draft, uploads)
    }

    fn take_draft(&mut self, outline: Outline, digest: [u8; 32]) -> io::Result<()> {
        let outline = self
            .guest
            .agreed
            .draft(outline, self.guest.connection.news.take_tail())?;
        let mut draft = Draft { digest, ..outline };
        while self.guest.add_blocks(&mut draft)? {}
        match &self.present {
            None if let Ok(Job::Command(Command::Evidence { reply })) = self.handed.try_recv() => {
                drop(reply.send(Box::new(draft)))
            }
            _ => return Err(unasked()),
        }
        Ok(())
    }

    fn await_digest(&mut self, at: Index, is_possible: bool) -> io::Result<()> {
        let Ok(Job::Command(Command::Digest { reply, .. })) = self.handed.try_recv() else {
            return Err(unasked());
        };
        let applied = self.guest.applied();
        match at {
            asked if is_possible => self.digests.push((asked, reply)),
            asked if asked <= applied => _ = reply.send(Err(DigestError::Passed { asked, applied })),
            _ => _ = reply.send(Err(DigestError::Busy)),
        }
        Ok(())
    }

    fn follow_port(&self, nic: u8, news: PortNews) {
        let Some(wire) = self.egress.outlets().nth(nic.into()) else {
            return;
        };
        match news {
            PortNews::Lost(reason, more) => loss_reasons()
                .nth(reason)
                .into_iter()
                .for_each(|it| wire.count_lost(it, more)),
            PortNews::LeftPermille(left) => wire.ingress().set_port_left(left),
            PortNews::Inside {
                macs,
                groups,
                addresses,
            } => {
                let inside = Inside {
                    macs: macs.map(|macs| macs.into_iter().map(Mac).collect()),
                    groups: groups.into_iter().map(Mac).collect(),
                    addresses,
                };
                wire.ingress().set_inside(inside);
            }
            PortNews::Announcement(frame) => wire.say_as_guest(&frame),
        }
    }

    fn show(&mut self, seat: u8, rows: Option<([u16; 2], Vec<u16>)>) -> io::Result<()> {
        let to = self.seats.pictures().get(usize::from(seat)).ok_or_else(unasked)?;
        let (before, pixels) = (self.pictures.remove(&seat), self.guest.connection.news.tail());
        let Some((size, rows)) = rows else {
            to.send_if_modified(|picture| picture.take().is_some());
            return Ok(());
        };
        let picture =
            Picture::patched(before.as_ref(), size, &rows, pixels).ok_or_else(|| invalid("an impossible picture"))?;
        self.pictures.insert(seat, picture.clone());
        to.send_replace(Some(picture));
        Ok(())
    }
}

/// A wrong source address comes from a translation, which only the first so many `nics` can have.
pub(super) fn checked_source(source: Option<(u8, IpAddr)>, nics: usize) -> io::Result<Option<(u8, IpAddr)>> {
    match source {
        Some((nic, _)) if usize::from(nic) >= nics => Err(invalid("a packet from a NIC without a network")),
        source => Ok(source),
    }
}

fn unasked() -> io::Error {
    invalid("news that nobody has asked for")
}
