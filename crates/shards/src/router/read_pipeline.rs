//! Delivers the responses to a pipeline of reads together, although several shards produce them.
//!
//! A front-end writes to its socket whenever responses are available. Without this delay, a
//! pipeline could cost one write per shard, and the client would wake up for each write.
//!
//! Only the reads that an idle client has submitted together wait for each other. A later command
//! never extends the wait, so a multiplexed connection with a steady stream of commands is hardly
//! ever delayed.

use std::ops::Range;
use std::task::Context;
use std::time::Duration;

use quorate_env::Clock;
use quorate_env::clock::Sleep;

use super::exchange::Response;

/// The longest time for which a response waits for the other shards. As with the group commit
/// timeout for writes, a shorter limit would expire on a busy host although all shards are healthy.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(10);
/// The maximum number of reads that wait for each other. With more replies, one additional socket
/// write is a negligible part of the cost.
pub(super) const READS_MAX: u64 = 128;

/// The reads of one client whose responses are delivered together.
#[derive(Default)]
pub(super) struct ReadPipeline {
    /// The sequence numbers of the reads. Empty unless a read is unanswered.
    reads: Range<u64>,
    unanswered: u64,
    /// More reads may join, because the front-end has not polled for a response yet.
    is_open: bool,
    /// Starts when the first response could be delivered.
    timer: Option<Sleep>,
}

impl ReadPipeline {
    /// Records that the non-blocking read `sequence` was sent to a shard. `is_first` is true if the
    /// client has no other outstanding request.
    #[inline]
    pub(super) fn on_read(&mut self, sequence: u64, is_first: bool) {
        if is_first {
            *self = Self { reads: sequence..sequence, is_open: true, ..Self::default() };
        }
        if self.is_open && self.reads.end == sequence && self.unanswered < READS_MAX {
            self.reads.end += 1;
            self.unanswered += 1;
        }
    }

    /// Records the response to the request `sequence`. Returns true if that response ends the wait.
    #[inline]
    pub(super) fn on_response(&mut self, sequence: u64, response: &Response) -> bool {
        if !self.reads.contains(&sequence) {
            return false;
        }
        self.unanswered -= 1;
        // After an error, the read may be retried much later. An unread large response may prevent
        // its shard from sending the next response.
        let ends_wait =
            self.unanswered == 0 || response.answer.is_err() || response.reservation.is_some();
        if ends_wait {
            *self = Self::default();
        }
        ends_wait
    }

    /// Returns whether the response to the client's oldest request has arrived (`is_answered`), but
    /// must be delayed until the pipeline's other reads are answered. Wakes `cx` when the delay
    /// times out.
    #[inline]
    pub(super) fn must_wait(
        &mut self,
        is_answered: impl FnOnce() -> bool,
        clock: &dyn Clock,
        cx: &mut Context<'_>,
    ) -> bool {
        self.is_open = false;
        if self.unanswered == 0 || !is_answered() {
            return false;
        }
        let timer = self.timer.get_or_insert_with(|| clock.sleep(WAIT_MAX));
        if timer.as_mut().poll(cx).is_pending() {
            return true;
        }
        *self = Self::default();
        false
    }
}
