//! Holds the user name and password with which a CLI command authenticates to a node.

use base64::prelude::{BASE64_STANDARD, Engine as _};

/// `Debug` leaves the password out.
#[derive(Clone)]
pub struct Login {
    /// `default` unless another user is named.
    pub user: String,
    /// The password, as its file has it.
    pub password: String,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Login({})", self.user)
    }
}

impl Login {
    /// Its line in the head of an HTTP request.
    pub fn header(&self) -> String {
        let credentials = BASE64_STANDARD.encode(format!("{}:{}", self.user, self.password));
        format!("Authorization: Basic {credentials}\r\n")
    }
}
