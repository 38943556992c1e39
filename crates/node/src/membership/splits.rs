//! The learners of a split: how they and the members of the parent call each other, and how the
//! parent's leader adds and drops them (`docs/decisions/0074`).
//!
//! A learner is in the child's cluster from the start, so its links to the other learners outlast
//! the fork. A connection to or from the parent names the parent's cluster.

use quorate_api::shards::ShardId;
use quorate_api::{AdminReply, Error};
use quorate_consensus::peers::{ClusterId, IN_A_SPLIT, NodeInfo, Sharding};
use quorate_consensus::{Change, MemberChange, NodeId};
use quorate_replica::Replica;
use quorate_replica::members::{DesiredRole, Note};
use quorate_replica::split::{Stage, Step};
use tokio::sync::oneshot;

use crate::local::LocalNode;
use crate::membership::Membership;
use crate::membership::addresses::member_of;
use crate::outcome::{NOT_THAT_NODE, Outcome, REMOVED, give, refused};
use crate::shards::directories::cluster_of_shard;

impl LocalNode {
    /// The cluster of this machine's root.
    fn root(&self) -> ClusterId {
        if let Sharding::Shard { root, .. } = self.config.sharding {
            root
        } else {
            self.identity.cluster
        }
    }

    /// The cluster that a member with this identity belongs to, once `caller` has added it.
    pub(crate) fn cluster_when_added(&self, caller: &NodeInfo) -> ClusterId {
        match self.identity.origin {
            Some(_) => cluster_of_shard(self.root(), ShardId(self.identity.shard)),
            None => caller.cluster,
        }
    }

    /// True if a split has made this member, and `caller` is in its parent.
    pub(crate) fn is_parent(&self, caller: &NodeInfo) -> bool {
        let parent = self.identity.origin.map(|it| cluster_of_shard(self.root(), it.parent));
        parent == Some(caller.cluster)
    }

    /// What a learner says to the members of its parent; `None` for any other node.
    pub(crate) fn info_for_parent(&self, replica: &Replica) -> Option<NodeInfo> {
        let (origin, root) = (self.identity.origin.filter(|_| replica.is_forking())?, self.root());
        let sharding = Sharding::Split { parent: origin.parent.0, root, number: origin.split };
        Some(NodeInfo {
            cluster: cluster_of_shard(root, origin.parent),
            sharding,
            ..self.info(replica)
        })
    }
}

/// True if `caller` is the learner of a split, and this table does not have it. It must not pass
/// for a member that is new.
pub(crate) fn is_unknown_learner(replica: &Replica, caller: &NodeInfo) -> bool {
    matches!(caller.sharding, Sharding::Split { .. }) && !replica.members().is_forking(caller.node)
}

/// Checks that a split does not stand between `caller` and this node.
pub(super) fn check_caller(
    local: &LocalNode,
    replica: &Replica,
    caller: &NodeInfo,
) -> Result<(), String> {
    if is_unknown_learner(replica, caller) {
        return Err(format!("{IN_A_SPLIT}the caller is no learner that this node knows"));
    }
    if local.is_parent(caller) && !replica.is_forking() {
        return Err(format!("{IN_A_SPLIT}this learner has become a member of the new shard"));
    }
    // A learner gets its number from the parent, and any other member from its own shard.
    let may_add = match replica.is_forking() {
        true => local.is_parent(caller),
        false => caller.cluster == cluster_of_shard(local.root(), ShardId(local.identity.shard)),
    };
    if local.is_shard() && replica.node().0 == 0 && !may_add {
        return Err(NOT_THAT_NODE.to_owned());
    }
    Ok(())
}

/// The change that drops a learner whose split is over.
pub(super) fn left_over(replica: &Replica) -> Option<Change> {
    let (node, _) = replica.members().forking().next()?;
    replica.catalog().split().is_none_or(|it| !it.stage.is_open()).then(|| drop_learner(node))
}

fn drop_learner(node: NodeId) -> Change {
    Change { steps: vec![MemberChange::Remove(node)], context: Note::Gone(node).encode() }
}

impl Membership {
    /// What this node says when it calls `to`. A machine hands a connection to the member that its
    /// HELLO names.
    pub(crate) fn info_for(&self, local: &LocalNode, replica: &Replica, to: NodeId) -> NodeInfo {
        let is_across = match replica.members().get(to) {
            Some(_) => replica.is_across(to),
            None => self.addresses.of_parent.contains(&to),
        };
        let across = || {
            local.info_for_parent(replica).or_else(|| {
                let shard = replica.catalog().split()?.plan.child.0;
                let sharding = Sharding::Shard { shard, root: local.root() };
                Some(NodeInfo { sharding, ..local.info(replica) })
            })
        };
        is_across.then(across).flatten().unwrap_or_else(|| local.info(replica))
    }

    /// A machine asks to add its learner for the split `number`.
    pub(super) fn add_learner_of_split(
        &mut self,
        replica: &mut Replica,
        (info, number): (&NodeInfo, u64),
        asker: oneshot::Sender<Outcome>,
    ) {
        let record = replica.catalog().split().filter(|it| it.plan.number == number);
        let known = replica.members().forking().find(|(node, row)| {
            record.is_some() && row.instance == info.instance && *node != info.lost_node
        });
        // The learner repeats its request, possibly from a new address.
        if let Some((node, _)) = known.filter(|(node, _)| [0, node.0].contains(&info.node.0)) {
            self.addresses.moved(&NodeInfo { node, ..info.clone() });
            return give(asker, Ok(AdminReply::Done));
        }
        let Some(record) = record.filter(|it| it.stage == Stage::Joining) else {
            let why = "the split has not begun yet, or takes no learners any more";
            return give(asker, Err(Error::not_applied(why)));
        };
        if !record.plan.machines.contains(&info.name) {
            return give(asker, refused(format!("the split has no place for {:?}", info.name)));
        }
        if info.node >= replica.members().next_node() {
            // A later leader has assigned that number.
            return give(asker, Err(replica.no_leader()));
        }
        if info.node.0 != 0 {
            // The learner was dropped before SPLIT, so its node must start a new one.
            return give(asker, refused(REMOVED));
        }
        let row = member_of(info, DesiredRole::StaysLearner);
        let earlier = replica.members().forking().find(|(_, it)| it.name == row.name);
        match earlier.map(|(node, _)| node) {
            // That one has lost its log or its directory, unless this request is an old one.
            Some(node) => {
                if !replica.is_reachable(node)
                    && let Err(error) = replica.change_members(&drop_learner(node))
                {
                    tracing::debug!(%error, "change of members has to wait");
                }
                replica.wake();
                let why = "the earlier learner of this machine is dropped first; retry";
                give(asker, Err(Error::not_applied(why)));
            }
            None => {
                let node = replica.members().next_node();
                let context = Note::OfSplit(Step::Join(node, row)).encode();
                let change = Change { steps: vec![MemberChange::AddLearner(node)], context };
                self.propose_change(replica, &change, asker);
            }
        }
    }
}
