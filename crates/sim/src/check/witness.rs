//! Checks linearizability by using the revisions in replies as a witness of the order of writes. No
//! search is needed, so the history can be of any length.
//!
//! In a sharded cluster, each slot has its own order and is checked separately.
//!
//! A revision is a position in the total order of writes to all keys. A write is positioned at its
//! revision, and a read of its value lies anywhere between that revision and the next write to the
//! key. Only the real-time order remains to be checked (Herlihy and Wing, 1990): if one operation
//! returned before another was called, it must come first.
//!
//! The check processes calls and returns chronologically. It assigns each operation the earliest
//! allowed position after all operations that returned before its call. If no such position exists,
//! the history is not linearizable. The earliest position is never a worse choice than a later one,
//! so the check is conclusive and takes `n log n` time (see Gibbons and Korach, *Testing shared
//! memories*, 1997, for the case of a known write order). Pipelined reads and writes on one
//! connection overlap, but must keep the order in which they were sent.
//!
//! [`line`] checks the values of each key against this order. The values of a counter reveal their
//! own order (see [`counter`]).
//!
//! If a client read the value of a write with an unknown outcome, the write takes the revision of
//! that value and is treated as never returning. Otherwise, the write may have happened at any time
//! or not at all, and proves nothing. Only replies to deletions have no revision, so a deletion is
//! checked only against the history of its own key. A register for which no reply contains a
//! revision is checked by search instead.

mod counter;
mod line;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use self::line::KeyHistory;
use super::violation::Violation;
use crate::history::{Command, Condition, History, Key, Operation, Outcome, Reply};
use crate::shards::OrderingScope;

/// The prefix of the keys whose values are returned with revisions.
pub const REGISTERS: &str = "v.";
/// The key prefix of the counters that exist for the whole run.
pub const COUNTERS: &str = "n.";
/// The maximum number of violations to report. Further ones have the same cause.
const TOLD_MAX: usize = 3;

/// Returns the keys that this check covers instead of the search: counters, and registers with a
/// revision in some reply.
pub fn keys(history: &History) -> BTreeSet<&Key> {
    let mut keys = BTreeSet::new();
    for operation in &history.operations {
        for command in &operation.commands {
            let key = command.key();
            if key.starts_with(COUNTERS) || key.starts_with(REGISTERS) && tells_revision(operation)
            {
                keys.insert(key);
            }
        }
    }
    keys
}

fn tells_revision(operation: &Operation) -> bool {
    operation.answered().any(|(_, reply)| matches!(reply, Reply::At(..) | Reply::Revision(_)))
}

/// The result of the witness check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WitnessResult {
    /// The operations that no order explains.
    pub violations: Vec<Violation>,
    /// The number of operations with a known position in the order.
    pub placed: u64,
    /// The number of operations with no known position, because no client saw what they wrote.
    pub loose: u64,
}

/// Checks the linearizability of the counters and of the registers that have revisions.
pub fn check(history: &History) -> WitnessResult {
    let mut orders: BTreeMap<OrderingScope, BTreeSet<&Key>> = BTreeMap::new();
    for key in keys(history) {
        orders.entry(history.order_of(key)).or_default().insert(key);
    }
    let mut found = WitnessResult::default();
    orders.values().for_each(|keys| check_order(history, keys, &mut found));
    found.violations.truncate(TOLD_MAX);
    found
}

/// Checks a set of keys whose writes share one total order.
fn check_order(history: &History, judged: &BTreeSet<&Key>, found: &mut WitnessResult) {
    let mut lines: BTreeMap<&Key, KeyHistory<'_>> = BTreeMap::new();
    let mut counters: BTreeMap<&Key, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        let key = operation.commands.first().map(Command::key);
        let Some(key) = key.filter(|key| judged.contains(key)) else { continue };
        if key.starts_with(REGISTERS) {
            lines.entry(key).or_default().add(operation);
        } else if key.starts_with(COUNTERS) {
            counters.entry(key).or_default().push(operation);
        }
    }
    lines.iter_mut().for_each(|(key, line)| found.violations.extend(line.settle(key)));
    found.violations.extend(line::shared_revisions(&lines));
    let mut steps = Vec::new();
    for operation in &history.operations {
        let Some(command) = operation.commands.first() else { continue };
        let Some(line) = lines.get(command.key()).filter(|_| is_judged(operation)) else {
            continue;
        };
        match place(line, operation, command) {
            Some(place) => steps.push(PositionedOp { operation, place }),
            None => found.loose += 1,
        }
    }
    found.placed += steps.len() as u64;
    found.violations.extend(sweep(&steps));
    for (key, operations) in &counters {
        found.placed += operations.len() as u64;
        found.violations.extend(counter::check(key, operations));
    }
}

fn is_judged(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Done(_) => !operation.is_stale(),
        Outcome::Unknown(_) => !operation.commands.iter().all(Command::is_read),
        Outcome::NotApplied(_) => false,
    }
}

/// The positions that an operation may have in the total order.
#[derive(Clone, Copy)]
enum PositionRange<'a> {
    /// A write, at exactly this position.
    At(u64),
    /// A read, in this half-open range of positions.
    Within(u64, u64),
    /// Any position at which the key is absent.
    Absent(&'a KeyHistory<'a>),
    /// Any position at which the key exists.
    Present(&'a KeyHistory<'a>),
    /// Any position at which the key does not have this revision.
    Not(&'a KeyHistory<'a>, u64),
}

impl fmt::Display for PositionRange<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(place) => write!(f, "stands at {place}"),
            Self::Within(from, u64::MAX) => write!(f, "stands at {from} or after it"),
            Self::Within(from, to) => write!(f, "stands between {from} and {to}"),
            Self::Absent(_) => f.write_str("stands where the key is absent"),
            Self::Present(_) => f.write_str("stands where the key is there"),
            Self::Not(_, revision) => write!(f, "stands where the key is not at {revision}"),
        }
    }
}

impl PositionRange<'_> {
    /// Returns the earliest allowed position. `floor` is the highest position of the operations
    /// that returned before this one was called, and `returned` is when this one returned.
    fn first(&self, floor: u64, returned: u64) -> Option<u64> {
        match *self {
            // A write must follow every operation that returned before its call. A read may share
            // its position with another operation.
            Self::At(place) => (floor < place).then_some(place),
            Self::Within(from, to) => Some(floor.max(from)).filter(|place| *place < to),
            Self::Absent(line) => line.first_absent(floor, returned),
            Self::Present(line) => line.first_present(floor),
            Self::Not(line, revision) => line.first_other(floor, revision),
        }
    }
}

/// Returns the positions that `operation` may have, or `None` if they are unknown.
fn place<'a>(
    line: &'a KeyHistory<'_>,
    operation: &Operation,
    command: &Command,
) -> Option<PositionRange<'a>> {
    let reply = operation.replies().and_then(<[Reply]>::first);
    match (command, reply) {
        (Command::Read(_) | Command::Get(_), Some(Reply::Nil)) => Some(PositionRange::Absent(line)),
        (Command::Read(_) | Command::Get(_), Some(reply)) => {
            let revision = line.revision_of(reply.value()?)?;
            Some(PositionRange::Within(revision, line.next(revision)))
        }
        (Command::Put { condition, .. }, Some(Reply::Refused)) => match *condition {
            Condition::Absent => Some(PositionRange::Present(line)),
            Condition::At(revision) => Some(PositionRange::Not(line, revision)),
            Condition::None => None,
        },
        (Command::Remove(_, revision), Some(Reply::Refused)) => {
            Some(PositionRange::Not(line, *revision))
        }
        (Command::Remove(_, revision), Some(_)) => {
            Some(PositionRange::Within(*revision, line.next(*revision)))
        }
        (command, _) => line.revision_of(command.written()?).map(PositionRange::At),
    }
}

/// An operation and its possible positions.
struct PositionedOp<'a> {
    operation: &'a Operation,
    place: PositionRange<'a>,
}

/// The highest position assigned so far, and the operation at that position.
type LowerBound<'a> = (u64, Option<&'a Operation>);

/// The highest positions of the operations already sent on a connection. A later read must not
/// precede the writes, and a later write must not precede any operation.
#[derive(Clone, Copy, Default)]
struct SentPositions<'a> {
    writes: LowerBound<'a>,
    all: LowerBound<'a>,
}

impl<'a> SentPositions<'a> {
    fn floor(self, operation: &Operation) -> LowerBound<'a> {
        if operation.commands.iter().all(Command::is_read) { self.writes } else { self.all }
    }

    fn add(&mut self, place: u64, operation: &'a Operation) {
        let floor = (place, Some(operation));
        self.all = higher(self.all, floor);
        if !operation.commands.iter().all(Command::is_read) {
            self.writes = higher(self.writes, floor);
        }
    }
}

fn higher<'a>(one: LowerBound<'a>, other: LowerBound<'a>) -> LowerBound<'a> {
    if other.0 > one.0 { other } else { one }
}

/// Assigns each operation its earliest possible position, and reports operations that have none.
fn sweep(steps: &[PositionedOp<'_>]) -> Vec<Violation> {
    let mut events = Vec::with_capacity(2 * steps.len());
    for (number, step) in steps.iter().enumerate() {
        events.push((step.operation.called.order, number, true));
        if let (Outcome::Done(_), Some(returned)) =
            (&step.operation.outcome, step.operation.returned)
        {
            events.push((returned.order, number, false));
        }
    }
    events.sort_unstable();
    let mut places: Vec<Option<u64>> = vec![None; steps.len()];
    let mut floor: LowerBound<'_> = (0, None);
    let mut sent: BTreeMap<(u32, u64), SentPositions<'_>> = BTreeMap::new();
    let mut violations = Vec::new();
    for (_, number, is_call) in events {
        let (Some(step), Some(place)) = (steps.get(number), places.get_mut(number)) else {
            continue;
        };
        if !is_call {
            floor = place.map_or(floor, |place| higher(floor, (place, Some(step.operation))));
            continue;
        }
        let mut connection = step.operation.connection().map(|it| sent.entry(it).or_default());
        let floor = connection.as_ref().map_or(floor, |it| higher(floor, it.floor(step.operation)));
        let returned = step.operation.returned.map_or(u64::MAX, |returned| returned.order);
        *place = step.place.first(floor.0, returned);
        if let (Some(connection), Some(place)) = (&mut connection, &place) {
            connection.add(*place, step.operation);
        }
        if place.is_none() {
            let (operation, place) = (step.operation, step.place);
            let mut evidence = format!("{operation} {place} in the order of writes");
            if let (last, Some(before)) = floor {
                evidence.push_str(&format!(
                    ", but before it comes {before}, which stands at {last} or after it"
                ));
            }
            violations.push(Violation::new("linearizable", evidence));
        }
    }
    violations
}
