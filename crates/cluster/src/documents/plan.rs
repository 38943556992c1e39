//! Defines the response of `/v1/cluster/shards/plan`.

use serde::{Deserialize, Serialize};

use super::prefix::Prefixes;

/// The result of watching the traffic of all nodes.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Plan {
    /// The requested duration of the watch.
    pub watch_ms: u64,
    /// The busiest groups of keys, in descending order. Empty if the request only asked to check
    /// one specific split.
    pub groups: Vec<Group>,
    /// Requests that would fail after the split.
    pub broken: Vec<IncompatibleRequest>,
    /// The nodes whose traffic is missing. If there are any, no group has a proposed `command`.
    pub unwatched: Vec<UnobservedNode>,
    /// Sentences for the operator.
    pub warnings: Vec<String>,
}

/// Prefixes that belong in one namespace.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Group {
    /// The prefixes.
    pub prefixes: Prefixes,
    /// The prefixes as text.
    pub text: String,
    /// The number of requests during the watch.
    pub requests: u64,
    /// How many of those requests were writes.
    pub writes: u64,
    /// Some of the clients that sent the requests.
    pub clients: Vec<Client>,
    /// The CLI command that moves the group to its own shards. It assumes that the earlier groups'
    /// commands have run.
    pub command: Option<String>,
    /// Why no command is proposed for the group, or why the command does not spread a cache over
    /// several shards.
    pub note: Option<String>,
}

/// A client. All fields are printable ASCII.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Client {
    /// The client's `host:port`.
    pub addr: String,
    /// The name from CLIENT SETNAME.
    pub name: String,
    /// The ACL user.
    pub user: String,
    /// The library from CLIENT SETINFO.
    pub library: String,
    /// All of these fields as one line.
    pub text: String,
}

/// A request that a split would break.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct IncompatibleRequest {
    /// The request's sender, if known.
    pub client: Option<Client>,
    /// The command, transaction or script.
    pub command: String,
    /// The keys that conflict.
    pub keys: Vec<String>,
    /// All of these fields as one sentence.
    pub text: String,
}

/// A node whose traffic could not be watched.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct UnobservedNode {
    /// The node's name.
    pub node: String,
    /// The cause.
    pub reason: String,
}
