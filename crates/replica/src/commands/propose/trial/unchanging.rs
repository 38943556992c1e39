//! Executes writes speculatively, but only as long as they change nothing, so that their replies
//! need no log entry ([`crate::replica::rehearsals`]).

use std::cell::RefCell;

use bytes::Bytes;
use quorate_api::Reply;
use quorate_api::limits::ENTRY_COMMANDS_MAX;
use quorate_engine::EngineError;
use quorate_keyspace::{EntryContext, Keyspace};
use quorate_script::Interpreter;

use super::calls::{EntrySpace, TrialExecutor};
use super::{AbortReason, TrialContext, TrialState};
use crate::encoding::entry::PartDecoder;
use crate::state::error::ApplyError;
use crate::state::rights;

/// Allows no space in the log entry, so that a request is aborted at its first change or published
/// message.
const NO_SPACE: EntrySpace =
    EntrySpace { bytes: 0, position: ENTRY_COMMANDS_MAX as u64, read_bytes: None };

/// Executes the encoded requests `input` in order, and returns their replies. Stops at the first
/// request that changes something, or cannot be completed on the event loop. `counts` says whether
/// the calls of the completed scripts count in the statistics.
pub(crate) fn run_unchanging(
    keyspace: &mut Keyspace,
    lua: &mut Interpreter,
    input: &Bytes,
    (timestamp_ms, seed): (u64, u64),
    inputs: &TrialContext<'_>,
    counts: bool,
) -> Result<Vec<Reply>, ApplyError> {
    keyspace.dry_run_here(|keyspace| {
        keyspace.limit_work();
        keyspace.begin(EntryContext { index: keyspace.applied() + 1, timestamp_ms, seed });
        let calls = RefCell::new(TrialExecutor::new(keyspace, inputs.space.memory));
        lua.session(|lua| {
            let mut run = TrialState::new(lua, inputs, input, &calls);
            let (mut parts, mut replies) = (PartDecoder::bare(input, Vec::new()), Vec::new());
            while let Some(part) = parts.next()?
                && rights::check(calls.borrow().keyspace, inputs.catalog, &parts, &part).is_ok()
            {
                calls.borrow_mut().begin(NO_SPACE);
                match run.execute(&parts, &part) {
                    Ok(_) if calls.borrow().keyspace.has_met_expiry() => break,
                    Ok(reply) if !inputs.node.has_asked_follower() => replies.push(reply),
                    Err(AbortReason::Failed(error))
                        if !matches!(error, EngineError::Deferred(_)) =>
                    {
                        return Err(error.into());
                    }
                    _ => break,
                }
                inputs.node.end_run(counts);
            }
            Ok(replies)
        })
    })
}
