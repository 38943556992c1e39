//! Tests a member's start-up: time spent starting counts towards the election timeout, and voting
//! restrictions from before the restart still apply.

use std::cell::RefCell;
use std::rc::Rc;

use raft::eraftpb::{Message, MessageType};

use super::*;
use crate::configuration::{ConfigurationChange, MemberChange};
use crate::log::tests::world::{Fixture, GROUP, drain, write};
use crate::log::{LogBatch, LogEntry};

mod upstream;

/// The time at which the process ensured that no other process runs this member.
const SINCE: Mono = Mono(Duration::from_secs(9));

/// Starts node 1 of three at `SINCE + later`, with one entry that is committed but not applied.
fn started(seed: u64, later: Duration) -> Group {
    started_as(NodeId(1), seed, later)
}

fn started_as(node: NodeId, seed: u64, later: Duration) -> Group {
    started_in(&Fixture::new(), node, seed, later)
}

fn started_in(fixture: &Fixture, node: NodeId, seed: u64, later: Duration) -> Group {
    let (mut log, _) = fixture.open().unwrap();
    let entry = LogEntry {
        index: Index(1),
        term: Term(1),
        kind: message::kind::NORMAL,
        data: b"x".as_slice().into(),
    };
    write(
        &mut log,
        LogBatch { group: GROUP, entries: vec![entry], sync: true, ..LogBatch::default() },
    );
    let voters = (1..=3).map(NodeId).collect();
    let start = GroupInit {
        group: GROUP,
        node,
        pace: Pace::default(),
        hard_state: HardState { term: Term(1), vote: NodeId(0), commit: Index(1) },
        configuration: MembershipConfig { voters, ..MembershipConfig::default() },
        applied: Index(0),
        snapshot: None,
        doubt: None,
        seed,
        since: SINCE,
        now: SINCE + later,
    };
    let mut group = Group::start(&start, Rc::new(RefCell::new(log))).unwrap();
    group.set_may_lead(true);
    group
}

fn replay(group: &mut Group) {
    let mut out = GroupOutput::default();
    while group.advance(&mut out).unwrap() {}
    assert_eq!(out.committed.len(), 1, "the entry is there to be applied");
}

fn ticks_until_it_asks(group: &mut Group) -> u32 {
    let mut ticks = 0;
    while group.role() == GroupRole::Follower {
        group.tick();
        ticks += 1;
        replay_nothing(group);
    }
    ticks
}

fn replay_nothing(group: &mut Group) {
    let mut out = GroupOutput::default();
    while group.advance(&mut out).unwrap() {}
    assert!(out.committed.is_empty());
}

#[test]
fn the_first_election_timeout_counts_from_process_start_not_from_the_end_of_replay() {
    let pace = Pace::default();
    let mut waits = Vec::new();
    for seed in 0..40 {
        let early = &mut started(seed, Duration::ZERO);
        replay(early);
        let whole = ticks_until_it_asks(early);
        assert!((pace.election_ticks..2 * pace.election_ticks).contains(&whole), "{whole}");
        // This member took 50 ticks to open its data directory.
        let late = &mut started(seed, pace.tick * 50);
        replay(late);
        waits.push(ticks_until_it_asks(late));
        // This member takes four ticks to open its data directory, and three to replay its log.
        let part = &mut started(seed, pace.tick * 4);
        (0..3).for_each(|_| part.tick());
        replay(part);
        assert_eq!(
            ticks_until_it_asks(part),
            (whole - 7).max(waits[waits.len() - 1]),
            "of {whole}"
        );
    }
    waits.sort_unstable();
    waits.dedup();
    assert_eq!(waits, [1, 2, 3], "members that are ready together don't ask together");
}

#[test]
fn a_heartbeat_received_during_log_replay_restarts_the_election_timeout() {
    let pace = Pace::default();
    for seed in 0..40 {
        let group = &mut started(seed, pace.tick * 50);
        (0..9).for_each(|_| group.tick());
        let mut heartbeat = Message::default();
        heartbeat.set_msg_type(MessageType::MsgHeartbeat);
        (heartbeat.from, heartbeat.to, heartbeat.term) = (2, 1, 1);
        let mut bytes = Vec::new();
        message::encode(&heartbeat, &mut bytes);
        group.step(NodeId(2), bytes.into(), SINCE + pace.tick * 60).unwrap();
        assert_eq!(group.leader(), Some(NodeId(2)));
        (0..9).for_each(|_| group.tick());
        replay(group);
        assert!(ticks_until_it_asks(group) >= pace.election_ticks);
    }
}

/// A log write with two membership changes was torn after the second change. The commit index is
/// written last, so recovery finds the old commit index.
#[test]
fn a_second_membership_change_in_the_log_implies_that_the_first_is_committed() {
    let promote = |index: u64, node: u64| {
        let steps = vec![MemberChange::Promote(NodeId(node))];
        let data = ConfigurationChange { steps, context: b"context".as_slice().into() }.encode();
        LogEntry { index: Index(index), term: Term(1), kind: message::kind::CHANGE, data }
    };
    let (mut log, _) = Fixture::new().open().unwrap();
    let entries = vec![promote(1, 4), promote(2, 5)];
    write(&mut log, LogBatch { group: GROUP, entries, sync: true, ..LogBatch::default() });
    let start = GroupInit {
        group: GROUP,
        node: NodeId(3),
        pace: Pace::default(),
        hard_state: HardState { term: Term(1), vote: NodeId(1), commit: Index(0) },
        configuration: MembershipConfig {
            voters: (1..=3).map(NodeId).collect(),
            ..MembershipConfig::default()
        },
        applied: Index(0),
        snapshot: None,
        doubt: None,
        seed: 1,
        since: SINCE,
        now: SINCE,
    };
    let mut group = Group::start(&start, Rc::new(RefCell::new(log))).unwrap();
    group.set_may_lead(true);
    let mut out = GroupOutput::default();
    while group.advance(&mut out).unwrap() {}
    assert_eq!((out.committed.len(), group.commit()), (1, Index(1)));
    while group.role() == GroupRole::Follower {
        group.tick();
        while group.advance(&mut out).unwrap() {}
    }
    let mut asked: Vec<_> = out.messages.iter().map(|message| message.to.0).collect();
    asked.sort_unstable();
    assert_eq!(asked, [1, 2, 4]);
    let mut vote = Message::default();
    vote.set_msg_type(MessageType::MsgRequestPreVoteResponse);
    (vote.from, vote.to, vote.term) = (2, 3, 2);
    let mut bytes = Vec::new();
    message::encode(&vote, &mut bytes);
    group.step(NodeId(2), bytes.into(), SINCE + start.pace.tick * 50).unwrap();
    assert_eq!(
        (group.role(), group.term()),
        (GroupRole::Candidate, Term(1)),
        "two of five are no majority"
    );
}

#[test]
fn an_applied_membership_change_is_still_committed_after_a_crash_of_an_idle_member() {
    let fixture = Fixture::new();
    let mut group = started_in(&fixture, NodeId(1), 1, Duration::ZERO);
    replay(&mut group);
    let run_until_idle = |group: &mut Group| {
        let mut out = GroupOutput::default();
        while group.advance(&mut out).unwrap() {
            let completions = drain(&mut group.log.borrow_mut());
            for done in completions {
                group.log_done(&done, &mut out).unwrap();
            }
        }
    };
    let acknowledge = |group: &mut Group| {
        run_until_idle(group);
        let mut response = Message::default();
        response.set_msg_type(MessageType::MsgAppendResponse);
        (response.from, response.to) = (2, 1);
        (response.term, response.index) = (group.term().0, group.last().0.0);
        group.raw.step(response).unwrap();
        run_until_idle(group);
    };
    group.raw.raft.become_candidate();
    group.raw.raft.become_leader();
    acknowledge(&mut group);
    let steps = vec![MemberChange::Remove(NodeId(3))];
    let (index, _) = group.change(&ConfigurationChange { steps, context: Bytes::new() }).unwrap();
    acknowledge(&mut group);
    assert_eq!(group.configuration().voters, [NodeId(1), NodeId(2)]);

    drop(group);
    let (_, recovered) = fixture.open().unwrap();
    assert_eq!(recovered.groups[&GROUP].hard_state.commit, index);
}

#[test]
fn offering_a_snapshot_reports_whether_it_will_be_installed() {
    let mark = |index: u64, term: u64| SnapshotMetadata {
        index: Index(index),
        term: Term(term),
        configuration: MembershipConfig {
            voters: (1..=3).map(NodeId).collect(),
            ..MembershipConfig::default()
        },
    };
    let mut group = started(1, Duration::ZERO);
    replay(&mut group);
    assert!(!group.offer_snapshot(NodeId(2), Term(2), &mark(1, 1)), "the log has caught up");
    assert!(!group.offer_snapshot(NodeId(2), Term(1), &mark(9, 1)), "another leader was elected");
    assert!(group.offer_snapshot(NodeId(2), Term(2), &mark(9, 1)));
    let mut out = GroupOutput::default();
    group.advance(&mut out).unwrap();
    assert_eq!(out.install.map(|mark| mark.index), Some(Index(9)));
}

#[test]
fn a_new_snapshot_is_requested_only_if_the_last_one_omits_the_recipient() {
    let mut group = started(1, Duration::ZERO);
    let is_refused = |group: &Group, to| raft::Storage::snapshot(group.raw.store(), 0, to).is_err();
    let voters = (1..=3).map(NodeId).collect();
    let configuration = MembershipConfig { voters, ..MembershipConfig::default() };
    assert!(is_refused(&group, 2));
    group.snapshot_made(SnapshotMetadata { index: Index(1), term: Term(1), configuration });
    assert!(!is_refused(&group, 2));
    assert!(!group.take_snapshot_wanted());
    assert!(is_refused(&group, 4), "it was added after the snapshot");
    assert!(group.take_snapshot_wanted());
}

fn elected() -> Group {
    let mut group = started(1, Duration::ZERO);
    replay(&mut group);
    ticks_until_it_asks(&mut group);
    for kind in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
        let term = group.raw.raft.term + u64::from(kind == MessageType::MsgRequestPreVoteResponse);
        let mut vote = Message::default();
        vote.set_msg_type(kind);
        (vote.from, vote.to, vote.term) = (2, 1, term);
        group.raw.step(vote).unwrap();
        replay_nothing(&mut group);
    }
    assert_eq!(group.role(), GroupRole::Leader);
    group
}

/// Delivers the response of the follower `from`, which has appended the leader's whole log.
fn acknowledge_all(group: &mut Group, from: u64) {
    let mut answer = Message::default();
    answer.set_msg_type(MessageType::MsgAppendResponse);
    (answer.from, answer.to) = (from, 1);
    (answer.term, answer.index) = (group.term().0, group.last().0.0);
    let mut bytes = Vec::new();
    message::encode(&answer, &mut bytes);
    group.step(NodeId(from), bytes.into(), SINCE).unwrap();
}

/// Reports all of the group's log writes as complete.
fn persist_all(group: &mut Group) {
    let mut out = GroupOutput::default();
    while group.advance(&mut out).unwrap() {}
    let completed = drain(&mut group.log.borrow_mut());
    for done in completed {
        group.log_done(&done, &mut out).unwrap();
    }
    while group.advance(&mut out).unwrap() {}
}

#[test]
fn the_leaders_disk_write_becomes_urgent_once_a_follower_has_acknowledged_the_entry() {
    let mut group = elected();
    persist_all(&mut group);
    acknowledge_all(&mut group, 2);
    persist_all(&mut group);
    assert_eq!(group.awaits_disk_and_followers(), None, "no entry is being written");
    group.propose(b"x".to_vec()).unwrap();
    while group.advance(&mut GroupOutput::default()).unwrap() {}
    assert_eq!(group.awaits_disk_and_followers(), Some(group.last().0));
    for follower in [2, 3] {
        acknowledge_all(&mut group, follower);
        assert_eq!(group.awaits_disk_and_followers(), None, "follower {follower} has the entry");
    }
}

#[test]
fn only_appends_to_the_slowest_follower_may_be_delayed() {
    let mut group = elected();
    let round = |group: &mut Group, answering: &[u64]| {
        for from in answering {
            acknowledge_all(group, *from);
        }
        while group.advance(&mut GroupOutput::default()).unwrap() {}
        group.propose(b"x".to_vec()).unwrap();
        let mut out = GroupOutput::default();
        while group.advance(&mut out).unwrap() {}
        out.messages.iter().filter(|it| it.may_wait).map(|it| it.to.0).collect::<Vec<_>>()
    };
    assert_eq!(round(&mut group, &[2, 3]), [3]);
    assert_eq!(round(&mut group, &[2]), [3]);
    assert!(round(&mut group, &[3]).is_empty(), "the prompt one has stalled");
    assert_eq!(round(&mut group, &[3, 2]), [2]);
    group.unreachable(NodeId(3));
    assert!(round(&mut group, &[]).is_empty(), "the prompt one is gone");
}

#[test]
fn a_newly_elected_leader_considers_no_member_unreachable() {
    let mut group = elected();
    assert!(group.leads_newly());
    assert!(!group.progress().iter().any(|progress| progress.node == NodeId(3) && progress.active));
    for _ in 0..Pace::default().election_ticks {
        group.tick();
    }
    assert!(!group.leads_newly());
}

#[test]
fn log_compaction_never_removes_unapplied_entries() {
    let mut group = started(1, Duration::ZERO);
    group.compact(Index(1)).unwrap();
    replay(&mut group);
    group.compact(Index(1)).unwrap();
    assert_eq!(group.first(), Index(2));
}

#[test]
fn old_entries_are_read_from_disk_only_for_a_follower_with_send_buffer_space() {
    let group = &mut started(1, Duration::ZERO);
    replay(group);
    let raft = &mut group.raw.raft;
    raft.become_candidate();
    raft.become_leader();
    let needs_the_first = |group: &mut Group, node: u64| {
        group.raw.raft.mut_prs().get_mut(node).unwrap().next_idx = 1;
        group.raw.raft.send_append(node);
    };
    needs_the_first(group, 2);
    assert!(group.take_fetches(|node| node == NodeId(2)).is_empty());
    // One disk read serves all followers that need the same entries.
    needs_the_first(group, 3);
    assert!(group.take_fetches(|_| true).is_empty());
    assert_eq!(group.take_fetches(|node| node == NodeId(2)).len(), 1);
}

#[test]
fn reserving_log_space_for_proposals_does_not_make_the_disk_count_as_full() {
    let mut fixture = Fixture::new();
    fixture.config.segment_bytes = 64 * 1024;
    let group = started_in(&fixture, NodeId(1), 1, Duration::ZERO);
    fixture.leave_free(8_000);
    let mut index = Index(1);
    while !group.is_short() {
        let grant = ordinary(&group.log().borrow());
        assert!(group.log().borrow_mut().has_space(grant));
        assert!(!group.is_short(), "after entry {index:?}");
        index = index.next();
        assert!(index.0 < 200, "two segments hold fewer entries");
        let data = vec![1_u8; 1000].into();
        let entries = vec![LogEntry { index, term: Term(1), kind: message::kind::NORMAL, data }];
        let batch = LogBatch { group: GROUP, entries, sync: true, ..LogBatch::default() };
        write(&mut group.log().borrow_mut(), batch);
    }
}
