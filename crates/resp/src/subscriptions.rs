//! Tracks a connection's subscriptions, and moves published messages into its output buffer.
//!
//! While the client has unread output, messages stay queued in the node, where all subscribers
//! share one copy.

use std::collections::BTreeSet;
use std::task::Waker;

use quorate_api::limits::UNREAD_BYTES_FREE;
use quorate_api::{Channels, Delivery, Error, Reply, Subscriber, Topic, TopicCounts, TopicKind};

use crate::access::AuthState;
use crate::encode::{self, Protocol, put_bulk, put_header, put_integer};
use crate::output::OutputBuffer;

/// Returns the subscription count for a confirmation. Channels and patterns count together.
fn told(counts: TopicCounts, kind: TopicKind) -> usize {
    match kind {
        TopicKind::Channel | TopicKind::Pattern => counts.channels + counts.patterns,
        TopicKind::ShardChannel => counts.shard_channels,
    }
}

/// The subscriptions of one connection.
#[derive(Default)]
pub(crate) struct Subscriptions {
    subscriber: Option<Box<dyn Subscriber>>,
    topics: BTreeSet<Topic>,
    counts: TopicCounts,
}

impl Subscriptions {
    pub(crate) fn counts(&self) -> TopicCounts {
        self.counts
    }

    /// Returns all subscribed channels and patterns.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.iter()
    }

    /// Subscribes to all of `topics`, or to none.
    pub(crate) fn subscribe(
        &mut self,
        channels: &dyn Channels,
        topics: &[Topic],
    ) -> Result<(), Error> {
        self.subscriber.get_or_insert_with(|| channels.enter()).subscribe(topics)
    }

    /// Records a subscription to `topic`, and returns the count for its confirmation.
    pub(crate) fn add(&mut self, topic: Topic) -> usize {
        let kind = topic.kind;
        if self.topics.insert(topic) {
            *self.counts.of(kind) += 1;
        }
        told(self.counts, kind)
    }

    /// Ends the subscriptions to `topics`, if there are any.
    pub(crate) fn unsubscribe(&mut self, topics: &[Topic]) {
        if let Some(subscriber) = &mut self.subscriber {
            subscriber.unsubscribe(topics);
        }
    }

    /// Forgets the subscription to `topic`, and returns the count for its confirmation.
    pub(crate) fn remove(&mut self, topic: &Topic) -> usize {
        if self.topics.remove(topic) {
            *self.counts.of(topic.kind) -= 1;
        }
        told(self.counts, topic.kind)
    }

    /// Returns the subscribed topics of one kind.
    pub(crate) fn of_kind(&self, kind: TopicKind) -> impl Iterator<Item = &Topic> {
        let first = Topic { kind, name: bytes::Bytes::new() };
        self.topics.range(first..).take_while(move |topic| topic.kind == kind)
    }

    /// Moves queued messages into `output` until it holds `UNREAD_BYTES_FREE` unsent bytes.
    /// Drops the notifications about keys that the user may not read.
    pub(crate) fn move_messages(
        &mut self,
        output: &mut OutputBuffer,
        protocol: Protocol,
        access: &AuthState,
    ) {
        let Some(subscriber) = &mut self.subscriber else { return };
        let keys = access.readable_keys();
        while output.unsent_bytes() < UNREAD_BYTES_FREE
            && let Some(delivery) = subscriber.take()
        {
            if keys.as_ref().is_none_or(|keys| keys.shows_message(&delivery.message)) {
                put_message(output, protocol, &delivery);
            }
        }
    }

    /// Returns the size of the messages that have not been moved to the output yet.
    #[inline]
    pub(crate) fn queued_bytes(&self) -> usize {
        self.subscriber.as_ref().map_or(0, |subscriber| subscriber.queued_bytes())
    }

    /// Returns whether the node has dropped this subscriber.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.subscriber.as_ref().is_some_and(|subscriber| subscriber.is_cut_off())
    }

    /// Returns whether the node has dropped this subscriber because it may have missed a message.
    pub(crate) fn has_gap(&self) -> bool {
        self.subscriber.as_ref().is_some_and(|subscriber| subscriber.has_gap())
    }

    /// Wakes `waker` when the next message comes.
    pub(crate) fn wake(&self, waker: &Waker) {
        if let Some(subscriber) = &self.subscriber {
            subscriber.wake(waker);
        }
    }
}

/// Appends the header of a push message.
fn put_push(out: &mut Vec<u8>, protocol: Protocol, count: usize) {
    let kind = match protocol {
        Protocol::Resp2 => b'*',
        Protocol::Resp3 => b'>',
    };
    put_header(out, kind, count);
}

fn put_message(output: &mut OutputBuffer, protocol: Protocol, delivery: &Delivery) {
    let Delivery { message, pattern } = delivery;
    let out = output.end();
    match (pattern, message.topic.kind) {
        (Some(pattern), _) => {
            put_push(out, protocol, 4);
            put_bulk(out, b"pmessage");
            put_bulk(out, pattern);
        }
        (None, TopicKind::ShardChannel) => {
            put_push(out, protocol, 3);
            put_bulk(out, b"smessage");
        }
        (None, TopicKind::Channel | TopicKind::Pattern) => {
            put_push(out, protocol, 3);
            put_bulk(out, b"message");
        }
    }
    put_bulk(out, &message.topic.name);
    put_header(out, b'$', message.payload.len());
    output.put_shared(&message.payload);
    output.end().extend_from_slice(b"\r\n");
}

/// Appends a confirmation. `word` is the command. `name` is `None` if there was nothing to
/// unsubscribe from.
pub(crate) fn put_confirmation(
    out: &mut Vec<u8>,
    protocol: Protocol,
    word: &str,
    name: Option<&[u8]>,
    count: usize,
) {
    put_push(out, protocol, 3);
    put_bulk(out, word.as_bytes());
    match name {
        Some(name) => put_bulk(out, name),
        None => encode::put(out, protocol, &Reply::Nil),
    }
    put_integer(out, i64::try_from(count).unwrap_or(i64::MAX));
}
