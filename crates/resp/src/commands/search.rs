//! Submits the search commands, with the key permissions of a restricted user.

use quorate_api::command::Routing;
use quorate_api::{Args, Spec};

use crate::blocked::Blocked;
use crate::calls::Counted;
use crate::replies::{Awaited, Due};
use crate::session::Session;

impl Session {
    pub(crate) fn search(&mut self, spec: &'static Spec, of: Counted, args: Args<'_>) {
        let restricted = self.access.restrict_search(spec, args);
        self.submit(spec, restricted.as_args());
        if self.muted {
            self.replies.await_other(Awaited::Dropped(of));
        } else {
            self.replies.await_answer(of, if spec.is_write() { Due::Write } else { Due::List });
        }
        // Order matters: creating an index can take several steps, which a search must not
        // overtake.
        if spec.routing == Routing::NewIndex {
            self.blocked = Blocked::Answers;
        }
    }
}
