//! `quorate db recover` after most hosts of the built-in store are lost: this host's member begins a new etcd cluster from its archive.

use std::fs::{self, File};
use std::time::{Duration, Instant};

use quorate_guest::config::Store;
use quorate_guest::recovery::Standing;
use quorate_store::etcd::status::{self, MemberState};
use quorate_store::member::{archive_file, found_file};
use quorate_store::{self as store, AnyLog, Missing, Store as _};

use super::{Own, Recovered, last_entry};
use crate::{Exit, Failure};

/// How long the member may take to begin the cluster.
const FOUND_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Own<'_> {
    /// Whether only a new cluster can bring the store back, which does not answer.
    pub(super) async fn is_store_lost(&self) -> Result<bool, Failure> {
        let (config, machine) = (self.config, &self.config.cluster.machine);
        if !matches!(config.cluster.store, Store::Etcd(_)) || self.moves() || self.arguments.from_database {
            return Ok(false);
        }
        let members = status::members(&self.url, machine).await?;
        let is_lost = status::spare(&members) < 0 || self.arguments.replace;
        let mut own = members.iter().filter(|member| member.member == config.node);
        if is_lost && own.all(|own| matches!(own.state, MemberState::Unreachable | MemberState::NotJoined)) {
            let what = "nothing was changed: this host's member of the store does not run";
            return Err(Failure::new(
                Exit::Temporary,
                what,
                format!("run `systemctl start quorate-store@{machine}` first"),
            ));
        }
        Ok(is_lost)
    }

    pub(super) async fn anew(&self) -> Result<Recovered, Failure> {
        let (state_dir, machine) = (&self.config.state_dir, &self.config.cluster.machine);
        let url = format!("sqlite:{}", archive_file(state_dir, machine).display());
        let archive = self.usable(&url).await;
        self.judge(archive.as_ref().map(|(log, standing)| (log, standing)))
            .await?;
        let (file, begun) = (found_file(state_dir, machine), Instant::now());
        // Not through a link: the directory is the service's.
        if let Err(error) = File::create_new(&file)
            && error.kind() != std::io::ErrorKind::AlreadyExists
        {
            return Err(Failure::io(
                &error,
                format!("{}: {error}", file.display()),
                "run the command as root",
            ));
        }
        while file.exists() {
            if begun.elapsed() > FOUND_WITHIN {
                let _ = fs::remove_file(&file); // the member has just done so
                let fix = format!("`journalctl -u quorate-store@{machine}` says why; then run the command again");
                return Err(Failure::new(
                    Exit::Temporary,
                    "this host's member has not begun a new store",
                    fix,
                ));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        eprintln!("the store is on this host alone now; if the other hosts are only cut off, switch them off");
        let found = self.usable(&self.url).await;
        self.write(found.as_ref().map(|(log, standing)| (log, standing))).await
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
