//! Has a new executor put a guest together.

use std::sync::Arc;

use machine::Definition;
use machine::State;
use machine::disk::{BLOCK_BYTES, Slot};
use machine::state::parts::Space;
use quorate_guest::checkpoint::place;
use quorate_guest::copy::LocalCopy;
use quorate_guest::copy::builder::{Assembling, Builder, Plan};
use quorate_guest::state::{Guest, GuestError, NetworkConfig};
use quorate_protocol::log::Entry;
use quorate_protocol::replica::cluster_state::ClusterState;

use super::guest::{Agreed, GuestProcess};
use super::launch::Connection;
use crate::node::executor::blocks::Batch;
use crate::node::executor::messages::{Build, Call, Origin, Piece};
use crate::node::executor::supply::Refusal;

/// The [`Builder`] of a node.
#[derive(Clone, Copy)]
pub(in crate::node) struct InExecutor {
    /// A running node goes first.
    pub is_polite: bool,
}

impl InExecutor {
    /// See [`Guest::new`]. Its disks write into `copy`.
    pub(in crate::node) fn first(
        self,
        copy: Arc<LocalCopy>,
        supply: (&Definition, &[NetworkConfig]),
        saved: Option<&State>,
        genesis: &Entry,
    ) -> Result<GuestProcess, GuestError> {
        Guest::check_first(supply.0, supply.1, genesis)?;
        let agreed = Agreed::at(genesis.index, genesis.chain.0, ClusterState::at(genesis));
        let origin = Origin::Genesis {
            entry: Box::new(genesis.clone()),
            has_saved: saved.is_some(),
        };
        let mut guest = self.launch((copy, agreed), supply, origin, saved.map_or(&[], |saved| &saved.0));
        guest.reply::<Result<(), Refusal>>()?;
        Ok(guest.built())
    }

    fn launch(
        self,
        (copy, agreed): (Arc<LocalCopy>, Agreed),
        (definition, networks): (&Definition, &[NetworkConfig]),
        origin: Origin,
        tail: &[u8],
    ) -> GuestProcess {
        let mut guest = GuestProcess::new(Connection::open(), agreed, copy);
        let build = Build {
            supply: guest.files.supply(definition, networks, true),
            origin,
            is_polite: self.is_polite,
        };
        guest.connection.orders.send_first(&Call::Build(Box::new(build)), tail);
        guest
    }
}

impl Builder for InExecutor {
    type Guest = GuestProcess;

    fn begin(&self, copy: &Arc<LocalCopy>, plan: Plan<'_>) -> Result<impl Assembling<GuestProcess>, GuestError> {
        let (applied, chain, cluster_state) = Guest::check_described(plan.definition, plan.networks, plan.description)?;
        let origin = Origin::Description {
            is_of_any_version: plan.is_of_any_version,
        };
        let at = (Arc::clone(copy), Agreed::at(applied, chain, cluster_state));
        let mut guest = self.launch(at, (plan.definition, plan.networks), origin, plan.description);
        Ok(Assembly {
            in_file: guest.reply::<Result<Vec<u8>, Refusal>>()?,
            guest,
            batch: Batch::default(),
            is_reply_due: false,
        })
    }
}

struct Assembly {
    guest: GuestProcess,
    in_file: Vec<u8>,
    batch: Batch,
    is_reply_due: bool,
}

impl Assembly {
    /// The executor takes one piece while the next one is made.
    fn send(&mut self, piece: &Piece, tail: &[u8]) -> Result<(), Refusal> {
        self.guest.connection.orders.send(piece, tail);
        match std::mem::replace(&mut self.is_reply_due, true) {
            true => self.guest.reply(),
            false => Ok(()),
        }
    }

    fn send_batch(&mut self) -> Result<(), Refusal> {
        let Batch { blocks, tail } = std::mem::take(&mut self.batch);
        self.send(&Piece::Blocks(blocks), &tail)
    }

    fn send_if_full(&mut self) -> Result<(), GuestError> {
        if self.batch.is_full() {
            self.send_batch()?;
        }
        Ok(())
    }
}

impl Assembling<GuestProcess> for Assembly {
    fn adopts(&self, disk: u8) -> bool {
        self.in_file.contains(&disk)
    }

    fn put(&mut self, space: Space, number: u64, contents: Option<&[u8; BLOCK_BYTES]>) -> Result<(), GuestError> {
        self.batch
            .add(place(space, number, [0; 32]), contents.map(|it| &it[..]));
        self.send_if_full()
    }

    fn adopt(&mut self, disk: u8, number: u64, hash: [u8; 32], slot: Slot) -> Result<(), GuestError> {
        let lent = self.guest.lending().lend(slot);
        self.batch.add_slot(place(Space::Disk(disk), number, hash), lent);
        self.send_if_full()
    }

    fn finish(mut self) -> Result<GuestProcess, GuestError> {
        self.send_batch()?;
        self.send(&Piece::Last, &[])?;
        self.guest.reply::<Result<(), Refusal>>()?;
        Ok(self.guest.built())
    }
}
