//! Decides how much input a connection may buffer, reserves that memory before each read, and
//! closes a connection that the node's memory pool has evicted.

use std::task::{Context, Poll, ready};

use quorate_api::buffers::{Pool, ReleaseCondition, reservation};
use quorate_api::limits::{OUTPUT_BYTES_PAUSE, UNREAD_BYTES_FREE};

use super::{Connection, PollBudget, TURN_BYTES_MAX};

/// How much input any stalled connection reads, so that a disconnect is usually noticed.
const READ_AHEAD_BYTES: usize = 16 * 1024;
/// The maximum input that is buffered for a blocked or suspended client. The connection keeps
/// reading because a disconnect is only visible after all data, and an element must not be popped
/// for a client that has gone. With more input, a blocking command returns as if it had timed out.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The state of a connection whose client may write a whole pipeline before it reads.
#[derive(Default)]
pub(super) struct ReadAheadState {
    /// The number of bytes received since the output was last empty.
    pub(super) received: usize,
    /// The connection has buffered as much unexecuted input as the memory pool allows, and can
    /// receive no more.
    pub(super) is_full: bool,
}

/// The reason for a read, which determines how much input the connection may buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadPurpose {
    /// The input holds the next commands, which are executed now or after a short stall.
    NextCommands,
    /// A command such as BLPOP waits for an element, which must not be popped after a disconnect.
    DisconnectOfBlocked,
    /// CLIENT PAUSE or a WAIT without a timeout suspends the client's commands, which are dropped
    /// after a disconnect.
    DisconnectOfSuspended,
    /// The client reads no reply until it has written its whole pipeline.
    WholePipeline,
}

impl Connection {
    /// Returns why the connection should read from its socket, or `None` if it should not.
    #[inline]
    fn read_purpose(&self) -> Option<ReadPurpose> {
        let session = &self.session;
        if self.is_at_end || session.ending || session.profile.is_dismissed() {
            None
        } else if session.is_ready() {
            Some(ReadPurpose::NextCommands)
        } else if session.waits_for_element() {
            Some(ReadPurpose::DisconnectOfBlocked)
        } else if session.replies.must_read_ahead() {
            Some(ReadPurpose::WholePipeline)
        } else if session.replies.is_full() {
            None
        } else if self.input.unread().len() < READ_AHEAD_BYTES {
            Some(ReadPurpose::NextCommands)
        } else if session.is_held() || session.is_blocked_forever() {
            Some(ReadPurpose::DisconnectOfSuspended)
        } else {
            None
        }
    }

    /// Returns whether [`Self::prepare_read`] may be skipped while the socket has no data. That
    /// function also decides whether a stalled command may keep waiting, and charges the
    /// transaction to the pool, whose watched keys grow when the node responds to `WATCH`.
    #[inline]
    pub(super) fn may_skip_preparation(&self) -> bool {
        self.session.transaction_bytes == 0 && self.session.is_ready()
    }

    /// Makes space for the next read. Returns false if the connection must not read now.
    #[inline]
    pub(super) fn prepare_read(&mut self, cx: &mut Context<'_>) -> bool {
        match self.read_purpose() {
            None => false,
            Some(ReadPurpose::NextCommands) => {
                // Shrink the input buffer first. A large buffer would otherwise be refilled with
                // later commands, and never be freed.
                self.input.shrink(self.needed);
                self.reserve(cx, reservation(self.needed, self.input.unread().len()))
            }
            Some(ReadPurpose::DisconnectOfBlocked) => {
                // The disconnect of an HTTP client cannot be detected, so its blocking commands
                // return immediately, as if they had timed out.
                let may_wait = !self.session.profile.is_http.get()
                    && self.reserve_ahead(cx, WAITING_BYTES_MAX);
                if !may_wait {
                    self.session.node.cut_short();
                }
                may_wait
            }
            Some(ReadPurpose::DisconnectOfSuspended) => self.reserve_spare(),
            Some(ReadPurpose::WholePipeline) => self.prepare_read_ahead(cx),
        }
    }

    /// Continues with a client that reads nothing until it has written everything. The node must
    /// buffer either the client's commands or their replies, and chooses the smaller: it executes
    /// commands as long as the unsent replies are smaller than the input. A bulk load therefore
    /// costs only its short replies, and a pipeline of reads only about twice its commands.
    #[cold]
    fn prepare_read_ahead(&mut self, cx: &mut Context<'_>) -> bool {
        let replies = &mut self.session.replies;
        let (unsent, margin) = (replies.unsent_bytes(), replies.buffers.margin_left());
        if unsent < self.read_ahead.received && margin > 0 {
            self.read_ahead.is_full = false;
            if replies.buffers.poll_reserve_output(cx, unsent + OUTPUT_BYTES_PAUSE).is_ready() {
                self.server.env.tasks.wake_later(cx.waker());
            }
            return false;
        }
        // Stop short of the capacity, because reading into a nearly full buffer enlarges it.
        let bytes_max = (self.input.size_for(0) + margin).saturating_sub(UNREAD_BYTES_FREE);
        let needed = self.input.size_ahead(bytes_max.max(OUTPUT_BYTES_PAUSE));
        self.read_ahead.is_full = needed.is_none();
        needed.is_some_and(|needed| self.reserve(cx, needed))
    }

    /// Makes space for more input of a suspended client, but only from memory that the pool can
    /// spare. The suspension may last long, and such a client must neither be evicted nor make
    /// others wait.
    #[cold]
    fn reserve_spare(&mut self) -> bool {
        let Some(needed) = self.input.size_ahead(WAITING_BYTES_MAX) else { return false };
        let bytes = self.input.size_for(needed) + self.session.transaction_bytes;
        let is_granted = self.session.replies.buffers.try_reserve_spare(bytes);
        if is_granted {
            self.input.reserve(needed);
        }
        is_granted
    }

    fn reserve_ahead(&mut self, cx: &mut Context<'_>, bytes_max: usize) -> bool {
        self.input.size_ahead(bytes_max).is_some_and(|needed| self.reserve(cx, needed))
    }

    #[inline]
    fn reserve(&mut self, cx: &mut Context<'_>, needed: usize) -> bool {
        let bytes = self.input.size_for(needed) + self.session.transaction_bytes;
        let is_granted = self.session.replies.buffers.poll_reserve(cx, bytes).is_ready();
        if is_granted {
            self.input.reserve(needed);
        }
        is_granted
    }

    /// Returns the memory of executed commands to the pool.
    #[inline]
    pub(super) fn release_memory(&mut self) {
        if self.session.replies.buffers.is_charged() {
            self.input.shrink(self.needed);
            let bytes = self.input.size_for(self.needed) + self.session.transaction_bytes;
            self.session.replies.buffers.end_turn(bytes);
        }
    }

    /// Ends the deadlock with a client that writes more than can be buffered before it reads. The
    /// client receives the replies of the executed commands, and then an error.
    #[cold]
    pub(super) fn reject_further_input(&mut self) {
        self.session.end_with(&Err(Pool::overloaded()));
        self.session.profile.stalled.set(Some(self.server.env.clock.now()));
    }

    /// Reports the client's progress in this poll to the buffer pool. `unsent_before` is the size
    /// of the output before the socket write. Returns `Ready` if the pool has evicted the
    /// connection.
    #[inline]
    pub(super) fn poll_eviction(
        &mut self,
        cx: &mut Context<'_>,
        budget: &PollBudget,
        unsent_before: usize,
    ) -> Poll<()> {
        let replies = &self.session.replies;
        if !replies.buffers.is_charged() {
            return Poll::Pending;
        }
        let account = replies.buffers.account();
        let written = unsent_before.saturating_sub(replies.unsent_bytes());
        account.record_transfer(written + TURN_BYTES_MAX - budget.bytes);
        let awaits_input = self.is_starved && self.session.is_ready() && replies.all_answered();
        let awaits_input = awaits_input && !replies.buffers.is_waiting();
        // While its writes are queued in the node, a bulk loader cannot continue, so its unread
        // replies do not make it a stalled client that the memory pool may evict.
        let awaits_node = !replies.all_answered() && !replies.is_output_full();
        let awaits_reading = replies.unsent_bytes() > 0 && !awaits_node;
        account.set_awaited(if awaits_reading {
            ReleaseCondition::Reading
        } else if awaits_input || self.session.waits_for_element() {
            ReleaseCondition::Sending
        } else {
            ReleaseCondition::Node
        });
        ready!(account.poll_evicted(cx));
        tracing::warn!(
            addr = %self.session.profile.addr,
            user = %self.session.access.name().escape_ascii(),
            bytes = account.bytes(),
            "closed: the client does not read its replies or finish its command, and other \
             clients need the memory"
        );
        Poll::Ready(())
    }
}
