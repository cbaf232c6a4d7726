//! The settings in the URL, and their defaults.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::log::LogError;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host, SslMode, TargetSessionAttrs};

use super::environment;
use super::hosts::{Hosts, is_local};
use super::tls::Mode;
use crate::postgres::url::{Url, UrlError, shown};

/// A host that does not answer the first packet is given up after this long: in a cluster another one will.
const CONNECT: Duration = Duration::from_secs(1);
/// Sent data that stays unacknowledged for this long breaks the connection: the host or the way to it is gone.
const UNACKNOWLEDGED: Duration = Duration::from_secs(1);
/// While we only wait for an answer, the kernel asks after the host this often, and gives up after so many.
const KEEPALIVE: Duration = Duration::from_secs(2);
const KEEPALIVE_RETRIES: u32 = 3;

/// How to reach the database. Clones share what is known of the hosts.
#[derive(Clone)]
pub struct Settings {
    pub(super) hosts: Arc<Hosts>,
}

impl std::fmt::Debug for Settings {
    /// Without the password.
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_list()
            .entries(self.hosts.iter().map(|host| &host.name))
            .finish()
    }
}

impl Settings {
    /// Understand `url`, and read the certificates that it names.
    pub fn parse(url: &str) -> Result<Settings, LogError> {
        let wrong = |what: &dyn std::fmt::Display| LogError::Url(format!("{}: {what}", shown(url)));
        let Url {
            config,
            any,
            tls,
            parameters,
        } = Url::parse(url).map_err(|what| wrong(&what))?;
        let (hosts, addresses) = (config.get_hosts(), config.get_hostaddrs());
        let passwords = environment::passwords(&parameters).map_err(|what| wrong(&what))?;
        if !addresses.is_empty() && addresses.len() != hosts.len() {
            return Err(wrong(&"give one hostaddr for each host"));
        }
        let ports = config.get_ports();
        if ports.len() > 1 && ports.len() != hosts.len() {
            return Err(wrong(&"give one port for all hosts, or one port for each host"));
        }
        let mut connector = None;
        let mut alone = |(at, host): (usize, &Host)| {
            let address = addresses.get(at);
            let mut alone = Config::new();
            match host {
                Host::Tcp(name) => alone.host(name),
                Host::Unix(path) => alone.host_path(path),
            };
            if let Some(address) = address {
                alone.hostaddr(*address);
            }
            alone.port(*ports.get(at).or(ports.first()).unwrap_or(&5432));
            copy_common(&config, &mut alone, any);
            if let Some(Some(password)) = passwords.get(at) {
                alone.password(password);
            }
            let binds = config.get_channel_binding() == ChannelBinding::Require;
            let mode = match host {
                Host::Unix(_) => Mode::Disable, // PostgreSQL has no TLS there
                Host::Tcp(name) => tls.mode.unwrap_or(match is_local(name, address) && !tls.names_files() {
                    true if binds || tls.is_direct => Mode::Require,
                    true => Mode::Disable,
                    false => Mode::VerifyFull,
                }),
            };
            let encrypted = mode != Mode::Disable;
            if encrypted && connector.is_none() {
                connector = Some(tls.connector(mode)?);
            }
            alone.ssl_mode(match mode {
                Mode::Disable => SslMode::Disable,
                Mode::Prefer => SslMode::Prefer,
                _ => SslMode::Require,
            });
            Ok(super::hosts::Host::new(alone, connector.clone().filter(|_| encrypted)))
        };
        let hosts = hosts
            .iter()
            .enumerate()
            .map(&mut alone)
            .collect::<Result<_, UrlError>>();
        Ok(Settings {
            hosts: Arc::new(Hosts::new(hosts.map_err(|what| wrong(&what))?)),
        })
    }
}

/// What is the same for all hosts, with our defaults.
fn copy_common(from: &Config, to: &mut Config, any: bool) {
    if let Some(user) = from.get_user() {
        to.user(user);
    }
    if let Some(name) = from.get_dbname() {
        to.dbname(name);
    }
    if let Some(options) = from.get_options() {
        to.options(options);
    }
    to.application_name(from.get_application_name().unwrap_or("quorate"));
    to.ssl_negotiation(from.get_ssl_negotiation());
    to.channel_binding(from.get_channel_binding());
    to.connect_timeout(from.get_connect_timeout().copied().unwrap_or(CONNECT));
    to.tcp_user_timeout(from.get_tcp_user_timeout().copied().unwrap_or(UNACKNOWLEDGED));
    to.keepalives(from.get_keepalives());
    to.keepalives_idle(KEEPALIVE.min(from.get_keepalives_idle()));
    to.keepalives_interval(from.get_keepalives_interval().unwrap_or(KEEPALIVE));
    to.keepalives_retries(from.get_keepalives_retries().unwrap_or(KEEPALIVE_RETRIES));
    // A standby would take our reads and refuse our appends.
    to.target_session_attrs(match from.get_target_session_attrs() {
        TargetSessionAttrs::Any if !any => TargetSessionAttrs::ReadWrite,
        other => other,
    });
}

/// An error with what lies below it: tokio-postgres' own texts say only "error connecting to server".
pub(super) fn with_source(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", with_source(source)),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod test {
    use super::*;

    fn parse(url: &str) -> Vec<Config> {
        let settings = Settings::parse(url).unwrap();
        settings.hosts.iter().map(|host| host.config.clone()).collect()
    }

    #[test]
    fn each_host_gets_its_own_port_and_our_defaults() {
        let settings = Settings::parse("postgresql://me:secret@a:1,b:2/db?sslmode=disable").unwrap();
        let names: Vec<_> = settings.hosts.iter().map(|host| host.name.as_str()).collect();
        assert_eq!(names, ["a:1", "b:2"]);
        for host in settings.hosts.iter().map(|host| &host.config) {
            assert_eq!(host.get_target_session_attrs(), TargetSessionAttrs::ReadWrite);
            assert_eq!(host.get_connect_timeout(), Some(&CONNECT));
            assert_eq!(host.get_tcp_user_timeout(), Some(&UNACKNOWLEDGED));
            assert_eq!(host.get_password(), Some(b"secret".as_slice()));
        }
        assert!(!format!("{settings:?}").contains("secret"));
    }

    #[test]
    fn what_the_url_says_wins() {
        let url = "postgresql://localhost/db?connect_timeout=7&tcp_user_timeout=1500&target_session_attrs=any&\
                   application_name=x";
        let host = &parse(url)[0];
        assert_eq!(host.get_connect_timeout(), Some(&Duration::from_secs(7)));
        assert_eq!(host.get_tcp_user_timeout(), Some(&Duration::from_millis(1500)));
        assert_eq!(host.get_target_session_attrs(), TargetSessionAttrs::Any);
        assert_eq!(host.get_application_name(), Some("x"));
    }

    #[test]
    fn unix_sockets_are_hosts() {
        let settings = Settings::parse("postgresql:///db?host=/run/postgresql&user=me&port=7").unwrap();
        let names: Vec<_> = settings.hosts.iter().map(|host| host.name.as_str()).collect();
        assert_eq!(names, ["/run/postgresql:7"]);
    }

    #[test]
    fn what_leaves_this_host_is_encrypted_unless_it_is_said_otherwise() {
        for (host, mode) in [
            ("localhost", SslMode::Disable),
            ("127.0.0.9", SslMode::Disable),
            ("[::1]", SslMode::Disable),
            ("%2Frun%2Fpostgresql", SslMode::Disable),
            ("192.0.2.1", SslMode::Require),
            ("db1", SslMode::Require),
        ] {
            assert_eq!(
                parse(&format!("postgresql://{host}/db"))[0].get_ssl_mode(),
                mode,
                "{host}"
            );
        }
        for (parameters, mode) in [
            ("sslmode=disable", SslMode::Disable),
            ("sslmode=require", SslMode::Require),
            ("hostaddr=127.0.0.1", SslMode::Disable),
        ] {
            let host = &parse(&format!("postgresql://db1/db?{parameters}"))[0];
            assert_eq!(host.get_ssl_mode(), mode, "{parameters}");
        }
    }

    #[test]
    fn what_cannot_work_is_refused_without_the_password() {
        for (url, reason) in [
            (
                "postgresql://me:secret@a/db?sslmode=require&sslrootcert=/no/file",
                "/no/file cannot be read",
            ),
            (
                "postgresql://me:secret@a/db?sslmode=require&sslcert=/a",
                "must be set together",
            ),
            ("postgresql://me:secret@a,b,c:1,d/db?port=1,2", "port"),
            ("postgresql://me:secret@a/db?nonsense=1", "nonsense"),
        ] {
            let error = Settings::parse(url).unwrap_err();
            assert!(
                matches!(&error, LogError::Url(text) if text.contains(reason)),
                "{error}"
            );
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }
}
