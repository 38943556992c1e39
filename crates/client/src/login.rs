//! Holds the user name and password with which a CLI command authenticates to a node.

use base64::prelude::{BASE64_STANDARD, Engine as _};

/// A user name and password. The `Debug` output omits the password.
#[derive(Clone)]
pub struct Login {
    /// `default` unless another user is named.
    pub user: String,
    /// The password, as read from the password file.
    pub password: String,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Login({})", self.user)
    }
}

impl Login {
    /// Returns the `Authorization` header line for an HTTP request.
    pub fn header(&self) -> String {
        let credentials = BASE64_STANDARD.encode(format!("{}:{}", self.user, self.password));
        format!("Authorization: Basic {credentials}\r\n")
    }
}
