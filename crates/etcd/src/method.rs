//! Lists etcd's methods, and maps gRPC and JSON gateway paths to them.

use crate::status::{Code, Status};

macro_rules! methods {
    ($($name:ident $grpc:literal $($json:literal)*;)*) => {
        /// A method that Quorate serves.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Method {$(
            #[doc = concat!("`", $grpc, "`")]
            $name,
        )*}

        impl Method {
            /// All methods that Quorate serves.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the method's gRPC path.
            pub fn path(self) -> &'static str {
                match self {
                    $(Self::$name => $grpc,)*
                }
            }

            /// Returns the method's paths in the JSON gateway, relative to `/v3/`.
            pub fn json_paths(self) -> &'static [&'static str] {
                match self {
                    $(Self::$name => &[$($json),*],)*
                }
            }
        }
    };
}

methods! {
    Range "/etcdserverpb.KV/Range" "kv/range";
    Put "/etcdserverpb.KV/Put" "kv/put";
    Txn "/etcdserverpb.KV/Txn" "kv/txn";
    DeleteRange "/etcdserverpb.KV/DeleteRange" "kv/deleterange";
    Compact "/etcdserverpb.KV/Compact" "kv/compaction";
    Watch "/etcdserverpb.Watch/Watch" "watch";
    LeaseGrant "/etcdserverpb.Lease/LeaseGrant" "lease/grant";
    LeaseRevoke "/etcdserverpb.Lease/LeaseRevoke" "lease/revoke" "kv/lease/revoke";
    LeaseKeepAlive "/etcdserverpb.Lease/LeaseKeepAlive" "lease/keepalive";
    LeaseTimeToLive "/etcdserverpb.Lease/LeaseTimeToLive" "lease/timetolive" "kv/lease/timetolive";
    LeaseLeases "/etcdserverpb.Lease/LeaseLeases" "lease/leases" "kv/lease/leases";
    MemberList "/etcdserverpb.Cluster/MemberList" "cluster/member/list";
    Status "/etcdserverpb.Maintenance/Status" "maintenance/status";
    Alarm "/etcdserverpb.Maintenance/Alarm" "maintenance/alarm";
    Defragment "/etcdserverpb.Maintenance/Defragment" "maintenance/defragment";
    Hash "/etcdserverpb.Maintenance/Hash" "maintenance/hash";
    HashKv "/etcdserverpb.Maintenance/HashKV" "maintenance/hashkv";
    Snapshot "/etcdserverpb.Maintenance/Snapshot" "maintenance/snapshot";
    MoveLeader "/etcdserverpb.Maintenance/MoveLeader" "maintenance/transfer-leadership";
    Authenticate "/etcdserverpb.Auth/Authenticate" "auth/authenticate";
    AuthStatus "/etcdserverpb.Auth/AuthStatus" "auth/status";
    AuthEnable "/etcdserverpb.Auth/AuthEnable" "auth/enable";
    AuthDisable "/etcdserverpb.Auth/AuthDisable" "auth/disable";
    UserAdd "/etcdserverpb.Auth/UserAdd" "auth/user/add";
    UserGet "/etcdserverpb.Auth/UserGet" "auth/user/get";
    UserList "/etcdserverpb.Auth/UserList" "auth/user/list";
    UserDelete "/etcdserverpb.Auth/UserDelete" "auth/user/delete";
    UserChangePassword "/etcdserverpb.Auth/UserChangePassword" "auth/user/changepw";
    UserGrantRole "/etcdserverpb.Auth/UserGrantRole" "auth/user/grant";
    UserRevokeRole "/etcdserverpb.Auth/UserRevokeRole" "auth/user/revoke";
    RoleAdd "/etcdserverpb.Auth/RoleAdd" "auth/role/add";
    RoleGet "/etcdserverpb.Auth/RoleGet" "auth/role/get";
    RoleList "/etcdserverpb.Auth/RoleList" "auth/role/list";
    RoleDelete "/etcdserverpb.Auth/RoleDelete" "auth/role/delete";
    RoleGrantPermission "/etcdserverpb.Auth/RoleGrantPermission" "auth/role/grant";
    RoleRevokePermission "/etcdserverpb.Auth/RoleRevokePermission" "auth/role/revoke";
    Lock "/v3lockpb.Lock/Lock" "lock/lock";
    Unlock "/v3lockpb.Lock/Unlock" "lock/unlock";
    Campaign "/v3electionpb.Election/Campaign" "election/campaign";
    Proclaim "/v3electionpb.Election/Proclaim" "election/proclaim";
    Leader "/v3electionpb.Election/Leader" "election/leader";
    Observe "/v3electionpb.Election/Observe" "election/observe";
    Resign "/v3electionpb.Election/Resign" "election/resign";
    HealthCheck "/grpc.health.v1.Health/Check";
}

/// The etcd methods that Quorate replaces with another procedure. Each entry has the gRPC path
/// prefix, the gateway path prefix, and the advice for the user.
const ELSEWHERE: [(&str, &str, &str); 3] = [
    (
        "/etcdserverpb.Cluster/MemberUpdate",
        "cluster/member/update",
        "restart the node with its new address",
    ),
    ("/etcdserverpb.Cluster/", "cluster/", "change the members with `quorate member`"),
    (
        "/etcdserverpb.Maintenance/Downgrade",
        "maintenance/downgrade",
        "to downgrade, use `quorate backup restore` with a backup from before the upgrade",
    ),
];

impl Method {
    /// The method with this path in gRPC.
    pub(crate) fn at(path: &str) -> Result<Self, Status> {
        let found = Self::ALL.iter().find(|method| method.path() == path);
        found.copied().ok_or_else(|| {
            missing(path, ELSEWHERE.iter().find(|(begins, _, _)| path.starts_with(begins)))
        })
    }

    /// The method with this path in the gateway, after `/v3/`.
    pub(crate) fn at_json(path: &str) -> Result<Self, Status> {
        let found = Self::ALL.iter().find(|method| method.json_paths().contains(&path));
        found.copied().ok_or_else(|| {
            missing(path, ELSEWHERE.iter().find(|(_, begins, _)| path.starts_with(begins)))
        })
    }

    /// True if the method has a stream of responses.
    pub(crate) fn is_streaming(self) -> bool {
        matches!(self, Self::Watch | Self::LeaseKeepAlive | Self::Observe | Self::Snapshot)
    }

    /// True if a call may stay open indefinitely.
    pub(crate) fn is_long_lived(self) -> bool {
        self.is_streaming() || self.waits_for_other_clients()
    }

    /// True if a call waits until another client releases a lock or resigns.
    pub(crate) fn waits_for_other_clients(self) -> bool {
        matches!(self, Self::Lock | Self::Campaign)
    }

    /// True if the method also has a stream of requests.
    pub(crate) fn has_many_requests(self) -> bool {
        matches!(self, Self::Watch | Self::LeaseKeepAlive)
    }
}

fn missing(path: &str, known: Option<&(&str, &str, &str)>) -> Status {
    let text = match known {
        Some((_, _, our_way)) => format!("Quorate does not support {path}: {our_way}"),
        None => format!("unknown method {path}"),
    };
    Status::new(Code::Unimplemented, text)
}
