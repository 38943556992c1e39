//! Implements MONITOR, which streams the commands that this node receives from Redis clients.

use quorate_api::limits::UNREAD_BYTES_FREE;
use quorate_api::{CommandId, OwnedArgs, Reply, command};

use crate::diagnostics::monitors::MONITORS_MAX;
use crate::diagnostics::sight::ViewPermissions;
use crate::session::{DispatchResult, Session};

impl Session {
    pub(crate) fn monitor(&mut self) -> DispatchResult {
        // Order matters: no monitored command may be sent before the reply to MONITOR.
        if !self.replies.all_answered() {
            return DispatchResult::Later;
        }
        if self.feed.is_none() {
            self.feed = self
                .server
                .shared
                .diagnostics
                .monitors
                .add(&self.profile, ViewPermissions::of(&self.access));
        }
        self.reply(match self.feed {
            Some(_) => Reply::Ok,
            None => Reply::err(format!(
                "this node has reached its limit of {MONITORS_MAX} monitors; CLIENT LIST shows \
                 them with the flag O"
            )),
        });
        DispatchResult::Done
    }

    /// Moves a monitor's lines to the output buffer. Returns true if lines remain queued until the
    /// client has read more output.
    #[inline]
    pub(crate) fn move_monitored(&mut self) -> bool {
        self.feed.is_some() && self.move_lines()
    }

    fn move_lines(&mut self) -> bool {
        let spec = command::spec(CommandId::Monitor);
        let args = OwnedArgs::new([spec.name]);
        let is_denied =
            !self.access.is_known() || self.access.denial(spec, args.as_args()).is_some();
        if is_denied
            || self
                .feed
                .as_ref()
                .is_some_and(|it| it.view_permissions != ViewPermissions::of(&self.access))
        {
            // The user's permissions have changed since MONITOR started, so close the connection.
            (self.feed, self.ending) = (None, true);
        }
        let Some(feed) = self.feed.as_ref().filter(|it| !it.lines.lock().is_empty()) else {
            return false;
        };
        if self.replies.unsent_bytes() >= UNREAD_BYTES_FREE {
            return true;
        }
        let lines = std::mem::take(&mut *feed.lines.lock());
        self.replies.put_with(|out, _| out.extend_from_slice(&lines));
        false
    }
}
