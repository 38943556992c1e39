//! Tests that long-running commands do not delay unrelated commands or cause elections, and that
//! long writes stay atomic when nodes fail.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_env::tasks::{Job, Task};
use quorate_env::{Env, Lane, Tasks};
use quorate_node::Config;
use quorate_sim::cluster::NodeSpec;
use quorate_sim::resp::Frame;
use tokio::io::AsyncWriteExt as _;

use crate::deliveries::start;
use crate::healing::{join, members};
use crate::queues::Connection;
use crate::sim::{Sim, ok};

/// The duration of slow work. It exceeds a command's wait for a leader, and many election timeouts.
pub(crate) const TAKES: Duration = Duration::from_secs(5);
pub(crate) const SOON: Duration = Duration::from_millis(500);

/// Makes long work on other threads take this long: long entries, and reads of many records.
struct SlowTasks(Env, Duration);

/// Slows down only the jobs of the worker threads with these names.
struct SlowLanes(SlowTasks, &'static [&'static str]);

impl Tasks for SlowLanes {
    fn spawn(&self, task: Task) {
        self.0.spawn(task);
    }
    fn lane(&self, name: &str) -> Box<dyn Lane> {
        if self.1.contains(&name) { self.0.slow_lane(name) } else { self.0.0.tasks.lane(name) }
    }
}

impl Tasks for SlowTasks {
    fn spawn(&self, task: Task) {
        self.0.tasks.spawn(task);
    }
    fn lane(&self, name: &str) -> Box<dyn Lane> {
        let is_long = name.starts_with("long-") || ["reads", "staging"].contains(&name);
        if is_long { self.slow_lane(name) } else { self.0.tasks.lane(name) }
    }
}

impl SlowTasks {
    fn slow_lane(&self, name: &str) -> Box<dyn Lane> {
        Box::new(SlowLane(Arc::new(Mutex::new(self.0.tasks.lane(name))), self.0.clone(), self.1))
    }
}

struct SlowLane(Arc<Mutex<Box<dyn Lane>>>, Env, Duration);

impl Lane for SlowLane {
    fn submit(&self, job: Job) {
        let (lane, sleep) = (Arc::clone(&self.0), self.1.clock.sleep(self.2));
        self.1.tasks.spawn(Box::pin(async move {
            sleep.await;
            lane.lock().unwrap().submit(job);
        }));
    }
}

fn sim() -> (Sim, u64, u64) {
    let look = |spec: &mut NodeSpec| {
        spec.env.tasks = Arc::new(SlowTasks(spec.env.clone(), TAKES));
    };
    let mut sim = Sim::with(1, 3, look, |_, _| (), |_| ());
    let leader = sim.leader().unwrap();
    assert_eq!(sim.ask(leader, &["SET", "k1", "old"]).0, ok());
    (sim, leader, leader % 3 + 1)
}

pub(crate) const ENGINES: [EngineKind; 2] = [EngineKind::Memory, EngineKind::Disk];

pub(crate) fn slow_down(spec: &mut NodeSpec, lanes: &'static [&'static str]) {
    spec.env.tasks = Arc::new(SlowLanes(SlowTasks(spec.env.clone(), TAKES), lanes));
}

/// Returns three nodes on which the worker threads `lanes` are slow, their leader, and a follower.
pub(crate) fn slow_sim(engine: EngineKind, lanes: &'static [&'static str]) -> (Sim, u64, u64) {
    let look = move |spec: &mut NodeSpec| {
        spec.engine = engine;
        slow_down(spec, lanes);
    };
    let sim = Sim::with(1, 3, look, |_, _| (), |_| ());
    let leader = sim.leader().unwrap();
    (sim, leader, leader % 3 + 1)
}

/// Creates a cluster in which only long entries are slow. With the disk engine, key k0 is not
/// cached.
fn sim_on(engine: EngineKind) -> (Sim, u64, u64) {
    let (mut sim, leader, _) = slow_sim(engine, &["long-entries"]);
    assert_eq!(sim.ask(leader, &["SET", "k0", "cold"]).0, ok());
    for _ in 0..50 {
        assert_eq!(sim.ask(leader, &["SET", "k1", "old"]).0, ok());
    }
    if engine == EngineKind::Disk {
        sim.until("all have flushed", |sim| {
            (1..=3).all(|number| sim.status(number).engine_flushes > 0)
        });
    }
    (sim, leader, leader % 3 + 1)
}

pub(crate) fn bulk(text: &str) -> Frame {
    Frame::Bulk(text.into())
}

/// Returns an MSET with enough keys to make a long entry.
pub(crate) fn many() -> Vec<String> {
    let pairs = (0..5000).flat_map(|n| [format!("k{n}"), "new".to_owned()]);
    std::iter::once("MSET".to_owned()).chain(pairs).collect()
}

#[test]
fn a_write_to_many_keys_causes_no_election_and_delays_no_stale_read() {
    ENGINES.into_iter().for_each(long_write);
}

fn long_write(engine: EngineKind) {
    let (mut sim, leader, follower) = sim_on(engine);
    let term = sim.status(leader).term;
    let (many, began) = (many(), sim.world.now());
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let long = sim.begin(leader, &[&many]);
    sim.run_for(TAKES / 2);
    for number in [leader, follower] {
        let reads: [&[&str]; 4] = [&["READONLY"], &["GET", "k0"], &["GET", "k1"], &["GET", "k2"]];
        let stale = sim.ask_all(number, &reads);
        let seen = [&stale[1].0, &stale[2].0, &stale[3].0];
        assert_eq!(seen, [&bulk("cold"), &bulk("old"), &Frame::Nil], "nothing of it is seen");
        assert!(stale[3].1 < SOON, "{stale:?}");
    }
    // Later commands must wait for the long write, and are answered in order.
    let other = sim.begin(follower, &[&["GET", "k4999"], &["SET", "k1", "newer"], &["GET", "k1"]]);
    assert_eq!(sim.answers(long)[0].0, ok());
    assert!(sim.world.now() - began >= TAKES);
    let other: Vec<Frame> = sim.answers(other).into_iter().map(|answer| answer.0).collect();
    assert_eq!(other, [bulk("new"), ok(), bulk("newer")]);
    sim.until("all have it", |sim| {
        let digests: Vec<_> = (1..=3).map(|number| sim.status(number).digest).collect();
        digests.iter().all(|digest| *digest == digests[0])
    });
    assert_eq!((sim.leader(), sim.status(leader).term), (Some(leader), term));
    assert_eq!(sim.status(follower).databases[0].1, 5000);
}

const READERS: &[&str] = &["engine-read-1", "engine-read-2", "engine-read-3", "engine-read-4"];

/// Makes each read from disk occupy its reader thread for this long.
struct SlowDisk(Env, Duration);

impl Tasks for SlowDisk {
    fn spawn(&self, task: Task) {
        self.0.tasks.spawn(task);
    }
    fn lane(&self, name: &str) -> Box<dyn Lane> {
        let lane = self.0.tasks.lane(name);
        if !READERS.contains(&name) {
            return lane;
        }
        Box::new(SlowReader {
            lane: Arc::new(Mutex::new(lane)),
            env: self.0.clone(),
            latency: self.1,
            busy_until: Mutex::default(),
        })
    }
}

struct SlowReader {
    lane: Arc<Mutex<Box<dyn Lane>>>,
    env: Env,
    latency: Duration,
    busy_until: Mutex<quorate_env::Mono>,
}

impl Lane for SlowReader {
    fn submit(&self, job: Job) {
        let now = self.env.clock.now();
        let mut busy_until = self.busy_until.lock().unwrap();
        *busy_until = now.max(*busy_until) + self.latency;
        SlowLane(Arc::clone(&self.lane), self.env.clone(), busy_until.since(now)).submit(job);
    }
}

/// Reads 24 uncached keys concurrently from a disk on which each read takes `latency`.
fn read_from_a_slow_disk(latency: Duration) -> Vec<(Frame, Duration)> {
    let look = move |spec: &mut NodeSpec| {
        spec.engine = EngineKind::Disk;
        spec.env.tasks = Arc::new(SlowDisk(spec.env.clone(), latency));
    };
    let without_scrubs = |_: &_, config: &mut Config| {
        config.scrub_every = Duration::from_hours(24);
    };
    let mut sim = Sim::with(1, 3, look, without_scrubs, |_| ());
    let leader = sim.leader().unwrap();
    let follower = leader % 3 + 1;
    let keys = Vec::from_iter((0..24).map(|n| format!("far{n}")));
    for key in &keys {
        assert_eq!(sim.ask(leader, &["SET", key, "cold"]).0, ok());
    }
    let flushes = sim.status(follower).engine_flushes;
    while sim.status(follower).engine_flushes < flushes + 2 {
        assert_eq!(sim.ask(leader, &["SET", "k1", "old"]).0, ok());
    }
    // Reads wait longer for an entry that needs the slow disk, such as the first housekeeping.
    sim.run_for(2 * latency);
    sim.until("no entry waits", |sim| sim.status(follower).applied == sim.status(leader).commit);
    let reads = Vec::from_iter(keys.iter().map(|key| {
        sim.run_for(Duration::from_millis(30));
        sim.begin(follower, &[&["GET", key]])
    }));
    reads.into_iter().flat_map(|read| sim.answers(read)).collect()
}

#[test]
fn reads_wait_for_their_turn_on_a_slow_disk_but_fail_quickly_on_a_stalled_disk() {
    let slow = read_from_a_slow_disk(Duration::from_secs(1));
    assert!(slow.iter().all(|(reply, _)| *reply == bulk("cold")), "{slow:?}");
    assert!(slow.iter().any(|(_, took)| *took > Duration::from_secs(4)), "{slow:?}");

    for (reply, took) in read_from_a_slow_disk(Duration::from_secs(20)) {
        let is_quick = took < Duration::from_secs(4);
        assert!(matches!(reply, Frame::Error(_)) && is_quick, "{reply:?} after {took:?}");
    }
}

#[test]
fn waiting_for_a_long_write_does_not_count_towards_a_disk_reads_timeout() {
    let look = |spec: &mut NodeSpec| {
        spec.engine = EngineKind::Disk;
        spec.env.tasks = Arc::new(SlowLanes(SlowTasks(spec.env.clone(), TAKES), &["long-entries"]));
        spec.env.tasks = Arc::new(SlowLanes(SlowTasks(spec.env.clone(), SOON), READERS));
    };
    let mut sim = Sim::with(1, 3, look, |_, _| (), |_| ());
    let leader = sim.leader().unwrap();
    let follower = leader % 3 + 1;
    assert_eq!(sim.ask(leader, &["SET", "far", "cold"]).0, ok());
    for _ in 0..50 {
        assert_eq!(sim.ask(leader, &["SET", "k1", "old"]).0, ok());
    }
    sim.until("it has flushed", |sim| sim.status(follower).engine_flushes > 0);
    let many = many();
    let long = sim.begin(leader, &[&Vec::from_iter(many.iter().map(String::as_str))]);
    sim.run_for(SOON * 2);
    let (answer, took) = sim.ask(follower, &["MGET", "k4999", "far"]);
    assert_eq!(answer, Frame::Array(vec![bulk("new"), bulk("cold")]));
    assert!(took > TAKES - SOON * 2, "it has not waited: {took:?}");
    assert_eq!(sim.status(follower).cold_reads, 2, "the MGET, and the barrier of its login");
    assert_eq!(sim.answers(long)[0].0, ok());
}

/// No client has seen an effect of the write yet, so a read may be ordered before it. That is not
/// allowed if there are other members, because one of them may already have applied the write and
/// replied.
#[test]
fn on_a_single_node_other_clients_reads_do_not_wait_for_a_slow_write() {
    let look = |spec: &mut NodeSpec| spec.env.tasks = Arc::new(SlowTasks(spec.env.clone(), TAKES));
    let mut sim = Sim::with(1, 1, look, |_, _| (), |_| ());
    let only = sim.leader().unwrap();
    assert_eq!(sim.ask(only, &["SET", "k1", "old"]).0, ok());
    let many = many();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let long = sim.begin(only, &[&many, &["GET", "k1"]]);
    sim.run_for(TAKES / 4);
    let (read, took) = sim.ask(only, &["GET", "k1"]);
    assert_eq!(read, bulk("old"));
    assert!(took < SOON, "{took:?}");
    // Commands after the write are neither answered nor visible before it is.
    let later = sim.begin(only, &[&["SET", "k2", "newer"], &["GET", "k2"]]);
    sim.run_for(TAKES / 4);
    assert_eq!(sim.ask(only, &["GET", "k2"]).0, Frame::Nil);
    let answers = |answers: Vec<(Frame, Duration)>| -> Vec<Frame> {
        answers.into_iter().map(|answer| answer.0).collect()
    };
    assert_eq!(answers(sim.answers(long)), [ok(), bulk("new")]);
    assert_eq!(answers(sim.answers(later)), [ok(), bulk("newer")]);
    assert_eq!(sim.ask(only, &["GET", "k1"]).0, bulk("new"));
}

/// The number of elements that these commands remove depends on the data, not on their arguments.
#[test]
fn only_writes_that_remove_thousands_of_elements_run_on_a_worker_thread() {
    let look = |spec: &mut NodeSpec| spec.env.tasks = Arc::new(SlowTasks(spec.env.clone(), TAKES));
    let mut sim = Sim::with(1, 1, look, |_, _| (), |_| ());
    let only = sim.leader().unwrap();
    for first in (0..15_000).step_by(3000) {
        let numbers = || (first..first + 3000).map(|n| n.to_string());
        for (name, key) in [("RPUSH", "l"), ("SADD", "s"), ("ZADD", "z")] {
            let words =
                numbers().flat_map(|n| if name == "ZADD" { vec![n.clone(), n] } else { vec![n] });
            let words: Vec<String> =
                [name, key].map(str::to_owned).into_iter().chain(words).collect();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            assert!(sim.ask(only, &words).1 < SOON, "{name}");
        }
    }
    let few: [&[&str]; 5] = [
        &["LTRIM", "l", "0", "-2"],
        &["LPOP", "l", "3"],
        &["SPOP", "s", "3"],
        &["ZPOPMIN", "z"],
        &["ZREMRANGEBYSCORE", "z", "-inf", "99"],
    ];
    for command in few {
        let (answer, took) = sim.ask(only, command);
        assert!(took < SOON, "{command:?} {answer:?} {took:?}");
    }
    let many: [&[&str]; 4] = [
        &["RPOP", "l", "13995"],
        &["SPOP", "s", "14000"],
        &["ZRANGESTORE", "to", "z", "0", "9999"],
        &["ZREMRANGEBYSCORE", "z", "-inf", "14900"],
    ];
    for command in many {
        let (answer, took) = sim.ask(only, command);
        assert!(took >= TAKES, "{command:?} {answer:?} {took:?}");
    }
    let left = [["LLEN", "l"], ["SCARD", "s"], ["ZCARD", "to"], ["ZCARD", "z"]];
    let left = left.map(|command| sim.ask(only, &command).0);
    assert_eq!(left, [1001, 997, 10_000, 99].map(Frame::Int));
}

/// These reads are ordered between the writes of one entry, so they execute on the same thread.
#[test]
fn reads_pipelined_around_a_long_write_see_exactly_the_preceding_writes() {
    ENGINES.into_iter().for_each(reads_behind);
}

fn reads_behind(engine: EngineKind) {
    let (mut sim, leader, follower) = sim_on(engine);
    let many = many();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    for number in [leader, follower] {
        let reads: [&[&str]; 4] = [&["SET", "k1", "1"], &["GET", "k1"], &many, &["GET", "k1"]];
        let more: [&[&str]; 3] = [&["SET", "k1", "newer"], &["GET", "k1"], &["GET", "k4999"]];
        let answers = sim.ask_all(number, &[&reads[..], &more].concat());
        let answers: Vec<Frame> = answers.into_iter().map(|answer| answer.0).collect();
        let expected = [ok(), bulk("1"), ok(), bulk("new"), ok(), bulk("newer"), bulk("new")];
        assert_eq!(answers, expected);
    }
}

/// Sets `count` keys, in parts that are small enough to be fast.
fn fill(sim: &mut Sim, leader: u64, count: usize) {
    let names: Vec<String> = (0..count).map(|n| format!("k{n}")).collect();
    for names in names.chunks(4000) {
        let pairs = names.iter().flat_map(|name| [name.as_str(), "v"]);
        let many: Vec<&str> = std::iter::once("MSET").chain(pairs).collect();
        assert_eq!(sim.ask(leader, &many).0, ok());
    }
}

fn count(answer: &Frame) -> usize {
    if let Frame::Array(items) = answer { items.len() } else { panic!("{answer:?}") }
}

#[test]
fn a_read_of_all_keys_sees_one_consistent_state_and_blocks_no_other_command() {
    let (mut sim, leader, _) = sim();
    // With few keys, `KEYS` is as fast as any other command.
    let (keys, took) = sim.ask(leader, &["KEYS", "*"]);
    assert_eq!(keys, Frame::Array(vec![bulk("k1")]));
    assert!(took < SOON, "{took:?}");
    fill(&mut sim, leader, 5000);
    let reads: [&[&str]; 3] = [&["KEYS", "*"], &["SCAN", "0", "COUNT", "5000"], &["KEYS", "*none"]];
    let reads = reads.map(|read| sim.begin(leader, &[read, &["DBSIZE"]]));
    sim.run_for(TAKES / 4);
    let (set, took) = sim.ask(leader, &["SET", "later", "v"]);
    assert_eq!(set, ok());
    assert!(took < SOON, "{took:?}");
    let answers = reads.map(|read| sim.answers(read).swap_remove(0));
    assert!(answers.iter().all(|(_, took)| *took >= TAKES), "all of them look at much");
    assert_eq!([count(&answers[0].0), count(&answers[2].0)], [5000, 0]);
    let scan = sim.ask(leader, &["SCAN", "0", "COUNT", "10"]);
    assert!(scan.1 < SOON, "{scan:?}");
}

#[test]
fn a_read_of_a_large_collection_between_writes_delays_no_other_client() {
    let (mut sim, leader, follower) = sim();
    for first in (0..5000).step_by(1000) {
        let fields = (first..first + 1000).flat_map(|n| [format!("f{n}"), "v".to_owned()]);
        let words: Vec<String> = ["HSET".into(), "h".into()].into_iter().chain(fields).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        assert_eq!(sim.ask(leader, &words).0, Frame::Int(1000));
    }
    for number in [leader, follower] {
        let pipeline: [&[&str]; 4] =
            [&["SET", "a", "1"], &["HKEYS", "h"], &["DEL", "a"], &["HLEN", "h"]];
        let pipeline = sim.begin(number, &pipeline);
        sim.run_for(TAKES / 4);
        let (set, took) = sim.ask(leader, &["SET", "other", "v"]);
        assert_eq!(set, ok());
        assert!(took < SOON, "{took:?}");
        let answers = sim.answers(pipeline);
        assert!(answers[1].1 >= TAKES, "it looks at much: {:?}", answers[1].1);
        assert_eq!(count(&answers[1].0), 5000);
        assert_eq!([&answers[2].0, &answers[3].0], [&Frame::Int(1), &Frame::Int(5000)]);
    }
}

/// A read of a few thousand records does not wait for a read of all records.
#[test]
fn a_scan_of_5000_keys_does_not_wait_for_a_running_keys_command() {
    let look = |spec: &mut NodeSpec| {
        let env = spec.env.clone();
        spec.env.tasks = Arc::new(SlowLanes(SlowTasks(env, TAKES), &["long-reads"]));
    };
    let mut sim = Sim::with(1, 1, look, |_, _| (), |_| ());
    let leader = sim.leader().unwrap();
    fill(&mut sim, leader, 36_000);
    let all = sim.begin(leader, &[&["KEYS", "*"]]);
    let some = sim.begin(leader, &[&["SCAN", "0", "COUNT", "5000"]]);
    let some = sim.answers(some);
    assert!(some[0].1 < SOON, "{:?}", some[0].1);
    assert_eq!(sim.ask(leader, &["DEL", "k7"]).0, Frame::Int(1));
    let all = sim.answers(all);
    assert!(all[0].1 >= TAKES);
    assert_eq!(count(&all[0].0), 36_000, "all that there was when it was asked");
}

#[test]
fn a_slow_search_is_abandoned_even_if_its_client_leaves_at_once() {
    let look = |spec: &mut NodeSpec| {
        let env = spec.env.clone();
        spec.env.tasks = Arc::new(SlowLanes(SlowTasks(env, TAKES), &["searches"]));
    };
    let mut sim = Sim::with(1, 1, look, |_, _| (), |_| ());
    fill(&mut sim, 1, 8000);
    assert_eq!(sim.ask(1, &["FT.CREATE", "i", "SCHEMA", "t", "TEXT"]).0, ok());
    let replies = Rc::<RefCell<Vec<Option<Frame>>>>::default();
    let of_client = Rc::clone(&replies);
    start(&mut sim, 1, move |env, addr| async move {
        let mut connection = Connection::open(&env, &addr).await;
        connection.send(&["FT.SEARCH", "i", "*zz"]).await;
        connection.stream.shutdown().await.unwrap();
        let reply = connection.hear().await;
        of_client.borrow_mut().push(reply);
    });
    sim.run_for(TAKES / 2);
    assert_eq!(*replies.borrow(), [None], "the node has closed the connection");
}

#[test]
fn a_leader_that_dies_in_the_midst_of_a_long_write_leaves_all_of_it_or_nothing() {
    ENGINES.into_iter().for_each(death_in_the_midst);
}

fn death_in_the_midst(engine: EngineKind) {
    let (mut sim, leader, follower) = sim_on(engine);
    let many = many();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let long = sim.begin(leader, &[&many]);
    sim.run_for(TAKES / 2);
    sim.stop(leader, quorate_sim::world::KillMode::Process);
    drop(long);
    sim.until("another one leads", |sim| sim.leader().is_some());
    assert_eq!(
        sim.ask(follower, &["EXISTS", "k1", "k2", "k4999"]).0,
        Frame::Int(3),
        "it was committed"
    );
    sim.start(leader);
    sim.until("it has all of it again", |sim| {
        let all = sim.statuses();
        all.len() == 3 && all.iter().all(|status| status.databases[0].1 == 5000)
    });
}

/// A backlog of entries behind a long entry stops further appends. Appends must resume when a
/// snapshot replaces that backlog.
#[test]
fn a_member_that_gets_a_snapshot_in_the_midst_of_a_long_write_follows_again() {
    ENGINES.into_iter().for_each(snapshot_in_the_midst);
}

fn snapshot_in_the_midst(engine: EngineKind) {
    let look = move |spec: &mut NodeSpec| {
        spec.engine = engine;
        let takes = if spec.number == 3 { 4 * TAKES } else { Duration::ZERO };
        spec.env.tasks = Arc::new(SlowTasks(spec.env.clone(), takes));
    };
    let adjust = |_: &NodeSpec, config: &mut Config| {
        config.segment_bytes = 8 << 20;
        config.snapshot_log_bytes = 1 << 20;
        config.entries_kept = 0;
    };
    let mut sim = Sim::with(1, 3, look, adjust, |_| ());
    let leader = sim.leader().unwrap();
    assert_ne!(leader, 3, "the seed has another one lead");
    let installed = sim.status(3).snapshots_installed;
    let many = many();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert_eq!(sim.ask(leader, &many).0, ok());
    // Cut the member off, because the leader keeps its log for a member that responds.
    sim.run_for(Duration::from_millis(200));
    sim.cut_both_ways(leader, 3);
    sim.run_for(Duration::from_secs(2));
    let value = "v".repeat(1 << 20);
    for _ in 0..48 {
        assert_eq!(sim.ask(leader, &["SET", "large", &value]).0, ok());
    }
    sim.heal_both_ways(leader, 3);
    sim.until("a snapshot has come", |sim| sim.status(3).snapshots_installed > installed);
    assert_eq!(sim.ask(leader, &["SET", "k1", "newer"]).0, ok());
    sim.until("it follows", |sim| sim.status(3).digest == sim.status(leader).digest);
}

#[test]
fn nodes_that_join_while_a_slow_log_entry_is_applied_get_distinct_node_ids() {
    let look = |spec: &mut NodeSpec| {
        spec.env.tasks = Arc::new(SlowLanes(SlowTasks(spec.env.clone(), TAKES), &["long-entries"]));
    };
    let mut sim = Sim::of_hosts(1, [3, 2], look, |_, _| (), |_, _| ());
    sim.start_all(3);
    let leader = sim.leader().unwrap();
    sim.begin(leader, &[&many().iter().map(String::as_str).collect::<Vec<_>>()]);
    for number in [4, 5] {
        sim.run_for(SOON);
        join(&mut sim, number);
    }
    sim.run_for(SOON);
    assert_eq!(members(&sim).len(), 3, "the long entry is still being applied");
    sim.until("all vote", |sim| members(sim).iter().filter(|it| it.voter).count() == 5);
    assert_eq!([4, 5].map(|number| sim.status(number).node), [4, 5]);
}
