//! Outcomes and timeouts of administrative requests, and the rejection messages that peers
//! exchange.
//!
//! Other nodes, including earlier releases, match on the text of these messages, so it must not
//! change.

use std::time::Duration;

use quorate_api::{AdminReply, Error};
use quorate_consensus::Pace;
use tokio::sync::oneshot;

/// The outcome of an administrative request.
pub(crate) type Outcome = Result<AdminReply, Error>;

/// The minimum timeout of an administrative request, which may have to commit an entry or wait for
/// an election.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(15);
/// The minimum timeout of a leadership transfer, including retries.
const TRANSFER_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// The timeout of a leadership transfer for the Raft timing `pace`. It exceeds Raft's own attempt,
/// which lasts one election timeout, so that a transfer does not complete after it was reported as
/// failed.
pub(crate) fn transfer_timeout(pace: Pace) -> Duration {
    pace.outlasting_election(TRANSFER_TIMEOUT_MIN)
}

/// The timeout of an administrative request for the Raft timing `pace`. It includes time for a
/// preceding leadership transfer.
pub(crate) fn request_timeout(pace: Pace) -> Duration {
    REQUEST_TIMEOUT_MIN.max(transfer_timeout(pace) + TRANSFER_TIMEOUT_MIN)
}

/// The error message for a member removal that was applied, but that the remaining voters may not
/// have persisted.
pub(crate) const UNCONFIRMED: &str = "the member was removed, but another node took the lead \
    meanwhile; keep its data until the others have shown that they go on without it";

/// The rejection sent to a removed member that connects or asks to join. The member may never have
/// received its removal entry, because Raft stops replicating to removed members.
pub(crate) const REMOVED: &str = "this node was removed from the cluster";

/// Part of the rejection sent to a joining node that has the name of a former member.
pub(crate) const NAMES_ARE_FOR_LIFE: &str = "names are never given twice";

/// The prefix of the rejection sent to a joining node that has the name of a current member.
pub(crate) const NAME_IS_TAKEN: &str = "a member is called";

/// The rejection that a node without a cluster sends to a member that expects a different node at
/// this address.
pub(crate) const NOT_THAT_NODE: &str =
    "this node is in no cluster yet, and is not the node you look for";

/// The prefix of the rejection that a member sends to a peer that expects a different member at
/// this address.
pub(crate) const ANOTHER_MEMBER: &str = "this is node";

pub(crate) const SHUTTING_DOWN: &str = "this node is shutting down";

/// The rejection that a node sends in response to a join request if it is not in a cluster itself.
pub(crate) const IN_NO_CLUSTER: &str = "this node is in no cluster itself";

/// Sends `outcome` to the caller, or discards it if the caller has stopped waiting.
pub(crate) fn respond(reply_to: oneshot::Sender<Outcome>, outcome: Outcome) {
    drop(reply_to.send(outcome));
}

pub(crate) fn refused(text: impl Into<String>) -> Outcome {
    Ok(AdminReply::Refused(text.into()))
}

/// True if a join request that was rejected with `reason` can't succeed until an operator
/// intervenes.
pub(crate) fn is_permanent_refusal(reason: &str) -> bool {
    let is_temporary = [SHUTTING_DOWN, IN_NO_CLUSTER].contains(&reason)
        || ["overloaded: ", "stopped: "].iter().any(|kind| reason.starts_with(kind));
    !is_temporary && parse_refusal(reason.to_owned()).is_ok()
}

/// Converts the leader's rejection message back into an [`Outcome`], based on the message's prefix.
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
        let round_trip = |error: Error| parse_refusal(error.to_string());
        let temporary = Error::not_applied("no leader is known");
        assert_eq!(round_trip(temporary.clone()), Err(temporary));
        let doubt = Error::unknown("the request was lost");
        assert_eq!(round_trip(doubt.clone()), Err(doubt));
        assert_eq!(parse_refusal(REMOVED.to_owned()), Ok(AdminReply::Refused(REMOVED.to_owned())));
    }

    #[test]
    fn only_what_somebody_has_to_fix_is_a_refusal_for_good() {
        assert!(is_permanent_refusal(
            "a member is called \"n2\" already; give the new node another id"
        ));
        assert!(is_permanent_refusal(REMOVED));
        let stopped = Error::Stopped { reason: "x".into() };
        let full = Error::Overloaded { reason: "x".into() };
        let temporary = [Error::not_applied("x"), Error::unknown("x"), stopped, full];
        for reason in temporary.map(|error| error.to_string()) {
            assert!(!is_permanent_refusal(&reason), "{reason}");
        }
        assert!(!is_permanent_refusal(SHUTTING_DOWN) && !is_permanent_refusal(IN_NO_CLUSTER));
    }
}
