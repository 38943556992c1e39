//! Defines the messages of etcd's Auth service.

use bytes::Bytes;

use super::{ResponseHeader, enumerations, messages};

enumerations! {
    /// What a permission allows.
    PermissionType { 0 READ, 1 WRITE, 2 READWRITE, }
}

messages! {
    /// Logs in.
    AuthenticateRequest {
        1 name: String,
        2 password: String,
    }

    /// The token for later calls.
    AuthenticateResponse {
        1 header: Option<ResponseHeader>,
        2 token: String,
    }

    /// Whether clients must log in.
    AuthStatusResponse {
        1 header: Option<ResponseHeader>,
        2 enabled: bool,
        3 auth_revision as "authRevision": u64,
    }

    /// How a new user logs in.
    UserAddOptions {
        1 no_password: bool,
    }

    /// Creates a user.
    UserAddRequest {
        1 name: String,
        2 password: String,
        3 options: Option<UserAddOptions>,
        4 hashed_password as "hashedPassword": String,
    }

    /// A request that names a user, or a role to create.
    NameRequest {
        1 name: String,
    }

    /// Replaces the password of a user.
    UserChangePasswordRequest {
        1 name: String,
        2 password: String,
        3 hashed_password as "hashedPassword": String,
    }

    /// Grants a role to a user.
    UserGrantRoleRequest {
        1 user: String,
        2 role: String,
    }

    /// Revokes a role from a user.
    UserRevokeRoleRequest {
        1 name: String,
        2 role: String,
    }

    /// All users.
    UsersResponse {
        1 header: Option<ResponseHeader>,
        2 users: Vec<String>,
    }

    /// All roles, or the roles of one user.
    RolesResponse {
        1 header: Option<ResponseHeader>,
        2 roles: Vec<String>,
    }

    /// Names a role.
    RoleRequest {
        1 role: String,
    }

    /// A permission on a range of keys.
    Permission {
        1 kind as "permType": PermissionType,
        2 key: Bytes,
        3 range_end: Bytes,
    }

    /// The permissions of a role.
    RoleGetResponse {
        1 header: Option<ResponseHeader>,
        2 perm: Vec<Permission>,
    }

    /// Grants a permission to a role, replacing any permission for the same range.
    RoleGrantPermissionRequest {
        1 name: String,
        2 perm: Option<Permission>,
    }

    /// Revokes a role's permission for exactly this range.
    RoleRevokePermissionRequest {
        1 role: String,
        2 key: Bytes,
        3 range_end: Bytes,
    }
}
