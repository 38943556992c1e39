//! Runs this node's member of one shard: a [`Node`] on a dedicated thread.

mod tasks;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_api::Status;
use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_api::versioned::first;
use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_node::shards::{ShardReport, WriteLatencies};
use quorate_node::{Config, IdentityError, Node, StartError};
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use self::tasks::WorkerPool;
use self::tasks::{ShardTasks, StopSignal};

/// How often a shard member publishes its status to the root group's thread.
pub(crate) const REPORT_EVERY: Duration = Duration::from_millis(200);
/// How often a shard member publishes its status while loading its data. The interval is short
/// because the whole node waits for loading to finish.
const LOADING_REPORT_EVERY: Duration = Duration::from_millis(20);

type Job = Box<dyn FnOnce(Env, Node) -> Task + Send>;

/// A handle through which other threads access a local shard member. The member's thread exits when
/// the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Member {
    shard: ShardId,
    /// The queue of jobs for the member's thread. The queue is unbounded, so each caller must limit
    /// its own outstanding jobs.
    jobs: mpsc::UnboundedSender<Job>,
    state: watch::Receiver<State>,
    /// Set to true when the member stops accepting client requests in order to leave its shard.
    /// Each relay (a task that executes a router's requests on this member) holds a receiver.
    retirement: watch::Sender<bool>,
    stop: StopSignal,
}

/// The state that a shard member publishes to other threads.
#[derive(Debug, Default)]
struct State {
    report: Arc<ShardReport>,
    /// The member's latency histograms. They are not `Sync`, so sharing them requires the mutex.
    durations: Mutex<WriteLatencies>,
    /// True once the member's [`Node`] has been created and can run jobs.
    is_open: bool,
    /// The reason why the member stopped or could not start. `None` until then.
    exit_reason: Option<String>,
    /// True if the member stopped because it was removed from its shard's Raft group.
    was_removed: bool,
}

/// Publishes a shard member's state from the member's thread to the root group's thread.
#[derive(Clone)]
struct StatePublisher {
    state: watch::Sender<State>,
    /// Wakes the node's reconciler, which then reads the published state.
    wakeup: mpsc::Sender<()>,
}

impl Member {
    /// Starts the member's thread, which loads the shard's data. The member signals `wakeup` when
    /// it finishes loading, when its role or leader changes, and when it stops.
    pub(crate) fn start(
        env: &Env,
        shard: ShardId,
        config: Config,
        lanes: WorkerPool,
        wakeup: mpsc::Sender<()>,
    ) -> Self {
        let id = config.id.clone();
        let engine = config.cellar.kind().name();
        let status = Status { id, engine, role: Role::Waiting, loading: true, ..Status::default() };
        let report = Arc::new(ShardReport { status: Arc::new(status), ..ShardReport::default() });
        let (state_sender, state) = watch::channel(State { report, ..State::default() });
        let reporter = StatePublisher { state: state_sender, wakeup };
        let (jobs, job_receiver) = mpsc::unbounded_channel();
        let tasks = Arc::new(ShardTasks::new(Arc::clone(&env.tasks), lanes, shard));
        let stop = tasks.stop_signal();
        let thread_reporter = reporter.clone();
        let cancellable = stop.cancellable();
        let shard_env = Env { tasks: Arc::<ShardTasks>::clone(&tasks), ..env.clone() };
        let main = move || -> Task {
            let running = run_member(shard_env, config, job_receiver, thread_reporter);
            cancellable(tasks.with_log_context(Box::pin(running)))
        };
        if let Err(error) = env.tasks.spawn_thread(&format!("shard-{shard}"), Box::new(main)) {
            reporter.report_exit(format!("its thread can't be started: {error}"), false);
        }
        Self { shard, jobs, state, retirement: watch::Sender::new(false), stop }
    }

    /// Returns the ID of the shard that this member belongs to.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Calls `main` on the member's thread, and spawns the task that `main` returns. Calls run in
    /// submission order, and are queued until the member's [`Node`] has been created.
    pub fn spawn(&self, main: impl FnOnce(Env, Node) -> Task + Send + 'static) {
        // The send fails only if the member has stopped, which the reconciler detects separately.
        drop(self.jobs.send(Box::new(main)));
    }

    /// Runs `main` on the member's thread, like [`Member::spawn`], and returns the result. Returns
    /// `None` if the member has stopped.
    pub fn ask<T, F, M>(&self, main: M) -> impl Future<Output = Option<T>> + use<T, F, M>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        M: FnOnce(Node) -> F + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        self.spawn(move |_, node| {
            let work = main(node);
            // The send fails only if the caller no longer waits for the result.
            Box::pin(async move { drop(sender.send(work.await)) })
        });
        async { result.await.ok() }
    }

    /// Returns true if the member has joined its shard and has the shard's data. During a split, a
    /// learner that is still copying the parent shard does not qualify.
    pub fn serves(&self) -> bool {
        self.state.borrow().report.serves
    }

    /// Replies to the member's pending requests, and cancels all of its tasks. Returns once no task
    /// or job remains that could access the member's directory.
    pub(crate) async fn stop(&self) {
        if self.is_open() {
            self.ask(|node| async move { node.close() }).await;
        }
        self.stop.cancel_and_wait().await;
    }

    /// Returns true if the member stopped because it was removed from its shard's Raft group.
    pub(crate) fn was_removed(&self) -> bool {
        self.state.borrow().was_removed
    }

    /// Returns the status that the member published most recently.
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.state.borrow().report.status)
    }

    /// Permanently stops serving client requests. Tells the routers of all nodes to switch to
    /// another member of the shard, and to resubmit their blocked commands there. The future
    /// completes when each router has received its outstanding responses, or after a 30-second
    /// timeout.
    pub fn retire(&self) -> impl Future<Output = ()> + use<> {
        let retirement = self.retirement.clone();
        retirement.send_replace(true);
        async move { retirement.closed().await }
    }

    /// Returns true once [`Member::retire`] has been called.
    pub fn is_retiring(&self) -> bool {
        *self.retirement.borrow()
    }

    /// Returns a receiver that tells a task serving client requests when this member retires.
    /// [`Member::retire`] waits until all receivers have been dropped.
    pub(crate) fn retirement(&self) -> watch::Receiver<bool> {
        self.retirement.subscribe()
    }

    pub(crate) fn report(&self) -> Arc<ShardReport> {
        Arc::clone(&self.state.borrow().report)
    }

    /// Merges the member's most recently published latency histograms into `sum`.
    pub(crate) fn add_durations_to(&self, sum: &WriteLatencies) {
        sum.merge(&self.state.borrow().durations.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Returns true once the member can run jobs immediately. Loading can take minutes, so callers
    /// check this to keep jobs from accumulating in the queue.
    pub(crate) fn is_open(&self) -> bool {
        self.state.borrow().is_open
    }

    /// Returns the reason why the member stopped or could not start, if either has happened.
    pub(crate) fn exit_reason(&self) -> Option<String> {
        self.state.borrow().exit_reason.clone()
    }
}

impl StatePublisher {
    fn wake_reconciler(&self) {
        // A full channel means that a wakeup is already pending.
        self.wakeup.try_send(()).unwrap_or_default();
    }

    fn report_exit(&self, why: String, was_removed: bool) {
        self.state.send_modify(|state| {
            state.exit_reason = Some(why);
            state.was_removed = was_removed;
        });
        self.wake_reconciler();
    }

    async fn report_periodically(self, env: Env, node: Node) {
        let mut changes = node.topology_changes();
        loop {
            let report = Arc::new(node.shard_report());
            let summary = |ShardReport { status, serves, .. }: &ShardReport| {
                (status.loading, status.leader, status.role, *serves)
            };
            let now = summary(&report);
            let before = summary(&self.state.borrow().report);
            let pause = if report.status.loading { LOADING_REPORT_EVERY } else { REPORT_EVERY };
            let durations = Mutex::new(node.durations());
            self.state.send_modify(|state| {
                state.report = report;
                state.durations = durations;
                state.is_open = true;
            });
            if now != before {
                self.wake_reconciler();
            }
            // `changed` cannot fail, because `node` owns the sender and outlives this loop.
            first(env.clock.sleep(pause), async { drop(changes.changed().await) }).await;
        }
    }
}

/// The main task of a member's thread: starts the [`Node`], and then runs the submitted jobs.
async fn run_member(
    env: Env,
    config: Config,
    mut jobs: mpsc::UnboundedReceiver<Job>,
    reporter: StatePublisher,
) {
    let started = match config.shard_starter.clone() {
        Some(starter) => starter.start(&env, config).await,
        None => Node::start_async(&env, config).await,
    };
    let node = match started {
        Ok(node) => node,
        Err(error) => {
            let was_removed = matches!(error, StartError::Identity(IdentityError::Removed { .. }));
            return reporter.report_exit(error.to_string(), was_removed);
        }
    };
    // Order matters: the first job attaches `node` to the process's shared resources and passes it
    // the root group's state, which must happen before `node.run()` starts.
    if let Some(job) = jobs.recv().await {
        env.tasks.spawn(job(env.clone(), node.clone()));
    }
    let running = node.clone();
    let exit_reporter = reporter.clone();
    env.tasks.spawn(Box::pin(async move {
        let reason = running.run().await.0;
        exit_reporter.report_exit(reason, running.was_removed());
    }));
    env.tasks.spawn(Box::pin(reporter.report_periodically(env.clone(), node.clone())));
    while let Some(job) = jobs.recv().await {
        env.tasks.spawn(job(env.clone(), node.clone()));
    }
}
