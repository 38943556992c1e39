//! The user and password with which a command connects to a node.

use base64::prelude::{BASE64_STANDARD, Engine as _};

use crate::failure::Failure;
use crate::layers::Layers;
use crate::secret;

/// See the top of this file.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) password: String,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Login({})", self.user)
    }
}

impl Login {
    /// The login in the flags; `None` without a password.
    ///
    /// # Errors
    /// The password can't be read, or a user has none.
    pub(crate) fn of(layers: &Layers) -> Result<Option<Self>, Failure> {
        match (layers.get("user"), layers.parse("password-file", secret::password)?) {
            (None, None) => Ok(None),
            (Some(user), None) => Err(user.refused("give its password, too, with --password-file")),
            (Some(user), Some(_)) if user.text.contains(':') => Err(user.refused(
                "HTTP can't send a name with a colon; use another user, or a certificate",
            )),
            (user, Some(password)) => Ok(Some(Self {
                user: user.map_or("default", |user| user.text).to_owned(),
                password,
            })),
        }
    }

    /// Its line in the head of an HTTP request.
    pub(crate) fn header(&self) -> String {
        let credentials = BASE64_STANDARD.encode(format!("{}:{}", self.user, self.password));
        format!("Authorization: Basic {credentials}\r\n")
    }
}
