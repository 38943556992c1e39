//! Implements a job queue for any number of workers. Each job takes effect exactly once, even if a
//! worker crashes while processing the job.
//!
//! The key `job/<number>` holds a pending job. A worker claims the job by creating `claim/<number>`
//! with a TTL, so the claim expires if the worker crashes. The worker completes the job in a single
//! transaction that executes only if the worker still owns the claim.
//!
//! `cargo run --example job_queue`

#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use quorate::blocking::Store;
use quorate::{Builder, Error, Expected, Put, Revision, Transaction};

type Outcome = Result<(), Box<dyn std::error::Error>>;

const JOBS: i64 = 40;
const WORKERS: usize = 4;

/// A job that a worker has claimed.
struct Claimed {
    number: String,
    work: String,
    claim: Revision,
}

/// Puts a job into the queue.
fn push(store: &Store, work: &str) -> Result<(), Error> {
    let number = store.increment("jobs", 1)?;
    store.set(format!("job/{number:06}"), work).map(|_| ())
}

/// Claims any unclaimed job. Returns `None` if no job is currently available.
fn claim(store: &Store, worker: &str, ttl: Duration) -> Result<Option<Claimed>, Error> {
    for key in store.scan("job/") {
        let key = key?;
        let number = String::from_utf8_lossy(&key).trim_start_matches("job/").to_owned();
        let put = Put::new(format!("claim/{number}"), worker).expect(Expected::Absent).ttl(ttl);
        let Some(claim) = store.put(put)?.done() else { continue };
        // Another worker may have completed the job between the scan and the claim.
        if let Some(work) = store.get(&key)? {
            let work = String::from_utf8_lossy(&work).into_owned();
            return Ok(Some(Claimed { number, work, claim }));
        }
        store.delete_if(format!("claim/{number}"), claim)?;
    }
    Ok(None)
}

/// Atomically stores the job's result and deletes the job. Returns false, without changing
/// anything, if the claim has expired.
fn finish(store: &Store, job: &Claimed) -> Result<bool, Error> {
    let end = Transaction::new()
        .require(format!("claim/{}", job.number), job.claim)
        .increment("sum", job.work.parse().unwrap_or(0))
        .increment("done", 1)
        .delete(format!("job/{}", job.number))
        .delete(format!("claim/{}", job.number));
    Ok(store.transaction(end)?.is_some())
}

fn work(store: &Store, worker: &str) -> Result<u32, Error> {
    let mut finished = 0;
    while store.get("done")?.as_deref() != Some(JOBS.to_string().as_bytes()) {
        match claim(store, worker, Duration::from_secs(60))? {
            Some(job) => finished += u32::from(finish(store, &job)?),
            // All remaining jobs are claimed. Wait until they complete or a claim expires.
            None => std::thread::park_timeout(Duration::from_millis(5)),
        }
    }
    Ok(finished)
}

fn main() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    let store = node.store();
    for number in 1..=JOBS {
        push(&store, &number.to_string())?;
    }

    // This worker claims a job, stalls until its claim has expired, and then tries to finish the
    // job.
    let late = claim(&store, "late", Duration::from_millis(50))?.ok_or("the queue is empty")?;

    let counts = std::thread::scope(|scope| {
        let start = |number: usize| {
            let store = &store;
            scope.spawn(move || work(store, &format!("worker {number}")))
        };
        let workers: Vec<_> = (0..WORKERS).map(start).collect();
        workers.into_iter().map(|worker| worker.join()).collect::<Vec<_>>()
    });
    let mut finished = 0;
    for count in counts {
        finished += i64::from(count.map_err(|_| "a worker has panicked")??);
    }

    assert!(!finish(&store, &late)?, "another worker has completed the job");
    assert_eq!(finished, JOBS);
    assert_eq!(store.increment("sum", 0)?, JOBS * (JOBS + 1) / 2, "each job counts once");
    assert_eq!(store.scan("job/").count() + store.scan("claim/").count(), 0);
    println!("{finished} jobs by {WORKERS} workers");
    node.shutdown()?;
    Ok(())
}

#[test]
fn every_job_takes_effect_once() {
    main().expect("the example succeeds");
}
