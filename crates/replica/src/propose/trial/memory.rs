//! What a trial does with a part for which the free space does not suffice: the entry ends before
//! it, or the part is refused as a whole.

use quorate_api::command::{Cost, Flags};
use quorate_api::{ErrorCode, Reply};
use quorate_keyspace::Sizes;

use super::{Break, Run};
use crate::entry::{Part, Parts, Work};

/// Each part that is refused after it has run makes the trial start again. After so many, the later
/// parts that may take much memory are refused without running.
const REFUSALS_MAX: usize = 4;

/// The reply to a part that takes more memory than is free.
fn too_large() -> Reply {
    let text = "nothing was changed: this needs more memory than is left below 'maxmemory'; do \
                less at a time, delete data, or raise the limit";
    Reply::error(ErrorCode::Oom, text)
}

impl Run<'_, '_, '_, '_> {
    /// True when the data and the parts so far have reached the limit.
    pub(super) fn is_full(&self) -> bool {
        self.growth >= self.inputs.space.below_limit.saturating_add(self.evictable())
    }

    /// A part before which the entry can end waits for eviction instead.
    fn evictable(&self) -> u64 {
        if self.ending.is_some() && self.growth > 0 { 0 } else { self.inputs.space.evictable }
    }

    /// The most that the entry may have added to the data after this part.
    fn growth_max(&self, work: Work) -> u64 {
        // As in Redis, a write that begins below the limit is not refused for its own size.
        let own = if self.is_full() { 0 } else { work.memory_bytes() };
        self.inputs.space.below_ceiling.saturating_add(own + self.push_bytes + self.evictable())
    }

    /// The reply to part `nth` if it must not run. Otherwise sets the limit under which it runs.
    pub(super) fn admit(
        &self,
        nth: usize,
        (parts, part): (&Parts<'_>, &Part),
        work: Work,
    ) -> Result<Option<Reply>, Break> {
        if let Some(refusal) = self.refused.get(&nth) {
            return Ok(Some(refusal.clone()));
        }
        let (space, commands) = (&self.inputs.space, part.commands());
        // The parts before it may have replaced more than they have added, or eviction may make
        // space: the next entry will see.
        let ending = self.ending.filter(|_| self.growth > 0 && space.below_limit > 0);
        if let Some(ending) = ending.filter(|_| work.scripts > 0 && self.is_full()) {
            return Err(Break::Full(ending));
        }
        let keyspace = &mut *self.calls.borrow_mut().keyspace;
        let memory_max = space.memory.saturating_add(work.memory_bytes() + self.push_bytes);
        let extension = match part {
            Part::Command(one) if one.spec.cost() == Cost::ByValues => {
                keyspace.extension(one.db, one.spec, parts.args(one), Sizes::GrownBy(0))
            }
            _ => 0,
        };
        // An attempt always runs. If it does not fit, it is left to a later entry.
        let may_be_large = work.scripts == 0
            && !matches!(part, Part::Attempt { .. })
            && commands.iter().any(|one| {
                one.spec.flags.has(Flags::DENYOOM) && one.spec.cost() != Cost::ByArguments
            });
        let refusal = if self.is_full() && commands.iter().any(|one| one.spec.needs_free_space()) {
            Reply::error(ErrorCode::Oom, space.why)
        } else if (extension > 0 && self.growth + extension > self.growth_max(work).min(memory_max))
            || (may_be_large && self.refused.range(..nth).nth(REFUSALS_MAX - 1).is_some())
        {
            too_large()
        } else {
            keyspace.limit_memory(memory_max);
            return Ok(None);
        };
        match ending {
            Some(ending) => Err(Break::Full(ending)),
            // Leaving out the attempts has not helped it, so they go back in.
            None if self.crowded == Some(nth) => Err(Break::Without(nth, refusal)),
            None => Ok(Some(refusal)),
        }
    }

    /// Part `nth` has run. `grows`: one of its commands may grow the data.
    pub(super) fn check_growth(
        &mut self,
        nth: usize,
        work: Work,
        grows: bool,
    ) -> Result<(), Break> {
        let growth = self.calls.borrow().keyspace.growth(self.inputs.space.below_limit);
        let growth_max = self.growth_max(work);
        // A worker that frees more than it adds must go on. That takes a pass over all that the
        // entry has written, so a part that can wait for an entry of its own does.
        if grows
            && growth > self.growth.max(growth_max)
            && (self.ending.is_some() || self.calls.borrow().keyspace.net_growth()? > growth_max)
        {
            return Err(self.out_of_memory(nth));
        }
        self.growth = growth;
        Ok(())
    }

    /// Part `nth` has taken too much.
    pub(super) fn out_of_memory(&self, nth: usize) -> Break {
        let why = self.inputs.space.why;
        let reply = if self.is_full() { Reply::error(ErrorCode::Oom, why) } else { too_large() };
        match self.ending {
            Some(ending) => Break::Full(ending),
            None if self.carrier.has_chosen() => Break::Crowded(nth),
            None => Break::Without(nth, reply),
        }
    }
}
