//! Queues replies so that they are sent in command order.
//!
//! The node responds asynchronously, while the front-end's own replies are available immediately.
//! If no response from the node is pending, replies go straight to the output. Otherwise they wait
//! in queue slots. Consecutive pending responses share one slot.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quorate_api::audit::PendingRecord;
use quorate_api::channels::ReplyFuture;
use quorate_api::limits::{OUTPUT_BYTES_PAUSE, PIPELINE_COMMANDS_MAX, UNREAD_BYTES_FREE};
use quorate_api::tracking::{Invalidation, Invalidations};
use quorate_api::{Answer, Error, Message, OwnedCall, Reply};
use quorate_env::Stream;

use crate::access::AuthState;
use crate::buffers::BufferAccounting;
use crate::calls::CommandStatsIndex;
use crate::commands::acl::set_user::PendingSetUser;
use crate::encode::{self, Protocol};
use crate::large::{ChunkedEncoder, MapEncoding};
use crate::output::{DetachedOutput, OutputBuffer};
use crate::server::PerThreadServer;
use crate::subscriptions::Subscriptions;
use crate::transaction::ExecReplyMerger;
use crate::translated::ReplyConversion;

/// The maximum number of outstanding reads per connection that may return many elements.
const LISTS_AWAITED_MAX: usize = 128;

/// The kind of command whose response is pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandKind {
    /// A read with a single or small result. Its reply can safely be replaced with an error.
    Read,
    /// A read that may return many elements.
    List,
    /// A write. Its reply must be sent, because the write has taken effect by then.
    Write,
}

impl CommandKind {
    /// Returns the command's weight against `PIPELINE_COMMANDS_MAX`. `List` reads weigh more, so
    /// that fewer large replies pile up for a slow client.
    fn count(self) -> usize {
        if self == Self::List { PIPELINE_COMMANDS_MAX / LISTS_AWAITED_MAX } else { 1 }
    }
}

/// How the connection handles a pending response from the node.
#[derive(Debug)]
pub(crate) enum ResponseAction {
    /// The connection sends the node's response to the client, with no special handling.
    Sent(CommandStatsIndex, CommandKind),
    /// The response is discarded because of CLIENT REPLY.
    Dropped(CommandStatsIndex),
    /// The response to WATCH: the revision of each key, followed by the revision of the database
    /// state that was read. The connection stores the revisions, and replies OK.
    Revisions { db: u8, keys: Vec<Bytes>, muted: bool },
    /// The response to a FLUSHDB, FLUSHALL or SWAPDB that the connection has wrapped in a
    /// transaction, so that the client's own flush does not invalidate its watches of missing keys.
    Flush { of: CommandStatsIndex, call: OwnedCall, muted: bool },
    /// The response to a blocking command.
    Waiting { of: CommandStatsIndex, due: CommandKind, muted: bool },
    /// The response to a command that was rewritten into a node command, such as DUMP. `finish`
    /// converts the response into the client's reply.
    Translated { of: CommandStatsIndex, finish: ReplyConversion, due: CommandKind, muted: bool },
    /// The response to one attempt of an ACL SETUSER.
    User { of: CommandStatsIndex, request: Box<PendingSetUser>, muted: bool },
    /// The response to ACL DELUSER or a cluster-wide CONFIG SET, which completes the audit
    /// `record`.
    Change { of: CommandStatsIndex, record: PendingRecord, muted: bool },
    /// The response to a separate check that some watched keys are unchanged. If the check has
    /// failed, so does the EXEC of the next [`ResponseAction::Multi`].
    WatchCheck,
    /// The response to a transaction, into which the replies of local commands are merged.
    Multi { splice: ExecReplyMerger, due: CommandKind, muted: bool },
}

/// A PUBLISH or SPUBLISH that waits for earlier commands: its index in the statistics, its message,
/// and whether CLIENT REPLY suppresses its reply.
type DeferredPublish = (CommandStatsIndex, Message, bool);

/// A future that produces a reply (to PUBLISH or CLIENT KILL, for example), the command's index in
/// the statistics, and whether CLIENT REPLY suppresses the reply.
type DeferredReply = (ReplyFuture, CommandStatsIndex, bool);

enum ReplySlot {
    /// Consecutive calls of the same command that await the node's responses. The connection sends
    /// each response to the client with no special handling. The `usize` is the number of calls.
    Sent(CommandStatsIndex, CommandKind, usize),
    /// A pending response from the node that needs further processing.
    Other(ResponseAction),
    /// Encoded replies that the front-end has produced itself, waiting behind earlier replies.
    Local(Vec<u8>),
    /// A large reply that the front-end has produced itself, and its estimated size in bytes.
    Large(Box<ChunkedEncoder>, usize),
    /// A pub/sub message that the connection publishes when all earlier commands are answered.
    Message(Box<DeferredPublish>),
    /// A future that produces the reply to a command, such as PUBLISH or CLIENT KILL, that is not
    /// submitted through the connection's session with the node.
    Told(DeferredReply),
    /// A marker after the reply to a read that CLIENT TRACKING tracks. Once the reply is in the
    /// output, the marker releases the cache invalidations that had to wait for that reply.
    ReadEnd(Rc<Invalidations>),
    /// A client-side cache invalidation that must not be sent before the preceding reply.
    Invalidation(Rc<Invalidations>, Invalidation),
}

/// The kind of entry at the front of the reply queue.
pub(crate) enum NextReplyKind {
    /// The queue is empty.
    Nothing,
    /// A pending response from the node.
    Answer,
    /// A pub/sub message that the connection must publish now.
    Message,
    /// A reply that a future produces, such as the reply to PUBLISH.
    Told,
}

/// A connection's pending and unsent replies, in command order.
pub(crate) struct ReplyQueue {
    server: Rc<PerThreadServer>,
    pub(crate) protocol: Protocol,
    slots: VecDeque<ReplySlot>,
    /// The number of pending responses from the node, [weighted](CommandKind::count) so that reads
    /// that may return many elements count more.
    awaited: usize,
    /// The number of requests submitted to the node (`asked`), and of responses received (`taken`).
    pub(crate) asked: u64,
    pub(crate) taken: u64,
    /// The size of the replies and messages that `slots` holds.
    slot_bytes: usize,
    pub(crate) output: OutputBuffer,
    /// The client appears to write its whole pipeline before it reads any reply.
    is_deaf: bool,
    /// The client does not expect the connection to close (after a fatal error, for example), and
    /// may keep writing.
    ///
    /// The connection discards that input for a while before it closes, so that no TCP reset
    /// destroys the last replies.
    pub(crate) has_last_words: bool,
    /// A pub/sub message of this connection may still wait in `slots` to be published, and a later
    /// script must not overtake that message.
    pub(crate) is_publishing: bool,
    pub(crate) buffers: BufferAccounting,
}

impl ReplyQueue {
    pub(crate) fn new(server: Rc<PerThreadServer>) -> Self {
        Self {
            buffers: BufferAccounting::new(&server.shared.pool),
            output: OutputBuffer::new(Rc::clone(&server)),
            is_deaf: false,
            has_last_words: false,
            is_publishing: false,
            server,
            protocol: Protocol::Resp2,
            slots: VecDeque::new(),
            awaited: 0,
            asked: 0,
            taken: 0,
            slot_bytes: 0,
        }
    }

    /// Returns the unsent output, for a move to another thread.
    pub(crate) fn detach(self) -> (DetachedOutput, BufferAccounting) {
        assert!(self.all_answered(), "a connection moves only between requests");
        (self.output.detach(), self.buffers)
    }

    /// Takes over the unsent output from the connection's previous thread.
    pub(crate) fn attach(&mut self, (output, buffers): (DetachedOutput, BufferAccounting)) {
        self.buffers = buffers;
        self.output = OutputBuffer::attach(Rc::clone(&self.server), output);
        self.weigh();
    }

    /// Returns whether the replies to all commands have been moved to the output.
    pub(crate) fn all_answered(&self) -> bool {
        self.slots.is_empty()
    }

    /// Bytes in the output that have not been sent.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.output.unsent_bytes()
    }

    /// Returns whether the client must read some output before more replies are added.
    pub(crate) fn is_output_full(&self) -> bool {
        self.buffers.is_too_much_unsent(self.unsent_bytes())
    }

    /// True while no more commands may be executed.
    pub(crate) fn is_full(&self) -> bool {
        self.awaited >= PIPELINE_COMMANDS_MAX
            || self.slot_bytes >= OUTPUT_BYTES_PAUSE
            || self.buffers.is_too_much_unsent(self.unsent_bytes() + self.slot_bytes)
    }

    /// Records whether the client writes its whole pipeline before reading. Pausing the input of
    /// such a client would deadlock.
    pub(crate) fn set_deaf(&mut self, is_deaf: bool) {
        self.is_deaf = is_deaf;
        if !is_deaf {
            self.buffers.release_output();
        }
    }

    /// True when the connection must keep receiving although its output is full, because the client
    /// will not read before it has written everything.
    #[inline]
    pub(crate) fn must_read_ahead(&self) -> bool {
        self.is_deaf && self.is_output_full()
    }

    /// Checks that there is memory for a reply of `bytes` that the front-end has built itself.
    #[inline]
    pub(crate) fn check_memory(&self, bytes: usize) -> Result<(), Error> {
        if bytes <= UNREAD_BYTES_FREE {
            return Ok(());
        }
        self.buffers.account().check_reply(bytes)
    }

    /// Returns whether the next pending response is for a read that may return many elements.
    pub(crate) fn awaits_long_read(&self) -> bool {
        matches!(self.slots.front(), Some(ReplySlot::Sent(_, CommandKind::List, _)))
    }

    /// Returns whether no pending reply belongs to a command that changes anything.
    pub(crate) fn awaits_only_reads(&self) -> bool {
        self.slots.iter().all(|slot| match slot {
            ReplySlot::Sent(_, kind, _) => *kind != CommandKind::Write,
            ReplySlot::Other(_) | ReplySlot::Message(_) | ReplySlot::Told(_) => false,
            ReplySlot::Local(_)
            | ReplySlot::Large(..)
            | ReplySlot::ReadEnd(_)
            | ReplySlot::Invalidation(..) => true,
        })
    }

    /// Returns whether one `FT.SEARCH` is the only command that still needs a reply.
    pub(crate) fn awaits_only_a_search(&self) -> bool {
        let is_search = |of: &CommandStatsIndex| of.is(quorate_api::CommandId::FtSearch);
        self.slots.len() == 1
            && matches!(self.slots.front(), Some(ReplySlot::Sent(of, _, 1)) if is_search(of))
    }

    /// Queues a slot for a response from the node that is sent to the client when it arrives.
    #[inline]
    pub(crate) fn await_answer(&mut self, of: CommandStatsIndex, due: CommandKind) {
        self.asked += 1;
        self.awaited += due.count();
        match self.slots.back_mut() {
            // Compare the kind (`due`) too, because the arguments can make the same command a read
            // or a write.
            Some(ReplySlot::Sent(last, same, count)) if *last == of && *same == due => *count += 1,
            _ => self.slots.push_back(ReplySlot::Sent(of, due, 1)),
        }
    }

    /// Queues a slot for a response from the node that is handled as `awaited` specifies.
    pub(crate) fn await_other(&mut self, awaited: ResponseAction) {
        self.asked += 1;
        self.awaited += 1;
        self.slots.push_back(ReplySlot::Other(awaited));
    }

    /// Queues a reply of the front-end.
    pub(crate) fn push(&mut self, answer: &Answer) {
        self.push_with(|out, protocol| encode::put_answer(out, protocol, answer));
    }

    /// Queues a large front-end reply of at most `bytes`, to be encoded as the client reads it.
    pub(crate) fn push_large(&mut self, reply: Reply, bytes: usize) {
        if self.slots.is_empty() {
            return self.put_large(reply, MapEncoding::AsItIs, bytes);
        }
        let reply = ChunkedEncoder::new(self.protocol, reply, MapEncoding::AsItIs);
        self.slots.push_back(ReplySlot::Large(Box::new(reply), bytes));
        self.slot_bytes += bytes;
        self.weigh();
    }

    /// Queues the error that ends the connection.
    pub(crate) fn push_last(&mut self, answer: &Answer) {
        self.push(answer);
        self.has_last_words = true;
    }

    /// Queues the bytes that `write` appends, which must form one reply.
    pub(crate) fn push_with(&mut self, write: impl FnOnce(&mut Vec<u8>, Protocol)) {
        let protocol = self.protocol;
        if self.slots.is_empty() {
            write(self.output.end(), protocol);
            return self.weigh();
        }
        if !matches!(self.slots.back(), Some(ReplySlot::Local(_))) {
            self.slots.push_back(ReplySlot::Local(Vec::new()));
        }
        if let Some(ReplySlot::Local(bytes)) = self.slots.back_mut() {
            let before = bytes.len();
            write(bytes, protocol);
            self.slot_bytes += bytes.len() - before;
            self.weigh();
        }
    }

    /// Moves ready replies from the front of the queue to the output. Returns the next entry's
    /// kind.
    #[inline]
    pub(crate) fn next(&mut self) -> NextReplyKind {
        loop {
            match self.slots.front_mut() {
                None => return NextReplyKind::Nothing,
                Some(ReplySlot::Sent(..) | ReplySlot::Other(_)) => return NextReplyKind::Answer,
                Some(ReplySlot::Message(_)) => return NextReplyKind::Message,
                Some(ReplySlot::Told(_)) => return NextReplyKind::Told,
                Some(
                    ReplySlot::ReadEnd(_) | ReplySlot::Invalidation(..) | ReplySlot::Large(..),
                ) => {
                    self.pass_rare_slot();
                }
                Some(ReplySlot::Local(bytes)) => {
                    let bytes = std::mem::take(bytes);
                    self.slot_bytes -= bytes.len();
                    self.output.end().extend_from_slice(&bytes);
                    drop(self.slots.pop_front());
                    self.weigh();
                }
            }
        }
    }

    #[inline(never)]
    fn pass_rare_slot(&mut self) {
        match self.slots.pop_front() {
            Some(ReplySlot::ReadEnd(queue)) => queue.end_read(),
            Some(ReplySlot::Invalidation(queue, invalidation)) => queue.push(invalidation),
            Some(ReplySlot::Large(reply, bytes)) => {
                self.slot_bytes -= bytes;
                self.output.put_large(*reply, bytes);
                self.weigh();
            }
            _ => unreachable!("the first slot is another one"),
        }
    }

    /// Queues a marker that releases the client-side cache invalidations in `queue` once the last
    /// queued reply, which belongs to a tracked read, has reached the output.
    pub(crate) fn await_read_end(&mut self, queue: Rc<Invalidations>) {
        self.slots.push_back(ReplySlot::ReadEnd(queue));
    }

    /// Adds `invalidation` to `queue` once the last queued reply has reached the output.
    pub(crate) fn await_invalidation(
        &mut self,
        queue: Rc<Invalidations>,
        invalidation: Invalidation,
    ) {
        self.slots.push_back(ReplySlot::Invalidation(queue, invalidation));
    }

    /// Appends a push message to the output, ahead of all replies that are awaited.
    pub(crate) fn put_with(&mut self, write: impl FnOnce(&mut Vec<u8>, Protocol)) {
        write(self.output.end(), self.protocol);
        self.weigh();
    }

    /// Returns how the next response must be handled, or `None` if it needs no special handling.
    pub(crate) fn next_other(&mut self) -> Option<&mut ResponseAction> {
        if let Some(ReplySlot::Other(awaited)) = self.slots.front_mut() {
            Some(awaited)
        } else {
            None
        }
    }

    /// Dequeues the slot for the response that has just arrived, and returns how to handle it.
    ///
    /// # Panics
    /// Panics if the first slot is not waiting for the node: see [`ReplyQueue::next`].
    #[inline]
    pub(crate) fn take_awaited(&mut self) -> ResponseAction {
        self.taken += 1;
        match self.slots.front_mut() {
            Some(ReplySlot::Sent(of, due, count)) if *count > 1 => {
                *count -= 1;
                self.awaited -= due.count();
                return ResponseAction::Sent(*of, *due);
            }
            _ => {}
        }
        match self.slots.pop_front() {
            Some(ReplySlot::Other(awaited)) => {
                self.awaited -= 1;
                awaited
            }
            Some(ReplySlot::Sent(of, due, _)) => {
                self.awaited -= due.count();
                ResponseAction::Sent(of, due)
            }
            _ => unreachable!("an answer that nobody awaits"),
        }
    }

    /// Queues a message, to be published when all earlier commands are answered.
    pub(crate) fn hold_message(&mut self, of: CommandStatsIndex, message: Message, muted: bool) {
        self.slot_bytes += message.weight();
        self.is_publishing = true;
        self.slots.push_back(ReplySlot::Message(Box::new((of, message, muted))));
        self.weigh();
    }

    /// Dequeues the deferred message at the front of the queue, if any, so that it can be
    /// published.
    pub(crate) fn take_message(&mut self) -> Option<DeferredPublish> {
        let is_message = |slot: &mut ReplySlot| matches!(slot, ReplySlot::Message(_));
        let ReplySlot::Message(held) = self.slots.pop_front_if(is_message)? else { return None };
        self.slot_bytes -= held.1.weight();
        self.weigh();
        Some(*held)
    }

    /// Queues a future that produces the reply to the latest command.
    pub(crate) fn await_told(&mut self, owed: DeferredReply) {
        self.slots.push_back(ReplySlot::Told(owed));
    }

    /// Puts a future at the front of the queue, so that its reply is sent next.
    pub(crate) fn await_told_first(&mut self, owed: DeferredReply) {
        self.slots.push_front(ReplySlot::Told(owed));
    }

    /// Polls the future at the front of the queue. Returns `Pending` if the first slot has no
    /// future.
    pub(crate) fn poll_told(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<(Answer, CommandStatsIndex, bool)> {
        let Some(ReplySlot::Told((telling, of, muted))) = self.slots.front_mut() else {
            return Poll::Pending;
        };
        let told = (ready!(telling.as_mut().poll(cx)), *of, *muted);
        self.slots.pop_front();
        Poll::Ready(told)
    }

    /// Moves messages of subscriptions to the output, between two replies.
    pub(crate) fn move_messages(&mut self, from: &mut Subscriptions, access: &AuthState) {
        from.move_messages(&mut self.output, self.protocol, access);
        self.weigh();
    }

    /// Appends a response from the node to the output.
    #[inline]
    pub(crate) fn put(&mut self, answer: &Answer) {
        let protocol = self.protocol;
        encode::put_answer(self.output.end(), protocol, answer);
        self.weigh();
    }

    /// Appends a reply of `bytes` at most, to be encoded as the client reads it.
    pub(crate) fn put_large(&mut self, reply: Reply, shape: MapEncoding, bytes: usize) {
        let reply = ChunkedEncoder::new(self.protocol, reply, shape);
        self.output.put_large(reply, bytes);
        self.weigh();
    }

    /// Reserves memory for a large reply at once: growing step by step would take up to twice as
    /// much.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.output.reserve(bytes);
    }

    /// Discards the unsent replies of a client that has gone.
    pub(crate) fn discard_output(&mut self) {
        assert!(self.output.discard().is_empty(), "a popped element must return to its key");
        self.weigh();
    }

    /// Charges the unsent replies to the node's pool.
    #[inline]
    fn weigh(&mut self) {
        // Charge the memory pool only if the connection has enough unsent bytes to be paused, and
        // to be closed if its client stops reading.
        let bytes = self.output.capacity() + self.slot_bytes;
        let counts =
            bytes > UNREAD_BYTES_FREE && self.unsent_bytes() + self.slot_bytes > UNREAD_BYTES_FREE;
        self.buffers.set_unsent(if counts { bytes } else { 0 });
    }

    /// Sends the output; `Ready` when all of it is sent.
    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Box<dyn Stream>,
    ) -> Poll<io::Result<()>> {
        let sent = self.output.poll_send(cx, stream);
        self.weigh();
        sent
    }
}
