//! Tests how many round trips between members a request takes, and that the optimizations that save
//! round trips never produce a wrong reply. The latency between members is high here, so other
//! delays are small in comparison.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_env::tasks::Task;
use quorate_sim::resp::Frame;

use crate::long::ENGINES;
use crate::queues::Connection;
use crate::sim::{Sim, TimedReply, is_not_applied, ok};

const ROUND_TRIP: Duration = Duration::from_millis(40);
/// The allowance for disk latency and the client's own connection, in round trips.
const SLACK: f64 = 0.3;

/// Creates three members with a high latency between them. Also returns the leader and a follower.
fn apart(engine: EngineKind) -> (Sim, [u64; 2]) {
    let mut sim = Sim::with(1, 3, move |spec| spec.engine = engine, |_, _| (), |_| ());
    for one in 1..=3 {
        sim.world.wire().set_distance(sim.host(one), sim.host(one % 3 + 1), ROUND_TRIP / 2);
    }
    // The cluster format is raised meanwhile.
    sim.run_for(Duration::from_secs(2));
    let leader = sim.leader().unwrap();
    (sim, [leader, leader % 3 + 1])
}

/// Returns the median of five measurements in round trips, because a client's own connection is
/// occasionally slow.
fn round_trips(mut once: impl FnMut() -> Duration) -> f64 {
    let mut times = [(); 5].map(|()| once());
    times.sort_unstable();
    times[2].div_duration_f64(ROUND_TRIP)
}

fn bulk(text: &str) -> Frame {
    Frame::Bulk(text.to_owned())
}

fn ask_lines(sim: &mut Sim, node: u64, lines: &[String]) -> Vec<TimedReply> {
    let words: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    sim.ask_all(node, &words.iter().map(Vec::as_slice).collect::<Vec<_>>())
}

#[test]
fn a_linearizable_read_takes_one_round_trip_on_every_node_even_right_after_a_write() {
    let (mut sim, [leader, _]) = apart(EngineKind::Memory);
    for node in 1..=3 {
        let count = round_trips(|| {
            let (Frame::Int(value), _) = sim.ask(leader, &["INCR", "k"]) else { panic!() };
            let (read, took) = sim.ask(node, &["GET", "k"]);
            assert_eq!(read, bulk(&value.to_string()));
            took
        });
        assert!(count < 1.0 + SLACK, "{count} on node {node}");
    }
}

#[test]
fn among_twenty_readers_a_read_takes_at_most_one_and_a_half_round_trips() {
    let (mut sim, [leader, follower]) = apart(EngineKind::Memory);
    sim.write_on(leader, "written");
    for node in [leader, follower] {
        let times = Rc::<RefCell<Vec<Duration>>>::default();
        for _ in 0..20 {
            let addr = sim.cluster.addresses()[usize::try_from(node - 1).unwrap()].clone();
            let (host, times) = (sim.world.add_host("a reader"), Rc::clone(&times));
            sim.world.wire().set_distance(host, sim.host(node), Duration::from_micros(100));
            sim.world.start(host, move |env| -> Task {
                Box::pin(async move {
                    let mut connection = Connection::open(&env, &addr).await;
                    for _ in 0..20 {
                        // Without random pauses, all readers would synchronize and share one read
                        // index round.
                        env.clock.sleep(Duration::from_micros(env.rng.below(20_000))).await;
                        let began = env.clock.now();
                        assert_eq!(connection.ask(&["GET", "k"]).await, Some(Frame::Nil));
                        times.borrow_mut().push(env.clock.now().since(began));
                    }
                    std::future::pending::<()>().await;
                })
            });
        }
        sim.until("all have read", |_| times.borrow().len() == 400);
        let mean = (times.take().into_iter().sum::<Duration>() / 400).div_duration_f64(ROUND_TRIP);
        assert!(mean < 1.0 + SLACK, "{mean} on node {node}");
    }
}

/// Pipelines 50 pairs of a write and a large read, for each of three kinds of data. Returns the
/// most round trips that a pipeline took, and how many reads did not see exactly the preceding
/// writes.
fn pairs(sim: &mut Sim, node: u64) -> (f64, usize) {
    let length = |frame: &Frame| match frame {
        Frame::Array(items) => match &items[..] {
            [_, Frame::Array(scanned)] => scanned.len(),
            _ => items.len(),
        },
        other => panic!("{other:?}"),
    };
    let (mut most, mut wrong) = (0.0_f64, 0);
    for (write, read, each, before) in [
        ("HSET h f# v", "HGETALL h", 2, 1000),
        ("ZINCRBY z 1 m#", "ZREVRANGE z 0 -1", 1, 1000),
        ("SET k# v", "SCAN 0 COUNT 10000", 1, 0),
    ] {
        let write = |number: usize| write.replace('#', &number.to_string());
        let filling = ["FLUSHALL".to_owned()].into_iter().chain((0..before).map(write));
        ask_lines(sim, node, &filling.collect::<Vec<_>>());
        let lines: Vec<_> = (before..before + 50).flat_map(|it| [write(it), read.into()]).collect();
        let answers = ask_lines(sim, node, &lines);
        let reads = (before + 1..).zip(answers.iter().skip(1).step_by(2));
        wrong += reads.filter(|(count, (reply, _))| length(reply) != count * each).count();
        most = most.max(answers[99].1.div_duration_f64(ROUND_TRIP));
    }
    (most, wrong)
}

#[test]
fn fifty_pipelined_writes_and_large_reads_take_fewer_than_ten_round_trips() {
    for engine in ENGINES {
        let (mut sim, nodes) = apart(engine);
        for node in nodes {
            let (count, wrong) = pairs(&mut sim, node);
            assert!(count < 10.0 && wrong == 0, "{engine:?}, node {node}: {count}, {wrong} wrong");
        }
    }
}

#[test]
fn pipelined_keys_commands_do_not_exhaust_memory_by_retaining_overwritten_values() {
    let copy = "EVAL return(redis.call('BITOP','NOT','copy','large')) 0";
    for write in ["BITOP NOT copy large", copy] {
        let mut sim =
            Sim::with(1, 3, |_| (), |_, config| config.max_memory_bytes = 16 << 20, |_| ());
        sim.ask(1, &["SETRANGE", "large", "1000000", "v"]);
        let lines: Vec<_> = (0..60).flat_map(|_| [write, "KEYS *"].map(str::to_owned)).collect();
        let answers = ask_lines(&mut sim, 1, &lines);
        assert!(!answers.iter().any(|it| matches!(it.0, Frame::Error(_))), "{write}: {answers:?}");
    }
}

/// Blocks a client with `waits` on node `at`, and then sends `lines` to the same node. Returns the
/// blocked client's reply with its delay since `lines` were sent, and the replies to `lines`.
fn serve(sim: &mut Sim, at: u64, waits: &str, lines: &[&str]) -> (TimedReply, Vec<Frame>) {
    const PAUSE: Duration = Duration::from_millis(700);
    let waiting = sim.begin(at, &[&waits.split(' ').collect::<Vec<_>>()]);
    sim.run_for(PAUSE);
    let lines: Vec<_> = lines.iter().map(ToString::to_string).collect();
    let replies = ask_lines(sim, at, &lines).into_iter().map(|(reply, _)| reply).collect();
    let (reply, took) = sim.answers(waiting).remove(0);
    ((reply, took.saturating_sub(PAUSE)), replies)
}

#[test]
fn brpop_is_served_by_the_commit_of_the_push_and_before_a_later_lpop() {
    let (push, pop) = (
        "EVAL return(redis.call('RPUSH',KEYS[1],'a')) 1 q",
        "EVAL return(redis.call('LPOP',KEYS[1])) 1 q",
    );
    for engine in ENGINES {
        let (mut sim, [leader, follower]) = apart(engine);
        // Confirming a follower's client adds one round trip to the two of a forwarded write.
        for (node, expected) in [(leader, 1.0), (follower, 3.0)] {
            for lines in [
                ["RPUSH q a", "LPOP q"],
                ["RPUSH q a", "LINDEX q 0"],
                ["RPUSH q a", pop],
                [push, "LPOP q"],
                [push, pop],
            ] {
                let count = round_trips(|| {
                    let ((popped, took), replies) = serve(&mut sim, node, "BRPOP q 5", &lines);
                    assert_eq!(popped, Frame::Array(vec![bulk("q"), bulk("a")]), "{lines:?}");
                    assert_eq!(replies, [Frame::Int(1), Frame::Nil], "{lines:?}");
                    took
                });
                assert!(count < expected + SLACK, "{engine:?}, node {node}, {lines:?}: {count}");
            }
        }
    }
}

#[test]
fn sorted_sets_streams_and_the_destination_of_a_move_serve_their_waiting_clients_first() {
    let (mut sim, [_, follower]) = apart(EngineKind::Memory);
    let ((popped, _), replies) =
        serve(&mut sim, follower, "BZPOPMIN z 5", &["ZADD z NX 1 a", "ZCARD z"]);
    assert_eq!(popped, Frame::Array(["z", "a", "1"].map(bulk).into()));
    assert_eq!(replies, [1, 0].map(Frame::Int));
    assert_eq!(sim.ask(follower, &["XGROUP", "CREATE", "s", "g", "0", "MKSTREAM"]).0, ok());
    let lines = ["XADD s 1-1 f v", "XREADGROUP GROUP g late STREAMS s >"];
    let ((read, _), replies) =
        serve(&mut sim, follower, "XREADGROUP GROUP g c BLOCK 5000 STREAMS s >", &lines);
    assert!(matches!(read, Frame::Array(_)) && replies[1] == Frame::Nil, "{read:?}, {replies:?}");
    let moving = sim.begin(follower, &[&["BLMOVE", "q", "next", "LEFT", "LEFT", "5"]]);
    let ((popped, _), replies) =
        serve(&mut sim, follower, "BLPOP next 5", &["RPUSH q a", "LPOP next"]);
    assert_eq!((popped, &replies[1]), (Frame::Array(vec![bulk("next"), bulk("a")]), &Frame::Nil));
    assert_eq!(sim.answers(moving)[0].0, bulk("a"));
}

#[test]
fn brpop_stays_blocked_if_a_push_fails_or_its_transaction_deletes_the_list() {
    let (mut sim, [_, follower]) = apart(EngineKind::Memory);
    for lines in [
        &["SET q v", "RPUSH q a"][..],
        &["DEL q", "MULTI", "RPUSH q a", "DEL q", "SET q v", "EXEC"],
    ] {
        sim.ask(follower, &["DEL", "q"]);
        assert_eq!(serve(&mut sim, follower, "BRPOP q 2", lines).0.0, Frame::Nil, "{lines:?}");
    }
}

/// Blocks one client per command in `waits`, in order, and then sends `lines` with a `pause` after
/// each. Returns which clients were served.
fn served<const N: usize>(
    sim: &mut Sim,
    waits: [&str; N],
    lines: &[&str],
    pause: Duration,
) -> [bool; N] {
    let leader = sim.leader().unwrap();
    let waiting = waits.map(|waits| {
        let waiting = sim.begin(leader, &[&waits.split(' ').collect::<Vec<_>>()]);
        sim.run_for(Duration::from_millis(300));
        waiting
    });
    let words: Vec<Vec<_>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    let commands: Vec<_> = words.iter().map(Vec::as_slice).collect();
    let sent = if pause.is_zero() {
        sim.begin(leader, &commands)
    } else {
        sim.begin_in_parts(leader, &commands, pause)
    };
    sim.answers(sent);
    waiting.map(|waiting| matches!(sim.answers(waiting)[0].0, Frame::Array(_) | Frame::Bulk(_)))
}

#[test]
fn blocked_clients_keep_their_order_after_a_push_that_fails_or_is_undone() {
    let taken_back = "EVAL redis.call('RPUSH',KEYS[1],'x');redis.call('DEL',KEYS[1]) 1 q";
    let (list, stream) = ("BLPOP q 2", "XREADGROUP GROUP g c BLOCK 2000 STREAMS s >");
    for engine in ENGINES {
        let (mut sim, [leader, _]) = apart(engine);
        assert_eq!(sim.ask(leader, &["XGROUP", "CREATE", "s", "g", "0", "MKSTREAM"]).0, ok());
        for (waits, lines) in [
            (list, &["RPOPLPUSH empty q", "RPUSH q a", "LPOP q"][..]),
            (list, &["MULTI", "RPUSH q x", "DEL q", "EXEC", "RPUSH q a"]),
            (list, &["WATCH k", "INCR k", "MULTI", "RPUSH q x", "EXEC", "RPUSH q a"]),
            (list, &[taken_back, "RPUSH q a"]),
            (list, &["RPUSH other x", "RENAME other q", "LPOP q"]),
            ("BZPOPMIN z 2", &["ZADD z wrong x", "ZADD z 1 a"]),
            (stream, &["XADD s 0-0 f x", "XADD s * f a"]),
            (stream, &["XADD s MAXLEN 0 * f x", "XADD s * f a"]),
        ] {
            for pause in [Duration::ZERO, ROUND_TRIP / 3] {
                let served = served(&mut sim, [waits; 2], lines, pause);
                assert_eq!(served, [true, false], "{engine:?}, {lines:?}, {pause:?}");
            }
        }
    }
}

#[test]
fn blocked_clients_are_served_in_order_with_multi_element_and_multi_key_pops() {
    let (many, both) = ("BLMPOP 2 1 q LEFT COUNT 5", "BLPOP hi lo 2");
    let reads = "XREADGROUP GROUP g c BLOCK 2000 STREAMS s >";
    let claims = "XREADGROUP GROUP g c BLOCK 2000 CLAIM 600000 STREAMS s >";
    let script = "EVAL redis.call('RPUSH',KEYS[1],'l');redis.call('RPUSH',KEYS[2],'h') 2 lo hi";
    let (mut sim, [leader, _]) = apart(EngineKind::Memory);
    assert_eq!(sim.ask(leader, &["XGROUP", "CREATE", "s", "g", "0", "MKSTREAM"]).0, ok());
    for (waits, lines) in [
        ([many; 3], &["MULTI", "RPUSH q a", "RPUSH q b", "EXEC", "RPUSH q c"][..]),
        ([reads; 3], &["MULTI", "XADD s * f a", "XADD s * f b", "EXEC", "XADD s * f c"]),
        (["BZPOPMIN z 2"; 3], &["MULTI", "ZADD z 1 m", "ZADD z 2 m", "EXEC", "ZADD z 3 n"]),
        ([claims, reads, reads], &["XADD s * f a", "XADD s * f b"]),
        ([claims, claims, reads], &["XADD s * f a", "XADD s * f b"]),
        ([both, "BLPOP lo 2", both], &["MULTI", "RPUSH lo l", "RPUSH hi h", "EXEC", "LPOP lo"]),
        ([both, "BLPOP lo 2", both], &[script, "LPOP lo"]),
    ] {
        let served = served(&mut sim, waits, lines, Duration::ZERO);
        assert_eq!(served, [true, true, false], "{waits:?}, {lines:?}");
    }
}

/// Pushes two elements in separate log entries for one blocked client, and returns how many remain.
fn left_of_two_pushes() -> Frame {
    let (mut sim, [leader, _]) = apart(EngineKind::Memory);
    let waiting = sim.begin(leader, &[&["BLPOP", "q", "0"]]);
    sim.run_for(Duration::from_millis(700));
    let pushes =
        sim.begin_in_parts(leader, &[&["RPUSH", "q", "a"], &["RPUSH", "q", "b"]], ROUND_TRIP / 3);
    sim.answers(pushes);
    assert_eq!(sim.answers(waiting)[0].0, Frame::Array(vec![bulk("q"), bulk("a")]));
    sim.ask(leader, &["LLEN", "q"]).0
}

#[test]
fn a_blocked_client_with_a_pop_in_progress_gets_no_second_pop() {
    assert_eq!(left_of_two_pushes(), Frame::Int(1));
}

#[test]
fn a_follower_with_a_blocked_xread_client_learns_of_each_commit_at_once() {
    let (mut sim, [leader, follower]) = apart(EngineKind::Memory);
    for pause in (0..6).map(|nth| Duration::from_millis(1500 + nth * 17)) {
        let count = round_trips(|| {
            let waiting = sim.begin(follower, &[&["XREAD", "BLOCK", "0", "STREAMS", "s", "$"]]);
            sim.run_for(pause);
            sim.ask(leader, &["XADD", "s", "*", "f", "v"]);
            sim.answers(waiting)[0].1.saturating_sub(pause)
        });
        assert!(count < 1.5 + SLACK, "{count}");
    }
}

/// Reads `k` at a follower that is cut off together with the old leader, after the other three have
/// written `new`.
fn read_in_a_minority_of_five() -> Frame {
    let mut sim = Sim::new(1, 5);
    let leader = sim.leader().unwrap();
    let [follower, others @ ..] = [0, 1, 2, 3].map(|nth| (leader + nth) % 5 + 1);
    assert_eq!(sim.ask(follower, &["SET", "k", "old"]).0, ok());
    for slow in [leader, follower] {
        // Slow the clocks so that the old leader does not step down before the read.
        sim.world.set_clock_rate(sim.host(slow), -950_000);
        others.iter().for_each(|other| sim.cut_both_ways(slow, *other));
    }
    sim.run_for(Duration::from_secs(2));
    assert_eq!(sim.ask(others[0], &["SET", "k", "new"]).0, ok());
    let read = sim.begin(follower, &[&["GET", "k"]]);
    sim.run_for(Duration::from_millis(500));
    [leader, follower].iter().for_each(|slow| sim.world.set_clock_right(sim.host(*slow)));
    sim.world.wire().heal_all();
    sim.answers(read).remove(0).0
}

#[test]
fn a_follower_partitioned_into_a_minority_with_the_old_leader_serves_no_stale_read() {
    let read = read_in_a_minority_of_five();
    assert!(read == bulk("new") || is_not_applied(&read), "{read:?}");
}

/// Reads `k` on a distant follower after `new` was acknowledged, while the leader's response for an
/// earlier read is still in flight.
fn read_behind_another(seed: u64) -> Frame {
    let mut sim = Sim::new(seed, 3);
    let leader = sim.leader().unwrap();
    let far = leader % 3 + 1;
    assert_eq!(sim.ask(leader, &["SET", "k", "old"]).0, ok());
    sim.world.wire().set_distance(sim.host(leader), sim.host(far), Duration::from_millis(100));
    // The follower overlaps its read index requests only after it has measured their latency.
    for _ in 0..60 {
        sim.ask(far, &["GET", "k"]);
    }
    let _earlier = sim.begin(far, &[&["GET", "k"]]);
    sim.run_for(Duration::from_millis(120));
    assert_eq!(sim.ask(leader, &["SET", "k", "new"]).0, ok());
    sim.ask(far, &["GET", "k"]).0
}

#[test]
fn a_read_index_response_serves_no_read_that_began_after_its_request() {
    (1..5).for_each(|seed| assert_eq!(read_behind_another(seed), bulk("new"), "seed {seed}"));
}

/// Returns whether the reply to a write that a cut-off leader has appended matches the majority's
/// data. When that node is back, its reads ask the new leader, whose commit index is beyond that
/// entry. The write may succeed only by being forwarded to the new leader.
fn deposed_leader_replies_truthfully(seed: u64) -> bool {
    let mut sim = Sim::new(seed, 3);
    let leader = sim.leader().unwrap();
    let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
    others.iter().for_each(|other| sim.cut_both_ways(leader, *other));
    let late = sim.begin(leader, &[&["SET", "k", "late"]]);
    sim.until("another leads", |sim| sim.leader().is_some_and(|new| new != leader));
    assert_eq!(sim.ask(others[0], &["SET", "k", "new"]).0, ok());
    sim.world.wire().heal_all();
    for _ in 0..100 {
        drop(sim.begin(leader, &[&["GET", "k"]]));
        sim.run_for(Duration::from_millis(5));
    }
    let reply = sim.answers(late).remove(0).0;
    let value = sim.ask(others[0], &["GET", "k"]).0;
    if is_not_applied(&reply) {
        value == bulk("new")
    } else {
        (reply, value) == (ok(), bulk("late"))
    }
}

#[test]
fn the_commit_index_of_a_new_leader_commits_no_entry_of_the_old_one() {
    for seed in 1..9 {
        assert!(deposed_leader_replies_truthfully(seed), "seed {seed}");
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_in_the_round_trip_optimizations_are_found() {
    use quorate_consensus::planted::{PlantedBug, plant};

    let late_view = || {
        let (mut sim, [leader, _]) = apart(EngineKind::Memory);
        pairs(&mut sim, leader).1 > 0
    };
    // raft-rs panics when the new leader replaces an entry that counts as committed.
    let is_committed = |seed| {
        !std::panic::catch_unwind(|| deposed_leader_replies_truthfully(seed)).unwrap_or(false)
    };
    let checks: [(PlantedBug, &dyn Fn() -> bool); 5] = [
        (PlantedBug::AnyAskerConfirms, &|| read_in_a_minority_of_five() == bulk("old")),
        (PlantedBug::AnswerServesLaterReads, &|| {
            (1..5).any(|seed| read_behind_another(seed) == bulk("old"))
        }),
        (PlantedBug::CommitWithoutTerm, &|| (1..9).any(is_committed)),
        (PlantedBug::ViewTakenLate, &late_view),
        (PlantedBug::CarriedTwice, &|| left_of_two_pushes() == Frame::Int(0)),
    ];
    let missed = checks.iter().filter(|(bug, is_found)| {
        plant(Some(*bug));
        !is_found()
    });
    let missed: Vec<_> = missed.map(|(bug, _)| bug).collect();
    plant(None);
    assert!(missed.is_empty(), "not found: {missed:?}");
}
