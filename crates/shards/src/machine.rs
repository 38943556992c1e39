//! Runs all Raft members of one node: its member of the root group, and one member for each shard
//! that the node stores.
//!
//! In these comments, a *node* is a process. [`ShardHost`] represents the process, and each of its
//! Raft members is an instance of [`Node`]. The modules below share these terms:
//!
//! The *layout* is replicated by the root group. It contains the shard map (which shard owns each
//! slot), the planned split, the replica moves and the *placement* (which nodes should vote in each
//! shard). The placement is empty until the first rebalance; until then, every node stores every
//! shard.
//!
//! The *status table* is not replicated. The root group's leader assembles it from periodic reports
//! of all nodes, and sends it back to them, so it can be stale.

mod archive_watermarks;
pub(crate) mod backups;
mod candidates;
pub(crate) mod connections;
mod events;
pub(crate) mod growth;
mod kept_sizes;
mod key_events;
mod leader_affinity;
mod leader_balance;
mod lifecycle;
mod members;
mod moves;
mod overview;
mod placement;
mod quotas;
mod reconcile;
mod reconfigure;
mod release;
mod removal;
pub(crate) mod requests;
mod split_phase;
mod splits;
mod status;
mod votes;
mod watchdog;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::api::AdminFuture;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_api::{AdminReply, AdminRequest, Api as _, Status};
use quorate_env::{Env, Lane, Mono, Stream};
use quorate_node::Node;
use quorate_node::shards::{Layout, NodeUsageCounters, named_shard};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use self::archive_watermarks::ArchiveWatermarks;
use self::connections::Connections;
use self::kept_sizes::SizeCache;
use self::reconcile::Reconciler;
use crate::member::{Member, REPORT_EVERY, WorkerPool};

/// The timeout for an incoming peer connection to identify the shard that it is for.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The delay before a failed background operation can be started again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Identifies a background operation. A node never runs two operations with the same identifier
/// concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum OperationKey {
    /// Changes the membership of a shard that this node leads, transfers the shard's leadership, or
    /// confirms the shard's voters.
    Shard(ShardId),
    /// Starts a member for each shard that this node should store but does not store yet.
    Join,
    /// Removes this node's member from the shard.
    Leave(ShardId),
    /// Updates the shard layout. Runs only on the root group's leader.
    Layout,
    /// Queries the shards for their data sizes. Runs only on the root group's leader. Sampling is
    /// slow, so it is separate from `Layout`, where it would delay replica moves.
    Sample,
    /// Removes the node with this number from the cluster after its replicas have moved away. Runs
    /// only on the root group's leader.
    Remove(u64),
}

/// Runs `job` on the worker thread `lane`, and returns the job's result.
async fn run_on<T: Send + 'static>(lane: &dyn Lane, job: impl FnOnce() -> T + Send + 'static) -> T {
    let (done, result) = oneshot::channel();
    // The send fails only if the caller no longer waits for the result.
    lane.submit(Box::new(move || drop(done.send(job()))));
    match result.await {
        Ok(result) => result,
        // A worker thread drops a queued job only when the process is exiting.
        Err(_) => std::future::pending().await,
    }
}

/// A handle to all Raft members of this node. The handle stays on the root group's thread, and is
/// cheap to clone.
#[derive(Clone)]
pub struct ShardHost(Rc<Inner>);

struct Inner {
    env: Env,
    root: Node,
    members: RefCell<BTreeMap<ShardId, Member>>,
    /// The shards whose local member has been removed from `members`, but whose directory has not
    /// been deleted yet.
    stopping: RefCell<BTreeSet<ShardId>>,
    /// The worker thread that deletes shard directories.
    deletion_lane: Box<dyn Lane>,
    /// The accumulated counters of deleted shard members, so that the node's totals never decrease.
    former_counters: RefCell<Status>,
    /// Each local member's write count and read count at the time of the last layout change.
    command_baselines: RefCell<BTreeMap<ShardId, (u64, u64)>>,
    lanes: WorkerPool,
    neighbours: NodeUsageCounters,
    /// Wakes the reconciler, so that it runs before its next periodic tick.
    wakeup: mpsc::Sender<()>,
    /// True until the shard members that were found on disk at startup have loaded their data.
    is_loading: Cell<bool>,
    /// True once the process has begun to shut down.
    is_draining: Cell<bool>,
    /// The background operations that are running, or are in the delay that follows each run.
    operations: RefCell<BTreeSet<OperationKey>>,
    /// The last voter list that this node confirmed as the leader of each shard, with the log index
    /// that the node had applied in the root group before the confirmation.
    confirmed: RefCell<BTreeMap<ShardId, (u64, Vec<String>)>>,
    /// The shards led by this node that are overdue in copying a change of users, functions or
    /// settings from the root group.
    overdue_copies: RefCell<Vec<ShardId>>,
    /// The earliest time at which leader balancing may start another leadership transfer.
    next_transfer: Cell<Mono>,
    /// Tracks which node receives the writes of each local shard.
    affinities: RefCell<BTreeMap<ShardId, leader_affinity::AffinityTracker>>,
    changes: watch::Sender<()>,
    watermarks: RefCell<ArchiveWatermarks>,
    samples: RefCell<growth::Samples>,
    kept_sizes: RefCell<SizeCache>,
    connections: Connections,
    /// Limits the number of concurrent requests to shard members on other nodes.
    request_permits: Semaphore,
    /// The error message, once a shard member has failed and the process must exit.
    failure: watch::Sender<Option<String>>,
}

impl std::fmt::Debug for ShardHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Machine({} shards)", self.0.members.borrow().len())
    }
}

impl ShardHost {
    /// Starts a member for each shard directory in the data directory of `root`. Shard members can
    /// vote even while the root group is still loading or has no quorum.
    pub fn start(env: &Env, root: Node) -> Self {
        let (wakeup, wakeups) = mpsc::channel(1);
        let neighbours = NodeUsageCounters::default();
        root.share_process(neighbours.clone());
        let machine = Self(Rc::new(Inner {
            env: env.clone(),
            root,
            members: RefCell::default(),
            stopping: RefCell::default(),
            deletion_lane: env.tasks.lane("shard-files"),
            former_counters: RefCell::default(),
            command_baselines: RefCell::default(),
            lanes: WorkerPool::default(),
            neighbours,
            wakeup,
            is_loading: Cell::new(true),
            is_draining: Cell::new(false),
            operations: RefCell::default(),
            confirmed: RefCell::default(),
            overdue_copies: RefCell::default(),
            next_transfer: Cell::default(),
            affinities: RefCell::default(),
            changes: watch::Sender::new(()),
            watermarks: RefCell::default(),
            samples: RefCell::default(),
            kept_sizes: RefCell::default(),
            connections: Connections::default(),
            request_permits: Semaphore::new(requests::REMOTE_REQUESTS_MAX),
            failure: watch::Sender::new(None),
        }));
        machine.start_members();
        // At the first split, the node has no shard directory yet. The node must not report that it
        // is loading then, because the root group is still serving clients.
        machine.0.is_loading.set(machine.directory_count() > 0);
        env.tasks.spawn(Box::pin(Reconciler::new(machine.clone()).run(wakeups)));
        env.tasks.spawn(Box::pin(machine.clone().maintain_watermarks()));
        env.tasks.spawn(Box::pin(events::forward(machine.clone())));
        env.tasks.spawn(Box::pin(key_events::read_all(machine.clone())));
        env.tasks.spawn(Box::pin(splits::run(machine.clone())));
        machine
    }

    /// Returns this node's member of the root group.
    pub fn root(&self) -> &Node {
        &self.0.root
    }

    /// Returns this node's shard members, sorted by shard ID.
    pub fn members(&self) -> Vec<Member> {
        self.0.members.borrow().values().cloned().collect()
    }

    /// Returns this node's member of `shard`, if there is one.
    pub fn member(&self, shard: ShardId) -> Option<Member> {
        self.0.members.borrow().get(&shard).cloned()
    }

    /// Returns the shard layout, which includes the shard map and any split in progress. Returns
    /// `None` until the local member of the root group has a layout.
    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.root().layout()
    }

    /// Returns true while the root group's member, or a shard member found at startup, is loading
    /// its data.
    pub fn is_loading(&self) -> bool {
        self.0.is_loading.get() || self.root().is_loading()
    }

    /// Spawns `task`, unless an operation with the identifier `work` is already in progress. The
    /// task returns true on success.
    fn spawn_exclusive(&self, work: OperationKey, task: impl Future<Output = bool> + 'static) {
        if !self.0.operations.borrow_mut().insert(work) {
            return;
        }
        let machine = self.clone();
        self.0.env.tasks.spawn(Box::pin(async move {
            // Block a repeat of the operation until a new status report can reflect its result.
            let pause = if task.await { REPORT_EVERY } else { RETRY_DELAY };
            machine.0.env.clock.sleep(pause).await;
            let was_running = machine.0.operations.borrow_mut().remove(&work);
            assert!(was_running, "only the operation's own task may unregister {work:?}");
        }));
    }

    /// Executes an administrative request. Membership changes go to the root group, and the shards
    /// then adjust their own membership to match.
    pub fn administer(&self, request: AdminRequest) -> AdminFuture {
        match request {
            AdminRequest::Leave { member, quorum_check } => {
                Box::pin(removal::remove(self.clone(), member, quorum_check))
            }
            AdminRequest::Demote { member, quorum_check } => {
                Box::pin(removal::demote(self.clone(), member, quorum_check))
            }
            AdminRequest::Promote { member } => Box::pin(removal::promote(self.clone(), member)),
            AdminRequest::Shards(order) => {
                let env = self.0.env.clone();
                let root = self.root().clone();
                Box::pin(growth::execute(env, root, Some(self.clone()), order))
            }
            AdminRequest::Balance { dry_run } => {
                let machine = self.clone();
                Box::pin(async move { machine.balance(dry_run).await.map(AdminReply::Moves) })
            }
            AdminRequest::ListShardLog { shard, before, limit }
                if self.layout().is_some_and(|layout| layout.map.slots(shard).is_some()) =>
            {
                let machine = self.clone();
                let request = AdminRequest::ListLog { before, limit };
                Box::pin(async move { machine.ask_shard(shard, request).await })
            }
            request => self.root().administer(request),
        }
    }

    /// Returns a channel that is notified when the layout changes, when a local member starts,
    /// begins to serve or is deleted, and when a shard changes or loses its leader.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// Dispatches an incoming peer connection to the local member of the Raft group that its
    /// handshake names. See [`Node::serve_peer`] for the return value.
    pub async fn serve_peer(&self, stream: Box<dyn Stream>) -> Option<Box<dyn Stream>> {
        let timeout = async {
            self.0.env.clock.sleep(HANDSHAKE_TIMEOUT).await;
            None
        };
        let (shard, mut stream) = first(async { named_shard(stream).await.ok() }, timeout).await?;
        // The root group's member handles every connection that names no local shard member. It
        // rejects Raft connections for shards that this node does not store.
        let Some(member) = self.member(ShardId(shard)) else {
            let began = self.0.env.clock.now();
            let (stream, visitor) = self.root().serve_machine(stream).await?;
            let Some(visitor) = visitor else { return Some(stream) };
            self.serve_shard_connection(visitor, stream, began).await;
            return None;
        };
        // While the member is still opening its data, drop the connection. The peer reconnects.
        if member.is_open() {
            let serving = member.ask(|node| async move {
                // If the socket cannot move to this thread's executor, it keeps working on its
                // original executor.
                drop(stream.move_to_this_thread());
                drop(node.serve_peer(stream).await);
            });
            serving.await;
        }
        None
    }

    /// Waits until a shard member fails or cannot start, and returns the error message.
    pub async fn ended(&self) -> String {
        let mut failure = self.0.failure.subscribe();
        let why = failure.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        why.unwrap_or_default()
    }

    /// Prepares for a graceful shutdown by running [`Node::drain`] on all local members
    /// concurrently.
    pub async fn drain(&self) {
        self.0.is_draining.set(true);
        self.with_final_watermarks(self.close_links(self.drain_members())).await;
    }

    async fn drain_members(&self) {
        let open = self.members().into_iter().filter(|member| member.is_open());
        let draining =
            Vec::from_iter(open.map(|member| member.ask(|node| async move { node.drain().await })));
        self.root().drain().await;
        for member in draining {
            member.await;
        }
    }

    /// Calls [`Node::close`] on every local shard member. Call [`ShardHost::drain`] first.
    pub async fn close(&self) {
        for member in self.members().iter().filter(|member| member.is_open()) {
            member.ask(|node| async move { node.close() }).await;
        }
    }
}
