//! Opens and accepts the connections through which a node accesses a shard on another node
//! (`docs/design/shards.md`). The root group's member performs the handshakes.

use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_consensus::ResourceShare;
use quorate_consensus::peers::{ConnectionPurpose, NodeInfo, PeerAdmissionPolicy as _};
use quorate_env::Stream;

use crate::cluster::registration::LINGER;
use crate::driver::admission::PeerAdmission;
use crate::node::Node;

pub use super::key_events::EventReader;
pub use crate::clients::pubsub::event_buffer::{Position, StartPosition};
pub use crate::cluster::requests::codec::{
    decode_outcome, decode_request, encode_outcome, encode_request,
};
pub use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};
pub use quorate_consensus::peers::Connection;
pub use quorate_replica::failure;

/// A remote node that has connected to send requests to one of this node's shard members.
#[derive(Debug)]
pub struct RemoteRouter {
    /// The shard that the remote node wants to access.
    pub shard: ShardId,
    info: NodeInfo,
}

impl Node {
    /// Opens a connection to the member of `shard` on the node `name`. Call this on the root
    /// group's member.
    ///
    /// # Errors
    /// A human-readable reason why the connection failed.
    pub async fn dial_shard(&self, name: &str, shard: ShardId) -> Result<Box<dyn Stream>, String> {
        self.dial_member(name, ConnectionPurpose::Shard(shard.0)).await
    }

    /// Serves a peer connection like [`Node::serve_peer`]. If the peer opened it to access a shard,
    /// returns the connection with a [`RemoteRouter`] that identifies the peer and the shard.
    pub async fn serve_machine(
        &self,
        stream: Box<dyn Stream>,
    ) -> Option<(Box<dyn Stream>, Option<RemoteRouter>)> {
        let (hello, stream) = self.peers.serve(stream).await?;
        let ConnectionPurpose::Shard(shard) = hello.purpose else { return Some((stream, None)) };
        Some((stream, Some(RemoteRouter { shard: ShardId(shard), info: hello.info })))
    }

    /// Waits until the connection from the remote node `visitor` should be closed: that node has
    /// either restarted, or has left the cluster and had time to finish its clients' commands.
    pub async fn turns_away(&self, visitor: &RemoteRouter) {
        let admission = PeerAdmission(std::rc::Rc::downgrade(&self.driver));
        let mut changes = self.topology_changes();
        let is_gone = || self.with(|it| it.membership.is_gone(&it.replica, visitor.info.node));
        while admission.listens_to(&visitor.info) && !is_gone() && changes.changed().await.is_ok() {
        }
        if is_gone() {
            // Double the grace period, because the removed node learns of its removal slightly
            // later than this node.
            self.with(|it| it.local.env.clock.sleep(2 * LINGER)).await;
        }
    }

    /// True if the link to the member `name` is up.
    pub fn reaches(&self, name: &str) -> bool {
        let replica = &self.driver.borrow().replica;
        replica.members().find(name).is_some_and(|node| replica.is_reachable(node))
    }

    /// Returns the index of the last log entry that this member has applied.
    pub fn applied_index(&self) -> u64 {
        self.driver.borrow().replica.applied().0
    }

    /// Returns the minimum time without a leader after which this member starts an election.
    pub fn election_timeout(&self) -> Duration {
        self.driver.borrow().replica.election_timeout()
    }

    /// Returns this member's share of the resource limits of the process.
    pub fn share(&self) -> ResourceShare {
        self.driver.borrow().local.config.share
    }
}
