//! Prevents thousands of client connections from delaying the traffic between members.
//!
//! The executor runs ready tasks in the order in which they were woken. If ten thousand clients
//! disconnect at once, a Raft heartbeat could wait behind their tasks for longer than an election
//! timeout. Therefore, when the executor's run queue is long, the pacer parks connection tasks in a
//! separate queue and wakes them in small batches. Other tasks run between the batches.
//!
//! The executor does not expose the length of its run queue. To estimate the length, the pacer
//! periodically spawns a probe task, and counts how many connection tasks are polled before the
//! probe runs.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use quorate_env::Tasks;

/// After this many turns the queue is measured.
const MEASURE_TURNS: usize = 128;
/// After this many, connections wait until the measuring task has run.
const FREE_TURNS: usize = MEASURE_TURNS + 256;
/// This many waiting connections are woken at a time.
const BATCH: usize = 128;

pub(crate) struct Pacer {
    tasks: Arc<dyn Tasks>,
    /// Turns since the last measuring task has ended.
    turns: Cell<usize>,
    /// At most one waker for each connection.
    waiting: RefCell<VecDeque<Waker>>,
    /// The ticket of the first one that waits. Lower tickets have been woken.
    first_ticket: Cell<u64>,
}

impl Pacer {
    pub(crate) fn new(tasks: Arc<dyn Tasks>) -> Rc<Self> {
        let (turns, waiting, first_ticket) = Default::default();
        Rc::new(Self { tasks, turns, waiting, first_ticket })
    }

    /// Runs `future`, which serves clients. It is borrowed, because a copy would double the memory
    /// of a connection's task.
    pub(crate) fn pace<F: Future>(
        self: &Rc<Self>,
        mut future: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        let mut ticket = None;
        poll_fn(move |cx| {
            ticket = match ticket {
                None => self.admit(cx.waker()),
                Some(held) => (held >= self.first_ticket.get()).then_some(held),
            };
            if ticket.is_some() { Poll::Pending } else { future.as_mut().poll(cx) }
        })
    }

    /// Counts a turn. Returns a ticket if it has to wait.
    #[inline]
    fn admit(self: &Rc<Self>, waker: &Waker) -> Option<u64> {
        let turns = self.turns.get();
        if turns == FREE_TURNS {
            let mut waiting = self.waiting.borrow_mut();
            let ticket = self.first_ticket.get() + waiting.len() as u64;
            waiting.push_back(waker.clone());
            return Some(ticket);
        }
        self.turns.set(turns + 1);
        if turns == MEASURE_TURNS {
            let pacer = Rc::clone(self);
            self.tasks.spawn(Box::pin(poll_fn(move |cx| pacer.poll_release(cx))));
        }
        None
    }

    /// The measuring task. It wakes one batch in each of its turns, and ends when nobody waits.
    fn poll_release(&self, cx: &Context<'_>) -> Poll<()> {
        let mut waiting = self.waiting.borrow_mut();
        let count = waiting.len().min(BATCH);
        self.first_ticket.set(self.first_ticket.get() + count as u64);
        waiting.drain(..count).for_each(Waker::wake);
        if waiting.is_empty() {
            self.turns.set(0);
            return Poll::Ready(());
        }
        self.tasks.wake_later(cx.waker());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use quorate_env::real::{Executor, env};
    use quorate_env::tasks::yield_now;
    use tokio::sync::oneshot;

    use super::*;

    /// Runs `clients` tasks of `turns` turns each, beside one that is not paced. Returns the most
    /// turns between two of that task, and how many turns had to wait.
    fn run(clients: usize, turns: usize) -> (usize, u64) {
        Executor::new().unwrap().run(async {
            let tasks = env().tasks;
            let (pacer, done) = (Pacer::new(Arc::clone(&tasks)), Rc::new(Cell::new(0)));
            for _ in 0..clients {
                let (pacer, done) = (Rc::clone(&pacer), Rc::clone(&done));
                let work = async move {
                    for _ in 0..turns {
                        done.set(done.get() + 1);
                        yield_now().await;
                    }
                };
                tasks.spawn(Box::pin(async move { pacer.pace(pin!(work)).await }));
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
            (longest.await.unwrap(), pacer.first_ticket.get())
        })
    }

    #[test]
    fn a_link_never_waits_behind_thousands_of_clients() {
        let (longest, _) = run(10_000, 3);
        assert!(longest <= 2 * FREE_TURNS, "{longest}");
    }

    #[test]
    fn a_few_busy_clients_never_wait() {
        assert_eq!(run(200, 50), (200, 0));
    }
}
