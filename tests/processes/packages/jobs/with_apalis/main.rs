//! Runs a producer or a worker of the apalis job queue for the compatibility tests. apalis is
//! configured to requeue the jobs of a worker that misses five heartbeats.

use std::fs::File;
use std::io::{self, Write};
use std::time::{Duration, UNIX_EPOCH};
use std::{env, process};

use apalis::prelude::*;
use apalis_redis::{Config, RedisStorage};
use redis::aio::ConnectionManagerConfig;

/// Appends a line to the record with a single write, so that lines from different programs never
/// interleave.
fn note(record: &str, line: &str) -> io::Result<()> {
    let line = line.replace('\n', " ") + "\n";
    File::options().append(true).create(true).open(record)?.write_all(line.as_bytes())
}

async fn job(number: u64, record: Data<String>) -> Result<(), BoxDynError> {
    Ok(note(&record, &format!("done {number}"))?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxDynError> {
    let arguments: Vec<String> = env::args().collect();
    let [_, role, addr, record] = &arguments[..] else {
        return Err("usage: with_apalis produce|work ADDR RECORD".into());
    };
    // The default of half a second is shorter than an election, and a timeout ends the worker.
    let patient =
        ConnectionManagerConfig::new().set_response_timeout(Some(Duration::from_secs(10)));
    let client = redis::Client::open(format!("redis://{addr}/14"))?;
    let connection = client.get_connection_manager_with_config(patient).await?;
    let config = Config::default()
        .batch_size(2)
        .heartbeat_interval(Duration::from_secs(2))
        .missed_heartbeats(5);
    let mut storage = RedisStorage::new(connection).with_config(config);

    if role == "work" {
        let worker = WorkerBuilder::new(process::id().to_string()).backend(storage);
        return Ok(worker.data(record.clone()).build(job).run().await?);
    }
    loop {
        let number = u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
        match storage.push(number).await {
            Ok(_) => note(record, &format!("sent {number}"))?,
            Err(error) => note(record, &format!("doubt {number} {error}"))?,
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
