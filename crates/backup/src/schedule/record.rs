//! Reads and updates the replicated backup record, and tracks the cluster's clock through the
//! timestamps of log entries.

use std::io;
use std::time::{Duration, Instant};

use quorate_api::backup::{BackupOwner, BackupStatus, Failure, History, Success};
use quorate_api::{Backup, Consistency, Error, Handle, OwnedCall, Reply, Status};
use quorate_env::real::Executor;

/// How long a change of the record is retried, for example during an election.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);
const NOTE_TRIES: usize = 3;

pub(super) struct RecordClient {
    node: Handle,
    executor: Executor,
    /// A random token that identifies this process in the record.
    pub(super) token: u64,
    /// A reading of the cluster's clock, and when it was taken. Scheduling uses the timestamps of
    /// log entries, not the local clock.
    clock: (u64, Instant),
    written_at: Instant,
    /// The version after the last write of this process.
    written: u64,
}

pub(super) fn add_failure(history: &mut History, by: &str, reason: &str, at_ms: u64) {
    history.failure = Some(Failure { at_ms, by: by.to_owned(), reason: reason.to_owned() });
    history.failures += 1;
    history.failures_in_a_row += 1;
}

impl RecordClient {
    pub(super) fn new(node: Handle) -> io::Result<Self> {
        let (env, now) = (quorate_env::real::env(), Instant::now());
        let (token, clock) = (env.rng.next_u64(), (env.clock.wall_ms(), now));
        Ok(Self { node, executor: Executor::new()?, token, clock, written_at: now, written: 0 })
    }

    pub(super) fn now_ms(&self) -> u64 {
        let passed_ms = u64::try_from(self.clock.1.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.clock.0.saturating_add(passed_ms)
    }

    /// Returns the node's status, and the record as the node has applied it. Fails if the node has
    /// stopped or has no schedule.
    pub(super) fn read(&mut self) -> Result<(Status, BackupStatus), String> {
        let mut status = loop {
            match self.executor.run(self.node.status()) {
                Err(Error::Overloaded { .. }) => std::thread::sleep(PAUSE),
                outcome => break outcome.map_err(|error| error.to_string())?,
            }
        };
        if status.stamp_ms > self.now_ms() {
            self.clock = (status.stamp_ms, Instant::now());
        }
        let backup = status.backup.take().ok_or("backups were turned off on this node")?;
        Ok((status, backup))
    }

    /// True if the node has now applied all that was committed before this call.
    pub(super) fn catch_up(&self, status: &Status) -> bool {
        // DBSIZE would reach only the shards, but the root group stores the record.
        if !status.shards.is_empty() {
            return self.executor.run(self.node.catch_up()).is_ok();
        }
        let call = OwnedCall::new(["DBSIZE"]).expect("a command of the table");
        let call = OwnedCall { consistency: Consistency::Linearizable, ..call };
        self.executor.run(self.node.call(call)).is_ok()
    }

    pub(super) fn back_up(&self) -> Result<Backup, String> {
        let backup = self.executor.run(self.node.back_up_on_schedule());
        backup.map_err(|error| error.to_string())
    }

    /// Replaces the backup record if it has `version`. Returns the log entry's timestamp if the
    /// record was certainly replaced.
    fn write(&mut self, version: u64, not_before_ms: u64, history: &History) -> Option<u64> {
        let [number, not_before] = [version, not_before_ms].map(|it| it.to_string().into_bytes());
        let call =
            OwnedCall::new([b"BACKUP.RECORD".to_vec(), number, not_before, history.encode()]);
        let answer = self.executor.run(self.node.call(call.expect("a command of the table")));
        self.written_at = Instant::now();
        if let Ok(Reply::Array(items)) = &answer
            && let [Reply::Int(replaced), Reply::Int(timestamp_ms)] = items.as_slice()
        {
            self.clock = (timestamp_ms.cast_unsigned(), Instant::now());
            return (*replaced == 1).then(|| {
                self.written = version + 1;
                timestamp_ms.cast_unsigned()
            });
        }
        tracing::debug!(?answer, "the record of backups may not be written");
        None
    }

    /// Claims the backup for the member `by`, unless the record has changed since it was `seen`, or
    /// the cluster's clock is before `due_ms`. Returns the timestamp of the claim.
    pub(super) fn claim(&mut self, by: &str, seen: &BackupStatus, due_ms: u64) -> Option<u64> {
        let mut history = seen.history.clone();
        let old = history.maker.replace(BackupOwner { by: by.to_owned(), token: self.token });
        if let Some(old) = old.filter(|old| old.token != self.token) {
            let reason = "the member stopped or was cut off during the backup";
            add_failure(&mut history, &old.by, reason, self.now_ms());
        }
        self.write(seen.version, due_ms, &history)
    }

    /// Like [`RecordClient::read`], but fails unless this process still holds the claim.
    fn read_own(&mut self) -> Result<(Status, BackupStatus), String> {
        let (status, backup) = self.read()?;
        let is_own = backup.history.maker.as_ref().is_some_and(|it| it.token == self.token);
        // With a full disk, this node's state lags behind writes that the leader has acknowledged.
        if is_own || backup.version < self.written {
            return Ok((status, backup));
        }
        Err("another member has replaced this one".to_owned())
    }

    /// Renews the claim if the last write is older than `time`. A failed write is not an error,
    /// because the next renewal may succeed.
    pub(super) fn renew_after(&mut self, time: Duration) -> Result<Status, String> {
        let (status, backup) = self.read_own()?;
        if self.written_at.elapsed() >= time {
            self.write(backup.version, 0, &backup.history);
        }
        Ok(status)
    }

    /// Records the backup that is about to get its final name. Success means that a majority has
    /// confirmed that this process still holds the claim.
    pub(super) fn confirm(&mut self, pending: &Success) -> Result<(), String> {
        self.change(&|history| history.pending = Some(pending.clone()))
    }

    /// Records the outcome of the attempt, and releases the claim.
    pub(super) fn release(&mut self, outcome: &dyn Fn(&mut History)) -> Result<(), String> {
        self.change(&|history| {
            outcome(history);
            history.maker = None;
        })
    }

    fn change(&mut self, change: &dyn Fn(&mut History)) -> Result<(), String> {
        let (begun, mut tried) = (Instant::now(), None);
        while begun.elapsed() < PATIENCE {
            // A write with an unknown outcome may have taken effect.
            if tried == Some(self.read()?.1.history) && tried.as_ref().is_some_and(is_released) {
                return Ok(());
            }
            let (_, BackupStatus { version, mut history, .. }) = self.read_own()?;
            change(&mut history);
            if self.write(version, 0, &history).is_some() {
                return Ok(());
            }
            tried = Some(history);
            std::thread::sleep(PAUSE);
        }
        Err(format!("the cluster has accepted no write for {} s", PATIENCE.as_secs()))
    }

    /// Updates the record without a claim, and with few retries. A lost update is harmless, because
    /// the next backup determines the same information again.
    pub(super) fn note(&mut self, change: &dyn Fn(&mut History)) {
        for _ in 0..NOTE_TRIES {
            let Ok((_, BackupStatus { version, history: before, .. })) = self.read() else {
                return;
            };
            let mut history = before.clone();
            change(&mut history);
            if history == before || self.write(version, 0, &history).is_some() {
                return;
            }
            std::thread::sleep(PAUSE);
        }
    }
}

fn is_released(history: &History) -> bool {
    history.maker.is_none()
}
