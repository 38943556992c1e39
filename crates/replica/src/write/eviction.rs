//! Eviction: beyond the memory limit, the leader has keys chosen on a lane, and deletes them with
//! an entry of its own (`docs/decisions/0038`).
//!
//! ```text
//!   0 ── data ──┤ limit ── half of the reserve ──┤ writes that grow the data wait
//!           ▲   └ a round begins
//!           └ and evicts down to here
//! ```

pub(crate) mod state;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::{Call, CommandId, Consistency, OwnedArgs, command};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, ProposeError};
use quorate_engine::EngineError;
use quorate_keyspace::{Usage, Victims};

use self::state::{EvictionStep, Size};
use crate::apply::storage::stop_for_engine;
use crate::entry;
use crate::frames::Frame;
use crate::jobs::Job;
use crate::replica::{Replica, Stop};
use crate::scripts::trial::Made;
use crate::session::Pipeline;
use crate::users::Mark;
use crate::write::batch::Taken;
use crate::write::free_space::reserve;

/// A round goes this fraction below the limit, so that not every write needs one.
const SLACK_SHARE: u64 = 128;
const SLACK_BYTES_MAX: u64 = 1024 * 1024;
/// A size that another member has told is believed for so long.
const SIZE_LIFETIME: Duration = Duration::from_secs(1);

/// The side of the leader.
impl Replica {
    /// Called before the leader makes an entry, unless the policy is `noeviction`. `None`: it may
    /// go on. Otherwise its writes have to wait, and the result tells whether an entry was
    /// proposed.
    pub(crate) fn evict_for_batch(&mut self) -> Option<bool> {
        self.eviction.admits_at = None;
        if !self.is_leading()
            || !self.can_free_memory()
            // The policy of a restored backup, or of a flag that was removed, is about to end.
            || self.machine.keyspace().eviction_to_store(self.settings.eviction_policy).is_some()
            || self.is_engine_full()
            || self.log.borrow().is_stuck()
        {
            return None;
        }
        let live = self.live_size();
        live.into_iter().for_each(|live| self.begin_round(live));
        // Until a member has told its size, this node's own is good enough to make writes wait.
        let bytes = live.map_or_else(|| self.own_live_bytes(), |live| live.bytes);
        let work = self.writes.next_work();
        let holds = self.is_behind(bytes) && (work.grows || work.scripts > 0);
        let cleans = self.housekeep || self.cleanup.go_on(&*self.env.clock);
        let is_timestamp_wanted = self.timestamp_wanted_ms > self.machine.keyspace().timestamp_ms();
        // Garbage and reads must not wait behind the writes.
        let has_entry = matches!(self.eviction.step, EvictionStep::Chosen(_))
            || (holds && (cleans || is_timestamp_wanted));
        if !has_entry {
            return holds.then_some(false);
        }
        let group = self.group.as_mut()?;
        match group.accepts(0) {
            Err(ProposeError::Full) => None,
            // A trial is made for the next index.
            Ok(()) if !group.is_writing() && !self.scripts.is_trying() => {
                self.propose_victims(cleans);
                Some(true)
            }
            _ => Some(false),
        }
    }

    /// True if keys can be evicted, or the elements of the last ones are still being freed.
    pub(crate) fn can_free_memory(&self) -> bool {
        let keyspace = self.machine.keyspace();
        keyspace.eviction_policy().evicts() && (keyspace.can_evict() || keyspace.has_garbage())
    }

    /// True when frozen states keep so many old values that this node is beyond its reserve.
    pub fn holds_too_much(&self) -> bool {
        let (held, limit) =
            (self.machine.keyspace().engine().stats().held_bytes, self.settings.max_memory_bytes);
        !self.settings.is_on_disk()
            && held > reserve(limit)
            && self.used_bytes() > limit.saturating_add(reserve(limit))
    }

    /// The memory that evicting all keys would free.
    fn own_live_bytes(&self) -> u64 {
        self.used_bytes().saturating_sub(self.machine.keyspace().engine().stats().held_bytes)
    }

    /// The size that counts against the limit. Files shrink only long after keys were deleted, so a
    /// leader with the disk engine goes by the members for whose sake there is a limit.
    fn live_size(&self) -> Option<Size> {
        let now = self.now();
        if self.settings.is_on_disk() {
            return self.eviction.told.filter(|told| now.since(told.heard_at) < SIZE_LIFETIME);
        }
        Some(Size { applied: self.machine.applied(), bytes: self.own_live_bytes(), heard_at: now })
    }

    /// Has keys chosen if the data exceed the limit.
    fn begin_round(&mut self, live: Size) {
        let applied = self.machine.applied();
        match self.eviction.step {
            EvictionStep::Proposed(index) if index <= applied => {
                (self.eviction.step, self.eviction.freed_until) = (EvictionStep::None, index);
            }
            EvictionStep::None => {}
            _ => return,
        }
        // The elements of an evicted collection are freed later. Whoever went on meanwhile would
        // evict many times as much as necessary.
        if self.machine.keyspace().has_garbage() || self.cleanup.have_left_some() {
            self.eviction.freed_until = applied.next();
            self.housekeep |= live.bytes > self.memory_limit && !self.cleanup.are_on();
            return;
        }
        let freed_until = self.eviction.freed_until.min(applied);
        self.eviction.freed_until = freed_until;
        let limit = self.memory_limit;
        if live.bytes <= limit || live.applied < freed_until || self.apply_queue.is_busy() {
            return;
        }
        let bytes = live.bytes - limit + (limit / SLACK_SHARE).min(SLACK_BYTES_MAX);
        let (frozen, seed) = (self.machine.keyspace().freeze(), self.env.rng.next_u64());
        self.eviction.step = EvictionStep::Choosing;
        self.read_elsewhere(move || Job::Victims(frozen.victims(bytes, live.bytes, seed)));
    }

    /// The lane has chosen.
    pub(crate) fn victims_chosen(
        &mut self,
        chosen: Result<Victims, EngineError>,
    ) -> Result<(), Stop> {
        let victims = chosen.map_err(|error| stop_for_engine(&error))?;
        let is_wanted = self.is_leading() && self.machine.keyspace().can_evict();
        self.eviction.step = if is_wanted && !victims.keys.is_empty() {
            EvictionStep::Chosen(victims)
        } else {
            EvictionStep::Failed
        };
        Ok(())
    }

    /// True while writes that grow the data should wait for eviction. If that does not get on, they
    /// are refused as without it.
    fn is_behind(&mut self, live_bytes: u64) -> bool {
        let (limit, reserve, now) = (self.memory_limit, reserve(self.memory_limit), self.now());
        // Evicted values stay in memory while a snapshot is made of an older state.
        let held = self.machine.keyspace().engine().stats().held_bytes.saturating_sub(reserve);
        let taken = live_bytes.saturating_add(held).saturating_add(self.proposed_bytes());
        let eviction = &mut self.eviction;
        // Far beyond a limit that was lowered, an entry may go whenever there was progress.
        let lowest = eviction.lowest.filter(|(of, _)| *of == limit).unwrap_or((limit, u64::MAX));
        eviction.lowest = Some(lowest);
        if taken < limit.saturating_add(reserve / 2).max(lowest.1) {
            (eviction.admits_at, eviction.behind_since) = (Some(taken), None);
            return false;
        }
        // Writes wait only while there are some.
        if !self.writes.has_any() {
            eviction.behind_since = None;
            return false;
        }
        now.since(*eviction.behind_since.get_or_insert(now)) < self.settings.patience / 2
    }

    /// Proposes an entry without clients' writes, and with the victims if there are any.
    fn propose_victims(&mut self, cleans: bool) {
        let Some(group) = &self.group else { return };
        let (index, mut bytes) = (group.last().0.next(), Vec::new());
        entry::put_header(&mut bytes);
        if let EvictionStep::Chosen(Victims { seen, keys }) = &self.eviction.step {
            let (spec, seen) = (command::spec(CommandId::Evict), seen.to_string());
            let (acl_version, keys) = (
                Mark::of(self.machine.keyspace(), &Pipeline::default()).acl_version,
                Vec::from_iter(keys),
            );
            for of_database in keys.chunk_by(|one, other| one.0 == other.0) {
                let db = of_database.first().map_or(0, |(db, _)| *db);
                let keys = of_database.iter().map(|(_, key)| key.as_slice());
                let args =
                    OwnedArgs::new([spec.name.as_bytes(), seen.as_bytes()].into_iter().chain(keys));
                let (args, consistency) = (args.as_args(), Consistency::Configured);
                entry::put_acl_version(&mut bytes, acl_version);
                entry::put_command(
                    &mut bytes,
                    &Call { spec, db, args, consistency, idempotency: None },
                );
            }
            self.eviction.step = EvictionStep::Proposed(index);
        }
        let timestamp_ms = self.timestamp.now_ms(&*self.env.clock).max(self.timestamp_wanted_ms);
        entry::seal(&mut bytes, timestamp_ms, self.env.rng.next_u64());
        self.timestamp_wanted_ms = 0;
        self.propose_taken(Taken::default(), Made { entry: bytes, ..Made::default() }, cleans);
    }

    /// The leader makes the policy of its own settings that of the cluster, unless the last leader
    /// had the same. So what CONFIG SET has chosen outlasts restarts and elections.
    fn configure_eviction(&mut self) {
        let spec = command::spec(CommandId::EvictionSet);
        let is_pending = |at| self.now().since(at) < self.settings.patience;
        if let Some(pairs) =
            self.machine.keyspace().eviction_to_store(self.settings.eviction_policy)
            && self.is_leading()
            && self.format() >= spec.format
            && !self.eviction.configured_at.is_some_and(is_pending)
        {
            self.eviction.configured_at = Some(self.now());
            let args = OwnedArgs::new([spec.name].into_iter().chain(pairs));
            self.writes.push_own(
                &*self.env.clock,
                self.machine.keyspace(),
                spec.id,
                args.as_args(),
            );
        }
    }
}

/// The side of every member.
impl Replica {
    /// On each tick.
    pub(crate) fn tick_eviction(&mut self) {
        self.configure_eviction();
        let evicts = self.machine.keyspace().eviction_policy().evicts();
        if !evicts || !self.is_leading() {
            self.eviction.give_up();
        }
        if !evicts {
            self.eviction.ticked_at = None;
            return;
        }
        if matches!(self.eviction.step, EvictionStep::Failed) {
            self.eviction.step = EvictionStep::None;
        }
        let usage = self.machine.keyspace().usage().cloned();
        self.tell_usage(usage.as_deref().map(Usage::take_news).unwrap_or_default().into());
        usage.into_iter().for_each(|usage| self.maintain_usage(usage));
    }

    fn maintain_usage(&mut self, usage: Arc<Usage>) {
        let now = self.now();
        let ticked_at = self.eviction.ticked_at.get_or_insert(now);
        // The table counts whole milliseconds: the rest is left for the next tick.
        let passed = now.since(*ticked_at);
        let passed =
            passed.saturating_sub(Duration::from_nanos((passed.subsec_nanos() % 1_000_000).into()));
        *ticked_at = *ticked_at + passed;
        usage.advance(passed);
        let keys = self.machine.keyspace().databases().iter().map(|row| row.keys).sum();
        if usage.is_too_small_for(keys) && !std::mem::replace(&mut self.eviction.is_growing, true) {
            self.read_elsewhere(move || Job::UsageGrown(Box::new(usage.grown_for(keys)), usage));
        }
    }

    /// The lane has made a larger table of `old`.
    pub(crate) fn usage_grown(&mut self, grown: Usage, old: Arc<Usage>) {
        self.eviction.is_growing = false;
        self.machine.keyspace_mut().replace_usage(&old, grown);
        self.free(Box::new(old));
    }

    /// Tells all members which keys were read here, because any of them may be the next leader.
    fn tell_usage(&self, reads: Bytes) {
        let bytes = if self.settings.is_on_disk() { 0 } else { self.own_live_bytes() };
        let has_reads = !reads.is_empty();
        let frame = Frame::Usage { applied: self.machine.applied(), bytes, reads };
        for (node, _) in self.members().iter().filter(|(node, _)| *node != self.node) {
            if has_reads || (bytes > 0 && self.leader() == Some(node)) {
                self.send_frame(node, LinkKind::Bulk, &frame);
            }
        }
    }

    /// Another member has answered `reads`, and its data take `bytes` of memory.
    pub(crate) fn usage_told(&mut self, applied: Index, bytes: u64, reads: &[u8]) {
        self.machine.keyspace().usage().into_iter().for_each(|usage| usage.hear(reads));
        let heard_at = self.now();
        let is_newer =
            |told: Size| told.applied <= applied || heard_at.since(told.heard_at) >= SIZE_LIFETIME;
        if bytes > 0 && self.eviction.told.is_none_or(is_newer) {
            self.eviction.told = Some(Size { applied, bytes, heard_at });
        }
    }
}
