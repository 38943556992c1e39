//! Chooses the next membership change of a shard. The choice is a pure function of the root group's
//! layout and the status report of the shard's leader.
//!
//! A node sends its own requests to join a shard as a learner, and to leave the shard after a
//! demotion. The leader replaces a voter by swapping it with a learner in one joint configuration
//! change, so the quorum size stays constant.

use quorate_api::limits::VOTERS_MAX;
use quorate_api::placement::DesiredRole;
use quorate_api::shards::ShardId;
use quorate_api::status::{MemberStatus, Wish};
use quorate_node::planted::{self, PlantedBug};
use quorate_node::shards::ShardReport;

use super::overview::{ClusterOverview, has_or_gets_vote};

/// A shard's leader removes a learner that should leave the shard once the learner has been
/// unreachable for this many milliseconds.
const UNREACHABLE_MS: u64 = 3000;

/// A membership change that a shard's leader applies to one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MembershipStep {
    /// The member becomes a voter once it has caught up with the leader's log.
    Promote,
    Demote,
    /// The member becomes a learner, and the learner with this node number becomes a voter.
    SwapWith(u64),
    Remove,
}

/// Compares a shard's actual membership with the membership that the root group specifies.
struct MembershipDiff<'a> {
    overview: &'a ClusterOverview,
    shard: ShardId,
    report: &'a ShardReport,
    voters: usize,
    wanted_voters: usize,
}

/// Returns the next membership change of `shard`, and the member that the change affects. `report`
/// must come from the shard's leader.
pub(super) fn next_step<'a>(
    overview: &'a ClusterOverview,
    shard: ShardId,
    report: &'a ShardReport,
) -> Option<(MembershipStep, &'a MemberStatus)> {
    if overview.is_root_swapping && !overview.has_placement() {
        return None;
    }
    let rows = &report.status.members;
    let voters = rows.iter().filter(|row| row.voter).count();
    let wanted_voters = overview.voters(shard).len();
    let comparison = MembershipDiff { overview, shard, report, voters, wanted_voters };
    let steps = rows.iter().filter_map(|row| comparison.step_for(row));
    // Prefer a change that cannot endanger the quorum. The shard may reject a riskier change, which
    // would then block the other changes.
    steps.min_by_key(|(_, row)| (row.voter, comparison.is_healthy(row), row.leader))
}

impl<'a> MembershipDiff<'a> {
    /// Returns the role that the member `row` should have in the shard, or `None` if the member's
    /// node has left the cluster.
    fn wanted(&self, row: &MemberStatus) -> Option<DesiredRole> {
        Some(self.overview.wanted(self.overview.machine(&row.id)?, self.shard))
    }

    fn is_healthy(&self, row: &MemberStatus) -> bool {
        row.alive && !self.report.stalled.contains(&row.id)
    }

    fn step_for(&self, row: &'a MemberStatus) -> Option<(MembershipStep, &'a MemberStatus)> {
        let has_surplus =
            self.voters > self.wanted_voters || planted::is(PlantedBug::MoveTakesVoteFirst);
        let cannot_leave = row.silent_ms >= UNREACHABLE_MS || self.report.stalled.contains(&row.id);
        let step = match self.wanted(row) {
            None => Some(MembershipStep::Remove),
            Some(DesiredRole::Voter) if row.voter => None,
            Some(DesiredRole::Voter) => return self.step_for_future_voter(row),
            Some(_) if row.voter && planted::is(PlantedBug::ShardsKeepVotes) => None,
            Some(_) if row.voter => has_surplus.then_some(MembershipStep::Demote),
            Some(_) if row.wish == Wish::Vote => Some(MembershipStep::Demote),
            Some(DesiredRole::Nothing) => cannot_leave.then_some(MembershipStep::Remove),
            Some(DesiredRole::Learner) => None,
        };
        Some((step?, row))
    }

    fn step_for_future_voter(
        &self,
        new: &'a MemberStatus,
    ) -> Option<(MembershipStep, &'a MemberStatus)> {
        assert!(!new.voter, "only a learner can be promoted or replace a voter");
        let rows = self.report.status.members.iter();
        let others = rows.filter(|row| row.node != new.node && has_or_gets_vote(row)).count();
        // A sole voter is the leader, and needs a second voter to transfer its leadership to.
        let can_swap = self.voters > 1
            && !planted::is(PlantedBug::ShardsKeepVotes)
            && !planted::is(PlantedBug::ShardPromotesFirst);
        let replaced = self
            .voter_replaced_by(new)
            .filter(|old| can_swap && (others >= self.wanted_voters || !self.is_healthy(old)));
        let has_caught_up = new.alive && self.report.caught_up.contains(&new.id);
        match replaced {
            Some(old) if has_caught_up => Some((MembershipStep::SwapWith(new.node), old)),
            // Withdraws a pending promotion, which would add a voter instead of replacing one.
            Some(_) if new.wish == Wish::Vote => Some((MembershipStep::Demote, new)),
            None if new.wish != Wish::Vote && others < VOTERS_MAX => {
                Some((MembershipStep::Promote, new))
            }
            Some(_) | None => None,
        }
    }

    /// Chooses which outgoing voter the learner `new` replaces. Prefers a failed voter, and then a
    /// voter in the same zone as `new`, so that no zone temporarily holds a majority.
    fn voter_replaced_by(&self, new: &MemberStatus) -> Option<&'a MemberStatus> {
        let zone = |row: &MemberStatus| self.overview.machine(&row.id).map(|node| &node.zone);
        let is_planned = |old: &MemberStatus| {
            let mut moves =
                self.overview.layout.moves.iter().filter(|planned| planned.shard == self.shard);
            moves.any(|planned| {
                planned.from.as_ref() == Some(&old.id) && planned.to.as_ref() == Some(&new.id)
            })
        };
        let rows = self.report.status.members.iter();
        let outgoing = rows.filter(|row| row.voter && self.wanted(row) != Some(DesiredRole::Voter));
        outgoing.min_by_key(|old| {
            (self.is_healthy(old), zone(old) != zone(new), !is_planned(old), old.leader)
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use quorate_api::Status;
    use quorate_api::shards::ShardMap;
    use quorate_node::shards::Layout;

    use super::*;

    /// Parses a member list with one letter per member. Uppercase letters are voters, `d>a` will
    /// replace `A`, `d+` has a pending promotion, and `C!` is down.
    pub(in crate::machine) fn table(text: &str) -> Vec<MemberStatus> {
        let number = |name: &str| u64::from(name.as_bytes()[0].to_ascii_lowercase());
        let row = |word: &str| {
            let voter = word.starts_with(char::is_uppercase);
            let wish = match word.split_once('>') {
                Some((_, old)) => Wish::Replaces(number(old)),
                None if voter || word.contains('+') => Wish::Vote,
                None => Wish::StaysLearner,
            };
            let node = number(word);
            let id = word[..1].to_lowercase();
            let alive = !word.contains('!');
            let silent_ms = if alive { 0 } else { UNREACHABLE_MS };
            MemberStatus { node, id, voter, wish, alive, silent_ms, ..MemberStatus::default() }
        };
        text.split(' ').map(row).collect()
    }

    /// Builds a cluster with one shard. `root` lists the root group's members, and `placed` lists
    /// the shard's desired voters. If `placed` is empty, the cluster has no placement.
    pub(in crate::machine) fn overview(root: &str, placed: &str) -> ClusterOverview {
        let names = Vec::from_iter(placed.split_whitespace().map(str::to_owned));
        let placement = if names.is_empty() { Vec::new() } else { vec![names] };
        let layout = Layout { map: ShardMap::even(1).into(), placement, ..Layout::default() };
        let root = Status { members: table(root), ..Status::default() };
        ClusterOverview { root, layout: layout.into(), ..ClusterOverview::default() }
    }

    fn step(root: &str, shard: &str) -> String {
        placed_step(root, "", shard)
    }

    /// Returns the next membership change as text. In the member list `shard`, `d~` marks a member
    /// that has not caught up, and `d?` marks a stalled member.
    fn placed_step(root: &str, placed: &str, shard: &str) -> String {
        step_with(&overview(root, placed), shard)
    }

    fn step_with(overview: &ClusterOverview, shard: &str) -> String {
        let names = |fits: fn(&&str) -> bool| {
            shard.split(' ').filter(fits).map(|word| word[..1].to_lowercase()).collect()
        };
        let report = ShardReport {
            status: Status { members: table(shard), ..Status::default() }.into(),
            caught_up: names(|word| !word.contains(['~', '?', '!', '+'])),
            stalled: names(|word| word.contains('?')),
            ..ShardReport::default()
        };
        match next_step(overview, ShardId::FIRST, &report) {
            Some((MembershipStep::SwapWith(new), old)) => {
                format!("Swap {} {}", old.id, char::from(u8::try_from(new).unwrap()))
            }
            Some((step, row)) => format!("{step:?} {}", row.id),
            None => String::new(),
        }
    }

    #[test]
    fn a_shard_changes_no_members_while_the_root_group_is_swapping_voters() {
        let overview = ClusterOverview { is_root_swapping: true, ..overview("A B C D", "") };
        assert_eq!(step_with(&overview, "A B C d"), "");
    }

    #[test]
    fn a_new_voter_replaces_a_failed_voter_or_else_the_voter_in_the_same_zone() {
        let mut overview = overview("A B C d+ e+", "a d e");
        for (node, zone) in overview.root.members.iter_mut().zip(["x", "y", "z", "z", "y"]) {
            node.zone = zone.to_owned();
        }
        assert_eq!(step_with(&overview, "A B C d e~"), "Swap c d");
        assert_eq!(step_with(&overview, "A B! C d e~"), "Swap b d");
        assert_eq!(step_with(&overview, "A B? C d e~"), "Swap b d");
    }

    #[test]
    fn a_shard_mirrors_the_promotions_and_demotions_of_the_root_group() {
        assert_eq!(step("A B C d", "A B C d"), "");
        assert_eq!(step("A B C d+", "A B C d"), "", "a spare, or a machine that is catching up");
        assert_eq!(step("A B C D", "A B C d"), "Promote d");
        assert_eq!(step("A B C D", "A B C d+"), "");
        assert_eq!(step("A B c", "A B C"), "Demote c");
        assert_eq!(step("A B c", "A B c+"), "Demote c");
        assert_eq!(step("A B", "A B c"), "Remove c");
    }

    #[test]
    fn a_voter_keeps_its_vote_until_its_successor_has_caught_up_and_they_swap() {
        for root in ["A B C d>c", "A B c+ D"] {
            assert_eq!(step(root, "A B C"), "");
            assert_eq!(step(root, "A B C! d~"), "");
            assert_eq!(step(root, "A B C d"), "Swap c d");
            assert_eq!(step(root, "A B C d+"), "Demote d");
            assert_eq!(step(root, "A B C D"), "Demote c");
        }
        assert_eq!(step("A B C D E F G h>a", "A B C D E F G h"), "Swap a h");
        assert_eq!(step("A b>a", "A b"), "Promote b", "a sole voter needs a successor");
    }

    #[test]
    fn a_promotion_or_the_removal_of_a_failed_voter_precedes_other_membership_changes() {
        assert_eq!(step("A C D E", "A B C d"), "Promote d");
        assert_eq!(step("A", "A B C!"), "Remove c");
    }

    #[test]
    fn shard_voters_follow_the_placement_and_only_unhealthy_extra_learners_are_removed() {
        let step = |shard| placed_step("A B C d+", "b c d", shard);
        assert_eq!(step("A B C"), "");
        assert_eq!(step("A B C d"), "Swap a d");
        assert_eq!(step("A B C D"), "Demote a");
        assert_eq!(step("a B C D"), "");
        assert_eq!(step("a! B C D"), "Remove a");
        assert_eq!(step("a? B C D"), "Remove a");
        assert_eq!(placed_step("a B C D", "b c d", "a! B C D"), "", "a replica for reads");
    }
}
