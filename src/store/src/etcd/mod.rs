//! The built-in store, `etcd://`: etcd holds the end of the log, the lease, heartbeats and the headers of checkpoints. The older log and
//! all blocks are in the **archives** of its [members](crate::member).
//!
//! ```text
//!   append ------> etcd's quorum ------> each archive follows ------> etcd is trimmed to what most archives have
//!   a long one --> most members' files -> etcd's quorum gets its name, and so do the archives
//!   checkpoint --> one archive --------> the others fetch it -------> it is whole when most archives have it
//! ```
//!
//! This module is the client. `keys` has the layout of etcd, and `service` the requests to archives.

pub(crate) mod archived;
pub(crate) mod checkpoints;
pub(crate) mod client;
mod copies;
pub mod files;
pub mod findings;
pub mod health;
pub(crate) mod keys;
pub(crate) mod lease;
pub(crate) mod log;
pub mod membership;
mod payloads;
pub(crate) mod proto;
pub(crate) mod quorum;
pub(crate) mod reading;
pub mod remains;
pub mod reports;
pub(crate) mod service;
pub mod status;
pub mod url;

use std::sync::Mutex;
use std::time::Duration;

pub(crate) use quorate_membership::keeping::is_enough;
use quorate_protocol::log::LogError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::heartbeats::Heartbeats;
use crate::rpc::encode;
use crate::{Missing, schema};
use client::Client;
use keys::{ARCHIVES, FORMAT, Keys, MACHINES, Marker, decode};
use proto::{Outcome, Txn};

/// A node whose heartbeat is younger still runs.
const RUNS_MS: u64 = 10_000;
/// On a LAN, if nothing holds it up.
const READ_WITHIN: Duration = Duration::from_millis(10);

/// One machine's log in the built-in store.
#[derive(Debug)]
pub struct Etcd {
    client: Client,
    machine: String,
    keys: Keys,
    time_limit: Duration,
    counted: Mutex<log::Counted>,
    ages: Mutex<lease::Ages>,
    payloads: payloads::Sender,
    sources: archived::Sources,
}

impl Etcd {
    /// Reaches the store, and looks the machine up. Each call gives up after `time_limit`.
    ///
    /// # Errors
    /// See [`LogError`].
    pub async fn open(url: &str, machine: &str, time_limit: Duration, missing: Missing) -> Result<Etcd, LogError> {
        let store = Etcd::new(Client::of(url)?, machine, time_limit);
        if machine.contains('|') {
            return Err(LogError::Machine(format!("{machine:?} is not the name of a machine")));
        }
        if missing == Missing::Create {
            let new = Txn::default().if_revision(&store.keys.marker, 0);
            store.run(&create(new, &store.keys, Marker::new()?)).await?;
        }
        match store.read(|txn| txn).await {
            Err(LogError::Machine(_)) => Err(crate::no_machine(machine, &machines(&store.client, time_limit).await?)),
            found => found.map(|_| store),
        }
    }

    pub(crate) fn new(client: Client, machine: &str, time_limit: Duration) -> Etcd {
        Etcd {
            client,
            machine: machine.to_owned(),
            keys: Keys::of(machine),
            time_limit,
            counted: Mutex::default(),
            ages: Mutex::default(),
            payloads: payloads::Sender::default(),
            sources: archived::Sources::default(),
        }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn machine(&self) -> &str {
        &self.machine
    }

    pub(crate) fn keys(&self) -> &Keys {
        &self.keys
    }

    /// See [`remove`](crate::remove). The archives follow by themselves.
    pub(crate) async fn remove_machine(url: &str, name: &str, time_limit: Duration) -> Result<Vec<String>, LogError> {
        let (client, inner) = (
            Etcd::open(url, name, time_limit, Missing::Refuse).await?.client,
            format!("{name}/"),
        );
        let mut names = machines(&client, time_limit).await?;
        names.retain(|other| other == name || other.starts_with(&inner));
        names.reverse();
        let mut removal = Txn::default();
        for name in &names {
            let store = Etcd::new(client.clone(), name, time_limit);
            let running = store
                .heartbeats()
                .await?
                .into_iter()
                .filter(|seen| seen.age_ms < RUNS_MS);
            schema::nobody_runs_it(&running.map(|seen| seen.heartbeat.name).collect::<Vec<_>>())?;
            removal = removal.delete(&store.keys.marker, "").delete_all(&store.keys.data);
        }
        client.txn(&removal, time_limit).await.map(|_| names)
    }

    pub(crate) async fn run(&self, txn: &Txn) -> Result<Outcome, LogError> {
        self.client.txn(txn, self.time_limit).await
    }

    /// Reads the machine's marker, and at the same moment what `reads` adds.
    pub(crate) async fn read(&self, reads: impl FnOnce(Txn) -> Txn) -> Result<(Marker, Outcome), LogError> {
        let txn = reads(Txn::default().get(&self.keys.marker));
        // A read that reaches a leader of etcd 3.4 before its first commit holds up all reads for half a second, but no write.
        let as_write = async {
            tokio::time::sleep(READ_WITHIN).await;
            self.client.newly_led().await;
            self.run(&txn.clone().delete(&self.keys.named("nothing"), "")).await
        };
        tokio::select! {
        found = self.run(&txn) => self.marked(found?),
        Ok(found) = Box::pin(as_write) => self.marked(found),
        }
    }

    /// The same. A `guess` needs no round trip to a majority, and may be old, so it can only prepare a write that compares.
    async fn read_or_guess(&self, guess: bool, reads: impl Fn(Txn) -> Txn) -> Result<(Marker, Outcome), LogError> {
        if guess && let Ok(found) = self.marked(self.run(&reads(Txn::local(true).get(&self.keys.marker))).await?) {
            return Ok(found);
        }
        self.read(reads).await
    }

    fn marked(&self, mut outcome: Outcome) -> Result<(Marker, Outcome), LogError> {
        let gone = || LogError::Machine(format!("the store has no machine {:?}", self.machine));
        match decode::<Marker>(&outcome.one().ok_or_else(gone)?)? {
            marker if marker.format == FORMAT => Ok((marker, outcome)),
            Marker { format, .. } => Err(LogError::OtherTables(format!(
                "the store has tables of version {format}, and this program reads only version {FORMAT}: upgrade quorate"
            ))),
        }
    }

    /// A transaction that does nothing if the machine was cleared or removed since it had this `marker`.
    pub(crate) fn unless_cleared(&self, marker: Marker) -> Txn {
        Txn::default().if_equal(&self.keys.marker, &encode(&marker))
    }

    /// Changes the value of `key`, which begins as the default. `change` returns its result, and may add to the transaction; it runs again
    /// if somebody else was faster.
    pub(crate) async fn update<T, R>(
        &self,
        key: &str,
        change: impl Fn(&mut T, Txn) -> (R, Option<Txn>),
    ) -> Result<R, LogError>
    where
        T: Default + Serialize + DeserializeOwned,
    {
        let (until, mut tried) = (Instant::now() + self.time_limit, None);
        for attempt in (0_u32..).take_while(|_| Instant::now() < until) {
            let (marker, mut found) = self.read_or_guess(attempt == 0, |txn| txn.get(key)).await?;
            let pair = found.one();
            let (mut value, writer) = pair.as_ref().map(decode::<(T, u64)>).transpose()?.unwrap_or_default();
            // A transaction that was sent twice fails the second time.
            if let Some((_, result)) = tried.take().filter(|(own, _)| *own == writer) {
                return Ok(result);
            }
            let revision = pair.map_or(0, |pair| pair.revision);
            let (result, txn) = change(&mut value, self.unless_cleared(marker).if_revision(key, revision));
            let (txn, own) = match txn {
                Some(txn) => (txn, keys::random()?),
                None if attempt == 0 => continue,
                None => return Ok(result),
            };
            if self.run(&txn.put(key, encode(&(value, own)))).await?.succeeded {
                return Ok(result);
            }
            tried = Some((own, result));
        }
        Err(LogError::Unavailable(format!("others keep changing etcd's key {key}")))
    }

    /// Makes another member etcd's leader if the one called `name` is. Returns whether it has done so.
    pub async fn hand_over(&self, name: &str) -> bool {
        match self.client.url().position(name) {
            Some(member) => {
                resign(
                    &self.client,
                    member,
                    &health::unfit(health::nearest(&self.client).await),
                )
                .await
            }
            None => false,
        }
    }
}

/// Asks the leader of the store at `url` once to hand over to the member called `name`. This is for demos and tests.
pub async fn make_leader(url: &str, name: &str) {
    let Ok(client) = Client::of(url) else { return };
    for member in (0..client.url().members.len()).filter(|member| client.name(*member) != name) {
        client.hand_over(member, |other| other == name, &[]).await;
    }
}

/// The first value of a key that [`Etcd::update`] changes later.
pub(crate) fn updatable(value: &impl Serialize) -> Vec<u8> {
    encode(&(value, 0_u64))
}

/// Adds to `txn` what a new machine has.
pub(crate) fn create(txn: Txn, keys: &Keys, marker: Marker) -> Txn {
    let txn = txn.put(&keys.marker, encode(&marker));
    txn.put(&keys.floor(), 1_u64.to_be_bytes())
        .put(&keys.oldest(), 0_u64.to_be_bytes())
}

/// The names of all machines, ascending.
pub(crate) async fn machines(client: &Client, time_limit: Duration) -> Result<Vec<String>, LogError> {
    names(client, MACHINES, time_limit).await
}

/// The positions of the members that have an archive, this host's first.
pub(crate) async fn archives(client: &Client, time_limit: Duration) -> Result<Vec<usize>, LogError> {
    let names = names(client, ARCHIVES, time_limit).await?;
    let has_one = |member: &usize| names.iter().any(|name| name == client.name(*member));
    Ok(client.nearest().iter().copied().filter(has_one).collect())
}

async fn names(client: &Client, prefix: &str, time_limit: Duration) -> Result<Vec<String>, LogError> {
    let all = client.txn(&Txn::default().get_all(prefix, 0), time_limit).await?.all();
    let names = all.iter().filter_map(|pair| pair.key.strip_prefix(prefix));
    Ok(names.map(str::to_owned).collect())
}

/// Lets another member lead if `member` does; a witness only if there is no other, and none that is `unfit`.
pub(crate) async fn hand_over(client: &Client, member: usize, unfit: &[String]) -> bool {
    let nodes = names(client, ARCHIVES, Duration::from_millis(500)).await;
    let nodes = nodes.unwrap_or_default();
    client
        .hand_over(member, |name| nodes.iter().any(|it| it == name), unfit)
        .await
}

/// The same for a member that is about to stop: an unfit leader is better than none.
pub(crate) async fn resign(client: &Client, member: usize, unfit: &[String]) -> bool {
    hand_over(client, member, unfit).await || !unfit.is_empty() && hand_over(client, member, &[]).await
}
