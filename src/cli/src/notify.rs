//! `quorate notify`: where messages about incidents go.

use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, Subcommand};
use comfy_table::Table;
use quorate_history::request::{Request, State, Trial};
use quorate_history::{Change, ChangeError, Format, Target, Text, span};
use quorate_recorder::delivery;
use quorate_recorder::site::Site;

use crate::machines::{self, Machine};
use crate::output::{print, print_json};
use crate::values::seconds;
use crate::{Exit, Failure};
use quorate_manage::events::ask;

const ANSWER_WITHIN: Duration = Duration::from_secs(40);

#[derive(Debug, Clone, Subcommand)]
pub(super) enum NotifyCommand {
    /// Add or replace a notification target on all hosts; without --machine, for all machines on this host
    Add(AddArgs),
    /// Remove a notification target from all hosts
    Remove {
        /// The target's name
        name: String,
    },
    /// List the notification targets, without their secrets
    List {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Send a test notification from each host
    Test {
        /// The target to test [default: all targets]
        name: Option<String>,
        /// Print a JSON array
        #[arg(long)]
        json: bool,
    },
    /// Change the time limits after which you are notified
    #[command(group = ArgGroup::new("any").required(true).multiple(true))]
    Set {
        /// How long a host may be drained or rebooting before you are notified; initially 10m
        #[arg(long, value_name = "TIME", value_parser = milliseconds, group = "any")]
        grace: Option<u64>,
        /// The age at which the newest backup counts as overdue: a time such as 26h, off, or auto. The initial value is
        /// auto, which derives the limit from the intervals between recent backups
        #[arg(long, value_name = "TIME", value_parser = backup_within, group = "any")]
        backup_within: Option<Limit>,
    },
}

type Limit = Option<u64>;

#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new("kind").required(true))]
pub(super) struct AddArgs {
    /// A name for the target
    #[arg(value_parser = name)]
    name: String,
    /// Send mail to this address through each host's sendmail; may be repeated
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', group = "kind")]
    mail: Vec<String>,
    /// The sender address of the mail [default: the user quorate]
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["webhook", "command"])]
    from: Option<String>,
    /// Post notifications to this URL. With -, read the URL from the first line of standard input, and one HTTP header
    /// from each further line
    #[arg(long, value_name = "URL", group = "kind")]
    webhook: Option<String>,
    /// The format of the webhook's request body [default: json]
    #[arg(long, conflicts_with_all = ["mail", "command"], value_parser = formats())]
    format: Option<Format>,
    /// An HTTP header for the webhook, such as 'Authorization: Bearer TOKEN'
    #[arg(long, conflicts_with_all = ["mail", "command"])]
    header: Vec<String>,
    /// Run this program, which must exist on every host. It gets the subject and the body as arguments, and the
    /// notification as JSON on standard input
    #[arg(long, value_name = "PATH", group = "kind")]
    command: Option<String>,
}

fn formats() -> impl TypedValueParser<Value = Format> {
    PossibleValuesParser::new(["json", "ntfy", "slack", "gotify", "discord", "teams", "telegram"])
        .try_map(|word| serde_json::from_value(word.into()))
}

fn name(text: &str) -> Result<String, &'static str> {
    let fits = (1..=32).contains(&text.len()) && text.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
    fits.then(|| text.to_owned())
        .ok_or("a name has up to 32 letters, digits, - and _")
}

fn milliseconds(text: &str) -> Result<u64, String> {
    u64::try_from(seconds(text)?.as_millis()).map_err(|_| "that is too long".to_owned())
}

fn backup_within(text: &str) -> Result<Limit, String> {
    match text {
        "auto" => Ok(None),
        "off" => Ok(Some(0)),
        time => milliseconds(time).map(Some),
    }
}

pub(super) fn notify_all(command: NotifyCommand, machines: &[Machine]) -> Result<(), Failure> {
    match command {
        NotifyCommand::Add(arguments) => {
            let (name, target) = (Text::from(&arguments.name), target(arguments)?);
            machines::each_headed(machines, |it| add(&it.site()?, &name, &target))
        }
        NotifyCommand::List { json: true } => machines::each_as_json(machines, |it, all| {
            all.push(as_json(&ask(&it.site()?, &Request::State, ANSWER_WITHIN)?));
            Ok(())
        }),
        NotifyCommand::Test { name, json: true } => {
            let name = name.map(Text::from);
            machines::each_as_json(having(machines, name.as_ref()), |it, all| {
                let trials = trials(&it.site()?, name.clone())?;
                all.extend(trials.iter().map(|trial| serde_json::json!(trial)));
                verdict(&trials)
            })
        }
        NotifyCommand::Remove { ref name }
        | NotifyCommand::Test {
            name: Some(ref name), ..
        } => machines::each_headed(having(machines, Some(&name.into())), |it| {
            notify(command.clone(), &it.site()?)
        }),
        _ => machines::each_headed(machines, |it| notify(command.clone(), &it.site()?)),
    }
}

/// The `machines` that may have the target with this `name`; all if none has it, so that each says so.
fn having<'a>(machines: &'a [Machine], name: Option<&Text>) -> Vec<&'a Machine> {
    let state = |machine: &Machine| ask::<State>(&machine.site()?, &Request::State, ANSWER_WITHIN);
    let has = |it: &&Machine| name.is_none_or(|name| state(it).map_or(true, |it| it.targets.contains_key(name)));
    Some(Vec::from_iter(machines.iter().filter(has)))
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| machines.iter().collect())
}

fn add(site: &Site, name: &Text, target: &Target) -> Result<(), Failure> {
    let before: State = ask(site, &Request::State, ANSWER_WITHIN)?;
    let replaced = before.targets.get(name).map(|it| &it.destination);
    let done = added(name, target, replaced);
    change(site, vec![Change::Add(name.clone(), target.clone())], &done)?;
    if let Err(error) = delivery::check_sendmail(target) {
        eprintln!("warning: this host cannot send mail yet, because {error}");
    }
    Ok(())
}

/// `replaced`: the destination that the target with this `name` had before.
fn added(name: &Text, target: &Target, replaced: Option<&Text>) -> String {
    let mut lines = Vec::new();
    lines.extend(replaced.map(|former| format!("the former target {name} is replaced; its destination was: {former}")));
    if let Target::Mail { to, .. } = target {
        let users = to.iter().filter(|address| !address.contains('@'));
        lines.extend(users.map(|user| format!("the address {user} has no @, so it names a local user on each host")));
    }
    lines.push(format!(
        "target {name} is set up: {}; try it with `quorate notify test {name}`",
        delivery::destination(target)
    ));
    lines.join("\n")
}

pub(super) fn notify(command: NotifyCommand, site: &Site) -> Result<(), Failure> {
    match command {
        NotifyCommand::Add(arguments) => add(site, &Text::from(&arguments.name), &target(arguments)?),
        NotifyCommand::Remove { name } => change(
            site,
            vec![Change::Remove((&name).into())],
            &format!("target {name} is removed"),
        ),
        NotifyCommand::Set { grace, backup_within } => {
            let changes = grace
                .map(Change::Grace)
                .into_iter()
                .chain(backup_within.map(Change::BackupWithin));
            change(site, changes.collect(), "The limits are changed.")?;
            list(&ask(site, &Request::State, ANSWER_WITHIN)?, false)
        }
        NotifyCommand::List { json } => list(&ask(site, &Request::State, ANSWER_WITHIN)?, json),
        NotifyCommand::Test { name, json } => test(site, name.map(Text::from), json),
    }
}

fn target(
    AddArgs {
        mail,
        from,
        webhook,
        format,
        header: mut headers,
        command,
        ..
    }: AddArgs,
) -> Result<Target, Failure> {
    let target = match (webhook, command) {
        (Some(mut url), _) => {
            if url == "-" {
                let text = quorate_host::text::read("/dev/stdin".as_ref())
                    .or_else(|_| std::io::read_to_string(std::io::stdin()));
                let text = text.map_err(|error| {
                    Failure::io(
                        &error,
                        format!("standard input: {error}"),
                        "pipe the URL into this command",
                    )
                })?;
                let mut lines = text.lines().map(|it| it.trim().to_owned()).filter(|it| !it.is_empty());
                url = lines.next().unwrap_or_default();
                headers.extend(lines);
            }
            Target::Webhook {
                url,
                format: format.unwrap_or(Format::Json),
                headers,
            }
        }
        (_, Some(program)) => Target::Command { program },
        _ => Target::Mail {
            to: mail.iter().map(|it| it.trim().to_owned()).collect(),
            from,
        },
    };
    delivery::check(&target).map_err(|error| Failure::unchanged(Exit::Usage, error, "see docs/how-to/events.md"))?;
    Ok(target)
}

fn change(site: &Site, changes: Vec<Change>, done: &str) -> Result<(), Failure> {
    let lacking: Result<Vec<Text>, ChangeError> = ask(site, &Request::Change(changes), ANSWER_WITHIN)?;
    for host in lacking.map_err(|error| Failure::unchanged(Exit::Usage, error, "see `quorate notify list`"))? {
        eprintln!("warning: the recorder of host {host} does not answer, and gets this change when it is back");
    }
    print(format!("{done}\n").as_bytes())
}

fn table(header: [&str; 3], rows: impl Iterator<Item = [String; 3]>) -> String {
    Table::new()
        .load_style(comfy_table::presets::NOTHING)
        .set_header(header)
        .add_rows(rows)
        .trim_fmt()
}

fn as_json(it: &State) -> serde_json::Value {
    serde_json::json!({ "targets": it.targets, "grace_ms": it.grace_ms, "backup_within_ms": it.backup_within_ms })
}

fn list(state: &State, json: bool) -> Result<(), Failure> {
    if json {
        return print_json(&as_json(state));
    }
    let State {
        targets,
        grace_ms,
        backup_within_ms,
        ..
    } = state;
    let rows = targets
        .iter()
        .map(|(name, it)| [name, &it.destination, &it.fault.clone().unwrap_or_default()].map(Text::to_string));
    let targets = match targets.len() {
        0 => "There is no target; `quorate notify add` sets one up.".to_owned(),
        _ => table(["TARGET", "DESTINATION", "FAULT ON THIS HOST"], rows),
    };
    print(format!("{targets}\n{}", limits(*grace_ms, *backup_within_ms)).as_bytes())
}

fn limits(grace_ms: u64, backup_within_ms: Option<u64>) -> String {
    let backups = match backup_within_ms {
        None => "You are notified when a backup is late, judged by the intervals between your last backups".to_owned(),
        Some(0) => "You are not notified when a backup is late".to_owned(),
        Some(ms) => format!("You are notified when the newest backup is older than {}", span(ms)),
    };
    format!(
        "You are notified when planned work, such as a host's reboot, takes longer than {}.\n{backups}.\n\
         To change these limits, run `quorate notify set` with --grace or --backup-within.\n",
        span(grace_ms)
    )
}

fn trials(site: &Site, target: Option<Text>) -> Result<Vec<Trial>, Failure> {
    let what = format!("there is no target {}", target.clone().unwrap_or("yet".into()));
    let trials: Vec<Trial> = ask(
        site,
        &Request::Test {
            target,
            is_for_all: true,
        },
        ANSWER_WITHIN,
    )?;
    let none = || Failure::new(Exit::Usage, what, "`quorate notify add` sets one up");
    Some(trials).filter(|it| !it.is_empty()).ok_or_else(none)
}

fn test(site: &Site, target: Option<Text>, json: bool) -> Result<(), Failure> {
    let trials = trials(site, target)?;
    let row = |it: &Trial| [&it.host, &it.target, &it.fault.clone().unwrap_or("sent".into())].map(Text::to_string);
    match json {
        true => print_json(&trials)?,
        false => print(format!("{}\n", table(["HOST", "TARGET", "RESULT"], trials.iter().map(row))).as_bytes())?,
    }
    verdict(&trials)
}

fn verdict(trials: &[Trial]) -> Result<(), Failure> {
    match trials.iter().filter(|it| it.fault.is_some()).count() {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Temporary,
            format!("{count} of {} tests were not sent", trials.len()),
            "each host must be able to send, because any may be the last one",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mail(address: &str) -> Target {
        let (to, from) = (vec![address.to_owned()], None);
        Target::Mail { to, from }
    }

    #[test]
    fn add_names_a_replaced_target_and_a_local_user() {
        let (name, former) = (Text::from("ops"), Text::from("mail to old@example.org"));
        let set_up = "target ops is set up: mail to ops@example.org; try it with `quorate notify test ops`";
        assert_eq!(added(&name, &mail("ops@example.org"), None), set_up);
        assert_eq!(
            added(&name, &mail("ops@example.org"), Some(&former)),
            format!("the former target ops is replaced; its destination was: mail to old@example.org\n{set_up}")
        );
        let local = added(&name, &mail("ops.example.org"), None);
        assert!(local.starts_with("the address ops.example.org has no @"), "{local}");
    }

    #[test]
    fn each_limit_says_when_a_notification_comes() {
        for (backup_within_ms, sentence) in [
            (None, "judged by the intervals between your last backups."),
            (Some(0), "You are not notified when a backup is late."),
            (Some(7_200_000), "the newest backup is older than 2 hours."),
        ] {
            let text = limits(600_000, backup_within_ms);
            assert!(text.contains("takes longer than 10 minutes."), "{text}");
            assert!(text.contains(sentence), "{text}");
        }
    }
}
