//! Implements the AUTH command, and delays a failing login until the node has caught up.

use quorate_api::acl::{Credentials, DEFAULT_USER, LOGIN_WAIT_MAX, catch_up_for_login};
use quorate_api::{Args, CommandId as Id, Reply, Spec};

use super::hello;
use crate::blocked::StallReason;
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

    /// Blocks the connection and returns true if the command would fail for credentials that this
    /// node may not have applied yet. The command is then executed again, without another wait.
    pub(crate) fn waits_for_new_users(&mut self, spec: &Spec, args: Args<'_>) -> bool {
        let has_waited = std::mem::take(&mut self.access.has_waited);
        if has_waited || !self.has_unknown_credentials(spec, args) || self.server.is_front() {
            return false;
        }
        let barrier = self.server.api().catch_up();
        let timeout = self.server.env.clock.sleep(LOGIN_WAIT_MAX);
        self.blocked = StallReason::Retry(Box::pin(catch_up_for_login(barrier, timeout)));
        self.access.has_waited = true;
        true
    }

    pub(crate) fn has_unknown_credentials(&self, spec: &Spec, args: Args<'_>) -> bool {
        let credentials = match (spec.id, args.len()) {
            (Id::Auth, 2) if self.needs_no_password() => return true,
            (Id::Auth, 2) => Some((DEFAULT_USER, args.at(1))),
            (Id::Auth, 3) => Some((args.at(1), args.at(2))),
            (Id::Hello, _) => hello::credentials(args),
            _ => None,
        };
        let Some((user, password)) = credentials else {
            return !self.access.is_known() && !self.certified_names.is_empty();
        };
        self.server.logins.named(&self.server.users(), user, password).is_none()
    }

    fn needs_no_password(&self) -> bool {
        let users = self.server.users();
        let known = users.get(DEFAULT_USER);
        known.map_or(self.server.password.is_none(), |known| {
            known.user.has_no_password() && !known.user.is_guest()
        })
    }

    /// Logs the client in for `command` (AUTH or HELLO). Returns `Reply::Ok` or an error.
    pub(crate) fn prove(&mut self, command: &[u8], user: &[u8], password: &[u8]) -> Reply {
        let Some(caller) = self.server.logins.named(&self.server.users(), user, password) else {
            tracing::debug!(addr = %self.profile.addr, "wrong user name or password");
            self.note_failed_login(command, user);
            // The node may not have loaded this user yet, and clients give up after WRONGPASS.
            return if self.server.is_loading() { error::loading() } else { error::wrong_pass() };
        };
        self.log_in(caller.into(), Credentials::password(password));
        Reply::Ok
    }
}
