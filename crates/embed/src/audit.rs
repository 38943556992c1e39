//! Writes the audit log, which contains one JSON line for each security-relevant event
//! (`docs/design/security.md`).
//!
//! The protocol servers add lines to an in-memory queue without waiting for the disk. A worker
//! thread writes the queued lines to the file.

mod file;
mod line;
pub(crate) mod members;
mod queue;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_api::audit::{Audit, AuditStats, Outcome, Record, Sink};
use quorate_env::{Clock, Env, Lane, LogLimiter};
use tokio::sync::{Notify, oneshot};

use file::RotatingFile;
use queue::Queue;

/// The pause between two writes to the audit log file. The pause limits the number of fsyncs, which
/// compete with the Raft log for the disk.
const WRITE_PAUSE: Duration = Duration::from_millis(50);
/// The pause before a failed write to the audit log file is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The configuration of an audit log. Pass it to [`crate::Builder::audit_log`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditLog {
    /// The path of the log file. The parent directory must exist.
    pub path: PathBuf,
    /// Whether to also log commands that write data. The log includes their keys but not their
    /// values.
    pub writes: bool,
    /// The size at which the log is rotated: the node renames the file to `<path>.1` and creates a
    /// new file.
    pub file_bytes: u64,
    /// The number of rotated files to keep. At least one is always kept.
    pub old_files: u32,
}

impl AuditLog {
    /// Returns the default configuration, which does not log data writes, rotates the file at 64
    /// MiB and keeps 7 rotated files.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), writes: false, file_bytes: 64 << 20, old_files: 7 }
    }

    /// Opens the log file and starts the task that writes to it. `node` is the node name that
    /// appears in each line. Pass the result to [`crate::Server::start_audited`].
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    pub fn open(self, env: &Env, node: &str) -> io::Result<Audit> {
        let log = Arc::new(AuditLogWriter::open(self, Arc::clone(&env.clock), node)?);
        env.tasks.spawn(Box::pin(keep_writing(Arc::clone(&log), env.tasks.lane("audit"))));
        Ok(Audit::new(log))
    }
}

/// An open audit log.
struct AuditLogWriter {
    settings: AuditLog,
    node: String,
    clock: Arc<dyn Clock>,
    /// The lines that wait to be written. This mutex is never held during I/O.
    queue: Mutex<Queue>,
    has_lines: Notify,
    file: Mutex<RotatingFile>,
    failing: LogLimiter,
}

impl std::fmt::Debug for AuditLogWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl AuditLogWriter {
    fn open(settings: AuditLog, clock: Arc<dyn Clock>, node: &str) -> io::Result<Self> {
        let file = RotatingFile::open(settings.clone()).map_err(|error| {
            let path = settings.path.display();
            let text = format!(
                "can't open the audit log {path}: {error}. Specify a file in an \
                 existing directory that this process can write to"
            );
            io::Error::new(error.kind(), text)
        })?;
        let (queue, has_lines, failing) = Default::default();
        let (node, file) = (node.to_owned(), Mutex::new(file));
        Ok(Self { settings, node, clock, queue, has_lines, file, failing })
    }

    /// Writes all queued lines with blocking I/O. Returns false if the write must be retried.
    fn flush(&self) -> bool {
        let Err(error) = self.try_flush() else { return true };
        locked(&self.queue).stats.errors += 1;
        if let Some(times) = self.failing.due(self.clock.now()) {
            let file = self.settings.path.display();
            tracing::error!(%file, %error, times, "the audit log can't be written");
        }
        false
    }

    fn try_flush(&self) -> io::Result<()> {
        let mut file = locked(&self.file);
        // First write the lines that an earlier failed write left over. If that fails again, the
        // newer lines stay in the queue, whose size is limited.
        let written = file.finish()?;
        let mut queue = locked(&self.queue);
        queue.stats.written += written;
        let (mut lines, dropped) = queue.take();
        drop(queue);
        if dropped > 0 {
            line::put_dropped(&mut lines, self.clock.wall_ms(), &self.node, dropped);
        }
        let written = file.append(lines)?;
        locked(&self.queue).stats.written += written;
        Ok(())
    }
}

impl Sink for AuditLogWriter {
    fn put(&self, record: &Record, outcome: Outcome) {
        locked(&self.queue).push(record.subject, self.clock.now(), |lines| {
            line::put(lines, self.clock.wall_ms(), &self.node, record, outcome);
        });
        self.has_lines.notify_one();
    }

    fn wants_writes(&self) -> bool {
        self.settings.writes
    }

    fn has_space(&self) -> bool {
        locked(&self.queue).has_space()
    }

    fn stats(&self) -> AuditStats {
        locked(&self.queue).stats
    }
}

impl Drop for AuditLogWriter {
    /// Writes the remaining lines. The node has stopped, so blocking here delays no client.
    fn drop(&mut self) {
        self.flush();
    }
}

async fn keep_writing(log: Arc<AuditLogWriter>, lane: Box<dyn Lane>) {
    loop {
        log.has_lines.notified().await;
        let ((done, outcome), writing) = (oneshot::channel(), Arc::clone(&log));
        // Ignore a send error, which means that the node has stopped in the meantime.
        lane.submit(Box::new(move || done.send(writing.flush()).unwrap_or_default()));
        if outcome.await == Ok(true) {
            log.clock.sleep(WRITE_PAUSE).await;
        } else {
            log.has_lines.notify_one();
            log.clock.sleep(RETRY_PAUSE).await;
        }
    }
}
