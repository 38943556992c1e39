//! A test harness that runs a router and fake members on one thread. A seeded random number
//! generator chooses which task or request runs next.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use quorate_api::buffers::Account;
use quorate_api::shards::{ShardId, ShardMap, Slots, Split};
use quorate_api::versioned::first;
use quorate_api::{Answer, Error, Session};
use quorate_env::clock::Sleep;
use quorate_env::tasks::Task;
use quorate_env::{Clock, Env, Lane, Mono, Tasks};
use quorate_node::shards::Layout;
use tokio::sync::watch;

use super::members::{Cluster, Member};
use crate::router::exchange::RelayChannel;
use crate::router::relay::Relay;
use crate::router::returns::PopRequeuer;
use crate::router::session::RoutedSession;
use crate::router::shard_access::{ConnectFuture, LocalMember, ShardAccess};
use crate::router::shared::RouterState;

/// A waker that sets a flag when it is woken.
struct WakeFlag(AtomicBool);

impl WakeFlag {
    fn raised() -> Arc<Self> {
        Arc::new(Self(true.into()))
    }

    fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Clears the flag, and calls `poll` with a context whose waker sets the flag again.
    fn poll<T>(self: &Arc<Self>, poll: impl FnOnce(&mut Context<'_>) -> T) -> T {
        self.0.store(false, Ordering::Relaxed);
        poll(&mut Context::from_waker(&Arc::clone(self).into()))
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(super) struct Client {
    pub(super) session: RoutedSession,
    flag: Arc<WakeFlag>,
}

impl Client {
    pub(super) fn is_woken(&self) -> bool {
        self.flag.is_raised()
    }

    /// Polls for the next response. After a `Pending` result, the session is polled again only once
    /// it has woken the client, so that tests detect lost wake-ups.
    pub(super) fn poll(&mut self) -> Poll<Answer> {
        if !self.is_woken() {
            return Poll::Pending;
        }
        let answer = self.flag.poll(|cx| self.session.poll_answer(cx));
        self.flag.0.fetch_or(answer.is_ready(), Ordering::Relaxed);
        answer
    }
}

thread_local! {
    static SPAWNED: RefCell<Vec<Task>> = RefCell::default();
    static NOW: Cell<Mono> = Cell::default();
    static TIMERS: RefCell<Vec<(Mono, Waker)>> = RefCell::default();
}

/// A fake clock and task spawner. Time advances and tasks run only when the test asks for it.
struct ManualRuntime;

impl Clock for ManualRuntime {
    fn now(&self) -> Mono {
        NOW.get()
    }
    fn wall_ms(&self) -> u64 {
        0
    }
    fn sleep_until(&self, until: Mono) -> Sleep {
        let mut is_set = false;
        Box::pin(poll_fn(move |cx| {
            if NOW.get() >= until {
                return Poll::Ready(());
            }
            if !std::mem::replace(&mut is_set, true) {
                TIMERS.with_borrow_mut(|all| all.push((until, cx.waker().clone())));
            }
            Poll::Pending
        }))
    }
}

impl Tasks for ManualRuntime {
    fn spawn(&self, task: Task) {
        SPAWNED.with_borrow_mut(|all| all.push(task));
    }
    fn lane(&self, _: &str) -> Box<dyn Lane> {
        unreachable!("the router has no lanes")
    }
}

/// Whether a shard is unavailable, served on the router's node, or served on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Location {
    Unavailable,
    Local,
    Remote,
}

/// A handle with which a test inspects, retires or disconnects a relay task.
pub(super) struct RelayHandle {
    shard: ShardId,
    pub(super) exchange: Arc<RelayChannel>,
    retirement: watch::Sender<bool>,
    is_broken: watch::Sender<bool>,
}

/// A fake node, whose shard layout and shard locations the test controls.
pub(super) struct FakeNode {
    env: Env,
    cluster: Rc<Cluster>,
    layout: RefCell<Option<Arc<Layout>>>,
    /// The location of each group, indexed by shard ID. Index 0 is the root group.
    locations: RefCell<Vec<Location>>,
    pub(super) is_loading: Cell<bool>,
    pub(super) relay_handles: RefCell<Vec<RelayHandle>>,
    pub(super) attempts: Cell<usize>,
    changes: watch::Sender<()>,
}

impl ShardAccess for FakeNode {
    fn layout(&self) -> Option<Arc<Layout>> {
        self.layout.borrow().clone()
    }
    fn is_loading(&self) -> bool {
        self.is_loading.get()
    }
    fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
    fn local(&self, shard: ShardId) -> LocalMember {
        if self.location(shard) == Location::Local {
            LocalMember::Serving
        } else {
            LocalMember::None
        }
    }
    fn relay(&self, shard: ShardId, exchange: Arc<RelayChannel>) {
        let (retirement, retires) = watch::channel(false);
        let (is_broken, mut breaks) = watch::channel(false);
        let member = Box::new(Member(Rc::clone(&self.cluster), shard));
        let relay =
            Relay::new(self.env.clone(), member, Arc::clone(&exchange), PopRequeuer::default())
                .with_retirement(retires);
        self.env.tasks.spawn(Box::pin(first(
            async move { drop(breaks.wait_for(|it| *it).await) },
            relay.run(),
        )));
        self.relay_handles.borrow_mut().push(RelayHandle {
            shard,
            exchange,
            retirement,
            is_broken,
        });
    }
    fn connect(&self, shard: ShardId, unread_bytes: Account) -> ConnectFuture {
        self.attempts.set(self.attempts.get() + 1);
        let exchange = (self.location(shard) == Location::Remote)
            .then(|| Arc::new(RelayChannel::new(unread_bytes)));
        if let Some(exchange) = &exchange {
            self.relay(shard, Arc::clone(exchange));
        }
        Box::pin(async {
            quorate_env::tasks::yield_now().await;
            exchange.ok_or_else(|| Error::not_applied("nobody answers"))
        })
    }
}

impl FakeNode {
    pub(super) fn location(&self, shard: ShardId) -> Location {
        self.locations.borrow().get(usize::from(shard.0)).copied().unwrap_or(Location::Unavailable)
    }

    /// Moves `shard` to `location`. The shard's existing relays are retired, unless the shard moves
    /// to the router's node.
    pub(super) fn put(&self, shard: ShardId, location: Location) {
        let mut locations = self.locations.borrow_mut();
        let count = locations.len().max(usize::from(shard.0) + 1);
        locations.resize(count, Location::Unavailable);
        locations[usize::from(shard.0)] = location;
        for relay in self
            .relay_handles
            .borrow()
            .iter()
            .filter(|relay| relay.shard == shard && location != Location::Local)
        {
            relay.retirement.send_replace(true);
        }
        self.changes.send_replace(());
    }

    pub(super) fn break_upstreams(&self, shard: ShardId) {
        for relay in self.relay_handles.borrow().iter().filter(|relay| relay.shard == shard) {
            relay.is_broken.send_replace(true);
        }
    }

    pub(super) fn relays(&self) -> usize {
        self.relay_handles.borrow().iter().filter(|relay| !relay.retirement.is_closed()).count()
    }

    /// Publishes a new layout with the given shard map and planned split, as the root group would.
    pub(super) fn set_layout(&self, map: ShardMap, split: Option<Split>) {
        let version = self.layout().map_or(1, |layout| layout.version + 1);
        let layout = Layout { version, map: map.into(), split, ..Layout::default() };
        self.layout.replace(Some(layout.into()));
        self.changes.send_replace(());
    }
}

pub(super) struct Fixture {
    pub(super) shared: Rc<RouterState>,
    pub(super) cluster: Rc<Cluster>,
    pub(super) machine: Rc<FakeNode>,
    tasks: Vec<(Task, Arc<WakeFlag>)>,
    random: u64,
}

impl Fixture {
    /// Creates a cluster with `shards` shards. If `shards` is 0, the router starts only when the
    /// first split is planned.
    pub(super) fn new(seed: u64, shards: u16) -> Self {
        let env = Env {
            clock: Arc::new(ManualRuntime),
            tasks: Arc::new(ManualRuntime),
            ..quorate_env::real::env()
        };
        drop((SPAWNED.take(), TIMERS.take()));
        let map = if shards == 0 { ShardMap::default() } else { ShardMap::even(shards) };
        let cluster = Rc::new(Cluster { map: map.clone().into(), ..Cluster::default() });
        let shared = RouterState::new(&env, Rc::new(Member(Rc::clone(&cluster), ShardId::ROOT)));
        let machine = Rc::new(FakeNode {
            env,
            cluster: Rc::clone(&cluster),
            layout: RefCell::default(),
            locations: RefCell::new(vec![Location::Local; usize::from(shards) + 1]),
            is_loading: Cell::new(false),
            relay_handles: RefCell::default(),
            attempts: Cell::new(0),
            changes: watch::Sender::new(()),
        });
        let world = Self { shared, cluster, machine, tasks: Vec::new(), random: seed };
        if shards > 0 {
            world.machine.set_layout(map, None);
            world.start();
        }
        world
    }

    pub(super) fn start(&self) {
        self.shared.start(Rc::<FakeNode>::clone(&self.machine));
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 24) % bound
    }

    pub(super) fn pick(&mut self, count: usize) -> usize {
        self.below(count as u64).try_into().unwrap()
    }

    pub(super) fn open(&self) -> Client {
        Client { session: RoutedSession::open(&self.shared), flag: WakeFlag::raised() }
    }

    /// Builds a split that moves `slots` from `parent` to a new shard with the next unused ID.
    pub(super) fn split_of(&self, parent: ShardId, slots: Slots) -> Split {
        Split { number: self.next_version(), ..self.cluster.map.borrow().plan_slots(parent, slots) }
    }

    /// Returns the version of the next layout, which is also the number of a split planned in it.
    pub(super) fn next_version(&self) -> u64 {
        self.machine.layout().map_or(1, |layout| layout.version + 1)
    }

    /// Publishes `split` as planned, and makes the router apply that layout. Starts the router if
    /// necessary.
    pub(super) fn plan(&self, split: &Split) {
        self.machine.set_layout(self.cluster.map.borrow().clone(), Some(split.clone()));
        if !self.shared.is_routing() {
            self.cluster.finish_all();
            self.start();
        }
        self.shared.refresh_routes();
    }

    /// Publishes a layout with the actual slot ownership and no planned split, as the root group
    /// does when a split completes or is aborted.
    pub(super) fn end_plan(&self) {
        self.machine.set_layout(self.cluster.map.borrow().clone(), None);
    }

    pub(super) fn advance(&self, time: Duration) {
        NOW.set(self.shared.env.clock.now() + time);
        let due = TIMERS
            .with_borrow_mut(|all| Vec::from_iter(all.extract_if(.., |it| it.0 <= NOW.get())));
        due.into_iter().for_each(|(_, waker)| waker.wake());
    }

    /// Advances the clock by `ms` milliseconds in steps of 10 ms, and runs all ready work after
    /// each step.
    pub(super) fn run_for(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.settle();
            self.advance(Duration::from_millis(10));
        }
        self.settle();
    }

    /// Polls one woken task or executes one request, chosen at random. Returns false if nothing is
    /// ready.
    pub(super) fn step(&mut self) -> bool {
        self.step_among(self.cluster.due())
    }

    /// Polls one woken task, but executes no request on the fake members. Returns false if no task
    /// is woken.
    pub(super) fn run_task(&mut self) -> bool {
        self.step_among(0)
    }

    fn step_among(&mut self, due: usize) -> bool {
        self.tasks.extend(SPAWNED.take().into_iter().map(|task| (task, WakeFlag::raised())));
        let woken =
            Vec::from_iter((0..self.tasks.len()).filter(|at| self.tasks[*at].1.is_raised()));
        if woken.is_empty() && due == 0 {
            return false;
        }
        let chosen = self.pick(woken.len() + due);
        if let Some(&at) = woken.get(chosen) {
            let (task, flag) = &mut self.tasks[at];
            if flag.poll(|cx| task.as_mut().poll(cx)).is_ready() {
                drop(self.tasks.remove(at));
            }
        } else {
            self.cluster.execute_next(chosen - woken.len());
        }
        true
    }

    /// Runs tasks and requests until none is ready. Returns whether anything ran.
    pub(super) fn settle(&mut self) -> bool {
        std::iter::from_fn(|| self.step().then_some(())).count() > 0
    }

    /// Runs the cluster until all outstanding requests of `client` are answered, and returns the
    /// responses.
    pub(super) fn answers(&mut self, client: &mut Client) -> Vec<Answer> {
        let mut answers = Vec::new();
        while client.session.outstanding() > 0 {
            match client.poll() {
                Poll::Ready(answer) => answers.push(answer),
                Poll::Pending => assert!(self.settle() || client.is_woken(), "an answer is lost"),
            }
        }
        answers
    }
}
