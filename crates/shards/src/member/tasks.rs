//! Provides a shard member with tasks and worker threads ([`Lane`]) whose log lines include the
//! shard ID. A worker thread starts when it receives its first job, and all shards of a node share
//! a few threads for each purpose (`docs/design/memory.md`).
//!
//! A general thread pool would reorder a shard's jobs, and each thread would need a Lua VM for
//! every shard. With fixed assignments, a long job can delay another shard that uses the same
//! thread.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::Waker;
use std::thread::{self, ThreadId};

use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_env::tasks::{Job, Task};
use quorate_env::{Lane, Tasks, Usage};
use tokio::sync::watch;
use tracing::{Instrument as _, Span};

/// Returns the maximum number of worker threads called `name` that all shards of a node share.
///
/// Invariant: a job on a shared worker thread never waits for a client, or for a job that has not
/// started yet.
fn lanes_max(name: &str) -> u16 {
    match name {
        // These threads are not shared between shards: log jobs delay client writes, a backup job
        // waits for the backup's reader, and a startup thread is short-lived.
        "log" | "log-files" | "backup" | "start" => u16::MAX,
        // Run one of these jobs at a time, because a single job may use all free memory.
        "long-reads" | "long-searches" | "staging" => 1,
        // Run only a few of these jobs at a time, because each may use 100 MB of memory.
        "scripts" | "script-reads" | "searches" | "long-entries" => 4,
        _ => 8,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WorkerKind {
    Normal,
    Background,
    Gathering,
}

type SharedWorker = Mutex<Box<dyn Lane>>;
/// Identifies a shared worker thread by its name, its kind, and its index among the threads with
/// that name and kind.
type WorkerKey = (String, WorkerKind, u16);

/// The pool of worker threads that all shards of a node share.
#[derive(Clone, Default)]
pub(crate) struct WorkerPool(Arc<Mutex<BTreeMap<WorkerKey, Weak<SharedWorker>>>>);

/// Wraps the process's [`Tasks`] for one shard member, adding log context and cancellation.
#[derive(Clone)]
pub(super) struct ShardTasks {
    inner: Arc<dyn Tasks>,
    lanes: WorkerPool,
    shard: ShardId,
    span: Span,
    /// The thread that started the member. An environment without threads runs the member there.
    parent_thread: ThreadId,
    /// The member's dedicated thread, on which `span` is always entered.
    own_thread: Arc<OnceLock<ThreadId>>,
    stop: StopSignal,
}

/// Cancels all tasks of a shard member. Every task and worker job holds a receiver while it exists,
/// so the channel closes when the last one has finished.
#[derive(Clone, Debug, Default)]
pub(super) struct StopSignal(watch::Sender<bool>);

impl StopSignal {
    /// Cancels the member's tasks, and waits until they are dropped and all worker jobs are done.
    pub(super) async fn cancel_and_wait(&self) {
        self.0.send_replace(true);
        self.0.closed().await;
    }

    /// Returns a wrapper that cancels a task when the member stops. Stopping also waits for the
    /// wrapper itself, which covers a task that has not been created yet.
    pub(super) fn cancellable(&self) -> impl FnOnce(Task) -> Task + Send + use<> {
        let mut stop = self.0.subscribe();
        move |task| {
            Box::pin(async move {
                first(async { drop(stop.wait_for(|stop| *stop).await) }, task).await;
            })
        }
    }

    /// Wraps `job` so that stopping the member waits for the job to finish.
    fn track(&self, job: Job) -> impl FnOnce() + Send + use<> {
        let running = self.0.subscribe();
        move || {
            job();
            drop(running);
        }
    }
}

/// A handle that acquires its shared worker thread when the first job is submitted.
struct LazyWorker {
    tasks: ShardTasks,
    key: WorkerKey,
    lane: OnceCell<Arc<SharedWorker>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ShardTasks {
    pub(super) fn new(inner: Arc<dyn Tasks>, lanes: WorkerPool, shard: ShardId) -> Self {
        // The span has the error level, so that log lines include the shard ID at every log level.
        let span = tracing::error_span!(parent: None, "shard", shard = shard.0);
        Self {
            inner,
            lanes,
            shard,
            span,
            parent_thread: thread::current().id(),
            own_thread: Arc::default(),
            stop: StopSignal::default(),
        }
    }

    /// Adds the log context to the member's first task. A dedicated thread enters the span only
    /// once, because entering the span for every poll takes a lock that all shards share.
    pub(super) fn with_log_context(&self, main: Task) -> Task {
        let span = self.span();
        let current = thread::current().id();
        if current == self.parent_thread {
            return Box::pin(main.instrument(span));
        }
        self.own_thread.get_or_init(|| current);
        Box::pin(async move {
            let _entered = span.entered();
            main.await;
        })
    }

    pub(super) fn stop_signal(&self) -> StopSignal {
        self.stop.clone()
    }

    fn span(&self) -> Span {
        self.span.clone()
    }

    /// Returns a handle to a shared worker thread called `name`. A shard is always assigned the
    /// same thread, so the shard's jobs run in submission order.
    fn lazy_lane(&self, name: &str, kind: WorkerKind) -> Box<dyn Lane> {
        let key = (name.to_owned(), kind, self.shard.0 % lanes_max(name));
        Box::new(LazyWorker { tasks: self.clone(), key, lane: OnceCell::new() })
    }

    fn open(&self, key: &WorkerKey) -> Arc<SharedWorker> {
        let mut lanes = lock(&self.lanes.0);
        lanes.get(key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let (name, kind, _) = key;
            let lane = Arc::new(Mutex::new(match kind {
                WorkerKind::Normal => self.inner.lane(name),
                WorkerKind::Background => self.inner.background_lane(name),
                WorkerKind::Gathering => self.inner.gathering_lane(name),
            }));
            lanes.insert(key.clone(), Arc::downgrade(&lane));
            lane
        })
    }
}

impl Tasks for ShardTasks {
    fn spawn(&self, task: Task) {
        let task = self.stop.cancellable()(task);
        if self.own_thread.get() == Some(&thread::current().id()) {
            self.inner.spawn(task);
        } else {
            self.inner.spawn(Box::pin(task.instrument(self.span())));
        }
    }

    fn spawn_thread(&self, name: &str, main: Box<dyn FnOnce() -> Task + Send>) -> io::Result<()> {
        self.inner.spawn_thread(name, main)
    }

    fn wake_later(&self, waker: &Waker) {
        self.inner.wake_later(waker);
    }

    fn lane(&self, name: &str) -> Box<dyn Lane> {
        self.lazy_lane(name, WorkerKind::Normal)
    }

    fn background_lane(&self, name: &str) -> Box<dyn Lane> {
        self.lazy_lane(name, WorkerKind::Background)
    }

    fn gathering_lane(&self, name: &str) -> Box<dyn Lane> {
        self.lazy_lane(name, WorkerKind::Gathering)
    }

    fn usage(&self) -> Option<Usage> {
        self.inner.usage()
    }
}

impl LazyWorker {
    fn lane(&self) -> MutexGuard<'_, Box<dyn Lane>> {
        lock(self.lane.get_or_init(|| self.tasks.open(&self.key)))
    }
}

impl Lane for LazyWorker {
    fn submit(&self, job: Job) {
        let span = self.tasks.span();
        let job = self.tasks.stop.track(job);
        self.lane().submit(Box::new(move || span.in_scope(job)));
    }

    fn run_here(&self, job: Job) {
        self.lane().run_here(Box::new(self.tasks.stop.track(job)));
    }
}
