//! Checks that every reply has a form that is valid for its command. The *Reply* sections of the
//! Redis documentation define the valid forms, and `crates/http/HTTP.md` defines them for HTTP.

use super::violation::Violation;
use crate::history::{Command, Condition, History, Outcome, Reply};

/// Checks the form of each reply.
pub fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for operation in &history.operations {
        let Outcome::Done(replies) = &operation.outcome else { continue };
        let complete = replies.len() == operation.commands.len();
        if !complete || operation.answered().any(|(command, reply)| !fits(command, reply)) {
            violations.push(Violation::new("replies", operation.to_string()));
        }
    }
    violations
}

fn fits(command: &Command, reply: &Reply) -> bool {
    match command {
        Command::Get(_) => matches!(reply, Reply::Nil | Reply::Value(_)),
        Command::Set(..) | Command::SetPx(..) | Command::SetPxAt(..) => matches!(reply, Reply::Ok),
        Command::SetIfEq { .. } => matches!(reply, Reply::Ok | Reply::Nil),
        Command::Del(_) => matches!(reply, Reply::Int(0 | 1) | Reply::Gone),
        Command::Incr(_) | Command::Append(..) => matches!(reply, Reply::Int(_)),
        Command::Read(_) => matches!(reply, Reply::Nil | Reply::At(..)),
        Command::Put { condition: Condition::None, .. } => matches!(reply, Reply::Revision(_)),
        Command::Put { .. } => matches!(reply, Reply::Revision(_) | Reply::Refused),
        Command::Remove(..) => matches!(reply, Reply::Ok | Reply::Refused),
    }
}
