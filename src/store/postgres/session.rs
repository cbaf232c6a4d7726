//! One session with one host of the database.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::{Client, Connection, Error, NoTls, Row, Socket, Statement};

use super::Params;
use super::fault::{Fault, classify};
use super::hosts::Host;
use super::settings::with_source;
use crate::log::TAIL_BYTES_MAX;

/// Where a host's name has several addresses, the next one is tried after this long.
const NEXT_ADDRESS: Duration = Duration::from_millis(200);

/// What every session with PostgreSQL begins with, whatever the role's defaults are.
///
/// The statements are built for READ COMMITTED, and a commit must mean durable; `remote_write` and `remote_apply` are the
/// operator's to choose. Then a small write of its own, and the wait for it: where commits wait for standbys, a row that none
/// of them has can be read after the primary was restarted, and is gone after the next failover. When this write is on a
/// standby, so is everything that this session can read. And a host that lets us in but cannot write is found out here.
///
/// PostgreSQL compresses long entries. Its own method takes longer than all the rest of an append, so LZ4 is used where it is known.
///
/// By default PostgreSQL keeps the sessions of a host without power for two hours, and runs out of connections after some such losses.
const BEGIN: &str = "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') IN ('off', 'local');
    SELECT set_config(name, 'lz4', false) FROM pg_settings WHERE name = 'default_toast_compression' AND 'lz4' = ANY (enumvals);
    SELECT set_config(name, value, false) FROM pg_settings JOIN (VALUES ('tcp_keepalives_idle', '10'), ('tcp_keepalives_interval', '5'),
        ('tcp_keepalives_count', '3'), ('tcp_user_timeout', '25000')) AS wanted (name, value) USING (name) WHERE source = 'default';
    SELECT pg_logical_emit_message(true, 'quorate', '') WHERE NOT pg_is_in_recovery()";

/// How many more connections PostgreSQL gives: by its own limit, that of the user, and that of the database.
const SPARE: &str =
    "SELECT least(current_setting('max_connections')::INT8 - current_setting('superuser_reserved_connections')::INT8
        - (SELECT sum(numbackends) FROM pg_stat_database)::INT8,
    (SELECT rolconnlimit - (SELECT count(*) FROM pg_stat_activity WHERE usename = rolname) FROM pg_roles
        WHERE rolname = session_user AND rolconnlimit >= 0),
    (SELECT datconnlimit - numbackends FROM pg_database JOIN pg_stat_database USING (datname)
        WHERE datname = current_database() AND datconnlimit >= 0))";

/// Rows returned and rows changed.
#[derive(Debug, Default)]
pub(crate) struct Done {
    pub(crate) rows: Vec<Row>,
    pub(crate) affected: u64,
}

/// An open session. Dropping it closes the connection, and cancels nothing.
#[derive(Debug)]
pub(super) struct Session {
    client: Client,
    /// Moves the bytes; ending it closes the socket at once.
    driver: JoinHandle<()>,
    prepared: HashMap<&'static str, Statement>,
    is_cockroach: bool,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Session {
    /// Log in at `host`, and write down there how that went.
    pub(super) async fn open(host: &Host) -> Result<Session, Fault> {
        let fault = match timeout(host.login_max(), Session::at_any_address(host)).await {
            Ok(Ok(session)) => return Ok(session),
            Ok(Err(fault)) => fault,
            Err(_) => {
                host.did_not_answer();
                Fault::Reconnect("accepts connections but does not answer, or cannot write (with PostgreSQL: is a standby connected that \
                     synchronous_standby_names names?)"
                        .to_owned())
            }
        };
        host.failed(Instant::now());
        Err(fault)
    }

    /// A name may have several addresses, and the server at one of them may take connections and say nothing: the next one is
    /// tried soon after.
    async fn at_any_address(host: &Host) -> Result<Session, Fault> {
        let addresses = match host.addresses().await {
            Ok(addresses) => addresses,
            Err(error) => return Err(Fault::Reconnect(format!("its name cannot be resolved: {error}"))),
        };
        let later = (0..).map(|at| NEXT_ADDRESS * at);
        let mut attempts: FuturesUnordered<_> = later
            .zip(&addresses)
            .map(async |(after, address)| {
                sleep(after).await;
                Session::log_in(host, *address).await
            })
            .collect();
        let mut fault = Fault::Reconnect("its name has no address".to_owned());
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(session) => return Ok(session),
                Err(error) => fault = classify(&error),
            }
        }
        Err(fault)
    }

    async fn log_in(host: &Host, address: Option<IpAddr>) -> Result<Session, Error> {
        let mut config = host.config.clone();
        if let Some(address) = address {
            config.hostaddr(address);
        }
        let (client, driver) = match &host.tls {
            Some(tls) => {
                let (client, connection) = config.connect(tls.clone()).await?;
                (client, tokio::spawn(drive(connection)))
            }
            None => {
                let (client, connection) = config.connect(NoTls).await?;
                (client, tokio::spawn(drive(connection)))
            }
        };
        let mut session = Session {
            client,
            driver,
            prepared: HashMap::new(),
            is_cockroach: false,
        };
        let mut asked = Instant::now();
        let version = session.client.query_one("SELECT version()", &[]).await?;
        session.is_cockroach = version.try_get::<_, &str>(0)?.contains("CockroachDB");
        // CockroachDB is serializable, and shows only what a majority of its nodes has.
        if !session.is_cockroach {
            asked = Instant::now();
            session.client.batch_execute(BEGIN).await?;
        }
        host.answered(asked.elapsed());
        Ok(session)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Whether the database has so many more connections to give. CockroachDB has no limit unless somebody sets one.
    pub(super) async fn leaves(&self, connections: u8) -> Result<bool, Error> {
        if self.is_cockroach || connections == 0 {
            return Ok(true);
        }
        let spare = self.client.query_typed_one(SPARE, &[]).await?;
        Ok(spare.try_get::<_, i64>(0)? >= connections.into())
    }

    /// Makes `texts` known to the server, all in one round trip.
    pub(super) async fn prepare(&mut self, texts: &[&'static str]) -> Result<(), Error> {
        let statements = try_join_all(texts.iter().map(|text| self.client.prepare(text))).await?;
        self.prepared.extend(texts.iter().copied().zip(statements));
        Ok(())
    }

    pub(super) async fn execute(&mut self, text: &'static str, params: Params<'_>) -> Result<Done, Error> {
        if !self.prepared.contains_key(text) {
            self.prepare(&[text]).await?;
        }
        let statement = &self.prepared[text];
        let stream = self.client.query_raw(statement, params.iter().copied()).await?;
        let mut stream = std::pin::pin!(stream);
        let mut done = Done::default();
        let mut bytes = 0;
        while let Some(row) = stream.try_next().await? {
            bytes += row.raw_size_bytes();
            done.rows.push(row);
            if bytes >= TAIL_BYTES_MAX {
                return Ok(done); // the driver discards the rest
            }
        }
        done.affected = stream.rows_affected().unwrap_or(0);
        Ok(done)
    }
}

async fn drive<S: AsyncRead + AsyncWrite + Unpin>(connection: Connection<Socket, S>) {
    if let Err(error) = connection.await {
        tracing::debug!("database connection ended: {}", with_source(&error));
    }
}
