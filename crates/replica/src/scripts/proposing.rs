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
use quorate_engine::EngineError;
use quorate_env::Mono;
use quorate_script::Interpreter;

use crate::apply::storage::stop_for_engine;
use crate::frames::Frame;
use crate::jobs::Job;
use crate::links::Links;
use crate::replica::Stop;
use crate::scripts::Borrowed;
use crate::scripts::node::ScriptNode;
use crate::scripts::state::{Scripts, Trying, limits};
use crate::scripts::trial::{self, Bounds, End, Made};
use crate::write::batch::{Taken, Writes};
use crate::write::free_space::{self, FreeSpace};

/// How often members are told that their batches wait for a script.
const TELLING_EVERY: Duration = Duration::from_secs(1);

/// How a trial has ended. Its batches come back with it.
pub(crate) struct Outcome {
    pub(crate) taken: Taken,
    /// The entry to propose; `None` if the trial must be repeated.
    pub(crate) made: Result<Option<Made>, Stop>,
}

impl Scripts {
    /// Makes an entry of the sealed `bytes` of what was taken. If its parts without scripts are
    /// `known` to fit, those after the last script are not tried. `None`: it has gone to the lane.
    pub(crate) fn try_entry(
        &mut self,
        on: &mut Borrowed<'_>,
        taken: Taken,
        bytes: Vec<u8>,
        (space, known): (FreeSpace, Option<free_space::Bounds>),
    ) -> Option<Outcome> {
        let last = on.group.map(Group::last).unwrap_or_default();
        assert_eq!(
            last.0,
            on.machine.applied(),
            "a trial runs on the state that its entry will find"
        );
        let (bytes, limits) = (Bytes::from(bytes), limits(on.settings.max_memory_bytes));
        let node = ScriptNode::of(on, &self.shared);
        let Borrowed { env, machine, .. } = on;
        let time_us = env.clock.wall_us().max(self.time_us.get());
        self.time_us.set(time_us);
        let format = machine.catalog().format();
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
        let made = match made {
            Ok(made) => Ok(Some(made)),
            Err(End::Failed(reason)) => Err(Stop(reason)),
            Err(End::Elsewhere) => {
                self.try_elsewhere(on, taken, bytes, last, (space, known));
                return None;
            }
        };
        Some(Outcome { taken, made })
    }

    /// Starts the trial again on the lane.
    fn try_elsewhere(
        &mut self,
        on: &mut Borrowed<'_>,
        taken: Taken,
        bytes: Bytes,
        last: (Index, Term),
        (space, known): (FreeSpace, Option<free_space::Bounds>),
    ) {
        let (since, count) = (on.env.clock.now(), taken.scripts());
        let (killed, is_given_up) = (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default());
        self.next_number += 1;
        let number = self.next_number;
        let (rehearsal, format) =
            (on.machine.keyspace().rehearsal(), on.machine.catalog().format());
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
            let (made, fetched) = rehearsal.try_out(|keyspace| {
                let mut lua = Interpreter::new(limits);
                trial::make_entry(keyspace, &mut lua, bytes, count, &bounds)
            });
            Job::Tried { number, made, fetched }
        });
        let told_at = since;
        let trying = Trying { number, taken, last, since, told_at, killed, is_given_up };
        self.trying = Some(trying);
    }

    /// A trial comes back from the lane; `None` if it was given up. Its entry is of use only if
    /// this node still leads, and the log has not grown.
    pub(crate) fn tried(
        &mut self,
        on: &Borrowed<'_>,
        number: u64,
        made: Result<Result<Made, End>, EngineError>,
    ) -> Option<Outcome> {
        let Trying { taken, last, .. } = self.trying.take_if(|trying| trying.number == number)?;
        let is_current =
            on.group.is_some_and(|group| on.machine.is_leading(group) && group.last() == last);
        let made = match made {
            Ok(Ok(made)) => Ok(is_current.then_some(made)),
            Ok(Err(End::Elsewhere)) => Ok(None),
            Ok(Err(End::Failed(reason))) => Err(Stop(reason)),
            Err(error) => Err(stop_for_engine(&error)),
        };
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
        self.trying
            .as_ref()
            .inspect(|trying| trying.killed.store(true, Ordering::Relaxed))
            .is_some()
    }

    /// Tells the members whose batches wait for a slow script. Returns how long it has run.
    pub(crate) fn on_tick(
        &mut self,
        now: Mono,
        writes: &Writes,
        links: &Links,
    ) -> Option<Duration> {
        let trying = self.trying.as_mut()?;
        if now.since(trying.told_at) >= TELLING_EVERY {
            trying.told_at = now;
            for (node, number) in trying.taken.forwarded().chain(writes.waiting_inbound()) {
                links.send_frame(node, LinkKind::Control, &Frame::Trying { number });
            }
        }
        Some(now.since(trying.since))
    }
}
