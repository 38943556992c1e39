//! The queue of replies: every command's answer has its place, whoever gives it and whenever.
//!
//! The answers of the node come later than those of the front-end. While none is awaited, replies
//! go straight to the output; otherwise they wait in slots. A run of awaited answers is one slot.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_api::audit::OpenRecord;
use quorate_api::limits::{OUTPUT_BYTES_PAUSE, PIPELINE_COMMANDS_MAX, UNREAD_BYTES_FREE};
use quorate_api::{Answer, Message, OwnedCall, Reply};
use quorate_env::Stream;

use crate::calls::Counted;
use crate::commands::acl::SetUser;
use crate::encode::{self, Protocol};
use crate::large::{LargeReply, Shape};
use crate::output::Output;
use crate::server::Server;
use crate::subscriptions::Subscriptions;
use crate::transaction::Splice;
use crate::translated::Finish;
use crate::unread::Share;

/// So many answers with lists are awaited at most.
const LISTS_AWAITED_MAX: usize = 128;

/// Whether an answer may be withheld for want of room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// Of a read: refusing it changes nothing.
    Read,
    /// Of a read that may return many elements.
    List,
    /// Of a write, which has happened: it is told.
    Write,
}

impl Due {
    /// True for an answer that may be withheld.
    pub(crate) fn is_read(self) -> bool {
        self != Self::Write
    }

    /// For how many awaited answers it counts. Of lists, fewer are made ahead of the client's
    /// reading.
    fn count(self) -> usize {
        if self == Self::List { PIPELINE_COMMANDS_MAX / LISTS_AWAITED_MAX } else { 1 }
    }
}

/// What becomes of an awaited answer.
#[derive(Debug)]
pub(crate) enum Awaited {
    /// It is sent.
    Sent(Counted, Due),
    /// It is dropped (CLIENT REPLY).
    Dropped(Counted),
    /// It holds the revisions of these keys, then that of the state read; OK is sent.
    Revisions { db: u8, keys: Vec<Bytes>, muted: bool },
    /// It is that of a transaction around this call of FLUSHDB, FLUSHALL or SWAPDB.
    Flush { of: Counted, call: OwnedCall, muted: bool },
    /// It is that of a command which may wait.
    Waiting { of: Counted, due: Due, muted: bool },
    /// It is the answer to what was asked in place of a command.
    Translated { of: Counted, finish: Finish, due: Due, muted: bool },
    /// It answers one attempt of an ACL SETUSER.
    User { of: Counted, request: Box<SetUser>, muted: bool },
    /// It answers ACL DELUSER, or a CONFIG SET for all nodes.
    Change { of: Counted, record: OpenRecord, muted: bool },
    /// It is a block's answer, into which local replies are spliced.
    Block { splice: Splice, due: Due, muted: bool },
}

/// What is to be published, by which command, and whether that is muted.
type Held = (Counted, Message, bool);

#[derive(Debug)]
enum Slot {
    /// So many answers of the node that are sent as they come.
    Sent(Counted, Due, usize),
    /// An answer of the node with which something is to be done.
    Other(Awaited),
    /// Encoded replies of the front-end.
    Local(Vec<u8>),
    /// A message to be published when all before it is answered.
    Message(Box<Held>),
}

/// What comes next.
pub(crate) enum Next {
    /// Nothing is awaited.
    Nothing,
    /// An answer of the node.
    Answer,
    /// A message to be published.
    Message,
}

/// Replies on their way out, in the order of their commands.
pub(crate) struct Replies {
    server: Rc<Server>,
    pub(crate) protocol: Protocol,
    slots: VecDeque<Slot>,
    /// Answers of the node that are awaited, each [as much as it counts](Due::count).
    awaited: usize,
    /// Bytes in slots.
    slot_bytes: usize,
    output: Output,
    /// The client reads nothing while it writes.
    is_deaf: bool,
    /// An error ends the connection: the client does not know, and may go on writing.
    pub(crate) has_last_words: bool,
    /// For all of these bytes.
    share: Share,
}

impl Replies {
    pub(crate) fn new(server: Rc<Server>) -> Self {
        Self {
            share: Share::new(Rc::clone(&server)),
            output: Output::new(Rc::clone(&server)),
            is_deaf: false,
            has_last_words: false,
            server,
            protocol: Protocol::Resp2,
            slots: VecDeque::new(),
            awaited: 0,
            slot_bytes: 0,
        }
    }

    /// True when every answer is in.
    pub(crate) fn all_answered(&self) -> bool {
        self.slots.is_empty()
    }

    /// Bytes in the output that have not been sent.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.output.unsent_bytes()
    }

    /// True while the client must read before more is answered.
    pub(crate) fn is_output_full(&self) -> bool {
        self.is_much(self.unsent_bytes())
    }

    /// True for more unread bytes than a connection may have before its client reads some of them.
    #[inline]
    fn is_much(&self, bytes: usize) -> bool {
        let unread = &self.server.unread;
        bytes >= UNREAD_BYTES_FREE
            && !self.is_deaf
            && (unread.is_crowded() || (bytes >= OUTPUT_BYTES_PAUSE && unread.is_busy()))
    }

    /// True while no more commands may be executed.
    pub(crate) fn is_full(&self) -> bool {
        self.awaited >= PIPELINE_COMMANDS_MAX
            || self.slot_bytes >= OUTPUT_BYTES_PAUSE
            || self.is_much(self.unsent_bytes() + self.slot_bytes)
    }

    /// Remembers whether the client reads nothing while it writes. There is no use in waiting for
    /// such a one.
    pub(crate) fn set_deaf(&mut self, is_deaf: bool) {
        self.is_deaf = is_deaf;
    }

    /// True when commands are refused: there is no room for replies, and the client will make none
    /// before it has written all.
    #[inline]
    pub(crate) fn is_refusing(&self) -> bool {
        self.is_deaf && self.server.unread.is_crowded() && self.unsent_bytes() >= UNREAD_BYTES_FREE
    }

    /// The node owes one more answer, to be sent as it comes.
    #[inline]
    pub(crate) fn await_answer(&mut self, of: Counted, due: Due) {
        self.awaited += due.count();
        match self.slots.back_mut() {
            // A command may be a read or a write, as its arguments say.
            Some(Slot::Sent(last, same, count)) if *last == of && *same == due => *count += 1,
            _ => self.slots.push_back(Slot::Sent(of, due, 1)),
        }
    }

    /// The node owes one more answer.
    pub(crate) fn await_other(&mut self, awaited: Awaited) {
        self.awaited += 1;
        self.slots.push_back(Slot::Other(awaited));
    }

    /// A reply of the front-end takes its place.
    pub(crate) fn push(&mut self, answer: &Answer) {
        self.push_with(|out, protocol| encode::put_answer(out, protocol, answer));
    }

    /// The error for which the connection ends.
    pub(crate) fn push_last(&mut self, answer: &Answer) {
        self.push(answer);
        self.has_last_words = true;
    }

    /// What `write` appends, which must be one reply, takes its place.
    pub(crate) fn push_with(&mut self, write: impl FnOnce(&mut Vec<u8>, Protocol)) {
        let protocol = self.protocol;
        if self.slots.is_empty() {
            write(self.output.end(), protocol);
            return self.weigh();
        }
        if !matches!(self.slots.back(), Some(Slot::Local(_))) {
            self.slots.push_back(Slot::Local(Vec::new()));
        }
        if let Some(Slot::Local(bytes)) = self.slots.back_mut() {
            let before = bytes.len();
            write(bytes, protocol);
            self.slot_bytes += bytes.len() - before;
            self.weigh();
        }
    }

    /// Moves local replies that are first in the queue to the output, and says what is next.
    #[inline]
    pub(crate) fn next(&mut self) -> Next {
        loop {
            match self.slots.front_mut() {
                None => return Next::Nothing,
                Some(Slot::Sent(..) | Slot::Other(_)) => return Next::Answer,
                Some(Slot::Message(_)) => return Next::Message,
                Some(Slot::Local(bytes)) => {
                    let bytes = std::mem::take(bytes);
                    self.slot_bytes -= bytes.len();
                    self.output.end().extend_from_slice(&bytes);
                    drop(self.slots.pop_front());
                    self.weigh();
                }
            }
        }
    }

    /// An answer of the node has come: what becomes of it?
    ///
    /// # Panics
    /// When nobody awaits one: see [`Replies::next`].
    #[inline]
    pub(crate) fn take_awaited(&mut self) -> Awaited {
        match self.slots.front_mut() {
            Some(Slot::Sent(of, due, count)) if *count > 1 => {
                *count -= 1;
                self.awaited -= due.count();
                return Awaited::Sent(*of, *due);
            }
            _ => {}
        }
        match self.slots.pop_front() {
            Some(Slot::Other(awaited)) => {
                self.awaited -= 1;
                awaited
            }
            Some(Slot::Sent(of, due, _)) => {
                self.awaited -= due.count();
                Awaited::Sent(of, due)
            }
            Some(Slot::Local(_) | Slot::Message(_)) | None => {
                unreachable!("an answer that nobody awaits")
            }
        }
    }

    /// A message is to be published when all before it is answered.
    pub(crate) fn hold_message(&mut self, of: Counted, message: Message, muted: bool) {
        self.slot_bytes += message.weight();
        self.slots.push_back(Slot::Message(Box::new((of, message, muted))));
        self.weigh();
    }

    /// The message whose turn has come.
    pub(crate) fn take_message(&mut self) -> Option<Held> {
        let is_message = |slot: &mut Slot| matches!(slot, Slot::Message(_));
        let Slot::Message(held) = self.slots.pop_front_if(is_message)? else { return None };
        self.slot_bytes -= held.1.weight();
        self.weigh();
        Some(*held)
    }

    /// Moves messages of subscriptions to the output, between two replies.
    pub(crate) fn move_messages(&mut self, from: &mut Subscriptions) {
        from.move_messages(&mut self.output, self.protocol);
        self.weigh();
    }

    /// Appends an answer of the node to the output.
    #[inline]
    pub(crate) fn put(&mut self, answer: &Answer) {
        let protocol = self.protocol;
        encode::put_answer(self.output.end(), protocol, answer);
        self.weigh();
    }

    /// Appends a reply of `bytes` at most, to be encoded as the client reads it.
    pub(crate) fn put_large(&mut self, reply: Reply, shape: Shape, bytes: usize) {
        let reply = LargeReply::new(self.protocol, reply, shape);
        self.output.put_large(reply, bytes);
        self.weigh();
    }

    /// Makes room for a large reply at once: growing step by step would take up to twice as much.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.output.reserve(bytes);
    }

    /// Has what is held counted among what all connections hold.
    #[inline]
    fn weigh(&mut self) {
        self.share.set(self.output.capacity() + self.slot_bytes);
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
