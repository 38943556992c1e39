//! Tests single deliveries in situations that the random runs rarely or never reach.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorate_api::shards::{ShardId, Slots, Split};
use quorate_api::slot::slot;
use quorate_engine::EngineKind;
use quorate_sim::resp::Frame;
use quorate_sim::world::{KillMode, Pause};
use tokio::io::AsyncWriteExt as _;

use super::{COMMIT_TIME_MAX, SECOND, others, stall_majority, start};
use crate::far_shards::{KEY, far_end, with_a_far_shard};
use crate::queues::Connection;
use crate::sim::{Sim, ok};
use crate::splits::change_layout;

fn list(elements: &[&str]) -> Frame {
    Frame::Array(elements.iter().map(|it| Frame::Bulk((*it).to_owned())).collect())
}

fn elements(sim: &mut Sim, key: &str) -> Frame {
    sim.ask(1, &["LRANGE", key, "0", "-1"]).0
}

/// Starts a client that sends `line`, reads nothing, and closes its socket after `patience`.
fn abandon(sim: &mut Sim, node: u64, line: &'static str, patience: Duration) {
    let client = start(sim, node, |env, addr| async move {
        let mut connection = Connection::open(&env, &addr).await;
        connection.stream.write_all(format!("{line}\r\n").as_bytes()).await.unwrap();
        env.clock.sleep(patience).await;
    });
    // These tests are about a close that precedes the reply. A retransmitted FIN can arrive after
    // the reply is written, and the element is then lost, as with Redis.
    sim.world.wire().set_distance(client, sim.host(node), Duration::from_micros(500));
}

#[test]
fn a_pop_that_commits_after_its_client_has_closed_is_undone() {
    for shards in [0, 2] {
        let mut sim = Sim::of_three(1, EngineKind::Disk, shards, |_, _| ());
        sim.look_at("q");
        sim.ask(1, &["RPUSH", "q", "a", "b", "c"]);
        for line in ["BRPOP q 0", "BLMPOP 1 1 q LEFT COUNT 2", "BLMOVE q {q}to LEFT LEFT 0"] {
            for outage in [SECOND / 5, 6 * SECOND] {
                let leader = sim.leader().unwrap();
                stall_majority(&mut sim, outage);
                abandon(&mut sim, leader, line, SECOND / 10);
                sim.run_for(outage + 3 * SECOND);
                assert_eq!(elements(&mut sim, "q"), list(&["a", "b", "c"]), "{line}, {outage:?}");
                assert_eq!(elements(&mut sim, "{q}to"), list(&[]));
            }
        }
    }
}

#[test]
fn an_undelivered_pop_is_undone_in_an_older_cluster_format_too() {
    let mut sim = Sim::of_three(1, EngineKind::Memory, 0, |_, config| config.formats.highest = 5);
    let leader = sim.leader().unwrap();
    sim.ask_all(1, &[&["RPUSH", "q", "a", "b", "c"], &["ZADD", "z", "1", "m"]]);
    stall_majority(&mut sim, SECOND / 5);
    for line in ["BLPOP q 0", "BRPOP q 0", "BZPOPMIN z 0"] {
        abandon(&mut sim, leader, line, SECOND / 10);
    }
    sim.run_for(3 * SECOND);
    assert_eq!(elements(&mut sim, "q"), list(&["a", "b", "c"]));
    assert_eq!(sim.ask(1, &["ZRANGE", "z", "0", "-1", "WITHSCORES"]).0, list(&["m", "1"]));
}

#[test]
fn elements_whose_reply_is_only_partly_written_return() {
    let mut sim = Sim::new(2, 3);
    let element = "x".repeat(10_000);
    for length in 1..=50 {
        assert_eq!(sim.ask(1, &["RPUSH", "q", &element]).0, Frame::Int(length));
    }
    abandon(&mut sim, 2, "BLMPOP 0 1 q LEFT COUNT 50", 2 * SECOND);
    sim.run_for(SECOND);
    assert_eq!(sim.ask(1, &["LLEN", "q"]).0, Frame::Int(0));
    sim.run_for(3 * SECOND);
    assert_eq!(sim.ask(1, &["LLEN", "q"]).0, Frame::Int(50));
}

#[test]
fn a_pipelined_blpop_and_rpush_leave_exactly_one_element_if_the_client_disconnects() {
    let mut sim = Sim::new(2, 3);
    sim.ask(1, &["RPUSH", "lock", "token"]);
    // The first reply of the second pipeline fills the socket, so the pop's reply is never written.
    sim.ask(1, &["SETRANGE", "large", "500000", "x"]);
    for lines in
        ["BLPOP lock 0\r\nRPUSH lock token", "GET large\r\nBLPOP lock 0\r\nRPUSH lock token"]
    {
        for patience in [Duration::ZERO, SECOND] {
            abandon(&mut sim, 2, lines, patience);
            sim.run_for(3 * SECOND);
            assert_eq!(elements(&mut sim, "lock"), list(&["token"]), "{lines}, {patience:?}");
        }
    }
}

#[test]
fn a_stream_entry_that_was_read_for_a_closed_connection_goes_to_a_blocked_consumer() {
    let mut sim = Sim::of_three(2, EngineKind::Disk, 0, |_, _| ());
    let leader = sim.leader().unwrap();
    sim.ask_all(1, &[&["XADD", "s", "1-1", "f", "v"], &["XGROUP", "CREATE", "s", "g", "0"]]);
    let read = "XREADGROUP GROUP g c BLOCK 0 STREAMS s >";
    stall_majority(&mut sim, SECOND / 5);
    abandon(&mut sim, leader, read, SECOND / 10);
    sim.run_for(SECOND / 10);
    let (reply, _) = sim.ask(leader, &Vec::from_iter(read.split(' ')));
    assert!(format!("{reply:?}").contains("1-1"), "{reply:?}");
}

#[test]
fn a_client_that_has_only_finished_sending_gets_its_element() {
    let mut sim = Sim::new(3, 3);
    sim.ask(1, &["RPUSH", "q", "a"]);
    let reply = Rc::new(RefCell::new(None));
    let received = Rc::clone(&reply);
    start(&mut sim, 2, |env, addr| async move {
        let mut connection = Connection::open(&env, &addr).await;
        connection.send(&["BLPOP", "q", "0"]).await.unwrap();
        connection.stream.shutdown().await.unwrap();
        received.replace(connection.hear().await);
    });
    sim.run_for(2 * SECOND);
    assert_eq!(reply.take(), Some(list(&["q", "a"])));
    assert_eq!(elements(&mut sim, "q"), list(&[]));
}

#[test]
fn blpop_is_delivered_after_a_25_second_outage_but_undone_after_60_seconds() {
    for (seconds, is_delivered) in [(25, true), (60, false)] {
        let mut sim = Sim::new(4, 3);
        let leader = sim.leader().unwrap();
        sim.ask(1, &["RPUSH", "q", "a"]);
        stall_majority(&mut sim, seconds * SECOND);
        let replies = Rc::new(RefCell::new(Vec::new()));
        let received = Rc::clone(&replies);
        start(&mut sim, leader, |env, addr| async move {
            let mut connection = Connection::open(&env, &addr).await;
            connection.stream.write_all(b"INCR n\r\nGET n\r\nBLPOP q 1\r\n").await.unwrap();
            while let Some(reply) = connection.hear().await {
                received.borrow_mut().push(reply);
            }
        });
        sim.run_for(5 * SECOND);
        assert!(matches!(replies.take()[..], [Frame::Error(_), Frame::Error(_)]));
        sim.run_for(seconds * SECOND);
        assert_eq!(replies.take(), Vec::from_iter(is_delivered.then(|| list(&["q", "a"]))));
        assert_eq!(elements(&mut sim, "q"), list(if is_delivered { &[] } else { &["a"] }));
    }
}

#[test]
fn xreadgroup_clients_of_a_paused_node_are_skipped_and_delay_only_one_xadd() {
    let mut sim = Sim::new(5, 3);
    let leader = sim.leader().unwrap();
    let [frozen, living] = others(leader);
    assert_eq!(sim.ask(1, &["XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"]).0, ok());
    let read = Vec::from_iter("XREADGROUP GROUP g c COUNT 1 BLOCK 0 NOACK STREAMS s >".split(' '));
    let [_, workers] = [frozen, living].map(|node| {
        let workers = [(); 5].map(|()| sim.begin(node, &[&read]));
        sim.run_for(SECOND);
        workers
    });
    sim.world.pause(sim.host(frozen), 100 * SECOND, Pause::Process);
    let times = [(); 5].map(|()| sim.ask(leader, &["XADD", "s", "*", "f", "v"]).1);
    assert_eq!(times.iter().filter(|time| time.as_millis() >= 50).count(), 1, "{times:?}");
    for worker in workers {
        assert!(matches!(sim.answers(worker)[0].0, Frame::Array(_)));
    }
}

/// Returns a cluster with its leader, and a follower that is 100 ms away from the other nodes.
fn with_a_distant_follower() -> (Sim, u64, u64) {
    let sim = Sim::new(6, 3);
    let leader = sim.leader().unwrap();
    let distant = leader % 3 + 1;
    for other in others(distant) {
        sim.world.wire().set_distance(sim.host(distant), sim.host(other), SECOND / 20);
    }
    (sim, leader, distant)
}

#[test]
fn a_blpop_client_on_a_distant_follower_keeps_its_turn_without_slowing_pushes() {
    let (mut sim, leader, distant) = with_a_distant_follower();
    let mut times = Vec::new();
    for _ in 0..20 {
        let workers = [distant, leader].map(|node| {
            let worker = sim.begin(node, &[&["BLPOP", "q", "0"]]);
            sim.run_for(SECOND);
            worker
        });
        for (worker, job) in workers.into_iter().zip(["first", "second"]) {
            times.push(sim.ask(leader, &["RPUSH", "q", job]).1);
            assert_eq!(sim.answers(worker)[0].0, list(&["q", job]));
        }
    }
    // The leader waits for the distant follower twice before it knows that follower's latency, and
    // a few commits are slow anyway.
    assert!(times.iter().filter(|time| time.as_millis() >= 50).count() <= 5, "{times:?}");
}

#[test]
fn pops_on_the_leader_cannot_starve_a_distant_worker() {
    let (mut sim, leader, distant) = with_a_distant_follower();
    let worker = sim.begin(distant, &[&["BLPOP", "lock", "0"]]);
    for _ in 0..4 {
        sim.run_for(SECOND);
        sim.ask_all(leader, &[&["RPUSH", "lock", "token"], &["LPOP", "lock"]]);
    }
    assert_eq!(sim.answers(worker)[0].0, list(&["lock", "token"]));
}

#[test]
fn a_member_undoes_a_pop_for_a_node_without_a_replica_that_died_before_the_commit() {
    let mut sim = with_a_far_shard();
    sim.ask(4, &["RPUSH", KEY, "a"]);
    for node in 1..=3 {
        sim.cut_both_ways(node, node % 3 + 1);
    }
    start(&mut sim, 4, |env, addr| async move {
        Connection::open(&env, &addr).await.ask(&["BLPOP", KEY, "0"]).await
    });
    sim.run_for(SECOND / 20);
    sim.stop(4, KillMode::Process);
    sim.run_for(SECOND / 20);
    sim.world.wire().heal_all();
    sim.run_for(10 * SECOND);
    assert_eq!(elements(&mut sim, KEY), list(&["a"]));
}

#[test]
fn an_element_popped_on_a_remote_shard_is_delivered_or_requeued_after_a_partition() {
    let mut sim = with_a_far_shard();
    let (mut delivered, mut returned) = (0, 0);
    // The partition begins before, during and after the reply's 50 ms on the link.
    for delay_ms in [10, 60, 90, 110, 130, 145, 250] {
        let member = far_end(&mut sim);
        sim.world.wire().set_distance(sim.host(4), sim.host(member), SECOND / 20);
        // This client stays connected and idle, so the shard member that serves n4 still keeps the
        // element that it has popped for this client.
        sim.ask(1, &["RPUSH", KEY, "earlier"]);
        abandon(&mut sim, 4, "BLPOP k0 0", 100 * SECOND);
        sim.run_for(SECOND);
        let worker = sim.begin(4, &[&["BLPOP", KEY, "2"]]);
        sim.run_for(SECOND);
        sim.begin(member, &[&["RPUSH", KEY, "job"]]);
        sim.run_for(Duration::from_millis(delay_ms));
        (1..=3).for_each(|node| sim.cut_both_ways(4, node));
        sim.run_for(8 * SECOND);
        let was_popped = elements(&mut sim, KEY) == list(&[]);
        (1..=3).for_each(|node| sim.heal_both_ways(4, node));
        sim.run_for(10 * SECOND);
        let is_delivered = worker.so_far() == [list(&[KEY, "job"])];
        let expected = list(if is_delivered { &[] } else { &["job"] });
        assert_eq!(elements(&mut sim, KEY), expected, "after {delay_ms} ms");
        delivered += u32::from(is_delivered);
        returned += u32::from(was_popped && !is_delivered);
        sim.ask(1, &["DEL", KEY]);
    }
    assert!(delivered > 0 && returned > 0, "{delivered} delivered, {returned} returned");
}

#[test]
fn an_undelivered_pop_is_requeued_on_the_shard_that_owns_the_key_after_a_split() {
    let mut sim = with_a_far_shard();
    sim.ask(1, &["RPUSH", KEY, "job"]);
    far_end(&mut sim);
    (1..=3).for_each(|node| sim.world.wire().cut(sim.host(node), sim.host(4)));
    sim.begin(4, &[&["BLPOP", KEY, "0"]]);
    sim.run_for(SECOND);
    (1..=3).for_each(|node| sim.world.wire().cut(sim.host(4), sim.host(node)));
    sim.run_for(5 * SECOND);
    assert_eq!(elements(&mut sim, KEY), list(&[]));
    let split = Split {
        parent: ShardId(2),
        child: ShardId(3),
        slots: Slots::all().filter(|it| it == slot(KEY.as_bytes())),
        machines: ["n1", "n2", "n3"].map(String::from).into(),
        ..Split::default()
    };
    change_layout(&mut sim, |layout| layout.split = Some(split.clone()));
    sim.until("the split has ended", |sim| sim.node(1).layout().unwrap().map.count() == 3);
    sim.world.wire().heal_all();
    sim.run_for(10 * SECOND);
    assert_eq!(elements(&mut sim, KEY), list(&["job"]));
}

#[test]
fn a_key_that_an_undelivered_pop_emptied_returns_with_its_expiry_time() {
    let mut sim = Sim::of_three(1, EngineKind::Disk, 0, |_, _| ());
    for (push, pop) in [
        ("RPUSH q a", "BLPOP q 0"),
        ("RPUSH q a", "BLMOVE q to LEFT LEFT 0"),
        ("ZADD q 1 a", "BZPOPMIN q 0"),
    ] {
        // A key without a TTL must not inherit the expiry time of an earlier key.
        for ttl in ["EXPIRE q 100", "PEXPIRE q 150", "PERSIST q"] {
            let leader = sim.leader().unwrap();
            let lines =
                ["DEL q", push, ttl, "PEXPIRETIME q"].map(|it| Vec::from_iter(it.split(' ')));
            let (before, _) = sim.ask_all(leader, &lines.each_ref().map(Vec::as_slice)).remove(3);
            stall_majority(&mut sim, SECOND / 5);
            abandon(&mut sim, leader, pop, SECOND / 10);
            sim.run_for(3 * SECOND);
            let expected = if ttl == "PEXPIRE q 150" { Frame::Int(-2) } else { before };
            assert_eq!(sim.ask(1, &["PEXPIRETIME", "q"]).0, expected, "{ttl}, {pop}");
        }
    }
}

#[test]
fn a_frozen_nodes_blpop_takes_no_element_pushed_after_the_nodes_last_message() {
    let (mut sim, leader, distant) = with_a_distant_follower();
    sim.begin(distant, &[&["BLPOP", "q", "0"]]);
    sim.run_for(SECOND);
    // When the node freezes, a confirmation and a new pop are on their way to the leader.
    sim.begin(leader, &[&["RPUSH", "q", "taken"], &["LPOP", "q"]]);
    sim.run_for(Duration::from_millis(60));
    sim.begin(distant, &[&["BLPOP", "q", "0"]]);
    sim.run_for(Duration::from_millis(20));
    sim.world.pause(sim.host(distant), 100 * SECOND, Pause::Process);
    sim.run_for(SECOND / 20 + COMMIT_TIME_MAX);
    sim.ask(leader, &["RPUSH", "q", "job"]);
    sim.run_for(5 * SECOND);
    assert_eq!(sim.ask(leader, &["LRANGE", "q", "0", "-1"]).0, list(&["job"]));
}

/// Lets a node miss the commit of its `pop`, and then more writes than a log normally retains.
/// Returns the reply, and the number of snapshots with which the node has caught up.
fn pop_in_a_partition(engine: EngineKind, is_on_leader: bool, pop: &[&str]) -> (Frame, u64) {
    let mut sim = Sim::of_three(3, engine, 0, |_, config| {
        (config.entries_kept, config.snapshot_log_bytes) = (4, 128 * 1024);
    });
    let leader = sim.leader().unwrap();
    let node = if is_on_leader { leader } else { leader % 3 + 1 };
    let [other, _] = others(node);
    // Push through `node`. Until a node has applied the push, it would execute the pop
    // speculatively on its own state instead of forwarding the pop.
    sim.ask(node, &["RPUSH", "q", "job"]);
    others(node).iter().for_each(|from| sim.world.wire().cut(sim.host(*from), sim.host(node)));
    let pop = sim.begin(node, &[pop]);
    sim.run_for(SECOND / 10);
    others(node).iter().for_each(|to| sim.cut_both_ways(node, *to));
    sim.run_for(5 * SECOND);
    assert_eq!(sim.ask(other, &["LLEN", "q"]).0, Frame::Int(0));
    let value = "v".repeat(16 * 1024);
    for _ in 0..100 {
        assert_eq!(sim.ask(other, &["SET", "k", &value]).0, ok());
        sim.run_for(SECOND / 6);
    }
    let (installed, applied) = (sim.status(node).snapshots_installed, sim.status(other).applied);
    sim.world.wire().heal_all();
    sim.until("the node has caught up", |sim| sim.status(node).applied >= applied);
    (sim.answers(pop).remove(0).0, sim.status(node).snapshots_installed - installed)
}

#[test]
fn a_node_partitioned_during_blpop_catches_up_from_the_log_and_delivers_the_reply() {
    for (engine, is_on_leader) in [(EngineKind::Memory, false), (EngineKind::Disk, true)] {
        let outcome = pop_in_a_partition(engine, is_on_leader, &["BLPOP", "q", "0"]);
        assert_eq!(outcome, (list(&["q", "job"]), 0), "{engine:?}");
        let (_, snapshots) = pop_in_a_partition(engine, is_on_leader, &["LPOP", "q"]);
        assert_eq!(snapshots, 1, "{engine:?}: only blocking commands retain the log");
    }
}
