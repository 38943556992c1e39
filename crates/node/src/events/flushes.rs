//! Describes FLUSHALL, FLUSHDB and SWAPDB, and limits how many of them become events.
//!
//! The tests of an application flush thousands of times. Of those that come too fast, the one with
//! the most keys is reported, so that they can't hide a real mistake.

use std::time::Duration;

use quorate_api::audit::{Outcome, Record, Subject, printable};
use quorate_api::limits::USER_NAME_BYTES_MAX;
use quorate_api::{CommandId, EventKind, command};
use quorate_env::Mono;
use quorate_keyspace::Flush;
use quorate_replica::effects::Flushed;

/// On average, one flush is reported in this time.
const INTERVAL: Duration = Duration::from_secs(10);
/// This many may come at once.
const BURST: u32 = 20;

/// The flushes that are not reported yet.
#[derive(Debug, Default)]
pub(super) struct Flushes {
    /// A token bucket, kept as the time at which it is full again.
    full_at: Mono,
    largest: Option<Flushed>,
    others: u64,
}

impl Flushes {
    /// Gives `flushed` its line in the audit log of its client, and keeps it if it is the largest.
    /// `shard` is 0 unless this node is the member of one.
    pub(super) fn add(&mut self, flushed: Flushed, shard: u16) {
        if let Some(sender) = &flushed.sender {
            sender.audit.note(Outcome::Ok, || record(&flushed, shard).by(sender.actor.clone()));
        }
        self.others += u64::from(self.largest.is_some());
        if self.largest.as_ref().is_none_or(|held| keys(&held.flush) <= keys(&flushed.flush)) {
            self.largest = Some(flushed);
        }
    }

    /// The flush to report now, if any, and its sentence.
    pub(super) fn take_due(&mut self, now: Mono) -> Option<(Flushed, String)> {
        let has_token = self.full_at.since(now) < INTERVAL * BURST;
        let flushed = self.largest.take_if(|_| has_token)?;
        self.full_at = self.full_at.max(now) + INTERVAL;
        let text = match (sentence(&flushed.flush), std::mem::take(&mut self.others)) {
            (text, 0) => text,
            (text, others) => format!("{text}; it was the largest of {} in a row", others + 1),
        };
        Some((flushed, text))
    }
}

pub(super) fn kind(flush: &Flush) -> EventKind {
    if flush.command == CommandId::Swapdb { EventKind::Swapped } else { EventKind::Flushed }
}

/// Names the client in this node's own log. Events must not: their readers may not see clients.
pub(super) fn log_sender(flushed: &Flushed) {
    let Some(sender) = &flushed.sender else { return };
    let (index, protocol, client) = (flushed.index.0, sender.actor.protocol, &sender.actor.addr);
    let user = printable(sender.actor.user.as_deref().unwrap_or_default(), USER_NAME_BYTES_MAX);
    let name = command::spec(flushed.flush.command).name;
    tracing::info!(index, protocol, client, user, "a client of this node has sent {name}");
}

fn keys(flush: &Flush) -> u64 {
    flush.databases.iter().map(|(_, keys)| keys).sum()
}

fn record(Flushed { index, flush, .. }: &Flushed, shard: u16) -> Record {
    let action = command::spec(flush.command).name.to_ascii_lowercase();
    let only = flush.databases.first().filter(|_| flush.command == CommandId::Flushdb);
    let record = Record { db: only.map(|(db, _)| *db), ..Record::new(Subject::Flush, action) };
    let log = if shard == 0 { String::new() } else { format!(" of shard {shard}") };
    record.with(format!("entry {}{log}: {}", index.0, sentence(flush)))
}

pub(super) fn sentence(flush: &Flush) -> String {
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
    fn a_flood_is_thinned_out_and_does_not_hide_its_largest_flush() {
        let (mut flushes, mut told) = (Flushes::default(), Vec::new());
        let start = Mono(Duration::from_secs(5));
        for index in 1..=5000 {
            let databases = vec![(3, if index == 777 { 900 } else { 1 })];
            let flush = Flush { command: CommandId::Flushdb, databases };
            flushes.add(Flushed { index: Index(index), flush, sender: None }, 0);
            told.extend(flushes.take_due(start));
        }
        assert_eq!(told.len(), BURST as usize);
        assert_eq!(told[0].1, "FLUSHDB has removed 1 key from database 3");
        let (largest, text) = flushes.take_due(start + INTERVAL).unwrap();
        assert_eq!(largest.index, Index(777));
        assert!(text.ends_with("900 keys from database 3; it was the largest of 4980 in a row"));
        assert!(flushes.take_due(start + INTERVAL * BURST).is_none());
    }
}
