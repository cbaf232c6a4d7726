//! `quorate guest start`, `stop`, `reboot` and `trim`. Each gives the guest an order, and waits until it has followed.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use machine::board::Board;
use quorate_guest::settings::Config;
use quorate_manage::waiting::{ask_soon, poll};
use quorate_membership::report::{GuestTrouble, OffBy};
use quorate_node::admin::{self, AdminError, Status};
use quorate_protocol::log::Button;

use super::admin::ButtonArgs;
use super::{Exit, Failure};
use crate::output::{print, print_json};
use crate::values::seconds;

const LOOK_EVERY: Duration = Duration::from_millis(50);
const TELL_AFTER: Duration = Duration::from_secs(3);

/// Arguments of all four.
#[derive(Debug, Args)]
pub(super) struct PowerArgs {
    #[command(flatten)]
    button: ButtonArgs,
    /// How long to wait for the guest
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "180")]
    wait: Duration,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `stop`.
#[derive(Debug, Args)]
pub(super) struct StopArgs {
    #[command(flatten)]
    power: PowerArgs,
    /// Cut the power instead of asking the guest to shut down; the guest loses any data that it has not written to its
    /// disks
    #[arg(long)]
    force: bool,
}

/// What the guest does, in a word.
pub(super) fn state(status: &Status) -> &'static str {
    match status.activity.as_str() {
        _ if status.stopped.is_some() => "failed",
        "stopped" => "off",
        "off" => "unknown",
        _ if status.crash.is_some() => "crashed",
        _ => "running",
    }
}

/// Whether the guest is off, by a node that follows the log.
fn is_off(socket: &Path) -> Result<bool, AdminError> {
    let status = admin::client::status(socket)?;
    match status.readiness {
        readiness if readiness.votes() => Ok(status.activity == "stopped"),
        other => Err(AdminError::Refused(format!("it is {}", admin::NodeState::from(other)))),
    }
}

fn is_off_soon(socket: &Path) -> Result<bool, Failure> {
    ask_soon("what the guest does", || is_off(socket))
}

impl PowerArgs {
    /// Presses `button` unless the guest is already as it `shall_be_off`. Returns whether it has.
    fn set_power(&self, socket: &Path, button: Button, shall_be_off: bool) -> Result<bool, Failure> {
        if is_off_soon(socket)? == shall_be_off {
            return Ok(false);
        }
        if button == Button::Power {
            quorate_manage::room::needs_running_guest(&admin::client::status(socket)?)?;
        }
        self.button.press_at(socket, button)?;
        let (begun, mut is_told) = (Instant::now(), button != Button::Power);
        // The node may lose its sequencer meanwhile.
        while !is_off(socket).is_ok_and(|is_off| is_off == shall_be_off) {
            if begun.elapsed() > self.wait {
                let what = format!("the guest has not followed within {} s", self.wait.as_secs());
                let fix = match button {
                    Button::Power => {
                        "wait longer with --wait; if nothing in it handles the power button, shut it down at `quorate console`, \
                         or cut its power with `quorate guest stop --force`"
                    }
                    _ => "see `quorate status` and `quorate console`",
                };
                return Err(Failure::new(Exit::Temporary, what, fix));
            }
            if begun.elapsed() > TELL_AFTER && !std::mem::replace(&mut is_told, true) {
                eprintln!("waiting for the guest to shut down; `quorate guest stop --force` would cut its power");
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Ok(true)
    }

    fn tell(&self, state: &str, changed: bool) -> Result<(), Failure> {
        match self.json {
            true => print_json(&serde_json::json!({ "guest": state, "changed": changed })),
            false => print(format!("the guest is {}{state}\n", if changed { "" } else { "already " }).as_bytes()),
        }
    }
}

pub(super) fn start(arguments: &PowerArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    let socket = arguments.button.socket.path(config)?;
    arguments.tell("running", arguments.set_power(&socket, Button::Reset, false)?)
}

pub(super) fn stop(arguments: &StopArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    let (power, socket) = (&arguments.power, arguments.power.button.socket.path(config)?);
    let button = if arguments.force { Button::Off } else { Button::Power };
    let has_changed = power.set_power(&socket, button, true)?;
    // A guest that has turned itself off would start again, and be an incident until then.
    let is_unasked = || {
        let troubles = admin::client::status(&socket).ok()?.guest?.troubles;
        Some(
            troubles
                .iter()
                .any(|it| matches!(it, GuestTrouble::Off { by: OffBy::Guest, .. })),
        )
    };
    if is_unasked() == Some(true) {
        power.button.press_at(&socket, Button::Off)?;
        poll(power.wait, || (is_unasked() == Some(false)).then_some(())).ok_or_else(|| {
            let what = "the guest is off, but the log does not say yet that it stays off";
            Failure::new(
                Exit::Temporary,
                what,
                "see `quorate status`, and run this command again",
            )
        })?;
    }
    power.tell("off", has_changed)
}

pub(super) fn trim(arguments: &PowerArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    let socket = arguments.button.socket.path(config)?;
    let [before, after] = quorate_manage::trim::trim(&socket, &arguments.button.operator.key(), arguments.wait)?;
    if arguments.json {
        return print_json(&serde_json::json!({ "written_bytes_before": before, "written_bytes": after }));
    }
    let [before, after] = [before, after].map(|bytes| bytes.div_ceil(1 << 20));
    print(
        format!("the guest has trimmed its file systems; its writes take {after} MiB, and took {before} MiB\n")
            .as_bytes(),
    )
}

pub(super) fn reboot(arguments: &PowerArgs, config: impl Fn() -> Result<Config, Failure>) -> Result<(), Failure> {
    let socket = arguments.button.socket.path(&config)?;
    let board = config()
        .ok()
        .and_then(|config| Board::find(&config.cluster.guest.board));
    if board.is_some_and(|board| !board.has_power_button()) && !is_off_soon(&socket)? {
        arguments.button.press_at(&socket, Button::Reset)?;
    } else {
        arguments.set_power(&socket, Button::Power, true)?;
        arguments.set_power(&socket, Button::Reset, false)?;
    }
    arguments.tell("running", true)
}
