//! The interface through which the router reads the shard layout and connects to shard members.

use std::pin::Pin;
use std::sync::Arc;

use quorate_api::Error;
use quorate_api::buffers::Account;
use quorate_api::shards::ShardId;
use quorate_env::Env;
use quorate_node::shards::Layout;
use tokio::sync::watch;

use super::exchange::RelayChannel;
use super::{relay, remote};
use crate::ShardHost;

pub(super) type ConnectFuture = Pin<Box<dyn Future<Output = Result<Arc<RelayChannel>, Error>>>>;

/// The state of this node's member of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocalMember {
    /// This node has no member of the shard, or its member is about to stop serving.
    None,
    /// The local member exists, but cannot serve requests yet.
    Starting,
    Serving,
}

/// Gives the router access to the shards. [`NodeShardAccess`] implements this trait for a real
/// node, and tests use a fake.
pub(super) trait ShardAccess {
    fn layout(&self) -> Option<Arc<Layout>>;
    fn is_loading(&self) -> bool;
    fn changes(&self) -> watch::Receiver<()>;
    fn local(&self, shard: ShardId) -> LocalMember;
    /// Starts a relay task that submits the requests in `exchange` to the local member of `shard`.
    fn relay(&self, shard: ShardId, exchange: Arc<RelayChannel>);
    /// Connects to a member of `shard` on another node.
    fn connect(&self, shard: ShardId, unread_bytes: Account) -> ConnectFuture;
}

pub(super) struct NodeShardAccess {
    pub(super) env: Env,
    pub(super) machine: ShardHost,
}

impl ShardAccess for NodeShardAccess {
    fn layout(&self) -> Option<Arc<Layout>> {
        self.machine.layout()
    }

    fn is_loading(&self) -> bool {
        self.machine.is_loading()
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.machine.changes()
    }

    fn local(&self, shard: ShardId) -> LocalMember {
        match self.machine.member(shard).filter(|member| !member.is_retiring()) {
            None => LocalMember::None,
            Some(member) if member.serves() && !member.status().loading => LocalMember::Serving,
            Some(_) => LocalMember::Starting,
        }
    }

    fn relay(&self, shard: ShardId, exchange: Arc<RelayChannel>) {
        exchange.answered_up_to.get_or_init(|| self.machine.connections().answered_up_to(shard));
        match self.machine.member(shard) {
            Some(member) => {
                relay::start(&member, exchange, self.machine.connections().returns.clone());
            }
            None => exchange.end(),
        }
    }

    fn connect(&self, shard: ShardId, unread_bytes: Account) -> ConnectFuture {
        let env = self.env.clone();
        let machine = self.machine.clone();
        Box::pin(async move { remote::connect(&env, &machine, shard, unread_bytes).await })
    }
}
