//! Processes the output of raft-rs (messages to send, entries to persist and entries to apply) in
//! an order that preserves Raft's safety.

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{Ready, StateRole};

use super::{
    CommittedEntry, ENTRY_OVERHEAD, EntryBody, Group, GroupOutput, OutgoingMessage,
    UnsyncedMessages,
};
use crate::configuration::{ConfigurationChange, MemberChange, MembershipConfig};
use crate::log::{HardState, Log, LogBatch, LogEntry, LogWriteId, WriteCompletion};
use crate::observer::{AppendedEntry, FaultInjectionPoint, GroupObserver};
use crate::planted::{self, PlantedBug};
use crate::tail::SnapshotMetadata;
use crate::{Index, NodeId, Term, message};

/// A fatal error: the log can't be written or read, so the node must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the log can't be used: {0}")]
pub struct FatalLogError(pub String);

/// Whether a log write contains Raft entries.
#[derive(Clone, Copy)]
struct WriteContent(bool);

impl Group {
    /// Processes one batch of pending Raft work, and adds the caller's tasks to `out`. After ticks,
    /// messages, proposals and log completions, call it repeatedly until it returns false.
    ///
    /// # Errors
    /// The log rejects a read or write that raft-rs already relies on: the node must stop.
    pub fn advance(&mut self, out: &mut GroupOutput) -> Result<bool, FatalLogError> {
        if self.early_order.is_some() {
            self.follow_order();
        }
        self.settle_doubt()?;
        self.lead_alone()?;
        self.follow_commit();
        self.prepare_committed()?;
        if !self.raw.has_ready() {
            return Ok(false);
        }
        let mut ready = self.raw.ready();
        self.note_role(out);
        for state in ready.take_read_states() {
            self.finish_round(&state.request_ctx, state.index, out);
        }
        for message in ready.take_messages() {
            self.send(message, out);
        }
        let (ticket, entries) = self.write(&mut ready, out)?;
        let ticket = ticket.filter(|_| !planted::is(PlantedBug::ReplyBeforeFsync));
        self.hold_back(&mut ready, ticket, entries, out);
        let committed = ready.take_committed_entries();
        let (number, waits) = (ready.number(), ticket.is_some() || !self.waiting.is_empty());
        self.raw.advance_append_async(ready);
        if !waits {
            self.persisted(number);
        }
        self.hand_out(committed, out)?;
        Ok(true)
    }

    /// Loads the next committed entries to apply if they are not in memory, as after a restart.
    fn prepare_committed(&mut self) -> Result<(), FatalLogError> {
        let log = &self.raw.raft.raft_log;
        let (low, high) = (log.applied + 1, log.committed.min(log.persisted) + 1);
        let prepared = if low < high { self.raw.mut_store().prepare(low, high) } else { Ok(()) };
        prepared.map_err(|error| FatalLogError(format!("committed entries can't be read: {error}")))
    }

    /// Submits the snapshot position, entries and hard state in `ready` to the log. Returns the
    /// write's ID if Raft must wait for the write to be durable.
    fn write(
        &mut self,
        ready: &mut Ready,
        out: &mut GroupOutput,
    ) -> Result<(Option<LogWriteId>, WriteContent), FatalLogError> {
        let mut batch =
            LogBatch { group: self.group, sync: ready.must_sync(), ..LogBatch::default() };
        if !ready.snapshot().is_empty() {
            let metadata = ready.snapshot().get_metadata();
            let mark = SnapshotMetadata {
                index: Index(metadata.index),
                term: Term(metadata.term),
                configuration: MembershipConfig::from_raft(metadata.get_conf_state()),
            };
            batch.reset_to = Some((mark.index, mark.term));
            self.raw.mut_store().reset(&mark);
            self.installed = Some(mark.index);
            out.install = Some(mark);
        }
        let entries = ready.take_entries();
        let after_snapshot = batch.reset_to.map(|(index, _)| index.next());
        if let Some(first) = after_snapshot.or(entries.first().map(|entry| Index(entry.index))) {
            out.written_from = Some(out.written_from.map_or(first, |from| from.min(first)));
        }
        batch.entries = entries.iter().map(message::to_log).collect();
        if let Some(observer) = &self.observer {
            self.show_appended(&**observer, &entries);
        }
        self.raw.mut_store().append(&entries);
        if let Some(state) = ready.hs() {
            batch.hard_state = Some(HardState {
                term: Term(state.term),
                vote: NodeId(state.vote),
                commit: Index(state.commit),
            });
            if planted::is(PlantedBug::VoteNotPersisted)
                && let Some(state) = &mut batch.hard_state
            {
                state.vote = NodeId(0);
            }
            self.raw.mut_store().set_hard_state(state.clone());
        }
        if batch.reset_to.is_none() && batch.entries.is_empty() && batch.hard_state.is_none() {
            return Ok((None, WriteContent(false)));
        }
        let sync = batch.sync;
        let ticket = self.submit_in_pieces(batch)?;
        Ok((sync.then_some(ticket), WriteContent(!entries.is_empty())))
    }

    /// Submits `batch`, and splits it if it is too large for the log, as when a follower catches
    /// up. The hard state goes in the last piece, so that the commit index is never ahead of the
    /// entries.
    fn submit_in_pieces(&mut self, mut batch: LogBatch) -> Result<LogWriteId, FatalLogError> {
        let most = self.log.borrow().batch_bytes_max() / 2;
        let size = |entry: &LogEntry| (entry.data.len() + ENTRY_OVERHEAD) as u64;
        while batch.entries.len() > 1 && batch.entries.iter().map(size).sum::<u64>() > most {
            let mut taken = 0;
            let mut fits = |entry: &LogEntry| {
                taken += size(entry);
                taken <= most
            };
            let count = batch.entries.iter().take_while(|entry| fits(entry)).count();
            let rest = batch.entries.split_off(count.max(1));
            let entries = std::mem::replace(&mut batch.entries, rest);
            let reset_to = batch.reset_to.take();
            let (group, sync) = (batch.group, batch.sync);
            self.submit(LogBatch { group, reset_to, entries, sync, ..LogBatch::default() })?;
        }
        self.submit(batch)
    }

    fn submit(&mut self, batch: LogBatch) -> Result<LogWriteId, FatalLogError> {
        let submit = if self.may_block_for(&batch) { Log::submit_here } else { Log::submit };
        submit(&mut self.log.borrow_mut(), batch).map_err(|error| FatalLogError(error.to_string()))
    }

    /// Delays a follower's messages until the state that they acknowledge is durable.
    fn hold_back(
        &mut self,
        ready: &mut Ready,
        ticket: Option<LogWriteId>,
        entries: WriteContent,
        out: &mut GroupOutput,
    ) {
        let number = ready.number();
        let mut messages = ready.take_persisted_messages();
        let waits_for = ticket.or_else(|| self.waiting.back().map(|waiting| waiting.ticket));
        let Some(ticket) = waits_for else {
            for message in messages {
                self.send(message, out);
            }
            return;
        };
        let durable_term = self.durable_term.0;
        let early = messages.extract_if(.., |message| {
            message.get_msg_type() == MessageType::MsgHeartbeatResponse
                && message.term == durable_term
        });
        for message in early {
            self.send(message, out);
        }
        let term = self.term();
        self.waiting.push_back(UnsyncedMessages {
            ticket,
            number,
            term,
            entries: entries.0,
            messages,
        });
    }

    /// Handles a completed log write, and sends the messages that waited for it. The caller must
    /// pass every completion to every group that shares the log.
    ///
    /// # Errors
    /// A write or an fsync failed: the node must stop.
    pub fn log_done(
        &mut self,
        done: &WriteCompletion,
        out: &mut GroupOutput,
    ) -> Result<(), FatalLogError> {
        if let Err(failure) = &done.result {
            return Err(FatalLogError(failure.to_string()));
        }
        while self.waiting.front().is_some_and(|waiting| waiting.ticket <= done.ticket) {
            let Some(waiting) = self.waiting.pop_front() else { break };
            self.durable_term = self.durable_term.max(waiting.term);
            self.persisted(waiting.number);
            for message in waiting.messages {
                self.send(message, out);
            }
        }
        Ok(())
    }

    /// Notifies raft-rs that the writes of the `Ready` with this `number` are durable.
    fn persisted(&mut self, number: u64) {
        self.raw.on_persist_ready(number);
        // The caller installed the snapshot in the event loop iteration in which it was accepted.
        // Mark it as applied, or a campaign would look for the entries that it replaced and panic.
        let log = &self.raw.raft.raft_log;
        if let Some(index) = self.installed.take_if(|index| index.0 <= log.persisted)
            && log.applied < index.0
        {
            self.raw.advance_apply_to(index.0);
        }
    }

    fn send(&self, message: Message, out: &mut GroupOutput) {
        let to = NodeId(message.to);
        match message.get_msg_type() {
            MessageType::MsgSnapshot => {
                let metadata = message.get_snapshot().get_metadata();
                let mark = SnapshotMetadata {
                    index: Index(metadata.index),
                    term: Term(metadata.term),
                    configuration: MembershipConfig::from_raft(metadata.get_conf_state()),
                };
                out.send_snapshot.push((to, mark));
            }
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
                if !self.guard.may_ask() => {}
            MessageType::MsgHeartbeat if self.asking.spares(&message) => {}
            kind => {
                if message::travels(kind) {
                    self.show_sent(&message);
                    if kind == MessageType::MsgTimeoutNow {
                        self.show(FaultInjectionPoint::HandsOver);
                    }
                    let bulk = kind == MessageType::MsgAppend;
                    let may_wait = bulk && self.is_spare(to);
                    out.messages.push(OutgoingMessage { to, bulk, may_wait, message });
                }
            }
        }
    }

    fn hand_out(
        &mut self,
        entries: Vec<Entry>,
        out: &mut GroupOutput,
    ) -> Result<(), FatalLogError> {
        let Some(last) = entries.last().map(|entry| entry.index) else { return Ok(()) };
        for entry in entries {
            let body = self.body(&entry)?;
            if matches!(body, EntryBody::Change { .. }) {
                // Persist the commit index of a membership change now. It is normally written with
                // the next entry, which an idle group never appends. After a crash, the members
                // would return to the previous configuration, whose majority may no longer exist.
                self.log.borrow_mut().flush();
            }
            out.committed.push(CommittedEntry {
                index: Index(entry.index),
                term: Term(entry.term),
                body,
            });
        }
        // Mark the entries as applied now, because the caller applies them before it calls the
        // group again.
        self.raw.advance_apply_to(last);
        let raft = &self.raw.raft;
        let members = raft.prs().iter().filter(|_| raft.state == StateRole::Leader);
        let everywhere = members.map(|(_, progress)| progress.matched).fold(last, u64::min);
        self.raw.mut_store().shrink(last);
        self.raw.mut_store().forget_replicated(everywhere);
        Ok(())
    }

    fn body(&mut self, entry: &Entry) -> Result<EntryBody, FatalLogError> {
        if entry.get_entry_type() == EntryType::EntryNormal {
            let empty = entry.data.is_empty();
            return Ok(if empty {
                EntryBody::Empty
            } else {
                EntryBody::Normal(entry.data.clone())
            });
        }
        let damaged = |error| FatalLogError(format!("entry {}: {error}", entry.index));
        let change =
            ConfigurationChange::decode(Bytes::copy_from_slice(&entry.context)).map_err(damaged)?;
        if change.is_fork() {
            return Ok(EntryBody::Change { configuration: self.apply_fork(&change), change });
        }
        if change.steps.len() > 1 && planted::is(PlantedBug::MembersWithoutJoint) {
            return Ok(EntryBody::Change { configuration: self.jump(&change.steps), change });
        }
        let state = match self.raw.apply_conf_change(&change.to_raft()) {
            Ok(state) => state,
            Err(error) => {
                // raft-rs rejects this membership change on every member, so the members stay
                // consistent.
                tracing::warn!(%error, index = entry.index, "change of members has no effect");
                return Ok(EntryBody::Empty);
            }
        };
        self.step_down_when_gone();
        let configuration = MembershipConfig::from_raft(&state);
        self.raw.mut_store().set_configuration(configuration.clone());
        Ok(EntryBody::Change { change, configuration })
    }

    /// Steps down if this leader was removed from the group. raft-rs would keep it as leader, and
    /// panic when it looks up the leader's own progress after the next response or fsync.
    fn step_down_when_gone(&mut self) {
        let raft = &mut self.raw.raft;
        if raft.state == StateRole::Leader && raft.prs().get(self.node.0).is_none() {
            raft.become_follower(raft.term, raft::INVALID_ID);
            self.redraw_timeout();
        }
    }

    /// Applies all `steps` at a single log entry, so that the membership changes directly from the
    /// old to the new configuration, without joint consensus.
    pub(super) fn jump(&mut self, steps: &[MemberChange]) -> MembershipConfig {
        let mut configuration = self.raw.store().configuration().clone();
        for step in steps {
            let single = ConfigurationChange { steps: vec![*step], context: Bytes::new() };
            if let Ok(state) = self.raw.apply_conf_change(&single.to_raft()) {
                configuration = MembershipConfig::from_raft(&state);
            }
        }
        self.raw.mut_store().set_configuration(configuration.clone());
        configuration
    }

    fn note_role(&mut self, out: &mut GroupOutput) {
        let raft = &self.raw.raft;
        let now = (raft.state, raft.term, raft.leader_id);
        if now == self.was {
            return;
        }
        if now.0 == StateRole::Leader && (self.was.0 != StateRole::Leader || self.was.1 != now.1) {
            self.elections_won += 1;
            if let Some(observer) = &self.observer {
                observer.elected(self.node, self.term(), &|index| self.term_at(index));
            }
        }
        if (now.0, now.1) != (self.was.0, self.was.1) {
            self.drop_rounds();
            self.spare.clear();
        }
        self.was = now;
        out.role_changed = true;
    }

    fn show_appended(&self, observer: &dyn GroupObserver, entries: &[Entry]) {
        let first = entries.first().map_or(0, |entry| entry.index);
        let mut before = self.term_at(Index(first.saturating_sub(1)));
        for entry in entries {
            let term = Term(entry.term);
            let print = crc32c::crc32c_append(crc32c::crc32c(&entry.data), &entry.context);
            observer.appended(
                self.node,
                AppendedEntry { index: Index(entry.index), term, before, print },
            );
            before = Some(term);
        }
    }

    pub(super) fn show(&self, moment: FaultInjectionPoint) {
        if let Some(observer) = &self.observer {
            observer.at(self.node, moment);
        }
    }

    fn show_sent(&self, message: &Message) {
        let Some(observer) = &self.observer else { return };
        if let Some(sent) = message::summary(message) {
            observer.sent(sent);
        }
        let candidate = match message.get_msg_type() {
            MessageType::MsgRequestVote => self.node,
            MessageType::MsgRequestVoteResponse if !message.reject => NodeId(message.to),
            _ => return,
        };
        observer.voted(self.node, Term(message.term), candidate);
    }

    fn settle_doubt(&mut self) -> Result<(), FatalLogError> {
        if self.guard.doubt().is_none() {
            return Ok(());
        }
        let (index, term) = self.last();
        let others = self.possible_voters();
        if self.guard.settle((term, index), others.as_deref()) {
            let batch = LogBatch { group: self.group, settle_doubt: true, ..LogBatch::default() };
            self.submit(batch)?;
            tracing::info!("the tail of the log is no longer in doubt");
        }
        Ok(())
    }

    /// Returns all other members that are voters, or that an unapplied entry would promote. Returns
    /// `None` while the configuration may be outdated: until the entries that were committed at
    /// start-up are applied, and while this member waits to leave for the new group of a shard
    /// split.
    fn possible_voters(&self) -> Option<Vec<NodeId>> {
        let applied = self.raw.raft.raft_log.applied;
        if applied < self.commit_at_start.0 || self.fork.is_some() {
            return None;
        }
        let configuration = self.raw.store().configuration();
        let mut voters = configuration.members();
        voters.retain(|node| configuration.is_voter(*node));
        voters.extend(self.raw.store().voters_to_come(applied));
        voters.retain(|node| *node != self.node);
        Some(voters)
    }
}
