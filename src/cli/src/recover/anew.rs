//! `quorate db recover` after most hosts of the built-in store are lost: this host's member begins a new etcd cluster from its archive.
//!
//! The new store is provisional until the command's last write opens it. If the command ends before that, no other host learns of it.

use std::time::{Duration, Instant};

use quorate_guest::config::Store;
use quorate_guest::recovery::Standing;
use quorate_membership::recovery::{Refusal, may_begin};
use quorate_store::etcd::standing::standings;
use quorate_store::etcd::status;
use quorate_store::etcd::url::Url;
use quorate_store::member::{archive_file, found_file, order_recovery};
use quorate_store::{self as store, AnyLog, Missing, Store as _};

use super::{Own, Recovered, last_entry, lock};
use crate::{Exit, Failure};

/// How long the member may take to begin the cluster.
const FOUND_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(100);
const UNCHANGED: &str = "nothing was changed: ";

impl Own<'_> {
    /// The built-in store, if the command may replace it.
    fn built_in(&self) -> Option<&Url> {
        match &self.config.cluster.store {
            Store::Etcd(url) if !self.moves() && !self.arguments.from_database => Some(url),
            _ => None,
        }
    }

    /// Whether only a new cluster can bring the store back, which `answers` or not.
    pub(super) async fn is_store_lost(&self, answers: bool) -> Result<bool, Failure> {
        let (machine, name) = (&self.config.cluster.machine, &self.config.node);
        let Some(url) = self.built_in() else { return Ok(false) };
        let (members, reports) =
            tokio::try_join!(status::members(&self.url, machine), status::survey(&self.url, machine))?;
        let has_archive = standings(&members).iter().any(|host| host.archive == Some(Ok(())));
        let has_faults = members.iter().any(|it| it.state.is_up() && it.fault.is_some());
        let is_useless = !self.serves && (!has_archive || self.arguments.replace && (!answers || has_faults));
        let own = url
            .position(name)
            .map_or(self.config.listen, |at| url.members[at].address);
        let (what, fix) = match may_begin(own, &reports, is_useless) {
            _ if answers && !is_useless => return Ok(false),
            Ok(()) => return Ok(true),
            Err(Refusal::NotLost) => return Ok(false),
            Err(Refusal::NoMember) => (
                "this host's member of the store does not run".to_owned(),
                format!("run `systemctl start quorate-store@{machine}` first"),
            ),
            Err(Refusal::Contended(other)) => (
                format!("`quorate db recover` runs on the host {}, too", other.ip()),
                "let it finish; this host then joins that one".to_owned(),
            ),
        };
        Err(Failure::new(Exit::Temporary, format!("{UNCHANGED}{what}"), fix))
    }

    pub(super) async fn anew(&self) -> Result<Recovered, Failure> {
        let (state_dir, machine) = (&self.config.state_dir, &self.config.cluster.machine);
        let what = format!("{UNCHANGED}another `quorate db recover` or `db move` runs on this host");
        let _lock = lock(self.config)?.ok_or_else(|| Failure::new(Exit::Temporary, what, "wait until it has ended"))?;
        let url = format!("sqlite:{}", archive_file(state_dir, machine).display());
        let archive = self.usable(&url).await;
        self.judge(archive.as_ref().map(|(log, standing)| (log, standing)))
            .await?;
        drop(archive);
        let file = found_file(state_dir, machine);
        let unwritable = |error| {
            Failure::io(
                &error,
                format!("{}: {error}", file.display()),
                "run the command as root",
            )
        };
        order_recovery(state_dir, machine).map_err(unwritable)?;
        let recovered = self.fill().await.map_err(|failure| {
            let what = format!(
                "the recovery is not complete: {}",
                failure.what().trim_start_matches(UNCHANGED)
            );
            Failure::new(failure.exit, what, failure.fix())
        })?;
        eprintln!("the store is on this host alone now; if the other hosts are only cut off, switch them off");
        Ok(recovered)
    }

    /// Waits until the member has obeyed, and writes what its new store lacks.
    async fn fill(&self) -> Result<Recovered, Failure> {
        let (machine, begun) = (&self.config.cluster.machine, Instant::now());
        while found_file(&self.config.state_dir, machine).exists() {
            if begun.elapsed() > FOUND_WITHIN {
                let fix = format!("`journalctl -u quorate-store@{machine}` says why; then run the command again");
                return Err(Failure::new(
                    Exit::Temporary,
                    "this host's member has not begun a new store",
                    fix,
                ));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let url = self.built_in().expect("it was lost").as_member(&self.config.node);
        let (found, own) = (
            self.usable(&url).await,
            Own {
                url: url.clone(),
                ..self.clone()
            },
        );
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
