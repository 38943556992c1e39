//! Lets a script exceed the size of a log entry and the ordinary memory limits
//! (`docs/design/scripts.md`).
//!
//! If the first request of a speculative execution (a *trial*) exceeds one of those limits, the
//! leader executes the request again in a *large* trial. The leader then stages the script's
//! effects: it splits them into pieces, and proposes one entry per piece with no other entry in
//! between:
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

/// The number of entries that carry the pieces of a large script's effects. They precede the entry
/// that applies the effects.
pub(super) const PIECES: u64 = 64;
/// The leader holds a script's data about this many times: in Lua, in the trial's temporary layer,
/// as collected writes and reply, and encoded.
const COPIES: u64 = 4;

/// The threshold above which a script is executed again with higher limits (in a large trial), and
/// those higher limits.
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
pub(crate) struct StagingEntries {
    /// The entry header for each piece, with the timestamp of the final entry. Time must not
    /// advance before the final entry, or keys that the script has seen could expire.
    header: Vec<u8>,
    /// The request's ACL and scope preconditions, so that each piece is accepted whenever the
    /// request would be.
    conditions: AclPreconditions,
    object: String,
    /// The part of the encoded effects that is in no entry yet.
    rest: Bytes,
    number: u64,
}

impl StagingEntries {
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

    /// Returns the ID of the object in which the effects are staged, or `None` if this iterator has
    /// not produced an entry yet.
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

impl Iterator for StagingEntries {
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
