//! `quorate run`.

use std::os::unix::fs::FileTypeExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use clap::Args;
use quorate_guest::settings::{Config, ConfigError, Execution, Store};
use quorate_history::{Event, Service};
use quorate_host::lifetime::end_with;
use quorate_host::recorder::{Directory, note};
use quorate_manage::install::check_restored;
use quorate_node::node::{self, Launch, NodeError, Shutdown};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::{Exit, Failure, logging};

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

/// Runs the guest of the node that has started this process.
pub(super) fn executor() -> Result<(), Failure> {
    logging::start_for_node();
    let is_of_node = std::fs::metadata("/proc/self/fd/0").is_ok_and(|it| it.file_type().is_socket());
    if !is_of_node {
        return Err(Failure::new(
            Exit::Usage,
            "only a node starts an executor",
            "use `quorate run`",
        ));
    }
    let failed = |error: std::io::Error| {
        Failure::io(
            &error,
            format!("run a node's guest: {error}"),
            "its node's log has more",
        )
    };
    node::executor::main().map_err(failed)
}

/// It is this program, whatever a package has put into its place meanwhile.
fn executor_program() -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("quorate").arg("executor");
    command
}

/// Runs the node until SIGTERM, which drains it, or SIGINT.
pub(super) fn run(file: &Path, arguments: &RunArgs) -> Result<(), Failure> {
    let config = Config::at_start(file).map_err(ConfigError::of_service)?;
    check_restored(file, &config, Exit::Config)?;
    let guest = config.cluster.guest.clone();
    logging::start(&config.log);
    node::executor::start_launcher(executor_program)
        .map_err(|error| Failure::io(&error, format!("start a thread: {error}"), ""))?;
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
            NodeError::Guest(error) => quorate_manage::verdict::explain(&guest, error),
            error => error.into(),
        })
    })
}
