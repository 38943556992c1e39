//! Publishes keyspace notifications. Every member applies the same entries, so each member notifies
//! only its own subscribers.

use bytes::Bytes;
use quorate_api::{KeyEvents, Message, Topic, TopicKind};
use quorate_keyspace::{Change, DbKey, KeyChange};

use super::Hub;

/// The messages for an event, one for each of its channels.
fn messages((db, key): &DbKey, name: &str, told: KeyEvents) -> impl Iterator<Item = Message> {
    let of = |kind: &str, about: &[u8], payload: &[u8]| {
        let name = [format!("__{kind}@{db}__:").as_bytes(), about].concat();
        let topic = Topic { kind: TopicKind::Channel, name: name.into() };
        Message { topic, payload: Bytes::copy_from_slice(payload) }
    };
    let of_key = told.has(b'K').then(|| of("keyspace", key, name.as_bytes()));
    let of_name = told.has(b'E').then(|| of("keyevent", name.as_bytes(), key));
    of_key.into_iter().chain(of_name)
}

impl Hub {
    /// Delivers the events among `changes`, and counts those in gaps as dropped.
    pub(crate) fn tell_key_events(&self, changes: &[Change], told: KeyEvents) {
        let is_heard = self.has_subscribers();
        for change in changes {
            match change {
                Change::Key { key, kind: KeyChange::Event(name), .. } if is_heard => {
                    messages(key, name, told).for_each(|message| self.arrive(message));
                }
                Change::Gap { events } => (0..*events).for_each(|_| self.lose(None)),
                _ => {}
            }
        }
    }
}
