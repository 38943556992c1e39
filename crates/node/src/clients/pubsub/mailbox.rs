//! Each subscriber's queue of unread messages, and the accounting of the memory that they use.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use bytes::Bytes;
use quorate_api::buffers::{Account, Charge};
use quorate_api::{Delivery, Message, Topic};
use quorate_env::Mono;

use super::gaps::MessageKind;

/// The memory overhead of a message in each subscriber queue that contains it.
const DELIVERY_BYTES: usize = 64;
/// A payload below this size is no longer charged to a subscriber once it is dequeued, because the
/// protocol handlers either copy small payloads or dequeue only a few at a time.
const HELD_BYTES_MIN: usize = 1024;

/// The account in the buffer pool for the messages that this node's subscribers have yet to read.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadBytesAccount(pub(super) Account);

/// A payload that keeps its message counted in [`UnreadBytesAccount`] until the last reference is
/// dropped.
struct CountedPayload {
    payload: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for CountedPayload {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

/// A payload that a subscriber has dequeued but not yet written to its client.
struct UnsentPayload {
    payload: Bytes,
    held_bytes: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for UnsentPayload {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl Drop for UnsentPayload {
    fn drop(&mut self) {
        self.held_bytes.fetch_sub(self.payload.len(), Ordering::Relaxed);
    }
}

impl UnreadBytesAccount {
    pub(super) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    /// Returns true if unread messages exceed their limit, or the pool is above its ceiling.
    /// `being_freed` bytes will be freed soon, and do not count.
    pub(super) fn is_over_limit(&self, being_freed: usize) -> bool {
        self.bytes().saturating_sub(being_freed) > self.0.pool().unread_messages_limit()
            || (being_freed == 0 && self.0.check_reply(0).is_err())
    }

    /// Adds the size of `message` to the total until the returned message and all of its clones are
    /// dropped. A message therefore counts once, however many subscribers share it.
    pub(super) fn track(&self, message: Message) -> Message {
        let _charge = self.0.charge(message.weight());
        let Message { topic, payload } = message;
        Message { topic, payload: Bytes::from_owner(CountedPayload { payload, _charge }) }
    }
}

/// The queue of messages that one subscriber has not read yet.
#[derive(Debug)]
pub(super) struct SubscriberQueue {
    deliveries: RefCell<VecDeque<Delivery>>,
    /// The total size of the queued messages. A message shared with other subscribers counts in
    /// full.
    bytes: Cell<usize>,
    /// The total size of the dequeued payloads that are still in the connection's output buffer.
    held: Arc<AtomicUsize>,
    /// Counts [`DELIVERY_BYTES`] for each queued message.
    overhead: RefCell<Charge>,
    is_disconnected: Cell<bool>,
    has_gap: Cell<bool>,
    /// A time no later than the subscriber's first subscription.
    pub(super) since: Mono,
    /// The number of subscriptions that expect each kind of [`MessageKind`].
    expecting: [Cell<usize>; MessageKind::ALL.len()],
    waker: RefCell<Option<Waker>>,
}

fn weight(delivery: &Delivery) -> usize {
    delivery.message.weight() + DELIVERY_BYTES
}

impl SubscriberQueue {
    pub(super) fn new(unread: &UnreadBytesAccount, since: Mono) -> Self {
        Self {
            deliveries: RefCell::default(),
            bytes: Cell::new(0),
            held: Arc::default(),
            overhead: RefCell::new(unread.0.charge(0)),
            is_disconnected: Cell::new(false),
            has_gap: Cell::new(false),
            since,
            expecting: Default::default(),
            waker: RefCell::default(),
        }
    }

    /// Returns the bytes in the subscriber's queue and output buffer. A message shared with other
    /// subscribers counts in full.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.get() + self.held.load(Ordering::Relaxed)
    }

    /// Returns the bytes in the subscriber's queue alone.
    pub(super) fn queued_bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(super) fn push(&self, delivery: Delivery) {
        if self.is_disconnected.get() {
            return;
        }
        let before = self.bytes.get();
        self.bytes.set(before + weight(&delivery));
        self.deliveries.borrow_mut().push_back(delivery);
        self.update_overhead();
        // If the queue was not empty, the subscriber needs no wake-up: it polls again as soon as it
        // can accept more messages.
        if before == 0 {
            self.wake();
        }
    }

    pub(super) fn take(&self) -> Option<Delivery> {
        let delivery = self.deliveries.borrow_mut().pop_front()?;
        self.bytes.set(self.bytes.get() - weight(&delivery));
        self.update_overhead();
        Some(self.hold(delivery))
    }

    fn update_overhead(&self) {
        self.overhead.borrow_mut().set(self.len() * DELIVERY_BYTES);
    }

    /// Keeps a large dequeued payload charged to this subscriber until the payload is dropped.
    fn hold(&self, delivery: Delivery) -> Delivery {
        let Message { topic, payload } = &*delivery.message;
        if payload.len() < HELD_BYTES_MIN {
            return delivery;
        }
        self.held.fetch_add(payload.len(), Ordering::Relaxed);
        let held = UnsentPayload { payload: payload.clone(), held_bytes: Arc::clone(&self.held) };
        let message = Message { topic: topic.clone(), payload: Bytes::from_owner(held) };
        Delivery { message: Rc::new(message), pattern: delivery.pattern }
    }

    pub(super) fn len(&self) -> usize {
        self.deliveries.borrow().len()
    }

    pub(super) fn is_disconnected(&self) -> bool {
        self.is_disconnected.get()
    }

    /// Discards the queued messages for which `should_keep` returns false.
    pub(super) fn retain(&self, should_keep: impl Fn(&Delivery) -> bool) {
        self.deliveries.borrow_mut().retain(should_keep);
        self.bytes.set(self.deliveries.borrow().iter().map(weight).sum());
        self.update_overhead();
    }

    /// Discards all queued messages and accepts no more. The subscriber finds out that it is
    /// disconnected at its next poll.
    pub(super) fn disconnect(&self) {
        self.retain(|_| false);
        self.is_disconnected.set(true);
        self.wake();
    }

    /// Disconnects the subscriber because it may have missed a message.
    pub(super) fn disconnect_at_gap(&self) {
        self.has_gap.set(true);
        self.disconnect();
    }

    pub(super) fn has_gap(&self) -> bool {
        self.has_gap.get()
    }

    /// Records that the subscriber has subscribed to `topic` (+1) or unsubscribed from it (-1).
    pub(super) fn count(&self, topic: &Topic, change: isize) {
        for (traffic, count) in MessageKind::ALL.into_iter().zip(&self.expecting) {
            if traffic.reaches(topic) {
                count.update(|count| count.strict_add_signed(change));
            }
        }
    }

    /// Returns true if the subscriber is connected, and expects messages of the kind `traffic`.
    pub(super) fn expects(&self, traffic: MessageKind) -> bool {
        !self.is_disconnected()
            && self.expecting.get(traffic as usize).is_some_and(|it| it.get() > 0)
    }

    pub(super) fn register_waker(&self, waker: &Waker) {
        let mut registered = self.waker.borrow_mut();
        if !registered.as_ref().is_some_and(|registered| registered.will_wake(waker)) {
            *registered = Some(waker.clone());
        }
    }

    fn wake(&self) {
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
    }
}
