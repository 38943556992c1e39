//! Describes FLUSHALL, FLUSHDB and SWAPDB commands, and limits the rate of their events.
//!
//! An application's test suite can flush thousands of times. Among the flushes that exceed the rate
//! limit, the one that affected the most keys is reported, so that routine flushes cannot hide a
//! real mistake.

use std::time::Duration;

use quorate_api::audit::{Category, Outcome, Record, printable};
use quorate_api::limits::USER_NAME_BYTES_MAX;
use quorate_api::{CommandId, EventKind, command};
use quorate_env::Mono;
use quorate_keyspace::FlushEvent;
use quorate_replica::effects::AppliedFlush;

/// The sustained rate limit for flush events is one per this interval.
const INTERVAL: Duration = Duration::from_secs(10);
/// The number of flush events that can be reported in a burst before the rate limit applies.
const BURST: u32 = 20;

/// Limits the rate of flush events, and holds the largest flush that has not been reported yet.
#[derive(Debug, Default)]
pub(super) struct FlushLimiter {
    /// The rate limiter's token bucket, represented as the time at which the bucket is full again.
    full_at: Mono,
    largest: Option<AppliedFlush>,
    suppressed: u64,
}

impl FlushLimiter {
    /// Records `flushed` in the audit log if its client is known to this node, and retains it if it
    /// is the largest unreported flush. `shard` is this member's shard number, or 0 outside a
    /// shard.
    pub(super) fn add(&mut self, flushed: AppliedFlush, shard: u16) {
        if let Some(sender) = &flushed.sender {
            sender
                .audit
                .note(Outcome::Ok, || audit_record(&flushed, shard).by(sender.actor.clone()));
        }
        if self.largest.is_some() {
            self.suppressed += 1;
        } else {
            assert_eq!(
                self.suppressed, 0,
                "suppressed flushes are reported with the largest flush"
            );
        }
        let largest = self.largest.as_ref();
        if largest.is_none_or(|largest| key_count(&largest.flush) <= key_count(&flushed.flush)) {
            self.largest = Some(flushed);
        }
    }

    /// Removes and returns the largest unreported flush with its event text, if the rate limit
    /// allows an event now.
    pub(super) fn take_due(&mut self, now: Mono) -> Option<(AppliedFlush, String)> {
        let has_token = self.full_at.since(now) < INTERVAL * BURST;
        if !has_token {
            return None;
        }
        let flushed = self.largest.take()?;
        self.full_at = self.full_at.max(now) + INTERVAL;
        let text = match (describe(&flushed.flush), std::mem::take(&mut self.suppressed)) {
            (text, 0) => text,
            (text, suppressed) => {
                format!("{text}; it was the largest of {} in a row", suppressed + 1)
            }
        };
        Some((flushed, text))
    }
}

pub(super) fn kind(flush: &FlushEvent) -> EventKind {
    if flush.command == CommandId::Swapdb { EventKind::Swapped } else { EventKind::Flushed }
}

/// Logs the address and user of the client that sent a flush. The event omits them, because readers
/// of events may not have permission to see clients.
pub(super) fn log_sender(flushed: &AppliedFlush) {
    let Some(sender) = &flushed.sender else { return };
    let index = flushed.index.0;
    let protocol = sender.actor.protocol;
    let client = &sender.actor.addr;
    let user = printable(sender.actor.user.as_deref().unwrap_or_default(), USER_NAME_BYTES_MAX);
    let name = command::spec(flushed.flush.command).name;
    tracing::info!(index, protocol, client, user, "a client of this node has sent {name}");
}

fn key_count(flush: &FlushEvent) -> u64 {
    flush.databases.iter().map(|(_, keys)| keys).sum()
}

fn audit_record(AppliedFlush { index, flush, .. }: &AppliedFlush, shard: u16) -> Record {
    let action = command::spec(flush.command).name.to_ascii_lowercase();
    let database = if flush.command == CommandId::Flushdb { flush.databases.first() } else { None };
    let record = Record { db: database.map(|(db, _)| *db), ..Record::new(Category::Flush, action) };
    let log = if shard == 0 { String::new() } else { format!(" of shard {shard}") };
    record.with(format!("entry {}{log}: {}", index.0, describe(flush)))
}

pub(super) fn describe(flush: &FlushEvent) -> String {
    let counted = |keys: u64| format!("{keys} key{}", if keys == 1 { "" } else { "s" });
    let databases = flush.databases.iter();
    if flush.command == CommandId::Swapdb {
        let both = databases.map(|(db, keys)| format!("database {db} ({})", counted(*keys)));
        return format!("SWAPDB has exchanged {}", Vec::from_iter(both).join(" and "));
    }
    let each = databases.map(|(db, keys)| format!("{} from database {db}", counted(*keys)));
    let what = Vec::from_iter(each).join(", ");
    let name = command::spec(flush.command).name;
    format!("{name} has removed {}", if what.is_empty() { "no keys" } else { &what })
}

#[cfg(test)]
mod tests {
    use quorate_consensus::Index;

    use super::*;

    #[test]
    fn flushdb_events_are_rate_limited_and_the_largest_flush_is_still_reported() {
        let mut flushes = FlushLimiter::default();
        let mut reported = Vec::new();
        let start = Mono(Duration::from_secs(5));
        for index in 1..=5000 {
            let databases = vec![(3, if index == 777 { 900 } else { 1 })];
            let flush = FlushEvent { command: CommandId::Flushdb, databases };
            flushes.add(AppliedFlush { index: Index(index), flush, sender: None }, 0);
            reported.extend(flushes.take_due(start));
        }
        assert_eq!(reported.len(), BURST as usize);
        assert_eq!(reported[0].1, "FLUSHDB has removed 1 key from database 3");
        let (largest, text) = flushes.take_due(start + INTERVAL).unwrap();
        assert_eq!(largest.index, Index(777));
        assert!(text.ends_with("900 keys from database 3; it was the largest of 4980 in a row"));
        assert!(flushes.take_due(start + INTERVAL * BURST).is_none());
    }
}
