//! Evicts keys when the data exceeds the memory limit. The leader selects keys on a worker thread,
//! and proposes an entry that deletes them (`docs/design/memory.md`).
//!
//! ```text
//!   0 ── data ──┤ limit ── half of the reserve ──┤ writes that grow the data wait
//!           ▲   └ a round begins
//!           └ and evicts down to here
//! ```

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::{CommandId, OwnedArgs, command};
use quorate_consensus::Index;
use quorate_consensus::peers::LinkKind;
use quorate_env::Mono;
use quorate_keyspace::{AccessTable, Victims};

use crate::commands::jobs::CommandJobResult;
use crate::commands::write::batch::PendingWrites;
use crate::commands::write::cleaning::{CleanupScheduler, indexing_step};
use crate::commands::write::inbound::LeaderQueue;
use crate::commands::write::own::{own_rights, put_own};
use crate::context::local::ReplicaContext;
use crate::encoding::entry;
use crate::encoding::frames::Frame;

/// A round evicts an extra 1/`SLACK_SHARE` of the limit, so that not every write needs a round.
const SLACK_SHARE: u64 = 128;
const SLACK_BYTES_MAX: u64 = 1024 * 1024;
/// A shard's memory limit fluctuates with the other shards' data. If it rises by up to
/// 1/`SWAY_SHARE` and falls back, that does not count as lowering the limit, which would let one
/// entry of writes proceed without waiting for eviction.
const SWAY_SHARE: u64 = 32;
/// How long a data size reported by another member stays valid.
const SIZE_LIFETIME: Duration = Duration::from_secs(1);
/// A shard that exceeds its memory share by 1/`JUMP_DIVISOR` waits for `REPORT_DELAY` before it
/// evicts. After a large write, the followers' reports do not include the new value yet.
const JUMP_DIVISOR: u64 = 4;
const REPORT_DELAY: Duration = Duration::from_millis(250);
/// How long a shard evicts its own keys instead of waiting, after other shards evicted too slowly.
const SELF_RELIANCE: Duration = Duration::from_secs(10);

/// The state of the leader's eviction round. Only one round is in progress at a time.
#[derive(Debug, Default)]
enum EvictionRoundState {
    #[default]
    None,
    /// A worker thread is selecting the keys to evict.
    Choosing,
    Chosen(Victims),
    /// The entry with this index evicts the selected keys.
    Proposed(Index),
    /// The worker thread found no key to evict. The leader retries after the next tick.
    Failed,
}

/// The data size that a member with the memory engine has reported.
#[derive(Clone, Copy, Debug)]
struct ReportedDataSize {
    applied: Index,
    bytes: u64,
    heard_at: Mono,
}

#[derive(Debug, Default)]
pub(crate) struct Evictor {
    step: EvictionRoundState,
    /// The data size that another member reported most recently.
    told: Option<ReportedDataSize>,
    /// The log index up to which evicted data was still being freed. A data size that was measured
    /// at an earlier index is too high.
    freed_until: Index,
    /// The memory limit, and the lowest memory usage at which an entry was proposed since that
    /// limit was set.
    lowest: Option<(u64, u64)>,
    /// The memory usage that was measured for the next entry. `None` unless the check of eviction's
    /// progress has allowed that entry to grow the data.
    pub(crate) admits_at: Option<u64>,
    /// When the queued writes began to wait for eviction.
    behind_since: Option<Mono>,
    /// The last time that writes had been waiting for eviction for half of their time limit.
    stalled_at: Option<Mono>,
    /// Since when the shard has been far above its memory share.
    jumped_at: Option<Mono>,
    /// When writes last timed out waiting for eviction.
    failed_at: Option<Mono>,
    /// The time up to which the key access statistics (for LRU and LFU) have been aged.
    ticked_at: Option<Mono>,
    /// A worker thread is enlarging the table that tracks key usage.
    is_growing: bool,
    /// When this node last proposed its configured eviction policy.
    configured_at: Option<Mono>,
}

/// Methods that only the leader uses.
impl Evictor {
    /// Returns whether the next entry's writes must wait for eviction, or `None` if nothing can be
    /// evicted. `is_busy` is true while a worker thread applies an expensive entry.
    pub(crate) fn holds_writes(
        &mut self,
        on: &ReplicaContext,
        writes: &LeaderQueue<'_>,
        cleanup: &mut CleanupScheduler,
        is_busy: bool,
    ) -> Option<bool> {
        self.admits_at = None;
        if !on.can_free_memory()
            // This node's configured policy is about to replace the replicated eviction policy,
            // which came from a restored backup or from a flag that has been removed.
            || policy_to_store(on).is_some()
        {
            self.behind_since = None;
            return None;
        }
        // A leader with a disk engine can't tell what eviction would free. It uses the size
        // reported by the members that keep their data in memory, since the limit exists for them.
        let (applied, now) = (on.applied(), on.now());
        let own = on.keyspace().evictable_bytes().map(|bytes| ReportedDataSize {
            applied,
            bytes,
            heard_at: now,
        });
        let live = own.or(self.told_lately(now));
        if let Some(live) = live {
            self.begin_round(on, cleanup, live, is_busy);
        }
        // Until a member has reported its size, this node's own size decides whether writes wait.
        let held = || on.keyspace().engine().stats().held_bytes;
        let bytes =
            live.map_or_else(|| on.keyspace().own_bytes().saturating_sub(held()), |it| it.bytes);
        let work = writes.next_work();
        Some(self.is_behind(on, writes, bytes) && (work.grows || work.scripts > 0))
    }

    /// On each tick: makes the policy in the leader's own settings the cluster's policy, unless the
    /// last leader's settings had the same one. So a policy chosen with CONFIG SET outlasts
    /// restarts and elections.
    pub(crate) fn store_policy(&mut self, on: &ReplicaContext, writes: &mut PendingWrites) {
        if let Some(pairs) = policy_to_store(on) {
            writes.push_setting(on, &mut self.configured_at, CommandId::EvictionSet, &pairs);
        }
    }

    fn told_lately(&self, now: Mono) -> Option<ReportedDataSize> {
        self.told.filter(|told| now.since(told.heard_at) < SIZE_LIFETIME)
    }

    /// On a node with the disk engine, returns the data size that a member with the memory engine
    /// has recently reported.
    pub(crate) fn told_bytes(&self, on: &ReplicaContext) -> Option<u64> {
        self.told_lately(on.now()).filter(|_| on.keyspace().may_be_cold()).map(|told| told.bytes)
    }

    pub(crate) fn has_victims(&self) -> bool {
        matches!(self.step, EvictionRoundState::Chosen(_))
    }

    /// Records the memory usage at which the next entry is proposed, if it is the lowest usage
    /// since the memory limit was set.
    #[inline]
    pub(crate) fn note_entry(&mut self) {
        if let (Some(taken), Some((_, lowest))) = (self.admits_at, &mut self.lowest) {
            *lowest = taken.min(*lowest);
        }
    }

    /// Resets eviction, because this node is not the leader or the policy no longer evicts.
    pub(crate) fn give_up(&mut self) {
        self.step = EvictionRoundState::None;
        (self.lowest, self.admits_at, self.behind_since) = (None, None, None);
        self.jumped_at = None;
    }

    /// Encodes the entry for `index`, which evicts any selected keys and has no client writes.
    pub(crate) fn entry_of_victims(&mut self, on: &ReplicaContext, index: Index) -> Vec<u8> {
        let mut bytes = Vec::new();
        entry::put_header(&mut bytes);
        if let EvictionRoundState::Chosen(Victims { seen, keys }) = &self.step {
            let (spec, seen) = (command::spec(CommandId::Evict), seen.to_string());
            for of_database in Vec::from_iter(keys).chunk_by(|one, other| one.0 == other.0) {
                let db = of_database.first().map_or(0, |(db, _)| *db);
                let keys = of_database.iter().map(|(_, key)| key.as_slice());
                let args =
                    OwnedArgs::new([spec.name.as_bytes(), seen.as_bytes()].into_iter().chain(keys));
                put_own(&mut bytes, (own_rights(on), db), spec.id, args.as_args());
            }
            self.step = EvictionRoundState::Proposed(index);
        }
        bytes
    }

    /// Starts selecting keys on a worker thread if the data exceeds the limit.
    fn begin_round(
        &mut self,
        on: &ReplicaContext,
        cleanup: &mut CleanupScheduler,
        live: ReportedDataSize,
        is_busy: bool,
    ) {
        let applied = on.applied();
        match self.step {
            EvictionRoundState::Proposed(index) if index <= applied => {
                (self.step, self.freed_until) = (EvictionRoundState::None, index);
            }
            EvictionRoundState::None => {}
            _ => return,
        }
        // The elements and search index postings of an evicted key are freed later. Evicting more
        // before that would evict too much. A shard split or the initial scan of an index takes too
        // long to wait for.
        let keyspace = on.keyspace();
        let has_long_work = keyspace.has_split_work() || indexing_step(on, 0).is_some();
        let is_freeing = cleanup.have_left_some() && !has_long_work;
        if keyspace.has_garbage() || keyspace.has_outdated_postings() || is_freeing {
            self.freed_until = applied.next();
            cleanup.is_due |= live.bytes > on.memory_limit && !cleanup.are_on();
            return;
        }
        let freed_until = self.freed_until.min(applied);
        self.freed_until = freed_until;
        let Some(limit) = self.target_bytes(on, live.bytes) else { return };
        if live.bytes <= limit || live.applied < freed_until || is_busy {
            return;
        }
        let bytes = live.bytes - limit + (limit / SLACK_SHARE).min(SLACK_BYTES_MAX);
        let (frozen, seed) = (on.keyspace().freeze(), on.env.rng.next_u64());
        self.step = EvictionRoundState::Choosing;
        on.read_elsewhere(move || {
            CommandJobResult::Victims(frozen.victims(bytes, live.bytes, seed))
        });
    }

    /// Returns the size above which keys are evicted, or `None` if no round may begin now.
    fn target_bytes(&mut self, on: &ReplicaContext, live_bytes: u64) -> Option<u64> {
        let Some(share) = &on.memory_share else { return Some(on.memory_limit) };
        let now = on.now();
        let jumped_at = self.jumped_at.take().unwrap_or(now);
        if share.relies_on_neighbours {
            return None;
        }
        if self.behind_since.is_some_and(|since| now.since(since) >= on.settings.patience / 4) {
            self.stalled_at = Some(now);
        }
        if self.stalled_at.is_some_and(|at| now.since(at) < SELF_RELIANCE) {
            return Some(on.memory_limit);
        }
        let part = share.eviction_bytes;
        if live_bytes.saturating_sub(part) > on.memory_reserve.max(part / JUMP_DIVISOR) {
            self.jumped_at = Some(jumped_at);
            if now.since(jumped_at) < REPORT_DELAY {
                return None;
            }
        }
        Some(part)
    }

    /// Stores the keys that the worker thread has selected for eviction.
    pub(crate) fn victims_chosen(&mut self, on: &ReplicaContext, victims: Victims) {
        if !matches!(self.step, EvictionRoundState::Choosing) {
            return;
        }
        self.step = if on.keyspace().can_evict() && !victims.keys.is_empty() {
            EvictionRoundState::Chosen(victims)
        } else {
            EvictionRoundState::Failed
        };
    }

    /// True while writes that grow the data should wait for eviction. If eviction makes no
    /// progress, they stop waiting and are refused as they would be without eviction.
    fn is_behind(
        &mut self,
        on: &ReplicaContext,
        writes: &LeaderQueue<'_>,
        live_bytes: u64,
    ) -> bool {
        let (limit, reserve, now) = (on.memory_limit, on.memory_reserve, on.now());
        // Evicted values stay in memory while a snapshot is made of an older state.
        let held = on.keyspace().engine().stats().held_bytes.saturating_sub(reserve);
        let taken =
            live_bytes.saturating_add(held).saturating_add(writes.own.in_flight.bounds().growth);

        // After the limit is lowered, usage may be far above it. An entry of writes may then
        // proceed whenever usage is lower than it was for every entry since the limit was lowered.
        let lowest = match self.lowest {
            Some((of, lowest)) if limit > of.saturating_add(of / SWAY_SHARE) => (limit, lowest),
            Some((of, lowest)) if limit >= of => (of, lowest),
            _ => (limit, u64::MAX),
        };
        self.lowest = Some(lowest);
        if taken < limit.saturating_add(reserve / 2).max(lowest.1) {
            (self.admits_at, self.behind_since) = (Some(taken), None);
            return false;
        }
        // Without writes nothing waits, so the timeout must not run.
        if !writes.has_any() {
            self.behind_since = None;
            return false;
        }
        let waits = now.since(*self.behind_since.get_or_insert(now)) < on.settings.patience / 2;
        if !waits {
            self.failed_at = Some(now);
        }
        waits
    }

    /// True if writes have recently timed out waiting for eviction.
    pub(crate) fn has_failed_lately(&self, on: &ReplicaContext) -> bool {
        self.failed_at.is_some_and(|at| on.now().since(at) < on.settings.patience / 2)
    }
}

/// Methods that every member uses.
impl Evictor {
    /// Called on each tick. Reports and ages the key access statistics.
    pub(crate) fn on_tick(&mut self, on: &ReplicaContext) {
        if !on.keyspace().eviction_policy().evicts() {
            self.give_up();
            self.ticked_at = None;
            return;
        }
        if matches!(self.step, EvictionRoundState::Failed) {
            self.step = EvictionRoundState::None;
        }
        let usage = on.keyspace().usage().cloned();
        tell_usage(on, usage.as_deref().map(AccessTable::take_news).unwrap_or_default().into());
        usage.into_iter().for_each(|usage| self.maintain_usage(on, usage));
    }

    fn maintain_usage(&mut self, on: &ReplicaContext, usage: Arc<AccessTable>) {
        let now = on.now();
        let ticked_at = self.ticked_at.get_or_insert(now);
        // The access statistics age in whole milliseconds, so leave the fraction for the next tick.
        let passed = now.since(*ticked_at);
        let passed =
            passed.saturating_sub(Duration::from_nanos((passed.subsec_nanos() % 1_000_000).into()));
        *ticked_at = *ticked_at + passed;
        usage.advance(passed);
        let keys = on.keyspace().databases().iter().map(|row| row.keys).sum();
        if !usage.fits(keys) && !std::mem::replace(&mut self.is_growing, true) {
            on.read_elsewhere(move || {
                CommandJobResult::UsageGrown(Box::new(usage.resized_for(keys)), usage)
            });
        }
    }

    /// Replaces `old`, the table of key access statistics, with the larger copy that a worker
    /// thread has built.
    pub(crate) fn usage_grown(
        &mut self,
        on: &mut ReplicaContext,
        grown: AccessTable,
        old: Arc<AccessTable>,
    ) {
        self.is_growing = false;
        on.machine.keyspace_mut().replace_usage(&old, grown);
        on.free(Box::new(old));
    }

    /// Records another member's report of the keys read there (`reads`) and its data size
    /// (`bytes`).
    pub(crate) fn usage_told(
        &mut self,
        on: &ReplicaContext,
        applied: Index,
        bytes: u64,
        reads: &[u8],
    ) {
        on.keyspace().usage().into_iter().for_each(|usage| usage.hear(reads));
        let heard_at = on.now();
        let is_newer = |told: ReportedDataSize| {
            told.applied <= applied || heard_at.since(told.heard_at) >= SIZE_LIFETIME
        };
        if bytes > 0 && self.told.is_none_or(is_newer) {
            self.told = Some(ReportedDataSize { applied, bytes, heard_at });
        }
    }
}

/// Returns the arguments of EVICTION.SET if this node's configured policy must be stored. A shard
/// never stores one, because it uses the root group's policy.
fn policy_to_store(on: &ReplicaContext) -> Option<[&'static str; 4]> {
    let own = on.keyspace().eviction_to_store(on.settings.eviction_policy);
    own.filter(|_| on.machine.catalog().ownership().is_none())
}

/// Tells all members which keys were read here, because any of them may be the next leader.
fn tell_usage(on: &ReplicaContext, reads: Bytes) {
    let bytes = on.keyspace().evictable_bytes().unwrap_or(0);
    let has_reads = !reads.is_empty();
    let frame = Frame::Usage { applied: on.applied(), bytes, reads };
    for node in on.others() {
        if has_reads || (bytes > 0 && on.leader() == Some(node)) {
            on.send_frame(node, LinkKind::Bulk, &frame);
        }
    }
}
