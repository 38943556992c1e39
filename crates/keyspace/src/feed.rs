//! Which of the keys that somebody listens to were touched. No part of the state: each node listens
//! to what its clients, or those of all nodes, wait for.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// What has become of a key's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Written,
    Removed,
    /// Its time had come.
    Expired,
}

/// A key whose record was written or removed by the command under way.
pub(crate) type Change = (u8, Box<[u8]>, Fate);

/// Something that has happened to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEvent {
    /// The logical database.
    pub db: u8,
    /// The key.
    pub key: Box<[u8]>,
    /// What has happened.
    pub name: Cow<'static, str>,
}

/// A logical database and a key in it.
pub type DbKey = (u8, Box<[u8]>);

/// What was touched since it was asked last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Touched {
    /// Keys that were written or removed.
    pub keys: BTreeSet<DbKey>,
    /// All the others may have been, too: databases were emptied or swapped, or nobody listened for
    /// a while.
    pub all: bool,
    /// What has happened to any key, where that is told to subscribers.
    pub events: Vec<KeyEvent>,
    /// So many more events had no room.
    pub events_lost: usize,
}

/// Events that may wait to be told. They are told at most once, as all messages.
const EVENTS_MAX: usize = 64 * 1024;

impl Touched {
    /// True when nothing was.
    pub fn is_empty(&self) -> bool {
        !self.all && self.keys.is_empty() && self.events.is_empty()
    }
}

/// Who listens to what, and what there is to tell.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    /// How many listen to each key, by the database.
    heard: BTreeMap<u8, BTreeMap<Box<[u8]>, usize>>,
    touched: Touched,
}

impl Feed {
    pub(crate) fn listen(&mut self, db: u8, key: &[u8]) {
        *self.heard.entry(db).or_default().entry(key.into()).or_default() += 1;
    }

    pub(crate) fn unlisten(&mut self, db: u8, key: &[u8]) {
        let Some(keys) = self.heard.get_mut(&db) else { return };
        let Some(count) = keys.get_mut(key) else { return };
        *count -= 1;
        if *count == 0 {
            keys.remove(key);
            if keys.is_empty() {
                self.heard.remove(&db);
            }
        }
    }

    /// A key was written or removed. Called for each write: where nobody listens it costs one look.
    #[inline]
    pub(crate) fn touch(&mut self, db: u8, key: &[u8]) {
        if !self.heard.is_empty() {
            self.note(db, key);
        }
    }

    fn note(&mut self, db: u8, key: &[u8]) {
        if self.heard.get(&db).is_some_and(|keys| keys.contains_key(key)) {
            self.touched.keys.insert((db, key.into()));
        }
    }

    /// So may all keys have been.
    pub(crate) fn touch_all(&mut self) {
        self.touched.all |= !self.heard.is_empty();
    }

    /// Has events told.
    pub(crate) fn tell(&mut self, mut events: Vec<KeyEvent>) {
        let Touched { events: waiting, events_lost, .. } = &mut self.touched;
        let room = EVENTS_MAX.saturating_sub(waiting.len());
        *events_lost += events.len().saturating_sub(room);
        events.truncate(room);
        waiting.append(&mut events);
    }

    /// How many events wait, and how many were lost: for [`Feed::take_back`].
    pub(crate) fn told(&self) -> (usize, usize) {
        (self.touched.events.len(), self.touched.events_lost)
    }

    /// Forgets the events since [`Feed::told`] gave these numbers.
    pub(crate) fn take_back(&mut self, (waiting, lost): (usize, usize)) {
        self.touched.events.truncate(waiting);
        self.touched.events_lost = lost;
    }

    /// Has told, too, what `other` has still to tell.
    pub(crate) fn tell_for(&mut self, mut other: Self) {
        let Touched { events, events_lost, .. } = other.take();
        self.tell(events);
        self.touched.events_lost += events_lost;
    }

    pub(crate) fn take(&mut self) -> Touched {
        if self.touched.is_empty() { Touched::default() } else { std::mem::take(&mut self.touched) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_somebody_listens_to_is_told_and_once() {
        let mut feed = Feed::default();
        feed.touch(0, b"k");
        feed.touch_all();
        assert!(feed.take().is_empty());
        feed.listen(0, b"k");
        feed.listen(0, b"k");
        feed.unlisten(0, b"k");
        for (db, key) in [(0, b"k"), (0, b"l"), (1, b"k"), (0, b"k")] {
            feed.touch(db, key);
        }
        let touched = feed.take();
        assert_eq!(touched.keys.into_iter().collect::<Vec<_>>(), [(0, b"k"[..].into())]);
        assert!(feed.take().is_empty());
        feed.touch_all();
        assert!(feed.take().all);
        feed.unlisten(0, b"k");
        feed.touch(0, b"k");
        assert!(feed.take().is_empty() && feed.heard.is_empty());
    }
}
