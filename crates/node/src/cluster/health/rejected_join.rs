//! Remembers the last join request that this node rejected as the leader, for `quorate doctor`.

use std::time::Duration;

use quorate_api::AdminReply;
use quorate_consensus::Term;
use quorate_env::Mono;

use crate::context::outcome::AdminResult;
use crate::context::rejection::PeerRejection;

/// How long a rejection is reported. A node that still waits to join renews it with each retry.
const REPORTED_FOR: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Rejection {
    name: String,
    reason: String,
    term: Term,
    at: Mono,
}

#[derive(Debug, Default)]
pub(crate) struct RejectedJoin(Option<Rejection>);

impl RejectedJoin {
    /// Records the outcome of a join request from the node `name`.
    pub(crate) fn record(&mut self, name: String, outcome: &AdminResult, term: Term, now: Mono) {
        match outcome {
            // This rejection is how a member normally learns of its removal.
            Ok(AdminReply::Refused(reason))
                if PeerRejection::of(reason) != Some(PeerRejection::Removed) =>
            {
                self.0 = Some(Rejection { name, reason: reason.clone(), term, at: now });
            }
            Ok(AdminReply::Done) if self.0.as_ref().is_some_and(|last| last.name == name) => {
                self.0 = None;
            }
            _ => {}
        }
    }

    /// Describes the last rejection, unless it has expired, the node has joined since, or a later
    /// leader may have admitted the node.
    pub(crate) fn describe(&self, term: Term, now: Mono) -> Option<String> {
        let Rejection { name, reason, at, .. } =
            self.0.as_ref().filter(|last| last.term == term)?;
        (now.since(*at) < REPORTED_FOR).then(|| format!("{name} could not join: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::outcome::refused;

    #[test]
    fn a_rejection_is_reported_until_it_expires_or_the_node_joins() {
        let (term, now) = (Term(1), Mono::default());
        let mut last = RejectedJoin::default();
        last.record("n4".to_owned(), &refused("too small"), term, now);
        last.record("n5".to_owned(), &Ok(AdminReply::Done), term, now);
        last.record("n6".to_owned(), &refused(PeerRejection::Removed), term, now);
        assert_eq!(last.describe(term, now).as_deref(), Some("n4 could not join: too small"));
        assert_eq!(last.describe(term, now + REPORTED_FOR), None);
        assert_eq!(last.describe(Term(2), now), None);
        last.record("n4".to_owned(), &Ok(AdminReply::Done), term, now);
        assert_eq!(last.describe(term, now), None);
    }
}
