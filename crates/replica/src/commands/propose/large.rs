//! Lets a script exceed the size of a log entry and the ordinary memory limits
//! (`docs/design/scripts.md`).
//!
//! If the first request of a trial exceeds one of those limits, the leader executes the request
//! again in a *large* trial. The leader then stages the effects, and proposes nothing in between:
//!
//! ```text
//!   | STAGE.BEGIN, STAGE.APPEND 0 | STAGE.APPEND 1 | ... | STAGE.APPEND 63 | STAGE.RUN |
//! ```
//!
//! The number of pieces is constant, because the trial must know the index of the last entry. That
//! entry takes the place of the request. Until it is proposed, the request has no effect, and may
//! be requeued like any other.

use bytes::Bytes;
use quorate_api::limits::SCRIPT_EFFECTS_BYTES_MAX;
use quorate_api::{CommandId, command};

use crate::context::local::ReplicaContext;
use crate::encoding::entry::{self, AclPreconditions};

/// The number of entries that precede the entry of a large trial.
pub(super) const PIECES: u64 = 64;
/// The leader holds a script's data about this many times: in Lua, in the trial's temporary layer,
/// as collected writes and reply, and encoded.
const COPIES: u64 = 4;

/// When a trial is repeated as a large trial, and what it may use then.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LargeTrialLimits {
    /// The size of a script's effects above which the trial is repeated.
    pub(crate) above_bytes: usize,
    /// The limit for Lua's memory, for the temporary layer and for the effects, each. An ordinary
    /// limit that is higher stays in effect.
    pub(crate) bytes: usize,
}

impl LargeTrialLimits {
    /// Returns `None` while a member may be unable to apply staged effects.
    pub(crate) fn of(on: &ReplicaContext) -> Option<Self> {
        (on.format() >= command::spec(CommandId::StageRun).format).then_some(())?;
        let keyspace = on.keyspace();
        let others = on.memory_share.as_ref().map_or(0, |share| share.others_memory());
        let held = keyspace.engine().stats().memory_bytes.saturating_add(others);
        let affordable = on.settings.host_memory_bytes.saturating_sub(held) / COPIES;
        // This is enough to move and return all the data, even in a full store.
        let needed = on.spare_bytes().saturating_add(keyspace.used_bytes()).saturating_mul(2);
        let bytes = usize::try_from(affordable.min(needed)).unwrap_or(usize::MAX);
        let bytes = bytes.min(SCRIPT_EFFECTS_BYTES_MAX);
        Some(Self { above_bytes: on.settings.staged_above_bytes, bytes })
    }
}

/// An iterator over the entries that stage a script's effects.
#[derive(Debug)]
pub(crate) struct Pieces {
    /// The header of the last entry. Time must not advance before that entry, or keys that the
    /// script has seen could expire.
    header: Vec<u8>,
    /// The preconditions of the request, so that a piece is accepted wherever the request is.
    conditions: AclPreconditions,
    object: String,
    /// The part of the encoded effects that is in no entry yet.
    rest: Bytes,
    number: u64,
}

impl Pieces {
    /// Prepares to stage `effects` in the entries from the index `first` on.
    pub(super) fn new(
        first: u64,
        timestamp_ms: u64,
        conditions: AclPreconditions,
        effects: Vec<u8>,
    ) -> Self {
        let mut header = Vec::new();
        entry::put_header(&mut header);
        entry::seal(&mut header, timestamp_ms, 0);
        let object = quorate_keyspace::staged_object(first).to_string();
        Self { header, conditions, object, rest: effects.into(), number: 0 }
    }

    /// Appends the command that applies the staged effects.
    pub(super) fn put_run(&self, out: &mut Vec<u8>) {
        self.put(out, CommandId::StageRun, &[self.object.as_bytes()]);
    }

    /// The staged object, if any piece has been taken.
    pub(super) fn begun(&self) -> Option<&str> {
        (self.number > 0).then_some(&self.object)
    }

    pub(super) fn next_bytes(&self) -> usize {
        let left = usize::try_from(PIECES - self.number).unwrap_or(0);
        self.rest.len().div_ceil(left.max(1))
    }

    fn put(&self, out: &mut Vec<u8>, id: CommandId, args: &[&[u8]]) {
        self.conditions.put(out);
        entry::put_internal(out, id, args);
    }
}

impl Iterator for Pieces {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        (self.number < PIECES).then_some(())?;
        let (piece, number) = (self.rest.split_to(self.next_bytes()), self.number.to_string());
        let mut out = self.header.clone();
        if self.number == 0 {
            self.put(&mut out, CommandId::StageBegin, &[]);
        }
        let args = [self.object.as_bytes(), number.as_bytes(), &piece];
        self.put(&mut out, CommandId::StageAppend, &args);
        self.number += 1;
        Some(out)
    }
}
