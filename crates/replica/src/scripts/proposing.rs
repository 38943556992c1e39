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
use quorate_api::Error;
use quorate_consensus::peers::LinkKind;
use quorate_engine::EngineError;
use quorate_keyspace::Thawed;
use quorate_script::Interpreter;

use crate::apply::storage::stop_for_engine;
use crate::frames::{Frame, Refusal};
use crate::jobs::Job;
use crate::replica::{Replica, Stop};
use crate::scripts::state::{Trying, limits};
use crate::scripts::trial::{self, Bounds, End, Made};
use crate::write::batch::{Lost, Taken};
use crate::write::free_space::{self, FreeSpace};

/// How often members are told that their batches wait for a script.
const TELLING_EVERY: Duration = Duration::from_secs(1);

impl Replica {
    /// Makes an entry of the sealed `bytes` of what was taken, and proposes it. If its parts
    /// without scripts are `known` to fit, those after the last script are not tried. True:
    /// something was done.
    pub(crate) fn try_entry(
        &mut self,
        taken: Taken,
        bytes: Vec<u8>,
        (space, known): (FreeSpace, Option<free_space::Bounds>),
    ) -> bool {
        let (bytes, limits) = (Bytes::from(bytes), limits(self.settings.max_memory_bytes));
        let node = self.script_node();
        let Self { env, scripts, machine, .. } = self;
        let time_us = env.clock.wall_us().max(scripts.time_us.get());
        scripts.time_us.set(time_us);
        let format = machine.catalog().format();
        let lua = scripts.lua.get_or_insert_with(|| Interpreter::new(limits));
        lua.set_limits(limits);
        let bounds = Bounds {
            loop_since: Some((&*env.clock, env.clock.now())),
            killed: &AtomicBool::new(false),
            is_given_up: &AtomicBool::new(false),
            time_us: &scripts.time_us,
            space,
            known,
            format,
            node: &node,
        };
        let count = taken.scripts();
        let made = trial::make_entry(machine.keyspace_mut(), lua, bytes.clone(), count, &bounds);
        match made {
            Ok(made) => return self.propose_tried(taken, made),
            Err(End::Elsewhere) => self.try_elsewhere(taken, bytes, (space, known)),
            Err(End::Failed(reason)) => {
                self.give_back(taken);
                self.scripts.failed = Some(reason);
            }
        }
        true
    }

    /// Proposes what a trial has made. It may be larger than what was tried: where the log has no
    /// room for it yet, it is tried again later.
    fn propose_tried(&mut self, mut taken: Taken, made: Made) -> bool {
        let accepted =
            self.group.as_mut().is_some_and(|group| group.accepts(made.entry.len()).is_ok());
        if accepted {
            if let Some(cut) = made.cut {
                let rest = taken.split_off(cut);
                self.queue.give_back(&rest.attempts);
                self.writes.give_back_rest(rest);
            }
            self.propose_taken(taken, made, false);
        } else {
            self.give_back(taken);
        }
        accepted
    }

    /// Starts the trial again on the lane.
    fn try_elsewhere(
        &mut self,
        taken: Taken,
        bytes: Bytes,
        (space, known): (FreeSpace, Option<free_space::Bounds>),
    ) {
        let Some(group) = &self.group else { return self.give_back(taken) };
        let (last, since, count) = (group.last(), self.now(), taken.scripts());
        let (killed, is_given_up) = (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default());
        self.scripts.next_number += 1;
        let number = self.scripts.next_number;
        let (rehearsal, format) = (self.machine.keyspace().rehearsal(), self.format());
        let (asked, dropped) = (Arc::clone(&killed), Arc::clone(&is_given_up));
        let time_us = self.scripts.time_us.get() + 1;
        // Each of them has a time of its own.
        self.scripts.time_us.set(time_us + count as u64);
        let (node, limits) = (self.script_node(), limits(self.settings.max_memory_bytes));
        self.jobs.run(&*self.lanes.scripts, move || {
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
            let (made, thawed) = rehearsal.try_out(|keyspace| {
                let mut lua = Interpreter::new(limits);
                trial::make_entry(keyspace, &mut lua, bytes, count, &bounds)
            });
            Job::Tried { number, made, thawed }
        });
        let told_at = since;
        let trying = Trying { number, taken, last, since, told_at, killed, is_given_up };
        self.scripts.trying = Some(trying);
    }

    /// An entry comes back from the lane.
    pub(crate) fn tried(
        &mut self,
        number: u64,
        made: Result<Result<Made, End>, EngineError>,
        thawed: Thawed,
    ) -> Result<(), Stop> {
        self.machine.keyspace_mut().thaw(thawed);
        let Some(trying) = self.scripts.trying.take_if(|trying| trying.number == number) else {
            return Ok(());
        };
        let last = self.group.as_ref().map(quorate_consensus::Group::last);
        let is_current = self.is_leading()
            && last == Some(trying.last)
            && self.queue.still_wants(&trying.taken.attempts);
        match made.map_err(|error| stop_for_engine(&error))? {
            Ok(made) if is_current => {
                self.propose_tried(trying.taken, made);
            }
            Ok(_) | Err(End::Elsewhere) => self.give_back(trying.taken),
            Err(End::Failed(reason)) => {
                self.give_back(trying.taken);
                return Err(Stop(reason));
            }
        }
        Ok(())
    }

    /// The engine's failure, which a trial on the loop has met.
    pub(crate) fn check_scripts(&mut self) -> Result<(), Stop> {
        self.scripts.failed.take().map_or(Ok(()), |reason| Err(Stop(reason)))
    }

    /// This node has lost its lead, or stops. The batches of the trial go back unchanged.
    pub(crate) fn give_up_trial(&mut self) {
        if let Some(trying) = self.scripts.trying.take() {
            trying.is_given_up.store(true, Ordering::Relaxed);
            self.give_back(trying.taken);
        }
    }

    /// Ends the script that keeps writes waiting; false: there is none.
    pub fn kill_script(&mut self) -> bool {
        let trying = self.scripts.trying.as_ref();
        trying.inspect(|trying| trying.killed.store(true, Ordering::Relaxed)).is_some()
    }

    /// Changes [`crate::Settings::busy_reply_threshold`], also for the script that runs.
    pub fn set_busy_reply_threshold(&mut self, threshold: Duration) {
        self.settings.busy_reply_threshold = threshold;
    }

    /// On each tick: tells the clients and members that wait for a slow script.
    pub(crate) fn tend_scripts(&mut self) {
        let now = self.now();
        let Some(trying) = &mut self.scripts.trying else { return };
        let threshold = self.settings.busy_reply_threshold;
        let is_busy = !threshold.is_zero() && now.since(trying.since) > threshold;
        if !is_busy && now.since(trying.told_at) < TELLING_EVERY {
            return;
        }
        if now.since(trying.told_at) >= TELLING_EVERY {
            trying.told_at = now;
            let waiting: Vec<_> =
                trying.taken.forwarded().chain(self.writes.waiting_inbound()).collect();
            for (node, number) in waiting {
                self.send_frame(node, LinkKind::Control, &Frame::Trying { number });
            }
        }
        if is_busy {
            let lost: Vec<_> = std::iter::from_fn(|| self.writes.pop()).map(Lost::from).collect();
            self.answer_lost(lost, &Error::busy());
            self.refuse_inbound(Refusal::Script);
        }
    }
}
