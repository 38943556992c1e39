//! Maintains the leader's queue of the blocked commands from all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::limits::ENTRY_BYTES_TARGET;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{NodeId, Term};
use quorate_keyspace::{AwaitedType, BlockCondition, Change, Keyspace, awaited_keys, blocked_on};

use crate::commands::tickets::probes::LivenessProbes;
use crate::commands::tickets::waiting::{
    AwaitedKey, BlockedCommand, BlockedCommandIndex, RetryState,
};
use crate::encoding::entry::{self, Command, EntryDecodeError, PartDecoder, WorkEstimate};
use crate::encoding::frames::tickets::RegistrationEpoch;

/// The most attempts (retries of blocked commands) in one log entry.
pub(crate) const ATTEMPTS_MAX: usize = 4 * 1024;

/// True when an entry has enough retries of blocked commands. The event loop applies them without
/// yielding, and must also stop watching each of their keys.
pub(crate) fn is_enough(attempts: WorkEstimate) -> bool {
    attempts.bytes >= ENTRY_BYTES_TARGET || attempts.is_enough()
}

/// The number of keys that one event loop iteration adds to, or removes from, the index of blocked
/// commands. Thousands of job queue workers that block on hundreds of keys can arrive together, for
/// example after an election.
pub(super) const ITERATION_KEYS: usize = 16 * 1024;

/// Pending stream entries become idle without a write, so the leader polls the consumer groups at
/// which clients wait: every `IDLE_CHECK_MS`, and at most `IDLE_CHECKS_MAX` groups in one tick.
const IDLE_CHECK_MS: u64 = 200;
const IDLE_CHECKS_MAX: usize = 8;
/// If polling a consumer group costs too much, the leader instead retries a blocked command of that
/// group at this interval.
const IDLE_ATTEMPT_MS: u64 = 1000;

/// The retries (attempts) of blocked commands that go into the next log entry.
#[derive(Debug, Default)]
pub(crate) struct BlockedRetryBatch {
    pub(crate) tickets: Vec<u64>,
    /// The retries, encoded as items of a log entry.
    pub(crate) parts: Vec<u8>,
    pub(crate) work: WorkEstimate,
}

impl BlockedRetryBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.tickets.is_empty()
    }
}

/// The leader's blocked commands from all nodes, and which of them are due for a retry.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct BlockedCommandQueue {
    /// The registered blocked commands. Copied on write while a worker thread shares them to
    /// execute an entry speculatively.
    pub(crate) waiting: Arc<BlockedCommandIndex>,
    /// The node and the encoding of each command that a later iteration adds to `waiting`.
    pub(super) entering: BTreeMap<u64, (NodeId, Vec<u8>)>,
    /// The removed commands whose keys a later iteration removes from `waiting`.
    leaving: Vec<(u64, Arc<[AwaitedKey]>)>,
    /// The keys that this iteration has added or removed.
    spent_keys: usize,
    /// The keys at which commands are blocked, and that must be checked for new elements.
    pub(super) stirred: BTreeSet<AwaitedKey>,
    /// The keys at which commands wait for idle pending stream entries, and when to poll each next.
    idle_checks: BTreeMap<AwaitedKey, u64>,
    /// The IDs of the blocked commands to retry in the next entry.
    pub(super) ready: BTreeSet<u64>,
    /// The keys whose elements have caused blocked commands to be added to `ready`.
    supplied: BTreeSet<AwaitedKey>,
    /// True if the leader must execute the ready retries speculatively first, because their writes
    /// may not fit in the free space.
    pub(crate) needs_trial: bool,
    /// True if the last entry ended although another blocked client could have been served. The
    /// next entry waits until the last entry is applied, and then begins with that client.
    pub(crate) has_left_clients: bool,
    /// True if the last entry refused a blocked client for lack of memory. The next entry then
    /// contains the queued writes: otherwise deletions that would free memory would wait behind one
    /// entry for each refused client.
    pub(crate) gives_way: bool,
    /// True if the last speculative execution was discarded because it served a blocked client that
    /// then left. The next execution serves no blocked clients, or a long script might restart
    /// forever.
    pub(crate) carries_none: bool,
    /// The current registration epoch of each node.
    pub(super) epochs: BTreeMap<NodeId, RegistrationEpoch>,
    last_epoch: u64,
    pub(super) probes: LivenessProbes,
}

/// Decodes a blocked command, and determines what it waits for.
fn decode(part: &[u8]) -> Result<(PartDecoder<'_>, Command, BlockCondition), EntryDecodeError> {
    let (parts, command) = entry::check_waiting(part)?;
    let blocked_on = blocked_on(command.spec, parts.args(&command));
    let blocked_on = blocked_on.ok_or_else(|| parts.wrong("nothing to wait for"))?;
    Ok((parts, command, blocked_on))
}

impl BlockedCommandQueue {
    /// Drops the blocked commands of `node`, and returns the epoch under which the node must
    /// register them again.
    pub(crate) fn begin_epoch(
        &mut self,
        node: NodeId,
        term: Term,
        keyspace: &mut Keyspace,
    ) -> RegistrationEpoch {
        self.forget_node(node, keyspace);
        self.last_epoch += 1;
        let epoch = RegistrationEpoch { term, number: self.last_epoch };
        self.epochs.insert(node, epoch);
        epoch
    }

    /// True when `epoch` is the current registration epoch of `node`.
    pub(crate) fn is_current(&self, node: NodeId, epoch: RegistrationEpoch) -> bool {
        self.epochs.get(&node) == Some(&epoch)
    }

    /// Drops the registration epoch and all blocked commands of `node`, so that none is retried
    /// again.
    pub(crate) fn forget_node(&mut self, node: NodeId, keyspace: &mut Keyspace) {
        self.epochs.remove(&node);
        self.probes.forget_node(node);
        self.entering.retain(|_, (of, _)| *of != node);
        let of_node = self.waiting.tickets.iter().filter(|(_, ticket)| ticket.node == node);
        for ticket in of_node.map(|(ticket, _)| *ticket).collect::<Vec<_>>() {
            self.leave(ticket, keyspace);
        }
    }

    /// Suspends retries for the blocked commands of the `silent` (unreachable or lagging) nodes,
    /// and resumes retries for all other nodes.
    pub(crate) fn pass_over(&mut self, silent: Vec<NodeId>) {
        if silent == self.waiting.silent {
            return;
        }
        let is_heard = |it: &BlockedCommand| !silent.contains(&it.node);
        self.ready.retain(|ticket| self.waiting.tickets.get(ticket).is_some_and(is_heard));
        self.probes.confirmed.retain(|it| self.waiting.tickets.get(it).is_some_and(is_heard));
        self.stirred.extend(self.waiting.places.keys().cloned());
        Arc::make_mut(&mut self.waiting).silent = silent;
    }

    /// Stops watching all keys, because this node has lost leadership.
    pub(crate) fn close(&self, keyspace: &mut Keyspace) {
        self.waiting.places.keys().for_each(|((db, key), _)| keyspace.unlisten(*db, key));
    }

    /// Continues to add and remove the blocked commands that earlier event loop iterations have
    /// postponed. Returns true if there were any.
    pub(crate) fn catch_up(&mut self, keyspace: &mut Keyspace) -> bool {
        let is_behind = !self.leaving.is_empty() || !self.entering.is_empty();
        self.spent_keys = 0;
        while self.spent_keys < ITERATION_KEYS {
            // Removals come first, because a removed command can be registered again under the same
            // ID.
            if let Some((ticket, keys)) = self.leaving.pop() {
                self.remove_keys(ticket, &keys, keyspace);
            } else if let Some((ticket, (node, part))) = self.entering.pop_first() {
                self.add(ticket, node, &part, keyspace).expect("`enter` has checked the command");
            } else {
                break;
            }
        }
        is_behind
    }

    /// Adds the blocked command `part` of a client of `node`, and starts watching its keys.
    pub(crate) fn enter(
        &mut self,
        ticket: u64,
        node: NodeId,
        part: &[u8],
        keyspace: &mut Keyspace,
    ) -> Result<(), EntryDecodeError> {
        self.leave(ticket, keyspace);
        if self.spent_keys < ITERATION_KEYS {
            return self.add(ticket, node, part, keyspace);
        }
        decode(part)?;
        self.entering.insert(ticket, (node, part.to_vec()));
        Ok(())
    }

    fn add(
        &mut self,
        ticket: u64,
        node: NodeId,
        part: &[u8],
        keyspace: &mut Keyspace,
    ) -> Result<(), EntryDecodeError> {
        let (parts, command, BlockCondition { kind, most, .. }) = decode(part)?;
        let args = parts.args(&command);
        let place = |at| ((command.db, args.at(at).into()), kind.clone());
        let keys: Arc<[AwaitedKey]> = awaited_keys(command.spec, args).map(place).collect();
        self.spent_keys += keys.len();
        let waiting = Arc::make_mut(&mut self.waiting);
        for place in &*keys {
            if let Some(tickets) = waiting.places.get_mut(place) {
                tickets.insert(ticket);
            } else {
                let ((db, key), _) = place;
                keyspace.listen(*db, key);
                waiting.places.insert(place.clone(), BTreeSet::from([ticket]));
            }
            if matches!(kind, AwaitedType::EntriesOrIdle(..)) {
                self.idle_checks.entry(place.clone()).or_default();
            }
            // An element may have arrived since the command found nothing.
            self.stirred.insert(place.clone());
        }
        let ticket_of = BlockedCommand {
            node,
            part: part.to_vec(),
            keys,
            most,
            turn: RetryState::Free,
            reservations: 0,
            may_miss: false,
            goes_first: false,
        };
        waiting.tickets.insert(ticket, ticket_of);
        Ok(())
    }

    /// Removes a blocked command from the queue, and stops watching its keys.
    pub(crate) fn leave(&mut self, ticket: u64, keyspace: &mut Keyspace) {
        self.entering.remove(&ticket);
        let tickets = &mut Arc::make_mut(&mut self.waiting).tickets;
        let Some(BlockedCommand { keys, .. }) = tickets.remove(&ticket) else { return };
        self.ready.remove(&ticket);
        self.probes.forget(ticket);
        if self.spent_keys < ITERATION_KEYS {
            self.remove_keys(ticket, &keys, keyspace);
        } else {
            self.leaving.push((ticket, keys));
        }
    }

    fn remove_keys(&mut self, ticket: u64, keys: &[AwaitedKey], keyspace: &mut Keyspace) {
        self.spent_keys += keys.len();
        let places = &mut Arc::make_mut(&mut self.waiting).places;
        for place in keys {
            let Some(waiting) = places.get_mut(place) else { continue };
            waiting.remove(&ticket);
            if waiting.is_empty() {
                keyspace.unlisten(place.0.0, &place.0.1);
                places.remove(place);
                self.stirred.remove(place);
                self.idle_checks.remove(place);
            } else {
                // Another client may now receive the element that the removed command would have
                // popped.
                self.stirred.insert(place.clone());
            }
        }
    }

    /// True when a retry of the blocked command `ticket` is in progress, so that its outcome is not
    /// known yet.
    pub(crate) fn is_attempted(&self, ticket: u64) -> bool {
        self.waiting.tickets.get(&ticket).is_some_and(BlockedCommand::is_attempted)
    }

    /// Marks the changed keys at which commands wait, so that they are checked for new elements.
    pub(crate) fn stir(&mut self, changes: &[Change]) {
        if self.waiting.places.is_empty() {
            return;
        }
        if changes.iter().any(Change::concerns_any_key) {
            return self.stirred.extend(self.waiting.places.keys().cloned());
        }
        for key in changes.iter().filter_map(Change::record) {
            self.stirred.extend(self.waiting.places_at(key.clone()).cloned());
        }
    }

    /// On each tick: schedules a retry of the oldest blocked command of each consumer group in
    /// which a pending stream entry has been idle for long enough.
    pub(crate) fn check_idle(&mut self, keyspace: &Keyspace, now_ms: u64) {
        let mut due: Vec<_> =
            self.idle_checks.iter_mut().filter(|(_, at)| **at <= now_ms).collect();
        if due.len() > IDLE_CHECKS_MAX {
            due.select_nth_unstable_by_key(IDLE_CHECKS_MAX, |(_, at)| **at);
        }
        for (place, check_ms) in due.into_iter().take(IDLE_CHECKS_MAX) {
            let ((db, key), AwaitedType::EntriesOrIdle(group, idle_ms)) = place else { continue };
            let first_ms = keyspace.first_delivery_ms(*db, key, group);
            let idle_at = |first_ms: u64| first_ms.saturating_add(*idle_ms);
            let idle_at = first_ms.map(|first_ms| first_ms.map_or(u64::MAX, idle_at));
            *check_ms = match idle_at {
                Ok(idle_at) => idle_at.clamp(now_ms, now_ms + IDLE_CHECK_MS),
                Err(_) => now_ms + IDLE_ATTEMPT_MS,
            };
            if !idle_at.is_ok_and(|idle_at| idle_at > now_ms) {
                let waiting = self.waiting.places.get(place).into_iter().flatten();
                let oldest = waiting.copied().find(|it| self.waiting.heard(*it).is_some());
                self.ready.extend(oldest.filter(|it| self.waiting.free(*it).is_some()));
            }
        }
    }

    /// True when a blocked command waits for pending stream entries to become idle.
    pub(crate) fn awaits_idle(&self) -> bool {
        !self.idle_checks.is_empty()
    }

    /// Schedules retries of the commands that are blocked on changed keys, and returns true if any
    /// retry is ready. At each key, the oldest commands are chosen, as many as the key has elements
    /// for.
    pub(crate) fn is_ready(&mut self, keyspace: &Keyspace) -> bool {
        if self.ready.is_empty() {
            self.supplied.clear();
        }
        for place in std::mem::take(&mut self.stirred) {
            self.choose(&place, keyspace);
        }
        !self.ready.is_empty()
    }

    fn choose(&mut self, place: &AwaitedKey, keyspace: &Keyspace) {
        let Some(waiting) = self.waiting.places.get(place) else { return };
        let ((db, key), kind) = place;
        let mut left = keyspace.supply(*db, key, kind, waiting.len() as u64);
        if left > 0 {
            self.supplied.insert(place.clone());
        }
        for ticket in waiting {
            if left == 0 {
                return;
            }
            let Some(of_ticket) = self.waiting.tickets.get(ticket) else { continue };
            if !of_ticket.is_attempted() && self.waiting.heard(*ticket).is_none() {
                continue;
            }
            left = left.saturating_sub(of_ticket.most);
            if of_ticket.turn == RetryState::Free {
                self.ready.insert(*ticket);
            }
        }
    }

    /// Takes up to `count` retries of blocked commands for the next entry, the oldest first.
    pub(crate) fn take_ready(&mut self, count: usize) -> BlockedRetryBatch {
        let mut attempts = BlockedRetryBatch::default();
        while attempts.tickets.len() < count
            && !is_enough(attempts.work)
            && let Some(ticket) = self.ready.pop_first()
        {
            let Some(of_ticket) = Arc::make_mut(&mut self.waiting).tickets.get_mut(&ticket) else {
                continue;
            };
            (of_ticket.turn, of_ticket.may_miss) = (RetryState::Attempted, true);
            entry::put_attempt(&mut attempts.parts, ticket, &of_ticket.part);
            attempts.work.add(WorkEstimate::of_parts(&of_ticket.part));
            attempts.tickets.push(ticket);
        }
        attempts
    }

    /// True if some blocked commands are ready for a retry, but are not in an entry yet.
    pub(crate) fn has_more(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns the keys that hold the elements for the blocked commands that are ready for a retry.
    pub(crate) fn supplied(&self) -> Vec<AwaitedKey> {
        self.supplied.iter().filter(|_| self.has_more()).cloned().collect()
    }

    /// Returns false if one of the blocked commands `carried`, which a speculative execution has
    /// served, has since been suspended or dropped. The node of a dropped command was promised that
    /// no retry follows.
    pub(crate) fn may_carry(&self, carried: &[u64]) -> bool {
        carried.iter().all(|ticket| self.waiting.free(*ticket).is_some())
    }

    /// Adds the blocked commands `carried`, which an entry retries directly after its pushes, to
    /// the entry's `attempts`. Before any of these `attempts` is repeated, the client's connection
    /// must be checked again.
    pub(crate) fn carry(&mut self, carried: &[u64], attempts: &mut BlockedRetryBatch) {
        for ticket in carried.iter().filter(|_| !planted::is(PlantedBug::CarriedTwice)) {
            let entry = Arc::make_mut(&mut self.waiting).tickets.entry(*ticket);
            entry.and_modify(|it| {
                (it.turn, it.may_miss) = (RetryState::Attempted, false);
            });
            self.ready.remove(ticket);
        }
        attempts.tickets.extend(carried);
        for ticket in &attempts.tickets {
            self.probes.forget(*ticket);
        }
    }

    /// Makes the next retry of the blocked command `ticket` the first item of an entry, because the
    /// retry did not fit behind other requests.
    pub(crate) fn let_go_first(&mut self, ticket: u64) {
        let entry = Arc::make_mut(&mut self.waiting).tickets.entry(ticket);
        entry.and_modify(|it| it.goes_first = true);
    }

    /// Returns false if a blocked command in `attempts` has been suspended or dropped since the
    /// retries were taken. The node of a dropped command was promised that no retry follows.
    pub(crate) fn still_wants(&self, attempts: &BlockedRetryBatch) -> bool {
        attempts
            .tickets
            .iter()
            .all(|ticket| self.waiting.heard(*ticket).is_some_and(BlockedCommand::is_attempted))
    }

    /// Puts retries of blocked commands that were certainly not proposed back into the queue.
    pub(crate) fn give_back(&mut self, attempts: &BlockedRetryBatch) {
        for ticket in &attempts.tickets {
            let BlockedCommandIndex { tickets, silent, .. } = Arc::make_mut(&mut self.waiting);
            if let Some(of_ticket) = tickets.get_mut(ticket) {
                of_ticket.turn = RetryState::Free;
                if silent.contains(&of_ticket.node) {
                    self.stirred.extend(of_ticket.keys.iter().cloned());
                } else {
                    self.ready.insert(*ticket);
                }
            }
        }
    }

    /// Handles an applied retry of the blocked command `ticket`, and removes the command if the
    /// retry found an element. Returns the node of the command's client.
    pub(crate) fn attempted(
        &mut self,
        ticket: u64,
        has_found: bool,
        keyspace: &mut Keyspace,
    ) -> Option<NodeId> {
        let of_ticket = Arc::make_mut(&mut self.waiting).tickets.get_mut(&ticket)?;
        let node = of_ticket.node;
        if has_found {
            self.leave(ticket, keyspace);
        } else {
            // The command keeps waiting. A later write to one of its keys schedules another retry.
            (of_ticket.turn, of_ticket.goes_first) = (RetryState::Free, false);
        }
        Some(node)
    }
}
