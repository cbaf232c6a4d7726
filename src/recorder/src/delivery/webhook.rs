//! Posts a message in the form that its service wants. Text stays text in each, and no error has the target's secrets.

use std::time::{Duration, SystemTime};

use http::{HeaderName, HeaderValue, StatusCode, Uri};
use quorate_history::{Format, Severity, Text};
use quorate_host::tls::provider;
use serde_json::{Value, json};
use ureq::Proxy;
use ureq::tls::{Certificate, TlsConfig};

use super::{DeliveryError, Letter, TIMEOUT};

/// So much of a refusal is read.
const ANSWER_BYTES_MAX: u64 = 2048;
/// A shorter part of a URL or a header is no secret, and may be a word of the answer.
const SECRET_BYTES_MIN: usize = 6;

fn header(line: &str) -> Result<(HeaderName, HeaderValue), DeliveryError> {
    let parsed = line
        .split_once(':')
        .and_then(|(name, value)| name.parse().ok().zip(value.trim().parse().ok()));
    parsed.ok_or(DeliveryError::Header)
}

pub(super) fn uri(url: &str) -> Result<Uri, DeliveryError> {
    let is_whole =
        |uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some_and(|it| !it.is_empty());
    url.parse().ok().filter(is_whole).ok_or(DeliveryError::Url)
}

fn chat_id(uri: &Uri) -> Result<String, DeliveryError> {
    let id = uri
        .query()
        .and_then(|it| it.split('&').find_map(|it| it.strip_prefix("chat_id=")));
    let id = id.filter(|it| !it.is_empty()).ok_or(DeliveryError::ChatId)?;
    Ok(id.replace("%40", "@"))
}

pub(super) fn check(url: &str, format: Format, headers: &[String]) -> Result<(), DeliveryError> {
    let uri = uri(url)?;
    (format == Format::Telegram).then(|| chat_id(&uri)).transpose()?;
    headers.iter().try_for_each(|it| header(it).map(drop))
}

/// Of subject and body together, with room for what goes around them.
pub(super) fn bytes_max(format: Format) -> usize {
    match format {
        Format::Json | Format::Gotify | Format::Teams => usize::MAX,
        // ntfy makes an attachment of 4,096 bytes, Telegram refuses so many characters, and Slack splits 4,000.
        Format::Ntfy | Format::Slack | Format::Telegram => 3900,
        // It refuses more than 2,000 characters.
        Format::Discord => 1980,
    }
}

fn request(letter: Letter, uri: Uri, format: Format) -> Result<http::Request<String>, DeliveryError> {
    let Letter {
        subject,
        body,
        severity,
        json,
    } = letter;
    let (text, post) = (format!("{subject}\n{body}"), http::Request::post(&uri));
    let json = match format {
        Format::Ntfy => {
            let post = post
                .header("content-type", "text/plain; charset=utf-8")
                .header("title", subject);
            let request = post.header("priority", (severity as u16 + 2).max(3)).body(body);
            return request.map_err(|_| DeliveryError::Header);
        }
        Format::Json => json,
        Format::Slack => {
            let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            json!({ "text": text, "mrkdwn": false })
        }
        Format::Gotify => {
            // Its app makes a sound from 4 on, and interrupts from 8 on.
            let priority = match severity {
                Severity::Info | Severity::Notice => 4,
                Severity::Warning => 6,
                Severity::Critical => 9,
            };
            json!({ "title": subject, "message": body, "priority": priority })
        }
        // Only a block of code has no Markdown.
        Format::Discord => {
            json!({ "content": format!("```\n{}```", text.replace("``", "''")), "allowed_mentions": { "parse": [] } })
        }
        Format::Teams => card(&subject, &body),
        Format::Telegram => json!({ "chat_id": chat_id(&uri)?, "text": text }),
    };
    let request = post.header("content-type", "application/json").body(json.to_string());
    request.map_err(|_| DeliveryError::Header)
}

/// An Adaptive Card, as a workflow of Teams posts it. A `TextRun` has no Markdown.
fn card(subject: &str, body: &str) -> Value {
    let block = |text: &str, weight: &str| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": text, "weight": weight }] });
    let lines = body
        .lines()
        .filter(|it| !it.is_empty())
        .map(|it| block(it.trim(), "Default"));
    let content = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard", "version": "1.2",
        "body": Value::from_iter([block(subject, "Bolder")].into_iter().chain(lines)),
    });
    json!({ "type": "message", "attachments": [{ "contentType": "application/vnd.microsoft.card.adaptive", "content": content }] })
}

/// As in curl, each scheme has its own variable. ureq would take the first one for all.
fn proxy(uri: &Uri) -> Result<Option<Proxy>, DeliveryError> {
    let is_exempt = Proxy::try_from_env().is_some_and(|it| it.is_no_proxy(uri));
    let named = named_proxy(uri, |name| std::env::var(name).ok()).filter(|_| !is_exempt);
    named
        .map(|it| Proxy::new(&it).map_err(|_| DeliveryError::Proxy))
        .transpose()
}

fn named_proxy(uri: &Uri, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let of_scheme = format!("{}_proxy", uri.scheme_str().unwrap_or_default());
    let names = [&of_scheme, "all_proxy"].map(|name| [name.to_owned(), name.to_uppercase()]);
    names
        .as_flattened()
        .iter()
        .find_map(|name| variable(name).filter(|it| !it.is_empty()))
}

pub(super) fn post(letter: Letter, url: &str, format: Format, headers: &[String]) -> Result<(), DeliveryError> {
    let mut request = request(letter, uri(url)?, format)?;
    let own = headers
        .iter()
        .map(|it| header(it))
        .collect::<Result<http::HeaderMap, _>>()?;
    request.headers_mut().extend(own);
    let roots = rustls_native_certs::load_native_certs().certs;
    let tls = TlsConfig::builder().root_certs(roots.iter().map(|it| Certificate::from_der(it).to_owned()).into());
    let config = ureq::config::Config::builder()
        .timeout_global(Some(TIMEOUT))
        .user_agent("quorate")
        .proxy(proxy(request.uri())?)
        .tls_config(tls.unversioned_rustls_crypto_provider(provider()).build());
    // A redirection would turn the POST into a GET, which succeeds and tells nobody.
    let agent = config.max_redirects(0).http_status_as_error(false).build().new_agent();
    match agent.run(request) {
        Ok(answer) if answer.status().is_success() => Ok(()),
        Ok(answer) => Err(refusal(answer, url, headers)),
        Err(ureq::Error::Timeout(_)) => Err(DeliveryError::Timeout),
        Err(ureq::Error::BadUri(_)) => Err(DeliveryError::Url),
        Err(ureq::Error::Io(error)) => Err(DeliveryError::Unreachable(error.to_string())),
        Err(error) => Err(DeliveryError::Unreachable(error.to_string())),
    }
}

fn refusal(answer: http::Response<ureq::Body>, url: &str, headers: &[String]) -> DeliveryError {
    let (head, body) = answer.into_parts();
    let mut bytes = Vec::new();
    let mut start = std::io::Read::take(body.into_reader(), ANSWER_BYTES_MAX);
    let _ = std::io::Read::read_to_end(&mut start, &mut bytes); // the status says enough
    let said = String::from_utf8_lossy(&bytes);
    let in_header = head.headers.get("retry-after").and_then(|it| it.to_str().ok());
    // Telegram has it here.
    let in_body = || serde_json::from_str::<Value>(&said).ok()?["parameters"]["retry_after"].as_u64();
    DeliveryError::Status {
        status: head.status,
        retry_after: in_header.and_then(delay).or_else(|| in_body().map(Duration::from_secs)),
        reason: without_secrets(&said, url, headers),
    }
}

/// RFC 9110 10.2.3. Discord's seconds may have a fraction.
fn delay(value: &str) -> Option<Duration> {
    match value.trim().parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => httpdate::parse_http_date(value)
            .ok()?
            .duration_since(SystemTime::now())
            .ok(),
    }
}

/// A server may quote the request.
fn without_secrets(said: &str, url: &str, headers: &[String]) -> Text {
    let values = headers.iter().filter_map(|it| Some(it.split_once(':')?.1));
    let parts = values
        .chain([url])
        .flat_map(|it| it.split(|it: char| !it.is_alphanumeric() && !"-_".contains(it)));
    let mut secrets = Vec::from_iter(parts.filter(|it| it.len() >= SECRET_BYTES_MIN));
    secrets.sort_by_key(|it| std::cmp::Reverse(it.len()));
    let said = secrets
        .into_iter()
        .fold(said.to_owned(), |said, secret| said.replace(secret, "..."));
    Vec::from_iter(said.split_whitespace()).join(" ").into()
}

/// Whether the same request would be refused again.
pub(super) fn is_lasting(status: StatusCode) -> bool {
    status.is_redirection()
        || status.is_client_error() && !matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_for_https_gets_no_plain_request() {
        let proxy = |url| {
            named_proxy(&uri(url).unwrap(), |name| {
                (name == "HTTPS_PROXY").then(|| "p".to_owned())
            })
        };
        assert_eq!(["http://a", "https://a"].map(proxy), [None, Some("p".to_owned())]);
    }

    #[test]
    fn a_delay_is_seconds_or_a_date() {
        let later = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(630));
        let minutes = ["600", " 60.5", &later, "-1", "1e99", "soon"].map(|it| Some(delay(it)?.as_secs() / 60));
        assert_eq!(minutes, [Some(10), Some(1), Some(10), None, None, None]);
    }

    #[test]
    fn a_refusal_quotes_no_secret() {
        let (url, headers) = ("https://a/bot12:AAsecret/send", ["X-Key: Bearer hidden".to_owned()]);
        let shown = without_secrets("no /bot12:AAsecret\nfor hidden", url, &headers);
        assert_eq!(shown, "no /bot12:... for ...".into());
    }
}
