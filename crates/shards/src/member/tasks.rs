//! The tasks and lanes of a shard's member. Their log lines name the shard, and a lane gets its
//! thread with its first job: most lanes of most members never have one.

use std::cell::OnceCell;
use std::io;
use std::sync::Arc;
use std::task::Waker;

use quorate_api::shards::ShardId;
use quorate_env::tasks::{Job, Task};
use quorate_env::{Lane, Tasks, Usage};
use tracing::{Instrument as _, Span};

pub(super) struct ShardTasks {
    machine: Arc<dyn Tasks>,
    span: Span,
}

type Open = fn(&dyn Tasks, &str) -> Box<dyn Lane>;

struct LateLane {
    machine: Arc<dyn Tasks>,
    span: Span,
    name: String,
    open: Open,
    lane: OnceCell<Box<dyn Lane>>,
}

impl ShardTasks {
    pub(super) fn new(machine: Arc<dyn Tasks>, shard: ShardId) -> Self {
        // At the level of errors, so that the lines of every level have it.
        Self { machine, span: tracing::error_span!(parent: None, "shard", shard = shard.0) }
    }

    pub(super) fn span(&self) -> Span {
        self.span.clone()
    }

    fn late(&self, name: &str, open: Open) -> Box<dyn Lane> {
        let (machine, span, name) = (Arc::clone(&self.machine), self.span(), name.to_owned());
        Box::new(LateLane { machine, span, name, open, lane: OnceCell::new() })
    }
}

impl Tasks for ShardTasks {
    fn spawn(&self, task: Task) {
        self.machine.spawn(Box::pin(task.instrument(self.span())));
    }

    fn spawn_thread(&self, name: &str, main: Box<dyn FnOnce() -> Task + Send>) -> io::Result<()> {
        self.machine.spawn_thread(name, main)
    }

    fn wake_later(&self, waker: &Waker) {
        self.machine.wake_later(waker);
    }

    fn lane(&self, name: &str) -> Box<dyn Lane> {
        self.late(name, |tasks, name| tasks.lane(name))
    }

    fn background_lane(&self, name: &str) -> Box<dyn Lane> {
        self.late(name, |tasks, name| tasks.background_lane(name))
    }

    fn gathering_lane(&self, name: &str) -> Box<dyn Lane> {
        self.late(name, |tasks, name| tasks.gathering_lane(name))
    }

    fn usage(&self) -> Option<Usage> {
        self.machine.usage()
    }
}

impl LateLane {
    fn lane(&self) -> &dyn Lane {
        &**self.lane.get_or_init(|| (self.open)(&*self.machine, &self.name))
    }
}

impl Lane for LateLane {
    fn submit(&self, job: Job) {
        let span = self.span.clone();
        self.lane().submit(Box::new(move || span.in_scope(job)));
    }

    fn run_here(&self, job: Job) {
        self.lane().run_here(job);
    }
}
