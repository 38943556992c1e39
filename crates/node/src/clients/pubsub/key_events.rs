//! Publishes keyspace notifications. Every member applies the same log entries, so each member
//! notifies only its own subscribers. A shard's member has no subscribers, and instead
//! [buffers](super::event_buffer) the events for the nodes that do.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::{KeyEvents, Message, Topic, TopicKind};
use quorate_consensus::Index;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes};
use quorate_env::{Clock, Mono};
use quorate_keyspace::{Change, KeyChange};
use quorate_replica::effects::KeyChanges;
use quorate_replica::{ClusterState, Replica};
use tokio::sync::watch;

use super::event_buffer::{Position, StartPosition};
use super::{Hub, MessageKind};

/// The bit in [`KeyEvent::channels`] that selects the `__keyspace@<db>__:<key>` channel.
const KEYSPACE_CHANNEL: u8 = 1;
/// The bit in [`KeyEvent::channels`] that selects the `__keyevent@<db>__:<event>` channel.
const KEYEVENT_CHANNEL: u8 = 2;

#[derive(Clone, Copy)]
pub(super) struct KeyEvent<'a> {
    pub(super) db: u8,
    pub(super) channels: u8,
    pub(super) name: &'a [u8],
    pub(super) key: &'a [u8],
}

impl KeyEvent<'_> {
    /// Returns the event's pub/sub messages: one for each enabled channel (keyspace and keyevent).
    fn messages(self) -> impl Iterator<Item = Message> + use<> {
        let Self { db, channels, name, key } = self;
        let message_on = |kind: &str, suffix: &[u8], payload: &[u8]| {
            let name = [format!("__{kind}@{db}__:").as_bytes(), suffix].concat();
            let topic = Topic { kind: TopicKind::Channel, name: name.into() };
            Message { topic, payload: Bytes::copy_from_slice(payload) }
        };
        let keyspace =
            (channels & KEYSPACE_CHANNEL != 0).then(|| message_on("keyspace", key, name));
        let keyevent =
            (channels & KEYEVENT_CHANNEL != 0).then(|| message_on("keyevent", name, key));
        keyspace.into_iter().chain(keyevent)
    }

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend([self.db, self.channels]);
        put_bytes(out, self.name);
        put_bytes(out, self.key);
    }

    /// Decodes one event written by [`KeyEvent::encode`], and appends its pub/sub messages to
    /// `out`.
    pub(super) fn read_messages(
        reader: &mut WireReader,
        out: &mut Vec<Message>,
    ) -> Result<(), DecodeError> {
        let db = reader.u8()?;
        let channels = reader.u8()?;
        let name = reader.bytes()?;
        let key = reader.bytes()?;
        out.extend(KeyEvent { db, channels, name: &name, key: &key }.messages());
        Ok(())
    }
}

/// Tracks whether any subscription on this node could match a keyspace notification.
#[derive(Default)]
pub(super) struct KeyEventInterest {
    topics: usize,
    /// In a sharded cluster, announces the time since which this node has had a subscription that
    /// could match keyspace notifications, or `None` while it has none.
    since: Option<InterestSender>,
}

type InterestSender = (Arc<dyn Clock>, watch::Sender<Option<Mono>>);

impl KeyEventInterest {
    /// Records that `topic` has gained its first subscriber (`is_subscribed`) or lost its last one.
    pub(super) fn count(&mut self, topic: &Topic, is_subscribed: bool) {
        if MessageKind::KeyEvents.reaches(topic) {
            if is_subscribed {
                self.topics += 1;
            } else {
                assert!(self.topics > 0, "the topic was counted at its first subscription");
                self.topics -= 1;
            }
            self.announce();
        }
    }

    fn announce(&self) {
        if let Some((clock, since)) = &self.since
            && since.borrow().is_some() != (self.topics > 0)
        {
            since.send_replace((self.topics > 0).then(|| clock.now()));
        }
    }
}

impl Hub {
    /// Returns where a new reader of the buffered events starts, and a receiver that announces new
    /// events. Returns `None` if events after `start` are missing.
    pub(crate) fn open_events(
        &self,
        start: StartPosition,
        replica: &Replica,
    ) -> Option<(Position, watch::Receiver<()>)> {
        let buffer = &self.0.borrow().event_buffer;
        let after = buffer.start_position(start, replica.applied(), replica.is_leading())?;
        Some((after, buffer.readers.subscribe()))
    }

    /// Returns the buffered events after `after`, and the position at which they end. Returns
    /// `None` if some of those events are missing.
    pub(crate) fn read_events(
        &self,
        after: Position,
        replica: &Replica,
    ) -> Option<(Vec<u8>, Position)> {
        let buffer = &self.0.borrow().event_buffer;
        (after >= buffer.complete_after).then(|| buffer.read(after, replica.applied()))
    }

    /// Delivers all events in `reader` to this node's subscribers, or none if any is malformed.
    pub(crate) fn deliver_events(&self, reader: &mut WireReader) -> Result<(), DecodeError> {
        let mut messages = Vec::new();
        while reader.left() > 0 {
            KeyEvent::read_messages(reader, &mut messages)?;
        }
        if !messages.is_empty() {
            self.enqueue(messages, MessageKind::KeyEvents);
            self.0.borrow_mut().wake();
        }
        Ok(())
    }

    /// Implements [`crate::Node::key_event_demand`].
    pub(crate) fn watch_demand(&self, clock: &Arc<dyn Clock>) -> watch::Receiver<Option<Mono>> {
        let demand = &mut self.0.borrow_mut().demand;
        let new_sender = || (Arc::clone(clock), watch::Sender::new(None));
        let since = demand.since.get_or_insert_with(new_sender).1.subscribe();
        demand.announce();
        since
    }

    /// Delivers the keyspace events in `changed` to local subscribers, or buffers them if this
    /// member belongs to a shard.
    pub(crate) fn tell_key_events(&self, changed: &KeyChanges, enabled: KeyEvents, now: Mono) {
        let channels = u8::from(enabled.has(b'K')) * KEYSPACE_CHANNEL
            + u8::from(enabled.has(b'E')) * KEYEVENT_CHANNEL;
        let events = changed.changes.iter().filter_map(|change| match change {
            Change::Key { key: (db, key), kind: KeyChange::Event(name), .. } => {
                Some(KeyEvent { db: *db, channels, name: name.as_bytes(), key })
            }
            _ => None,
        });
        if self.0.borrow().root.is_some() {
            self.0.borrow_mut().event_buffer.add(changed.index, now, events);
        } else if self.has_subscribers() {
            self.enqueue(events.flat_map(KeyEvent::messages), MessageKind::KeyEvents);
        }
        if changed.changes.iter().any(|change| matches!(change, Change::Gap { events: 1.. })) {
            self.skip_key_events(changed.index, "one write has changed too many keys");
        }
    }

    /// Records that the keyspace events of the entries up to `index` are missing, because a
    /// snapshot was installed in place of those entries. `before` is the state before the snapshot.
    pub(crate) fn snapshot_installed(
        &self,
        replica: &Replica,
        before: &ClusterState,
        index: Index,
    ) {
        // The replaced entries may have enabled or disabled the events.
        let is_enabled =
            !before.key_events.is_empty() || !replica.keyspace().key_events().is_empty();
        // The root group of a sharded cluster has no keys.
        let had_events = before.layout.is_none() && is_enabled;
        if had_events || self.0.borrow().root.is_some() {
            self.skip_key_events(index, "this node has installed a snapshot");
        }
    }

    /// Records that this member cannot supply all keyspace events of the log entries up to `index`.
    fn skip_key_events(&self, index: Index, cause: &str) {
        self.0.borrow_mut().event_buffer.skip_to(index);
        self.miss_key_events(cause);
    }

    /// Disconnects the subscribers of keyspace notifications, because some events are missing.
    pub(crate) fn miss_key_events(&self, cause: &str) {
        self.0.borrow().disconnect(MessageKind::KeyEvents, None, cause);
    }

    /// Drops expired keyspace events from a shard member's buffer, and records whether the member
    /// is up to date. Called on each tick.
    pub(crate) fn age_key_events(&self, now: Mono, is_current: bool) {
        self.0.borrow_mut().event_buffer.on_tick(now, is_current);
    }
}
