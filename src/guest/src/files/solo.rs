//! Runs a guest on this host only: without a log, other nodes or an outside network. Its virtual gateway answers, so that
//! the guest can get an address. In this way a machine is booted once and saved; new clusters can then start from the saved
//! machine.

use quorate_protocol::log::{AgreedTime, Entry, Grant, Input, InputId, NodeId, Payload, Term};

use crate::files::images::{GuestFiles, networks};
use crate::settings::{Cluster, ConfigError};
use crate::state::{Guest, GuestError, Outcome};

/// Agreed time of a step, in nanoseconds.
pub const STEP_NS: u64 = 10_000_000;
/// Instructions granted for a step, at first: a guest of 1,000 million instructions a second.
pub(crate) const STEP_TICKS: u64 = 10_000_000;

/// Why the guest could not be started.
#[derive(Debug, thiserror::Error)]
pub enum SoloError {
    /// Its settings or files.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// It cannot be made.
    #[error("the guest cannot be built: {0}")]
    Guest(#[from] GuestError),
}

/// The guest, and the history that is generated while it runs.
pub struct Solo {
    guest: Guest,
    last: Entry,
    typed: u64,
    step_ticks: u64,
}

impl Solo {
    /// The guest of `cluster`, switched on at `start`. A saved machine that the settings name is not used.
    ///
    /// # Errors
    /// It cannot be made.
    pub fn new(cluster: &Cluster, files: &GuestFiles, start: AgreedTime) -> Result<Solo, SoloError> {
        let digest = cluster.digest(files.hashes());
        let genesis = Entry::genesis(digest.digest, start);
        let definition = files.definition(cluster, &genesis);
        let mut guest = Guest::new(&definition, &networks(cluster), None, &genesis)?;
        guest.use_latest_revision();
        super::helpers::start(guest.machine(), || ());
        Ok(Solo {
            guest,
            last: genesis,
            typed: 0,
            step_ticks: STEP_TICKS,
        })
    }

    /// Grants so many instructions for each further step.
    pub fn set_pace(&mut self, step_ticks: u64) {
        self.step_ticks = step_ticks;
    }

    /// Lets [`STEP_NS`] of agreed time pass, after `typing` (may be empty) arrived at serial port 0.
    pub fn step(&mut self, typing: &[u8]) -> Outcome {
        let mut inputs = Vec::new();
        if !typing.is_empty() {
            self.typed += 1;
            let id = InputId {
                origin: NodeId(0),
                incarnation: 1,
                sequence: self.typed,
            };
            let bytes = typing.to_vec();
            inputs.push(Input {
                id,
                payload: Payload::Serial { port: 0, bytes },
            });
        }
        let grant = Grant {
            ticks: self.step_ticks,
            until: AgreedTime(self.last.grant.until.0 + STEP_NS),
        };
        let id = u128::from(self.last.index.0) + 1;
        self.last = Entry::after(&self.last, Term(1), id, inputs, grant);
        self.guest.apply(&self.last)
    }

    /// The guest.
    pub fn guest(&mut self) -> &mut Guest {
        &mut self.guest
    }
}
