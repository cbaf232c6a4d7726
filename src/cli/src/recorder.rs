//! Runs this host's recorder, and finds the event of a command.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use clap::ArgMatches;
use nix::unistd::{Uid, User};
use quorate_guest::settings::ConfigError;
use quorate_history::{Event, Service, Text};
use quorate_host::recorder::{Directory, Notes, note};
use quorate_recorder::RecorderError;
use quorate_recorder::site::Site;

use crate::{Exit, Failure, logging};

/// The commands that change a machine. Their subcommands count, too, but for `list`.
const RECORDED: [&str; 19] = [
    "config apply",
    "config edit",
    "db migrate",
    "db move",
    "db recover",
    "backup mend",
    "drill",
    "guest",
    "invite",
    "key change",
    "node",
    "notify add",
    "notify remove",
    "notify set",
    "reset",
    "snapshot",
    "upgrade",
    "web enable",
    "web token",
];

/// `quorate recorder`.
pub(crate) fn run(file: &Path) -> Result<(), Failure> {
    let site = Site::load(file).map_err(ConfigError::of_service)?;
    logging::start(&site.node.map(|it| it.log).unwrap_or_default());
    quorate_recorder::run(file).map_err(|error| match error {
        RecorderError::Config(error) => ConfigError::of_service(error),
        RecorderError::Store(error) => error.into(),
        RecorderError::Io(_, ref cause) => {
            Failure::io(cause, error.to_string(), "check state_dir, and who owns that directory")
        }
        RecorderError::Taken(_) => Failure::new(
            Exit::Temporary,
            error.to_string(),
            "start node and member with QUORATE_RECORDER=apart",
        ),
    })
}

/// Notes the start of a `service`, and further events while the result lives. With the settings' `file` it also runs the recorder,
/// unless a unit does.
pub(crate) fn attach(
    service: Option<Service>,
    directory: Directory,
    file: Option<&Path>,
) -> Result<impl Sized + use<>, Failure> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let is_apart = ["/quorate@", "/quorate-store@"]
        .iter()
        .any(|unit| groups.contains(unit))
        || std::env::var_os("QUORATE_RECORDER").is_some_and(|it| it == "apart");
    let failed = |error: io::Error| {
        Failure::io(
            &error,
            format!("a thread cannot start: {error}"),
            "check the limit of processes",
        )
    };
    let recorder = file
        .filter(|_| !is_apart)
        .map(|file| quorate_recorder::run_on_thread(file.to_owned()));
    let notes = Notes::start(directory).map_err(failed)?;
    service
        .into_iter()
        .for_each(|service| note(Event::ServiceStart { service }));
    Ok((notes, recorder.transpose().map_err(failed)?))
}

/// This command's name and its event, if it changes this host's machine.
pub(crate) fn of_command(matches: &ArgMatches, arguments: &[OsString]) -> Option<(Text, Event)> {
    let path = Vec::from_iter(std::iter::successors(matches.subcommand(), |it| it.1.subcommand()));
    let (mut names, last) = (Vec::from_iter(path.iter().map(|it| it.0)), path.last()?);
    let (command, is_elsewhere) = (names.join(" "), last.1.try_contains_id("socket").unwrap_or(false));
    if is_elsewhere || last.0 == "list" || !RECORDED.iter().any(|it| *it == command || *it == names[0]) {
        return None;
    }
    names.reverse();
    let words = arguments
        .iter()
        .skip(1)
        .map(|it| it.to_string_lossy())
        .filter(|it| names.pop_if(|name| name == it).is_none());
    // These have passwords and tokens.
    let arguments = match &*command {
        "notify add" => last.1.get_one::<String>("name").cloned().unwrap_or_default(),
        _ if path[0].0 == "db" => {
            Vec::from_iter(words.filter(|it| it.starts_with("--") && !it.contains('='))).join(" ")
        }
        _ => Vec::from_iter(words).join(" "),
    };
    Some((
        (&command).into(),
        Event::Command {
            user: user().into(),
            command: command.into(),
            arguments: arguments.into(),
        },
    ))
}

/// Who has logged in, also behind `sudo` or `su`.
fn user() -> String {
    let name = |id: Uid| Some(User::from_uid(id).ok()??.name);
    let login = || {
        name(Uid::from_raw(
            std::fs::read_to_string("/proc/self/loginuid").ok()?.parse().ok()?,
        ))
    };
    std::env::var("SUDO_USER")
        .ok()
        .or_else(login)
        .or_else(|| name(Uid::current()))
        .unwrap_or_else(|| format!("user {}", Uid::current()))
}
