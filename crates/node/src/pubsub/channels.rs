//! Pub/sub as the protocols see it.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_api::{Channels, KeyEvents, Message, Subscriber, Topic, TopicCounts, TopicKind};

use crate::driver::Driver;
use crate::pubsub::Hub;

/// See the module.
pub(crate) struct NodeChannels {
    pub(crate) driver: Rc<RefCell<Driver>>,
    pub(crate) hub: Hub,
}

impl Channels for NodeChannels {
    fn publish(&self, message: Message) -> usize {
        let driver = self.driver.borrow();
        driver.channels.broadcast(&driver.replica, &driver.membership.formats, message)
    }

    fn enter(&self) -> Box<dyn Subscriber> {
        self.hub.enter()
    }

    fn subscribers(&self, topic: &Topic) -> usize {
        self.hub.subscribers(topic)
    }

    fn topics(&self, kind: TopicKind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        self.hub.topics(kind, pattern)
    }

    fn counts(&self) -> TopicCounts {
        self.hub.counts()
    }

    fn key_events(&self) -> KeyEvents {
        self.driver.borrow().replica.machine.keyspace().key_events()
    }
}
