//! Decides what one member does next.
//!
//! Invariants:
//! 1. Only an order begins a cluster. A member without data waits until a quorum of the others has added it.
//! 2. A member that has lost its data joins under a new id, so no vote is cast twice.
//! 3. A member that has heard of a higher [`Rank`] never serves its own store again. No other host hears of an unfinished recovery.
//! 4. A member gives etcd's data up only while the others have a quorum without it, or for a recovery on its own host. Whatever may have
//!    another history is set aside for good.
//! 5. A voter leaves only if the others keep their quorum, and votes until then.

use std::net::SocketAddr;
use std::time::Duration;

use crate::quorum::next_to_leave;
use crate::{
    Begin, Discard, Epoch, Etcd, Hashes, Host, Look, Order, Process, Rank, Reason, Record, Roster, Stage, Step, View,
};

/// An etcd that ends this often in a row, each time this soon, was removed by the others or has damaged data.
const FAILURES_MAX: u32 = 3;
const FAILS_WITHIN: Duration = Duration::from_secs(20);
/// An etcd that is silent for this long is restarted. It is given up if nothing but its data can keep it from the others' quorum.
const ASTRAY_MAX: Duration = Duration::from_secs(60);
/// Another host's learner that has not caught up after this time is removed, and joins again when it runs.
const LEARNER_MAX: Duration = Duration::from_secs(30);
/// Comparisons in a row in which a majority has other data.
const OUTVOTED_MAX: u32 = 2;
/// Between two attempts, the leader makes room.
const DISARM_EVERY: Duration = Duration::from_secs(3);
/// The members of a running store ask this one for its report within this time.
const CALLED_WITHIN: Duration = Duration::from_secs(3);
/// A guide has this long to answer before another one takes its place.
const GUIDE_MIN: Duration = Duration::from_secs(10);

/// One member. All that must outlast a restart is in its [`Record`].
#[derive(Debug, Clone)]
pub struct Controller {
    me: Host,
    is_witness: bool,
    roster: Roster,
    is_removed: bool,
    /// The two above, as this host's own settings have them.
    settings: (Roster, bool),
    /// A member of a later store that its roster lacks, and since when it knows that one. An old disk may name no host that still exists.
    guide: Option<(SocketAddr, Duration)>,
    first_look_at: Option<Duration>,
    /// The members in the roster that its etcd has shown last. Its own roster may be from a history that was given up.
    announced: Vec<Host>,
    /// When it has last started etcd.
    started_at: Option<Duration>,
    /// The generation that etcd has shown last.
    shown: u64,
    /// The generation that it is beginning.
    founding: Option<u64>,
    failures: u32,
    /// It has taken its own etcd out of the store. Otherwise the failures of that etcd show no damage.
    has_resigned: bool,
    astray_since: Option<Duration>,
    was_left_out: bool,
    /// The learner that it waits for, and since when.
    queued: Option<(u64, Duration)>,
    outvoted: u32,
    differs: bool,
    disarmed_at: Option<Duration>,
}

impl Controller {
    /// `roster` and `is_removed` are what this host's own settings say.
    #[must_use]
    pub fn new(me: Host, is_witness: bool, roster: Roster, is_removed: bool) -> Controller {
        Controller {
            me,
            is_witness,
            settings: (roster.clone(), is_removed),
            roster,
            is_removed,
            guide: None,
            first_look_at: None,
            announced: Vec::new(),
            started_at: None,
            shown: 0,
            founding: None,
            failures: 0,
            has_resigned: false,
            astray_since: None,
            was_left_out: false,
            queued: None,
            outvoted: 0,
            differs: false,
            disarmed_at: None,
        }
    }

    /// The newest one that it knows.
    #[must_use]
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// The hosts that it asks for their reports.
    #[must_use]
    pub fn contacts(&self) -> Vec<Host> {
        let mut hosts = self.roster.members.clone();
        for address in self.announced.iter().map(|it| it.1).chain(self.guide.map(|it| it.0)) {
            if hosts.iter().all(|host| host.1 != address) {
                hosts.push((address.to_string(), address));
            }
        }
        hosts
    }

    /// The removed hosts that it calls while it leads. It ignores what they say, but one that starts from an old disk finds the store so.
    #[must_use]
    pub fn former_hosts(&self) -> Vec<Host> {
        let (asked, mut hosts) = (self.contacts(), self.roster.removed.clone());
        hosts.retain(|host| asked.iter().all(|it| it.1 != host.1));
        hosts.sort_by_key(|host| host.1);
        hosts.dedup_by_key(|host| host.1);
        hosts
    }

    /// What it reports. A store without an epoch is not reported until etcd has shown its generation: the record may be damaged, or the
    /// member may still give way to a sibling.
    #[must_use]
    pub fn rank(&self, record: &Record) -> Rank {
        match self.shown != record.generation && record.epoch == 0 {
            true => record.floor,
            false => record.rank(),
        }
    }

    /// Whether it waits for the moment at which it may leave. Then each look needs new reports.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.is_removed
    }

    /// Whether a majority has other data than its etcd.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.outvoted >= OUTVOTED_MAX
    }

    /// Whether it has to know soon whether etcd's data is sound.
    #[must_use]
    pub fn doubts(&self) -> bool {
        self.outvoted > 0
    }

    /// The next step.
    pub fn decide(&mut self, look: &Look) -> Step {
        self.note_process(look);
        let was_removed = self.is_removed;
        self.note_roster(look);
        self.note_caller(look);
        if self.is_removed && !was_removed && look.process.runs() {
            return Step::Wait(Reason::NoQuorum); // these reports may be too old to say who is up
        }
        let urgent = self.obey(look).or_else(|| self.give_way(look));
        let step = urgent.unwrap_or_else(|| match &look.process {
            Process::Stopped | Process::Ended => self.begin(look),
            _ if self.is_astray(look) => Step::Stop,
            Process::Silent => Step::Wait(Reason::NoQuorum),
            Process::Answers(etcd) if etcd.is_learner => self.catch_up(look, etcd),
            Process::Answers(etcd) => self.tend(look, etcd),
        });
        match step {
            Step::Start(_) => (self.started_at, self.astray_since) = (Some(look.now), None),
            Step::Reset(..) => (self.failures, self.outvoted, self.differs, self.has_resigned) = (0, 0, false, false),
            _ => {}
        }
        step
    }

    fn note_process(&mut self, look: &Look) {
        let is_young = self.started_at.is_some_and(|at| look.now < at + FAILS_WITHIN);
        match &look.process {
            // On a full disk, etcd's failures say nothing about its data.
            Process::Ended if is_young && look.has_room => self.failures += 1,
            Process::Answers(etcd) if etcd.is_current && !is_young => self.failures = 0,
            _ => {}
        }
        if let Some(view) = look.process.etcd().and_then(|etcd| etcd.view.as_ref()) {
            self.shown = view.generation;
        }
        if let (Some(Hashes { own, others }), Some(view)) = (&look.hashes, look.process.current()) {
            let is_most = |count: usize| 2 * count > view.voters().len();
            let votes = |hash: &u64| others.iter().filter(|other| *other == hash).count();
            if others.iter().any(|hash| hash != own && is_most(votes(hash))) {
                self.outvoted += 1;
            } else if is_most(1 + votes(own)) {
                (self.outvoted, self.differs) = (0, false);
            } else {
                self.differs |= votes(own) < others.len();
            }
        }
    }

    fn note_roster(&mut self, look: &Look) {
        let own = look
            .process
            .etcd()
            .filter(|etcd| !self.has_moved_since(etcd))
            .and_then(|etcd| etcd.view.as_ref());
        if let Some(roster) = own.and_then(|view| view.roster.as_ref()) {
            self.announced.clone_from(&roster.members);
        }
        let other = joinable(look).map(|(_, view)| view);
        for later in own.into_iter().chain(other).filter_map(|view| view.roster.as_ref()) {
            if later.entry > self.roster.entry {
                self.roster.follow(later);
                let members = if self.is_witness {
                    &self.roster.members
                } else {
                    &later.members
                };
                self.is_removed |= !members.contains(&self.me);
            }
        }
        // The entries of two histories cannot be compared.
        let evicts = |roster: &Roster| roster.evicts(self.me.1);
        let is_barred =
            look.record.stage == Stage::GivenUp && other.and_then(|it| it.roster.as_ref()).is_some_and(evicts);
        // The others have removed this host while it recovered the store alone. They never ask it again, so they will not give way.
        let of_rival = look.other.as_ref().and_then(|(_, view)| view.roster.as_ref());
        let is_alone = look.record.epoch == 0 && !look.is_recovering;
        self.is_removed |=
            is_barred || is_alone && of_rival.is_some_and(|it| it.entry > self.roster.entry && evicts(it));
    }

    /// Whether the roster in its own `etcd` is from before this host has got its address.
    fn has_moved_since(&self, etcd: &Etcd) -> bool {
        let Some(View {
            roster: Some(roster),
            members,
            ..
        }) = &etcd.view
        else {
            return false;
        };
        let is_listed_elsewhere = members.iter().any(|it| it.id == etcd.id && it.address != self.me.1);
        let is_wanted_elsewhere = roster.members.iter().any(|it| it.0 == self.me.0 && it.1 != self.me.1);
        is_wanted_elsewhere && (is_listed_elsewhere || !roster.evicts(self.me.1))
    }

    fn note_caller(&mut self, look: &Look) {
        self.first_look_at.get_or_insert(look.now);
        let (roster, current) = (&self.roster, look.process.current().map(View::rank));
        let is_known = |address| {
            roster
                .members
                .iter()
                .chain(&roster.removed)
                .any(|host| host.1 == address)
        };
        let is_later = |rank: Rank| rank.generation() > 0 && rank >= look.record.rank() && Some(rank) > current;
        let report = self
            .guide
            .and_then(|guide| look.reports.iter().find(|it| it.address == guide.0));
        let is_useless = |since: Duration| report.is_none_or(|it| !is_later(it.rank)) && look.now >= since + GUIDE_MIN;
        self.guide
            .take_if(|(address, since)| is_known(*address) || is_useless(*since));
        let caller = look
            .caller
            .filter(|(address, rank)| !is_known(*address) && is_later(*rank));
        self.guide = self.guide.or(caller.map(|(address, _)| (address, look.now)));
    }

    /// Whether it has just started, and may still hear that its store was replaced. Until then, its node must not run the guest.
    fn may_be_called(&self, look: &Look) -> bool {
        let since = self.guide.map(|guide| guide.1).max(self.first_look_at);
        let is_early = since.is_some_and(|since| look.now < since + CALLED_WITHIN);
        is_early && self.started_at.is_none() && look.reports.is_empty() && self.roster.members.len() > 1
    }

    /// The steps from an order to a cluster that has all that it begins with.
    fn obey(&mut self, look: &Look) -> Option<Step> {
        let (record, highest) = (look.record, highest(look));
        let Some(order) = look.order else {
            self.founding = None;
            return (record.stage == Stage::Seeding && look.process.runs()).then_some(Step::Stop);
        };
        let is_begun = self.founding == Some(record.generation);
        let holds = match order {
            Order::Begin => highest.generation() == 0,
            Order::Recover => look.is_recovering,
        };
        let is_open = look.process.current().is_some_and(|view| view.generation > 0);
        if !holds || self.settings.1 || is_begun && is_open {
            self.founding = None;
            return Some(Step::DropOrder);
        }
        if is_begun && record.stage != Stage::Seeding {
            return None; // the command waits until it can use the store
        }
        let is_provisional = order == Order::Recover;
        Some(match (&look.process, look.process.current()) {
            (process, _) if !is_begun && process.runs() => Step::Stop,
            _ if !is_begun => self.prepare(look, order),
            (Process::Stopped | Process::Ended, _) => Step::Start(Begin::Found),
            (_, None) => Step::Wait(Reason::NoQuorum),
            (_, Some(View { roster: None, .. })) => Step::Seed {
                roster: self.roster.clone(),
                is_provisional,
            },
            _ => Step::Write(Record {
                stage: if is_provisional {
                    Stage::Provisional
                } else {
                    Stage::Member
                },
                ..record
            }),
        })
    }

    fn prepare(&mut self, look: &Look, order: Order) -> Step {
        let floor = highest(look);
        let generation = match order {
            Order::Begin => Rank::first(look.random),
            Order::Recover => floor.recovered(look.random),
        };
        self.founding = Some(generation);
        if self.is_removed {
            (self.roster, self.is_removed) = self.settings.clone(); // its copy is from before its removal
        }
        let is_used = look.has_data && matches!(look.record.stage, Stage::Member | Stage::GivenUp);
        let record = Record {
            generation,
            epoch: 0,
            floor,
            stage: Stage::Seeding,
        };
        Step::Reset(if is_used { Discard::Etcd } else { Discard::Unused }, record)
    }

    /// The steps with which it gives its store up for another one.
    fn give_way(&self, look: &Look) -> Option<Step> {
        let (record, current) = (look.record, look.process.current());
        let give_up = |floor: Rank| {
            let stage = Stage::GivenUp;
            Step::Write(Record { floor, stage, ..record })
        };
        let own = Rank::new(
            record.generation,
            current.map_or(record.epoch, |view| view.epoch.number),
        );
        let heard = look.reports.iter().map(|report| report.rank).max().unwrap_or_default();
        let other = look.other.as_ref().map(|(_, view)| view.rank());
        let other = other.filter(|other| *other >= record.floor.max(heard));
        let is_broken = !look.has_data || self.failures >= FAILURES_MAX;
        match record.stage {
            Stage::GivenUp if look.process.runs() => Some(Step::Stop),
            Stage::GivenUp | Stage::Seeding => None,
            _ if record.generation == 0 => None,
            Stage::Provisional if current.is_some_and(|view| !view.is_provisional) => Some(Step::Write(Record {
                stage: Stage::Member,
                ..record
            })),
            // Without a quorum, an earlier epoch only means that this member lags.
            _ if heard > own && (heard.generation() != own.generation() || current.is_some()) => Some(give_up(heard)),
            Stage::Provisional => other
                .filter(|_| !look.is_recovering && (current.is_some() || is_broken))
                .map(give_up),
            // Of two recoveries, the one that runs goes on.
            Stage::Member if (self.started_at.is_none() || !look.has_data) && record.epoch == 0 => {
                other.filter(|other| other.is_sibling(own)).map(give_up)
            }
            Stage::Member => None,
        }
    }

    fn is_astray(&mut self, look: &Look) -> bool {
        let is_silent = matches!(look.process, Process::Silent);
        // A bad network or a slow disk is no reason to give a vote up.
        let has_no_excuse = |(_, view): (SocketAddr, &View)| {
            let listed = view
                .at(self.me.1)
                .filter(|it| look.process.etcd().is_none_or(|etcd| etcd.id == it.id));
            look.is_unhindered || listed.is_none_or(|it| it.is_learner)
        };
        let is_left_out = look.process.current().is_none() && joinable(look).is_some_and(has_no_excuse);
        if std::mem::replace(&mut self.was_left_out, is_left_out) != is_left_out {
            self.astray_since = None;
        }
        self.astray_since = (is_silent || is_left_out).then(|| self.astray_since.unwrap_or(look.now));
        let is_astray = self.astray_since.is_some_and(|since| look.now >= since + ASTRAY_MAX);
        if is_astray && is_left_out {
            self.failures = FAILURES_MAX;
        }
        is_astray
    }

    /// etcd does not run.
    fn begin(&mut self, look: &Look) -> Step {
        let (record, other) = (look.record, joinable(look));
        let has_data =
            look.has_data && record.generation > 0 && matches!(record.stage, Stage::Member | Stage::Provisional);
        let is_broken = self.is_damaged() || self.failures >= FAILURES_MAX;
        let is_same = |view: &View| view.generation == record.generation;
        if self.is_removed {
            let is_needed = other.is_none_or(|(_, view)| view.at(self.me.1).is_some_and(|it| !it.is_learner));
            let goes_on = has_data && !is_broken && is_needed;
            return if goes_on { Step::Start(Begin::Again) } else { Step::End };
        }
        // Its data is that of a member at its former address, which has to leave.
        let is_awaited = |view: &View| {
            view.at(self.me.1).is_none() && view.roster.as_ref().is_some_and(|it| it.members.contains(&self.me))
        };
        let may_repair = other.is_some_and(|(_, view)| is_same(view) && (is_broken || is_awaited(view)));
        match other {
            _ if has_data && self.may_be_called(look) => Step::Wait(Reason::NoQuorum),
            _ if has_data && !may_repair && !self.is_damaged() => Step::Start(Begin::Again),
            Some((at, view)) if !has_data || is_same(view) => self.join(look, at, view),
            _ if record.stage == Stage::GivenUp => Step::Wait(Reason::Outranked),
            _ if matches!(record.stage, Stage::Seeding | Stage::Provisional) => Step::Wait(Reason::Interrupted),
            _ => Step::Wait(Reason::NoStore),
        }
    }

    /// The steps to a new id in the store of `view`, which has a quorum without this member.
    fn join(&mut self, look: &Look, at: SocketAddr, view: &View) -> Step {
        let (record, working) = (look.record, look.reports.iter().filter(|report| report.is_up));
        if let Some(Err(misfit)) = look
            .version
            .map(|own| own.fits(working.filter_map(|report| report.version)))
        {
            return Step::Wait(Reason::Misfit(misfit));
        }
        // A store that was recovered has forgotten which witnesses were removed.
        let is_unannounced = |it: &Roster| match self.is_witness {
            true => it.entry > 0 && it.members.iter().all(|host| host.0 != self.me.0),
            false => it.entry < self.roster.entry && !it.members.contains(&self.me),
        };
        if view.roster.as_ref().is_some_and(is_unannounced) {
            return Step::Wait(Reason::Unannounced);
        }
        let own = view.at(self.me.1);
        if let Some(former) = own.filter(|it| !it.is_learner || it.has_started) {
            self.has_resigned = true;
            return Step::Remove { at, id: former.id };
        }
        let is_other = record.generation != view.generation || record.stage != Stage::Member;
        if is_other || look.has_data {
            let discard = match record.generation {
                0 => Discard::Unused,
                _ if is_other => Discard::History,
                _ if self.has_resigned => Discard::Broken,
                _ => Discard::Unused,
            };
            if discard == Discard::History {
                // Its settings may be from the entries that it gives up.
                self.roster.entry = self.roster.entry.min(view.roster.as_ref().map_or(0, |it| it.entry));
            }
            let record = Record {
                generation: view.generation,
                epoch: view.epoch.number,
                floor: view.rank(),
                stage: Stage::Member,
            };
            return Step::Reset(discard, record);
        }
        let Some(learner) = view.members.iter().find(|member| member.is_learner) else {
            return Step::Add { at };
        };
        if own.is_some() {
            return Step::Start(Begin::Join(view.members.clone()));
        }
        self.queued.take_if(|(id, _)| *id != learner.id);
        match *self.queued.get_or_insert((learner.id, look.now)) {
            (id, since) if look.now >= since + LEARNER_MAX => Step::Remove { at, id },
            _ => Step::Wait(Reason::Queued),
        }
    }

    fn catch_up(&self, look: &Look, etcd: &Etcd) -> Step {
        let is_listed = |view: &View| view.members.iter().any(|it| it.id == etcd.id && it.is_learner);
        match joinable(look) {
            _ if self.is_removed => Step::End,
            Some((at, view)) if is_listed(view) => Step::Promote { at, id: etcd.id },
            _ => Step::Wait(Reason::NoQuorum),
        }
    }

    /// etcd runs as a voter.
    fn tend(&mut self, look: &Look, etcd: &Etcd) -> Step {
        let (record, at) = (look.record, self.me.1);
        if self.is_damaged() || etcd.has_alarm && etcd.is_at_quota {
            return Step::Stop; // etcd's next start has a higher quota
        }
        let Some(view) = look.process.current() else {
            return Step::Wait(Reason::NoQuorum);
        };
        let voters = view.voters();
        if etcd.has_alarm && etcd.leads && self.disarmed_at.is_none_or(|at| look.now >= at + DISARM_EVERY) {
            self.disarmed_at = Some(look.now);
            return Step::Disarm;
        }
        if view.generation == 0 {
            return Step::Open(record.generation);
        }
        // Only an epoch's checksum vouches for etcd's generation.
        if view.epoch.number > record.epoch {
            let (generation, epoch) = (view.generation, view.epoch.number);
            return Step::Write(Record {
                generation,
                epoch,
                ..record
            });
        }
        if etcd.leads && !etcd.has_alarm && voters != view.epoch.voters && (view.epoch.number > 0 || voters.len() > 1) {
            let number = ((view.epoch.number >> 32) + 1) << 32 | look.random >> 32;
            return Step::NewEpoch(view.epoch.clone(), Epoch { number, voters });
        }
        if self.is_removed {
            let is_unwanted = |address| address == at || self.roster.evicts(address);
            match next_to_leave(view, &look.reports, is_unwanted) {
                Some(next) if next.id == etcd.id => return Step::Remove { at, id: next.id },
                _ if voters.len() == 1 => return Step::End,
                _ => {}
            }
        } else if view.at(at).is_none() {
            return Step::Readdress(etcd.id);
        }
        Step::Wait(match self.differs {
            _ if view.is_provisional && !look.is_recovering => Reason::Interrupted,
            true => Reason::Differs,
            false => Reason::Well,
        })
    }
}

/// Of all stores that this member and the others know.
fn highest(look: &Look) -> Rank {
    let reported = look.reports.iter().map(|report| report.rank);
    reported.fold(look.record.rank(), Rank::max)
}

/// The others' store, if it has a quorum and nothing outranks it.
fn joinable(look: &Look) -> Option<(SocketAddr, &View)> {
    let (at, view) = look.other.as_ref()?;
    (view.generation > 0 && !view.is_provisional && view.rank() >= highest(look)).then_some((*at, view))
}
