//! Measures client latency while a node copies its entire state for a backup, for a follower that
//! needs a snapshot, or for a new member.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::Cluster;
use super::limit::Cgroup;
use super::load::{BatchTimes, HOT_KEYS, Keys, Workload, client, load, random_after};
use super::options::Options;
use crate::child::free_ports;
use crate::fault::{BenchError, Context};
use crate::fleet::quorate;
use crate::http;
use crate::json;
use crate::meter;

/// How long the clients first run undisturbed, as a baseline.
const ALONE: Duration = Duration::from_secs(5);
/// The pause between two commands of a client: this measures waiting times, not throughput.
const PACE: Duration = Duration::from_millis(1);
const WITHIN: Duration = Duration::from_secs(120);
const JOINED_WITHIN: Duration = Duration::from_secs(3600);

/// Runs two clients during `work`. One reads frequently used keys, the other overwrites them, one
/// by one.
fn beside<T>(
    options: &Options,
    port: u16,
    name: &str,
    work: impl FnOnce() -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    let (stop, value) = (&AtomicBool::new(false), &options.value());
    let (result, reads, writes) = thread::scope(|scope| {
        let paced = |work, mut random: u64| {
            scope.spawn(move || {
                let next = move || {
                    thread::sleep(PACE);
                    random = random_after(random);
                    (random >> 20) % HOT_KEYS.min(1000)
                };
                client(port, work, next, u64::MAX, value, 1, stop)
            })
        };
        let (reads, writes) = (paced(Workload::Get, 3), paced(Workload::Set, 4));
        let result = work();
        stop.store(true, Ordering::Relaxed);
        (result, reads.join(), writes.join())
    });
    let result = result?;
    for (what, batches) in [("GET", reads), ("SET", writes)] {
        let mut batches = batches.map_err(|_| BenchError::new("a client panicked"))??;
        batches.sort();
        let count = batches.len() as u64;
        let seen = BatchTimes { operations: count, elapsed: Duration::ZERO, batches };
        println!(
            "    hot {what} {name}: p50 {:.3} p99 {:.3} p99.9 {:.3} max {:.3} ms ({count})",
            seen.at(0.5),
            seen.at(0.99),
            seen.at(0.999),
            seen.at(1.0),
        );
    }
    Ok(result)
}

pub(super) fn measure(options: &Options, fleet: &mut Cluster) -> Result<(), BenchError> {
    beside(options, fleet.port(), "alone", || {
        thread::sleep(ALONE);
        Ok(())
    })?;
    let rss_mib = fleet.leader_rss_mib();
    let (seconds, bytes) =
        beside(options, fleet.port(), "beside a backup", || back_up(fleet.port()))?;
    println!(
        "  a backup: {seconds:.2} s, {:.0} MiB, {:.0} MiB/s; RSS {rss_mib} -> {} MiB",
        bytes as f64 / 1048576.0,
        bytes as f64 / 1048576.0 / seconds,
        fleet.leader_rss_mib(),
    );
    if options.nodes == 3 { help_a_follower(options, fleet) } else { Ok(()) }
}

/// Reads a whole backup; returns its time and its size.
fn back_up(port: u16) -> Result<(f64, u64), BenchError> {
    let begun = Instant::now();
    let mut stream = TcpStream::connect(("127.0.0.1", port)).context("connect")?;
    stream.set_read_timeout(Some(WITHIN)).context("set a timeout")?;
    let request =
        format!("GET /v1/backup HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).context("ask for a backup")?;
    let (mut buffer, mut bytes, mut right) = (vec![0; 1 << 18], 0, false);
    loop {
        let n = stream.read(&mut buffer).context("read a backup")?;
        if n == 0 {
            break;
        }
        right |= bytes == 0 && buffer.starts_with(b"HTTP/1.1 200");
        bytes += n as u64;
    }
    if !right {
        return Err(BenchError::new("the backup was refused"));
    }
    Ok((begun.elapsed().as_secs_f64(), bytes))
}

fn node_number(port: u16, section: &str, name: &str) -> Option<u64> {
    let (_, body) = http::get(port, "/v1/node").ok()?;
    let (_, rest) = body.split_once(&format!("\"{section}\":"))?;
    json::number(rest, name)
}

/// Stops a follower until the other nodes have truncated log entries that it needs, so that it must
/// catch up from a snapshot.
fn help_a_follower(options: &Options, fleet: &mut Cluster) -> Result<(), BenchError> {
    let away = (fleet.leader + 1) % fleet.nodes.len();
    let port = fleet.nodes[away].port;
    let have = node_number(port, "log", "last").ok_or_else(|| BenchError::new("no log"))?;
    fleet.stop(away);
    let begun = Instant::now();
    while node_number(fleet.port(), "log", "first").is_none_or(|first| first <= have + 1) {
        if begun.elapsed() > WITHIN {
            return Err(BenchError::new("the log is not cut"));
        }
        load(options, fleet.port(), Workload::Set, Keys::Uniform, 50_000)?;
    }
    fleet.rest()?;
    let leader_port = fleet.port();
    let (before, rss_mib) = (fleet.cpu()?, fleet.leader_rss_mib());
    fleet.start(options, away)?;
    let seconds = beside(options, leader_port, "beside a follower's snapshot", || {
        let begun = Instant::now();
        while node_number(port, "snapshot", "installed").is_none_or(|count| count == 0) {
            if begun.elapsed() > WITHIN {
                return Err(BenchError::new("no snapshot was installed"));
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(begun.elapsed().as_secs_f64())
    })?;
    let used = fleet.cpu()?[fleet.leader].since(&before[fleet.leader]);
    println!(
        "  a follower helped by a snapshot of {} keys: {seconds:.2} s; the leader's CPU {:.2} s, RSS {rss_mib} -> {} MiB",
        options.keys,
        used.as_secs_f64(),
        fleet.leader_rss_mib(),
    );
    if !quorate::is_leader(leader_port) {
        println!("  (the leader changed meanwhile)");
    }
    Ok(())
}

/// Measures a new member joining while clients read and write. The member is a learner, so it can
/// be stopped afterwards.
pub(super) fn join(options: &Options, fleet: &Cluster) -> Result<(), BenchError> {
    let ([port], leader, home) = (free_ports()?, fleet.port(), fleet.dir.join("new"));
    std::fs::create_dir(&home).context("create a data directory")?;
    let mut flags = fleet.flags.clone();
    flags.extend(["--learner".to_owned(), format!("--join=127.0.0.1:{leader}")]);
    let limit = options.memory_bytes.filter(|_| !fleet.limits.is_empty());
    let limit = limit.map(|bytes| Cgroup::new("new", bytes)).transpose()?;
    let before = fleet.cpu()?;
    let mut new = quorate::start_one(&options.quorate, "new", &home, port, &flags)?;
    let pid = new.server.pid();
    limit.iter().try_for_each(|limit| limit.add(pid))?;
    let seconds = beside(options, leader, "beside a new member", || {
        let begun = Instant::now();
        loop {
            let had = node_number(leader, "log", "last");
            thread::sleep(Duration::from_millis(200));
            if had.is_some() && node_number(port, "log", "last") >= had {
                return Ok(begun.elapsed().as_secs_f64());
            }
            if begun.elapsed() > JOINED_WITHIN || !new.server.is_running() {
                return Err(BenchError::new("the new member has not caught up"));
            }
        }
    })?;
    println!(
        "  a new member: {seconds:.2} s, snapshots {}; the leader's CPU {:.2} s; it has written {} MiB; RSS {} MiB, peak {} MiB",
        node_number(port, "snapshot", "installed").unwrap_or(0),
        fleet.cpu()?[fleet.leader].since(&before[fleet.leader]).as_secs_f64(),
        super::written_bytes(pid) >> 20,
        super::rss_mib(pid),
        meter::peak_kib(pid)? / 1024,
    );
    let (mut random, all) = (9, options.keys);
    let any = || {
        random = random_after(random);
        (random >> 20) % all
    };
    client(port, Workload::Get, any, 1000, &options.value(), 1, &AtomicBool::new(false))?;
    new.server.stop();
    std::fs::remove_dir_all(&home).context("remove the data")
}
