//! Embeds Quorate, a distributed, fault-tolerant, durable and linearizable key-value store, in your
//! application.
//!
//! Use a [`Builder`] to start a [`Node`], which is a cluster member that runs on a dedicated
//! thread. Read and write keys through a [`Store`], a handle that works on any thread and with any
//! async runtime. Applications without a runtime use [`blocking::Store`]. A sharded cluster does
//! not support embedded nodes.
//!
//! ```
//! # quorate::blocking::run(async {
//! use quorate::{Builder, Network};
//!
//! // Three nodes on an in-process network. Nodes on separate hosts use `.data_dir(..)`,
//! // `.listen("host:port")` and `.join(["host:port"])` instead.
//! let network = Network::new();
//! let n1 = Builder::new("n1").in_memory().network(&network).bootstrap().start().await?;
//! let n2 = Builder::new("n2").in_memory().network(&network).join(["n1"]).start().await?;
//! let n3 = Builder::new("n3").in_memory().network(&network).join(["n1"]).start().await?;
//!
//! n2.store().set("greeting", "hello").await?;
//! assert_eq!(n3.store().get("greeting").await?.as_deref(), Some(&b"hello"[..]));
//! assert_eq!(n1.store().increment("visits", 1).await?, 1);
//! # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
//! ```
//!
//! `docs/use/library.md` is the user guide. The `examples/` directory includes a lock, a leader
//! election and a job queue, and [`testkit`] provides in-process clusters for your tests.
//!
//! # Guarantees
//!
//! When a write returns successfully, a majority of the voters has stored it, and it has taken
//! effect exactly once. The write is durable if the nodes have data directories. If the leader
//! fails or a reply is lost, the library retries the write with the same idempotency key, so that
//! the cluster can detect a duplicate. Reads are linearizable unless you select another level with
//! [`Store::consistency`].
//!
//! A failed operation returns an [`Error`], whose [`ErrorKind`] indicates how to handle the
//! failure. `docs/start/guarantees.md` describes the guarantees in detail.
//!
//! # Threads
//!
//! Each node runs a tokio `current_thread` runtime on its own thread, and uses a few worker threads
//! for disk I/O. Handles send their requests to the node's thread over a channel. The futures of
//! this crate do not require a runtime and never block.
//!
//! # Running a node on your own executor
//!
//! To run a node on the current thread, as the `quorate` binary does, use [`Server`] instead of
//! [`Builder`].

#[doc(hidden)]
pub mod address;
pub mod api;
mod audit;
mod backup;
pub mod blocking;
mod builder;
mod channels;
mod collections;
mod delivery;
mod end;
pub mod env;
mod error;
mod etcd;
mod front_threads;
#[doc(hidden)]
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
pub use quorate_api::{Consistency, MemberPolicy, Reply, ReplyError, Status};
pub use quorate_env::Env;
pub use quorate_env::local::{MemoryDisk, Network};
pub use quorate_env::mux::Protocol;
pub use quorate_node::{
    Config as NodeConfig, Entrance, FORMATS, Formats, IdentityError, JoinMode, Pace, Secret,
    StartError,
};
pub use quorate_offline::recover;
pub use quorate_tls as tls;
pub use reply::FromReply;
pub use scan::Scan;
pub use server::{End, ServeError, Server, ServerConfig};
pub use store::Store;
pub use stream::ResultStream;
pub use transaction::{Transaction, Watched};
