//! The lines of `quorate status` about the guest's inside: its troubles, its clock, and what its agent has said.

use quorate_guest::state::{AgentView, FileSystem};
use quorate_membership::report::GuestTrouble;
use quorate_node::admin::Status;

/// What comes before all else.
pub(super) fn headlines(status: &Status) -> String {
    let troubles = status.guest.iter().flat_map(|guest| &guest.troubles);
    let mut lines = Vec::from_iter(troubles.map(|it| format!("{}: {it}\n  fix: {}\n", status.machine, it.remedy())));
    // A node that has just started has no view of its guest yet.
    if status.guest.is_none() && status.replay.is_none() && status.activity == "stopped" {
        lines.push(format!("{}: the guest is off\n", status.machine));
    }
    lines.extend(
        status
            .replay
            .map(|it| format!("{}: this node is {it}\n", status.machine)),
    );
    lines.concat()
}

pub(super) fn rows(status: &Status, row: &mut impl FnMut(&str, String)) {
    let agent = status.guest.as_ref().and_then(|guest| guest.agent.as_ref());
    let of_agent = agent.iter().flat_map(|agent| &agent.addresses);
    let list = |addresses: Vec<&std::net::IpAddr>| Vec::from_iter(addresses.iter().map(ToString::to_string)).join(", ");
    if !status.addresses.is_empty() {
        row("addresses", list(status.addresses.iter().collect()));
    }
    if let inside @ [_, ..] = &Vec::from_iter(of_agent.filter(|it| !status.addresses.contains(it)))[..] {
        row("own addresses", list(inside.to_vec()));
    }
    let Some(guest) = &status.guest else { return };
    if let Some(ms) = guest.clock_ahead_ms.filter(|ms| ms.unsigned_abs() >= 2000) {
        let (ahead_s, is_measured) = (ms / 1000, guest.is_clock_measured);
        row("clock", GuestTrouble::WrongClock { ahead_s, is_measured }.to_string());
    }
    if let Some(check) = guest.check.as_ref().filter(|_| guest.is_service_up()) {
        row("service", format!("{check} answers"));
    }
    if let Some(agent) = agent.filter(|_| status.activity != "stopped") {
        of_running(agent, row);
    }
}

fn of_running(agent: &AgentView, row: &mut impl FnMut(&str, String)) {
    row(
        "agent",
        match (agent.is_running, &agent.host_name) {
            (false, _) => "no agent answers; qemu-guest-agent would set the guest's clock after a pause".to_owned(),
            (true, None) => "answers".to_owned(),
            (true, Some(name)) => format!("answers; the guest's host name is {name}"),
        },
    );
    for FileSystem {
        mount_point,
        kind,
        used_bytes,
        total_bytes,
    } in &agent.file_systems
    {
        let (used, total) = (used_bytes >> 20, total_bytes >> 20);
        row(
            "file system",
            format!("{mount_point} ({kind}): {used} of {total} MiB used"),
        );
    }
}
