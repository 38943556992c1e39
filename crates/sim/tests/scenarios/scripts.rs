//! Tests that the leader executes Lua scripts speculatively and that all members apply the result
//! exactly once, even if a script is slow or the leader fails.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_env::clock::Sleep;
use quorate_env::tasks::{Job, Task};
use quorate_env::{Clock, Env, Lane, Mono, Tasks};
use quorate_sim::cluster::NodeSpec;
use quorate_sim::resp::Frame;
use quorate_sim::world::KillMode;

use crate::sim::{Sim, TimedReply, is_not_applied, ok};

/// How long a script's speculative execution takes on a worker thread.
const TAKES: Duration = Duration::from_secs(4);
const SOON: Duration = Duration::from_millis(500);

const COUNT: &str =
    "local n = redis.call('INCR', KEYS[1]) redis.call('SET', KEYS[1] .. n, ARGV[1]) return n";
/// A script that loops long enough for its repeated clock checks to classify it as slow.
const COUNT_SLOWLY: &str = "for i = 1, 3000000 do end return redis.call('INCR', KEYS[1])";

/// A clock that advances with each reading, so that computation takes simulated time.
struct BusyClock(Arc<dyn Clock>, AtomicU64);

impl Clock for BusyClock {
    fn now(&self) -> Mono {
        self.0.now() + Duration::from_micros(self.1.fetch_add(5, Ordering::Relaxed))
    }
    fn boottime(&self) -> Mono {
        self.0.boottime()
    }
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms()
    }
    fn sleep_until(&self, at: Mono) -> Sleep {
        let spent = Duration::from_micros(self.1.load(Ordering::Relaxed));
        self.0.sleep_until(Mono(at.0.saturating_sub(spent)))
    }
}

/// Slows down the worker thread that executes scripts speculatively.
struct SlowTasks(Env);

impl Tasks for SlowTasks {
    fn spawn(&self, task: Task) {
        self.0.tasks.spawn(task);
    }
    fn lane(&self, name: &str) -> Box<dyn Lane> {
        let lane = self.0.tasks.lane(name);
        if name != "scripts" {
            return lane;
        }
        Box::new(SlowLane(Arc::new(Mutex::new(lane)), self.0.clone()))
    }
}

pub(crate) fn slow_trials(spec: &mut NodeSpec) {
    spec.env.tasks = Arc::new(SlowTasks(spec.env.clone()));
}

struct SlowLane(Arc<Mutex<Box<dyn Lane>>>, Env);

impl Lane for SlowLane {
    fn submit(&self, job: Job) {
        let (lane, sleep) = (Arc::clone(&self.0), self.1.clock.sleep(TAKES));
        self.1.tasks.spawn(Box::pin(async move {
            sleep.await;
            lane.lock().unwrap().submit(job);
        }));
    }
}

fn frames(answers: Vec<TimedReply>) -> Vec<Frame> {
    answers.into_iter().map(|answer| answer.0).collect()
}

fn bulk(text: &str) -> Frame {
    Frame::Bulk(text.to_owned())
}

fn until_equal(sim: &mut Sim) {
    sim.until("all have the same state", |sim| {
        let digests: Vec<_> = sim.statuses().iter().map(|status| status.digest).collect();
        digests.len() > 1 && digests.iter().all(|digest| *digest == digests[0])
    });
}

#[test]
fn scripts_that_lose_their_leader_are_applied_once_and_all_members_agree() {
    for engine in [EngineKind::Memory, EngineKind::Disk] {
        let mut sim = Sim::with(2, 3, move |spec| spec.engine = engine, |_, _| (), |_| ());
        let leader = sim.leader().unwrap();
        let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
        assert_eq!(sim.ask(others[0], &["EVAL", COUNT, "1", "warm", "v"]).0, Frame::Int(1));
        for other in others {
            sim.cut_both_ways(leader, other);
        }
        // Wait until the followers have missed a heartbeat, so that their commands are not the
        // cause.
        sim.run_for(Duration::from_millis(150));
        let begin = |sim: &mut Sim, number: u64| {
            let counter = format!("of {number}");
            let pair = [&["EVAL", COUNT, "1", &counter, "v"][..], &["GET", &counter]];
            sim.begin(number, &pair.repeat(20))
        };
        let asked = others.map(|number| begin(&mut sim, number));
        for asked in asked {
            let expected: Vec<_> =
                (1..=20).flat_map(|n| [Frame::Int(n), bulk(&n.to_string())]).collect();
            assert_eq!(frames(sim.answers(asked)), expected, "{engine:?}");
        }
        for other in others {
            sim.heal_both_ways(leader, other);
        }
        until_equal(&mut sim);
    }
}

#[test]
fn a_slow_script_blocks_writes_but_not_reads_and_is_not_rerun_if_its_leader_dies() {
    let look = |spec: &mut NodeSpec| {
        spec.env.tasks = Arc::new(SlowTasks(spec.env.clone()));
        spec.env.clock = Arc::new(BusyClock(Arc::clone(&spec.env.clock), AtomicU64::new(0)));
    };
    let mut sim = Sim::with(1, 3, look, |_, _| (), |_| ());
    let leader = sim.leader().unwrap();
    let follower = leader % 3 + 1;
    assert_eq!(sim.ask(follower, &["SET", "k", "v"]).0, ok());
    let script = sim.begin(follower, &[&["EVAL", COUNT_SLOWLY, "1", "n"]]);
    sim.run_for(TAKES / 4);
    let write = sim.begin(follower, &[&["SET", "k", "later"]]);
    for number in [leader, follower] {
        let (value, took) = sim.ask(number, &["GET", "k"]);
        assert_eq!(value, bulk("v"));
        assert!(took < SOON, "{took:?}");
    }
    sim.stop(leader, KillMode::Process);
    sim.until("another one leads", |sim| sim.leader().is_some());
    let answers = frames(sim.answers(script));
    assert!(is_not_applied(&answers[0]), "it may have ended the leader: {answers:?}");
    assert_eq!(frames(sim.answers(write)), [ok()]);
    let (again, took) = sim.ask(follower, &["EVAL", COUNT_SLOWLY, "1", "n"]);
    assert!(again == Frame::Int(1) && took > TAKES, "it is tried on the lane: {again:?}");
    assert_eq!(
        sim.ask(follower, &["MGET", "n", "k"]).0,
        Frame::Array(vec![bulk("1"), bulk("later")])
    );
    until_equal(&mut sim);
}

#[test]
fn a_large_library_is_compiled_on_a_worker_thread_once_per_leader() {
    let look = |spec: &mut NodeSpec| spec.env.tasks = Arc::new(SlowTasks(spec.env.clone()));
    let mut sim = Sim::with(1, 3, look, |_, config| config.segment_bytes = 16 << 20, |_| ());
    let leader = sim.leader().unwrap();
    let follower = leader % 3 + 1;
    let library = format!(
        "#!lua name=large\nlocal function unused(n) {} end
         redis.register_function('count', function() return redis.call('INCR', 'n') end)",
        "n = n + 1 -- a line of usual length\n".repeat(8000)
    );
    let (name, took) = sim.ask(follower, &["FUNCTION", "LOAD", &library]);
    assert!(name == bulk("large") && took > TAKES, "{name:?} after {took:?}");
    let count = |sim: &mut Sim| {
        let (count, took) = sim.ask(follower, &["FCALL", "count", "0"]);
        (count, took > TAKES)
    };
    assert_eq!(count(&mut sim), (Frame::Int(1), false));
    sim.stop(leader, KillMode::Process);
    sim.until("another one leads", |sim| sim.leader().is_some());
    assert_eq!(count(&mut sim), (Frame::Int(2), true));
    assert_eq!(count(&mut sim), (Frame::Int(3), false));
    until_equal(&mut sim);
}

/// Replaces a function that is too slow for the event loop, and calls it twice after each change.
fn kept_vms_run_the_present_code() -> bool {
    let mut sim = Sim::new(1, 3);
    sim.until("one leads", |sim| sim.leader().is_some());
    let leader = sim.leader().unwrap();
    let are_right = (1..=3).all(|version| {
        let library = format!(
            "#!lua name=long\nredis.register_function('long', function()
                 for i = 1, 3000000 do end redis.call('INCR', 'n') return {version} end)"
        );
        assert_eq!(sim.ask(leader, &["FUNCTION", "LOAD", "REPLACE", &library]).0, bulk("long"));
        (0..2).all(|_| sim.ask(leader % 3 + 1, &["FCALL", "long", "0"]).0 == Frame::Int(version))
    });
    assert!(sim.status(leader).script_reruns >= 2, "the calls have run on the lane");
    until_equal(&mut sim);
    are_right
}

#[test]
fn a_worker_threads_cached_vm_never_runs_a_replaced_function() {
    assert!(kept_vms_run_the_present_code());
    #[cfg(feature = "planted-bugs")]
    {
        use quorate_consensus::planted::{PlantedBug, plant};

        plant(Some(PlantedBug::KeptVmRunsOldFunction));
        assert!(!kept_vms_run_the_present_code());
        plant(None);
    }
}

#[test]
fn no_command_of_a_forwarded_batch_runs_after_the_batch_is_reported_as_refused() {
    let mut sim = Sim::new(1, 3);
    let follower = sim.leader().unwrap() % 3 + 1;
    sim.ask(follower, &["RPUSH", "list", "a"]);
    // The log entry must end after this script, whose reply is larger than any log segment.
    let large = ["EVAL", "redis.call('DEL', 'none') return string.rep('x', 2000000)", "0"];
    let replies = sim.ask_all(follower, &[&large, &["LPOP", "list"]]);
    assert!(replies.iter().all(|(reply, _)| is_not_applied(reply)), "{replies:?}");
    sim.run_for(Duration::from_secs(1));
    assert_eq!(sim.ask(follower, &["LLEN", "list"]).0, Frame::Int(1));
}

/// Kills the leader at one moment after another while a script's effects are staged.
#[test]
fn a_script_spanning_many_log_entries_is_atomic_and_applied_at_most_once_on_a_crash() {
    const FILL: &str = "for i = 1, 50 do redis.call('RPUSH', KEYS[1], string.rep('j', 99)) end
        return redis.call('LLEN', KEYS[1])";
    let mut interrupted = 0;
    for seed in 0..12 {
        let mut sim = Sim::with(seed, 3, |_| (), |_, it| it.staged_above_bytes = 1000, |_| ());
        let leader = sim.leader().unwrap();
        let (follower, before) = (leader % 3 + 1, sim.status(leader).log_last);
        let asked = sim.begin(follower, &[&["EVAL", FILL, "1", "{q}ready"]]);
        sim.until("some pieces", |sim| sim.status(leader).log_last > before + seed * 5);
        interrupted += u32::from(sim.status(leader).log_last < before + 64);
        sim.stop(leader, KillMode::Power);
        let reply = frames(sim.answers(asked)).remove(0);
        sim.until("a new leader", |sim| sim.leader().is_some());
        let length = sim.ask(follower, &["LLEN", "{q}ready"]).0;
        match reply {
            Frame::Int(_) => assert_eq!([reply, length], [Frame::Int(50), Frame::Int(50)]),
            _ if is_not_applied(&reply) => assert_eq!(length, Frame::Int(0), "seed {seed}"),
            _ => assert!(matches!(length, Frame::Int(0 | 50)), "seed {seed}: {length:?}"),
        }
        assert_eq!(sim.ask(follower, &["EVAL", FILL, "1", "{q}other"]).0, Frame::Int(50));
    }
    assert!(interrupted >= 4, "only {interrupted} leaders failed between two pieces");
}

#[test]
fn polling_an_empty_list_by_command_or_script_adds_nothing_to_the_raft_log() {
    const POLL: &[&str] = &["EVAL", "return redis.call('LPOP', KEYS[1])", "1", "{q}mail"];
    let mut sim = Sim::new(1, 3);
    sim.look_at("{q}mail");
    // The first round of calls stores the script, and the second marks it as used.
    (1..=3).for_each(|node| drop(sim.ask_all(node, &[POLL])));
    (1..=3).for_each(|node| drop(sim.ask_all(node, &[POLL])));
    sim.run_for(Duration::from_secs(5));
    let leader = sim.leader().unwrap();
    let before = sim.status(leader);
    for node in 1..=3 {
        assert_eq!(frames(sim.ask_all(node, &[POLL; 20])), vec![Frame::Nil; 20]);
        assert_eq!(sim.ask(node, &["RPOPLPUSH", "{q}mail", "{q}taken"]).0, Frame::Nil);
        assert!(!matches!(sim.ask(node, &["BRPOP", "{q}mail", "0.2"]).0, Frame::Error(_)));
    }
    let after = sim.status(leader);
    assert_eq!(after.writes, before.writes);
    assert!(after.log_last <= before.log_last + 1, "only housekeeping may add an entry");
    // A pipeline keeps its order when the follower's speculative execution of a poll finds an
    // element.
    sim.ask(leader, &["RPUSH", "{q}mail", "a", "b"]);
    let replies = frames(sim.ask_all(leader % 3 + 1, &[POLL, POLL, POLL, &["LLEN", "{q}mail"]]));
    let job = |name: &str| Frame::Bulk(name.into());
    assert_eq!(replies, [job("a"), job("b"), Frame::Nil, Frame::Int(0)]);
}
