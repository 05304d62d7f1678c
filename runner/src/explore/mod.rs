//! Exploration: the tree of timelines that a scenario can take, searched for those that violate a property.
//!
//! A timeline is forked at a moment and goes on by other decisions for a stretch; then it is judged, and
//! its end is kept if it shows something new. `search` decides all that and knows no machines, `ground` has
//! them. What is found is written as a scenario of its own, which anyone can run again.

pub mod arm;
pub mod assertions;
mod cell;
pub mod ground;
pub mod minimize;
pub mod saved;
pub mod search;
mod shares;
pub mod summary;
mod toward;
pub mod tree;
pub mod trials;
pub mod written;

use ground::{Ground, Stop, Trouble};
use search::Search;

/// Goes on with a search for one more round.
///
/// # Errors
/// If a world failed or `stop` said so. The search is then as it was before the round.
pub fn round(search: &mut Search, ground: &mut Ground<'_>, stop: Stop<'_>) -> Result<(), Trouble> {
    let mut next = search.clone();
    let branches = next.plan();
    let shown = ground.walk(&next.tree, &branches, stop)?;
    let kept = next.admit(&branches, &shown);
    ground.keep(&kept, &next.in_use());
    *search = next;
    Ok(())
}
