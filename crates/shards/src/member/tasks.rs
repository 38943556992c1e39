//! The tasks and lanes of a shard's member. Their log lines name the shard. A lane gets its thread
//! with its first job, and many shards share a few threads of each kind (`docs/decisions/0073`).

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;

use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_env::tasks::{Job, Task};
use quorate_env::{Lane, Tasks, Usage};
use tokio::sync::watch;
use tracing::{Instrument as _, Span};

/// How many lanes called `name` all shards have together.
///
/// Invariant: a job on a shared lane waits for no client, and for no job that has not begun.
fn lanes_max(name: &str) -> u16 {
    match name {
        // Writes wait for the log, a backup waits for its reader, and a start soon ends.
        "log" | "log-files" | "backup" | "start" => u16::MAX,
        // One job may take all memory that is free.
        "long-reads" | "staging" => 1,
        // One job may take a hundred megabytes.
        "scripts" | "script-reads" | "long-entries" => 4,
        _ => 8,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Normal,
    Background,
    Gathering,
}

type OpenLane = Mutex<Box<dyn Lane>>;
/// A lane's name and kind, and which one of those it is.
type Place = (String, Kind, u16);

/// The lanes of all shards of a process.
#[derive(Clone, Default)]
pub(crate) struct SharedLanes(Arc<Mutex<BTreeMap<Place, Weak<OpenLane>>>>);

#[derive(Clone)]
pub(super) struct ShardTasks {
    machine: Arc<dyn Tasks>,
    lanes: SharedLanes,
    shard: ShardId,
    span: Span,
    stop: Stop,
}

/// Ends all tasks of a member. Each task and each job has a receiver for as long as it exists.
#[derive(Clone, Debug, Default)]
pub(super) struct Stop(watch::Sender<bool>);

impl Stop {
    /// Resolves when the tasks are dropped, and the jobs are done.
    pub(super) async fn all(&self) {
        self.0.send_replace(true);
        self.0.closed().await;
    }

    /// Makes a task end with the member. It counts from now on, although it is made later.
    pub(super) fn limit(&self) -> impl FnOnce(Task) -> Task + Send + use<> {
        let mut stop = self.0.subscribe();
        move |task| {
            Box::pin(async move {
                first(async { drop(stop.wait_for(|stop| *stop).await) }, task).await;
            })
        }
    }

    fn count(&self, job: Job) -> impl FnOnce() + Send + use<> {
        let running = self.0.subscribe();
        move || {
            job();
            drop(running);
        }
    }
}

struct LateLane {
    tasks: ShardTasks,
    place: Place,
    lane: OnceCell<Arc<OpenLane>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ShardTasks {
    pub(super) fn new(machine: Arc<dyn Tasks>, lanes: SharedLanes, shard: ShardId) -> Self {
        // At the level of errors, so that the lines of every level have it.
        let span = tracing::error_span!(parent: None, "shard", shard = shard.0);
        Self { machine, lanes, shard, span, stop: Stop::default() }
    }

    pub(super) fn stop(&self) -> Stop {
        self.stop.clone()
    }

    pub(super) fn span(&self) -> Span {
        self.span.clone()
    }

    /// A shard always gets the same lane, which keeps its jobs in order.
    fn late(&self, name: &str, kind: Kind) -> Box<dyn Lane> {
        let place = (name.to_owned(), kind, self.shard.0 % lanes_max(name));
        Box::new(LateLane { tasks: self.clone(), place, lane: OnceCell::new() })
    }

    fn open(&self, place: &Place) -> Arc<OpenLane> {
        let mut lanes = lock(&self.lanes.0);
        lanes.get(place).and_then(Weak::upgrade).unwrap_or_else(|| {
            let (name, kind, _) = place;
            let lane = Arc::new(Mutex::new(match kind {
                Kind::Normal => self.machine.lane(name),
                Kind::Background => self.machine.background_lane(name),
                Kind::Gathering => self.machine.gathering_lane(name),
            }));
            lanes.insert(place.clone(), Arc::downgrade(&lane));
            lane
        })
    }
}

impl Tasks for ShardTasks {
    fn spawn(&self, task: Task) {
        self.machine.spawn(Box::pin(self.stop.limit()(task).instrument(self.span())));
    }

    fn spawn_thread(&self, name: &str, main: Box<dyn FnOnce() -> Task + Send>) -> io::Result<()> {
        self.machine.spawn_thread(name, main)
    }

    fn wake_later(&self, waker: &Waker) {
        self.machine.wake_later(waker);
    }

    fn lane(&self, name: &str) -> Box<dyn Lane> {
        self.late(name, Kind::Normal)
    }

    fn background_lane(&self, name: &str) -> Box<dyn Lane> {
        self.late(name, Kind::Background)
    }

    fn gathering_lane(&self, name: &str) -> Box<dyn Lane> {
        self.late(name, Kind::Gathering)
    }

    fn usage(&self) -> Option<Usage> {
        self.machine.usage()
    }
}

impl LateLane {
    fn lane(&self) -> MutexGuard<'_, Box<dyn Lane>> {
        lock(self.lane.get_or_init(|| self.tasks.open(&self.place)))
    }
}

impl Lane for LateLane {
    fn submit(&self, job: Job) {
        let (span, job) = (self.tasks.span(), self.tasks.stop.count(job));
        self.lane().submit(Box::new(move || span.in_scope(job)));
    }

    fn run_here(&self, job: Job) {
        self.lane().run_here(Box::new(self.tasks.stop.count(job)));
    }
}
