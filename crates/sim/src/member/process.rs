//! Starts and observes the shard members within one node of a sharded cluster. The members run as
//! tasks on the simulator's thread, and stop when their process ends.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use quorate_api::Api as _;
use quorate_api::shards::ShardId;
use quorate_env::Env;
use quorate_node::shards::{ShardStarter, StartFuture};
use quorate_node::{Config, Node, StartError};

use crate::check::whole;
use crate::cluster::NodeSpec;
use crate::observe::{MemberObserver, ProcessMembers, RunObserver};
use crate::world::HostId;
use crate::world::net::LabelledNet;

thread_local! {
    /// The running processes by number. A node's configuration must be `Send` and the checks are
    /// not, so the configuration holds only the number.
    static PROCESSES: RefCell<BTreeMap<u64, Weak<ProcessObserver>>> = RefCell::default();
    static LAST_NUMBER: Cell<u64> = const { Cell::new(0) };
}

/// The observation state of one node process, which is dropped when the process ends.
pub(super) struct ProcessObserver {
    number: u64,
    host: HostId,
    first_shards: u16,
    watch: Rc<RunObserver>,
    pub(super) members: Rc<ProcessMembers>,
}

impl ProcessObserver {
    /// Registers a process, so that the shard members started with `config` are observed.
    pub(super) fn begin(spec: &NodeSpec, config: &mut Config) -> Rc<Self> {
        let number = LAST_NUMBER.replace(LAST_NUMBER.get() + 1);
        let (host, first_shards, watch) = (spec.host, spec.shards, Rc::clone(&spec.watch));
        let members = watch.members_on(host);
        let process = Rc::new(Self { number, host, first_shards, watch, members });
        PROCESSES.with_borrow_mut(|all| all.insert(number, Rc::downgrade(&process)));
        config.shard_starter = Some(Arc::new(ObservedShardStarter(number)));
        process
    }
}

impl Drop for ProcessObserver {
    fn drop(&mut self) {
        PROCESSES.with_borrow_mut(|all| all.remove(&self.number));
    }
}

/// Unregisters a member when its tasks are dropped. Otherwise the checks would keep its node alive,
/// and with it the node's lock.
struct MemberGuard(ShardId, Weak<ProcessMembers>);

impl Drop for MemberGuard {
    fn drop(&mut self) {
        let Some(members) = self.1.upgrade() else { return };
        let node = members.running.borrow_mut().remove(&self.0);
        members.stopped.borrow_mut().extend(node.map(|node| (self.0, node.status().node)));
    }
}

#[derive(Debug)]
struct ObservedShardStarter(u64);

impl ShardStarter for ObservedShardStarter {
    fn start(&self, env: &Env, config: Config) -> StartFuture {
        let process = PROCESSES.with_borrow(|all| all.get(&self.0)?.upgrade());
        let process = process.expect("no task outlives its process");
        let shard = ShardId(config.sharding.shard());
        let env = Env { net: Arc::new(LabelledNet(Arc::clone(&env.net), shard.0)), ..env.clone() };
        Box::pin(async move {
            let ProcessObserver { host, first_shards, watch, .. } = &*process;
            let seat = Rc::new(MemberObserver::of_group(*host, shard, *first_shards, watch));
            let observer = Rc::<MemberObserver>::clone(&seat);
            let started = Node::start_async_observed(&env, config, Some(observer)).await;
            match &started {
                Ok(node) => {
                    seat.lacks_number.set(node.status().node == 0);
                    process.members.running.borrow_mut().insert(shard, node.clone());
                    let running = MemberGuard(shard, Rc::downgrade(&process.members));
                    env.tasks.spawn(Box::pin(async move {
                        let _running = running;
                        std::future::pending::<()>().await;
                    }));
                }
                Err(error @ StartError::AloneWithDamage(_)) => {
                    tracing::error!(%error, "{}", whole::REFUSED);
                }
                Err(_) => {}
            }
            started
        })
    }
}
