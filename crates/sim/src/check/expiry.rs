//! Checks that an expired key never reappears, regardless of leader changes and clock faults.
//!
//! A read that finds the key missing proves that its TTL has elapsed, and the cluster's time never
//! moves backwards ("Time to live" in `docs/start/guarantees.md`). The rule follows Gray and
//! Cheriton, *Leases*, 1989, where a lease expires by the clock of the server that granted it.

use std::collections::BTreeMap;

use super::violation::Violation;
use crate::history::{Command, History, Key, Operation, Reply, Value};

/// The first read that returned a value, and the first later read that did not return it.
struct ObservedLifetime<'a> {
    seen: &'a Operation,
    gone: Option<&'a Operation>,
}

/// Reports values that reappear after they have expired.
pub fn check(history: &History) -> Vec<Violation> {
    let mut reads: BTreeMap<&Key, Vec<(&Operation, Option<&Value>)>> = BTreeMap::new();
    for operation in history.operations.iter().filter(|operation| !operation.is_stale()) {
        for (command, reply) in operation.answered() {
            let Command::Get(key) = command else { continue };
            let value = if let Reply::Value(value) = reply { Some(value) } else { None };
            reads.entry(key).or_default().push((operation, value));
        }
    }
    let temporary = |operation: &Operation| operation.commands.iter().any(Command::is_expiring);
    let writes = history.operations.iter().filter(|operation| temporary(operation));
    let keys = writes.filter_map(|operation| operation.commands.first()).map(Command::key);
    let keys: std::collections::BTreeSet<&Key> = keys.collect();
    keys.into_iter()
        .filter_map(|key| reads.get(key))
        .flat_map(|reads| resurrections(reads))
        .collect()
}

fn resurrections(reads: &[(&Operation, Option<&Value>)]) -> Vec<Violation> {
    let mut lives: BTreeMap<&Value, ObservedLifetime<'_>> = BTreeMap::new();
    let mut violations = Vec::new();
    // The reads are sorted by call time.
    for (operation, value) in reads {
        if let Some(life) = value.and_then(|value| lives.get(value))
            && let Some(gone) = life.gone.filter(|gone| gone.precedes(operation))
        {
            let evidence = format!("{operation}, though {gone}");
            violations.push(Violation::new("expiry", evidence));
        }
        for (known, life) in &mut lives {
            if Some(*known) != *value && life.gone.is_none() && life.seen.precedes(operation) {
                life.gone = Some(operation);
            }
        }
        if let Some(value) = value {
            lives.entry(value).or_insert(ObservedLifetime { seen: operation, gone: None });
        }
    }
    violations
}
