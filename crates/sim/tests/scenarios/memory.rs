//! Tests behaviour at the memory limit: no request is partially applied, queue consumers keep
//! working, and no request uses more memory than is available.

use std::time::Duration;

use quorate_engine::EngineKind;
use quorate_node::Config;
use quorate_sim::observe::HashFrequency;
use quorate_sim::resp::Frame;

use crate::long::{ENGINES, bulk};
use crate::sim::{PendingReplies, Sim, ok};

pub(crate) const LIMIT: u64 = 8 << 20;
/// The number of bytes that scripts may add beyond the memory limit.
pub(crate) const RESERVE: u64 = 4 << 20;

/// Three nodes. The leader has `engine`; the others keep their data in memory, within the limit.
pub(crate) fn limited(engine: EngineKind) -> (Sim, [u64; 2]) {
    limited_with_shards(engine, 0)
}

/// Like `limited`, but with `shards` shards, which share the memory limit.
pub(crate) fn limited_with_shards(engine: EngineKind, shards: u16) -> (Sim, [u64; 2]) {
    let adjust = |_: &_, config: &mut Config| {
        (config.max_memory_bytes, config.snapshot_log_bytes) = (LIMIT, 1 << 30);
        (config.segment_bytes, config.scrub_every) = (16 << 20, Duration::from_secs(86_400));
    };
    let look = move |spec: &mut quorate_sim::cluster::NodeSpec| {
        spec.shards = shards;
        spec.engine = if spec.number == 1 { engine } else { EngineKind::Memory };
    };
    let mut sim = Sim::with(1, 3, look, adjust, |_| ());
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    sim.until("it knows the limit", |sim| shards > 0 || sim.status(1).max_memory_bytes == LIMIT);
    assert_eq!(sim.leader(), Some(1));
    (sim, [1, 2])
}

pub(crate) fn is_oom(frame: &Frame) -> bool {
    let cause = |text: &str| text.rsplit("because of: ").next().unwrap().starts_with("OOM");
    matches!(frame, Frame::Error(text) if cause(text))
}

pub(crate) fn send(
    sim: &mut Sim,
    number: u64,
    lines: impl IntoIterator<Item = String>,
) -> Vec<Frame> {
    let lines = Vec::from_iter(lines);
    let commands = Vec::from_iter(lines.iter().map(|line| Vec::from_iter(line.split(' '))));
    let answers = sim.ask_all(number, &Vec::from_iter(commands.iter().map(Vec::as_slice)));
    answers.into_iter().map(|(frame, _)| frame).collect()
}

/// Sends each blocking command from its own client, to `nodes` in turn. Returns once the leader has
/// registered the blocked clients.
fn block(sim: &mut Sim, nodes: &[u64], lines: impl Iterator<Item = String>) -> Vec<PendingReplies> {
    let begin = |(line, at): (String, &u64)| sim.begin(*at, &[&Vec::from_iter(line.split(' '))]);
    let waiting = lines.zip(nodes.iter().cycle()).map(begin).collect();
    sim.run_for(Duration::from_secs(1));
    waiting
}

fn fill(sim: &mut Sim) {
    let is_full =
        |n: &u32| is_oom(&sim.ask(1, &["SETRANGE", &format!("filler{n}"), "99999", "x"]).0);
    assert!((0..200).find(is_full).is_some());
}

fn assert_within_the_ceiling(sim: &mut Sim) {
    sim.until("all have applied it", |sim| sim.status(2).digest == sim.status(1).digest);
    let used = sim.status(2).engine_memory_bytes;
    assert!(used < LIMIT + RESERVE + (1 << 20), "{used}");
}

#[test]
fn at_the_memory_limit_a_script_may_move_a_job_but_not_add_a_job() {
    let take =
        "local job = redis.call('RPOP', 'waiting') redis.call('LPUSH', 'working', job) return job";
    let add = "redis.call('INCR', 'id') return redis.call('LPUSH', 'waiting', 'new')";
    for engine in ENGINES {
        let (mut sim, nodes) = limited(engine);
        sim.ask(1, &["RPUSH", "waiting", "1", "2", "3", "4", "5"]);
        fill(&mut sim);
        for number in nodes {
            assert!(matches!(sim.ask(number, &["EVAL", take, "0"]).0, Frame::Bulk(_)));
            let moved = sim.ask(number, &["LMOVE", "waiting", "working", "RIGHT", "LEFT"]).0;
            assert!(matches!(moved, Frame::Bulk(_)), "{moved:?}");
            assert!(is_oom(&sim.ask(number, &["EVAL", add, "0"]).0));
            let multi = [&["MULTI"][..], &["EVAL", add, "0"], &["RPOP", "waiting"], &["EXEC"]];
            assert!(is_oom(&sim.ask_all(number, &multi)[3].0));
        }
        let left =
            send(&mut sim, 1, ["LLEN waiting", "LLEN working", "EXISTS id"].map(String::from));
        assert_eq!(left, [1, 4, 0].map(Frame::Int), "{engine:?}");
    }
}

#[test]
fn a_follower_accepts_a_write_as_soon_as_the_leader_has_acknowledged_a_deletion() {
    let (mut sim, [leader, follower]) = limited(EngineKind::Memory);
    fill(&mut sim);
    sim.run_for(Duration::from_secs(1));
    assert!(is_oom(&sim.ask(follower, &["SET", "k", "v"]).0));
    sim.world.wire().set_distance(sim.host(leader), sim.host(follower), Duration::from_millis(20));
    assert_eq!(sim.ask(leader, &["DEL", "filler0", "filler1", "filler2"]).0, Frame::Int(3));
    assert_eq!(sim.ask(follower, &["SET", "k", "v"]).0, Frame::Simple("OK".into()));
}

#[test]
fn scripts_that_delete_before_writing_may_exceed_maxmemory_by_a_bounded_amount() {
    let grow = "redis.call('RPOP', 'jobs') return redis.call('SETRANGE', KEYS[1], 499999, 'x')";
    for engine in ENGINES {
        let (mut sim, nodes) = limited(engine);
        send(&mut sim, 1, (0..40).map(|n| format!("RPUSH jobs {n}")));
        fill(&mut sim);
        let mut run = |n: usize| sim.ask(nodes[n % 2], &["EVAL", grow, "1", &n.to_string()]).0;
        let done = (0..40).filter(|n| !is_oom(&run(*n))).count();
        assert!((6..=10).contains(&done), "{done}");
        let left = i64::try_from(40 - done).unwrap();
        assert_eq!(sim.ask(1, &["LLEN", "jobs"]).0, Frame::Int(left));
        let nibble = "redis.call('DEL', 'none') return redis.call('SETRANGE', KEYS[1], ARGV[1], 1)";
        for size in ["30000", "1000", "1"] {
            let mut run = |n| sim.ask(1, &["EVAL", nibble, "1", &format!("{size}:{n}"), size]).0;
            assert!((0..100).any(|n| is_oom(&run(n))), "the reserve is used up");
        }
        let consume = "redis.call('DEL', 'filler0') return redis.call('INCR', 'done')";
        assert_eq!(sim.ask(2, &["EVAL", consume, "0"]).0, Frame::Int(1), "it frees more");
        assert_eq!(sim.ask(2, &["EVAL", "return redis.call('DEL', 'jobs')", "0"]).0, Frame::Int(1));
        assert_within_the_ceiling(&mut sim);
    }
}

#[test]
fn commands_like_setbit_and_copy_count_the_data_they_create_against_maxmemory() {
    let value = "v".repeat(1 << 20);
    for (engine, number) in ENGINES.into_iter().flat_map(|engine| [(engine, 1), (engine, 2)]) {
        for line in [
            "SETBIT k# 8000000 1",
            "SETRANGE k# 1000000 x",
            "BITFIELD k# SET u8 8000000 1",
            "COPY from k#",
            "BITOP NOT k# from",
            &format!("SET k# {value}"),
        ] {
            let (mut sim, _) = limited(engine);
            sim.ask(1, &["SET", "from", &value]);
            let lines = (0..20).map(|n| line.replacen('#', &n.to_string(), 1));
            let done = send(&mut sim, number, lines).iter().filter(|it| !is_oom(it)).count();
            assert!((6..10).contains(&done), "{line:.30}: {done}");
            let keys = i64::try_from(done + 1).unwrap();
            assert_eq!(sim.ask(number, &["DBSIZE"]).0, Frame::Int(keys), "{line:.30}");
            assert_within_the_ceiling(&mut sim);
        }
    }
}

#[test]
fn a_transaction_that_makes_too_much_data_is_refused_as_a_whole() {
    for (engine, number) in ENGINES.into_iter().flat_map(|engine| [(engine, 1), (engine, 2)]) {
        let (mut sim, _) = limited(engine);
        sim.ask(1, &["SETRANGE", "from", "999999", "x"]);
        for lines in [&["COPY from k#"][..], &["RENAME from k#", "SETRANGE from 999999 x"]] {
            let each = |n: u32| lines.iter().map(move |line| line.replace('#', &n.to_string()));
            let multi = ["MULTI".to_owned()].into_iter().chain((0..30).flat_map(each));
            let replies = send(&mut sim, number, multi.chain(["EXEC", "DBSIZE"].map(String::from)));
            let [.., executed, keys] = replies.as_slice() else { unreachable!() };
            assert!(is_oom(executed) && *keys == Frame::Int(1), "{executed:?} {keys:?}");
        }
        assert_eq!(sim.ask(number, &["COPY", "from", "to"]).0, Frame::Int(1));
    }
}

#[test]
fn the_script_cache_is_bounded_and_keeps_a_recently_used_script() {
    let (mut sim, _) = limited(EngineKind::Memory);
    let sha = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    assert_eq!(sim.ask(2, &["EVAL", "return 1", "0"]).0, Frame::Int(1));
    for n in 0..200 {
        let long = format!("return '{n}' --{}", "x".repeat(100_000));
        assert_eq!(sim.ask(2, &["EVAL", &long, "0"]).0, bulk(&n.to_string()));
        assert!(matches!(sim.ask(2, &["SCRIPT", "LOAD", &(long + "y")]).0, Frame::Bulk(_)));
        assert_eq!(sim.ask(2, &["EVALSHA", sha, "0"]).0, Frame::Int(1), "after {n} others");
    }
    assert_eq!(sim.ask(2, &["SET", "k", "v"]).0, ok());
    assert!(sim.status(2).engine_memory_bytes < LIMIT / 4);
}

#[test]
fn woken_xreadgroup_clients_are_refused_rather_than_exceed_the_memory_ceiling() {
    const ENTRIES: usize = 5000;
    for engine in ENGINES {
        let (mut sim, nodes) = limited(engine);
        let groups = Vec::from_iter((0..24).map(|n| format!("g{n}")));
        send(&mut sim, 1, (1..=ENTRIES + 1).map(|n| format!("XADD s {n}-0 f v")));
        send(&mut sim, 1, groups.iter().map(|group| format!("XGROUP CREATE s {group} $")));
        let waiting = Vec::from_iter(groups.iter().zip(nodes.iter().cycle()).map(|(group, at)| {
            let read = ["XREADGROUP", "GROUP", group, "c", "BLOCK", "0", "STREAMS", "s", ">"];
            sim.begin(*at, &[&read])
        }));
        sim.run_for(Duration::from_secs(1));
        fill(&mut sim);
        let rewinds = groups.iter().map(|group| format!("XGROUP SETID s {group} 0"));
        send(&mut sim, 1, rewinds);
        assert_eq!(sim.ask(1, &["XDEL", "s", "1-0"]).0, Frame::Int(1), "this wakes all of them");
        let mut served = 0;
        for (group, asked) in groups.iter().zip(waiting) {
            let is_served = !is_oom(&sim.answers(asked)[0].0);
            let Frame::Array(pending) = sim.ask(2, &["XPENDING", "s", group]).0 else { panic!() };
            let count = i64::try_from(if is_served { ENTRIES } else { 0 }).unwrap();
            assert_eq!(pending[0], Frame::Int(count), "{group}");
            served += usize::from(is_served);
        }
        assert_within_the_ceiling(&mut sim);
        assert!((1..groups.len()).contains(&served), "{engine:?}: {served}");
    }
}

#[test]
fn a_push_that_exceeds_the_memory_ceiling_serves_blocked_clients_before_later_pops() {
    let large = "v".repeat(8 << 20);
    let padded =
        |push: &str| ["MULTI", push, &format!("SET pad {large}"), "EXEC"].map(String::from);
    let (moves, reads) =
        ("BLMOVE q d RIGHT LEFT 0", "XREADGROUP GROUP g c BLOCK 0 COUNT 1 STREAMS s >");
    for (waits, pushes, pop) in [
        (moves, vec![format!("RPUSH q {large} job")], "LREM q 1 job"),
        (moves, padded("RPUSH q job").to_vec(), "LREM q 1 job"),
        (reads, padded("XADD s * f job").to_vec(), "XREADGROUP GROUP g late STREAMS s >"),
    ] {
        for engine in ENGINES {
            let (mut sim, [leader, follower]) = limited(engine);
            // By default, the network delays a few messages, and a pop may overtake a slow node.
            let latency = Duration::from_micros(500);
            sim.world.wire().set_distance(sim.host(leader), sim.host(follower), latency);
            assert_eq!(sim.ask(leader, &["XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"]).0, ok());
            assert_eq!(sim.ask(leader, &["SET", "filler", &large[..5 << 20]]).0, ok());
            let waiting = sim.begin(follower, &[&Vec::from_iter(waits.split(' '))]);
            sim.run_for(Duration::from_secs(1));
            let replies = send(&mut sim, leader, pushes.iter().cloned().chain([pop.to_owned()]));
            let [.., pushed, popped] = &replies[..] else { panic!("{replies:?}") };
            assert!(!matches!(pushed, Frame::Error(_)), "{engine:?}, {waits}: {pushed:?}");
            assert!(matches!(popped, Frame::Nil | Frame::Int(0)), "{engine:?}, {pop}: {popped:?}");
            let got = &sim.answers(waiting)[0].0;
            assert!(format!("{got:?}").contains(&format!("{:?}", bulk("job"))), "{waits}: {got:?}");
        }
    }
}

#[test]
fn blocked_clients_that_do_not_fit_in_the_log_entry_of_a_push_are_served_later() {
    const CLIENTS: usize = 100;
    let large = "v".repeat(900_000);
    let reads = |n| format!("XREADGROUP GROUP g{n} c BLOCK 0 STREAMS s >");
    let moves = |n| format!("BLMOVE q{n} q{} LEFT RIGHT 0", n + 1);
    let cases: [(&dyn Fn(usize) -> String, _); 2] = [(&reads, "XADD s * f"), (&moves, "RPUSH q0")];
    for (waits, push) in cases {
        for engine in ENGINES {
            let (mut sim, nodes) = limited(engine);
            send(&mut sim, 1, (0..CLIENTS).map(|n| format!("XGROUP CREATE s g{n} $ MKSTREAM")));
            // Near the limit, the leader first executes the push speculatively.
            send(&mut sim, 1, [format!("SETRANGE filler {} x", LIMIT - (3 << 19))]);
            let waiting = block(&mut sim, &nodes, (0..CLIENTS).map(waits));
            let pushed = send(&mut sim, 1, [format!("{push} {large}")]).remove(0);
            assert!(!matches!(pushed, Frame::Error(_)), "{engine:?}, {push}: {pushed:?}");
            for (n, asked) in waiting.into_iter().enumerate() {
                let got = sim.answers(asked).remove(0).0;
                let is_served = matches!(got, Frame::Array(_) | Frame::Bulk(_));
                assert!(is_served, "{engine:?}, {}: {got:?}", waits(n));
            }
        }
    }
}

/// Returns true if an element passes through a long chain of blocked moves before the pops that
/// follow its push execute.
fn passes_a_chain_that_no_entry_holds() -> bool {
    const CLIENTS: usize = 100;
    let (mut sim, nodes) = limited(EngineKind::Memory);
    let moves = |n| format!("BLMOVE q{n} q{} LEFT RIGHT 0", n + 1);
    let waiting = block(&mut sim, &nodes, (0..CLIENTS).map(moves));
    // Enlarge the admission window, so that the pops are admitted together with the push.
    let large = "v".repeat(900_000);
    send(&mut sim, 1, std::iter::repeat_n(format!("SET filler {large} XX"), 20));
    let push = format!("RPUSH q0 {large}");
    let pops = (0..CLIENTS).map(|n| format!("LPOP q{n}"));
    let replies = send(&mut sim, 1, [push].into_iter().chain(pops));
    replies[1..].iter().all(|it| *it == Frame::Nil)
        && waiting.into_iter().all(|it| matches!(sim.answers(it)[0].0, Frame::Bulk(_)))
}

#[test]
fn blocked_clients_that_an_entry_left_unserved_are_served_before_later_pops() {
    assert!(passes_a_chain_that_no_entry_holds());
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_that_refuse_or_skip_clients_still_blocked_after_a_push_are_found() {
    use quorate_consensus::planted::{PlantedBug, plant};

    for bug in [PlantedBug::AttemptRefusedBehindPush, PlantedBug::LeftClientsOvertaken] {
        plant(Some(bug));
        let passes = passes_a_chain_that_no_entry_holds();
        plant(None);
        assert!(!passes, "{bug:?} was not found");
    }
}

#[test]
fn forwarded_writes_get_no_oom_error_after_a_push_wakes_many_blmove_clients() {
    for (engine, clients) in ENGINES.into_iter().flat_map(|it| [(it, 8), (it, 100)]) {
        let (mut sim, [leader, follower]) = limited(engine);
        let moves = |n| format!("BLMOVE q{n} q{} LEFT RIGHT 0", n + 1);
        let waiting = block(&mut sim, &[leader], (0..clients).map(moves));
        let push = format!("RPUSH q0 {}", "v".repeat(990_000));
        let sets = (0..20).map(|n| format!("SET k{n} v"));
        let replies = send(&mut sim, follower, [push].into_iter().chain(sets));
        assert_eq!(replies[1..], vec![ok(); 20], "{engine:?}, {clients}");
        assert!(waiting.into_iter().all(|it| matches!(sim.answers(it)[0].0, Frame::Bulk(_))));
    }
}

#[test]
fn a_forwarded_batch_that_fills_the_store_serves_a_blocked_client_before_its_later_pop() {
    for engine in ENGINES {
        let (mut sim, [leader, follower]) = limited(engine);
        send(&mut sim, leader, [format!("SETRANGE filler {} x", LIMIT - 500_000)]);
        let waiting = sim.begin(leader, &[&["BLPOP", "q", "0"]]);
        sim.run_for(Duration::from_secs(1));
        let lines = ["RPUSH q job", "SETRANGE more 1000000 x", "SET k v", "LPOP q"];
        let replies = send(&mut sim, follower, lines.map(String::from));
        assert!(is_oom(&replies[2]) && replies[3] == Frame::Nil, "{engine:?}: {replies:?}");
        assert_eq!(sim.answers(waiting)[0].0, Frame::Array(vec![bulk("q"), bulk("job")]));
    }
}

/// The copy can run only after the blocked client's pop, which frees the memory that the push used.
#[test]
fn an_oom_error_between_a_push_and_a_pop_lets_no_pop_overtake_a_blocked_client() {
    for write in ["COPY large to", "EVAL return(redis.call('copy','large','to')) 0"] {
        let (mut sim, [leader, follower]) = limited(EngineKind::Memory);
        send(&mut sim, leader, [format!("SETRANGE large {} x", LIMIT - 300_000)]);
        let waiting = sim.begin(leader, &[&["BLPOP", "q", "0"]]);
        sim.run_for(Duration::from_secs(1));
        let job = "v".repeat(600_000);
        let lines = [&format!("RPUSH q {job}"), write, "LPOP q"];
        let replies = send(&mut sim, follower, lines.map(String::from));
        assert!(is_oom(&replies[1]), "{:?}", replies[1]);
        assert!(replies[2] == Frame::Nil, "{write}: the pop has got the element");
        assert!(sim.answers(waiting)[0].0 == Frame::Array(vec![bulk("q"), bulk(&job)]));
    }
}

#[test]
fn a_blocked_client_is_served_although_writes_before_the_push_got_oom_errors() {
    for engine in ENGINES {
        let (mut sim, [leader, follower]) = limited(engine);
        send(&mut sim, leader, ["SETRANGE large 7000000 v".to_owned()]);
        let waiting = sim.begin(leader, &[&["BLMOVE", "q", "d", "LEFT", "RIGHT", "0"]]);
        sim.run_for(Duration::from_secs(1));
        let copies = [["MULTI", "COPY large to", "EXEC"]; 6].into_iter().flatten();
        let replies = send(&mut sim, follower, copies.chain(["RPUSH q job"]).map(String::from));
        assert!(is_oom(&replies[17]), "{engine:?}: {replies:?}");
        assert_eq!(sim.answers(waiting)[0].0, bulk("job"), "{engine:?}");
    }
}

#[test]
fn a_del_does_not_wait_until_many_woken_xreadgroup_clients_have_got_oom_errors() {
    const CLIENTS: usize = 60;
    let (mut sim, [leader, _]) = limited(EngineKind::Memory);
    send(&mut sim, leader, (1..=5000).map(|n| format!("XADD s {n}-0 f v")));
    send(&mut sim, leader, (0..CLIENTS).map(|n| format!("XGROUP CREATE s g{n} $")));
    let reads = |n| format!("XREADGROUP GROUP g{n} c BLOCK 0 STREAMS s >");
    let waiting = block(&mut sim, &[leader], (0..CLIENTS).map(reads));
    fill(&mut sim);
    // Slow the links so that the refusals take longer than the deletion needs to reach the leader.
    for other in [2, 3] {
        sim.world.wire().set_distance(sim.host(leader), sim.host(other), Duration::from_millis(20));
    }
    let rewinds = (0..CLIENTS).map(|n| format!("XGROUP SETID s g{n} 0"));
    send(&mut sim, leader, rewinds.chain(["XDEL s 1-0".to_owned()]));
    assert_eq!(sim.ask(leader, &["DEL", "filler0"]).0, Frame::Int(1));
    let deleted_at = sim.status(leader).applied;
    let refused = waiting.into_iter().map(|it| sim.answers(it).remove(0).0).filter(is_oom).count();
    let later = sim.status(leader).applied - deleted_at;
    assert!(later > refused as u64 / 2 && refused > CLIENTS / 2, "{later} entries, {refused}");
}

#[test]
fn a_small_write_succeeds_although_later_writes_in_its_batch_get_oom_errors() {
    for engine in ENGINES {
        let (mut sim, [leader, follower]) = limited(engine);
        send(&mut sim, leader, ["SET small v", "SETRANGE large 7000000 v"].map(String::from));
        let copies = ["small"].into_iter().chain(["large"; 6]);
        let copies = copies
            .flat_map(|key| ["MULTI".into(), format!("COPY {key} to REPLACE"), "EXEC".into()]);
        let replies =
            Vec::from_iter(send(&mut sim, follower, copies).into_iter().skip(2).step_by(3));
        assert_eq!(replies[0], Frame::Array(vec![Frame::Int(1)]), "{engine:?}");
        assert!(replies[1..].iter().all(is_oom), "{engine:?}: {replies:?}");
    }
}

#[test]
fn nothing_is_consumed_for_a_client_that_times_out_during_speculative_execution() {
    let adjust = |_: &_, config: &mut Config| config.max_memory_bytes = LIMIT;
    let mut sim = Sim::with(1, 3, crate::scripts::slow_trials, adjust, |_| ());
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    let follower = sim.leader().unwrap() % 3 + 1;
    // Add so many entries that the read's memory bound exceeds the limit, and that its speculative
    // execution needs a worker thread.
    send(&mut sim, 1, (1..=35_000).map(|n| format!("XADD s {n}-0 f v")));
    sim.ask(1, &["XGROUP", "CREATE", "s", "g", "$"]);
    let read = ["XREADGROUP", "GROUP", "g", "c", "NOACK", "BLOCK", "1000", "STREAMS", "s", ">"];
    let asked = sim.begin(follower, &[&read]);
    sim.run_for(Duration::from_millis(500));
    sim.ask_all(1, &[&["XGROUP", "SETID", "s", "g", "0"], &["XADD", "s", "*", "f", "v"]]);
    let (reply, _) = sim.answers(asked).remove(0);
    assert!(!matches!(reply, Frame::Array(_) | Frame::Error(_)), "its time is over first");
    sim.run_for(Duration::from_secs(30));
    let groups = format!("{:?}", sim.ask(1, &["XINFO", "GROUPS", "s"]).0);
    assert!(groups.contains(&format!("{:?}", bulk("0-0"))), "{groups}");
}
