//! Relays lease renewals to the leader while this follower's disk is stalled or lacks space.
//!
//! A node normally replies to a write by applying it, which requires the entry to be on the node's
//! own disk. A client whose renewals wait for that disk would lose its lease, although the cluster
//! is healthy. So the follower takes renewals out of their batches, and the leader executes them
//! and returns the replies.
//!
//! No other write is relayed, because a relayed write may execute twice: its batch may already be
//! on its way, and the follower resends the write if the reply is late. A repeated renewal only
//! extends the lease. For the same reason, every failure is reported as an unknown outcome.

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_api::Error;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;

use crate::disk_state::DiskState;
use crate::entry;
use crate::frames::Frame;
use crate::local::ReplicaContext;
use crate::read::forwarded_reads::{decode_answer, encode_answer};
use crate::session::{ReplyHandle, SharedSessionState};
use crate::write::batch::PendingWrites;
use crate::write::own::write_in;

/// The most renewals that a follower has in flight. Further renewals wait on the follower, where
/// they keep their admission permits.
const SENT_MAX: usize = 1024;

/// A renewal of a local client that waits for the leader's reply.
#[derive(Debug)]
struct RelayedRenewal {
    part: Bytes,
    waiter: ReplyHandle,
    since: Mono,
    /// To which leader and when the renewal was last sent.
    sent: Option<(NodeId, Mono)>,
}

/// The renewals that this node relays as a follower, or executes for followers as the leader.
#[derive(Debug, Default)]
pub(crate) struct RenewalRelay {
    /// The renewals of local clients, by their sequence numbers.
    relayed: BTreeMap<u64, RelayedRenewal>,
    last_number: u64,
    /// The internal session of each renewal that a follower has relayed to this node.
    executing: BTreeMap<(NodeId, u64), SharedSessionState>,
}

impl PendingWrites {
    /// On each tick: relays the renewals that wait for a stalled disk, and fails the relayed
    /// renewals that have waited too long.
    pub(crate) fn tick_renewals(&mut self, on: &mut ReplicaContext) {
        if on.disk_state() >= DiskState::Stalled && can_relay(on) {
            let mut taken = self.take_submitted_renewals();
            taken.extend(self.take_unsent_renewals());
            self.renewals.push(taken, on.now());
        }
        self.renewals.expire(on);
    }

    /// Relays the renewals in the batches that are not forwarded yet. Returns whether there were
    /// any.
    #[cold]
    pub(super) fn relay_unsent_renewals(&mut self, on: &ReplicaContext) -> bool {
        let taken = if can_relay(on) { self.take_unsent_renewals() } else { Vec::new() };
        let has_any = !taken.is_empty();
        self.renewals.push(taken, on.now());
        has_any
    }

    /// Executes a renewal that the follower `from` has relayed. A renewal that this node can't
    /// accept is dropped, because the follower sends it again.
    pub(crate) fn receive_renewal(
        &mut self,
        on: &ReplicaContext,
        (from, number): (NodeId, u64),
        part: &[u8],
    ) {
        let is_valid =
            matches!(entry::check_forwarded(part), Ok((1, _))) && entry::is_renewal(part);
        if !is_valid {
            tracing::warn!(from = from.0, "malformed lease renewal from a member");
            return;
        }
        let executing = &mut self.renewals.executing;
        let has_space = executing.len() < SENT_MAX * on.members().len();
        if on.is_elected() && has_space && !executing.contains_key(&(from, number)) {
            let waiter = write_in(executing.entry((from, number)).or_default());
            self.push(|| on.now(), 1, waiter, |out| out.extend_from_slice(part));
        }
    }

    /// Delivers the leader's reply to a relayed renewal, which the leader has applied at `index`.
    pub(crate) fn renewed(
        &mut self,
        on: &mut ReplicaContext,
        number: u64,
        index: Index,
        answer: Bytes,
    ) {
        let Some(renewal) = self.renewals.relayed.remove(&number.wrapping_sub(on.epoch)) else {
            return;
        };
        let answer = match decode_answer(answer) {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(
                Error::NotApplied { reason, .. }
                | Error::Unknown { reason }
                | Error::Overloaded { reason }
                | Error::Stopped { reason },
            )) => Err(unconfirmed(&reason)),
            Err(_) => Err(unconfirmed("this node can't decode the leader's reply")),
        };
        // The index keeps the session's later reads from seeing an older state than this reply.
        on.released.extend(renewal.waiter.answer(answer, index.0));
    }
}

fn can_relay(on: &ReplicaContext) -> bool {
    on.other_leader().is_some_and(|it| on.has_bulk_link(it))
}

impl RenewalRelay {
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.relayed.is_empty() && self.executing.is_empty()
    }

    fn push(&mut self, renewals: Vec<(ReplyHandle, Bytes)>, since: Mono) {
        for (waiter, part) in renewals {
            self.last_number += 1;
            let renewal = RelayedRenewal { part, waiter, since, sent: None };
            self.relayed.insert(self.last_number, renewal);
        }
    }

    /// Sends the renewals and the replies that are due.
    #[cold]
    pub(crate) fn send(&mut self, on: &ReplicaContext, cx: &mut Context<'_>) {
        self.send_renewals(on);
        self.executing.retain(|&(member, number), session| {
            let Poll::Ready(answer) = session.poll_answer(cx) else { return true };
            let (index, answer) = (Index(session.seen()), encode_answer(&answer));
            // If the reply is lost, the follower sends the renewal again.
            on.send_frame(member, LinkKind::Bulk, &Frame::Renewed { number, index, answer });
            false
        });
    }

    fn send_renewals(&mut self, on: &ReplicaContext) {
        let Some(leader) = on.other_leader() else { return };
        let now = on.now();
        let is_in_flight = |(to, at)| to == leader && now.since(at) < on.settings.patience / 3;
        for (number, renewal) in self.relayed.iter_mut().take(SENT_MAX) {
            if renewal.sent.is_some_and(is_in_flight) {
                continue;
            }
            // The epoch keeps a restarted node from accepting a reply to an earlier renewal.
            let (number, part) = (on.epoch.wrapping_add(*number), renewal.part.clone());
            if !on.send_frame(leader, LinkKind::Bulk, &Frame::Renew { number, part }) {
                return;
            }
            renewal.sent = Some((leader, now));
        }
    }

    fn expire(&mut self, on: &mut ReplicaContext) {
        if self.relayed.is_empty() {
            return;
        }
        if on.is_elected() {
            return self.fail_all(on, &unconfirmed("this node has become the leader"));
        }
        let (now, timeout) = (on.now(), on.long_patience());
        let overdue = self.relayed.extract_if(.., |_, it| now.since(it.since) > timeout);
        let overdue = Vec::from_iter(overdue.map(|(_, renewal)| renewal.waiter));
        on.answer_all(overdue, &unconfirmed("no leader responded in time"));
    }

    /// Fails the relayed renewals of this node's clients.
    pub(super) fn fail_all(&mut self, on: &mut ReplicaContext, unknown: &Error) {
        let relayed = std::mem::take(&mut self.relayed);
        on.answer_all(relayed.into_values().map(|renewal| renewal.waiter).collect(), unknown);
    }

    /// Forgets the renewals of followers, which send them to the next leader.
    pub(crate) fn stop_leading(&mut self) {
        std::mem::take(&mut self.executing).values().for_each(SharedSessionState::abandon);
    }
}

fn unconfirmed(reason: &str) -> Error {
    Error::unknown(format!("the leader has not confirmed this lease renewal: {reason}"))
}
