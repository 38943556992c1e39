//! Quorate: a distributed, fault-tolerant, durable, linearizable key-value store, inside of your
//! program.
//!
//! A [`Node`] is one member of a cluster, on a thread of its own. A [`Store`] is a handle for any
//! thread and any async runtime; [`blocking::Store`] is for code without one.
//!
//! ```
//! # quorate::blocking::run(async {
//! use quorate::{Builder, Network};
//!
//! // Three nodes in one process, without ports. Between machines: `.data_dir(..)`, `.listen("host:port")`
//! // and `.join(["host:port"])` in place of `.network(..)`.
//! let network = Network::new();
//! let n1 = Builder::new("n1").network(&network).bootstrap().start().await?;
//! let n2 = Builder::new("n2").network(&network).join(["n1"]).start().await?;
//! let n3 = Builder::new("n3").network(&network).join(["n1"]).start().await?;
//!
//! n2.store().set("greeting", "hello").await?;
//! assert_eq!(n3.store().get("greeting").await?.as_deref(), Some(&b"hello"[..]));
//! assert_eq!(n1.store().increment("visits", 1).await?, 1);
//! # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
//! ```
//!
//! # What a call promises
//!
//! A call returns when it is done; there is nothing else to wait for. A write has then taken effect
//! on a majority, exactly once, and durably if nodes have a directory. If something goes wrong on
//! the way (a leader dies, an answer is lost), the write is repeated with the same name, which the
//! cluster recognises. A read is linearizable unless [`Store::consistency`] says otherwise. Any
//! other problem is an [`Error`], and its [`ErrorKind`] tells what to do. `docs/use/library.md` is
//! the guide, `docs/concepts/promises.md` the fine print, `examples/` has a lock, a leader election
//! and a job queue, [`testkit`] clusters for your tests.
//!
//! # Threads
//!
//! Each node has one thread with a tokio `current_thread` runtime, and a few more for disk work.
//! Handles send messages to it. Futures of this crate do not need a runtime, and never block.
//!
//! # Without a thread
//!
//! The binary `quorate` runs a [`Server`] in an executor of its own. Your program can do the same:
//! see there.

pub mod address;
mod audit;
pub mod blocking;
mod builder;
mod busy_threshold;
mod channels;
mod end;
mod errand;
mod error;
mod etcd;
#[doc(hidden)]
pub mod guard;
mod keep_alive;
mod kv;
mod listen;
mod max_memory;
mod member;
mod members;
mod node;
mod pacer;
mod places;
#[doc(hidden)]
mod plan;
mod scan;
mod server;
mod store;
pub mod testkit;
#[cfg(test)]
mod tests;
mod transaction;
pub mod versioned;
mod warnings;

pub use audit::AuditLog;
pub use builder::{Builder, Engine};
pub use bytes::Bytes;
pub use channels::{Message, Subscription};
pub use error::{Error, ErrorKind, OpenError};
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
    Config as NodeConfig, Entrance, FORMATS, Formats, IdentityError, JoinMode, Pace, Secret,
    StartError,
};
pub use quorate_offline::recover;
pub use quorate_tls as tls;
pub use scan::Scan;
pub use server::{End, ServeError, Server, ServerConfig};
pub use store::Store;
pub use transaction::{Transaction, Watched};
