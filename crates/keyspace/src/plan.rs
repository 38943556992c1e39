//! Analyzes commands and data so that the node can plan work before applying it, for example to
//! estimate memory or to select keys for eviction. These modules never modify the state.

pub(crate) mod blocking;
pub(crate) mod expect;
mod halves;
pub(crate) mod memory_bound;
pub(crate) mod repeated;
pub(crate) mod staging;
pub(crate) mod victims;
