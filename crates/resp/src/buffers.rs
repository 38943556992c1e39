//! Charges a connection's buffers to the node's memory [pool](quorate_api::buffers), and decides
//! when the connection must pause.
//!
//! Small buffers are not charged, so ordinary traffic never touches the pool's state, which all
//! threads share.

use std::collections::VecDeque;
use std::task::{Context, Poll, ready};

use quorate_api::buffers::{Account, Charge, Pool};
use quorate_api::limits::{
    BUFFER_POOL_BYTES_MAX, OUTPUT_BYTES_PAUSE, PIPELINE_BYTES_MAX, UNREAD_BYTES_EASY,
    UNREAD_BYTES_FREE,
};

/// Submitted commands are charged to the memory pool in groups of at least this many bytes.
const GROUP_BYTES: usize = UNREAD_BYTES_FREE / 2;
/// The approximate memory that the node needs for a submitted command, besides its arguments.
const COMMAND_OVERHEAD_BYTES: usize = 192;

/// How strongly the node's memory pool restricts the buffers of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PoolPressure {
    None,
    /// The memory pool is busy, so the connection of a client that reads slowly pauses instead of
    /// buffering more replies.
    PoolBusy,
    /// The pool does not cover all of the connection's memory, or the connection holds the
    /// overdraft (permission to exceed the pool in order to finish one request).
    AboveShare,
}

/// A group of consecutive commands that await the node's responses, and the group's size.
struct InFlightBytes {
    /// The sequence number of the last command.
    last: u64,
    bytes: usize,
    /// How many copies of these commands the node holds.
    copies: usize,
}

pub(crate) struct BufferAccounting {
    charge: Charge,
    /// The memory reserved for commands that are not submitted yet, and for watched keys.
    unsubmitted: usize,
    /// The total size in bytes of the submitted commands in `groups`.
    submitted: usize,
    /// The memory that the node holds for the submitted commands in `groups`, including all copies.
    submitted_memory: usize,
    groups: VecDeque<InFlightBytes>,
    /// The size of the latest submitted commands, which are still too small to be charged to the
    /// memory pool as an entry of `groups`.
    open_group: usize,
    unsent: usize,
    /// The memory reserved for the replies of a client that reads only after its whole pipeline.
    output_reserved: usize,
    /// The memory pool's highest pressure during this poll of the connection. The value is reset
    /// only between polls, because nothing would wake a paused connection if the pressure dropped
    /// unnoticed.
    pressure: PoolPressure,
    /// The connection has requested more memory from the pool during this poll.
    has_waited: bool,
    /// The connection has had to wait for memory since a group of commands last completed.
    was_queued: bool,
}

impl BufferAccounting {
    pub(crate) fn new(pool: &Pool) -> Self {
        Self {
            charge: pool.account().charge(0),
            unsubmitted: 0,
            submitted: 0,
            submitted_memory: 0,
            groups: VecDeque::new(),
            open_group: 0,
            unsent: 0,
            output_reserved: 0,
            pressure: PoolPressure::None,
            has_waited: false,
            was_queued: false,
        }
    }

    pub(crate) fn account(&self) -> &Account {
        self.charge.account()
    }

    /// Returns whether the connection holds or awaits any of the pool's memory.
    #[inline]
    pub(crate) fn is_charged(&self) -> bool {
        self.charge.bytes() > 0 || self.charge.is_waiting()
    }

    /// Returns whether the connection has waited for memory, which may have left its input unread.
    pub(crate) fn was_queued(&self) -> bool {
        self.was_queued
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.charge.is_waiting()
    }

    /// Returns how many more bytes the connection's buffers may use before they exceed the memory
    /// pool by more than the pool allows.
    pub(crate) fn margin_left(&self) -> usize {
        self.charge.margin_left()
    }

    #[inline]
    fn is_above_share(&self) -> bool {
        self.pressure == PoolPressure::AboveShare
    }

    /// Returns whether the connection has so many `unsent` reply bytes that its client must read
    /// some before more replies are added.
    #[inline]
    pub(crate) fn is_too_much_unsent(&self, unsent: usize) -> bool {
        let unsent_max = match self.pressure {
            PoolPressure::None => return false,
            PoolPressure::PoolBusy => OUTPUT_BYTES_PAUSE,
            PoolPressure::AboveShare => UNREAD_BYTES_FREE,
        };
        unsent >= unsent_max.max(self.output_reserved)
    }

    /// Returns whether some submitted commands must be answered before another is executed.
    #[inline]
    pub(crate) fn has_too_much_submitted(&self) -> bool {
        self.submitted > 0 && self.submitted >= self.submitted_max()
    }

    fn submitted_max(&self) -> usize {
        if !self.is_above_share() {
            PIPELINE_BYTES_MAX
        } else if self.charge.is_overdrawn() && self.output_reserved > 0 {
            // This connection holds the permission to exceed the memory pool until its whole
            // pipeline ends. Others may be waiting for that permission, so let it submit more.
            OUTPUT_BYTES_PAUSE
        } else {
            0
        }
    }

    /// Records the size of the submitted command with sequence number `number`. `copies` returns
    /// how many copies of the command the node holds.
    #[inline]
    pub(crate) fn on_submit(&mut self, number: u64, bytes: usize, copies: impl FnOnce() -> usize) {
        self.open_group += bytes + COMMAND_OVERHEAD_BYTES;
        if self.open_group >= GROUP_BYTES {
            let (bytes, copies) = (std::mem::take(&mut self.open_group), copies());
            self.submitted += bytes;
            self.submitted_memory += copies * bytes;
            self.groups.push_back(InFlightBytes { last: number, bytes, copies });
            self.update();
        }
    }

    /// Releases the memory charged for the commands up to and including sequence number `number`.
    #[inline]
    pub(crate) fn on_answered(&mut self, number: u64) {
        if self.submitted > 0 {
            while let Some(group) = self.groups.pop_front_if(|group| group.last <= number) {
                self.submitted -= group.bytes;
                self.submitted_memory -= group.copies * group.bytes;
                self.was_queued = false;
            }
            self.update();
        }
    }

    #[inline]
    pub(crate) fn set_unsent(&mut self, bytes: usize) {
        if bytes != self.unsent {
            self.unsent = bytes;
            self.update();
        }
    }

    /// Reserves `bytes` for commands that are not submitted yet, waiting for the pool if necessary.
    #[inline]
    pub(crate) fn poll_reserve(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
        if bytes <= UNREAD_BYTES_FREE || bytes <= self.unsubmitted {
            return Poll::Ready(());
        }
        self.poll_reserve_more(cx, rounded(bytes))
    }

    fn poll_reserve_more(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
        ready!(self.poll_grow(cx, bytes - self.unsubmitted));
        self.unsubmitted = bytes;
        self.update();
        Poll::Ready(())
    }

    /// Reserves `bytes` for commands that are not submitted yet, unless less than half of the pool
    /// would stay free. Never waits, and returns whether the memory is reserved.
    pub(crate) fn try_reserve_spare(&mut self, bytes: usize) -> bool {
        let more = rounded(bytes).saturating_sub(self.unsubmitted);
        let pool = self.account().pool();
        if more > 0 && pool.used() + more > pool.limit() / 2 {
            return false;
        }
        self.unsubmitted += more;
        self.update();
        true
    }

    /// Reserves `bytes` for unsent replies, waiting for the pool if necessary.
    pub(crate) fn poll_reserve_output(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
        ready!(self.poll_grow(cx, bytes.saturating_sub(self.output_bytes())));
        self.output_reserved = bytes;
        self.update();
        Poll::Ready(())
    }

    /// Releases the memory that [`BufferAccounting::poll_reserve_output`] has reserved for replies.
    #[inline]
    pub(crate) fn release_output(&mut self) {
        if std::mem::take(&mut self.output_reserved) > 0 {
            self.update();
        }
    }

    fn poll_grow(&mut self, cx: &mut Context<'_>, more: usize) -> Poll<()> {
        self.has_waited = true;
        let grown = self.charge.poll_grow(cx, self.total() + more);
        self.was_queued |= grown.is_pending();
        grown
    }

    #[inline]
    pub(crate) fn begin_turn(&mut self) {
        if self.pressure != PoolPressure::None {
            self.pressure = PoolPressure::None;
            self.update();
        }
    }

    /// Releases the reserved memory beyond the `unsubmitted` bytes that the connection still needs.
    pub(crate) fn end_turn(&mut self, unsubmitted: usize) {
        if !std::mem::take(&mut self.has_waited) {
            self.charge.stop_waiting();
        }
        self.unsubmitted = self.unsubmitted.min(rounded(unsubmitted));
        self.update();
    }

    fn total(&self) -> usize {
        self.unsubmitted + self.submitted_memory + self.output_bytes()
    }

    fn output_bytes(&self) -> usize {
        self.unsent.max(self.output_reserved)
    }

    #[inline(never)]
    fn update(&mut self) {
        self.charge.set(self.total());
        if !self.is_above_share() {
            self.pressure = self.pressure.max(self.current_pressure());
        }
    }

    fn current_pressure(&self) -> PoolPressure {
        let pool = self.account().pool();
        if self.charge.is_overdrawn() || self.account().must_pause() {
            PoolPressure::AboveShare
        } else if pool.used() > pool.limit() / (BUFFER_POOL_BYTES_MAX / UNREAD_BYTES_EASY) {
            PoolPressure::PoolBusy
        } else {
            PoolPressure::None
        }
    }
}

/// Rounds a memory reservation up, so that a command that arrives in fragments rarely has to ask
/// the pool for more. Returns 0 for a size that needs no reservation.
fn rounded(bytes: usize) -> usize {
    if bytes <= UNREAD_BYTES_FREE { 0 } else { bytes.next_multiple_of(GROUP_BYTES) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_commands_are_charged_for_their_size_times_their_number_of_copies() {
        let mut buffers = BufferAccounting::new(&Pool::default());
        let bytes = GROUP_BYTES - COMMAND_OVERHEAD_BYTES;
        buffers.on_submit(1, bytes, || 3);
        buffers.on_submit(2, bytes, || 1);
        assert_eq!(buffers.total(), 4 * GROUP_BYTES);
        buffers.on_answered(1);
        assert_eq!(buffers.total(), GROUP_BYTES);
        buffers.on_answered(2);
        assert_eq!(buffers.total(), 0);
    }
}
