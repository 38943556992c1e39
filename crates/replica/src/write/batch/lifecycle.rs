//! Defines the states of a batch of local writes, and decides whether a batch that was not applied
//! is submitted again. The decisions change no state; [`crate::write::writes`] executes them.
//!
//! Each state is a type that owns the batch's reply handles, so a batch is in exactly one state:
//!
//! - *queued*: a [`LocalWriteBatch`](super::LocalWriteBatch) in the queue of
//!   [`PendingWrites`](super::PendingWrites).
//! - *selected*: part of the [`NextEntryBatches`](super::NextEntryBatches) of the entry being
//!   built.
//! - *proposed*: a [`ProposedEntry`](super::ProposedEntry) in the log of this node.
//! - *forwarded*: a [`BatchSentToLeader`](super::BatchSentToLeader) that this node has sent to the
//!   leader.
//! - *failed*: a [`LostBatchWaiters`](super::LostBatchWaiters), whose writes receive an error.
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | queued | this node is the leader and builds an entry | selected |
//! | queued | this node sends the batch to the leader | forwarded |
//! | queued | the connection to the leader does not accept the batch | queued, as a retry |
//! | queued | a timeout, a full disk or a slow script | failed |
//! | selected | the trial or draft is abandoned, or the entry ends before the batch | queued |
//! | selected | the log accepts the entry | proposed |
//! | selected | the log rejects the entry | failed |
//! | proposed, forwarded | the entry with the batch is applied | replied to |
//! | proposed | an entry of a later term is applied first | queued as a retry, or failed |
//! | forwarded | an entry of a later term is applied first | see [`after_leader_change`] |
//! | forwarded | the leader rejects the batch | see [`after_rejection`] |
//! | queued, forwarded | a later forwarded batch is applied first | failed |
//! | proposed, forwarded | a timeout, while some writes may wait longer | see [`BatchTimeoutState`] |
//! | proposed, forwarded | any other timeout, or a snapshot is installed | failed, as *unknown* |
//! | any | the node stops | failed |
//!
//! An event that concerns only some writes splits the batch, and each half continues separately.
//!
//! Invariants:
//!
//! 1. A batch returns to the queue only if its earlier submission can never be applied.
//! 2. The queue is sorted by the original position of the batches, so retries keep the write order.
//! 3. A batch that is queued as a retry accepts no more commands.
//! 4. A batch is never submitted again after one of its writes has timed out.

use quorate_api::Error;
use quorate_consensus::ProposeError;

use crate::frames::ForwardRefusal;

/// The error for a forwarded batch that certainly did not reach the log and can't be sent again.
pub(crate) const INTERRUPTED: &str = "the connection to the leader was interrupted; retry";

/// Whether a batch has been submitted before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FirstAttemptOrRetry {
    /// The batch has never been proposed or forwarded.
    #[default]
    First,
    /// An earlier submission had no effect. The batch accepts no more commands, because later
    /// batches may be in flight, and a new command must not precede them.
    Retry,
}

/// Which clients of a proposed or forwarded batch still wait for its outcome.
///
/// | from | event | to |
/// | --- | --- | --- |
/// | `Waiting` | a timeout, while a pop or a job queue worker may wait longer | `PartlyTimedOut` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchTimeoutState {
    /// The batch has not timed out. All of its remaining clients expect a reply.
    Waiting,
    /// The writes have timed out, except for blocking pops and the writes of job queue workers. The
    /// batch is never submitted again, because the other clients may have sent later writes.
    PartlyTimedOut,
}

/// What a member does with a forwarded batch that the leader has rejected.
#[derive(Debug)]
pub(crate) enum RejectionAction {
    /// Requeue the batch, and pause forwarding until the next leader is known.
    RetryOnNextLeader,
    /// Fail the writes that may grow the data, and requeue the rest, such as deletions. If no write
    /// may grow the data, the disk is too full even for deletions, so fail the whole batch.
    RetryWithoutGrowth,
    /// Fail the whole batch with this error.
    Fail(Error),
}

/// Decides what happens to a forwarded batch that the leader has rejected for the reason `why`.
pub(crate) fn after_rejection(why: ForwardRefusal, wait: BatchTimeoutState) -> RejectionAction {
    let error = match (why, wait) {
        (ForwardRefusal::NotLeader, BatchTimeoutState::Waiting) => {
            return RejectionAction::RetryOnNextLeader;
        }
        (ForwardRefusal::Full, BatchTimeoutState::Waiting) => {
            return RejectionAction::RetryWithoutGrowth;
        }
        (ForwardRefusal::NotLeader | ForwardRefusal::Full, BatchTimeoutState::PartlyTimedOut)
        | (ForwardRefusal::Unusable, _) => Error::not_applied(INTERRUPTED),
        (ForwardRefusal::Script, _) => Error::busy(),
        (ForwardRefusal::Busy, _) => Error::Overloaded {
            reason: "the leader is too busy to accept this write; retry later".into(),
        },
        (ForwardRefusal::TooLarge, _) => Error::not_applied(ProposeError::TooLarge.to_string()),
    };
    RejectionAction::Fail(error)
}

/// What a member does with a batch that it forwarded to an earlier leader, and that was not
/// committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderChangeAction {
    /// Requeue the batch for the new leader.
    Retry,
    /// Fail the batch, because it may have stopped the old leader and could stop the new one too.
    FailAsSuspect,
    /// Fail the remaining writes, because the other writes of the batch have timed out.
    FailAsTimedOut,
}

/// Decides what happens to a forwarded batch that can no longer commit in its term. `is_suspect` is
/// true if the batch is a likely cause of the old leader's failure.
pub(crate) fn after_leader_change(wait: BatchTimeoutState, is_suspect: bool) -> LeaderChangeAction {
    match wait {
        _ if is_suspect => LeaderChangeAction::FailAsSuspect,
        BatchTimeoutState::PartlyTimedOut => LeaderChangeAction::FailAsTimedOut,
        BatchTimeoutState::Waiting => LeaderChangeAction::Retry,
    }
}

#[cfg(test)]
mod tests;
