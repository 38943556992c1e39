//! This crate defines the requests that a protocol front-end can send to a node, and the responses
//! that it receives.
//!
//! Commands, replies, errors, limits and the command table are plain data. [`Api`] and [`Session`]
//! are the only interfaces between the front-ends (the `resp`, `http` and `etcd` crates) and a
//! member (the `node` crate).

pub mod acl;
pub mod address;
pub mod admin;
pub mod alarm;
pub mod api;
pub mod args;
pub mod audit;
pub mod backup;
pub mod buffers;
pub mod call;
pub mod channels;
pub mod command;
#[doc(hidden)]
pub mod counters;
pub mod delivery;
pub mod double;
pub mod duration;
#[doc(hidden)]
pub mod encoded;
pub mod error;
pub mod event;
pub mod eviction;
pub mod figures;
pub mod functions;
pub mod glob;
pub mod growth;
pub mod handle;
mod histogram;
pub mod key_events;
mod kind;
pub mod limits;
pub mod load;
pub mod log;
pub mod name;
pub mod namespace;
pub mod placement;
pub mod policy;
pub mod prefix;
pub mod quota;
pub mod reply;
pub mod retry;
pub mod scope;
pub mod search;
pub mod settings;
pub mod shards;
pub mod size;
pub mod slot;
pub mod status;
pub mod stream_fields;
#[doc(hidden)]
pub mod stub;
pub mod token;
pub mod topology;
pub mod tracking;
pub mod traffic;
pub mod versioned;

pub use admin::{AdminReply, AdminRequest, Place, QuorumCheck};
pub use api::{Answer, Api, Session};
pub use args::{Args, OwnedArgs, Span};
pub use backup::Backup;
pub use call::{Call, Consistency, Idempotency, OwnedCall, Transaction, Watch};
pub use channels::{Channels, Delivery, Message, Subscriber, Topic, TopicCounts, TopicKind};
pub use command::{CommandId, Spec};
pub use double::double;
pub use error::Error;
pub use event::{Event, EventKind, EventPlace};
pub use eviction::{EvictionOrder, EvictionPolicy, EvictionSettings};
pub use figures::Figures;
pub use handle::{Handle, Request};
pub use histogram::Histogram;
pub use key_events::KeyEvents;
pub use kind::Kind;
pub use policy::MemberPolicy;
pub use reply::{ErrorCode, Reply, ReplyError};
pub use status::Status;
pub use topology::Topology;
