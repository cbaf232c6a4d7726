//! The parts of a database URL that tokio-postgres does not know, and how a URL is shown.
//!
//! What a URL may say of TLS: see `tls::Options`. Everything else is tokio-postgres' business.

use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use crate::postgres::settings::with_source;
use crate::postgres::tls;

/// What stays as it is in a value (RFC 3986 2.3, and `/` for paths).
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');

/// A URL in its two parts.
#[derive(Debug)]
pub struct Url {
    /// Without what is about TLS.
    pub config: Config,
    /// Whether `target_session_attrs=any` is said: it is the driver's default, too.
    pub(super) any: bool,
    pub(super) tls: tls::Options,
}

impl Url {
    /// No file is read, and nothing is connected to. Errors name no values: one may be a password.
    pub fn parse(url: &str) -> Result<Url, String> {
        let Some(Parts { before, query, .. }) = Parts::of(url) else {
            return Err("in a user, a password and parameters write @ as %40, / as %2F and ? as %3F".to_owned());
        };
        let mut tls = tls::Options::default();
        let mut any = false;
        let mut kept = Vec::new();
        for parameter in query.unwrap_or_default().split('&').filter(|text| !text.is_empty()) {
            let (name, value) = parameter.split_once('=').ok_or("a parameter has no =")?;
            let value = decode(value).ok_or_else(|| format!("the value of {name} is not UTF-8"))?;
            if !tls.take(name, &value)? {
                any |= parameter == "target_session_attrs=any";
                kept.push(parameter);
            }
        }
        let rest = match kept.is_empty() {
            true => before.to_owned(),
            false => format!("{before}?{}", kept.join("&")),
        };
        let config = rest.parse::<Config>().map_err(|error| with_source(&error))?;
        Ok(Url { config, any, tls })
    }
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

/// A URL's text, cut where it may be shown or not.
struct Parts<'a> {
    /// Up to the parameters.
    before: &'a str,
    scheme: &'a str,
    /// User and password.
    user: Option<&'a str>,
    /// Hosts and database.
    place: &'a str,
    query: Option<&'a str>,
}

impl Parts<'_> {
    /// `None`: it is not clear where the password ends.
    fn of(url: &str) -> Option<Parts<'_>> {
        let (before, query) = match url.split_once('?') {
            Some((before, query)) => (before, Some(query)),
            None => (url, None),
        };
        let (scheme, rest) = before.split_once("://")?;
        let (user, place) = match rest.split_once('@') {
            Some((user, place)) => (Some(user), place),
            None => (None, rest),
        };
        let is_clear = !user.is_some_and(|user| user.contains('/'))
            && !place.contains('@')
            && !query.is_some_and(|query| query.contains('@'));
        is_clear.then_some(Parts {
            before,
            scheme,
            user,
            place,
            query,
        })
    }
}

/// Whether `url` can be one of a database, for a message that names the line it stands in.
pub fn check(url: &str) -> Result<(), String> {
    Url::parse(url).map(drop)
}

/// The URL with the files it names made absolute by `resolve`.
pub fn relative_to(url: &str, mut resolve: impl FnMut(&Path) -> PathBuf) -> String {
    let Some((rest, query)) = url.split_once('?') else {
        return url.to_owned();
    };
    let mut absolute = |parameter: &str| {
        let (name @ ("sslrootcert" | "sslcert" | "sslkey" | "key_file"), value) = parameter.split_once('=')? else {
            return None;
        };
        let file = decode(value).filter(|file| file != "system")?;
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
    if !url.contains("://") {
        return url.to_owned(); // a file's name
    }
    let Some(Parts {
        scheme,
        user,
        place,
        query,
        ..
    }) = Parts::of(url)
    else {
        return format!("{}://***", url.split("://").next().unwrap_or_default());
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
            ("postgresql://db/d?sslmode=prefer", "switch encryption off"),
            ("postgresql://db/d?sslmode=on", "not supported"),
            ("postgresql://db/d?secret", "no ="),
            ("postgresql://me@db/d?password=secret%e9", "password is not UTF-8"),
            ("postgresql://me:secret?x@db/d", "%3F"),
            ("postgresql://me:a@secret@db/d", "%40"),
            ("postgresql://me:a/secret@db/d", "%2F"),
            ("postgresql://db/d?user=me@corp&password=secret", "%40"),
        ] {
            let error = Url::parse(url).unwrap_err();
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
