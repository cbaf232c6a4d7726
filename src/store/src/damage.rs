//! Checks whether a checkpoint is complete, without loading a guest from it. So this works for any guest, without the
//! guest's files.

use quorate_protocol::log::{Index, LogError};

use crate::checkpoints::{Place, Store, description, space_of};
use crate::transfer::{Page, Pages, Stopped, Whole, transfer};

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
        return Ok(Some(what.to_string()));
    }
    let unknown = |place: &Place| {
        format!(
            "block {} of space {}: there is no such memory or disk",
            place.number, place.space
        )
    };
    let check = |page: Page| match page.iter().find(|(place, _)| space_of(place.space).is_none()) {
        Some((place, _)) => Err(unknown(place)),
        None => Ok(()),
    };
    match transfer(Whole::new(store, index), &mut Pages::new(check)).await {
        Err(Stopped::Source(error)) => Err(error),
        Err(Stopped::Damaged(what) | Stopped::Target(what)) => Ok(Some(what)),
        Ok(()) | Err(Stopped::Contended) => Ok(None),
    }
}
