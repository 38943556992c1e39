//! Runs the `shards` benchmark, which compares the CPU time per SET of each kind of thread in
//! clusters with 1 to 8 shards, in an unsharded cluster, and in Valkey Cluster.

use std::time::Duration;

use crate::case::Workload;
use crate::fault::BenchError;
use crate::fleet::Node;
use crate::fleet::valkey_cluster::{self, ValkeyCluster};
use crate::meter;
use crate::pairs::{self, Options};
use crate::place::TempDir;
use crate::redis_benchmark::{self, Load, LoadResult};
use crate::resp_load::connection::Credentials;
use crate::resp_load::{Request, RunLimit};
use crate::sample::median;
use crate::tools;

const ABOUT: &str = "Sends SET to three nodes without shards, and to three with 1, 2, 4 and 8, in turns:\n\
                     from 50 connections, without and with pipelines, and from a single one.\n\
                     If valkey-server is installed, also to Valkey Cluster with as many primaries.";

/// The first cluster has no shards, and the others are compared with it.
const SHARDS: [usize; 5] = [0, 1, 2, 4, 8];
/// The number of connections to every cluster. A connection moves to a front thread only after 64
/// commands, so hundreds of connections would spend much of a run on the main thread.
const CONNECTIONS: usize = 50;
/// The number of shards to which the targets apply.
const JUDGED: usize = 4;
/// The maximum ratio of any thread's CPU time to that of the unsharded leader's event loop.
const TARGET_OF_THREAD: f64 = 0.3;
/// The maximum ratio of the total CPU time with shards to the total without shards.
const TARGET_OF_ALL: f64 = 1.4;
/// The time for leadership to spread. Leadership moves only to a node that has been up for a few
/// seconds.
const SPREADING: Duration = Duration::from_secs(6);

/// The CPU time per command in microseconds, and the commands per second. Each per-thread value
/// belongs to the busiest thread of that kind in the cluster.
#[derive(Clone, Copy, Default)]
struct Measurement {
    /// The event loop without shards, and the main thread or a front thread with shards.
    first_thread: f64,
    shard_thread: f64,
    all: f64,
    per_second: f64,
}

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), BenchError> {
    let Some(options) = pairs::parse(ABOUT, args)? else { return Ok(()) };
    let place = TempDir::new(options.dir.as_deref())?;
    let mut clusters = Vec::new();
    for shards in SHARDS.map(|shards| shards.to_string()) {
        let flags = ["--shards", &shards, "--front-threads", "4"];
        let flags = if shards == "0" { &[][..] } else { &flags };
        clusters.push(options.start(&place.subdirectory(&shards)?, flags)?);
    }
    let mut peers = Vec::new();
    if let Err(fault) = tools::present("valkey-server", "valkey-server") {
        eprintln!("Valkey Cluster is not measured: {fault}");
    } else {
        for &primaries in &SHARDS[1..] {
            let dir = place.subdirectory(&format!("valkey-{primaries}"))?;
            peers.push(valkey_cluster::start(&dir, primaries, options.requests)?);
        }
    }
    std::thread::sleep(SPREADING);
    for (pipeline, times) in [(1, 1), (16, 4)] {
        println!("SET from {CONNECTIONS} connections, {pipeline} at a time\n");
        let requests = options.requests * times;
        let [busiest, all] = compare(&options, &clusters, &peers, CONNECTIONS, pipeline, requests)?;
        pairs::judge("the busiest thread of four shards", busiest, TARGET_OF_THREAD);
        pairs::judge("all threads of four shards", all, TARGET_OF_ALL);
        println!();
    }
    println!("SET from one connection, 1 at a time\n");
    compare(&options, &clusters, &peers, 1, 1, options.requests.div_ceil(100))?;
    Ok(())
}

/// Prints a table. For the cluster with [`JUDGED`] shards, returns the CPU time of the busiest
/// thread and of all threads, each relative to the unsharded cluster.
fn compare(
    options: &Options,
    clusters: &[Vec<Node>],
    peers: &[ValkeyCluster],
    connections: usize,
    pipeline: usize,
    requests: u64,
) -> Result<[f64; 2], BenchError> {
    let mut runs = SHARDS.map(|_| Vec::new());
    let mut peer_runs = vec![Vec::new(); peers.len()];
    for _ in 0..options.runs {
        let mut peers = peers.iter().zip(&mut peer_runs);
        for ((shards, nodes), runs) in SHARDS.into_iter().zip(clusters).zip(&mut runs) {
            let port = pairs::leader(nodes)?.port;
            let (work, keys) = (Workload::Set, options.requests);
            let load = Load { work, port, connections, pipeline, requests, keys, is_tls: false };
            runs.push(measure(nodes, requests, || redis_benchmark::run(load))?);
            if shards > 0
                && let Some((peer, runs)) = peers.next()
            {
                let (set, credentials) = (Request::set(None), Credentials::default());
                let drive = || RunLimit::of(load).measure(&set, &peer.partitions, &credentials);
                runs.push(measure(&peer.nodes, requests, drive)?);
            }
        }
    }
    println!("| shards | a shard's thread | a router | all threads | rate |");
    println!("| ---: | ---: | ---: | ---: | ---: |");
    let [without, with @ ..] = &runs;
    let plain = |of: fn(&Measurement) -> f64| median(without.iter().map(of)).unwrap_or_default();
    let (of_loop, all, rate) =
        (plain(|it| it.first_thread), plain(|it| it.all), plain(|it| it.per_second));
    println!("| none | the loop: {of_loop:.1} us | | {all:.1} us | {rate:.0} |");
    let mut judged = [0.0; 2];
    for (shards, runs) in SHARDS.into_iter().skip(1).zip(with) {
        let ratio = |of| paired_ratio(runs, without, of);
        let shard = ratio(|it, plain| it.shard_thread / plain.first_thread);
        let router = ratio(|it, plain| it.first_thread / plain.first_thread);
        let all = ratio(|it, plain| it.all / plain.all);
        let rate = ratio(|it, plain| it.per_second / plain.per_second);
        println!("| {shards} | {shard:.2} | {router:.2} | {all:.2} | {rate:.2} |");
        if shards == JUDGED {
            judged = [shard.max(router), all];
        }
    }
    for (primaries, runs) in SHARDS.into_iter().skip(1).zip(&peer_runs) {
        let primary = paired_ratio(runs, without, |it, plain| it.first_thread / plain.first_thread);
        let all = paired_ratio(runs, without, |it, plain| it.all / plain.all);
        let rate = paired_ratio(runs, without, |it, plain| it.per_second / plain.per_second);
        println!("| Valkey Cluster, {primaries} | {primary:.2} | | {all:.2} | {rate:.2} |");
    }
    Ok(judged)
}

/// The median ratio between a run and the unsharded run of the same round.
fn paired_ratio(
    runs: &[Measurement],
    without: &[Measurement],
    of: fn(&Measurement, &Measurement) -> f64,
) -> f64 {
    median(runs.iter().zip(without).map(|(it, plain)| of(it, plain))).unwrap_or_default()
}

fn measure(
    nodes: &[Node],
    requests: u64,
    drive: impl FnOnce() -> Result<LoadResult, BenchError>,
) -> Result<Measurement, BenchError> {
    let pids = nodes.iter().map(|node| node.server.pid());
    let before = pids.clone().map(meter::read).collect::<Result<Vec<_>, _>>()?;
    let per_second = drive()?.ops_per_second;
    let micros = |cpu: Duration| cpu.as_secs_f64() * 1e6 / requests as f64;
    let mut figures = Measurement { per_second, ..Measurement::default() };
    for (pid, before) in pids.zip(before) {
        let after = meter::read(pid)?;
        let raise = |most: &mut f64, cpu| *most = most.max(micros(cpu));
        raise(&mut figures.first_thread, after.of_main_thread_since(&before, pid));
        raise(&mut figures.first_thread, after.of_busiest_since(&before, pid, "front"));
        raise(&mut figures.shard_thread, after.of_busiest_since(&before, pid, "shard"));
        figures.all += micros(after.since(&before));
    }
    Ok(figures)
}
