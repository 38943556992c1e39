//! Membership during a shard split (`docs/design/shards.md`). The future members of the new shard,
//! called split learners, first join the parent group as learners, and later fork into their own
//! Raft group. This module handles their handshakes, and their addition and removal by the parent's
//! leader.
//!
//! A split learner has the new shard's cluster ID from the start, so its connections to other split
//! learners survive the fork. Connections to or from the parent group use the parent's cluster ID.
//!
//! The parent lists split learners separately from its members. Otherwise, all code that lists
//! members would have to exclude them.

use quorate_api::shards::{ShardId, Split};
use quorate_api::{AdminReply, Error};
use quorate_consensus::peers::{ClusterId, IN_SPLIT, NodeInfo, NodeShardingRole};
use quorate_consensus::{ConfigurationChange, MemberChange, NodeId};
use quorate_replica::Replica;
use quorate_replica::members::{ConfChangeMetadata, DesiredRole};
use quorate_replica::split::{ShardSplitPhase, SplitConfChange};
use tokio::sync::oneshot;

use crate::cluster::membership::Membership;
use crate::cluster::membership::addresses::member_of;
use crate::context::directories::cluster_of_shard;
use crate::context::local::LocalNode;
use crate::context::outcome::{AdminResult, refused, respond};
use crate::context::rejection::PeerRejection;

impl LocalNode {
    /// The cluster ID of this node's root group.
    fn root(&self) -> ClusterId {
        if let NodeShardingRole::Shard { root, .. } = self.config.sharding {
            root
        } else {
            self.identity.cluster
        }
    }

    /// The cluster ID that this member adopts when `caller` adds it: the new shard's ID if a split
    /// created this member, and otherwise the caller's ID.
    pub(crate) fn cluster_when_added(&self, caller: &NodeInfo) -> ClusterId {
        match self.identity.origin {
            Some(_) => cluster_of_shard(self.root(), ShardId(self.identity.shard)),
            None => caller.cluster,
        }
    }

    /// True if a shard split created this member, and `caller` belongs to the parent group of that
    /// split.
    pub(crate) fn is_parent(&self, caller: &NodeInfo) -> bool {
        let parent = self.identity.origin.map(|it| cluster_of_shard(self.root(), it.parent));
        parent == Some(caller.cluster)
    }

    /// The handshake that this member sends to the parent group while it is a learner in a shard
    /// split. Returns `None` at any other time.
    pub(crate) fn info_for_parent(&self, replica: &Replica) -> Option<NodeInfo> {
        let origin = self.identity.origin?;
        if !replica.is_forking() {
            return None;
        }
        let root = self.root();
        let sharding =
            NodeShardingRole::Split { parent: origin.parent.0, root, number: origin.split };
        Some(NodeInfo {
            cluster: cluster_of_shard(root, origin.parent),
            sharding,
            ..self.info(replica)
        })
    }
}

/// True if `caller` identifies itself as a learner in a shard split, but the local member table
/// does not list it as one. Such a caller must not be mistaken for a newly added member.
pub(crate) fn is_unknown_learner(replica: &Replica, caller: &NodeInfo) -> bool {
    matches!(caller.sharding, NodeShardingRole::Split { .. })
        && !replica.members().is_forking(caller.node)
}

/// Rejects a handshake that conflicts with the state of a shard split, such as a connection from
/// the parent group after this member has forked into the new shard.
pub(super) fn check_caller(
    local: &LocalNode,
    replica: &Replica,
    caller: &NodeInfo,
) -> Result<(), String> {
    if is_unknown_learner(replica, caller) {
        return Err(format!("{IN_SPLIT}, the connecting node is not a known learner"));
    }
    if local.is_parent(caller) && !replica.is_forking() {
        return Err(format!("{IN_SPLIT}, this learner has become a member of the new shard"));
    }
    // Only the parent group may assign a node ID to a learner in a shard split. Any other shard
    // member receives its ID from its own shard.
    let may_add = if replica.is_forking() {
        local.is_parent(caller)
    } else {
        caller.cluster == cluster_of_shard(local.root(), ShardId(local.identity.shard))
    };
    if local.is_shard() && replica.node().0 == 0 && !may_add {
        return Err(PeerRejection::NotAMember.into());
    }
    Ok(())
}

/// Returns the membership change that removes a learner left over from a finished or cancelled
/// shard split.
pub(super) fn remove_leftover_learner(replica: &Replica) -> Option<ConfigurationChange> {
    let (node, _) = replica.members().forking().next()?;
    replica.catalog().split().is_none_or(|it| !it.stage.is_open()).then(|| drop_learner(node))
}

/// True if the learner of the node `name` must let the preferred leader join first. The first
/// learner receives the lowest node ID, and so campaigns in the new shard's first election.
fn awaits_first_leader(replica: &Replica, plan: &Split, name: &str) -> bool {
    let Some(preferred) = plan.machines.first().filter(|first| *first != name) else {
        return false;
    };
    let is_unreachable = replica
        .members()
        .by_name(preferred)
        .is_some_and(|(node, _)| node != replica.node() && !replica.is_reachable(node));
    !is_unreachable && replica.members().forking().next().is_none()
}

fn drop_learner(node: NodeId) -> ConfigurationChange {
    ConfigurationChange {
        steps: vec![MemberChange::Remove(node)],
        context: ConfChangeMetadata::Gone(node).encode(),
    }
}

impl Membership {
    /// The handshake to send when connecting to the member `to`. The receiving node routes a
    /// connection by the group in the handshake, so during a shard split the handshake must name
    /// the group of `to`.
    pub(crate) fn info_for(&self, local: &LocalNode, replica: &Replica, to: NodeId) -> NodeInfo {
        let is_across = match replica.members().get(to) {
            Some(_) => replica.is_across(to),
            None => self.addresses.unlisted_in_parent.contains(&to),
        };
        let across = || {
            local.info_for_parent(replica).or_else(|| {
                let shard = replica.catalog().split()?.plan.child.0;
                let sharding = NodeShardingRole::Shard { shard, root: local.root() };
                Some(NodeInfo { sharding, ..local.info(replica) })
            })
        };
        if is_across && let Some(info) = across() {
            return info;
        }
        local.info(replica)
    }

    /// Handles a node's request to join the parent group as a learner for the shard split `number`.
    pub(super) fn add_learner_of_split(
        &mut self,
        replica: &mut Replica,
        (info, number): (&NodeInfo, u64),
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        let record = replica.catalog().split().filter(|it| it.plan.number == number);
        let known = replica.members().forking().find(|(node, row)| {
            record.is_some() && row.instance == info.instance && *node != info.lost_node
        });
        // The learner is already registered and is repeating its join request, possibly from a new
        // address.
        if let Some((node, _)) = known.filter(|(node, _)| [0, node.0].contains(&info.node.0)) {
            self.addresses.queue_address_update(&NodeInfo { node, ..info.clone() });
            return respond(reply_to, Ok(AdminReply::Done));
        }
        let Some(record) = record.filter(|it| it.stage == ShardSplitPhase::Joining) else {
            let why = "the split has not started yet, or no longer accepts learners";
            return respond(reply_to, Err(Error::not_applied(why)));
        };
        if !record.plan.machines.contains(&info.name) {
            return respond(
                reply_to,
                refused(format!(
                    "node {:?} is not one of the nodes chosen for the new shard",
                    info.name
                )),
            );
        }
        if info.node >= replica.members().next_node() {
            // A newer leader must have assigned this node ID, so this leader is stale.
            return respond(reply_to, Err(replica.no_leader()));
        }
        if info.node.0 != 0 {
            // The learner was removed before the split took effect, so its node must create a new
            // learner.
            return respond(reply_to, refused(PeerRejection::Removed));
        }
        if awaits_first_leader(replica, &record.plan, &info.name) {
            let why = "the new shard's first leader must join before the other learners; retry";
            return respond(reply_to, Err(Error::not_applied(why)));
        }
        let row = member_of(info, DesiredRole::StaysLearner);
        let earlier = replica.members().forking().find(|(_, it)| it.name == row.name);
        match earlier.map(|(node, _)| node) {
            // The same node already has a learner for this split. Either that learner has lost its
            // log or data directory, or this request is stale, so remove the learner only if it is
            // unreachable.
            Some(node) => {
                if !replica.is_reachable(node)
                    && let Err(error) = replica.change_members(&drop_learner(node))
                {
                    tracing::debug!(%error, "change of members has to wait");
                }
                replica.wake();
                let why =
                    "this node's previous learner for the split is being removed first; retry";
                respond(reply_to, Err(Error::not_applied(why)));
            }
            None => {
                let node = replica.members().next_node();
                let context =
                    ConfChangeMetadata::OfSplit(SplitConfChange::Join(node, row)).encode();
                let change =
                    ConfigurationChange { steps: vec![MemberChange::AddLearner(node)], context };
                self.propose_change(replica, &change, reply_to);
            }
        }
    }
}
