//! The addresses of the other members, from the table, from handshakes and from probes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_api::limits::MEMBERS_MAX;
use quorate_consensus::peers::{NodeInfo, Peers};
use quorate_consensus::{Change, MemberChange, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::members::{DesiredRole, Member, Members, Note};

use crate::local::LocalNode;
use crate::pubsub::Hub;

/// The row in the members table for a new node.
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
    /// Members that have connected but are not in our table yet: instance and address.
    unlisted: BTreeMap<NodeId, (u64, String)>,
    /// In the learner of a split: those of them that are in its parent.
    pub(super) of_parent: BTreeSet<NodeId>,
    /// Members whose addresses have changed, as they say in the handshake.
    moved: BTreeMap<NodeId, NodeInfo>,
    /// Members that were found elsewhere: the address in the table, and the real one.
    found: BTreeMap<NodeId, (String, String)>,
    /// Members that have just left, and when.
    pub(super) departing: Vec<((NodeId, u64, String), Mono)>,
    /// The client and peer addresses of initial members, by instance, until the leader has put them
    /// into the table.
    initial_members: BTreeMap<u64, (String, String)>,
    /// Forgets the subscriptions of members whose links are dropped.
    channels: Hub,
    /// The connections to the other members.
    pub(crate) peers: Option<Rc<Peers>>,
}

impl AddressBook {
    pub(super) fn new(channels: Hub) -> Self {
        Self { channels, ..Self::default() }
    }

    /// Remembers where the nodes are that may become initial members.
    pub(crate) fn note_initial_members(&mut self, initial_members: &[&NodeInfo]) {
        if self.initial_members.len() >= MEMBERS_MAX {
            // Bound the map: a node that keeps losing its disk comes with a new instance each time.
            self.initial_members.clear();
        }
        for info in initial_members {
            self.initial_members
                .insert(info.instance, (info.client_addr.clone(), info.peer_addr.clone()));
        }
    }

    /// Forgets a move of `node`, because it is at the address in the table again.
    pub(crate) fn came_back(&mut self, node: NodeId) {
        self.moved.remove(&node);
    }

    pub(crate) fn moved(&mut self, info: &NodeInfo) {
        if !info.peer_addr.is_empty() {
            self.moved.insert(info.node, info.clone());
        }
    }

    /// All other members, with the learners of a split: number, instance, address.
    fn other_members(&self, replica: &Replica) -> Vec<(NodeId, u64, String)> {
        let forking = replica.members().forking().filter(|(node, _)| *node != replica.node());
        let forking = forking.map(|(node, row)| (node, row.instance, self.place(node, row)));
        self.others_in(replica, replica.members()).into_iter().chain(forking).collect()
    }

    /// The other members in `members`.
    pub(crate) fn others_in(
        &self,
        replica: &Replica,
        members: &Members,
    ) -> Vec<(NodeId, u64, String)> {
        let own = replica.node();
        let others = members.iter().filter(|(node, _)| *node != own);
        let place =
            |(node, member): (NodeId, &Member)| (node, member.instance, self.place(node, member));
        others.map(place).collect()
    }

    /// The address at which `node` was found, unless the table has changed since.
    fn place(&self, node: NodeId, member: &Member) -> String {
        match self.found.get(&node) {
            Some((stored, found)) if *stored == member.peer_addr => found.clone(),
            _ => member.peer_addr.clone(),
        }
    }

    /// The address at which peers reach a member.
    pub(crate) fn peer_addr(&self, replica: &Replica, node: NodeId) -> Option<String> {
        replica.members().get(node).map(|member| self.place(node, member))
    }

    /// The client and peer addresses of a member. For an initial member that has none in the table
    /// yet, these are the addresses that it gave itself.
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

    /// True while a member can't be reached.
    pub(crate) fn misses_members(&self, replica: &Replica) -> bool {
        let mut others = self.other_members(replica).into_iter();
        replica.group().is_some() && others.any(|(node, ..)| !replica.is_reachable(node))
    }

    /// Notes the address that an authenticated member gives. We use it if the address in the table
    /// fails, because the table can't be corrected without a majority.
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
            || self.place(info.node, member) == info.peer_addr
        {
            return;
        }
        let stored = member.peer_addr.clone();
        tracing::info!(member = member.name, addr = info.peer_addr, stored, "a member has moved");
        self.found.insert(info.node, (stored, info.peer_addr.clone()));
        self.link_members(replica);
    }

    /// `node`, whose address in the table is `stored`, was found at `addr`.
    pub(crate) fn found_at(&mut self, node: NodeId, stored: String, addr: String) {
        drop(self.found.insert(node, (stored, addr)));
    }

    /// Keeps links to all other members, and for a moment to those who have just left.
    pub(crate) fn link_members(&mut self, replica: &Replica) {
        let (members, configuration) = (replica.members(), replica.configuration());
        let is_gone = |node| members.has_left(node) && !configuration.is_voter(node);
        // An initial member has no address in the table at first, so keep the one from its
        // handshake.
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
            let of_parent = std::mem::take(&mut self.of_parent);
            self.unlisted.retain(|node, _| !of_parent.contains(node));
        }
        let mut others = self.other_members(replica);
        let met = self.unlisted.iter();
        others.extend(met.map(|(node, (instance, addr))| (*node, *instance, addr.clone())));
        others.extend(self.departing.iter().map(|(member, _)| member.clone()));
        // The addresses of initial members are not known until they are discovered.
        others.retain(|(_, _, addr)| !addr.is_empty());
        self.channels.keep(|node| others.iter().any(|(other, ..)| *other == node));
        if let Some(peers) = &self.peers {
            peers.keep(&others);
        }
    }

    /// Closes all links, and opens none again.
    pub(crate) fn drop_links(&mut self) {
        if let Some(peers) = self.peers.take() {
            peers.keep(&[]);
        }
    }

    /// The change that updates the address of a member that has moved, the leader included.
    pub(crate) fn new_address(&mut self, local: &LocalNode, replica: &Replica) -> Option<Change> {
        let own = local.info(replica);
        let differs = |known: &Member| *known != member_of(&own, known.desired_role);
        if replica.members().get(own.node).is_some_and(differs) {
            self.moved(&own);
        }
        // Keep the address until the table has it: the member will not send it again.
        let (node, member) = loop {
            let (node, info) = self.moved.first_key_value()?;
            let known = replica.members().get(*node);
            let same = |known: &&Member| {
                known.instance == info.instance
                    && known.name == info.name
                    && **known != member_of(info, known.desired_role)
            };
            if let Some(known) = known.filter(same) {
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
        Some(Change { steps: vec![step], context: Note::Put(node, member).encode() })
    }

    /// Links to a member that is not in our table yet. The table may be behind, and that member
    /// needs answers too.
    pub(crate) fn note_unlisted(&mut self, local: &LocalNode, replica: &Replica, info: &NodeInfo) {
        if replica.members().get(info.node).is_none() {
            self.of_parent.remove(&info.node);
            self.of_parent.extend(local.is_parent(info).then_some(info.node));
            let met = (info.instance, info.peer_addr.clone());
            self.unlisted.insert(info.node, met);
            self.link_members(replica);
        }
    }
}
