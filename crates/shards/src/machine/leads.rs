//! Spreads the leads of the shards over the machines. Each machine decides for the shards that it
//! leads, because only a leader knows who is fit to follow it.

use quorate_node::shards::ShardReport;

/// A shard, as this machine sees it.
pub(super) struct Shard<'a> {
    leader: Option<&'a str>,
    /// The machines that could take the lead; none unless this machine has it.
    successors: &'a [String],
}

impl<'a> Shard<'a> {
    pub(super) fn of(report: &'a ShardReport) -> Self {
        let leader = report.status.members.iter().find(|member| member.leader);
        Self { leader: leader.map(|member| member.id.as_str()), successors: &report.successors }
    }
}

/// The position of the shard that the machine `own` should hand over, and to whom. Each transfer
/// goes to the zone that should lead, or narrows a difference of at least two leads. So they come
/// to an end.
pub(super) fn next_transfer<'a>(
    own: &str,
    shards: &[Shard<'a>],
    is_steady: impl Fn(&str) -> bool,
    is_in_lead_zone: impl Fn(&str) -> bool,
) -> Option<(usize, &'a str)> {
    if shards.iter().any(|shard| shard.leader.is_none()) {
        return None;
    }
    let leads = |name: &str| shards.iter().filter(|shard| shard.leader == Some(name)).count();
    let transfers = shards
        .iter()
        .enumerate()
        .flat_map(|(at, shard)| shard.successors.iter().map(move |name| (at, name.as_str())));
    let cost = |name: &str, more| (!is_in_lead_zone(name), leads(name) + more);
    let best = transfers.filter(|(_, to)| is_steady(to)).min_by_key(|(_, to)| cost(to, 0));
    best.filter(|(_, to)| cost(to, 1) < cost(own, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINES: [&str; 3] = ["a", "b", "c"];

    /// Lets all machines decide at the same time, until none has anything to do. Returns how many
    /// shards each one leads then, and the number of transfers.
    fn spread(leaders: &mut [&'static str], unsteady: &str, zone: &str) -> ([usize; 3], usize) {
        let decide = |leaders: &[&'static str], own: &str| {
            let others = MACHINES.iter().filter(|it| **it != own).map(|it| (*it).to_owned());
            let others = Vec::from_iter(others);
            let shard = |leader: &&'static str| Shard {
                leader: Some(*leader),
                successors: if *leader == own { &others } else { &[] },
            };
            let shards = Vec::from_iter(leaders.iter().map(shard));
            let (at, to) =
                next_transfer(own, &shards, |name| name != unsteady, |name| zone.contains(name))?;
            Some((at, *MACHINES.iter().find(|it| **it == to)?))
        };
        let mut count = 0;
        loop {
            let transfers = Vec::from_iter(MACHINES.iter().filter_map(|own| decide(leaders, own)));
            if transfers.is_empty() {
                return (
                    MACHINES.map(|own| leaders.iter().filter(|it| **it == own).count()),
                    count,
                );
            }
            count += transfers.len();
            assert!(count < 100, "no end: {leaders:?}");
            transfers.into_iter().for_each(|(at, to)| leaders[at] = to);
        }
    }

    #[test]
    fn from_any_start_the_leads_end_up_even() {
        for start in 0..3_usize.pow(7) {
            let mut leaders: [_; 7] = std::array::from_fn(|at| {
                MACHINES[start / 3_usize.pow(u32::try_from(at).unwrap()) % 3]
            });
            let (mut leads, _) = spread(&mut leaders, "", "");
            leads.sort_unstable();
            assert_eq!(leads, [2, 2, 3], "{start}");
        }
    }

    #[test]
    fn no_more_leads_move_than_must_and_none_to_a_machine_that_is_not_steady() {
        assert_eq!(spread(&mut ["a"; 6], "", ""), ([2, 2, 2], 4));
        assert_eq!(spread(&mut ["a"; 6], "c", ""), ([3, 3, 0], 3));
    }

    #[test]
    fn leads_go_to_the_zone_of_the_policy_while_a_machine_there_is_steady() {
        assert_eq!(spread(&mut ["a"; 6], "", "bc").0, [0, 3, 3]);
        assert_eq!(spread(&mut ["a"; 6], "c", "c").0, [3, 3, 0]);
    }
}
