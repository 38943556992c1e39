//! What all groups of a node share on its volume: the log, and the free space.

use std::io;
use std::path::Path;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::Histogram;
use quorate_consensus::SharedLog;
use quorate_env::{Disk, Lane, Mono, Tasks};
use quorate_replica::snapshots::Measured;
use quorate_replica::{Replica, Stop};

use crate::local::LocalNode;
use crate::mailbox::{Finished, ResultSender};

/// The pause between two measurements. Other programs write to the disk, too.
const MEASURED_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct Volume {
    log: SharedLog,
    pub(crate) lane: Box<dyn Lane>,
    results: ResultSender,
    asked_at: Option<Mono>,
    is_asking: bool,
    pub(crate) fsyncs: Histogram,
    /// As of the last measurement.
    pub(crate) free_bytes: Option<u64>,
}

/// Finds the space for logs and snapshots in `data_dir`. Waits for the device.
pub(crate) fn measure(disk: &dyn Disk, data_dir: &Path) -> io::Result<Measured> {
    let mut used = 0;
    for name in ["log", "snapshots"] {
        let dir = data_dir.join(name);
        if disk.exists(&dir)? {
            used += disk.used_bytes(&dir)?;
        }
    }
    Ok(Measured { free: disk.free_bytes(data_dir)?, used })
}

impl Volume {
    pub(crate) fn new(log: SharedLog, tasks: &dyn Tasks, results: ResultSender) -> Self {
        Self {
            log,
            lane: tasks.lane("volume"),
            results,
            asked_at: None,
            is_asking: false,
            fsyncs: Histogram::default(),
            free_bytes: None,
        }
    }

    /// Drives the log, and tells the replica what has become durable. True if anything has.
    pub(crate) fn poll_log(
        &self,
        replica: &mut Replica,
        cx: &mut Context<'_>,
    ) -> Result<bool, Stop> {
        if replica.divide_volume_if_grown() {
            self.log.borrow_mut().keep_within(replica.log_bytes_max());
        }
        let mut last_fsync = None;
        // The replica uses the log, too, so it must not stay borrowed.
        let mut poll = || self.log.borrow_mut().poll_done(cx);
        while let Poll::Ready(done) = poll() {
            replica.log_done(&done)?;
            // The batches of one write share its fsync.
            if last_fsync.replace(done.fsync) != Some(done.fsync) {
                self.fsyncs.add(done.fsync, 1);
            }
        }
        Ok(last_fsync.is_some())
    }

    /// On each tick: keeps the log within the space that the state leaves, and measures again.
    pub(crate) fn on_tick(&mut self, local: &LocalNode, replica: &Replica) {
        self.log.borrow_mut().keep_within(replica.log_bytes_max());
        let now = local.now();
        if self.is_asking || self.asked_at.is_some_and(|at| now.since(at) < MEASURED_EVERY) {
            return;
        }
        (self.is_asking, self.asked_at) = (true, Some(now));
        let (disk, data_dir) = (local.env.disk.clone(), local.config.data_dir.clone());
        self.results.run(&*self.lane, move || Finished::Measured(measure(&*disk, &data_dir)));
    }

    /// The free bytes for a report; `None` until the first measurement has ended. A volume that
    /// can't be measured counts as full.
    pub(crate) fn room(&self) -> Option<u64> {
        self.free_bytes.or((self.asked_at.is_some() && !self.is_asking).then_some(0))
    }

    /// A measurement has ended.
    pub(crate) fn measured(&mut self, replica: &mut Replica, measured: io::Result<Measured>) {
        self.is_asking = false;
        self.free_bytes = measured.as_ref().ok().map(|measured| measured.free);
        match measured {
            Ok(measured) => replica.volume_measured(measured),
            Err(error) => tracing::debug!(%error, "free disk space can't be measured"),
        }
    }
}
