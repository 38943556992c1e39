//! What the node works out about commands before they are applied. Nothing here changes the state.

pub(crate) mod blocking;
pub(crate) mod expect;
mod halves;
pub(crate) mod memory_bound;
pub(crate) mod repeated;
pub(crate) mod staging;
pub(crate) mod victims;
