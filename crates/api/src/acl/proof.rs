//! The credentials with which a client has logged in. They are kept because a node that was behind
//! must check them again.

use std::sync::Arc;

use bytes::Bytes;

use super::{AclVersion, DEFAULT_USER, Known, User, Users, digest};

/// What a client has shown at its login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// Nothing: the user needed no password.
    Nothing,
    /// The password with this SHA-256.
    Password(String),
    /// A certificate with the user's name.
    Certificate,
}

impl Proof {
    /// The proof of a client that has sent `password`.
    pub fn password(password: &[u8]) -> Self {
        Self::Password(digest(password))
    }

    /// True if this proof is still enough to log in as `user`.
    pub fn holds_for(&self, user: &User) -> bool {
        let is_enough = match self {
            Self::Nothing => user.has_no_password(),
            Self::Password(digest) => user.has_no_password() || user.digests().contains(digest),
            Self::Certificate => !user.has_no_password(),
        };
        user.is_on() && is_enough
    }
}

/// For whom a request is executed.
#[derive(Clone, Debug)]
pub enum Caller {
    /// `default` with all rights: it has no record, or the node is unlocked.
    Free(AclVersion),
    /// A user with a record.
    Known(Arc<Known>, Proof),
}

/// Why a login is no longer valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// Its user was deleted, or it was `default` without a record and that user now has one.
    UserGone,
    /// Its user no longer accepts the proof.
    Revoked,
}

impl Caller {
    /// The caller's current ACL version among `users`, and its user. The user is `None` for a
    /// `Free` caller, which has all rights.
    ///
    /// # Errors
    /// The login is no longer valid.
    pub fn now<'a>(&self, users: &'a Users) -> Result<(AclVersion, Option<&'a Arc<Known>>), Ended> {
        let (known, proof) = match self {
            Self::Free(rights) if users.uphold(*rights) => return Ok((*rights, None)),
            Self::Free(_) => return Err(Ended::UserGone),
            Self::Known(known, proof) => (known, proof),
        };
        match users.get(&known.name).filter(|now| now.born == known.born) {
            Some(now) if proof.holds_for(&now.user) => Ok((now.acl_version, Some(now))),
            Some(_) => Err(Ended::Revoked),
            None => Err(Ended::UserGone),
        }
    }

    /// A user with a record that has shown `proof`.
    pub fn of(known: &Arc<Known>, proof: Proof) -> Self {
        Self::Known(Arc::clone(known), proof)
    }

    /// The name of its user.
    pub fn name(&self) -> Bytes {
        match self {
            Self::Free(_) => Bytes::from_static(DEFAULT_USER),
            Self::Known(known, _) => known.name.clone(),
        }
    }
}
