//! libpq's two forms of a connection string: a URL, and `keyword=value` pairs.
//!
//! An error quotes nothing that could be a part of a password.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use super::url::{UrlError, encode};

/// libpq's keywords, and one of tokio-postgres.
const KEYWORDS: &str = "application_name channel_binding client_encoding connect_timeout dbname fallback_application_name gssdelegation \
    gssencmode gsslib host hostaddr keepalives keepalives_count keepalives_idle keepalives_interval keepalives_retries krbsrvname \
    load_balance_hosts options passfile password port replication require_auth requirepeer requiressl service ssl \
    ssl_max_protocol_version ssl_min_protocol_version sslcert sslcertmode sslcompression sslcrl sslcrldir sslkey sslmode sslnegotiation \
    sslpassword sslrootcert sslsni target_session_attrs tcp_user_timeout user";

/// Whether `text` begins with `keyword=`.
pub(super) fn begins_with_keyword(text: &str) -> bool {
    text.split_once('=').is_some_and(|(name, _)| is_keyword(name.trim()))
}

fn is_keyword(name: &str) -> bool {
    KEYWORDS.split(' ').any(|keyword| keyword == name)
}

/// A URL's text, cut where it may be shown or not.
pub(super) struct Parts<'a> {
    pub scheme: &'a str,
    /// User and password.
    pub user: Option<&'a str>,
    /// Hosts and database.
    pub place: &'a str,
    pub query: Option<&'a str>,
}

impl Parts<'_> {
    /// `None`: it is no URL, or it is not clear where the password ends.
    pub(super) fn of(url: &str) -> Option<Parts<'_>> {
        let (scheme, rest) = url.split_once("://").filter(|it| !it.0.contains(['=', '@']))?;
        let (user, rest) = match rest.split_once('@') {
            Some((user, rest)) if !user.contains('/') && !user.split('?').skip(1).any(begins_with_keyword) => {
                (Some(user), rest)
            }
            _ => (None, rest),
        };
        let (place, query) = rest
            .split_once('?')
            .map_or((rest, None), |(place, query)| (place, Some(query)));
        let is_clear = !place.contains('@')
            && !place.to_ascii_lowercase().contains("password=")
            && query.is_none_or(|query| !query.contains('@') || query.split('&').all(begins_with_keyword));
        is_clear.then_some(Parts {
            scheme,
            user,
            place,
            query,
        })
    }
}

/// Values by their keywords. Several hosts or ports are one value, with commas.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Parameters {
    pub values: BTreeMap<String, String>,
    pub password: Option<Vec<u8>>,
}

fn decode(name: &str, value: &str) -> Result<String, UrlError> {
    let decoded = percent_decode_str(value).decode_utf8();
    decoded.map(Into::into).map_err(|_| UrlError::NotUtf8(name.to_owned()))
}

impl Parameters {
    pub(super) fn parse(text: &str) -> Result<Parameters, UrlError> {
        match begins_with_keyword(text) {
            true => Parameters::of_pairs(text),
            false => Parameters::of_url(&Parts::of(text.trim()).ok_or(UrlError::Unclear)?),
        }
    }

    /// Empty if it is not set.
    pub(super) fn get(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), UrlError> {
        match (name, value) {
            ("password", _) => self.password = (!value.is_empty()).then(|| value.into()),
            ("ssl", "true") | ("requiressl", "1") => return self.set("sslmode", "require"),
            _ if !is_keyword(name) && (self.password.is_some() || self.values.contains_key("sslpassword")) => {
                return Err(UrlError::UnknownAfterPassword);
            }
            _ if !is_keyword(name) => return Err(UrlError::Unknown(name.to_owned())),
            (_, "") => drop(self.values.remove(name)),
            _ => drop(self.values.insert(name.to_owned(), value.to_owned())),
        }
        Ok(())
    }

    /// Takes what it lacks from `defaults`.
    pub(super) fn or(mut self, mut defaults: Parameters) -> Parameters {
        defaults.values.append(&mut self.values);
        defaults.password = self.password.or(defaults.password);
        defaults
    }

    fn of_url(parts: &Parts<'_>) -> Result<Parameters, UrlError> {
        let (mut place, mut query) = (Parameters::default(), Parameters::default());
        let (hosts, database) = parts.place.split_once('/').unwrap_or((parts.place, ""));
        let (mut names, mut ports) = (Vec::new(), Vec::new());
        for host in hosts.split(',') {
            let (name, port) = match host.strip_prefix('[').and_then(|it| it.split_once(']')) {
                Some((name, rest)) => (name, rest.strip_prefix(':').unwrap_or(rest)),
                None => host.split_once(':').unwrap_or((host, "")),
            };
            names.push(name);
            ports.push(port);
        }
        let user = parts.user.unwrap_or_default();
        let (user, password) = user.split_once(':').unwrap_or((user, ""));
        for (name, value) in [
            ("user", user),
            ("dbname", database),
            ("host", &names.join(",")),
            ("port", &ports.join(",")),
        ] {
            place.set(name, &decode(name, value)?)?;
        }
        place.password = (!password.is_empty()).then(|| percent_decode_str(password).collect());
        for parameter in parts
            .query
            .unwrap_or_default()
            .split('&')
            .filter(|text| !text.is_empty())
        {
            let (name, value) = parameter.split_once('=').ok_or(UrlError::NoValue)?;
            let value = decode(if is_keyword(name) { name } else { "a parameter" }, value)?;
            // libpq keeps the last one, but release 0.1.0 took them for a list.
            match (name, query.get(name)) {
                ("host" | "hostaddr" | "port", earlier) if !earlier.is_empty() => {
                    query.set(name, &format!("{earlier},{value}"))?
                }
                _ => query.set(name, &value)?,
            }
        }
        Ok(query.or(place))
    }

    fn of_pairs(text: &str) -> Result<Parameters, UrlError> {
        let (mut parameters, mut rest) = (Parameters::default(), text.trim_start());
        while !rest.is_empty() {
            let pair = rest
                .split_once('=')
                .filter(|it| !it.0.trim().contains(char::is_whitespace));
            let (name, after) = pair.ok_or(UrlError::NoValueInPairs)?;
            let quoted = after.trim_start().strip_prefix('\'');
            let (mut characters, mut value) = (quoted.unwrap_or(after.trim_start()).chars(), String::new());
            loop {
                match (characters.next(), quoted) {
                    (None, Some(_)) => return Err(UrlError::OpenQuote),
                    (None, None) | (Some('\''), Some(_)) => break,
                    (Some(space), None) if space.is_ascii_whitespace() => break,
                    (Some('\\'), _) => value.extend(characters.next()),
                    (Some(other), _) => value.push(other),
                }
            }
            parameters.set(name.trim(), &value)?;
            rest = characters.as_str().trim_start();
        }
        Ok(parameters)
    }

    /// As a URL, with the password.
    pub(super) fn into_url(mut self) -> String {
        let escape = |bytes: &[u8]| encode(bytes).to_string().replace('/', "%2F");
        let mut take = |name: &str| self.values.remove(name).unwrap_or_default();
        let (user, hosts, database) = (
            escape(take("user").as_bytes()),
            take("host"),
            escape(take("dbname").as_bytes()),
        );
        let user = match &self.password {
            Some(password) => format!("{user}:{}@", escape(password)),
            None if user.is_empty() => user,
            None => user + "@",
        };
        let hosts: Vec<String> = hosts.split(',').map(|host| escape(host.as_bytes())).collect();
        let query = self
            .values
            .iter()
            .map(|(name, value)| format!("{name}={}", encode(value.as_bytes())));
        let url = format!(
            "postgresql://{user}{}/{database}?{}",
            hosts.join(","),
            query.collect::<Vec<_>>().join("&")
        );
        url.trim_end_matches('?').to_owned()
    }
}
