//! Defines a replica's role, which owns the state that exists only in that role.
//!
//! The role changes in the same step as Raft's role, before anything else runs. A change consumes
//! the old role, so a follower cannot hold an unproposed entry, and cannot forward a write before
//! the older writes of that entry are back in the queue.
//!
//! Writes that were proposed or forwarded are not part of a role, because a later leader may still
//! commit them.

use std::task::Context;

use bytes::Bytes;
use quorate_api::Error;
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::{NodeId, Term};
use quorate_env::Mono;

use crate::commands::propose::{NextEntryState, Proposer};
use crate::commands::tickets::BlockedCommands;
use crate::commands::tickets::queue::BlockedCommandQueue;
use crate::commands::write::inbound::{FollowerBatches, LeaderQueue};
use crate::commands::write::writes::{refuse, send_refusal, triage_inbound};
use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::context::observer::RoleState;
use crate::context::relay::RelayedCommands;
use crate::context::service::ServiceState;
use crate::encoding::frames::ForwardRefusal;
use crate::replica::Replica;

pub(crate) enum Role {
    Leader(Box<Leader>),
    Follower(Follower),
    /// No leader is known: the node is a candidate, has not heard from the term's leader, or is in
    /// no cluster.
    Leaderless,
}

/// The state of this node's leadership in one term.
#[derive(Default)]
pub(crate) struct Leader {
    term: Term,
    pub(crate) next_entry: NextEntryState,
    pub(crate) inbound: FollowerBatches,
    /// The blocked commands of all members.
    pub(crate) blocked: BlockedCommandQueue,
    pub(crate) relayed: RelayedCommands,
}

/// The state of a voter or learner that knows the leader of its term.
pub(crate) struct Follower {
    pub(crate) leader: NodeId,
    pub(crate) term: Term,
    /// When the leader last asked for a batch to be sent again later. Forwarding pauses, or batches
    /// would be refused and resent at the speed of the network.
    pub(crate) refused_at: Option<Mono>,
}

impl Role {
    /// Returns the leader's state once the leader has applied an entry of its own term. Until then,
    /// the leader only queues the batches of followers.
    #[inline]
    pub(crate) fn leader(&mut self, on: &ReplicaContext) -> Option<&mut Leader> {
        match self {
            Self::Leader(leader) if on.machine.applied_term() == leader.term => Some(leader),
            Self::Leader(_) | Self::Follower(_) | Self::Leaderless => None,
        }
    }

    /// Returns whether this is the role that Raft has. A stopped node has no leader.
    #[inline]
    pub(crate) fn is_current(&self, on: &ReplicaContext) -> bool {
        let known = match self {
            Self::Leader(leader) => Some((on.node, leader.term)),
            Self::Follower(follower) => Some((follower.leader, follower.term)),
            Self::Leaderless => None,
        };
        known == leadership(on)
    }

    fn new(on: &ReplicaContext) -> Self {
        match leadership(on) {
            Some((leader, term)) if leader == on.node => {
                Self::Leader(Box::new(Leader { term, ..Leader::default() }))
            }
            Some((leader, term)) => Self::Follower(Follower { leader, term, refused_at: None }),
            None => Self::Leaderless,
        }
    }
}

/// Returns the leader that Raft knows, and its term.
#[inline]
fn leadership(on: &ReplicaContext) -> Option<(NodeId, Term)> {
    let group = on.running_group()?;
    Some((group.leader()?, group.term()))
}

impl Replica {
    /// Adopts Raft's role. Call this after every step of Raft that can change the role, the term or
    /// the leader.
    #[inline]
    pub(crate) fn update_role(&mut self) {
        if !self.role.is_current(&self.local) {
            self.change_role(Role::new(&self.local));
        }
    }

    #[cold]
    pub(crate) fn change_role(&mut self, role: Role) {
        if let Role::Leader(leader) = std::mem::replace(&mut self.role, role) {
            self.step_down(*leader);
        }
        if let Role::Leader(_) = self.role {
            self.local.abandon_renewals("this node has become the leader");
        }
        self.local.update_service(&self.role);
    }

    /// Returns a former leader's unproposed writes to the queue of this node, or to the followers
    /// that sent them.
    fn step_down(&mut self, leader: Leader) {
        let Leader { term: _, next_entry, mut inbound, mut blocked, relayed: _ } = leader;
        let Self { local: on, writes, .. } = self;
        let is_planted = planted::is(PlantedBug::DeposedLeaderForwardsFirst);
        let overtaking = Vec::from_iter(std::iter::from_fn(|| is_planted.then(|| writes.pop())?));
        if planted::is(PlantedBug::LostLeadIsNotApplied) {
            for entry in writes.in_flight.take_unproven(|_| false).proposed {
                on.fail_batch(entry.batch, &Error::not_applied("leadership moved to another node"));
            }
        }
        next_entry.abandon(on, &mut LeaderQueue::new(writes, &mut inbound), &mut blocked);
        overtaking.into_iter().rev().for_each(|batch| writes.restore(batch));
        refuse(on, inbound.take_all(), ForwardRefusal::NotLeader);
        self.blocked.stop_leading(on, blocked);
        on.timestamp_wanted_ms = 0;
        self.cleanup.is_due = false;
        self.cleanup.forget();
        self.eviction.give_up();
        self.sender.stop();
    }

    /// Returns the components that build the next entry, if this node may propose one.
    #[inline]
    pub(crate) fn proposer(&mut self) -> Option<Proposer<'_>> {
        let Leader { next_entry, inbound, blocked, .. } = self.role.leader(&self.local)?;
        Some(Proposer {
            on: &mut self.local,
            next_entry,
            writes: LeaderQueue::new(&mut self.writes, inbound),
            queue: blocked,
            clients: &mut self.blocked,
            scripts: &mut self.scripts,
            cleanup: &mut self.cleanup,
            limit: &mut self.limit,
            eviction: &mut self.eviction,
            apply_queue: &mut self.apply_queue,
        })
    }

    /// Returns the blocked commands of this node's clients, and on the leader those of all members.
    #[inline]
    pub(crate) fn tickets(&mut self) -> BlockedCommands<'_> {
        let queue = self.role.leader(&self.local).map(|leader| &mut leader.blocked);
        BlockedCommands { on: &mut self.local, clients: &mut self.blocked, queue }
    }

    /// Returns the entry that this node is building as the leader.
    pub(crate) fn next_entry(&self) -> Option<&NextEntryState> {
        match &self.role {
            Role::Leader(leader) => Some(&leader.next_entry),
            Role::Follower(_) | Role::Leaderless => None,
        }
    }

    pub(crate) fn activity(&self) -> RoleState {
        match (&self.role, self.next_entry()) {
            (Role::Leaderless, _) => RoleState::Leaderless,
            (Role::Follower(_), _) => RoleState::Following,
            (_, Some(NextEntryState::Draft(_))) => RoleState::Draft,
            (_, Some(NextEntryState::Trial(_))) => RoleState::Trial,
            _ if self.writes.in_flight.is_empty() => RoleState::Idle,
            _ => RoleState::Replicating,
        }
    }

    /// Returns whether this node holds unproposed writes as the leader, besides its own queue.
    pub(crate) fn has_leader_work(&self) -> bool {
        matches!(&self.role, Role::Leader(it) if !it.inbound.is_empty() || !it.next_entry.is_idle())
    }

    /// Proposes or forwards the waiting writes, if possible.
    pub fn send_writes(&mut self, cx: &mut Context<'_>) -> Result<bool, FatalError> {
        debug_assert!(self.role.is_current(&self.local), "a step of Raft has changed the role");
        if !self.staging.is_idle() {
            self.staging.advance(&mut self.local, &mut self.writes, cx);
        }
        let Self { local: on, role, writes, .. } = self;
        let has_inbound = matches!(role, Role::Leader(leader) if !leader.inbound.is_empty());
        if writes.has_open() || has_inbound || on.service != ServiceState::Serving {
            on.update_service(role);
        }
        if on.service != ServiceState::Serving {
            if let Role::Leader(leader) = role {
                triage_inbound(on, &mut leader.inbound);
            }
            if writes.triage(on) {
                return Ok(true);
            }
        }
        match role {
            Role::Leader(_) => self.proposer().map_or(Ok(false), |mut it| it.propose(cx)),
            Role::Follower(follower) => Ok(writes.has_open()
                && !writes.waits_for_group_commit(on, 0, cx)
                && writes.forward(on, follower.leader, follower.term)),
            Role::Leaderless => Ok(false),
        }
    }

    /// Queues the batch that member `from` has forwarded to the leader of `term`, or rejects it.
    pub(crate) fn receive_forwarded(
        &mut self,
        from: NodeId,
        term: Term,
        number: u64,
        parts: Bytes,
    ) {
        let queued = match &mut self.role {
            Role::Leader(leader) if leader.term == term => {
                leader.inbound.receive(&self.local, from, number, parts)
            }
            Role::Leader(_) | Role::Follower(_) | Role::Leaderless => {
                Err(ForwardRefusal::NotLeader)
            }
        };
        if let Err(why) = queued {
            send_refusal(&self.local, from, number, why);
        }
    }

    /// Handles the rejection of the forwarded batch `number` by the member `from`.
    pub(crate) fn forward_refused(&mut self, from: NodeId, number: u64, why: ForwardRefusal) {
        if let Role::Follower(follower) = &mut self.role
            && why.is_temporary()
            && follower.leader == from
        {
            follower.refused_at = Some(self.local.now());
            self.local.update_service(&self.role);
        }
        self.writes.refused(&mut self.local, number, why);
    }

    /// Starts acting as leader, once the first entry of this node's own term is applied.
    pub fn begin_to_lead(&mut self) {
        self.local.dispel_doubts();
        self.local.disk_share.no_space_at = None;
        let (highest_ms, offset) = (self.keyspace().timestamp_ms(), self.keyspace().clock_offset());
        self.local.timestamp.lead_from(highest_ms, offset, &*self.local.env.clock);
        self.tickets().call_for_all_tickets();
    }

    /// Starts a leadership transfer. Returns false if this node is not the leader.
    pub fn transfer(&mut self, to: NodeId) -> bool {
        let (Role::Leader(_), Some(group)) = (&self.role, &mut self.local.group) else {
            return false;
        };
        group.transfer(to);
        true
    }

    /// True if this node leads, and no membership change is in progress.
    pub fn may_change_members(&self) -> bool {
        self.is_leading() && !self.is_changing_members() && !self.configuration().is_joint()
    }

    /// On a leader, temporarily stops delaying appends for batching, for all members.
    pub fn hurry_all(&mut self) {
        let (now, on) = (self.local.now(), &mut self.local);
        if let Role::Leader(_) = self.role {
            for node in on.others().collect::<Vec<_>>() {
                on.hurry(node, now);
            }
        }
    }
}
