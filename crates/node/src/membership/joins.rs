//! Requests to join: the checks of a new node, and the role that it gets.

use quorate_api::limits::MEMBERS_MAX;
use quorate_api::{AdminReply, Error, duration};
use quorate_consensus::peers::{NodeInfo, Sharding};
use quorate_consensus::{Change, MemberChange, NodeId};
use quorate_replica::Replica;
use quorate_replica::members::{DesiredRole, Member, Note};
use tokio::sync::oneshot;

use crate::local::LocalNode;
use crate::membership::Membership;
use crate::membership::addresses::member_of;
use crate::membership::formats::check_format;
use crate::membership::healing::forget;
use crate::outcome::{NAME_IS_TAKEN, NAMES_ARE_FOR_LIFE, Outcome, REMOVED, give, refused};
use crate::shards::directories::check_number;
use crate::shards::has_placement;

/// A value of `replaces` that means the member with the name and the address of the asking node. A
/// node with an empty directory does not know that member's number.
pub(crate) const OF_ITS_NAME: NodeId = NodeId(u64::MAX);

impl Membership {
    /// The node that `info` describes asks to be added.
    pub(crate) fn add_member(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        info: &NodeInfo,
        asker: oneshot::Sender<Outcome>,
    ) {
        if let Err(why) = check_origin(local, replica, info) {
            return give(asker, refused(why));
        }
        if let Sharding::Split { number, .. } = info.sharding {
            return self.add_learner_of_split(replica, (info, number), asker);
        }
        let members = replica.members();
        let namesake = members.by_name(&info.name);
        // The directory of a member that was replaced under its name may turn up again.
        let has_left = members.has_left(info.node) || members.has_left(info.lost_node);
        if let Some((node, member)) =
            namesake.filter(|(_, member)| member.instance == info.instance || !has_left)
        {
            let same = member.instance == info.instance;
            // Refuse a second process on a copy of the member's directory. The copy may be damaged,
            // because it was made while the node was running.
            if same && let Err(why) = self.processes.check_duplicate(node, info) {
                return give(asker, Err(Error::not_applied(why)));
            }
            // The node has lost entries that it acknowledged under its old number, so it gets a new
            // one.
            if same && info.lost_node == node {
                let desired_role = member.desired_role;
                return self.replace(replica, node, info, desired_role, asker);
            }
            if same && info.replaces.0 != 0 && info.replaces != OF_ITS_NAME {
                return self.name_successor(replica, node, info, asker);
            }
            // The node asks again because the first answer was lost, or because it has a new
            // address.
            if same {
                if *member != member_of(info, member.desired_role) {
                    // A node that restarted before it saved its number sends 0.
                    self.addresses.moved(&NodeInfo { node, ..info.clone() });
                }
                return give(asker, Ok(AdminReply::Done));
            }
            let desired_role = member.desired_role;
            return match self.check_takeover(replica, (node, member), info) {
                Ok(()) => self.replace(replica, node, info, desired_role, asker),
                Err(outcome) => give(asker, outcome),
            };
        }
        // The node has lost its log and wants to come back, but has missed its removal.
        let is_known = namesake.is_some() || members.name_was_used(&info.name);
        if is_known && members.has_left(info.lost_node) {
            return give(asker, refused(REMOVED));
        }
        // A former member is looking for us. It must not stop while its vote may be needed.
        if members.has_left(info.node) {
            if self.is_gone(replica, info.node) {
                return give(asker, refused(REMOVED));
            }
            return give(asker, Err(Error::not_applied("the node is about to leave; wait")));
        }
        if info.node >= members.next_node() && info.cluster.0 != 0 {
            // A later leader has assigned that number. The node must not get a second one.
            return give(asker, Err(replica.no_leader()));
        }
        // With shards, the root has decided about names and addresses.
        if members.name_was_used(&info.name) && !local.is_shard() {
            let text = format!(
                "a node called {:?} has been a member before; {NAMES_ARE_FOR_LIFE}, choose another \
                 id",
                info.name
            );
            return give(asker, refused(text));
        }
        self.add_new_member(local, replica, info.clone(), asker);
    }

    /// Adds a node whose name is free.
    fn add_new_member(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        mut info: NodeInfo,
        asker: oneshot::Sender<Outcome>,
    ) {
        match self.lost_in_the_way(local, replica, &info) {
            Some(old)
                if !replica.configuration().is_voter(old) && !replica.is_needed_by_shards(old) =>
            {
                let (name, new) = (replica.name_of(old), &info.name);
                let reason =
                    format!("{name} is removed, because it is silent and {new} needs its place");
                if let Err(error) = replica.change_members(&forget(old, reason)) {
                    tracing::debug!(%error, "change of members has to wait");
                }
                replica.wake();
                let text = format!("the silent spare {name} is being removed first; retry");
                return give(asker, Err(Error::not_applied(text)));
            }
            Some(old) if !info.learner => info.replaces = old,
            Some(_) | None => {}
        }
        let (info, members) = (&info, replica.members());
        let has_space = self.check_space(local, replica, info);
        let desired_role = match has_space.and_then(|()| desired_role_of(replica, info)) {
            Ok(desired_role) => desired_role,
            Err(why) => return give(asker, refused(why)),
        };
        let node = members.next_node();
        let context = Note::Put(node, member_of(info, desired_role)).encode();
        self.propose_change(
            replica,
            &Change { steps: vec![MemberChange::AddLearner(node)], context },
            asker,
        );
    }

    /// A member that the policy has given up, and whose address or row in the table the new node
    /// needs. Without this, healing would end when an address comes back or the table is full.
    fn lost_in_the_way(
        &self,
        local: &LocalNode,
        replica: &Replica,
        info: &NodeInfo,
    ) -> Option<NodeId> {
        let members = replica.members();
        let lost = members.iter().filter_map(|(node, member)| {
            let silent = self.healing.lost_for(replica, node).filter(|_| info.replaces.0 == 0)?;
            let is_there = self.addresses.addrs(local, replica, node, member).1 == info.peer_addr;
            let is_spare = !replica.configuration().is_voter(node);
            let takes_row = is_spare && members.len() >= MEMBERS_MAX;
            let is_replaced = is_there && has_placement(replica);
            let may_go = !is_spare || !replica.is_needed_by_shards(node) || is_replaced;
            (may_go && (is_there || takes_row)).then_some((is_spare, is_there, silent, node))
        });
        lost.max().map(|(.., node)| node)
    }

    /// Checks that the new node's address is free, or will be, and that another member fits in.
    fn check_space(
        &self,
        local: &LocalNode,
        replica: &Replica,
        info: &NodeInfo,
    ) -> Result<(), String> {
        let (members, addr) = (replica.members(), &info.peer_addr);
        let mut staying = members.iter().filter(|(node, _)| *node != info.replaces);
        // The table has no address for an initial member until a leader has written it.
        let is_there = |(node, member): &(NodeId, &Member)| {
            self.addresses.addrs(local, replica, *node, member).1 == *addr
        };
        if let Some((node, Member { name, .. })) =
            staying.find(is_there).filter(|_| !local.is_shard())
        {
            return Err(format!(
                "member {name:?} has the address {addr}; give the new node its own, or let it take \
                 that member's place: `quorate member replace {name}`{}",
                by_policy(replica, node, info)
            ));
        }
        if members.len() >= MEMBERS_MAX {
            return Err(format!("a cluster has at most {MEMBERS_MAX} members"));
        }
        Ok(())
    }

    /// Checks that the node which `info` describes may take the place of the member of its name,
    /// which has another data directory.
    fn check_takeover(
        &self,
        replica: &Replica,
        (old, member): (NodeId, &Member),
        info: &NodeInfo,
    ) -> Result<(), Outcome> {
        let name = &member.name;
        let its_address = self.addresses.peer_addr(replica, old).unwrap_or_default();
        let is_at_its_address = its_address == info.peer_addr;
        // An initial member that was lost before its address was in the log has none to compare
        // with.
        let may_be_it = is_at_its_address || its_address.is_empty() || info.sharding.shard() != 0;
        let is_lost = self.healing.lost_for(replica, old).is_some() && !info.learner;
        let is_wanted = info.replaces == old
            || (info.replaces == OF_ITS_NAME && may_be_it)
            || (info.replaces.0 == 0 && is_lost);
        if !is_wanted || info.cluster.0 != 0 {
            let addr = if is_at_its_address { "" } else { &info.peer_addr };
            let command = format!("quorate member replace {name} {addr}");
            return Err(refused(format!(
                "{NAME_IS_TAKEN} {name:?} already; give the new node another id. If that member \
                 has lost its data, let the new node take its place: `{}`{}",
                command.trim_end(),
                by_policy(replica, old, info)
            )));
        }
        // Two machines may have been given the same settings by mistake.
        let runs = old == replica.node()
            || replica.is_reachable(old)
            || self.processes.check_duplicate(old, info).is_err();
        if runs {
            return Err(Err(Error::not_applied(format!(
                "member {name} is still running at {}; stop it first, or give the new node another \
                 id",
                member.peer_addr
            ))));
        }
        check_no_successor(replica, old, member).map_err(refused)
    }

    /// Makes `node`, which is a member already, the successor of `info.replaces`.
    fn name_successor(
        &mut self,
        replica: &mut Replica,
        node: NodeId,
        info: &NodeInfo,
        asker: oneshot::Sender<Outcome>,
    ) {
        let old = info.replaces;
        let members = replica.members();
        let Some(row) = members.get(node) else {
            return give(
                asker,
                Err(Error::not_applied(
                    "the member has just left; check the \
                members",
                )),
            );
        };
        // The request is being repeated because the first answer was lost.
        if row.desired_role == DesiredRole::Replaces(old) {
            return give(asker, Ok(AdminReply::Done));
        }
        let name = &row.name;
        if node == old {
            let text = format!(
                "{name} can't take its own place: it is a member and has its data directory. Give \
                 the address of a new node that waits"
            );
            return give(asker, refused(text));
        }
        if replica.configuration().is_voter(node) {
            let gone = members.get(old).map_or("the other", |member| member.name.as_str());
            let text = format!(
                "{name} is a voter already, and can't replace another one: give the address of a \
                 node without one, or go on with fewer voters (`quorate member remove {gone}`)"
            );
            return give(asker, refused(text));
        }
        match desired_role_of(replica, info) {
            Ok(desired_role) => {
                let context = Note::Put(node, Member { desired_role, ..row.clone() }).encode();
                let steps = vec![MemberChange::AddLearner(node)];
                self.propose_change(replica, &Change { steps, context }, asker);
            }
            Err(why) => give(asker, refused(why)),
        }
    }

    /// A member that has lost its log, or a part of it, comes back under a new number, without a
    /// vote. Under the old number it could vote twice in a term.
    fn replace(
        &mut self,
        replica: &mut Replica,
        old: NodeId,
        info: &NodeInfo,
        desired_role: DesiredRole,
        asker: oneshot::Sender<Outcome>,
    ) {
        // As a spare it would get a vote only if the policy has one for it, which may be never.
        let had_vote = replica.configuration().is_voter(old);
        let is_successor = had_vote && replica.members().policy().is_some();
        let desired_role = if is_successor { DesiredRole::Replaces(old) } else { desired_role };
        let node = replica.members().next_node();
        let context = Note::Replace(old, node, member_of(info, desired_role)).encode();
        let steps = vec![MemberChange::Remove(old), MemberChange::AddLearner(node)];
        self.propose_change(replica, &Change { steps, context }, asker);
    }
}

/// The end of a refusal, if the policy will give the place of `old` to the new node.
fn by_policy(replica: &Replica, old: NodeId, info: &NodeInfo) -> String {
    let members = replica.members();
    let votes = members.get(old).is_some_and(|it| it.desired_role != DesiredRole::StaysLearner);
    let policy = members.policy().filter(|_| votes && !info.learner && info.cluster.0 == 0);
    policy.map_or_else(String::new, |policy| {
        let after = duration::show(policy.replace_after);
        format!(". The policy does that when the member has been silent for {after}")
    })
}

/// Checks that the node can belong to this cluster at all.
fn check_origin(local: &LocalNode, replica: &Replica, info: &NodeInfo) -> Result<(), String> {
    let own = local.identity.cluster;
    if info.cluster.0 != 0 && info.cluster != own {
        return Err(format!("the node belongs to cluster {}, this is {own}", info.cluster));
    }
    if info.pledge.0 != 0 && info.pledge != own {
        return Err(format!(
            "{} has agreed to bootstrap another cluster; empty its data directory first",
            info.name
        ));
    }
    check_number(local.identity.shards, info.sharding)?;
    check_format(replica, info)
}

/// Why an operator can't add this node as a learner: it is a voter already, or about to be one. The
/// leader can't check that, because a voter that was once started as a learner sends the same
/// request.
pub(crate) fn is_no_learner(replica: &Replica, info: &NodeInfo) -> Option<String> {
    let (node, member) = replica.members().by_name(&info.name)?;
    let stays =
        member.desired_role == DesiredRole::StaysLearner && !replica.configuration().is_voter(node);
    (member.instance == info.instance && !stays).then(|| {
        let name = &member.name;
        format!(
            "{name} is a member that has a vote, or is about to get one; \
             `quorate member demote {name}` makes it a learner"
        )
    })
}

/// The role that the new node will get.
fn desired_role_of(replica: &Replica, info: &NodeInfo) -> Result<DesiredRole, String> {
    let old = info.replaces;
    if old.0 == 0 {
        return Ok(if info.learner { DesiredRole::StaysLearner } else { DesiredRole::Vote });
    }
    let members = replica.members();
    let Some(member) = members.get(old) else {
        return Err("the node that is to be replaced is no member any more".to_owned());
    };
    // With a placement, the root's spares vote in shards.
    let has_shards = has_placement(replica) && member.desired_role != DesiredRole::StaysLearner;
    if !replica.configuration().is_voter(old) && !has_shards {
        let name = &member.name;
        return Err(format!(
            "{name} is no voter, so it can't be replaced; remove it and add the new one"
        ));
    }
    check_no_successor(replica, old, member).map(|()| DesiredRole::Replaces(old))
}

/// Checks that `old` has no successor yet. Two successors of one member would both get a vote.
fn check_no_successor(replica: &Replica, old: NodeId, member: &Member) -> Result<(), String> {
    match replica
        .members()
        .iter()
        .find(|(_, successor)| successor.desired_role == DesiredRole::Replaces(old))
    {
        Some((_, successor)) => {
            Err(format!("{} is about to take the place of {} already", successor.name, member.name))
        }
        None => Ok(()),
    }
}
