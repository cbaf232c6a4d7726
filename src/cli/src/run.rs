//! `quorate run`.

use std::io;
use std::path::Path;

use clap::Args;
use machine::DefinitionError;
use quorate_guest::checkpoint::LoadError;
use quorate_guest::settings::{Config, Execution, Store};
use quorate_guest::state::GuestError;
use quorate_history::{Event, Service};
use quorate_host::lifetime::end_with;
use quorate_host::recorder::{Directory, note};
use quorate_node::node::{self, Launch, NodeError, Shutdown};
use quorate_protocol::log::{CodecError, Index};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::{Exit, Failure, logging};
use crate::install::check_restored;

/// How to run.
#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// Exit when this parent process exits: for nodes of a demo or a test
    #[arg(long, hide = true, value_name = "PID")]
    parent: Option<u32>,
    /// Take over from the node that started this process, at a cutover
    #[arg(long, hide = true)]
    successor: bool,
    /// How many versions this process has already run as
    #[arg(long, hide = true, default_value = "0")]
    hops: u8,
}

/// Runs the node until SIGTERM, which drains it, or SIGINT.
pub(super) fn run(file: &Path, arguments: &RunArgs) -> Result<(), Failure> {
    let config = Config::at_start(file).map_err(Failure::of_service)?;
    check_restored(file, &config, Exit::Config)?;
    let guest = config.cluster.guest.clone();
    logging::start(&config.log);
    let launch = Launch {
        settings_file: file.to_owned(),
        is_successor: arguments.successor,
        hops: arguments.hops,
    };
    if config.cluster.guest.mode == Execution::Strict {
        return Err(Failure::new(
            Exit::Config,
            "guest.mode = \"strict\" is too slow for a node: it runs a few hundred instructions per second",
            "run `quorate strict` to compare it with the fast mode, or set guest.mode = \"fast\" in cluster.toml",
        ));
    }
    if let Some(parent) = arguments.parent {
        end_with(parent).map_err(|error| Failure::io(&error, error.to_string(), ""))?;
    }
    let records = !arguments.successor && !matches!(config.cluster.store, Store::Etcd(_));
    let events = Directory::of(&config.state_dir, &config.cluster.machine);
    let _recorder = crate::recorder::attach(
        (!arguments.successor).then_some(Service::Node),
        events,
        records.then_some(file),
    )?;
    // One thread: what happens in a node happens in an order, and a wake-up on another core costs more than it brings.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::io(&error, format!("start the runtime: {error}"), ""))?;
    runtime.block_on(async {
        let asked = |kind| signal(kind).map_err(|error| Failure::io(&error, format!("watch for signals: {error}"), ""));
        let (mut terminate, mut interrupt) = (asked(SignalKind::terminate())?, asked(SignalKind::interrupt())?);
        let (tell, shutdown) = mpsc::channel(4);
        tokio::spawn(async move {
            let mut how = Shutdown::Drained;
            loop {
                tokio::select! {
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => how = Shutdown::Now,
                }
                note(Event::ServiceStop { service: Service::Node });
                let _ = tell.try_send(how); // full: it was told often enough
                how = Shutdown::Now; // who asks again does not want to wait
            }
        });
        node::run(config, launch, shutdown).await.map_err(|error| match error {
            NodeError::Guest(error) => crate::verdict::explain(&guest, error),
            error => error.into(),
        })
    })
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Failure {
        let what = error.to_string();
        if let NodeError::Guest(guest) | NodeError::Checkpoint(LoadError::Guest { error: guest, .. }) = &error
            && guest.lacks_memory()
        {
            let fix = "stop other programs, raise this process's limit (ulimit -v), or reduce the guest's memory (guest.ram_mb)";
            return Failure::new(Exit::Temporary, what, fix);
        }
        match error {
            NodeError::Config(error) => error.into(),
            NodeError::Log(error) => error.into(),
            NodeError::Admin(error) => error.into(),
            NodeError::Guest(error)
            | NodeError::Checkpoint(LoadError::Guest {
                error: error @ GuestError::Outline(_),
                ..
            }) => of_guest(&error, what),
            NodeError::Outgrown(_) => {
                Failure::new(Exit::Temporary, what, "start the node again: it reads its new settings")
            }
            NodeError::Checkpoint(LoadError::Log(error)) => error.into(),
            NodeError::Checkpoint(LoadError::Copy(error)) => Failure::io(
                &error,
                what,
                "state_dir needs free space, and the node's user must be able to write there",
            ),
            NodeError::Checkpoint(_) => Failure::new(
                Exit::Data,
                what,
                "use the program version and guest files that wrote the checkpoint, or see docs/how-to/recovery.md: \
                 the nodes' copies are newer than any backup; for missing blocks, see docs/how-to/damage.md",
            ),
            NodeError::NotInstalled(_) => Failure::new(Exit::Config, what, "install its package: the log names it"),
            NodeError::FormerEngine { .. } => Failure::new(
                Exit::Config,
                what,
                "install the program of commit d552e9f there, start the nodes, and run `quorate upgrade --allow-divergence`",
            ),
            NodeError::StartAgain(_) => Failure::new(Exit::Temporary, what, "start the node again"),
            NodeError::SettingsChanged => Failure::new(Exit::Config, what, "start the shadow run again"),
            NodeError::Genesis(error @ CodecError::FirstFormat) => error.at(Index(0)).into(),
            NodeError::Genesis(_) => Failure::new(Exit::Data, what, ""),
            NodeError::Order { .. } => Failure::new(
                Exit::Config,
                what,
                "use the same cluster.toml on every host: new nodes come last, and a removed one keeps its place",
            ),
            NodeError::OtherLog { file, .. } => Failure::new(
                Exit::Config,
                what,
                format!(
                    "correct `store` in cluster.toml; if the database was lost, run `quorate db recover` on a host \
                     that has a copy; or, to create the machine from scratch, remove {} on every host",
                    file.display()
                ),
            ),
            NodeError::Tap(netbridge::TapError::InUse { .. }) => Failure::new(Exit::Temporary, what, ""),
            NodeError::Tap(_) => Failure::new(Exit::Permission, what, ""),
            NodeError::Io { error, .. } => of_host(&error, what),
            NodeError::Evicted(_) => Failure::new(
                Exit::Divergence,
                what,
                "check this host's memory and disk; then run `quorate node readmit` on another node, and start this node again",
            ),
            NodeError::Stopped(_) => Failure::new(
                Exit::Divergence,
                what,
                "keep the log and this output, and run `quorate db check`",
            ),
        }
    }
}

fn of_host(error: &io::Error, what: String) -> Failure {
    let fix = match error.kind() {
        io::ErrorKind::AddrInUse => "stop the program that has this port, which `ss -tulpn` names",
        _ => "run `quorate check` on this host",
    };
    Failure::io(error, what, fix)
}

/// `what`: the error in words.
fn of_guest(error: &GuestError, what: String) -> Failure {
    let (exit, fix) = match error {
        GuestError::Outline(error) => (Exit::Config, error.fix()),
        GuestError::Network(_) => (Exit::Config, "correct [network] in cluster.toml"),
        GuestError::Machine(DefinitionError::Translation) => (
            Exit::Permission,
            "allow executable memory: MemoryDenyWriteExecute=no in the service's unit, execmem in the SELinux policy",
        ),
        GuestError::Machine(DefinitionError::NotBuilt { .. }) => {
            (Exit::Config, "build the whole program: cargo build --release")
        }
        GuestError::MachineState(_) => (
            Exit::Data,
            "set guest.saved to a machine that this version saved with the same board, files and memory size",
        ),
        _ => (
            Exit::Data,
            "use files that were built for this board in [guest] of cluster.toml",
        ),
    };
    Failure::new(exit, what, fix)
}
