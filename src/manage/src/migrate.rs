//! Creates or upgrades a database's tables, and converts a machine of an earlier release.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_guest::convert::{Choices, ConvertError, End, Kept, Old, Prepared};
use quorate_guest::settings::Config;
use quorate_node::node::NodeError;
use quorate_store::{self as store, Migrated, SCHEMA_VERSION};

use crate::report::step;
use crate::waiting::runtime;
use crate::{Exit, Failure};

/// The options of `quorate db migrate`.
pub struct Migration {
    pub store: Option<String>,
    pub time_limit: Duration,
    pub choices: Choices,
    pub others_later: bool,
    pub dry_run: bool,
}

/// `settings`: the node's file, which is not needed if the database is named and holds nothing to convert.
pub fn migrate(arguments: &Migration, settings: Result<PathBuf, Failure>) -> Result<(), Failure> {
    let loaded = settings.and_then(|file| Ok((Config::at_start(&file)?, file)));
    let url = match (&arguments.store, &loaded) {
        (Some(url), _) => url.clone(),
        (None, Ok((config, _))) => config.cluster.store.url(),
        (None, Err(failure)) => return Err(failure.clone()),
    };
    runtime()?.block_on(async {
        match Old::find(&url, arguments.time_limit).await? {
            Some(old) => {
                let loaded = loaded.as_ref().map(|(config, file)| (config, file.as_path()));
                convert(&old, loaded, arguments).await
            }
            None if arguments.dry_run => step("the database holds no machine that must be converted\n"),
            None => step(tables(store::migrate(&url, arguments.time_limit).await?)),
        }
    })
}

async fn convert(old: &Old, loaded: Result<(&Config, &Path), &Failure>, arguments: &Migration) -> Result<(), Failure> {
    let is_old = |(config, _): &(&Config, &Path)| old.names().any(|name| name == config.cluster.machine);
    let own = loaded.ok().filter(is_old);
    let own_name = own.map(|(config, _)| config.cluster.machine.as_str());
    let others: Vec<&str> = old.names().filter(|name| Some(*name) != own_name).collect();
    let others = others.join(", ");
    if let (Err(failure), false) = (loaded, arguments.others_later) {
        let what = format!(
            "these machines are from an earlier release, and converting them needs their own settings: {others} ({})",
            failure.what()
        );
        let fix = "nothing was changed: run `quorate -c NODE.TOML db migrate` for each of them";
        return Err(Failure::new(Exit::Config, what, fix));
    }
    if !others.is_empty() && old.version < SCHEMA_VERSION && !arguments.others_later && !arguments.dry_run {
        let what =
            format!("new tables would lock the old program out of these machines of an earlier release: {others}");
        let fix = "nothing was changed: try `quorate db migrate --dry-run` with the settings of each machine, then add \
                   --others-later here, and convert each of them";
        return Err(Failure::new(Exit::Config, what, fix));
    }
    if !arguments.dry_run {
        old.nobody_runs().await?;
    }
    let mut text = match own {
        Some((config, file)) => convert_own(old, config, file, arguments).await?,
        None if arguments.dry_run => String::new(),
        None => tables(old.migrate().await?),
    };
    if !others.is_empty() {
        text += &format!("these machines must still be converted, each with its own settings: {others}\n");
    }
    step(text)
}

/// Returns what happened, in words.
async fn convert_own(old: &Old, config: &Config, file: &Path, arguments: &Migration) -> Result<String, Failure> {
    let name = &config.cluster.machine;
    step(format!(
        "{name} is a machine of an earlier release: reading its newest state\n"
    ))?;
    let prepared = old.prepare(config, file, &arguments.choices).await;
    let prepared = prepared.map_err(|error| explained(error, "nothing was changed"))?;
    let outcome = outcome(&prepared);
    if arguments.dry_run {
        return Ok(format!("{outcome}{name} can be converted; nothing was changed\n"));
    }
    let committed = old.commit(prepared, config).await;
    let (migrated, kept) = committed.map_err(|error| explained(error, "the command can be repeated"))?;
    Ok(format!(
        "{outcome}{}{name} has a new log: start its nodes. Its open connections are not kept\n\
         the old log stays in the database until `quorate db remove {kept} --yes`\n",
        tables(migrated)
    ))
}

fn outcome(Prepared { end, kept, .. }: &Prepared) -> String {
    let end = match end {
        End::Empty => "the log ends with this state: nothing is lost".to_owned(),
        End::Executed(tail, program) => format!("{} executed {tail}: nothing is lost", program.display()),
        End::Lost(tail) => format!("{tail} are lost"),
    };
    let kept = match kept {
        Kept::Everything => "the guest resumes with its disks, memory and vCPU state".to_owned(),
        Kept::Disks(why) => format!("the guest boots from its disks, because {why}"),
        Kept::Nothing => "the guest starts from its files again, because the log has no checkpoint".to_owned(),
    };
    format!("{end}\n{kept}\n")
}

fn tables(Migrated { from, to }: Migrated) -> String {
    match from == to {
        true => format!("the tables already have version {to}\n"),
        false => format!("the tables were upgraded from version {from} to {to}\n"),
    }
}

/// `state`: what became of the database.
fn explained(error: ConvertError, state: &str) -> Failure {
    let what = error.to_string();
    let failure = match error {
        ConvertError::Log(error) => error.into(),
        ConvertError::Config(error) => error.into(),
        ConvertError::Guest(error) => NodeError::Guest(error).into(),
        ConvertError::OtherGuest => Failure::new(
            Exit::Config,
            what,
            "use the [guest] settings and the files with which the machine ran",
        ),
        ConvertError::NodeKeys => Failure::new(Exit::Config, what, "use the cluster.toml with which the machine ran"),
        ConvertError::Entry { .. } | ConvertError::Checkpoint { .. } => {
            Failure::new(Exit::Data, what, "restore the database from a backup")
        }
        ConvertError::WouldLose(_) => Failure::new(
            Exit::Data,
            what,
            "name that program with --old-program PATH, or add --accept-data-loss",
        ),
        ConvertError::Program { .. } => Failure::new(
            Exit::Config,
            what,
            "name the program that ran the machine with --old-program PATH, and use the settings with which it ran",
        ),
        ConvertError::Changed => Failure::new(Exit::Temporary, what, "stop all nodes, and convert on one host only"),
        ConvertError::Reload(_) => Failure::new(Exit::Data, what, "run `quorate db check`"),
        ConvertError::File { error, .. } => Failure::io(&error, what, "set TMPDIR to a directory with more free space"),
    };
    Failure::new(failure.exit, failure.what(), format!("{state}: {}", failure.fix()))
}
