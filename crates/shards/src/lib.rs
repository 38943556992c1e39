//! A machine of a cluster with shards: its members, and the way of commands to them
//! (`docs/decisions/0070`).
//!
//! A shard is a whole Raft group, and each [`Member`] is an ordinary node on a thread of its own.
//! The [`Machine`] starts them beside the root's node, and keeps them in step with it. The
//! [`Router`] takes that node's place for the front-ends. Without shards, none of this exists.

mod fields;
mod machine;
mod member;
mod router;

pub use machine::Machine;
pub use member::Member;
pub use router::{Clients, Router};

/// For fuzzers: gives bytes from another machine to every decoder of this crate. None may panic,
/// or allocate much more than it was given.
pub fn decode_everything(bytes: &[u8]) {
    let bytes = bytes::Bytes::copy_from_slice(bytes);
    machine::requests::codec::decode_everything(&bytes);
    router::remote::request_codec::decode_everything(&bytes);
    router::remote::event_codec::decode_everything(&bytes);
}
