//! Keeps strangers out of a cluster that has a password for clients, but no cluster secret.
//!
//! The hash of the password then takes the role of the secret. Members can have different
//! passwords during a rotation, and nodes of 0.6.0 prove none, so a member may instead identify
//! itself by the random ID of a data directory. A node never shows that ID to a stranger.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Hello, NodeInfo, PeerAdmissionPolicy};

/// The reason with which a node refuses a connection from a stranger.
pub(super) const UNKNOWN_DIALLER: &str = "the peer admits only nodes that know its password: start \
    this node with the current password of the user default, or give all nodes the same cluster \
    secret";
/// The reason with which a node refuses a stranger that it has connected to.
pub(super) const UNKNOWN_ACCEPTOR: &str = "the peer does not know this node's password: give both \
    nodes the same password or cluster secret, and upgrade the peer if it runs 0.6.0";

/// The hashes of the passwords that admit a node to the cluster. Clones share their content,
/// because the passwords can change while the node runs.
#[derive(Clone, Default)]
pub struct Passwords(Arc<Mutex<Option<Vec<String>>>>);

impl std::fmt::Debug for Passwords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Passwords(..)")
    }
}

impl Passwords {
    /// Replaces the hashes. This node proves the first one to other nodes. `None` admits every
    /// node, and an empty list admits only the existing members.
    pub fn set(&self, digests: Option<Vec<String>>) {
        *self.digests() = digests;
    }

    pub(super) fn digests(&self) -> MutexGuard<'_, Option<Vec<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns true if `hello` contains the ID of this node's or another member's data directory.
pub(super) fn is_from_member(admission: &dyn PeerAdmissionPolicy, hello: &Hello) -> bool {
    let names_us = hello.to_instance != 0 && hello.to_instance == admission.info().instance;
    names_us || admission.is_member(&hello.info)
}

/// Returns true if the node that has answered `hello` with `info` is no new acquaintance: `hello`
/// was sent to a member's address, or the node is in the sender's cluster.
pub(super) fn is_answered_by_member(hello: &Hello, info: &NodeInfo) -> bool {
    hello.to.0 != 0 || (info.cluster.0 != 0 && info.cluster == hello.info.cluster)
}
