//! Runs a fixed workload on three nodes so that `cargo xtask instructions` can count its CPU
//! instructions. In the simulator, a command's entire code path runs on one thread and is identical
//! in every run.

use std::time::Duration;

use quorate_sim::observe::HashFrequency;
use quorate_sim::resp::Frame;

use crate::sim::Sim;

const CLIENTS: usize = 8;
const PIPELINE: usize = 250;
const LIMITER: &str = "return redis.call('incr',KEYS[1])<=tonumber(ARGV[1])";

/// Callgrind writes its count when this returns. It finds the function by its name.
#[inline(never)]
fn counted(work: &mut dyn FnMut()) {
    work();
    std::hint::black_box(());
}

#[test]
fn the_instruction_count_workload_runs_with_and_without_shards() {
    for (shards, suffix) in [(0, ""), (2, "/shards")] {
        for name in run_workload(shards) {
            println!("\ncounted {name}{suffix} {}", CLIENTS * PIPELINE);
        }
    }
}

/// Counts each command on a cluster with this many `shards`, and returns the commands' names.
fn run_workload(shards: u16) -> Vec<String> {
    let spacious = |_: &_, config: &mut quorate_node::Config| {
        // No snapshot, scrub or segment creation may happen during a measurement.
        (config.segment_bytes, config.snapshot_log_bytes) = (16 << 20, 64 << 20);
        config.scrub_every = Duration::from_secs(3600);
    };
    let mut sim = Sim::with(1, 3, move |spec| spec.shards = shards, spacious, |_| ());
    sim.cluster.watch().set_hashing(HashFrequency::Never);
    // Shard leaders need time to spread over the nodes.
    sim.run_for(Duration::from_secs(if shards == 0 { 2 } else { 20 }));
    let (leader, value) = (sim.leader().unwrap(), "v".repeat(100));
    let mut names = Vec::new();
    for words in [
        &["SET", "key:#", &value][..],
        &["GET", "key:#"],
        &["HSET", "hash:#", "field", "value"],
        &["ZINCRBY", "board", "1", "member:#"],
        &["LPUSH", "queue", "job:#"],
        &["EVAL", LIMITER, "1", "limit:#", "100"],
    ] {
        let command = |nth: usize| {
            let number = format!("{:012}", nth * 61_803 % 100_000);
            words.iter().map(|word| word.replace('#', &number)).collect()
        };
        let commands: Vec<Vec<String>> = (0..CLIENTS * PIPELINE).map(command).collect();
        let commands: Vec<Vec<&str>> =
            commands.iter().map(|words| words.iter().map(String::as_str).collect()).collect();
        let commands: Vec<&[&str]> = commands.iter().map(Vec::as_slice).collect();
        let mut run = |around: fn(&mut dyn FnMut())| {
            let mut asked: Vec<_> =
                commands.chunks(PIPELINE).map(|some| sim.begin(leader, some)).collect();
            // Long enough for the followers to apply everything, too.
            around(&mut || sim.run_for(Duration::from_millis(300)));
            let finished = sim.world.now();
            for (reply, _) in asked.drain(..).flat_map(|asked| sim.answers(asked)) {
                assert!(!matches!(reply, Frame::Error(_)), "{words:?}: {reply:?}");
            }
            assert_eq!(sim.world.now(), finished, "{words:?}: some work was not counted");
        };
        // The first round creates the keys.
        run(|work| work());
        run(counted);
        names.push(words[0].to_owned());
    }
    names
}
