//! Runs each benchmark case in several rounds that alternate between the compared servers, so that
//! background noise on the host affects all of them.

use std::thread;
use std::time::Duration;

use crate::case::{Case, ServerUnderTest, Workload};
use crate::counters;
use crate::fault::{BenchError, Context};
use crate::flags::Flags;
use crate::fleet::{Cluster, ClusterSet, ServerKind};
use crate::get_load;
use crate::http_load;
use crate::jobs;
use crate::large;
use crate::meter;
use crate::redis_benchmark::{self, Load, LoadResult};
use crate::resp_load;
use crate::sample::Sample;
use crate::tools::Binaries;

/// The number of attempts for a run during which the leader changes. Such a run measures neither a
/// leader nor a follower.
const ATTEMPTS: usize = 3;
/// The number of requests in an unpipelined TLS run. Each run includes the handshakes, which would
/// dominate a short run.
const TLS_REQUESTS: u64 = 200_000;
/// The time for the work that follows the last reply, such as followers appending and applying
/// entries.
const SETTLE: Duration = Duration::from_millis(30);
/// Servers count as idle if they use hardly any CPU for this long, which is more than one tick of a
/// node.
const IDLE_LOOK: Duration = Duration::from_millis(120);
const IDLE_LOOKS_MAX: usize = 100;
const REQUESTS_MAX: f64 = 5e6;
/// How often a run is attempted until it lasts as long as `--seconds` requires.
const DURATION_ATTEMPTS: usize = 5;
/// A repeated run aims at this multiple of `--seconds`, so that few later runs are too short.
const DURATION_MARGIN: f64 = 1.4;

/// All runs of one contender, or the reason why there are none.
#[derive(Debug)]
pub(crate) struct ContenderRuns {
    pub(crate) contender: ServerUnderTest,
    pub(crate) samples: Result<Vec<Sample>, BenchError>,
}

#[derive(Debug)]
pub(crate) struct CaseResult {
    pub(crate) case: Case,
    pub(crate) rows: Vec<ContenderRuns>,
}

pub(crate) fn run(
    cases: &[Case],
    cluster_set: &mut ClusterSet,
    tools: &Binaries,
    flags: &Flags,
) -> Result<Vec<CaseResult>, BenchError> {
    let mut outcomes = Vec::new();
    let is_large_form = |case: &Case| cases.iter().any(|small| case.is_large_form_of(small));
    for case in cases.iter().filter(|case| !is_large_form(case)) {
        // Small and large collections are compared with each other, so their runs alternate too.
        let large_forms = cases.iter().filter(|large| large.is_large_form_of(case));
        let together: Vec<_> = [case].into_iter().chain(large_forms).collect();
        eprint!("{}", together.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and "));
        let mut runs: Vec<_> =
            together.iter().map(|case| begin(case, cluster_set, tools, flags)).collect();
        for _ in 0..flags.runs() {
            runs.iter_mut()
                .for_each(|(outcome, requests)| run_once(outcome, requests, cluster_set, flags));
        }
        eprintln!();
        outcomes.extend(runs.into_iter().map(|(outcome, _)| outcome));
    }
    Ok(outcomes)
}

/// Warms up each server that the case measures. Returns a result with one empty row per server, and
/// the number of requests in each server's runs.
fn begin(
    case: &Case,
    cluster_set: &mut ClusterSet,
    tools: &Binaries,
    flags: &Flags,
) -> (CaseResult, Vec<u64>) {
    let (mut rows, mut requests) = (Vec::new(), Vec::new());
    for &contender in &case.contenders {
        let found = match cluster_set.get(contender.kind) {
            Some(fleet) => warm_up(case, contender, fleet, flags),
            None if !tools.read_mode => Err(BenchError::new("the binary has no --read-mode")),
            None => Err(BenchError::new("not started")),
        };
        requests.push(found.as_ref().copied().unwrap_or(0));
        rows.push(ContenderRuns { contender, samples: found.map(|_| Vec::new()) });
    }
    (CaseResult { case: case.clone(), rows }, requests)
}

/// Adds a sample to each row.
fn run_once(
    outcome: &mut CaseResult,
    requests: &mut [u64],
    cluster_set: &mut ClusterSet,
    flags: &Flags,
) {
    for (row, requests) in outcome.rows.iter_mut().zip(requests) {
        let (Ok(samples), Some(fleet)) = (&mut row.samples, cluster_set.get(row.contender.kind))
        else {
            continue;
        };
        eprint!(".");
        match measure_long_enough(&outcome.case, row.contender, fleet, requests, flags) {
            Ok(sample) => samples.push(sample),
            Err(fault) => row.samples = Err(fault),
        }
    }
}

/// Performs a short run, and estimates from its speed how many requests a run of the desired length
/// needs.
fn warm_up(
    case: &Case,
    contender: ServerUnderTest,
    fleet: &mut Cluster,
    flags: &Flags,
) -> Result<u64, BenchError> {
    let parallel = case.connections * case.pipeline;
    let few = u64::try_from(parallel).context("connections")? * 10;
    let few = few.clamp(200, 10_000).min(flags.requests.unwrap_or(u64::MAX));
    let sample = measure(case, contender, fleet, few, flags)?;
    if case.work.compares_tls() {
        return Ok(flags.requests.unwrap_or(TLS_REQUESTS * (case.pipeline as u64).isqrt()));
    }
    let enough = (sample.ops_per_second * flags.seconds_per_run()).clamp(few as f64, REQUESTS_MAX);
    Ok(flags.requests.unwrap_or(enough as u64).min(large::requests_max(case.work, flags.keys)))
}

/// Discards a run that is shorter than `--seconds`, and increases `requests` for the next runs.
fn measure_long_enough(
    case: &Case,
    contender: ServerUnderTest,
    fleet: &mut Cluster,
    requests: &mut u64,
    flags: &Flags,
) -> Result<Sample, BenchError> {
    let Some(seconds) = flags.seconds else {
        return measure(case, contender, fleet, *requests, flags);
    };
    let requests_max = large::requests_max(case.work, flags.keys);
    for _ in 0..DURATION_ATTEMPTS {
        let sample = measure(case, contender, fleet, *requests, flags)?;
        let enough = sample.ops_per_second * f64::from(seconds);
        if *requests as f64 >= enough {
            return Ok(sample);
        }
        // A very short run can report an infinite rate, so the growth of each step is limited.
        let wanted = (enough * DURATION_MARGIN) as u64;
        *requests = wanted.min(*requests * 100).min(requests_max);
    }
    Err(BenchError::new(format!("no run lasted {seconds} s; reduce --seconds")))
}

fn measure(
    case: &Case,
    contender: ServerUnderTest,
    fleet: &mut Cluster,
    requests: u64,
    flags: &Flags,
) -> Result<Sample, BenchError> {
    let mut last = BenchError::new("the leader changed in every attempt");
    for _ in 0..ATTEMPTS {
        let asked = fleet.node_to(contender.ask)?;
        match attempt(case, fleet, asked, requests, flags) {
            Ok(sample) if fleet.node_to(contender.ask)? == asked => return Ok(sample),
            Ok(_) => {}
            Err(fault) => last = fault,
        }
    }
    Err(last)
}

fn attempt(
    case: &Case,
    fleet: &Cluster,
    asked: usize,
    requests: u64,
    flags: &Flags,
) -> Result<Sample, BenchError> {
    let pids: Vec<u32> = fleet.nodes.iter().map(|node| node.server.pid()).collect();
    let load = Load {
        work: case.work,
        port: fleet.nodes[asked].port,
        connections: case.connections,
        pipeline: case.pipeline,
        requests,
        keys: flags.keys,
        is_tls: fleet.kind.is_tls(),
    };
    large::fill(load.port, load.work, load.keys)?;
    let queue = jobs::Client::prepare(load)?;
    wait_until_idle(&pids)?;
    let counted_before = counters::read(fleet);
    pids.iter().copied().for_each(meter::reset_peak);
    let before = read_all(&pids)?;
    let seen = queue.map_or_else(|| drive(load, fleet), jobs::Client::run)?;
    thread::sleep(SETTLE);
    let after = read_all(&pids)?;
    let counted_after = counters::read(fleet);
    let used: Vec<f64> = after
        .iter()
        .zip(&before)
        .map(|(after, before)| after.since(before).as_secs_f64() * 1e6 / requests as f64)
        .collect();
    let peak: Result<Vec<u64>, BenchError> = pids.iter().copied().map(meter::peak_kib).collect();
    let batch = counted_before.zip(counted_after);
    Ok(Sample {
        ops_per_second: seen.ops_per_second,
        p50_ms: seen.p50_ms,
        p99_ms: seen.p99_ms,
        cpu_us: used.iter().sum(),
        asked_us: used[asked],
        peak_mib: peak?.iter().sum::<u64>() as f64 / 1024.0,
        batch: batch.and_then(|(before, after)| after.batch(&before, case.work, requests)),
    })
}

/// Waits until the servers are idle. Quorate frees deleted collections after replying, whereas
/// redis-server frees them before, so a run would otherwise pay for its preparation.
fn wait_until_idle(pids: &[u32]) -> Result<(), BenchError> {
    for _ in 0..IDLE_LOOKS_MAX {
        let before = read_all(pids)?;
        thread::sleep(IDLE_LOOK);
        let after = read_all(pids)?;
        let used = after.iter().zip(&before).map(|(after, before)| after.since(before));
        if used.sum::<Duration>() < IDLE_LOOK / 20 {
            break;
        }
    }
    Ok(())
}

fn read_all(pids: &[u32]) -> Result<Vec<meter::CpuSample>, BenchError> {
    pids.iter().copied().map(meter::read).collect()
}

fn drive(load: Load, fleet: &Cluster) -> Result<LoadResult, BenchError> {
    match (load.work, fleet.kind.dialect()) {
        (Workload::HttpPut | Workload::HttpGet, Some(dialect)) => http_load::run(load, dialect),
        (Workload::HttpPut | Workload::HttpGet, None) => Err(BenchError::new("speaks no HTTP")),
        (Workload::GetTls, _) => get_load::run(load),
        _ if fleet.kind == ServerKind::Valkey3Waitaof => resp_load::run_with_waitaof(load),
        _ => redis_benchmark::run(load),
    }
}
