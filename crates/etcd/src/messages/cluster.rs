//! Defines the messages of etcd's Cluster and Maintenance services, and of the gRPC health check.

use bytes::Bytes;

use super::{ResponseHeader, enumerations, messages};

enumerations! {
    /// What to do with alarms.
    AlarmAction { 0 GET, 1 ACTIVATE, 2 DEACTIVATE, }
    /// What an alarm is about.
    AlarmType { 0 NONE, 1 NOSPACE, 2 CORRUPT, }
    /// Whether clients should use a node.
    ServingStatus { 0 UNKNOWN, 1 SERVING, 2 NOT_SERVING, }
}

messages! {
    /// A member of the cluster.
    Member {
        1 id as "ID": u64,
        2 name: String,
        3 peer_urls as "peerURLs": Vec<String>,
        4 client_urls as "clientURLs": Vec<String>,
        5 is_learner as "isLearner": bool,
    }

    /// Asks for the members.
    MemberListRequest {
        1 linearizable: bool,
    }

    /// All members.
    MemberListResponse {
        1 header: Option<ResponseHeader>,
        2 members: Vec<Member>,
    }

    /// Lists, raises or clears alarms.
    AlarmRequest {
        1 action: AlarmAction,
        2 member_id as "memberID": u64,
        3 alarm: AlarmType,
    }

    /// An alarm of one member.
    AlarmMember {
        1 member_id as "memberID": u64,
        2 alarm: AlarmType,
    }

    /// The alarms.
    AlarmResponse {
        1 header: Option<ResponseHeader>,
        2 alarms: Vec<AlarmMember>,
    }

    /// Whether the cluster is being downgraded. `etcdctl` expects this field in every status.
    DowngradeInfo {
        1 enabled: bool,
        2 target_version as "targetVersion": String,
    }

    /// A member's view of itself.
    StatusResponse {
        1 header: Option<ResponseHeader>,
        2 version: String,
        3 db_size as "dbSize": i64,
        4 leader: u64,
        5 raft_index as "raftIndex": u64,
        6 raft_term as "raftTerm": u64,
        7 raft_applied_index as "raftAppliedIndex": u64,
        8 errors: Vec<String>,
        9 db_size_in_use as "dbSizeInUse": i64,
        10 is_learner as "isLearner": bool,
        11 storage_version as "storageVersion": String,
        12 db_size_quota as "dbSizeQuota": i64,
        13 downgrade_info as "downgradeInfo": Option<DowngradeInfo>,
    }

    /// Requests a checksum of the keys at a revision. Revision 0 means the current revision.
    HashRequest {
        1 revision: i64,
    }

    /// A checksum of the keys at a revision.
    HashResponse {
        1 header: Option<ResponseHeader>,
        2 hash: u32,
        3 compact_revision: i64,
        4 hash_revision: i64,
    }

    /// A part of a backup.
    SnapshotResponse {
        1 header: Option<ResponseHeader>,
        2 remaining_bytes: u64,
        3 blob: Bytes,
        4 version: String,
    }

    /// Transfers leadership.
    MoveLeaderRequest {
        1 target_id as "targetID": u64,
    }

    /// The response to gRPC's standard health check.
    HealthCheckResponse {
        1 status: ServingStatus,
    }
}
