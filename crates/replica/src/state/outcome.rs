//! Defines the possible outcomes of executing a read.

use quorate_api::Reply;
use quorate_engine::EngineError;
use quorate_keyspace::{ListFormat, ReadBudget, ReadOutcome, reply_too_large};

use crate::encoding::entry::{Command, Part};
use quorate_keyspace::reply_size::bytes_of;

/// Executes `part` by calling `read` for each command. A transaction fails before its next command
/// if its replies so far exceed the limit that `budget` sets for one reply. `form`, which may allow
/// encoded multi-element replies, applies only to a single command, because the node itself
/// inspects the replies of some transactions.
pub(crate) fn outcome_of(
    part: &Part,
    budget: &ReadBudget,
    form: ListFormat,
    mut read: impl FnMut(&Command) -> Result<ReadOutcome, EngineError>,
) -> Result<ReadOutcome, EngineError> {
    match part {
        Part::Command(command) => budget.with_form(form, || read(command)),
        Part::Transaction { commands, .. } => {
            let mut replies = Vec::with_capacity(commands.len());
            let mut bytes = 0;
            for command in commands {
                if bytes > budget.reply_bytes() {
                    return Ok(ReadOutcome::Reply(reply_too_large()));
                }
                match read(command)? {
                    ReadOutcome::Reply(reply) => {
                        bytes += bytes_of(&reply);
                        replies.push(reply);
                    }
                    waits @ ReadOutcome::NeedsTimestamp(_) => return Ok(waits),
                }
            }
            Ok(ReadOutcome::Reply(Reply::Array(replies)))
        }
        _ => Err(EngineError::Io(std::io::Error::other(
            "a read-only request contains a write command",
        ))),
    }
}
