//! Submits the search commands (`FT.*`) to the node. For a restricted user, each command also
//! carries the key prefixes that the user may access.

use quorate_api::command::Routing;
use quorate_api::{Args, Spec};

use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::replies::{CommandKind, ResponseAction};
use crate::session::Session;

impl Session {
    pub(crate) fn search(&mut self, spec: &'static Spec, of: CommandStatsIndex, args: Args<'_>) {
        let restricted = self.access.restrict_search(spec, args);
        self.submit(spec, restricted.as_args());
        if self.muted {
            self.replies.await_other(ResponseAction::Dropped(of));
        } else {
            self.replies.await_answer(
                of,
                if spec.is_write() { CommandKind::Write } else { CommandKind::List },
            );
        }
        // Order matters: block later commands, because creating an index can take several steps,
        // which a search must not overtake.
        if spec.routing == Routing::NewIndex {
            self.blocked = StallReason::Answers;
        }
    }
}
