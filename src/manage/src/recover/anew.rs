//! `quorate db recover` after most hosts of the built-in store are lost: this host's member begins a new etcd cluster from its archive.
//!
//! The new store is provisional until the command's last write opens it. If the command ends before that, no other host learns of it.

use std::time::{Duration, Instant};

use quorate_guest::recovery::Standing;
use quorate_guest::recovery::restore::RestoreError;
use quorate_guest::recovery::salvage::salvage_disks;
use quorate_guest::settings::Store;
use quorate_membership::recovery::{Action, Command, Refusal, may_begin, unknown_quorum};
use quorate_membership::report::MemberState;
use quorate_protocol::log::{Entry, LogError};
use quorate_store::etcd::remains::Disks;
use quorate_store::etcd::reports;
use quorate_store::etcd::url::Url;
use quorate_store::member::{archive_url, found_file, order_recovery};
use quorate_store::{self as store, AnyLog, Missing, Store as _};

use super::{Own, Recovered, last_entry, lock};
use crate::report::note;
use crate::{Exit, Failure};

/// A member that has lost its quorum says so by then.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Own<'_> {
    /// The built-in store, if the command may replace it.
    pub(super) fn built_in(&self) -> Option<&Url> {
        match &self.config.cluster.store {
            Store::Etcd(url) if !self.moves() && !self.arguments.from_database => Some(url),
            _ => None,
        }
    }

    /// The command to go on with, if only a new cluster can bring the store back, which `answers` or not. `has_gap`: see `AtHand`.
    pub(super) async fn if_store_is_lost(&self, answers: bool, has_gap: bool) -> Result<Option<Command>, Failure> {
        let (machine, name) = (&self.config.cluster.machine, &self.config.node);
        let Some(url) = self.built_in() else { return Ok(None) };
        let (survey, reports) = tokio::try_join!(
            reports::of_members(&self.url, machine),
            reports::ranks_at(&self.url, machine)
        )?;
        let has_faults = survey
            .members()
            .any(|(_, member)| member.state.is_up() && member.fault.is_some());
        let is_useless =
            !self.serves && (has_gap || !survey.has_archive() || self.arguments.replace && (!answers || has_faults));
        let own = url
            .position(name)
            .map_or(self.config.listen, |at| url.members[at].address);
        match may_begin(own, &reports, is_useless) {
            _ if answers && !is_useless => Ok(None),
            Ok(()) => Ok(Some(Command::new(own, is_useless))),
            Err(Refusal::NotLost) => Ok(None),
            Err(refusal) => Err(explain(refusal, machine)),
        }
    }

    /// The same for a store that does not answer. A member may notice later than its clients that the quorum is gone.
    pub(super) async fn if_store_stays_lost(&self) -> Result<Option<Command>, Failure> {
        let begun = Instant::now();
        loop {
            match self.if_store_is_lost(false, false).await? {
                None if self.built_in().is_some() && begun.elapsed() < NOTICED_WITHIN => {
                    tokio::time::sleep(LOOK_EVERY).await
                }
                found => return Ok(found),
            }
        }
    }

    pub(super) async fn anew(&self, mut command: Command) -> Result<Recovered, Failure> {
        let (state_dir, machine) = (&self.config.state_dir, &self.config.cluster.machine);
        let why = "another `quorate db recover` or `db move` runs on this host";
        let _lock =
            lock(self.config)?.ok_or_else(|| Failure::unchanged(Exit::Temporary, why, "wait until it has ended"))?;
        self.check_others_are_heard()?;
        let url = archive_url(state_dir, machine);
        if let Ok(archive) = store::open(&url, machine, self.arguments.time_limit, Missing::Refuse).await {
            self.salvage(&archive).await?;
        }
        let archive = self.usable(&url).await;
        let end = match &archive {
            Some((_, Standing::Older(end))) => Some(Entry::clone(end)),
            _ => None,
        };
        let own = Own {
            unknown_quorum: self.read_disks(end.as_ref()).await?,
            ..self.clone()
        };
        let warning = "the store has no quorum, so this would begin a new one, although hosts that are only cut off may still serve";
        own.judge(archive.as_ref().map(|(log, standing)| (log, standing)))
            .await
            .inspect_err(|_| note(warning))?;
        drop(archive);
        let (file, begun) = (found_file(state_dir, machine), Instant::now());
        let unwritable = |error| Failure::of_file(&error, format!("{}: {error}", file.display()));
        let filled = loop {
            let has_order = file.exists();
            let reports = reports::ranks_at(&self.url, machine).await?;
            match command.next(begun.elapsed(), &reports, has_order) {
                Err(refusal) => return Err(explain(refusal, machine)),
                Ok(Action::Order) => order_recovery(state_dir, machine).map_err(unwritable)?,
                Ok(Action::Wait) => tokio::time::sleep(LOOK_EVERY).await,
                Ok(Action::Fill) => tokio::select! {
                    filled = own.fill(end.as_ref()) => break filled,
                    () = self.overtaken(&command) => break Err(explain(Refusal::NotLost, machine)),
                },
                Ok(Action::GiveUp) => {
                    let fix = format!("`journalctl -u quorate-store@{machine}` says why; then run the command again");
                    break Err(Failure::new(
                        Exit::Temporary,
                        "this host's member has not begun a new store",
                        fix,
                    ));
                }
            }
        };
        let recovered = filled.map_err(|failure| failure.after("the recovery is not complete"))?;
        note("the store is on this host alone now; if the other hosts are only cut off, switch them off");
        Ok(recovered)
    }

    /// Saves the entries that the disks of the answering members have beyond this node's copy, or beyond the `end` of its archive. Returns
    /// the other hosts if they could have formed a quorum.
    async fn read_disks(&self, end: Option<&Entry>) -> Result<Option<Vec<String>>, Failure> {
        let (machine, own) = (&self.config.cluster.machine, &self.config.node);
        let survey = reports::of_members(&self.url, machine).await?;
        let answers = |state| !matches!(state, MemberState::Unreachable | MemberState::NotJoined);
        let answering = survey.members().filter(|(_, member)| answers(member.state));
        let disks = Disks::of(&self.url, machine, &Vec::from_iter(answering.map(|(name, _)| name)))?;
        let unread = |error: LogError| {
            let fix = format!("run `systemctl restart quorate-store@{machine}` there, and then this command again");
            Failure::unchanged(Exit::Temporary, error.to_string(), fix)
        };
        let with_etcd = disks.with_etcd().await.map_err(unread)?;
        let keys = self.config.cluster.public_keys()?;
        match salvage_disks(&disks, &self.directory, (&self.genesis, &keys), end).await {
            Err(RestoreError::Log(error)) => Err(unread(error)),
            Err(RestoreError::Damaged(error)) => Err(crate::install::at(self.directory.path())(error).into()),
            saved => Ok(saved.map(|()| unknown_quorum(&survey, own, &with_etcd))?),
        }
    }

    /// Returns when the other hosts have a quorum again, unless the operator has given up what they answer.
    async fn overtaken(&self, command: &Command) {
        loop {
            let reports = reports::ranks_at(&self.url, &self.config.cluster.machine).await;
            if !self.arguments.accept_data_loss && reports.is_ok_and(|reports| command.is_overtaken(&reports)) {
                return;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Writes what the member's new store lacks. The former one may have gone on until this host's etcd was stopped.
    async fn fill(&self, end: Option<&Entry>) -> Result<Recovered, Failure> {
        self.read_disks(end).await?;
        let url = self.built_in().expect("it was lost").as_member(&self.config.node);
        let found = self.usable(&url).await;
        let own = Own { url, ..self.clone() };
        own.write(found.as_ref().map(|(log, standing)| (log, standing))).await
    }

    /// The machine at `url`, if it has a checkpoint and the log since then. The journal is then appended to that.
    async fn usable(&self, url: &str) -> Option<(AnyLog, Standing)> {
        let log = store::open(
            url,
            &self.config.cluster.machine,
            self.arguments.time_limit,
            Missing::Refuse,
        )
        .await
        .ok()?;
        let (last, newest) = (last_entry(&log).await.ok()?, log.agreed().await.ok()?.pop()?);
        (newest.index <= last.index && !self.is_foreign(&log).await).then(|| (log, Standing::Older(Box::new(last))))
    }
}

fn explain(refusal: Refusal, machine: &str) -> Failure {
    let (why, fix) = match refusal {
        Refusal::NotLost => (
            "the store has a quorum again".to_owned(),
            "see `quorate status`".to_owned(),
        ),
        Refusal::NoMember => (
            "this host's member of the store does not run".to_owned(),
            format!("run `systemctl start quorate-store@{machine}` first"),
        ),
        Refusal::Contended(other) => (
            format!("`quorate db recover` runs on the host {}, too", other.ip()),
            "let it finish; this host then joins that one".to_owned(),
        ),
    };
    Failure::unchanged(Exit::Temporary, why, fix)
}
