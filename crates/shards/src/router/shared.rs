//! What all sessions of a router have in common, and the tasks that keep a way to every shard.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::Error;
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_env::Env;
use tokio::sync::watch;

use super::client_table::ClientTable;
use super::exchange::Exchange;
use super::group::Group;
use super::layout::Layout;
use super::routes::{Route, Routes};
use super::shard_access::{Local, ShardAccess};
use super::shared_state::SharedStateSync;

/// How often held requests are looked at, which may have waited too long.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The pause between attempts to connect is a quarter of the time since a way is needed, within
/// these limits.
const PAUSE_MIN: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A shard gets no new way sooner after its last one, which may end at once each time. A local
/// member that starts has as long before a link takes its place.
const SETTLE_TIME: Duration = Duration::from_millis(50);

pub(super) struct Shared {
    pub(super) env: Env,
    pub(super) root: Rc<dyn Group>,
    pub(super) table: RefCell<ClientTable>,
    pub(super) copies: SharedStateSync,
    /// How many shards the map has by which it routes.
    pub(super) shards: watch::Sender<u16>,
    machine: OnceCell<Rc<dyn ShardAccess>>,
    /// The version of the root's layout that it follows, and whether its split has taken effect.
    followed: Cell<Option<(u64, bool)>>,
    /// It has once had a way to every shard, or its members have loaded their data.
    has_served: Cell<bool>,
    untaken_bytes: Arc<AtomicUsize>,
}

impl Shared {
    pub(super) fn new(env: &Env, root: Rc<dyn Group>) -> Rc<Self> {
        let table = RefCell::new(ClientTable::new(Routes::new(env, Rc::clone(&root))));
        let (copies, shards, machine, followed, has_served, untaken_bytes) = Default::default();
        let env = env.clone();
        Rc::new(Self {
            env,
            root,
            table,
            copies,
            shards,
            machine,
            followed,
            has_served,
            untaken_bytes,
        })
    }

    /// From now on, all sessions are routed.
    pub(super) fn start(self: &Rc<Self>, machine: Rc<dyn ShardAccess>) {
        let (mut changes, mut need) =
            (machine.changes(), self.table.borrow().routes.need.subscribe());
        assert!(self.machine.set(machine).is_ok(), "a root has one router");
        self.spawn(|table, cx| {
            table.send(cx);
            Poll::Pending
        });
        self.follow_machine();
        let (weak, clock) = (Rc::downgrade(self), Arc::clone(&self.env.clock));
        self.env.tasks.spawn(Box::pin(async move {
            loop {
                // Both senders last as long as the router.
                let news = async { drop(first(changes.changed(), need.changed()).await) };
                first(news, clock.sleep(RECHECK_INTERVAL)).await;
                let Some(shared) = weak.upgrade() else { return };
                shared.follow_machine();
                shared.table.borrow_mut().recheck_held_requests();
            }
        }));
    }

    /// Starts a task on the links. It does not keep the root, and so its directory, open.
    fn spawn(
        self: &Rc<Self>,
        poll: impl Fn(&mut ClientTable, &mut Context<'_>) -> Poll<()> + 'static,
    ) {
        let shared = Rc::downgrade(self);
        self.env.tasks.spawn(Box::pin(poll_fn(move |cx| {
            shared.upgrade().map_or(Poll::Ready(()), |it| poll(&mut it.table.borrow_mut(), cx))
        })));
    }

    #[inline]
    pub(super) fn is_routing(&self) -> bool {
        self.machine.get().is_some()
    }

    /// True after a start, until it can route. Members that start later don't change that.
    pub(super) fn is_loading(&self) -> bool {
        self.root.is_loading()
            || (!self.has_served.get() && self.machine.get().is_some_and(|it| it.is_loading()))
    }

    /// Why it can't route keys yet.
    #[inline]
    pub(super) fn check(self: &Rc<Self>) -> Result<(), Error> {
        if self.has_served.get() {
            return Ok(());
        }
        self.follow_machine();
        match self.followed.get() {
            _ if self.is_loading() => Err(Error::loading()),
            None => Err(Error::not_applied("this machine has no map of shards yet")),
            Some(_) => Ok(()),
        }
    }

    /// Brings the ways and the map in line with the machine. Every step may be repeated.
    pub(super) fn follow_machine(self: &Rc<Self>) {
        let Some(machine) = self.machine.get() else { return };
        let Some(layout) = machine.layout() else { return };
        let (table, now) = (&mut *self.table.borrow_mut(), self.env.clock.now());
        let count = layout.map.count() + u16::from(layout.split.is_some());
        let known = u16::try_from(table.routes.routes.len()).unwrap_or(u16::MAX);
        (count + 1..=known).for_each(|shard| table.retire_upstream(ShardId(shard)));
        let route = || Route { lost_at: now, ..Route::default() };
        table.routes.routes.resize_with(count.max(known).into(), route);
        (1..=count).for_each(|shard| self.ensure_upstream(&**machine, table, ShardId(shard)));
        // A child that serves proves that the split has taken effect. The root may learn it later.
        let is_split = layout.split.as_ref().is_some_and(|split| {
            table.routes.upstream_for(split.child).is_some()
                || self.followed.get() == Some((layout.version, true))
        });
        if self.followed.replace(Some((layout.version, is_split)))
            != Some((layout.version, is_split))
        {
            let split = layout.split.as_ref().filter(|_| is_split);
            let new = match split.and_then(|split| layout.map.after(split)) {
                Some(map) => Layout::new(Arc::new(map), None),
                None => Layout::new(Arc::clone(&layout.map), layout.split.clone()),
            };
            self.shards.send_replace(new.map.count());
            table.set_layout(new);
        }
        let has_upstreams =
            table.routes.shards().all(|shard| table.routes.upstream_for(shard).is_some());
        if !self.root.is_loading() && (has_upstreams || !machine.is_loading()) {
            self.has_served.set(true);
        }
    }

    /// Prefers the local member of `shard`, and otherwise looks for one elsewhere.
    fn ensure_upstream(
        self: &Rc<Self>,
        machine: &dyn ShardAccess,
        table: &mut ClientTable,
        shard: ShardId,
    ) {
        let is_local = table.routes.current(shard).map(|upstream| upstream.is_local);
        let (serves, now) = (machine.local(shard) == Local::Serves, self.env.clock.now());
        if is_local == Some(serves) {
            return;
        }
        let Some(route) = table.routes.route(shard) else { return };
        if serves
            && route.opened_at.is_none_or(|at| now.since(at) >= SETTLE_TIME || is_local.is_some())
        {
            let exchange = Arc::new(Exchange::new(Arc::clone(&self.untaken_bytes)));
            machine.relay(shard, Arc::clone(&exchange));
            return self.add_upstream(table, shard, exchange, true);
        }
        if !std::mem::replace(&mut route.is_connecting, true) {
            self.env.tasks.spawn(Box::pin(connect(Rc::downgrade(self), shard)));
        }
        table.retire_upstream(shard);
    }

    fn add_upstream(
        self: &Rc<Self>,
        table: &mut ClientTable,
        shard: ShardId,
        exchange: Arc<Exchange>,
        is_local: bool,
    ) {
        let upstream = table.add_upstream(shard, exchange, is_local);
        self.spawn(move |table, cx| table.receive(upstream, cx));
    }

    /// True if `shard` is in the layout, and has no way.
    fn needs_upstream(&self, shard: ShardId) -> bool {
        let routes = &self.table.borrow().routes;
        let is_child = routes.layout.split.as_ref().is_some_and(|split| split.child == shard);
        (is_child || shard.0 <= routes.layout.map.count()) && routes.upstream_for(shard).is_none()
    }

    /// How long `shard` has needed a way, and how long ago it got its last one.
    fn times(&self, shard: ShardId) -> (Duration, Duration) {
        let (table, now) = (&mut *self.table.borrow_mut(), self.env.clock.now());
        table.routes.route(shard).map_or((Duration::MAX, Duration::MAX), |route| {
            let needed_at = route.urged_at.map_or(route.lost_at, |at| at.max(route.lost_at));
            (now.since(needed_at), route.opened_at.map_or(Duration::MAX, |at| now.since(at)))
        })
    }
}

/// Tries to reach `shard` until it has a way, or is no longer in the layout.
async fn connect(weak: Weak<Shared>, shard: ShardId) {
    while let Some(shared) = weak.upgrade()
        && let Some(machine) = shared.machine.get().cloned()
    {
        let local = machine.local(shard);
        if local == Local::Serves {
            shared.follow_machine();
        }
        if !shared.needs_upstream(shard) {
            let table = &mut *shared.table.borrow_mut();
            return table.routes.route(shard).into_iter().for_each(|it| it.is_connecting = false);
        }
        let ((needed, opened), untaken_bytes) =
            (shared.times(shard), Arc::clone(&shared.untaken_bytes));
        let mut need = shared.table.borrow().routes.need.subscribe();
        let mut pause = shared.env.clock.sleep((needed / 4).clamp(PAUSE_MIN, PAUSE_MAX));
        drop(shared);
        if opened >= SETTLE_TIME && (local == Local::None || needed >= SETTLE_TIME) {
            let outcome = machine.connect(shard, untaken_bytes).await;
            let Some(shared) = weak.upgrade() else { return };
            match outcome {
                Ok(exchange) if shared.needs_upstream(shard) => {
                    shared.add_upstream(&mut shared.table.borrow_mut(), shard, exchange, false);
                    shared.follow_machine();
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
        first(&mut pause, async { drop(need.changed().await) }).await;
    }
}
