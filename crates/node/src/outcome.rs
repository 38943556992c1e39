//! Outcomes of administrative requests, and the refusals that other nodes recognize by their text.

use std::time::Duration;

use quorate_api::{AdminReply, Error};
use quorate_consensus::Pace;
use tokio::sync::oneshot;

/// The outcome of an administrative request.
pub(crate) type Outcome = Result<AdminReply, Error>;

/// How long an administrative request may take: it takes an entry through the log, or waits for an
/// election.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long a handover is tried.
const HANDOVER_TIME: Duration = Duration::from_secs(5);

/// How long a handover is tried at this pace. It outlasts Raft's attempt, which goes on for an
/// election timeout, so that a caller who is told of a failure does not see the handover happen
/// afterwards.
pub(crate) fn handover_time(pace: Pace) -> Duration {
    pace.outlasting_election(HANDOVER_TIME)
}

/// How long a request may take with these ticks. It may wait for a handover first.
pub(crate) fn patience(pace: Pace) -> Duration {
    PATIENCE.max(handover_time(pace) + HANDOVER_TIME)
}

/// The answer if the remaining members may not durably know of a removal.
pub(crate) const UNCONFIRMED: &str = "the member was removed, but another node took the lead \
    meanwhile; keep its data until the others have shown that they go on without it";

/// The answer to a removed member that connects or asks to be added. It may not have seen the entry
/// itself, because Raft stops sending to it.
pub(crate) const REMOVED: &str = "this node was removed from the cluster";

/// Part of the answer to a node that has the name of a former member.
pub(crate) const NAMES_ARE_FOR_LIFE: &str = "names are never given twice";

/// The beginning of the answer to a node that has the name of a present member.
pub(crate) const NAME_IS_TAKEN: &str = "a member is called";

/// The answer of a node without a cluster to a member that expects another node at this address.
pub(crate) const NOT_THAT_NODE: &str =
    "this node is in no cluster yet, and is not the node you look for";

/// The beginning of a member's answer to a caller that expects another member at this address.
pub(crate) const ANOTHER_MEMBER: &str = "this is node";

pub(crate) const ENDING: &str = "this node is shutting down";

/// The answer of a node without a cluster to a request to join.
pub(crate) const IN_NO_CLUSTER: &str = "this node is in no cluster itself";

/// Sends the outcome. The caller may have gone, and then nobody needs it.
pub(crate) fn give(asker: oneshot::Sender<Outcome>, outcome: Outcome) {
    drop(asker.send(outcome));
}

pub(crate) fn refused(text: impl Into<String>) -> Outcome {
    Ok(AdminReply::Refused(text.into()))
}

/// True if a refusal to join lasts until an operator acts.
pub(crate) fn is_final(reason: &str) -> bool {
    let passes = [ENDING, IN_NO_CLUSTER].contains(&reason)
        || ["overloaded: ", "stopped: "].iter().any(|kind| reason.starts_with(kind));
    !passes && parse_refusal(reason.to_owned()).is_ok()
}

/// Turns the text of the leader's refusal back into its outcome.
pub(crate) fn parse_refusal(reason: String) -> Outcome {
    if let Some(rest) = reason.strip_prefix("not applied: ") {
        return Err(Error::not_applied(rest.to_owned()));
    }
    if let Some(rest) = reason.strip_prefix("outcome unknown: ") {
        return Err(Error::unknown(rest.to_owned()));
    }
    refused(reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_is_none_any_more_does_not_refuse_for_good() {
        let said = |error: Error| parse_refusal(error.to_string());
        let passing = Error::not_applied("no leader is known");
        assert_eq!(said(passing.clone()), Err(passing));
        let doubt = Error::unknown("the request was lost");
        assert_eq!(said(doubt.clone()), Err(doubt));
        assert_eq!(parse_refusal(REMOVED.to_owned()), Ok(AdminReply::Refused(REMOVED.to_owned())));
    }

    #[test]
    fn only_what_somebody_has_to_fix_is_a_refusal_for_good() {
        assert!(is_final("a member is called \"n2\" already; give the new node another id"));
        assert!(is_final(REMOVED));
        let stopped = Error::Stopped { reason: "x".into() };
        let full = Error::Overloaded { reason: "x".into() };
        let passing = [Error::not_applied("x"), Error::unknown("x"), stopped, full];
        for reason in passing.map(|error| error.to_string()) {
            assert!(!is_final(&reason), "{reason}");
        }
        assert!(!is_final(ENDING) && !is_final(IN_NO_CLUSTER));
    }
}
