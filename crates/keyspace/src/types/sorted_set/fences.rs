//! Updates the [score index](super::order) of a large sorted set, including its *fences*: the
//! records that count the members in each range of the index.

use std::ops::ControlFlow;

use quorate_engine::EngineError;

use super::known_fences::FenceCache;
use super::order::{
    Direction, END, RankFence, START, STRETCH_MAX, ScoreIndex, fence_key, member_key, place,
    place_in,
};
use crate::context::applying::WriteContext;
use crate::layout::space::damaged;
use crate::types::dictionary::CollectionMeta;
use crate::types::gathered::MemberBuffer;

/// The number of members in the first part when a stretch (the members from one fence to the next)
/// is divided.
const CUT_LEN: usize = 1024;
const _: () = assert!(CUT_LEN as u64 == STRETCH_MAX / 2);

/// From this cluster format on there are fences above level 0.
const LEVELS_FORMAT: u64 = 3;
/// The maximum number of fences on the top level, and the maximum number that one stretch of a
/// higher level may span. Unit tests use a lower limit, so that a few thousand members make several
/// levels.
pub(crate) const FENCES_MAX: u32 = if cfg!(test) { 4 } else { 256 };

/// Adds a member. `set` must already count it.
pub(super) fn enter(
    on: &mut WriteContext<'_>,
    (set, known): (&mut CollectionMeta, &mut FenceCache),
    score: f64,
    member: &[u8],
) -> Result<(), EngineError> {
    let key = member_key(set, score, member);
    on.store.put_copy(key.as_slice(), b"")?;
    if set.fences > 0 {
        let fence = known.fence_of(on, set, 0, place_in(&key))?;
        return count_one_more(on, (set, known), &fence);
    }
    let count = set.count;
    if count > STRETCH_MAX { cut(on, (set, known), START, count) } else { Ok(()) }
}

/// Adds one to the number of members after this fence, which was `count` until now.
fn count_one_more(
    on: &mut WriteContext<'_>,
    (set, known): (&mut CollectionMeta, &mut FenceCache),
    (fence, count): &RankFence,
) -> Result<(), EngineError> {
    let (place, count) = (place_in(fence), count + 1);
    for level in 1..=set.top_level {
        let (above, count) = known.fence_of(on, set, level, place)?;
        known.put(on, &above, count + 1)?;
    }
    if count > STRETCH_MAX {
        cut(on, (set, known), place, count)?;
    } else {
        known.put(on, fence, count)?;
    }
    // A set that grew under an older cluster format has no upper levels, and gets them here.
    if count > STRETCH_MAX || set.top_level == 0 {
        divide_above(on, (set, known), place)
    } else {
        Ok(())
    }
}

/// Splits each range above level 0 that contains the index position `place` and spans too many
/// fences. Adds levels until the top level has few enough fences.
fn divide_above(
    on: &mut WriteContext<'_>,
    (set, known): (&mut CollectionMeta, &mut FenceCache),
    place: &[u8],
) -> Result<(), EngineError> {
    if set.fences <= FENCES_MAX || on.store.format() < LEVELS_FORMAT {
        return Ok(());
    }
    for level in 1.. {
        let order = ScoreIndex { reader: on.store.engine(), set };
        let (mut from, mut to) = (START.to_vec(), END.to_vec());
        if level <= set.top_level {
            from = place_in(&known.fence_of(on, set, level, place)?.0).to_vec();
            order.fences(
                level,
                [&[place, b"\0"].concat(), END],
                Direction::Up,
                &mut |next, _| {
                    to = next.to_vec();
                    ControlFlow::Break(())
                },
            )?;
        }
        let mut stretches = LevelBuilder::default();
        order.fences(level - 1, [&from, &to], Direction::Up, &mut |fence, count| {
            stretches.add(fence, count);
            ControlFlow::Continue(())
        })?;
        let parts = stretches.finish();
        if parts.is_empty() {
            break;
        }
        for (fence, count) in parts {
            known.put(on, &fence_key(set, level, &fence), count)?;
        }
        set.top_level = set.top_level.max(level);
    }
    Ok(())
}

/// Groups neighbouring fences into the larger ranges (stretches) that the fences of the next level
/// count.
#[derive(Default)]
struct LevelBuilder {
    /// The position in the score index at which each stretch begins, and its number of members.
    parts: Vec<(Vec<u8>, u64)>,
    fences: u32,
}

impl LevelBuilder {
    const HALF: u32 = FENCES_MAX / 2;

    fn add(&mut self, fence: &[u8], count: u64) {
        match self.parts.last_mut() {
            Some((_, sum)) if !self.fences.is_multiple_of(Self::HALF) => *sum += count,
            _ => self.parts.push((fence.to_vec(), count)),
        }
        self.fences += 1;
    }

    /// Returns the stretches, or none if there are too few fences to need dividing.
    fn finish(self) -> Vec<(Vec<u8>, u64)> {
        let Self { mut parts, fences } = self;
        if fences <= FENCES_MAX {
            return Vec::new();
        }
        // Merge a short last stretch into the one before it.
        if let Some((_, rest)) = parts.pop_if(|_| !fences.is_multiple_of(Self::HALF))
            && let Some((_, sum)) = parts.last_mut()
        {
            *sum += rest;
        }
        parts
    }
}

/// Adds the members of a set that has no score index yet, sorted by score. The fences of level 0
/// are the same as if the members had been added one by one.
///
/// This must not read anything that it has written. A [plan](crate::system::staging) can't do that,
/// so the command would have to be applied as one long entry.
pub(super) fn fill(
    on: &mut WriteContext<'_>,
    (set, known): (&mut CollectionMeta, &mut FenceCache),
    members: &MemberBuffer,
) -> Result<(), EngineError> {
    for (member, score) in members.iter() {
        on.store.put_copy(member_key(set, score, member).as_slice(), b"")?;
    }
    if set.count <= STRETCH_MAX {
        return Ok(());
    }
    let mut above = LevelBuilder::default();
    for (before, (member, score)) in members.iter().enumerate().step_by(CUT_LEN) {
        let fence = if before == 0 { START.to_vec() } else { place(score, member) };
        let left = (members.len() - before) as u64;
        let is_last = left <= STRETCH_MAX;
        let count = if is_last { left } else { CUT_LEN as u64 };
        known.put(on, &fence_key(set, 0, &fence), count)?;
        above.add(&fence, count);
        set.fences += 1;
        if is_last {
            break;
        }
    }
    while above.fences > FENCES_MAX && on.store.format() >= LEVELS_FORMAT {
        set.top_level += 1;
        for (fence, count) in std::mem::take(&mut above).finish() {
            known.put(on, &fence_key(set, set.top_level, &fence), count)?;
            above.add(&fence, count);
        }
    }
    Ok(())
}

/// Divides the stretch after `fence`, which has this many members, into two.
fn cut(
    on: &mut WriteContext<'_>,
    (set, known): (&mut CollectionMeta, &mut FenceCache),
    fence: &[u8],
    count: u64,
) -> Result<(), EngineError> {
    let below = count / 2;
    let order = ScoreIndex { reader: on.store.engine(), set };
    let middle = order.skip([fence, END], Direction::Up, below)?;
    let middle = middle.ok_or_else(|| damaged("order of a sorted set"))?;
    known.put(on, &fence_key(set, 0, fence), below)?;
    known.put(on, &fence_key(set, 0, &middle), count - below)?;
    set.fences = set.fences.max(1) + 1;
    Ok(())
}

/// Removes a member. `set` must no longer count it.
pub(super) fn leave(
    on: &mut WriteContext<'_>,
    (set, known): (&mut CollectionMeta, &mut FenceCache),
    score: f64,
    member: &[u8],
) -> Result<(), EngineError> {
    let key = member_key(set, score, member);
    on.store.delete(key.as_slice())?;
    if set.fences == 0 {
        return Ok(());
    }
    let fence = known.fence_of(on, set, 0, place_in(&key))?;
    count_one_less(on, (set, known), &fence)
}

/// Subtracts one from the number of members after this fence, which was `count` until now.
fn count_one_less(
    on: &mut WriteContext<'_>,
    (set, known): (&mut CollectionMeta, &mut FenceCache),
    (fence, count): &RankFence,
) -> Result<(), EngineError> {
    // An empty stretch keeps its fence as long as the level above has a fence at the same position.
    let (mut kept, mut gone) = (fence_key(set, 0, START), Vec::new());
    for level in (0..=set.top_level).rev() {
        let above;
        let (fence, count) = if level == 0 {
            (fence, count)
        } else {
            above = known.fence_of(on, set, level, place_in(fence))?;
            (&above.0, &above.1)
        };
        let count = count.checked_sub(1).ok_or_else(|| damaged("fence"))?;
        let place = place_in(fence);
        if count > 0 || place == place_in(&kept) {
            known.put(on, fence, count)?;
            if level > 0 {
                kept = fence_key(set, 0, place);
            }
        } else if !gone.iter().any(|it| it == place) {
            gone.push(place.to_vec());
        }
        for place in &gone {
            known.delete(on, &fence_key(set, level, place))?;
            set.fences -= u32::from(level == 0);
        }
    }
    Ok(())
}

/// Gives a member another score.
pub(super) fn shift(
    on: &mut WriteContext<'_>,
    (set, known): (&mut CollectionMeta, &mut FenceCache),
    [old, new]: [f64; 2],
    member: &[u8],
) -> Result<(), EngineError> {
    let rises = old < new;
    let (old, new) = (member_key(set, old, member), member_key(set, new, member));
    on.store.delete(old.as_slice())?;
    if set.fences > 0 {
        let (low, high) = if rises { (&old, &new) } else { (&new, &old) };
        let upper = known.fence_of(on, set, 0, place_in(high))?;
        if place_in(&upper.0) > place_in(low) {
            let lower = known.fence_of(on, set, 0, place_in(low))?;
            let (from, to) = if rises { (&lower, &upper) } else { (&upper, &lower) };
            // Order matters: all replicas must write the same records in the same order.
            count_one_less(on, (set, known), from)?;
            on.store.put_copy(new.as_slice(), b"")?;
            if set.top_level == 0 {
                return count_one_more(on, (set, known), to);
            }
            // Look the fence up again. If `to` was an empty stretch, its fence may just have been
            // removed together with the fence above it.
            let to = known.fence_of(on, set, 0, place_in(&new))?;
            return count_one_more(on, (set, known), &to);
        }
    }
    on.store.put_copy(new.as_slice(), b"")
}
