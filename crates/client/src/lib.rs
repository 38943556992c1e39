//! Connects the commands of the `quorate` binary to a cluster, and displays replies and progress.
//!
//! [`FailoverList`] selects the node. [`redis::Cluster`] and [`http::Cluster`] add authentication,
//! and retry a request on another node when that is safe. Error messages refer to the binary's
//! flags.

pub mod advice;
pub mod cause;
pub mod encoding;
pub mod halt;
pub mod http;
mod login;
pub mod members;
mod nodes;
pub mod progress;
pub mod redis;
pub mod report;
pub mod shown;

pub use login::Login;
pub use nodes::{Attempt, FailoverList};
pub use quorate_cluster::content;
