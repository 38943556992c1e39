//! The archives of all groups as one (`docs/decisions/0072`).
//!
//! An idle group adds no files, so its archive looks like one that has stopped. The place therefore
//! has the *ends*: for each group an entry, and a time up to which no client's write has followed
//! it. Without them, a restore to a time would fail at the first idle group, or lose the last
//! writes of one that is behind.
//!
//! A machine finds the ends of its own members, and has the others from the table of the reports.
//!
//! If a shard is not archived, or its archive is overdue, its end names its last applied entry. A
//! restore to the end then finds that entries are missing, and fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::backup::Schedule;
use quorate_api::backup::archive::{ArchiveStatus, Errand, Point};
use quorate_api::shards::ShardId;
use quorate_api::status::Role;
use quorate_api::versioned::first;
use quorate_api::{Api as _, Status};
use quorate_env::Mono;
use quorate_node::shards::{ArchiveRow, Table};
use tokio::sync::oneshot;

use super::Machine;
use crate::member::{Member, REPORT_EVERY};

/// The ends are stored at most so often in each interval of the archive.
const STORED_PER_INTERVAL: u32 = 4;
/// How long each of the two steps may delay a shutdown.
const ENDING_PATIENCE: Duration = Duration::from_secs(1);

/// What a machine knows about the ends.
#[derive(Debug, Default)]
pub(super) struct ArchiveWatermarks {
    /// All else holds only for its place and key.
    schedule: Option<Schedule>,
    /// The root, and the shards whose members here know how far their archives are.
    groups: BTreeMap<ShardId, Group>,
    /// The root's first.
    stored: Vec<Point>,
    tried_at: Option<Mono>,
    failure: Option<String>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Group {
    row: ArchiveRow,
    /// The next time, which holds once no write up to this entry waits for the archive.
    awaited: Option<Point>,
}

fn archive_of(status: &Status) -> Option<&ArchiveStatus> {
    status.backup.as_ref()?.archive.as_ref()
}

impl Machine {
    /// Keeps the ends up to date, for as long as the machine runs.
    pub(super) async fn keep_ends(self) {
        while !self.0.is_draining.get() {
            self.0.env.clock.sleep(REPORT_EVERY).await;
            if self.follow_archives() {
                self.ask_for_writes(self.latest(|row| row.archived_ms)).await;
                self.store_ends().await;
            }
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
            if self.follow_archives() {
                self.0.ends.borrow_mut().groups.values_mut().for_each(|group| group.awaited = None);
                self.ask_for_writes(u64::MAX).await;
            }
        };
        first(asking, clock.sleep(ENDING_PATIENCE)).await;
        draining.await;
        let storing = async {
            let is_awaited = || self.0.ends.borrow().groups.values().any(|it| it.awaited.is_some());
            while self.follow_archives() && is_awaited() {
                clock.sleep(REPORT_EVERY / 4).await;
            }
            self.0.ends.borrow_mut().tried_at = None;
            self.store_ends().await;
        };
        first(storing, clock.sleep(ENDING_PATIENCE)).await;
    }

    /// Takes in how far the archives of its members are. False if there is no archive.
    fn follow_archives(&self) -> bool {
        let (root, ends) = (self.root(), &mut *self.0.ends.borrow_mut());
        let schedule = root.archive().map(|(schedule, _)| schedule);
        if ends.schedule != schedule {
            *ends = ArchiveWatermarks { schedule, ..ArchiveWatermarks::default() };
            root.tell_ends(0);
        }
        let Some(schedule) = &ends.schedule else { return false };
        let shards = self.members().into_iter().filter(Member::serves);
        let all = shards.map(|member| (member.shard(), member.status()));
        let follow = |(shard, status): (ShardId, Arc<Status>)| {
            let backup = status.backup.as_ref().filter(|it| it.schedule == *schedule)?;
            let (archive, end) = backup.archive.as_ref().and_then(|it| Some((it, it.end?)))?;
            let mut group = ends.groups.get(&shard).copied().unwrap_or_default();
            if let Some(awaited) = group.awaited.take_if(|it| it.index <= archive.settled) {
                group.row.end = Point { index: end.index, at_ms: awaited.at_ms };
            }
            (group.row.stamp_ms, group.row.archived_ms) = (status.stamp_ms, end.at_ms);
            Some((shard, group))
        };
        let all = all.chain([(ShardId::ROOT, Arc::new(root.status()))]);
        ends.groups = all.filter_map(follow).collect();
        true
    }

    /// The latest `time` of any group.
    fn latest(&self, time: impl Fn(&ArchiveRow) -> u64) -> u64 {
        let (ends, table) = (self.0.ends.borrow(), self.root().table());
        let own = ends.groups.values().map(|group| &group.row);
        own.chain(table.shards.values().map(|row| &row.archive)).map(time).max().unwrap_or(0)
    }

    /// Asks its members whose end is before `due_ms` how far their logs are. The time is that of
    /// the latest entry of any group: no machine's own clock says what the archive has.
    async fn ask_for_writes(&self, due_ms: u64) {
        let at_ms = self.latest(|row| row.stamp_ms);
        let is_due = |shard: ShardId| {
            let group = self.0.ends.borrow().groups.get(&shard).copied();
            group.is_some_and(|it| it.awaited.is_none() && it.row.end.at_ms < due_ms.min(at_ms))
        };
        let ask = |it: &Member| (it.shard(), it.ask(|node| async move { node.read_index().await }));
        let asked = Vec::from_iter(self.members().iter().filter(|it| is_due(it.shard())).map(ask));
        // A group without a leader is asked again in the next round.
        let note = |shard: ShardId, index: Option<u64>| {
            if let Some(group) = self.0.ends.borrow_mut().groups.get_mut(&shard) {
                group.awaited = index.map(|index| Point { index, at_ms }).or(group.awaited);
            }
        };
        if is_due(ShardId::ROOT) && self.stores_ends() {
            note(ShardId::ROOT, self.root().read_index().await.ok());
        }
        for (shard, index) in asked {
            note(shard, index.await.and_then(Result::ok));
        }
    }

    /// With a placement there may be many machines, so normally only the root's leader stores the
    /// ends. Other machines do so for groups whose leader does not write to this archive.
    fn stores_ends(&self) -> bool {
        if self.0.is_draining.get() || self.layout().is_some_and(|it| it.placement.is_empty()) {
            return true;
        }
        let (root, table, ends) = (self.root().status(), self.root().table(), self.0.ends.borrow());
        let of_root = root.members.iter().filter(|it| it.node == root.leader).map(|it| &it.id);
        let of_shards = ends.groups.keys().filter_map(|it| Some(&table.shards.get(it)?.status.id));
        root.role == Role::Leader
            || of_root.chain(of_shards).any(|leader| !self.root().shares_archive_with(leader))
    }

    /// The end of each group in the map, the root's first.
    fn all_ends(&self) -> Vec<Point> {
        let (known, table) = (self.0.ends.borrow(), self.root().table());
        let unarchived = self.root().unarchived_shards();
        let end = |shard| {
            let own = known.groups.get(&shard).map(|group| group.row.end).unwrap_or_default();
            let told = match table.shards.get(&shard) {
                Some(row) if unarchived.contains(&shard) => {
                    Point { index: row.status.applied, at_ms: 0 }
                }
                Some(row) if self.root().shares_archive_with(&row.status.id) => row.archive.end,
                _ => Point::default(),
            };
            Point { index: own.index.max(told.index), at_ms: own.at_ms.max(told.at_ms) }
        };
        (0..=self.layout().map_or(0, |layout| layout.map.count())).map(ShardId).map(end).collect()
    }

    async fn store_ends(&self) {
        let is_due = self.follow_archives() && self.stores_ends();
        let Some((schedule, errands)) = self.root().archive().filter(|_| is_due) else { return };
        let (now, every) = (self.0.env.clock.now(), schedule.archive_every.unwrap_or_default());
        let ends = self.all_ends();
        {
            let known = &mut *self.0.ends.borrow_mut();
            let is_early = |at| now.since(at) < every / STORED_PER_INTERVAL;
            let is_known = ends.iter().any(|end| end.at_ms > 0);
            if !is_known || ends == known.stored || known.tried_at.is_some_and(is_early) {
                return;
            }
            known.tried_at = Some(now);
        }
        let (Status { cluster, id: by, .. }, (done, answer)) =
            (self.root().status(), oneshot::channel());
        // If nobody takes it, the answer is dropped, too: the process is ending.
        drop(errands.send(Errand::StoreEnds { cluster, by, ends: ends.clone(), done }).await);
        let Ok(outcome) = answer.await else { return };
        let known = &mut *self.0.ends.borrow_mut();
        match &outcome {
            _ if known.schedule != Some(schedule) => return,
            Ok(()) => {
                let all_ms = ends.iter().map(|end| end.at_ms).min().unwrap_or(0);
                self.root().tell_ends(all_ms.max(self.root().table().ends_ms));
                known.stored = ends;
            }
            Err(why) if known.failure.is_none() => {
                tracing::warn!("can't add to the archive: {why}");
            }
            Err(_) => {}
        }
        known.failure = outcome.err();
    }
}

impl ArchiveWatermarks {
    /// What the machine reports of `shard`, whose member has this `status`.
    pub(super) fn row(&self, shard: ShardId, status: &Status) -> ArchiveRow {
        let from = archive_of(status).and_then(|archive| archive.restorable).map(|span| span.0);
        let mut row = self.groups.get(&shard).map(|group| group.row).unwrap_or_default();
        if archive_of(status).is_some_and(|archive| archive.is_overdue) {
            row.end.index = status.applied;
        }
        ArchiveRow { from_ms: from.map_or(0, |from| from.at_ms), ..row }
    }

    /// Makes the root's archive in `status` that of all groups. Of shards on other machines, only
    /// the span counts: their members raise the alarms, or the root if they have no archive.
    pub(super) fn cover_shards(&self, status: &mut Status, table: &Table) {
        let Some(all) = status.backup.as_mut().and_then(|it| it.archive.as_mut()) else { return };
        let span = |shard: ShardId, archive: &ArchiveStatus| {
            let (from, to) = archive.restorable?;
            let end = self.stored.get(usize::from(shard.0)).filter(|end| end.index <= to.index);
            let at_ms = end.map_or(0, |end| end.at_ms).max(table.ends_ms).max(to.at_ms);
            Some((from, Point { at_ms, ..to }))
        };
        all.restorable = span(ShardId::ROOT, all);
        for of in &status.shards {
            let own = of.member.as_deref().and_then(archive_of);
            let told =
                table.shards.get(&of.shard).map(|row| row.archive).filter(|it| it.from_ms > 0);
            let times = match own {
                Some(own) => span(of.shard, own).map(|(from, to)| (from.at_ms, to.at_ms)),
                None => told.map(|it| (it.from_ms, it.archived_ms.max(table.ends_ms))),
            };
            all.restorable = all.restorable.zip(times).map(|(all, (from_ms, to_ms))| {
                let from = Point { at_ms: all.0.at_ms.max(from_ms), ..all.0 };
                (from, Point { at_ms: all.1.at_ms.min(to_ms).max(from.at_ms), ..all.1 })
            });
            if let Some(own) = own {
                add(all, of.shard, own);
            }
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
