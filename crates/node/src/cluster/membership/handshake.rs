//! Validates a peer's handshake, and decides whether to accept the connection.

use quorate_consensus::peers::{Hello, NodeInfo};
use quorate_replica::Replica;

use crate::cluster::membership::Membership;
use crate::cluster::membership::formats::check_format;
use crate::cluster::membership::splits::check_caller;
use crate::cluster::registration::{IdentityWriter, JoinFuture};
use crate::context::local::LocalNode;
use crate::context::rejection::PeerRejection;

/// The result of a handshake that was not rejected.
pub(crate) enum Decision {
    Accept,
    /// This node is registering as a member. Evaluate the handshake again when the registration
    /// completes.
    Wait(JoinFuture),
}

impl Membership {
    /// Validates an incoming handshake. An error contains the reason to send to the rejected peer.
    pub(crate) fn admit(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        registration: &mut IdentityWriter,
        hello: &Hello,
    ) -> Result<Decision, String> {
        let info = &hello.info;
        if let Some(reason) = replica.stopped() {
            return Err(format!("this node has stopped: {reason}"));
        }
        if info.cluster.0 == 0 || info.node.0 == 0 {
            return Err("the connecting node is in no cluster; it must join first".to_owned());
        }
        check_caller(local, replica, info)?;
        let is_ours = local.identity.cluster == info.cluster || local.is_parent(info);
        if local.identity.cluster.0 != 0 && !is_ours {
            return Err(format!(
                "this node belongs to cluster {}, but the connecting node belongs to cluster {}: \
                 one of them is configured with the wrong address",
                local.identity.cluster, info.cluster
            ));
        }
        if replica.node().0 == 0 {
            return registration.become_member(local, hello).map(Decision::Wait);
        }
        // Order matters: check whether the caller was removed before checking that it has reached
        // the intended node. If new nodes have taken the addresses of all members that the caller
        // knew, this response is its only way to learn of the removal.
        if self.is_gone(replica, info.node) {
            return Err(PeerRejection::Removed.into());
        }
        if hello.to != replica.node() {
            let cause = PeerRejection::AnotherMember;
            return Err(format!("{cause} {}, not {}", replica.node(), hello.to));
        }
        // Two attempts to split off the same shard share a cluster ID and may reuse node IDs, so a
        // shard member also checks the data directory ID.
        if local.is_shard() && hello.to_instance != local.identity.instance {
            return Err(format!(
                "{} {}, but with a different data directory than expected",
                PeerRejection::AnotherMember,
                replica.node()
            ));
        }
        let member = replica.members().get(info.node);
        if member.is_some_and(|member| member.instance != info.instance) {
            let name = replica.name_of(info.node);
            return Err(format!(
                "the connecting node claims to be member {name}, but has a different data \
                 directory"
            ));
        }
        self.processes.check_duplicate(info.node, info)?;
        self.check_log(replica, info)?;
        check_format(replica, info)?;
        self.record_peer_info(replica, info);
        self.addresses.found(local, replica, info);
        self.addresses.note_unlisted(local, replica, info);
        Ok(Decision::Accept)
    }

    /// Rejects a peer that has lost log entries that it acknowledged, because the leader would
    /// still count those entries toward a quorum. An already admitted process is exempt, because it
    /// may have acknowledged newer entries on its other connection during this handshake.
    pub(crate) fn check_log(
        &mut self,
        replica: &mut Replica,
        info: &NodeInfo,
    ) -> Result<(), String> {
        let Some(group) = replica.group() else { return Ok(()) };
        if self.processes.knows_process(info) {
            return Ok(());
        }
        let seen = group.progress().into_iter().find(|progress| progress.node == info.node);
        match seen {
            Some(seen) if info.last.0 < seen.matched && !info.in_doubt => Err(format!(
                "{0} has acknowledged entries up to {1}, but its log ends at {2}: its disk has \
                 reverted to an older state. Empty its data directory, start it, and run: `quorate \
                 member replace {0}`",
                info.name, seen.matched, info.last.0
            )),
            _ => {
                if self.processes.record_admission(info) {
                    replica.dispel_doubts();
                }
                Ok(())
            }
        }
    }

    /// Records a peer's last log entry, supported formats and addresses from an incoming or
    /// outgoing handshake.
    pub(crate) fn record_peer_info(&mut self, replica: &mut Replica, info: &NodeInfo) {
        replica.reported(info.node, info.last);
        self.formats.note_formats(info);
        let known = replica.members().get(info.node);
        let moved = known.is_some_and(|member| {
            member.peer_addr != info.peer_addr || member.client_addr != info.client_addr
        });
        if moved {
            self.addresses.queue_address_update(info);
        } else {
            self.addresses.cancel_address_update(info.node);
        }
    }
}
