//! Performs a replica's periodic work on each tick (timeouts, expiry and limits), and reacts to
//! changes of its Raft role.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus::codec::WireReader;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{FatalLogError, Group, NodeId};

use crate::commands::propose::NextEntryState;
use crate::commands::read::reads::ReadIndexWaiter;
use crate::context::effects::{FatalError, NodeEffect};
use crate::context::relay::RelayKind;
use crate::context::service::{Action, CommandClass, DiskFault, ServiceState};
use crate::encoding::frames::Frame;
use crate::replica::Replica;
use crate::replica::role::Role;
use crate::storage::snapshots::catching_up::ask_for_smaller_snapshot;

impl Replica {
    /// On each tick: advances Raft's timers, retries or expires commands, and updates memory
    /// limits.
    pub fn tick_commands(&mut self) -> Result<(), FatalError> {
        self.local.group.iter_mut().for_each(Group::tick);
        self.update_role();
        let on = &mut self.local;
        if let Some(group) = &on.group {
            let is_linked = |node| node == on.node || on.links.is_up(node, LinkKind::Control);
            on.availability.on_tick(group, is_linked, on.env.clock.now());
            let is_another = |node| node != on.node && is_linked(node);
            self.is_needed_for_quorum = !group.configuration().has_quorum(is_another);
        }
        if let Role::Follower(follower) = &mut self.role {
            follower.refused_at.take_if(|at| on.now().since(*at) >= on.election_timeout() / 4);
        }
        on.watch_disks();
        on.tick_service(&self.role);
        self.count_silence();
        if let Some(mut proposer) = self.proposer() {
            proposer.on_tick()?;
        }
        self.tickets().on_tick();
        let is_trying = self.next_entry().is_some_and(NextEntryState::is_trial);
        let Self { local: on, writes, .. } = self;
        self.staging.on_tick(on, writes);
        let overdue_since = writes.on_tick(on, is_trying);
        // If admitted writes are overdue or can't execute, suspend the sessions that wait for
        // admission too. Otherwise their writes would be admitted, and time out, only a few at a
        // time.
        if overdue_since.is_some()
            || on.service.action(CommandClass::FreeingWrite) != Action::Execute
        {
            let since = overdue_since.unwrap_or_else(|| on.now());
            self.admission.take_all().into_iter().for_each(|session| on.suspend(session, since));
        }
        on.expire_relayed();
        on.check_waiting();
        self.admission.on_tick(on);
        self.reads.on_tick(on);
        on.links.commits.on_tick(on.env.clock.now());
        if !self.blocked.followers.is_empty() {
            on.ask_for_commits();
        }
        on.count_arriving(self.receiver.arriving.map_or(0, |(bytes, _)| bytes));
        on.sample_coldness();
        on.tell_neighbours();
        on.note_key_kinds();
        self.limit.watch(on);
        // With the disk engine, `spare_bytes` is only half of the free memory, because a large
        // result does not fit into the gaps of the heap. Buffers consist of small pieces, so they
        // may use all of it.
        let factor = if on.keyspace().may_be_cold() { 2 } else { 1 };
        on.settings.buffers.set_spare_memory(on.spare_bytes().saturating_mul(factor));
        self.eviction.on_tick(on);
        Ok(())
    }

    /// On each tick: maintains the state, the snapshots and the log.
    pub fn tick_state(&mut self) -> Result<(), FatalError> {
        let on = &mut self.local;
        // Check for a failed log on each tick, because the failed log write may have contained no
        // batch of entries. A closed log never has space again, so no later batch would report the
        // failure either.
        if let Some(failure) = on.log.borrow().failure() {
            return Err(super::apply::stop_for_log(&FatalLogError(failure.to_string())));
        }
        self.sender.on_tick(on);
        self.receiver.on_tick(on);
        self.catching_up.on_tick(on, &mut self.sender, &self.durability);
        // Ask for a snapshot only while no client awaits a reply, such as a popped element, because
        // the snapshot would skip the entry that produces the reply.
        if self.blocked.is_empty() && !self.writes.in_flight.is_awaited() {
            ask_for_smaller_snapshot(on);
        }
        self.durability.on_tick(on, &self.sender, &self.apply_queue)?;
        self.apply_queue.judge_crowd(on);
        self.scrub.on_tick(on, &mut self.durability)?;
        self.defragmentation.on_tick(on);
        self.tick_dispute();
        Ok(())
    }

    /// Reports a change of the Raft role, term or leader to the log and the node, and requeues the
    /// reads that waited for the old leader.
    pub(crate) fn announce_role(&mut self) {
        let Some(group) = &self.local.group else { return };
        let (role, term, leader) = (group.role(), group.term(), group.leader());
        tracing::info!(
            node = self.local.name,
            ?role,
            term = term.0,
            leader_name = leader.map(|leader| self.local.name_of(leader)),
            leader = leader.map_or(0, |leader| leader.0),
            "role"
        );
        self.local.effects.pause_for(NodeEffect::RoleChanged);
        self.reads.drop_rounds();
        self.reads.repeat_question(&self.local);
    }

    /// Counts a tick in which this node has heard nothing from a leader, or cannot apply its
    /// entries.
    fn count_silence(&mut self) {
        let is_full = self.service == ServiceState::Relaying(DiskFault::Full);
        let heard_at = match &self.role {
            _ if is_full || self.is_closed_to_clients() => None,
            Role::Leader(_) => Some(self.now()),
            Role::Follower(follower) => self.writes.heard_at.get(&follower.leader).copied(),
            Role::Leaderless => None,
        };
        self.local.outage.count_silence(heard_at);
    }

    /// On the leader, the timestamp for a new entry. On a follower, the last applied timestamp.
    pub fn timestamp_ms(&mut self) -> u64 {
        self.local.now_ms()
    }

    /// Passes a Raft message from member `from` to this group.
    pub fn raft_frame(&mut self, from: NodeId, payload: Bytes) {
        let now = self.now();
        let mut reader = WireReader::new(payload);
        let of_ours = reader.varint() == Ok(self.local.id.0);
        let Some(group) = self.local.group.as_mut().filter(|_| of_ours) else { return };
        self.writes.heard_at.insert(from, now);
        if let Err(error) = group.step(from, reader.rest(), now) {
            tracing::warn!(from = from.0, %error, "malformed message from a member");
        }
        self.update_role();
    }

    /// Handles the loss of a link to member `node`.
    pub fn link_down(&mut self, node: NodeId, link: LinkKind) {
        if link == LinkKind::Bulk {
            self.local.bulk_link_down(node);
            self.sender.link_down(&self.local, node);
            self.tickets().member_lost(node);
        }
        if link == LinkKind::Control {
            self.receiver.doubt_answer(&self.local, node);
            self.users.member_lost(node);
        }
        if let Some(group) = &mut self.local.group {
            group.unreachable(node);
        }
    }

    /// Handles a non-Raft message from this group's replica on member `from`.
    pub fn hear(&mut self, from: NodeId, frame: Frame) {
        let Self { local: on, writes, reads, .. } = self;
        if self.role.leader(on).is_some() && frame.is_for_clients() {
            on.hurry(from, on.now());
        }
        match frame {
            Frame::Forward { term, number, parts } => {
                self.receive_forwarded(from, term, number, parts);
            }
            Frame::Refused { number, why } => self.forward_refused(from, number, why),
            Frame::ReadAsk { number, lease, term, pops } => {
                reads.read_asked(on, ReadIndexWaiter { node: from, number, pops }, lease, term);
            }
            Frame::ReadAnswer { number, index, now_ms, term, ticket } => {
                on.group.iter_mut().for_each(|group| group.learn_commit(index, term));
                reads.read_answered(on, (from, number), index, now_ms, ticket);
            }
            Frame::Committed { index, term } => {
                on.links.commits.record_announcement(index);
                on.group.iter_mut().for_each(|group| group.learn_commit(index, term));
            }
            Frame::Watching => on.links.commits.add_watching(from, on.env.clock.now()),
            Frame::ReadPass { number, part } => {
                self.run_relayed(from, RelayKind::Read, number, &part);
            }
            Frame::ReadPassed { number, index, answer } => {
                reads.served += 1;
                on.relay_answered(RelayKind::Read, number, index, answer);
            }
            Frame::Renew { number, part } => {
                self.run_relayed(from, RelayKind::Renewal, number, &part);
            }
            Frame::Renewed { number, index, answer } => {
                on.relay_answered(RelayKind::Renewal, number, index, answer);
            }
            Frame::Scrubbed { index, hash } => self.scrubbed_there(from, (index, hash)),
            Frame::TimestampRequest { timestamp_ms } => self.timestamp_request(from, timestamp_ms),
            Frame::Tickets { message } => self.tickets().hear(from, message),
            Frame::Trying { number } => writes.in_flight.restart_timeout(number, on.now()),
            Frame::Executed { number, us } => {
                writes.in_flight.executed(number, Duration::from_micros(us));
            }
            Frame::UsersAsk { index } => self.users.asked(from, index),
            Frame::UsersHave { index } => {
                self.users.had(from, index);
                self.learner_has(from, index);
            }
            Frame::Usage { applied, bytes, reads } => {
                self.eviction.usage_told(on, applied, bytes, &reads);
            }
            Frame::Transfer { transfer, refusal } => {
                self.sender.reported(on, from, transfer, refusal);
            }
            Frame::TransferAsk { transfer } => self.receiver.asked(on, from, transfer),
            Frame::TransferAt { transfer, offset } => {
                self.sender.resume(on, (from, transfer), offset);
            }
            Frame::SnapshotAsk { last, bytes_max } => {
                self.catching_up.snapshot_asked(on, from, last, bytes_max);
            }
            Frame::Behind { text } => self.catching_up.heard(on, from, text),
            _ => tracing::debug!(from = from.0, "a frame for the node"),
        }
    }

    /// Handles a member's request to commit an entry with a timestamp of at least `timestamp_ms`,
    /// for a waiting read. The request is ignored until the leader's own clock has reached that
    /// time.
    fn timestamp_request(&mut self, from: NodeId, timestamp_ms: u64) {
        if self.role.leader(&self.local).is_none() || timestamp_ms > self.local.now_ms() {
            return;
        }
        if timestamp_ms > self.keyspace().timestamp_ms() {
            self.local.timestamp_wanted_ms = self.local.timestamp_wanted_ms.max(timestamp_ms);
        }
        if let Some(group) = &self.local.group {
            // The entry with the timestamp is the next entry, or has already been proposed.
            self.local.links.owe_commit(from, group.last().0.next());
        }
    }
}
