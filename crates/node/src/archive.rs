//! The node's part of the archive: how far it is, whose turn it is, and which entries wait for it
//! (`docs/decisions/0065`).
//!
//! ```text
//!   log   | ... cut | archived ... | upkeep only | waits ....... | not applied |
//!                                  ^ end         ^ settled   ^ ^ ^ marks
//! ```
//!
//! Members gossip all this, because an entry about the archive would have to be archived, too. It
//! needs no agreement: committed entries are equal everywhere, so two members may store the same.

mod coverage;
mod marks;
mod report;
mod schedule;
mod upload;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::backup::archive::{ArchiveCounts, ArchiveStatus, Gap, Errand, Point};
use quorate_api::backup::{History, Restorable, Schedule, Success};
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::divergence::FRESH;
use quorate_replica::frames::Frame;
use tokio::sync::{Notify, mpsc};

pub(crate) use self::coverage::Coverage;
use self::coverage::NO_ARCHIVE;
use self::marks::Marks;
use self::report::{Activity, Progress, Report};
use crate::health::gossip_interval::GossipInterval;
use crate::local::LocalNode;
use crate::shards::Table;

/// The first cluster format whose members know the reports.
pub(crate) const FORMAT: u64 = 4;
const TOLD_EVERY: Duration = Duration::from_secs(1);
/// An attempt that does not move for so long no longer keeps the next member from trying.
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// The least time by which an entry may be late. The next member takes over well within it.
const GRACE_MIN: Duration = Duration::from_secs(30);
/// How long entries that no other member has are waited for, if a silent one may have them.
const SILENT_AWAITED: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
struct Setting {
    /// A hash of the place. Reports about another one say nothing about this one.
    place: u64,
    every: Duration,
}

/// This member's last attempt, which has failed.
#[derive(Debug)]
struct Failed {
    why: String,
    at: Mono,
    in_a_row: u32,
}

/// What is known about one place.
#[derive(Debug, Default)]
struct Known {
    progress: Progress,
    marks: Marks,
    heard: BTreeMap<NodeId, (Mono, Report)>,
    /// The end of the archive, as this member has last seen it in the destination itself.
    seen_end: Option<u64>,
    failed: Option<Failed>,
    /// Since when a file is due, and nobody works on it.
    due_since: Option<Mono>,
    /// Since when no member that is heard has the next entry.
    lost_since: Option<Mono>,
}

#[derive(Debug, Default)]
pub(crate) struct Archive {
    setting: Option<Setting>,
    known: Known,
    /// When the attempt that is under way has last moved.
    moved_at: Option<Mono>,
    /// Tells the task in [`upload`] to make an attempt.
    turn: Rc<Notify>,
    /// To whoever touches the destination, once that task runs.
    pub(crate) errands: Option<mpsc::Sender<Errand>>,
    /// The last report that was sent.
    told: Option<(Mono, Activity)>,
    told_bytes: Bytes,
    /// The node is about to end, and has applied up to this entry.
    ends_at: Option<Index>,
    /// Its shard is the child of a split, and not in the root's map yet. If it were given up, the
    /// next child would get its cluster id, and find its files.
    pub(crate) awaits_map: bool,
    counts: ArchiveCounts,
    pub(crate) coverage: Coverage,
}

/// The entry before the first one in this member's log. Those before a fork are the parent's.
fn log_after(replica: &Replica) -> u64 {
    let split = replica.catalog().forked_at().0.saturating_sub(1);
    replica.group().map_or(0, |group| group.first().prev().0.max(split))
}

/// The last good backup, if it is in the place of `schedule`.
fn last_backup<'a>(history: &'a History, schedule: &Schedule) -> Option<&'a Success> {
    history.last.as_ref().filter(|last| last.place == schedule.place())
}

/// The index of that backup, and how far back the archive reached at that time.
fn recorded(local: &LocalNode, replica: &Replica) -> Option<(u64, Option<Restorable>)> {
    let history = local.backup_history(replica);
    let last = last_backup(&history, local.config.backups.as_ref()?)?;
    Some((last.index, history.restorable))
}

/// The entry up to which the record of the backups knows of every gap. The backup that a gap makes
/// due may be earlier than the file after the gap, and then its maker has seen none.
fn checked_index(local: &LocalNode, replica: &Replica) -> u64 {
    recorded(local, replica).map_or(0, |(backup, restorable)| {
        restorable.map_or(backup, |it| it.checked.max(it.from.index).min(backup))
    })
}

impl Archive {
    /// Takes this node's schedule. At a start that must come before the first turn, which may cut
    /// the log.
    pub(crate) fn follow(&mut self, schedule: Option<&Schedule>, replica: &mut Replica) {
        let setting = schedule.and_then(|schedule| {
            // The archive goes on through a change of keys.
            let place = Schedule { key_ids: String::new(), ..schedule.clone() }.place();
            let place = xxhash_rust::xxh3::xxh3_64(place.as_bytes());
            Some(Setting { place, every: schedule.archive_every? })
        });
        if setting.map(|it| it.place) != self.place() {
            self.known = Known::default();
        }
        self.setting = setting;
        replica.keep_for_archive(setting.map(|_| Index(self.archived())));
    }

    fn place(&self) -> Option<u64> {
        self.setting.map(|setting| setting.place)
    }

    /// The last entry of the archive; 0 if there is none, or if that is not known.
    fn archived(&self) -> u64 {
        self.known.progress.reach.map_or(0, |reach| reach.end.index)
    }

    /// Checks on each tick that every group has a member with the backup settings.
    pub(crate) fn check_coverage(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        stretch: &GossipInterval,
        table: &Table,
    ) {
        if replica.group().is_none() {
            return;
        }
        if local.config.backups.is_some() && !local.is_shard() {
            self.coverage.note(replica.node(), self.place().unwrap_or(NO_ARCHIVE), replica.now());
            if self.setting.is_none() {
                self.tell(NO_ARCHIVE, replica, stretch);
            }
        }
        self.coverage.on_tick(local, replica, stretch, table);
    }

    pub(crate) fn on_tick(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        stretch: &GossipInterval,
    ) {
        let Some(setting) = self.setting.filter(|_| replica.group().is_some()) else { return };
        if replica.is_forking() {
            return replica.keep_for_archive(Some(replica.applied()));
        }
        let split = replica.catalog().forked_at().0.saturating_sub(1);
        replica.keep_for_archive(Some(Index(self.archived().max(split))));
        let (replica, now, known) = (&*replica, replica.now(), &mut self.known);
        known.heard.retain(|node, (at, _)| {
            now.since(*at) < FRESH * stretch.of(*node) && replica.is_reachable(*node)
        });
        known.marks.note(replica, Index(known.progress.settled));
        let is_lost = self.lost(replica).is_some();
        self.known.lost_since = is_lost.then(|| self.known.lost_since.unwrap_or(now));
        if self.is_turn(setting.every, local, replica) {
            self.moved_at = Some(now);
            self.turn.notify_one();
        }
        self.tell(setting.place, replica, stretch);
    }

    /// The next entries of the archive, if neither this member nor any that it hears has them.
    fn lost(&self, replica: &Replica) -> Option<Gap> {
        let others = self.known.heard.values().map(|(_, report)| report.log_after);
        let (archived, last) = (self.archived(), others.fold(log_after(replica), u64::min));
        (archived > 0 && last > archived).then_some(Gap { first: archived + 1, last })
    }

    /// The same, once there was time for a member with these entries to be heard.
    fn lost_for_good(&self, replica: &Replica) -> Option<Gap> {
        let hears_all = self.known.heard.len() + 1 >= replica.members().iter().count();
        let waited = replica.now().since(self.known.lost_since?);
        self.lost(replica).filter(|_| waited >= if hears_all { FRESH } else { SILENT_AWAITED })
    }

    fn is_stalled(&self, now: Mono) -> bool {
        self.moved_at.is_some_and(|at| now.since(at) >= STALLED_AFTER)
    }

    fn activity(&self, replica: &Replica) -> Activity {
        match self.moved_at {
            Some(_) if !self.is_stalled(replica.now()) => Activity::Working,
            None if self.known.failed.is_none() && replica.has_state() => Activity::Idle,
            _ => Activity::Unable,
        }
    }

    /// Why this member adds nothing to the archive.
    fn failure(&self, now: Mono) -> Option<&str> {
        let stalled = self.is_stalled(now).then_some("the destination does not respond");
        stalled.or_else(|| Some(self.known.failed.as_ref()?.why.as_str()))
    }

    /// Sends this member's report, once a second and when it begins or ends an attempt.
    fn tell(&mut self, place: u64, replica: &Replica, stretch: &GossipInterval) {
        let (now, activity) = (replica.now(), self.activity(replica));
        let is_told = |(at, told): (Mono, _)| told == activity && now.since(at) < TOLD_EVERY;
        if self.told.is_some_and(is_told) || replica.format() < FORMAT {
            return;
        }
        self.told = Some((now, activity));
        let (progress, failure) = (self.known.progress, self.failure(now).map(str::to_owned));
        let report = Report { place, progress, log_after: log_after(replica), activity, failure };
        let is_news = std::mem::replace(&mut self.told_bytes, report.encode()) != self.told_bytes;
        let frame = Frame::Archive { report: self.told_bytes.clone() };
        for (node, _) in replica.members().iter().filter(|(node, _)| *node != replica.node()) {
            if is_news || stretch.is_due(node, now) {
                replica.send_frame(node, LinkKind::Control, &frame);
            }
        }
    }

    pub(crate) fn heard(&mut self, from: NodeId, report: Bytes, now: Mono) {
        match Report::decode(report).inspect(|report| self.coverage.note(from, report.place, now)) {
            Ok(report) if Some(report.place) == self.place() => {
                self.learn(report.progress);
                self.known.heard.insert(from, (now, report));
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(from = from.0, %error, "malformed report of the archive"),
        }
    }

    /// Takes in what this member or another one has found out.
    fn learn(&mut self, news: Progress) {
        let before = self.known.progress;
        self.known.progress.merge(news);
        let after = self.known.progress;
        if (after.reach, after.settled) != (before.reach, before.settled) {
            (self.known.due_since, self.known.failed) = (None, None);
        }
        if let Some((before, after)) = before.reach.zip(after.reach)
            && after.missing != before.missing
            && let Gap { first: first @ 1.., last } = after.missing
        {
            self.counts.gaps += 1;
            tracing::warn!("the archive has a gap: entries {first} to {last} can't be restored");
        }
    }

    /// The node is about to end. Whoever stops a cluster after a mistake needs its last entries.
    pub(crate) fn begin_to_drain(&mut self, replica: &Replica) {
        self.ends_at = Some(replica.applied());
    }

    /// True unless this member can still add entries from before [`Archive::begin_to_drain`].
    pub(crate) fn is_drained(&self, replica: &Replica) -> bool {
        self.setting.is_none()
            || self.ends_at.is_none_or(|index| index.0 <= self.known.progress.settled)
            || self.activity(replica) == Activity::Unable
            || !self.can_go_on(replica)
    }

    /// `None` if this node has no archive.
    pub(crate) fn status(
        &self,
        (schedule, history): (&Schedule, &History),
        replica: &Replica,
    ) -> Option<ArchiveStatus> {
        let (every, now) = (self.setting?.every, replica.now());
        let Progress { reach, settled, by } = self.known.progress;
        let last =
            last_backup(history, schedule).map(|it| Point { index: it.index, at_ms: it.at_ms });
        let oldest = history.restorable.filter(|_| last.is_some()).map(|it| it.from);
        let restorable = reach.and_then(|reach| {
            let from = oldest.into_iter().chain(last).find(|it| it.index >= reach.missing.last)?;
            Some((from, reach.end.max(from)))
        });
        let gap = self.lost_for_good(replica).or(reach.map(|reach| reach.missing));
        let others = self.known.heard.iter().map(|(node, (_, it))| (*node, it.failure.as_deref()));
        let mut failures = [(replica.node(), self.failure(now))].into_iter().chain(others);
        let lag = self.known.marks.age(now);
        let lapse = self.coverage.archive_lapse().map(|(cause, _)| cause);
        Some(ArchiveStatus {
            end: reach.map(|reach| reach.end),
            settled,
            by: replica.members().get(by).map(|member| member.name.clone()).unwrap_or_default(),
            restorable,
            lag_ms: u64::try_from(lag.as_millis()).unwrap_or(u64::MAX),
            is_overdue: lapse.is_some() || lag > every.saturating_add(every.max(GRACE_MIN)),
            gap: gap.filter(|gap| last.is_some_and(|last| last.index < gap.last)),
            shard_of_gap: None,
            failure: failures
                .find_map(|(node, why)| {
                    Some(format!("{} reports: {}", replica.name_of(node), why?))
                })
                .or(lapse),
            counts: self.counts,
        })
    }
}
