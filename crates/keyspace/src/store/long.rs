//! Modifies and renames long strings in place, so that the cost of a command depends on the size of
//! the change rather than on the length of the string.

use quorate_api::Kind;
use quorate_engine::{Engine, EngineError, Patch, Reader};

use super::{ElementCleanup, KeyLocation, Store};
use crate::layout::record::{Record, RecordHeader, RecordSummary};
use crate::layout::space::damaged;
use crate::store::long_hash::RecordChange;
use crate::store::meter::records_in;

/// A string of at least this length is always modified in place. A shorter string is rewritten when
/// it grows.
const LONG_BYTES: usize = 16 * 1024;
/// From this cluster format on, the digest covers a change instead of the whole changed string, and
/// a long string keeps space for an expiry.
const PATCH_FORMAT: u64 = 3;
/// From this cluster format on, a string of `MEDIUM_BYTES` is patched too unless it grows. A dense
/// HyperLogLog is such a string.
const MEDIUM_FORMAT: u64 = 7;
const MEDIUM_BYTES: usize = 2 * 1024;

impl Record<'_> {
    /// True for a string that is never rewritten for a small change.
    pub(crate) fn is_long_string(&self) -> bool {
        self.kind() == Kind::String && self.payload_len() >= LONG_BYTES
    }
}

impl Store {
    /// Adjusts `head` for a new string of `bytes`: a long one keeps space for an expiry.
    pub(crate) fn head_for(&self, head: RecordHeader, bytes: usize) -> RecordHeader {
        RecordHeader {
            keeps_expiry_space: bytes >= LONG_BYTES && self.system.format >= PATCH_FORMAT,
            ..head
        }
    }

    /// True if a change that leaves the string `old` with a length of `bytes` must be made in
    /// place, with [`Store::splice`].
    pub(crate) fn must_splice(&self, old: &Record<'_>, bytes: usize) -> bool {
        let is_medium = bytes >= MEDIUM_BYTES && bytes == old.payload_len();
        old.is_long_string() || (is_medium && self.system.format >= MEDIUM_FORMAT)
    }

    /// True if the header of `old` can be replaced with `head` without rewriting the record.
    pub(crate) fn can_replace_head(&self, old: &Record<'_>, head: &RecordHeader) -> bool {
        let fits = old.head().has_space() || head.expire_ms.is_none();
        old.is_long_string() && fits && self.system.format >= PATCH_FORMAT
    }

    /// Writes `head` and `patches` into the string `old` at `place`. `head` may change the
    /// expiry only if [`Store::can_replace_head`] allows it.
    pub(crate) fn splice(
        &mut self,
        place: &KeyLocation<'_>,
        old: Record<'static>,
        head: RecordHeader,
        patches: &[Patch<'_>],
    ) -> Result<(), EngineError> {
        let (brief, before) = (*old.brief(), *old.head());
        // Drop the reference first, or the engine would copy the shared value before patching it.
        drop(old);
        self.make_space(place, Some(&brief), &RecordSummary::of_whole(head))?;
        self.patch(place, &before, head, patches)
    }

    /// Moves the long string `old` to `to`, replacing `replaced`, and sets its header to `head`.
    /// [`Store::can_replace_head`] must allow that.
    pub(crate) fn move_long(
        &mut self,
        [from, to]: [&KeyLocation<'_>; 2],
        old: Record<'static>,
        replaced: Option<&RecordSummary>,
        head: RecordHeader,
    ) -> Result<(), EngineError> {
        let (brief, before) = (*old.brief(), *old.head());
        drop(old);
        self.digest.rename(from.meta.as_slice(), to.meta.as_slice());
        self.engine.rename(from.meta.as_slice(), to.meta.as_slice())?;
        self.remove(from, &brief, ElementCleanup::Keep, head.revision)?;
        self.make_space(to, replaced, &brief)?;
        self.patch(to, &before, head, &[])
    }

    /// Changes the record at `place`, whose header is `before`. Offsets are relative to the
    /// payload.
    fn patch(
        &mut self,
        place: &KeyLocation<'_>,
        before: &RecordHeader,
        head: RecordHeader,
        patches: &[Patch<'_>],
    ) -> Result<(), EngineError> {
        let (key, mut front) = (place.meta.as_slice(), Vec::new());
        RecordHeader { keeps_expiry_space: before.has_space(), ..head }.put(&mut front);
        let mut all = vec![Patch { offset: 0, bytes: &front }];
        all.extend(patches.iter().map(|it| Patch { offset: front.len() + it.offset, ..*it }));
        if self.system.format >= PATCH_FORMAT {
            all.iter().for_each(|patch| self.digest.patch(key, patch));
            self.engine.patch(key, &all)?;
        } else {
            self.patch_and_hash(key, [before.revision, head.revision], &all)?;
        }
        self.mark(place, RecordSummary::of_whole(head));
        Ok(())
    }

    /// Patches a record whose revision changes from `from` to `to`, and adds the hash of the whole
    /// record to the digest, as older formats do. The first patch is the head.
    fn patch_and_hash(
        &mut self,
        key: &[u8],
        [from, to]: [u64; 2],
        patches: &[Patch<'_>],
    ) -> Result<(), EngineError> {
        let len = self.engine.get(key)?.map_or(0, |record| record.len());
        let ranges = patches.iter().skip(1).map(Patch::range);
        let start = ranges.clone().map(|range| range.start).fold(len, usize::min);
        let bytes = start..ranges.map(|range| range.end).fold(start, usize::max);
        // Hashing goes through the sums of all blocks, which are a sixteenth of the record's size.
        self.meter().spend(records_in(len / 16))?;
        self.engine.patch(key, patches)?;
        let record = self.engine.get(key)?.ok_or_else(|| damaged("patched record"))?;
        let hash = self.long_hashes.hash(key, &RecordChange { from, to, bytes }, &record);
        self.digest.put_hashed(key, hash);
        Ok(())
    }
}
