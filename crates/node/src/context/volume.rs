//! Polls the Raft log for completed writes, and monitors the free space on the data volume.

use std::io;
use std::path::Path;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::Histogram;
use quorate_consensus::SharedLog;
use quorate_env::{Disk, Lane, Mono, Tasks};
use quorate_replica::snapshots::DiskUsage;
use quorate_replica::{FatalError, Replica};

use crate::context::local::LocalNode;
use crate::context::mailbox::{JobResult, ResultSender};

/// How often to measure the free disk space, which other programs can also consume.
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct VolumeMonitor {
    pub(crate) log: SharedLog,
    pub(crate) lane: Box<dyn Lane>,
    results: ResultSender,
    measurement_started_at: Option<Mono>,
    is_measuring: bool,
    pub(crate) fsyncs: Histogram,
    /// The free disk space at the last measurement. `None` before the first measurement or after a
    /// failed one.
    pub(crate) free_bytes: Option<u64>,
}

/// Measures the free disk space, and the space used by the log and snapshots in `data_dir`.
/// Performs blocking I/O.
pub(crate) fn measure(disk: &dyn Disk, data_dir: &Path) -> io::Result<DiskUsage> {
    let mut used = 0;
    for name in ["log", "snapshots"] {
        let dir = data_dir.join(name);
        if disk.exists(&dir)? {
            used += disk.used_bytes(&dir)?;
        }
    }
    Ok(DiskUsage { free: disk.free_bytes(data_dir)?, used })
}

impl VolumeMonitor {
    pub(crate) fn new(log: SharedLog, tasks: &dyn Tasks, results: ResultSender) -> Self {
        Self {
            log,
            lane: tasks.lane("volume"),
            results,
            measurement_started_at: None,
            is_measuring: false,
            fsyncs: Histogram::default(),
            free_bytes: None,
        }
    }

    /// Polls the log, and notifies the replica of writes that have become durable. Returns true if
    /// there were any.
    pub(crate) fn poll_log(
        &self,
        replica: &mut Replica,
        cx: &mut Context<'_>,
    ) -> Result<bool, FatalError> {
        if replica.divide_volume_if_grown() {
            self.log.borrow_mut().keep_within(replica.log_bytes_max());
        }
        let mut last_fsync = None;
        // Borrow the log only for each poll, because `log_done` may borrow it too.
        let mut poll = || self.log.borrow_mut().poll_done(cx);
        while let Poll::Ready(done) = poll() {
            replica.log_done(&done)?;
            // Batches that were written together share one fsync, so record its duration only once.
            if last_fsync.replace(done.fsync) != Some(done.fsync) {
                self.fsyncs.add(done.fsync, 1);
            }
        }
        Ok(last_fsync.is_some())
    }

    /// Updates the log's disk space limit, and starts a measurement of the free space if one is
    /// due.
    pub(crate) fn on_tick(&mut self, local: &LocalNode, replica: &Replica) {
        self.log.borrow_mut().keep_within(replica.log_bytes_max());
        let now = local.now();
        if self.is_measuring
            || self.measurement_started_at.is_some_and(|at| now.since(at) < MEASUREMENT_INTERVAL)
        {
            return;
        }
        self.is_measuring = true;
        self.measurement_started_at = Some(now);
        let disk = local.env.disk.clone();
        let data_dir = local.config.data_dir.clone();
        self.results.run(&*self.lane, move || JobResult::Measured(measure(&*disk, &data_dir)));
    }

    /// Returns the free disk space to report to other nodes, or `None` until the first measurement
    /// has completed. A volume that cannot be measured is reported as full.
    pub(crate) fn reported_free_bytes(&self) -> Option<u64> {
        let has_measured = self.measurement_started_at.is_some() && !self.is_measuring;
        self.free_bytes.or(has_measured.then_some(0))
    }

    /// Handles the result of a disk space measurement.
    pub(crate) fn measured(&mut self, replica: &mut Replica, measured: io::Result<DiskUsage>) {
        assert!(self.is_measuring, "each disk space measurement completes exactly once");
        self.is_measuring = false;
        self.free_bytes = measured.as_ref().ok().map(|measured| measured.free);
        match measured {
            Ok(measured) => replica.volume_measured(measured),
            Err(error) => tracing::debug!(%error, "free disk space can't be measured"),
        }
    }
}
