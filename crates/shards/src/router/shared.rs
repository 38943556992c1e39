//! The state that all sessions of a router share, and the background tasks that keep the router
//! connected to every shard.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::Error;
use quorate_api::buffers::Account;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_env::Env;
use tokio::sync::watch;

use super::client_table::ClientTable;
use super::exchange::RelayChannel;
use super::group::{GroupMember, RootServices};
use super::index_locations::SharedIndexLocations;
use super::layout::Layout;
use super::routes::{ROOT_UPSTREAM, Route, Routes};
use super::script_cache::SharedScripts;
use super::shard_access::{LocalMember, ShardAccess};
use super::shared_state::SharedStateSync;
use super::write_rounds::GroupCommitState;

/// How often the router checks held requests for timeouts.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The minimum delay between attempts to connect to a shard. The delay is a quarter of the time for
/// which the router has needed the connection, up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(4);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The minimum interval between reconnections to a shard, which prevents a busy loop if every new
/// upstream closes immediately. Also how long the router waits for a starting local member before
/// it connects to a remote member instead.
const SETTLE_TIME: Duration = Duration::from_millis(50);

/// The state that the routers on all threads of a node share.
#[derive(Clone, Default)]
pub(super) struct NodeState {
    pub(super) scripts: SharedScripts,
    pub(super) indexes: SharedIndexLocations,
    pub(super) rounds: Arc<Mutex<GroupCommitState>>,
    unread_bytes: Account,
}

pub(super) struct RouterState {
    pub(super) env: Env,
    /// The node's member of the root group. `None` on a front thread.
    pub(super) root: Option<Rc<dyn GroupMember>>,
    pub(super) table: RefCell<ClientTable>,
    pub(super) state_sync: SharedStateSync,
    /// Publishes the number of shards in the router's current shard map.
    pub(super) shards: watch::Sender<u16>,
    machine: OnceCell<Rc<dyn ShardAccess>>,
    /// The version of the last layout that the router has applied, and whether that layout's
    /// planned split had taken effect.
    applied_layout: Cell<Option<(u64, bool)>>,
    /// Set permanently once startup is complete: the root group has loaded, and either the router
    /// is connected to every shard or all local members have loaded their data.
    is_ready: Cell<bool>,
    pub(super) unread_bytes: Account,
}

impl RouterState {
    pub(super) fn new(env: &Env, root: Rc<dyn GroupMember>) -> Rc<Self> {
        let unread_bytes = root.buffers().internal_account(bytes::Bytes::new());
        let node_wide = NodeState { unread_bytes, ..NodeState::default() };
        let mut routes = Routes::new(env, Rc::<dyn GroupMember>::clone(&root), node_wide);
        routes.root_route.upstream = Some(ROOT_UPSTREAM);
        Self::with_routes(routes, Some(root))
    }

    pub(super) fn for_front(env: &Env, root: Rc<dyn RootServices>, node: &NodeState) -> Rc<Self> {
        Self::with_routes(Routes::new(env, root, node.clone()), None)
    }

    fn with_routes(routes: Routes, root: Option<Rc<dyn GroupMember>>) -> Rc<Self> {
        Rc::new(Self {
            env: routes.env.clone(),
            root,
            unread_bytes: routes.node_wide.unread_bytes.clone(),
            table: RefCell::new(ClientTable::new(routes)),
            state_sync: SharedStateSync::default(),
            shards: watch::Sender::new(0),
            machine: OnceCell::new(),
            applied_layout: Cell::new(None),
            is_ready: Cell::new(false),
        })
    }

    /// Returns the root group's member, for operations that only the main thread performs.
    pub(super) fn root(&self) -> &dyn GroupMember {
        self.root.as_deref().expect("a front thread routes only data commands")
    }

    fn is_root_loading(&self) -> bool {
        self.root.as_ref().is_some_and(|root| root.is_loading())
    }

    /// Starts the router's background tasks. From now on, sessions send their requests through the
    /// router instead of directly to the root group.
    pub(super) fn start(self: &Rc<Self>, machine: Rc<dyn ShardAccess>) {
        let mut changes = machine.changes();
        let mut reconnect = self.table.borrow().routes.reconnect.subscribe();
        if self.root.is_none() {
            self.add_local_upstream(&*machine, &mut self.table.borrow_mut(), ShardId::ROOT);
        }
        assert!(self.machine.set(machine).is_ok(), "a root has one router");
        self.spawn(|table, cx| {
            table.flush(cx);
            Poll::Pending
        });
        self.refresh_routes();
        let weak = Rc::downgrade(self);
        let clock = Arc::clone(&self.env.clock);
        self.env.tasks.spawn(Box::pin(async move {
            loop {
                // The errors can be ignored: both watch channels stay open as long as the router
                // exists.
                let notified = async { drop(first(changes.changed(), reconnect.changed()).await) };
                first(notified, clock.sleep(RECHECK_INTERVAL)).await;
                let Some(shared) = weak.upgrade() else { return };
                shared.refresh_routes();
                shared.table.borrow_mut().schedule_backlogs();
            }
        }));
    }

    /// Spawns a task that calls `poll` on the client table. The task holds only a weak reference,
    /// so that it does not keep the root group's member and its data directory open.
    fn spawn(
        self: &Rc<Self>,
        poll: impl Fn(&mut ClientTable, &mut Context<'_>) -> Poll<()> + 'static,
    ) {
        let shared = Rc::downgrade(self);
        self.env.tasks.spawn(Box::pin(poll_fn(move |cx| {
            shared
                .upgrade()
                .map_or(Poll::Ready(()), |shared| poll(&mut shared.table.borrow_mut(), cx))
        })));
    }

    #[inline]
    pub(super) fn is_routing(&self) -> bool {
        self.machine.get().is_some()
    }

    /// Returns whether the node is still loading data and cannot route requests yet. Shard members
    /// that start after the router has become ready do not make the node report loading again.
    pub(super) fn is_loading(&self) -> bool {
        self.is_root_loading()
            || (!self.is_ready.get()
                && self.machine.get().is_some_and(|machine| machine.is_loading()))
    }

    /// Fails if the router cannot route commands with keys yet, because the node is still loading
    /// or has no shard map.
    #[inline]
    pub(super) fn check_ready(self: &Rc<Self>) -> Result<(), Error> {
        if self.is_ready.get() {
            return Ok(());
        }
        self.refresh_routes();
        match self.applied_layout.get() {
            _ if self.is_loading() => Err(Error::loading()),
            None => Err(Error::not_applied("this node has not received the shard map yet")),
            Some(_) => Ok(()),
        }
    }

    /// Updates the routing table and the upstreams to match the node's current shard layout and
    /// local members. This function is idempotent.
    pub(super) fn refresh_routes(self: &Rc<Self>) {
        let Some(machine) = self.machine.get() else { return };
        let Some(layout) = machine.layout() else { return };
        let table = &mut *self.table.borrow_mut();
        let now = self.env.clock.now();
        let count = layout.map.count() + u16::from(layout.split.is_some());
        let known = u16::try_from(table.routes.routes.len()).unwrap_or(u16::MAX);
        for shard in count + 1..=known {
            table.retire_upstream(ShardId(shard));
        }
        let route = || Route { lost_at: now, ..Route::default() };
        table.routes.routes.resize_with(count.max(known).into(), route);
        for shard in 1..=count {
            self.ensure_upstream(&**machine, table, ShardId(shard));
        }
        // If the new shard already serves requests, the split has taken effect, even if the root
        // group has not recorded that yet.
        let is_split = layout.split.as_ref().is_some_and(|split| {
            table.routes.upstream_for(split.child).is_some()
                || self.applied_layout.get() == Some((layout.version, true))
        });
        let latest = Some((layout.version, is_split));
        if self.applied_layout.replace(latest) != latest {
            let split = if is_split { layout.split.as_ref() } else { None };
            let new = match split.and_then(|split| layout.map.after(split)) {
                Some(map) => Layout::new(Arc::new(map), None),
                None => Layout::new(Arc::clone(&layout.map), layout.split.clone()),
            };
            self.shards.send_replace(new.map.count());
            table.set_layout(new);
        }
        let has_upstreams =
            table.routes.shards().all(|shard| table.routes.upstream_for(shard).is_some());
        if !self.is_root_loading() && (has_upstreams || !machine.is_loading()) {
            self.is_ready.set(true);
        }
    }

    /// Connects to the local member of `shard` if that member can serve requests. Otherwise starts
    /// a task that connects to a member on another node, unless the router already has such a
    /// connection.
    fn ensure_upstream(
        self: &Rc<Self>,
        machine: &dyn ShardAccess,
        table: &mut ClientTable,
        shard: ShardId,
    ) {
        let is_local = table.routes.current(shard).map(|upstream| upstream.is_local);
        let serves = machine.local(shard) == LocalMember::Serving;
        let now = self.env.clock.now();
        if is_local == Some(serves) {
            return;
        }
        let Some(route) = table.routes.route(shard) else { return };
        if serves
            && route.opened_at.is_none_or(|at| now.since(at) >= SETTLE_TIME || is_local.is_some())
        {
            return self.add_local_upstream(machine, table, shard);
        }
        if !route.is_connecting {
            route.is_connecting = true;
            self.env.tasks.spawn(Box::pin(connect(Rc::downgrade(self), shard)));
        }
        table.retire_upstream(shard);
    }

    fn add_local_upstream(
        self: &Rc<Self>,
        machine: &dyn ShardAccess,
        table: &mut ClientTable,
        shard: ShardId,
    ) {
        let exchange = Arc::new(RelayChannel::new(self.unread_bytes.clone()));
        machine.relay(shard, Arc::clone(&exchange));
        self.add_upstream(table, shard, exchange, true);
    }

    fn add_upstream(
        self: &Rc<Self>,
        table: &mut ClientTable,
        shard: ShardId,
        exchange: Arc<RelayChannel>,
        is_local: bool,
    ) {
        let upstream = table.add_upstream(shard, exchange, is_local);
        self.spawn(move |table, cx| table.receive(upstream, cx));
    }

    /// Returns whether `shard` is in the shard map or is being created by a split, but the router
    /// is not connected to it.
    fn needs_upstream(&self, shard: ShardId) -> bool {
        let routes = &self.table.borrow().routes;
        let is_child = routes.layout.split.as_ref().is_some_and(|split| split.child == shard);
        (is_child || shard.0 <= routes.layout.map.count()) && routes.upstream_for(shard).is_none()
    }

    /// Returns how long the router has needed an upstream to `shard`, and how long ago it last
    /// opened one.
    fn connection_ages(&self, shard: ShardId) -> (Duration, Duration) {
        let table = &mut *self.table.borrow_mut();
        let now = self.env.clock.now();
        table.routes.route(shard).map_or((Duration::MAX, Duration::MAX), |route| {
            let needed_at =
                route.parent_rejected_at.map_or(route.lost_at, |at| at.max(route.lost_at));
            (now.since(needed_at), route.opened_at.map_or(Duration::MAX, |at| now.since(at)))
        })
    }
}

/// Retries until the router is connected to `shard` or the shard leaves the layout.
async fn connect(weak: Weak<RouterState>, shard: ShardId) {
    while let Some(shared) = weak.upgrade()
        && let Some(machine) = shared.machine.get().cloned()
    {
        let local = machine.local(shard);
        if local == LocalMember::Serving {
            shared.refresh_routes();
        }
        if !shared.needs_upstream(shard) {
            let table = &mut *shared.table.borrow_mut();
            if let Some(route) = table.routes.route(shard) {
                assert!(route.is_connecting, "each shard has at most one connecting task");
                route.is_connecting = false;
            }
            return;
        }
        let (needed_for, since_opened) = shared.connection_ages(shard);
        let unread_bytes = shared.unread_bytes.clone();
        let mut reconnect = shared.table.borrow().routes.reconnect.subscribe();
        let mut backoff = shared.env.clock.sleep((needed_for / 4).clamp(BACKOFF_MIN, BACKOFF_MAX));
        drop(shared);
        if since_opened >= SETTLE_TIME && (local == LocalMember::None || needed_for >= SETTLE_TIME)
        {
            let outcome = machine.connect(shard, unread_bytes).await;
            let Some(shared) = weak.upgrade() else { return };
            match outcome {
                Ok(exchange) if shared.needs_upstream(shard) => {
                    shared.add_upstream(&mut shared.table.borrow_mut(), shard, exchange, false);
                    shared.refresh_routes();
                    continue;
                }
                Ok(exchange) => exchange.close(),
                Err(error) => {
                    if let Some(route) = shared.table.borrow_mut().routes.route(shard) {
                        route.failure = Some(error);
                    }
                }
            }
        }
        first(&mut backoff, async { drop(reconnect.changed().await) }).await;
    }
}
