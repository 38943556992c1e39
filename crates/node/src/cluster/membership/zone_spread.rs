//! Measures how the voters of a Raft group are distributed over failure zones.
//!
//! The member policy and the shard planner both use this module, with different thresholds. The
//! policy only swaps roles, so it aims for an even distribution. Moving a shard copies its data, so
//! the planner accepts any distribution that survives the loss of one zone.

/// The zones of a group's voters, sorted. A voter without a zone has the empty string.
#[derive(Debug)]
pub struct ZoneSpread<'a>(Vec<&'a str>);

impl<'a> ZoneSpread<'a> {
    /// Collects one zone per voter.
    pub fn of(zones: impl Iterator<Item = &'a str>) -> Self {
        let mut zones = Vec::from_iter(zones);
        zones.sort_unstable();
        Self(zones)
    }

    /// Yields each zone with its number of voters.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&'a str, usize)> {
        let groups = self.0.chunk_by(|zone, next| zone == next);
        groups.filter_map(|group| Some((*group.first()?, group.len())))
    }

    /// Counts the pairs of voters that share a zone. An even distribution minimizes this number.
    pub(crate) fn pairs_in_same_zone(&self) -> usize {
        self.counts().map(|(_, count)| count * (count - 1) / 2).sum()
    }

    /// Counts the voters that must move so that no zone has more than a minority of `group_size`.
    /// Voters without a zone are not counted, because they could be anywhere.
    pub fn voters_beyond_minority(&self, group_size: usize) -> usize {
        let minority = (group_size / 2).max(1);
        let known = self.counts().filter(|(zone, _)| !zone.is_empty());
        known.map(|(_, count)| count.saturating_sub(minority)).sum()
    }

    /// True if `zone` is specified and contains no voter.
    pub fn is_missing(&self, zone: Option<&str>) -> bool {
        zone.is_some_and(|zone| !self.0.contains(&zone))
    }
}
