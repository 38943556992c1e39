//! Drives a client connection with a single poll function, which never spawns a task.
//!
//! Each poll executes the received commands, collects the node's responses, and ends with one
//! socket write. The work per poll is bounded. Some clients send a whole pipeline before reading
//! any reply, so the connection then buffers either their commands or their replies.

mod departure;
mod memory;
pub(crate) mod moving;
mod shutdown;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use std::time::Duration;

use quorate_api::limits::{
    REFUSED_BYTES_MAX, UNREAD_BYTES_FREE, UNREAD_PAUSE_MS_MAX, UNREAD_STALL_MS_MAX,
};
use quorate_api::{Args, Span};
use quorate_env::Stream;
use quorate_env::clock::Sleep;
use tokio::io::AsyncWrite;

use self::departure::HalfCloseTracker;
use self::memory::ReadAheadState;
use crate::decode::{DecodeResult, Decoder};
use crate::input::InputBuffer;
use crate::registry::ClientInfo;
use crate::server::PerThreadServer;
use crate::session::{DispatchResult, Session};
use crate::stats;
use crate::{audited_writes, error};

/// The maximum number of commands per turn (one poll of the connection), so that other connections
/// can run.
const TURN_COMMANDS_MAX: usize = 1024;
/// The maximum number of bytes that one poll of the connection reads. The same limit applies
/// separately to the reply bytes that the poll adds to the output.
const TURN_BYTES_MAX: usize = 1024 * 1024;
/// The maximum size of the pub/sub messages that one poll of the connection writes to the socket.
const TURN_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum capacity that `spans`, the list of argument positions, keeps between commands. A
/// larger allocation is freed.
const SPANS_KEPT_MAX: usize = 1024;
/// After a fatal error, the client has this long to stop writing. Closing earlier would reset the
/// connection, and the client might not get the error.
const LINGER_TIME: Duration = Duration::from_secs(5);

/// An open connection.
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the input and socket")]
pub(crate) struct Connection {
    server: Rc<PerThreadServer>,
    stream: Box<dyn Stream>,
    pub(crate) session: Session,
    input: InputBuffer,
    decoder: Decoder,
    spans: Vec<Span>,
    /// The size of the unfinished command at the start of the input, as far as it is known.
    needed: usize,
    /// The input holds no complete command.
    is_starved: bool,
    /// The socket has reported the end of the input.
    is_at_end: bool,
    /// A read or write has failed, so the client will receive no more replies.
    is_broken: bool,
    /// The last read from the socket has found no data.
    is_drained: bool,
    read_ahead: ReadAheadState,
    half_close: Option<Box<HalfCloseTracker>>,
    /// Fires when it is time to check again whether the client is reading its replies.
    alarm: Option<Sleep>,
    /// Set after the write side is shut down. Limits the wait for the client to close its side.
    linger: Option<Sleep>,
    /// The number of input bytes that were discarded while the connection was closing.
    thrown_away: usize,
    /// A copy of the waker in the connection's `ClientInfo`, so that a poll can check without a
    /// lock whether the waker has changed.
    waker: Option<Waker>,
}

/// The reason why a thread stops serving a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExitReason {
    Closed,
    /// The connection continues on another thread.
    Moving,
}

/// How many more commands the connection may execute, and bytes it may read, in the current poll.
struct PollBudget {
    commands: usize,
    bytes: usize,
    /// A read in this poll has found no data, so the socket wakes the task when more data arrives.
    awaits_socket: bool,
}

impl PollBudget {
    fn new(commands: usize) -> Self {
        Self { commands, bytes: TURN_BYTES_MAX, awaits_socket: false }
    }

    fn is_spent(&self) -> bool {
        self.commands == 0 || self.bytes == 0
    }
}

impl Connection {
    pub(crate) fn new(
        server: Rc<PerThreadServer>,
        profile: Arc<ClientInfo>,
        stream: Box<dyn Stream>,
    ) -> Self {
        let node = audited_writes::open(&server, &profile);
        let mut session = Session::new(server, profile, stream.certified_names().to_vec(), node);
        session.log_in_unasked();
        session.note_useless_certificate();
        Self::with_session(session, stream)
    }

    fn with_session(session: Session, stream: Box<dyn Stream>) -> Self {
        let server = Rc::clone(&session.server);
        Self {
            session,
            input: InputBuffer::new(Rc::clone(&server)),
            decoder: Decoder::new(),
            spans: Vec::new(),
            needed: 0,
            is_starved: false,
            is_at_end: false,
            is_broken: false,
            is_drained: false,
            read_ahead: ReadAheadState::default(),
            half_close: None,
            alarm: None,
            linger: None,
            thrown_away: 0,
            waker: None,
            server,
            stream,
        }
    }

    /// Polls the connection once: executes commands and writes replies. Returns `Ready` when the
    /// connection has closed or must move to another thread.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ExitReason> {
        if !self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            self.session.profile.set_waker(self.waker.insert(cx.waker().clone()));
        }
        self.server.follow_controls();
        match self.turn(cx) {
            Poll::Ready(Err(error)) => {
                tracing::debug!(addr = %self.session.profile.addr, %error, "connection lost");
                Poll::Ready(ExitReason::Closed)
            }
            Poll::Ready(Ok(())) => Poll::Ready(ExitReason::Closed),
            Poll::Pending if self.must_move() => Poll::Ready(ExitReason::Moving),
            Poll::Pending => Poll::Pending,
        }
    }

    #[inline]
    fn must_move(&mut self) -> bool {
        self.server.is_sharded.get()
            && !self.is_done()
            && self.session.delivery.is_idle()
            && self.session.is_ready_to_move()
    }

    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.session.renew_access() {
            self.session.end_access();
        }
        if self.session.profile.is_killed() {
            return Poll::Ready(Ok(()));
        }
        let mut budget = self.exchange(cx)?;
        if self.session.profile.is_dismissed() {
            self.end_for_shutdown(cx, &mut budget)?;
        }
        if self.session.replies.has_last_words {
            self.throw_away(cx, &mut budget)?;
        }
        if self.session.subscriptions.is_cut_off() {
            // Don't warn about a subscriber that was dropped because it may have missed a message:
            // the node logs that once for all subscribers.
            if !self.session.subscriptions.has_gap() {
                stats::add(&self.server.counters.cut, 1);
                let addr = &self.session.profile.addr;
                tracing::warn!(%addr, "closed: the client reads its messages too slowly");
            }
            return Poll::Ready(Ok(()));
        }
        let may_have_more = self.add_unasked(cx);
        let has_said_much = self.session.has_said_much();
        self.session.renew_limits();
        self.finish_turn(&budget);
        let was_paused = self.is_paused_by_output();
        let was_output_full = self.session.replies.is_output_full();
        let mut before = self.session.replies.unsent_bytes();
        let mut sent = match self.session.poll_send(cx, &mut self.stream) {
            Poll::Ready(Err(error)) => self.on_failed_write(error).map(|()| true)?,
            Poll::Ready(Ok(())) => true,
            Poll::Pending => false,
        };
        self.note_progress(sent, before);
        if sent && may_have_more && !self.session.is_sending_file() && !self.is_broken {
            sent = self.write_backlog(cx, &mut before)?;
        }
        self.session.profile.output_bytes.set(self.session.replies.unsent_bytes());
        if sent && self.is_done() {
            ready!(self.poll_reset(cx));
            self.server.follow_controls();
            // A client that the node disconnects may keep writing, so wait for it to close first
            // (linger), as after a fatal error. During a shutdown, linger only for a client that is
            // already writing.
            self.session.replies.has_last_words |=
                self.session.profile.is_dismissed() && !self.server.is_draining();
            return self.poll_close(cx, &budget);
        }
        if self.poll_alarm(cx).is_ready()
            || self.poll_eviction(cx, &budget, before).is_ready()
            || self.poll_departure(cx).is_ready()
            || self.session.poll_idle(cx).is_ready()
            || self.session.poll_stranger(cx).is_ready()
        {
            return Poll::Ready(Ok(()));
        }
        if budget.is_spent()
            || has_said_much
            || self.session.has_more_answers
            || (sent && may_have_more)
            || (was_paused && !self.is_paused_by_output())
            || (was_output_full && !self.session.replies.is_output_full())
        {
            self.server.env.tasks.wake_later(cx.waker());
        }
        Poll::Pending
    }

    /// Executes commands and collects the node's responses. Returns how many more commands and
    /// input bytes this poll of the connection may process.
    #[inline]
    fn exchange(&mut self, cx: &mut Context<'_>) -> io::Result<PollBudget> {
        let mut budget = PollBudget::new(TURN_COMMANDS_MAX);
        let unsent_max = self.session.replies.unsent_bytes() + TURN_BYTES_MAX;
        self.session.replies.buffers.begin_turn();
        loop {
            let mut progress = self.work(cx, &mut budget)?;
            let was_waiting = self.session.waits_for_element();
            progress |= self.session.poll_answers(cx, unsent_max);
            progress |= self.session.poll_blocked(cx);
            progress |= !was_waiting && self.session.waits_for_element();
            progress |= self.session.unconfirmed.is_some() && self.session.poll_confirmation(cx);
            if !progress || budget.is_spent() || self.session.has_more_answers {
                return Ok(budget);
            }
        }
    }

    /// Returns whether the connection must write before it can process more of its input.
    #[inline]
    fn is_paused_by_output(&self) -> bool {
        self.session.replies.is_full()
            || (self.session.delivery.holds_commands()
                && (self.is_at_end
                    || self.session.profile.is_dismissed()
                    || !self.input.unread().is_empty()))
    }

    /// Moves pub/sub messages, MONITOR lines and invalidations to the output. Returns true if more
    /// data may be ready once the client has read the output.
    #[inline]
    fn add_unasked(&mut self, cx: &Context<'_>) -> bool {
        if self.session.is_sending_file() {
            return !self.session.has_memory_for_file();
        }
        self.session.move_messages();
        self.session.subscriptions.wake(cx.waker());
        let has_lines = self.session.move_monitored();
        self.session.move_invalidations(cx.waker())
            || has_lines
            || (self.session.replies.unsent_bytes() >= UNREAD_BYTES_FREE
                && !self.session.subscriptions.counts().is_zero())
    }

    /// Writes a subscriber's queued messages until its socket is full. Adds their size to
    /// `output_bytes`, and returns whether the output has been written and flushed.
    ///
    /// Many publishers can run between two polls of a subscriber. With one small write per poll,
    /// the node itself would cause the backlog for which it disconnects the subscriber.
    #[cold]
    fn write_backlog(
        &mut self,
        cx: &mut Context<'_>,
        output_bytes: &mut usize,
    ) -> io::Result<bool> {
        let mut added = 0;
        while added < TURN_MESSAGE_BYTES_MAX {
            self.session.move_messages();
            let unsent = self.session.replies.unsent_bytes();
            if unsent == 0 {
                break;
            }
            added += unsent;
            *output_bytes += unsent;
            let sent = self.session.poll_send(cx, &mut self.stream)?.is_ready();
            self.note_progress(sent, unsent);
            if !sent {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Alternates between executing buffered commands and reading input, until neither is possible
    /// or the budget is spent. Returns whether the connection made progress.
    fn work(&mut self, cx: &mut Context<'_>, budget: &mut PollBudget) -> io::Result<bool> {
        let mut progress = false;
        loop {
            progress |= self.execute(budget);
            // The socket had no data earlier in this poll, so another read would find none either.
            if budget.awaits_socket && self.may_skip_preparation() {
                return Ok(progress);
            }
            if budget.is_spent() || !self.prepare_read(cx) {
                return Ok(progress);
            }
            match self.input.poll_read(cx, &mut self.stream) {
                Poll::Pending => {
                    self.is_drained = true;
                    budget.awaits_socket = true;
                    return Ok(progress);
                }
                Poll::Ready(end @ (Ok(0) | Err(_))) => {
                    if let Err(error) = end {
                        self.on_socket_error(error)?;
                    }
                    self.is_at_end = true;
                    self.on_end_of_input(budget);
                    return Ok(true);
                }
                Poll::Ready(Ok(count)) => {
                    // Apply the main thread's latest state first. The client may have sent these
                    // bytes after that thread acknowledged CLIENT KILL or a change of permissions.
                    self.server.follow_controls();
                    if self.session.profile.is_killed() {
                        return Err(io::ErrorKind::ConnectionAborted.into());
                    }
                    stats::add(&self.server.counters.bytes_in, count as u64);
                    budget.bytes = budget.bytes.saturating_sub(count);
                    self.read_ahead.received += count;
                    self.is_starved = false;
                    self.is_drained = false;
                    budget.awaits_socket = false;
                    progress = true;
                }
            }
        }
    }

    /// Executes the complete commands in the input buffer. Returns true if there was at least one.
    fn execute(&mut self, budget: &mut PollBudget) -> bool {
        let before = budget.commands;
        while budget.commands > 0 && self.session.is_ready() {
            (self.needed, self.is_starved) = (0, false);
            let unread = self.input.unread();
            let decoded = self.decoder.decode(unread, &mut self.spans, self.session.auth_status());
            let (length, args) = match decoded {
                Ok(DecodeResult::Command { length }) => (length, Args::new(unread, &self.spans)),
                Ok(DecodeResult::Inline { length }) => {
                    (length, Args::new(self.decoder.line(), &self.spans))
                }
                Ok(DecodeResult::Nothing { length } | DecodeResult::Refusing { length }) => {
                    self.input.consume(length);
                    continue;
                }
                Ok(DecodeResult::Refused { length, why }) => {
                    budget.commands -= 1;
                    self.session.refuse_whole(&Ok(error::refusal(why)));
                    self.input.consume(length);
                    continue;
                }
                Ok(DecodeResult::Incomplete { needed }) => {
                    (self.needed, self.is_starved) = (needed, true);
                    break;
                }
                Err(error) => {
                    self.session.end_with(&Ok(error::protocol(error)));
                    break;
                }
            };
            budget.commands -= 1;
            self.session.profile.input_bytes.set(unread.len());
            // Invariant: the decoder's spans lie within the decoded buffer, so `args` is never
            // `None`.
            let Some(args) = args else { break };
            if self.session.replies.output.has_popped() {
                self.session.finalize_pops_before(args);
            }
            let is_skipped = self.is_broken && self.session.only_produces_reply(args);
            if is_skipped || self.session.execute(args) == DispatchResult::Done {
                self.input.consume(length);
            }
        }
        before != budget.commands
    }

    /// Records when the client stopped reading its replies, or clears that time if all were `sent`.
    fn note_progress(&mut self, sent: bool, before: usize) {
        let stalled = &self.session.profile.stalled;
        if sent {
            stalled.set(None);
            self.read_ahead.received = 0;
        } else if stalled.get().is_none() || self.session.replies.unsent_bytes() < before {
            stalled.set(Some(self.server.env.clock.now()));
        } else {
            return;
        }
        if self.session.replies.must_read_ahead() {
            // The client has read some output. Drop the timer, which may have the long timeout for
            // a client that never reads, so that `poll_alarm` sets a new one.
            self.alarm = None;
        }
        self.session.replies.set_deaf(false);
    }

    /// Limits the wait for a client that does not read its replies. If the client writes a whole
    /// pipeline before reading, both sides would otherwise wait forever. Returns `Ready`, which
    /// closes the connection, if the client does not read a fatal error, or the SYNC file for which
    /// the node is holding a snapshot.
    fn poll_alarm(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let ends = self.session.replies.has_last_words || self.session.is_sending_file();
        let is_reading_ahead = self.session.replies.must_read_ahead();
        let waits = || match is_reading_ahead {
            true => self.read_ahead.is_full,
            false => self.session.replies.is_output_full(),
        };
        let Some(since) = self.session.profile.stalled.get().filter(|_| ends || waits()) else {
            self.alarm = None;
            return Poll::Pending;
        };
        let limit_ms =
            if ends || is_reading_ahead { UNREAD_STALL_MS_MAX } else { UNREAD_PAUSE_MS_MAX };
        let clock = &self.server.env.clock;
        let until = since + Duration::from_millis(limit_ms);
        if clock.now() < until {
            let alarm = self.alarm.get_or_insert_with(|| clock.sleep_until(until));
            ready!(alarm.as_mut().poll(cx));
        }
        // The timer may predate the client's last read. In that case, the next poll sets a new
        // timer.
        self.alarm = None;
        if clock.now() >= until {
            if ends {
                return Poll::Ready(());
            }
            if is_reading_ahead {
                self.reject_further_input();
            }
            self.session.replies.set_deaf(true);
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Releases unused buffers, and updates the statistics and the fields of CLIENT LIST.
    fn finish_turn(&mut self, budget: &PollBudget) {
        let has_read = budget.bytes < TURN_BYTES_MAX;
        self.session.end_turn(TURN_COMMANDS_MAX - budget.commands, has_read);
        self.input.rest();
        self.release_memory();
        let profile = &self.session.profile;
        if self.spans.capacity() > SPANS_KEPT_MAX && self.input.unread().is_empty() {
            self.spans = Vec::new();
        }
        profile.input_bytes.set(self.input.unread().len());
        profile.input_free_bytes.set(self.input.free_bytes());
        profile.transaction_bytes.set(self.session.transaction_bytes);
        profile.message_bytes.set(self.session.subscriptions.queued_bytes());
    }

    /// True when the connection has nothing left to do.
    fn is_done(&self) -> bool {
        if self.is_at_end && self.session.is_blocked_forever() {
            return true;
        }
        let no_input = self.is_at_end || self.session.profile.is_dismissed();
        // As in Redis, a paused command is dropped when its client disconnects or the server shuts
        // down.
        if no_input && self.session.is_held() {
            return self.session.replies.all_answered();
        }
        let no_more =
            self.session.ending || (no_input && self.is_starved && self.session.is_ready());
        no_more && self.session.replies.all_answered()
    }

    /// Closes the connection without losing replies. Closing a socket that has unread input sends a
    /// TCP reset, which may overtake the last reply.
    fn poll_close(&mut self, cx: &mut Context<'_>, budget: &PollBudget) -> Poll<io::Result<()>> {
        if self.linger.is_none() {
            ready!(std::pin::Pin::new(&mut self.stream).poll_shutdown(cx))?;
        }
        if !self.session.replies.has_last_words {
            let mut budget = PollBudget::new(0);
            self.throw_away(cx, &mut budget)?;
            return Poll::Ready(Ok(()));
        }
        if self.is_at_end || self.thrown_away >= REFUSED_BYTES_MAX {
            return Poll::Ready(Ok(()));
        }
        if budget.is_spent() {
            self.server.env.tasks.wake_later(cx.waker());
        }
        if self.server.is_draining() && budget.bytes < TURN_BYTES_MAX {
            // The client is still sending, so restart the linger timer. The node's shutdown has its
            // own time limit for such a client.
            self.linger = None;
        }
        let clock = &self.server.env.clock;
        self.linger.get_or_insert_with(|| clock.sleep(LINGER_TIME)).as_mut().poll(cx).map(Ok)
    }

    /// Reads and discards the input that the client sends while the connection is closing.
    fn throw_away(&mut self, cx: &mut Context<'_>, budget: &mut PollBudget) -> io::Result<()> {
        while !self.is_at_end && budget.bytes > 0 && self.thrown_away < REFUSED_BYTES_MAX {
            self.input.consume(usize::MAX);
            self.input.reserve(0);
            match self.input.poll_read(cx, &mut self.stream) {
                Poll::Pending => break,
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Ready(Ok(0)) => self.is_at_end = true,
                Poll::Ready(Ok(count)) => {
                    stats::add(&self.server.counters.bytes_in, count as u64);
                    self.thrown_away += count;
                    budget.bytes = budget.bytes.saturating_sub(count);
                }
            }
        }
        self.input.consume(usize::MAX);
        Ok(())
    }
}
