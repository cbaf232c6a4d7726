//! Puts a guest together from what the node sends.

use std::io;
use std::sync::Arc;

use machine::State;
use machine::state::parts::Space;
use quorate_guest::copy::builder::Plan;
use quorate_guest::copy::lending::Borrowed;
use quorate_guest::state::{Guest, GuestAssembly, GuestError};
use quorate_store::space_of;

use super::disks;
use super::line::Line;
use crate::node::executor::blocks::take_contents;
use crate::node::executor::frames::{Frames, invalid};
use crate::node::executor::messages::{Block, Build, Held, Origin, Piece};
use crate::node::executor::supply::Refusal;

/// Replies to `build`, and to the [`Piece`]s behind it. `None`: the last reply was a refusal.
pub(super) fn build(
    build: Build,
    calls: &mut Frames,
    line: &Arc<Line>,
    borrowed: &Borrowed,
) -> io::Result<Option<Guest>> {
    let ((definition, networks), tail) = (disks::open(build.supply, line, borrowed), calls.take_tail());
    let is_of_any_version = match build.origin {
        Origin::Description { is_of_any_version } => is_of_any_version,
        Origin::Genesis { entry, has_saved } => {
            let saved = has_saved.then_some(State(tail));
            return Ok(reply(
                line,
                Guest::new(&definition, &networks, saved.as_ref(), &entry),
                |_| (),
            ));
        }
    };
    let plan = Plan {
        definition: &definition,
        networks: &networks,
        description: &tail,
        is_of_any_version,
    };
    let Some(mut assembly) = reply(line, plan.assembly(), |it| it.machine().disks_in(&borrowed.slots)) else {
        return Ok(None);
    };
    while let Piece::Blocks(blocks) = calls.next()? {
        if reply(line, put(&mut assembly, (&blocks, calls.tail()), borrowed)?, |()| ()).is_none() {
            return Ok(None);
        }
    }
    let mut built = assembly.finish();
    // It reads all memory, which is for this thread to do.
    built.iter_mut().for_each(|guest| _ = guest.current_digest());
    Ok(reply(line, built, |_| ()))
}

/// Tells the node the `result`, of whose value it gets a `part`.
pub(super) fn reply<T, P: serde::Serialize>(
    line: &Line,
    result: Result<T, GuestError>,
    part: impl FnOnce(&mut T) -> P,
) -> Option<T> {
    match result {
        Ok(mut value) => {
            line.reply(&Ok::<P, Refusal>(part(&mut value)));
            Some(value)
        }
        Err(error) => {
            line.reply(&Err::<P, Refusal>(error.into()));
            None
        }
    }
}

fn put(
    assembly: &mut GuestAssembly,
    (blocks, mut tail): (&[Block], &[u8]),
    borrowed: &Borrowed,
) -> io::Result<Result<(), GuestError>> {
    for Block { place, held } in blocks {
        let (space, at) = (space_of(place.space), place.number.cast_unsigned());
        let put = match (space, *held) {
            (Some(space), Held::Nowhere) => assembly.put(space, at, None),
            (Some(space), Held::InTail) => assembly.put(space, at, Some(take_contents(&mut tail)?)),
            (Some(Space::Disk(disk)), Held::InSlot { number, sum }) => {
                let slot = borrowed.adopt((number, sum));
                let adopted = assembly.machine().adopt(disk, at, place.hash, slot);
                adopted.map_err(GuestError::from)
            }
            _ => return Err(invalid("a block of no space")),
        };
        if put.is_err() {
            return Ok(put);
        }
    }
    Ok(Ok(()))
}
