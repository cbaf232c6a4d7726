//! Sends a message to a target. Text of a guest or a user goes only into bodies, and no error has a target's secrets.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use http::{HeaderName, HeaderValue, StatusCode, Uri};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use quorate_history::{Format, Message, Severity, Target, Text};
use quorate_host::tls::provider;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::process::Command;
use ureq::tls::{Certificate, TlsConfig};

use crate::time;

pub const TIMEOUT: Duration = Duration::from_secs(15);
const SENDMAIL: &str = "/usr/sbin/sendmail";
const TARGET_BYTES_MAX: usize = 4096;

#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    #[error("{0:?} is no mail address such as root or ops@example.org")]
    Address(String),
    #[error("the webhook is no URL such as https://example.org/path")]
    Url,
    #[error("a header is not of the form `Name: value`")]
    Header,
    #[error("the target has more than {TARGET_BYTES_MAX} bytes")]
    TooLong,
    #[error(
        "{0:?} is not a program of your own: name the whole path of one that only root can change, such as /usr/local/bin/NAME"
    )]
    Program(String),
    #[error("{SENDMAIL} is missing: install a mail server, such as postfix")]
    NoSendmail,
    #[error("{0} cannot run: {1}")]
    Run(String, io::Error),
    #[error("{0} has ended with {1}: {2}")]
    Ended(String, ExitStatus, Text),
    #[error("it has not answered in {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("the server has answered {0}")]
    Status(StatusCode),
    #[error("the server cannot be reached: {0}")]
    Unreachable(String),
}

fn header(line: &str) -> Result<(HeaderName, HeaderValue), DeliveryError> {
    let parsed = line
        .split_once(':')
        .and_then(|(name, value)| name.parse().ok().zip(value.trim().parse().ok()));
    parsed.ok_or(DeliveryError::Header)
}

fn uri(url: &str) -> Result<Uri, DeliveryError> {
    let is_whole =
        |uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some_and(|it| !it.is_empty());
    url.parse().ok().filter(is_whole).ok_or(DeliveryError::Url)
}

/// Any host can set a target, so each checks it again before it uses it.
pub fn check(target: &Target) -> Result<(), DeliveryError> {
    match target {
        _ if json!(target).to_string().len() > TARGET_BYTES_MAX => Err(DeliveryError::TooLong),
        Target::Mail { to, from } => {
            let is_part = |part: &str| {
                part.starts_with(|it: char| it.is_ascii_alphanumeric() || "_+[".contains(it))
                    && part
                        .chars()
                        .all(|it| it.is_ascii_alphanumeric() || "._-+='[]".contains(it))
            };
            let wrong = to.iter().chain(from).find(|it| !it.splitn(2, '@').all(is_part));
            wrong.map_or(Ok(()), |it| Err(DeliveryError::Address(it.clone())))
        }
        Target::Webhook { url, headers, .. } => {
            uri(url).and_then(|_| headers.iter().try_for_each(|it| header(it).map(drop)))
        }
        Target::Command { program } => resolve(program).map(drop),
    }
}

/// The path without links, which somebody could change after this check.
fn resolve(program: &str) -> Result<String, DeliveryError> {
    // Among the distribution's programs are some that execute their arguments or their input.
    let is_packaged = |path: &Path| {
        ["/usr", "/bin", "/sbin", "/lib"].iter().any(|it| path.starts_with(it)) && !path.starts_with("/usr/local")
    };
    let is_roots = |path: &Path| path.symlink_metadata().is_ok_and(|it| it.uid() == 0);
    let is_program = |path: &Path| {
        path.metadata()
            .is_ok_and(|it| it.is_file() && it.mode() & 0o102 == 0o100)
    };
    let real = program
        .starts_with('/')
        .then(|| Path::new(program).canonicalize())
        .transpose();
    let real = real.map_err(|error| DeliveryError::Run(program.to_owned(), error))?;
    let real = real.filter(|it| !is_packaged(it) && is_program(it) && it.ancestors().all(is_roots));
    real.and_then(|it| it.to_str().map(str::to_owned))
        .ok_or_else(|| DeliveryError::Program(program.to_owned()))
}

/// Where it goes, without its secrets.
pub fn destination(target: &Target) -> Text {
    Text::from(match target {
        Target::Mail { to, .. } => format!("mail to {}", to.join(", ")),
        Target::Webhook { url, .. } => {
            format!("webhook at {}", uri(url).unwrap_or_default().host().unwrap_or_default())
        }
        Target::Command { program } => format!("command {program}"),
    })
}

/// A message in words.
pub(crate) struct Letter {
    subject: String,
    body: String,
    severity: Severity,
    json: Value,
}

impl Letter {
    /// `verdict`: which hosts may fail now.
    pub(crate) fn new(message: &Message, machine: &str, host: &str, verdict: &Text) -> Letter {
        let (subject, severity) = (message.subject(machine), message.severity());
        let body = format!(
            "{}\nThis is from host {host}, whose verdict is now: {verdict}.\n",
            message.body(machine, time::local)
        );
        let json = json!({
            "machine": machine, "sender": host, "occasion": message.occasion, "severity": severity, "subject": subject, "body": body,
            "events": Value::from_iter(message.lines().iter().map(|it| time::json(&it.0))),
        });
        Letter {
            subject,
            body,
            severity,
            json,
        }
    }

    pub(crate) async fn send(self, target: Target) -> Result<(), DeliveryError> {
        check(&target)?;
        match target {
            Target::Mail { .. } if !Path::new(SENDMAIL).exists() => Err(DeliveryError::NoSendmail),
            Target::Mail { to, from } => {
                let sender = from.iter().flat_map(|from| ["-f", from]);
                let arguments = Vec::from_iter(sender.chain(["-i", "--"]).chain(to.iter().map(String::as_str)));
                let from = String::from_iter(from.iter().map(|from| format!("From: {from}\n")));
                let mail = format!(
                    "{from}To: {}\nSubject: {}\nAuto-Submitted: auto-generated\nMIME-Version: 1.0\n\
                     Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n\n{}",
                    to.join(",\n "),
                    self.subject,
                    self.body
                );
                run(SENDMAIL, &arguments, &mail).await
            }
            Target::Command { program } => {
                run(
                    &resolve(&program)?,
                    &[&self.subject, &self.body],
                    &format!("{}\n", self.json),
                )
                .await
            }
            Target::Webhook { url, format, headers } => {
                let posted = tokio::task::spawn_blocking(move || post(self.request(&url, format, &headers)?)).await;
                posted.unwrap_or_else(|error| Err(DeliveryError::Unreachable(error.to_string())))
            }
        }
    }

    fn request(self, url: &str, format: Format, headers: &[String]) -> Result<http::Request<String>, DeliveryError> {
        let (post, json) = (http::Request::post(uri(url)?), "application/json");
        let request = match format {
            Format::Json => post.header("content-type", json).body(self.json.to_string()),
            Format::Ntfy => post
                .header("content-type", "text/plain; charset=utf-8")
                .header("title", self.subject)
                .header("priority", (self.severity as u16 + 2).max(3))
                .body(self.body),
            Format::Slack => {
                let text = format!("{}\n{}", self.subject, self.body)
                    .replace('&', "&amp;")
                    .replace('<', "&lt;")
                    .replace('>', "&gt;");
                post.header("content-type", json)
                    .body(json!({ "text": text, "mrkdwn": false }).to_string())
            }
        };
        let mut request = request.map_err(|_| DeliveryError::Header)?;
        request.headers_mut().extend(
            headers
                .iter()
                .map(|it| header(it))
                .collect::<Result<http::HeaderMap, _>>()?,
        );
        Ok(request)
    }
}

fn post(request: http::Request<String>) -> Result<(), DeliveryError> {
    let roots = rustls_native_certs::load_native_certs().certs;
    let tls = TlsConfig::builder().root_certs(roots.iter().map(|it| Certificate::from_der(it).to_owned()).into());
    let config = ureq::config::Config::builder()
        .timeout_global(Some(TIMEOUT))
        .user_agent("quorate")
        .tls_config(tls.unversioned_rustls_crypto_provider(provider()).build());
    // A redirection would turn the POST into a GET, which succeeds and tells nobody.
    match config
        .max_redirects(0)
        .http_status_as_error(false)
        .build()
        .new_agent()
        .run(request)
    {
        Ok(answer) if answer.status().is_success() => Ok(()),
        Ok(answer) => Err(DeliveryError::Status(answer.status())),
        Err(ureq::Error::Timeout(_)) => Err(DeliveryError::Timeout),
        Err(ureq::Error::BadUri(_)) => Err(DeliveryError::Url),
        Err(ureq::Error::Io(error)) => Err(DeliveryError::Unreachable(error.to_string())),
        Err(error) => Err(DeliveryError::Unreachable(error.to_string())),
    }
}

async fn run(program: &str, arguments: &[&str], input: &str) -> Result<(), DeliveryError> {
    let failed = |error| DeliveryError::Run(program.to_owned(), error);
    let mut stdin = File::from(memfd_create("message", MFdFlags::MFD_CLOEXEC).map_err(|errno| failed(errno.into()))?);
    stdin
        .write_all(input.as_bytes())
        .and_then(|()| stdin.rewind())
        .map_err(failed)?;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env_remove("CREDENTIALS_DIRECTORY")
        .current_dir("/")
        .process_group(0);
    let mut child = command
        .stdin(stdin)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    let (mut stderr, mut said, mut piece) = (child.stderr.take().expect("it is piped"), Vec::new(), [0; 400]);
    let group = child.id().map(|id| Pid::from_raw(id.cast_signed()));
    // A process that it leaves behind may keep the pipe open.
    let ended = async {
        loop {
            tokio::select! {
                biased;
                Ok(length @ 1..) = stderr.read(&mut piece) => said.extend(piece[..length].iter().take(piece.len() - said.len())),
                status = child.wait() => return status,
            }
        }
    };
    match tokio::time::timeout(TIMEOUT, ended).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(status) => Err(DeliveryError::Ended(
            program.to_owned(),
            status.map_err(failed)?,
            String::from_utf8_lossy(&said).trim().into(),
        )),
        Err(_) => {
            let _ = group.map(|group| killpg(group, Signal::SIGKILL)); // it has just ended
            Err(DeliveryError::Timeout)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_target_becomes_an_option_a_header_or_a_shell() {
        let mail = |to: &str| {
            check(&Target::Mail {
                to: vec![to.into()],
                from: None,
            })
            .is_ok()
        };
        assert_eq!(["root", "o'neil+vm@example.org"].map(mail), [true; 2]);
        assert_eq!(
            ["", "-C/tmp/x", "a@b\nBcc: c", "a b", "|sh", "a@", "a@b@c"].map(mail),
            [false; 7]
        );
        let hook = |url: &str, header: &str| Target::Webhook {
            url: url.into(),
            format: Format::Json,
            headers: vec![header.into()],
        };
        assert_eq!(
            destination(&hook("https://u:secret@example.org/secret", "")),
            "webhook at example.org".into()
        );
        assert!(check(&hook("http://[::1]:80/", "A: b:c")).is_ok());
        for (url, header) in [
            ("example.org/secret", "A: b"),
            ("file:///secret", "A: b"),
            ("http://a", "A: secret\r\nB: c"),
        ] {
            assert!(!check(&hook(url, header)).unwrap_err().to_string().contains("secret"));
        }
        for program in ["sh", "/bin/sh", "/usr/local/../bin/env", "/etc", "/etc/passwd"] {
            assert!(
                matches!(
                    check(&Target::Command {
                        program: program.into()
                    }),
                    Err(DeliveryError::Program(_))
                ),
                "{program}"
            );
        }
    }
}
