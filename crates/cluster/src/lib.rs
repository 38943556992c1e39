//! Defines the model of a cluster that the server and the command-line tools share.
//!
//! The crate performs no I/O. The HTTP front-end and the tools fetch the inputs, and call the same
//! functions, so they can't disagree about a cluster.

pub mod content;
pub mod doctor;
pub mod documents;
pub mod plan;

/// The caution that the doctor, the shard plan and the confirmation of a split all show.
pub const NEVER_MERGED: &str = "A split can't be undone while the cluster runs: live shards are \
    never merged. The only way back is a new cluster from `quorate backup restore --unsharded`.";
