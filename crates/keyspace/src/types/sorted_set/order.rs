//! The order of a large sorted set: each member has a record, sorted by score and then by name; and
//! there are "fences" that count members.
//!
//! ```text
//! 03 | object u64 | 01 | ordered score u64 | member  -> empty
//! 03 | object u64 | 02 | where a stretch begins      -> members in it u64
//! ```
//!
//! A *place* in the order is the part of the key after the tag: a score and a name, or only the
//! start of these, which comes before all places that start in the same way. Fences divide the
//! order into stretches. To find a rank, it is enough to add up fences and go through one stretch,
//! instead of passing half a million members. The first stretch begins at the empty place. Up to
//! [`STRETCH_MAX`] members there is one stretch, without a fence.

use std::ops::ControlFlow;

use quorate_engine::{EngineError, Found, Reader};

use super::score;
use crate::applying::Applying;
use crate::record::Record;
use crate::space::{self, KeyBuf, damaged};
use crate::types::dictionary::Spread;
use crate::types::gathered::Gathered;

/// The tag of the records in the order of scores, among all records of a sorted set.
const MEMBERS: u8 = 1;
/// The tag of the fences.
const FENCES: u8 = 2;
/// How many bytes come before the place in a record's key.
const HEAD_BYTES: usize = 10;

/// A stretch with more members is divided into two.
pub(super) const STRETCH_MAX: u64 = 2048;

/// How many members are in the first part then.
const CUT_LEN: usize = 1024;
const _: () = assert!(CUT_LEN as u64 == STRETCH_MAX / 2);

/// Before all members.
pub(super) const START: &[u8] = b"";
/// After all members, because no score is as high as these bytes.
pub(super) const END: &[u8] = &[u8::MAX; 8];

/// The direction in which members are visited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// From the lowest score up.
    Up,
    /// From the highest score down.
    Down,
}

/// The place of a member.
pub(super) fn place(score: f64, member: &[u8]) -> Vec<u8> {
    [&score::ordered(score).to_be_bytes(), member].concat()
}

/// The reverse of [`place`].
pub(super) fn member_at(place: &[u8]) -> Option<(f64, &[u8])> {
    let (score, member) = place.split_first_chunk()?;
    Some((score::disordered(u64::from_be_bytes(*score)), member))
}

fn key(set: &Spread, tag: u8, place: &[u8]) -> KeyBuf {
    let mut key = space::sub(set.object, &[tag]);
    key.push(place);
    key
}

/// The key of a member's record in the order.
pub(super) fn member_key(set: &Spread, score: f64, member: &[u8]) -> KeyBuf {
    let mut key = key(set, MEMBERS, &score::ordered(score).to_be_bytes());
    key.push(member);
    key
}

/// The tags of the records of the order, each with how many of them this large set has.
pub(crate) fn records_beside(record: &Record<'_>) -> Result<[(u8, u64); 2], EngineError> {
    let set = Spread::decode(record.payload())?;
    Ok([(MEMBERS, set.count), (FENCES, set.fences.into())])
}

/// The place in the key of a member or a fence.
fn place_in(key: &KeyBuf) -> &[u8] {
    key.as_slice().get(HEAD_BYTES..).unwrap_or_default()
}

/// The key of a fence, and the number of members between it and the next one.
type Fence = (KeyBuf, u64);

/// Receives places, each with its record's value; `Break` ends the visit.
type Visitor<'a> = &'a mut dyn FnMut(&[u8], &Found<'_>) -> ControlFlow<()>;

/// The order of one sorted set.
#[derive(Clone, Copy)]
pub(super) struct Order<'a> {
    pub(super) reader: &'a dyn Reader,
    pub(super) set: &'a Spread,
}

/// The part of the order between two fences.
struct Stretch {
    from: Vec<u8>,
    to: Vec<u8>,
    /// How many members come before it.
    rank: u64,
    /// Members in it.
    count: u64,
}

impl Order<'_> {
    fn visit(
        &self,
        tag: u8,
        [from, to]: [&[u8]; 2],
        direction: Direction,
        visitor: Visitor<'_>,
    ) -> Result<(), EngineError> {
        if from >= to {
            return Ok(());
        }
        let (from, to) = (key(self.set, tag, from), key(self.set, tag, to));
        let visitor: Visitor<'_> =
            &mut |key, value| visitor(key.get(HEAD_BYTES..).unwrap_or_default(), value);
        match direction {
            Direction::Up => self.reader.visit(from.as_slice(), to.as_slice(), visitor),
            Direction::Down => self.reader.visit_back(from.as_slice(), to.as_slice(), visitor),
        }
    }

    /// Visits the places of the members between two places.
    pub(super) fn walk(
        &self,
        between: [&[u8]; 2],
        direction: Direction,
        visitor: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        self.visit(MEMBERS, between, direction, &mut |place, _| visitor(place))
    }

    /// How many members come before `place`.
    pub(super) fn rank(&self, place: &[u8]) -> Result<u64, EngineError> {
        self.count([START, place])
    }

    /// How many members are between two places. Nothing outside of them is read.
    pub(super) fn count(&self, [from, to]: [&[u8]; 2]) -> Result<u64, EngineError> {
        if from == START && to >= END {
            return Ok(self.set.count);
        }
        let passed = |between: [&[u8]; 2]| {
            let mut passed = 0;
            let walked = self.walk(between, Direction::Up, &mut |_| {
                passed += 1;
                ControlFlow::Continue(())
            });
            walked.map(|()| passed)
        };
        let (mut first, mut last, mut inside, mut behind_last) = (None, Vec::new(), 0, 0);
        if self.set.fences > 0 {
            self.fences([from, to], Direction::Up, &mut |fence, count| {
                first.get_or_insert_with(|| fence.to_vec());
                fence.clone_into(&mut last);
                inside += std::mem::replace(&mut behind_last, count);
                ControlFlow::Continue(())
            })?;
        }
        let Some(first) = &first else { return passed([from, to]) };
        let rest = if to >= END { behind_last } else { passed([&last, to])? };
        Ok(passed([from, first])? + inside + rest)
    }

    /// The place of the member with this rank, which must exist.
    pub(super) fn nth(&self, rank: u64) -> Result<Vec<u8>, EngineError> {
        let stretch = self.stretch(rank)?;
        let between = [stretch.from.as_slice(), stretch.to.as_slice()];
        let inside = rank - stretch.rank;
        let (direction, mut left) = if inside < stretch.count / 2 {
            (Direction::Up, inside)
        } else {
            (Direction::Down, stretch.count.saturating_sub(inside + 1))
        };
        let mut found = None;
        self.walk(between, direction, &mut |place| {
            if left == 0 {
                found = Some(place.to_vec());
                return ControlFlow::Break(());
            }
            left -= 1;
            ControlFlow::Continue(())
        })?;
        found.ok_or_else(|| damaged("order of a sorted set"))
    }

    /// The stretch with the member of this rank; searched from the nearer end.
    fn stretch(&self, rank: u64) -> Result<Stretch, EngineError> {
        let count = self.set.count;
        if self.set.fences == 0 {
            return Ok(Stretch { from: START.to_vec(), to: END.to_vec(), rank: 0, count });
        }
        let mut found: Option<Stretch> = None;
        if rank < count / 2 {
            let mut before = 0;
            self.fences([START, END], Direction::Up, &mut |fence, count| {
                if let Some(found) = &mut found {
                    found.to = fence.to_vec();
                    return ControlFlow::Break(());
                }
                if rank < before + count {
                    let (from, to) = (fence.to_vec(), END.to_vec());
                    found = Some(Stretch { from, to, rank: before, count });
                }
                before += count;
                ControlFlow::Continue(())
            })?;
        } else {
            let (mut before, mut to) = (count, END.to_vec());
            self.fences([START, END], Direction::Down, &mut |fence, count| {
                before = before.saturating_sub(count);
                let next = std::mem::replace(&mut to, fence.to_vec());
                if rank < before {
                    return ControlFlow::Continue(());
                }
                found = Some(Stretch { from: fence.to_vec(), to: next, rank: before, count });
                ControlFlow::Break(())
            })?;
        }
        found.ok_or_else(|| damaged("fences of a sorted set"))
    }

    /// How many members are in the stretches between two places. Stops counting at `enough`.
    pub(super) fn fenced(&self, between: [&[u8]; 2], enough: u64) -> Result<u64, EngineError> {
        // The last stretch may end after the range.
        let (mut inside, mut last) = (0, 0);
        self.fences(between, Direction::Up, &mut |_, count| {
            inside += std::mem::replace(&mut last, count);
            if inside < enough { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(inside)
    }

    fn fences(
        &self,
        between: [&[u8]; 2],
        direction: Direction,
        visitor: &mut dyn FnMut(&[u8], u64) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        let mut is_damaged = false;
        self.visit(FENCES, between, direction, &mut |fence, value| {
            let Ok(count) = <[u8; 8]>::try_from(&**value) else {
                is_damaged = true;
                return ControlFlow::Break(());
            };
            visitor(fence, u64::from_be_bytes(count))
        })?;
        if is_damaged { Err(damaged("fence")) } else { Ok(()) }
    }

    /// The fence before `place`.
    fn fence_of(&self, place: &[u8]) -> Result<Fence, EngineError> {
        let (first, mut behind) = (key(self.set, FENCES, START), key(self.set, FENCES, place));
        behind.push(b"\0");
        let (mut fence, mut count) = (KeyBuf::EMPTY, None);
        self.reader.visit_back(first.as_slice(), behind.as_slice(), &mut |key, value| {
            fence.push(key);
            count = <[u8; 8]>::try_from(&**value).ok().map(u64::from_be_bytes);
            ControlFlow::Break(())
        })?;
        Ok((fence, count.ok_or_else(|| damaged("fences of a sorted set"))?))
    }
}

fn set_fence(
    on: &mut Applying<'_>,
    set: &Spread,
    fence: &[u8],
    count: u64,
) -> Result<(), EngineError> {
    on.store.put_copy(key(set, FENCES, fence).as_slice(), &count.to_be_bytes())
}

/// Adds a member. `set` must already count it.
pub(super) fn enter(
    on: &mut Applying<'_>,
    set: &mut Spread,
    score: f64,
    member: &[u8],
) -> Result<(), EngineError> {
    let key = member_key(set, score, member);
    on.store.put_copy(key.as_slice(), b"")?;
    if set.fences > 0 {
        let fence = Order { reader: on.store.engine(), set }.fence_of(place_in(&key))?;
        return count_one_more(on, set, &fence);
    }
    if set.count > STRETCH_MAX { cut(on, set, START, set.count) } else { Ok(()) }
}

/// Adds one to the number of members after this fence, which was `count` until now.
fn count_one_more(
    on: &mut Applying<'_>,
    set: &mut Spread,
    (fence, count): &Fence,
) -> Result<(), EngineError> {
    let count = count + 1;
    if count > STRETCH_MAX {
        return cut(on, set, place_in(fence), count);
    }
    on.store.put_copy(fence.as_slice(), &count.to_be_bytes())
}

/// Adds the members of a set without an order yet, sorted by score. The fences are the same as if
/// the members had been added one by one.
pub(super) fn fill(
    on: &mut Applying<'_>,
    set: &mut Spread,
    members: &Gathered,
) -> Result<(), EngineError> {
    for (member, score) in members.iter() {
        on.store.put_copy(member_key(set, score, member).as_slice(), b"")?;
    }
    if set.count <= STRETCH_MAX {
        return Ok(());
    }
    for (before, (member, score)) in members.iter().enumerate().step_by(CUT_LEN) {
        let fence = if before == 0 { START.to_vec() } else { place(score, member) };
        let left = (members.len() - before) as u64;
        let is_last = left <= STRETCH_MAX;
        set_fence(on, set, &fence, if is_last { left } else { CUT_LEN as u64 })?;
        set.fences += 1;
        if is_last {
            break;
        }
    }
    Ok(())
}

/// Divides the stretch after `fence`, which has this many members, into two.
fn cut(
    on: &mut Applying<'_>,
    set: &mut Spread,
    fence: &[u8],
    count: u64,
) -> Result<(), EngineError> {
    let (below, mut left, mut middle) = (count / 2, count / 2, None);
    let order = Order { reader: on.store.engine(), set };
    order.walk([fence, END], Direction::Up, &mut |place| {
        if left == 0 {
            middle = Some(place.to_vec());
            return ControlFlow::Break(());
        }
        left -= 1;
        ControlFlow::Continue(())
    })?;
    let middle = middle.ok_or_else(|| damaged("order of a sorted set"))?;
    set_fence(on, set, fence, below)?;
    set_fence(on, set, &middle, count - below)?;
    set.fences = set.fences.max(1) + 1;
    Ok(())
}

/// Removes a member. `set` must no longer count it.
pub(super) fn leave(
    on: &mut Applying<'_>,
    set: &mut Spread,
    score: f64,
    member: &[u8],
) -> Result<(), EngineError> {
    let key = member_key(set, score, member);
    on.store.delete(key.as_slice())?;
    if set.fences == 0 {
        return Ok(());
    }
    let fence = Order { reader: on.store.engine(), set }.fence_of(place_in(&key))?;
    count_one_less(on, set, &fence)
}

/// Subtracts one from the number of members after this fence, which was `count` until now.
fn count_one_less(
    on: &mut Applying<'_>,
    set: &mut Spread,
    (fence, count): &Fence,
) -> Result<(), EngineError> {
    let count = count.checked_sub(1).ok_or_else(|| damaged("fence"))?;
    if count == 0 && place_in(fence) != START {
        set.fences -= 1;
        return on.store.delete(fence.as_slice());
    }
    on.store.put_copy(fence.as_slice(), &count.to_be_bytes())
}

/// Gives a member another score.
pub(super) fn shift(
    on: &mut Applying<'_>,
    set: &mut Spread,
    [old, new]: [f64; 2],
    member: &[u8],
) -> Result<(), EngineError> {
    let rises = old < new;
    let (old, new) = (member_key(set, old, member), member_key(set, new, member));
    on.store.delete(old.as_slice())?;
    if set.fences > 0 {
        let order = Order { reader: on.store.engine(), set };
        let (low, high) = if rises { (&old, &new) } else { (&new, &old) };
        let upper = order.fence_of(place_in(high))?;
        if place_in(&upper.0) > place_in(low) {
            let lower = order.fence_of(place_in(low))?;
            let (from, to) = if rises { (&lower, &upper) } else { (&upper, &lower) };
            // Order matters: all replicas must write the same records in the same order.
            count_one_less(on, set, from)?;
            on.store.put_copy(new.as_slice(), b"")?;
            return count_one_more(on, set, to);
        }
    }
    on.store.put_copy(new.as_slice(), b"")
}
