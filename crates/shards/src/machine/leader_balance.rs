//! Distributes shard leadership evenly over the nodes. Each node decides for the shards that it
//! leads, because only a leader knows which followers are ready to take over.

use std::collections::VecDeque;

use quorate_api::shards::ShardId;

/// A shard's current leader and possible next leaders, as input for leader balancing.
pub(super) struct Shard<'a> {
    pub(super) shard: ShardId,
    pub(super) leader: &'a str,
    /// The nodes that are eligible to take over the shard's leadership.
    pub(super) successors: Vec<&'a str>,
}

/// Returns a shard whose leadership the node `own` should transfer, and the target node.
///
/// A transfer must move leadership into the preferred leader zone, or to a node that leads at least
/// two fewer shards, or be the first in a shortest chain of transfers to such a node. These
/// conditions guarantee that balancing terminates.
pub(super) fn next_transfer<'a>(
    own: &str,
    shards: &[Shard<'a>],
    is_in_lead_zone: impl Fn(&str) -> bool,
) -> Option<(ShardId, &'a str)> {
    let leader_count = |name: &str| shards.iter().filter(|shard| shard.leader == name).count();
    let transfers = |from: &str| {
        let led = shards.iter().filter(|shard| shard.leader == from);
        Vec::from_iter(led.flat_map(|group| group.successors.iter().map(|to| (group.shard, *to))))
    };
    let cost = |name: &str| (!is_in_lead_zone(name), leader_count(name));
    let mut direct = transfers(own);
    let (is_outside, own_count) = cost(own);
    direct.sort_by_cached_key(|(_, to)| cost(to));
    // Search breadth-first. Each item is the first transfer of a chain, and the chain's last node.
    let mut queue = VecDeque::from_iter(direct.iter().map(|&(shard, to)| ((shard, to), to)));
    let mut seen = Vec::new();
    while let Some((transfer, name)) = queue.pop_front() {
        if seen.contains(&name) {
            continue;
        }
        seen.push(name);
        let (is_target_outside, target_count) = cost(name);
        // Entering the preferred leader zone justifies only a direct transfer, not a chain, because
        // the intermediate node can transfer its own leadership into that zone.
        if (is_target_outside, target_count + 1) < (is_outside, own_count)
            && (name == transfer.1 || is_target_outside == is_outside)
        {
            return Some(transfer);
        }
        if (is_target_outside, target_count + 1) == (is_outside, own_count) {
            queue.extend(transfers(name).into_iter().map(|(_, next)| (transfer, next)));
        }
    }
    None
}

/// Sorts the `voters` of a new shard with its best leader first, so that balancing need not
/// interrupt the shard right after its split. `leaders` has the leader of each existing shard.
pub(super) fn sort_by_leader_preference(
    voters: &mut [String],
    leaders: &[&str],
    is_in_lead_zone: impl Fn(&str) -> bool,
) {
    let leader_count = |name: &str| leaders.iter().filter(|leader| **leader == name).count();
    let cost = |name: &str| (!is_in_lead_zone(name), leader_count(name));
    voters.sort_by_cached_key(|name| cost(name));
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINES: [&str; 4] = ["a", "b", "c", "d"];

    /// Simulates leader balancing, with all nodes deciding simultaneously until no transfer
    /// remains. Each element of `voters` lists one shard's voters, leader first. Returns the number
    /// of shards that each node leads in the end, and the number of transfers.
    fn spread(voters: &[&'static str], zone: &str) -> ([usize; 4], usize) {
        let mut leaders = Vec::from_iter(voters.iter().map(|names| &names[..1]));
        let mut count = 0;
        loop {
            let shard = |(at, leader): (u16, &&'static str)| {
                let is_other = |it: &&str| it != leader && voters[usize::from(at)].contains(it);
                let successors = MACHINES.into_iter().filter(is_other).collect();
                Shard { shard: ShardId(at), leader, successors }
            };
            let shards = Vec::from_iter((0..).zip(&leaders).map(shard));
            let decide = |own| next_transfer(own, &shards, |name| zone.contains(name));
            let transfers = Vec::from_iter(MACHINES.into_iter().filter_map(decide));
            if transfers.is_empty() {
                let leads = |own| leaders.iter().filter(|it| **it == own).count();
                return (MACHINES.map(leads), count);
            }
            count += transfers.len();
            assert!(count < 100, "no end: {leaders:?}");
            for (shard, to) in transfers {
                leaders[usize::from(shard.0)] = to;
            }
        }
    }

    #[test]
    fn leadership_becomes_balanced_from_any_initial_distribution() {
        for start in 0..3_usize.pow(7) {
            let voters = (0..7).map(|at| ["abc", "bca", "cab"][start / 3_usize.pow(at) % 3]);
            let (mut leads, _) = spread(&Vec::from_iter(voters), "");
            leads.sort_unstable();
            assert_eq!(leads, [0, 2, 2, 3], "{start}");
        }
    }

    #[test]
    fn a_new_shard_starts_on_the_voter_that_leads_fewest_shards_in_the_preferred_zone() {
        let order = |leaders: &[&str], zone: &str| {
            let mut voters = ["a", "b", "c"].map(str::to_owned);
            sort_by_leader_preference(&mut voters, leaders, |name| zone.contains(name));
            voters.concat()
        };
        assert_eq!(order(&[], ""), "abc");
        assert_eq!(order(&["a", "b", "d"], ""), "cab");
        assert_eq!(order(&["a", "a", "b"], "ab"), "bac");
    }

    #[test]
    fn balancing_makes_no_unnecessary_leadership_transfers() {
        assert_eq!(spread(&["abc"; 6], ""), ([2, 2, 2, 0], 4));
        assert_eq!(spread(&["ab"; 6], ""), ([3, 3, 0, 0], 3));
    }

    #[test]
    fn a_chain_of_transfers_reaches_a_node_that_shares_no_shard_with_the_busiest() {
        assert_eq!(spread(&["ab", "ab", "bc", "cd"], ""), ([1; 4], 3));
    }

    #[test]
    fn leadership_moves_to_the_preferred_zone_where_that_zone_has_voters() {
        assert_eq!(spread(&["abc"; 6], "bc").0, [0, 3, 3, 0]);
        assert_eq!(spread(&["ab", "ab", "ab", "ab", "ac", "ac"], "c").0, [2, 2, 2, 0]);
    }
}
