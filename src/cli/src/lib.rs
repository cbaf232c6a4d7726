//! The command line: what is asked, with which settings, and how the answer or the failure is shown.
//!
//! Every command is a function that returns a [`Failure`] with an [`Exit`] code, a text and what to do; only
//! [`main`] prints it. Nothing here knows how a thing is done: `run` and `demo` hand over to the node and the demo,
//! the others to [`quorate_manage`], [`quorate_root`], the admin socket or the log.

mod admin;
mod backup;
mod boot;
mod check;
mod check_config;
mod config;
mod console;
mod db;
pub mod demo;
mod diff;
mod drill;
mod events;
mod export;
mod flows;
mod health;
mod import;
mod init;
mod list;
mod log;
mod logging;
mod machines;
mod member;
mod meter;
mod migrate;
mod moving;
mod node;
mod notify;
mod operator;
mod output;
mod power;
mod recorder;
mod recover;
mod rekey;
mod removal;
mod replay;
mod run;
mod screen;
mod snapshot;
mod sql;
mod status;
mod strict;
mod upgrade;
mod values;
mod wait;
mod web;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use netbridge::guard;
use quorate_manage::install::{SETTINGS, check_restored, has_no_machine, of_machines};
use quorate_manage::moving::on_witness;
use quorate_root::tap;

pub(crate) use quorate_host::failure::Exit;
pub use quorate_host::failure::Failure;

use quorate_guest::settings::{Config, ConfigError, read_node_key};
use quorate_node::node::HANGS_AFTER;
use quorate_recorder::site::Site;
use tracing::Level;

use crate::operator::new_key;
use crate::output::print;

/// Runs one virtual machine on several hosts at once, so that it survives the loss of a host.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = quorate_host::build::version().as_str(), max_term_width = 100)]
struct Cli {
    /// The settings file of this host's node [default: /etc/quorate/node.toml, or the machine's node.toml]
    #[arg(long, short, global = true, help_heading = "Global options", value_name = "FILE")]
    config: Option<PathBuf>,
    /// The machine to act on, whose settings are in /etc/quorate/NAME [default: the only machine on this host; all
    /// machines for list, status, check, events, wait, notify, node drain and node undrain]
    #[arg(long, short, global = true, help_heading = "Global options", value_name = "NAME")]
    machine: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a machine with this host as its first node, and print an invitation for each other host
    Init(Box<init::InitArgs>),
    /// Join this host to a machine as a node or a witness, using an invitation
    Join(init::JoinArgs),
    /// Print an invitation for a node, and generate a new key for that node
    Invite(config::nodes::InviteArgs),
    /// Remove this host from a machine and delete the host's data of that machine; the other hosts keep running it
    Leave(removal::LeaveArgs),
    /// Delete a machine and all its data; run this command on each of the machine's hosts
    Destroy(removal::DestroyArgs),
    /// List the machines on this host
    List(list::ListArgs),
    /// Check this host, the store and the other nodes for problems; on a host without a machine, check whether the host
    /// can run one
    Check(check::CheckArgs),
    /// Test failover: freeze each host's node in turn for a few seconds, and print how long clients got no answer
    Drill(drill::DrillArgs),
    /// Run this host's node until it is stopped
    Run(run::RunArgs),
    /// Run a demonstration on this host: several nodes run one guest, and one node is killed
    Demo(demo::DemoArgs),
    /// Show the state of this node, and what it knows about the other nodes
    Status(status::StatusArgs),
    /// Show the history of events, such as lost hosts, failovers, pauses, damaged data, backups and commands
    Events(events::EventsArgs),
    /// Set up and test notifications by mail, webhook or your own program
    #[command(subcommand)]
    Notify(notify::NotifyCommand),
    /// Wait until it is safe to stop this host, because its machines can keep running without it
    Wait(wait::WaitArgs),
    /// Show the cluster's settings, or change them on all hosts at once
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// List, add, remove, replace, drain and readmit nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Connect to the guest's serial console; press Ctrl-] to disconnect
    Console(console::ConsoleArgs),
    /// Connect a VNC viewer on this computer to the guest's screen, optionally as an operator
    Screen(screen::ScreenArgs),
    /// Enable the browser console, generate login tokens for it, or print its HTML page
    #[command(subcommand)]
    Web(web::WebCommand),
    /// Print the digest (hash) of the machine's state, and the log entry to which the digest belongs
    Digest(admin::DigestArgs),
    /// Capture this node's network traffic in pcapng format
    Capture(admin::CaptureArgs),
    /// List the flows (tracked connections) of quorate's NAT, like conntrack -L
    Flows(flows::FlowsArgs),
    /// Hard-reset the guest, like pressing its reset button
    Reset(admin::ResetArgs),
    /// Start, stop, resize, reconfigure or export the guest
    #[command(subcommand)]
    Guest(GuestCommand),
    /// Create, list, revert to and delete named snapshots of the guest
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    /// Back up the running machine to a directory, or list and verify backups
    Backup(backup::BackupArgs),
    /// Restore a machine from a backup with this host as its first node, or test a backup next to the original machine
    Restore(Box<backup::restore::RestoreArgs>),
    /// Test another version of quorate on the running machine, or switch to that version without stopping the guest
    Upgrade(upgrade::UpgradeArgs),
    /// Reconstruct a past state of the guest from the replicated log; works without a running node
    Replay(Box<replay::ReplayArgs>),
    /// Inspect and verify the replicated log, which records every input of the guest
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Query the SQL views of the built-in store or of an SQLite store, and print the rows tab-separated
    Sql(sql::SqlArgs),
    /// Check and maintain the store (the built-in store or a database), which holds the replicated log
    #[command(subcommand)]
    Db(db::DbCommand),
    /// Generate a secret key for the cluster, a node or an operator, or change the cluster's keys
    #[command(subcommand)]
    Key(KeyCommand),
    /// Inspect a disk image, a kernel or a firmware image, and print guest settings for it
    Import(import::ImportArgs),
    /// Boot the guest without a cluster and save its state, so that new machines can start without booting
    Boot(boot::BootArgs),
    /// Run the guest in the slow reference mode (strict mode), and compare its state with fast mode after each log
    /// entry
    Strict(strict::StrictArgs),
    /// Check the settings, and print them with all defaults filled in
    CheckConfig,
    /// Print a shell completion script
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Create this node's TAP devices and the routes to the guest; quorate-tap@.service runs this command
    #[command(hide = true)]
    Tap {
        /// Remove the TAP devices and the routes instead
        #[arg(long)]
        remove: bool,
    },
    /// Route packets from each provider's addresses through that provider; quorate-uplinks@.service runs this command
    #[command(hide = true)]
    Uplinks,
    /// Answer ARP requests for floating addresses, and keep TAP devices attached to their bridges; quorate-lan@.service
    /// runs this command
    #[command(hide = true)]
    Lan,
    /// Run this host's member of the built-in store; quorate-store@.service runs this command
    #[command(hide = true)]
    Store(member::MemberArgs),
    /// Record events and send notifications; quorate-recorder@.service runs this command
    #[command(hide = true)]
    Recorder,
    /// Write the man pages to a directory
    #[command(hide = true)]
    Man {
        /// The directory
        folder: PathBuf,
    },
    /// Drop the carrier of a node's TAP device if the node hangs; the node starts this process
    #[command(hide = true)]
    Guard,
    /// Run a node's guest; the node starts this process
    #[command(hide = true)]
    Executor,
}

/// What `quorate guest` can do.
#[derive(Debug, Subcommand)]
enum GuestCommand {
    /// Power the guest on, unless it is already running
    Start(power::PowerArgs),
    /// Shut the guest down, and wait until it is off
    Stop(power::StopArgs),
    /// Shut the guest down and start it again; a guest without a power button is reset instead
    Reboot(power::PowerArgs),
    /// Export the guest's disks as qcow2 or raw images
    Export(export::ExportArgs),
    /// Ask the guest to shut down, through the guest agent or the power button, and return without waiting
    Shutdown(admin::ButtonArgs),
    /// Discard the unused blocks of the guest's file systems, through the guest agent
    Trim(power::PowerArgs),
    /// Add a NIC to the guest
    AddNic(config::disks::NicArgs),
    /// Change the guest's memory size or number of vCPUs
    Set(config::set::SetArgs),
    /// Enlarge one of the guest's disks
    Resize(config::disks::ResizeArgs),
    /// Apply this host's settings files, and enable the new version's features after an upgrade, which prevents a
    /// rollback
    ///
    /// This command does everything that `quorate config apply` does. If an earlier version of quorate created the
    /// machine, the command also enables the newest NAT, queues in front of the NICs, the newest revision of the
    /// emulated CPU, and fewer writes to the log while the guest gets no input. Afterwards, `quorate upgrade` cannot
    /// roll the machine back. Use --dry-run to see what would change.
    Apply(config::apply::ApplyArgs),
    /// Insert a CD, or eject it
    Cdrom(config::disks::CdromArgs),
}

#[derive(Debug, Subcommand)]
enum KeyCommand {
    /// Generate a cluster key in a new file, which you then copy to every node
    New {
        /// The key file to create; it must not exist yet
        file: PathBuf,
    },
    /// Generate a node's private key unless FILE already exists, and print the node's `key` line for cluster.toml
    Node {
        /// The private key file; keep it only on this node's host
        file: PathBuf,
    },
    /// Generate an operator's private key unless the file already exists, and print the operator's table for
    /// cluster.toml
    Operator(operator::NewOperatorArgs),
    /// Generate new keys for the cluster and its store, and print one line per host for `quorate key change`; nothing
    /// changes yet
    Generate,
    /// Install new keys on this host and restart its services; reads this host's line of `quorate key generate` from
    /// standard input
    Change(rekey::ChangeArgs),
}

fn key(command: KeyCommand, own: Result<PathBuf, Failure>) -> Result<(), Failure> {
    match command {
        KeyCommand::New { file } => new_key(&file),
        KeyCommand::Node { file } => {
            if !file.exists() {
                new_key(&file)?;
            }
            print(format!("key = \"{}\"\n", read_node_key(&file)?.public()).as_bytes())
        }
        KeyCommand::Operator(arguments) => operator::new_operator(&arguments),
        KeyCommand::Generate => {
            print(quorate_manage::rekey::generate(&Site::load(&member::unless_witness(own?)?)?)?.as_bytes())
        }
        KeyCommand::Change(arguments) => rekey::change(&arguments, Site::load(&own?)?),
    }
}

/// The program: parses, does it, prints a failure, and says how it ended.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments = Vec::from_iter(arguments);
    let parsed = Cli::command().try_get_matches_from(&arguments);
    let (cli, recorded) =
        match parsed.and_then(|it| Ok((Cli::from_arg_matches(&it)?, recorder::of_command(&it, &arguments)))) {
            Ok(parsed) => parsed,
            Err(error) => {
                // Help and version are no errors. Printing fails only when nobody reads.
                let _ = error.print();
                return if error.use_stderr() {
                    check::plugin_usage(&arguments, &error).map_or(Exit::Usage.into(), ExitCode::from)
                } else {
                    Exit::Done.into()
                };
            }
        };
    // The demo builds guests and runs a database as another user.
    if !matches!(cli.command, Command::Demo(_) | Command::Man { .. }) {
        quorate_host::private::by_default();
    }
    let own =
        settings(cli.config.as_deref(), cli.machine.as_deref()).map(|file| member::witness_file(&file).unwrap_or(file));
    let has_default = own.as_ref().is_ok_and(|file| file.exists());
    let several = cli.covers_host(has_default).then(machines::several).flatten();
    let files = several.as_ref().map_or(vec![own.clone()], |all| {
        all.iter().map(|it| Ok(it.file.clone())).collect()
    });
    if let Command::Check(arguments @ check::CheckArgs { plugin: true, .. }) = &cli.command {
        return check::as_plugin(arguments, files).into();
    }
    let ((command, event), post) = (recorded.unzip(), |event: quorate_history::Event| {
        files
            .iter()
            .flatten()
            .for_each(|file| _ = quorate_manage::events::post(file, event.clone()));
    });
    event.into_iter().for_each(post);
    if !matches!(
        cli.command,
        Command::Run(_) | Command::Executor | Command::Store(_) | Command::Recorder
    ) {
        logging::start_quiet();
        quorate_manage::report::to(&output::Terminal);
        quorate_guest::files::progress::observe(meter::show);
    }
    let done = match several {
        Some(all) => dispatch_to_all(cli.command, &all),
        None => dispatch(cli, own),
    };
    let Err(failure) = done else {
        return Exit::Done.into();
    };
    if !failure.is_told() {
        logging::say(Level::ERROR, output::printable(&failure.to_string()));
    }
    let exit_code = failure.exit as u8;
    command
        .into_iter()
        .for_each(|command| post(quorate_history::Event::CommandFailed { command, exit_code }));
    failure.exit.into()
}

impl Cli {
    /// Whether it is for all machines of this host. `has_default`: only one of them has a node here.
    fn covers_host(&self, has_default: bool) -> bool {
        let is_named = self.config.is_some() || self.machine.is_some();
        match &self.command {
            _ if is_named => false,
            // Scripts expect one object where they have always got one.
            Command::Status(it) => it.is_of_this_host() && !it.asks_database() && !(it.json && has_default),
            Command::Notify(notify::NotifyCommand::List { json: true }) => !has_default,
            Command::Node(it) => it.is_for_host() && !has_default,
            Command::Check(_) | Command::Events(_) | Command::Notify(_) => true,
            _ => false,
        }
    }
}

/// For a command that [covers the host](Cli::covers_host).
fn dispatch_to_all(command: Command, all: &[machines::Machine]) -> Result<(), Failure> {
    match command {
        Command::Status(arguments) => status::of_all(&arguments, all),
        Command::Check(arguments) => check::check_all(&arguments, all),
        Command::Notify(command) => notify::notify_all(command, all),
        Command::Node(_) if !all.iter().any(machines::Machine::has_node) => {
            machines::each(all, |it| member::unless_witness(it.file.clone()).map(drop))
        }
        Command::Node(command) => machines::each_headed(all.iter().filter(|it| it.has_node()), |it| {
            node::node(&command, &Ok(it.file.clone()))
        }),
        Command::Events(arguments) => {
            let mut sites = Vec::new();
            let loaded = machines::each(all, |it| it.site().map(|site| sites.push(site)));
            events::events(&arguments, &sites).and(loaded)
        }
        other => unreachable!("{other:?} is for one machine"),
    }
}

/// `own`: the settings of this host's node or witness.
fn dispatch(cli: Cli, own: Result<PathBuf, Failure>) -> Result<(), Failure> {
    let place = || settings(cli.config.as_deref(), cli.machine.as_deref());
    let file = || member::unless_witness(place()?);
    let config = || Config::in_force(&file()?).map_err(Failure::from);
    let at_start = || Config::at_start(&file()?).map_err(Failure::from);
    let restored = || config().and_then(|it| check_restored(&file()?, &it, Exit::Temporary).map(|()| it));
    let of_service = || Config::for_root(&file()?).map_err(ConfigError::of_service);
    let named = (cli.config.is_some() || cli.machine.is_some()).then(place);
    let witness = || place().map_or(Ok(None), |file| member::witness(&file));
    match cli.command {
        Command::Run(arguments) => run::run(&file()?, &arguments),
        Command::Store(arguments) => member::run(&place()?, &arguments),
        Command::Init(arguments) => init::init(*arguments),
        Command::Join(arguments) => init::join(arguments),
        Command::Leave(arguments) => removal::leave(&arguments, &place()?),
        Command::Destroy(arguments) => removal::destroy(&arguments, named.transpose()?.as_deref()),
        Command::Invite(arguments) => config::nodes::invite(arguments, &file()?),
        Command::Config(command) => config::config(&command, file),
        Command::Check(arguments) if named.is_none() && has_no_machine()? => check::check_host(&arguments),
        Command::Check(arguments) => check::check(&arguments, &Site::load(&own?)?),
        Command::Recorder => recorder::run(&own?),
        Command::Events(arguments) => events::events(&arguments, &[Site::load(&own?)?]),
        Command::Notify(command) => notify::notify(command, &Site::load(&own?)?),
        Command::Wait(arguments) => wait::wait(&arguments, named.is_some(), own),
        Command::Drill(_) if witness()?.is_some() => Err(drill::on_witness()),
        Command::Drill(arguments) => drill::drill(&arguments, || Ok(Site::load(&file()?)?)),
        Command::Uplinks => tap::uplinks(&of_service()?),
        Command::Lan => quorate_root::lan(&file()?),
        Command::Tap { remove: false } => tap::create(&of_service()?),
        Command::Tap { remove: true } => tap::remove(&of_service()?),
        Command::Demo(arguments) => demo::run(&arguments),
        Command::Status(arguments) if arguments.is_of_this_host() && witness()?.is_some() => {
            member::report(&Site::load(&own?)?, arguments.json)
        }
        Command::Status(arguments) => status::status(&arguments, restored),
        Command::Node(command) => node::node(&command, &own),
        Command::Screen(arguments) => screen::screen(&arguments, config),
        Command::Console(arguments) => console::console(&arguments, config),
        Command::Web(command) => web::web(&command, cli.machine.as_deref(), file),
        Command::Digest(arguments) => admin::digest(&arguments, config),
        Command::Capture(arguments) => admin::capture(&arguments, config),
        Command::Flows(arguments) => flows::flows(&arguments, config),
        Command::Reset(arguments) => admin::reset(&arguments, config),
        Command::List(arguments) => list::list(&arguments, named.transpose()?.as_deref()),
        Command::Snapshot(command) => snapshot::snapshot(&command, config),
        Command::Backup(arguments) => backup::backup(&arguments, file),
        Command::Restore(arguments) => backup::restore::restore(*arguments),
        Command::Guest(command) => guest(command, file),
        Command::Upgrade(arguments) => upgrade::upgrade(&arguments, config),
        Command::Replay(arguments) => replay::replay(&arguments, config),
        Command::Log(command) => log::log(&command, config),
        Command::Db(db::DbCommand::Move(_)) if let Some(witness) = witness()? => Err(on_witness(&witness)),
        Command::Db(command) => db::db(&command, file(), config),
        Command::Sql(arguments) => sql::sql(&arguments, &config()?),
        Command::Key(command) => key(command, own),
        Command::Import(arguments) => import::import(&arguments),
        Command::Boot(arguments) => boot::boot(&arguments),
        Command::Strict(arguments) => strict::strict(&arguments, at_start),
        Command::CheckConfig => check_config::check_config(&at_start()?),
        Command::Completions { shell } => completions(shell),
        Command::Man { folder } => man(&folder),
        Command::Guard => run_guard(),
        Command::Executor => run::executor(),
    }
}

fn man(folder: &Path) -> Result<(), Failure> {
    clap_mangen::generate_to(Cli::command(), folder).map_err(|error| {
        let what = format!("{}: {error}", folder.display());
        Failure::io(&error, what, "name a writable directory")
    })
}

fn run_guard() -> Result<(), Failure> {
    guard::watch(HANGS_AFTER).map_err(|error| {
        Failure::io(
            &error,
            format!("guard: {error}"),
            "do not run this command: `quorate run` does it",
        )
    })
}

fn completions(shell: clap_complete::Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "quorate", &mut script);
    print(&script)
}

fn guest(command: GuestCommand, file: impl Fn() -> Result<PathBuf, Failure>) -> Result<(), Failure> {
    let config = || Ok(Config::in_force(&file()?)?);
    match command {
        GuestCommand::Start(arguments) => power::start(&arguments, config),
        GuestCommand::Stop(arguments) => power::stop(&arguments, config),
        GuestCommand::Reboot(arguments) => power::reboot(&arguments, config),
        GuestCommand::Trim(arguments) => power::trim(&arguments, config),
        GuestCommand::AddNic(arguments) => config::disks::add_nic(arguments, file),
        GuestCommand::Export(arguments) => export::export(&arguments, &config()?),
        GuestCommand::Shutdown(arguments) => admin::shutdown(&arguments, config),
        GuestCommand::Set(arguments) => config::set::set(&arguments, file),
        GuestCommand::Resize(arguments) => config::disks::resize(&arguments, file),
        GuestCommand::Apply(arguments) => config::apply::apply(&arguments, file()?),
        GuestCommand::Cdrom(arguments) => config::disks::cdrom(&arguments, file),
    }
}

/// Which file says how this node is.
fn settings(config: Option<&Path>, machine: Option<&str>) -> Result<PathBuf, Failure> {
    let folder = Path::new(SETTINGS);
    match (config, machine) {
        (Some(file), _) => return Ok(file.to_owned()),
        (None, Some(name)) if Path::new(name).file_name() != Some(name.as_ref()) => {
            let what = format!("{name:?} is not the name of a machine");
            return Err(Failure::new(
                Exit::Usage,
                what,
                "use a-z, 0-9 and -, or name a file with --config",
            ));
        }
        (None, Some(name)) => return Ok(folder.join(name).join("node.toml")),
        (None, None) => {}
    }
    let own = folder.join("node.toml");
    if own.exists() {
        return Ok(own);
    }
    match of_machines("node.toml").as_slice() {
        [] => has_no_machine().map(|_| own), // which says what is missing
        [only] => Ok(only.clone()),
        several => {
            let names = several.iter().filter_map(|file| file.parent()?.file_name()?.to_str());
            let names = names.collect::<Vec<_>>().join(", ");
            let what = format!("there are several machines on this host: {names}");
            Err(Failure::new(Exit::Usage, what, "name one of them with --machine"))
        }
    }
}
