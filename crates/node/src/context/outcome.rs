//! Defines the outcomes and timeouts of administrative requests.

use std::time::Duration;

use quorate_api::{AdminReply, Error};
use quorate_consensus::Pace;
use tokio::sync::oneshot;

/// The outcome of an administrative request.
pub(crate) type AdminResult = Result<AdminReply, Error>;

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

/// Sends `outcome` to the caller, or discards it if the caller has stopped waiting.
pub(crate) fn respond(reply_to: oneshot::Sender<AdminResult>, outcome: AdminResult) {
    drop(reply_to.send(outcome));
}

pub(crate) fn refused(text: impl Into<String>) -> AdminResult {
    Ok(AdminReply::Refused(text.into()))
}
