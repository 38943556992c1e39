//! Connects a node's shard members to the root group's pub/sub hub, which holds all subscribers of
//! the node.
//!
//! A shard member returns a script's messages to the client's router, or keeps the messages if it
//! reports an unknown outcome. Whichever of the two holds the messages passes them to its own
//! node's hub, which sends them to all nodes.

use std::collections::VecDeque;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use quorate_api::buffers::{Account, Charge};
use quorate_api::channels::PubSubReply;
use quorate_api::{Error, Message};
use quorate_replica::Replica;

use super::delivery::{Publisher, later_reply, overloaded};
use super::directory::TopicDirectory;
use super::event_buffer::EventBuffer;
use super::forwarder;
use super::hub::Hub;
use crate::context::local::LocalNode;

/// The maximum number of messages that the root group's hub accepts from the shards in one event
/// loop iteration.
const ITERATION_MESSAGES_MAX: usize = 4096;
/// A client's `PUBLISH` first publishes the messages that the shards have queued, if there are at
/// most this many. Otherwise, the client's message is appended to that queue.
const FLUSH_MESSAGES_MAX: usize = 256;

/// A thread-safe handle through which shard members use the root group's pub/sub hub.
#[derive(Clone, Debug, Default)]
pub struct RootHub(Arc<Mutex<RootHubState>>);

#[derive(Debug, Default)]
pub(super) struct RootHubState {
    /// A copy of the cluster's subscriber counts, as of the root group's last event loop iteration.
    pub(super) directory: TopicDirectory,
    /// The total size of the keyspace events that this node's shard members have buffered.
    buffered_bytes: Arc<AtomicUsize>,
    /// The messages of scripts, and the messages of clients that wait behind those.
    messages: VecDeque<(Message, Option<Publisher>)>,
    /// The size of `messages`, in the buffer pool.
    charge: Charge,
    /// The number of messages that were dropped, for example because the queue was full.
    lost: usize,
    /// True once the node publishes no more messages. The queue then stays empty.
    is_closed: bool,
    waker: Option<Waker>,
}

impl RootHubState {
    /// Appends a message. Returns false if the queue is full.
    fn push(&mut self, message: Message, publisher: Option<Publisher>) -> bool {
        let (account, bytes) = (self.charge.account(), self.charge.bytes() + message.weight());
        if !self.messages.is_empty() && bytes > account.pool().queue_limit() {
            account.note_refusal();
            return false;
        }
        self.charge.set(bytes);
        self.messages.push_back((message, publisher));
        true
    }
}

impl RootHub {
    fn new(account: &Account) -> Self {
        Self(Arc::new(Mutex::new(RootHubState {
            charge: account.charge(0),
            ..RootHubState::default()
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, RootHubState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the queue to further messages if it is empty. Returns true if the queue is closed.
    pub(super) fn close(&self) -> bool {
        let mut shared = self.lock();
        shared.is_closed |= shared.messages.is_empty() && shared.lost == 0;
        shared.is_closed
    }

    /// Reports that a shard member has lost a script's message. The root group's next iteration
    /// disconnects the subscribers.
    pub(super) fn report_loss(&self) {
        self.lock().lost += 1;
    }

    /// Queues a script's message for the root group's hub, which publishes it ahead of every later
    /// `PUBLISH` on this node. Drops the message and reports the loss if the queue is full.
    ///
    /// # Errors
    /// The node has announced its last message, so no subscriber would notice the loss. The script
    /// must not be acknowledged.
    pub fn enqueue(&self, message: Message) -> Result<(), Error> {
        let mut shared = self.lock();
        if shared.is_closed {
            return Err(Error::unknown(
                "this node stopped before publishing the script's messages",
            ));
        }
        if !shared.push(message, None) {
            shared.lost += 1;
            return Ok(());
        }
        let waker = shared.waker.take();
        drop(shared);
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(())
    }
}

impl Hub {
    /// Returns the handle through which this node's shard members reach this hub.
    pub(crate) fn offer(&self) -> RootHub {
        let state = &mut *self.0.borrow_mut();
        state.shard_handle.get_or_insert_with(|| RootHub::new(&state.queued)).clone()
    }

    /// Makes the hub of a shard member publish through `root`.
    pub(crate) fn use_root(&self, root: RootHub, local: &LocalNode, replica: &Replica) {
        let mut buffer =
            EventBuffer::new(Arc::clone(&root.lock().buffered_bytes), local.config.share);
        // Entries that were already in the log at startup produce no keyspace events.
        buffer.skip_to(replica.group().map(|group| group.last().0).unwrap_or_default());
        let state = &mut *self.0.borrow_mut();
        state.root = Some(root);
        state.event_buffer = buffer;
    }

    /// Publishes the messages that this node's shard members have queued, and refreshes their copy
    /// of the subscriber counts. Returns true if messages remain. Does nothing outside the root
    /// group.
    #[inline]
    pub(super) fn serve_shards(&self, replica: &Replica, waker: &Waker) -> bool {
        let shard_handle = self.0.borrow().shard_handle.clone();
        shard_handle.is_some_and(|shard_handle| self.exchange(&shard_handle, replica, waker))
    }

    /// Publishes a client's message after everything that the shard members have queued, so that it
    /// follows the messages of the client's scripts.
    #[inline]
    pub(super) fn send_after_shards(&self, replica: &Replica, message: Message) -> PubSubReply {
        let shard_handle = self.0.borrow().shard_handle.clone();
        if let Some(shard_handle) = shard_handle {
            let mut shared = shard_handle.lock();
            if shared.messages.len() > FLUSH_MESSAGES_MAX {
                // The queued messages have already woken the event loop.
                let (publisher, reply) = later_reply();
                let is_queued = shared.push(message, Some(publisher));
                return if is_queued { reply } else { PubSubReply::Now(Err(overloaded())) };
            }
            self.publish_queued(shared, replica, FLUSH_MESSAGES_MAX);
        }
        self.send(message, &forwarder(replica))
    }

    #[inline(never)]
    fn exchange(&self, shard_handle: &RootHub, replica: &Replica, waker: &Waker) -> bool {
        let mut shared = shard_handle.lock();
        shared.directory = self.directory();
        let has_more = shared.messages.len() > ITERATION_MESSAGES_MAX;
        if !has_more {
            shared.waker = Some(waker.clone());
        }
        self.publish_queued(shared, replica, ITERATION_MESSAGES_MAX);
        has_more
    }

    #[inline(never)]
    fn publish_queued(
        &self,
        mut shared: MutexGuard<'_, RootHubState>,
        replica: &Replica,
        max: usize,
    ) {
        let count = shared.messages.len().min(max);
        let taken = Vec::from_iter(shared.messages.drain(..count));
        let rest = shared.charge.bytes() - taken.iter().map(|(it, _)| it.weight()).sum::<usize>();
        shared.charge.set(rest);
        let lost = std::mem::take(&mut shared.lost);
        if shared.messages.is_empty() {
            shared.messages.shrink_to(ITERATION_MESSAGES_MAX);
        }
        drop(shared);
        let mut is_refused = false;
        for (message, publisher) in taken {
            if let Some(publisher) = publisher {
                self.0.borrow_mut().push_local(message, publisher);
            } else if !is_refused {
                let reply = self.send(message, &forwarder(replica));
                is_refused = matches!(reply, PubSubReply::Now(Err(_)));
            }
        }
        if is_refused || lost > 0 {
            self.drop_script_message();
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::buffers::{Pool, SharedBufferKind};

    use super::*;
    use crate::clients::pubsub::tests::message;

    #[test]
    fn messages_that_overflow_the_queue_to_the_root_group_are_counted_as_lost() {
        let pool = Pool::with_limit(80 << 20);
        let hub = Hub::new(&pool).offer();
        let payload = bytes::Bytes::from(vec![0; (10 << 20) - 1024]);
        (0..5).for_each(|_| hub.enqueue(message("c", payload.clone())).unwrap());
        let shared = hub.lock();
        assert_eq!((shared.messages.len(), shared.lost), (4, 1));
        assert_eq!(pool.used(), shared.messages.iter().map(|(it, _)| it.weight()).sum());
        assert_eq!(pool.take_refusals(), [SharedBufferKind::QueuedMessages]);
    }

    #[test]
    fn the_queue_closes_only_when_empty_and_then_reports_each_message_as_unknown() {
        let hub = Hub::new(&Pool::default()).offer();
        hub.enqueue(message("c", "first")).unwrap();
        assert!(!hub.close());
        hub.lock().messages.clear();
        assert!(hub.close());
        assert!(matches!(hub.enqueue(message("c", "late")), Err(Error::Unknown { .. })));
        assert!(hub.lock().messages.is_empty());
    }
}
