//! Creates and transfers snapshots, and checks and compacts the stored data.

pub(crate) mod defragmentation;
pub(crate) mod jobs;
pub(crate) mod scrub;
pub mod snapshots;
