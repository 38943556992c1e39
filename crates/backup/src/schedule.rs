//! Runs the scheduler thread, which creates scheduled backups and coordinates with the other
//! members so that one member creates each backup.
//!
//! A member claims a backup by writing its name to the replicated backup record with a
//! compare-and-set, and renews the claim while it works. If the record stays unchanged for too
//! long, another member takes over. The scheduler thread never accesses the backup location itself,
//! so it can still renew or release the claim when the location hangs.
//!
//! The members compete for each backup with a compare-and-set on a replicated record. Letting the
//! leader appoint a member would need more peer messages and more state on the event loop.
//! Intervals start at multiples of their length, by the timestamps of log entries, so delays do not
//! accumulate and a member with a wrong clock cannot start early.

mod record;
pub(crate) mod second_writer;
#[cfg(test)]
mod tests;
mod turn;
mod work;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_api::backup::archive::{ArchiveStatus, UploadRequest};
use quorate_api::backup::{BackupStatus, Failure, History, Schedule, ShardHistory, Success};
use quorate_api::status::Role;
use quorate_api::{CommandId, Handle, Status, command};

use self::record::RecordClient;
use self::work::{Progress, RestorableRange};
use crate::archive::{Uploader, contents_of};
use crate::{Destination, File, Name, Retention};

/// How often the scheduler checks the worker's progress, and how often it renews its claim.
const WATCHED_EVERY: Duration = Duration::from_millis(100);
const RENEWED_EVERY: Duration = Duration::from_secs(1);
/// A directory operation fails after this long without progress. S3 requests have their own
/// timeouts.
const STALLED_AFTER: Duration = Duration::from_secs(5 * 60);
/// With an archive, the scheduler checks that the last backup exists once per this many archive
/// intervals.
const LOOKED_FOR_EVERY: u32 = 10;
/// How often a member checks that the backup location has its retention policy.
const PUBLISHED_EVERY: Duration = Duration::from_secs(60);

/// A member's configuration for scheduled backups.
#[derive(Clone, Debug)]
pub struct ScheduleConfig {
    /// The backup location.
    pub destination: Arc<dyn Destination>,
    /// The interval between backups, in whole seconds.
    pub every: Duration,
    /// The retention policy.
    pub retention: Retention,
    /// The interval between uploads to the log archive, or `None` if archiving is disabled.
    pub archive_every: Option<Duration>,
}

impl ScheduleConfig {
    /// Returns this plan as the `Schedule` that the node's status reports.
    pub fn schedule(&self) -> Schedule {
        Schedule {
            destination: self.destination.to_string(),
            endpoint: self.destination.endpoint().unwrap_or_default().to_owned(),
            key_ids: self.destination.key_ids(),
            every: self.every,
            keep: self.retention.count,
            max_age: self.retention.age,
            keep_daily: self.retention.daily,
            keep_weekly: self.retention.weekly,
            keep_before_loss: Some(self.retention.before_loss),
            archive_every: self.archive_every,
        }
    }
}

/// Runs scheduled backups according to a plan, which may change, until the node stops.
#[derive(Debug)]
pub struct SchedulerHandle {
    node: Handle,
    volume: SameVolumeCheck,
    /// Sends new plans to the scheduler thread, which starts with the first plan.
    plans: Option<mpsc::Sender<Option<ScheduleConfig>>>,
    uploader: Uploader,
}

impl SchedulerHandle {
    /// Creates a scheduler without a plan. It keeps `on_data_volume` true while the destination is
    /// on the same volume as `data_dir`. `errands` receives the node's archive requests.
    pub fn new(
        (node, errands): (Handle, tokio::sync::mpsc::Receiver<UploadRequest>),
        data_dir: PathBuf,
        on_data_volume: Arc<AtomicBool>,
    ) -> Self {
        let volume = SameVolumeCheck { data_dir, has_backups: on_data_volume };
        Self { node, volume, plans: None, uploader: Uploader::new(errands) }
    }

    /// Switches to `plan`. A backup in progress finishes under the previous plan, or is abandoned
    /// if `plan` is `None`.
    ///
    /// # Errors
    /// The thread can't be started.
    pub fn follow(&mut self, plan: Option<ScheduleConfig>) -> io::Result<()> {
        let with_archive = plan.as_ref().filter(|plan| plan.archive_every.is_some());
        self.uploader.follow(with_archive.map(|plan| Arc::clone(&plan.destination)))?;
        if let Some(plans) = &self.plans {
            return plans.send(plan).map_err(|_| io::Error::other("the node has stopped"));
        }
        let Some(plan) = plan else { return Ok(()) };
        let scheduler = Scheduler {
            plan,
            record: RecordClient::new(self.node.clone())?,
            volume: self.volume.clone(),
            worker: None,
            pruned_for: None,
            published_at: None,
            has_seen_own_place: false,
            looked_at: Instant::now(),
            missed: None,
        };
        let (sender, plans) = mpsc::channel();
        let thread = thread::Builder::new().name("backup-schedule".to_owned());
        thread.spawn(move || scheduler.run(&plans))?;
        self.plans = Some(sender);
        Ok(())
    }
}

/// Tracks whether backups are stored on the same volume as the node's data.
#[derive(Clone, Debug)]
struct SameVolumeCheck {
    data_dir: PathBuf,
    has_backups: Arc<AtomicBool>,
}

impl SameVolumeCheck {
    /// Updates `has_backups`. This accesses the destination, so call it only on a thread that may
    /// hang.
    fn compare(&self, destination: &dyn Destination) {
        self.has_backups.store(destination.is_on_volume_of(&self.data_dir), Ordering::Relaxed);
    }
}

struct Scheduler {
    plan: ScheduleConfig,
    record: RecordClient,
    volume: SameVolumeCheck,
    /// The most recent worker thread. While it is still running, this member starts no other work.
    worker: Option<JoinHandle<()>>,
    /// The backup after which retention was last applied.
    pruned_for: Option<Success>,
    /// When this member last tried to record the retention policy of its current plan.
    published_at: Option<Instant>,
    /// False until a backup has been written to this member's location, and a backup is due until
    /// then. Only a change of location resets it. Otherwise members with different locations would
    /// trigger each other's backups endlessly.
    has_seen_own_place: bool,
    /// When this member last checked that the last backup exists.
    looked_at: Instant,
    /// The last recorded backup, if the check at `looked_at` did not find its file.
    missed: Option<Success>,
}

/// Whether work may continue only while this member holds the claim in the backup record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClaimPolicy {
    Maker,
    AnyMember,
}

impl Scheduler {
    /// Prepares the destination early, to record its mount point. Uses a separate thread, because
    /// the destination may hang.
    fn prepare(&self) {
        let (destination, volume) = (Arc::clone(&self.plan.destination), self.volume.clone());
        let spawned = thread::Builder::new().name("backup-work".to_owned()).spawn(move || {
            if let Err(error) = destination.prepare() {
                tracing::warn!("scheduled backups will fail: {error}");
            }
            volume.compare(&*destination);
        });
        if let Err(error) = spawned {
            tracing::warn!("can't look at the place for backups: {error}");
        }
    }

    /// Waits until the next poll of the backup record, and adopts the newest of `plans`. Returns
    /// false if the node has stopped.
    fn wait(&mut self, plans: &mpsc::Receiver<Option<ScheduleConfig>>) -> bool {
        let mut next = match plans.recv_timeout(turn::poll(self.plan.every)) {
            Ok(next) => next,
            Err(error) => return error == RecvTimeoutError::Timeout,
        };
        let plan = loop {
            match plans.try_iter().last().unwrap_or(next) {
                Some(plan) => break plan,
                None => {
                    let Ok(later) = plans.recv() else { return false };
                    next = later;
                }
            }
        };
        let before = std::mem::replace(&mut self.plan, plan);
        self.published_at = None;
        if before.schedule().place() != self.plan.schedule().place() {
            self.has_seen_own_place = false;
            self.prepare();
        }
        true
    }

    fn run(mut self, plans: &mpsc::Receiver<Option<ScheduleConfig>>) {
        self.prepare();
        let format = command::spec(CommandId::BackupRecord).format;
        let (mut has_warned, mut has_caught_up) = (false, false);
        // The record's version, and the time since which a backup has been due at that version.
        let mut due: Option<(u64, Instant)> = None;
        while self.wait(plans) {
            let (every_ms, place) = (self.plan.schedule().every_ms(), self.plan.schedule().place());
            let Ok((status, backup)) = self.record.read() else { continue };
            if (1..format).contains(&status.format) && !has_warned && backup.is_overdue {
                tracing::warn!("no scheduled backups until the cluster has format {format}");
                has_warned = true;
            }
            let is_busy = self.worker.as_ref().is_some_and(|worker| !worker.is_finished());
            if is_busy || status.format < format || !turn::is_fit(&status) {
                due = None;
                continue;
            }
            if !has_caught_up {
                // After a start, the local copy of the backup record may be stale, and still show a
                // last backup in this member's location.
                has_caught_up = self.record.catch_up(&status);
                continue;
            }
            let history = &backup.history;
            self.publish_retention(&status, history);
            self.has_seen_own_place |= history.last.as_ref().is_some_and(|it| it.place == place);
            let has_gap = archives(&status, &backup, &place).flatten().any(turn::is_due_after_gap);
            let has_vanished = self.missed.is_some() && self.missed == history.last;
            let is_regular = self.has_seen_own_place && !has_gap && !has_vanished;
            let due_ms = if is_regular { turn::due_ms(history, every_ms) } else { 0 };
            if self.record.now_ms() < due_ms {
                due = None;
                self.prune_own_directory(history);
                self.look_for_last(&status, history);
                continue;
            }
            let known = due.filter(|(version, _)| *version == backup.version);
            let since = due.insert(known.unwrap_or((backup.version, Instant::now()))).1;
            if since.elapsed() >= turn::wait(&status, history, self.record.token, self.plan.every) {
                due = None;
                if let Some(at_ms) = self.record.claim(&status.id, &backup, due_ms) {
                    let ends =
                        archives(&status, &backup, &place).map(|it| it.and_then(|it| it.end));
                    let archived = ends.map(|end| end.unwrap_or_default().index).collect();
                    self.attempt(&status, history, at_ms, archived);
                }
            }
        }
    }

    /// Records this member's retention policy in the backup location, where the other members read
    /// it. This is repeated, because the location may have been unavailable or emptied.
    fn publish_retention(&mut self, status: &Status, history: &History) {
        if self.published_at.is_some_and(|at| at.elapsed() < PUBLISHED_EVERY) {
            return;
        }
        let (plan, history, node) = (self.plan.clone(), history.clone(), status.node);
        let publish = move |_: &Progress| work::publish_retention(&plan, &history, node);
        if let Err(reason) = self.supervise(ClaimPolicy::AnyMember, Progress::default(), publish) {
            tracing::warn!("can't record this member's backup retention: {reason}");
        }
        self.published_at = Some(Instant::now());
    }

    /// Returns the last backup if this member must be able to find its file. That excludes another
    /// member's backup in a directory, which may be on that member's own disk.
    fn visible_last<'a>(&self, status: &Status, history: &'a History) -> Option<&'a Success> {
        let last = history.last.as_ref().filter(|it| it.place == self.plan.schedule().place());
        last.filter(|last| last.by == status.id || !self.plan.destination.is_directory())
    }

    /// Periodically checks that the last backup still exists. In a location that was emptied,
    /// archiving continues without errors, but nothing can be restored.
    fn look_for_last(&mut self, status: &Status, history: &History) {
        let is_due = |every| self.looked_at.elapsed() / LOOKED_FOR_EVERY >= every;
        if self.plan.archive_every.is_some_and(is_due)
            && let Some(last) = self.visible_last(status, history)
        {
            let (destination, wanted) = (Arc::clone(&self.plan.destination), last.clone());
            let lacks = move |_: &Progress| work::lacks(&*destination, &wanted);
            // A failing destination is reported by the next upload.
            let is_missing =
                self.supervise(ClaimPolicy::AnyMember, Progress::default(), lacks) == Ok(true);
            (self.missed, self.looked_at) = (is_missing.then(|| last.clone()), Instant::now());
        }
    }

    /// Attempts a backup. `before` is the record as it was before this member's claim, and
    /// `archived` is the last archived entry of each group at that time.
    fn attempt(&mut self, status: &Status, before: &History, at_ms: u64, archived: Vec<u64>) {
        let destination = self.plan.destination.to_string();
        let (plan, history) = (self.plan.clone(), before.clone());
        let others = other_members(status);
        let prepare = move |it: &Progress| work::prepare(&plan, &history, &others, at_ms, it);
        let found = self.supervise(ClaimPolicy::Maker, Progress::default(), prepare);
        let lacks_last = found.as_ref().is_ok_and(|found| found.lacks_last);
        let vanished = self.visible_last(status, before).filter(|_| lacks_last);
        let outcome = found.and_then(|it| it.adopted.map_or_else(|| self.make(status, at_ms), Ok));
        let outcome = outcome.and_then(|success| Ok((self.reached(before, &success)?, success)));
        // Order matters: look for another cluster's backups before releasing the claim. A
        // successful release then proves that no other member of this cluster has added a backup
        // meanwhile.
        let foreign = match &outcome {
            Ok((_, success)) => self.find_foreign(before, success),
            Err(_) => Ok(None),
        };
        let now_ms = self.record.now_ms();
        let failure = |reason| Failure { at_ms: now_ms, by: status.id.clone(), reason };
        let vanished = vanished.map(|Success { name, place, .. }| {
            failure(format!(
                "the backup is good, but the one before it, {name}, has vanished from {place}: is \
                 it unmounted, or does something else remove files there?"
            ))
        });
        let noted = self.record.release(&|history| match &outcome {
            Ok((reached, success)) => {
                (history.restorable, history.shards) = (reached.restorable, reached.shards.clone());
                (history.last, history.pending) = (Some(success.clone()), None);
                (history.failure, history.failures_in_a_row) = (vanished.clone(), 0);
                history.failures += u64::from(vanished.is_some());
            }
            Err(reason) => record::add_failure(history, &status.id, reason, now_ms),
        });
        match (outcome, noted) {
            (Err(reason), _) => tracing::warn!(destination, "scheduled backup failed: {reason}"),
            (Ok((_, Success { name, .. })), Err(reason)) => {
                tracing::warn!(destination, "{name} is stored, but not recorded: {reason}");
            }
            (Ok((reached, success)), Ok(())) => {
                let Success { name, bytes, .. } = &success;
                tracing::info!(destination, name, bytes, "scheduled backup stored and verified");
                vanished.iter().for_each(|failure| tracing::warn!("{}", failure.reason));
                self.has_seen_own_place = true;
                self.pruned_for = Some(success.clone());
                let cleaned = self.mark_foreign(&status.cluster, foreign).and_then(|()| {
                    // Order matters: remove archive files only after the backups that need them.
                    let pruned = self.prune(&status.cluster, &success);
                    pruned.and(self.keep_up_archive(&status.cluster, reached, archived))
                });
                if let Err(reason) = cleaned {
                    let failure = failure(reason);
                    self.record.note(&|it| {
                        it.failures += u64::from(it.failure.as_ref() != Some(&failure));
                        it.failure = Some(failure.clone());
                    });
                }
            }
        }
    }

    /// Returns the name of a backup that another cluster with the same ID has added since `before`.
    fn find_foreign(&mut self, before: &History, own: &Success) -> Result<Option<String>, String> {
        let destination = Arc::clone(&self.plan.destination);
        let (before, own) = (before.clone(), own.clone());
        let find = move |_: &Progress| second_writer::find(&*destination, &before, Some(&own));
        self.supervise(ClaimPolicy::Maker, Progress::default(), find)
    }

    /// Suspends retention if [`Self::find_foreign`] has found a backup. After an error, nothing may
    /// be removed.
    fn mark_foreign(
        &mut self,
        cluster: &str,
        foreign: Result<Option<String>, String>,
    ) -> Result<(), String> {
        let Some(name) = foreign.map_err(|reason| old_files_stay(&reason))? else { return Ok(()) };
        tracing::warn!("{name} has this cluster's ID, but this cluster did not create it");
        let (destination, cluster) = (Arc::clone(&self.plan.destination), cluster.to_owned());
        let mark = move |_: &Progress| second_writer::mark(&*destination, &cluster, &name);
        let outcome = self.supervise(ClaimPolicy::AnyMember, Progress::default(), mark);
        outcome.map_err(|reason| old_files_stay(&reason))
    }

    /// Returns the archive's restorable range from `before` if it still applies after the backup
    /// `success`, and each shard's log index in that backup.
    fn reached(&mut self, before: &History, success: &Success) -> Result<RestorableRange, String> {
        let place = self.plan.archive_every.map(|_| self.plan.schedule().place());
        let is_same_archive = before.last.as_ref().map(|last| &last.place) == place.as_ref();
        let restorable = before.restorable.filter(|_| is_same_archive);
        let mut shards = Vec::new();
        if Name::parse(&success.name).is_some_and(|name| name.shards > 0) {
            let destination = Arc::clone(&self.plan.destination);
            let file = File { name: success.name.clone(), bytes: success.bytes };
            let read =
                move |_: &Progress| contents_of(&*destination, &file).map_err(io::Error::other);
            let mut known = before.shards.iter().copied().filter(|_| restorable.is_some());
            for part in self.supervise(ClaimPolicy::Maker, Progress::default(), read)?.shards {
                shards.push(ShardHistory {
                    last: part.state.index,
                    ..known.next().unwrap_or_default()
                });
            }
        }
        Ok(RestorableRange { restorable, shards })
    }

    fn make(&mut self, status: &Status, at_ms: u64) -> Result<Success, String> {
        let backup = self.record.back_up()?;
        let shards = u16::try_from(status.shards.len()).unwrap_or(u16::MAX);
        let name = Name { at_ms, index: backup.index, cluster: status.cluster.clone(), shards };
        let destination = Arc::clone(&self.plan.destination);
        let expected_bytes = status.engine_payload_bytes;
        let store = move |it: &Progress| work::store(&*destination, &name, expected_bytes, it);
        let (name, file) = self.supervise(ClaimPolicy::Maker, Progress::of(backup), store)?;
        let success = Success {
            at_ms,
            index: name.index,
            bytes: file.bytes,
            name: name.to_string(),
            by: status.id.clone(),
            place: self.plan.schedule().place(),
        };
        // Order matters: a member that has lost its claim must not add a second backup, and a
        // successor adopts only a file that the record names.
        self.record.confirm(&success)?;
        let (destination, to) = (Arc::clone(&self.plan.destination), name.to_string());
        self.supervise(ClaimPolicy::Maker, Progress::default(), move |_| {
            destination.rename(&file, &to)
        })?;
        Ok(success)
    }

    /// Applies retention to this member's directory. If each member has its own disk, no other
    /// member can remove this member's old files.
    fn prune_own_directory(&mut self, history: &History) {
        if let Some(last) = &history.last
            && self.plan.destination.is_directory()
            && self.pruned_for != history.last
        {
            // A failure is only logged, because it does not affect the other member's good backup.
            drop(self.prune(&history.cluster, last));
        }
    }

    fn prune(&mut self, cluster: &str, last: &Success) -> Result<(), String> {
        self.pruned_for = Some(last.clone());
        let (plan, at_ms) = (self.plan.clone(), last.at_ms);
        let history =
            History { cluster: cluster.to_owned(), last: Some(last.clone()), ..History::default() };
        let volume = self.volume.clone();
        // A member may have joined during the backup.
        let others = other_members(&self.record.read()?.0);
        let prune = move |it: &Progress| {
            // Every member runs this after each backup, so it also detects a new mount.
            volume.compare(&*plan.destination);
            work::prune(&plan, &history, &others, at_ms, it)
        };
        let outcome = self.supervise(ClaimPolicy::AnyMember, Progress::default(), prune);
        outcome.map_err(|reason| old_files_stay(&reason))
    }

    /// Removes the archive files that no backup needs, and records the earliest restorable point.
    fn keep_up_archive(
        &mut self,
        cluster: &str,
        known: RestorableRange,
        archived: Vec<u64>,
    ) -> Result<(), String> {
        if self.plan.archive_every.is_none() {
            return Ok(());
        }
        let (plan, cluster) = (self.plan.clone(), cluster.to_owned());
        let work =
            move |it: &Progress| work::keep_up_archive(&plan, &cluster, known, &archived, it);
        let outcome = self.supervise(ClaimPolicy::AnyMember, Progress::default(), work);
        let outcome = outcome.and_then(|(reached, others)| {
            self.record.note(&|history| reached.note_in(history));
            others.map_err(|error| error.to_string())
        });
        outcome
            .map_err(|reason| format!("the backup is good, but not its archive: {reason}"))
            .inspect_err(|reason| tracing::warn!("{reason}"))
    }

    /// Runs `work` on a worker thread, and waits until it ends or must be abandoned.
    fn supervise<T: Send + 'static>(
        &mut self,
        role: ClaimPolicy,
        progress: Progress,
        work: impl FnOnce(&Progress) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let (progress, (sender, outcome)) = (Arc::new(progress), mpsc::channel());
        let shared = Arc::clone(&progress);
        let worker = thread::Builder::new().name("backup-work".to_owned());
        let worker = worker.spawn(move || drop(sender.send(work(&shared))));
        self.worker = Some(worker.map_err(|error| format!("can't start a thread: {error}"))?);
        let (mut steps, mut stepped_at) = (0, Instant::now());
        let reason = loop {
            match outcome.recv_timeout(WATCHED_EVERY) {
                Ok(outcome) => return outcome.map_err(|error| error.to_string()),
                Err(RecvTimeoutError::Disconnected) => break "its thread has panicked".to_owned(),
                Err(RecvTimeoutError::Timeout) => {}
            }
            if progress.steps() != steps {
                (steps, stepped_at) = (progress.steps(), Instant::now());
            } else if self.plan.destination.is_directory() && stepped_at.elapsed() > STALLED_AFTER {
                let seconds = STALLED_AFTER.as_secs();
                break format!("{} has not responded for {seconds} s", self.plan.destination);
            }
            if role == ClaimPolicy::Maker {
                match self.record.renew_after(RENEWED_EVERY) {
                    Ok(status) if progress.is_reading() && blocks_writes(&status) => {
                        break BLOCKS_WRITES.to_owned();
                    }
                    Ok(_) => {}
                    Err(reason) => break reason,
                }
            }
        };
        progress.cancel();
        Err(reason)
    }
}

/// Logs and returns the message for a good backup after which retention was not applied.
fn old_files_stay(reason: &str) -> String {
    let message = format!("the backup is good, but old files stay: {reason}");
    tracing::warn!("{message}");
    message
}

/// Returns the Raft IDs of the other members.
fn other_members(status: &Status) -> Vec<u64> {
    status.members.iter().map(|member| member.node).filter(|node| *node != status.node).collect()
}

const BLOCKS_WRITES: &str = "the values that were overwritten meanwhile take the leader beyond its \
                             memory limit: use a faster destination, or raise the limit";

/// True if a leader rejects writes because of the old values that a backup's frozen state retains.
/// On a follower, the node itself aborts such a backup. In a sharded cluster, memory is counted per
/// node, so the old values of a shard that the node follows also block a shard that it leads.
fn blocks_writes(status: &Status) -> bool {
    let leads_shard = status.shard_members().any(|member| member.role == Role::Leader);
    (status.role == Role::Leader || leads_shard)
        && status.engine == "memory"
        && status.engine_memory_bytes > status.max_memory_bytes
        && status.engine_held_bytes > status.max_memory_bytes / 16
}

/// Returns the status of each local group's archive in the location `place`, starting with the root
/// group. After a change of settings, a shard's status briefly describes the old location.
fn archives<'a>(
    status: &'a Status,
    root: &'a BackupStatus,
    place: &'a str,
) -> impl Iterator<Item = Option<&'a ArchiveStatus>> {
    let shards = status.shards.iter().map(|it| it.member.as_ref()?.backup.as_ref());
    let groups = [Some(root)].into_iter().chain(shards);
    groups.map(move |group| group.filter(|it| it.schedule.place() == place)?.archive.as_ref())
}
