//! Tests which blocked commands the leader retries when elements are pushed.

use quorate_api::OwnedCall;
use quorate_consensus::Term;
use quorate_engine::MemoryEngine;
use quorate_keyspace::{EntryContext, Keyspace};

use super::queue::{ATTEMPTS_MAX, BlockedCommandQueue, ITERATION_KEYS};
use super::*;
use crate::encoding::entry::{self, Part};

const NODE: NodeId = NodeId(1);

struct QueueFixture {
    keyspace: Keyspace,
    queue: BlockedCommandQueue,
}

impl QueueFixture {
    fn new() -> Self {
        let keyspace = Keyspace::open(Box::new(MemoryEngine::new())).unwrap();
        Self { keyspace, queue: BlockedCommandQueue::default() }
    }

    /// Applies an entry that contains the command `line`.
    fn apply(&mut self, line: &str) {
        let call = OwnedCall::new(line.split(' ')).unwrap();
        let index = self.keyspace.applied() + 1;
        self.keyspace.begin(EntryContext { index, timestamp_ms: index, seed: 0 });
        self.keyspace.apply(0, call.spec, call.args.as_args()).unwrap();
        self.keyspace.finish().unwrap();
        self.queue.stir(&self.keyspace.take_changes());
    }

    fn wait(&mut self, ticket: u64, node: NodeId, line: &str) {
        let mut part = Vec::new();
        entry::put_command(&mut part, &OwnedCall::new(line.split(' ')).unwrap().as_call());
        self.queue.enter(ticket, node, &part, &mut self.keyspace).unwrap();
    }

    /// Returns the tickets of the blocked commands that the next entry retries.
    fn tried(&mut self) -> Vec<u64> {
        self.queue.is_ready(&self.keyspace);
        let attempts = self.queue.take_ready(ATTEMPTS_MAX);
        let mut parts = entry::PartDecoder::bare(&attempts.parts, Vec::new());
        let parts = std::iter::from_fn(|| parts.next().unwrap());
        let ticket = |part| match part {
            Part::Attempt { ticket, .. } => ticket,
            other => panic!("{other:?}"),
        };
        parts.map(ticket).collect()
    }

    fn ends(&mut self, ticket: u64, has_found: bool) {
        self.queue.attempted(ticket, has_found, &mut self.keyspace);
    }
}

#[test]
fn a_push_retries_the_oldest_blocked_pops_and_only_one_per_element() {
    let mut play = QueueFixture::new();
    for ticket in [12, 10, 11] {
        play.wait(ticket, NODE, "BLPOP q 0");
    }
    assert_eq!(play.tried(), []);
    play.apply("RPUSH other a");
    assert_eq!(play.tried(), []);
    play.apply("RPUSH q a b");
    assert_eq!(play.tried(), [10, 11]);
    assert_eq!(play.tried(), [], "their outcome is not known yet");
    play.apply("LPOP q");
    play.ends(10, true);
    // Another client pops the other element.
    play.apply("LPOP q");
    play.ends(11, false);
    assert_eq!(play.tried(), []);
    play.apply("RPUSH q c");
    assert_eq!(play.tried(), [11]);
}

#[test]
fn a_blocked_pop_is_retried_when_an_older_pop_leaves_an_element_behind() {
    let mut play = QueueFixture::new();
    play.wait(10, NODE, "BLPOP a b 0");
    play.wait(11, NODE, "BLPOP b 0");
    play.apply("RPUSH a 1");
    assert_eq!(play.tried(), [10]);
    // The pending retry of ticket 10 may still pop this element, so ticket 11 must wait.
    play.apply("RPUSH b 1");
    assert_eq!(play.tried(), []);
    play.apply("LPOP a");
    play.ends(10, true);
    assert_eq!(play.tried(), [11]);
}

#[test]
fn a_blocked_pop_wakes_only_for_its_data_type_and_blmove_only_for_its_source_key() {
    let mut play = QueueFixture::new();
    play.wait(10, NODE, "BLMOVE a b LEFT LEFT 0");
    play.wait(11, NODE, "BZPOPMIN a 0");
    play.apply("SET a 1");
    play.apply("RPUSH b 1");
    assert_eq!(play.tried(), []);
    play.apply("DEL a");
    play.apply("ZADD a 1 m");
    assert_eq!(play.tried(), [11]);
    play.ends(11, true);
    play.apply("DEL a");
    play.apply("RENAME b a");
    assert_eq!(play.tried(), [10]);
}

#[test]
fn each_consumer_group_retries_only_as_many_readers_as_the_new_entries_can_serve() {
    let mut play = QueueFixture::new();
    play.apply("XADD s 1-0 f v");
    play.apply("XGROUP CREATE s g $");
    play.apply("XGROUP CREATE s h $");
    for (ticket, line) in [
        (10, "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS s >"),
        (11, "XREADGROUP GROUP h c BLOCK 0 STREAMS s >"),
        (12, "XREADGROUP GROUP g d COUNT 1 BLOCK 0 STREAMS s >"),
        (13, "XREADGROUP GROUP g d COUNT 1 BLOCK 0 STREAMS s >"),
        (14, "XREADGROUP GROUP h d BLOCK 0 STREAMS s >"),
    ] {
        play.wait(ticket, NODE, line);
    }
    assert_eq!(play.tried(), []);
    play.apply("XADD s 2-0 f v");
    play.apply("XADD s 3-0 f v");
    assert_eq!(play.tried(), [10, 11, 12]);
    for (ticket, line) in [
        (10, "XREADGROUP GROUP g c COUNT 1 STREAMS s >"),
        (11, "XREADGROUP GROUP h c STREAMS s >"),
        (12, "XREADGROUP GROUP g d COUNT 1 STREAMS s >"),
    ] {
        play.apply(line);
        play.ends(ticket, true);
    }
    assert_eq!(play.tried(), []);
    play.apply("DEL s");
    assert_eq!(play.tried(), [13, 14], "they hear that there is no such group any more");
}

#[test]
fn blocked_pops_of_a_lost_node_are_not_retried_until_the_node_registers_them_again() {
    let mut play = QueueFixture::new();
    let epoch = play.queue.begin_epoch(NODE, Term(1), &mut play.keyspace);
    play.wait(10, NODE, "BLPOP q 0");
    play.wait(11, NodeId(2), "BLPOP q 0");
    play.queue.forget_node(NODE, &mut play.keyspace);
    assert!(!play.queue.is_current(NODE, epoch));
    play.apply("RPUSH q a b");
    assert_eq!(play.tried(), [11]);
    play.ends(11, false);
    play.wait(10, NODE, "BLPOP q 0");
    assert_eq!(play.tried(), [10, 11]);
}

#[test]
fn pops_on_many_keys_are_registered_and_removed_in_order_over_several_iterations() {
    let mut fixture = QueueFixture::new();
    let queues = Vec::from_iter((0..1024).map(|number| format!("q{number}"))).join(" ");
    let per_iteration = (ITERATION_KEYS / 1024) as u64;
    let enter_all = |fixture: &mut QueueFixture| {
        (0..3 * per_iteration).for_each(|it| fixture.wait(it, NODE, &format!("BLPOP {queues} 0")));
    };
    let iterations = |QueueFixture { queue, keyspace }: &mut QueueFixture| {
        std::iter::from_fn(|| queue.catch_up(keyspace).then_some(())).count()
    };
    enter_all(&mut fixture);
    fixture.queue.leave(2 * per_iteration, &mut fixture.keyspace);
    assert_eq!(iterations(&mut fixture), 2);

    // The node registers its commands again while their keys are still being removed.
    fixture.queue.forget_node(NODE, &mut fixture.keyspace);
    enter_all(&mut fixture);
    fixture.queue.leave(1, &mut fixture.keyspace);
    assert_eq!(iterations(&mut fixture), 5);
    fixture.apply("RPUSH q7 a b c");
    assert_eq!(fixture.tried(), [0, 2, 3]);

    fixture.queue.forget_node(NODE, &mut fixture.keyspace);
    assert_eq!(iterations(&mut fixture), 2);
    assert!(fixture.queue.waiting.places.is_empty() && !fixture.keyspace.listens_to(b"q7"));
}
