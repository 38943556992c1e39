//! Measures the recent CPU utilization of threads from the scheduler statistics in `/proc`.

use std::collections::BTreeMap;
use std::fs::{read_link, read_to_string};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::usage::usage;
use crate::usage::{CpuLoad, ThreadLoad};

/// The minimum time between two samples. In less time, a single burst would look like saturation.
const INTERVAL: Duration = Duration::from_secs(2);
const THIS_THREAD: &str = "/proc/thread-self";

/// Computes utilization from the difference between the two latest samples.
#[derive(Debug, Default)]
pub(super) struct LoadMeter(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The `/proc` directory of each thread, by name. Sampling removes threads that have ended.
    threads: BTreeMap<String, PathBuf>,
    latest: Option<(Sample, CpuLoad)>,
}

#[derive(Debug)]
struct Sample {
    at: Instant,
    /// The CPU time of the process, divided by the number of available cores.
    per_core: Duration,
    threads: BTreeMap<String, ThreadTimes>,
}

#[derive(Debug)]
struct ThreadTimes {
    running: Duration,
    waiting: Duration,
}

impl LoadMeter {
    /// Includes the calling thread in later samples. Does nothing on systems without `/proc`.
    pub(super) fn add_this_thread(&self, name: String) {
        let Ok(relative) = read_link(THIS_THREAD) else { return };
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.threads.insert(name, Path::new("/proc").join(relative));
    }

    /// Takes a sample if one is due, and returns the utilization, which is 0 in the first interval.
    pub(super) fn load(&self, now: Instant) -> Option<CpuLoad> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((sample, load)) = &state.latest
            && now.duration_since(sample.at) < INTERVAL
        {
            return Some(load.clone());
        }
        let sample = state.sample(now)?;
        let load = sample.since(state.latest.as_ref().map_or(&sample, |(earlier, _)| earlier));
        state.latest = Some((sample, load.clone()));
        Some(load)
    }
}

impl State {
    fn sample(&mut self, at: Instant) -> Option<Sample> {
        let main = ThreadTimes::read(Path::new(THIS_THREAD))?;
        let mut threads = BTreeMap::from([("main".to_owned(), main)]);
        self.threads.retain(|name, dir| {
            // Reading also fails while the process is out of file descriptors.
            let Some(times) = ThreadTimes::read(dir) else { return dir.exists() };
            threads.insert(name.clone(), times);
            true
        });
        let process = usage()?;
        let cores = u32::try_from(process.cores).ok()?;
        let per_core = (process.cpu.user + process.cpu.system).checked_div(cores)?;
        Some(Sample { at, per_core, threads })
    }
}

impl Sample {
    fn since(&self, earlier: &Self) -> CpuLoad {
        let elapsed_us = self.at.duration_since(earlier.at).as_micros().max(1);
        let percent = |now: Duration, before: Duration| {
            let share = now.saturating_sub(before).as_micros() * 100 / elapsed_us;
            u64::try_from(share).unwrap_or(u64::MAX).min(100)
        };
        let threads = self.threads.iter().map(|(name, now)| {
            let before = earlier.threads.get(name).unwrap_or(now);
            ThreadLoad {
                name: name.clone(),
                running_percent: percent(now.running, before.running),
                waiting_percent: percent(now.waiting, before.waiting),
            }
        });
        let process_percent = percent(self.per_core, earlier.per_core);
        CpuLoad { process_percent, threads: threads.collect() }
    }
}

impl ThreadTimes {
    fn read(dir: &Path) -> Option<Self> {
        Self::parse(&read_to_string(dir.join("schedstat")).ok()?)
    }

    /// A `schedstat` file starts with the nanoseconds spent on a core and in a run queue.
    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split_whitespace();
        let running = Duration::from_nanos(fields.next()?.parse().ok()?);
        let waiting = Duration::from_nanos(fields.next()?.parse().ok()?);
        Some(Self { running, waiting })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utilization_counts_only_the_time_between_two_samples() {
        let sample = |at: Instant, seconds: u64, text: &str| Sample {
            at,
            per_core: Duration::from_secs(seconds),
            threads: BTreeMap::from([("main".to_owned(), ThreadTimes::parse(text).unwrap())]),
        };
        let first = sample(Instant::now(), 7, "5000000000 1000000000 9\n");
        let second = sample(first.at + Duration::from_secs(4), 8, "8000000000 1400000000 12\n");
        let main = ThreadLoad { name: "main".to_owned(), running_percent: 75, waiting_percent: 10 };
        assert_eq!(second.since(&first), CpuLoad { process_percent: 25, threads: vec![main] });
        assert_eq!(first.since(&first).process_percent, 0);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_next_sample_adds_new_threads_and_removes_threads_that_have_ended() {
        let (meter, start) = (LoadMeter::default(), Instant::now());
        let names = |at: Instant| {
            Vec::from_iter(meter.load(at).unwrap().threads.into_iter().map(|thread| thread.name))
        };
        assert_eq!(names(start), ["main"]);
        meter.add_this_thread("shard-1".to_owned());
        meter.0.lock().unwrap().threads.insert("ended".to_owned(), "/proc/self/task/0".into());
        assert_eq!(names(start + INTERVAL / 2), ["main"]);
        assert_eq!(names(start + INTERVAL), ["main", "shard-1"]);
        assert_eq!(meter.0.lock().unwrap().threads.len(), 1);
    }
}
