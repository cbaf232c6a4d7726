//! Checks whether a checkpoint is complete, without loading a guest from it. So this works for any guest, without the
//! guest's files.

use quorate_protocol::log::{Index, LogError};

use crate::checkpoints::{Store, contents, description, space_of};

/// Blocks read at once: some 4 MiB.
const BLOCKS_AT_ONCE: u32 = 1024;

/// Looks for damage in the agreed checkpoint at `index`: in its description, or the first block whose contents are missing
/// or wrong. Only `load::at` can tell whether it is the state that the nodes had.
///
/// # Errors
/// The database.
pub async fn damage(store: &impl Store, index: Index) -> Result<Option<String>, LogError> {
    let Some(header) = store.header(index).await? else {
        return Ok(Some("it is gone".into()));
    };
    if let Err(what) = description(&header) {
        return Ok(Some(what));
    }
    let mut after = None;
    loop {
        let blocks = store.blocks(index, after, BLOCKS_AT_ONCE).await?;
        let Some(last) = blocks.last() else { return Ok(None) };
        after = Some((last.place.space, last.place.number));
        for block in &blocks {
            let place = block.place;
            let known = space_of(place.space)
                .map(|_| ())
                .ok_or_else(|| "there is no such memory or disk".to_owned());
            if let Err(what) = known.and_then(|()| contents(block).map(drop)) {
                return Ok(Some(format!("block {} of space {}: {what}", place.number, place.space)));
            }
        }
    }
}
