//! Inserts retries of blocked commands after the write that unblocks them, while the leader
//! executes an entry speculatively.

use std::sync::Arc;

use quorate_consensus::planted::{self, PlantedBug};

use super::{TrialRequest, TrialState, TrialStopReason};
use crate::commands::tickets::waiting::{AwaitedKey, BlockedCommand, BlockedCommandIndex};
use crate::encoding::entry::{self, PartDecoder};
use crate::state::machine::is_nothing;

/// The blocked clients, as they were when the speculative execution began.
#[derive(Debug)]
pub(crate) struct BlockedClientsView {
    pub(crate) waiting: Arc<BlockedCommandIndex>,
    /// The awaited keys that already have elements before the entry.
    pub(crate) supplied: Vec<AwaitedKey>,
    /// Whether retries of blocked commands may follow other requests in the entry. If not, the
    /// entry ends where the first blocked client could be served.
    pub(crate) may_carry: bool,
}

/// Describes which blocked clients an entry serves.
#[derive(Debug, Default)]
pub(crate) struct ServedClients {
    /// The IDs of the blocked commands that the entry retries after the writes that unblock them.
    pub(crate) carried: Vec<u64>,
    /// The entry ends at a point where another blocked client could be served.
    pub(crate) has_left: bool,
    /// The ID of the first unserved blocked command, if its retry was executed and did not fit.
    pub(crate) unfit: Option<u64>,
    /// The entry rejects a blocked command because memory is insufficient.
    pub(crate) has_refused: bool,
}

impl<'c> TrialState<'_, '_, 'c, '_> {
    /// Retries all blocked commands that can be served after `request`, the oldest first. If a
    /// retry does not fit, the entry ends, so that no later write takes that client's element.
    pub(super) fn serve_clients(
        &mut self,
        request: &TrialRequest<'_>,
    ) -> Result<(), TrialStopReason> {
        let had_left = self.served.has_left;
        while let Some((number, ticket)) = self.next_client() {
            let ending = self.mark_ending();
            self.served.has_left = true;
            if !self.has_space(request, ticket) || !self.attempt(request, number, ticket)? {
                let ending = self.mark_ending().or(ending);
                return ending.map_or(Ok(()), |it| Err(TrialStopReason::Ends(it)));
            }
            self.served.has_left = had_left;
        }
        Ok(())
    }

    fn next_client(&mut self) -> Option<(u64, &'c BlockedCommand)> {
        let (retry_selector, keyspace) =
            (self.retry_selector.as_mut()?, &mut *self.calls.borrow_mut().keyspace);
        retry_selector.note(keyspace.take_changes());
        retry_selector.next(|((db, key), kind), _| keyspace.has_supply_within(*db, key, kind))
    }

    fn has_space(&mut self, request: &TrialRequest<'_>, ticket: &BlockedCommand) -> bool {
        let space = self.space_for(request);
        // Add no retries in a large trial. If a blocked client disconnected while the script's
        // effects were being staged, the whole script would have to run again.
        self.inputs.clients.is_some_and(|clients| clients.may_carry && !self.inputs.is_large)
            && !ticket.goes_first
            && ticket.part.len() < space.bytes
            && self.calls.borrow().keyspace.position() + 1 < space.position
            && self
                .retry_selector
                .as_mut()
                .is_some_and(|retry_selector| retry_selector.admit(ticket))
    }

    /// Retries the blocked command `ticket`. Returns false if it found nothing: the client is still
    /// blocked, and a later push in this entry would skip that client.
    fn attempt(
        &mut self,
        behind: &TrialRequest<'_>,
        number: u64,
        ticket: &BlockedCommand,
    ) -> Result<bool, TrialStopReason> {
        let (before, mut encoded) = (self.here(), Vec::new());
        entry::put_attempt(&mut encoded, number, &ticket.part);
        let mut parts = PartDecoder::bare(&encoded, Vec::new());
        let part = parts.next()?.ok_or_else(|| parts.wrong("an empty attempt"))?;
        let request = TrialRequest { name: None, encoded: [&[], &encoded], ..*behind };
        match self.take_part(&request, (&parts, &part)) {
            Ok(reply) => {
                self.served.carried.push(number);
                Ok(!reply.as_ref().is_some_and(is_nothing))
            }
            Err(TrialStopReason::Ends(_)) if planted::is(PlantedBug::AttemptRefusedBehindPush) => {
                self.go_back(before);
                self.put_refusal((&parts, &part), &super::memory::too_large());
                self.served.carried.push(number);
                Ok(false)
            }
            Err(stop) => {
                // Remove the retry from the entry, even if the entry can't end before the retry.
                self.go_back(before);
                self.served.unfit = Some(number);
                Err(stop)
            }
        }
    }
}
