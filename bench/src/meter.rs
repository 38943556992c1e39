//! Reads the CPU time and memory usage of processes from `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use crate::fault::{BenchError, Context};

/// Ticks per second in `/proc/<pid>/stat`: `USER_HZ`, which is fixed on every architecture that we
/// support.
const TICKS_PER_SECOND: u64 = 100;
const TICK: Duration = Duration::from_millis(1_000 / TICKS_PER_SECOND);

/// The CPU time of a process at one moment, from two sources.
#[derive(Debug)]
pub(crate) struct CpuSample {
    /// utime + stime. This includes threads that have ended, but counts in ticks of 10 ms.
    process: Duration,
    /// The CPU time of each thread in nanoseconds, but only for threads that still exist.
    threads: BTreeMap<String, Duration>,
}

pub(crate) fn read(pid: u32) -> Result<CpuSample, BenchError> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).context("read a server's stat")?;
    let ticks =
        stat_ticks(&stat).ok_or_else(|| BenchError::new(format!("strange stat: {stat}")))?;
    let mut threads = BTreeMap::new();
    for thread in fs::read_dir(format!("/proc/{pid}/task")).context("list a server's threads")? {
        let thread = thread.context("list a server's threads")?;
        // The thread may just have ended.
        let schedstat = fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
        let nanos = schedstat.split(' ').next().and_then(|it| it.parse().ok()).unwrap_or(0);
        threads.insert(thread.file_name().display().to_string(), Duration::from_nanos(nanos));
    }
    Ok(CpuSample { process: TICK * ticks, threads })
}

impl CpuSample {
    /// The CPU time of the main thread of process `pid` since `earlier`.
    pub(crate) fn of_main_thread_since(&self, earlier: &Self, pid: u32) -> Duration {
        self.of_thread_since(earlier, &pid.to_string())
    }

    /// The CPU time since `earlier` of the busiest thread that is named `<kind>-<number>`.
    pub(crate) fn of_busiest_since(&self, earlier: &Self, pid: u32, kind: &str) -> Duration {
        let is_of_kind = |thread: &&String| {
            let name = fs::read_to_string(format!("/proc/{pid}/task/{thread}/comm"));
            let name = name.unwrap_or_default();
            let parts = name.trim_end().split_once('-');
            parts.is_some_and(|(first, number)| first == kind && number.parse::<u32>().is_ok())
        };
        let threads = self.threads.keys().filter(is_of_kind);
        threads.map(|thread| self.of_thread_since(earlier, thread)).max().unwrap_or_default()
    }

    fn of_thread_since(&self, earlier: &Self, thread: &str) -> Duration {
        let time = |it: &Self| it.threads.get(thread).copied().unwrap_or_default();
        time(self).saturating_sub(time(earlier))
    }

    /// The CPU time since `earlier`, summed over all threads. Falls back to the tick count if the
    /// kernel reports no thread times, or if exited threads make the sum less accurate than ticks.
    pub(crate) fn since(&self, earlier: &Self) -> Duration {
        let fine: Duration = self
            .threads
            .iter()
            .map(|(thread, time)| {
                time.saturating_sub(earlier.threads.get(thread).copied().unwrap_or_default())
            })
            .sum();
        let coarse = self.process.saturating_sub(earlier.process);
        if fine.is_zero() { coarse } else { fine.max(coarse.saturating_sub(TICK * 2)) }
    }
}

/// Sums fields 14 and 15 (utime and stime). The second field is a name in parentheses, which may
/// contain any character.
fn stat_ticks(stat: &str) -> Option<u32> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    Some(fields.next()?.parse::<u32>().ok()? + fields.next()?.parse::<u32>().ok()?)
}

/// The highest memory use since the start or the last `reset_peak`.
pub(crate) fn peak_kib(pid: u32) -> Result<u64, BenchError> {
    status_kib(pid, "VmHWM:")
}

/// The current resident memory.
pub(crate) fn resident_kib(pid: u32) -> Result<u64, BenchError> {
    status_kib(pid, "VmRSS:")
}

fn status_kib(pid: u32, field: &str) -> Result<u64, BenchError> {
    let status =
        fs::read_to_string(format!("/proc/{pid}/status")).context("read a server's status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok())
        .ok_or_else(|| BenchError::new(format!("no {field} of process {pid}")))
}

/// Resets the peak to the current memory use. If that is not permitted, the peak covers the
/// process's whole lifetime.
pub(crate) fn reset_peak(pid: u32) {
    drop(fs::write(format!("/proc/{pid}/clear_refs"), "5"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_ticks_are_parsed_from_proc_stat_despite_parentheses_in_the_process_name() {
        let stat = "7 (a) b) c) S 1 2 3 4 -1 5 6 7 8 9 40 2 0 0 20 0 1 0 55";
        assert_eq!(stat_ticks(stat), Some(42));
    }

    #[test]
    fn the_meter_reads_the_cpu_time_and_peak_memory_of_the_current_process() {
        let before = read(std::process::id()).unwrap();
        let mut sum = 0u64;
        let start = std::time::Instant::now();
        while start.elapsed() < Duration::from_millis(100) {
            sum = std::hint::black_box(sum.wrapping_mul(31) + 7);
        }
        let used = read(std::process::id()).unwrap().since(&before);
        assert!(used > Duration::from_millis(5), "{used:?}");
        assert!(peak_kib(std::process::id()).unwrap() > 100);
    }
}
