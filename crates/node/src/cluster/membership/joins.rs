//! Handles join requests on the leader: validates the joining node and chooses its role.

use quorate_api::limits::MEMBERS_MAX;
use quorate_api::{AdminReply, Error, duration};
use quorate_consensus::peers::{NodeInfo, NodeShardingRole};
use quorate_consensus::{ConfigurationChange, MemberChange, NodeId};
use quorate_replica::Replica;
use quorate_replica::members::{ConfChangeMetadata, DesiredRole, Member};
use tokio::sync::oneshot;

use crate::cluster::membership::Membership;
use crate::cluster::membership::addresses::member_of;
use crate::cluster::membership::formats::check_format;
use crate::cluster::membership::has_placement;
use crate::cluster::membership::healing::{HealthTracker, forget};
use crate::context::directories::check_number;
use crate::context::local::LocalNode;
use crate::context::outcome::{AdminResult, refused, respond};
use crate::context::rejection::PeerRejection;

/// A sentinel for `NodeInfo::replaces`: replace the member that has the joining node's name and
/// address. A node with an empty data directory does not know that member's node ID.
pub(crate) const MEMBER_WITH_SAME_NAME: NodeId = NodeId(u64::MAX);

impl Membership {
    /// Handles a join request from the node that `info` describes, and sends the outcome to
    /// `reply_to`.
    pub(crate) fn add_member(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        healing: &HealthTracker,
        info: &NodeInfo,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        if let Err(why) = check_compatibility(local, replica, info) {
            return respond(reply_to, refused(why));
        }
        if let NodeShardingRole::Split { number, .. } = info.sharding {
            return self.add_learner_of_split(replica, (info, number), reply_to);
        }
        let members = replica.members();
        let namesake = members.by_name(&info.name);
        // A former member may return with its old data directory after a replacement has taken its
        // name. Don't confuse the two.
        let has_left = members.has_left(info.node) || members.has_left(info.lost_node);
        if let Some((node, member)) =
            namesake.filter(|(_, member)| member.instance == info.instance || !has_left)
        {
            let is_same_directory = member.instance == info.instance;
            // Refuse a second process on a copy of the member's directory. The copy may be damaged,
            // because it was made while the node was running.
            if is_same_directory && let Err(why) = self.processes.check_duplicate(node, info) {
                return respond(reply_to, Err(Error::not_applied(why)));
            }
            // The node has lost entries that it acknowledged under its old node ID, so assign a new
            // ID.
            if is_same_directory && info.lost_node == node {
                let desired_role = member.desired_role;
                return self.replace(replica, node, info, desired_role, reply_to);
            }
            if is_same_directory && info.replaces.0 != 0 && info.replaces != MEMBER_WITH_SAME_NAME {
                return self.designate_successor(replica, node, info, reply_to);
            }
            // An existing member is repeating its join request, because the response was lost or
            // its address has changed.
            if is_same_directory {
                if *member != member_of(info, member.desired_role) {
                    // Fill in the node ID, because a node that restarted before saving its ID sends
                    // 0.
                    self.addresses.queue_address_update(&NodeInfo { node, ..info.clone() });
                }
                return respond(reply_to, Ok(AdminReply::Done));
            }
            let desired_role = member.desired_role;
            return match self.check_same_name_replacement(replica, healing, (node, member), info) {
                Ok(()) => self.replace(replica, node, info, desired_role, reply_to),
                Err(outcome) => respond(reply_to, outcome),
            };
        }
        // Reject a node that tries to rejoin after losing its log, if it was removed in the
        // meantime.
        let is_known = namesake.is_some() || members.name_was_used(&info.name);
        if is_known && members.has_left(info.lost_node) {
            return respond(reply_to, refused(PeerRejection::Removed));
        }
        // The request comes from a removed member. Report the removal only once it is complete,
        // because the member then stops, and its vote may be needed until then.
        if members.has_left(info.node) {
            if self.is_gone(replica, info.node) {
                return respond(reply_to, refused(PeerRejection::Removed));
            }
            return respond(
                reply_to,
                Err(Error::not_applied(
                    "the node is being removed from the cluster; wait until the removal is \
                     complete",
                )),
            );
        }
        if info.node >= members.next_node() && info.cluster.0 != 0 {
            // A newer leader must have assigned this node ID. Don't assign the node a second ID.
            return respond(reply_to, Err(replica.no_leader()));
        }
        // A shard skips the checks for reused names and addresses, because the root group has
        // already validated the node.
        if members.name_was_used(&info.name) && !local.is_shard() {
            let text = format!(
                "a node called {:?} has been a member before, and {}; choose another id",
                info.name,
                PeerRejection::NameRetired
            );
            return respond(reply_to, refused(text));
        }
        self.add_new_member(local, replica, healing, info.clone(), reply_to);
    }

    /// Adds a node whose name no current member uses. The node starts as a learner.
    fn add_new_member(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        healing: &HealthTracker,
        mut info: NodeInfo,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        match self.blocking_failed_member(local, replica, healing, &info) {
            Some(old)
                if !replica.configuration().is_voter(old) && !replica.is_needed_by_shards(old) =>
            {
                let name = replica.name_of(old);
                let new = &info.name;
                let reason =
                    format!("{name} is removed, because it is silent and {new} needs its place");
                if let Err(error) = replica.change_members(&forget(old, reason)) {
                    tracing::debug!(%error, "change of members has to wait");
                }
                replica.wake();
                let text = format!(
                    "the unreachable spare {name} is being removed so that the new node can join; \
                     retry"
                );
                return respond(reply_to, Err(Error::not_applied(text)));
            }
            Some(old) if !info.learner => info.replaces = old,
            Some(_) | None => {}
        }
        let info = &info;
        let members = replica.members();
        let checked = self.check_address_and_limit(local, replica, info);
        let desired_role = match checked.and_then(|()| desired_role_of(replica, info)) {
            Ok(desired_role) => desired_role,
            Err(why) => return respond(reply_to, refused(why)),
        };
        let node = members.next_node();
        let context = ConfChangeMetadata::Put(node, member_of(info, desired_role)).encode();
        self.propose_change(
            replica,
            &ConfigurationChange { steps: vec![MemberChange::AddLearner(node)], context },
            reply_to,
        );
    }

    /// Finds a failed member that blocks the joining node, because the member has the same address
    /// or the member table is full. Unless such members are removed, the member policy could not
    /// admit replacements.
    fn blocking_failed_member(
        &self,
        local: &LocalNode,
        replica: &Replica,
        healing: &HealthTracker,
        info: &NodeInfo,
    ) -> Option<NodeId> {
        let members = replica.members();
        let lost = members.iter().filter_map(|(node, member)| {
            let unreachable_for = healing.replaceable_downtime(replica, node)?;
            if info.replaces.0 != 0 {
                return None;
            }
            let has_same_addr =
                self.addresses.addrs(local, replica, node, member).1 == info.peer_addr;
            let is_spare = !replica.configuration().is_voter(node);
            let needs_row = is_spare && members.len() >= MEMBERS_MAX;
            let is_replaced = has_same_addr && has_placement(replica);
            let is_removable = !is_spare || !replica.is_needed_by_shards(node) || is_replaced;
            let priority = (is_spare, has_same_addr, unreachable_for, node);
            (is_removable && (has_same_addr || needs_row)).then_some(priority)
        });
        lost.max().map(|(.., node)| node)
    }

    /// Checks that the cluster is below its member limit, and that no member uses the joining
    /// node's address, except for the member that the node replaces.
    fn check_address_and_limit(
        &self,
        local: &LocalNode,
        replica: &Replica,
        info: &NodeInfo,
    ) -> Result<(), String> {
        let members = replica.members();
        let addr = &info.peer_addr;
        let mut staying = members.iter().filter(|(node, _)| *node != info.replaces);
        // Use the address book, because the member table has no address for an initial member until
        // a leader writes it.
        let has_same_addr = |(node, member): &(NodeId, &Member)| {
            self.addresses.addrs(local, replica, *node, member).1 == *addr
        };
        if let Some((node, Member { name, .. })) = staying.find(has_same_addr)
            && !local.is_shard()
        {
            return Err(format!(
                "member {name:?} already has the address {addr}; give the new node a different \
                 address, or replace that member with the new node: `quorate member replace \
                 {name}`{}",
                policy_hint(replica, node, info)
            ));
        }
        if members.len() >= MEMBERS_MAX {
            return Err(format!("a cluster can have at most {MEMBERS_MAX} members"));
        }
        Ok(())
    }

    /// Checks whether the joining node may replace the member that has the same name but a
    /// different data directory.
    fn check_same_name_replacement(
        &self,
        replica: &Replica,
        healing: &HealthTracker,
        (old, member): (NodeId, &Member),
        info: &NodeInfo,
    ) -> Result<(), AdminResult> {
        let name = &member.name;
        let member_addr = self.addresses.peer_addr(replica, old).unwrap_or_default();
        let is_at_member_addr = member_addr == info.peer_addr;
        // Skip the address comparison for an initial member that failed before its address was
        // written to the log.
        let may_be_same_node =
            is_at_member_addr || member_addr.is_empty() || info.sharding.shard() != 0;
        let is_lost = healing.replaceable_downtime(replica, old).is_some() && !info.learner;
        let is_requested = info.replaces == old
            || (info.replaces == MEMBER_WITH_SAME_NAME && may_be_same_node)
            || (info.replaces.0 == 0 && is_lost);
        if !is_requested || info.cluster.0 != 0 {
            let addr = if is_at_member_addr { "" } else { &info.peer_addr };
            let command = format!("quorate member replace {name} {addr}");
            return Err(refused(format!(
                "{} {name:?} already; give the new node another id. If that member has lost its \
                 data, replace it with the new node: `{}`{}",
                PeerRejection::NameTaken,
                command.trim_end(),
                policy_hint(replica, old, info)
            )));
        }
        // Never replace a running member: two nodes may have been configured with the same name by
        // mistake.
        let is_running = old == replica.node()
            || replica.is_reachable(old)
            || self.processes.check_duplicate(old, info).is_err();
        if is_running {
            return Err(Err(Error::not_applied(format!(
                "member {name} is still running at {}; stop it first, or give the new node another \
                 id",
                member.peer_addr
            ))));
        }
        check_no_successor(replica, old, member).map_err(refused)
    }

    /// Designates the existing member `node` as the replacement for the member `info.replaces`.
    fn designate_successor(
        &mut self,
        replica: &mut Replica,
        node: NodeId,
        info: &NodeInfo,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        let old = info.replaces;
        let members = replica.members();
        let Some(row) = members.get(node) else {
            return respond(
                reply_to,
                Err(Error::not_applied(
                    "the member has just left the cluster; check the member list",
                )),
            );
        };
        // The replacement is already recorded, so this request is a retry after a lost response.
        if row.desired_role == DesiredRole::Replaces(old) {
            return respond(reply_to, Ok(AdminReply::Done));
        }
        let name = &row.name;
        if node == old {
            let text = format!(
                "{name} can't replace itself: it is a member and still has its data directory. \
                 Specify the address of a new node that is waiting to join"
            );
            return respond(reply_to, refused(text));
        }
        if replica.configuration().is_voter(node) {
            let gone = members.get(old).map_or("NAME", |member| member.name.as_str());
            let text = format!(
                "{name} is already a voter, so it can't replace another voter: specify the address \
                 of a non-voting node, or continue with fewer voters (`quorate member remove \
                 {gone}`)"
            );
            return respond(reply_to, refused(text));
        }
        match desired_role_of(replica, info) {
            Ok(desired_role) => {
                let context =
                    ConfChangeMetadata::Put(node, Member { desired_role, ..row.clone() }).encode();
                let steps = vec![MemberChange::AddLearner(node)];
                self.propose_change(replica, &ConfigurationChange { steps, context }, reply_to);
            }
            Err(why) => respond(reply_to, refused(why)),
        }
    }

    /// Removes a member that has lost all or part of its log, and adds it again as a learner with a
    /// new node ID. With its old ID, the member could vote twice in one term.
    fn replace(
        &mut self,
        replica: &mut Replica,
        old: NodeId,
        info: &NodeInfo,
        desired_role: DesiredRole,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        // With a member policy, mark a former voter as the replacement for its old ID. As an
        // ordinary spare, the node might never be promoted again.
        let had_vote = replica.configuration().is_voter(old);
        let is_successor = had_vote && replica.members().policy().is_some();
        let desired_role = if is_successor { DesiredRole::Replaces(old) } else { desired_role };
        let node = replica.members().next_node();
        let context =
            ConfChangeMetadata::Replace(old, node, member_of(info, desired_role)).encode();
        let steps = vec![MemberChange::Remove(old), MemberChange::AddLearner(node)];
        self.propose_change(replica, &ConfigurationChange { steps, context }, reply_to);
    }
}

/// A suffix for a rejection message, which explains when the member policy will replace `old` with
/// the joining node. Empty if the policy will not do so.
fn policy_hint(replica: &Replica, old: NodeId, info: &NodeInfo) -> String {
    let members = replica.members();
    let may_vote = members.get(old).is_some_and(|it| it.desired_role != DesiredRole::StaysLearner);
    match members.policy() {
        Some(policy) if may_vote && !info.learner && info.cluster.0 == 0 => {
            let after = duration::show(policy.replace_after);
            format!(
                ". The member policy does this automatically once the member has been unreachable \
                 for {after}"
            )
        }
        Some(_) | None => String::new(),
    }
}

/// Checks that the joining node is not bound to another cluster, and that its shard settings and
/// format versions are compatible with this cluster.
fn check_compatibility(
    local: &LocalNode,
    replica: &Replica,
    info: &NodeInfo,
) -> Result<(), String> {
    let own = local.identity.cluster;
    if info.cluster.0 != 0 && info.cluster != own {
        return Err(format!(
            "the joining node belongs to cluster {}, but this is cluster {own}",
            info.cluster
        ));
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

/// Returns an error message if an operator tries to add a node as a learner although the node is a
/// voter or awaits promotion. The leader's join handler can't make this check, because a voter that
/// was originally started as a learner sends an identical join request.
pub(crate) fn is_no_learner(replica: &Replica, info: &NodeInfo) -> Option<String> {
    let (node, member) = replica.members().by_name(&info.name)?;
    let stays =
        member.desired_role == DesiredRole::StaysLearner && !replica.configuration().is_voter(node);
    (member.instance == info.instance && !stays).then(|| {
        let name = &member.name;
        format!(
            "{name} is already a member, and is a voter or about to become one; use `quorate \
             member demote {name}` to make it a learner"
        )
    })
}

/// Chooses the joining node's eventual role: voter, permanent learner, or replacement for a member.
fn desired_role_of(replica: &Replica, info: &NodeInfo) -> Result<DesiredRole, String> {
    let old = info.replaces;
    if old.0 == 0 {
        return Ok(if info.learner { DesiredRole::StaysLearner } else { DesiredRole::Vote });
    }
    let members = replica.members();
    let Some(member) = members.get(old) else {
        return Err("the node to be replaced is no longer a member".to_owned());
    };
    // When shards are distributed across nodes, a spare of the root group can be a voter in shards,
    // and so can be replaced like a voter.
    let has_shards = has_placement(replica) && member.desired_role != DesiredRole::StaysLearner;
    if !replica.configuration().is_voter(old) && !has_shards {
        let name = &member.name;
        return Err(format!(
            "{name} is not a voter, so it can't be replaced; remove it and add the new node \
             instead"
        ));
    }
    check_no_successor(replica, old, member).map(|()| DesiredRole::Replaces(old))
}

/// Checks that no member is already designated to replace `old`. Two replacements would both become
/// voters.
fn check_no_successor(replica: &Replica, old: NodeId, member: &Member) -> Result<(), String> {
    let replaces_old = DesiredRole::Replaces(old);
    match replica.members().iter().find(|(_, other)| other.desired_role == replaces_old) {
        Some((_, successor)) => {
            Err(format!("{} is already replacing {}", successor.name, member.name))
        }
        None => Ok(()),
    }
}
