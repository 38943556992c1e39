//! Tests that a read between the writes of a batch sees the state at its position, and does not
//! affect other members.

use quorate_api::{Answer, OwnedCall, Reply, Transaction};
use quorate_consensus::{CommittedEntry, EntryBody, Index, NodeId, Term};
use quorate_engine::MemoryEngine;

use quorate_keyspace::{ReadBudget, ReadOutcome};

use super::*;
use crate::encoding::entry;
use crate::state::machine::{ApplyOutput, StateMachine};

fn call(line: &str) -> OwnedCall {
    OwnedCall::new(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

/// Encodes one command, or a transaction of several commands, as a part.
fn part(lines: &[&str]) -> Vec<u8> {
    let mut out = Vec::new();
    match lines {
        [line] => entry::put_command(&mut out, &call(line).as_call()),
        lines => {
            let calls = lines.iter().map(|line| call(line)).collect();
            let block = Transaction { watches: vec![], calls, idempotency: None };
            entry::put_transaction(&mut out, &block);
        }
    }
    out
}

fn between(reads: &[(usize, &[&str])]) -> Arc<InterleavedReads> {
    between_with(reads, InterleavedReadNeeds::Keys)
}

fn between_with(reads: &[(usize, &[&str])], needs: InterleavedReadNeeds) -> Arc<InterleavedReads> {
    let mut placed = InterleavedReads::default();
    reads.iter().for_each(|(writes, lines)| placed.push(&part(lines), *writes, needs));
    Arc::new(placed)
}

/// Entry 1: two writes of the proposer, then two of batch 7 of node 2, and housekeeping.
fn entry() -> CommittedEntry {
    let mut bytes = Vec::new();
    entry::put_header(&mut bytes);
    bytes.extend([part(&["SET k 1"]), part(&["INCR k"])].concat());
    entry::put_origin(&mut bytes, NodeId(2), 7, 2);
    bytes.extend([part(&["INCR k"]), part(&["APPEND k !"])].concat());
    entry::put_housekeep(
        &mut bytes,
        entry::CleanupLimits {
            expire_max: 16,
            clear_max: 16,
            indexing: quorate_keyspace::IndexingLimits::default(),
        },
    );
    entry::seal(&mut bytes, 1_000, 7);
    CommittedEntry { index: Index(1), term: Term(1), body: EntryBody::Normal(bytes.into()) }
}

fn apply(placed: &[BatchReads]) -> (StateMachine, Vec<(ReplyDestination, Answer)>) {
    let mut machine = StateMachine::open(Box::new(MemoryEngine::new())).unwrap();
    let mut answers = Vec::new();
    machine
        .apply(&entry(), placed, &mut |owner, told| {
            if matches!(told, ApplyOutput::Batch(_)) {
                return;
            }
            let ApplyOutput::Answer(answer) = told else { panic!("nobody waits") };
            answers.push((owner, answer));
        })
        .unwrap();
    (machine, answers)
}

#[test]
fn each_read_in_a_write_batch_sees_the_state_at_its_position() {
    let ours = between(&[(0, &["GET k"]), (1, &["GET k"]), (1, &["DBSIZE"]), (2, &["GET k"])]);
    let origin = ReplyDestination::Origin { node: NodeId(2), forward: 7 };
    let theirs = between(&[(0, &["STRLEN k"]), (1, &["GET k", "TTL k"]), (2, &["GET k"])]);
    let other =
        (ReplyDestination::Origin { node: NodeId(2), forward: 8 }, between(&[(0, &["GET k"])]));
    let (_, answers) = apply(&[(ReplyDestination::Proposer, ours), other, (origin, theirs)]);
    let of = |owner: ReplyDestination| {
        let of = answers.iter().filter(|(of, _)| *of == owner);
        of.map(|(_, answer)| answer.clone().unwrap()).collect::<Vec<_>>()
    };
    let bulk = |text: &str| Reply::bulk(text.as_bytes());
    let int = Reply::Int;
    let expected = [Reply::Nil, Reply::Ok, bulk("1"), int(1), int(2), bulk("2")];
    assert_eq!(of(ReplyDestination::Proposer), expected);
    let block = Reply::Array(vec![bulk("3"), int(-1)]);
    assert_eq!(of(origin), [int(1), int(3), block, int(2), bulk("3!")]);
    assert_eq!(answers.len(), 11, "batch 8 is in another entry");
}

#[test]
fn a_read_from_a_keyspace_view_sees_the_state_at_its_position_in_the_batch() {
    let reads: Vec<(usize, &[&str])> = (0..3)
        .flat_map(|writes| {
            [
                (writes, &["GET k"][..]),
                (writes, &["DBSIZE"]),
                (writes, &["KEYS *"]),
                (writes, &["REVISIONS k"]),
            ]
        })
        .collect();
    let (_, in_place) = apply(&[(ReplyDestination::Proposer, between(&reads))]);
    let (mut machine, mut all_told) =
        (StateMachine::open(Box::new(MemoryEngine::new())).unwrap(), Vec::new());
    let placed = [(ReplyDestination::Proposer, between_with(&reads, InterleavedReadNeeds::View))];
    machine.apply(&entry(), &placed, &mut |owner, told| all_told.push((owner, told))).unwrap();
    all_told.retain(|(_, told)| !matches!(told, ApplyOutput::Batch(_)));
    assert_eq!(machine.keyspace().engine().stats().views, 12);
    let answer = |told| {
        let placed = match told {
            ApplyOutput::Answer(answer) => return answer,
            ApplyOutput::View(placed) => placed,
            other => panic!("{other:?}"),
        };
        let mut read = None;
        each_command(&placed.part, |one, args| {
            read = placed.view.read(&ReadBudget::of_a_lane(), 0, one.db, one.spec, args).ok();
        });
        let Some(ReadOutcome::Reply(reply)) = read else { panic!("{read:?}") };
        Ok(reply)
    };
    let from_views: Vec<_> =
        all_told.into_iter().map(|(owner, told)| (owner, answer(told))).collect();
    assert_eq!(from_views, in_place);
}

#[test]
fn reads_in_a_write_batch_change_neither_the_digest_nor_the_counters() {
    let reads: [(usize, &[&str]); 3] =
        [(0, &["GET k"]), (1, &["REVISIONS k"]), (2, &["GET k", "KV.GET k"])];
    let (with, _) = apply(&[(ReplyDestination::Proposer, between(&reads))]);
    let (without, _) = apply(&[]);
    assert_eq!(with.keyspace().digest(), without.keyspace().digest());
    assert_eq!((with.writes, with.entries), (without.writes, without.entries));
}

#[test]
fn reads_embedded_in_a_write_batch_are_extracted_unchanged() {
    let lines: [&[&str]; 3] = [&["GET k"], &["GET a", "GET b"], &["MGET a b c"]];
    let placed = between(&lines.map(|lines| (1, lines)));
    assert_eq!(placed.cut(), lines.map(part));
}

#[test]
fn only_unconditional_writes_of_a_batch_mark_their_keys_as_loaded_in_memory() {
    let mut warmed = KeysLoadedByWrites::default();
    let mut parts = part(&["SET a 1"]);
    warmed.catch_up(&parts);
    parts.extend(
        [part(&["SETNX b 1"]), part(&["SET c 1 NX"]), part(&["INCR d", "SET e 1"])].concat(),
    );
    warmed.catch_up(&parts);
    let known = ["a", "b", "c", "d", "e"].map(|key| warmed.has(0, key.as_bytes()));
    assert_eq!(known, [true, false, false, true, true]);
    assert!(!warmed.has(1, b"a"), "in another database");
}
