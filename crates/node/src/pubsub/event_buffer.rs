//! With shards, each member keeps its latest keyspace events, and a machine with subscribers reads
//! them from one member of each shard (`docs/decisions/0076`). All members give an event the same
//! position, so a machine goes on at another one without a repetition or a gap.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::limits::MESSAGE_BYTES_MAX;
use quorate_api::versioned::first;
use quorate_consensus::codec::{DecodeError, Reader, put_varint};
use quorate_consensus::{Index, Share};
use quorate_env::Mono;
use tokio::sync::watch;

use super::key_events::KeyEvent;
use crate::driver::Driver;
use crate::node::Node;

/// Enough for a machine to notice that its member is gone, and to find another one.
const KEPT_FOR: Duration = Duration::from_secs(10);
/// The members of a process keep so many bytes together. Beyond it each keeps an equal part.
const KEPT_BYTES_SHARED: usize = MESSAGE_BYTES_MAX / 2;
/// A chunk and a piece are closed at this size. Positions depend on it.
const CHUNK_BYTES: usize = 16 * 1024;

/// Up to where a machine has heard the events of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The entry.
    pub index: u64,
    /// The last chunk of that entry's events, from 1.
    pub chunk: u64,
}

impl Position {
    fn end_of(index: Index) -> Self {
        Self { index: index.0, chunk: u64::MAX }
    }
}

/// Where a reader begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Start {
    /// It has heard all events up to here, or does not want them.
    pub after: Position,
    /// Nor does it want those from before this time.
    pub since: Option<Mono>,
    /// A member that can't give exactly the others must refuse.
    pub is_exact: bool,
}

#[derive(Debug)]
struct Chunk {
    position: Position,
    at: Mono,
    events: Box<[u8]>,
}

impl Chunk {
    fn weight(&self) -> usize {
        size_of::<Self>() + self.events.len()
    }
}

#[derive(Debug, Default)]
pub(super) struct EventBuffer {
    chunks: VecDeque<Chunk>,
    bytes: usize,
    /// Those of all members of the process.
    all_bytes: Arc<AtomicUsize>,
    share: Share,
    /// It has all events after this position.
    lacks_up_to: Position,
    /// The time of the last chunk that was dropped.
    dropped_at: Option<Mono>,
    /// Since when the member applies entries in time. Before, a chunk's time says nothing.
    current_since: Option<Mono>,
    readers: watch::Sender<()>,
}

impl EventBuffer {
    pub(super) fn new(all_bytes: Arc<AtomicUsize>, share: Share) -> Self {
        let mut kept = Self::default();
        (kept.all_bytes, kept.share) = (all_bytes, share);
        kept
    }

    pub(super) fn has_readers(&self) -> bool {
        self.readers.receiver_count() > 0
    }

    /// The entries up to `index` give no more events.
    pub(super) fn skip_to(&mut self, index: Index) {
        self.lacks_up_to = self.lacks_up_to.max(Position::end_of(index));
    }

    /// Adds the events of the entry at `index`.
    #[expect(single_use_lifetimes, reason = "it can't be left out in `impl Trait`")]
    pub(super) fn add<'a>(
        &mut self,
        index: Index,
        at: Mono,
        events: impl Iterator<Item = KeyEvent<'a>>,
    ) {
        let (mut events, mut position) = (events.peekable(), Position { index: index.0, chunk: 0 });
        while events.peek().is_some() {
            let mut bytes = Vec::new();
            while bytes.len() < CHUNK_BYTES
                && let Some(event) = events.next()
            {
                event.put(&mut bytes);
            }
            position.chunk += 1;
            let chunk = Chunk { position, at, events: bytes.into() };
            self.bytes += chunk.weight();
            self.all_bytes.fetch_add(chunk.weight(), Ordering::Relaxed);
            self.chunks.push_back(chunk);
            self.readers.send_replace(());
        }
        // An entry of any size passes.
        self.drop_while(|kept, oldest| {
            oldest.position.index < index.0
                && kept.bytes > kept.share.of(KEPT_BYTES_SHARED)
                && kept.all_bytes.load(Ordering::Relaxed) > KEPT_BYTES_SHARED
        });
    }

    pub(super) fn on_tick(&mut self, now: Mono, is_current: bool) {
        self.current_since = is_current.then(|| self.current_since.unwrap_or(now));
        self.drop_while(|_, oldest| now.since(oldest.at) >= KEPT_FOR);
        if self.chunks.is_empty() {
            self.chunks.shrink_to_fit();
        }
    }

    fn drop_while(&mut self, is_dropped: impl Fn(&Self, &Chunk) -> bool) {
        while self.chunks.front().is_some_and(|oldest| is_dropped(self, oldest))
            && let Some(chunk) = self.chunks.pop_front()
        {
            self.bytes -= chunk.weight();
            self.all_bytes.fetch_sub(chunk.weight(), Ordering::Relaxed);
            self.lacks_up_to = self.lacks_up_to.max(chunk.position);
            self.dropped_at = Some(chunk.at);
        }
    }

    /// The position after which a reader begins; `None` if it has to be exact, and can't be.
    fn find(&self, start: Start, applied: Index, leads: bool) -> Option<Position> {
        let Some(since) = start.since else {
            return (!start.is_exact || start.after >= self.lacks_up_to).then_some(start.after);
        };
        let was_current = leads || self.current_since.is_some_and(|it| it <= since);
        let is_exact = was_current && self.dropped_at.is_none_or(|at| at < since);
        let next = self.chunks.get(self.chunks.partition_point(|chunk| chunk.at < since));
        let before = next.map_or(applied, |chunk| Index(chunk.position.index).prev());
        let after = Position::end_of(before).max(self.lacks_up_to).max(start.after);
        (!start.is_exact || is_exact).then_some(after)
    }

    /// The next events after `after`, and the position that follows them.
    fn read(&self, after: Position, applied: Index) -> (Vec<u8>, Position) {
        let first = self.chunks.partition_point(|chunk| chunk.position <= after);
        let mut events = Vec::new();
        for chunk in self.chunks.range(first..) {
            events.extend_from_slice(&chunk.events);
            if events.len() >= CHUNK_BYTES {
                return (events, chunk.position);
            }
        }
        (events, after.max(self.lacks_up_to).max(Position::end_of(applied)))
    }
}

impl Drop for EventBuffer {
    fn drop(&mut self) {
        self.all_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Reads the keyspace events of a shard's member, on its thread.
#[derive(Debug)]
pub struct EventReader {
    node: Node,
    news: watch::Receiver<()>,
    after: Position,
    has_begun: bool,
}

/// A member that is behind would bring events late, or never.
fn check_current(Driver { replica, health, .. }: &Driver) -> Result<(), Error> {
    if replica.stopped().is_some() || health.isolation.catching_up.has(replica, replica.node()) {
        return Err(Error::not_applied("its member is behind the others"));
    }
    Ok(())
}

impl EventReader {
    /// The next piece for [`Node::hear_key_events`]. One without events tells how far the shard is.
    ///
    /// # Errors
    /// The member has fallen behind, or has stopped.
    pub async fn next(&mut self) -> Result<Bytes, Error> {
        loop {
            self.news.mark_unchanged();
            let (events, position, sleep) = self.node.with(|driver| {
                check_current(driver)?;
                let state = &mut *driver.channels.0.borrow_mut();
                if self.after < state.kept.lacks_up_to {
                    state.losses.add(None);
                }
                let (events, position) = state.kept.read(self.after, driver.replica.applied());
                let sleep = driver.local.env.clock.sleep(driver.replica.election_timeout());
                Ok::<_, Error>((events, position, sleep))
            })?;
            if position > self.after || !self.has_begun {
                (self.after, self.has_begun) = (position, true);
                let mut piece = Vec::new();
                [position.index, position.chunk]
                    .into_iter()
                    .for_each(|it| put_varint(&mut piece, it));
                piece.extend(events);
                return Ok(piece.into());
            }
            // The node, which has the sender, outlives this reader.
            first(async { drop(self.news.changed().await) }, sleep).await;
        }
    }
}

impl Node {
    /// In a shard: begins to read its keyspace events.
    ///
    /// # Errors
    /// Another member should be asked.
    pub fn read_key_events(&self, start: Start) -> Result<EventReader, Error> {
        let driver = self.driver.borrow();
        check_current(&driver)?;
        let (kept, replica) = (&driver.channels.0.borrow().kept, &driver.replica);
        let after = kept.find(start, replica.applied(), replica.is_leading());
        let after = after.ok_or_else(|| Error::not_applied("its member lacks some events"))?;
        Ok(EventReader {
            node: self.clone(),
            news: kept.readers.subscribe(),
            after,
            has_begun: false,
        })
    }

    /// In a root: gives its subscribers a piece of an [`EventReader`], and returns its position.
    ///
    /// # Errors
    /// The bytes are no such piece. Nothing of them is delivered.
    pub fn hear_key_events(&self, piece: Bytes) -> Result<Position, DecodeError> {
        let (mut reader, mut messages) = (Reader::new(piece), Vec::new());
        let position = Position { index: reader.varint()?, chunk: reader.varint()? };
        while reader.left() > 0 {
            KeyEvent::read_messages(&mut reader, &mut messages)?;
        }
        let hub = &self.driver.borrow().channels;
        if !messages.is_empty() {
            messages.into_iter().for_each(|message| hub.arrive(message));
            hub.0.borrow_mut().wake();
        }
        Ok(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Mono {
        Mono(Duration::from_secs(seconds))
    }

    /// Adds `count` events to the entry `index`, which is applied at so many seconds.
    fn add(kept: &mut EventBuffer, index: u64, count: usize, key: &[u8]) {
        let event = KeyEvent { db: 0, channels: 1, name: b"set", key };
        kept.add(Index(index), at(index), std::iter::repeat_n(event, count));
    }

    #[test]
    fn a_reader_goes_on_at_another_member_within_an_entry() {
        let mut members = [EventBuffer::default(), EventBuffer::default()];
        members[1].skip_to(Index(1));
        add(&mut members[0], 1, 1, b"old");
        members.iter_mut().for_each(|kept| add(kept, 2, 5000, b"new"));
        let exact = |after| Start { after, since: None, is_exact: true };
        assert_eq!(members[1].find(exact(Position::default()), Index(3), false), None);
        let (mut after, mut messages) = (Position::default(), Vec::new());
        for kept in members.iter().cycle().take(8) {
            assert_eq!(kept.find(exact(after), Index(3), false), Some(after));
            let (events, position) = kept.read(after, Index(3));
            let mut reader = Reader::new(events.into());
            while reader.left() > 0 {
                KeyEvent::read_messages(&mut reader, &mut messages).unwrap();
            }
            after = position;
        }
        assert_eq!((messages.len(), after), (5001, Position::end_of(Index(3))));
    }

    #[test]
    fn a_member_that_has_caught_up_after_the_subscription_is_no_exact_source() {
        let mut kept = EventBuffer::default();
        (1..=3).for_each(|index| add(&mut kept, index, 1, b"k"));
        kept.on_tick(at(3), true);
        let since =
            |seconds| Start { since: Some(at(seconds)), is_exact: true, ..Start::default() };
        assert_eq!(kept.find(since(2), Index(3), false), None);
        assert_eq!(kept.find(since(2), Index(3), true), Some(Position::end_of(Index(1))));
        assert_eq!(kept.find(since(4), Index(3), false), Some(Position::end_of(Index(3))));
        kept.on_tick(at(2) + KEPT_FOR, true);
        assert_eq!((kept.chunks.len(), kept.find(since(2), Index(3), true)), (1, None));
    }

    #[test]
    fn the_members_of_a_process_share_one_limit() {
        let (all, key) = (Arc::<AtomicUsize>::default(), vec![0; KEPT_BYTES_SHARED / 100]);
        let mut members =
            [(); 2].map(|()| EventBuffer::new(Arc::clone(&all), Share::with_shards(3)));
        for kept in &mut members {
            (1..=200).for_each(|index| add(kept, index, 1, &key));
        }
        assert_eq!(members.each_ref().map(|kept| kept.chunks.len()), [99, 24]);
        drop(members);
        assert_eq!(all.load(Ordering::Relaxed), 0);
    }
}
