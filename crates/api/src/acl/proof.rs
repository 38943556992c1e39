//! What a client has shown to log in. It is kept because a node that was behind must check it
//! again.

use super::{User, digest};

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
