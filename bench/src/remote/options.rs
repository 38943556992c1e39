//! Parses the command-line options of the `remote` benchmark.

use std::time::Duration;

use super::cluster::Cluster;
use crate::fault::{BenchError, Context};
use crate::resp_load::{self, connection::Credentials};

pub(super) const HELP: &str = "\
Compares running Quorate, Valkey or Redis clusters: request rate, latency and the failover pause.
Writes only keys with a new random prefix, and deletes those keys at the end.

  --cluster NAME=HOST:PORT,...  a cluster with all its nodes; repeat the flag for each cluster

These flags apply to the preceding --cluster:
  --password-file FILE  a file that contains the password
  --user NAME           the user of that password (default: default)
  --waitaof N           writes wait until the primary and N replicas have fsynced them
  --kill COMMAND        a shell command that kills the node at $NODE_HOST and $NODE_PORT;
                        the node is not restarted (default: no failover is measured)

These flags apply to all clusters:
  --connections N       connections of the concurrent cases (default: 50)
  --threads N           threads of the load generator (default: one per core)
  --keys N              distinct keys (default: 100000)
  --seconds N           the duration of a run (default: 5)
  --runs N              runs per case and cluster; the median is reported (default: 3)
  --failover-seconds N  how long to wait for a failover (default: 120)";

pub(super) struct Options {
    pub(super) clusters: Vec<Cluster>,
    pub(super) connections: usize,
    pub(super) threads: usize,
    pub(super) keys: u32,
    pub(super) duration: Duration,
    pub(super) runs: u32,
    pub(super) failover_timeout: Duration,
}

impl Options {
    /// Returns `None` if only the help was requested.
    pub(super) fn parse(
        mut args: impl Iterator<Item = String>,
    ) -> Result<Option<Self>, BenchError> {
        let mut options = Self {
            clusters: Vec::new(),
            connections: 50,
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            keys: 100_000,
            duration: Duration::from_secs(5),
            runs: 3,
            failover_timeout: Duration::from_secs(120),
        };
        while let Some(flag) = args.next() {
            if flag == "--help" {
                return Ok(None);
            }
            let value = args
                .next()
                .ok_or_else(|| BenchError::new(format!("{flag} needs a value\n{HELP}")))?;
            options.set(&flag, value).context(flag)?;
        }
        if options.clusters.is_empty() {
            return Err(BenchError::new(format!("specify at least one --cluster\n{HELP}")));
        }
        for Cluster { name, credentials, .. } in &options.clusters {
            if credentials.user.is_some() && credentials.password.is_none() {
                return Err(BenchError::new(format!("{name}: --user requires --password-file")));
            }
        }
        Ok(Some(options))
    }

    fn set(&mut self, flag: &str, value: String) -> Result<(), BenchError> {
        let number = |max: u32| match value.parse() {
            Ok(number) if (1..=max).contains(&number) => Ok(number),
            _ => Err(BenchError::new(format!("{value:?} is not a number from 1 to {max}"))),
        };
        let last = self.clusters.last_mut();
        let last = last.ok_or_else(|| BenchError::new("put this flag after its --cluster"));
        match flag {
            "--cluster" => self.clusters.push(cluster(&value)?),
            "--password-file" => {
                let text = std::fs::read_to_string(&value).context(&value)?;
                last?.credentials.password = Some(text.trim_end_matches(['\r', '\n']).to_owned());
            }
            "--user" => last?.credentials.user = Some(value),
            "--waitaof" => last?.waitaof = Some(number(100)?),
            "--kill" => last?.kill = Some(value),
            "--connections" => self.connections = number(10_000)? as usize,
            "--threads" => self.threads = number(1_000)? as usize,
            "--keys" => self.keys = number(10_000_000)?,
            "--seconds" => self.duration = Duration::from_secs(number(60)?.into()),
            "--runs" => self.runs = number(1_000)?,
            "--failover-seconds" => {
                self.failover_timeout = Duration::from_secs(number(3_600)?.into())
            }
            _ => return Err(BenchError::new(format!("unknown argument\n{HELP}"))),
        }
        Ok(())
    }
}

fn cluster(value: &str) -> Result<Cluster, BenchError> {
    let Some((name, addresses)) = value.split_once('=') else {
        return Err(BenchError::new(format!("{value:?} has no name: write NAME=HOST:PORT,...")));
    };
    Ok(Cluster {
        name: name.escape_debug().to_string(),
        nodes: addresses.split(',').map(resp_load::resolve).collect::<Result<_, _>>()?,
        credentials: Credentials::default(),
        waitaof: None,
        kill: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_options_are_refused_with_advice() {
        for (line, advice) in [
            ("", "at least one --cluster"),
            ("--kill true", "after its --cluster"),
            ("--cluster 127.0.0.1:1", "has no name"),
            ("--cluster a=127.0.0.1", "as HOST:PORT"),
            ("--cluster a=127.0.0.1:1 --user b", "requires --password-file"),
            ("--keys 0", "from 1 to"),
        ] {
            let fault = Options::parse(line.split_whitespace().map(str::to_owned)).err().unwrap();
            assert!(fault.to_string().contains(advice), "{line}: {fault}");
        }
    }
}
