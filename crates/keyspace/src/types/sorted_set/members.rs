//! Adds, updates and removes the members of a sorted set during a write command.

use quorate_api::{CommandId, Kind};
use quorate_engine::EngineError;

use super::known_fences::FenceCache;
use super::slice::{Member, MemberRange};
use super::{fences, order, score};
use crate::context::applying::WriteContext;
use crate::context::stop::EarlyExit;
use crate::store::event::KeyspaceEvent;
use crate::types::dictionary::CollectionView;
use crate::types::editing::{CollectionEditor, Storage};
use crate::types::gathered::MemberBuffer;
use crate::types::packed;

/// The removal of a range copies at most this many members at a time.
const BATCH_MEMBERS: u64 = 1024;

pub(super) struct ZsetEditor<'k> {
    all: CollectionEditor<'k>,
    fences: FenceCache,
}

impl<'k> ZsetEditor<'k> {
    /// Opens the sorted set at `key`. A missing key gives an empty set, and a key of another type
    /// gives the WRONGTYPE error.
    pub(super) fn open(on: &mut WriteContext<'_>, key: &'k [u8]) -> Result<Self, EarlyExit> {
        CollectionEditor::open(on, key, Kind::Zset).map(Self::of)
    }

    /// The members of this collection.
    pub(super) fn of(all: CollectionEditor<'k>) -> Self {
        Self { all, fences: FenceCache::default() }
    }

    /// An empty sorted set that will replace whatever is at `key`.
    pub(super) fn instead(on: &mut WriteContext<'_>, key: &'k [u8]) -> Result<Self, EngineError> {
        let place = on.place(key);
        let old = on.find_brief(&place)?;
        Ok(Self::of(CollectionEditor::new(on, place, old, Kind::Zset)))
    }

    /// The members by name.
    pub(super) fn all(&self) -> &CollectionEditor<'k> {
        &self.all
    }

    /// The number of members.
    pub(super) fn len(&self) -> u64 {
        self.all.len()
    }

    /// Returns a read-only view of the members.
    pub(super) fn view<'a>(&'a self, on: &'a WriteContext<'_>) -> CollectionView<'a> {
        self.all.dictionary(on)
    }

    /// The score of `member`.
    pub(super) fn score(
        &self,
        on: &WriteContext<'_>,
        member: &[u8],
    ) -> Result<Option<f64>, EngineError> {
        self.view(on).get(member)?.map(|value| score::decode(&value)).transpose()
    }

    /// Changes the score of `member`. `old` is its current score; `None` if the member is new.
    pub(super) fn put(
        &mut self,
        on: &mut WriteContext<'_>,
        member: &[u8],
        old: Option<f64>,
        new: f64,
    ) -> Result<(), EngineError> {
        let new = score::plain(new);
        if self.put_small(member, new) {
            self.all.note_size(member.len());
            return Ok(());
        }
        self.spread(on)?;
        let Storage::Spread(spread) = &mut self.all.form else { return Ok(()) };
        on.store.put_copy(spread.key(member).as_slice(), &score::encode(new))?;
        if let Some(old) = old {
            fences::shift(on, (spread, &mut self.fences), [old, new], member)?;
        } else {
            spread.count += 1;
            fences::enter(on, (spread, &mut self.fences), new, member)?;
        }
        self.all.note_size(member.len());
        Ok(())
    }

    /// Adds `members`, which have distinct names, to an empty set.
    pub(super) fn fill(
        &mut self,
        on: &mut WriteContext<'_>,
        members: &mut MemberBuffer,
    ) -> Result<(), EngineError> {
        if members.len() <= packed::ELEMENTS_MAX {
            members.sort_by_score();
        }
        self.all.fill(on, members, |score| score::encode(score::plain(score)))?;
        let Storage::Spread(spread) = &mut self.all.form else { return Ok(()) };
        members.sort_by_score();
        fences::fill(on, (spread, &mut self.fences), members)
    }

    /// Adds a member to the key's record; false if the members are stored in separate records or
    /// there is not enough space.
    fn put_small(&mut self, member: &[u8], new: f64) -> bool {
        let Storage::Packed { bytes, count } = &mut self.all.form else { return false };
        let (value, old) = (score::encode(new), packed::find(bytes, member));
        let freed = old.as_ref().map_or(0, |old| old.range().len());
        let is_new = old.is_none();
        let total = bytes.len() - freed + packed::weight(member, &value);
        if !packed::is_small(*count + usize::from(is_new), total) {
            return false;
        }
        if let Some(range) = old.map(|old| old.range()) {
            bytes.drain(range);
        }
        let place = (score::ordered(new), member);
        let behind = packed::elements(bytes).find(|other| {
            // Ignoring the error is safe: a damaged score has already failed its lookup.
            let score = score::decode(other.value).map_or(u64::MAX, score::ordered);
            (score, other.name) > place
        });
        let at = behind.map_or(bytes.len(), |behind| behind.range().start);
        packed::replace(bytes, at..at, member, &value);
        *count += usize::from(is_new);
        true
    }

    /// Moves the members to separate records.
    fn spread(&mut self, on: &mut WriteContext<'_>) -> Result<(), EngineError> {
        let Storage::Packed { bytes, .. } = &self.all.form else { return Ok(()) };
        let bytes = bytes.clone();
        self.all.make_spread(on)?;
        let Storage::Spread(spread) = &mut self.all.form else { return Ok(()) };
        for element in packed::elements(&bytes) {
            fences::enter(
                on,
                (spread, &mut self.fences),
                score::decode(element.value)?,
                element.name,
            )?;
        }
        Ok(())
    }

    /// Removes `member`, which must have this score.
    pub(super) fn remove(
        &mut self,
        on: &mut WriteContext<'_>,
        member: &[u8],
        score: f64,
    ) -> Result<(), EngineError> {
        self.all.remove(on, member)?;
        if let Storage::Spread(spread) = &mut self.all.form {
            fences::leave(on, (spread, &mut self.fences), score, member)?;
        }
        Ok(())
    }

    /// Removes the members of a slice and returns them.
    pub(super) fn take(
        &mut self,
        on: &mut WriteContext<'_>,
        slice: &MemberRange,
    ) -> Result<Vec<Member>, EngineError> {
        let members = slice.members(&self.view(on))?;
        if members.len() as u64 == self.len() {
            // Housekeeping removes the members' records later, a few at a time.
            self.all.clear();
            return Ok(members);
        }
        for (member, score) in &members {
            self.remove(on, member, *score)?;
        }
        Ok(members)
    }

    /// Removes the members of an ascending `slice`, and returns their number.
    pub(super) fn remove_range(
        &mut self,
        on: &mut WriteContext<'_>,
        mut slice: MemberRange,
    ) -> Result<u64, EngineError> {
        let wanted = slice.take;
        slice.take = wanted.min(BATCH_MEMBERS);
        let mut batch = slice.members(&self.view(on))?;
        let mut count = batch.len() as u64;
        if count == BATCH_MEMBERS {
            (count, slice.take) = (0, wanted);
            slice.visit(&self.view(on), &mut |_, _| count += 1)?;
        }
        if count == self.len() {
            self.all.clear();
            return Ok(count);
        }
        let mut left = count;
        loop {
            batch.iter().try_for_each(|(member, score)| self.remove(on, member, *score))?;
            left -= batch.len() as u64;
            let Some((member, score)) = batch.last().filter(|_| left > 0) else { return Ok(count) };
            slice.between[0] = order::place(*score, member);
            (slice.skip, slice.take) = (0, left.min(BATCH_MEMBERS));
            batch = slice.members(&self.view(on))?;
        }
    }

    /// Writes what has changed.
    pub(super) fn close(self, on: &mut WriteContext<'_>) -> Result<(), EngineError> {
        self.all.close(on)
    }

    pub(super) fn close_as(
        self,
        on: &mut WriteContext<'_>,
        name: &'static str,
    ) -> Result<(), EngineError> {
        self.all.close_as(on, KeyspaceEvent::sorted_set(name))
    }

    pub(super) fn close_result(
        self,
        on: &mut WriteContext<'_>,
        id: CommandId,
    ) -> Result<(), EngineError> {
        self.all.close_result(on, id)
    }
}
