//! Sharding: runs a node's members of the shards, and routes commands to the shards
//! (`docs/design/shards.md`).
//!
//! Each shard is an independent Raft group. Another Raft group, the root group, stores the shard
//! layout and cluster-wide data such as users. A [`Member`] runs one member of a shard on a
//! dedicated thread. The [`ShardHost`] starts these members next to the node's member of the root
//! group, and reconciles them with the root group's state. The protocol front-ends submit commands
//! to the [`Router`], which forwards each command to the group that owns its data.
//!
//! An unsharded cluster uses only [`SessionFactory`], which passes every command to the root group.

mod fields;
mod machine;
mod member;
mod router;

pub use machine::ShardHost;
pub use member::Member;
pub use router::{IoThreadRouter, MainThreadHandle, Router, SessionFactory};

/// Fuzzing entry point: runs every decoder of this crate on `bytes`, as if a peer had sent them. No
/// decoder may panic, or allocate much more memory than the size of the input.
pub fn decode_everything(bytes: &[u8]) {
    let bytes = bytes::Bytes::copy_from_slice(bytes);
    machine::requests::codec::decode_everything(&bytes);
    router::remote::request_codec::decode_everything(&bytes);
    router::remote::event_codec::decode_everything(&bytes);
}
