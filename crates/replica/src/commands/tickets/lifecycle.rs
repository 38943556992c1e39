//! Moves the blocked commands of this node's clients from one [`BlockedClientState`] to the next.

use std::pin::Pin;
use std::task::{Context, Poll};

use quorate_api::delivery::ClientPresence;
use quorate_api::{Answer, Error, Reply};
use quorate_consensus::codec::{put_bytes, put_varint};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_keyspace::{awaited_keys, blocked_on};

use super::BlockedCommands;
use super::clients::{BlockedClientState, RegistrationState, RelayedProbe, UnblockReason};
use crate::context::availability::shutting_down;
use crate::context::session::{ReplyHandle, SharedSession};
use crate::encoding::entry::{self, Part};
use crate::encoding::frames::tickets::{BlockedCommandMessage, RegistrationEpoch};
use crate::state::rights;

/// The approximate size limit for a frame that registers blocked commands with the leader.
const FRAME_BYTES: usize = 256 * 1024;

impl BlockedCommands<'_> {
    /// Blocks the client of `reply_handle`, whose command has found no element. `part` is the
    /// command's encoding in the log.
    pub(crate) fn begin_to_wait(&mut self, reply_handle: ReplyHandle, ticket: u64, part: &[u8]) {
        if self.on.availability.is_draining {
            return self.on.answer(reply_handle, Err(shutting_down()));
        }
        let blocked_on = entry::check_waiting(part).ok().and_then(|(parts, command)| {
            let (spec, args) = (command.spec, parts.args(&command));
            let keys = awaited_keys(spec, args).count();
            Some((blocked_on(spec, args)?.patience, args.payload_bytes(), keys))
        });
        let Some((patience, bytes, keys)) = blocked_on else {
            return self.on.answer(reply_handle, Ok(Reply::NilArray));
        };
        // Check the memory limit for blocked commands again: commands that arrived together all
        // passed the check before any of them was counted.
        if let Some(refusal) = self.clients.refusal(bytes, keys) {
            return self.on.answer(reply_handle, refusal);
        }
        let until = patience.ends(self.on.now().0).map(Mono);
        // If the client has disconnected, the waiter is simply dropped.
        if !reply_handle.wait_under(ticket) {
            return;
        }
        self.clients.enter(ticket, reply_handle, part, keys, until);
        match self.clients.stage {
            RegistrationState::Away => self.ask_for_call(),
            RegistrationState::Called { .. } => {}
            RegistrationState::With { .. } => self.hand_in(vec![ticket]),
        }
    }

    /// Asks the leader to start the registration of this node's blocked commands, unless the leader
    /// has already done so or was asked a moment ago.
    fn ask_for_call(&mut self) {
        if self.clients.asks_again(self.on.now())
            && let Some(leader) = self.on.leader()
        {
            self.say(leader, BlockedCommandMessage::Ask);
        }
    }

    /// Handles the leader's request to register all blocked commands. The leader has dropped this
    /// node's earlier registrations, and all retries of those commands are at or before `index`.
    pub(super) fn called(&mut self, leader: NodeId, epoch: RegistrationEpoch, index: Index) {
        // Accept a later term too, because this node may not have learned of that term yet.
        if epoch.term >= self.on.term() {
            self.clients.stage = RegistrationState::Called { leader, epoch, index };
            self.on.wake();
        }
    }

    /// Checks whether the client of the blocked command `ticket` is connected, because `leader` is
    /// about to pop an element for that client.
    pub(super) fn answer_probe(&mut self, leader: NodeId, epoch: RegistrationEpoch, ticket: u64) {
        match self.clients.presence(ticket) {
            ClientPresence::Known(is_present) => self.report((leader, epoch), ticket, is_present),
            ClientPresence::Asked(answer) => {
                let probe = RelayedProbe { leader, epoch, answer };
                self.clients.remote_checks.insert(ticket, probe);
            }
        }
    }

    /// Tells the leader whether the client of the blocked command `ticket` is connected. If the
    /// client has disconnected, this node responds by withdrawing the command.
    fn report(
        &mut self,
        (leader, epoch): (NodeId, RegistrationEpoch),
        ticket: u64,
        is_present: bool,
    ) {
        let message = match self.clients.state(ticket) {
            Some(BlockedClientState::Registered) if is_present => {
                BlockedCommandMessage::Present { epoch, ticket }
            }
            Some(BlockedClientState::Registered) => {
                return self.end_wait(ticket, UnblockReason::Disconnected);
            }
            // This node has given up on the command, for example after installing a snapshot.
            None => BlockedCommandMessage::Back { epoch, ticket },
            Some(BlockedClientState::Unregistered | BlockedClientState::Withdrawing { .. }) => {
                return;
            }
        };
        // If the link is down, the leader's check for this client times out.
        self.say(leader, message);
    }

    /// Continues the registrations and withdrawals of blocked commands that waited for a log index,
    /// and the client connection checks that waited for another node's router. Runs after each
    /// event loop iteration has applied its entries.
    pub(crate) fn advance(&mut self, cx: &mut Context<'_>) -> bool {
        let mut answered = Vec::new();
        self.clients.remote_checks.retain(|ticket, check| {
            let Poll::Ready(answer) = Pin::new(&mut check.answer).poll(cx) else { return true };
            answered.push(((check.leader, check.epoch), *ticket, answer.unwrap_or(false)));
            false
        });
        for &(leader, ticket, is_present) in &answered {
            self.report(leader, ticket, is_present);
        }
        self.advance_stage() || !answered.is_empty()
    }

    fn advance_stage(&mut self) -> bool {
        let (applied, term) = (self.on.applied(), self.on.term());
        match self.clients.stage {
            RegistrationState::Called { leader, epoch, index } if epoch.term >= term => {
                let is_early = applied < index;
                let is_early = is_early && !planted::is(PlantedBug::TicketsHandedInEarly);
                if is_early {
                    return false;
                }
                self.clients.stage = RegistrationState::With { leader, epoch };
                // All retries under the earlier registration are applied, so reply to the commands
                // whose waits have ended instead of registering them again.
                for (ticket, how) in self.clients.unregister_all() {
                    self.release(ticket, how);
                }
                let all = self.clients.all();
                self.hand_in(all);
                true
            }
            RegistrationState::Called { epoch, .. } | RegistrationState::With { epoch, .. }
                if epoch.term < term =>
            {
                self.clients.stage = RegistrationState::Away;
                false
            }
            RegistrationState::Called { .. }
            | RegistrationState::With { .. }
            | RegistrationState::Away => {
                let over = self.clients.withdrawn(applied);
                let any = !over.is_empty();
                over.into_iter().for_each(|(ticket, how)| self.release(ticket, how));
                any
            }
        }
    }

    /// Registers the blocked commands `tickets` with the leader that has asked for them.
    fn hand_in(&mut self, tickets: Vec<u64>) {
        let mut tickets = tickets.into_iter().peekable();
        while tickets.peek().is_some() {
            let RegistrationState::With { leader, epoch } = self.clients.stage else {
                return;
            };
            let mut bytes = Vec::new();
            while bytes.len() < FRAME_BYTES
                && let Some(ticket) = tickets.next()
            {
                if let Some(part) = self.clients.register(ticket) {
                    put_varint(&mut bytes, ticket);
                    put_bytes(&mut bytes, part);
                }
            }
            if !self.say(leader, BlockedCommandMessage::HandIn { epoch, tickets: bytes.into() }) {
                self.clients.stage = RegistrationState::Away;
            }
        }
    }

    /// On each tick: ends the waits that have timed out. Fails a blocked command with an unknown
    /// outcome if its wait has ended and no leader has confirmed its withdrawal in time.
    pub(crate) fn on_tick(&mut self) {
        if self.clients.is_empty() {
            return;
        }
        let now = self.on.now();
        for ticket in self.clients.take_overdue(now) {
            self.end_wait(ticket, UnblockReason::TimeOut);
        }
        for ticket in
            self.clients.undecided(|reply_handle, since| !self.on.awaits_pop(reply_handle, since))
        {
            let unknown =
                "no leader confirmed in time whether this blocking command consumed an element";
            self.settle_wait(ticket, Err(Error::unknown(unknown)));
        }
        self.ask_for_call();
    }

    /// Ends the blocking commands of `session`.
    pub(crate) fn end_waits_of(&mut self, session: &SharedSession, how: UnblockReason) {
        for ticket in session.tickets() {
            self.end_wait(ticket, how);
        }
    }

    /// This node is shutting down: ends all waits, so that the clients can move to other nodes.
    pub(crate) fn send_clients_away(&mut self) {
        for ticket in self.clients.all() {
            self.end_wait(ticket, UnblockReason::Stopping);
        }
        self.clients.followers.ring_all();
    }

    /// Ends the waits for keys that this group no longer owns. Blocked stream reads are woken, and
    /// detect the move when they run again.
    pub(crate) fn end_foreign_waits(&mut self) {
        let is_foreign = |part: &[u8]| {
            entry::check_waiting(part).is_ok_and(|(parts, command)| {
                rights::check_ownership(self.on.catalog(), &parts, &Part::Command(command)).is_err()
            })
        };
        for ticket in self.clients.with_command(is_foreign) {
            self.end_wait(ticket, UnblockReason::Moved);
        }
        self.clients.followers.ring_all();
    }

    /// Ends a client's wait. If the leader may be retrying the command, the client gets its reply
    /// only once the retry's outcome is known, and receives any element that the retry has popped.
    fn end_wait(&mut self, ticket: u64, how: UnblockReason) {
        match self.clients.state(ticket) {
            Some(BlockedClientState::Unregistered) => return self.release(ticket, how),
            Some(BlockedClientState::Registered) => {
                self.clients.withdraw(ticket, how, self.on.now());
            }
            Some(BlockedClientState::Withdrawing { .. }) | None => return,
        }
        if let RegistrationState::With { leader, epoch } = self.clients.stage
            && !self.say(leader, BlockedCommandMessage::Back { epoch, ticket })
        {
            self.clients.stage = RegistrationState::Away;
        }
        self.on.wake();
    }

    /// Replies to a client whose wait has ended without an element. Call this only when nothing was
    /// popped for the client, and nothing will be.
    fn release(&mut self, ticket: u64, how: UnblockReason) {
        assert!(
            self.clients.is_final(ticket, self.on.applied()),
            "a client is released only when no attempt can follow, or its element would be lost"
        );
        let answer = match how {
            UnblockReason::TimeOut => Ok(Reply::NilArray),
            UnblockReason::Disconnected => {
                Err(Error::not_applied("the blocked client has disconnected"))
            }
            UnblockReason::Stopping => Err(shutting_down()),
            UnblockReason::Moved => Err(Error::moved()),
        };
        self.settle_wait(ticket, answer);
    }

    pub(super) fn settle_wait(&mut self, ticket: u64, answer: Answer) {
        if let Some(reply_handle) = self.clients.leave(ticket) {
            reply_handle.wait_no_more(ticket);
            self.on.answer(reply_handle, answer);
        }
    }

    /// Fails all blocked commands that are registered with a leader, because the installed snapshot
    /// has skipped entries that may have popped elements for them.
    pub(crate) fn snapshot_installed(&mut self) {
        let mut tickets = self.clients.all();
        tickets.retain(|ticket| self.clients.is_registered(*ticket));
        for ticket in tickets {
            let unknown = "this node fell behind and caught up from a snapshot, so it can't \
                tell whether this blocking command consumed an element";
            self.settle_wait(ticket, Err(Error::unknown(unknown)));
        }
    }

    /// Fails all blocked commands when this node stops. Those that are registered with a leader get
    /// the `unknown` error, because an element may have been popped for them.
    pub(crate) fn fail_all(&mut self, stopped: &Error, unknown: &Error) {
        for ticket in self.clients.all() {
            let error = if self.clients.is_registered(ticket) { unknown } else { stopped };
            self.settle_wait(ticket, Err(error.clone()));
        }
        self.clients.followers.ring_all();
    }
}
