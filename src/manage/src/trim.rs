//! `quorate guest trim`: the guest's agent discards the unused blocks of its file systems.

use std::path::Path;
use std::time::Duration;

use machine::AGENT_PORT;
use quorate_guest::state::{AgentView, TRIM, Trimmed};
use quorate_node::admin::{Client, Status, client};
use quorate_protocol::log::Act;

use crate::operator::OperatorKey;
use crate::waiting::poll;
use crate::{Exit, Failure};

/// Returns the bytes that the guest's disks take on each host, before and after.
pub fn trim(socket: &Path, operator: &OperatorKey, wait: Duration) -> Result<[u64; 2], Failure> {
    let before = client::status(socket)?;
    let refuse = |exit, why: &str, fix: &str| Err(Failure::unchanged(exit, why, fix));
    let trims = match (&before.guest, agent(&before)) {
        (None, _) => {
            return refuse(
                Exit::Temporary,
                "this node does not follow the log",
                "see `quorate status`",
            );
        }
        _ if before.activity == "stopped" => {
            return refuse(Exit::Temporary, "the guest is off", "run `quorate guest start`");
        }
        (_, None) => {
            let fix = "run `fstrim -a` in the guest; a PC gets the port with hardware = 4 in [guest]";
            return refuse(Exit::Config, "this machine has no port for the guest agent", fix);
        }
        (_, Some(agent)) if !agent.is_running => {
            let fix = "install and start qemu-guest-agent in the guest, or run `fstrim -a` there";
            return refuse(Exit::Temporary, "the guest agent does not answer", fix);
        }
        (_, Some(agent)) => agent.trims,
    };
    let (port, bytes) = (AGENT_PORT, TRIM.to_vec());
    let order = operator
        .signer(socket)?
        .map(|mut signer| signer.sign(Act::Type { port, bytes }));
    Client::connect(socket)?.trim(order)?;
    let ended = poll(wait, || {
        let status = client::status(socket).ok()?;
        let trimmed = agent(&status).filter(|it| it.trims != trims)?.trimmed.clone()?;
        Some((trimmed, status))
    });
    let written = |status: &Status| status.disks.iter().map(|disk| disk.written_bytes).sum();
    match ended {
        Some((Trimmed::Bytes(_), after)) => Ok([written(&before), written(&after)]),
        Some((Trimmed::Failed(why), _)) => {
            let what = format!("the guest has not trimmed its file systems: {why}");
            Err(Failure::new(Exit::Temporary, what, "try `fstrim -av` in the guest"))
        }
        None => {
            let what = format!("the guest has not finished within {} s, and goes on", wait.as_secs());
            Err(Failure::new(Exit::Temporary, what, "wait longer with --wait"))
        }
    }
}

fn agent(status: &Status) -> Option<&AgentView> {
    status.guest.as_ref()?.agent.as_ref()
}
