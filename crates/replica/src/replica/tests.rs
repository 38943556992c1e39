//! Tests replicas by driving them directly, without a node.

mod cancelled_reads;
mod cluster;
mod index_drop;
mod lost_frames;
mod ownership;
mod retries;
mod scripts;
mod searches;
mod stale_reads;
mod world;

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_api::acl::{AclVersion, DEFAULT_USER};
use quorate_api::{Consistency, Idempotency, OwnedCall, Reply};

use self::cluster::Cluster;
use self::world::{ReplicaFixture, ReplicaSetup};
use super::*;
use crate::context::service::timeouts::CommandStage;
use crate::context::session::{CommandKind, ReadSizeClass, StartDecision};
use crate::replica::follow::BlockingStreamRead;

#[test]
fn key_events_are_not_repeated_after_a_restart() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    for line in ["KEY.EVENTS KEA", "SET before 1"] {
        world.command(line);
        world.settle();
    }
    assert!(world.shown.contains("told: set before"), "{}", world.shown);
    let disk = Arc::clone(&world.replica.env.disk);
    drop(world);
    let mut world = ReplicaFixture::on(disk);
    world.pass_ms(1500);
    world.command("SET after 1");
    world.settle();
    let told: Vec<_> = world.shown.lines().filter(|line| line.starts_with("told")).collect();
    assert_eq!(told, ["told: set after"], "{}", world.shown);
}

#[test]
fn entries_that_replace_the_tail_of_a_restarted_log_have_key_events() {
    let mut cluster = Cluster::default();
    cluster.start(Vec::from_iter((0..3).map(|_| ReplicaSetup::new(3))));
    for line in ["KEY.EVENTS KEA", "SET before 1"] {
        cluster.nodes[0].command(line);
        cluster.pass(60);
    }
    cluster.isolated = Some(NodeId(1));
    for client in ["b", "c", "d"] {
        cluster.nodes[0].speak_as(client);
        cluster.nodes[0].command("SET lost 1");
        cluster.pass(60);
    }
    cluster.restart(NodeId(1));
    let tail = cluster.nodes[0].replica.told_to;
    cluster.pass(1500);
    cluster.nodes[1].speak_as("e");
    cluster.nodes[1].command("SET after 1");
    cluster.pass(60);
    assert!(cluster.nodes[1].replica.applied() <= tail, "{}", cluster.shown);
    cluster.heal();
    cluster.pass(600);
    let told = Vec::from_iter(cluster.shown.lines().filter(|line| line.starts_with("n1: told")));
    assert_eq!(told, ["n1: told: set before", "n1: told: set after"], "{}", cluster.shown);
}

#[test]
fn deferred_freeing_ignores_its_time_budget_at_the_memory_limit() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    let write_all = |world: &mut ReplicaFixture| {
        let pairs = String::from_iter((0..20_000).map(|key| format!(" {key} v")));
        world.command(&format!("MSET{pairs}"));
        world.pass_ms(60);
    };
    write_all(&mut world);
    let view = world.replica.keyspace().freeze();
    write_all(&mut world);
    drop(view);

    let replica = &mut world.replica;
    replica.freeing.spend(Duration::from_secs(1), replica.now());
    replica.free_memory();
    assert!(replica.keyspace().waiting_bytes() > 0, "without a limit, the time budget applies");
    replica.local.memory_limit = replica.keyspace().used_bytes();
    replica.free_memory();
    assert_eq!(replica.keyspace().waiting_bytes(), 0);
}

#[test]
fn a_long_write_is_accepted_and_proposed_in_different_loop_iterations() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    let cx = &mut Context::from_waker(Waker::noop());
    world.command("MULTI");
    for _ in 0..300 {
        world.submit([&["DEL"][..], &["k"; 1000]].concat());
    }
    world.command("EXEC");
    assert!(!world.replica.send_writes(cx).unwrap(), "heartbeats come first");
    assert!(world.replica.end_turn(Default::default), "the node begins another turn");
    // A pending timestamp request makes the write skip the group commit delay.
    world.replica.local.timestamp_wanted_ms = world.replica.keyspace().timestamp_ms() + 1;
    assert!(world.replica.send_writes(cx).unwrap());
    assert!(world.replica.is_turn_spent(), "making the entry counts, too");
}

#[test]
fn a_transaction_with_very_many_watched_keys_is_classed_as_slow_to_apply() {
    use crate::encoding::entry::{self, ApplyDurationClass, LONG_ARGS, WorkEstimate};
    for (count, cost) in
        [(LONG_ARGS / 2, ApplyDurationClass::Short), (LONG_ARGS, ApplyDurationClass::Long)]
    {
        let watch = || quorate_api::Watch { db: 0, key: "k".into(), revision: 0, seen: 0 };
        let transaction = quorate_api::Transaction {
            watches: std::iter::repeat_with(watch).take(count).collect(),
            calls: vec![OwnedCall::new(["SET", "k", "v"]).unwrap()],
            idempotency: None,
        };
        let mut part = Vec::new();
        entry::put_transaction(&mut part, &transaction);
        assert_eq!(WorkEstimate::of_parts(&part).cost, cost);
    }
}

#[test]
fn blocking_commands_that_come_together_do_not_exceed_the_memory_for_them() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    // Each of these commands uses about 4 MB, so the ceiling of the pool, 256 MiB, holds 65.
    let words = [&["BLPOP"][..], &["k"; 16_000], &["0"]].concat();
    for client in 0..67 {
        world.speak_as(&format!("c{client}"));
        world.submit(words.clone());
    }
    world.settle();
    let refused = world.shown.matches("no memory for more blocked commands").count();
    assert_eq!(refused, 2, "{}", world.shown);
}

/// Applies all entries that need no worker thread, and returns the most entries that one step has
/// applied.
fn longest_step(world: &mut ReplicaFixture) -> u64 {
    let mut longest = 0;
    loop {
        let before = world.replica.machine.applied();
        let any = match world.finished.try_recv() {
            Ok(report) => world.replica.take_report(report).map(|()| true).unwrap(),
            Err(_) => world.replica.apply_queued().unwrap() || world.replica.advance().unwrap(),
        };
        world.heed();
        longest = longest.max(world.replica.machine.applied().0 - before.0);
        if !any {
            return longest;
        }
    }
}

#[test]
fn the_backlog_after_a_slow_entry_or_a_restart_is_applied_in_small_steps() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    let keys: Vec<_> = (0..10_000).map(|n| format!("k{n}")).collect();
    let set = format!("SET large {}", "v".repeat(200_000));
    let mut long_entry = None;
    for command in [format!("DEL {}", keys.join(" "))].iter().chain([&set; 12]) {
        world.command(command);
        // A pending timestamp request makes the command skip the group commit delay.
        world.replica.local.timestamp_wanted_ms =
            world.replica.machine.keyspace().timestamp_ms() + 1;
        loop {
            let busy = world.turn();
            let work = world.outside.work.lock().unwrap().pop_back().map(|(_, work)| work);
            match work {
                Some(work) if long_entry.is_none() && world.replica.apply_queue.is_busy() => {
                    long_entry = Some(work);
                }
                Some(work) => work(),
                None if !busy => break,
                None => {}
            }
        }
    }
    assert_eq!(world.replica.apply_queue.unapplied().count(), 13);
    world.replica.tick_commands().unwrap();
    long_entry.unwrap()();
    let (patience, before) = (world.replica.settings.patience, world.replica.machine.applied());
    world.replica.take_report(world.finished.try_recv().unwrap()).unwrap();
    assert_eq!(world.replica.machine.applied().0 - before.0, 3, "the long entry, and two others");
    assert!(
        world.replica.timeout(CommandStage::InFlight) > patience,
        "the others' clients are not given up"
    );
    assert_eq!(longest_step(&mut world), 2);
    assert_eq!(world.replica.apply_queue.unapplied().count(), 0);

    let (disk, applied) = (Arc::clone(&world.replica.env.disk), world.replica.machine.applied());
    drop(world);
    let mut world = ReplicaFixture::on(disk);
    let mut longest = longest_step(&mut world);
    loop {
        let Some(work) = world.outside.next_work() else { break };
        work();
        longest = longest.max(longest_step(&mut world));
    }
    assert!(longest <= 3 && world.replica.machine.applied() >= Index(applied.0 - 1), "{longest}");
}

#[test]
fn a_start_does_not_read_the_whole_log_into_memory_while_a_long_entry_is_applied() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    let keys: Vec<_> = (0..10_000).map(|n| format!("k{n}")).collect();
    let set = format!("SET large {}", "v".repeat(4 << 20));
    for command in [format!("DEL {}", keys.join(" "))].iter().chain([&set; 14]) {
        world.command(command);
        world.replica.local.timestamp_wanted_ms =
            world.replica.machine.keyspace().timestamp_ms() + 1;
        world.work_off();
    }
    let (disk, applied) = (Arc::clone(&world.replica.env.disk), world.replica.machine.applied());
    drop(world);
    let mut world = ReplicaFixture::on(disk);
    longest_step(&mut world);
    assert_eq!(world.replica.apply_queue.unapplied().count(), 1 + 8, "the long one, and 32 MiB");
    world.work_off();
    assert!(world.replica.machine.applied() >= Index(applied.0 - 1));
}

#[test]
fn a_stale_read_does_not_overtake_an_earlier_waiting_read_of_its_session() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    world.read_stale();
    let session = world.clients[0].1.clone();
    // Another member has answered a read of this session from the next entry.
    let kind = CommandKind::Read(Consistency::Linearizable, ReadSizeClass::Keys);
    let StartDecision::Go(earlier) = session.enter(kind) else { panic!("it is held") };
    earlier.answer(Ok(Reply::Nil), world.replica.machine.applied().0 + 1);
    let is_immediate = |world: &mut ReplicaFixture| {
        world.speak_as("a");
        world.command("GET k");
        !world.replica.reads.immediate.reply_handles.is_empty()
    };
    assert!(!is_immediate(&mut world));
    let waiting = world.replica.reads.take();
    world.speak_as("b");
    world.command("SET k v");
    world.work_off();
    assert!(!is_immediate(&mut world), "the node has caught up, but the first read still waits");
    world.replica.reads.put_back(waiting);
    world.work_off();
    assert!(is_immediate(&mut world));
}

/// From now on `default` has a record, which gives it its ACL version.
fn put_default(world: &mut ReplicaFixture) -> AclVersion {
    world.command("ACL.PUT default 0 0 on");
    world.settle();
    world.replica.machine.keyspace().users().get(DEFAULT_USER).unwrap().acl_version
}

#[test]
fn an_idempotent_retry_is_recognized_after_the_default_user_is_first_stored() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    let ask = |world: &mut ReplicaFixture, acl_version| {
        let session = world.replica.open_session();
        session.act_under(acl_version);
        let name = Idempotency { client: "c".into(), sequence: 1 };
        let call = OwnedCall::new(["INCR", "n"]).unwrap();
        let call = OwnedCall { idempotency: Some(name), ..call };
        world.replica.submit(&session, &call.as_call());
        world.settle();
        session.poll_answer(&mut Context::from_waker(Waker::noop()))
    };
    assert_eq!(ask(&mut world, AclVersion::IMPLIED), Poll::Ready(Ok(Reply::Int(1))));
    let acl_version = put_default(&mut world);
    assert_eq!(ask(&mut world, acl_version), Poll::Ready(Ok(Reply::Int(1))));
}

#[test]
fn a_blocked_xread_is_rejected_instead_of_resumed_after_an_acl_change() {
    let mut world = ReplicaFixture::new();
    world.pass_ms(1500);
    let session = world.replica.open_session();
    session.act_under(AclVersion::IMPLIED);
    let call = OwnedCall::new("XREAD BLOCK 0 STREAMS s 0".split(' ')).unwrap();
    let mut follow =
        BlockingStreamRead::begin(&mut world.replica, &session, &call.as_call()).unwrap();
    world.settle();
    let cx = &mut Context::from_waker(Waker::noop());
    assert!(follow.poll(&mut world.replica, &session, cx).is_pending());
    let acl_version = put_default(&mut world);
    session.act_under(acl_version);
    world.command("XADD s 1-1 a b");
    world.settle();
    let answer = follow.poll(&mut world.replica, &session, cx);
    assert!(matches!(answer, Poll::Ready((Err(Error::NotApplied { .. }), true))), "{answer:?}");
    follow.end(&mut world.replica);
}
