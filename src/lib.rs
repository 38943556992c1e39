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
//!
//! # Features
//!
//! The default feature `cli` builds the `quorate` binary, which the library does not need.

// Every item in this file is a promise to users, so add only what an application needs.

#[doc(inline)]
pub use quorate_embed::api::ErrorCode;
#[doc(inline)]
pub use quorate_embed::api::alarm::{Alarm, AlarmKind};
#[doc(inline)]
pub use quorate_embed::api::status::{MemberStatus, Role, Wish};
#[doc(inline)]
pub use quorate_embed::{
    AuditLog, BackupError, Builder, Bytes, Consistency, End, Engine, Entry, Env, Error, ErrorKind,
    Expected, FromReply, IdentityError, JoinMode, Listen, MemberPolicy, MemoryDisk, Message,
    Network, Node, NodeConfig, OpenError, Pace, Protocol, Put, Reply, ReplyError, ResultStream,
    Revision, Scan, Secret, ServeError, Server, ServerConfig, StartError, Status, Store,
    Subscription, Swap, Transaction, Watched, blocking, testkit, versioned,
};

/// The requests of an application that runs a [`Server`].
pub mod api {
    #[doc(inline)]
    pub use quorate_embed::api::{Api, Error, Handle, OwnedCall, Session};
}

/// The operating system services on which a [`Server`] runs.
pub mod env {
    /// The services of the real operating system.
    pub mod real {
        #[doc(inline)]
        pub use quorate_embed::env::real::{env, run, thread};
    }
}

/// Creates a new cluster from the data directory of a stopped node, after the loss of a majority.
pub mod recover {
    #[doc(inline)]
    pub use quorate_embed::recover::{
        NewCluster, RecoverError, Step, Survivor, look, recover, take_over,
    };
}

/// The settings for [`Builder::tls`] and [`Builder::member_certificates`].
pub mod tls {
    #[doc(inline)]
    pub use quorate_embed::tls::{
        Clients, Files, MemberFiles, Pair, Plain, Renewal, Tls, UserField,
    };
}

/// Runs the examples of the user guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../docs/use/library.md")]
struct Guide;

/// Runs the example of the README as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
