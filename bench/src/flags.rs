//! Parses the command line of the main benchmark.

use std::path::PathBuf;
use std::str::FromStr;

use crate::fault::BenchError;

pub(crate) const HELP: &str = "\
Measures Quorate beside Redis, Valkey and etcd. See bench/README.md.

  --quick           about a minute: only the cases that have targets, one short run of each
  --only LIST       of set,get,types,tls,http,etcd (the default; http is Quorate alone, etcd is both) and memory,peers,jobs
  --cases LIST      only cases whose name contains one of these, and only three nodes beside their baseline
  --before PATH     an older binary, whose three nodes take turns with the others
  --requests N      per run (default: as many as take 3 s, with --quick 1 s)
  --seconds N       the minimum duration of a run; a shorter run is repeated with more requests
  --secret          every Quorate cluster uses a cluster secret, as in production
  --runs K          of each, of which the median counts (default 3, with --quick 1)
  --keys N          distinct keys (default 100000)
  --quorate PATH    the binary (default: ../target/dist/quorate, after building it)
  --dir PATH        where data goes: on a disk, not in memory (default: the system's temporary directory)
  --check           exit with 1 when a target is missed

  engines           the memory engine and the disk engine instead; engines --help says how
  import            quorate import beside redis-server loading a file; import --help says how
  life              both engines under a steady mix of commands; life --help says how
  remote            clusters that you run on other machines; remote --help says how
  shards            nodes with 1 to 8 shards and without; shards --help says how
  threads           nodes with and without --io-threads; threads --help says how
  versioned         three nodes beside three of etcd, over gRPC; versioned --help says how";

#[derive(Debug)]
pub(crate) enum Action {
    Help,
    Run(Flags),
}

#[derive(Debug)]
pub(crate) struct Flags {
    pub(crate) quick: bool,
    pub(crate) check: bool,
    pub(crate) set: bool,
    pub(crate) get: bool,
    /// Measures hashes, sorted sets and scripts.
    pub(crate) types: bool,
    /// Compares clients with and without TLS.
    pub(crate) tls: bool,
    /// Measures Quorate over HTTP.
    pub(crate) http: bool,
    /// Measures etcd over HTTP, for comparison with Quorate.
    pub(crate) etcd: bool,
    /// Measures bytes per key and per element.
    pub(crate) memory: bool,
    /// Measures Redis and Valkey with replicas, and Quorate with latency between its members.
    pub(crate) peers: bool,
    /// Measures a job queue on the same servers as `peers`.
    pub(crate) jobs: bool,
    /// If not empty, only cases whose names contain one of these strings run.
    pub(crate) cases: Vec<String>,
    pub(crate) before: Option<PathBuf>,
    pub(crate) requests: Option<u64>,
    /// The minimum duration of a run.
    pub(crate) seconds: Option<u32>,
    /// Whether every Quorate cluster uses a cluster secret.
    pub(crate) secret: bool,
    runs: Option<usize>,
    pub(crate) keys: u64,
    pub(crate) quorate: Option<PathBuf>,
    pub(crate) dir: Option<PathBuf>,
}

impl Flags {
    pub(crate) fn runs(&self) -> usize {
        self.runs.unwrap_or(if self.quick { 1 } else { 3 })
    }

    pub(crate) fn seconds_per_run(&self) -> f64 {
        if self.quick { 1.0 } else { 3.0 }
    }
}

pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Action, BenchError> {
    let mut flags = Flags {
        quick: false,
        check: false,
        set: true,
        get: true,
        types: true,
        tls: true,
        http: true,
        etcd: true,
        memory: false,
        peers: false,
        jobs: false,
        cases: Vec::new(),
        before: None,
        requests: None,
        seconds: None,
        secret: false,
        runs: None,
        keys: 100_000,
        quorate: None,
        dir: None,
    };
    while let Some(arg) = args.next() {
        let mut value =
            || args.next().ok_or_else(|| BenchError::new(format!("{arg} needs a value")));
        match arg.as_str() {
            "--help" | "-h" => return Ok(Action::Help),
            "--quick" => flags.quick = true,
            "--check" => flags.check = true,
            "--only" => only(&mut flags, &value()?)?,
            "--requests" => flags.requests = Some(positive("--requests", &value()?)?),
            "--seconds" => flags.seconds = Some(positive("--seconds", &value()?)?),
            "--secret" => flags.secret = true,
            "--runs" => flags.runs = Some(positive("--runs", &value()?)?),
            "--keys" => flags.keys = positive("--keys", &value()?)?,
            "--quorate" => flags.quorate = Some(value()?.into()),
            "--before" => flags.before = Some(value()?.into()),
            "--cases" => flags.cases = value()?.split(',').map(str::to_owned).collect(),
            "--dir" => flags.dir = Some(value()?.into()),
            _ => return Err(BenchError::new(format!("unknown argument {arg}\n\n{HELP}"))),
        }
    }
    Ok(Action::Run(flags))
}

fn only(flags: &mut Flags, list: &str) -> Result<(), BenchError> {
    (flags.set, flags.get, flags.types) = (false, false, false);
    (flags.tls, flags.http, flags.etcd) = (false, false, false);
    for word in list.split(',') {
        match word {
            "set" => flags.set = true,
            "get" => flags.get = true,
            "types" => flags.types = true,
            "tls" => flags.tls = true,
            "http" => flags.http = true,
            "memory" => flags.memory = true,
            "peers" => flags.peers = true,
            "jobs" => flags.jobs = true,
            "etcd" => flags.etcd = true,
            _ => {
                return Err(BenchError::new(format!(
                    "--only {word}: of set, get, types, tls, http, etcd, memory, peers, jobs"
                )));
            }
        }
    }
    Ok(())
}

fn positive<T: FromStr + PartialOrd + From<u8>>(flag: &str, text: &str) -> Result<T, BenchError> {
    let number = text.parse().ok().filter(|number| *number >= T::from(1));
    number.ok_or_else(|| BenchError::new(format!("{flag} {text}: not a number from 1 on")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(line: &str) -> Result<Action, BenchError> {
        parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn the_quick_flag_makes_one_run_unless_the_runs_flag_is_given() {
        let Ok(Action::Run(quick)) = of("--quick") else { panic!("refused") };
        assert_eq!(quick.runs(), 1);
        let Ok(Action::Run(quick)) = of("--quick --runs 5 --only get,etcd") else {
            panic!("refused")
        };
        assert_eq!((quick.runs(), quick.set, quick.get), (5, false, true));
        assert_eq!((quick.http, quick.etcd), (false, true));
    }

    #[test]
    fn invalid_flags_are_rejected() {
        for line in ["--runs 0", "--seconds 0", "--runs", "--requests x", "--only put", "--fast"] {
            assert!(of(line).is_err(), "{line}");
        }
    }
}
