//! The outcome of a read.

use quorate_api::Reply;
use quorate_engine::EngineError;
use quorate_keyspace::{Budget, FetchedRecords, Frozen, Read, reply_too_large};

use crate::entry::{Command, Part};
use crate::session::bytes_of;

/// The result of executing a read.
pub(crate) enum Outcome {
    Reply(Reply),
    NeedsTimestamp(u64),
}

/// Executes `part` with `read`, command by command. The replies of a transaction share the memory
/// that `budget` has for one.
pub(crate) fn outcome_of(
    part: &Part,
    budget: &Budget,
    read: impl Fn(&Command) -> Result<Read, EngineError>,
) -> Result<Outcome, EngineError> {
    match part {
        Part::Command(command) => Ok(match read(command)? {
            Read::Reply(reply) => Outcome::Reply(reply),
            Read::NeedsTimestamp(timestamp_ms) => Outcome::NeedsTimestamp(timestamp_ms),
        }),
        Part::Transaction { commands, .. } => {
            let mut replies = Vec::with_capacity(commands.len());
            let mut bytes = 0;
            for command in commands {
                if bytes > budget.reply_bytes() {
                    return Ok(Outcome::Reply(reply_too_large()));
                }
                match read(command)? {
                    Read::Reply(reply) => {
                        bytes += bytes_of(&reply);
                        replies.push(reply);
                    }
                    Read::NeedsTimestamp(timestamp_ms) => {
                        return Ok(Outcome::NeedsTimestamp(timestamp_ms));
                    }
                }
            }
            Ok(Outcome::Reply(Reply::Array(replies)))
        }
        Part::Once { .. }
        | Part::Origin { .. }
        | Part::Housekeep { .. }
        | Part::Tried { .. }
        | Part::Attempt { .. } => {
            Err(EngineError::Io(std::io::Error::other("a write among the reads")))
        }
    }
}

/// A read that has come back from a lane.
pub(crate) struct Done {
    /// `None` if the read exceeds the budget, or earlier reads have returned enough for one job.
    pub(crate) outcome: Option<Outcome>,
    /// The memory of its answer. It is computed on the lane, because that takes long for large
    /// answers.
    pub(crate) weight: usize,
    /// The offset at which its part ends.
    pub(crate) end: usize,
}

impl Done {
    pub(crate) fn new(outcome: Option<Outcome>, end: usize) -> Self {
        let weight = match &outcome {
            Some(Outcome::Reply(reply)) => bytes_of(reply),
            Some(Outcome::NeedsTimestamp(_)) | None => 0,
        };
        Self { outcome, weight, end }
    }
}

/// Reads that have come back from a lane.
pub(crate) struct Answered {
    pub(crate) reads: Vec<Done>,
    /// The state that was used, if a read still needs it.
    pub(crate) frozen: Option<Frozen>,
    pub(crate) fetched: FetchedRecords,
}

impl Answered {
    /// One read that has ended, and what its state had to read.
    pub(crate) fn one(outcome: Outcome, bytes: usize, fetched: FetchedRecords) -> Self {
        Self::ended(vec![Done::new(Some(outcome), bytes)], fetched)
    }

    /// Reads that have all ended.
    pub(crate) fn ended(reads: Vec<Done>, fetched: FetchedRecords) -> Self {
        Self { reads, frozen: None, fetched }
    }
}
