//! Rebuilds the state at a restore target by loading the last backup before the target and
//! replaying the archived entries after that backup.
//!
//! An archive file records a state digest only at its end. The caller therefore receives the state
//! at the target, and the replay continues to the end of the file to verify the digest, which
//! covers all earlier changes.

use std::io;
use std::path::Path;

use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::shards::{Ownership, ShardId, ShardMap, Slots};
use quorate_offline::archive::planted::{self, PlantedBug};
use quorate_offline::archive::{LogEntry, ReplayState, logged};
use quorate_offline::backup::Header;
use quorate_offline::recover::{ReportFn, Step};

use super::forks::{ReplayStart, ShardSplits};
use super::group::groups_strict;
use super::listing::{ReplayPath, way_from};
use super::reading::{BackupLoader, point_of_backup, replay_file};
use super::spans::{common_spans, named_point};
use super::target::ResolvedTarget;
use super::{ArchiveError, Group, Target, ends, exact_time, groups, spans, watermark};
use crate::{Destination, File, Name};

/// The rebuilt state of one group. Its digest matches the digest that the cluster recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuiltState {
    /// The group's cluster ID, and the index and time of its last entry.
    pub header: Header,
    /// The digest of the state.
    pub digest: u64,
    /// The name of the backup from which the state was built.
    pub backup: String,
    /// The number of entries applied to the backup.
    pub entries: u64,
    /// The group's latest state in the backup location.
    pub end: RecoveryPoint,
    /// The time up to which the replayed files are known to contain every write of the group.
    pub complete_until_ms: u64,
    /// The slots that the group serves.
    pub slots: Slots,
    /// The namespace and slots that a shard owns, or `None` for the root group.
    pub owner: Option<Ownership>,
}

/// The rebuilt states of all groups of a cluster. Each key belongs to exactly one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuiltCluster {
    /// The root group.
    pub root: RebuiltState,
    /// The other groups, shard 1 first.
    pub shards: Vec<RebuiltState>,
    /// The namespace and the slots of each shard.
    pub map: ShardMap,
}

impl RebuiltCluster {
    /// Returns the time up to which the replayed files are known to contain every write of every
    /// group. The backup location cannot show whether the cluster accepted later writes.
    pub fn complete_until_ms(&self) -> u64 {
        let shards = self.shards.iter().map(|shard| shard.complete_until_ms);
        shards.fold(self.root.complete_until_ms, u64::min)
    }

    /// Returns `None` unless each key has exactly one owner.
    fn new(root: RebuiltState, shards: Vec<RebuiltState>) -> Option<Self> {
        let owners = shards.iter().map(|it| it.owner.clone()).collect::<Option<_>>()?;
        let map = ShardMap::of_owners(owners)?;
        let root_has_slots = root.slots.count() > 0;
        (root_has_slots == shards.is_empty()).then_some(Self { root, shards, map })
    }
}

/// Builds the state of each group of `cluster` at `target`, starting with the root group, and
/// passes each state to `take` once. Only the shards that existed at the target are built. The
/// output of `take` is valid only if this function succeeds. One state exists at a time: in memory,
/// or in the empty directory `engine_dir`.
///
/// # Errors
/// [`ArchiveError`]. An unreachable target is an error, and never yields an earlier state.
pub fn state_at(
    destination: &dyn Destination,
    (cluster, target): (&str, Target),
    engine_dir: Option<&Path>,
    take: &mut dyn FnMut(&ReplayState) -> io::Result<()>,
    tell: ReportFn<'_>,
) -> Result<RebuiltCluster, ArchiveError> {
    let mut groups = if target == Target::End {
        groups_strict(destination, cluster)?
    } else {
        groups(destination, cluster)?
    };
    let aim = target.of_groups(destination, &groups)?;
    groups.iter_mut().for_each(|group| group.ignore_unreadable_after(aim.at_ms));
    let with_times = |error| match error {
        ArchiveError::Unreachable(cause) if groups.len() > 1 => {
            with_nearest_times(destination, &groups, aim.at_ms, &cause)
        }
        error => error,
    };
    let shards = shards_in_backups(&groups, &aim);
    let ways = groups.iter().take(usize::from(shards) + 1).map(|group| {
        aim.warn_about(group.shard);
        let search = ReplayPlanner {
            destination,
            root: cluster,
            group,
            target: aim.of(group.shard),
            shards,
        };
        search.way().map_err(|error| error.in_group(group))
    });
    let mut ways = ways.collect::<Result<Vec<_>, _>>().map_err(with_times)?.into_iter();
    let (mut backups, mut forks) =
        (BackupLoader::new(destination, engine_dir), ShardSplits::default());
    let mut all = Vec::new();
    for shard in (0..).map(ShardId) {
        let unknown = Group::of_shard(cluster, shard);
        let group = groups.get(usize::from(shard.0)).unwrap_or(&unknown);
        let search =
            ReplayPlanner { destination, root: cluster, group, target: aim.of(shard), shards };
        let way = match (ways.next(), forks.start_of(shard)) {
            (Some(way), _) => Ok(way),
            (None, Some(start)) => {
                aim.warn_about(shard);
                search.way_from(start)
            }
            (None, None) if aim.needs(shard, groups.len()) || shard.0 < forks.highest() => {
                let why = "this shard was created by a split, but the archive of its parent group \
                           does not reach that split before the restore target";
                Err(ArchiveError::Unreachable(why.to_owned()))
            }
            (None, None) => break,
        };
        let built = way.and_then(|way| build(&search, way, (&mut backups, &mut forks), take, tell));
        all.push(built.map_err(|error| with_times(error.in_group(group)))?);
    }
    let root = all.remove(0);
    let cause = "the restore target is in the middle of a shard split, when not every key has \
                 exactly one owner";
    RebuiltCluster::new(root, all)
        .ok_or_else(|| with_times(ArchiveError::Unreachable(cause.to_owned())))
}

/// Returns the shard count of the last backup in which the states of all groups precede the target,
/// or else of the first backup. Backups with more shards are not used, so that the replay includes
/// the later splits.
fn shards_in_backups(groups: &[Group], aim: &ResolvedTarget) -> u16 {
    let is_early = |(name, file): &&(Name, File)| {
        groups.iter().take(usize::from(name.shards) + 1).all(|group| {
            let own = group.backups.iter().find(|(_, it)| it.name == file.name);
            let points =
                [own.map(|(name, _)| named_point(name)), group.states.get(&file.name).copied()];
            points.into_iter().flatten().all(|point| !aim.of(group.shard).is_before(point))
        })
    };
    let backups = groups.first().map_or(&[][..], |root| &root.backups);
    backups.iter().rfind(is_early).or(backups.first()).map_or(0, |(name, _)| name.shards)
}

/// Returns an error with `cause` that names the restorable times nearest to `at_ms` for all
/// `groups`.
fn with_nearest_times(
    destination: &dyn Destination,
    groups: &[Group],
    at_ms: u64,
    cause: &str,
) -> ArchiveError {
    let spans = match common_spans(destination, groups) {
        Ok(spans) => spans,
        Err(error) => {
            return ArchiveError::Unreachable(format!(
                "{cause}. Finding the nearest restorable target also failed: {error}"
            ));
        }
    };
    if spans.is_empty() {
        return ArchiveError::Unreachable(format!(
            "{cause}. The archive covers no time range after a backup, as is normal if the \
             cluster was idle. To restore a backup without the archive, specify a file from \
             `quorate backup list`, and no restore target"
        ));
    }
    let all = spans.iter().flat_map(|span| [span.from.at_ms, span.to.at_ms]);
    let (later, earlier): (Vec<_>, Vec<_>) = all.partition(|it| *it > at_ms);
    let nearest = earlier.into_iter().max().into_iter().chain(later.into_iter().min());
    with_nearest(cause, &Vec::from_iter(nearest.map(|it| format!("the time '{}'", exact_time(it)))))
}

fn with_nearest(cause: &str, targets: &[String]) -> ArchiveError {
    ArchiveError::Unreachable(match targets {
        [] => cause.to_owned(),
        [only] => format!("{cause}. The nearest possible target is {only}"),
        both => format!("{cause}. The nearest possible targets are {}", both.join(" and ")),
    })
}

/// Builds the state of one group.
fn build(
    search: &ReplayPlanner<'_>,
    (start, way): (ReplayStart, ReplayPath),
    (backups, forks): (&mut BackupLoader<'_>, &mut ShardSplits),
    take: &mut dyn FnMut(&ReplayState) -> io::Result<()>,
    tell: ReportFn<'_>,
) -> Result<RebuiltState, ArchiveError> {
    let (ReplayPlanner { destination, root, group, target, .. }, from) = (*search, start.state);
    let end = group.end_after(destination, from)?;
    let mut replay = start
        .load(root, backups, tell)
        .map_err(|error| search.with_way_around(from.index, error))?;
    let mut taken = None;
    let mut look = |replay: &ReplayState, next: Option<&LogEntry>| {
        let header = replay.header();
        tell(Step::Replay { entries: header.index.0 - from.index, of: way.end.index - from.index });
        let is_there = next.map_or(header.index.0 == way.end.index, |entry| {
            let at_ms = logged::timestamp_ms(entry).unwrap_or(header.timestamp_ms);
            target.is_before(RecoveryPoint { index: entry.index.0, at_ms })
        });
        if taken.is_none() {
            forks.note(&start, replay);
        }
        if is_there && taken.is_none() {
            let owner = replay.ownership().cloned();
            taken = Some((header, replay.keyspace().digest(), replay.slots(), owner));
            take(replay).map_err(|it| {
                ArchiveError::Failed(format!("can't store the replayed state: {it}"))
            })?;
        }
        Ok(())
    };
    look(&replay, None)?;
    for file in &way.files {
        replay_file(destination, file, &mut replay, &mut look)?;
    }
    let (header, digest, slots, owner) =
        taken.expect("the end of the way is the last state that is taken");
    let (backup, entries) = (start.backup.name, header.index.0 - from.index);
    // A scheduled backup contains every write that was acknowledged before the time in its name,
    // however old the last entry of an idle shard is. A manual backup may be stale.
    let backup_ms = Name::parse(&backup).map_or(0, |name| name.at_ms);
    let complete_until_ms = group.whole_until_ms(way.end).max(backup_ms);
    Ok(RebuiltState { header, digest, backup, entries, end, complete_until_ms, slots, owner })
}

/// Finds the files needed for a target by their names, before any large file is read.
#[derive(Clone, Copy)]
struct ReplayPlanner<'a> {
    destination: &'a dyn Destination,
    /// The id of the whole cluster.
    root: &'a str,
    group: &'a Group,
    target: Target,
    /// The shard count from `shards_in_backups`. Backups with more shards are not used.
    shards: u16,
}

impl<'a> ReplayPlanner<'a> {
    /// Returns the last backup before the target, and its position.
    fn backup(&self) -> Result<Option<(&'a File, RecoveryPoint)>, ArchiveError> {
        for backup in self.group.backups.iter().rev().filter(|(it, _)| it.shards <= self.shards) {
            if !self.target.is_before(named_point(&backup.0)) {
                // Only the header has the exact time.
                let point = point_of_backup(self.destination, backup)
                    .map_err(|error| self.with_way_around(backup.0.index, error))?;
                if !self.target.is_before(point) {
                    return Ok(Some((&backup.1, point)));
                }
            }
        }
        Ok(None)
    }

    /// Adds advice to the `error` of the backup at `index`, if the archive reaches that state from
    /// an earlier backup. There is no automatic fallback, because that replay is longer, and the
    /// cause may be a missing encryption key.
    fn with_way_around(&self, index: u64, error: ArchiveError) -> ArchiveError {
        let Self { destination, group: Group { cluster, backups, .. }, .. } = *self;
        let ArchiveError::File { name, why } = &error else { return error };
        let earlier = backups.iter().rfind(|(name, _)| name.index < index).filter(|earlier| {
            let is_there = |way: &ReplayPath| way.end.index >= index;
            let Ok(from) = point_of_backup(destination, earlier) else { return false };
            way_from(destination, cluster, from, is_there).is_ok_and(|way| is_there(&way))
        });
        let Some((_, File { name: earlier, .. })) = earlier else { return error };
        let why = format!(
            "{why}. The archive can rebuild the same state from {earlier}. To use that earlier \
             backup, move the unusable backup out of the backup location, and repeat the command"
        );
        ArchiveError::File { name: name.clone(), why }
    }

    fn way(&self) -> Result<(ReplayStart, ReplayPath), ArchiveError> {
        let destination = self.destination;
        let Some((backup, from)) = self.backup()? else {
            return Err(self.unreachable(&format!(
                "{destination} has no backup from before the restore target"
            )));
        };
        self.way_from(ReplayStart::in_backup(backup, self.group.shard, from))
    }

    fn way_from(&self, start: ReplayStart) -> Result<(ReplayStart, ReplayPath), ArchiveError> {
        let Self { destination, root, group, target, .. } = *self;
        let way = way_from(destination, &group.cluster, start.state, |way| {
            target.is_reached_at(way.end)
        })?;
        let is_whole = match target {
            Target::Before(_) | Target::BeforeIn(..) => target.is_reached_at(way.end),
            Target::Until(at_ms) => group.whole_until_ms(way.end) >= at_ms,
            Target::End => way.resumes_at.is_none() && way.end.index >= group.watermark,
        };
        if is_whole || (way.resumes_at.is_some() && planted::is(PlantedBug::MissingFileIgnored)) {
            return Ok((start, way));
        }
        let last = &way.files.last().map_or(&start.backup, |(_, file)| file).name;
        let lost_end = (way.end.index < group.watermark).then(|| group.watermark.saturating_add(1));
        let mut demanding_files = watermark::pattern(&group.cluster);
        if group.is_sharded || group.end.index > 0 {
            demanding_files = format!("{demanding_files} and {}", ends::name(root));
        }
        Err(self.unreachable(&match way.resumes_at.or(lost_end) {
            Some(next) if way.resumes_at.is_none() => format!(
                "{destination} is missing the archive file after {last}, with the entries {} to \
                 {}: they were never archived, or the file was removed. If the cluster is still \
                 running, run `quorate doctor`. To restore the latest archived state without \
                 these entries, move {demanding_files} out of the backup location",
                way.end.index + 1,
                next - 1
            ),
            Some(next) => format!(
                "{destination} is missing the archive file after {last}, with the entries {} to {}",
                way.end.index + 1,
                next - 1
            ),
            None if group.is_sharded => format!(
                "this group's archive in {destination} ends with {last}, and {} does not show \
                 that the group was idle from then until the restore target, so writes may be \
                 missing. A running cluster updates the .ends file within the archive-every \
                 interval after it archives a write",
                ends::name(root)
            ),
            None => format!(
                "the archive in {destination} ends with {last}, before the target. An idle \
                 cluster adds no files, so if nothing was written in between, the nearest \
                 possible target has the same data. A running cluster archives new writes within \
                 the archive-every interval"
            ),
        }))
    }

    /// Returns an error with `cause`. For an unsharded cluster, it names the nearest possible
    /// targets.
    fn unreachable(&self, cause: &str) -> ArchiveError {
        if self.group.is_sharded {
            return ArchiveError::Unreachable(cause.to_owned());
        }
        let spans = match spans(self.destination, &self.group.cluster) {
            Ok(spans) => spans,
            Err(error) => {
                return ArchiveError::Unreachable(format!(
                    "{cause}. Finding the nearest restorable target also failed: {error}"
                ));
            }
        };
        let is_alone = |it: &RecoveryPoint| {
            !spans.iter().any(|span| (span.from.index..=span.to.index).contains(&it.index))
        };
        let alone = self.group.backups.iter().map(|(name, _)| named_point(name)).filter(is_alone);
        let all = spans.iter().flat_map(|span| [span.from, span.to]).chain(alone);
        let (later, earlier): (Vec<_>, Vec<_>) = all.partition(|it| self.target.is_before(*it));
        let nearest = earlier.into_iter().max().into_iter().chain(later.into_iter().min());
        let shown = |it: RecoveryPoint| {
            format!("before entry {} ({})", it.index.saturating_add(1), exact_time(it.at_ms))
        };
        with_nearest(cause, &Vec::from_iter(nearest.map(shown)))
    }
}
