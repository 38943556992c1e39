//! Decides what happens to the commands of a client that has stopped sending: they run, unless
//! there is evidence that the client has timed out.
//!
//! The end of the input does not reveal whether a client has closed its socket or, like `nc -N`,
//! only its sending side. A TCP reset is no evidence of a timeout either, because a fire-and-forget
//! client, such as a logger, closes without reading its replies. The connection then discards the
//! replies, and stays open until the node has answered the received writes, so that they still
//! count against the node's limits.
//!
//! A client that closes after a period of inactivity is assumed to have timed out. If it closes
//! sooner, only sending the reply shows whether it has timed out, because a closed socket responds
//! with a reset. That is too late to cancel this client's writes, but it shows that clients are
//! timing out. While they do, the connection also cancels the queued writes of other clients that
//! have stopped sending.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_api::Args;
use quorate_api::command::{self, Flags};
use quorate_env::Mono;
use quorate_env::clock::Sleep;
use quorate_env::peer::PeerState;

use super::{Connection, PollBudget, TURN_BYTES_MAX, TURN_COMMANDS_MAX};
use crate::blocked::StallReason;
use crate::delivery::RESET_TIMEOUT;
use crate::session::{ReplyMode, Session};

/// A client is assumed to have timed out if it closes this long after its last command or reply.
const SILENCE_MIN: Duration = Duration::from_millis(200);
/// A client that closes less than this long after its last command has not waited for the reply at
/// all.
const WAIT_MIN: Duration = Duration::from_millis(20);
/// For this long after one client has timed out, the node assumes that other clients time out too.
const STORM_TIME: Duration = Duration::from_secs(1);
/// While clients are timing out, the queued writes of a half-closed client that may still be
/// reading are cancelled after this time. If such a client awaits only an FT.SEARCH, the search is
/// cancelled after this time even if no clients are timing out.
const DOUBTFUL_WAIT: Duration = Duration::from_secs(1);

/// The state of a client that has stopped sending while some of its commands awaited replies.
pub(super) struct HalfCloseTracker {
    state: HalfCloseState,
    since: Mono,
    /// The number of responses that the connection had received from the node when the input ended.
    taken: u64,
    /// The connection had paused reading while it waited for memory, so the client may have stopped
    /// sending long before the connection noticed.
    was_queued: bool,
    /// The client waited for a reply before it stopped sending.
    has_waited: bool,
    timer: Sleep,
}

/// What the connection assumes about a client that has stopped sending but still awaits replies.
///
/// | from | event | to |
/// | --- | --- | --- |
/// | `Doubtful` | clients are timing out, and this client has waited long enough | `Withdrawn` |
/// | `Doubtful`, `Withdrawn` | the last reply is sent, and it was late | `AwaitingReset` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HalfCloseState {
    /// The client stopped sending after a period of inactivity, so it is assumed to have timed out.
    /// The connection cancels the client's queued writes.
    GaveUp,
    /// The client has stopped sending, but may have closed only its sending side and still be
    /// reading replies. Its commands therefore continue to run.
    Doubtful,
    /// The client has stopped sending and may still be reading replies, but the connection has
    /// cancelled its queued writes because other clients are timing out.
    Withdrawn,
    AwaitingReset,
}

impl Session {
    /// Returns whether a command is pointless if the client cannot receive the reply.
    #[cold]
    pub(super) fn only_produces_reply(&self, args: Args<'_>) -> bool {
        let spec = command::lookup(args.at(0));
        self.multi.is_none()
            && spec.is_some_and(|it| it.is_read() && !it.flags.has(Flags::BLOCKING))
    }
}

impl Connection {
    /// Continues without the client after a failed read or write. Returns `error` for an HTTP
    /// request, which its client cancels by closing.
    #[cold]
    pub(super) fn on_socket_error(&mut self, error: io::Error) -> io::Result<()> {
        if self.session.profile.is_http.get() {
            return Err(error);
        }
        if !std::mem::replace(&mut self.is_broken, true) {
            tracing::debug!(addr = %self.session.profile.addr, %error, "connection lost");
        }
        Ok(())
    }

    /// Discards the output that could not be written. Returns `error` if the connection must close
    /// instead: a popped element must return to its key before any later command runs.
    #[cold]
    pub(super) fn on_failed_write(&mut self, error: io::Error) -> io::Result<()> {
        if self.session.replies.output.has_popped() || self.session.delivery.holds_commands() {
            return Err(error);
        }
        self.session.replies.discard_output();
        self.on_socket_error(error)
    }

    /// Returns whether a broken connection has no write left that should run.
    #[cold]
    fn has_no_writes_left(&self) -> bool {
        let session = &self.session;
        let is_cancelled =
            self.half_close.as_ref().is_some_and(|it| it.state != HalfCloseState::Doubtful);
        if is_cancelled || session.is_sending_file() {
            return true;
        }
        let is_all_submitted = self.is_at_end
            && self.input.unread().is_empty()
            && matches!(session.blocked, StallReason::No);
        let is_rest_dropped = session.is_held() || session.is_blocked_forever();
        (is_all_submitted || is_rest_dropped) && session.replies.awaits_only_reads()
    }

    #[cold]
    pub(super) fn on_end_of_input(&mut self, budget: &PollBudget) {
        let session = &self.session;
        let was_queued = session.replies.buffers.was_queued();
        if was_queued {
            self.report_late_input();
        }
        // Cancel nothing after CLIENT REPLY OFF: such a client has no reason to wait for replies,
        // and would not see an error.
        if session.replies.all_answered() || session.replying == ReplyMode::Off {
            return;
        }
        // A blocked command such as BLPOP waits for another client's write, so a disconnect during
        // that wait is no sign of overload.
        if session.node.is_waiting() {
            return;
        }
        let now = self.server.env.clock.now();
        let is_active = budget.commands < TURN_COMMANDS_MAX || budget.bytes < TURN_BYTES_MAX;
        let silence = now.since(session.profile.last_active());
        let taken = session.replies.taken;
        let state = if self.is_drained && !is_active && silence >= SILENCE_MIN {
            self.record_departure();
            HalfCloseState::GaveUp
        } else if was_queued && self.are_clients_timing_out() {
            HalfCloseState::Withdrawn
        } else {
            HalfCloseState::Doubtful
        };
        if state != HalfCloseState::Doubtful {
            self.session.node.withdraw();
        }
        let timer = self.server.env.clock.sleep(SILENCE_MIN);
        let has_waited = silence >= WAIT_MIN;
        let tracker = HalfCloseTracker { state, since: now, taken, was_queued, has_waited, timer };
        self.half_close = Some(Box::new(tracker));
    }

    /// Informs the buffer pool if the client gave up while this connection was waiting for memory.
    fn report_late_input(&self) {
        let is_truncated = self.is_starved && !self.input.unread().is_empty();
        if is_truncated {
            self.record_departure();
        }
        if !self.is_drained && self.are_clients_timing_out() {
            self.server.shared.pool.record_stale_request();
        }
    }

    fn record_departure(&self) {
        self.server.shared.last_departure.set(Some(self.server.env.clock.now()));
        self.server.shared.pool.record_departure();
    }

    fn are_clients_timing_out(&self) -> bool {
        let last = self.server.shared.last_departure.get();
        last.is_some_and(|at| self.server.env.clock.now().since(at) < STORM_TIME)
    }

    /// Returns `Ready` if the connection should close, which cancels a long-running read command.
    #[inline]
    pub(super) fn poll_departure(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_broken && self.has_no_writes_left() {
            return Poll::Ready(());
        }
        if self.half_close.is_none() { Poll::Pending } else { self.poll_verdict(cx) }
    }

    #[cold]
    fn poll_verdict(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_storm = self.are_clients_timing_out();
        let clock = &self.server.env.clock;
        let Some(half_close) = &mut self.half_close else { return Poll::Pending };
        // Check only until the node's next response arrives. After that reply, a closed socket
        // resets the connection, and the next write fails.
        while half_close.taken == self.session.replies.taken {
            ready!(half_close.timer.as_mut().poll(cx));
            half_close.timer = clock.sleep(SILENCE_MIN);
            if self.session.replies.awaits_long_read() {
                // An interactive search is often abandoned at once, and would delay other searches.
                let is_abandoned_search = self.session.replies.awaits_only_a_search()
                    && self.input.unread().is_empty()
                    && clock.now().since(half_close.since) >= DOUBTFUL_WAIT;
                if half_close.state == HalfCloseState::GaveUp || is_abandoned_search {
                    return Poll::Ready(());
                }
                continue;
            }
            let is_overdue =
                half_close.was_queued || clock.now().since(half_close.since) >= DOUBTFUL_WAIT;
            if half_close.state == HalfCloseState::Doubtful && is_storm && is_overdue {
                half_close.state = HalfCloseState::Withdrawn;
            }
            // Repeat the cancellation of the queued writes, because the node ignores a cancellation
            // while no other client is waiting.
            if half_close.state != HalfCloseState::Doubtful {
                self.session.node.withdraw();
            }
        }
        Poll::Pending
    }

    /// After a late final reply to a half-closed client, waits for a TCP reset, which shows that
    /// the client had timed out. This must precede the socket's shutdown, which would look like a
    /// reset.
    pub(super) fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(half_close) = &mut self.half_close else { return Poll::Ready(()) };
        let clock = &self.server.env.clock;
        let is_slow = clock.now().since(half_close.since) >= SILENCE_MIN;
        let was_late =
            half_close.was_queued || (half_close.has_waited && is_slow && !self.is_broken);
        if matches!(half_close.state, HalfCloseState::Doubtful | HalfCloseState::Withdrawn)
            && was_late
        {
            half_close.state = HalfCloseState::AwaitingReset;
            half_close.timer = clock.sleep(RESET_TIMEOUT);
        }
        if half_close.state == HalfCloseState::AwaitingReset {
            if self.stream.peer_state() != PeerState::Reset {
                ready!(half_close.timer.as_mut().poll(cx));
            }
            if self.stream.peer_state() == PeerState::Reset {
                self.record_departure();
            }
        }
        self.half_close = None;
        Poll::Ready(())
    }
}
