//! Submits the search commands, with the key permissions of a restricted user.

use quorate_api::command::Routing;
use quorate_api::{Args, Spec};

use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::replies::{CommandKind, PendingResponseHandling};
use crate::session::Session;

impl Session {
    pub(crate) fn search(&mut self, spec: &'static Spec, of: CommandStatsIndex, args: Args<'_>) {
        let restricted = self.access.restrict_search(spec, args);
        self.submit(spec, restricted.as_args());
        if self.muted {
            self.replies.await_other(PendingResponseHandling::Dropped(of));
        } else {
            self.replies.await_answer(
                of,
                if spec.is_write() { CommandKind::Write } else { CommandKind::List },
            );
        }
        // Order matters: creating an index can take several steps, which a search must not
        // overtake.
        if spec.routing == Routing::NewIndex {
            self.blocked = StallReason::Answers;
        }
    }
}
