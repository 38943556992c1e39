//! Handles a request that exceeds the free memory while the leader executes it speculatively:
//! either the entry ends before the request, or the whole request is rejected.

use quorate_api::command::{Cost, Family};
use quorate_api::{ErrorCode, Reply};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_keyspace::KeySizes;

use super::{TrialState, TrialStopReason};
use crate::encoding::entry::{Part, PartDecoder, WorkEstimate};

/// Returns the OOM error for a request that needs more memory than is free.
pub(super) fn too_large() -> Reply {
    let text = "nothing was changed: this needs more memory than is left below 'maxmemory'; do \
                less at a time, delete data, or raise the limit";
    Reply::error(ErrorCode::Oom, text)
}

impl TrialState<'_, '_, '_, '_> {
    /// Returns whether the data, including the speculative writes so far, has reached the limit.
    pub(super) fn is_full(&self) -> bool {
        let below_limit = self.inputs.space.below_limit.max(self.versioned_bytes);
        self.growth >= below_limit.saturating_add(self.evictable())
    }

    /// Returns whether the remaining requests without scripts are sure to fit into memory, and so
    /// need not be executed speculatively.
    pub(super) fn rest_fits(&self) -> bool {
        let free = self.inputs.space.below_limit.saturating_sub(self.growth);
        self.inputs.known.is_some_and(|known| known.growth <= free)
    }

    /// Returns the bytes that the current request may expect eviction to free. This is 0 if the
    /// entry has grown the data and can end before the request, which can then wait for eviction.
    fn evictable(&self) -> u64 {
        if self.ending.is_some() && self.growth > 0 { 0 } else { self.inputs.space.evictable }
    }

    /// Returns the most bytes that the entry may have added to the data after the current request.
    fn growth_max(&self, work: WorkEstimate) -> u64 {
        // As in Redis, a write that begins below the limit is not refused for its own size.
        let own = if self.is_full() { 0 } else { work.memory_bytes() };
        let below_ceiling = self.inputs.space.below_ceiling.max(self.versioned_bytes);
        below_ceiling.saturating_add(own + self.evictable())
    }

    /// Returns the error reply if the request must not run. Otherwise sets its memory limit.
    pub(super) fn admit(
        &mut self,
        (parts, part): (&PartDecoder<'_>, &Part),
        work: WorkEstimate,
    ) -> Result<Option<Reply>, TrialStopReason> {
        let (space, commands) = (&self.inputs.space, part.commands());
        let is_versioned = commands.iter().all(|one| one.spec.family == Family::Versioned);
        self.versioned_bytes = if is_versioned { space.for_versioned } else { 0 };
        // Prefer ending the entry to rejecting the request. The earlier requests may have replaced
        // more than they added, or eviction may make space, so the request may fit into the next
        // entry.
        let ending = self.ending.filter(|_| self.growth > 0 && space.below_limit > 0);
        if let Some(ending) = ending.filter(|_| work.scripts > 0 && self.is_full()) {
            return Err(TrialStopReason::Ends(ending));
        }
        let keyspace = &mut *self.calls.borrow_mut().keyspace;
        let memory_max = space.memory.saturating_add(work.memory_bytes());
        let extension = match part {
            Part::Command(one) if one.spec.cost() == Cost::ByValues => {
                keyspace.extension(one.db, one.spec, parts.args(one), KeySizes::GrownBy(0))
            }
            _ => 0,
        };
        let refusal = if self.is_full() && commands.iter().any(|one| one.spec.needs_free_space()) {
            Reply::error(ErrorCode::Oom, space.why)
        } else if extension > 0 && self.growth + extension > self.growth_max(work).min(memory_max) {
            too_large()
        } else {
            keyspace.limit_memory(memory_max);
            return Ok(None);
        };
        ending.map_or(Ok(Some(refusal)), |ending| Err(TrialStopReason::Ends(ending)))
    }

    /// Checks that the request that has just executed did not grow the data too much. `grows` is
    /// true if one of its commands may grow the data.
    pub(super) fn check_growth(
        &mut self,
        work: WorkEstimate,
        grows: bool,
    ) -> Result<(), TrialStopReason> {
        let growth = self.calls.borrow().keyspace.growth(self.inputs.space.below_limit);
        let growth_max = self.growth_max(work);
        // A job queue worker that frees more than it adds must not be rejected. Checking that needs
        // a pass over all the entry's writes, so the request is deferred to its own entry if
        // possible.
        if grows
            && !planted::is(PlantedBug::CeilingIgnored)
            && growth > self.growth.max(growth_max)
            && (self.ending.is_some() || self.calls.borrow().keyspace.net_growth()? > growth_max)
        {
            let may_evict_more = work.scripts > 0 && self.inputs.space.evictable_max > 0;
            let stop = if may_evict_more { Self::outgrows } else { Self::does_not_fit };
            return Err(stop(self, self.memory_error()));
        }
        self.growth = growth;
        Ok(())
    }

    /// Returns the error for a request that has used too much memory.
    pub(super) fn memory_error(&self) -> Reply {
        let why = self.inputs.space.why;
        if self.is_full() { Reply::error(ErrorCode::Oom, why) } else { too_large() }
    }
}
