//! Defines the messages of etcd's Lock and Election services.

use bytes::Bytes;

use super::{KeyValue, ResponseHeader, messages};

messages! {
    /// Waits for a lock, which is then held as long as the lease lasts.
    LockRequest {
        1 name: Bytes,
        2 lease: i64,
    }

    /// The key that exists while the lock is held.
    LockResponse {
        1 header: Option<ResponseHeader>,
        2 key: Bytes,
    }

    /// Releases a lock.
    UnlockRequest {
        1 key: Bytes,
    }

    /// Waits to become the leader of an election.
    CampaignRequest {
        1 name: Bytes,
        2 lease: i64,
        3 value: Bytes,
    }

    /// Identifies the leader of an election, and proves its leadership in later requests.
    LeaderKey {
        1 name: Bytes,
        2 key: Bytes,
        3 rev: i64,
        4 lease: i64,
    }

    /// Confirms that the caller has won the election.
    CampaignResponse {
        1 header: Option<ResponseHeader>,
        2 leader: Option<LeaderKey>,
    }

    /// Asks for the leader of an election.
    LeaderRequest {
        1 name: Bytes,
    }

    /// The leader's key, with its value.
    LeaderResponse {
        1 header: Option<ResponseHeader>,
        2 kv: Option<KeyValue>,
    }

    /// Changes the leader's value.
    ProclaimRequest {
        1 leader: Option<LeaderKey>,
        2 value: Bytes,
    }

    /// Resigns the leadership of an election.
    ResignRequest {
        1 leader: Option<LeaderKey>,
    }
}
