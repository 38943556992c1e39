//! What the node may tell its replica, or ask it to do.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use quorate_consensus::peers::ClusterId;
use quorate_consensus::{Change, Index, NodeId, ProposeError, Term};
use quorate_env::Mono;

use super::Replica;
use crate::links::Transport;
use crate::observer::Observer;
use crate::session::{Owned, Pipeline};
use crate::tickets::Tickets;
use crate::timestamp::Witness;

impl Replica {
    /// Gives it the connections to the other members.
    pub fn connect(&mut self, transport: Rc<dyn Transport>) {
        self.links.connect(transport);
    }

    /// Reports everything from now on to `observer`, also what its group does.
    pub fn observe(&mut self, observer: Rc<dyn Observer>) {
        if let Some(group) = &mut self.group {
            group.observe(Rc::<dyn Observer>::clone(&observer));
        }
        self.observer = Some(observer);
    }

    /// The node's loop sleeps, until [`Replica::wake`] is called.
    pub fn sleep(&mut self, waker: Waker) {
        self.waker = Some(waker);
    }

    /// Proposes a change of members.
    ///
    /// # Errors
    /// Nothing was appended.
    pub fn change_members(&mut self, change: &Change) -> Result<(Index, Term), ProposeError> {
        self.group.as_mut().ok_or(ProposeError::NotLeader)?.change(change)
    }

    /// Proposes the empty entry that confirms removals.
    ///
    /// # Errors
    /// Nothing was appended.
    pub fn confirm_removals(&mut self) -> Result<(Index, Term), ProposeError> {
        let place = self.group.as_mut().ok_or(ProposeError::NotLeader)?.propose(Vec::new())?;
        self.leavers.asked_again = false;
        Ok(place)
    }

    /// Asks for [`Effect::Applied`](crate::effects::Effect::Applied) for entries from `index` on.
    pub fn await_entries(&mut self, index: Option<Index>) {
        self.awaited = index;
    }

    /// Hands leadership over.
    pub fn transfer(&mut self, to: NodeId) {
        self.group.iter_mut().for_each(|group| group.transfer(to));
    }

    /// Whether this node may ask for votes; at first it may not.
    pub fn set_may_lead(&mut self, may_lead: bool) {
        self.group.iter_mut().for_each(|group| group.set_may_lead(may_lead));
    }

    /// The last entry of another member, as reported in the handshake.
    pub fn reported(&mut self, from: NodeId, last: (Index, Term)) {
        self.group.iter_mut().for_each(|group| group.reported(from, last));
    }

    /// What gossip says: the smallest memory limit, and the members whose disks are full.
    pub fn set_cluster_limits(&mut self, memory_limit: u64, full_disks: BTreeSet<NodeId>) {
        (self.memory_limit, self.without_space) = (memory_limit, full_disks);
    }

    /// Changes [`crate::Settings::busy_reply_threshold`], also for the script that runs.
    pub fn set_busy_reply_threshold(&mut self, threshold: Duration) {
        self.settings.busy_reply_threshold = threshold;
    }

    /// See [`Replica::waits_for`].
    pub fn set_waits_for(&mut self, text: String) {
        self.availability.waits_for = text;
    }

    /// Refuses all commands with this reason; `None` ends that.
    pub fn close_to_clients(&mut self, reason: Option<String>) {
        self.availability.closed_to_clients = reason;
    }

    /// Another member has refused this node. Clients get `reason` while no leader is known.
    pub fn turned_away(&mut self, reason: String) {
        self.availability.turned_away = Some((reason, self.now()));
    }

    /// The node is about to end: blocked clients go to others.
    pub fn begin_to_drain(&mut self) {
        self.availability.is_draining = true;
        self.with_tickets(Tickets::send_clients_away);
    }

    /// The client of this pipeline has gone.
    pub fn session_left(&mut self, pipeline: &Pipeline) {
        self.with_tickets(|tickets, on| tickets.session_left(on, pipeline));
    }

    /// Ends the waits of this pipeline as if they had timed out.
    pub fn cut_short(&mut self, pipeline: &Pipeline) {
        self.with_tickets(|tickets, on| tickets.cut_short(on, pipeline));
    }

    /// True if a leader has a ticket of this pipeline, or had one that it may have attempted.
    pub fn may_be_served(&self, pipeline: &Pipeline) -> bool {
        self.tickets.may_be_served(pipeline)
    }

    /// The bulk link to `node` is up: a leader calls for the tickets of its blocked clients.
    pub fn call_for_tickets(&mut self, node: NodeId) {
        self.with_tickets(|tickets, on| tickets.call_for_tickets(on, node));
    }

    /// Continues blocked commands that waited for an index. Call it after the entries of a turn.
    pub fn advance_tickets(&mut self) -> bool {
        !self.tickets.clients.is_empty() && self.with_tickets(Tickets::advance)
    }

    /// Ends the script that keeps writes waiting; false: there is none.
    pub fn kill_script(&mut self) -> bool {
        self.scripts.kill()
    }

    /// Request numbers begin at `epoch`, which differs for each start.
    pub fn number_from(&mut self, epoch: u64) {
        (self.epoch, self.reads.next_question) = (epoch, epoch);
    }

    /// The node is member `node` of `cluster` from now on.
    pub fn belong_to(&mut self, cluster: ClusterId, node: NodeId) {
        (self.cluster, self.node) = (cluster, node);
    }

    /// For one connection.
    pub fn open_session(&self) -> Pipeline {
        let owned = if self.settings.is_on_disk() { Owned::All } else { Owned::Remade };
        Pipeline::weighing(self.reads.untaken.clone(), owned)
    }

    /// Changes this node's own limit.
    pub fn limit_memory(&mut self, bytes: u64) {
        self.settings.max_memory_bytes = bytes;
    }

    /// `witness` says that the wall clock is right, which shows `wall_ms` now.
    pub fn found_near(&mut self, wall_ms: u64, now: Mono, witness: Witness) {
        self.timestamp.found_near(wall_ms, now, witness);
    }

    /// Asks for another entry that confirms removals. A member may have missed the last one because
    /// of a restart, a snapshot or a change of leaders.
    pub fn dispel_doubts(&mut self) {
        self.leavers.asked_again |= self.members().has_leavers();
    }

    /// Ends the scripts that only read; false: there are none.
    pub fn kill_reading_scripts(&self) -> bool {
        self.scripts.reads.kill()
    }
}
