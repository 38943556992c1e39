//! Publishes keyspace notifications. Every member applies the same entries, so each member notifies
//! only its own subscribers. The member of a shard has none, and [keeps](super::event_buffer) them.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::{KeyEvents, Message, Topic, TopicKind, glob};
use quorate_consensus::Index;
use quorate_consensus::codec::{DecodeError, Reader, put_bytes};
use quorate_env::{Clock, Mono};
use quorate_keyspace::{Change, KeyChange};
use quorate_replica::effects::Changed;
use tokio::sync::watch;

use super::Hub;
use crate::node::Node;

/// The bits for the two kinds of channels.
const OF_KEY: u8 = 1;
const OF_NAME: u8 = 2;

#[derive(Clone, Copy)]
pub(super) struct KeyEvent<'a> {
    pub(super) db: u8,
    pub(super) channels: u8,
    pub(super) name: &'a [u8],
    pub(super) key: &'a [u8],
}

impl KeyEvent<'_> {
    /// Its messages, one for each of its channels.
    fn messages(self) -> impl Iterator<Item = Message> + use<> {
        let Self { db, channels, name, key } = self;
        let of = |kind: &str, about: &[u8], payload: &[u8]| {
            let name = [format!("__{kind}@{db}__:").as_bytes(), about].concat();
            let topic = Topic { kind: TopicKind::Channel, name: name.into() };
            Message { topic, payload: Bytes::copy_from_slice(payload) }
        };
        let of_key = (channels & OF_KEY != 0).then(|| of("keyspace", key, name));
        let of_name = (channels & OF_NAME != 0).then(|| of("keyevent", name, key));
        of_key.into_iter().chain(of_name)
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        out.extend([self.db, self.channels]);
        put_bytes(out, self.name);
        put_bytes(out, self.key);
    }

    /// Reads what [`KeyEvent::put`] wrote, and appends its messages.
    pub(super) fn read_messages(
        reader: &mut Reader,
        out: &mut Vec<Message>,
    ) -> Result<(), DecodeError> {
        let (db, channels) = (reader.u8()?, reader.u8()?);
        let (name, key) = (reader.bytes()?, reader.bytes()?);
        out.extend(KeyEvent { db, channels, name: &name, key: &key }.messages());
        Ok(())
    }
}

/// Whether subscribers of this node may hear keyspace events.
#[derive(Default)]
pub(super) struct Demand {
    topics: usize,
    /// With shards: tells the machine since when they may.
    since: Option<KeyEventPublisher>,
}

type KeyEventPublisher = (Arc<dyn Clock>, watch::Sender<Option<Mono>>);

impl Demand {
    /// `topic` has got its first subscriber, or has lost its last one.
    pub(super) fn count(&mut self, topic: &Topic, is_heard: bool) {
        const START: &[u8] = b"__key";
        let may_match = match topic.kind {
            TopicKind::Channel => topic.name.starts_with(START),
            TopicKind::Pattern => {
                glob::literal_prefix(&topic.name).iter().zip(START).all(|(a, b)| a == b)
            }
            TopicKind::ShardChannel => false,
        };
        if may_match {
            self.topics = if is_heard { self.topics + 1 } else { self.topics - 1 };
            self.tell();
        }
    }

    fn tell(&self) {
        if let Some((clock, since)) = &self.since
            && since.borrow().is_some() != (self.topics > 0)
        {
            since.send_replace((self.topics > 0).then(|| clock.now()));
        }
    }
}

impl Hub {
    /// Delivers or keeps the events among `changed`, and counts those in gaps as dropped.
    pub(crate) fn tell_key_events(&self, changed: &Changed, told: KeyEvents, now: Mono) {
        let channels = u8::from(told.has(b'K')) * OF_KEY + u8::from(told.has(b'E')) * OF_NAME;
        let events = changed.changes.iter().filter_map(|change| match change {
            Change::Key { key: (db, key), kind: KeyChange::Event(name), .. } => {
                Some(KeyEvent { db: *db, channels, name: name.as_bytes(), key })
            }
            _ => None,
        });
        if self.0.borrow().root.is_some() {
            self.0.borrow_mut().kept.add(changed.index, now, events);
        } else if self.has_subscribers() {
            events.flat_map(KeyEvent::messages).for_each(|message| self.arrive(message));
        }
        for change in &changed.changes {
            if let Change::Gap { events } = change {
                (0..*events).for_each(|_| self.lose(None));
            }
        }
    }

    /// A snapshot has taken the place of the entries up to `index`, and of their events.
    pub(crate) fn skip_key_events(&self, index: Index) {
        self.0.borrow_mut().kept.skip_to(index);
    }

    /// On each tick of a shard's member.
    pub(crate) fn age_key_events(&self, now: Mono, is_current: bool) {
        self.0.borrow_mut().kept.on_tick(now, is_current);
    }
}

impl Node {
    /// In a root: since when it has subscribers that may hear keyspace events.
    pub fn key_event_demand(&self) -> watch::Receiver<Option<Mono>> {
        let driver = self.driver.borrow();
        let demand = &mut driver.channels.0.borrow_mut().demand;
        let new = || (Arc::clone(&driver.local.env.clock), watch::Sender::new(None));
        let since = demand.since.get_or_insert_with(new).1.subscribe();
        demand.tell();
        since
    }
}
