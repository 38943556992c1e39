//! Defines shards and the map that assigns hash slots to their Raft groups
//! (`docs/design/shards.md`).

mod changes;
mod map;
mod ownership;

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

pub use self::map::ShardMap;
pub use self::ownership::{KeySet, Ownership, Split};
use crate::Status;
use crate::namespace::NamespaceId;
use crate::placement::DesiredRole;
use crate::prefix::Prefix;
use crate::slot::SLOTS;

/// The ID of a shard. IDs start at 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardId(pub u16);

impl ShardId {
    /// Identifies the root group, which owns no slots in a sharded cluster.
    pub const ROOT: Self = Self(0);
    /// The first shard, which also stores databases 1 to 15 of the default namespace.
    pub const FIRST: Self = Self(1);

    /// Returns this shard's item from a per-shard list that starts with shard 1.
    pub fn pick<T>(self, all: &[T]) -> Option<&T> {
        all.get(usize::from(self.0).checked_sub(1)?)
    }

    /// Returns the group's name for messages, such as "shard 2" or "the root".
    pub fn name(self) -> String {
        if self == Self::ROOT { "the root".to_owned() } else { format!("shard {self}") }
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Formats a sorted list of Raft groups for messages, as in "the root and shards 1-3 and 7".
/// `count` is the total number of shards in the cluster.
pub fn name_groups(groups: &[ShardId], count: usize) -> String {
    let shards = groups.strip_prefix(&[ShardId::ROOT]).unwrap_or(groups);
    let mut runs = Vec::new();
    for run in shards.chunk_by(|one, next| one.0 + 1 == next.0) {
        match run {
            [first, _, .., last] => runs.push(format!("{first}-{last}")),
            _ => runs.extend(run.iter().map(ToString::to_string)),
        }
    }
    let named = match (shards, runs.as_slice()) {
        (_, []) => return "the root".to_owned(),
        ([only], _) => format!("shard {only}"),
        _ if shards.len() == count => "all shards".to_owned(),
        (_, [only]) => format!("shards {only}"),
        (_, [before @ .., last]) => format!("shards {} and {last}", before.join(", ")),
    };
    if shards.len() < groups.len() { format!("the root and {named}") } else { named }
}

/// Formats a sentence that states the `leader` of `groups`, which is the output of [`name_groups`].
pub fn who_leads(leader: Option<&str>, groups: &str) -> String {
    leader.map_or_else(|| format!("in {groups}, nobody leads"), |it| format!("{it} leads {groups}"))
}

/// Returns each distinct value in `facts` with the shards that reported it, so that a problem
/// common to several shards is reported once.
pub fn by_cause<T: PartialEq>(
    facts: impl IntoIterator<Item = (ShardId, T)>,
) -> Vec<(T, Vec<ShardId>)> {
    let mut causes = Vec::<(T, Vec<ShardId>)>::new();
    for (shard, fact) in facts {
        match causes.iter_mut().find(|(known, _)| *known == fact) {
            Some((_, shards)) => {
                if let Err(at) = shards.binary_search(&shard) {
                    shards.insert(at, shard);
                }
            }
            None => causes.push((fact, vec![shard])),
        }
    }
    causes
}

/// A set of slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slots(Vec<RangeInclusive<u16>>);

impl Slots {
    /// Creates a set from `ranges`. Returns `None` unless the ranges are non-empty, ascending and
    /// disjoint, and contain only valid slots.
    pub fn new(ranges: Vec<RangeInclusive<u16>>) -> Option<Self> {
        let mut next = 0;
        for range in &ranges {
            if *range.start() < next || range.is_empty() || *range.end() >= SLOTS {
                return None;
            }
            next = range.end() + 1;
        }
        Some(Self(ranges))
    }

    /// Returns true if the set contains `slot`.
    #[inline]
    pub fn contains(&self, slot: u16) -> bool {
        self.0.iter().any(|range| range.contains(&slot))
    }

    /// Returns the slot ranges in ascending order.
    pub fn ranges(&self) -> &[RangeInclusive<u16>] {
        &self.0
    }

    /// Returns the subset of slots for which `is_kept` returns true.
    #[must_use]
    pub fn filter(&self, is_kept: impl Fn(u16) -> bool) -> Self {
        let kept = Vec::from_iter(self.0.iter().cloned().flatten().filter(|slot| is_kept(*slot)));
        let runs = kept.chunk_by(|one, next| one + 1 == *next);
        Self(runs.filter_map(|run| Some(*run.first()?..=*run.last()?)).collect())
    }

    /// All slots.
    pub fn all() -> Self {
        Self(Vec::from([0..=SLOTS - 1]))
    }

    /// Returns true if the set contains every slot.
    #[inline]
    pub fn is_all(&self) -> bool {
        self.count() == usize::from(SLOTS)
    }

    /// Returns the number of slots in the set.
    pub fn count(&self) -> usize {
        self.0.iter().map(ExactSizeIterator::len).sum()
    }
}

impl fmt::Display for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.0.iter().map(|range| format!("{}-{}", range.start(), range.end()));
        f.pad(&shown.collect::<Vec<_>>().join(","))
    }
}

/// Parses comma-separated slots and slot ranges in any order, such as `5000,100-199`.
impl std::str::FromStr for Slots {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let slot = |text: &str| text.trim().parse().ok().filter(|slot| *slot < SLOTS);
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some(slot(first)?..=slot(last)?).filter(|range| !range.is_empty())
        };
        let wrong =
            || format!("it must be slots from 0 to {}, or ranges, such as 100-199,5000", SLOTS - 1);
        let mut given = text.split(',').map(range).collect::<Option<Vec<_>>>().ok_or_else(wrong)?;
        given.sort_unstable_by_key(|range| *range.start());
        let mut ranges = Vec::<RangeInclusive<u16>>::new();
        for next in given {
            match ranges.last_mut().filter(|last| *next.start() <= last.end() + 1) {
                Some(last) => *last = *last.start()..=*last.end().max(next.end()),
                None => ranges.push(next),
            }
        }
        Ok(Self(ranges))
    }
}

/// The status of a shard as seen by one node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShardStatus {
    /// The shard's ID.
    pub shard: ShardId,
    /// The shard's slots, or an empty set if this node has not received the shard map yet.
    pub slots: Slots,
    /// The namespace to which the slots belong.
    pub namespace: NamespaceId,
    /// The prefixes of the shard's namespace. The default namespace has none.
    pub prefixes: Vec<Prefix>,
    /// True if the namespace is not spread, so that any request can use all of its keys.
    pub is_whole: bool,
    /// The latest status of this node's replica of the shard, if there is one.
    pub member: Option<Arc<Status>>,
    /// The best known status of the shard. This is the local replica's status while that replica is
    /// up to date. Otherwise it is another node's report, if any, which contains only the leader,
    /// members, indexes, key counts and sizes.
    pub known: Arc<Status>,
    /// The role that this node should have in the shard.
    pub wanted: DesiredRole,
    /// True if a move is adding or removing this node's replica of the shard.
    pub is_moving: bool,
    /// The local replica's write and read counts since the last layout change. Unlike lifetime
    /// totals, these counts are comparable between older and newer shards.
    pub recent_commands: (u64, u64),
    /// The name of the node that is the preferred leader because it receives most of the writes.
    pub client_node: Option<String>,
    /// True if the shard is several seconds late in copying a change to users, functions or
    /// settings from the root group. Only the shard's leader reports this.
    pub lacks_copy: bool,
}

impl ShardStatus {
    /// Creates a shard status from only the status of the local replica, `member`.
    pub fn of_member(shard: ShardId, member: Status) -> Self {
        let known = Arc::new(member);
        Self { shard, member: Some(Arc::clone(&known)), known, ..Self::default() }
    }

    /// Returns the status of the local replica, or else the status that another node has reported.
    pub fn nearest(&self) -> &Status {
        self.member.as_ref().unwrap_or(&self.known)
    }

    /// Returns the name of the local replica's Raft role, or `none` if this node has no replica.
    pub fn role(&self) -> &'static str {
        self.member.as_ref().map_or("none", |member| member.role.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SHARDS_MAX;

    fn slots(ranges: &[(u16, u16)]) -> Option<Slots> {
        Slots::new(ranges.iter().map(|(first, last)| *first..=*last).collect())
    }

    #[test]
    fn an_even_map_assigns_each_slot_to_one_shard_in_nearly_equal_shares() {
        for count in 1..=u16::try_from(SHARDS_MAX).unwrap() {
            let map = ShardMap::even(count);
            let sizes = Vec::from_iter(map.iter().map(|(_, slots)| slots.count()));
            assert!(sizes[0] - sizes[sizes.len() - 1] <= 1 && map.count() == count, "{map:?}");
            for (shard, slots) in map.iter() {
                let ends = [*slots.ranges()[0].start(), *slots.ranges()[0].end()];
                assert_eq!(ends.map(|slot| map.shard_of(slot)), [shard; 2]);
            }
        }
        assert_eq!(ShardMap::even(4).slots(ShardId(2)).unwrap().to_string(), "4096-8191");
    }

    #[test]
    fn a_split_takes_some_slots_of_a_shard_or_all_slots_of_the_root_group() {
        let after = |map: &ShardMap, parent, child, ranges: &[(u16, u16)]| {
            let (parent, child, slots) = (ShardId(parent), ShardId(child), slots(ranges)?);
            map.after(&Split { number: 1, parent, child, slots, ..Split::default() })
        };
        let (none, all) = (ShardMap::default(), [(0, SLOTS - 1)]);
        assert_eq!((none.shard_of(7), after(&none, 0, 1, &[(0, 9)])), (ShardId::ROOT, None));
        let one = after(&none, 0, 1, &all).unwrap();
        assert_eq!(after(&one, 1, 2, &[(8192, SLOTS - 1)]), Some(ShardMap::even(2)));
        let two = after(&one, 1, 2, &[(5, 5)]).unwrap();
        assert_eq!(two.slots(ShardId::FIRST).unwrap().to_string(), "0-4,6-16383");
        let wrong =
            [(1, 3, (4, 5)), (2, 3, (5, 5)), (1, 4, (0, 0)), (0, 3, (0, 0)), (3, 3, (0, 0))];
        for (parent, child, range) in wrong {
            assert_eq!(after(&two, parent, child, &[range]), None, "{parent} {child} {range:?}");
        }
    }

    #[test]
    fn slot_ranges_are_parsed_in_any_order_and_adjacent_or_overlapping_ranges_merge() {
        let read = |text: &str| text.parse::<Slots>().ok();
        assert_eq!(read("16383, 5,0-4,2-3,7"), slots(&[(0, 5), (7, 7), (16383, 16383)]));
        for wrong in ["", "1,", "16384", "3-2", "-1", "1-2-3", "a"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn lists_of_raft_groups_are_formatted_with_ranges_of_shard_numbers() {
        for (groups, name) in [
            (&[0][..], "the root"),
            (&[0, 2], "the root and shard 2"),
            (&[1, 2], "shards 1 and 2"),
            (&[2, 3, 4], "shards 2-4"),
            (&[1, 2, 3, 5, 6], "shards 1-3, 5 and 6"),
            (&[1, 2, 3, 4, 5, 6], "all shards"),
        ] {
            assert_eq!(name_groups(&Vec::from_iter(groups.iter().copied().map(ShardId)), 6), name);
        }
    }

    #[test]
    fn a_map_with_a_gap_or_an_overlap_is_rejected() {
        let map = |first, second| {
            ShardMap::new(vec![slots(&[(0, first)])?, slots(&[(second, SLOTS - 1)])?])
        };
        assert!(map(9, 10).is_some() && map(9, 11).is_none() && map(9, 9).is_none());
        for wrong in [&[(0, SLOTS)][..], &[(2, 1)], &[(5, 6), (6, 7)]] {
            assert_eq!(slots(wrong), None, "{wrong:?}");
        }
    }
}
