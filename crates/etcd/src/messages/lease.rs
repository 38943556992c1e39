//! Defines the messages of etcd's Lease service.

use bytes::Bytes;

use super::{ResponseHeader, messages};

messages! {
    /// Asks for a lease. With the id 0 the server chooses one.
    LeaseGrantRequest {
        1 ttl as "TTL": i64,
        2 id as "ID": i64,
    }

    /// A granted or renewed lease, and its TTL in seconds. After a renewal, a TTL of 0 means that
    /// the lease no longer exists.
    LeaseResponse {
        1 header: Option<ResponseHeader>,
        2 id as "ID": i64,
        3 ttl as "TTL": i64,
    }

    /// Names a lease: to revoke it, to renew it, or in a list.
    LeaseId {
        1 id as "ID": i64,
    }

    /// Requests the remaining TTL of a lease.
    LeaseTimeToLiveRequest {
        1 id as "ID": i64,
        2 keys: bool,
    }

    /// The remaining TTL of a lease in seconds, or -1 if the lease does not exist.
    LeaseTimeToLiveResponse {
        1 header: Option<ResponseHeader>,
        2 id as "ID": i64,
        3 ttl as "TTL": i64,
        4 granted_ttl as "grantedTTL": i64,
        5 keys: Vec<Bytes>,
    }

    /// All leases.
    LeaseLeasesResponse {
        1 header: Option<ResponseHeader>,
        2 leases: Vec<LeaseId>,
    }
}
