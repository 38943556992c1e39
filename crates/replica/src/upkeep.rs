//! The work of each tick (deadlines, expiry, limits), and the work after a change of role.

use bytes::Bytes;
use quorate_api::Error;
use quorate_consensus::codec::Reader;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{GroupRole, NodeId};

use crate::apply::lag::Progress;
use crate::effects::Effect;
use crate::frames::Frame;
use crate::replica::{PATIENCE_TIMES, Replica, Stop};
use crate::tickets::Tickets;
use crate::write::staging::state::Staging;

impl Replica {
    /// On each tick: retries and deadlines of commands.
    pub fn tick_commands(&mut self) -> Result<(), Stop> {
        if let Some(group) = &mut self.group {
            group.tick();
            self.availability.on_tick(group, self.env.clock.now());
        }
        self.watch_lag();
        self.refuse_if_busy();
        self.with_staging(Staging::on_tick);
        self.expire_writes();
        self.expire_reads();
        self.tick_long_reads();
        self.tick_forwarded_reads();
        if self.tickets.queue.awaits_idle() {
            let now_ms = self.now_ms();
            self.tickets.queue.check_idle(self.machine.keyspace(), now_ms);
        }
        self.with_tickets(Tickets::on_tick);
        self.repeat_question();
        self.repeat_timestamp_request();
        self.watch_memory();
        self.size_tables();
        self.tick_eviction();
        self.housekeep_if_due()
    }

    /// On each tick: upkeep of the state, the snapshots and the log.
    pub fn tick_state(&mut self) -> Result<(), Stop> {
        self.tick_snapshots()?;
        self.tick_scrub()?;
        self.tick_dispute();
        Ok(())
    }

    fn watch_lag(&mut self) {
        let progress = Progress {
            applied: self.machine.applied(),
            waiting: self.apply_queue.unapplied().next_back().map(|entry| entry.index),
            is_busy: self.apply_queue.is_busy(),
        };
        self.lag.observe(self.now(), progress, self.settings.patience);
    }

    fn expire_reads(&mut self) {
        let Some(limit) = self.now().0.checked_sub(self.patience()) else { return };
        let error = self.no_leader();
        let overdue = self.reads.take_overdue(quorate_env::Mono(limit));
        for batch in overdue {
            self.answer_all(batch.waiters, &error);
        }
        // A long read, or one that needs no device, is working and not stuck.
        let (now, patience, blocks) = (self.now(), self.settings.patience, self.storage.blocks());
        let late = self.storage.take_cold(|since, is_long| {
            let times = if blocks && !is_long { 1 } else { PATIENCE_TIMES };
            now.since(since) > patience.saturating_mul(times)
        });
        let error = Error::not_applied("this read takes too long; ask for less at a time");
        for batch in late {
            self.answer_all(batch.waiters, &error);
        }
        let storage = &self.storage;
        self.scripts.reads.keep(|number| storage.is_awaited(number));
    }

    /// Asks for a stamp again, because the leader that was asked may be gone.
    fn repeat_timestamp_request(&mut self) {
        let applied_ms = self.machine.keyspace().timestamp_ms();
        let wanted = self.reads.indexed.iter().map(|one| one.timestamp_ms).max().unwrap_or(0);
        if wanted > applied_ms {
            self.want_timestamp(wanted);
        }
    }

    /// True when the data takes more than the member with the least memory may use.
    pub(crate) fn is_over_memory(&self) -> bool {
        self.used_bytes() > self.memory_limit
    }

    fn housekeep_if_due(&mut self) -> Result<(), Stop> {
        if self.housekeep || self.cleanup.are_on() || !self.is_leading() {
            return Ok(());
        }
        let now_ms = self.now_ms();
        if self.is_scrub_due(now_ms) {
            self.housekeep = true;
            return Ok(());
        }
        if self.storage.blocks() {
            self.ask_whether_due(now_ms);
            return Ok(());
        }
        let due = self.machine.keyspace().housekeeping_due(now_ms);
        self.housekeep = due.map_err(|error| Stop(format!("the engine can't be read: {error}")))?;
        Ok(())
    }

    /// Role, term or leader have changed.
    pub(crate) fn role_changed(&mut self) {
        let Some(group) = &self.group else { return };
        let (role, term, leader) = (group.role(), group.term(), group.leader());
        tracing::info!(
            node = self.name,
            ?role,
            term = term.0,
            leader = leader.map_or(0, |leader| leader.0),
            "role"
        );
        self.effects.pause_for(Effect::RoleChanged);
        self.drop_round();
        self.repeat_question();
        if role != GroupRole::Leader {
            // The forwarded batches of a trial go back to their members with the others.
            self.give_up_trial();
            self.give_back_inbound();
            self.with_tickets(Tickets::stop_leading);
            assert!(self.writes.inbound.is_empty(), "only a leader keeps forwarded batches");
            self.timestamp_wanted_ms = 0;
            self.housekeep = false;
            self.cleanup.forget();
            self.eviction.give_up();
            self.snapshots.stop_sending();
        }
    }

    /// Sends a frame of ours; false when the link is down.
    pub fn send_frame(&self, to: NodeId, link: LinkKind, frame: &Frame) -> bool {
        self.links.send_frame(to, link, frame)
    }

    /// A Raft message from a member.
    pub fn raft_frame(&mut self, from: NodeId, payload: Bytes) {
        let now = self.now();
        let mut reader = Reader::new(payload);
        let of_ours = reader.varint() == Ok(self.id.0);
        let Some(group) = self.group.as_mut().filter(|_| of_ours) else { return };
        self.heard_at.insert(from, now);
        if let Err(error) = group.step(from, reader.rest(), now) {
            tracing::warn!(from = from.0, %error, "malformed message from a member");
        }
    }

    /// A link to a member is down.
    pub fn link_down(&mut self, node: NodeId, link: LinkKind) {
        if link == LinkKind::Bulk {
            self.links.lose(node, self.now(), &mut self.group);
            self.snapshot_link_down(node);
            self.with_tickets(|tickets, on| tickets.member_lost(on, node));
        }
        if link == LinkKind::Control {
            self.doubt_answer(node);
            self.users_without(node);
        }
        if let Some(group) = &mut self.group {
            group.unreachable(node);
        }
    }

    /// A message from the same group on another member.
    pub fn hear(&mut self, from: NodeId, frame: Frame) {
        if self.is_leading() {
            self.links.hurry(from, self.now(), &mut self.group);
        }
        match frame {
            Frame::Forward { term, number, parts } => {
                self.forwarded_to_us(from, term, number, parts);
            }
            Frame::Refused { number, why } => self.refused(number, why),
            Frame::ReadAsk { number, lease } => self.read_asked(from, number, lease),
            Frame::ReadAnswer { number, index, now_ms } => {
                self.read_answered(from, number, index, now_ms);
            }
            Frame::ReadPass { number, part } => self.read_passed(from, number, &part),
            Frame::ReadPassed { number, index, answer } => {
                self.passed_answered(number, index, answer);
            }
            Frame::Scrubbed { index, hash } => self.scrubbed_there(from, (index, hash)),
            Frame::TimestampRequest { timestamp_ms } => self.timestamp_request(from, timestamp_ms),
            Frame::Tickets { message } => self.with_tickets(|it, on| it.hear(on, from, message)),
            Frame::Trying { number } => {
                let now = self.now();
                self.writes.wait_on(number, now);
            }
            Frame::UsersAsk { index } => self.users_asked(from, index),
            Frame::UsersHave { index } => self.users_had(from, index),
            Frame::Usage { applied, bytes, reads } => self.usage_told(applied, bytes, &reads),
            Frame::Health { .. }
            | Frame::Ping { .. }
            | Frame::Pong { .. }
            | Frame::Removed
            | Frame::AdminAsk { .. }
            | Frame::AdminAnswer { .. }
            | Frame::Publish { .. }
            | Frame::Subscriptions { .. } => {
                tracing::debug!(from = from.0, "a frame that is for the node");
            }
        }
    }

    /// A member has a read that waits for `timestamp_ms`. That time is committed only when the
    /// leader's own clock has reached it.
    fn timestamp_request(&mut self, from: NodeId, timestamp_ms: u64) {
        if !self.is_leading() || timestamp_ms > self.now_ms() {
            return;
        }
        if timestamp_ms > self.machine.keyspace().timestamp_ms() {
            self.timestamp_wanted_ms = self.timestamp_wanted_ms.max(timestamp_ms);
        }
        if let Some(group) = &self.group {
            // The entry with the stamp is the next one, or is on its way already.
            self.links.owe_commit(from, group.last().0.next());
        }
    }
}
