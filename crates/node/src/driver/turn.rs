//! Runs one iteration of the event loop, which processes input and sends output until no work
//! remains.
//!
//! Connections submit commands as they read them, and the iteration runs afterwards. All commands
//! that arrived together are therefore batched into one log entry, one read round and one write per
//! peer connection.

use std::task::{Context, Poll};
use std::time::Duration;

use quorate_env::Mono;
use quorate_env::clock::Sleep;
use quorate_replica::FatalError;
use quorate_replica::divergence::NOTING_MAX;
use quorate_replica::effects::{AppliedEntry, NodeEffect};

use crate::cluster::health::Health;
use crate::context::mailbox::JobResult;
use crate::driver::Driver;

/// The time after which an event loop iteration yields to other tasks. After startup there may be
/// many entries to apply, and this thread must also serve health checks.
const TURN_TIME_MAX: Duration = Duration::from_millis(2);

impl Driver {
    /// Runs one event loop iteration. Returns `Ready` with the reason once the node has stopped.
    pub(crate) fn poll_turn(&mut self, cx: &mut Context<'_>, tick: &mut Sleep) -> Poll<FatalError> {
        if self.replica.stopped().is_none()
            && let Err(stop) = self.turn(cx, tick)
        {
            self.stop(stop.0);
        }
        self.replica.release_held();
        if self.replica.stopped().is_some() && self.is_saving_verdict(cx, tick) {
            return Poll::Pending;
        }
        if let Some(reason) = self.replica.stopped() {
            return Poll::Ready(FatalError(reason.to_owned()));
        }
        self.replica.sleep(cx.waker().clone());
        Poll::Pending
    }

    fn turn(&mut self, cx: &mut Context<'_>, tick: &mut Sleep) -> Result<(), FatalError> {
        let until = self.local.now() + TURN_TIME_MAX;
        let mut has_more_work = false;
        loop {
            let mut busy = false;
            while tick.as_mut().poll(cx).is_ready() {
                *tick = self.local.env.clock.sleep(self.local.config.pace.tick);
                self.tick()?;
                busy = true;
            }
            busy |= self.handle_peer_events(cx)?;
            busy |= self.volume.poll_log(&mut self.replica, cx)?;
            self.replica.send_due(cx);
            busy |= self.handle_job_results(cx)?;
            busy |= self.replica.send_writes(cx)?;
            busy |= self.replica.ask_for_reads();
            busy |= self.advance_until(until)?;
            busy |= self.replica.apply_queued()?;
            self.handle_effects()?;
            busy |= self.replica.advance_tickets(cx);
            busy |= self.replica.advance_users();
            self.replica.announce_commit();
            busy |= self.replica.serve_reads()?;
            busy |= self.replica.advance_relay(cx);
            busy |= self.replica.release_held();
            busy |= self.watchers.advance(&self.local, &mut self.replica, cx);
            if !busy {
                break;
            }
            if self.is_budget_exhausted(until) {
                has_more_work = true;
                break;
            }
        }
        has_more_work |= self.end_leader_turn();
        has_more_work |= self.replica.end_turn(|| {
            let mut spent = self.channels.spent();
            spent += self.watchers.spent();
            spent
        });
        if self.watchers.end_turn() || has_more_work {
            self.local.env.tasks.wake_later(cx.waker());
        }
        self.channels.end_turn(&self.local, &self.replica, cx);
        self.tracking.end_turn();
        self.replica.free_memory();
        self.replica.skip_log_wake_up(cx);
        Ok(())
    }

    /// Returns true if this event loop iteration has exhausted its time budget or its work budget.
    fn is_budget_exhausted(&self, until: Mono) -> bool {
        self.local.now() > until || self.replica.is_turn_spent()
    }

    /// Runs the periodic work of every component.
    fn tick(&mut self) -> Result<(), FatalError> {
        self.health.gossip.check_clock(&self.local, &mut self.replica);
        self.replica.tick_commands()?;
        self.update_resource_share();
        self.registration.stop_if_removed(&self.local)?;
        let addresses = &self.membership.addresses;
        self.take_over.on_tick(&self.local, &mut self.replica, addresses, &self.registration)?;
        self.requests.on_tick(&self.local, &mut self.replica, &mut self.membership, &self.health);
        self.membership.on_tick(&self.local, &mut self.replica);
        self.report_zone();
        self.history.on_tick(&self.replica);
        self.tick_leader();
        if self.health.detector.check_members(&self.local, &self.replica, &mut self.events)
            | self.health.gossip.follow_majority_clock(&mut self.replica)
        {
            self.health.isolation.members_changed();
        }
        self.health.split_brain.update_replica(&self.local, &mut self.replica);
        self.health.gossip_interval.on_tick(&self.local, &self.replica);
        let has_old_members = self.check_feed_format();
        self.health.isolation.on_tick(
            &self.replica,
            self.local.config.pace,
            &self.health.gossip_interval,
            has_old_members,
        );
        self.update_is_heard();
        self.channels.on_tick(&self.local, &self.replica);
        if self.local.is_shard() {
            let is_behind =
                self.health.isolation.catching_up.has(&self.replica, self.replica.node());
            self.channels.age_key_events(self.local.now(), !is_behind);
        }
        if self.channels.has_subscribers() && !self.replica.keyspace().key_events().is_empty() {
            self.replica.ask_for_commits();
        }
        self.tracking.on_tick(&mut self.replica);
        self.watchers.on_tick(&self.local, &mut self.replica);
        self.events.on_tick(&self.local);
        self.health.disk.watch_disk(
            &self.local,
            &mut self.replica,
            &mut self.health.gossip,
            &mut self.events,
        );
        self.registration.on_tick(&self.local);
        self.replica.tick_state()?;
        self.volume.on_tick(&self.local, &self.replica);
        self.health.cross_slot_file.on_tick(&self.local, &self.replica, &*self.volume.lane);
        self.health.round_trips.on_tick(&self.replica, &self.health.gossip_interval);
        let Health { alarms, archive, gossip, isolation, reports, gossip_interval, .. } =
            &mut self.health;
        let stalls = self.leadership.stalls(&self.replica);
        archive.check_coverage(&self.local, &self.replica, gossip_interval, &reports.table, stalls);
        let committed = gossip.machines.highest_applied();
        archive.on_tick(&self.local, &mut self.replica, gossip_interval, committed);
        alarms.on_tick(&self.local, &self.replica, gossip, isolation, archive, &reports.table);
        self.health.gossip.exchange(
            &self.local,
            &mut self.replica,
            &self.health.gossip_interval,
            |replica| self.health.disk.report(replica),
        );
        self.handle_effects()
    }

    fn advance_until(&mut self, until: Mono) -> Result<bool, FatalError> {
        let mut did_work = false;
        while self.replica.advance()? {
            did_work = true;
            self.handle_effects()?;
            if self.is_budget_exhausted(until) {
                break;
            }
        }
        Ok(did_work)
    }

    /// Executes the replica's pending side effects, and resumes the replica after each one.
    pub(crate) fn handle_effects(&mut self) -> Result<(), FatalError> {
        while let Some(effect) = self.replica.next_effect() {
            self.handle_effect(effect)?;
            self.replica.proceed()?;
        }
        Ok(())
    }

    fn handle_effect(&mut self, effect: NodeEffect) -> Result<(), FatalError> {
        match effect {
            NodeEffect::Applied(applied) => {
                let AppliedEntry { entry, before, leads } = *applied;
                self.requests.confirm_removals(&entry);
                self.membership.settle_changes(
                    &mut self.local,
                    &mut self.replica,
                    &mut self.registration,
                    Some(&entry),
                );
                if let Some(before) = before {
                    self.events.tell_of_step(&self.local, &before.members, &entry);
                    self.health.isolation.members_changed();
                    if self.replica.has_just_split() {
                        self.events.tell_of_split(&self.local, &self.replica);
                        self.tracking.invalidate_all();
                    }
                    self.membership.members_changed(
                        &mut self.local,
                        &mut self.replica,
                        &self.registration,
                        &mut self.events,
                        &before,
                    )?;
                }
                if leads {
                    self.begin_to_lead();
                }
            }
            NodeEffect::Installed(installed) => {
                let (before, mark) = *installed;
                self.channels.snapshot_installed(&self.replica, &before, mark.index);
                self.health.isolation.members_changed();
                self.membership.snapshot_changed_members(
                    &mut self.local,
                    &self.replica,
                    &self.registration,
                    &mut self.events,
                    &before,
                    mark.term,
                );
                self.membership.settle_changes(
                    &mut self.local,
                    &mut self.replica,
                    &mut self.registration,
                    None,
                );
                self.local.stop_unless_format_known(&self.replica)?;
                tracing::info!(index = mark.index.0, "snapshot installed");
            }
            NodeEffect::PieceTaken(payload_bytes) => self.inbox.settle(payload_bytes),
            NodeEffect::RoleChanged => {
                self.events.tell_of_leader(&self.local, &self.replica);
                self.health.isolation.observe(&self.replica);
                self.update_is_heard();
            }
            // During a split, the parent shard's member on this node publishes these events, so the
            // learner for the new shard must not duplicate them.
            NodeEffect::Changed(_) | NodeEffect::Flushed(_) if self.replica.is_forking() => {}
            NodeEffect::Changed(changed) => {
                let enabled = self.replica.keyspace().key_events();
                self.channels.tell_key_events(&changed, enabled, self.local.now());
                self.tracking.changed(&changed);
            }
            NodeEffect::Flushed(flushed) => self.events.tell_of_flush(&self.local, *flushed),
            NodeEffect::Publish(message) => self.channels.broadcast(&self.replica, message),
            NodeEffect::MessagesLost => self.channels.drop_script_message(),
            NodeEffect::Note(verdict) => self.registration.save_verdict(&self.local, verdict),
            NodeEffect::Stop(why) => self.stop(why),
        }
        Ok(())
    }

    /// Handles the results of jobs that worker threads have completed. Returns true if any work was
    /// done.
    fn handle_job_results(&mut self, cx: &mut Context<'_>) -> Result<bool, FatalError> {
        let mut did_work = false;
        while let Poll::Ready(Some(finished)) = self.mailbox.poll(cx) {
            did_work = true;
            match finished {
                JobResult::Replica(report) => self.replica.take_report(report)?,
                JobResult::IdentitySaved(identity, saved) => self.registration.identity_saved(
                    &mut self.local,
                    &mut self.replica,
                    &mut self.membership.addresses,
                    *identity,
                    saved,
                ),
                JobResult::VerdictSaved(noted) => self.replica.verdict_noted(noted),
                JobResult::Measured(measured) => self.volume.measured(&mut self.replica, measured),
            }
            self.handle_effects()?;
        }
        did_work |= self.replica.start_fetches();
        did_work |= self.replica.feed_transfers();
        Ok(did_work)
    }

    /// Returns true while a stopped node is still saving the verdict that its state has diverged
    /// from the other members.
    fn is_saving_verdict(&mut self, cx: &mut Context<'_>, tick: &mut Sleep) -> bool {
        while let Some(since) = self.replica.noting_since() {
            match self.mailbox.poll(cx) {
                Poll::Ready(Some(JobResult::VerdictSaved(noted))) => {
                    self.replica.verdict_noted(noted);
                }
                // The node has stopped, so the results of other jobs are not needed.
                Poll::Ready(Some(_)) => {}
                Poll::Ready(None) => return false,
                Poll::Pending if tick.as_mut().poll(cx).is_pending() => return true,
                Poll::Pending if self.local.now().since(since) > NOTING_MAX => return false,
                Poll::Pending => *tick = self.local.env.clock.sleep(self.local.config.pace.tick),
            }
        }
        false
    }
}
