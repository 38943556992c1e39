//! Prevents thousands of client connections from delaying the traffic between members.
//!
//! The executor runs ready tasks in the order in which they were woken. If ten thousand clients
//! disconnect at once, a Raft heartbeat could wait behind their tasks for longer than an election
//! timeout. Therefore, when the executor's run queue is long, `TaskThrottle` parks
//! connection tasks in a separate queue and wakes them in small batches. Other tasks run between
//! the batches.
//!
//! The executor does not expose the length of its run queue. To estimate the length, the throttle
//! periodically spawns a probe task, and counts how many connection tasks are polled before the
//! probe runs.
//!
//! A few hundred connections can cause the same delay if each receives a large request. While
//! client buffers use much memory, the throttle therefore also limits how long connection tasks may
//! run between two polls of the probe task. Connections whose recent polls were slow are parked
//! first.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use quorate_api::buffers::Pool;
use quorate_env::{Clock, Tasks};

/// After this many polls of connection tasks, the throttle spawns a probe task. The probe task's
/// wait in the executor's run queue reveals the queue's length.
const MEASURE_TURNS: usize = 128;
/// After this many polls of connection tasks, the throttle parks (suspends) further connection
/// tasks until its probe task has passed through the executor's run queue.
const FREE_TURNS: usize = MEASURE_TURNS + 256;
/// The maximum number of parked (suspended) connection tasks that the throttle wakes at once.
const BATCH: usize = 128;
/// A connection task that was parked because of `SLOW_BUDGET_US` or `TOTAL_BUDGET_US` counts as
/// this many tasks toward `BATCH`, so the throttle wakes fewer such tasks at once.
const SLOW_WEIGHT: usize = BATCH / 4;
/// The throttle times the polls of connection tasks only while client buffers use at least this
/// many bytes, because reading the clock is expensive.
const TIMED_POOL_BYTES: usize = 4 * 1024 * 1024;
/// A connection counts as slow if a recent poll of its task took at least this many microseconds.
const SLOW_TURN_US: u64 = 200;
/// Once connection tasks have run for this many microseconds in total, the throttle parks the tasks
/// of slow connections until other ready tasks have run.
const SLOW_BUDGET_US: u64 = 5_000;
/// Once connection tasks have run for this many microseconds in total, the throttle parks all
/// connection tasks until other ready tasks have run.
const TOTAL_BUDGET_US: u64 = 20_000;

/// Parks connection tasks while the executor is overloaded, and wakes them in small batches.
pub(crate) struct TaskThrottle {
    tasks: Arc<dyn Tasks>,
    clock: Arc<dyn Clock>,
    pool: Pool,
    /// The number of polls of connection tasks since `poll_release` last reset this count.
    turns: Cell<usize>,
    /// The measured time that connection tasks have run since the last call of `poll_release`.
    spent_us: Cell<u64>,
    is_measuring: Cell<bool>,
    /// The wakers of the parked connection tasks, oldest first, and at most one per task. Each
    /// number is how much the task counts toward `BATCH` when the task is woken.
    waiting: RefCell<VecDeque<(Waker, usize)>>,
    /// The sequence number of the oldest parked connection task. Tasks are numbered in the order in
    /// which they are parked, so all tasks with lower numbers have been woken.
    first_ticket: Cell<u64>,
}

impl TaskThrottle {
    pub(crate) fn new(tasks: Arc<dyn Tasks>, clock: Arc<dyn Clock>, pool: Pool) -> Rc<Self> {
        let (turns, spent_us, is_measuring, waiting, first_ticket) = Default::default();
        Rc::new(Self { tasks, clock, pool, turns, spent_us, is_measuring, waiting, first_ticket })
    }

    /// Polls a connection's `future`, parking it while the executor is overloaded. The future is
    /// borrowed, because moving it would double the size of the connection's task.
    pub(crate) fn pace<F: Future>(
        self: &Rc<Self>,
        mut future: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        let mut ticket = None;
        // The duration of this connection's longest recent poll, halved on each poll. The initial
        // value makes a new connection count as slow.
        let mut recent_us = SLOW_BUDGET_US;
        poll_fn(move |cx| {
            ticket = match ticket {
                None => self.admit(cx.waker(), recent_us),
                Some(held) => (held >= self.first_ticket.get()).then_some(held),
            };
            if ticket.is_some() {
                return Poll::Pending;
            }
            recent_us /= 2;
            if self.pool.used() < TIMED_POOL_BYTES {
                return future.as_mut().poll(cx);
            }
            let began = self.clock.now();
            let result = future.as_mut().poll(cx);
            let took = self.clock.now().since(began);
            let took_us = u32::try_from(took.as_micros()).unwrap_or(u32::MAX).into();
            recent_us = recent_us.max(took_us);
            self.spend(took_us);
            result
        })
    }

    /// Decides whether to poll a connection whose recent polls took `recent_us`. Returns `None` if
    /// the poll may proceed. Otherwise, parks the connection's task and returns the task's sequence
    /// number in the queue of parked tasks.
    #[inline]
    fn admit(self: &Rc<Self>, waker: &Waker, recent_us: u64) -> Option<u64> {
        let spent_us = self.spent_us.get();
        if spent_us >= SLOW_BUDGET_US && (recent_us >= SLOW_TURN_US || spent_us >= TOTAL_BUDGET_US)
        {
            return Some(self.park(waker, SLOW_WEIGHT));
        }
        let turns = self.turns.get();
        if turns == FREE_TURNS {
            return Some(self.park(waker, 1));
        }
        self.turns.set(turns + 1);
        if turns == MEASURE_TURNS {
            self.measure();
        }
        None
    }

    fn spend(self: &Rc<Self>, us: u64) {
        self.spent_us.update(|spent_us| spent_us + us);
        if self.spent_us.get() >= SLOW_BUDGET_US {
            self.measure();
        }
    }

    fn park(&self, waker: &Waker, weight: usize) -> u64 {
        let mut waiting = self.waiting.borrow_mut();
        let ticket = self.first_ticket.get() + waiting.len() as u64;
        waiting.push_back((waker.clone(), weight));
        ticket
    }

    /// Spawns the probe task, unless it is already running. The probe task waits behind all ready
    /// tasks, and then wakes the parked connection tasks.
    fn measure(self: &Rc<Self>) {
        if !self.is_measuring.replace(true) {
            let throttle = Rc::clone(self);
            self.tasks.spawn(Box::pin(poll_fn(move |cx| throttle.poll_release(cx))));
        }
    }

    /// Runs one step of the probe task: wakes one batch of parked connection tasks. Returns `Ready`
    /// when no task is parked any more.
    fn poll_release(&self, cx: &Context<'_>) -> Poll<()> {
        self.spent_us.set(0);
        let mut waiting = self.waiting.borrow_mut();
        let mut batch = 0;
        while batch < BATCH
            && let Some((waker, weight)) = waiting.pop_front()
        {
            batch += weight;
            self.first_ticket.update(|ticket| ticket + 1);
            waker.wake();
        }
        if waiting.is_empty() {
            self.turns.set(0);
            self.is_measuring.set(false);
            return Poll::Ready(());
        }
        // Below `FREE_TURNS` polls, connections were parked only because of the time limits. Reset
        // the poll count, so that fast connections keep running.
        if self.turns.get() < FREE_TURNS {
            self.turns.set(0);
        }
        self.tasks.wake_later(cx.waker());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
    use std::time::Duration;

    use quorate_env::Mono;
    use quorate_env::clock::Sleep;
    use quorate_env::real::{Executor, env};
    use quorate_env::tasks::yield_now;
    use tokio::sync::oneshot;

    use super::*;

    /// Runs `clients` paced tasks of `turns` polls each, and one unpaced task. Returns the most
    /// paced polls between two polls of the unpaced task, and how often a task was parked.
    fn run(clients: usize, turns: usize) -> (usize, u64) {
        Executor::new().unwrap().run(async {
            let tasks = env().tasks;
            let throttle = TaskThrottle::new(Arc::clone(&tasks), env().clock, Pool::default());
            let done = Rc::new(Cell::new(0));
            for _ in 0..clients {
                let (throttle, done) = (Rc::clone(&throttle), Rc::clone(&done));
                let work = async move {
                    for _ in 0..turns {
                        done.set(done.get() + 1);
                        yield_now().await;
                    }
                };
                tasks.spawn(Box::pin(async move { throttle.pace(pin!(work)).await }));
            }
            let (result, longest) = oneshot::channel();
            tasks.spawn(Box::pin(async move {
                let (mut seen, mut longest) = (0, 0);
                while seen < clients * turns {
                    (seen, longest) = (done.get(), longest.max(done.get() - seen));
                    yield_now().await;
                }
                result.send(longest).unwrap();
            }));
            (longest.await.unwrap(), throttle.first_ticket.get())
        })
    }

    #[test]
    fn a_peer_connection_never_waits_behind_thousands_of_clients() {
        let (longest, _) = run(10_000, 3);
        assert!(longest <= 2 * FREE_TURNS, "{longest}");
    }

    /// A clock that only the test advances, in milliseconds.
    #[derive(Default)]
    struct ManualClock(AtomicU64);

    impl Clock for ManualClock {
        fn now(&self) -> Mono {
            Mono(Duration::from_millis(self.wall_ms()))
        }
        fn wall_ms(&self) -> u64 {
            self.0.load(Relaxed)
        }
        fn sleep_until(&self, _: Mono) -> Sleep {
            Box::pin(std::future::pending())
        }
    }

    #[test]
    fn a_light_client_never_waits_behind_hundreds_of_large_requests() {
        const CLIENTS: u64 = 200;
        const TURN_MS: u64 = 2;
        let longest_ms = Executor::new().unwrap().run(async {
            let (tasks, pool) = (env().tasks, Pool::default());
            let clock = Arc::new(ManualClock::default());
            let throttle = TaskThrottle::new(
                Arc::clone(&tasks),
                Arc::<ManualClock>::clone(&clock),
                pool.clone(),
            );
            let _requests = pool.account().charge(TIMED_POOL_BYTES);
            let (result, longest_ms) = oneshot::channel();
            let (light_pacer, spawner) = (Rc::clone(&throttle), Arc::clone(&tasks));
            let light = async move {
                for _ in 0..10 {
                    yield_now().await;
                }
                for _ in 0..CLIENTS {
                    let (throttle, clock) = (Rc::clone(&throttle), Arc::clone(&clock));
                    let work = async move { clock.0.fetch_add(TURN_MS, Relaxed) };
                    spawner.spawn(Box::pin(async move {
                        throttle.pace(pin!(work)).await;
                    }));
                }
                let (mut seen, mut longest) = (0, 0);
                while seen < CLIENTS * TURN_MS {
                    yield_now().await;
                    longest = longest.max(clock.wall_ms() - seen);
                    seen = clock.wall_ms();
                }
                result.send(longest).unwrap();
            };
            tasks.spawn(Box::pin(async move { light_pacer.pace(pin!(light)).await }));
            longest_ms.await.unwrap()
        });
        assert!(longest_ms <= TOTAL_BUDGET_US / 1000, "{longest_ms} ms");
    }

    #[test]
    fn a_few_busy_clients_never_wait() {
        assert_eq!(run(200, 50), (200, 0));
    }
}
