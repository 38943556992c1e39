//! Runs the `shards` benchmark, which compares the CPU time per SET of each kind of thread in
//! clusters with 1 to 8 shards and in an unsharded cluster.

use std::time::Duration;

use crate::case::Work;
use crate::fault::Fault;
use crate::fleet::Node;
use crate::meter;
use crate::pairs::{self, Options};
use crate::place::Place;
use crate::redis_benchmark::{self, Load};
use crate::sample::median;

const ABOUT: &str = "Sends SET to three nodes without shards, and to three with 1, 2, 4 and 8, in turns:\n\
                     from 50 connections per shard, without and with pipelines, and from a single one.";

/// The first cluster has no shards, and the others are compared with it.
const SHARDS: [usize; 5] = [0, 1, 2, 4, 8];
/// The targets are for so many shards.
const JUDGED: usize = 4;
/// A thread may take so much of the CPU that the leader's loop takes without shards.
const TARGET_OF_THREAD: f64 = 0.3;
/// All threads may take so much of the CPU that they take without shards.
const TARGET_OF_ALL: f64 = 1.4;
/// Leads are handed over only to a node that has been there for some seconds.
const SPREADING: Duration = Duration::from_secs(6);

/// The CPU per command in microseconds, and the rate. Each thread is the busiest of its kind in the
/// cluster.
#[derive(Clone, Copy, Default)]
struct Figures {
    /// Without shards this is the loop, and with them it routes.
    first_thread: f64,
    shard_thread: f64,
    io_thread: f64,
    all: f64,
    per_second: f64,
}

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), Fault> {
    let Some(options) = pairs::parse(ABOUT, args)? else { return Ok(()) };
    let place = Place::new(options.dir.as_deref())?;
    let mut clusters = Vec::new();
    for shards in SHARDS.map(|shards| shards.to_string()) {
        let flags = ["--shards", &shards, "--io-threads", "2"];
        let flags = if shards == "0" { &[][..] } else { &flags };
        clusters.push(options.start(&place.subdirectory(&shards)?, flags)?);
    }
    std::thread::sleep(SPREADING);
    for (pipeline, times) in [(1, 1), (16, 4)] {
        println!("SET from 50 connections per shard, {pipeline} at a time\n");
        let connections = |shards: usize| 50 * shards.max(1);
        let requests = options.requests * times;
        let [busiest, all] = compare(&options, &clusters, connections, pipeline, requests)?;
        pairs::judge("the busiest thread of four shards", busiest, TARGET_OF_THREAD);
        pairs::judge("all threads of four shards", all, TARGET_OF_ALL);
        println!();
    }
    println!("SET from one connection, 1 at a time\n");
    compare(&options, &clusters, |_| 1, 1, options.requests.div_ceil(100))?;
    Ok(())
}

/// Prints a table. Returns the ratios of the busiest thread and of all threads for [`JUDGED`].
fn compare(
    options: &Options,
    clusters: &[Vec<Node>],
    connections: impl Fn(usize) -> usize,
    pipeline: usize,
    requests: u64,
) -> Result<[f64; 2], Fault> {
    let mut runs = SHARDS.map(|_| Vec::new());
    for _ in 0..options.runs {
        for ((shards, nodes), runs) in SHARDS.into_iter().zip(clusters).zip(&mut runs) {
            let (port, connections) = (pairs::leader(nodes)?.port, connections(shards));
            let (work, keys) = (Work::Set, options.requests);
            let load = Load { work, port, connections, pipeline, requests, keys, is_tls: false };
            runs.push(measure(nodes, load)?);
        }
    }
    println!("| shards | a shard's thread | the router | an I/O thread | all threads | rate |");
    println!("| ---: | ---: | ---: | ---: | ---: | ---: |");
    let [without, with @ ..] = &runs;
    let plain = |of: fn(&Figures) -> f64| median(without.iter().map(of)).unwrap_or_default();
    let (of_loop, all, rate) =
        (plain(|it| it.first_thread), plain(|it| it.all), plain(|it| it.per_second));
    println!("| none | the loop: {of_loop:.1} us | | | {all:.1} us | {rate:.0} |");
    let mut judged = [0.0; 2];
    for (shards, runs) in SHARDS.into_iter().skip(1).zip(with) {
        let ratio = |of: fn(&Figures, &Figures) -> f64| {
            median(runs.iter().zip(without).map(|(it, plain)| of(it, plain))).unwrap_or_default()
        };
        let shard = ratio(|it, plain| it.shard_thread / plain.first_thread);
        let router = ratio(|it, plain| it.first_thread / plain.first_thread);
        let io = ratio(|it, plain| it.io_thread / plain.first_thread);
        let all = ratio(|it, plain| it.all / plain.all);
        let rate = ratio(|it, plain| it.per_second / plain.per_second);
        println!("| {shards} | {shard:.2} | {router:.2} | {io:.2} | {all:.2} | {rate:.2} |");
        if shards == JUDGED {
            judged = [shard.max(router).max(io), all];
        }
    }
    Ok(judged)
}

fn measure(nodes: &[Node], load: Load) -> Result<Figures, Fault> {
    let pids = nodes.iter().map(|node| node.server.pid());
    let before = pids.clone().map(meter::read).collect::<Result<Vec<_>, _>>()?;
    let per_second = redis_benchmark::run(load)?.ops_per_second;
    let micros = |cpu: Duration| cpu.as_secs_f64() * 1e6 / load.requests as f64;
    let mut figures = Figures { per_second, ..Figures::default() };
    for (pid, before) in pids.zip(before) {
        let after = meter::read(pid)?;
        let raise = |most: &mut f64, cpu| *most = most.max(micros(cpu));
        raise(&mut figures.first_thread, after.of_main_thread_since(&before, pid));
        raise(&mut figures.shard_thread, after.of_busiest_since(&before, pid, "shard"));
        raise(&mut figures.io_thread, after.of_busiest_since(&before, pid, "io"));
        figures.all += micros(after.since(&before));
    }
    Ok(figures)
}
