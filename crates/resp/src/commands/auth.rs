//! Implements the AUTH command.

use quorate_api::acl::{DEFAULT_USER, Proof};
use quorate_api::{Args, Reply};

use crate::error;
use crate::session::Session;

impl Session {
    pub(crate) fn auth(&mut self, args: Args<'_>) -> Reply {
        match args.len() {
            2 if self.needs_no_password() => Reply::err(
                "AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            ),
            2 => self.prove(args.at(0), DEFAULT_USER, args.at(1)),
            3 => self.prove(args.at(0), args.at(1), args.at(2)),
            _ => Reply::syntax(),
        }
    }

    fn needs_no_password(&self) -> bool {
        let users = self.server.users();
        let known = users.get(DEFAULT_USER);
        known.map_or(self.server.password.is_none(), |known| known.user.has_no_password())
    }

    /// Authenticates for `command`; `Reply::Ok`, or why not.
    pub(crate) fn prove(&mut self, command: &[u8], user: &[u8], password: &[u8]) -> Reply {
        let Some(caller) = self.server.logins.named(&self.server.users(), user, password) else {
            tracing::debug!(addr = %self.profile.addr, "wrong user name or password");
            self.note_failed_login(command, user);
            return error::wrong_pass();
        };
        self.log_in(caller.into(), Proof::password(password));
        Reply::Ok
    }
}
