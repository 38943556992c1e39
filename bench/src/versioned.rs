//! Runs the `versioned` benchmark, which compares three Quorate nodes with three etcd members
//! through etcd's gRPC API.

mod grpc;
mod load;

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::runtime::Runtime;

use self::load::Workload;
use crate::fault::{BenchError, Context};
use crate::fleet::{Node, etcd, quorate};
use crate::meter;
use crate::place::TempDir;
use crate::sample::median;

const HELP: &str = "\
Measures three nodes beside three members of etcd, over gRPC, with values of 2 KiB and a watcher.

  --keys N         distinct keys (default 10000)
  --requests N     calls of each run with 50 callers; the slower loads make fewer (default 10000)
  --runs K         pairs of runs, of which the median counts (default 5)
  --engine NAME    memory or disk (default: memory)
  --quorate PATH   the binary (default: target/dist/quorate of this checkout)
  --dir PATH       where data goes: on a disk (default: the system's temporary directory)";

const RUN_WITHIN: Duration = Duration::from_secs(600);

struct Options {
    keys: u64,
    requests: u64,
    runs: u64,
    engine: String,
    quorate: PathBuf,
    dir: Option<PathBuf>,
}

/// Returns `None` if only the help was requested.
fn parse(mut args: impl Iterator<Item = String>) -> Result<Option<Options>, BenchError> {
    let quorate = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/dist/quorate");
    let engine = "memory".to_owned();
    let mut options =
        Options { keys: 10_000, requests: 10_000, runs: 5, engine, quorate, dir: None };
    while let Some(flag) = args.next() {
        if flag == "--help" {
            return Ok(None);
        }
        let missing = || BenchError::new(format!("{flag} needs a value\n{HELP}"));
        let value = args.next().ok_or_else(missing)?;
        let both = format!("{flag} {value}");
        let number = || value.parse().map(NonZeroU64::get).context(&both);
        match (flag.as_str(), value.as_str()) {
            ("--keys", _) => options.keys = number()?,
            ("--requests", _) => options.requests = number()?,
            ("--runs", _) => options.runs = number()?,
            ("--engine", "memory" | "disk") => options.engine = value,
            ("--quorate", path) => options.quorate = std::fs::canonicalize(path).context(both)?,
            ("--dir", path) => options.dir = Some(path.into()),
            _ => return Err(BenchError::new(format!("unknown argument {both}\n{HELP}"))),
        }
    }
    Ok(Some(options))
}

/// Three Quorate nodes or three etcd members.
struct Cluster {
    nodes: Vec<Node>,
    runtime: Runtime,
}

/// The measurements of one run.
struct RunResult {
    cpu_us: f64,
    /// The p99 latency from a put to its watch event.
    p99_ms: Option<f64>,
}

impl Cluster {
    fn new(nodes: Vec<Node>) -> Result<Self, BenchError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Ok(Self { nodes, runtime: runtime.context("start a runtime")? })
    }

    /// The calls go to the leader, and the watcher is at a follower.
    fn run(&self, load: Workload, calls: u64, keys: u64) -> Result<RunResult, BenchError> {
        let leader = self.nodes.iter().position(|node| etcd::is_leader(node.port));
        let leader = leader.ok_or_else(|| BenchError::new("no node leads"))?;
        let ports = (self.nodes[leader].port, self.nodes[(leader + 1) % self.nodes.len()].port);
        let read = || -> Result<Vec<_>, BenchError> {
            self.nodes.iter().map(|node| meter::read(node.server.pid())).collect()
        };
        let before = read()?;
        let work = async { tokio::time::timeout(RUN_WITHIN, load.run(ports, calls, keys)).await };
        let mut delays = self.runtime.block_on(work).context(load.name())??;
        let cpu: Duration = read()?.iter().zip(&before).map(|(now, then)| now.since(then)).sum();
        delays.sort();
        let p99_ms = delays.get(delays.len() * 99 / 100).map(|delay| delay.as_secs_f64() * 1e3);
        Ok(RunResult { cpu_us: cpu.as_secs_f64() * 1e6 / calls as f64, p99_ms })
    }

    fn resident_mib(&self) -> Result<f64, BenchError> {
        let each = self.nodes.iter().map(|node| meter::resident_kib(node.server.pid()));
        Ok(each.sum::<Result<u64, _>>()? as f64 / 1024.0)
    }
}

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), BenchError> {
    let Some(options) = parse(args)? else {
        println!("{HELP}");
        return Ok(());
    };
    let place = TempDir::new(options.dir.as_deref())?;
    let flags = ["--engine".to_owned(), options.engine.clone()];
    let ours = quorate::start_with(&options.quorate, &place.subdirectory("quorate")?, 3, &flags)?;
    let ours = Cluster::new(ours)?;
    let theirs = Cluster::new(etcd::start(&place.subdirectory("etcd")?, 3)?)?;
    let memory = |when: &str| -> Result<(), BenchError> {
        row(&format!("resident MiB, {when}"), &[(ours.resident_mib()?, theirs.resident_mib()?)]);
        Ok(())
    };
    println!("{} keys, {} engine; all three nodes together\n", options.keys, options.engine);
    println!("| {:52} |  Quorate |     etcd | ratio |", "");
    println!("| {:-<52} | -------: | -------: | ----: |", "");
    memory("empty")?;
    for cluster in [&ours, &theirs] {
        cluster.run(Workload::Puts, options.keys, options.keys)?;
    }
    memory("with the keys")?;
    for load in Workload::ALL {
        let (calls, mut cpu, mut p99) = (load.calls(options.requests), Vec::new(), Vec::new());
        for _ in 0..options.runs {
            let one = ours.run(load, calls, options.keys)?;
            let other = theirs.run(load, calls, options.keys)?;
            cpu.push((one.cpu_us, other.cpu_us));
            p99.extend(one.p99_ms.zip(other.p99_ms));
        }
        row(&format!("{}: CPU us", load.name()), &cpu);
        row(&format!("{}: p99 until the event, ms", load.name()), &p99);
    }
    memory("with the history of all puts")
}

/// Prints the medians of both systems and the median of their ratios, unless `pairs` is empty.
fn row(name: &str, pairs: &[(f64, f64)]) {
    let of = |figure: fn(&(f64, f64)) -> f64| median(pairs.iter().map(figure));
    if let (Some(ours), Some(theirs), Some(ratio)) =
        (of(|pair| pair.0), of(|pair| pair.1), of(|pair| pair.0 / pair.1))
    {
        println!("| {name:52} | {ours:8.1} | {theirs:8.1} | {ratio:5.2} |");
    }
}
