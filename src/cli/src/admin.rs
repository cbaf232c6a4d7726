//! Commands that ask the running node: digest, capture, reset, shutdown.

use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_guest::settings::Config;
use quorate_manage::fate::REMOVED;
use quorate_manage::install::clear_host;
use quorate_node::admin::{AdminError, Client};
use quorate_protocol::log::{Act, Button};

use super::operator::OperatorArgs;
use super::{Exit, Failure};
use crate::output::print;
use crate::values::seconds;

/// Which node to ask.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct SocketArgs {
    /// The node's admin socket [default: from the settings]
    #[arg(long, value_name = "PATH")]
    pub(super) socket: Option<PathBuf>,
}

/// Arguments of `reset`.
#[derive(Debug, Args)]
pub(super) struct ResetArgs {
    #[command(flatten)]
    button: ButtonArgs,
    /// Also erase the firmware variables in the guest's flash memory, such as UEFI boot entries or the U-Boot
    /// environment
    #[arg(long)]
    clear_firmware: bool,
}

/// Arguments of what presses a button.
#[derive(Debug, Args)]
pub(super) struct ButtonArgs {
    #[command(flatten)]
    pub(super) socket: SocketArgs,
    #[command(flatten)]
    pub(super) operator: OperatorArgs,
}

/// Arguments of `digest`.
#[derive(Debug, Args)]
pub(super) struct DigestArgs {
    #[command(subcommand)]
    pub(super) command: Option<DigestCommand>,
    #[command(flatten)]
    socket: SocketArgs,
    /// Print the digest of the state after this log entry [default: the last entry that the node has applied]
    #[arg(long, value_name = "INDEX")]
    at: Option<u64>,
}

/// More about digests.
#[derive(Debug, Subcommand)]
pub(super) enum DigestCommand {
    /// Show how the state of an evicted node differed from the state of the majority
    Diff(super::diff::DiffArgs),
}

/// Arguments of `capture`.
#[derive(Debug, Args)]
pub(super) struct CaptureArgs {
    #[command(flatten)]
    socket: SocketArgs,
    /// Stop capturing after this time [default: run until interrupted]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    duration: Option<Duration>,
    /// The pcapng file to write, or - for standard output
    file: PathBuf,
}

impl ButtonArgs {
    /// Signs that, if there are operators.
    fn press(&self, button: Button, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
        self.press_at(&self.socket.path(config)?, button)
    }

    pub(super) fn press_at(&self, socket: &Path, button: Button) -> Result<(), Failure> {
        let signer = self.operator.key().signer(socket)?;
        let order = signer.map(|mut signer| signer.sign(Act::Press(button)));
        Ok(Client::connect(socket)?.press(button, order)?)
    }
}

impl SocketArgs {
    pub(super) fn is_named(&self) -> bool {
        self.socket.is_some()
    }

    pub(super) fn connect(&self, config: impl FnOnce() -> Result<Config, Failure>) -> Result<Client, Failure> {
        Ok(Client::connect(&self.path(config)?)?)
    }

    /// Where the socket is. This fails for a removed node that has ended, because the usual advice would be to start the node.
    pub(super) fn path(&self, config: impl FnOnce() -> Result<Config, Failure>) -> Result<PathBuf, Failure> {
        if let Some(socket) = &self.socket {
            return Ok(socket.clone());
        }
        let config = config()?;
        if config.cluster.node(config.me).removed
            && matches!(Client::connect(&config.admin.socket), Err(AdminError::NotRunning(_)))
        {
            let what = format!("node {} {REMOVED}", config.node);
            return Err(Failure::new(Exit::Temporary, what, clear_host(&config.cluster.machine)));
        }
        Ok(config.admin.socket)
    }
}

pub(super) fn digest(arguments: &DigestArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    if let Some(DigestCommand::Diff(arguments)) = &arguments.command {
        return super::diff::diff(arguments, config);
    }
    let digest = arguments.socket.connect(config)?.digest(arguments.at)?;
    print(format!("{} {}\n", digest.index, digest.digest).as_bytes())
}

pub(super) fn reset(arguments: &ResetArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    let button = if arguments.clear_firmware {
        Button::Clear
    } else {
        Button::Reset
    };
    arguments.button.press(button, config)
}

pub(super) fn shutdown(
    arguments: &ButtonArgs,
    config: impl FnOnce() -> Result<Config, Failure>,
) -> Result<(), Failure> {
    arguments.press(Button::Power, config)
}

pub(super) fn capture(
    arguments: &CaptureArgs,
    config: impl FnOnce() -> Result<Config, Failure>,
) -> Result<(), Failure> {
    let to_stdout = arguments.file.as_os_str() == "-";
    if to_stdout && io::stdout().is_terminal() {
        return Err(Failure::new(
            Exit::Usage,
            "refusing to write binary data to a terminal",
            "name a file, or pipe the output",
        ));
    }
    let failed = |error: io::Error| {
        let what = format!("{}: {error}", arguments.file.display());
        Failure::io(
            &error,
            what,
            "name a new file in a writable directory, or - for standard output",
        )
    };
    // Connected first: without a node there is no empty file.
    let mut stream = arguments.socket.connect(config)?.capture()?;
    let mut file: Box<dyn Write> = if to_stdout {
        Box::new(io::stdout())
    } else {
        Box::new(quorate_host::private::file(&arguments.file).map_err(failed)?)
    };
    if let Some(duration) = arguments.duration {
        let input = stream.input().map_err(failed)?;
        std::thread::spawn(move || {
            std::thread::sleep(duration);
            input.close();
        });
    }
    let mut bytes = vec![0; 64 << 10];
    loop {
        let length = stream.read(&mut bytes).map_err(failed)?;
        if length == 0 {
            return file.flush().map_err(failed);
        }
        match file.write_all(&bytes[..length]).and_then(|()| file.flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            written => written.map_err(failed)?,
        }
    }
}
