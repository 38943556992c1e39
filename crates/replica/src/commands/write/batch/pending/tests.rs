//! Tests how batches are filled, split and ordered, and which batches each `WriteLossProof` proves
//! to be lost.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::limits::{ENTRY_BYTES_MAX, ENTRY_BYTES_TARGET, UNSTAGED_COMMANDS_MAX};
use quorate_api::{Consistency, OwnedCall, Transaction};

use quorate_consensus::{Index, Term};

use super::*;
use crate::commands::write::batch::{BatchFromFollower, NextEntryBatches, SCRIPTS_MAX};
use crate::commands::write::in_flight::{ForwardedBatch, WriteLossProof};
use crate::commands::write::inbound::{FollowerBatches, LeaderQueue};
use crate::context::session::{
    CommandKind, QueuedCommand, ReadSizeClass, ScanReadCounter, SharedSession, StartDecision,
};
use crate::encoding::entry::{self, ApplyDurationClass, PartDecoder, WorkEstimate};
use crate::state::machine::ReplyDestination;

fn push(writes: &mut PendingWrites, bytes: &[u8]) {
    let StartDecision::Go(reply_handle) = SharedSession::default().enter(CommandKind::Write) else {
        panic!("held")
    };
    writes.push(Mono::default, 1, reply_handle, |out| out.extend_from_slice(bytes));
}

/// Forwards the oldest batch to the leader of `term`.
fn send(writes: &mut PendingWrites, number: u64, term: u64) {
    let (batch, since) = (writes.pop().unwrap(), Mono::default());
    let sent = ForwardedBatch { leader: NodeId(2), term: Term(term), batch, since };
    writes.in_flight.push_forwarded(number, sent);
}

#[test]
fn a_forwarded_batch_counts_as_lost_only_after_a_refusal_later_term_or_later_write() {
    let mut writes = PendingWrites::default();
    for (number, term) in [(1, 1), (2, 2), (3, 2), (4, 2), (5, 2)] {
        push(&mut writes, number.to_string().as_bytes());
        send(&mut writes, number, term);
    }
    let mut reclaim = |loss_proof| {
        let lost = writes.in_flight.reclaim(loss_proof).forwarded;
        lost.into_iter().flat_map(|sent| sent.batch.parts).collect::<Vec<_>>()
    };
    assert_eq!(reclaim(WriteLossProof::LaterTerm(Term(1))), b"");
    assert_eq!(reclaim(WriteLossProof::LaterTerm(Term(2))), b"1");
    assert_eq!(reclaim(WriteLossProof::Refused { number: 3 }), b"3");
    assert_eq!(reclaim(WriteLossProof::LaterWrite { number: 4 }), b"2");
    assert_eq!(reclaim(WriteLossProof::LaterTerm(Term(3))), b"45");
}

fn forwarded(number: u64) -> BatchFromFollower {
    BatchFromFollower {
        from: NodeId(2),
        number,
        answers: 1,
        work: WorkEstimate::default(),
        parts: Bytes::from_static(b"parts"),
        starts_entry: false,
    }
}

#[test]
fn the_leader_rejects_a_forwarded_batch_that_is_out_of_order_or_a_duplicate() {
    let (mut own, mut inbound) = (PendingWrites::default(), FollowerBatches::default());
    let writes = LeaderQueue::new(&mut own, &mut inbound);
    let epoch = 7 << 32;
    assert!(writes.inbound.accept(forwarded(epoch + 2)).is_ok());
    assert!(writes.inbound.accept(forwarded(epoch + 1)).is_err());
    assert!(writes.inbound.accept(forwarded(epoch + 2)).is_err());
    assert!(writes.inbound.accept(forwarded(epoch + 3)).is_ok());
    assert!(writes.inbound.accept(forwarded((5 << 32) + 1)).is_ok(), "the member has restarted");
}

fn place(writes: &mut PendingWrites, side: PipelinedReadOrder, part: &[u8]) {
    let StartDecision::Go(reply_handle) = SharedSession::default().enter(CommandKind::Write) else {
        panic!("held")
    };
    writes.place(side, reply_handle, part, None);
}

#[test]
fn a_read_can_join_only_an_unsent_batch_that_contains_a_write() {
    let mut writes = PendingWrites::default();
    assert!(!writes.accepts_reads(), "an entry is never made for reads");
    push(&mut writes, b"first");
    assert!(writes.accepts_reads());
    writes.pop().unwrap();
    assert!(!writes.accepts_reads());
    push(&mut writes, b"second");
    assert!(writes.accepts_reads());
}

#[test]
fn reads_count_like_writes_of_their_size_when_a_batch_is_closed() {
    let mut writes = PendingWrites::default();
    push(&mut writes, b"first");
    place(&mut writes, PipelinedReadOrder::After, &vec![0; ENTRY_BYTES_TARGET]);
    assert!(!writes.accepts_reads());
    push(&mut writes, b"second");
    assert_eq!(writes.pop().unwrap().parts, b"first");
}

#[test]
fn reads_in_a_forwarded_batch_keep_their_order_and_match_only_entries_of_its_term() {
    let mut writes = PendingWrites::default();
    push(&mut writes, b"first");
    place(&mut writes, PipelinedReadOrder::After, b"behind the first");
    push(&mut writes, b"second");
    place(&mut writes, PipelinedReadOrder::Before, b"before the second");
    assert_eq!(writes.accumulated(), 4);
    send(&mut writes, 3, 2);
    assert!(
        writes.in_flight.placed_in(NodeId(1), Index(9), Term(3)).is_empty(),
        "sent in another term"
    );
    let placed = writes.in_flight.placed_in(NodeId(1), Index(9), Term(2));
    let [(owner, placed)] = &*placed else { panic!("{placed:?}") };
    assert_eq!(*owner, ReplyDestination::Origin { node: NodeId(1), forward: 3 });
    assert_eq!(placed.bytes(), b"behind the firstbefore the second".len());
}

#[test]
fn a_batch_is_sealed_when_it_reaches_the_script_limit() {
    let (mut own, mut inbound) = (PendingWrites::default(), FollowerBatches::default());
    let writes = LeaderQueue::new(&mut own, &mut inbound);
    let [low, high] = (quorate_api::CommandId::Evalsha as u16).to_le_bytes();
    for _ in 0..SCRIPTS_MAX {
        push(writes.own, &[1, 0, low, high, 0]);
    }
    assert!(!writes.own.is_sealed());
    push(writes.own, b"first");
    assert!(writes.own.is_sealed());
    assert!(writes.next_has_scripts());
}

/// Encodes `commands` minimal writes, and `blocks` transactions of the maximum length.
fn smallest(commands: usize, blocks: usize) -> Vec<u8> {
    let call = |name: &str| OwnedCall::new([name, ""]).unwrap();
    let mut parts = Vec::new();
    for _ in 0..commands {
        entry::put_command(&mut parts, &call("DEL").as_call());
    }
    let calls = vec![call("GET"); UNSTAGED_COMMANDS_MAX];
    let block = Transaction { calls, ..Transaction::default() };
    (0..blocks).for_each(|_| entry::put_transaction(&mut parts, &block));
    parts
}

#[test]
fn an_entry_stays_below_the_command_limit_however_small_its_commands_are() {
    let (mut own, mut inbound) = (PendingWrites::default(), FollowerBatches::default());
    let mut writes = LeaderQueue::new(&mut own, &mut inbound);
    push(writes.own, &smallest(100_000, 0));
    push(writes.own, &smallest(0, 1));
    let parts = Bytes::from(smallest(0, 2));
    for number in 1..=8 {
        assert!(
            writes
                .inbound
                .accept(BatchFromFollower { parts: parts.clone(), ..forwarded(number) })
                .is_ok()
        );
    }
    let entry = writes.take_next().unwrap().encode(ApplyDurationClass::Short);
    let (_, _, mut all) = PartDecoder::of_entry(&entry, Vec::new()).unwrap();
    let mut commands = 0;
    while let Some(part) = all.next().unwrap() {
        commands += part.commands().len();
    }
    assert!(commands < ENTRY_COMMANDS_MAX, "{commands}");
}

#[test]
fn a_large_batch_from_a_follower_is_not_starved_by_the_leaders_own_writes() {
    for (own_bytes, entries) in [(1, 1), (30 << 20, 2)] {
        let (mut own, mut inbound) = (PendingWrites::default(), FollowerBatches::default());
        let mut writes = LeaderQueue::new(&mut own, &mut inbound);
        let parts = Bytes::from(vec![0; 20 << 20]);
        assert!(writes.inbound.accept(BatchFromFollower { parts, ..forwarded(1) }).is_ok());
        for entry in 1.. {
            push(writes.own, &vec![0; own_bytes]);
            let bytes = writes.next_bytes();
            let taken = writes.take_next().unwrap();
            assert_eq!(taken.encode(ApplyDurationClass::Short).len() / 1000, bytes / 1000);
            assert!(bytes <= ENTRY_BYTES_MAX);
            if taken.forwarded().count() > 0 {
                assert_eq!(entry, entries);
                break;
            }
            assert!(entry < entries);
        }
        assert!(!writes.has_any() || entries > 1);
    }
}

/// Queues a write followed by a read, both from the same session.
fn push_pair(writes: &mut PendingWrites, write: &[&str], read: &str) {
    let session = SharedSession::default();
    let StartDecision::Go(reply_handle) = session.enter(CommandKind::Write) else { panic!("held") };
    let call = OwnedCall::new(write).unwrap();
    writes.push(Mono::default, 1, reply_handle, |out| entry::put_command(out, &call.as_call()));
    let kind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Keys);
    let StartDecision::Hold(number) = session.enter(kind) else { panic!("it has to wait") };
    let mut part = Vec::new();
    entry::put_command(&mut part, &OwnedCall::new(["GET", read]).unwrap().as_call());
    session.hold(QueuedCommand {
        kind,
        number,
        part,
        demand: crate::context::admission::demand::WriteCostEstimate::default(),
    });
    let (reply_handle, part) =
        session.release(writes.accepts_reads(), &ScanReadCounter::default()).unwrap();
    writes.place(PipelinedReadOrder::After, reply_handle, &part, None);
}

#[test]
fn a_batch_with_many_scripts_is_forwarded_as_smaller_batches_in_order() {
    let mut writes = PendingWrites::default();
    for n in 0..100 {
        push_pair(&mut writes, &["EVAL", "return 1", "0", &n.to_string()], &n.to_string());
    }
    let all = writes.open[0].parts.clone();
    let batches: Vec<_> = std::iter::from_fn(|| writes.pop_for_leader()).collect();
    assert_eq!(batches.iter().map(LocalWriteBatch::writes).collect::<Vec<_>>(), [32, 32, 32, 4]);
    assert_eq!(batches.iter().flat_map(|batch| batch.parts.clone()).collect::<Vec<_>>(), all);
    let mut reads = Vec::new();
    for batch in &batches {
        let is_placed: Vec<_> = batch.reply_handles.iter().map(ReplyHandle::is_placed).collect();
        assert!(is_placed.chunks(2).all(|pair| matches!(pair, [false, true] | [false])));
        reads.extend(batch.placed.as_ref().unwrap().cut().concat());
    }
    let expected = (0..100).flat_map(|n| {
        let mut part = Vec::new();
        entry::put_command(&mut part, &OwnedCall::new(["GET", &n.to_string()]).unwrap().as_call());
        part
    });
    assert_eq!(reads, expected.collect::<Vec<_>>());
}

/// A batch of `count` writes from the member `from`.
fn of_member(from: u64, number: u64, count: usize) -> BatchFromFollower {
    let mut parts = Vec::new();
    let call = OwnedCall::new(["DEL", "k"]).unwrap();
    (0..count).for_each(|_| entry::put_command(&mut parts, &call.as_call()));
    let (answers, work) = entry::check_forwarded(&parts).unwrap();
    BatchFromFollower {
        from: NodeId(from),
        number,
        answers,
        work,
        parts: parts.into(),
        starts_entry: false,
    }
}

#[test]
fn leader_and_follower_batches_take_turns_when_each_log_entry_fits_one_write() {
    let (mut own, mut inbound) = (PendingWrites::default(), FollowerBatches::default());
    let mut writes = LeaderQueue::new(&mut own, &mut inbound);
    (0..2).for_each(|_| push_pair(writes.own, &["EVAL", "return 1", "0"], "k"));
    for (from, number, count) in [(2, 10, 3), (2, 13, 1), (3, 50, 1)] {
        assert!(writes.inbound.accept(of_member(from, number, count)).is_ok());
    }
    // Each entry ends after its first write.
    let entries = std::iter::from_fn(|| {
        let mut taken = writes.take_next()?;
        writes.restore_after(&mut taken, 1, Mono::default());
        assert_eq!(
            taken.batch.writes() + taken.inbound.iter().map(|it| it.answers).sum::<usize>(),
            1
        );
        Some(taken.forwarded().next().map_or(0, |(_, number)| number))
    });
    assert_eq!(Vec::from_iter(entries), [0, 10, 0, 50, 11, 12, 13]);
    assert!(writes.inbound.is_empty());
}

#[test]
fn the_remainder_of_a_forwarded_batch_is_not_starved_by_the_leaders_own_scripts() {
    let (mut own, mut inbound) = (PendingWrites::default(), FollowerBatches::default());
    let mut writes = LeaderQueue::new(&mut own, &mut inbound);
    assert!(
        writes
            .inbound
            .accept(BatchFromFollower { starts_entry: true, ..of_member(2, 10, 1) })
            .is_ok()
    );
    let numbers = [(); 2].map(|()| {
        push_pair(writes.own, &["EVAL", "return 1", "0"], "k");
        let mut taken = writes.take_next().unwrap();
        writes.restore_after(&mut taken, 1, Mono::default());
        taken.forwarded().next().map(|(_, number)| number)
    });
    assert_eq!(numbers, [None, Some(10)]);
}

#[test]
fn proposing_part_of_a_batch_restarts_the_timeout_of_the_remainder() {
    let (mut own, mut inbound) = (PendingWrites::default(), FollowerBatches::default());
    let mut writes = LeaderQueue::new(&mut own, &mut inbound);
    (0..2).for_each(|_| push_pair(writes.own, &["EVAL", "return 1", "0"], "k"));
    let (mut taken, now) = (writes.take_next().unwrap(), Mono::default() + Duration::from_secs(9));
    writes.restore_after(&mut taken, 1, now);
    assert_eq!(writes.own.first().unwrap().since, now);
}

#[test]
fn a_forwarded_batch_is_split_if_its_tail_is_refused_before_its_head_is_applied() {
    let mut writes = PendingWrites::default();
    (0..5).for_each(|n| push_pair(&mut writes, &["DEL", "k"], &n.to_string()));
    let first = 7 << 32;
    send(&mut writes, first, 1);
    let counts = |sent: Option<ForwardedBatch>| {
        sent.map(|it| (it.batch.writes(), it.batch.reply_handles.len()))
    };
    // The leader's refusal of the last two writes arrives before the entries with the first three
    // writes are applied.
    assert_eq!(
        counts(
            writes.in_flight.reclaim(WriteLossProof::Refused { number: first + 3 }).forwarded.pop()
        ),
        Some((2, 4))
    );
    assert_eq!(counts(writes.in_flight.take_applied(first, 1, Mono::default())), Some((1, 2)));
    let placed = writes.in_flight.placed_in(NodeId(1), Index(9), Term(1));
    assert_eq!(placed[0].0, ReplyDestination::Origin { node: NodeId(1), forward: first + 1 });
    assert_eq!(counts(writes.in_flight.take_applied(first + 1, 2, Mono::default())), Some((2, 4)));
    assert!(writes.in_flight.is_empty());
}

#[test]
fn a_large_batch_becomes_its_entry_without_a_copy() {
    let mut parts = Vec::with_capacity(2 * SPARE_BYTES_MAX);
    parts.extend(b"abc".repeat(SPARE_BYTES_MAX / 2));
    let address = parts.as_ptr();
    let mut taken = NextEntryBatches {
        batch: LocalWriteBatch { parts, ..LocalWriteBatch::default() },
        ..NextEntryBatches::default()
    };
    let copied = taken.encode(ApplyDurationClass::ByState);
    let moved = taken.encode_in_place(ApplyDurationClass::ByState);
    assert!(moved == copied && moved.as_ptr() == address);
}
