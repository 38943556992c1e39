//! Defines the model of a cluster that the server and the command-line tools share.
//!
//! The crate performs no I/O. The HTTP front-end and the tools fetch the inputs, and call the same
//! functions, so they can't disagree about a cluster.

pub mod content;
pub mod doctor;
pub mod documents;
pub mod plan;
