//! The credentials with which a client has logged in. They are kept because a node that was behind
//! must check them again.

use std::sync::Arc;

use bytes::Bytes;

use super::{AclVersion, DEFAULT_USER, Known, User, digest};

/// See the top of this file.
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

    /// True if it still logs a client in as `user`.
    pub fn holds_for(&self, user: &User) -> bool {
        let is_enough = match self {
            Self::Nothing => user.has_no_password(),
            Self::Password(digest) => user.has_no_password() || user.digests().contains(digest),
            Self::Certificate => !user.has_no_password(),
        };
        user.is_on() && is_enough
    }
}

/// For whom an HTTP request is executed.
#[derive(Clone, Debug)]
pub enum Caller {
    /// `default` with all rights: it has no record, or the node is unlocked.
    Free(AclVersion),
    /// A user with a record.
    Known(Arc<Known>, Proof),
}

impl Caller {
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
