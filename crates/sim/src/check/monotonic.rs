//! Checks monotonic reads and read-your-writes: a session never sees a state older than one that it
//! has already read or written. For a session with stale reads, the guarantee applies per
//! connection. See Terry et al., *Session guarantees for weakly consistent replicated data*, 1994.
//!
//! No other check limits the age of a stale read. For a single key, the order of writes determines
//! which value is older. A missing key counts as the oldest state, unless a deletion or a TTL
//! explains its absence. Across keys, revisions determine the order (see [`revisions`]).

mod revisions;

use std::collections::BTreeMap;

use super::violation::Violation;
use super::writers::WriteIndex;
use crate::history::{ClientId, Command, History, Key, Operation, Reply, Value};

/// A session and its connection. The connection is 0 unless the session uses stale reads.
type SessionKey = (u32, u64);

fn who(operation: &Operation) -> SessionKey {
    let ClientId { session, connection, stale, .. } = operation.client_id;
    (session, if stale { connection } else { 0 })
}

/// The state of a key that a session has seen.
#[derive(Clone, Copy)]
enum KeyState<'a> {
    Absent,
    Value(&'a Value),
    /// The value of a counter.
    Count(i64),
    /// The length of a list, in bytes.
    Length(i64),
}

/// The latest state of a key that a session has observed.
struct LastRead<'a> {
    operation: &'a Operation,
    state: KeyState<'a>,
    /// The last value before the key was absent.
    before: Option<&'a Value>,
}

/// Compares each read with what the same session has seen before: of the same key by value, and of
/// all keys by revision.
pub fn check(history: &History) -> Vec<Violation> {
    let writers = WriteIndex::new(history);
    let mut seen: BTreeMap<(SessionKey, &Key), LastRead<'_>> = BTreeMap::new();
    let mut violations = Vec::new();
    for operation in &history.operations {
        for (command, reply) in operation.answered() {
            let key = command.key();
            let Some(state) = state(&writers, command, reply) else { continue };
            let last = seen.get(&(who(operation), key));
            // Check only reads, because a write's reply does not reveal the value that it replaced.
            let known = last.filter(|_| command.is_read());
            if let Some(last) =
                known.filter(|last| goes_back(&writers, key, last, state, operation))
            {
                let evidence = format!("{operation} is older than {}", last.operation);
                violations.push(Violation::new("monotonic", evidence));
            }
            let before = last.and_then(|last| match (last.state, state) {
                (KeyState::Value(value), KeyState::Absent) => Some(value),
                (KeyState::Absent, KeyState::Absent) => last.before,
                _ => None,
            });
            seen.insert((who(operation), key), LastRead { operation, state, before });
        }
    }
    violations.extend(revisions::check(history, &writers));
    violations
}

/// The state of the key that this reply proves.
fn state<'a>(
    writers: &WriteIndex<'_>,
    command: &'a Command,
    reply: &'a Reply,
) -> Option<KeyState<'a>> {
    match (command, reply) {
        (Command::Get(_) | Command::Read(_), Reply::Nil) => Some(KeyState::Absent),
        (Command::Get(_) | Command::Read(_), reply) => {
            let value = reply.value()?;
            let known = writers.of(command.key(), value).is_some();
            let count = value.parse().ok().filter(|_| !known);
            Some(count.map_or(KeyState::Value(value), KeyState::Count))
        }
        (Command::Del(_), Reply::Int(_) | Reply::Gone) | (Command::Remove(..), Reply::Ok) => {
            Some(KeyState::Absent)
        }
        (Command::Incr(_), Reply::Int(count)) => Some(KeyState::Count(*count)),
        (Command::Append(..), Reply::Int(length)) => Some(KeyState::Length(*length)),
        (command, reply) => command.written().filter(|_| reply.is_done()).map(KeyState::Value),
    }
}

/// Returns true if `new`, the result of `read`, is older than the state in `last`.
fn goes_back(
    writers: &WriteIndex<'_>,
    key: &Key,
    last: &LastRead<'_>,
    new: KeyState<'_>,
    read: &Operation,
) -> bool {
    let length = |value: &Value| i64::try_from(value.len()).unwrap_or(i64::MAX);
    match (last.state, new) {
        (KeyState::Value(old), KeyState::Value(new)) => {
            match (writers.of(key, old), writers.of(key, new)) {
                (Some(old), Some(new)) => new.precedes(old),
                _ => writers.is_list(key) && !new.starts_with(&**old),
            }
        }
        (KeyState::Length(old), KeyState::Value(new)) => length(new) < old,
        (KeyState::Count(old), KeyState::Count(new)) => new < old,
        (KeyState::Value(old), KeyState::Absent) => {
            !writers.may_be_gone(key, writers.of(key, old), read)
        }
        // An absent counter counts as 0.
        (KeyState::Count(1..) | KeyState::Length(_), KeyState::Absent) => {
            !writers.may_be_gone(key, None, read)
        }
        (KeyState::Absent, KeyState::Value(new)) => {
            let deletes = last.operation.commands.iter().any(Command::is_deletion);
            last.before == Some(new)
                || deletes && writers.of(key, new).is_some_and(|new| new.precedes(last.operation))
        }
        _ => false,
    }
}
