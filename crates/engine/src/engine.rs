//! Defines the traits that a storage engine implements. [`crate::testing::suite`] tests every
//! requirement that is marked "Must:".

use std::borrow::Cow;
use std::ops::{ControlFlow, Deref, Range};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::background::BackgroundOps;
use crate::patch::{Patch, PatchedValue};
use crate::way::Direction;
use crate::work::FetchResult;

/// An engine error. None of these is sent to a client, and the replica stops after a failure.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A checksum or a structure is wrong: the replica must fetch its state again from the other
    /// members.
    #[error("engine damaged: {0}")]
    Damage(String),
    /// A disk operation failed.
    #[error("engine i/o: {0}")]
    Io(#[from] std::io::Error),
    /// The work was abandoned on this thread, and the caller repeats it elsewhere or later. This is
    /// not a failure.
    #[error("deferred: {0}")]
    Deferred(DeferReason),
}

/// The reason why work was deferred. An engine itself returns only `NotInMemory`. Higher layers use
/// the other reasons to abort a command through the same error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeferReason {
    /// The record is only on disk, and the caller must not block. Read it from a [`View`] on
    /// another thread. See [`Engine::resident`].
    #[error("not in memory")]
    NotInMemory,
    /// The work reads more records than its thread's budget allows.
    #[error("over its budget")]
    OverBudget,
    /// The work needs more memory than its limit allows.
    #[error("over its memory limit")]
    OverMemory,
    /// A script has run for longer than its thread's budget allows.
    #[error("the script is too slow")]
    ScriptTooSlow,
    /// The result of a dry run is not needed any more, or the dry run can't be split into pieces.
    #[error("cancelled")]
    Cancelled,
}

impl From<DeferReason> for EngineError {
    fn from(cause: DeferReason) -> Self {
        Self::Deferred(cause)
    }
}

/// Receives records in order; `Break` ends the visit. A visitor may call [`Reader::get`].
pub type Visitor<'a> = &'a mut dyn FnMut(&[u8], &FoundValue<'_>) -> ControlFlow<()>;

/// Called for each step of a count; a step is about as much work as visiting a record. An error
/// ends the count.
pub type StepCallback<'a> = &'a mut dyn FnMut() -> Result<(), EngineError>;

/// A copy of a record's key, and its value.
pub type OwnedRecord = (Vec<u8>, Bytes);

/// A value that was found: borrowed from an engine that has it in memory, or owned when it had to
/// be read.
///
/// Reading a borrowed value touches neither its reference count nor the allocator. Each would cost
/// a GET another cache miss.
#[derive(Debug)]
pub enum FoundValue<'a> {
    /// A small value borrowed from the engine. Keeping it takes a copy.
    Small(&'a [u8]),
    /// A value borrowed from the engine. It can be kept without a copy, by cloning the `Bytes`.
    Lent(&'a Bytes),
    /// An owned value that was read for the caller.
    Given(Bytes),
    /// A long value that a trial execution has changed. Reading it as one slice copies it, so read
    /// a few bytes with [`FoundValue::len`], [`FoundValue::front`] and [`FoundValue::part`].
    Patched(Arc<PatchedValue>),
}

impl FoundValue<'_> {
    /// Converts the value to owned bytes, which copies a small value.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        match self {
            Self::Given(bytes) => bytes,
            lent => lent.to_bytes(),
        }
    }

    /// The value in a form that stays valid when the engine changes. Copies a small one.
    #[must_use]
    pub fn into_owned(self) -> FoundValue<'static> {
        match self {
            Self::Patched(patched) => FoundValue::Patched(patched),
            other => FoundValue::Given(other.into_bytes()),
        }
    }

    /// How many bytes the value has.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        if let Self::Patched(patched) = self { patched.len() } else { (**self).len() }
    }

    /// Returns true if the value has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The beginning of the value: at least [`crate::patch::PAGE_BYTES`], or all of it.
    #[inline]
    #[must_use]
    pub fn front(&self) -> &[u8] {
        if let Self::Patched(patched) = self { patched.front() } else { self }
    }

    /// Returns the bytes in `range`, which is clamped to the value's length.
    #[inline]
    #[must_use]
    pub fn part(&self, range: Range<usize>) -> Cow<'_, [u8]> {
        let end = range.end.min(self.len());
        let range = range.start.min(end)..end;
        match self {
            Self::Patched(patched) => patched.part(range),
            whole => Cow::Borrowed(whole.get(range).unwrap_or_default()),
        }
    }

    /// Borrows the value without copying it.
    #[must_use]
    pub fn lend(&self) -> FoundValue<'_> {
        match self {
            Self::Small(bytes) => FoundValue::Small(bytes),
            Self::Lent(bytes) => FoundValue::Lent(bytes),
            Self::Given(bytes) => FoundValue::Lent(bytes),
            Self::Patched(patched) => FoundValue::Patched(Arc::clone(patched)),
        }
    }

    /// Returns the value as owned bytes, which copies a small value.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        match self {
            Self::Small(bytes) => Bytes::copy_from_slice(bytes),
            Self::Lent(bytes) => (*bytes).clone(),
            Self::Given(bytes) => bytes.clone(),
            Self::Patched(patched) => patched.whole().clone(),
        }
    }
}

impl Deref for FoundValue<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Small(bytes) => bytes,
            Self::Lent(bytes) => bytes,
            Self::Given(bytes) => bytes,
            Self::Patched(patched) => patched.whole(),
        }
    }
}

/// What a write learns about the record that it replaces or removes.
#[derive(Debug)]
pub enum OldRecord<'a> {
    /// There is no record.
    Absent,
    /// There is a record, and its last put was marked by [`Engine::mark_plain`], with this expiry
    /// time.
    Plain(Option<u64>),
    /// The existing record's value.
    Record(FoundValue<'a>),
}

impl<'a> From<Option<FoundValue<'a>>> for OldRecord<'a> {
    fn from(found: Option<FoundValue<'a>>) -> Self {
        found.map_or(Self::Absent, Self::Record)
    }
}

/// Reads records.
pub trait Reader {
    /// The value of `key`.
    ///
    /// # Errors
    /// The data is corrupt, or a disk operation failed. A missing key is not an error.
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError>;

    /// Hints that these keys will be read or written next, so that the engine can prefetch for all
    /// of them in parallel. The hint never changes a result, and pays off for about 4 to 32 keys.
    fn expect(&self, _keys: &[&[u8]]) {}

    /// A hint that [`Reader::nth`] will be called next with each of these pairs of `from` and
    /// `before`.
    fn expect_nth(&self, _places: &[(&[u8], usize)]) {}

    /// Visits the records with `from <= key < to` in ascending byte order (`to` empty: to the end).
    ///
    /// # Errors
    /// The data is corrupt, or a disk operation failed.
    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError>;

    /// Visits the records with `from <= key < to` in descending byte order (`to` empty: from the
    /// last one on).
    ///
    /// Must: not cost more because of records beyond the last one that the visitor receives.
    ///
    /// # Errors
    /// As [`Reader::visit`].
    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError>;

    /// Skips `before` records among those with `from <= key < to` (`to` empty: to the end), and
    /// returns the next one. An engine may skip records without looking at them.
    ///
    /// # Errors
    /// As [`Reader::visit`].
    fn nth(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        Direction::Up.nth_visited(self, (from, to), before)
    }

    /// As [`Reader::nth`], in descending order.
    ///
    /// # Errors
    /// As [`Reader::visit`].
    fn nth_back(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        Direction::Back.nth_visited(self, (from, to), before)
    }

    /// How many records there are with `from <= key < to` (`to` empty: to the end). An engine may
    /// count many in one step, and need not read their values.
    ///
    /// # Errors
    /// As [`Reader::visit`], or `step` fails.
    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        count_visited(step, |visitor| self.visit(from, to, visitor))
    }

    /// Adds up the values of the records with `from <= key < to` (`to` empty: to the end), each of
    /// which is a big-endian `u64`. An engine may add many in one step. The sum wraps around.
    ///
    /// # Errors
    /// As [`Reader::count`], or a value does not have eight bytes.
    fn sum(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        sum_visited(step, |visitor| self.visit(from, to, visitor))
    }

    /// The first record at or after `from` and before `to` (`to` empty: to the end).
    ///
    /// # Errors
    /// As [`Reader::visit`].
    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<OwnedRecord>, EngineError> {
        self.nth(from, to, 0)
    }

    /// The last record at or after `from` and before `to` (`to` empty: to the end).
    ///
    /// # Errors
    /// As [`Reader::visit`].
    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<OwnedRecord>, EngineError> {
        self.nth_back(from, to, 0)
    }
}

/// Adds the big-endian `value` to `sum`, for [`Reader::sum`].
#[inline]
pub(crate) fn add_value(sum: u64, value: &[u8]) -> Result<u64, EngineError> {
    match value.try_into() {
        Ok(number) => Ok(sum.wrapping_add(u64::from_be_bytes(number))),
        Err(_) => Err(EngineError::Damage("a stored count does not have eight bytes".to_owned())),
    }
}

/// Adds up the values that `visit` yields, and calls `step` once for each.
pub(crate) fn sum_visited(
    step: StepCallback<'_>,
    visit: impl FnOnce(Visitor<'_>) -> Result<(), EngineError>,
) -> Result<u64, EngineError> {
    let mut sum = Ok(0);
    visit(&mut |_, value| {
        if let Ok(before) = sum {
            sum = step().and_then(|()| add_value(before, value));
        }
        if sum.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    sum
}

/// Counts the records that `visit` yields, and calls `step` once for each.
pub(crate) fn count_visited(
    step: StepCallback<'_>,
    visit: impl FnOnce(Visitor<'_>) -> Result<(), EngineError>,
) -> Result<u64, EngineError> {
    let (mut count, mut stepped) = (0, Ok(()));
    visit(&mut |_, _| {
        (count, stepped) = (count + 1, step());
        if stepped.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    stepped.map(|()| count)
}

/// A frozen state at one applied index. It may be sent to another thread and may live long.
///
/// Must: never show a write made after it was taken; cost O(1) to take; several may live at once;
/// dropping one must not pause the engine's thread for more than 1 ms.
pub trait View: Reader + Send {
    /// The index of the last entry whose batch is in the view.
    fn applied(&self) -> u64;

    /// Makes the view also save the ranges that it scans on the disk, so that they can be passed to
    /// [`BackgroundOps::hold`].
    fn remember_ranges(&mut self) {}
    /// Returns the records that [`Reader::get`] had to read from the device so far, for
    /// [`BackgroundOps::admit`].
    fn take_fetched(&mut self) -> FetchResult {
        FetchResult::default()
    }
}

/// Receives a key with its old and new value lengths, which are `None` if there is no value. See
/// [`Engine::visit_changes`].
pub type ChangeVisitor<'a> = &'a mut dyn FnMut(&[u8], Option<usize>, Option<usize>);

/// An engine's statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// The number of records of all kinds.
    pub records: u64,
    /// True when `records` and `payload_bytes` are estimates: an engine on disk does not read what
    /// a put replaces.
    pub estimated: bool,
    /// Bytes of keys and values, without the engine's own overhead.
    pub payload_bytes: u64,
    /// An estimate of the memory in use, overhead included. `--max-memory` is compared with it.
    pub memory_bytes: u64,
    /// The part of `memory_bytes` that is unused and that [`Engine::maintain`] will free. It is 0
    /// while a view may still use that memory.
    pub waiting_bytes: u64,
    /// The part of `memory_bytes` that has left the live state but can't be freed yet, because a
    /// view may use it. 0 without views.
    pub held_bytes: u64,
    /// The number of live views.
    pub views: u64,
    /// Nodes or files that [`Engine::maintain`] will free.
    pub reclaimable: u64,
    /// Bytes of the engine's files.
    pub disk_bytes: u64,
    /// The part of `disk_bytes` that is in the separate files for long values.
    pub long_value_bytes: u64,
    /// True if the disk is full. Applied changes then stay in memory, and in the log, until there
    /// is space.
    pub disk_full: bool,
    /// Flushes that have become durable.
    pub flushes: u64,
    /// Sorted runs that a cold read may have to search.
    pub runs: u64,
    /// The number of reads that blocked the engine's own thread on the disk.
    pub waited_reads: u64,
    /// The number of tombstones that scans of the engine and its views have skipped.
    pub passed_records: u64,
}

/// An ordered map of bytes with atomic batches.
///
/// Puts and deletes are visible at once to [`Reader`] calls on the engine itself (a command sees
/// what an earlier command of the same entry wrote); [`Engine::write`] ends the batch.
///
/// Must: after a crash, show a whole number of batches, and the applied index of the last of them;
/// never show a half batch in [`Engine::view`] (taken between batches; the engine asserts it).
pub trait Engine: Reader + Send {
    /// Sets `key` to `value` in the open batch.
    ///
    /// # Errors
    /// A disk operation failed, so the replica must stop.
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError>;
    /// As [`Engine::put`], but the caller keeps the value: meant for small ones. An engine that
    /// holds values in memory may overwrite the old one in place, which saves an allocation and
    /// cold cache lines.
    ///
    /// # Errors
    /// As [`Engine::put`].
    fn put_copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        self.put(key, Bytes::copy_from_slice(value))
    }
    /// Calls `edit` to change the value of `key` (empty if there is none) in the open batch. An
    /// engine that holds the value in memory copies it only if it is shared, so appending to a long
    /// value costs only the added bytes.
    ///
    /// # Errors
    /// As [`Engine::put`] and [`Reader::get`].
    fn edit(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut BytesMut)) -> Result<(), EngineError> {
        let mut value = self.get(key)?.map_or_else(BytesMut::new, |found| BytesMut::from(&*found));
        edit(&mut value);
        self.put(key, value.freeze())
    }
    /// Applies `patches` in order to the value of `key`, as [`Engine::edit`] would. Even an engine
    /// that is layered over another state does not copy the value for this.
    ///
    /// # Errors
    /// As [`Engine::edit`].
    fn patch(&mut self, key: &[u8], patches: &[Patch<'_>]) -> Result<(), EngineError> {
        self.edit(key, &mut |value| patches.iter().for_each(|patch| patch.apply(value)))
    }

    /// Moves the value of `from`, if there is one, to `to` in the open batch. A long value is not
    /// copied.
    ///
    /// # Errors
    /// As [`Engine::put`] and [`Reader::get`].
    fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<(), EngineError> {
        let Some(value) = self.get(from)?.map(FoundValue::into_bytes) else { return Ok(()) };
        self.delete(from)?;
        self.put(to, value)
    }

    /// Marks the record of `key`, which the previous call has put, as plain: a write that replaces
    /// or removes the record only needs to know that it exists, and when it expires. A disk engine
    /// can remember this for far more keys than it can cache records. [`Engine::replaced`] returns
    /// the mark.
    fn mark_plain(&mut self, _key: &[u8], _expire_ms: Option<u64>) {}
    /// Returns what a write needs to know about the record of `key` before replacing or removing
    /// it.
    ///
    /// Must: report a record as plain only if it exists and its last put was followed by
    /// [`Engine::mark_plain`]. Any engine may return the record instead.
    ///
    /// # Errors
    /// As [`Reader::get`].
    fn replaced(&self, key: &[u8]) -> Result<OldRecord<'_>, EngineError> {
        self.get(key).map(OldRecord::from)
    }
    /// Removes `key` in the open batch; removing a missing key is not an error.
    ///
    /// # Errors
    /// A disk operation failed, so the replica must stop.
    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError>;
    /// Deletes each of `keys`, like [`Engine::delete`]. An engine may be much faster if the keys
    /// are adjacent and in ascending order.
    ///
    /// # Errors
    /// As [`Engine::delete`].
    fn delete_all(&mut self, keys: &[&[u8]]) -> Result<(), EngineError> {
        keys.iter().try_for_each(|key| self.delete(key))
    }
    /// Lets the next batch be rolled back, until [`Engine::release_savepoint`]. Returns false if
    /// the engine can't roll back, in which case entries whose cost depends on the data are applied
    /// on a worker thread. Called between batches.
    fn set_savepoint(&mut self) -> bool {
        false
    }
    /// Keeps the changes of the open batch, which can no longer be rolled back. Called before
    /// [`Engine::write`].
    fn release_savepoint(&mut self) {}
    /// Undoes all changes since [`Engine::set_savepoint`], which must have returned true.
    ///
    /// Must: leave the engine between batches, and take no longer than the changes took.
    fn roll_back(&mut self) {
        unreachable!("a rollback without a savepoint")
    }
    /// Ends the open batch as one atomic step that also stores `applied`.
    ///
    /// Must: panic when `applied` is not above the last one (an entry applied twice is a bug).
    ///
    /// # Errors
    /// A disk operation failed, so the replica must stop.
    fn write(&mut self, applied: u64) -> Result<(), EngineError>;
    /// The index of the last batch written (0 in a fresh engine).
    fn applied(&self) -> u64;
    /// The applied index that a restart would find after a crash now: the log may be cut up to it.
    /// A memory engine returns 0, because its durability comes from snapshots. Before
    /// [`Engine::seal`], a restart finds nothing at all.
    fn durable_applied(&self) -> u64;
    /// Takes a frozen view, O(1).
    fn view(&self) -> Box<dyn View>;
    /// Takes a frozen view that includes the open batch so far, for a read that is ordered within
    /// the batch. The batch must not be rolled back while the view is in use. `None` if the engine
    /// does not support this.
    fn view_within_batch(&self) -> Option<Box<dyn View>> {
        None
    }
    /// Returns, in O(1), a copy of the current state that serves reads and views while the engine
    /// applies a long batch on another thread. Returns `None` if unsupported. The copy has no
    /// background work, and ignores prefetched records. Call [`BackgroundOps::settle`] when the
    /// engine returns.
    ///
    /// Must: never show any change of the batch that is being applied.
    fn read_only_copy(&self) -> Option<Box<dyn Engine>> {
        None
    }
    /// Throws everything away and starts an empty state with applied index 0: the first step of
    /// installing a snapshot. O(1); [`Engine::maintain`] frees the old state.
    fn reset(&mut self);
    /// Frees memory in up to `budget` small steps; true when more is left.
    fn maintain(&mut self, budget: usize) -> bool;
    /// Moves about `bytes` of records to new allocations, beginning near the key `from`. Returns
    /// the key for the next call, or `None` after the last record. An engine may also do nothing.
    ///
    /// Must: change no record and no statistic of [`Engine::stats`].
    fn defragment(&mut self, _from: &[u8], _bytes: usize) -> Option<Vec<u8>> {
        None
    }
    /// Calls `visitor` with each key that a trial execution has written, and with the value's
    /// length before and after. Only the engine of a trial supports this, and other engines return
    /// false.
    ///
    /// # Errors
    /// As [`Reader::get`].
    fn visit_changes(&self, _visitor: ChangeVisitor<'_>) -> Result<bool, EngineError> {
        Ok(false)
    }
    /// Returns the statistics for INFO and /metrics.
    fn stats(&self) -> EngineStats;

    /// Returns a reader of the same state that never blocks on the disk. Reading a record that is
    /// not in memory returns [`EngineError::Deferred`].
    fn resident(&self) -> &dyn Reader;
    /// Returns the interface for background work, or `None` if the engine never blocks on a disk.
    /// If there is one, a thread that applies entries without blocking must prefetch their keys.
    fn background(&self) -> Option<&dyn BackgroundOps> {
        None
    }
    /// Returns true if the engine persists its own state: see [`Engine::durable_applied`].
    /// Otherwise the caller must write snapshots.
    fn is_durable(&self) -> bool {
        self.background().is_some()
    }
    /// The mutable form of [`Engine::background`].
    fn background_mut(&mut self) -> Option<&mut dyn BackgroundOps> {
        None
    }
    /// Makes the whole state durable, and marks it as complete so that a restart finds it. `note`
    /// is stored with the state. Blocks on the disk.
    ///
    /// # Errors
    /// A disk operation failed. Here, a full disk is an error too.
    fn seal(&mut self, _note: &[u8]) -> Result<(), EngineError> {
        Ok(())
    }
    /// The note of [`Engine::seal`].
    fn note(&self) -> &[u8] {
        &[]
    }
    /// Marks this state as replaced, so that its files are removed when its last view is dropped.
    fn retire(&mut self) {}
}

impl<E: Reader + ?Sized> Reader for Box<E> {
    fn get(&self, key: &[u8]) -> Result<Option<FoundValue<'_>>, EngineError> {
        (**self).get(key)
    }

    fn expect(&self, keys: &[&[u8]]) {
        (**self).expect(keys);
    }

    fn expect_nth(&self, places: &[(&[u8], usize)]) {
        (**self).expect_nth(places);
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        (**self).visit(from, to, visitor)
    }

    fn visit_back(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<(), EngineError> {
        (**self).visit_back(from, to, visitor)
    }

    fn nth(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        (**self).nth(from, to, before)
    }

    fn nth_back(
        &self,
        from: &[u8],
        to: &[u8],
        before: usize,
    ) -> Result<Option<OwnedRecord>, EngineError> {
        (**self).nth_back(from, to, before)
    }

    fn count(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        (**self).count(from, to, step)
    }

    fn sum(&self, from: &[u8], to: &[u8], step: StepCallback<'_>) -> Result<u64, EngineError> {
        (**self).sum(from, to, step)
    }
}

impl<E: Engine + ?Sized> Engine for Box<E> {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), EngineError> {
        (**self).put(key, value)
    }

    fn put_copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        (**self).put_copy(key, value)
    }

    fn edit(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut BytesMut)) -> Result<(), EngineError> {
        (**self).edit(key, edit)
    }

    fn patch(&mut self, key: &[u8], patches: &[Patch<'_>]) -> Result<(), EngineError> {
        (**self).patch(key, patches)
    }

    fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<(), EngineError> {
        (**self).rename(from, to)
    }

    fn mark_plain(&mut self, key: &[u8], expire_ms: Option<u64>) {
        (**self).mark_plain(key, expire_ms);
    }

    fn replaced(&self, key: &[u8]) -> Result<OldRecord<'_>, EngineError> {
        (**self).replaced(key)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), EngineError> {
        (**self).delete(key)
    }

    fn delete_all(&mut self, keys: &[&[u8]]) -> Result<(), EngineError> {
        (**self).delete_all(keys)
    }

    fn set_savepoint(&mut self) -> bool {
        (**self).set_savepoint()
    }

    fn release_savepoint(&mut self) {
        (**self).release_savepoint();
    }

    fn roll_back(&mut self) {
        (**self).roll_back();
    }

    fn write(&mut self, applied: u64) -> Result<(), EngineError> {
        (**self).write(applied)
    }

    fn applied(&self) -> u64 {
        (**self).applied()
    }

    fn durable_applied(&self) -> u64 {
        (**self).durable_applied()
    }

    fn view(&self) -> Box<dyn View> {
        (**self).view()
    }

    fn view_within_batch(&self) -> Option<Box<dyn View>> {
        (**self).view_within_batch()
    }

    fn read_only_copy(&self) -> Option<Box<dyn Engine>> {
        (**self).read_only_copy()
    }

    fn reset(&mut self) {
        (**self).reset();
    }

    fn maintain(&mut self, budget: usize) -> bool {
        (**self).maintain(budget)
    }

    fn defragment(&mut self, from: &[u8], bytes: usize) -> Option<Vec<u8>> {
        (**self).defragment(from, bytes)
    }

    fn visit_changes(&self, visitor: ChangeVisitor<'_>) -> Result<bool, EngineError> {
        (**self).visit_changes(visitor)
    }

    fn stats(&self) -> EngineStats {
        (**self).stats()
    }

    fn resident(&self) -> &dyn Reader {
        (**self).resident()
    }

    fn background(&self) -> Option<&dyn BackgroundOps> {
        (**self).background()
    }

    fn background_mut(&mut self) -> Option<&mut dyn BackgroundOps> {
        (**self).background_mut()
    }

    fn seal(&mut self, note: &[u8]) -> Result<(), EngineError> {
        (**self).seal(note)
    }

    fn note(&self) -> &[u8] {
        (**self).note()
    }

    fn retire(&mut self) {
        (**self).retire();
    }
}
