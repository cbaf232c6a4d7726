//! What the node's graphs and history need of each entry.

use machine::{Activity, Machine};
use quorate_guest::state::{Effect, Guest};
use quorate_protocol::log::Input;

use super::running::Done;
use crate::node::executor::messages::Observed;

/// A machine's counters.
pub(super) struct Counts {
    time_us: u64,
    resets: u64,
    reverts: u64,
    disks: [u64; 2],
    is_off: bool,
}

impl Counts {
    pub(super) fn of(machine: &Machine) -> Counts {
        Counts {
            time_us: machine.time().0 / 1000,
            resets: machine.counters().resets,
            reverts: machine.reverts(),
            is_off: machine.activity() == Activity::Stopped,
            disks: [0, 1].map(|at| machine.disks().map(|disk| disk.traffic()[at]).sum()),
        }
    }

    /// These are from before the guest has `done` that with `inputs`. `is_first`: the node knows nothing of the guest yet.
    pub(super) fn observe(&self, guest: &Guest, (inputs, done): (&[Input], &Done), is_first: bool) -> Observed {
        let (machine, outcome) = (guest.machine(), &done.outcome);
        let after = Counts::of(machine);
        let is_news = after.is_off != self.is_off || inputs.iter().any(|it| it.payload.act().is_some());
        let view = || serde_json::to_string(&guest.view()).expect("plain data");
        let sent = outcome.effects.iter().map(|effect| match effect {
            Effect::Emit(output) => output.bytes.len() as u64,
            _ => 0,
        });
        Observed {
            passed_us: after.time_us.saturating_sub(self.time_us),
            granted_ticks: done.ticks,
            read_bytes: after.disks[0].saturating_sub(self.disks[0]),
            written_bytes: after.disks[1].saturating_sub(self.disks[1]),
            sent_bytes: sent.sum(),
            has_booted: after.resets > self.resets,
            has_reverted: after.reverts > self.reverts,
            is_in_kernel: machine.activity() == Activity::Busy && !machine.runs_user_code(),
            restart: done.restart,
            view: (outcome.vote || is_news || is_first).then(|| (view(), machine.ram_used_bytes())),
        }
    }
}
