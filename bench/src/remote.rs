//! Runs the `remote` benchmark, which compares clusters that the user runs on other machines.
//!
//! Invariant: every command that writes names one key with this run's random prefix.

mod cluster;
mod failover;
mod options;

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use tokio::runtime::Runtime;

use crate::fault::{BenchError, Context};
use crate::redis_benchmark::LoadResult;
use crate::resp_load::{self, Request, RunLimit};
use crate::sample::median;
use cluster::Cluster;
use options::{HELP, Options};

/// After a failover, some nodes or shards can need a few more seconds to find their new leader.
const CLEANUP_RETRIES: usize = 5;
const CLEANUP_DELAY: Duration = Duration::from_secs(1);

struct RemoteBench {
    options: Options,
    runtime: Runtime,
    keys: Vec<String>,
}

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), BenchError> {
    let Some(options) = Options::parse(args)? else {
        println!("{HELP}");
        return Ok(());
    };
    let prefix = format!("quorate-bench:{:016x}:", RandomState::new().hash_one(()));
    let keys = Vec::from_iter((0..options.keys).map(|number| format!("{prefix}{number}")));
    let runtime = resp_load::runtime()?;
    for cluster in &options.clusters {
        runtime.block_on(cluster.check()).context(&cluster.name)?;
        runtime.block_on(cluster.locate(&keys)).context(&cluster.name)?;
    }
    eprintln!("writing {} keys with the prefix {prefix}", keys.len());
    let comparison = RemoteBench { options, runtime, keys };
    let mut results = vec![comparison.rates().and_then(|()| comparison.failovers())];
    for cluster in &comparison.options.clusters {
        let advice = format!("{}: the cleanup failed, so delete {prefix}* yourself", cluster.name);
        results.push(comparison.clean(cluster).context(advice));
    }
    let faults =
        Vec::from_iter(results.into_iter().filter_map(Result::err).map(|it| it.to_string()));
    if faults.is_empty() { Ok(()) } else { Err(BenchError::new(faults.join("\n"))) }
}

impl RemoteBench {
    fn rates(&self) -> Result<(), BenchError> {
        let Options { connections, threads, duration, .. } = self.options;
        for cluster in &self.options.clusters {
            let set = Request::set(cluster.waitaof);
            self.runtime.block_on(cluster.send_to_all(&set, &self.keys)).context(&cluster.name)?;
        }
        println!("| case | cluster | ops/s | p50 ms | p99 ms |");
        println!("| --- | --- | ---: | ---: | ---: |");
        for (connections, pipeline) in [(1, 1), (connections, 1), (connections, 16)] {
            let run = RunLimit { connections, pipeline, threads, requests: u64::MAX, duration };
            self.case("SET", run, |cluster| Request::set(cluster.waitaof))?;
            self.case("GET", run, |_| Request::on_key("GET"))?;
        }
        Ok(())
    }

    /// Alternates between the clusters, so that background load affects all of them.
    fn case(
        &self,
        command: &str,
        run: RunLimit,
        request: fn(&Cluster) -> Request,
    ) -> Result<(), BenchError> {
        let case = format!("{command} {}x{}", run.connections, run.pipeline);
        let mut rows = Vec::from_iter(self.options.clusters.iter().map(|it| (it, Vec::new())));
        for _ in 0..self.options.runs {
            for (cluster, samples) in &mut rows {
                let tried = format!("{}, {case}", cluster.name);
                let partitions =
                    self.runtime.block_on(cluster.locate(&self.keys)).context(&tried)?;
                let seen = run.measure(&request(cluster), &partitions, &cluster.credentials);
                samples.push(seen.context(tried)?);
            }
        }
        for (cluster, samples) in rows {
            let of = |field: fn(&LoadResult) -> f64| {
                median(samples.iter().map(field)).unwrap_or_default()
            };
            let (rate, p50, p99) =
                (of(|it| it.ops_per_second), of(|it| it.p50_ms), of(|it| it.p99_ms));
            println!("| {case} | {} | {rate:.0} | {p50:.2} | {p99:.2} |", cluster.name);
        }
        Ok(())
    }

    fn failovers(&self) -> Result<(), BenchError> {
        for cluster in &self.options.clusters {
            let Some(kill) = &cluster.kill else { continue };
            let failover =
                failover::measure(cluster, kill, &self.keys, self.options.failover_timeout);
            let (victim, pause) = self.runtime.block_on(failover).context(&cluster.name)?;
            let (name, pause_ms) = (&cluster.name, pause.as_millis());
            println!("\n{name}: writes paused for {pause_ms} ms when {victim} was killed");
        }
        Ok(())
    }

    fn clean(&self, cluster: &Cluster) -> Result<(), BenchError> {
        let request = Request::on_key("DEL");
        let delete = || self.runtime.block_on(cluster.send_to_all(&request, &self.keys));
        for _ in 0..CLEANUP_RETRIES {
            if delete().is_ok() {
                return Ok(());
            }
            std::thread::sleep(CLEANUP_DELAY);
        }
        delete()
    }
}
