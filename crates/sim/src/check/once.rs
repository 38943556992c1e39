//! Checks that no write takes effect twice. A token that was appended once must appear once in its
//! list, and a token whose append was rejected must not appear.
//!
//! An append-only list reveals the order of all its writes (Kingsbury and Alvaro, *Elle*, 2020).
//! Clients retry a write with an `Idempotency-Key` (a *named* write) on any node. Its value must
//! have only one revision (see [`super::witness`]), and every retry must receive the original
//! response.

use std::collections::BTreeMap;

use super::violation::Violation;
use crate::history::{Command, History, Key, Outcome, Reply, Value};

/// Checks every list that was read, and every idempotent write that received two responses.
pub fn check(history: &History) -> Vec<Violation> {
    let mut violations = repeats(history);
    violations.extend(lists(history));
    violations
}

fn repeats(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for repeat in &history.repeats {
        let Some(operation) = history.operations.get(repeat.of) else { continue };
        if operation.replies() != Some(std::slice::from_ref(&repeat.reply)) {
            let evidence = format!("{operation}, and sent again: {}", repeat.reply);
            violations.push(Violation::new("once", evidence));
        }
    }
    violations
}

fn lists(history: &History) -> Vec<Violation> {
    let mut asked: BTreeMap<(&Key, &Value), &Outcome> = BTreeMap::new();
    for operation in &history.operations {
        for command in &operation.commands {
            if let Command::Append(key, token) = command {
                asked.insert((key, token), &operation.outcome);
            }
        }
    }
    let lists: std::collections::BTreeSet<&Key> = asked.keys().map(|(key, _)| *key).collect();
    let mut violations = Vec::new();
    for operation in &history.operations {
        for (command, reply) in operation.answered() {
            let (Command::Get(key), Reply::Value(list)) = (command, reply) else { continue };
            if !lists.contains(key) {
                continue;
            }
            let mut seen: Vec<&str> = Vec::new();
            for token in list.split_inclusive(';') {
                let why = match asked.get(&(key, &token.into())) {
                    _ if seen.contains(&token) => "is there twice",
                    None => "was appended by nobody",
                    Some(Outcome::NotApplied(_)) => "was refused",
                    Some(Outcome::Done(_) | Outcome::Unknown(_)) => {
                        seen.push(token);
                        continue;
                    }
                };
                violations.push(Violation::new("once", format!("{operation}: {token} {why}")));
            }
        }
    }
    violations
}
