//! Tests for the defects in raft-rs 0.7.0 that have no released fix (`docs/design/replication.md`).

use std::task::{Context, Poll, Waker};

use super::*;

const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);

/// Runs `group` and its log until both are idle, and returns the messages addressed to `to`.
fn sent(group: &mut Group, to: NodeId) -> Vec<Message> {
    let (mut out, cx) = (GroupOutput::default(), &mut Context::from_waker(Waker::noop()));
    loop {
        while group.advance(&mut out).unwrap() {}
        let Poll::Ready(done) = group.log.borrow_mut().poll_done(cx) else { break };
        group.log_done(&done, &mut out).unwrap();
    }
    out.messages.into_iter().filter(|it| it.to == to).map(|it| it.message).collect()
}

fn deliver(group: &mut Group, messages: &[Message]) {
    for message in messages {
        let mut bytes = Vec::new();
        message::encode(message, &mut bytes);
        group.step(NodeId(message.from), bytes.into(), SINCE + Duration::from_secs(1)).unwrap();
    }
}

fn exchange(leader: &mut Group, follower: &mut Group) {
    loop {
        let messages = sent(leader, FOLLOWER);
        if messages.is_empty() {
            return;
        }
        deliver(follower, &messages);
        deliver(leader, &sent(follower, LEADER));
    }
}

/// Returns a leader and a follower whose logs end at entry 2. The third voter is down.
fn pair() -> (Group, Group) {
    let [mut leader, mut follower] =
        [LEADER, FOLLOWER].map(|node| started_as(node, 1, Duration::ZERO));
    while leader.role() != GroupRole::Leader {
        leader.tick();
        exchange(&mut leader, &mut follower);
    }
    assert_eq!(leader.commit(), Index(2));
    (leader, follower)
}

fn propose(leader: &mut Group) -> Vec<Message> {
    leader.propose(b"x".to_vec()).unwrap();
    sent(leader, FOLLOWER)
}

fn matched(leader: &Group) -> Index {
    leader.progress().iter().find(|it| it.node == FOLLOWER).unwrap().matched
}

/// raft-rs defect #557: a late rejection can lower a follower's next index to its matched index, or
/// below it.
#[test]
fn a_late_rejection_only_makes_the_leader_send_an_acknowledged_entry_again() {
    let (mut leader, mut follower) = pair();
    let (third, fourth) = (propose(&mut leader), propose(&mut leader));
    deliver(&mut follower, &fourth);
    let rejection = sent(&mut follower, LEADER);
    assert!(rejection[0].reject);
    deliver(&mut follower, &third);
    deliver(&mut leader, &sent(&mut follower, LEADER));
    leader.unreachable(FOLLOWER);
    deliver(&mut leader, &rejection);

    let again = sent(&mut leader, FOLLOWER);
    assert_eq!((matched(&leader), again[0].entries[0].index), (Index(3), 3));
    deliver(&mut follower, &again);
    deliver(&mut leader, &sent(&mut follower, LEADER));
    assert_eq!((leader.commit(), follower.last()), (Index(4), leader.last()));
}

/// Quorate relies on raft-rs defect #557: with a fix, the leader would never resend acknowledged
/// entries that a follower has lost.
#[test]
fn a_follower_whose_log_was_cut_gets_acknowledged_entries_again_from_the_same_leader() {
    let (mut leader, mut follower) = pair();
    for _ in 0..2 {
        leader.propose(b"x".to_vec()).unwrap();
        exchange(&mut leader, &mut follower);
    }
    assert_eq!(matched(&leader), Index(4));

    let mut follower = started_as(FOLLOWER, 1, Duration::ZERO);
    leader.unreachable(FOLLOWER);
    let append = propose(&mut leader);
    deliver(&mut follower, &append);
    deliver(&mut leader, &sent(&mut follower, LEADER));
    let again = sent(&mut leader, FOLLOWER);
    assert_eq!(again[0].entries[0].index, 2);
    deliver(&mut follower, &again);
    deliver(&mut leader, &sent(&mut follower, LEADER));
    assert_eq!((leader.commit(), follower.last()), (Index(5), leader.last()));
}

/// raft-rs defect #530: before a campaign, raft-rs reads all committed but unapplied entries at
/// once. After a restart, these entries may amount to gigabytes.
#[test]
fn a_member_that_still_replays_its_log_starts_no_campaign_even_if_the_leader_hands_over() {
    let mut group = started_as(FOLLOWER, 1, Duration::ZERO);
    let mut hand_over = Message::default();
    hand_over.set_msg_type(MessageType::MsgTimeoutNow);
    (hand_over.from, hand_over.to, hand_over.term) = (LEADER.0, FOLLOWER.0, 1);
    let hand_over = [hand_over];

    (0..10 * Pace::default().election_ticks).for_each(|_| group.tick());
    assert_eq!(group.role(), GroupRole::Follower, "after its election timeout");
    deliver(&mut group, &hand_over);
    assert_eq!(group.role(), GroupRole::Follower, "after a handover");

    replay(&mut group);
    deliver(&mut group, &hand_over);
    assert_eq!(group.role(), GroupRole::Candidate);
}

/// raft-rs drops a leadership transfer request while a committed membership change is unapplied, so
/// the leader would reject writes for an election timeout.
#[test]
fn a_leadership_transfer_during_an_unapplied_membership_change_is_deferred_briefly() {
    for (ticks, role) in
        [(0, GroupRole::Candidate), (Pace::default().election_ticks / 2, GroupRole::Follower)]
    {
        let (mut leader, mut follower) = pair();
        let steps = vec![MemberChange::Promote(LEADER)];
        leader.change(&ConfigurationChange { steps, context: Bytes::new() }).unwrap();
        leader.transfer(FOLLOWER);
        deliver(&mut follower, &sent(&mut leader, FOLLOWER));
        deliver(&mut leader, &sent(&mut follower, LEADER));
        deliver(&mut follower, &sent(&mut leader, FOLLOWER));
        assert_eq!(follower.role(), GroupRole::Follower, "before the change is applied");

        (0..ticks).for_each(|_| follower.tick());
        sent(&mut follower, LEADER);
        assert_eq!(follower.role(), role, "applied after {ticks} ticks");
    }
}
