//! What a machine needs of its root to reach a shard on another machine, and to be reached
//! (`docs/decisions/0076`).

use std::time::Duration;

use quorate_api::shards::ShardId;
use quorate_consensus::Share;
use quorate_consensus::peers::{Admission as _, NodeInfo, Purpose};
use quorate_env::Stream;

use crate::admission::PeerAdmission;
use crate::node::Node;
use crate::registration::LINGER;

pub use crate::pubsub::event_buffer::{EventReader, Position, Start};
pub use crate::requests::codec::{decode_outcome, decode_request, encode_outcome, encode_request};
pub use quorate_consensus::codec::{DecodeError, Reader, put_bytes, put_varint};
pub use quorate_consensus::peers::Connection;
pub use quorate_replica::failure;

/// Another machine that wants this one's member of a shard.
#[derive(Debug)]
pub struct Visitor {
    /// The shard.
    pub shard: ShardId,
    info: NodeInfo,
}

impl Node {
    /// In a root: opens a connection to the member of `shard` on the machine `name`.
    ///
    /// # Errors
    /// Why there is none, for people.
    pub async fn dial_shard(&self, name: &str, shard: ShardId) -> Result<Box<dyn Stream>, String> {
        self.dial_member(name, Purpose::Shard(shard.0)).await
    }

    /// As [`Node::serve_peer`], but also returns a connection for a shard, with its visitor.
    pub async fn serve_machine(
        &self,
        stream: Box<dyn Stream>,
    ) -> Option<(Box<dyn Stream>, Option<Visitor>)> {
        let (hello, stream) = self.peers.serve(stream).await?;
        let Purpose::Shard(shard) = hello.purpose else { return Some((stream, None)) };
        Some((stream, Some(Visitor { shard: ShardId(shard), info: hello.info })))
    }

    /// Resolves when the visitor has started again, or has left the cluster and has had the time
    /// to finish the commands of its clients.
    pub async fn turns_away(&self, visitor: &Visitor) {
        let admission = PeerAdmission(std::rc::Rc::downgrade(&self.driver));
        let mut changes = self.topology_changes();
        while admission.listens_to(&visitor.info) && changes.changed().await.is_ok() {}
        let lingering = self.with(|it| {
            let is_gone = it.membership.is_gone(&it.replica, visitor.info.node);
            // It hears of its removal a little later than this machine.
            is_gone.then(|| it.local.env.clock.sleep(2 * LINGER))
        });
        if let Some(lingering) = lingering {
            lingering.await;
        }
    }

    /// True if the link to the member `name` is up.
    pub fn reaches(&self, name: &str) -> bool {
        let replica = &self.driver.borrow().replica;
        replica.members().find(name).is_some_and(|node| replica.is_reachable(node))
    }

    /// The last entry that it has applied.
    pub fn applied_index(&self) -> u64 {
        self.driver.borrow().replica.applied().0
    }

    /// The shortest time after which it looks for a new leader.
    pub fn election_timeout(&self) -> Duration {
        self.driver.borrow().replica.election_timeout()
    }

    /// Its part of the limits of its process.
    pub fn share(&self) -> Share {
        self.driver.borrow().local.config.share
    }
}
