//! Runs the `engines` benchmark, which compares the memory engine with the disk engine.
//!
//! It measures the cost per command, the bytes written, the restart time, and whether a read from
//! disk or a snapshot delays other clients.
//!
//! `cargo run --release --manifest-path bench/Cargo.toml -- engines --keys 1000000`

mod limit;
mod load;
mod options;
mod snapshot;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use self::limit::Cgroup;
use self::load::{
    BatchTimes, CONNECTIONS, HOT_KEYS, Keys, PIPELINE, Workload, client, load, random_after,
};
use self::options::{HELP, Options};
use crate::fault::{BenchError, Context};
use crate::fleet::{Node, quorate};
use crate::http;
use crate::meter;
use crate::place::TempDir;

const READY_WITHIN: Duration = Duration::from_secs(120);

/// CPU time per command in microseconds, for each kind of work.
type CpuCosts = Vec<(&'static str, f64)>;

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), BenchError> {
    let Some(options) = Options::parse(args)? else {
        println!("{HELP}");
        return Ok(());
    };
    let place = TempDir::new(options.dir.as_deref())?;
    println!(
        "{} node(s), {} keys of {} bytes, {CONNECTIONS} connections x pipeline {PIPELINE}, {}",
        options.nodes,
        options.keys,
        options.value_bytes,
        place.filesystem()
    );
    let mut first: Option<CpuCosts> = None;
    for engine in &options.engines {
        let dir = place.subdirectory(engine)?;
        let costs = measure(&options, engine, &dir)?;
        if let Some(first) = &first {
            println!("{engine} / {}, CPU per command", options.engines[0]);
            for ((what, cost), (_, base)) in costs.iter().zip(first) {
                println!("  {what:<22} {:>6.2} x", cost / base);
            }
        }
        first.get_or_insert(costs);
        // Remove the data, so that writing back its dirty pages does not slow down the next engine.
        std::fs::remove_dir_all(&dir).context("remove the data")?;
    }
    Ok(())
}

/// The nodes of one engine. The order of fields matters: processes must end before their control
/// groups are removed.
struct Cluster {
    nodes: Vec<Node>,
    leader: usize,
    dir: PathBuf,
    flags: Vec<String>,
    limits: Vec<Cgroup>,
}

impl Cluster {
    fn port(&self) -> u16 {
        self.nodes[self.leader].port
    }

    fn find_leader(&mut self) -> Result<(), BenchError> {
        let end = Instant::now() + READY_WITHIN;
        while Instant::now() < end {
            if let Some(at) = self.nodes.iter().position(|node| quorate::is_leader(node.port)) {
                self.leader = at;
                return Ok(());
            }
            thread::sleep(Duration::from_millis(5));
        }
        Err(BenchError::new("no leader"))
    }

    fn cpu(&self) -> Result<Vec<meter::CpuSample>, BenchError> {
        let living = self.nodes.iter().filter(|node| node.server.is_running());
        living.map(|node| meter::read(node.server.pid())).collect()
    }

    fn written(&self) -> u64 {
        self.nodes.iter().map(|node| written_bytes(node.server.pid())).sum()
    }

    /// Waits until the processes are nearly idle, because compactions are part of the cost.
    fn rest(&self) -> Result<(), BenchError> {
        for _ in 0..120 {
            let before = self.cpu()?;
            thread::sleep(Duration::from_millis(500));
            let used: Duration =
                self.cpu()?.iter().zip(&before).map(|(now, then)| now.since(then)).sum();
            if used
                < Duration::from_millis(40) * u32::try_from(self.nodes.len()).context("nodes")?
            {
                return Ok(());
            }
        }
        Ok(())
    }

    fn leader_rss_mib(&self) -> u64 {
        rss_mib(self.nodes[self.leader].server.pid())
    }

    /// Kills a node, like `kill -9`.
    fn stop(&mut self, at: usize) {
        self.nodes[at].server.stop();
    }

    fn start(&mut self, options: &Options, at: usize) -> Result<(), BenchError> {
        let (id, port) = (format!("n{}", at + 1), self.nodes[at].port);
        let home = self.dir.join(&id);
        self.nodes[at] = quorate::start_one(&options.quorate, &id, &home, port, &self.flags)?;
        if let Some(limit) = self.limits.get(at) {
            limit.add(self.nodes[at].server.pid())?;
        }
        Ok(())
    }
}

fn written_bytes(pid: u32) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let line = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    line.and_then(|bytes| bytes.parse().ok()).unwrap_or(0)
}

fn rss_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|kib| kib.trim().trim_end_matches(" kB").parse::<u64>().ok()).unwrap_or(0) / 1024
}

/// Runs a load, and waits until the work that it has caused has ended, because that is part of the
/// cost.
fn measured(
    options: &Options,
    fleet: &Cluster,
    name: &'static str,
    (work, keys, count): (Workload, Keys, u64),
    costs: &mut CpuCosts,
) -> Result<(), BenchError> {
    let before = fleet.cpu()?;
    let seen = load(options, fleet.port(), work, keys, count)?;
    if work == Workload::Set {
        fleet.rest()?;
    }
    let used: Duration = fleet.cpu()?.iter().zip(&before).map(|(now, then)| now.since(then)).sum();
    let cost = used.as_secs_f64() * 1e6 / seen.operations as f64;
    costs.push((name, cost));
    println!(
        "  {name:<22} {:>9.0}/s  {cost:>6.2} us CPU each  batch p50 {:>7.2} p99 {:>7.2} p99.9 {:>7.2} max {:>7.2} ms  RSS {} MiB",
        seen.operations as f64 / seen.elapsed.as_secs_f64(),
        seen.at(0.5),
        seen.at(0.99),
        seen.at(0.999),
        seen.at(1.0),
        fleet.leader_rss_mib(),
    );
    Ok(())
}

fn start(options: &Options, engine: &str, dir: &Path) -> Result<Cluster, BenchError> {
    let mut flags = Vec::new();
    if engine != "memory" {
        flags = ["--engine", engine, "--cache-size", &options.cache].map(str::to_owned).to_vec();
    }
    let nodes = quorate::start_with(&options.quorate, dir, options.nodes, &flags)?;
    let mut limits = Vec::new();
    // The memory engine needs all its data in memory, so it gets no limit.
    if let Some(bytes) = options.memory_bytes.filter(|_| engine != "memory") {
        for (at, node) in nodes.iter().enumerate() {
            let limit = Cgroup::new(&format!("{engine}-{at}"), bytes)?;
            limit.add(node.server.pid())?;
            limits.push(limit);
        }
    }
    let mut fleet = Cluster { nodes, leader: 0, dir: dir.to_owned(), flags, limits };
    fleet.find_leader()?;
    Ok(fleet)
}

fn measure(options: &Options, engine: &str, dir: &Path) -> Result<CpuCosts, BenchError> {
    let mut fleet = start(options, engine, dir)?;
    println!("{engine}");
    let (mut costs, written) = (CpuCosts::new(), fleet.written());
    let count = options.keys / options.parts;
    for part in 0..options.parts {
        let each = (Workload::Set, Keys::New(part * count), count);
        measured(options, &fleet, "SET, new keys", each, &mut costs)?;
    }
    let payload = (options.keys * (options.value_bytes as u64 + 20) * options.nodes as u64) as f64;
    let pid = fleet.nodes[fleet.leader].server.pid();
    println!(
        "  {:.2} bytes written per byte (log included); RSS {} MiB, peak {} MiB",
        (fleet.written() - written) as f64 / payload,
        rss_mib(pid),
        meter::peak_kib(pid)? / 1024,
    );
    if options.wants("get") {
        load(options, fleet.port(), Workload::Get, Keys::Hot, HOT_KEYS * 5)?;
        for (name, keys) in [("GET, hot keys", Keys::Hot), ("GET, any key", Keys::Uniform)] {
            measured(options, &fleet, name, (Workload::Get, keys, options.requests), &mut costs)?;
        }
    }
    if options.wants("set") {
        for (name, keys) in [("SET, hot keys", Keys::Hot), ("SET, any key", Keys::Uniform)] {
            measured(options, &fleet, name, (Workload::Set, keys, options.requests), &mut costs)?;
        }
    }
    if options.wants("beside") {
        hot_beside_cold(options, &fleet)?;
    }
    if options.wants("snapshot") {
        snapshot::measure(options, &mut fleet)?;
    }
    if options.wants("join") {
        snapshot::join(options, &fleet)?;
    }
    let pid = fleet.nodes[fleet.leader].server.pid();
    println!("  RSS {} MiB, peak {} MiB", rss_mib(pid), meter::peak_kib(pid)? / 1024);
    if options.wants("restart") {
        restart(options, &mut fleet)?;
    }
    Ok(costs)
}

/// Measures sequential reads of hot keys on one connection, first alone and then while other
/// connections read random keys.
fn hot_beside_cold(options: &Options, fleet: &Cluster) -> Result<(), BenchError> {
    let (value, port) = (options.value(), fleet.port());
    for beside in [false, true] {
        let stop = &AtomicBool::new(false);
        let (value, all) = (&value, options.keys);
        let mut hot = thread::scope(|scope| {
            for client_number in 0..if beside { 4 } else { 0 } {
                scope.spawn(move || {
                    let mut random = client_number + 77;
                    let next = move || {
                        random = random_after(random);
                        (random >> 20) % all
                    };
                    client(port, Workload::Get, next, u64::MAX, value, PIPELINE, stop)
                });
            }
            let mut random = 5;
            let next = || {
                random = random_after(random);
                (random >> 20) % 1000
            };
            let hot = client(port, Workload::Get, next, 10_000, value, 1, &AtomicBool::new(false));
            stop.store(true, Ordering::Relaxed);
            hot
        })?;
        hot.sort();
        let seen = BatchTimes { operations: 0, elapsed: Duration::ZERO, batches: hot };
        println!(
            "  one hot GET at a time, {}: p50 {:.3} p99 {:.3} p99.9 {:.3} max {:.3} ms",
            if beside { "beside 4x16 for any key" } else { "alone" },
            seen.at(0.5),
            seen.at(0.99),
            seen.at(0.999),
            seen.at(1.0),
        );
    }
    Ok(())
}

/// Kills and restarts a follower, while nothing else uses the processors, and then all nodes.
fn restart(options: &Options, fleet: &mut Cluster) -> Result<(), BenchError> {
    let all: Vec<_> = (0..fleet.nodes.len()).collect();
    if let [_, others @ ..] = &all[..]
        && !others.is_empty()
    {
        fleet.find_leader()?;
        let follower = (fleet.leader + 1) % all.len();
        kill_and_start(options, fleet, &[follower])?;
    }
    kill_and_start(options, fleet, &all)
}

/// Polls until `done` returns true, or fails with `what` after a timeout.
fn until(what: &str, mut done: impl FnMut() -> bool) -> Result<(), BenchError> {
    let end = Instant::now() + READY_WITHIN;
    while !done() {
        if Instant::now() > end {
            return Err(BenchError::new(what));
        }
        thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// Kills and restarts the nodes with the indexes in `these`. Measures the time until those nodes
/// have opened their data, a leader exists, and the first restarted node can read a key and has
/// caught up.
fn kill_and_start(
    options: &Options,
    fleet: &mut Cluster,
    these: &[usize],
) -> Result<(), BenchError> {
    for at in these {
        fleet.stop(*at);
    }
    let begun = Instant::now();
    for at in these {
        fleet.start(options, *at)?;
    }
    let ports: Vec<_> = these.iter().map(|at| fleet.nodes[*at].port).collect();
    for port in &ports {
        until("a node does not open its data", || http::get(*port, "/v1/node").is_ok())?;
    }
    let opened = begun.elapsed().as_secs_f64();
    fleet.find_leader()?;
    let led = begun.elapsed().as_secs_f64();
    let (value, never) = (options.value(), AtomicBool::new(false));
    until("no read after the restart", || {
        client(ports[0], Workload::Get, || 4711, 1, &value, 1, &never).is_ok()
    })?;
    let read = begun.elapsed().as_secs_f64();
    until("a node does not catch up", || {
        http::get(ports[0], "/readyz").is_ok_and(|(status, _)| status == 200)
    })?;
    println!(
        "  kill -9 of {} and restart: open {opened:.2} s, a leader {led:.2} s, the first read {read:.2} s, ready {:.2} s",
        if these.len() == fleet.nodes.len() { "all" } else { "a follower" },
        begun.elapsed().as_secs_f64()
    );
    Ok(())
}
