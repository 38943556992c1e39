//! Buffers audit log lines until they are written to the file, and decides which lines to drop when
//! the queue fills up.
//!
//! Low-priority lines are dropped at a smaller queue size, which reserves space for high-priority
//! lines.

use std::time::Duration;

use quorate_api::audit::{AuditStats, Subject};
use quorate_env::Mono;

/// From this level on, the lines of writes are dropped.
const WRITES_BYTES_MAX: usize = 8 << 20;
/// From this level on, those of failed logins, denials and flushes are dropped.
const REFUSALS_BYTES_MAX: usize = 10 << 20;
/// From this level on, no administrator's request may begin.
const ADMINISTRATION_BYTES_MAX: usize = 12 << 20;
/// The rest is for requests that have begun already.
const BYTES_MAX: usize = 16 << 20;

/// Failed logins get one line in this time on average, and so do denials and flushes. Without a
/// limit, a client could push the older files out within seconds.
const REFUSAL_INTERVAL: Duration = Duration::from_millis(10);
/// This many may come at once.
pub(super) const REFUSALS_BURST: u32 = 10_000;

/// A token bucket, kept as the time at which it is full again.
#[derive(Debug, Default)]
struct Bucket(Mono);

impl Bucket {
    fn take(&mut self, now: Mono) -> bool {
        let has_token = self.0.since(now) < REFUSAL_INTERVAL * REFUSALS_BURST;
        if has_token {
            self.0 = self.0.max(now) + REFUSAL_INTERVAL;
        }
        has_token
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    lines: Vec<u8>,
    /// Dropped lines that the file does not mention yet.
    unreported: u64,
    logins: Bucket,
    denials: Bucket,
    flushes: Bucket,
    pub(super) stats: AuditStats,
}

impl Queue {
    /// Lets `write` append a line, or counts the line as dropped.
    pub(super) fn push(&mut self, subject: Subject, now: Mono, write: impl FnOnce(&mut Vec<u8>)) {
        let level = self.lines.len();
        let fits = match subject {
            Subject::Write => level < WRITES_BYTES_MAX,
            Subject::Login => level < REFUSALS_BYTES_MAX && self.logins.take(now),
            Subject::Denial => level < REFUSALS_BYTES_MAX && self.denials.take(now),
            Subject::Flush => level < REFUSALS_BYTES_MAX && self.flushes.take(now),
            Subject::Start
            | Subject::Users
            | Subject::Settings
            | Subject::Members
            | Subject::Backup => level < BYTES_MAX,
        };
        if fits {
            write(&mut self.lines);
        } else {
            self.unreported += 1;
            self.stats.dropped += 1;
        }
    }

    /// True if an administrator's request may begin.
    pub(super) fn has_space(&self) -> bool {
        self.lines.len() < ADMINISTRATION_BYTES_MAX
    }

    /// All lines, and the number that were dropped since the last call.
    pub(super) fn take(&mut self) -> (Vec<u8>, u64) {
        (std::mem::take(&mut self.lines), std::mem::take(&mut self.unreported))
    }
}
