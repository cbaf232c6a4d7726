//! Carries out what the controller has decided.

use quorate_history::Data;
use quorate_host::recorder::note_repair;
use quorate_membership::{Begin, Discard, Record, Stage, Step};
use quorate_protocol::log::{Log, LogError, Term};
use tracing::{info, warn};

use super::process::{self, Process};
use super::{Member, MemberError, TIMEOUT, archive_file, seed};
use crate::etcd::Etcd;
use crate::etcd::client::unavailable;
use crate::etcd::keys::{EPOCH, GENERATION, encode_checked};
use crate::etcd::proto::Txn;
use crate::etcd::quorum::At;
use crate::{ERA_TERMS, Missing, Restore, Sqlite};

impl Member {
    pub(super) async fn take(&mut self, step: &Step) -> Result<(), MemberError> {
        match step {
            Step::Wait(_) | Step::End => Ok(()),
            Step::Write(record) => self.write(*record),
            Step::Reset(discard, record) => self.reset(*discard, *record).await,
            Step::DropOrder => self.directory.drop_order(),
            Step::Start(begin) => self.start_etcd(begin).await,
            Step::Stop => {
                if self.controller.is_damaged() {
                    note_repair(Data::Etcd);
                    warn!(
                        "most other members have other data than this one's etcd: it is damaged, and joins them anew"
                    );
                }
                self.stop_etcd().await;
                Ok(())
            }
            Step::Seed { roster, is_provisional } => Ok(seed::fill(self, roster, *is_provisional).await?),
            request => Ok(self.request(request).await?),
        }
    }

    async fn request(&self, step: &Step) -> Result<(), LogError> {
        let (own, unknown) = (At(&self.client, self.me), || {
            LogError::Unavailable("that member has left".to_owned())
        });
        let at = |address| self.at(address).ok_or_else(unknown);
        let done = match *step {
            Step::Add { at: address } => at(address)?.add_learner(self.address()).await,
            Step::Promote { at: address, id } => at(address)?.promote(id).await,
            Step::Remove { at: address, id } => at(address)?.remove(id).await,
            Step::Readdress(id) => own.readdress(id, self.address()).await,
            Step::Disarm => {
                warn!("etcd has raised an alarm: this member clears it");
                own.disarm().await
            }
            Step::Open(generation) => {
                let first = Txn::default().if_revision(GENERATION, 0);
                own.txn(&first.put(GENERATION, generation.to_be_bytes()))
                    .await
                    .map(drop)
            }
            Step::NewEpoch(ref before, ref after) => {
                let encode = |epoch| encode_checked(epoch, self.directory.record().generation);
                let unchanged = match before.number {
                    0 => Txn::default().if_revision(EPOCH, 0),
                    _ => Txn::default().if_equal(EPOCH, &encode(before)),
                };
                own.txn(&unchanged.put(EPOCH, encode(after))).await.map(drop)
            }
            _ => unreachable!("`take` has carried out all other steps"),
        };
        done.map_err(unavailable)
    }

    fn write(&mut self, record: Record) -> Result<(), MemberError> {
        match (self.directory.record().stage, record.stage) {
            (_, Stage::GivenUp) => {
                warn!("another host has a store that goes on in place of this one: this member joins it anew")
            }
            (Stage::Seeding, _) => info!("this host has begun a new store"),
            _ => {}
        }
        self.directory.write(record)?;
        self.post_record();
        Ok(())
    }

    async fn reset(&mut self, discard: Discard, record: Record) -> Result<(), MemberError> {
        match discard {
            Discard::Broken => {
                note_repair(Data::Etcd);
                warn!("etcd cannot go on with its data, and the others have a quorum: this member joins them anew")
            }
            Discard::History => self.end_era().await?,
            _ => {}
        }
        self.reconnect().await?;
        if let Some(path) = self.directory.discard(discard)? {
            warn!(directory = %path.display(), "the former store's data is set aside; remove it when you do not need it");
        }
        self.failure = None;
        self.directory.write(record)
    }

    /// Makes the nodes give up the entries that only this host's store had. A recovery has done so for the store that it came from, but not
    /// for another recovery's.
    async fn end_era(&self) -> Result<(), LogError> {
        let machine = &self.settings.machine;
        let own = Sqlite::open(
            &archive_file(&self.settings.state_dir, machine),
            machine,
            TIMEOUT,
            Missing::Refuse,
        )
        .await;
        let Ok(own) = async { own?.head().await }.await else {
            return Ok(()); // it has no history
        };
        let url = self.settings.url.clone();
        let store = Etcd::new(crate::etcd::client::Client::new(url, None)?, machine, TIMEOUT);
        let next = Term((own.term.0 / ERA_TERMS + 1) * ERA_TERMS);
        match store.watch().await {
            Ok((lease, _)) if lease.term >= next => Ok(()),
            Ok(_)
                if store
                    .tail(own.index, 1)
                    .await
                    .is_ok_and(|rows| rows.iter().any(|row| row.id == own.id)) =>
            {
                Ok(())
            }
            Ok(_) => store.raise_term(next).await,
            Err(error) if error.is_missing() => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn start_etcd(&mut self, begin: &Begin) -> Result<(), MemberError> {
        if !self.directory.has_data() {
            self.directory.discard(Discard::Unused)?; // what a start that failed has left
        }
        self.looks.version = super::version()?;
        let election_ms = self.settings.url.election_ms.unwrap_or(process::ELECTION_MS);
        self.process = Some(Process::start(self, begin, election_ms)?);
        let generation = self.directory.record().generation;
        info!(election_ms, generation, "etcd is starting");
        self.board.get().report.election_ms = election_ms;
        Ok(())
    }
}
