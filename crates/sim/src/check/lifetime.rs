//! Checks that, in a run without clock faults, a key exists until its TTL elapses and no longer.
//!
//! When clocks jump, drift or stop, timestamps can be wrong by as much as the clocks disagree.
//! Without such faults, every leader's timestamp is the true time. A key that was set between `t1`
//! and `t2` must then expire between `t1 + TTL` and `t2 + TTL`, to the millisecond. A key with an
//! absolute deadline must expire at that deadline. This is the guarantee "Time to live" in
//! `docs/start/guarantees.md`, with a clock skew of zero.

use std::collections::BTreeMap;
use std::time::Duration;

use super::violation::Violation;
use crate::fault::FaultKind;
use crate::fault::kind::FaultCounts;
use crate::history::{Command, History, Key, Operation, Outcome, Reply};
use crate::world::{EPOCH_MS, SimTime};

/// The tolerance for rounding, because timestamps and expiry times are whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

/// The true times between which a value must expire.
#[derive(Clone, Copy)]
struct Expiry {
    earliest: SimTime,
    /// `None` if the TTL may have started at any later time.
    latest: Option<SimTime>,
}

impl Expiry {
    fn after(write: &Operation, ttl: Duration) -> Self {
        Self { earliest: write.called.at + ttl, latest: write.returned.map(|it| it.at + ttl) }
    }

    fn at(unix_ms: u64) -> Self {
        let deadline = SimTime::from_ms(unix_ms.saturating_sub(EPOCH_MS));
        // The cluster's timestamp may lag behind the true time. The lag cancels out for a relative
        // TTL, but not for an absolute deadline.
        Self { earliest: deadline, latest: Some(deadline + ROUNDING) }
    }
}

/// The operations on a key with a time to live.
#[derive(Default)]
struct KeyOperations<'a> {
    writes: Vec<(&'a Operation, Expiry)>,
    reads: Vec<(&'a Operation, &'a Reply)>,
    /// Whether other kinds of operations also used the key, which excludes it from this check.
    mixed: bool,
}

/// Checks the expiry times in `history`, unless `fault_counts` contains a clock fault.
pub fn check(fault_counts: &FaultCounts, history: &History) -> Vec<Violation> {
    if FaultKind::ALL.iter().any(|kind| kind.is_of_clocks() && fault_counts.count(*kind) > 0) {
        return Vec::new();
    }
    let uses = uses(history);
    let judged = uses.values().filter(|uses| !uses.mixed && !uses.writes.is_empty());
    judged.flat_map(|uses| uses.reads.iter().filter_map(|read| judge(uses, *read))).collect()
}

fn uses(history: &History) -> BTreeMap<&Key, KeyOperations<'_>> {
    let mut all: BTreeMap<&Key, KeyOperations<'_>> = BTreeMap::new();
    for operation in &history.operations {
        for (number, command) in operation.commands.iter().enumerate() {
            let uses = all.entry(command.key()).or_default();
            match command {
                Command::SetPx(..) | Command::SetPxAt(..)
                    if matches!(operation.outcome, Outcome::NotApplied(_)) => {}
                Command::SetPx(_, _, ms) => {
                    let expiry = Expiry::after(operation, Duration::from_millis(*ms));
                    uses.writes.push((operation, expiry));
                }
                Command::SetPxAt(_, _, ms) => uses.writes.push((operation, Expiry::at(*ms))),
                Command::Get(_) if operation.is_stale() => {}
                Command::Get(_) => {
                    let reply = operation.replies().and_then(|replies| replies.get(number));
                    uses.reads.extend(reply.map(|reply| (operation, reply)));
                }
                _ => uses.mixed = true,
            }
        }
    }
    all
}

fn judge(uses: &KeyOperations<'_>, (read, reply): (&Operation, &Reply)) -> Option<Violation> {
    let before = uses.writes.iter().filter(|(write, _)| write.precedes(read));
    let before = before.filter(|(write, _)| write.replies().is_some());
    match reply {
        Reply::Nil => {
            let (newest, _) = before.max_by_key(|(write, _)| write.called)?;
            // Any of these writes may have been the last, so the key must exist until the earliest
            // of their expiry times.
            let last = uses.writes.iter().filter(|(write, _)| !write.precedes(newest));
            let earliest = last.map(|(_, expiry)| expiry.earliest).min()?;
            (read.returned?.at + ROUNDING < earliest).then(|| {
                let evidence = format!("{read}: gone before its time, after {newest}");
                Violation::new("lifetime", evidence)
            })
        }
        Reply::Value(value) => {
            let wrote = |(write, _): &&(&Operation, Expiry)| {
                write.commands.iter().any(|it| it.written() == Some(value))
            };
            let (write, expiry) = before.clone().find(wrote)?;
            let latest = expiry.latest? + ROUNDING;
            (read.called.at > latest).then(|| {
                let evidence = format!("{read}: still there, long after {write}");
                Violation::new("lifetime", evidence)
            })
        }
        _ => None,
    }
}
