//! Buffers audit log lines until they are written to the file, and decides which lines to drop when
//! the queue fills up.
//!
//! Low-priority lines are dropped at a smaller queue size, which reserves space for high-priority
//! lines.

use std::time::Duration;

use quorate_api::audit::{AuditStats, Category};
use quorate_env::Mono;

/// The queue size at which records of data writes are dropped.
const WRITES_BYTES_MAX: usize = 8 << 20;
/// The queue size at which records of failed logins, denials and flushes are dropped.
const REFUSALS_BYTES_MAX: usize = 10 << 20;
/// The queue size at which the node refuses new administrative requests, because their audit
/// records might be dropped.
const ADMINISTRATION_BYTES_MAX: usize = 12 << 20;
/// The queue size at which all records are dropped. The space above `ADMINISTRATION_BYTES_MAX` is
/// reserved for administrative requests that are already in progress.
const BYTES_MAX: usize = 16 << 20;

/// Failed logins, denials and flushes are each limited to one record per interval on average.
/// Without a limit, a client could cause so many records that rotation deletes the older log files
/// within seconds.
const REFUSAL_INTERVAL: Duration = Duration::from_millis(10);
/// The burst size of each rate limit for failed logins, denials and flushes.
pub(super) const REFUSALS_BURST: u32 = 10_000;

/// A token bucket, represented by the time at which the bucket will be full again.
#[derive(Debug, Default)]
struct TokenBucket(Mono);

impl TokenBucket {
    fn take(&mut self, now: Mono) -> bool {
        let has_token = self.0.since(now) < REFUSAL_INTERVAL * REFUSALS_BURST;
        if has_token {
            self.0 = self.0.max(now) + REFUSAL_INTERVAL;
        }
        has_token
    }
}

/// The audit log lines that wait to be written, and the rate limits for adding more.
#[derive(Debug, Default)]
pub(super) struct Queue {
    lines: Vec<u8>,
    /// The number of dropped lines that no `dropped` record has reported yet.
    unreported: u64,
    logins: TokenBucket,
    denials: TokenBucket,
    flushes: TokenBucket,
    pub(super) stats: AuditStats,
}

impl Queue {
    /// Calls `write` to append a line, or drops the line if `subject` is over its size or rate
    /// limit.
    pub(super) fn push(&mut self, subject: Category, now: Mono, write: impl FnOnce(&mut Vec<u8>)) {
        let level = self.lines.len();
        let fits = match subject {
            Category::Write => level < WRITES_BYTES_MAX,
            Category::Login => level < REFUSALS_BYTES_MAX && self.logins.take(now),
            Category::Denial => level < REFUSALS_BYTES_MAX && self.denials.take(now),
            Category::Flush => level < REFUSALS_BYTES_MAX && self.flushes.take(now),
            Category::Start
            | Category::Users
            | Category::Settings
            | Category::Members
            | Category::Backup => level < BYTES_MAX,
        };
        if fits {
            write(&mut self.lines);
        } else {
            self.unreported += 1;
            self.stats.dropped += 1;
        }
    }

    /// Returns true if the queue has enough free space to admit a new administrative request.
    pub(super) fn has_space(&self) -> bool {
        self.lines.len() < ADMINISTRATION_BYTES_MAX
    }

    /// Removes and returns all queued lines, and the number of lines dropped since the last call.
    pub(super) fn take(&mut self) -> (Vec<u8>, u64) {
        (std::mem::take(&mut self.lines), std::mem::take(&mut self.unreported))
    }
}
