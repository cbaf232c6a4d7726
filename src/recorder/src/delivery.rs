//! Sends a message to a target. Text of a guest or a user goes only into bodies, and no error has a target's secrets.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use http::StatusCode;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use quorate_history::{Failed, Format, Message, Severity, Target, Text};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use crate::time;

mod webhook;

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
    #[error("the server has answered {status}{}{reason}", if *reason == Text::default() { "" } else { ": " })]
    Status {
        status: StatusCode,
        retry_after: Option<Duration>,
        reason: Text,
    },
    #[error("the server cannot be reached: {0}")]
    Unreachable(String),
    #[error("the URL names no chat: write https://api.telegram.org/botTOKEN/sendMessage?chat_id=ID")]
    ChatId,
    #[error("the recorder's proxy is no URL such as http://proxy.example.org:3128")]
    Proxy,
}

impl DeliveryError {
    /// What it means for the next attempt.
    pub(crate) fn kind(&self) -> Failed {
        match self {
            DeliveryError::Status {
                retry_after: Some(delay),
                ..
            } => Failed::Busy(delay.as_millis().try_into().unwrap_or(u64::MAX)),
            DeliveryError::Status { status, .. } if webhook::is_lasting(*status) => Failed::Refused,
            _ => Failed::ForNow,
        }
    }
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
        Target::Webhook { url, format, headers } => webhook::check(url, *format, headers),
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
        Target::Webhook { url, format, .. } => {
            let uri = webhook::uri(url).unwrap_or_default();
            let port = uri.port().map(|port| format!(":{port}")).unwrap_or_default();
            let format = match format {
                Format::Json => String::new(),
                other => format!(" in the format {}", format!("{other:?}").to_lowercase()),
            };
            format!("webhook at {}{port}{format}", uri.host().unwrap_or_default())
        }
        Target::Command { program } => format!("command {program}"),
    })
}

/// Checks that this host has the program that sends mail, if the `target` needs that program.
///
/// # Errors
/// [`DeliveryError::NoSendmail`].
pub fn check_sendmail(target: &Target) -> Result<(), DeliveryError> {
    match target {
        Target::Mail { .. } if !Path::new(SENDMAIL).exists() => Err(DeliveryError::NoSendmail),
        _ => Ok(()),
    }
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
    pub(crate) fn new(message: &Message, target: &Target, (machine, host): (&str, &str), verdict: &Text) -> Letter {
        let (subject, severity) = (message.subject(machine), message.severity());
        let end = format!("\nThis is from host {host}, whose verdict is now: {verdict}.\n");
        let bytes_max = match target {
            Target::Webhook { format, .. } => webhook::bytes_max(*format),
            _ => usize::MAX,
        };
        let body = message.body(
            machine,
            time::local,
            bytes_max.saturating_sub(subject.len() + end.len()),
        ) + &end;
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
        check_sendmail(&target)?;
        match target {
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
                let posted = tokio::task::spawn_blocking(move || webhook::post(self, &url, format, &headers)).await;
                posted.unwrap_or_else(|error| Err(DeliveryError::Unreachable(error.to_string())))
            }
        }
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
        let slack = Target::Webhook {
            url: "https://u:secret@example.org:8443/secret".into(),
            format: Format::Slack,
            headers: Vec::new(),
        };
        assert_eq!(
            destination(&slack),
            "webhook at example.org:8443 in the format slack".into()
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
