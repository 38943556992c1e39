//! Modifies a hash, set or sorted set during a write command. The handler opens the collection,
//! changes its elements, and closes it, which writes the key's record once.

use quorate_api::{CommandId, Kind};
use quorate_engine::{EngineError, FoundValue};

use super::dictionary::{self, CollectionMeta, CollectionView};
use super::gathered::MemberBuffer;
use super::packed;
use crate::context::applying::WriteContext;
use crate::context::stop::EarlyExit;
use crate::layout::record::{Encoding, RecordHeader, RecordSummary};
use crate::store::KeyLocation;
use crate::store::event::KeyspaceEvent;

/// The maximum element length at which Redis stores a collection in its compact encoding.
const COMPACT_BYTES_MAX: usize = 64;

/// The maximum number of elements at which Redis stores a collection in its compact encoding.
fn compact_elements_max(head: &RecordHeader) -> u64 {
    match (head.kind, head.encoding) {
        // For a set of integers, the limit is higher.
        (Kind::Hash, _) | (Kind::Set, Encoding::Auto) => 512,
        _ => 128,
    }
}

pub(crate) struct CollectionEditor<'k> {
    place: KeyLocation<'k>,
    old: Option<RecordSummary>,
    head: RecordHeader,
    pub(super) form: Storage,
    changed: bool,
    /// True if the command has removed expired fields from this hash. Closing then emits
    /// `hexpired`.
    has_lost_fields: bool,
}

/// How the collection's elements are stored.
pub(super) enum Storage {
    Packed { bytes: Vec<u8>, count: usize },
    Spread(CollectionMeta),
}

impl<'k> CollectionEditor<'k> {
    /// Opens the collection at `key`. A missing key gives an empty collection, and a key of another
    /// type gives the WRONGTYPE error.
    pub(crate) fn open(
        on: &mut WriteContext<'_>,
        key: &'k [u8],
        kind: Kind,
    ) -> Result<Self, EarlyExit> {
        let place = on.place(key);
        let mut bytes = on.store.take_elements();
        let found = on.find_collection(&place, kind, |record| {
            let payload = record.payload();
            if record.head().is_spread {
                return CollectionMeta::decode(payload).map(Storage::Spread);
            }
            bytes.extend_from_slice(payload);
            Ok(Storage::Packed {
                count: packed::count(payload)?,
                bytes: std::mem::take(&mut bytes),
            })
        })?;
        let Some((old, head, form)) = found else {
            return Ok(Self::with(on, place, None, kind, bytes));
        };
        if head.is_spread {
            on.store.keep_elements(bytes);
        }
        Ok(Self { place, old: Some(old), head, form, changed: false, has_lost_fields: false })
    }

    /// An empty collection that will replace `old`.
    pub(crate) fn new(
        on: &WriteContext<'_>,
        place: KeyLocation<'k>,
        old: Option<RecordSummary>,
        kind: Kind,
    ) -> Self {
        Self::with(on, place, old, kind, Vec::new())
    }

    /// Like `new`, but reuses the buffer `bytes` for the elements.
    fn with(
        on: &WriteContext<'_>,
        place: KeyLocation<'k>,
        old: Option<RecordSummary>,
        kind: Kind,
        bytes: Vec<u8>,
    ) -> Self {
        // The old record must be removed, even if the new collection stays empty.
        let changed = old.is_some();
        let form = Storage::Packed { bytes, count: 0 };
        Self {
            place,
            old,
            head: RecordHeader::new(kind, on.revision),
            form,
            changed,
            has_lost_fields: false,
        }
    }

    /// Sets the key's expiry.
    pub(crate) fn expire_at(&mut self, expire_ms: Option<u64>) {
        self.head.expire_ms = expire_ms;
        self.changed = true;
    }

    /// Returns the object ID and the number of elements, if the elements are stored in separate
    /// records.
    pub(crate) fn spread(&self) -> Option<CollectionMeta> {
        match &self.form {
            Storage::Packed { .. } => None,
            Storage::Spread(spread) => Some(*spread),
        }
    }

    /// When the first field of this hash expires, if any field does.
    pub(crate) fn fields_expire_ms(&self) -> Option<u64> {
        self.head.fields_expire_ms
    }

    /// Sets when the first field of this hash expires.
    pub(crate) fn fields_expire_at(&mut self, expire_ms: Option<u64>) {
        self.head.fields_expire_ms = expire_ms;
        self.changed = true;
    }

    /// Notes that a field was removed because it had expired.
    pub(crate) fn note_expired_field(&mut self) {
        self.has_lost_fields = true;
    }

    pub(crate) fn len(&self) -> u64 {
        match &self.form {
            Storage::Packed { count, .. } => *count as u64,
            Storage::Spread(spread) => spread.count,
        }
    }

    /// Returns a read-only view of the elements.
    pub(crate) fn dictionary<'a>(&'a self, on: &'a WriteContext<'_>) -> CollectionView<'a> {
        let form = match &self.form {
            Storage::Packed { bytes, count } => {
                dictionary::Storage::Packed { bytes, count: *count as u64 }
            }
            Storage::Spread(spread) => dictionary::Storage::Spread(*spread),
        };
        CollectionView::new(on.store.engine(), form)
    }

    /// Notes that the set has a member that is not a number.
    pub(crate) fn note_text(&mut self) {
        if self.head.encoding == Encoding::Auto {
            self.head.encoding = Encoding::Text;
        }
    }

    /// Removes all elements at once.
    pub(crate) fn clear(&mut self) {
        self.form = Storage::Packed { bytes: Vec::new(), count: 0 };
        self.changed = true;
    }

    /// The value of the element called `name`.
    pub(crate) fn get<'a>(
        &'a self,
        on: &'a WriteContext<'_>,
        name: &[u8],
    ) -> Result<Option<FoundValue<'a>>, EngineError> {
        match &self.form {
            Storage::Packed { bytes, .. } => {
                Ok(packed::find(bytes, name).map(|element| FoundValue::Small(element.value)))
            }
            Storage::Spread(spread) => on.store.engine().get(spread.key(name).as_slice()),
        }
    }

    /// As [`CollectionView::expect`].
    #[inline]
    pub(crate) fn expect(
        &self,
        on: &WriteContext<'_>,
        nth: usize,
        names: impl ExactSizeIterator<Item: AsRef<[u8]>>,
    ) {
        self.dictionary(on).expect(nth, names);
    }

    /// Sets the element called `name`. Returns false if the element is new.
    pub(crate) fn put(
        &mut self,
        on: &mut WriteContext<'_>,
        name: &[u8],
        value: &[u8],
    ) -> Result<bool, EngineError> {
        let (replaced, added) = match &self.form {
            Storage::Packed { bytes, .. } => {
                let found = packed::find(bytes, name).map(|element| element.range());
                let added = usize::from(found.is_none());
                (found, added)
            }
            Storage::Spread(_) => (None, 0),
        };
        self.make_space(
            on,
            added,
            replaced.as_ref().map_or(0, ExactSizeIterator::len),
            name,
            value,
        )?;
        let was_there = match &mut self.form {
            Storage::Packed { bytes, count } => {
                let is_new = replaced.is_none();
                let range = replaced.unwrap_or(bytes.len()..bytes.len());
                packed::replace(bytes, range, name, value);
                *count += usize::from(is_new);
                !is_new
            }
            Storage::Spread(spread) => {
                let key = spread.key(name);
                let was_there = on.store.engine().get(key.as_slice())?.is_some();
                on.store.put_copy(key.as_slice(), value)?;
                spread.count += u64::from(!was_there);
                was_there
            }
        };
        self.note_size(name.len().max(value.len()));
        Ok(was_there)
    }

    /// Adds an element called `name`. Returns false and changes nothing if the element exists.
    pub(crate) fn add(
        &mut self,
        on: &mut WriteContext<'_>,
        name: &[u8],
        value: &[u8],
    ) -> Result<bool, EngineError> {
        let Storage::Spread(spread) = &mut self.form else {
            return Ok(self.get(on, name)?.is_none() && !self.put(on, name, value)?);
        };
        let key = spread.key(name);
        if on.store.engine().get(key.as_slice())?.is_some() {
            return Ok(false);
        }
        on.store.put_copy(key.as_slice(), value)?;
        spread.count += 1;
        self.note_size(name.len().max(value.len()));
        Ok(true)
    }

    /// Adds members with distinct names to an empty collection; `value` turns a score into a value.
    /// A small collection keeps the members' order. A large one is written in the order of its
    /// records, which is much faster.
    pub(crate) fn fill<V: AsRef<[u8]>>(
        &mut self,
        on: &mut WriteContext<'_>,
        members: &mut MemberBuffer,
        value: impl Fn(f64) -> V,
    ) -> Result<(), EngineError> {
        let weights =
            members.iter().map(|(name, score)| packed::weight(name, value(score).as_ref()));
        if packed::is_small(members.len(), weights.sum()) {
            for (name, score) in members.iter() {
                self.put(on, name, value(score).as_ref())?;
            }
            return Ok(());
        }
        let (mut spread, mut longest) = (self.make_spread(on)?, 0);
        members.sort_by_hash();
        for (name, score) in members.iter() {
            on.store.put_copy(spread.key(name).as_slice(), value(score).as_ref())?;
            longest = longest.max(name.len());
        }
        spread.count = members.len() as u64;
        self.form = Storage::Spread(spread);
        self.note_size(longest);
        Ok(())
    }

    /// Removes the element called `name`; false when there is none.
    pub(crate) fn remove(
        &mut self,
        on: &mut WriteContext<'_>,
        name: &[u8],
    ) -> Result<bool, EngineError> {
        match &mut self.form {
            Storage::Packed { bytes, count } => {
                let Some(element) = packed::find(bytes, name) else { return Ok(false) };
                let range = element.range();
                bytes.drain(range);
                *count -= 1;
            }
            Storage::Spread(spread) => {
                let key = spread.key(name);
                if on.store.engine().get(key.as_slice())?.is_none() {
                    return Ok(false);
                }
                on.store.delete(key.as_slice())?;
                spread.count -= 1;
            }
        }
        self.changed = true;
        Ok(true)
    }

    /// Like `remove`, but skips the lookup: the caller has just found the element.
    pub(crate) fn remove_found(
        &mut self,
        on: &mut WriteContext<'_>,
        name: &[u8],
    ) -> Result<(), EngineError> {
        let Storage::Spread(spread) = &mut self.form else {
            return self.remove(on, name).map(drop);
        };
        on.store.delete(spread.key(name).as_slice())?;
        spread.count -= 1;
        self.changed = true;
        Ok(())
    }

    /// Moves the elements to separate records if writing `name` and `value` would overfill the
    /// key's record. The write adds `added` elements and replaces `freed` bytes.
    fn make_space(
        &mut self,
        on: &mut WriteContext<'_>,
        added: usize,
        freed: usize,
        name: &[u8],
        value: &[u8],
    ) -> Result<(), EngineError> {
        let Storage::Packed { bytes, count } = &self.form else { return Ok(()) };
        let total = bytes.len() - freed + packed::weight(name, value);
        if packed::is_small(count + added, total) {
            return Ok(());
        }
        self.make_spread(on).map(drop)
    }

    /// Moves the elements to separate records, unless they are already stored that way.
    pub(crate) fn make_spread(
        &mut self,
        on: &mut WriteContext<'_>,
    ) -> Result<CollectionMeta, EngineError> {
        let (bytes, count) = match &self.form {
            Storage::Packed { bytes, count } => (bytes, *count as u64),
            Storage::Spread(spread) => return Ok(*spread),
        };
        // One command never creates two large collections, so its revision is a unique id for this
        // one.
        let spread = CollectionMeta { object: on.revision, count, fences: 0, top_level: 0 };
        for element in packed::elements(bytes) {
            on.store.put_copy(spread.key(element.name).as_slice(), element.value)?;
        }
        self.form = Storage::Spread(spread);
        Ok(spread)
    }

    /// Marks the collection as changed by an element of `bytes` bytes. If Redis would now convert
    /// it from its compact encoding, the encoding changes too.
    pub(super) fn note_size(&mut self, bytes: usize) {
        self.changed = true;
        if bytes > COMPACT_BYTES_MAX || self.len() > compact_elements_max(&self.head) {
            self.head.encoding = Encoding::Raw;
        }
    }

    /// Writes the key's record, if anything has changed, or deletes the key if the collection is
    /// empty. The caller must emit the keyspace event.
    pub(crate) fn close(self, on: &mut WriteContext<'_>) -> Result<(), EngineError> {
        self.close_with(on, &[])
    }

    /// Like `close`, and emits `event` if anything has changed.
    #[inline]
    pub(crate) fn close_as(
        self,
        on: &mut WriteContext<'_>,
        event: KeyspaceEvent,
    ) -> Result<(), EngineError> {
        self.close_with(on, &[Some(event)])
    }

    /// Like `close`, for a new collection that is the result of the command `id`. An empty result
    /// only deletes the old key.
    pub(crate) fn close_result(
        self,
        on: &mut WriteContext<'_>,
        id: CommandId,
    ) -> Result<(), EngineError> {
        if self.len() == 0 {
            return self.close(on);
        }
        let place = on.store.place(self.place.db, self.place.key);
        let replaced = on.replaced(&place, self.old.as_ref(), self.head.kind)?;
        self.close(on)?;
        on.notify_result(&place, replaced, id);
        Ok(())
    }

    /// Like `close`, and emits each of `events` that is `Some` if anything has changed.
    pub(crate) fn close_with(
        self,
        on: &mut WriteContext<'_>,
        events: &[Option<KeyspaceEvent>],
    ) -> Result<(), EngineError> {
        let is_empty = self.len() == 0;
        let Self { place, old, head, form, changed, has_lost_fields } = self;
        let head = RecordHeader { revision: on.revision, ..head };
        match form {
            Storage::Packed { bytes, .. } => {
                if changed && !is_empty {
                    let head = RecordHeader { is_spread: false, ..head };
                    on.store.write_whole(&place, old.as_ref(), head, &bytes)?;
                }
                on.store.keep_elements(bytes);
            }
            Storage::Spread(spread) if changed && !is_empty => {
                let head = RecordHeader { is_spread: true, ..head };
                on.store.write_whole(&place, old.as_ref(), head, spread.encode().as_slice())?;
            }
            Storage::Spread(_) => {}
        }
        if on.store.tells_any() && changed && (old.is_some() || !is_empty) {
            let expired = has_lost_fields.then_some(KeyspaceEvent::hash("hexpired"));
            expired.iter().chain(events.iter().flatten()).for_each(|it| on.notify(&place, *it));
        }
        match old {
            Some(old) if changed && is_empty => {
                super::returns::remove_emptied(on, &place, &old, head.kind)
            }
            _ => Ok(()),
        }
    }
}
