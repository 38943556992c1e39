//! What the router needs of its machine.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use quorate_api::Error;
use quorate_api::shards::ShardId;
use quorate_env::Env;
use quorate_node::shards::Layout;
use tokio::sync::watch;

use super::exchange::Exchange;
use super::{relay, remote};
use crate::Machine;

pub(super) type Connecting = Pin<Box<dyn Future<Output = Result<Arc<Exchange>, Error>>>>;

/// The machine's own member of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Local {
    /// There is none, or it retires.
    None,
    /// It may serve soon.
    Starting,
    Serves,
}

/// A [`Machine`], or its double in tests.
pub(super) trait ShardAccess {
    fn layout(&self) -> Option<Arc<Layout>>;
    fn is_loading(&self) -> bool;
    fn changes(&self) -> watch::Receiver<()>;
    fn local(&self, shard: ShardId) -> Local;
    /// Has the local member of `shard` serve `exchange`.
    fn relay(&self, shard: ShardId, exchange: Arc<Exchange>);
    /// Opens a link to a member of `shard` on another machine.
    fn connect(&self, shard: ShardId, untaken_bytes: Arc<AtomicUsize>) -> Connecting;
}

pub(super) struct Host {
    pub(super) env: Env,
    pub(super) machine: Machine,
}

impl ShardAccess for Host {
    fn layout(&self) -> Option<Arc<Layout>> {
        self.machine.layout()
    }

    fn is_loading(&self) -> bool {
        self.machine.is_loading()
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.machine.changes()
    }

    fn local(&self, shard: ShardId) -> Local {
        match self.machine.member(shard).filter(|member| !member.is_retiring()) {
            None => Local::None,
            Some(member) if member.serves() && !member.status().loading => Local::Serves,
            Some(_) => Local::Starting,
        }
    }

    fn relay(&self, shard: ShardId, exchange: Arc<Exchange>) {
        match self.machine.member(shard) {
            Some(member) => relay::start(&member, exchange),
            None => exchange.end(),
        }
    }

    fn connect(&self, shard: ShardId, untaken_bytes: Arc<AtomicUsize>) -> Connecting {
        let (env, machine) = (self.env.clone(), self.machine.clone());
        Box::pin(async move { remote::connect(&env, &machine, shard, untaken_bytes).await })
    }
}
