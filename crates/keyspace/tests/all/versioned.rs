//! The versioned keys, on both engines.

mod bounds;
mod cases;
mod model;
mod node;
mod random;
