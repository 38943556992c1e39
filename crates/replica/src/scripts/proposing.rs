//! Batches with scripts, or that may not fit into the memory: tried out on the loop, or on a lane
//! if that takes long, and then proposed.
//!
//! During a trial on the lane nothing else may enter the log: writes wait, and reads continue. If a
//! change of members enters it anyway, or a blocked client of the entry gives up, the trial starts
//! again. If the leader loses its lead, the trial has changed nothing.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Group, Index, Term};
use quorate_env::Mono;
use quorate_script::Interpreter;

use crate::apply::error::ApplyError;
use crate::frames::Frame;
use crate::jobs::Job;
use crate::local::Local;
use crate::scripts::node::ScriptNode;
use crate::scripts::trial::{self, Bounds, Made};
use crate::scripts::{Scripts, limits};
use crate::write::batch::{Taken, Writes};
use crate::write::free_space::{self, FreeSpace};

/// How often members are told that their batches wait for a script.
const TELLING_EVERY: Duration = Duration::from_secs(1);

/// How a trial has ended. Its batches come back with it.
pub(crate) struct Outcome {
    pub(crate) taken: Taken,
    /// The entry to propose; `None` if the trial must be repeated.
    pub(crate) made: Result<Option<Made>, ApplyError>,
}

/// A trial on the lane.
pub(super) struct Trying {
    number: u64,
    taken: Taken,
    /// The end of the log when the trial began.
    last: (Index, Term),
    since: Mono,
    told_at: Mono,
    killed: Arc<AtomicBool>,
    is_given_up: Arc<AtomicBool>,
}

impl Scripts {
    /// Makes an entry of the sealed `bytes` of what was taken. If its parts without scripts are
    /// `known` to fit, those after the last script are not tried. `None`: it has gone to the lane.
    pub(crate) fn try_entry(
        &mut self,
        on: &mut Local,
        taken: Taken,
        bytes: Vec<u8>,
        (space, known): (FreeSpace, Option<free_space::Bounds>),
    ) -> Option<Outcome> {
        let last = on.group().map(Group::last).unwrap_or_default();
        assert_eq!(last.0, on.applied(), "a trial runs on the state that its entry will find");
        let (bytes, limits) = (Bytes::from(bytes), limits(on.settings.max_memory_bytes));
        let node = ScriptNode::of(on, &self.shared);
        let (format, Local { env, machine, .. }) = (on.format(), &mut *on);
        let time_us = env.clock.wall_us().max(self.time_us.get());
        self.time_us.set(time_us);
        let lua = self.lua.get_or_insert_with(|| Interpreter::new(limits));
        lua.set_limits(limits);
        let bounds = Bounds {
            loop_since: Some((&*env.clock, env.clock.now())),
            killed: &AtomicBool::new(false),
            is_given_up: &AtomicBool::new(false),
            time_us: &self.time_us,
            space,
            known,
            format,
            node: &node,
        };
        let count = taken.scripts();
        let made = trial::make_entry(machine.keyspace_mut(), lua, bytes.clone(), count, &bounds);
        if made.as_ref().is_err_and(ApplyError::is_deferred) {
            self.try_elsewhere(on, taken, bytes, last, (space, known));
            return None;
        }
        Some(Outcome { taken, made: made.map(Some) })
    }

    /// Starts the trial again on the lane.
    fn try_elsewhere(
        &mut self,
        on: &Local,
        taken: Taken,
        bytes: Bytes,
        last: (Index, Term),
        (space, known): (FreeSpace, Option<free_space::Bounds>),
    ) {
        let (since, count) = (on.now(), taken.scripts());
        let (killed, is_given_up) = (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default());
        self.next_number += 1;
        let number = self.next_number;
        let (dry_run, format) = (on.keyspace().dry_run(), on.format());
        let (asked, dropped) = (Arc::clone(&killed), Arc::clone(&is_given_up));
        let time_us = self.time_us.get() + 1;
        // Each of them has a time of its own.
        self.time_us.set(time_us + count as u64);
        let (node, limits) =
            (ScriptNode::of(on, &self.shared), limits(on.settings.max_memory_bytes));
        on.jobs.run(&*on.lanes.scripts, move || {
            let bounds = Bounds {
                loop_since: None,
                killed: &asked,
                is_given_up: &dropped,
                time_us: &Cell::new(time_us),
                space,
                known,
                format,
                node: &node,
            };
            let (made, fetched) = dry_run.run(|keyspace| {
                let mut lua = Interpreter::new(limits);
                trial::make_entry(keyspace, &mut lua, bytes, count, &bounds)
            });
            Job::Tried { number, made, fetched }
        });
        self.trying =
            Some(Trying { number, taken, last, since, told_at: since, killed, is_given_up });
    }

    /// A trial comes back from the lane; `None` if it was given up. Its entry is of use only if
    /// this node still leads, and the log has not grown.
    pub(crate) fn tried(
        &mut self,
        on: &Local,
        number: u64,
        made: Result<Made, ApplyError>,
    ) -> Option<Outcome> {
        let Trying { taken, last, .. } = self.trying.take_if(|trying| trying.number == number)?;
        let is_current = on.is_leading() && on.group().map(Group::last) == Some(last);
        let is_deferred = made.as_ref().is_err_and(ApplyError::is_deferred);
        debug_assert!(!is_deferred, "a trial that is deferred on its lane starts again for ever");
        let made = if is_deferred { Ok(None) } else { made.map(|it| is_current.then_some(it)) };
        Some(Outcome { taken, made })
    }

    /// Ends the trial on the lane, and returns its batches unchanged.
    pub(crate) fn give_up(&mut self) -> Option<Taken> {
        let trying = self.trying.take()?;
        trying.is_given_up.store(true, Ordering::Relaxed);
        Some(trying.taken)
    }

    /// Ends the script that keeps writes waiting; false: there is none.
    pub(crate) fn kill(&self) -> bool {
        self.trying.as_ref().map(|it| it.killed.store(true, Ordering::Relaxed)).is_some()
    }

    /// Tells the members whose batches wait for a slow script. Returns how long it has run.
    pub(crate) fn on_tick(&mut self, on: &Local, writes: &Writes) -> Option<Duration> {
        let (trying, now) = (self.trying.as_mut()?, on.now());
        if now.since(trying.told_at) >= TELLING_EVERY {
            trying.told_at = now;
            for (node, number) in trying.taken.forwarded().chain(writes.waiting_inbound()) {
                on.send_frame(node, LinkKind::Control, &Frame::Trying { number });
            }
        }
        Some(now.since(trying.since))
    }
}
