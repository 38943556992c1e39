//! The topics of one node with their numbers of subscribers. A copy for another thread costs
//! nothing, and patterns are found by their literal beginning.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::{Topic, TopicKind, glob};

/// The most rows in a chunk. A whole chunk is copied when one of its rows changes while another
/// thread has the table.
const CHUNK_ROWS_MAX: usize = 128;

/// A topic that has subscribers.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) topic: Topic,
    /// The length of [`Row::prefix`].
    prefix_bytes: usize,
    pub(super) count: usize,
}

/// The order of rows: by kind, prefix and name.
type Key<'a> = (TopicKind, &'a [u8], &'a [u8]);

fn key(kind: TopicKind, name: &[u8]) -> Key<'_> {
    (kind, if kind == TopicKind::Pattern { glob::literal_prefix(name) } else { name }, name)
}

impl Row {
    /// The literal prefix of every channel that the topic matches.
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

/// Sorted rows, in chunks that are never empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Table(Arc<Vec<Arc<Vec<Row>>>>);

impl Table {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The position (chunk, row) just after the rows for which `is_before` holds. At a boundary it
    /// is the end of a chunk rather than the start of the next.
    fn place(&self, is_before: impl Fn(&Row) -> bool) -> (usize, usize) {
        let chunk = self.0.partition_point(|rows| rows.first().is_some_and(&is_before));
        let chunk = chunk.saturating_sub(1);
        (chunk, self.0.get(chunk).map_or(0, |rows| rows.partition_point(&is_before)))
    }

    fn rows_from(&self, (chunk, at): (usize, usize)) -> impl Iterator<Item = &Row> {
        let first = self.0.get(chunk).and_then(|rows| rows.get(at..)).unwrap_or_default();
        let later = self.0.get(chunk + 1..).unwrap_or_default();
        first.iter().chain(later.iter().flat_map(|rows| rows.iter()))
    }

    fn row_before(&self, (chunk, at): (usize, usize)) -> Option<&Row> {
        self.0.get(chunk)?.get(at.checked_sub(1)?)
    }

    /// The subscribers of exactly this topic.
    pub(super) fn count(&self, kind: TopicKind, name: &[u8]) -> usize {
        let key = key(kind, name);
        let row = self.row_before(self.place(|row| row.key() <= key));
        row.filter(|row| row.key() == key).map_or(0, |row| row.count)
    }

    /// All rows, or those after `topic`.
    pub(super) fn after(&self, topic: Option<&Topic>) -> impl Iterator<Item = &Row> {
        let key = topic.map(|topic| key(topic.kind, &topic.name));
        self.rows_from(self.place(|row| Some(row.key()) <= key))
    }

    /// The rows of a kind whose prefixes begin with `start`. Those whose prefix equals it come
    /// first.
    pub(super) fn starting(&self, kind: TopicKind, start: &[u8]) -> impl Iterator<Item = &Row> {
        let rows = self.rows_from(self.place(|row| (row.topic.kind, row.prefix()) < (kind, start)));
        rows.take_while(move |row| row.topic.kind == kind && row.prefix().starts_with(start))
    }

    /// The greatest prefix of a pattern that is not greater than `name`.
    pub(super) fn prefix_up_to(&self, name: &[u8]) -> Option<&[u8]> {
        let place = self.place(|row| (row.topic.kind, row.prefix()) <= (TopicKind::Pattern, name));
        self.row_before(place).filter(|row| row.topic.kind == TopicKind::Pattern).map(Row::prefix)
    }

    /// Sets the subscribers of a topic; 0 removes it.
    pub(super) fn set(&mut self, topic: &Topic, count: usize) {
        let key = key(topic.kind, &topic.name);
        let (chunk, at) = self.place(|row| row.key() <= key);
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
            rows.insert(at, Row { topic: topic.clone(), prefix_bytes: key.1.len(), count });
        } else if let Some(row) = rows.get_mut(at - 1).filter(|_| count > 0) {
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

    /// Frees the last rows, and returns false if there are no more. Freeing a large table at once
    /// takes too long.
    pub(super) fn free_some(&mut self) -> bool {
        Arc::make_mut(&mut self.0).pop().is_some()
    }
}

/// Joins a chunk and the next if they are small, so that there are never many small ones.
fn merge(chunks: &mut Vec<Arc<Vec<Row>>>, chunk: usize) {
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

    fn contents(table: &Table) -> BTreeMap<Topic, usize> {
        table.after(None).map(|row| (row.topic.clone(), row.count)).collect()
    }

    #[test]
    fn a_table_has_what_a_map_has_and_its_copies_stay_as_they_were() {
        let kinds = [TopicKind::Channel, TopicKind::Pattern, TopicKind::ShardChannel];
        let (mut table, mut map, mut copies) = (Table::default(), BTreeMap::new(), Vec::new());
        for step in 0..12_000_usize {
            let number = step * 7919 % 2003;
            let name = format!("{}*{}", number % 50, number / 50).into();
            let topic = Topic { kind: kinds[number % 3], name };
            // It grows, and then most of it goes.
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
