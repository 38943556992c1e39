//! Implements etcd's v3 API: a gRPC server, the JSON gateway, and a small client
//! (`docs/design/etcd.md`).
//!
//! Both the gRPC server and the gateway create a [`call::Call`], whose messages the `services`
//! module translates into [`quorate_api::versioned`] requests. This crate is independent of storage
//! and consensus, and has no runtime or clock of its own.

mod call;
mod client;
pub mod frame;
pub mod gateway;
mod grpc;
mod login;
pub mod messages;
mod method;
mod peer;
mod refusals;
mod server;
mod services;
mod stats;
mod status;
mod wire;

pub use client::{Client, Receiver, Sender};
pub use grpc::serve;
pub use method::Method;
pub use peer::ClientInfo;
pub use server::{Options, Server};
pub use status::{Code, Status};
pub use wire::Format;

/// The etcd version that a node reports. Clients use it to choose features, and Patroni can't parse
/// a version with a suffix.
pub const ETCD_VERSION: &str = "3.6.5";
/// The cluster version that a node reports. As in etcd, its patch level is 0.
const ETCD_CLUSTER_VERSION: &str = "3.6.0";

/// The ALPN protocol that a gRPC client requests in its TLS handshake.
pub const ALPN: &[u8] = b"h2";
