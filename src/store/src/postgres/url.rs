//! A database's URL as psql takes it, turned into the driver's settings; and how a URL is shown.

use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use crate::postgres::parameters::{Parameters, Parts, begins_with_keyword};
use crate::postgres::settings::with_source;
pub(crate) use crate::postgres::url_error::UrlError;
use crate::postgres::{environment, tls};

/// What stays as it is in a value (RFC 3986 2.3, and `/` for paths).
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');

/// What a URL says, with what the environment adds.
pub struct Url {
    /// Without what is about TLS.
    pub config: Config,
    /// Whether `target_session_attrs=any` is said: it is the driver's default, too.
    pub(super) any: bool,
    pub(super) tls: tls::Options,
    pub(super) parameters: Parameters,
}

impl std::fmt::Debug for Url {
    /// Without the password.
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (&self.config, &self.tls).fmt(to)
    }
}

impl Url {
    /// Only a service file is read, and nothing is connected to. Errors name no values: one may be a password.
    pub fn parse(url: &str) -> Result<Url, UrlError> {
        let mut parameters = environment::complete(Parameters::parse(url)?)?;
        let host = parameters
            .values
            .get("hostaddr")
            .cloned()
            .unwrap_or(environment::SOCKET_DIRECTORY.to_owned());
        parameters.values.entry("host".to_owned()).or_insert(host);
        let (mut tls, mut pairs) = (tls::Options::default(), String::new());
        for (name, value) in &parameters.values {
            if !tls.take(name, value)?
                && let Some((name, value)) = for_driver(name, value)?
            {
                pairs += &format!("{name}='{}' ", value.replace('\\', "\\\\").replace('\'', "\\'"));
            }
        }
        let mut config = pairs
            .parse::<Config>()
            .map_err(|error| UrlError::Driver(with_source(&error)))?;
        if let Some(password) = &parameters.password {
            config.password(password);
        }
        tls.is_direct = parameters.get("sslnegotiation") == "direct";
        let any = parameters.get("target_session_attrs") == "any";
        Ok(Url {
            config,
            any,
            tls,
            parameters,
        })
    }
}

/// A parameter as tokio-postgres knows it; `None`: it changes nothing for this client.
fn for_driver<'a>(name: &'a str, value: &'a str) -> Result<Option<(&'a str, &'a str)>, UrlError> {
    Ok(match (name, value) {
        ("keepalives_count", _) => Some(("keepalives_retries", value)),
        ("target_session_attrs", "primary") => Some((name, "read-write")),
        ("target_session_attrs", "standby" | "prefer-standby") => {
            return Err(UrlError::Standby);
        }
        ("client_encoding" | "fallback_application_name" | "passfile" | "sslcompression" | "sslpassword", _)
        | ("gssdelegation" | "gsslib" | "krbsrvname", _)
        | ("gssencmode", "disable" | "prefer")
        | ("requiressl", "0")
        | ("sslcertmode", "allow") => None,
        ("gssencmode" | "replication" | "require_auth" | "requirepeer" | "sslcertmode" | "sslcrl" | "sslcrldir", _) => {
            return Err(UrlError::Unsupported(name.to_owned()));
        }
        _ => Some((name, value)),
    })
}

/// Whether `text` is meant for PostgreSQL or CockroachDB: a URL, or `keyword=value` pairs.
pub fn is_postgresql(text: &str) -> bool {
    let scheme = text
        .trim_start()
        .split("://")
        .next()
        .unwrap_or_default()
        .to_ascii_lowercase();
    ["postgresql", "postgres"].contains(&scheme.as_str()) || begins_with_keyword(text)
}

/// Checks such a text, and returns it as a URL.
pub fn canonical(text: &str) -> Result<String, UrlError> {
    check(text)?;
    Ok(if begins_with_keyword(text) {
        Parameters::parse(text)?.into_url()
    } else {
        text.trim().to_owned()
    })
}

/// The same with all that the environment adds, for a service that has another environment, user and host.
pub fn self_contained(text: &str) -> Result<String, UrlError> {
    let url = canonical(text)?;
    let given = Parameters::parse(&url)?;
    let mut all = environment::complete(given.clone())?;
    let mut passwords = environment::passwords(&Url::parse(&url)?.parameters)?;
    passwords.dedup();
    // The file may hold the passwords of other databases, too.
    if let [password] = &passwords[..] {
        all.values.remove("passfile");
        all.password.clone_from(password);
    } else if all.get("passfile").is_empty() {
        return Err(UrlError::SeveralPasswords);
    }
    if all.password.is_some() {
        all.set("user", &environment::user(&all))?;
    }
    Ok(if all == given { url } else { all.into_url() })
}

/// Names or addresses of the hosts in a URL.
pub fn hosts(url: &str) -> Vec<String> {
    let hosts = Url::parse(url).map(|url| url.config.get_hosts().to_vec());
    let names = hosts.into_iter().flatten().filter_map(|host| match host {
        Host::Tcp(name) => Some(name),
        Host::Unix(_) => None,
    });
    names.collect()
}

/// Whether `url` can be one of a database, for a message that names the line it stands in.
pub fn check(url: &str) -> Result<(), UrlError> {
    Url::parse(url).map(drop)
}

/// The URL with the files it names made absolute by `resolve`.
pub fn relative_to(url: &str, mut resolve: impl FnMut(&Path) -> PathBuf) -> String {
    let Some(query) = Parts::of(url).map_or(url.split_once('?').map(|it| it.1), |parts| parts.query) else {
        return url.to_owned();
    };
    let rest = &url[..url.len() - query.len() - 1];
    let mut absolute = |parameter: &str| {
        let (name @ ("sslrootcert" | "sslcert" | "sslkey" | "passfile" | "key_file"), value) =
            parameter.split_once('=')?
        else {
            return None;
        };
        let file = decode(value).filter(|file| !["", "system"].contains(&file.as_str()))?;
        let file = resolve(Path::new(&file));
        Some(format!("{name}={}", encode(file.as_os_str().as_encoded_bytes())))
    };
    let parameters = query.split('&');
    let parameters = parameters.map(|parameter| absolute(parameter).unwrap_or_else(|| parameter.to_owned()));
    format!("{rest}?{}", parameters.collect::<Vec<_>>().join("&"))
}

fn decode(value: &str) -> Option<String> {
    percent_decode_str(value).decode_utf8().ok().map(Into::into)
}

/// A value as a URL holds it.
pub fn encode(value: &[u8]) -> impl std::fmt::Display {
    percent_encode(value, ENCODED)
}

/// The URL as it may be shown: without a password, and without parameters, which may hold one.
#[must_use]
pub fn shown(url: &str) -> String {
    if begins_with_keyword(url) {
        return Parameters::parse(url).map_or("***".to_owned(), |it| shown(&it.into_url()));
    }
    let Some(Parts {
        scheme,
        user,
        place,
        query,
    }) = Parts::of(url)
    else {
        return match url.split_once("://").filter(|it| !it.0.contains(['=', '@'])) {
            Some((scheme, _)) => format!("{scheme}://***"),
            None if url.starts_with("sqlite:") || !url.contains(['=', '@']) => url.to_owned(), // a file's name
            None => "***".to_owned(),
        };
    };
    let user = match user.map(|user| user.split_once(':').ok_or(user)) {
        Some(Ok((name, _))) => format!("{name}:***@"),
        Some(Err(name)) => format!("{name}@"),
        None => String::new(),
    };
    let query = if query.is_some() { "?***" } else { "" };
    format!("{scheme}://{user}{place}{query}")
}

#[cfg(test)]
mod test {
    use super::super::tls::Mode;
    use super::*;

    #[test]
    fn what_is_about_tls_is_taken_out() {
        let url =
            Url::parse("postgresql://me:a%3Fb@db/d?sslmode=verify-ca&user=you&sslrootcert=%2Fa%20b/ca.crt").unwrap();
        assert_eq!(url.config.get_password(), Some(b"a?b".as_slice()));
        assert_eq!(url.config.get_user(), Some("you"));
        assert_eq!(url.tls.mode, Some(Mode::VerifyCa));
        assert_eq!(url.tls.authorities.as_deref(), Some(Path::new("/a b/ca.crt")));
        assert_eq!(
            Url::parse("postgresql://db/d?sslmode=disable")
                .unwrap()
                .config
                .get_dbname(),
            Some("d")
        );
        for (url, reason) in [
            ("postgresql://db/d?sslmode=on", "not supported"),
            ("postgresql://db/d?secret", "no ="),
            ("postgresql://me@db/d?password=secret%e9", "password is not UTF-8"),
            ("postgresql://me:1/secret?x@db/d", "%3F"),
            ("postgresql://me:a@secret@db/d", "%40"),
            ("postgresql://me:a/secret@db/d", "%2F"),
            ("postgresql://db/d?password=a&secret=b", "%26"),
            ("postgresql://db/d&password=secret", "%26"),
            ("host=db password=a secret", "single quotes"),
            ("host=db password='secret", "not closed"),
        ] {
            let error = Url::parse(url).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("secret"), "{error}");
            assert!(!shown(url).contains("secret"), "{}", shown(url));
        }
    }

    #[test]
    fn files_are_relative_to_the_settings() {
        let resolve = |path: &Path| Path::new("/etc/a b").join(path);
        for (url, absolute) in [
            (
                "postgresql://d/d?sslrootcert=ca.crt&port=1",
                "postgresql://d/d?sslrootcert=/etc/a%20b/ca.crt&port=1",
            ),
            ("postgresql://d/d?sslkey=/k", "postgresql://d/d?sslkey=/k"),
            (
                "postgresql://d/d?sslrootcert=system",
                "postgresql://d/d?sslrootcert=system",
            ),
            ("postgresql://d/d", "postgresql://d/d"),
        ] {
            assert_eq!(relative_to(url, resolve), absolute);
        }
    }

    #[test]
    fn passwords_are_hidden_wherever_they_stand() {
        for (url, text) in [
            ("postgresql://me:secret@a:1,b:2/db", "postgresql://me:***@a:1,b:2/db"),
            ("postgresql://me:se@cret@a/db", "postgresql://***"),
            (
                "postgresql://me@a/db?password=secret&port=1",
                "postgresql://me@a/db?***",
            ),
            ("postgresql://a/db", "postgresql://a/db"),
            ("sqlite:some/file", "sqlite:some/file"),
        ] {
            assert_eq!(shown(url), text);
        }
    }
}
