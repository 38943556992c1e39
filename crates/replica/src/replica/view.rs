//! What the node may read of its replica.

use std::time::Duration;

use quorate_api::functions::Running;
use quorate_api::{Args, Error, Spec};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Configuration, Group, GroupRole, Index, NodeId, Term};
use quorate_env::Mono;
use quorate_keyspace::Keyspace;

use super::Replica;
use crate::availability::leader_addr;
use crate::members::Members;
use crate::scripts;

impl Replica {
    /// Its Raft group; `None` while the node waits to be added to a cluster.
    pub fn group(&self) -> Option<&Group> {
        self.group.as_ref()
    }

    /// The applied state.
    pub fn keyspace(&self) -> &Keyspace {
        self.machine.keyspace()
    }

    /// The last entry that is applied.
    pub fn applied(&self) -> Index {
        self.machine.applied()
    }

    /// The voters and learners, as of the applied state.
    pub fn configuration(&self) -> &Configuration {
        self.machine.configuration()
    }

    /// The random number of this start, which identifies the process in handshakes.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The smallest memory limit of all members.
    pub fn memory_limit(&self) -> u64 {
        self.memory_limit
    }

    /// Why the node has stopped, when it has.
    pub fn stopped(&self) -> Option<&str> {
        self.availability.stopped.as_deref()
    }

    /// True when the node has stopped or is about to, so that clients should go to others.
    pub fn is_ending(&self) -> bool {
        self.availability.is_draining || self.stopped().is_some()
    }

    /// What this node waits for, as long as it is in no cluster.
    pub fn waits_for(&self) -> &str {
        &self.availability.waits_for
    }

    /// See [`Replica::close_to_clients`].
    pub fn is_closed_to_clients(&self) -> bool {
        self.availability.closed_to_clients.is_some()
    }

    /// See [`Replica::dispel_doubts`].
    pub fn wants_confirmation(&self) -> bool {
        self.leavers.asked_again
    }

    /// True when our control link to `node` is up.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.links.is_up(node, LinkKind::Control)
    }

    /// The bytes that wait on the bulk link to `node`.
    pub fn queued_bytes(&self, node: NodeId) -> usize {
        self.links.queued_bytes(node)
    }

    /// True when our bulk link to `node` is up.
    pub fn has_bulk_link(&self, node: NodeId) -> bool {
        self.links.is_up(node, LinkKind::Bulk)
    }

    /// True for a call of a script or function with the flag `no-writes`, if this node knows it.
    pub fn is_read_only_script(&self, spec: &Spec, args: Args<'_>) -> bool {
        scripts::is_read_only(self.keyspace(), spec, args)
    }

    /// The function that has run longest on this node's lanes.
    pub fn running_function(&self) -> Option<Running> {
        self.scripts.shared.running.oldest(self.env.clock.wall_us())
    }

    /// Why nothing can be done at the moment.
    pub fn no_leader(&self) -> Error {
        self.availability.no_leader(self.group(), self.members(), self.now())
    }

    /// This node's number; 0 while it is in no cluster.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The present and former members of the cluster.
    pub fn members(&self) -> &Members {
        self.machine.catalog().members()
    }

    /// The cluster format in force.
    pub fn format(&self) -> u64 {
        self.machine.catalog().format()
    }

    /// The group's election timeout.
    pub fn election_timeout(&self) -> Duration {
        self.settings.pace.election_timeout()
    }

    /// True if this node has won the election. It may not be [leading](Self::is_leading) yet.
    pub fn is_elected(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.role() == GroupRole::Leader)
    }

    /// The monotonic time.
    pub fn now(&self) -> Mono {
        self.env.clock.now()
    }

    /// As [`Replica::now`], including the time that the machine has slept.
    pub fn boottime(&self) -> Mono {
        self.env.clock.boottime()
    }

    /// True when this node leads and has applied an entry of its own term: before that it knows
    /// neither what is committed nor the highest stamp.
    pub fn is_leading(&self) -> bool {
        self.group().is_some_and(|group| self.machine.is_leading(group))
    }

    /// The leader, if it is known.
    pub fn leader(&self) -> Option<NodeId> {
        self.group.as_ref().and_then(Group::leader)
    }

    /// The term.
    pub fn term(&self) -> Term {
        self.group.as_ref().map_or(Term(0), Group::term)
    }

    /// True while this node is in no cluster.
    pub fn is_waiting(&self) -> bool {
        self.group.is_none() && self.availability.stopped.is_none()
    }

    /// True when no client waits for a write or is blocked.
    pub fn is_idle(&self) -> bool {
        !self.writes.has_any()
            && self.writes.proposed.is_empty()
            && !self.writes.any_sent(|_| true)
            && self.tickets.clients.is_empty()
            && self.staging.is_idle()
    }

    /// This node's memory limit. A disk engine has none, because its memory does not grow with its
    /// data.
    pub fn own_memory_limit(&self) -> u64 {
        if self.settings.is_on_disk() { u64::MAX } else { self.settings.max_memory_bytes }
    }

    /// How long the log's writes take.
    pub fn log_delay(&self) -> Duration {
        self.log.borrow().delay()
    }

    /// True when this node's disk has no space for another entry, neither its clients' nor the
    /// leader's, or for the state that the leader sends.
    pub fn lacks_space(&self) -> bool {
        self.is_engine_full()
            || self.group.as_ref().is_some_and(Group::lacks_space)
            || (!self.is_leading() && self.snapshots.lacks_space(self.now()))
    }

    /// The error of a follower whose disk is full.
    pub fn no_space(&self, what: &str) -> Error {
        let reason = format!(
            "the disk of this node is full, so {what}; free space on it, or ask another node"
        );
        Error::NotApplied {
            reason: reason.into(),
            hint: leader_addr(self.group.as_ref(), self.members()),
        }
    }
}
