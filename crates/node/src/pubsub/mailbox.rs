//! The messages that wait for one subscriber, and the memory that they take.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use bytes::Bytes;
use quorate_api::limits::{MESSAGE_BYTES_MAX, SUBSCRIBER_BYTES_MAX};
use quorate_api::{Delivery, Message};

/// The overhead of a message in each mailbox.
const LETTER_BYTES: usize = 64;
/// Smaller payloads are not worth counting once they are taken: front-ends copy them, or take few
/// at a time.
const HELD_BYTES_MIN: usize = 1024;

/// Bytes of messages that somebody still has to read. Payloads may be dropped on other threads.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadBytes(Arc<AtomicUsize>);

/// A payload whose message counts as waiting for as long as anybody holds it.
struct Weighed {
    payload: Bytes,
    weight: usize,
    waiting: UnreadBytes,
}

impl AsRef<[u8]> for Weighed {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl Drop for Weighed {
    fn drop(&mut self) {
        self.waiting.remove(self.weight);
    }
}

/// A payload that a subscriber has taken and not passed on yet.
struct HeldPayload {
    payload: Bytes,
    by: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for HeldPayload {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl Drop for HeldPayload {
    fn drop(&mut self) {
        self.by.fetch_sub(self.payload.len(), Ordering::Relaxed);
    }
}

impl UnreadBytes {
    pub(super) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// True when the limit is exceeded, even without `gone` bytes that will soon be freed.
    pub(super) fn is_too_much(&self, gone: usize) -> bool {
        self.bytes().saturating_sub(gone) > MESSAGE_BYTES_MAX
    }

    /// The same message, counted once however many subscribers hold it.
    pub(super) fn weigh(&self, message: Message) -> Message {
        let (weight, Message { topic, payload }) = (message.weight(), message);
        self.add(weight);
        let payload = Bytes::from_owner(Weighed { payload, weight, waiting: self.clone() });
        Message { topic, payload }
    }

    fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    fn remove(&self, bytes: usize) {
        self.0.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// One subscriber's mailbox.
#[derive(Debug)]
pub(super) struct SubscriberQueue {
    letters: RefCell<VecDeque<Delivery>>,
    /// The size of all letters, as if none were shared.
    bytes: Cell<usize>,
    /// The size of the payloads that wait in the subscriber's output.
    held: Arc<AtomicUsize>,
    waiting: UnreadBytes,
    is_cut: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

fn weight(letter: &Delivery) -> usize {
    letter.message.weight() + LETTER_BYTES
}

impl SubscriberQueue {
    pub(super) fn new(waiting: UnreadBytes) -> Self {
        Self {
            letters: RefCell::default(),
            bytes: Cell::new(0),
            held: Arc::default(),
            waiting,
            is_cut: Cell::new(false),
            waker: RefCell::default(),
        }
    }

    /// The bytes in the mailbox and in the subscriber's output, as if none were shared.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.get() + self.held.load(Ordering::Relaxed)
    }

    /// Adds a letter, or disconnects a subscriber that has too much unread.
    pub(super) fn put(&self, letter: Delivery) {
        if self.is_cut.get() {
            return;
        }
        let (before, more) = (self.bytes.get(), weight(&letter));
        if before > 0 && before + more > SUBSCRIBER_BYTES_MAX {
            return self.cut();
        }
        self.letters.borrow_mut().push_back(letter);
        self.bytes.set(before + more);
        self.waiting.add(LETTER_BYTES);
        // A subscriber that has letters already needs no wake-up: it polls again when it can.
        if before == 0 {
            self.wake();
        }
    }

    pub(super) fn take(&self) -> Option<Delivery> {
        let letter = self.letters.borrow_mut().pop_front()?;
        self.bytes.set(self.bytes.get() - weight(&letter));
        self.waiting.remove(LETTER_BYTES);
        Some(self.hold(letter))
    }

    /// Counts the payload for as long as the subscriber has it.
    fn hold(&self, letter: Delivery) -> Delivery {
        let Message { topic, payload } = &*letter.message;
        if payload.len() < HELD_BYTES_MIN {
            return letter;
        }
        self.held.fetch_add(payload.len(), Ordering::Relaxed);
        let held = HeldPayload { payload: payload.clone(), by: Arc::clone(&self.held) };
        let message = Message { topic: topic.clone(), payload: Bytes::from_owner(held) };
        Delivery { message: Rc::new(message), pattern: letter.pattern }
    }

    pub(super) fn len(&self) -> usize {
        self.letters.borrow().len()
    }

    pub(super) fn is_cut(&self) -> bool {
        self.is_cut.get()
    }

    /// Throws away what `keeps` does not want.
    pub(super) fn retain(&self, keeps: impl Fn(&Delivery) -> bool) {
        let mut letters = self.letters.borrow_mut();
        let before = letters.len();
        letters.retain(keeps);
        self.waiting.remove((before - letters.len()) * LETTER_BYTES);
        self.bytes.set(letters.iter().map(weight).sum());
    }

    /// Ends the delivery. The subscriber learns of it at its next poll.
    pub(super) fn cut(&self) {
        self.retain(|_| false);
        self.is_cut.set(true);
        self.wake();
    }

    pub(super) fn keep_waker(&self, waker: &Waker) {
        let mut kept = self.waker.borrow_mut();
        if !kept.as_ref().is_some_and(|kept| kept.will_wake(waker)) {
            *kept = Some(waker.clone());
        }
    }

    fn wake(&self) {
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
    }
}

impl Drop for SubscriberQueue {
    fn drop(&mut self) {
        self.retain(|_| false);
    }
}
