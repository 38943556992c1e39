//! `threads`: what `--io-threads` takes off the leader's loop, and what it adds in total.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use crate::case::Work;
use crate::fault::{Context, Fault};
use crate::fleet::{Node, quorate};
use crate::place::Place;
use crate::redis_benchmark::{self, Load};
use crate::sample::median;
use crate::{meter, resp};

const HELP: &str = "\
Sends SET at 50x1 to three nodes with an I/O thread each, and to three without, in turns.

  --requests N     per run (default 100000)
  --runs K         pairs of runs (default 5)
  --quorate PATH   the binary (default: target/dist/quorate of this checkout)
  --dir PATH       where data goes: on a disk (default: the system's temporary directory)";

/// The loop may take so much of the CPU that it takes without the thread.
const TARGET: f64 = 0.65;
const NAMES: [&str; 4] =
    ["CPU us of the leader's loop", "CPU us of the leader", "CPU us of all three", "per second"];

struct Options {
    requests: u64,
    runs: u32,
    quorate: PathBuf,
    dir: Option<PathBuf>,
}

/// `None`: the user wants help.
fn parse(mut args: impl Iterator<Item = String>) -> Result<Option<Options>, Fault> {
    let quorate = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/dist/quorate");
    let mut options = Options { requests: 100_000, runs: 5, quorate, dir: None };
    while let Some(flag) = args.next() {
        if flag == "--help" {
            return Ok(None);
        }
        let value =
            args.next().ok_or_else(|| Fault::new(format!("{flag} needs a value\n{HELP}")))?;
        let both = format!("{flag} {value}");
        match flag.as_str() {
            "--requests" => options.requests = value.parse().context(both)?,
            "--runs" => options.runs = value.parse::<NonZeroU32>().context(both)?.get(),
            "--quorate" => options.quorate = std::fs::canonicalize(value).context(both)?,
            "--dir" => options.dir = Some(value.into()),
            _ => return Err(Fault::new(format!("unknown argument {both}\n{HELP}"))),
        }
    }
    Ok(Some(options))
}

fn leader(nodes: &[Node]) -> Result<&Node, Fault> {
    nodes.iter().find(|node| quorate::is_leader(node.port)).ok_or_else(|| Fault::new("no leader"))
}

/// The figures of one run, in the order of [`NAMES`].
fn measure(nodes: &[Node], requests: u64) -> Result<[f64; 4], Fault> {
    let Node { server, port } = leader(nodes)?;
    let (work, port, keys) = (Work::Set, *port, requests);
    let pids = nodes.iter().map(|node| node.server.pid());
    let before = pids.clone().map(meter::read).collect::<Result<Vec<_>, _>>()?;
    let load = Load { work, port, connections: 50, pipeline: 1, requests, keys, is_tls: false };
    let seen = redis_benchmark::run(load)?;
    let (mut of_loop, mut of_leader, mut of_all) = Default::default();
    for (pid, before) in pids.zip(before) {
        let after = meter::read(pid)?;
        of_all = after.since(&before).saturating_add(of_all);
        if pid == server.pid() {
            (of_loop, of_leader) = (after.of_main_thread_since(&before, pid), after.since(&before));
        }
    }
    let [of_loop, of_leader, of_all] =
        [of_loop, of_leader, of_all].map(|cpu| cpu.as_secs_f64() * 1e6 / requests as f64);
    Ok([of_loop, of_leader, of_all, seen.ops_per_second])
}

pub(crate) fn run(args: impl Iterator<Item = String>) -> Result<(), Fault> {
    let Some(options) = parse(args)? else {
        println!("{HELP}");
        return Ok(());
    };
    let place = Place::new(options.dir.as_deref())?;
    let start = |threads: &str| -> Result<Vec<Node>, Fault> {
        let flags = ["--io-threads", threads].map(str::to_owned);
        let nodes =
            quorate::start_with(&options.quorate, &place.subdirectory(threads)?, 3, &flags)?;
        resp::fill(leader(&nodes)?.port, options.requests)?;
        Ok(nodes)
    };
    let (without, with) = (start("0")?, start("1")?);
    let mut figures = NAMES.map(|_| Vec::new());
    for _ in 0..options.runs {
        let pairs =
            measure(&without, options.requests)?.into_iter().zip(measure(&with, options.requests)?);
        figures.iter_mut().zip(pairs).for_each(|(all, pair)| all.push(pair));
    }
    println!("| SET 50x1 | without | with one | ratio |\n| --- | ---: | ---: | ---: |");
    let ratio = |pairs: &[(f64, f64)]| {
        median(pairs.iter().map(|(without, with)| with / without)).unwrap_or_default()
    };
    for (name, pairs) in NAMES.iter().zip(&figures) {
        let (without, with): (Vec<_>, Vec<_>) = pairs.iter().copied().unzip();
        let [without, with] = [without, with].map(|all| median(all).unwrap_or_default());
        println!("| {name} | {without:.1} | {with:.1} | {:.2} |", ratio(pairs));
    }
    let [of_loop, ..] = &figures;
    println!(
        "\ntarget for the loop {TARGET}: {}",
        if ratio(of_loop) <= TARGET { "met" } else { "missed" }
    );
    Ok(())
}
