//! Implements [`Channels`], the pub/sub interface that the protocol handlers use.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_api::channels::{PubSubQuery, PubSubReply, SentinelEvent};
use quorate_api::{Channels, KeyEvents, Message, Subscriber, Topic, TopicCounts, TopicKind};
use quorate_replica::Replica;

use crate::clients::pubsub::{Hub, is_member};

pub(crate) struct NodePubSub<D> {
    pub(crate) driver: Rc<RefCell<D>>,
    pub(crate) hub: Hub,
}

impl<D: AsRef<Replica>> Channels for NodePubSub<D> {
    fn publish(&self, message: Message) -> usize {
        let found = self.hub.directory().find(&message.topic, &mut |_| Some(()));
        if matches!(self.send(message), PubSubReply::Now(Err(_))) {
            0
        } else {
            found.unwrap_or_default().count
        }
    }

    fn send(&self, message: Message) -> PubSubReply {
        self.hub.send_after_shards(self.driver.borrow().as_ref(), message)
    }

    fn is_heard(&self) -> bool {
        self.hub.0.borrow().is_heard
    }

    fn is_starting(&self) -> bool {
        let state = self.hub.0.borrow();
        let driver = self.driver.borrow();
        is_member(driver.as_ref())
            && !state.feed.has_old_members
            && state.sources.is_starting(driver.as_ref())
    }

    fn announce(&self, event: SentinelEvent, text: Bytes) {
        if self.hub.has_subscribers() {
            self.hub.0.borrow_mut().push_remote(Message { topic: event.topic(), payload: text });
            self.hub.0.borrow_mut().wake();
        }
    }

    fn inquire(&self, pubsub_query: PubSubQuery) -> PubSubReply {
        self.hub.inquire(pubsub_query)
    }

    fn is_busy(&self) -> bool {
        self.hub.is_busy()
    }

    fn enter(&self) -> Box<dyn Subscriber> {
        self.hub.new_subscriber()
    }

    fn subscribers(&self, topic: &Topic) -> usize {
        self.hub.directory().subscribers(topic.kind, &topic.name)
    }

    fn topics(&self, kind: TopicKind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        let names = self.hub.directory().topics(kind, pattern, &mut |_| Some(()));
        names.into_iter().flatten().collect()
    }

    fn counts(&self) -> TopicCounts {
        self.hub.counts()
    }

    fn key_events(&self) -> KeyEvents {
        self.driver.borrow().as_ref().keyspace().key_events()
    }
}
