//! Provides the worker threads (lanes) that run blocking work for replicas. All replicas on a node
//! share one set of threads.

use std::cell::Cell;

use quorate_engine::{BackgroundJob, Engine, WorkKind};
use quorate_env::{Lane, Tasks};

/// The number of worker threads that read from the disk in parallel.
const DEVICE_READERS: usize = 4;

/// One worker thread per kind of work, so that a long job delays only jobs of its own kind.
pub struct WorkerThreads {
    /// The flush and compaction threads. Only disk engines have them.
    pub(crate) engine: Option<DiskEngineThreads>,
    readers: Vec<Box<dyn Lane>>,
    /// The number of read jobs so far, for round-robin scheduling.
    reader_jobs: Cell<usize>,
    pub(crate) long_reads: Box<dyn Lane>,
    pub(crate) searches: Box<dyn Lane>,
    pub(crate) long_searches: Box<dyn Lane>,
    pub(crate) garbage: Box<dyn Lane>,
    pub(crate) snapshot_make: Box<dyn Lane>,
    pub(crate) snapshot_receive: Box<dyn Lane>,
    pub(crate) old_entries: Box<dyn Lane>,
    pub(crate) long_entries: Box<dyn Lane>,
    pub(crate) staging: Box<dyn Lane>,
    pub(crate) scripts: Box<dyn Lane>,
    pub(crate) script_reads: Box<dyn Lane>,
    pub(crate) scrub: Box<dyn Lane>,
}

/// The worker threads for the background work of disk engines.
pub(crate) struct DiskEngineThreads {
    flush: Box<dyn Lane>,
    compact: Box<dyn Lane>,
    /// Runs urgent compactions at normal priority. This needs a separate thread, because the
    /// low-priority `compact` thread can't raise its priority again.
    compact_urgently: Box<dyn Lane>,
}

impl DiskEngineThreads {
    fn start(tasks: &dyn Tasks) -> Self {
        Self {
            flush: tasks.lane("engine-flush"),
            compact: tasks.background_lane("engine-compact"),
            compact_urgently: tasks.lane("engine-compact"),
        }
    }

    pub(crate) fn lane_for(&self, work: &BackgroundJob) -> &dyn Lane {
        match work.kind {
            WorkKind::Flush => &*self.flush,
            WorkKind::Compact if work.is_urgent => &*self.compact_urgently,
            WorkKind::Compact => &*self.compact,
        }
    }
}

impl std::fmt::Debug for WorkerThreads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lanes").finish_non_exhaustive()
    }
}

impl WorkerThreads {
    /// Starts the threads for replicas whose engines are of the same kind as `engine`.
    pub fn start(tasks: &dyn Tasks, engine: &dyn Engine) -> Self {
        let engine = engine.background().map(|_| DiskEngineThreads::start(tasks));
        let readers = if engine.is_some() {
            (1..=DEVICE_READERS).map(|n| tasks.lane(&format!("engine-read-{n}"))).collect()
        } else {
            vec![tasks.lane("reads")]
        };
        Self {
            engine,
            readers,
            reader_jobs: Cell::new(0),
            long_reads: tasks.gathering_lane("long-reads"),
            searches: tasks.lane("searches"),
            long_searches: tasks.gathering_lane("long-searches"),
            garbage: tasks.lane("garbage"),
            snapshot_make: tasks.lane("snapshot-make"),
            snapshot_receive: tasks.lane("snapshot-recv"),
            old_entries: tasks.lane("old-entries"),
            long_entries: tasks.lane("long-entries"),
            staging: tasks.gathering_lane("staging"),
            scripts: tasks.lane("scripts"),
            script_reads: tasks.lane("script-reads"),
            scrub: tasks.background_lane("scrub"),
        }
    }

    /// Selects the thread for the next read job, round-robin.
    #[expect(clippy::indexing_slicing, reason = "there is at least one")]
    pub(crate) fn reader(&self) -> &dyn Lane {
        self.reader_jobs.set(self.reader_jobs.get().wrapping_add(1));
        &*self.readers[self.reader_jobs.get() % self.readers.len()]
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::tasks::{Job, Task};

    use super::*;

    /// Simulates an overloaded machine: worker threads with normal priority run a job immediately,
    /// and background threads never run.
    struct OverloadedScheduler;

    struct FakeLane {
        is_low: bool,
    }

    impl Lane for FakeLane {
        fn submit(&self, job: Job) {
            if !self.is_low {
                job();
            }
        }
    }

    impl Tasks for OverloadedScheduler {
        fn spawn(&self, _: Task) {
            unreachable!("lanes need no tasks");
        }

        fn lane(&self, _: &str) -> Box<dyn Lane> {
            Box::new(FakeLane { is_low: false })
        }

        fn background_lane(&self, _: &str) -> Box<dyn Lane> {
            Box::new(FakeLane { is_low: true })
        }
    }

    #[test]
    fn on_a_busy_machine_only_compaction_that_is_not_urgent_waits() {
        let lanes = DiskEngineThreads::start(&OverloadedScheduler);
        let runs = |(kind, is_urgent)| {
            let (done, was_done) = std::sync::mpsc::channel();
            let mut work = BackgroundJob::new(kind, move || done.send(()).unwrap());
            work.is_urgent = is_urgent;
            lanes.lane_for(&work).submit(Box::new(move || work.run()));
            was_done.try_recv().is_ok()
        };
        let works =
            [(WorkKind::Flush, true), (WorkKind::Compact, true), (WorkKind::Compact, false)];
        assert_eq!(works.map(runs), [true, true, false]);
    }
}
