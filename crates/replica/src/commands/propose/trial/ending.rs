//! Decides where an entry ends when its speculative execution can't include all its requests.

use std::time::Duration;

use quorate_api::limits::ENTRY_BYTES_TARGET;
use quorate_api::{Reply, ReplyError};
use quorate_consensus::NodeId;
use quorate_consensus::planted::{self, PlantedBug};

use super::{TrialState, TrialStopReason, put_reply};
use crate::commands::scripts::budget::ENTRY_RECORDS;
use crate::encoding::entry::{self, Part, PartDecoder};

/// From this cluster format on, an entry may end within a forwarded batch. An older member would
/// mistake the first half of its batch for the whole batch.
pub(crate) const SPLIT_FORMAT: u64 = 4;

/// A speculative execution on a worker thread starts no further request after this time, because
/// all other writes wait for it.
const WORKER_TIME_MAX: Duration = Duration::from_millis(50);

/// The reply to the writes that follow a rejected write in its forwarded batch, in cluster formats
/// before `SPLIT_FORMAT`.
const BEHIND_A_REFUSAL: &str = "TRYAGAIN nothing was changed: a write that was sent together with \
                                this one did not fit; send it again";

/// The position of one forwarded batch within the log entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct ForwardedBatchRange {
    node: NodeId,
    forward: u64,
    /// The byte range, in the entry, of the header that names the batch's sender.
    bytes: [usize; 2],
    /// The half-open range of the batch's request indexes in the entry.
    requests: [usize; 2],
}

/// A point at which the entry can be cut: the lengths of everything that the speculative execution
/// has collected so far.
#[derive(Clone, Copy, Debug)]
pub(super) struct RollbackPoint {
    requests: usize,
    bytes: usize,
    messages: usize,
    carried: usize,
    origin: Option<ForwardedBatchRange>,
}

impl TrialState<'_, '_, '_, '_> {
    pub(super) fn here(&self) -> RollbackPoint {
        RollbackPoint {
            requests: self.requests,
            bytes: self.out.len(),
            messages: self.calls.borrow().messages.len(),
            carried: self.served.carried.len(),
            origin: self.origin,
        }
    }

    /// Truncates the entry to the point `to`. The speculative state keeps the removed writes, so no
    /// request may execute afterwards.
    pub(super) fn go_back(&mut self, to: RollbackPoint) {
        self.out.truncate(to.bytes);
        self.calls.borrow_mut().messages.truncate(to.messages);
        self.served.carried.truncate(to.carried);
    }

    pub(super) fn begin_batch(&mut self, node: NodeId, forward: u64, parts: u64) {
        let (start, parts) = (self.out.len(), usize::try_from(parts).unwrap_or(usize::MAX));
        entry::put_origin(&mut self.out, node, forward, parts);
        let requests = [self.requests, self.requests.saturating_add(parts)];
        self.origin =
            Some(ForwardedBatchRange { node, forward, bytes: [start, self.out.len()], requests });
    }

    /// Returns how many more requests of the current forwarded batch the entry must include before
    /// it may end.
    fn owed(&self) -> usize {
        let splits = self.inputs.format >= SPLIT_FORMAT && !planted::is(PlantedBug::BatchCannotEnd);
        let open = self.origin.filter(|it| !splits || it.requests[0] == self.requests);
        open.map_or(0, |origin| origin.requests[1].saturating_sub(self.requests))
    }

    /// If the entry may end before the next request, records that point and returns it.
    pub(super) fn mark_ending(&mut self) -> Option<RollbackPoint> {
        (self.requests > 0 && self.owed() == 0).then(|| *self.ending.insert(self.here()))
    }

    /// Like `mark_ending`, for the request at byte `taken` of the input. Ends the entry here if
    /// scripts have made it large or have run for a long time, because that delays all clients.
    pub(super) fn may_end(&mut self, taken: usize) -> Result<(), TrialStopReason> {
        let Some(ending) = self.mark_ending() else { return Ok(()) };
        let calls = self.calls.borrow();
        let is_large = self.inputs.is_large
            || ending.bytes + calls.published_bytes > taken + ENTRY_BYTES_TARGET;
        let is_long = match self.inputs.lane_since {
            Some((clock, since)) => clock.now().since(since) >= WORKER_TIME_MAX,
            None => {
                self.inputs.loop_since.is_some() && calls.keyspace.spent().records > ENTRY_RECORDS
            }
        };
        if is_large || is_long { Err(TrialStopReason::Ends(ending)) } else { Ok(()) }
    }

    /// Handles a request that has executed but does not fit. The entry ends before that request if
    /// possible, so only a first request is rejected with `refusal`.
    pub(super) fn does_not_fit(&self, refusal: Reply) -> TrialStopReason {
        self.ending.map_or(TrialStopReason::Refused(refusal), TrialStopReason::Ends)
    }

    /// Returns whether the current request came from another node.
    pub(super) fn is_forwarded(&self) -> bool {
        self.origin.is_some_and(|batch| self.requests < batch.requests[1])
    }

    /// Like `does_not_fit`, for a request with scripts, which may still fit into a large trial.
    pub(super) fn outgrows(&self, refusal: Reply) -> TrialStopReason {
        if self.requests == 0 && self.inputs.large.is_some() && !self.inputs.is_large {
            TrialStopReason::Outgrown
        } else {
            self.does_not_fit(refusal)
        }
    }

    /// Ends the entry at the earliest permitted point, without executing another request.
    pub(super) fn end_after_refusal(&mut self, parts: &mut PartDecoder<'_>) -> TrialStopReason {
        while self.owed() > 0 {
            match parts.next() {
                Ok(Some(Part::Once { .. })) => continue,
                Ok(Some(_)) => {}
                Ok(None) => return parts.wrong("a batch ends early").into(),
                Err(error) => return error.into(),
            }
            let refusal = Reply::Error(ReplyError::own(BEHIND_A_REFUSAL));
            put_reply(&mut self.out, parts.conditions(), &refusal);
            self.requests += 1;
        }
        TrialStopReason::Ends(self.here())
    }

    /// Cuts the entry, and returns how many requests it has.
    pub(super) fn end_at(&mut self, ending: RollbackPoint) -> usize {
        self.go_back(ending);
        if let Some(ForwardedBatchRange {
            node,
            forward,
            bytes: [start, end],
            requests: [first, last],
        }) = ending.origin
            && ending.requests < last
        {
            let mut shorter = Vec::new();
            entry::put_origin(&mut shorter, node, forward, ending.requests - first);
            self.out.splice(start..end, shorter);
        }
        ending.requests
    }
}
