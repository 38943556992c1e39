//! Buffers the recent keyspace events of a shard's member (`docs/design/shards.md`).
//!
//! A node with subscribers reads the events from one member of each shard. All members of a shard
//! assign the same position to an event, so the node can resume at another member without
//! duplicates or gaps.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_consensus::{Index, ResourceShare};
use quorate_env::Mono;
use tokio::sync::watch;

use super::key_events::KeyEvent;

/// How long keyspace events stay buffered. This is long enough for a reading node to resume after
/// a pause, or at another member after its source has failed.
const RETENTION: Duration = Duration::from_secs(20);
/// The limit on buffered keyspace events for all shard members of a node together. Above the limit,
/// a member that exceeds its equal share drops its oldest events.
const NODE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A buffered chunk of events, or a batch for a reader, ends once it reaches this size. Positions
/// count chunks, so all members must use the same value.
const CHUNK_BYTES: usize = 16 * 1024;

/// A position in a shard's stream of keyspace events, up to which a node has received all events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The index of the log entry that caused the events.
    pub index: u64,
    /// The number of the last received chunk of the log entry's events, starting at 1. `u64::MAX`
    /// means all chunks.
    pub chunk: u64,
}

impl Position {
    fn end_of(index: Index) -> Self {
        Self { index: index.0, chunk: u64::MAX }
    }
}

/// Specifies where a reader starts in a shard's stream of keyspace events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StartPosition {
    /// The reader skips all events up to and including this position.
    pub after: Position,
    /// If set, the reader also skips the events that occurred before this time.
    pub since: Option<Mono>,
    /// If true, a member must reject the reader unless it can supply exactly the requested events.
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
    /// The total size of the event buffers of all shard members on this node.
    node_bytes: Arc<AtomicUsize>,
    share: ResourceShare,
    /// The buffer contains every event after this position. Earlier events may be missing.
    pub(crate) complete_after: Position,
    /// The timestamp of the most recently dropped chunk of events.
    dropped_at: Option<Mono>,
    /// The time since which this member has been up to date with the log. Chunks from before then
    /// may have been applied late, so their timestamps do not show when the events occurred.
    current_since: Option<Mono>,
    pub(crate) readers: watch::Sender<()>,
}

impl EventBuffer {
    pub(super) fn new(node_bytes: Arc<AtomicUsize>, share: ResourceShare) -> Self {
        let mut buffer = Self::default();
        buffer.node_bytes = node_bytes;
        buffer.share = share;
        buffer
    }

    pub(super) fn has_readers(&self) -> bool {
        self.readers.receiver_count() > 0
    }

    /// Records that events of the log entries up to `index` are missing and will never be added.
    pub(super) fn skip_to(&mut self, index: Index) {
        self.complete_after = self.complete_after.max(Position::end_of(index));
    }

    /// Buffers the keyspace events of the log entry at `index`.
    pub(super) fn add<'a>(
        &mut self,
        index: Index,
        at: Mono,
        events: impl Iterator<Item = KeyEvent<'a>>,
    ) {
        let mut events = events.peekable();
        let mut position = Position { index: index.0, chunk: 0 };
        while events.peek().is_some() {
            let mut bytes = Vec::new();
            while bytes.len() < CHUNK_BYTES
                && let Some(event) = events.next()
            {
                event.encode(&mut bytes);
            }
            position.chunk += 1;
            let chunk = Chunk { position, at, events: bytes.into() };
            self.bytes += chunk.weight();
            self.node_bytes.fetch_add(chunk.weight(), Ordering::Relaxed);
            self.chunks.push_back(chunk);
            self.readers.send_replace(());
        }
        // Enforce the memory limit, but keep the events of the newest log entry, whatever their
        // size.
        self.drop_while(|buffer, oldest| {
            oldest.position.index < index.0
                && buffer.bytes > buffer.share.of(NODE_BYTES_MAX)
                && buffer.node_bytes.load(Ordering::Relaxed) > NODE_BYTES_MAX
        });
    }

    pub(super) fn on_tick(&mut self, now: Mono, is_current: bool) {
        self.current_since = is_current.then(|| self.current_since.unwrap_or(now));
        self.drop_while(|_, oldest| now.since(oldest.at) >= RETENTION);
        if self.chunks.is_empty() {
            assert_eq!(self.bytes, 0, "an empty buffer must not count towards the limit");
            self.chunks.shrink_to_fit();
        }
    }

    fn drop_while(&mut self, should_drop: impl Fn(&Self, &Chunk) -> bool) {
        while self.chunks.front().is_some_and(|oldest| should_drop(self, oldest))
            && let Some(chunk) = self.chunks.pop_front()
        {
            self.bytes -= chunk.weight();
            self.node_bytes.fetch_sub(chunk.weight(), Ordering::Relaxed);
            self.complete_after = self.complete_after.max(chunk.position);
            self.dropped_at = Some(chunk.at);
        }
    }

    /// Returns the position after which a reader starts. Returns `None` if `start` requires an
    /// exact result and this buffer cannot guarantee one.
    pub(crate) fn start_position(
        &self,
        start: StartPosition,
        applied: Index,
        is_leader: bool,
    ) -> Option<Position> {
        let Some(since) = start.since else {
            let after = start.after.max(self.complete_after);
            return (!start.is_exact || after == start.after).then_some(after);
        };
        let was_current =
            is_leader || self.current_since.is_some_and(|caught_up_at| caught_up_at <= since);
        let is_exact = was_current && self.dropped_at.is_none_or(|at| at < since);
        let next = self.chunks.get(self.chunks.partition_point(|chunk| chunk.at < since));
        let before = next.map_or(applied, |chunk| Index(chunk.position.index).prev());
        let after = Position::end_of(before).max(self.complete_after).max(start.after);
        (!start.is_exact || is_exact).then_some(after)
    }

    /// Returns the next batch of encoded events after position `after`, and the position at which
    /// the batch ends.
    pub(crate) fn read(&self, after: Position, applied: Index) -> (Vec<u8>, Position) {
        let first = self.chunks.partition_point(|chunk| chunk.position <= after);
        let mut events = Vec::new();
        for chunk in self.chunks.range(first..) {
            events.extend_from_slice(&chunk.events);
            if events.len() >= CHUNK_BYTES {
                return (events, chunk.position);
            }
        }
        (events, after.max(self.complete_after).max(Position::end_of(applied)))
    }
}

impl Drop for EventBuffer {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus::codec::WireReader;

    use super::*;

    fn at(seconds: u64) -> Mono {
        Mono(Duration::from_secs(seconds))
    }

    /// Adds `count` events for the log entry `index`, with a timestamp of `index` seconds.
    fn add(buffer: &mut EventBuffer, index: u64, count: usize, key: &[u8]) {
        let event = KeyEvent { db: 0, channels: 1, name: b"set", key };
        buffer.add(Index(index), at(index), std::iter::repeat_n(event, count));
    }

    #[test]
    fn a_keyspace_event_reader_can_resume_on_another_node_in_the_middle_of_a_log_entry() {
        let mut members = [EventBuffer::default(), EventBuffer::default()];
        members[1].skip_to(Index(1));
        add(&mut members[0], 1, 1, b"old");
        members.iter_mut().for_each(|buffer| add(buffer, 2, 5000, b"new"));
        let exact = |after| StartPosition { after, since: None, is_exact: true };
        assert_eq!(members[1].start_position(exact(Position::default()), Index(3), false), None);
        let mut after = Position::default();
        let mut messages = Vec::new();
        for buffer in members.iter().cycle().take(8) {
            assert_eq!(buffer.start_position(exact(after), Index(3), false), Some(after));
            let (events, position) = buffer.read(after, Index(3));
            let mut reader = WireReader::new(events.into());
            while reader.left() > 0 {
                KeyEvent::read_messages(&mut reader, &mut messages).unwrap();
            }
            after = position;
        }
        assert_eq!((messages.len(), after), (5001, Position::end_of(Index(3))));
    }

    #[test]
    fn a_member_that_caught_up_after_the_subscription_cannot_guarantee_an_exact_start() {
        let mut buffer = EventBuffer::default();
        (1..=3).for_each(|index| add(&mut buffer, index, 1, b"k"));
        buffer.on_tick(at(3), true);
        let since = |seconds| StartPosition {
            since: Some(at(seconds)),
            is_exact: true,
            ..StartPosition::default()
        };
        assert_eq!(buffer.start_position(since(2), Index(3), false), None);
        assert_eq!(
            buffer.start_position(since(2), Index(3), true),
            Some(Position::end_of(Index(1)))
        );
        assert_eq!(
            buffer.start_position(since(4), Index(3), false),
            Some(Position::end_of(Index(3)))
        );
        buffer.on_tick(at(2) + RETENTION, true);
        assert_eq!(
            (buffer.chunks.len(), buffer.start_position(since(2), Index(3), true)),
            (1, None)
        );
    }

    #[test]
    fn the_event_buffers_of_all_shards_on_a_node_share_one_memory_limit() {
        let all = Arc::<AtomicUsize>::default();
        let key = vec![0; NODE_BYTES_MAX / 100];
        let mut members =
            [(); 2].map(|()| EventBuffer::new(Arc::clone(&all), ResourceShare::with_shards(3)));
        for buffer in &mut members {
            (1..=200).for_each(|index| add(buffer, index, 1, &key));
        }
        assert_eq!(members.each_ref().map(|buffer| buffer.chunks.len()), [99, 24]);
        drop(members);
        assert_eq!(all.load(Ordering::Relaxed), 0);
    }
}
