//! A machine's backup, and the archives of all its groups as one (`docs/decisions/0072`).
//!
//! An idle group adds no files, so its archive looks like one that has stopped. Each machine
//! therefore stores the *ends*: for each group an entry, and a time up to which no client's write
//! has followed it. Without them, a restore to a time would fail at the first idle group, or lose
//! the last writes of one that is behind.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::backup::Schedule;
use quorate_api::backup::archive::{ArchiveStatus, Errand, Point};
use quorate_api::shards::ShardId;
use quorate_api::versioned::first;
use quorate_api::{Api as _, Backup, Consistency, Error, Status};
use quorate_env::Mono;
use quorate_node::backup::{Reader, in_group};
use tokio::sync::oneshot;

use super::Machine;
use crate::member::{Member, REPORT_EVERY};

/// The ends are stored at most so often in each interval of the archive.
const STORED_PER_INTERVAL: u32 = 4;
/// How long each of the two steps may delay a shutdown.
const ENDING_PATIENCE: Duration = Duration::from_secs(1);

/// What a machine knows about the ends. The lists have the root first.
#[derive(Debug, Default)]
pub(super) struct Ends {
    /// All else holds only for its place and key.
    schedule: Option<Schedule>,
    groups: Vec<Group>,
    stored: Vec<Point>,
    tried_at: Option<Mono>,
    failure: Option<String>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Group {
    end: Point,
    /// The next time, which holds once no write up to this entry waits for the archive.
    awaited: Option<Point>,
}

fn archive_of(status: &Status) -> Option<&ArchiveStatus> {
    status.backup.as_ref()?.archive.as_ref()
}

impl Machine {
    /// A backup of all groups. They are frozen together, but not at one moment.
    pub(crate) async fn back_up(
        self,
        wanted: Consistency,
        reader: Reader,
    ) -> Result<Backup, Error> {
        if self.is_loading() {
            return Err(Error::loading());
        }
        if !self.has_all_shards() {
            return Err(Error::not_applied("a backup needs a machine that has all shards"));
        }
        let freeze = |member: &Member| member.ask(move |it| async move { it.freeze(wanted).await });
        let (asked, mut shards) = (Vec::from_iter(self.members().iter().map(freeze)), Vec::new());
        let root = self.root().freeze(wanted).await?;
        for (frozen, member) in asked.into_iter().zip(self.members()) {
            let frozen = frozen.await.unwrap_or_else(|| Err(Error::not_applied("it has stopped")));
            shards.push(frozen.map_err(|error| in_group(member.shard(), error))?);
        }
        Ok(self.root().back_up_with_shards(root, shards, reader))
    }

    /// Keeps the ends up to date, for as long as the machine runs.
    pub(super) async fn keep_ends(self) {
        while !self.0.is_draining.get() {
            self.0.env.clock.sleep(REPORT_EVERY).await;
            let Some(all) = self.follow_archives() else { continue };
            let ends = all.iter().filter_map(|status| archive_of(status)?.end);
            self.ask_for_writes(&all, ends.map(|end| end.at_ms).max().unwrap_or(0)).await;
            self.store_ends().await;
        }
    }

    /// Runs `draining`, in which the members store their last entries, and then stores the ends.
    /// Whoever stops a cluster after a mistake needs both.
    pub(super) async fn with_last_ends(&self, draining: impl Future<Output = ()>) {
        let clock = &self.0.env.clock;
        if self.root().archive().is_none() {
            return draining.await;
        }
        let asking = async {
            // The next reports have the times of the last writes.
            clock.sleep(2 * REPORT_EVERY).await;
            let Some(all) = self.follow_archives() else { return };
            self.0.ends.borrow_mut().groups.iter_mut().for_each(|group| group.awaited = None);
            self.ask_for_writes(&all, u64::MAX).await;
        };
        first(asking, clock.sleep(ENDING_PATIENCE)).await;
        draining.await;
        let storing = async {
            let is_awaited = || self.0.ends.borrow().groups.iter().any(|it| it.awaited.is_some());
            while self.follow_archives().is_some() && is_awaited() {
                clock.sleep(REPORT_EVERY / 4).await;
            }
            self.0.ends.borrow_mut().tried_at = None;
            self.store_ends().await;
        };
        first(storing, clock.sleep(ENDING_PATIENCE)).await;
    }

    /// Takes in how far the archives are. Returns the statuses of all groups, unless there is no
    /// archive, or one of them has not looked at it yet.
    fn follow_archives(&self) -> Option<Vec<Arc<Status>>> {
        let schedule = self.root().archive().map(|(schedule, _)| schedule);
        let ends = &mut *self.0.ends.borrow_mut();
        if ends.schedule != schedule {
            *ends = Ends { schedule, ..Ends::default() };
        }
        let schedule = ends.schedule.as_ref().filter(|_| self.has_all_shards())?;
        let mut all = vec![Arc::new(self.root().status())];
        all.extend(self.members().iter().map(Member::status));
        ends.groups.resize_with(all.len(), Group::default);
        for (group, status) in ends.groups.iter_mut().zip(&all) {
            let backup = status.backup.as_ref().filter(|it| it.schedule == *schedule)?;
            let (archive, end) = backup.archive.as_ref().and_then(|it| Some((it, it.end?)))?;
            if let Some(awaited) = group.awaited.take_if(|it| it.index <= archive.settled) {
                group.end = Point { index: end.index, at_ms: awaited.at_ms };
            }
        }
        Some(all)
    }

    /// Asks the groups whose end is before `due_ms` how far their logs are. The time is that of the
    /// latest entry in `all`: no machine's own clock says what the archive has.
    async fn ask_for_writes(&self, all: &[Arc<Status>], due_ms: u64) {
        let at_ms = all.iter().map(|status| status.stamp_ms).max().unwrap_or(0);
        let is_due = |shard: ShardId| {
            let group = self.0.ends.borrow().groups.get(usize::from(shard.0)).copied();
            group.is_some_and(|it| it.awaited.is_none() && it.end.at_ms < due_ms.min(at_ms))
        };
        let ask = |it: &Member| (it.shard(), it.ask(|node| async move { node.read_index().await }));
        let asked = Vec::from_iter(self.members().iter().filter(|it| is_due(it.shard())).map(ask));
        // A group without a leader is asked again in the next round.
        let note = |shard: ShardId, index: Option<u64>| {
            if let Some(group) = self.0.ends.borrow_mut().groups.get_mut(usize::from(shard.0)) {
                group.awaited = index.map(|index| Point { index, at_ms }).or(group.awaited);
            }
        };
        if is_due(ShardId::ROOT) {
            note(ShardId::ROOT, self.root().read_index().await.ok());
        }
        for (shard, index) in asked {
            note(shard, index.await.and_then(Result::ok));
        }
    }

    async fn store_ends(&self) {
        let (Some(_), Some((schedule, errands))) = (self.follow_archives(), self.root().archive())
        else {
            return;
        };
        let (now, every) = (self.0.env.clock.now(), schedule.archive_every.unwrap_or_default());
        let ends = {
            let known = &mut *self.0.ends.borrow_mut();
            let ends = Vec::from_iter(known.groups.iter().map(|group| group.end));
            let is_early = |at| now.since(at) < every / STORED_PER_INTERVAL;
            // A machine that has just started must not replace the ends with unknown ones.
            let is_known = ends.iter().all(|end| end.at_ms > 0);
            if !is_known || ends == known.stored || known.tried_at.is_some_and(is_early) {
                return;
            }
            known.tried_at = Some(now);
            ends
        };
        let (Status { cluster, id: by, .. }, (done, answer)) =
            (self.root().status(), oneshot::channel());
        // If nobody takes it, the answer is dropped, too: the process is ending.
        drop(errands.send(Errand::StoreEnds { cluster, by, ends: ends.clone(), done }).await);
        let Ok(outcome) = answer.await else { return };
        let known = &mut *self.0.ends.borrow_mut();
        match &outcome {
            _ if known.schedule != Some(schedule) => return,
            Ok(()) => known.stored = ends,
            Err(why) if known.failure.is_none() => {
                tracing::warn!("can't add to the archive: {why}");
            }
            Err(_) => {}
        }
        known.failure = outcome.err();
    }
}

impl Ends {
    /// Makes the root's archive in `status` that of all groups.
    pub(super) fn cover_shards(&self, status: &mut Status) {
        let Some(all) = status.backup.as_mut().and_then(|it| it.archive.as_mut()) else { return };
        let span = |shard: ShardId, archive: &ArchiveStatus| {
            let (from, to) = archive.restorable?;
            let end = self.stored.get(usize::from(shard.0)).filter(|end| end.index <= to.index);
            Some((from, Point { at_ms: end.map_or(0, |end| end.at_ms).max(to.at_ms), ..to }))
        };
        all.restorable = span(ShardId::ROOT, all);
        for of in &status.shards {
            let Some(its) = of.member.as_deref().and_then(archive_of) else {
                all.restorable = None;
                continue;
            };
            all.restorable = all.restorable.zip(span(of.shard, its)).map(|(all, its)| {
                let from = Point { at_ms: all.0.at_ms.max(its.0.at_ms), ..all.0 };
                (from, Point { at_ms: all.1.at_ms.min(its.1.at_ms).max(from.at_ms), ..all.1 })
            });
            add(all, of.shard, its);
        }
        let of_ends = |why| format!("{} reports: {why}", status.id);
        all.failure = all.failure.take().or_else(|| self.failure.as_ref().map(of_ends));
    }
}

fn add(all: &mut ArchiveStatus, shard: ShardId, its: &ArchiveStatus) {
    all.lag_ms = all.lag_ms.max(its.lag_ms);
    all.is_overdue |= its.is_overdue;
    if all.gap.is_none() && its.gap.is_some() {
        (all.gap, all.shard_of_gap) = (its.gap, Some(shard));
    }
    if all.failure.is_none() {
        all.failure = its.failure.as_ref().map(|why| format!("shard {shard}: {why}"));
    }
    all.counts.files += its.counts.files;
    all.counts.bytes += its.counts.bytes;
    all.counts.failures += its.counts.failures;
    all.counts.gaps += its.counts.gaps;
}
