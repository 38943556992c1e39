//! Holds the state that an import's threads share: the progress, the lag of each source shard, and
//! the channel on which a thread reports that the import has ended.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use quorate_client::halt::{Outcome, StepError};
use quorate_client::progress::{self, Progress, Unit, say};
use quorate_client::redis::connection::Endpoint;

use super::record::Position;
use super::report::Report;

/// How long a server may be unreachable, or without a leader, before the import gives up.
pub(crate) const OUTAGE_MAX: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often the progress is logged when there is no terminal.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// The limit on arrival times kept for measuring the lag: at most one per second, for a day.
const ARRIVALS_MAX: usize = 24 * 3600;

/// The stage in which keys are compared. Its progress is shown even while the source is followed.
pub(crate) const COMPARED: &str = "compared";

/// Locks `mutex` and ignores poisoning, because a panic in any thread ends the import anyway.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The attempts during one outage.
#[derive(Debug, Default)]
pub(crate) struct OutageRetry {
    since: Option<Instant>,
}

impl OutageRetry {
    /// Sleeps briefly if `halt` is a transient failure that should be retried. Otherwise returns
    /// it.
    pub(crate) fn after(&mut self, halt: StepError) -> Outcome<()> {
        let StepError::Broken(why) = halt else { return Err(halt) };
        let since = *self.since.get_or_insert_with(|| {
            say(&format!("{why}; retrying"));
            Instant::now()
        });
        if since.elapsed() > OUTAGE_MAX {
            return Err(StepError::Failed(format!(
                "{why} (gave up after retrying for {OUTAGE_MAX:?})"
            )));
        }
        std::thread::sleep(RETRY_PAUSE);
        Ok(())
    }

    /// Repeats `attempt` while it fails with a transient error.
    pub(crate) fn run<T>(mut attempt: impl FnMut() -> Outcome<T>) -> Outcome<T> {
        let mut retries = Self::default();
        loop {
            match attempt() {
                Ok(done) => return Ok(done),
                Err(halt) => retries.after(halt)?,
            }
        }
    }
}

/// A part of the source that is read as one ordered stream: a file, a server, or a shard of a Redis
/// Cluster.
#[derive(Debug, Default)]
pub(crate) struct SourceShard {
    /// The shard's name in the import record.
    pub(crate) name: String,
    /// The replication ID or server run ID to which the shard's positions refer.
    pub(crate) id: Mutex<String>,
    /// How much of the shard's change stream has been received: an offset, or a number of events.
    pub(crate) received: AtomicU64,
    /// How much of the change stream the cluster has applied. Valid only while `is_following`.
    pub(crate) applied: AtomicU64,
    /// True once the shard's keys are copied, and only changes remain to be applied.
    pub(crate) is_following: AtomicBool,
    /// The position of the last block that the cluster has applied without an error.
    pub(crate) confirmed: Mutex<Position>,
    /// True if the blocks after `confirmed` contain only changes from a replication stream, so the
    /// import can return to that position if the cluster rejects a replayed command.
    pub(crate) can_rewind: AtomicBool,
    /// Samples of `received`, each with the time at which the data after it arrived.
    arrivals: Mutex<VecDeque<(u64, Instant)>>,
}

impl SourceShard {
    pub(crate) fn new(name: &str) -> Arc<Self> {
        Arc::new(Self { name: name.to_owned(), ..Self::default() })
    }

    pub(crate) fn receive(&self, amount: u64) {
        let mut arrivals = locked(&self.arrivals);
        let before = self.received.fetch_add(amount, SeqCst);
        let is_due = arrivals.back().is_none_or(|(_, at)| at.elapsed().as_secs() >= 1);
        if is_due && arrivals.len() < ARRIVALS_MAX {
            arrivals.push_back((before, Instant::now()));
        }
    }

    /// Records that the cluster has applied all changes up to `reached`.
    pub(crate) fn apply(&self, reached: u64) {
        self.applied.store(reached, SeqCst);
        self.is_following.store(true, SeqCst);
        let mut arrivals = locked(&self.arrivals);
        while arrivals.get(1).is_some_and(|(from, _)| *from <= reached) {
            arrivals.pop_front();
        }
        if reached >= self.received.load(SeqCst) {
            arrivals.clear();
        }
    }

    pub(crate) fn has_reached(&self, mark: u64) -> bool {
        self.is_following.load(SeqCst) && self.applied.load(SeqCst) >= mark
    }

    /// Returns the amount received but not yet applied, and the age of the oldest such change.
    fn lag(&self) -> (u64, Duration) {
        let amount = self.received.load(SeqCst).saturating_sub(self.applied.load(SeqCst));
        (amount, locked(&self.arrivals).front().map_or(Duration::ZERO, |(_, at)| at.elapsed()))
    }
}

pub(crate) struct ImportState {
    /// The label and the unit of the current stage in the progress line.
    stage: Mutex<(&'static str, Unit)>,
    pub(crate) done: AtomicU64,
    pub(crate) total: AtomicU64,
    /// The shards that are followed, and the unit of their lag.
    pub(crate) followed: Mutex<(Vec<Arc<SourceShard>>, &'static str)>,
    /// True once the operator has requested the cut-over.
    pub(crate) cuts_over: AtomicBool,
    /// The servers whose writes are paused; `None` once the import has failed.
    pub(crate) paused: Mutex<Option<Vec<Endpoint>>>,
    /// When the first server was paused.
    pub(crate) paused_at: OnceLock<Instant>,
    /// The run ID of the import that this process has started or resumed in the cluster.
    pub(crate) run: Mutex<Option<u64>>,
    /// The cluster's routes when this process started the import.
    pub(crate) routes: Mutex<Option<Arc<crate::routes::Routes>>>,
    /// The import's spool directory, which may not exist.
    pub(crate) spool: Mutex<Option<PathBuf>>,
    ends: Sender<Outcome<Report>>,
}

impl ImportState {
    pub(crate) fn new(ends: Sender<Outcome<Report>>) -> Self {
        Self {
            stage: Mutex::new(("", Unit::Bytes)),
            done: AtomicU64::new(0),
            total: AtomicU64::new(0),
            followed: Mutex::default(),
            cuts_over: AtomicBool::new(false),
            paused: Mutex::new(Some(Vec::new())),
            paused_at: OnceLock::new(),
            run: Mutex::new(None),
            routes: Mutex::default(),
            spool: Mutex::new(None),
            ends,
        }
    }

    /// Begins a stage of the progress line.
    pub(crate) fn begin(&self, what: &'static str, unit: Unit, total: u64) {
        *locked(&self.stage) = (what, unit);
        self.done.store(0, SeqCst);
        self.total.store(total, SeqCst);
    }

    /// Runs `work`. A failure ends the import immediately, even if other threads are blocked.
    pub(crate) fn guard<T>(&self, work: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
        let panicked = |_| Err(StepError::Failed("a thread has panicked".to_owned()));
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(panicked).map_err(|halt| {
            if halt != StepError::Elsewhere {
                // The receiver is gone if another failure was reported first.
                drop(self.ends.send(Err(halt)));
            }
            StepError::Elsewhere
        })
    }

    /// Like [`ImportState::guard`], but runs `work` on a detached thread.
    pub(crate) fn spawn(
        self: &Arc<Self>,
        name: &str,
        work: impl FnOnce() -> Outcome<()> + Send + 'static,
    ) {
        let import_state = Arc::clone(self);
        let thread = std::thread::Builder::new().name(name.to_owned());
        if let Err(error) = thread.spawn(move || drop(import_state.guard(work))) {
            drop(self.ends.send(Err(StepError::Failed(format!("can't start a thread: {error}")))));
        }
    }

    /// Runs `work` for each of `count` shards, all at the same time.
    pub(crate) fn each<T: Send>(
        &self,
        count: usize,
        work: impl Fn(usize) -> Outcome<T> + Sync,
    ) -> Outcome<Vec<T>> {
        std::thread::scope(|scope| {
            let work = &work;
            let start = |at| scope.spawn(move || self.guard(|| work(at)));
            let threads: Vec<_> = (0..count).map(start).collect();
            threads.into_iter().map(|one| one.join().unwrap_or(Err(StepError::Elsewhere))).collect()
        })
    }

    fn line(&self) -> String {
        let (what, unit) = *locked(&self.stage);
        let (shards, lag_unit) = &*locked(&self.followed);
        let lags = shards.iter().map(|shard| shard.lag());
        let (amount, age) = lags.fold((0, Duration::ZERO), |(sum, oldest), (amount, age)| {
            (sum + amount, oldest.max(age))
        });
        let is_following = !shards.is_empty() && shards.iter().all(|shard| shard.has_reached(0));
        if is_following && what != COMPARED {
            return format!("following, lag {:.1} s, {amount} {lag_unit}", age.as_secs_f64());
        }
        if what.is_empty() {
            return "waiting for the source".to_owned();
        }
        let total = self.total.load(SeqCst);
        let done = self.done.load(SeqCst);
        let mut line = progress::line(what, unit, done, Some(total).filter(|all| *all >= done));
        if amount > 0 {
            line.push_str(&format!(", lag {} s", age.as_secs()));
        }
        line
    }
}

/// Displays the progress: as one updating line on a terminal, and otherwise as periodic log lines.
pub(crate) struct ProgressDisplay {
    progress: Progress,
    logged_at: Instant,
}

impl ProgressDisplay {
    pub(crate) fn new() -> Self {
        Self { progress: Progress::new(), logged_at: Instant::now() }
    }

    pub(crate) fn draw(&mut self, import_state: &ImportState) {
        self.progress.show_with(|| import_state.line());
        if !progress::is_shown() && self.logged_at.elapsed() >= LOG_EVERY {
            self.logged_at = Instant::now();
            say(&import_state.line());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_line_shows_a_percentage_while_copying_and_only_the_lag_afterwards() {
        let (import_state, shard) =
            (ImportState::new(std::sync::mpsc::channel().0), SourceShard::new(""));
        *locked(&import_state.followed) = (vec![Arc::clone(&shard)], "bytes");
        import_state.begin("copied", Unit::Keys, 10);
        import_state.done.store(4, SeqCst);
        shard.receive(700);
        assert!(
            import_state.line().contains("40 %  4 of 10 keys copied, lag "),
            "{}",
            import_state.line()
        );
        shard.apply(200);
        assert!(import_state.line().ends_with(" s, 500 bytes"), "{}", import_state.line());
        shard.apply(700);
        assert_eq!(import_state.line(), "following, lag 0.0 s, 0 bytes");
    }
}
