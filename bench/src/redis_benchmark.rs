//! Runs redis-benchmark and parses its CSV output.

use std::process::{Command, Stdio};
use std::time::Duration;

use crate::case::Workload;
use crate::fault::{BenchError, Context};
use crate::fleet::quorate::CA;
use crate::large::ELEMENTS;
use crate::resp::VALUE_BYTES;

/// The results of a load generator.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct LoadResult {
    pub(crate) ops_per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
}

impl LoadResult {
    /// Computes the results for `requests` that took `wall` in total.
    pub(crate) fn of(requests: u64, wall: Duration, mut latencies: Vec<Duration>) -> Self {
        latencies.sort_unstable();
        let percentile = |percent: usize| {
            let latency = latencies.get(latencies.len() * percent / 100);
            latency.map_or(0.0, |it| it.as_secs_f64() * 1e3)
        };
        let ops_per_second = requests as f64 / wall.as_secs_f64();
        Self { ops_per_second, p50_ms: percentile(50), p99_ms: percentile(99) }
    }
}

/// One load on one port.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    pub(crate) work: Workload,
    pub(crate) port: u16,
    pub(crate) connections: usize,
    pub(crate) pipeline: usize,
    pub(crate) requests: u64,
    pub(crate) keys: u64,
    pub(crate) is_tls: bool,
}

/// A script that allows this many requests per minute.
const LIMITER: &str = "local count = redis.call('INCR', KEYS[1]) \
                       if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[2]) end \
                       return count <= tonumber(ARGV[1]) and 1 or 0";

/// redis-benchmark replaces this text with a random number below the number of keys.
pub(crate) const RANDOM: &str = "__rand_int__";

/// The command for redis-benchmark.
pub(crate) fn command(load: Load) -> Result<Vec<String>, BenchError> {
    let line = match load.work {
        Workload::Set => return Ok(vec!["-t".to_owned(), "set".to_owned()]),
        Workload::Hset => format!("HSET hash:{RANDOM} field value"),
        Workload::HsetLarge => format!("HSET hash:large element:{RANDOM} value"),
        // With an unchanged score, the command would change nothing, and redis-server would not
        // write or sync.
        Workload::Zadd => format!("ZADD small:{RANDOM} {RANDOM} member"),
        Workload::ZaddLarge => format!("ZADD sorted:large {RANDOM} element:{RANDOM}"),
        Workload::Zincrby => format!("ZINCRBY large 1 member:{RANDOM}"),
        Workload::Lpush => "LPUSH list:large element".to_owned(),
        Workload::Rpop => "RPOP list:large".to_owned(),
        Workload::Lrange => format!("LRANGE list:large {} {}", ELEMENTS / 2, ELEMENTS / 2 + 99),
        Workload::Sadd => format!("SADD set:large {RANDOM}:{RANDOM}"),
        Workload::Spop => "SPOP set:large".to_owned(),
        Workload::Xadd => "XADD stream:large * field value".to_owned(),
        Workload::Xreadgroup => {
            "XREADGROUP GROUP group one COUNT 1 STREAMS stream:large >".to_owned()
        }
        Workload::LpushSmall => format!("LPUSH few:{RANDOM} element"),
        Workload::RpopSmall => format!("RPOP few:{RANDOM}"),
        Workload::SaddSmall => format!("SADD few:{RANDOM} {RANDOM}:{RANDOM}"),
        Workload::SpopSmall => format!("SPOP few:{RANDOM}"),
        Workload::XreadgroupSmall => {
            format!("XREADGROUP GROUP group one COUNT 1 STREAMS few:{RANDOM} >")
        }
        Workload::XaddSmall => format!("XADD few:{RANDOM} * field value"),
        Workload::Limit => {
            format!("EVALSHA {} 1 limit:{RANDOM} 100 60000", load_script(load.port)?)
        }
        Workload::Jobs | Workload::Backlog => {
            return Err(BenchError::new("redis-benchmark runs no job queue"));
        }
        Workload::Get
        | Workload::GetTls
        | Workload::GetOpenssl
        | Workload::HttpPut
        | Workload::HttpGet => {
            return Ok(vec!["-t".to_owned(), "get".to_owned()]);
        }
    };
    Ok(line.split(' ').map(str::to_owned).collect())
}

/// Loads the limiter's script into the server, and returns its SHA-1.
fn load_script(port: u16) -> Result<String, BenchError> {
    let port = port.to_string();
    let output = Command::new("redis-cli")
        .args(["-h", "127.0.0.1", "-p", &port, "SCRIPT", "LOAD", LIMITER])
        .output()
        .context("run redis-cli")?;
    let name = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    let is_name = name.len() == 40 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_name { Ok(name) } else { Err(BenchError::new(format!("SCRIPT LOAD: {name}"))) }
}

pub(crate) fn run(load: Load) -> Result<LoadResult, BenchError> {
    let command = command(load)?;
    let numbers = if matches!(load.work, Workload::HsetLarge | Workload::ZaddLarge) {
        ELEMENTS
    } else {
        load.keys
    };
    let output = Command::new("redis-benchmark")
        .args(["-h", "127.0.0.1", "--csv"])
        .args(["-p".to_owned(), load.port.to_string()])
        .args(["-d".to_owned(), VALUE_BYTES.to_string()])
        .args(["-r".to_owned(), numbers.to_string()])
        .args(["-n".to_owned(), load.requests.to_string()])
        .args(["-c".to_owned(), load.connections.to_string()])
        .args(["-P".to_owned(), load.pipeline.to_string()])
        .args(if load.is_tls { &["--tls", "--cacert", CA][..] } else { &[] })
        .args(command)
        .stdin(Stdio::null())
        .output()
        .context("run redis-benchmark")?;
    // redis-benchmark counts error replies like any other, but warns on stderr. So a run with any
    // output there is invalid.
    let said = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() || !said.trim().is_empty() {
        return Err(BenchError::new(format!(
            "redis-benchmark: {}: {}",
            output.status,
            said.trim()
        )));
    }
    let csv = String::from_utf8_lossy(&output.stdout);
    parse(&csv).ok_or_else(|| BenchError::new(format!("strange output of redis-benchmark: {csv}")))
}

/// Finds the columns by their names in the first line.
fn parse(csv: &str) -> Option<LoadResult> {
    let mut lines = csv.lines().filter(|line| line.starts_with('"'));
    let unquoted = |line: &str| -> Vec<String> {
        line.split(',').map(|field| field.trim_matches('"').to_owned()).collect()
    };
    let names = unquoted(lines.next()?);
    let values = unquoted(lines.next()?);
    let field = |name: &str| -> Option<f64> {
        let at = names.iter().position(|it| it == name)?;
        values.get(at)?.parse().ok()
    };
    Some(LoadResult {
        ops_per_second: field("rps")?,
        p50_ms: field("p50_latency_ms")?,
        p99_ms: field("p99_latency_ms")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_is_read_by_column_names() {
        let csv = "\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\",\"p50_latency_ms\",\"p95_latency_ms\",\"p99_latency_ms\",\"max_latency_ms\"\n\"SET\",\"71428.57\",\"0.356\",\"0.096\",\"0.335\",\"0.551\",\"0.903\",\"1.119\"\n";
        let seen = LoadResult { ops_per_second: 71428.57, p50_ms: 0.335, p99_ms: 0.903 };
        assert_eq!(parse(csv), Some(seen));
        assert_eq!(parse("WARNING: nothing\n"), None);
    }
}
