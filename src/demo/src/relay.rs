//! A way to a PostgreSQL or CockroachDB of the host for nodes in network namespaces, which see none of the host's
//! network: a Unix socket in the demo's directory that passes everything on, encrypted from here on if the URL says so. Runs in
//! the process that stays outside.
//!
//! Sockets in the file system cross namespaces, but not a `/run` that the demo had to hide (see
//! [`isolate`](super::topology::isolate)), so databases behind a Unix socket are reached through the relay, too.

use std::fmt::Write;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_store::postgres::settings::Settings;
use quorate_store::postgres::url::{Url, encode};
use quorate_store::postgres::wire::dial;
use tokio::io::copy_bidirectional;
use tokio::net::UnixListener;
use tokio_postgres::Config;

/// Pause when this process has no file descriptors left.
const PAUSE: Duration = Duration::from_secs(1);
/// The file name PostgreSQL clients look for in a socket directory.
pub(super) const SOCKET: &str = ".s.PGSQL.5432";

/// The relay; passes on while its future [`Relay::run`] is polled.
pub(super) struct Relay {
    directory: PathBuf,
    listener: UnixListener,
    url: Url,
    settings: Settings,
}

impl Relay {
    /// Listen in `directory` (made here) for connections to the database at `url`. Needs a tokio runtime.
    pub(super) fn bind(directory: &Path, url: &str) -> io::Result<Relay> {
        let settings = Settings::parse(url).map_err(io::Error::other)?;
        std::fs::create_dir_all(directory)?;
        let listener = UnixListener::bind(directory.join(SOCKET))?;
        Ok(Relay {
            directory: directory.to_owned(),
            listener,
            url: Url::parse(url).map_err(io::Error::other)?,
            settings,
        })
    }

    /// The database's URL through the relay.
    pub(super) fn url(&self) -> String {
        url_through(&self.url.config, &self.directory)
    }

    /// Pass on until dropped.
    pub(super) async fn run(&self) {
        loop {
            let Ok((mut client, _)) = self.listener.accept().await else {
                tokio::time::sleep(PAUSE).await; // out of file descriptors: the client waits in the queue
                continue;
            };
            let settings = self.settings.clone();
            tokio::spawn(async move {
                // No host answers: the client sees its connection closed, as if the database had done it.
                if let Some(mut database) = dial(&settings).await {
                    let _ = copy_bidirectional(&mut client, &mut database).await;
                }
            });
        }
    }
}

/// The URL of the database of `config`, through the socket in `directory`.
pub(super) fn url_through(config: &Config, directory: &Path) -> String {
    let mut url = format!(
        "postgresql:///{}?port=5432&host={}",
        encode(config.get_dbname().unwrap_or_default().as_bytes()),
        encode(directory.as_os_str().as_encoded_bytes())
    );
    // Inside its namespace an ordinary user is root: the default must be found out here.
    let me = || nix::unistd::User::from_uid(nix::unistd::getuid()).ok().flatten();
    let user = config
        .get_user()
        .map(str::to_owned)
        .or_else(|| me().map(|user| user.name));
    for (key, value) in [
        ("user", user.as_deref().map(str::as_bytes)),
        ("password", config.get_password()),
        ("options", config.get_options().map(str::as_bytes)),
    ] {
        if let Some(value) = value {
            let _ = write!(url, "&{key}={}", encode(value)); // a String takes everything
        }
    }
    url
}

#[cfg(test)]
mod test {
    use tokio::net::UnixStream;
    use tokio::time::timeout;
    use tokio_postgres::config::Host;

    use super::*;

    #[tokio::test]
    async fn the_url_through_the_relay_keeps_who_and_what_but_not_where() {
        let folder = tempfile::tempdir().expect("a folder");
        let url = "postgresql://us%40er:p%26%2Fw@db1:26257,db2:26257/my%20data?options=-cx%3D1&sslmode=disable";
        let relay = Relay::bind(&folder.path().join("db"), url).expect("bound");
        let config = relay.url().parse::<Config>().expect("a URL");
        assert_eq!(config.get_user(), Some("us@er"));
        assert_eq!(config.get_password(), Some(&b"p&/w"[..]));
        assert_eq!(config.get_dbname(), Some("my data"));
        assert_eq!(config.get_options(), Some("-cx=1"));
        assert_eq!(config.get_hosts(), [Host::Unix(folder.path().join("db"))]);
    }

    #[tokio::test]
    async fn bytes_go_both_ways_to_the_first_host_that_answers() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let folder = tempfile::tempdir().expect("a folder");
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let port = server.local_addr().expect("bound").port();
        let url = format!("postgresql://u@%2Fnowhere:5432,127.0.0.1:{port}/d");
        let relay = Relay::bind(&folder.path().join("db"), &url).expect("bound");
        let talk = async {
            let mut client = UnixStream::connect(folder.path().join("db").join(SOCKET))
                .await
                .expect("taken");
            let (mut database, _) = server.accept().await.expect("passed on");
            let mut buffer = [0; 4];
            client.write_all(b"ping").await.expect("sent");
            database.read_exact(&mut buffer).await.expect("received");
            assert_eq!(&buffer, b"ping");
            database.write_all(b"pong").await.expect("sent");
            drop(database);
            client.read_exact(&mut buffer).await.expect("received");
            assert_eq!(&buffer, b"pong");
            assert_eq!(client.read(&mut buffer).await.expect("closed"), 0);
        };
        let talk = timeout(Duration::from_secs(20), talk);
        tokio::select! { () = relay.run() => {}, talked = talk => talked.expect("nobody waits for ever") }
    }
}
