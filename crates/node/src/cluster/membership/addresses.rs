//! Tracks the other members' addresses, as learned from the replicated member table, handshakes and
//! probes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_api::limits::MEMBERS_MAX;
use quorate_consensus::peers::{NodeInfo, Peers};
use quorate_consensus::{ConfigurationChange, MemberChange, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::members::{ConfChangeMetadata, DesiredRole, Member, Members};

use crate::clients::pubsub::Hub;
use crate::context::local::LocalNode;

/// Builds a row of the member table from a node's handshake.
pub(super) fn member_of(info: &NodeInfo, desired_role: DesiredRole) -> Member {
    Member {
        name: info.name.clone(),
        instance: info.instance,
        peer_addr: info.peer_addr.clone(),
        client_addr: info.client_addr.clone(),
        desired_role,
    }
}

#[derive(Default)]
pub(crate) struct AddressBook {
    /// The data directory ID and peer address of members that have connected but are not in the
    /// local member table yet.
    unlisted: BTreeMap<NodeId, (u64, String)>,
    /// On a learner that was added for a shard split: the connected members of the parent group
    /// that are not in the local member table yet.
    pub(super) unlisted_in_parent: BTreeSet<NodeId>,
    /// The handshakes of members whose advertised addresses differ from the member table.
    moved: BTreeMap<NodeId, NodeInfo>,
    /// Members that were discovered at a new peer address: (address in the member table, actual
    /// address).
    found: BTreeMap<NodeId, (String, String)>,
    /// Recently removed members that stay connected to receive a removal notice, each with the time
    /// of its removal or its last notice.
    pub(super) departing: Vec<((NodeId, u64, String), Mono)>,
    /// The client and peer addresses of the nodes seen during bootstrap, by data directory ID. Used
    /// until the leader has written these addresses to the member table.
    initial_members: BTreeMap<u64, (String, String)>,
    /// The Pub/Sub hub, which must discard a member's subscriptions when the member's connections
    /// are dropped.
    pubsub: Hub,
    /// The connections to the other members.
    pub(crate) peers: Option<Rc<Peers>>,
}

impl AddressBook {
    pub(super) fn new(pubsub: Hub) -> Self {
        Self { pubsub, ..Self::default() }
    }

    /// Records the addresses of the nodes that may become initial members during bootstrap.
    pub(crate) fn note_initial_members(&mut self, initial_members: &[&NodeInfo]) {
        if self.initial_members.len() >= MEMBERS_MAX {
            // Limit the map's size: a node that repeatedly loses its disk has a new data directory
            // ID each time.
            self.initial_members.clear();
        }
        for info in initial_members {
            self.initial_members
                .insert(info.instance, (info.client_addr.clone(), info.peer_addr.clone()));
        }
    }

    /// Cancels a pending address update for `node`, because its addresses match the member table
    /// again.
    pub(crate) fn cancel_address_update(&mut self, node: NodeId) {
        self.moved.remove(&node);
    }

    /// Queues an update of the member table with the addresses in `info`.
    pub(crate) fn queue_address_update(&mut self, info: &NodeInfo) {
        if !info.peer_addr.is_empty() {
            self.moved.insert(info.node, info.clone());
        }
    }

    /// Lists all other members, including learners added for a shard split, as (node ID, data
    /// directory ID, peer address).
    fn other_members(&self, replica: &Replica) -> Vec<(NodeId, u64, String)> {
        let forking = replica.members().forking().filter(|(node, _)| *node != replica.node());
        let forking = forking.map(|(node, row)| (node, row.instance, self.dial_addr(node, row)));
        self.others_in(replica, replica.members()).into_iter().chain(forking).collect()
    }

    /// Lists every member in `members` except this node, as (node ID, data directory ID, peer
    /// address).
    pub(crate) fn others_in(
        &self,
        replica: &Replica,
        members: &Members,
    ) -> Vec<(NodeId, u64, String)> {
        let own = replica.node();
        let others = members.iter().filter(|(node, _)| *node != own);
        others.map(|(node, member)| (node, member.instance, self.dial_addr(node, member))).collect()
    }

    /// The address to dial for `node`. A discovered address overrides the member table until the
    /// address in the table changes.
    fn dial_addr(&self, node: NodeId, member: &Member) -> String {
        match self.found.get(&node) {
            Some((stored, found)) if *stored == member.peer_addr => found.clone(),
            _ => member.peer_addr.clone(),
        }
    }

    /// The address at which peers reach a member.
    pub(crate) fn peer_addr(&self, replica: &Replica, node: NodeId) -> Option<String> {
        replica.members().get(node).map(|member| self.dial_addr(node, member))
    }

    /// The client and peer addresses of a member. If the member table has no addresses for an
    /// initial member yet, returns the addresses that the member has advertised.
    pub(crate) fn addrs(
        &self,
        local: &LocalNode,
        replica: &Replica,
        node: NodeId,
        member: &Member,
    ) -> (String, String) {
        if !member.peer_addr.is_empty() {
            return (member.client_addr.clone(), member.peer_addr.clone());
        }
        if node == replica.node() {
            return (local.config.client_addr.clone(), local.config.peer_addr.clone());
        }
        match self.moved.get(&node).filter(|info| info.instance == member.instance) {
            Some(info) => (info.client_addr.clone(), info.peer_addr.clone()),
            None => self.initial_members.get(&member.instance).cloned().unwrap_or_default(),
        }
    }

    /// True if at least one other member is unreachable.
    pub(crate) fn has_unreachable_members(&self, replica: &Replica) -> bool {
        let mut others = self.other_members(replica).into_iter();
        replica.group().is_some() && others.any(|(node, ..)| !replica.is_reachable(node))
    }

    /// Switches to the address that an authenticated member advertises, if the member is currently
    /// unreachable. This can't wait for an update of the member table, which requires a connected
    /// majority.
    pub(crate) fn found(&mut self, local: &LocalNode, replica: &Replica, info: &NodeInfo) {
        if info.cluster != local.identity.cluster || info.peer_addr.is_empty() {
            return;
        }
        let members = replica.members();
        let Some(member) = members.get(info.node).filter(|it| it.instance == info.instance) else {
            return;
        };
        if info.node == replica.node()
            || replica.is_reachable(info.node)
            || self.dial_addr(info.node, member) == info.peer_addr
        {
            return;
        }
        let stored = member.peer_addr.clone();
        tracing::info!(member = member.name, addr = info.peer_addr, stored, "a member has moved");
        self.found.insert(info.node, (stored, info.peer_addr.clone()));
        self.link_members(replica);
    }

    /// Records that `node` was discovered at `addr`, while the member table lists the address
    /// `stored`.
    pub(crate) fn found_at(&mut self, node: NodeId, stored: String, addr: String) {
        drop(self.found.insert(node, (stored, addr)));
    }

    /// Updates the set of peer connections to cover all other members, including recently removed
    /// members.
    pub(crate) fn link_members(&mut self, replica: &Replica) {
        let members = replica.members();
        let configuration = replica.configuration();
        let is_gone = |node| members.has_left(node) && !configuration.is_voter(node);
        // The member table has no address for an initial member at first, so keep the address from
        // that member's handshake.
        for (node, (_, addr)) in &self.unlisted {
            if members.get(*node).is_some_and(|member| member.peer_addr.is_empty()) {
                let at = (String::new(), addr.clone());
                self.found.entry(*node).or_insert(at);
            }
        }
        self.found.retain(|node, (stored, _)| {
            members.get(*node).is_some_and(|member| member.peer_addr == *stored)
        });
        self.unlisted.retain(|node, _| members.get(*node).is_none() && !is_gone(*node));
        if !replica.is_forking() {
            let unlisted_in_parent = std::mem::take(&mut self.unlisted_in_parent);
            self.unlisted.retain(|node, _| !unlisted_in_parent.contains(node));
        }
        let mut others = self.other_members(replica);
        let unlisted = self.unlisted.iter();
        others.extend(unlisted.map(|(node, (instance, addr))| (*node, *instance, addr.clone())));
        others.extend(self.departing.iter().map(|(member, _)| member.clone()));
        // Skip initial members whose addresses have not been discovered yet.
        others.retain(|(_, _, addr)| !addr.is_empty());
        self.pubsub.keep(|node| others.iter().any(|(other, ..)| *other == node));
        if let Some(peers) = &self.peers {
            peers.keep(&others);
        }
    }

    /// True if `node` was removed so recently that this node still has links to it.
    pub(crate) fn is_departing(&self, node: NodeId) -> bool {
        self.departing.iter().any(|((departing, ..), _)| *departing == node)
    }

    /// Permanently closes all peer connections.
    pub(crate) fn drop_links(&mut self) {
        if let Some(peers) = self.peers.take() {
            peers.keep(&[]);
        }
    }

    /// Returns a membership change that writes one member's new addresses to the member table, if
    /// any member, including the leader, has changed its addresses.
    pub(crate) fn new_address(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
    ) -> Option<ConfigurationChange> {
        let own = local.info(replica);
        let differs = |known: &Member| *known != member_of(&own, known.desired_role);
        if replica.members().get(own.node).is_some_and(differs) {
            self.queue_address_update(&own);
        }
        // Keep each address update queued until the member table contains it, because the member
        // will not resend it.
        let (node, member) = loop {
            let (node, info) = self.moved.first_key_value()?;
            let known = replica.members().get(*node);
            let needs_update = |known: &&Member| {
                known.instance == info.instance
                    && known.name == info.name
                    && **known != member_of(info, known.desired_role)
            };
            if let Some(known) = known.filter(needs_update) {
                break (*node, member_of(info, known.desired_role));
            }
            self.moved.pop_first();
        };
        let configuration = replica.configuration();
        let step = if configuration.learners.contains(&node) {
            MemberChange::AddLearner(node)
        } else {
            MemberChange::Promote(node)
        };
        Some(ConfigurationChange {
            steps: vec![step],
            context: ConfChangeMetadata::Put(node, member).encode(),
        })
    }

    /// Connects to a peer that is not in the local member table yet. The table may be outdated, and
    /// the peer needs responses to its messages.
    pub(crate) fn note_unlisted(&mut self, local: &LocalNode, replica: &Replica, info: &NodeInfo) {
        if replica.members().get(info.node).is_none() {
            self.unlisted_in_parent.remove(&info.node);
            if local.is_parent(info) {
                self.unlisted_in_parent.insert(info.node);
            }
            let peer_entry = (info.instance, info.peer_addr.clone());
            self.unlisted.insert(info.node, peer_entry);
            self.link_members(replica);
        }
    }
}
