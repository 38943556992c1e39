//! Records the identity and credentials of an authenticated client, so that a lagging node can
//! check the login again after catching up.

use std::sync::Arc;

use bytes::Bytes;

use super::{AclVersion, DEFAULT_USER, StoredUser, User, Users, digest};

/// The credentials that a client presented when it logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// No credentials, because the user required no password.
    Nothing,
    /// A password, stored as its SHA-256 hash.
    Password(String),
    /// A TLS client certificate that contains the user's name.
    Certificate,
}

impl Credentials {
    /// Hashes `password` into a [`Credentials::Password`].
    pub fn password(password: &[u8]) -> Self {
        Self::Password(digest(password))
    }

    /// Returns true if these credentials are still valid for `user`.
    pub fn holds_for(&self, user: &User) -> bool {
        let is_enough = match self {
            Self::Nothing => user.has_no_password(),
            Self::Password(digest) => user.has_no_password() || user.digests().contains(digest),
            Self::Certificate => !user.has_no_password(),
        };
        user.is_on() && !user.is_guest() && is_enough
    }
}

/// The authenticated identity on whose behalf a request is executed.
#[derive(Clone, Debug)]
pub enum Caller {
    /// The `default` user with all permissions. Used if no ACL rules are stored for `default`, or
    /// if the node was started with `--unlock`.
    Free(AclVersion),
    /// A stored ACL user, and the credentials with which the client logged in.
    Known(Arc<StoredUser>, Credentials),
}

/// Why a login is no longer valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogoutReason {
    /// The user was deleted, or the client logged in as the implicit `default` user and ACL rules
    /// have since been stored for `default`.
    UserGone,
    /// The client's credentials are no longer valid for the user.
    Revoked,
}

impl Caller {
    /// Looks up the caller's current ACL version and user in `users`. The user is `None` for a
    /// `Free` caller, which has all permissions.
    ///
    /// # Errors
    /// The login is no longer valid.
    pub fn now<'a>(
        &self,
        users: &'a Users,
    ) -> Result<(AclVersion, Option<&'a Arc<StoredUser>>), LogoutReason> {
        let (known, proof) = match self {
            Self::Free(rights) if users.uphold(*rights) => return Ok((*rights, None)),
            Self::Free(_) => return Err(LogoutReason::UserGone),
            Self::Known(known, proof) => (known, proof),
        };
        match users.get(&known.name).filter(|now| now.born == known.born) {
            Some(now) if proof.holds_for(&now.user) => Ok((now.acl_version, Some(now))),
            Some(_) => Err(LogoutReason::Revoked),
            None => Err(LogoutReason::UserGone),
        }
    }

    /// Creates the identity of a client that has logged in as the stored user `known` with `proof`.
    pub fn of(known: &Arc<StoredUser>, proof: Credentials) -> Self {
        Self::Known(Arc::clone(known), proof)
    }

    /// Returns the caller's user name.
    pub fn name(&self) -> Bytes {
        match self {
            Self::Free(_) => Bytes::from_static(DEFAULT_USER),
            Self::Known(known, _) => known.name.clone(),
        }
    }
}
