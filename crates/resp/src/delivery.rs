//! Implements the front-end's part of [`quorate_api::delivery`], so that blocking pops lose no
//! elements.
//!
//! The front-end reports whether a blocked client is connected, never writes a popped element to a
//! closed socket, and puts undelivered elements back into their keys.
//!
//! A client such as `nc` shuts down its sending side and then reads its replies, which looks
//! exactly like a closed socket. If such a client's pop succeeds without blocking, the connection
//! first writes a few single bytes. A closed socket responds with a reset; a reader gets the rest.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_api::command::{self, Family, Flags};
use quorate_api::delivery::{
    BlockingPop, ClientPresence, PoppedElements, Recipient, UndeliveredPops,
};
use quorate_api::{Answer, Args, Spec};
use quorate_env::clock::Sleep;
use quorate_env::peer::{PeerState, PeerWatch};
use quorate_env::{Mono, Stream};

use crate::registry::ClientInfo;
use crate::server::PerThreadServer;
use crate::session::Session;

/// If a blocking pop's reply takes longer than this, a client that has closed its sending side
/// counts as disconnected.
const HALF_CLOSED_WAIT_MAX: Duration = Duration::from_secs(3);
/// How long a connection waits, after a write, for the TCP reset that shows that the client has
/// closed its socket.
pub(crate) const RESET_TIMEOUT: Duration = Duration::from_millis(75);
/// How many reply bytes are sent one at a time to test a half-closed socket. Every reply is longer.
/// One byte is not enough, because a proxy forwards a reset only after its own write has failed.
const TEST_BYTES: u8 = 4;

impl Recipient for ClientInfo {
    fn check(&self) -> ClientPresence {
        let is_open = self.socket.get().is_none_or(|socket| socket.state() == PeerState::Open);
        ClientPresence::Known(is_open && !self.is_killed())
    }

    fn disconnect(&self) {
        self.kill();
    }
}

/// What a connection must do before its next write to the socket.
#[derive(Default)]
enum PreWriteCheck {
    #[default]
    Nothing,
    /// A blocking command was submitted, so other threads need access to the socket's state.
    WatchSocket,
    /// The output contains a newly popped element, so the connection must check that the client is
    /// still connected.
    CheckSocket { may_be_half_closed: bool },
    /// The client has closed its sending side, so the connection sends the next reply byte alone to
    /// test whether the client still reads. Holds the number of test bytes sent so far.
    SendByte(u8),
    /// The connection has sent this many single test bytes, and waits until the timer fires for a
    /// TCP reset, which would show that the client has closed its socket.
    AwaitReset(u8, Sleep),
}

/// The state of a connection's blocking pops.
#[derive(Default)]
pub(crate) struct PopDelivery {
    undelivered: UndeliveredPops,
    submitted_at: Mono,
    step: PreWriteCheck,
    /// The client has finished sending, but has proved that it still reads.
    is_half_closed: bool,
}

impl PopDelivery {
    /// Returns whether the output may be written without first checking the client's socket.
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.step, PreWriteCheck::Nothing)
    }

    /// Returns whether later commands must wait for a check of the client's socket. If the client
    /// has disconnected, the preceding blocking pop is undone.
    pub(crate) fn holds_commands(&self) -> bool {
        !matches!(self.step, PreWriteCheck::Nothing | PreWriteCheck::WatchSocket)
    }

    /// Marks the pending blocking pop as answered, and returns the popped elements in its `answer`.
    pub(crate) fn take_popped(&mut self, answer: &Answer) -> Option<PoppedElements> {
        self.undelivered.outstanding.take()?.popped(answer.as_ref().ok()?)
    }
}

impl Session {
    /// Prepares to undo the blocking pop that is submitted next, in case its client disconnects.
    pub(crate) fn begin_delivery(&mut self, spec: &Spec, args: Args<'_>) {
        if !spec.is_write() {
            return;
        }
        self.node.set_recipient(Arc::<ClientInfo>::clone(&self.profile));
        // Never undo a pop whose reply CLIENT REPLY suppresses: the client wants the element to be
        // discarded.
        self.delivery.undelivered.outstanding =
            BlockingPop::of(self.db, spec, args).filter(|_| !self.muted);
        self.delivery.submitted_at = self.server.env.clock.now();
        self.delivery.step = PreWriteCheck::WatchSocket;
    }

    /// Remembers the `popped` elements until their reply, which was just appended, is written, so
    /// that a disconnect can undo the pop.
    ///
    /// If an error has replaced the reply, the elements return to their key when the connection
    /// closes.
    pub(crate) fn track_reply(&mut self, popped: PoppedElements, is_replaced: bool) {
        if is_replaced {
            return self.delivery.undelivered.popped.push(popped);
        }
        self.replies.output.mark_popped(popped);
        let waited = self.server.env.clock.now().since(self.delivery.submitted_at);
        let may_be_half_closed = !self.profile.in_wait.get() && waited < HALF_CLOSED_WAIT_MAX;
        self.delivery.step = PreWriteCheck::CheckSocket { may_be_half_closed };
    }

    /// Makes the pops with unwritten replies final if the next command may depend on them. After
    /// `BLPOP lock` and `RPUSH lock token`, undoing the pop would leave two tokens.
    #[cold]
    pub(crate) fn finalize_pops_before(&mut self, args: Args<'_>) {
        let is_harmless = |spec: &Spec| {
            spec.is_read() || spec.flags.has(Flags::BLOCKING) || spec.family == Family::Connection
        };
        if !command::lookup(args.at(0)).is_some_and(is_harmless) {
            self.replies.output.forget_popped();
        }
    }

    /// Writes the output to `stream`. Fails if the output contains a popped element and the client
    /// has disconnected.
    #[inline]
    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Box<dyn Stream>,
    ) -> Poll<io::Result<()>> {
        while !self.delivery.is_idle() {
            self.delivery.step = ready!(self.poll_step(cx, stream))?;
        }
        self.replies.poll_send(cx, stream)
    }

    /// Performs the current step of the socket check that precedes a write, and returns the next
    /// step.
    #[inline(never)]
    fn poll_step(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Box<dyn Stream>,
    ) -> Poll<io::Result<PreWriteCheck>> {
        let socket = self.profile.socket.get_or_init(|| PeerWatch::attach(stream));
        if matches!(self.delivery.step, PreWriteCheck::WatchSocket) {
            return Poll::Ready(Ok(PreWriteCheck::Nothing));
        }
        Poll::Ready(match (socket.state(), &mut self.delivery.step) {
            (PeerState::Open, _) => Ok(PreWriteCheck::Nothing),
            (PeerState::Finished, _) if self.delivery.is_half_closed => Ok(PreWriteCheck::Nothing),
            (PeerState::Finished, PreWriteCheck::CheckSocket { may_be_half_closed: true }) => {
                Ok(PreWriteCheck::SendByte(0))
            }
            (PeerState::Finished, PreWriteCheck::SendByte(TEST_BYTES)) => {
                self.delivery.is_half_closed = true;
                Ok(PreWriteCheck::Nothing)
            }
            (PeerState::Finished, PreWriteCheck::SendByte(sent)) => {
                ready!(self.replies.output.poll_send_byte(cx, stream))?;
                Ok(PreWriteCheck::AwaitReset(*sent + 1, self.server.env.clock.sleep(RESET_TIMEOUT)))
            }
            (PeerState::Finished, PreWriteCheck::AwaitReset(sent, timeout)) => {
                ready!(timeout.as_mut().poll(cx));
                Ok(PreWriteCheck::SendByte(*sent))
            }
            (PeerState::Finished | PeerState::Reset, _) => Err(io::ErrorKind::BrokenPipe.into()),
        })
    }

    /// Ends the session of a closed connection. Writes are still waiting only if the client has
    /// timed out or the node has disconnected it. If an element was or may still be popped for the
    /// client, a background task returns the element to its key.
    pub(crate) fn close(mut self) {
        if self.profile.is_killed() {
            self.node.discard();
        } else {
            self.node.withdraw();
        }
        let mut undelivered = self.delivery.undelivered;
        undelivered.popped.splice(..0, self.replies.output.discard());
        if undelivered.popped.is_empty() && undelivered.outstanding.is_none() {
            return;
        }
        let mut node = self.node;
        // A blocking pop is always the session's last command. If the node owes no response, then a
        // job in `preparing` is the worker thread's preparation of that pop's reply.
        let preparing = self.preparing.filter(|_| node.outstanding() == 0);
        node.cut_short();
        let (shared, clock) = (Arc::clone(&self.server.shared), Arc::clone(&self.server.env.clock));
        shared.reclaiming.fetch_add(1, Ordering::Relaxed);
        self.server.env.tasks.spawn(Box::pin(async move {
            if let Some(mut job) = preparing
                && let Some(pop) = undelivered.outstanding.take()
                && let (Ok(reply), _) = poll_fn(|cx| job.poll(cx)).await
            {
                undelivered.popped.extend(pop.popped(&reply));
            }
            undelivered.await_outcome(&mut *node).await;
            let _charge = undelivered.charge(&shared.pool);
            undelivered.reclaim(&mut *node, |pause| clock.sleep(pause)).await;
            shared.reclaiming.fetch_sub(1, Ordering::Relaxed);
        }));
    }
}

impl PerThreadServer {
    /// Closes all connections without flushing replies, so undelivered elements return to their
    /// keys.
    pub fn disconnect_all(&self) {
        self.shared.registry.all().iter().for_each(|profile| profile.kill());
    }

    /// Returns the number of closed connections whose undelivered popped elements are still being
    /// put back into their keys. A graceful shutdown waits for these connections too.
    pub fn reclaiming(&self) -> usize {
        self.shared.reclaiming.load(Ordering::Relaxed)
    }
}
