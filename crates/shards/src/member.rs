//! The member of one shard on this machine: a node on a thread of its own.

mod tasks;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_api::Status;
use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_api::versioned::first;
use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_node::shards::{Durations, ShardReport};
use quorate_node::{Config, IdentityError, Node, StartError};
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use self::tasks::SharedLanes;
use self::tasks::{ShardTasks, Stop};

/// How often a member reports to its machine.
pub(crate) const REPORT_EVERY: Duration = Duration::from_millis(200);
/// The same while it loads its data, because the whole machine waits for that.
const LOADING_REPORT_EVERY: Duration = Duration::from_millis(20);

type Job = Box<dyn FnOnce(Env, Node) -> Task + Send>;

/// The member of a shard, as other threads see it. Its thread ends with the last clone.
#[derive(Clone, Debug)]
pub struct Member {
    shard: ShardId,
    /// Each caller limits what it has waiting here.
    jobs: mpsc::UnboundedSender<Job>,
    state: watch::Receiver<State>,
    /// True once it retires. Each of its relays has a receiver.
    retirement: watch::Sender<bool>,
    stop: Stop,
}

/// What a member has told its machine.
#[derive(Debug, Default)]
struct State {
    report: Arc<ShardReport>,
    /// Histograms can't be shared between threads without the lock.
    durations: Mutex<Durations>,
    /// Its node exists, and takes jobs.
    is_open: bool,
    /// Why it had to stop, or could not start.
    end: Option<String>,
    /// It has ended because its shard has removed it.
    was_removed: bool,
}

/// A member's way to its machine.
#[derive(Clone)]
struct Reporter {
    state: watch::Sender<State>,
    /// Wakes the machine.
    news: mpsc::Sender<()>,
}

impl Member {
    /// Starts the thread, which loads the data. The member sends on `news` when it has done so,
    /// when its leader changes, and when it ends.
    pub(crate) fn start(
        env: &Env,
        shard: ShardId,
        config: Config,
        lanes: SharedLanes,
        news: mpsc::Sender<()>,
    ) -> Self {
        let (id, engine) = (config.id.clone(), config.cellar.kind().name());
        let status = Status { id, engine, role: Role::Waiting, loading: true, ..Status::default() };
        let report = Arc::new(ShardReport { status: Arc::new(status), ..ShardReport::default() });
        let (told, state) = watch::channel(State { report, ..State::default() });
        let (reporter, (jobs, waiting)) =
            (Reporter { state: told, news }, mpsc::unbounded_channel());
        let tasks = Arc::new(ShardTasks::new(Arc::clone(&env.tasks), lanes, shard));
        let (span, stop, theirs) = (tasks.span(), tasks.stop(), reporter.clone());
        let limit = stop.limit();
        let own = Env { tasks, ..env.clone() };
        let main = move || -> Task {
            let living = live(own, config, waiting, theirs);
            limit(Box::pin(tracing::Instrument::instrument(living, span)))
        };
        if let Err(error) = env.tasks.spawn_thread(&format!("shard-{shard}"), Box::new(main)) {
            reporter.end(format!("its thread can't be started: {error}"), false);
        }
        Self { shard, jobs, state, retirement: watch::Sender::new(false), stop }
    }

    /// Its shard.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Runs the task that `main` makes on the member's thread. Calls of `main` keep their order,
    /// and wait until the node exists.
    pub fn spawn(&self, main: impl FnOnce(Env, Node) -> Task + Send + 'static) {
        // The machine hears of a member that has ended by itself.
        drop(self.jobs.send(Box::new(main)));
    }

    /// As [`Member::spawn`], and returns the result; `None` if the member has ended.
    pub fn ask<T, F, M>(&self, main: M) -> impl Future<Output = Option<T>> + use<T, F, M>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        M: FnOnce(Node) -> F + Send + 'static,
    {
        let (asker, answer) = oneshot::channel();
        self.spawn(move |_, node| {
            let work = main(node);
            // The caller may have gone.
            Box::pin(async move { drop(asker.send(work.await)) })
        });
        async { answer.await.ok() }
    }

    /// True if it is a member of its own shard, and has a state.
    pub fn serves(&self) -> bool {
        self.state.borrow().report.serves
    }

    /// Answers the requests that wait, and ends all its tasks. Resolves when nothing of it is left
    /// that could touch its directory.
    pub(crate) async fn stop(&self) {
        if self.is_open() {
            self.ask(|node| async move { node.close() }).await;
        }
        self.stop.all().await;
    }

    /// True if it has ended because its shard has removed it.
    pub(crate) fn was_removed(&self) -> bool {
        self.state.borrow().was_removed
    }

    /// Its status at its last report.
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.state.borrow().report.status)
    }

    /// Tells all routers, also those of other machines, to leave this member, and to take their
    /// blocked commands along. Resolves when they have all their answers, or have not left within
    /// half a minute. It serves no router again.
    pub fn retire(&self) -> impl Future<Output = ()> + use<> {
        let retirement = self.retirement.clone();
        retirement.send_replace(true);
        async move { retirement.closed().await }
    }

    /// True after [`Member::retire`].
    pub fn is_retiring(&self) -> bool {
        *self.retirement.borrow()
    }

    /// For a relay. [`Member::retire`] waits until it is dropped.
    pub(crate) fn retirement(&self) -> watch::Receiver<bool> {
        self.retirement.subscribe()
    }

    pub(crate) fn report(&self) -> Arc<ShardReport> {
        Arc::clone(&self.state.borrow().report)
    }

    /// Adds its durations at its last report to `sum`.
    pub(crate) fn add_durations_to(&self, sum: &Durations) {
        sum.merge(&self.state.borrow().durations.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// True when jobs run at once. Loading may take minutes, and they would pile up.
    pub(crate) fn is_open(&self) -> bool {
        self.state.borrow().is_open
    }

    /// Why it had to stop, or could not start.
    pub(crate) fn end(&self) -> Option<String> {
        self.state.borrow().end.clone()
    }
}

impl Reporter {
    fn wake_machine(&self) {
        // If the channel is full, the machine is about to look anyway.
        self.news.try_send(()).unwrap_or_default();
    }

    fn end(&self, why: String, was_removed: bool) {
        self.state.send_modify(|state| (state.end, state.was_removed) = (Some(why), was_removed));
        self.wake_machine();
    }

    async fn report_for_ever(self, env: Env, node: Node) {
        let mut changes = node.topology_changes();
        loop {
            let report = Arc::new(node.shard_report());
            let overview = |ShardReport { status, serves, .. }: &ShardReport| {
                (status.loading, status.leader, status.role, *serves)
            };
            let (now, before) = (overview(&report), overview(&self.state.borrow().report));
            let pause = if report.status.loading { LOADING_REPORT_EVERY } else { REPORT_EVERY };
            let durations = Mutex::new(node.durations());
            self.state.send_modify(|state| {
                (state.report, state.durations, state.is_open) = (report, durations, true);
            });
            if now != before {
                self.wake_machine();
            }
            // The node, which has the sender, outlives this task.
            first(env.clock.sleep(pause), async { drop(changes.changed().await) }).await;
        }
    }
}

async fn live(
    env: Env,
    config: Config,
    mut jobs: mpsc::UnboundedReceiver<Job>,
    reporter: Reporter,
) {
    let started = match config.shard_starter.clone() {
        Some(starter) => starter.start(&env, config).await,
        None => Node::start_async(&env, config).await,
    };
    let node = match started {
        Ok(node) => node,
        Err(error) => {
            let was_removed = matches!(error, StartError::Identity(IdentityError::Removed { .. }));
            return reporter.end(error.to_string(), was_removed);
        }
    };
    // Order matters: the first job tells the node about its machine, before it runs.
    if let Some(job) = jobs.recv().await {
        env.tasks.spawn(job(env.clone(), node.clone()));
    }
    let (running, of_end) = (node.clone(), reporter.clone());
    env.tasks
        .spawn(Box::pin(async move { of_end.end(running.run().await.0, running.was_removed()) }));
    env.tasks.spawn(Box::pin(reporter.report_for_ever(env.clone(), node.clone())));
    while let Some(job) = jobs.recv().await {
        env.tasks.spawn(job(env.clone(), node.clone()));
    }
}
