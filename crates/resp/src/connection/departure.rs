//! Cancels the work of a client that has given up waiting for its replies.
//!
//! The end of the input does not reveal whether a client has closed its socket or, like `nc -N`,
//! only its sending side. A client that closes after a silence is assumed to have timed out. Any
//! other client may still be reading, so its commands run. Only the reply settles the question,
//! because a closed socket responds with a TCP reset. That is too late for this client, but it
//! shows that clients are timing out. While they do, the connection also cancels the queued writes
//! of half-closed clients that may still be reading.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_env::Mono;
use quorate_env::clock::Sleep;
use quorate_env::peer::PeerState;

use super::{Connection, PollBudget, TURN_BYTES_MAX, TURN_COMMANDS_MAX};
use crate::delivery::RESET_TIMEOUT;
use crate::session::ReplyMode;

/// A client is assumed to have timed out if it closes this long after its last command or reply.
const SILENCE_MIN: Duration = Duration::from_millis(200);
/// For this long after one client has timed out, the node assumes that other clients time out too.
const STORM_TIME: Duration = Duration::from_secs(1);
/// While clients are timing out, the queued writes of a half-closed client that may still be
/// reading are cancelled after this time. The final search of such a client is always cancelled
/// then.
const DOUBTFUL_WAIT: Duration = Duration::from_secs(1);

/// The state of a client that has stopped sending while some of its commands awaited replies.
pub(super) struct HalfClosedClientTracker {
    state: HalfClosedClientState,
    since: Mono,
    /// The number of responses that the connection had received from the node when the input ended.
    taken: u64,
    /// The connection had paused reading while it waited for memory, so the client may have stopped
    /// sending long before the connection noticed.
    was_queued: bool,
    timer: Sleep,
}

/// What the connection assumes about a client that has stopped sending but still awaits replies.
///
/// | from | event | to |
/// | --- | --- | --- |
/// | `Doubtful` | clients are timing out, and this client has waited long enough | `Withdrawn` |
/// | `Doubtful`, `Withdrawn` | the last reply is sent, and it was late | `AwaitingReset` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HalfClosedClientState {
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

impl Connection {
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
            HalfClosedClientState::GaveUp
        } else if was_queued && self.are_clients_timing_out() {
            HalfClosedClientState::Withdrawn
        } else {
            HalfClosedClientState::Doubtful
        };
        if state != HalfClosedClientState::Doubtful {
            self.session.node.withdraw();
        }
        let timer = self.server.env.clock.sleep(SILENCE_MIN);
        self.departure =
            Some(Box::new(HalfClosedClientTracker { state, since: now, taken, was_queued, timer }));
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
        if self.departure.is_none() { Poll::Pending } else { self.poll_verdict(cx) }
    }

    #[cold]
    fn poll_verdict(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_storm = self.are_clients_timing_out();
        let clock = &self.server.env.clock;
        let Some(departure) = &mut self.departure else { return Poll::Pending };
        // Check only until the node's next response arrives. After that reply, a closed socket
        // resets the connection, and the next write fails.
        while departure.taken == self.session.replies.taken {
            ready!(departure.timer.as_mut().poll(cx));
            departure.timer = clock.sleep(SILENCE_MIN);
            if self.session.replies.awaits_long_read() {
                // An interactive search is often abandoned at once, and would delay other searches.
                let is_abandoned_search = self.session.replies.awaits_only_a_search()
                    && self.input.unread().is_empty()
                    && clock.now().since(departure.since) >= DOUBTFUL_WAIT;
                if departure.state == HalfClosedClientState::GaveUp || is_abandoned_search {
                    return Poll::Ready(());
                }
                continue;
            }
            let has_waited =
                departure.was_queued || clock.now().since(departure.since) >= DOUBTFUL_WAIT;
            if departure.state == HalfClosedClientState::Doubtful && is_storm && has_waited {
                departure.state = HalfClosedClientState::Withdrawn;
            }
            // Repeat the cancellation of the queued writes, because the node ignores a cancellation
            // while no other client is waiting.
            if departure.state != HalfClosedClientState::Doubtful {
                self.session.node.withdraw();
            }
        }
        Poll::Pending
    }

    /// After a late final reply to a half-closed client, waits for a TCP reset, which shows that
    /// the client had timed out. This must precede the socket's shutdown, which would look like a
    /// reset.
    pub(super) fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(departure) = &mut self.departure else { return Poll::Ready(()) };
        let clock = &self.server.env.clock;
        let was_late = departure.was_queued || clock.now().since(departure.since) >= SILENCE_MIN;
        if matches!(
            departure.state,
            HalfClosedClientState::Doubtful | HalfClosedClientState::Withdrawn
        ) && was_late
        {
            departure.state = HalfClosedClientState::AwaitingReset;
            departure.timer = clock.sleep(RESET_TIMEOUT);
        }
        if departure.state == HalfClosedClientState::AwaitingReset {
            if self.stream.peer_state() != PeerState::Reset {
                ready!(departure.timer.as_mut().poll(cx));
            }
            if self.stream.peer_state() == PeerState::Reset {
                self.record_departure();
            }
        }
        self.departure = None;
        Poll::Ready(())
    }
}
