//! Gathers what the controller decides on, and posts the member's status.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_host::writes::Meter;
use quorate_membership::health::Fitness;
use quorate_membership::report::{MemberState, Trouble};
use quorate_membership::version::Version;
use quorate_membership::{Etcd, Hashes, Look, Process, Reason, Report, Stage, Step, View, source};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::backlog::Backlog;
use super::{LOOK_SOON, Member, version};
use crate::etcd::client::Client;
use crate::etcd::keys::random;
use crate::etcd::proto::EtcdStatus;
use crate::etcd::quorum::At;
use crate::etcd::reports::ranks;
use crate::etcd::url;
use crate::notes::Notes;

/// How often the other members are asked for their reports while this one votes.
const SURVEY_EVERY: Duration = Duration::from_secs(2);
/// How often etcd's data is compared with that of the others, and how soon after a comparison without a result.
const COMPARE_EVERY: Duration = Duration::from_secs(10);
const COMPARE_SOON: Duration = Duration::from_secs(1);
/// A larger etcd is busy enough with its backlog.
const COMPARED_BYTES_MAX: u64 = 64 << 20;
/// The other members have applied a revision by then.
const APPLIED_WITHIN: Duration = Duration::from_millis(20);

/// What one look leaves for the next.
pub(super) struct Looks {
    begun: Instant,
    pub version: Option<Version>,
    /// `None`: the first survey has not ended.
    reports: Option<Vec<Report>>,
    /// A host that is off makes a survey slow, so it runs beside the looks.
    survey: JoinSet<Vec<Report>>,
    surveyed_at: Instant,
    /// The leader's call to the removed hosts.
    call: JoinSet<()>,
    compare_at: Instant,
    writes: Meter,
    tended_at: Instant,
    /// Of this process.
    control_groups: String,
}

impl Looks {
    pub(super) fn new(version: Option<Version>) -> Looks {
        let now = Instant::now();
        Looks {
            begun: now,
            version,
            reports: None,
            survey: JoinSet::new(),
            surveyed_at: now,
            call: JoinSet::new(),
            compare_at: now,
            writes: Meter::default(),
            tended_at: now,
            control_groups: std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default(),
        }
    }
}

impl Member {
    /// Reads in the order that [`Look`] asks for.
    pub(super) async fn look(&mut self) -> (Look, Option<EtcdStatus>) {
        let (record, order) = (self.directory.record(), self.directory.order());
        let may_recover = order.is_some() || matches!(record.stage, Stage::Seeding | Stage::Provisional);
        let (is_recovering, has_data) = (may_recover && self.directory.is_attended(), self.directory.has_data());
        if self.controller.is_leaving() {
            (self.looks.survey, self.looks.reports) = (JoinSet::new(), None);
        }
        let reports = self.reports(order.is_some()).await;
        self.call_former_hosts();
        let caller = self.board.get().caller.take();
        let (mut process, mut status) = self.own_etcd().await;
        let (random, mut other) = (random().unwrap_or_default(), None);
        let sources =
            (0..reports.len() as u64).filter_map(|step| source(&reports, &process, random.wrapping_add(step)));
        if let Some(address) = sources.min_by_key(|address| self.fitness(*address) >= Some(Fitness::Sick))
            && let Some(at) = self.at(address)
        {
            other = at.view(false).await.ok().map(|view| (address, view));
            // An election fails the reads that wait for it, and may be over now. The other view must not be older than its own.
            if process.etcd().is_some() {
                let again = self.own_etcd().await;
                if other.is_none() || !again.0.runs() || source(&reports, &again.0, random).is_none() {
                    ((process, status), other) = (again, None);
                }
            }
        }
        if matches!(process, Process::Ended) || self.board.get().report.fault.is_some() && !process.runs() {
            self.looks.version = version().unwrap_or(self.looks.version); // the operator may have installed another one
        }
        let hashes = match (process.current(), &status) {
            (Some(view), Some(status)) => self.compare(view, status, &reports).await,
            _ => None,
        };
        let is_unhindered = match &other {
            Some((_, view)) if process.runs() && process.current().is_none() => self.is_unhindered(view),
            _ => false,
        };
        let look = Look {
            now: self.looks.begun.elapsed(),
            random,
            record,
            has_data,
            has_room: self.directory.has_room(),
            version: self.looks.version,
            order,
            is_recovering,
            reports,
            caller,
            process,
            other,
            is_unhindered,
            hashes,
        };
        (look, status)
    }

    pub(super) fn at(&self, address: std::net::SocketAddr) -> Option<At<'_>> {
        let position = self.settings.url.members.iter().position(|it| it.address == address);
        Some(At(&self.client, position?))
    }

    /// The newest reports of the others. The first look waits for them.
    async fn reports(&mut self, is_urgent: bool) -> Vec<Report> {
        let (own, votes) = (self.address(), self.board.get().report.state.is_up());
        let (looks, every) = (
            &mut self.looks,
            if votes && !is_urgent { SURVEY_EVERY } else { LOOK_SOON },
        );
        if looks.survey.is_empty() && (looks.reports.is_none() || looks.surveyed_at.elapsed() >= every) {
            let (client, machine) = (self.client.clone(), self.settings.machine.clone());
            let from = Some((own, self.board.get().report.rank));
            looks.survey.spawn(async move { ranks(&client, &machine, from).await });
            looks.surveyed_at = Instant::now();
        }
        let ended = match looks.reports {
            None => looks.survey.join_next().await,
            Some(_) => looks.survey.try_join_next(),
        };
        if let Some(Ok(reports)) = ended {
            looks.reports = Some(reports.into_iter().filter(|report| report.address != own).collect());
        }
        looks.reports.clone().unwrap_or_default()
    }

    /// See [`Controller::former_hosts`](quorate_membership::Controller::former_hosts).
    fn call_former_hosts(&mut self) {
        self.looks.call.try_join_next();
        let (hosts, leads) = (
            self.controller.former_hosts(),
            self.board.get().report.state == MemberState::Leader,
        );
        if hosts.is_empty() || !leads || !self.looks.call.is_empty() {
            return;
        }
        let (mut url, machine) = (self.settings.url.clone(), self.settings.machine.clone());
        url.members = Vec::from_iter(hosts.into_iter().map(|(name, address)| url::Member { name, address }));
        let from = Some((self.address(), self.board.get().report.rank));
        self.looks.call.spawn(async move {
            if let Ok(client) = Client::new(url, None) {
                tokio::join!(ranks(&client, &machine, from), sleep(SURVEY_EVERY));
            }
        });
    }

    async fn own_etcd(&mut self) -> (Process, Option<EtcdStatus>) {
        let Some(process) = &mut self.process else {
            return (Process::Stopped, None);
        };
        if let Some((why, is_killed)) = process.ended().await {
            (self.process, self.failure) = (None, Some(why));
            return (if is_killed { Process::Stopped } else { Process::Ended }, None);
        }
        if self.looks.tended_at.elapsed() >= SURVEY_EVERY {
            let writes = self.looks.writes.read(process.id());
            self.watch.with(|monitor, _| monitor.writes = writes);
            self.looks.tended_at = Instant::now();
            let _ = super::process::keep_certificates(self); // the probe reports a disk that takes no writes
        }
        let Ok(status) = self.client.status_at(self.me).await else {
            return (Process::Silent, None);
        };
        let (at, mut view) = (At(&self.client, self.me), None);
        if status.leader != 0 && !status.is_learner {
            view = at.view(false).await.ok();
        }
        let is_current = view.is_some();
        if !is_current && !status.is_learner {
            view = at.view(true).await.ok();
        }
        let etcd = Etcd {
            id: status.origin.member,
            is_learner: status.is_learner,
            leads: status.leads(),
            has_alarm: status.has_alarm,
            is_at_quota: self
                .process
                .as_ref()
                .is_some_and(|it| it.is_at_quota(status.file_bytes)),
            view,
            is_current,
        };
        self.failure = None;
        (Process::Answers(Box::new(etcd)), Some(status))
    }

    /// etcd's own checks stop a member, or all, if any one peer differs. These hashes let a majority decide.
    async fn compare(&mut self, view: &View, status: &EtcdStatus, reports: &[Report]) -> Option<Hashes> {
        let is_due = Instant::now() >= self.looks.compare_at || self.controller.doubts();
        // It may wait for a lost host, so it comes only after the member has said that it is up.
        let is_up = self.board.get().report.state.is_up() || self.controller.doubts();
        if !is_due || !is_up || status.used_bytes > COMPARED_BYTES_MAX {
            return None;
        }
        self.looks.compare_at = Instant::now() + COMPARE_SOON;
        // Minor versions need not hash alike.
        let minor = Version::parse(&status.version).map(Version::minor);
        let is_peer = |it: &&Report| {
            let votes = view.at(it.address).is_some_and(|member| !member.is_learner);
            it.is_up && votes && it.rank.generation() == view.generation && it.version.map(Version::minor) == minor
        };
        let peers: Vec<At<'_>> = reports
            .iter()
            .filter(is_peer)
            .filter_map(|it| self.at(it.address))
            .collect();
        let (revision, asked) = (status.origin.revision, Some(peers.len()).filter(|count| *count > 0)?);
        sleep(APPLIED_WITHIN).await;
        let me = At(&self.client, self.me);
        let (own, others) = tokio::join!(
            me.hash(revision),
            join_all(peers.iter().map(|peer| peer.hash(revision)))
        );
        let is_comparable = |other: &(u64, u64)| own.as_ref().is_ok_and(|own| own.1 == other.1);
        let others = Vec::from_iter(others.into_iter().flatten().filter(is_comparable).map(|it| it.0));
        if others.is_empty() {
            let mut revisions = Vec::new();
            for member in [&me].into_iter().chain(&peers).cycle().take(2 * (1 + asked)) {
                revisions.push(timeout(COMPARE_SOON, member.revision(view.generation)).await.ok()??);
            }
            return Hashes::of_revisions(&revisions);
        }
        let own = own.ok()?.0;
        if others.len() == asked && others.iter().all(|hash| *hash == own) {
            self.looks.compare_at = Instant::now() + COMPARE_EVERY;
        }
        Some(Hashes { own, others })
    }

    pub(super) fn post_record(&self) {
        let (record, mut posted) = (self.directory.record(), self.board.get());
        posted.generation = if record.stage == Stage::GivenUp {
            0
        } else {
            record.generation
        };
        posted.report.rank = self.controller.rank(&record);
    }

    /// Tells the others and the operator how this member is.
    pub(super) fn post(&self, look: &Look, status: Option<&EtcdStatus>, step: &Step) {
        let view = look.process.etcd().and_then(|etcd| etcd.view.as_ref());
        let is_open = look.record.stage == Stage::Member && view.is_some_and(|view| view.generation > 0);
        let votes = is_open && look.process.current().is_some();
        let state = match status {
            Some(status) if status.is_learner => MemberState::Joining,
            Some(status) if votes && status.leads() => MemberState::Leader,
            Some(_) if votes => MemberState::Follower,
            _ if self.failure.is_some() => MemberState::Failed,
            _ if look.process.runs() => MemberState::NoQuorum,
            _ => MemberState::Joining,
        };
        let fault = match step {
            Step::Wait(reason) if !matches!(reason, Reason::Well | Reason::NoQuorum) => Some(reason.to_string()),
            _ if self.failure.is_some() => self.failure.clone(),
            _ if status.is_some_and(|status| status.has_alarm) => Some("etcd is full, and takes no writes".to_owned()),
            _ if self.controller.doubts() => Some("its etcd has other data than most members".to_owned()),
            _ if !look.has_room => Some(Trouble::LacksRoom.to_string()),
            _ => self
                .disk_fault()
                .or_else(|| self.missing_data())
                .or_else(|| self.disabled_unit()),
        };
        self.post_record();
        self.board.set(state, fault);
        let report = &mut self.board.get().report;
        let is_queued = *step == Step::Wait(Reason::Queued);
        report.trouble = (is_queued.then_some(Trouble::Queued)).or((!look.has_room).then_some(Trouble::LacksRoom));
        // Until its rank is that of the opened store, another recovery must not take this one for given up.
        let opens = look.record.stage == Stage::Provisional && matches!(step, Step::Write(_));
        (report.is_recovering, report.roster) = (look.is_recovering || opens, self.controller.roster().clone());
        report.memory_bytes = self.process.as_ref().map_or(0, super::Process::memory_bytes);
        if let Some(status) = status {
            (report.database_bytes, report.version) = (status.file_bytes, status.version.clone());
        }
        if let Some(view) = view.filter(|_| is_open) {
            report.voters = self.names_of_voters(view);
        } else if look.record.stage != Stage::Member {
            report.voters.clear();
        }
    }

    fn missing_data(&self) -> Option<String> {
        match self.settings.guest_files {
            Some(_) => Notes::of(&self.settings.state_dir, &self.settings.machine).summary(),
            None => Backlog::of(&self.settings).fault(),
        }
    }

    fn names_of_voters(&self, view: &View) -> Vec<String> {
        let votes = |address| view.at(address).is_some_and(|member| !member.is_learner);
        let named = self
            .controller
            .roster()
            .members
            .iter()
            .filter(|(_, address)| votes(*address));
        let is_named = |address| named.clone().any(|host| host.1 == address);
        let others = view.members.iter().filter(|it| !it.is_learner && !is_named(it.address));
        named
            .clone()
            .map(|host| host.0.clone())
            .chain(others.map(|it| it.address.to_string()))
            .collect()
    }

    /// Names one of this host's services that is not enabled, if systemd runs this member.
    fn disabled_unit(&self) -> Option<String> {
        let machine = &self.settings.machine;
        let units = [
            format!("quorate-store@{machine}.service"),
            format!("quorate@{machine}.service"),
        ];
        self.looks.control_groups.contains(&units[0]).then_some(())?;
        let wants = Path::new("/etc/systemd/system/multi-user.target.wants");
        let mut needed = units
            .into_iter()
            .take(if self.settings.guest_files.is_some() { 2 } else { 1 });
        let unit = needed.find(|unit| wants.join(unit).symlink_metadata().is_err())?;
        Some(format!("{unit} would not start at boot: run `systemctl enable {unit}`"))
    }
}
