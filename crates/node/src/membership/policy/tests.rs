//! The steps of the policy in chosen situations, and in random ones.

use proptest::prelude::*;

use super::*;

const LONG: Duration = Duration::from_hours(48);

fn policy(settings: &[(&str, &str)]) -> MemberPolicy {
    let mut policy = MemberPolicy::default();
    settings.iter().for_each(|(name, text)| policy.set(name, text).unwrap());
    policy
}

/// Members n1, n2 and so on in these zones, which have long been well. n1 leads.
fn well<'a>(policy: &'a MemberPolicy, voters: &[&'a str], spares: &[&'a str]) -> Situation<'a> {
    let names = ["n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9", "n10", "n11", "n12"];
    let roles = voters.iter().map(|zone| (*zone, Role::Voter));
    let roles = roles.chain(spares.iter().map(|zone| (*zone, Role::Spare)));
    let members = (1..).zip(names).zip(roles).map(|((node, name), (zone, role))| Observed {
        node: NodeId(node),
        name,
        zone,
        role,
        failure: None,
        silent: None,
        kept_up: Some(LONG),
        fit: Some(LONG),
        gets_snapshot: false,
    });
    let (leader, members) = (NodeId(1), members.collect());
    Situation { policy, leader, members, since_swap: LONG, may_move_lead: true, may_shrink: false }
}

fn silence(member: &mut Observed<'_>, time: Duration) {
    (member.silent, member.kept_up, member.fit) = (Some(time), None, None);
    member.failure = (time >= MemberPolicy::default().replace_after).then_some(Failure::Silent);
}

fn reason(situation: &Situation<'_>) -> String {
    decide(situation).map(|(_, reason)| reason).unwrap_or_default()
}

/// Takes the step, and lets much time pass.
fn take(situation: &mut Situation<'_>, step: Step) {
    let mut give = |node, role| {
        situation.members.iter_mut().find(|it| it.node == node).unwrap().role = role;
    };
    match step {
        Step::Swap { old, new } => {
            give(old, Role::Spare);
            give(new, Role::Voter);
        }
        Step::Promote(new) => give(new, Role::Voter),
        Step::Demote(old) => give(old, Role::Spare),
        Step::HandOver(new) => situation.leader = new,
        Step::Forget(old) => situation.members.retain(|it| it.node != old),
    }
    situation.since_swap = LONG;
}

#[test]
fn with_a_placement_voters_beyond_the_policy_become_spares_and_the_zones_stay_spread() {
    let policy = MemberPolicy::default();
    let mut now = well(&policy, &["a", "a", "b", "b", "c", "c"], &[]);
    assert_eq!(reason(&now), "");
    now.may_shrink = true;
    while let Some((step, _)) = decide(&now) {
        take(&mut now, step);
    }
    assert_eq!(Vec::from_iter(now.voters().map(|it| it.name)), ["n1", "n4", "n6"]);
}

#[test]
fn a_silent_voter_is_replaced_in_time_by_a_steady_spare_of_its_zone() {
    let policy = policy(&[]);
    let mut now = well(&policy, &["a", "b", "c"], &["a", "c"]);
    silence(&mut now.members[2], Duration::from_secs(299));
    assert_eq!(reason(&now), "");
    silence(&mut now.members[2], Duration::from_secs(300));
    assert_eq!(reason(&now), "n5 takes the vote of n3, because n3 was silent for 5m");
    now.members[4].kept_up = Some(Duration::from_secs(29));
    assert_eq!(reason(&now), "n4 takes the vote of n3, because n3 was silent for 5m");
    now.members[3].role = Role::Successor;
    assert_eq!(reason(&now), "");
}

#[test]
fn a_stalled_leader_transfers_its_leadership_and_is_then_replaced() {
    let policy = policy(&[]);
    let mut now = well(&policy, &["a", "b", "c"], &["a"]);
    now.members[0].failure = Some(Failure::Stalled);
    assert_eq!(reason(&now), "n2 is to lead, because n1 made no progress for 5m");
    take(&mut now, Step::HandOver(NodeId(2)));
    assert_eq!(reason(&now), "n4 takes the vote of n1, because n1 made no progress for 5m");
}

#[test]
fn swaps_that_only_improve_the_spread_wait_for_ten_quiet_minutes() {
    let policy = policy(&[]);
    let mut now = well(&policy, &["a", "a", "b"], &["c"]);
    assert_eq!(reason(&now), "n4 takes the vote of n2, because a has more voters than c");
    now.since_swap = Duration::from_secs(599);
    assert_eq!(reason(&now), "");
    now.since_swap = LONG;
    now.members[2].kept_up = Some(Duration::from_secs(29));
    assert_eq!(reason(&now), "", "n3 has just restarted");
    assert_eq!(reason(&well(&policy, &["", "", ""], &["c"])), "");
}

#[test]
fn a_change_of_the_zones_moves_all_votes_and_the_lead() {
    let policy = policy(&[("vote-in", "us")]);
    let mut now = well(&policy, &["eu"; 3], &["us"; 3]);
    let mut reasons = Vec::new();
    while let Some((step, reason)) = decide(&Situation { since_swap: STEADY, ..now.clone() }) {
        take(&mut now, step);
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
fn the_zone_of_the_leader_gets_a_voter_and_then_the_lead() {
    let policy = policy(&[("lead-in", "d")]);
    let mut now = well(&policy, &["a", "b", "c"], &["d"]);
    assert_eq!(reason(&now), "n4 takes the vote of n2, because the leader is to be in d");
    take(&mut now, Step::Swap { old: NodeId(2), new: NodeId(4) });
    assert_eq!(reason(&now), "n4 is to lead, because it is in d");
}

#[test]
fn a_lost_voter_without_a_spare_does_not_keep_the_lead_out_of_its_zone() {
    let policy = policy(&[("lead-in", "a")]);
    let mut now = well(&policy, &["b", "a", "a"], &[]);
    silence(&mut now.members[1], Duration::from_secs(299));
    assert_eq!(reason(&now), "", "n2 may be restarting");
    silence(&mut now.members[1], Duration::from_secs(300));
    assert_eq!(reason(&now), "n3 is to lead, because it is in a");
}

/// Checks what must hold for every step.
fn check(now: &Situation<'_>, step: Step) {
    let member = |node| now.members.iter().find(|it| it.node == node).unwrap();
    let (policy, voters) = (now.policy, now.voters().count());
    let steady = Some(Duration::from_secs(30));
    let all_are_well = now.voters().all(|it| it.kept_up >= steady || it.silent == Some(LONG));
    assert!(2 * now.voters().filter(|it| it.silent.is_none()).count() > voters);
    match step {
        Step::Swap { old, new } => {
            let (old, new) = (member(old), member(new));
            assert_eq!((old.role, new.role), (Role::Voter, Role::Spare));
            assert!(old.node != now.leader && new.kept_up >= steady);
            assert!(policy.may_vote_in(new.zone));
            let is_due = !policy.may_vote_in(old.zone) || now.since_swap >= SPREAD_PAUSE;
            assert!(old.silent >= Some(policy.replace_after) || (all_are_well && is_due));
        }
        Step::Promote(new) => {
            let new = member(new);
            assert!(voters < policy.voters && new.role == Role::Spare);
            assert!(new.kept_up.is_some() && policy.may_vote_in(new.zone));
        }
        Step::Demote(_) => unreachable!("no step lowers the number of voters"),
        Step::HandOver(new) => {
            assert!(new != now.leader && now.may_move_lead && all_are_well);
            assert!(member(new).role == Role::Voter && member(new).fit >= steady);
        }
        Step::Forget(old) => {
            let old = member(old);
            assert!(old.role != Role::Voter && !old.gets_snapshot);
            assert!(old.silent >= Some(policy.forget_after.unwrap()));
        }
    }
}

/// Checks that nothing is left to do.
fn check_rest(now: &Situation<'_>) {
    let (policy, voters) = (now.policy, Vec::from_iter(now.voters()));
    if 2 * voters.iter().filter(|it| it.silent.is_none()).count() <= voters.len() {
        return;
    }
    let is_good = |it: &&Observed<'_>| it.kept_up == Some(LONG) && it.fit == Some(LONG);
    let all_are_good = voters.iter().all(is_good);
    let may_vote = |it: &&Observed<'_>| it.role == Role::Spare && policy.may_vote_in(it.zone);
    let crowd = |zone| voters.iter().filter(|it| it.zone == zone).count();
    for spare in now.members.iter().filter(is_good).filter(may_vote) {
        assert!(voters.len() >= policy.voters);
        assert!(voters.iter().all(|it| it.silent != Some(LONG)));
        for voter in voters.iter().filter(|it| all_are_good && it.node != now.leader) {
            assert!(policy.may_vote_in(voter.zone));
            let is_known = !voter.zone.is_empty() && !spare.zone.is_empty();
            assert!(!is_known || crowd(voter.zone) <= crowd(spare.zone) + 1);
        }
    }
    let is_wanted = |it: &&Observed<'_>| policy.lead_in.as_deref() == Some(it.zone);
    if all_are_good && now.may_move_lead && voters.iter().any(is_wanted) {
        assert!(voters.iter().any(|it| is_wanted(it) && it.node == now.leader));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn every_step_is_safe_and_the_steps_come_to_an_end_that_meets_the_policy(
        wanted in prop::sample::select(vec!["3", "3", "5", "7"]),
        zones in prop::sample::select(vec![("", ""), ("", "a"), ("a,b", ""), ("a,b,c", "c")]),
        forget_after in prop::sample::select(vec!["never", "1d"]),
        members in prop::collection::vec(
            (prop::sample::select(vec!["", "a", "a", "b", "c", "d"]), 0..20_u8),
            1..=12,
        ),
        (voters, since_swap_s, may_move_lead) in (1..=7_usize, 0..1200_u64, any::<bool>()),
    ) {
        let (vote_in, lead_in) = (("vote-in", zones.0), ("lead-in", zones.1));
        let policy = policy(&[("voters", wanted), ("forget-after", forget_after), vote_in, lead_in]);
        let zones = Vec::from_iter(members.iter().map(|(zone, _)| *zone));
        let (voters, spares) = zones.split_at(voters.min(zones.len()));
        let since_swap = Duration::from_secs(since_swap_s);
        let mut now = Situation { since_swap, may_move_lead, ..well(&policy, voters, spares) };
        for (member, (_, trouble)) in now.members.iter_mut().zip(&members).skip(1) {
            match trouble {
                0..=3 => silence(member, LONG),
                4 => silence(member, Duration::from_secs(10)),
                5 => member.kept_up = Some(Duration::from_secs(10)),
                6 => member.fit = None,
                7 => member.kept_up = None,
                8 if member.role == Role::Spare => member.role = Role::Successor,
                _ => {}
            }
            member.gets_snapshot = *trouble == 0;
        }
        for steps in 0.. {
            prop_assert!(steps < 40, "no rest: {now:#?}");
            match decide(&now) {
                Some((step, _)) => {
                    check(&now, step);
                    let before = now.voters().count();
                    take(&mut now, step);
                    prop_assert!(now.voters().count() >= before);
                }
                None if now.since_swap < LONG => now.since_swap = LONG,
                None => break,
            }
        }
        check_rest(&now);
    }
}
