//! Defines the parts of `/v1/node` that the command-line tools read.

use quorate_api::Status;
use serde::{Deserialize, Serialize};

use super::members::Member;
use super::policy::PolicyView;

/// A node's local view, which is available without a leader.
#[derive(Clone, Debug, Deserialize)]
pub struct Node {
    /// The node's name.
    pub id: String,
    /// The node's address for Redis clients.
    pub addr: String,
    /// The members that the node knows.
    pub members: Vec<Member>,
    /// The member policy, if there is one.
    pub policy: Option<PolicyView>,
    /// The node's snapshots.
    pub snapshot: Snapshot,
    /// The databases that contain keys.
    pub databases: Vec<Database>,
}

/// The snapshots of a node.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Snapshot {
    /// The log index of the newest snapshot.
    pub index: u64,
    /// The size of the newest snapshot.
    pub bytes: u64,
    /// The number of snapshots that the node has created.
    pub made: u64,
    /// The number of snapshots that the node has received.
    pub installed: u64,
    /// The snapshot that the node is receiving.
    pub arriving: Option<TransferProgress>,
}

impl From<&Status> for Snapshot {
    fn from(status: &Status) -> Self {
        Self {
            index: status.snapshot_index,
            bytes: status.snapshot_bytes,
            made: status.snapshots_made,
            installed: status.snapshots_installed,
            arriving: status
                .snapshot_arriving
                .map(|(bytes, total)| TransferProgress { bytes, total }),
        }
    }
}

/// The progress of a snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct TransferProgress {
    /// The bytes received so far.
    pub bytes: u64,
    /// The size of the snapshot, if the sender has announced it.
    pub total: Option<u64>,
}

/// The key counts of one database.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Database {
    /// The database number.
    pub db: u8,
    /// The number of keys.
    pub keys: u64,
    /// The number of keys that have an expiry time.
    pub expires: u64,
}
