//! Assembles a node with its listeners and protocol servers, and implements the library's handles.
//!
//! Applications use the package `quorate`, whose `src/lib.rs` lists the public items. The other
//! items of this crate are for the binary and the simulator.

pub mod address;
mod advice;
mod audit;
mod backup;
pub mod blocking;
mod builder;
mod channels;
mod collections;
mod delivery;
mod end;
mod error;
mod etcd;
mod front_threads;
pub mod guard;
mod keep_alive;
mod kv;
mod listen;
mod live_settings;
mod member;
mod members;
mod node;
mod pacer;
mod places;
mod plan;
mod reply;
mod requests;
mod scan;
mod server;
mod store;
mod stream;
pub mod testkit;
#[cfg(test)]
mod tests;
mod transaction;
pub mod versioned;
mod voters;
mod warnings;

pub use audit::AuditLog;
pub use builder::{Builder, Engine};
pub use bytes::Bytes;
pub use channels::{Message, Subscription};
pub use error::{BackupError, Error, ErrorKind, OpenError};
pub use kv::{Entry, Expected, Put, Revision, Swap};
pub use listen::Listen;
pub use node::Node;
pub use quorate_api as api;
pub use quorate_api::{Consistency, MemberPolicy, Reply, ReplyError, Status};
pub use quorate_env as env;
pub use quorate_env::Env;
pub use quorate_env::local::{MemoryDisk, Network};
pub use quorate_env::mux::Protocol;
pub use quorate_node::{
    Config as NodeConfig, FORMATS, Formats, IdentityError, JoinMode, Pace, Secret, StartError,
};
pub use quorate_offline::recover;
pub use quorate_tls as tls;
pub use reply::FromReply;
pub use scan::Scan;
pub use server::{End, ServeError, Server, ServerConfig};
pub use store::Store;
pub use stream::ResultStream;
pub use transaction::{Transaction, Watched};
