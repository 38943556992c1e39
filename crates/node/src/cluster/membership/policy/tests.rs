//! Example-based and property-based tests of the member policy's decisions.

use proptest::prelude::*;

use super::*;

const LONG: Duration = Duration::from_hours(48);

fn policy(settings: &[(&str, &str)]) -> MemberPolicy {
    let mut policy = MemberPolicy::default();
    settings.iter().for_each(|(name, text)| policy.set(name, text).unwrap());
    policy
}

/// Builds a healthy cluster with members n1, n2 and so on in the given zones. n1 is the leader.
fn healthy_cluster<'a>(
    policy: &'a MemberPolicy,
    voters: &[&'a str],
    spares: &[&'a str],
) -> PolicyInput<'a> {
    let names = ["n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9", "n10", "n11", "n12"];
    let roles = voters.iter().map(|zone| (*zone, Role::Voter));
    let roles = roles.chain(spares.iter().map(|zone| (*zone, Role::Spare)));
    let members = (1..).zip(names).zip(roles).map(|((node, name), (zone, role))| ObservedMember {
        node: NodeId(node),
        name,
        zone,
        role,
        failure: None,
        unreachable_for: None,
        caught_up_for: Some(LONG),
        healthy_for: Some(LONG),
        is_receiving_snapshot: false,
        has_broken_link: false,
    });
    let leader = NodeId(1);
    let members = members.collect();
    PolicyInput { policy, leader, members, since_swap: LONG, may_transfer: true, may_shrink: false }
}

fn make_unreachable(member: &mut ObservedMember<'_>, time: Duration) {
    member.unreachable_for = Some(time);
    member.caught_up_for = None;
    member.healthy_for = None;
    member.failure =
        (time >= MemberPolicy::default().replace_after).then_some(ReplacementReason::Unreachable);
}

fn reason(policy_input: &PolicyInput<'_>) -> String {
    decide(policy_input).map(|(_, reason)| reason).unwrap_or_default()
}

/// Applies `step` to `policy_input`, and skips the waiting time before the next swap.
fn apply_step(policy_input: &mut PolicyInput<'_>, step: Step) {
    let mut set_role = |node, role| {
        policy_input.members.iter_mut().find(|it| it.node == node).unwrap().role = role;
    };
    match step {
        Step::Swap { old, new } => {
            set_role(old, Role::Spare);
            set_role(new, Role::Voter);
        }
        Step::Promote(new) => set_role(new, Role::Voter),
        Step::Demote(old) => set_role(old, Role::Spare),
        Step::TransferLeadership(new) => policy_input.leader = new,
        Step::Forget(old) => policy_input.members.retain(|it| it.node != old),
    }
    policy_input.since_swap = LONG;
}

#[test]
fn if_shrinking_is_allowed_excess_voters_become_spares_and_zones_stay_balanced() {
    let policy = MemberPolicy::default();
    let mut now = healthy_cluster(&policy, &["a", "a", "b", "b", "c", "c"], &[]);
    assert_eq!(reason(&now), "");
    now.may_shrink = true;
    while let Some((step, _)) = decide(&now) {
        apply_step(&mut now, step);
    }
    assert_eq!(Vec::from_iter(now.voters().map(|it| it.name)), ["n1", "n4", "n6"]);
}

#[test]
fn an_unreachable_voter_is_replaced_in_time_by_a_stable_spare_in_its_zone() {
    let policy = policy(&[]);
    let mut now = healthy_cluster(&policy, &["a", "b", "c"], &["a", "c"]);
    make_unreachable(&mut now.members[2], Duration::from_secs(299));
    assert_eq!(reason(&now), "");
    make_unreachable(&mut now.members[2], Duration::from_secs(300));
    assert_eq!(reason(&now), "n5 takes the vote of n3, because n3 was silent for 5m");
    now.members[4].caught_up_for = Some(Duration::from_secs(29));
    assert_eq!(reason(&now), "n4 takes the vote of n3, because n3 was silent for 5m");
    now.members[3].role = Role::Successor;
    assert_eq!(reason(&now), "");
}

#[test]
fn a_stalled_leader_transfers_its_leadership_and_is_then_replaced() {
    let policy = policy(&[]);
    let mut now = healthy_cluster(&policy, &["a", "b", "c"], &["a"]);
    now.members[0].failure = Some(ReplacementReason::Stalled);
    assert_eq!(reason(&now), "n2 is to lead, because n1 made no progress for 5m");
    apply_step(&mut now, Step::TransferLeadership(NodeId(2)));
    assert_eq!(reason(&now), "n4 takes the vote of n1, because n1 made no progress for 5m");
}

#[test]
fn swaps_that_only_balance_zones_wait_for_ten_stable_minutes() {
    let policy = policy(&[]);
    let mut now = healthy_cluster(&policy, &["a", "a", "b"], &["c"]);
    assert_eq!(reason(&now), "n4 takes the vote of n2, because a has more voters than c");
    now.since_swap = Duration::from_secs(599);
    assert_eq!(reason(&now), "");
    now.since_swap = LONG;
    now.members[2].caught_up_for = Some(Duration::from_secs(29));
    assert_eq!(reason(&now), "", "n3 has just restarted");
    assert_eq!(reason(&healthy_cluster(&policy, &["", "", ""], &["c"])), "");
}

#[test]
fn changing_the_zones_moves_all_voters_and_the_leadership() {
    let policy = policy(&[("vote-in", "us")]);
    let mut now = healthy_cluster(&policy, &["eu"; 3], &["us"; 3]);
    let mut reasons = Vec::new();
    while let Some((step, reason)) =
        decide(&PolicyInput { since_swap: STABLE_AFTER, ..now.clone() })
    {
        apply_step(&mut now, step);
        reasons.push(reason);
    }
    let expected = [
        "n4 takes the vote of n2, because n2 is not in us",
        "n5 takes the vote of n3, because n3 is not in us",
        "n4 is to lead, because it is in us",
        "n6 takes the vote of n1, because n1 is not in us",
    ];
    assert_eq!(reasons, expected);
}

#[test]
fn the_preferred_leader_zone_gets_a_voter_and_then_the_leadership() {
    let policy = policy(&[("lead-in", "d")]);
    let mut now = healthy_cluster(&policy, &["a", "b", "c"], &["d"]);
    assert_eq!(reason(&now), "n4 takes the vote of n2, because the leader is to be in d");
    apply_step(&mut now, Step::Swap { old: NodeId(2), new: NodeId(4) });
    assert_eq!(reason(&now), "n4 is to lead, because it is in d");
    now.members[2].has_broken_link = true;
    assert_eq!(reason(&now), "n4 is to lead, because it is in d");
    now.members[3].has_broken_link = true;
    assert!(decide(&now).is_none());
}

#[test]
fn a_lost_voter_without_a_spare_does_not_block_a_transfer_to_the_leader_zone() {
    let policy = policy(&[("lead-in", "a")]);
    let mut now = healthy_cluster(&policy, &["b", "a", "a"], &[]);
    make_unreachable(&mut now.members[1], Duration::from_secs(299));
    assert_eq!(reason(&now), "", "n2 may be restarting");
    make_unreachable(&mut now.members[1], Duration::from_secs(300));
    assert_eq!(reason(&now), "n3 is to lead, because it is in a");
}

/// Asserts the safety conditions that every policy step must satisfy.
fn check_step(now: &PolicyInput<'_>, step: Step) {
    let member = |node| now.members.iter().find(|it| it.node == node).unwrap();
    let policy = now.policy;
    let voters = now.voters().count();
    let steady = Some(Duration::from_secs(30));
    let all_are_healthy =
        now.voters().all(|it| it.caught_up_for >= steady || it.unreachable_for == Some(LONG));
    assert!(2 * now.voters().filter(|it| it.unreachable_for.is_none()).count() > voters);
    match step {
        Step::Swap { old, new } => {
            let old = member(old);
            let new = member(new);
            assert_eq!((old.role, new.role), (Role::Voter, Role::Spare));
            assert!(old.node != now.leader && new.caught_up_for >= steady);
            assert!(policy.may_vote_in(new.zone));
            let is_due = !policy.may_vote_in(old.zone) || now.since_swap >= REBALANCE_INTERVAL;
            assert!(
                old.unreachable_for >= Some(policy.replace_after) || (all_are_healthy && is_due)
            );
        }
        Step::Promote(new) => {
            let new = member(new);
            assert!(voters < policy.voters && new.role == Role::Spare);
            assert!(new.caught_up_for.is_some() && policy.may_vote_in(new.zone));
        }
        Step::Demote(_) => unreachable!("no step lowers the number of voters"),
        Step::TransferLeadership(new) => {
            assert!(new != now.leader && now.may_transfer && all_are_healthy);
            assert!(member(new).role == Role::Voter && member(new).healthy_for >= steady);
        }
        Step::Forget(old) => {
            let old = member(old);
            assert!(old.role != Role::Voter && !old.is_receiving_snapshot);
            assert!(old.unreachable_for >= Some(policy.forget_after.unwrap()));
        }
    }
}

/// Asserts that the cluster satisfies the policy as far as its healthy members allow.
fn check_converged(now: &PolicyInput<'_>) {
    let policy = now.policy;
    let voters = Vec::from_iter(now.voters());
    if 2 * voters.iter().filter(|it| it.unreachable_for.is_none()).count() <= voters.len() {
        return;
    }
    let is_good =
        |it: &&ObservedMember<'_>| it.caught_up_for == Some(LONG) && it.healthy_for == Some(LONG);
    let all_are_good = voters.iter().all(is_good);
    let may_vote = |it: &&ObservedMember<'_>| it.role == Role::Spare && policy.may_vote_in(it.zone);
    let crowd = |zone| voters.iter().filter(|it| it.zone == zone).count();
    for spare in now.members.iter().filter(is_good).filter(may_vote) {
        assert!(voters.len() >= policy.voters);
        assert!(voters.iter().all(|it| it.unreachable_for != Some(LONG)));
        for voter in voters.iter().filter(|it| all_are_good && it.node != now.leader) {
            assert!(policy.may_vote_in(voter.zone));
            let is_known = !voter.zone.is_empty() && !spare.zone.is_empty();
            assert!(!is_known || crowd(voter.zone) <= crowd(spare.zone) + 1);
        }
    }
    let is_wanted = |it: &&ObservedMember<'_>| policy.lead_in.as_deref() == Some(it.zone);
    if all_are_good && now.may_transfer && voters.iter().any(is_wanted) {
        assert!(voters.iter().any(|it| is_wanted(it) && it.node == now.leader));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn every_step_is_safe_and_the_steps_converge_to_the_policy(
        wanted in prop::sample::select(vec!["3", "3", "5", "7"]),
        zones in prop::sample::select(vec![("", ""), ("", "a"), ("a,b", ""), ("a,b,c", "c")]),
        forget_after in prop::sample::select(vec!["never", "1d"]),
        members in prop::collection::vec(
            (prop::sample::select(vec!["", "a", "a", "b", "c", "d"]), 0..20_u8),
            1..=12,
        ),
        (voters, since_swap_s, may_transfer) in (1..=7_usize, 0..1200_u64, any::<bool>()),
    ) {
        let vote_in = ("vote-in", zones.0);
        let lead_in = ("lead-in", zones.1);
        let policy = policy(&[("voters", wanted), ("forget-after", forget_after), vote_in, lead_in]);
        let zones = Vec::from_iter(members.iter().map(|(zone, _)| *zone));
        let (voters, spares) = zones.split_at(voters.min(zones.len()));
        let since_swap = Duration::from_secs(since_swap_s);
        let healthy = healthy_cluster(&policy, voters, spares);
        let mut now = PolicyInput { since_swap, may_transfer, ..healthy };
        for (member, (_, trouble)) in now.members.iter_mut().zip(&members).skip(1) {
            match trouble {
                0..=3 => make_unreachable(member, LONG),
                4 => make_unreachable(member, Duration::from_secs(10)),
                5 => member.caught_up_for = Some(Duration::from_secs(10)),
                6 => member.healthy_for = None,
                7 => member.caught_up_for = None,
                8 if member.role == Role::Spare => member.role = Role::Successor,
                _ => {}
            }
            member.is_receiving_snapshot = *trouble == 0;
        }
        for steps in 0.. {
            prop_assert!(steps < 40, "no rest: {now:#?}");
            match decide(&now) {
                Some((step, _)) => {
                    check_step(&now, step);
                    let before = now.voters().count();
                    apply_step(&mut now, step);
                    prop_assert!(now.voters().count() >= before);
                }
                None if now.since_swap < LONG => now.since_swap = LONG,
                None => break,
            }
        }
        check_converged(&now);
    }
}
