//! Defines the JSON documents of `/v1/cluster`. The server serializes these types, and the
//! command-line tools deserialize them. `crates/http/HTTP.md` describes them for users.
//!
//! A tool must be able to read the previous release. A newer field is therefore an `Option` or has
//! a default, and unknown fields are ignored. Any other missing field is an error.

pub mod binary;
pub mod changes;
pub mod keys;
pub mod members;
pub mod memory;
pub mod node;
pub mod plan;
pub mod policy;
pub mod prefix;
pub mod shards;
