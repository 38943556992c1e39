//! The versioned keys, on both engines.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    reason = "test code outside of test functions"
)]

mod bounds;
mod cases;
mod model;
mod node;
mod random;
