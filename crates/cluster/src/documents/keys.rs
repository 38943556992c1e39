//! Defines the parts of `/v1/keys` and `/v1/commands` with which the tools measure a set of keys.

use serde::Deserialize;

use super::binary::JsonBytes;

/// One page of key names, in byte order.
#[derive(Clone, Debug, Deserialize)]
pub struct KeyPage {
    /// The keys.
    pub keys: Vec<ListedKey>,
    /// The key after which the next page starts, unless this is the last page.
    pub next: Option<JsonBytes>,
}

/// An element of a [`KeyPage`].
#[derive(Clone, Debug, Deserialize)]
pub struct ListedKey {
    /// The key's name.
    pub key: JsonBytes,
}

/// The replies to several `MEMORY USAGE` commands.
#[derive(Clone, Debug, Deserialize)]
pub struct MemoryUsages {
    /// One reply for each command.
    pub replies: Vec<MemoryUsage>,
}

/// The reply to `MEMORY USAGE`.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub enum MemoryUsage {
    /// The estimated size of the key, or `None` if the key does not exist.
    Bytes(Option<u64>),
    /// The command has failed.
    Failed {
        /// The error reply.
        error: String,
    },
}
