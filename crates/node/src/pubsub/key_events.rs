//! Tells the subscribers of this node what happens to keys. Every member applies the same entries,
//! so each member tells its own subscribers.

use bytes::Bytes;
use quorate_api::{KeyEvents, Message, Topic, TopicKind};
use quorate_keyspace::KeyEvent;

use super::Hub;

/// The messages for an event, one for each of its channels.
fn messages(event: &KeyEvent, told: KeyEvents) -> impl Iterator<Item = Message> {
    let KeyEvent { db, key, name } = event;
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
    /// Delivers `events`, and counts `lost` more as dropped.
    pub(crate) fn tell_key_events(&self, events: &[KeyEvent], lost: usize, told: KeyEvents) {
        (0..lost).for_each(|_| self.lose(None));
        if self.has_subscribers() {
            events.iter().flat_map(|event| messages(event, told)).for_each(|it| self.arrive(it));
        }
    }
}
