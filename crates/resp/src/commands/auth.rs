//! AUTH. Passwords are compared in constant time.

use std::hint::black_box;
use std::sync::Arc;

use quorate_api::acl::{DEFAULT_USER, Proof};
use quorate_api::{Args, Reply};

use crate::access::Who;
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
        let has_passed = match &self.server.password {
            None => true,
            Some(expected) => is_same(password, expected.as_bytes()),
        };
        let is_default = user == DEFAULT_USER;
        let who = match self.server.users().get(user) {
            Some(_) if is_default && self.server.is_unlocked && has_passed => Who::Unlocked,
            Some(known) if known.user.accepts(password) => Who::Known(Arc::clone(known)),
            None if is_default && has_passed => Who::Implied,
            Some(_) | None => {
                tracing::debug!(addr = %self.profile.addr, "wrong user name or password");
                self.note_failed_login(command, user);
                return error::wrong_pass();
            }
        };
        self.log_in(who, Proof::password(password));
        Reply::Ok
    }
}

/// Compares without ending at the first difference.
fn is_same(given: &[u8], expected: &[u8]) -> bool {
    let mut difference = given.len() ^ expected.len();
    let cycle = expected.iter().chain(std::iter::once(&0)).cycle();
    for (given, expected) in given.iter().zip(cycle) {
        difference |= usize::from(black_box(given ^ expected));
    }
    black_box(difference) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_password_is_the_same() {
        assert!(is_same(b"secret", b"secret"));
        for wrong in [b"".as_slice(), b"secre", b"secreT", b"secret\0", b"secret\0secret"] {
            assert!(!is_same(wrong, b"secret"), "{}", wrong.escape_ascii());
        }
        assert!(!is_same(b"x", b""));
    }
}
