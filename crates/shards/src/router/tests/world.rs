//! A router with made-up members on one thread. A seed chooses what happens next.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use quorate_api::shards::{ShardId, ShardMap, Slots, Split};
use quorate_api::versioned::first;
use quorate_api::{Answer, Error, Session};
use quorate_env::clock::Sleep;
use quorate_env::tasks::Task;
use quorate_env::{Clock, Env, Lane, Mono, Tasks};
use quorate_node::shards::Layout;
use tokio::sync::watch;

use super::members::{Cluster, Member};
use crate::router::exchange::Exchange;
use crate::router::relay::Relay;
use crate::router::session::RoutedSession;
use crate::router::shard_access::{Connecting, Local, ShardAccess};
use crate::router::shared::Shared;

/// Notes that it was woken.
struct Flag(AtomicBool);

impl Flag {
    fn raised() -> Arc<Self> {
        Arc::new(Self(true.into()))
    }

    fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Calls `poll` with this as its waker.
    fn poll<T>(self: &Arc<Self>, poll: impl FnOnce(&mut Context<'_>) -> T) -> T {
        self.0.store(false, Ordering::Relaxed);
        poll(&mut Context::from_waker(&Arc::clone(self).into()))
    }
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(super) struct Client {
    pub(super) session: RoutedSession,
    flag: Arc<Flag>,
}

impl Client {
    pub(super) fn is_woken(&self) -> bool {
        self.flag.is_raised()
    }

    /// The next answer. After it was pending once, it asks again only when it has been woken.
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

/// Time passes and tasks run only when the world says so.
struct Still;

impl Clock for Still {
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

impl Tasks for Still {
    fn spawn(&self, task: Task) {
        SPAWNED.with_borrow_mut(|all| all.push(task));
    }
    fn lane(&self, _: &str) -> Box<dyn Lane> {
        unreachable!("the router has no lanes")
    }
}

/// Where a shard is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum At {
    Nowhere,
    Here,
    Elsewhere,
}

/// A relay that was started.
pub(super) struct End {
    shard: ShardId,
    pub(super) exchange: Arc<Exchange>,
    retirement: watch::Sender<bool>,
    is_broken: watch::Sender<bool>,
}

/// The made-up machine.
pub(super) struct Machine {
    env: Env,
    cluster: Rc<Cluster>,
    layout: RefCell<Option<Arc<Layout>>>,
    /// That of the root comes first.
    places: RefCell<Vec<At>>,
    pub(super) is_loading: Cell<bool>,
    pub(super) ends: RefCell<Vec<End>>,
    pub(super) attempts: Cell<usize>,
    changes: watch::Sender<()>,
}

impl ShardAccess for Machine {
    fn layout(&self) -> Option<Arc<Layout>> {
        self.layout.borrow().clone()
    }
    fn is_loading(&self) -> bool {
        self.is_loading.get()
    }
    fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
    fn local(&self, shard: ShardId) -> Local {
        if self.place(shard) == At::Here { Local::Serves } else { Local::None }
    }
    fn relay(&self, shard: ShardId, exchange: Arc<Exchange>) {
        let ((retirement, retires), (is_broken, mut breaks)) =
            (watch::channel(false), watch::channel(false));
        let member = Box::new(Member(Rc::clone(&self.cluster), shard));
        let relay =
            Relay::new(self.env.clone(), member, Arc::clone(&exchange)).retires_with(retires);
        self.env.tasks.spawn(Box::pin(first(
            async move { drop(breaks.wait_for(|it| *it).await) },
            relay.run(),
        )));
        self.ends.borrow_mut().push(End { shard, exchange, retirement, is_broken });
    }
    fn connect(&self, shard: ShardId, untaken_bytes: Arc<AtomicUsize>) -> Connecting {
        self.attempts.set(self.attempts.get() + 1);
        let exchange =
            (self.place(shard) == At::Elsewhere).then(|| Arc::new(Exchange::new(untaken_bytes)));
        exchange.iter().for_each(|exchange| self.relay(shard, Arc::clone(exchange)));
        Box::pin(async {
            quorate_env::tasks::yield_now().await;
            exchange.ok_or_else(|| Error::not_applied("nobody answers"))
        })
    }
}

impl Machine {
    pub(super) fn place(&self, shard: ShardId) -> At {
        self.places.borrow().get(usize::from(shard.0)).copied().unwrap_or(At::Nowhere)
    }

    /// From now on `shard` is served `at` that place. Its members retire, unless it comes here.
    pub(super) fn put(&self, shard: ShardId, at: At) {
        let mut places = self.places.borrow_mut();
        let count = places.len().max(usize::from(shard.0) + 1);
        places.resize(count, At::Nowhere);
        places[usize::from(shard.0)] = at;
        for end in self.ends.borrow().iter().filter(|end| end.shard == shard && at != At::Here) {
            end.retirement.send_replace(true);
        }
        self.changes.send_replace(());
    }

    pub(super) fn break_upstreams(&self, shard: ShardId) {
        for end in self.ends.borrow().iter().filter(|end| end.shard == shard) {
            end.is_broken.send_replace(true);
        }
    }

    pub(super) fn relays(&self) -> usize {
        self.ends.borrow().iter().filter(|end| !end.retirement.is_closed()).count()
    }

    /// The root has this map and plan.
    pub(super) fn set_layout(&self, map: ShardMap, split: Option<Split>) {
        let version = self.layout().map_or(1, |layout| layout.version + 1);
        let layout = Layout { version, map: map.into(), split, ..Layout::default() };
        self.layout.replace(Some(layout.into()));
        self.changes.send_replace(());
    }
}

pub(super) struct World {
    pub(super) shared: Rc<Shared>,
    pub(super) cluster: Rc<Cluster>,
    pub(super) machine: Rc<Machine>,
    tasks: Vec<(Task, Arc<Flag>)>,
    chance: u64,
}

impl World {
    /// Without shards, the router starts with the first plan.
    pub(super) fn new(seed: u64, shards: u16) -> Self {
        let env =
            Env { clock: Arc::new(Still), tasks: Arc::new(Still), ..quorate_env::real::env() };
        drop((SPAWNED.take(), TIMERS.take()));
        let map = if shards == 0 { ShardMap::default() } else { ShardMap::even(shards) };
        let cluster = Rc::new(Cluster { map: map.clone().into(), ..Cluster::default() });
        let shared = Shared::new(&env, Rc::new(Member(Rc::clone(&cluster), ShardId::ROOT)));
        let (layout, is_loading, ends, attempts, changes) = Default::default();
        let (own, places) = (Rc::clone(&cluster), vec![At::Here; usize::from(shards) + 1].into());
        let machine = Rc::new(Machine {
            env,
            cluster: own,
            layout,
            places,
            is_loading,
            ends,
            attempts,
            changes,
        });
        let world = Self { shared, cluster, machine, tasks: Vec::new(), chance: seed };
        if shards > 0 {
            world.machine.set_layout(map, None);
            world.start();
        }
        world
    }

    pub(super) fn start(&self) {
        self.shared.start(Rc::<Machine>::clone(&self.machine));
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.chance = self.chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.chance >> 24) % bound
    }

    pub(super) fn pick(&mut self, count: usize) -> usize {
        self.below(count as u64).try_into().unwrap()
    }

    pub(super) fn open(&self) -> Client {
        Client { session: RoutedSession::open(&self.shared), flag: Flag::raised() }
    }

    /// The split that gives `slots` of `parent` to the next shard.
    pub(super) fn split_of(&self, parent: ShardId, slots: Slots) -> Split {
        let child = ShardId(self.cluster.map.borrow().count() + 1);
        Split { number: 1, parent, child, slots, machines: Vec::new() }
    }

    /// The root has the plan of `split`, and the router knows it.
    pub(super) fn plan(&self, split: &Split) {
        self.machine.set_layout(self.cluster.map.borrow().clone(), Some(split.clone()));
        if !self.shared.is_routing() {
            self.cluster.finish_all();
            self.start();
        }
        self.shared.follow_machine();
    }

    /// The root has no plan, and the true map.
    pub(super) fn end_plan(&self) {
        self.machine.set_layout(self.cluster.map.borrow().clone(), None);
    }

    pub(super) fn pass(&self, time: Duration) {
        NOW.set(self.shared.env.clock.now() + time);
        let due = TIMERS
            .with_borrow_mut(|all| Vec::from_iter(all.extract_if(.., |it| it.0 <= NOW.get())));
        due.into_iter().for_each(|(_, waker)| waker.wake());
    }

    /// Does all that happens within so many milliseconds.
    pub(super) fn run_for(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.settle();
            self.pass(Duration::from_millis(10));
        }
        self.settle();
    }

    /// Runs one task that was woken, or executes one request. False if there is nothing to do.
    pub(super) fn step(&mut self) -> bool {
        self.step_among(self.cluster.due())
    }

    /// As [`World::step`], but no request is executed.
    pub(super) fn run_task(&mut self) -> bool {
        self.step_among(0)
    }

    fn step_among(&mut self, due: usize) -> bool {
        self.tasks.extend(SPAWNED.take().into_iter().map(|task| (task, Flag::raised())));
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

    /// Goes on until there is nothing to do. False if there was nothing.
    pub(super) fn settle(&mut self) -> bool {
        std::iter::from_fn(|| self.step().then_some(())).count() > 0
    }

    /// All outstanding answers of `client`.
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
