//! Accumulates the members and scores of a result, such as a union of sets, while a command
//! computes it.
//!
//! All members share two allocations. One allocation per member would use twice as much memory,
//! which the allocator could not return to the operating system afterwards.

use quorate_api::{ErrorCode, Reply};

use super::dictionary;
use super::sorted_set::score;
use crate::context::applying::WriteContext;
use crate::context::reading::ReadContext;
use crate::context::stop::EarlyExit;

pub(crate) struct MemberBuffer {
    names: Vec<u8>,
    members: Vec<Member>,
    bytes_max: usize,
    is_over: bool,
    /// The number of members that are known to be distinct.
    different: usize,
}

#[derive(Clone, Copy)]
struct Member {
    /// The offset of the member's name in the shared buffer. Members that were added later have
    /// higher offsets.
    start: usize,
    len: u32,
    hash: u32,
    score: f64,
}

impl Member {
    fn name<'a>(&self, names: &'a [u8]) -> &'a [u8] {
        names.get(self.start..self.start + self.len as usize).unwrap_or_default()
    }
}

/// The error for a result that does not fit into a node's memory.
pub(crate) fn too_large() -> Reply {
    let text = "the result needs more memory than is left below this node's limit; ask for \
                it in smaller parts, or start the node with a higher limit";
    Reply::error(ErrorCode::Oom, text)
}

impl WriteContext<'_> {
    /// Creates an empty collector for the members of a result.
    pub(crate) fn gather(&self) -> MemberBuffer {
        MemberBuffer::within(self.store.gathered_bytes_max)
    }
}

impl ReadContext<'_> {
    /// Creates an empty collector for the members of a result. It gets only part of the reply's
    /// budget, because the reply needs more memory than the members from which it is built.
    pub(crate) fn gather(&self) -> MemberBuffer {
        MemberBuffer::within(self.budgeted.reply_bytes() / 3)
    }
}

impl MemberBuffer {
    /// An empty result. Members beyond `bytes_max` are dropped, and then [`MemberBuffer::whole`]
    /// fails.
    pub(crate) fn within(bytes_max: usize) -> Self {
        Self { names: Vec::new(), members: Vec::new(), bytes_max, is_over: false, different: 0 }
    }

    /// Returns the result, or the OOM error if any member was dropped.
    pub(crate) fn whole(self) -> Result<Self, EarlyExit> {
        if self.is_over { Err(too_large().into()) } else { Ok(self) }
    }

    pub(crate) fn push(&mut self, name: &[u8], score: f64) {
        self.is_over |= self.names.len() + size_of_val(self.members.as_slice()) > self.bytes_max;
        if self.is_over {
            return;
        }
        let len = u32::try_from(name.len()).expect("no value has 4 GiB");
        let (start, hash) = (self.names.len(), dictionary::hash(name));
        self.members.push(Member { start, len, hash, score });
        self.names.extend_from_slice(if name.is_empty() { &[0] } else { name });
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// The names with their scores, in the current order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], f64)> {
        self.members.iter().map(|member| (member.name(&self.names), member.score))
    }

    /// Call this after adding each set of a union. It merges duplicates from time to time, so that
    /// memory grows with the size of the result and not with the number of sets.
    pub(crate) fn end_set(&mut self, join: impl Fn(f64, f64) -> f64) {
        if self.different == 0 {
            self.different = self.len();
        } else if self.len() > self.different + self.different / 2 {
            self.unite(join);
        }
    }

    /// Merges members with the same name into the first of them. `join` gets their scores in the
    /// order in which they were added, because sums of doubles depend on the order.
    pub(crate) fn unite(&mut self, join: impl Fn(f64, f64) -> f64) {
        if self.len() == self.different {
            return;
        }
        self.remove_repeats(join);
        let names = &mut self.names;
        let mut end = 0;
        for member in &mut self.members {
            let bytes = (member.len as usize).max(1);
            names.copy_within(member.start..member.start + bytes, end);
            (member.start, end) = (end, end + bytes);
        }
        names.truncate(end);
        self.different = self.len();
    }

    /// The first half of [`MemberBuffer::unite`], which leaves the names in place.
    fn remove_repeats(&mut self, join: impl Fn(f64, f64) -> f64) {
        /// The `start` value that marks a duplicate member. No name begins at this offset.
        const REPEATED: usize = usize::MAX;
        let (members, names) = (&mut self.members, &self.names);
        let mut order = Vec::from_iter(members.iter().map(|member| member.hash).zip(0_usize..));
        // Each large set has added its members in hash order, and a stable sort merges such runs.
        order.sort_by_key(|(hash, _)| *hash);
        for group in order.chunk_by_mut(|one, other| one.0 == other.0) {
            if group.len() > 2 {
                group.sort_by_key(|(_, at)| members.get(*at).map(|member| member.name(names)));
            }
            let mut places = group.iter().map(|(_, at)| *at);
            let mut kept = places.next().unwrap_or_default();
            for at in places {
                match members.get_disjoint_mut([kept, at]) {
                    Ok([first, later]) if first.name(names) == later.name(names) => {
                        first.score = join(first.score, later.score);
                        later.start = REPEATED;
                    }
                    _ => kept = at,
                }
            }
        }
        members.retain(|member| member.start != REPEATED);
    }

    /// Sorts the members in the order of a large collection's records. The sort is stable, because
    /// that is faster for the sorted runs that large sets have added.
    pub(crate) fn sort_by_hash(&mut self) {
        let names = &self.names;
        self.members.sort_by(|one, other| {
            one.hash.cmp(&other.hash).then_with(|| one.name(names).cmp(other.name(names)))
        });
    }

    /// Sorts the members in sorted set order, in which -0 equals 0.
    pub(crate) fn sort_by_score(&mut self) {
        self.members.iter_mut().for_each(|member| member.score = score::plain(member.score));
        let names = &self.names;
        self.members.sort_unstable_by(|one, other| {
            let by_score = score::ordered(one.score).cmp(&score::ordered(other.score));
            by_score.then_with(|| one.name(names).cmp(other.name(names)))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_union_of_fifty_equal_sets_fits_in_the_memory_of_three() {
        let names: Vec<_> = ["b", "", "a"]
            .into_iter()
            .map(str::to_owned)
            .chain((0..97).map(|n| n.to_string()))
            .collect();
        let mut members = MemberBuffer::within(3 * names.len() * (size_of::<Member>() + 2));
        for _ in 0..50 {
            names.iter().for_each(|name| members.push(name.as_bytes(), 1.0));
            members.end_set(|one, other| one + other);
        }
        members.unite(|one, other| one + other);
        let members = members.whole().unwrap();
        assert!(members.iter().eq(names.iter().map(|name| (name.as_bytes(), 50.0))));
    }

    #[test]
    fn a_member_buffer_that_overflowed_still_fails_after_deduplication() {
        let mut members = MemberBuffer::within(10 * size_of::<Member>());
        (0..20).for_each(|_| members.push(b"same", 0.0));
        members.unite(|first, _| first);
        members.push(b"other", 0.0);
        assert!(members.whole().is_err());
    }
}
