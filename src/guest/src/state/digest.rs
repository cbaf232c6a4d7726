//! The digest on which nodes vote.

use machine::state::Part;
use quorate_protocol::log::{Index, StateDigest};

use super::{Guest, Stopped};

/// See [`machine::state::LateDigest`].
#[derive(Clone)]
pub struct LateDigest {
    index: Index,
    machine: machine::state::LateDigest,
    rest: Vec<u8>,
}

impl LateDigest {
    /// `None`: it is not complete.
    #[must_use]
    pub fn get(&self) -> Option<StateDigest> {
        Some(digest_of(self.index, self.machine.get()?, &self.rest))
    }
}

impl Guest {
    /// The digest of all of it. Costs a pass over the guest's memory; [`Guest::current_digest`] gives the same.
    #[must_use]
    pub fn digest(&self) -> StateDigest {
        self.digest_with(self.machine.digest())
    }

    /// The digest of the whole guest. Only changes since the last call are hashed.
    pub fn current_digest(&mut self) -> StateDigest {
        let machine = self.machine.current_digest();
        self.networks.settle();
        self.digest_with(machine)
    }

    /// See [`machine::Machine::begin_digest`].
    pub fn begin_digest(&mut self, part: Part) -> LateDigest {
        self.networks.settle();
        LateDigest {
            index: self.applied,
            machine: self.machine.begin_digest(part),
            rest: self.beside_machine(),
        }
    }

    pub(super) fn digest_with(&self, machine: machine::Digest) -> StateDigest {
        digest_of(self.applied, machine, &self.beside_machine())
    }

    fn beside_machine(&self) -> Vec<u8> {
        let rest = (self.networks.waiting(), &self.cluster_state, &self.people);
        let rest = match &self.changes {
            Some(changes) => postcard::to_stdvec(&(rest, &changes.device_configs)),
            None => postcard::to_stdvec(&rest),
        };
        let rest = rest.expect("plain data: postcard cannot refuse it");
        let length = (rest.len() as u64).to_le_bytes();
        let mut bytes = [
            &self.networks.digested()[..],
            &self.outputs,
            &length,
            &rest,
            &self.chain,
        ]
        .concat();
        if let Some(supervised) = self.supervised() {
            bytes = postcard::to_extend(&supervised, bytes).expect("plain data: postcard cannot refuse it");
        }
        if let Some(Stopped { index, why }) = &self.stopped {
            bytes.extend(index.0.to_le_bytes().into_iter().chain(why.bytes()));
        }
        bytes
    }
}

fn digest_of(index: Index, machine: machine::Digest, rest: &[u8]) -> StateDigest {
    let digest = blake3::Hasher::new().update(&machine).update(rest).finalize().into();
    StateDigest { index, digest }
}
