//! The router of a front thread, which is an additional thread that serves busy Redis connections
//! (`docs/design/shards.md`).
//!
//! Such a router has its own upstreams, and follows splits and moves like another node's router.
//! The [`ShardHost`] stays on the main thread, which publishes a [`RoutingSnapshot`] of its state
//! and opens upstreams on request. The root group is one more upstream, for scripts without keys.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::buffers::Account;
use quorate_api::prefix::PrefixSet;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_api::{Consistency, Error, Session};
use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_node::RootHub;
use quorate_node::shards::Layout;
use tokio::sync::{mpsc, oneshot, watch};

use super::exchange::RelayChannel;
use super::group::RootServices;
use super::session::RoutedSession;
use super::shard_access::{ConnectFuture, LocalMember, NodeShardAccess, ShardAccess};
use super::shared::{NodeState, RECHECK_INTERVAL, RouterState};
use super::{SessionFactory, relay, remote};
use crate::ShardHost;

/// Work that a front thread delegates to the main thread.
type Job = Box<dyn FnOnce(&NodeShardAccess) + Send>;

/// A copy of the main thread's routing state, for front threads. An outdated copy is safe, because
/// a shard rejects requests for data that the shard no longer owns.
struct RoutingSnapshot {
    layout: Option<Arc<Layout>>,
    members: Vec<(ShardId, LocalMember)>,
    caches: Arc<PrefixSet>,
    format: u64,
}

impl RoutingSnapshot {
    fn of(host: &NodeShardAccess) -> Self {
        let shards = host.machine.members().into_iter().map(|member| member.shard());
        let members = shards.map(|shard| (shard, host.local(shard))).collect();
        let root = host.machine.root();
        Self { layout: host.layout(), members, caches: root.caches(), format: root.format() }
    }

    fn has_same_routes(&self, other: &Self) -> bool {
        let version = |view: &Self| view.layout.as_ref().map(|layout| layout.version);
        version(self) == version(other) && self.members == other.members
    }
}

/// A front thread's access to the main thread.
#[derive(Clone)]
pub struct MainThreadHandle {
    env: Env,
    view: watch::Receiver<RoutingSnapshot>,
    /// The channel that signals route changes. A router requires this channel to stay open, so a
    /// sender is held here even after the node has stopped.
    route_changes: watch::Sender<()>,
    /// The jobs for the main thread: at most a few for each shard, and large values to be freed.
    jobs: mpsc::UnboundedSender<Job>,
    node_wide: NodeState,
    hub: RootHub,
    request_timeout: Duration,
    consistency: Consistency,
}

impl std::fmt::Debug for MainThreadHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MainThreadHandle")
    }
}

impl MainThreadHandle {
    /// Returns a handle for front threads, and the task that serves them on the calling thread. The
    /// layout of `machine` must have at least one shard.
    pub fn new(clients: &SessionFactory, machine: ShardHost) -> (Self, Task) {
        let env = clients.shared.env.clone();
        let hub = machine.root().offer_hub();
        let host = NodeShardAccess { env: env.clone(), machine };
        let (published, view) = watch::channel(RoutingSnapshot::of(&host));
        let route_changes = watch::Sender::new(());
        let route_changed = route_changes.clone();
        let (jobs, mut received) = mpsc::unbounded_channel::<Job>();
        let serving = async move {
            let mut changes = host.changes();
            loop {
                let job = async {
                    match received.recv().await {
                        Some(job) => job(&host),
                        None => std::future::pending().await,
                    }
                };
                // `changed` cannot fail, because the channel stays open as long as the `ShardHost`
                // exists.
                let change = async { drop(changes.changed().await) };
                first(first(job, change), host.env.clock.sleep(RECHECK_INTERVAL)).await;
                let previous = published.send_replace(RoutingSnapshot::of(&host));
                if !previous.has_same_routes(&published.borrow()) {
                    route_changed.send_replace(());
                }
            }
        };
        let routes = &clients.shared.table.borrow().routes;
        let main_thread = Self {
            env,
            view,
            route_changes,
            jobs,
            node_wide: routes.node_wide.clone(),
            hub,
            request_timeout: routes.request_timeout,
            consistency: routes.consistency,
        };
        (main_thread, Box::pin(serving))
    }

    /// Resolves when the main thread has dropped the task that serves this handle.
    pub async fn stopped(&self) {
        self.jobs.closed().await;
    }

    /// Runs `job` on the main thread, and then refreshes the routing snapshot. Drops `job` if the
    /// node has stopped.
    fn run(&self, job: impl FnOnce(&NodeShardAccess) + Send + 'static) {
        drop(self.jobs.send(Box::new(job)));
    }
}

impl ShardAccess for MainThreadHandle {
    fn layout(&self) -> Option<Arc<Layout>> {
        self.view.borrow().layout.clone()
    }

    fn is_loading(&self) -> bool {
        false
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.route_changes.subscribe()
    }

    fn local(&self, shard: ShardId) -> LocalMember {
        let view = self.view.borrow();
        view.members
            .iter()
            .find(|(id, _)| *id == shard)
            .map_or(LocalMember::None, |(_, local)| *local)
    }

    fn relay(&self, shard: ShardId, exchange: Arc<RelayChannel>) {
        self.run(move |host| match shard {
            ShardId::ROOT => relay::start_here(&host.env, &host.machine, exchange),
            _ if host.local(shard) == LocalMember::Serving => host.relay(shard, exchange),
            // This thread's view of the local members was outdated. Closing the exchange makes the
            // router retry the queued requests.
            _ => exchange.end(),
        });
    }

    fn connect(&self, shard: ShardId, unread_bytes: Account) -> ConnectFuture {
        let (sender, link) = oneshot::channel();
        self.run(move |host| {
            let machine = host.machine.clone();
            host.env.tasks.spawn(Box::pin(async move {
                // The send fails only if the front thread has stopped.
                drop(sender.send(remote::connect_for_front(&machine, shard, unread_bytes).await));
            }));
        });
        let env = self.env.clone();
        Box::pin(async move {
            let start =
                link.await.map_err(|_| Error::not_applied("this node is shutting down"))??;
            Ok(start(&env))
        })
    }
}

impl RootServices for MainThreadHandle {
    fn hub(&self) -> RootHub {
        self.hub.clone()
    }

    fn request_timeout(&self) -> Duration {
        self.request_timeout
    }

    fn consistency(&self) -> Consistency {
        self.consistency
    }

    fn caches(&self) -> Arc<PrefixSet> {
        Arc::clone(&self.view.borrow().caches)
    }

    fn format(&self) -> u64 {
        self.view.borrow().format
    }

    fn free(&self, garbage: Box<dyn Send>) {
        self.run(move |host| host.machine.root().free(garbage));
    }
}

/// Routes the data commands of one front thread.
pub struct IoThreadRouter {
    shared: Rc<RouterState>,
    main_thread: Rc<MainThreadHandle>,
}

impl std::fmt::Debug for IoThreadRouter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FrontRouter")
    }
}

impl IoThreadRouter {
    /// Starts a router on the calling thread.
    pub fn start(main_thread: MainThreadHandle) -> Self {
        let main_thread = Rc::new(main_thread);
        let MainThreadHandle { env, node_wide, .. } = &*main_thread;
        let shared =
            RouterState::for_front(env, Rc::<MainThreadHandle>::clone(&main_thread), node_wide);
        shared.start(Rc::<MainThreadHandle>::clone(&main_thread));
        Self { shared, main_thread }
    }

    /// Opens a client session. The session must not track keys, or change users, functions or
    /// settings.
    pub fn open(&self) -> Box<dyn Session> {
        Box::new(RoutedSession::open(&self.shared))
    }

    /// Frees a large value on a worker thread.
    pub fn free(&self, garbage: Box<dyn Send>) {
        self.main_thread.free(garbage);
    }
}
