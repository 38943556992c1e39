//! Generates HTTP load. Each connection has its own thread and sends one request at a time.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use crate::fault::{BenchError, Context};
use crate::fleet::HttpDialect;
use crate::http::Connection;
use crate::random::Random;
use crate::redis_benchmark::{Load, LoadResult};
use crate::resp::VALUE_BYTES;

/// The stack size of each connection's thread. The default would be 2 MiB for each of 200 threads.
const STACK_BYTES: usize = 128 * 1024;

pub(crate) fn run(load: Load, dialect: HttpDialect) -> Result<LoadResult, BenchError> {
    let connections: io::Result<Vec<Connection>> =
        (0..load.connections).map(|_| Connection::open(load.port)).collect();
    let connections = connections.context("HTTP load: connect")?;
    let count = u64::try_from(load.connections).context("connections")?;
    let start = Instant::now();
    let results = thread::scope(|scope| -> Result<Vec<_>, BenchError> {
        let mut handles = Vec::new();
        for (number, connection) in (0..).zip(connections) {
            // If the requests can't be divided evenly, the first connections send one more.
            let requests = load.requests / count + u64::from(number < load.requests % count);
            let work = move || ask(connection, load, dialect, requests, number);
            let builder = thread::Builder::new().stack_size(STACK_BYTES);
            handles.push(builder.spawn_scoped(scope, work).context("start a thread")?);
        }
        Ok(handles.into_iter().map(thread::ScopedJoinHandle::join).collect())
    })?;
    let wall = start.elapsed();
    let mut latencies = Vec::new();
    for result in results {
        let result = result.map_err(|_| BenchError::new("a load thread panicked"))?;
        latencies.extend(result.context("HTTP load")?);
    }
    Ok(LoadResult::of(load.requests, wall, latencies))
}

fn ask(
    mut connection: Connection,
    load: Load,
    dialect: HttpDialect,
    requests: u64,
    seed: u64,
) -> io::Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    let mut random = Random::new(seed);
    let value = "x".repeat(VALUE_BYTES);
    for _ in 0..requests {
        let key = crate::resp::key(random.below(load.keys));
        let request = if load.work.writes() {
            dialect.put(load.port, &key, &value)
        } else {
            dialect.get(load.port, &key)
        };
        let start = Instant::now();
        let answer = connection.call(request.as_bytes())?;
        latencies.push(start.elapsed());
        let complete = load.work.writes() || answer.body.len() >= VALUE_BYTES;
        if !(200..300).contains(&answer.status) || !complete {
            let body = String::from_utf8_lossy(answer.body);
            return Err(io::Error::other(format!("status {}: {body}", answer.status)));
        }
    }
    Ok(latencies)
}
