//! How the commands of the binary reach a cluster, and what they show meanwhile.
//!
//! [`Nodes`] chooses the node. [`redis::Cluster`] and [`http::Cluster`] add the login, and know
//! when a request may be repeated. Messages name the flags of the binary.

pub mod advice;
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
pub use nodes::{Nodes, Visit};
