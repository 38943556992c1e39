//! Spreads the leads of the shards over the machines. Each machine decides for the shards that it
//! leads, because only a leader knows who is fit to follow it.

use std::collections::VecDeque;

use quorate_api::shards::ShardId;

/// A shard that has a leader.
pub(super) struct Shard<'a> {
    pub(super) shard: ShardId,
    pub(super) leader: &'a str,
    /// The machines that could take the lead.
    pub(super) successors: Vec<&'a str>,
}

/// The shard that the machine `own` should hand over, and to whom. Each transfer goes to the zone
/// that should lead, narrows a difference of at least two leads, or is the first on a shortest way
/// to a machine with two leads less. So they come to an end.
pub(super) fn next_transfer<'a>(
    own: &str,
    shards: &[Shard<'a>],
    is_in_lead_zone: impl Fn(&str) -> bool,
) -> Option<(ShardId, &'a str)> {
    let leads = |name: &str| shards.iter().filter(|shard| shard.leader == name).count();
    let transfers = |from: &str| {
        let led = shards.iter().filter(|shard| shard.leader == from);
        Vec::from_iter(led.flat_map(|it| it.successors.iter().map(|to| (it.shard, *to))))
    };
    let cost = |name: &str| (!is_in_lead_zone(name), leads(name));
    let (mut first, (is_outside, most)) = (transfers(own), cost(own));
    first.sort_by_cached_key(|(_, to)| cost(to));
    let (mut ways, mut seen) =
        (VecDeque::from_iter(first.iter().map(|it| (*it, it.1))), Vec::new());
    while let Some((transfer, name)) = ways.pop_front() {
        if seen.contains(&name) {
            continue;
        }
        seen.push(name);
        let (its_outside, its_leads) = cost(name);
        // Another machine needs no help to give a lead to the zone.
        if (its_outside, its_leads + 1) < (is_outside, most)
            && (name == transfer.1 || its_outside == is_outside)
        {
            return Some(transfer);
        }
        if (its_outside, its_leads + 1) == (is_outside, most) {
            ways.extend(transfers(name).into_iter().map(|(_, next)| (transfer, next)));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINES: [&str; 4] = ["a", "b", "c", "d"];

    /// Each shard has the names of the machines that could lead it, its leader first. Lets all
    /// machines decide at the same time, until none has anything to do. Returns how many shards
    /// each one leads then, and the number of transfers.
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
            transfers.into_iter().for_each(|(at, to)| leaders[usize::from(at.0)] = to);
        }
    }

    #[test]
    fn from_any_start_the_leads_end_up_even() {
        for start in 0..3_usize.pow(7) {
            let voters = (0..7).map(|at| ["abc", "bca", "cab"][start / 3_usize.pow(at) % 3]);
            let (mut leads, _) = spread(&Vec::from_iter(voters), "");
            leads.sort_unstable();
            assert_eq!(leads, [0, 2, 2, 3], "{start}");
        }
    }

    #[test]
    fn no_more_leads_move_than_must() {
        assert_eq!(spread(&["abc"; 6], ""), ([2, 2, 2, 0], 4));
        assert_eq!(spread(&["ab"; 6], ""), ([3, 3, 0, 0], 3));
    }

    #[test]
    fn a_lead_reaches_a_machine_that_shares_no_shard_with_the_one_that_has_too_many() {
        assert_eq!(spread(&["ab", "ab", "bc", "cd"], ""), ([1; 4], 3));
    }

    #[test]
    fn leads_go_to_the_zone_of_the_policy_as_far_as_it_has_voters() {
        assert_eq!(spread(&["abc"; 6], "bc").0, [0, 3, 3, 0]);
        assert_eq!(spread(&["ab", "ab", "ab", "ab", "ac", "ac"], "c").0, [2, 2, 2, 0]);
    }
}
