//! Modifies the elements of a large list, whose layout [`super::large`] describes.
//!
//! Order matters: while a list has no chunks, the sequence of puts and deletes is part of the
//! digest of cluster formats 2 to 6.

use std::ops::Range;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::ListEnd;
use super::chunk::{self, Chunk, ChunkBuf};
use super::large::{CONTINUE, ElementRun, LargeList, MiddleChunks};
use crate::store::Store;
use crate::store::meter::MeteredEngine;

/// From this cluster format on, short elements are collected in chunks.
const CHUNKS_FORMAT: u64 = 7;
/// The position of a new list's first element, so that there is space on both sides.
const FIRST_POSITION: u64 = 1 << 63;

/// Receives the elements that are being removed, and the engine, to count the cost of keeping them.
pub(super) type ElementSink<'a> =
    &'a mut dyn FnMut(&MeteredEngine, ElementRun<'_>) -> Result<(), EngineError>;

/// A run that was removed from an end of the list, and will be put back.
enum DetachedRun {
    One(Bytes),
    Chunk(ChunkBuf),
}

pub(super) struct LargeEditor {
    left: ChunkBuf,
    middle: MiddleChunks,
    right: ChunkBuf,
}

impl LargeEditor {
    pub(super) fn open(payload: &[u8]) -> Result<Self, EngineError> {
        let LargeList { left, middle, right } = LargeList::decode(payload)?;
        Ok(Self { left: ChunkBuf::of(left), middle, right: ChunkBuf::of(right) })
    }

    /// Creates a list that has these elements in the records of `object`.
    pub(super) fn create<'e>(
        store: &mut Store,
        object: u64,
        mut elements: impl Iterator<Item = &'e [u8]>,
    ) -> Result<Self, EngineError> {
        let middle = MiddleChunks { object, positions: FIRST_POSITION..FIRST_POSITION, records: 0 };
        let mut list = Self { left: ChunkBuf::default(), middle, right: ChunkBuf::default() };
        elements.try_for_each(|element| list.push(store, ListEnd::Right, element))?;
        // Write a record at once: the disk engine caches a new collection from the start only if
        // its first record is written before the records of collections with later object IDs.
        list.flush(store, ListEnd::Right)?;
        Ok(list)
    }

    pub(super) fn as_large(&self) -> LargeList<'_> {
        let (left, right) = (self.left.as_chunk(), self.right.as_chunk());
        LargeList { left, middle: self.middle.clone(), right }
    }

    pub(super) fn len(&self) -> u64 {
        self.left.len() + self.middle.len() + self.right.len()
    }

    fn end_chunk(&mut self, end: ListEnd) -> &mut ChunkBuf {
        end.pick(&mut self.left, &mut self.right)
    }

    /// Adds an element at `end`.
    pub(super) fn push(
        &mut self,
        store: &mut Store,
        end: ListEnd,
        element: &[u8],
    ) -> Result<(), EngineError> {
        if store.format() >= CHUNKS_FORMAT
            && let Some(pushed) = Chunk::with_one(element, |one| self.push_chunk(store, end, one))
        {
            return pushed;
        }
        self.flush(store, end)?;
        let position = grow(&mut self.middle.positions, end, 1).start;
        put_one(store, &mut self.middle, position, element)
    }

    fn push_chunk(
        &mut self,
        store: &mut Store,
        end: ListEnd,
        chunk: Chunk<'_>,
    ) -> Result<(), EngineError> {
        if !self.end_chunk(end).has_space_for(chunk) {
            self.flush(store, end)?;
        }
        self.end_chunk(end).extend(end, chunk);
        Ok(())
    }

    /// Moves the chunk at `end` from the key's record into the middle.
    fn flush(&mut self, store: &mut Store, end: ListEnd) -> Result<(), EngineError> {
        let chunk = end.pick(&mut self.left, &mut self.right);
        let first = grow(&mut self.middle.positions, end, chunk.len()).start;
        put_chunk(store, &mut self.middle, first, chunk.as_chunk())?;
        chunk.clear();
        Ok(())
    }

    /// Removes up to `count` elements at `end`, and passes them to `receiver`, the outermost run
    /// first.
    pub(super) fn remove(
        &mut self,
        store: &mut Store,
        end: ListEnd,
        count: u64,
        mut receiver: Option<ElementSink<'_>>,
    ) -> Result<(), EngineError> {
        let near = count.min(self.end_chunk(end).len());
        let in_middle = (count - near).min(self.middle.len());
        remove_from(self.end_chunk(end), store, (end, near), &mut receiver)?;
        self.remove_from_middle(store, end, in_middle, &mut receiver)?;
        let far = count - near - in_middle;
        remove_from(self.end_chunk(end.opposite()), store, (end, far), &mut receiver)
    }

    /// Removes `count` elements at an end of the middle. If they end within a chunk, the rest of
    /// that chunk becomes the end chunk, which must be empty.
    fn remove_from_middle(
        &mut self,
        store: &mut Store,
        end: ListEnd,
        count: u64,
        receiver: &mut Option<ElementSink<'_>>,
    ) -> Result<(), EngineError> {
        let wanted = at_end(&self.middle.positions, end, count);
        let mut chunks = Vec::new();
        // Without chunks, all keys are known, and discarded elements need not be read.
        if receiver.is_some() || self.middle.has_chunks() {
            let (mut missing, end_chunk) = (count, end.pick(&mut self.left, &mut self.right));
            self.middle.visit(store.engine(), end, &wanted, &mut |held, mut run| {
                if let ElementRun::Chunk(chunk) = run {
                    let (removed, rest) = chunk.split(end, missing);
                    end_chunk.extend(end, rest);
                    chunks.push(held);
                    run = ElementRun::Chunk(removed);
                }
                missing -= run.len();
                receiver.as_mut().map_or(Ok(()), |receive| receive(store.metered(), run))?;
                CONTINUE
            })?;
        }
        let (mut chunks, mut deleted) = (chunks.into_iter().peekable(), 0);
        while deleted < count {
            let positions = &mut self.middle.positions;
            let outermost = at_end(positions, end, 1);
            let held = chunks.next_if(|it| it.contains(&outermost.start)).unwrap_or(outermost);
            *positions = end.pick(held.end..positions.end, positions.start..held.start);
            store.delete(self.middle.key(&held).as_slice())?;
            self.middle.records -= 1;
            deleted += held.end - held.start;
        }
        Ok(())
    }

    /// Removes `count` elements at `end`, and returns them, the innermost run first.
    fn lift(
        &mut self,
        store: &mut Store,
        end: ListEnd,
        count: u64,
    ) -> Result<impl Iterator<Item = DetachedRun> + use<>, EngineError> {
        let mut lifted = Vec::new();
        let mut keep = |engine: &MeteredEngine, run: ElementRun<'_>| {
            let (bytes, run) = match run {
                ElementRun::One(element) => (element.len(), DetachedRun::One(element.to_bytes())),
                ElementRun::Chunk(chunk) => {
                    (chunk::BYTES_MAX, DetachedRun::Chunk(ChunkBuf::of(chunk)))
                }
            };
            lifted.push(run);
            engine.keep_reply(bytes)
        };
        self.remove(store, end, count, Some(&mut keep))?;
        Ok(lifted.into_iter().rev())
    }

    /// Pushes the runs of [`LargeEditor::lift`] again, except for the `omitted` elements. These are
    /// numbered from the innermost lifted element, in ascending order.
    ///
    /// Pushing merges neighbouring chunks that fit together, and collects short elements that
    /// earlier formats stored in a record each.
    fn put_back(
        &mut self,
        store: &mut Store,
        end: ListEnd,
        lifted: impl Iterator<Item = DetachedRun>,
        omitted: impl IntoIterator<Item = u64>,
    ) -> Result<(), EngineError> {
        let (mut omitted, mut next) = (omitted.into_iter().peekable(), 0);
        for run in lifted {
            match run {
                DetachedRun::One(element) => {
                    if omitted.next_if_eq(&next).is_none() {
                        self.push(store, end, &element)?;
                    }
                    next += 1;
                }
                DetachedRun::Chunk(chunk) => {
                    let (mut rest, after) = (chunk.as_chunk(), next + chunk.len());
                    while let Some(number) = omitted.next_if(|number| *number < after) {
                        let (kept, outer) = rest.split(end.opposite(), number - next);
                        self.push_chunk(store, end, kept)?;
                        (rest, next) = (outer.split(end.opposite(), 1).1, number + 1);
                    }
                    self.push_chunk(store, end, rest)?;
                    next = after;
                }
            }
        }
        Ok(())
    }

    /// Inserts `element` so that `outside` elements lie between it and `end`.
    pub(super) fn insert(
        &mut self,
        store: &mut Store,
        (end, outside): (ListEnd, u64),
        element: &[u8],
    ) -> Result<(), EngineError> {
        let lifted = self.lift(store, end, outside)?;
        self.push(store, end, element)?;
        self.put_back(store, end, lifted, [])
    }

    /// Removes the elements at `indexes`, which ascend. The elements at `stays` keep their
    /// positions, and all others move towards them.
    pub(super) fn remove_at(
        &mut self,
        store: &mut Store,
        indexes: &[u64],
        stays: &Range<u64>,
    ) -> Result<(), EngineError> {
        let (before, after) = indexes.split_at(indexes.partition_point(|it| *it < stays.start));
        let behind = self.len() - stays.end;
        let lifted = self.lift(store, ListEnd::Left, stays.start)?;
        let omitted = before.iter().rev().map(|index| stays.start - 1 - index);
        self.put_back(store, ListEnd::Left, lifted, omitted)?;
        let lifted = self.lift(store, ListEnd::Right, behind)?;
        self.put_back(store, ListEnd::Right, lifted, after.iter().map(|index| index - stays.end))
    }

    /// Replaces the element at `index`. No element in the middle changes its position.
    pub(super) fn set(
        &mut self,
        store: &mut Store,
        index: u64,
        element: &[u8],
    ) -> Result<(), EngineError> {
        for (end, outside) in [(ListEnd::Left, index), (ListEnd::Right, self.len() - 1 - index)] {
            if outside < self.end_chunk(end).len() {
                let lifted = self.lift(store, end, outside + 1)?;
                self.push(store, end, element)?;
                return self.put_back(store, end, lifted, [0]);
            }
        }
        let position = self.middle.positions.start + (index - self.left.len());
        let (wanted, mut found) = (position..position + 1, None);
        if self.middle.has_chunks() {
            self.middle.visit(store.engine(), ListEnd::Left, &wanted, &mut |held, run| {
                if let ElementRun::Chunk(chunk) = run {
                    found = Some((held, ChunkBuf::of(chunk)));
                }
                CONTINUE
            })?;
        }
        match found {
            Some((held, chunk)) => self.set_in(store, (&held, chunk.as_chunk()), position, element),
            None => store.put_copy(self.middle.key(&wanted).as_slice(), element),
        }
    }

    /// Replaces the element at `position` in a chunk of the middle, and splits the chunk if the new
    /// element does not fit.
    fn set_in(
        &mut self,
        store: &mut Store,
        (held, chunk): (&Range<u64>, Chunk<'_>),
        position: u64,
        element: &[u8],
    ) -> Result<(), EngineError> {
        let before = chunk.clip(held.start, &(held.start..position));
        let after = chunk.clip(held.start, &(position + 1..held.end));
        let (key, mut changed) = (self.middle.key(held), ChunkBuf::of(before));
        let mut add = |more: Chunk<'_>| {
            changed.has_space_for(more).then(|| changed.extend(ListEnd::Right, more))
        };
        if Chunk::with_one(element, &mut add).flatten().and_then(|()| add(after)).is_some() {
            return store.put_with(key.as_slice(), |out| changed.as_chunk().encode(out));
        }
        store.delete(key.as_slice())?;
        self.middle.records -= 1;
        put_chunk(store, &mut self.middle, held.start, before)?;
        put_one(store, &mut self.middle, position, element)?;
        put_chunk(store, &mut self.middle, position + 1, after)
    }
}

/// The `count` positions at an end of `positions`.
fn at_end(positions: &Range<u64>, end: ListEnd, count: u64) -> Range<u64> {
    let Range { start, end: after } = *positions;
    end.pick(start..start + count, after - count..after)
}

/// Extends `positions` by `count` at `end`, and returns the new positions.
fn grow(positions: &mut Range<u64>, end: ListEnd, count: u64) -> Range<u64> {
    match end {
        ListEnd::Left => positions.start -= count,
        ListEnd::Right => positions.end += count,
    }
    at_end(positions, end, count)
}

fn put_one(
    store: &mut Store,
    middle: &mut MiddleChunks,
    position: u64,
    element: &[u8],
) -> Result<(), EngineError> {
    middle.records += 1;
    store.put_copy(middle.key(&(position..position + 1)).as_slice(), element)
}

/// Stores the elements of `chunk` at the positions from `first` on, which have no records.
fn put_chunk(
    store: &mut Store,
    middle: &mut MiddleChunks,
    first: u64,
    chunk: Chunk<'_>,
) -> Result<(), EngineError> {
    if chunk.count() < chunk::ELEMENTS_MIN {
        let mut elements = (first..).zip(chunk.elements(ListEnd::Left));
        return elements.try_for_each(|(at, element)| put_one(store, middle, at, element));
    }
    middle.records += 1;
    store.put_with(middle.key(&(first..first + chunk.len())).as_slice(), |out| chunk.encode(out))
}

/// Removes up to `count` elements at an end of `chunk`.
fn remove_from(
    chunk: &mut ChunkBuf,
    store: &Store,
    (end, count): (ListEnd, u64),
    receiver: &mut Option<ElementSink<'_>>,
) -> Result<(), EngineError> {
    if count == 0 || chunk.len() == 0 {
        return Ok(());
    }
    if let Some(receive) = receiver {
        receive(store.metered(), ElementRun::Chunk(chunk.as_chunk().split(end, count).0))?;
    }
    chunk.remove(end, count);
    Ok(())
}
