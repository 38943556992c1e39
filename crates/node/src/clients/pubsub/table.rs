//! A sorted table of one node's topics and their subscriber counts. The table is copy-on-write, so
//! a clone for another thread is cheap. Patterns are indexed by their literal prefix.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::{Topic, TopicKind, glob};

/// The maximum number of rows in a chunk. Changing a row copies its whole chunk if a clone of the
/// table shares that chunk.
const CHUNK_ROWS_MAX: usize = 128;

/// A topic (a channel or a pattern) and its number of subscribers, which is never 0.
#[derive(Clone, Debug)]
pub(super) struct TopicCount {
    pub(super) topic: Topic,
    /// The length of [`TopicCount::prefix`].
    prefix_bytes: usize,
    pub(super) count: usize,
}

/// The sort key of a row: the topic's kind, literal prefix and name.
type Key<'a> = (TopicKind, &'a [u8], &'a [u8]);

fn key(kind: TopicKind, name: &[u8]) -> Key<'_> {
    (kind, if kind == TopicKind::Pattern { glob::literal_prefix(name) } else { name }, name)
}

impl TopicCount {
    /// Returns the literal prefix that all channels matching this topic start with.
    pub(super) fn prefix(&self) -> &[u8] {
        self.topic.name.get(..self.prefix_bytes).unwrap_or_default()
    }

    pub(super) fn name(&self) -> &Bytes {
        &self.topic.name
    }

    fn key(&self) -> Key<'_> {
        (self.topic.kind, self.prefix(), &self.topic.name)
    }
}

/// Per-topic subscriber counts, sorted and stored in copy-on-write chunks. No chunk is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct TopicTable(Arc<Vec<Arc<Vec<TopicCount>>>>);

impl TopicTable {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the position (chunk, row) just after the rows for which `is_before` is true. At a
    /// chunk boundary, the result is the end of one chunk rather than the start of the next.
    fn position(&self, is_before: impl Fn(&TopicCount) -> bool) -> (usize, usize) {
        let chunk = self.0.partition_point(|rows| rows.first().is_some_and(&is_before));
        let chunk = chunk.saturating_sub(1);
        (chunk, self.0.get(chunk).map_or(0, |rows| rows.partition_point(&is_before)))
    }

    fn rows_from(&self, (chunk, at): (usize, usize)) -> impl Iterator<Item = &TopicCount> {
        let first = self.0.get(chunk).and_then(|rows| rows.get(at..)).unwrap_or_default();
        let later = self.0.get(chunk + 1..).unwrap_or_default();
        first.iter().chain(later.iter().flat_map(|rows| rows.iter()))
    }

    fn row_before(&self, (chunk, at): (usize, usize)) -> Option<&TopicCount> {
        self.0.get(chunk)?.get(at.checked_sub(1)?)
    }

    /// Returns the subscriber count of exactly this topic, without pattern matching.
    pub(super) fn count(&self, kind: TopicKind, name: &[u8]) -> usize {
        let key = key(kind, name);
        let row = self.row_before(self.position(|row| row.key() <= key));
        row.filter(|row| row.key() == key).map_or(0, |row| row.count)
    }

    /// Returns the rows that sort after `topic`, or all rows if `topic` is `None`.
    pub(super) fn after(&self, topic: Option<&Topic>) -> impl Iterator<Item = &TopicCount> {
        let key = topic.map(|topic| key(topic.kind, &topic.name));
        self.rows_from(self.position(|row| Some(row.key()) <= key))
    }

    /// Returns the rows of `kind` whose literal prefix begins with `start`. Rows whose prefix
    /// equals `start` come first.
    pub(super) fn with_prefix(
        &self,
        kind: TopicKind,
        start: &[u8],
    ) -> impl Iterator<Item = &TopicCount> {
        let rows =
            self.rows_from(self.position(|row| (row.topic.kind, row.prefix()) < (kind, start)));
        rows.take_while(move |row| row.topic.kind == kind && row.prefix().starts_with(start))
    }

    /// Returns the greatest literal prefix of any pattern that sorts at or before `name`.
    pub(super) fn prefix_up_to(&self, name: &[u8]) -> Option<&[u8]> {
        let position =
            self.position(|row| (row.topic.kind, row.prefix()) <= (TopicKind::Pattern, name));
        self.row_before(position)
            .filter(|row| row.topic.kind == TopicKind::Pattern)
            .map(TopicCount::prefix)
    }

    /// Sets the subscriber count of `topic`. A count of 0 removes the topic.
    pub(super) fn set(&mut self, topic: &Topic, count: usize) {
        let key = key(topic.kind, &topic.name);
        let (chunk, at) = self.position(|row| row.key() <= key);
        let is_known = self.row_before((chunk, at)).is_some_and(|row| row.key() == key);
        if count == 0 && !is_known {
            return;
        }
        let chunks = Arc::make_mut(&mut self.0);
        if chunks.is_empty() {
            chunks.push(Arc::default());
        }
        let Some(rows) = chunks.get_mut(chunk).map(Arc::make_mut) else { return };
        if !is_known {
            rows.insert(at, TopicCount { topic: topic.clone(), prefix_bytes: key.1.len(), count });
        } else if count > 0
            && let Some(row) = rows.get_mut(at - 1)
        {
            row.count = count;
        } else {
            rows.remove(at - 1);
        }
        if rows.len() >= CHUNK_ROWS_MAX {
            let second = rows.split_off(CHUNK_ROWS_MAX / 2);
            rows.shrink_to_fit();
            chunks.insert(chunk + 1, Arc::new(second));
        } else if rows.is_empty() {
            chunks.remove(chunk);
        } else if count == 0 {
            merge(chunks, chunk);
            merge(chunks, chunk.saturating_sub(1));
        }
    }

    /// Frees the last chunk of rows, or returns false if the table is already empty. Freeing a
    /// large table in one call would block the event loop for too long.
    pub(super) fn free_chunk(&mut self) -> bool {
        Arc::make_mut(&mut self.0).pop().is_some()
    }
}

/// Merges a chunk with the next one if both are small, so that small chunks do not accumulate.
fn merge(chunks: &mut Vec<Arc<Vec<TopicCount>>>, chunk: usize) {
    if let Some([first, second]) = chunks.get_mut(chunk..chunk + 2)
        && first.len() + second.len() <= CHUNK_ROWS_MAX / 2
    {
        Arc::make_mut(first).extend(second.iter().cloned());
        chunks.remove(chunk + 1);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn contents(table: &TopicTable) -> BTreeMap<Topic, usize> {
        table.after(None).map(|row| (row.topic.clone(), row.count)).collect()
    }

    #[test]
    fn a_table_behaves_like_a_map_and_its_clones_are_unaffected_by_changes() {
        let kinds = [TopicKind::Channel, TopicKind::Pattern, TopicKind::ShardChannel];
        let mut table = TopicTable::default();
        let mut map = BTreeMap::new();
        let mut copies = Vec::new();
        for step in 0..12_000_usize {
            let number = step * 7919 % 2003;
            let name = format!("{}*{}", number % 50, number / 50).into();
            let topic = Topic { kind: kinds[number % 3], name };
            // The table grows for 8,000 steps, and then most of its rows are removed.
            let count = if step < 8000 { step % 5 } else { usize::from(step % 40 == 0) };
            table.set(&topic, count);
            assert_eq!(table.count(topic.kind, &topic.name), count);
            if count == 0 {
                map.remove(&topic)
            } else {
                map.insert(topic, count)
            };
            if step % 1000 == 999 {
                copies.push((table.clone(), map.clone()));
            }
        }
        for (table, map) in &copies {
            assert_eq!(contents(table), *map);
        }
        assert!(table.0.len() <= 3, "{} chunks for {} rows", table.0.len(), map.len());
    }
}
