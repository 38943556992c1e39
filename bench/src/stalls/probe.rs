//! Detects stalls with probe clients, each of which repeats one cheap command and records the
//! latency of every reply.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::fault::BenchError;
use crate::resp::Connection;

/// The pause between a reply and the next command. A stall is underestimated by at most this much.
const PAUSE: Duration = Duration::from_millis(1);

pub(super) struct Latencies {
    pub(super) longest: Duration,
    pub(super) p99: Duration,
}

/// Does `work` while each of `commands` is repeated on a connection of its own.
pub(super) fn beside<T>(
    port: u16,
    commands: [&str; 2],
    work: impl FnOnce() -> Result<T, BenchError>,
) -> Result<(T, [Latencies; 2]), BenchError> {
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let probes = commands.map(|command| scope.spawn(move || repeat(port, command, is_over)));
        let done = work();
        is_over.store(true, Ordering::Relaxed);
        let [first, second] = probes.map(|probe| probe.join().expect("a probe does not panic"));
        Ok((done?, [first?, second?]))
    })
}

fn repeat(port: u16, command: &str, is_over: &AtomicBool) -> Result<Latencies, BenchError> {
    let (mut client, command) = (Connection::open(port)?, [command.to_owned()]);
    let mut waits = Vec::new();
    while waits.is_empty() || !is_over.load(Ordering::Relaxed) {
        let began = Instant::now();
        client.ask(&command)?;
        waits.push(began.elapsed());
        thread::sleep(PAUSE);
    }
    waits.sort_unstable();
    Ok(Latencies { longest: waits[waits.len() - 1], p99: waits[waits.len() * 99 / 100] })
}
