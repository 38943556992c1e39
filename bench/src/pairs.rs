//! Measures the cost of one setting by sending SET load alternately to two three-node clusters that
//! differ only in that setting.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use crate::case::Workload;
use crate::fault::{BenchError, Context};
use crate::fleet::{Node, quorate};
use crate::redis_benchmark::{self, Load};
use crate::sample::median;
use crate::{meter, resp};

const FLAGS: &str = "  --requests N     per run (default 100000)
  --runs K         pairs of runs (default 5)
  --quorate PATH   the binary (default: target/dist/quorate of this checkout)
  --dir PATH       where data goes: on a disk (default: the system's temporary directory)";

const NAMES: [&str; 4] =
    ["CPU us of the leader's loop", "CPU us of the leader", "CPU us of all three", "per second"];

pub(crate) struct Options {
    pub(crate) requests: u64,
    pub(crate) runs: u32,
    quorate: PathBuf,
    pub(crate) dir: Option<PathBuf>,
}

/// Parses the options. For `--help`, prints `about` and the flags, and returns `None`.
pub(crate) fn parse(
    about: &str,
    mut args: impl Iterator<Item = String>,
) -> Result<Option<Options>, BenchError> {
    let quorate = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/dist/quorate");
    let mut options = Options { requests: 100_000, runs: 5, quorate, dir: None };
    while let Some(flag) = args.next() {
        if flag == "--help" {
            println!("{about}\n\n{FLAGS}");
            return Ok(None);
        }
        let value =
            args.next().ok_or_else(|| BenchError::new(format!("{flag} needs a value\n{FLAGS}")))?;
        let both = format!("{flag} {value}");
        match flag.as_str() {
            "--requests" => options.requests = value.parse().context(both)?,
            "--runs" => options.runs = value.parse::<NonZeroU32>().context(both)?.get(),
            "--quorate" => options.quorate = std::fs::canonicalize(value).context(both)?,
            "--dir" => options.dir = Some(value.into()),
            _ => return Err(BenchError::new(format!("unknown argument {both}\n{FLAGS}"))),
        }
    }
    Ok(Some(options))
}

/// The load that both clusters receive.
#[derive(Clone, Copy)]
pub(crate) struct Case<'a> {
    pub(crate) requests: u64,
    pub(crate) pipeline: usize,
    /// Waits for background work that the load has caused, whose CPU time also counts.
    pub(crate) after: &'a dyn Fn(&[Node]) -> Result<(), BenchError>,
}

pub(crate) fn leader(nodes: &[Node]) -> Result<&Node, BenchError> {
    nodes
        .iter()
        .find(|node| quorate::is_leader(node.port))
        .ok_or_else(|| BenchError::new("no leader"))
}

impl Options {
    /// Returns the measurements of one run, in the order of [`NAMES`].
    fn measure(
        &self,
        nodes: &[Node],
        Case { requests, pipeline, after }: Case<'_>,
    ) -> Result<[f64; 4], BenchError> {
        let Node { server, port } = leader(nodes)?;
        let (work, port, keys) = (Workload::Set, *port, self.requests);
        let pids = nodes.iter().map(|node| node.server.pid());
        let before = pids.clone().map(meter::read).collect::<Result<Vec<_>, _>>()?;
        let load = Load { work, port, connections: 50, pipeline, requests, keys, is_tls: false };
        let seen = redis_benchmark::run(load)?;
        after(nodes)?;
        let (mut of_loop, mut of_leader, mut of_all) = Default::default();
        for (pid, before) in pids.zip(before) {
            let after = meter::read(pid)?;
            of_all = after.since(&before).saturating_add(of_all);
            if pid == server.pid() {
                (of_loop, of_leader) =
                    (after.of_main_thread_since(&before, pid), after.since(&before));
            }
        }
        let [of_loop, of_leader, of_all] =
            [of_loop, of_leader, of_all].map(|cpu| cpu.as_secs_f64() * 1e6 / requests as f64);
        Ok([of_loop, of_leader, of_all, seen.ops_per_second])
    }

    /// Starts three nodes with `flags` in `dir`, and writes the initial keys.
    pub(crate) fn start(&self, dir: &Path, flags: &[&str]) -> Result<Vec<Node>, BenchError> {
        let flags = Vec::from_iter(flags.iter().map(|&flag| flag.to_owned()));
        let nodes = quorate::start_with(&self.quorate, dir, 3, &flags)?;
        resp::fill(leader(&nodes)?.port, self.requests)?;
        Ok(nodes)
    }

    /// Prints the medians, and returns the ratios in the order of [`NAMES`].
    pub(crate) fn compare(
        &self,
        [without, with]: [&[Node]; 2],
        case: Case<'_>,
    ) -> Result<[f64; 4], BenchError> {
        let mut figures = NAMES.map(|_| Vec::new());
        for _ in 0..self.runs {
            let pairs = self.measure(without, case)?.into_iter().zip(self.measure(with, case)?);
            figures.iter_mut().zip(pairs).for_each(|(all, pair)| all.push(pair));
        }
        println!("| SET 50x{} | without | with one | ratio |", case.pipeline);
        println!("| --- | ---: | ---: | ---: |");
        let ratio = |pairs: &Vec<(f64, f64)>| {
            median(pairs.iter().map(|(without, with)| with / without)).unwrap_or_default()
        };
        for (name, pairs) in NAMES.iter().zip(&figures) {
            let (without, with): (Vec<_>, Vec<_>) = pairs.iter().copied().unzip();
            let [without, with] = [without, with].map(|all| median(all).unwrap_or_default());
            println!("| {name} | {without:.2} | {with:.2} | {:.3} |", ratio(pairs));
        }
        Ok(figures.each_ref().map(ratio))
    }
}

/// Prints whether `ratio` is within `target`.
pub(crate) fn judge(what: &str, ratio: f64, target: f64) {
    println!("\ntarget for {what} {target}: {}", if ratio <= target { "met" } else { "missed" });
}
