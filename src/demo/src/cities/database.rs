//! A long way to the database: a Unix socket that passes everything on, later. Its threads end with the process.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use quorate_store::postgres::url::Url;
use tokio_postgres::config::Host;

use crate::relay::{SOCKET, url_through};

/// Most bytes of one read, and most reads that are under way in one direction of a connection.
const READ_BYTES: usize = 256 << 10;
const READS_MAX: usize = 256;

/// Listens in `directory`, which is made here, for connections to the database at `url`. Returns the URL through it.
pub(super) fn delay(url: &str, directory: &Path, one_way: Duration) -> io::Result<String> {
    let config = Url::parse(url).map_err(io::Error::other)?.config;
    let [Host::Unix(folder)] = config.get_hosts() else {
        return Err(io::Error::other(
            "a simulated WAN needs a PostgreSQL database behind one Unix socket",
        ));
    };
    let socket = folder.join(format!(".s.PGSQL.{}", config.get_ports().first().unwrap_or(&5432)));
    std::fs::create_dir_all(directory)?;
    let listener = UnixListener::bind(directory.join(SOCKET))?;
    thread::Builder::new().name("far database".into()).spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            // If this fails, the client sees its connection closed.
            let _ = UnixStream::connect(&socket).and_then(|server| {
                pass(client.try_clone()?, server.try_clone()?, one_way)?;
                pass(server, client, one_way)
            });
        }
    })?;
    Ok(url_through(&config, directory))
}

/// One direction: a thread reads all the time, and another one writes what has been under way for long enough.
fn pass(mut from: UnixStream, mut to: UnixStream, one_way: Duration) -> io::Result<()> {
    let (sender, under_way) = sync_channel::<(Instant, Vec<u8>)>(READS_MAX);
    thread::Builder::new().spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender
                .send((Instant::now() + one_way, buffer[..length].to_vec()))
                .is_ok()
        {}
    })?;
    thread::Builder::new().spawn(move || {
        let _ = under_way.iter().try_for_each(|(at, bytes)| {
            thread::sleep(at.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)
        });
        let _ = to.shutdown(Shutdown::Both); // either end is closed: so is the other
    })?;
    Ok(())
}
