//! Runs a typical application workload as a soak test, to expose resource leaks.
//!
//! Sessions expire, values are overwritten, jobs are queued and consumed, requests carry
//! idempotency keys, and some clients never close their connections. The volume is small and the
//! open file limit is low. A node therefore rejects writes or stops if it cleans up too slowly,
//! retains its log for too long, or runs out of file descriptors.
//!
//! CI runs the test for seconds, and `cargo xtask life --minutes 10` runs it for a chosen duration.
//! Behaviour that needs minutes of waiting but little work, such as the expiry of idempotency keys,
//! is tested with simulated time instead.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::client::connect;
use crate::cluster::{Cluster, JoinMode};
use crate::full_disk::can_mount;
use crate::patience::{LONG, say, until};

const MINUTES: &str = "QUORATE_LIFE_MINUTES";
const SHORT: Duration = Duration::from_secs(12);
/// Several times the size of the live data, but less than the total that a short run writes.
const VOLUME_BYTES: u64 = 768 << 20;
const FILES: &str = "ulimit -n 256 && exec \"$@\"";

/// Realistic engine settings, with a larger cache than in the tests that force disk reads.
const ENGINES: [&[&str]; 2] = [&[], &["--engine", "disk", "--cache-size", "32mb"]];

const SESSION_SECONDS: &str = "2";
const SESSIONS_AT_ONCE: u64 = 100;
const BLOBS: u64 = 20;
const BLOB_BYTES: usize = 500_000;
const JOBS_OPEN: u64 = 100;
const LEAK_PAUSE: Duration = Duration::from_millis(30);
/// The memory allowed for the engine, caches and live data. A leak would exceed it.
const MEMORY_MAX: u64 = 160 << 20;
/// The limit for a store that has been emptied.
const REST_MAX: u64 = 64 << 20;

/// The number of successful requests, and the first few errors.
#[derive(Debug, Default)]
struct RequestCounts {
    done: AtomicU64,
    failed: std::sync::Mutex<Vec<String>>,
}

impl RequestCounts {
    fn count<T, E: std::fmt::Display>(&self, what: &str, outcome: Result<T, E>) {
        match outcome {
            Ok(_) => drop(self.done.fetch_add(1, Ordering::Relaxed)),
            Err(error) => self.failed.lock().unwrap().push(format!("{what}: {error}")),
        }
    }
}

/// Generates incompressible bytes.
fn blob(seed: u64) -> Vec<u8> {
    let mut state = seed | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    (0..BLOB_BYTES / 8).flat_map(|_| next()).collect()
}

/// One PUT with an idempotency key, on a connection that stays open.
fn put_once(stream: &mut TcpStream, addr: &str, number: u64) -> Result<(), String> {
    let request = format!(
        "PUT /v1/kv/order:{} HTTP/1.1\r\nHost: {addr}\r\nIdempotency-Key: order-{number}\r\n\
         Content-Length: 2\r\n\r\nok",
        number % 1_000
    );
    let text = |error: std::io::Error| error.to_string();
    stream.write_all(request.as_bytes()).map_err(text)?;
    let mut answer = vec![0; 4096];
    let length = stream.read(&mut answer).map_err(text)?;
    let answer = String::from_utf8_lossy(&answer[..length]).into_owned();
    let is_done = answer.starts_with("HTTP/1.1 201") || answer.starts_with("HTTP/1.1 204");
    if is_done { Ok(()) } else { Err(answer) }
}

/// Returns a numeric field of INFO.
fn info(connection: &mut redis::Connection, name: &str) -> Result<u64, String> {
    let text: String = redis::cmd("INFO").query(connection).map_err(|error| error.to_string())?;
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.and_then(|value| value.parse().ok()).ok_or_else(|| format!("INFO has no {name}"))
}

/// Runs all clients for `time`, and returns the connections that they have left open.
fn work(addr: &str, time: Duration, tally: &RequestCounts) -> Vec<TcpStream> {
    let end = AtomicBool::new(false);
    let goes_on = || !end.load(Ordering::Relaxed);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut connection = connect(addr).unwrap();
            for first in
                (0..).step_by(usize::try_from(SESSIONS_AT_ONCE).unwrap()).take_while(|_| goes_on())
            {
                let mut pipe = redis::pipe();
                for n in first..first + SESSIONS_AT_ONCE {
                    pipe.cmd("SET")
                        .arg(format!("session:{n}"))
                        .arg("token")
                        .arg("EX")
                        .arg(SESSION_SECONDS);
                }
                tally.count("sessions", pipe.query::<Vec<String>>(&mut connection));
            }
        });
        scope.spawn(|| {
            let mut connection = connect(addr).unwrap();
            for n in (0..).take_while(|_| goes_on()) {
                let mut command = redis::cmd("SET");
                command.arg(format!("blob:{}", n % BLOBS)).arg(blob(n));
                tally.count("a value", command.query::<String>(&mut connection));
            }
        });
        scope.spawn(|| {
            let mut connection = connect(addr).unwrap();
            for n in (JOBS_OPEN..).take_while(|_| goes_on()) {
                let mut pipe = redis::pipe();
                pipe.cmd("SET").arg(format!("job:{n}")).arg("to do");
                pipe.cmd("DEL").arg(format!("job:{}", n - JOBS_OPEN));
                tally.count("a job", pipe.query::<(String, u64)>(&mut connection));
            }
        });
        scope.spawn(|| {
            let mut stream = TcpStream::connect(addr).unwrap();
            stream.set_read_timeout(Some(LONG)).unwrap();
            for n in (0..).take_while(|_| goes_on()) {
                tally.count("an order", put_once(&mut stream, addr, n));
            }
        });
        let started = Instant::now();
        let mut leaked = Vec::new();
        while started.elapsed() < time {
            // The node may accept or reject the connection.
            leaked.extend(TcpStream::connect(addr));
            std::thread::sleep(LEAK_PAUSE);
        }
        end.store(true, Ordering::Relaxed);
        leaked
    })
}

fn live(engine: &[&str], time: Duration) {
    let mut cluster = Cluster::empty(engine);
    cluster.add_as(JoinMode::Bootstrap, |recipe| {
        recipe.disk_bytes = Some(VOLUME_BYTES);
        recipe.wrapper = ["sh", "-c", FILES, "sh"].map(str::to_owned).to_vec();
    });
    cluster.wait_for_voters(1);
    let addr = cluster.addr(0).to_owned();
    let mut operator = connect(&addr).unwrap();
    let tally = RequestCounts::default();
    let leaked = work(&addr, time, &tally);

    let done = tally.done.into_inner();
    let failed = tally.failed.into_inner().unwrap();
    say(&format!(
        "{engine:?}: {done} times done, {} times not; {} connections left open",
        failed.len(),
        leaked.len()
    ));
    assert!(cluster.ended(0).is_none(), "{}", cluster.log_text(0));
    assert!(failed.is_empty(), "{} of {done}: {:?}", failed.len(), failed.first());
    until("what is gone takes no memory", LONG, || {
        let (used, waits) =
            (info(&mut operator, "used_memory")?, info(&mut operator, "lazyfree_pending_objects")?);
        if used <= MEMORY_MAX && waits == 0 {
            Ok(())
        } else {
            Err(format!("{used} bytes, {waits} objects wait"))
        }
    });
    redis::cmd("FLUSHALL").query::<String>(&mut operator).unwrap();
    until("an empty store is small", LONG, || match info(&mut operator, "used_memory")? {
        used if used <= REST_MAX => Ok(()),
        used => Err(format!("{used} bytes")),
    });
    // The volume must have enough free space for more writes.
    for n in 0..2 * BLOBS {
        let mut command = redis::cmd("SET");
        command
            .arg(format!("blob:{}", n % BLOBS))
            .arg(blob(n))
            .query::<String>(&mut operator)
            .unwrap();
    }
}

#[test]
fn a_typical_workload_leaks_no_resources() {
    if can_mount() {
        ENGINES.iter().for_each(|engine| live(engine, SHORT));
    }
}

#[test]
#[ignore = "as long as one likes: cargo xtask life --minutes 10"]
fn a_long_soak_with_a_typical_workload_leaks_no_resources() {
    let minutes: u64 = std::env::var(MINUTES).map_or(10, |text| text.parse().expect(MINUTES));
    assert!(can_mount(), "this machine permits no mounts");
    ENGINES.iter().for_each(|engine| live(engine, Duration::from_secs(minutes * 60 / 2)));
}
