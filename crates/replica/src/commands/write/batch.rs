//! Batches of write commands: how they are filled, split and encoded as a log entry.

mod pending;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::command::Flags;
use quorate_api::limits::ENTRY_BYTES_TARGET;
use quorate_consensus::NodeId;
use quorate_env::Mono;
use quorate_keyspace::Keyspace;

pub(crate) use self::pending::PendingWrites;
use crate::commands::tickets::queue::BlockedRetryBatch;
use crate::context::service::CommandClass;
use crate::context::session::ReplyHandle;
use crate::encoding::entry::{self, ApplyDurationClass, Command, Part, WorkEstimate};
use crate::state::placed::{
    InterleavedReadNeeds, InterleavedReads, KeysLoadedByWrites, each_command,
};

/// Encoded commands from this node's own sessions, and the handles that receive their replies.
#[derive(Debug, Default)]
pub(crate) struct LocalWriteBatch {
    /// The encoded write commands.
    pub(crate) parts: Vec<u8>,
    /// The reply handles of the writes and of the reads pipelined between them, in reply order.
    pub(crate) reply_handles: Vec<ReplyHandle>,
    /// The pipelined reads that execute between the writes.
    pub(crate) placed: Option<Arc<InterleavedReads>>,
    /// The number of commands in `parts`, including the commands inside transactions.
    commands: usize,
    /// The estimated work of executing the writes.
    pub(super) work: WorkEstimate,
    /// How many keys of the batch's reads are not in memory and must be fetched from disk.
    cold_keys: usize,
    /// The keys that the writes load from disk, so that later reads need not fetch them.
    loaded_keys: KeysLoadedByWrites,
    /// The time from which the batch's timeout is counted while the batch is queued.
    pub(crate) since: Mono,
    /// The length of `parts`, if [`NextEntryBatches::encode_in_place`] has moved that buffer into
    /// the entry.
    moved_bytes: usize,
    /// The encoded writes of a large proposed batch, which share the buffer of the entry.
    moved: Bytes,
    /// True if the batch accepts no more commands, even if it is not full.
    is_closed: bool,
}

impl LocalWriteBatch {
    /// Appends one request, which is a command or a transaction of `commands` commands.
    #[inline]
    fn push(
        &mut self,
        commands: usize,
        reply_handle: ReplyHandle,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let before = self.parts.len();
        encode(&mut self.parts);
        self.work.add(WorkEstimate::of_parts(self.parts.get(before..).unwrap_or_default()));
        self.commands += commands;
        self.reply_handles.push(reply_handle);
    }

    /// Inserts a pipelined read just before or after the last write.
    fn insert_read(
        &mut self,
        side: PipelinedReadOrder,
        reply_handle: ReplyHandle,
        part: &[u8],
        wants_keys: bool,
    ) {
        let placed = Arc::make_mut(self.placed.get_or_insert_default());
        let before = usize::from(side == PipelinedReadOrder::Before);
        let needs = match wants_keys {
            _ if reply_handle.kind().is_wide() => InterleavedReadNeeds::View,
            true => InterleavedReadNeeds::Keys,
            false => InterleavedReadNeeds::Nothing,
        };
        placed.push(part, self.reply_handles.len() - placed.len() - before, needs);
        self.reply_handles.insert(self.reply_handles.len() - before, reply_handle);
    }

    /// Moves the writes for which `moves` returns true into a new batch. If `reads_follow` is set,
    /// each read moves with the write before it; otherwise all reads remain in this batch.
    fn split(&mut self, moves: impl Fn(usize) -> bool, reads_follow: bool) -> Self {
        let Self { parts, reply_handles, placed, cold_keys, since, .. } = std::mem::take(self);
        *self = Self { cold_keys, since, ..Self::default() };
        let mut rest = Self { since, ..Self::default() };
        let (placed, mut has_moved) = (placed.unwrap_or_default(), false);
        let (mut reads, mut writes) =
            (placed.cut().into_iter(), entry::requests(&parts).enumerate());
        for reply_handle in reply_handles {
            if reply_handle.is_placed() {
                let half = if has_moved && reads_follow { &mut rest } else { &mut *self };
                let read = reads.next().unwrap_or_default();
                // The read needs a prefetch, because the write that would have loaded its keys may
                // be in the other half of the batch.
                half.insert_read(PipelinedReadOrder::After, reply_handle, read, true);
            } else if let Some((nth, (bytes, part))) = writes.next() {
                has_moved = moves(nth);
                let half = if has_moved { &mut rest } else { &mut *self };
                half.push(part.positions(), reply_handle, |out| out.extend_from_slice(bytes));
            }
        }
        rest
    }

    /// Removes the writes of the classes for which `fits` returns true. Pipelined reads stay in
    /// this batch, unless all of its writes are removed.
    pub(crate) fn extract(&mut self, fits: impl Fn(CommandClass) -> bool) -> Option<Self> {
        let writes = self.reply_handles.iter().filter(|reply_handle| !reply_handle.is_placed());
        let writes = writes.zip(entry::requests(&self.parts));
        let moves = Vec::from_iter(
            writes.map(|(reply_handle, (part, _))| fits(class_of(reply_handle, part))),
        );
        if !moves.contains(&true) {
            None
        } else if moves.contains(&false) {
            Some(self.split(|nth| moves.get(nth) == Some(&true), false))
        } else {
            Some(std::mem::take(self))
        }
    }

    /// Iterates over the commands in reply order, each with its encoding.
    fn commands(&mut self) -> impl Iterator<Item = (&mut ReplyHandle, &[u8])> {
        let mut reads = self.placed.as_ref().map(|it| it.cut()).unwrap_or_default().into_iter();
        let parts = if self.moved.is_empty() { &*self.parts } else { &*self.moved };
        let mut writes = entry::requests(parts).map(|(bytes, _)| bytes);
        self.reply_handles.iter_mut().map(move |reply_handle| {
            let part = if reply_handle.is_placed() { reads.next() } else { writes.next() };
            // A write has no encoding if the batch's buffer was moved into an entry that the log
            // then rejected.
            (reply_handle, part.unwrap_or_default())
        })
    }

    /// Dissolves the batch into its commands, in reply order and each with its encoding.
    pub(crate) fn into_commands(mut self) -> Vec<(ReplyHandle, Vec<u8>)> {
        let parts = Vec::from_iter(self.commands().map(|(_, part)| part.to_vec()));
        self.reply_handles.into_iter().zip(parts).collect()
    }

    /// Takes out the reply handles, with the encodings, of the commands for which `fits` returns
    /// true. The commands stay in the batch, because it has already been proposed or forwarded.
    pub(crate) fn detach(
        &mut self,
        fits: impl Fn(&ReplyHandle, &[u8]) -> bool,
    ) -> Vec<(ReplyHandle, Vec<u8>)> {
        let all = self.commands().filter(|(it, part)| !it.is_placeholder() && fits(it, part));
        all.map(|(reply_handle, part)| (reply_handle.detach(), part.to_vec())).collect()
    }

    /// Returns whether any command's reply has a recipient.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.reply_handles.iter().all(ReplyHandle::is_placeholder)
    }

    /// Regains access to the writes after [`NextEntryBatches::encode_in_place`] has moved them into
    /// `entry`.
    pub(crate) fn share_with(&mut self, entry: impl FnOnce() -> Bytes) {
        if self.moved_bytes > 0 {
            self.moved = entry().slice(entry::HEADER_BYTES..entry::HEADER_BYTES + self.moved_bytes);
        }
    }

    /// Splits off everything after the first `kept` writes; `None` if there is nothing.
    pub(super) fn split_off(&mut self, kept: usize) -> Option<Self> {
        (1..self.writes()).contains(&kept).then(|| self.split(|nth| nth >= kept, true))
    }

    /// Splits off the writes that follow the last script allowed in one forwarded batch.
    fn split_scripts(&mut self) -> Option<Self> {
        if self.work.scripts <= FORWARDED_SCRIPTS_MAX {
            return None;
        }
        let mut scripts =
            entry::requests(&self.parts).enumerate().filter(|(_, it)| it.1.is_tried());
        let (last, _) = scripts.nth(FORWARDED_SCRIPTS_MAX - 1)?;
        drop(scripts);
        self.split_off(last + 1)
    }
}

/// A batch that a member has forwarded to this leader.
#[derive(Debug)]
pub(crate) struct BatchFromFollower {
    pub(crate) from: NodeId,
    /// The sequence number of the batch's first write. The other writes are numbered consecutively,
    /// so after a split, both members know the number of the second half.
    pub(crate) number: u64,
    /// The number of writes in the batch, each of which produces one reply.
    pub(crate) answers: usize,
    /// The estimated work of executing the writes.
    pub(crate) work: WorkEstimate,
    pub(crate) parts: Bytes,
    /// The leader ended an entry just before this batch while it executed the entry speculatively.
    /// The batch must begin a later entry, so that its first write is executed speculatively only
    /// once more.
    pub(crate) starts_entry: bool,
}

impl BatchFromFollower {
    /// Splits off everything after the first `kept` writes.
    pub(super) fn split_off(&mut self, kept: usize) -> Self {
        let bytes = entry::requests(&self.parts).take(kept).map(|(bytes, _)| bytes.len()).sum();
        let parts = self.parts.split_off(bytes);
        let (answers, work) = entry::check_forwarded(&parts).expect("the whole was checked");
        self.answers = kept;
        Self { number: self.number.wrapping_add(kept as u64), answers, work, parts, ..*self }
    }
}

/// The batches that were removed from the queues to form the next entry.
#[derive(Debug, Default)]
pub(crate) struct NextEntryBatches {
    pub(crate) attempts: BlockedRetryBatch,
    /// The batch of this node's own sessions.
    pub(crate) batch: LocalWriteBatch,
    /// The batches that members have forwarded.
    pub(crate) inbound: Vec<BatchFromFollower>,
}

impl NextEntryBatches {
    /// Returns how many requests of these batches contain scripts, which the leader must execute
    /// speculatively.
    pub(crate) fn scripts(&self) -> usize {
        self.batch.work.scripts + self.inbound.iter().map(|one| one.work.scripts).sum::<usize>()
    }

    /// The sender and number of each forwarded batch.
    pub(crate) fn forwarded(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.inbound.iter().map(|one| (one.from, one.number))
    }

    /// Encodes the entry without timestamp and seed. Retries of blocked commands come first,
    /// because they have waited longest. `carried` is the cost of the further retries that will be
    /// inserted after the pushes that unblock them.
    pub(crate) fn encode(&self, carried: ApplyDurationClass) -> Vec<u8> {
        let (attempts, parts) = (&self.attempts, &self.batch.parts);
        let inbound: usize = self.inbound.iter().map(|one| one.parts.len() + 32).sum();
        let mut bytes = Vec::with_capacity(
            entry::HEADER_BYTES + attempts.parts.len() + parts.len() + inbound + 64,
        );
        entry::put_header(&mut bytes);
        bytes.extend_from_slice(&attempts.parts);
        bytes.extend_from_slice(parts);
        for one in &self.inbound {
            entry::put_origin(&mut bytes, one.from, one.number, one.answers);
            bytes.extend_from_slice(&one.parts);
        }
        let inbound = self.inbound.iter().map(|one| one.work.cost).fold(carried, Ord::max);
        entry::mark(&mut bytes, self.batch.work.cost.max(inbound).max(attempts.work.cost));
        bytes
    }

    /// Like `encode`, for batches that will never be requeued. If the entry consists of one large
    /// batch, the entry reuses that batch's buffer, because fresh memory costs the event loop more
    /// than moving the bytes.
    pub(crate) fn encode_in_place(&mut self, carried: ApplyDurationClass) -> Vec<u8> {
        let is_alone = self.attempts.parts.is_empty() && self.inbound.is_empty();
        if self.batch.parts.len() <= SPARE_BYTES_MAX || !is_alone {
            return self.encode(carried);
        }
        let mut bytes = std::mem::take(&mut self.batch.parts);
        self.batch.moved_bytes = bytes.len();
        let header = self.encode(carried);
        bytes.reserve_exact(header.capacity());
        bytes.splice(..0, header);
        bytes
    }
}

/// Where a pipelined read is inserted into a batch of writes that has not been sent yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PipelinedReadOrder {
    /// The read executes just before the batch's last write, and so does not see that write.
    Before,
    /// The read executes after the batch's last write, and so sees that write.
    After,
}

/// Buffers larger than this are freed instead of reused.
const SPARE_BYTES_MAX: usize = 4 * ENTRY_BYTES_TARGET;
/// The maximum number of keys that one batch's reads may need from disk. The entry is not applied
/// until their values, however large, are fetched.
const COLD_KEYS_MAX: usize = 32;

/// The maximum number of scripts in a batch. The leader's event loop runs them without yielding.
const SCRIPTS_MAX: usize = 2048;
/// The maximum number of scripts in a forwarded batch. Before cluster format 4, a forwarded batch
/// cannot span entries, so the scripts' writes and replies must fit into one entry.
const FORWARDED_SCRIPTS_MAX: usize = 32;

impl LocalWriteBatch {
    /// Returns the number of writes in the batch. A transaction counts as one write.
    pub(crate) fn writes(&self) -> usize {
        self.reply_handles.len() - self.placed.as_ref().map_or(0, |placed| placed.len())
    }

    /// Records that executing the batch's `nth` write took the time `took`.
    pub(crate) fn executed(&self, nth: usize, took: Duration) {
        if let Some(reply_handle) = self.reply_handles.iter().filter(|it| !it.is_placed()).nth(nth)
        {
            reply_handle.executed(took);
        }
    }

    /// Returns true if the batch accepts no more commands. A read costs as much as a write of its
    /// size, so both count towards the limits.
    fn is_complete(&self) -> bool {
        let placed_bytes = self.placed.as_ref().map_or(0, |placed| placed.bytes());
        self.is_closed
            || self.parts.len() + placed_bytes >= ENTRY_BYTES_TARGET
            || self.cold_keys >= COLD_KEYS_MAX
            || self.work.scripts >= SCRIPTS_MAX
            || self.work.is_enough()
            || self.placed.as_ref().is_some_and(|placed| placed.is_enough())
    }

    /// Returns whether the batch is a likely cause of its leader's failure. A command that copies
    /// data, such as COPY, or a very large command can stall a leader. A script cannot, because a
    /// slow script moves to a worker thread, so scripts count only if the leader may have crashed.
    pub(crate) fn may_stop_leader(&self, may_have_crashed: bool) -> bool {
        let flags = if may_have_crashed { Flags::TRIED | Flags::COPIES } else { Flags::COPIES };
        let is_unbounded = |(_, part): (_, Part)| {
            let is_wide = |one: &Command| one.spec.flags.has(flags);
            part.commands().iter().any(is_wide)
                || WorkEstimate::of(&part, 0).cost == ApplyDurationClass::Long
        };
        entry::requests(&self.parts).any(is_unbounded)
    }

    /// Counts the keys of a read that are not in memory. Returns whether the read needs a prefetch
    /// because the preceding writes do not load all of its keys.
    fn count_cold_keys(
        &mut self,
        side: PipelinedReadOrder,
        part: &[u8],
        keyspace: &Keyspace,
    ) -> bool {
        let mut wants_keys = false;
        self.loaded_keys.catch_up(&self.parts);
        each_command(part, |command, args| {
            for at in command.spec.key_positions(args) {
                let (db, key) = (command.db, args.at(at));
                if side == PipelinedReadOrder::Before || !self.loaded_keys.has(db, key) {
                    wants_keys = true;
                    self.cold_keys += usize::from(!keyspace.knows(db, key));
                }
            }
        });
        wants_keys
    }
}

/// Classifies the write that is encoded in `part`.
pub(crate) fn class_of(reply_handle: &ReplyHandle, part: &[u8]) -> CommandClass {
    if reply_handle.is_lone_renewal(part) {
        CommandClass::Renewal
    } else if entry::requests(part).any(|(_, part)| part.needs_free_space()) {
        CommandClass::GrowingWrite
    } else {
        CommandClass::FreeingWrite
    }
}
