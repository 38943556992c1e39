//! Stores and polls the simulated tasks, and uses the seed to choose which ready task runs next.

use std::any::Any;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use quorate_env::tasks::Task;

use super::host::{HostId, Incarnation};
use super::lock::lock;
use super::rng::Random;

/// The woken tasks of each host. They are sorted, because the seed does not determine the wake
/// order: tokio's `watch` wakes its receivers in random order.
#[derive(Default)]
pub(crate) struct ReadyQueues {
    hosts: BTreeMap<HostId, Vec<u64>>,
}

impl ReadyQueues {
    /// Takes one of the ready tasks of hosts that are not paused. The seed chooses it, because the
    /// real runtime does not guarantee an order either.
    fn pick(&mut self, runs: impl Fn(HostId) -> bool, random: &mut Random) -> Option<u64> {
        let running = || self.hosts.iter().filter(|(host, _)| runs(**host));
        let count: usize = running().map(|(_, tasks)| tasks.len()).sum();
        let mut index = if count > 1 { random.index(count) } else { 0 };
        let mut host = None;
        for (id, tasks) in running() {
            if index < tasks.len() {
                host = Some(*id);
                break;
            }
            index -= tasks.len();
        }
        let Entry::Occupied(mut tasks) = self.hosts.entry(host?) else { return None };
        let task = tasks.get_mut().remove(index);
        // Remove empty entries, or the cost of each step would grow with the number of hosts.
        if tasks.get().is_empty() {
            tasks.remove();
        }
        Some(task)
    }

    fn add(&mut self, host: HostId, task: u64) {
        let tasks = self.hosts.entry(host).or_default();
        tasks.insert(tasks.partition_point(|other| *other < task), task);
    }
}

struct TaskWaker {
    ready: Arc<Mutex<ReadyQueues>>,
    host: HostId,
    task: u64,
    queued: AtomicBool,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::Relaxed) {
            lock(&self.ready).add(self.host, self.task);
        }
    }
}

struct TaskSlot {
    life: Arc<Incarnation>,
    /// Whether this is the main task, whose end terminates the process.
    main: bool,
    task: Task,
    mark: Arc<TaskWaker>,
    waker: Waker,
}

/// The result of a poll.
pub(crate) enum PollResult {
    /// The task is pending.
    Waits,
    /// The task has ended.
    Done { life: Arc<Incarnation>, main: bool },
    /// The task has panicked.
    Panicked { life: Arc<Incarnation>, message: String },
}

/// The tasks of all hosts.
pub(crate) struct Executor {
    ready: Arc<Mutex<ReadyQueues>>,
    random: Random,
    next: u64,
    slots: BTreeMap<u64, TaskSlot>,
}

impl Executor {
    pub(crate) fn new(seed: u64, ready: Arc<Mutex<ReadyQueues>>) -> Self {
        Self { ready, random: Random::new(seed, "executor"), next: 0, slots: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, life: Arc<Incarnation>, task: Task, main: bool) {
        self.next += 1;
        let mark = Arc::new(TaskWaker {
            ready: Arc::clone(&self.ready),
            host: life.host,
            task: self.next,
            queued: AtomicBool::new(false),
        });
        mark.wake_by_ref();
        let waker = Waker::from(Arc::clone(&mark));
        self.slots.insert(self.next, TaskSlot { life, main, task, mark, waker });
    }

    /// A ready task of a host for which `runs` is true.
    pub(crate) fn pick(&mut self, runs: impl Fn(HostId) -> bool) -> Option<(u64, HostId)> {
        loop {
            let task = lock(&self.ready).pick(&runs, &mut self.random)?;
            // A waker may live longer than its task.
            if let Some(slot) = self.slots.get(&task) {
                return Some((task, slot.life.host));
            }
        }
    }

    pub(crate) fn poll(&mut self, task: u64) -> PollResult {
        let Some(slot) = self.slots.get_mut(&task) else { return PollResult::Waits };
        slot.mark.queued.store(false, Ordering::Relaxed);
        let mut cx = Context::from_waker(&slot.waker);
        let polled = catch_unwind(AssertUnwindSafe(|| slot.task.as_mut().poll(&mut cx)));
        let (life, main) = (Arc::clone(&slot.life), slot.main);
        match polled {
            Ok(Poll::Pending) => PollResult::Waits,
            Ok(Poll::Ready(())) => {
                drop(self.slots.remove(&task));
                PollResult::Done { life, main }
            }
            Err(payload) => PollResult::Panicked { life, message: panic_message(&*payload) },
        }
    }

    /// Removes all tasks of a process. The caller must drop them.
    pub(crate) fn take(&mut self, host: HostId) -> Vec<Task> {
        lock(&self.ready).hosts.remove(&host);
        let numbers: Vec<u64> =
            self.slots.iter().filter(|(_, slot)| slot.life.host == host).map(|(n, _)| *n).collect();
        numbers.iter().filter_map(|n| self.slots.remove(n)).map(|slot| slot.task).collect()
    }
}

/// The message of a panic.
pub(crate) fn panic_message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| payload.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_order_does_not_depend_on_wake_order() {
        let run = |woken: [u64; 5]| {
            let (mut ready, mut random) = (ReadyQueues::default(), Random::new(7, "executor"));
            woken.into_iter().for_each(|task| ready.add(HostId(1), task));
            woken.map(|_| ready.pick(|_| true, &mut random).unwrap())
        };
        assert_eq!(run([1, 2, 3, 4, 5]), run([4, 1, 5, 3, 2]));
    }
}
