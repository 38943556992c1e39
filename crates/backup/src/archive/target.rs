//! Defines the target of a point-in-time recovery, and determines where the replay of each Raft
//! group stops.
//!
//! Entries of different groups are ordered only by their timestamps. If the target is an entry of
//! one shard, the other shards therefore stop at that entry's time. Commands such as FLUSHALL need
//! special handling: they reach several shards at different times, and must be undone in all of
//! those shards.

use std::collections::BTreeSet;

use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::command::Routing;
use quorate_api::scope::Scope;
use quorate_api::shards::ShardId;
use quorate_offline::archive::LogEntry;
use quorate_offline::archive::logged::{self, LoggedWrite, RequestKind};

use super::{ArchiveError, ArchiveItem, Entries, Group};
use crate::Destination;

/// The maximum difference between the timestamps with which different groups log one broadcast
/// command, such as FLUSHALL. Each group's leader uses its own clock.
const BROADCAST_APART_MS: u64 = 10_000;
/// Writes of named keys are too common to be matched reliably. Only a write in the same millisecond
/// counts as part of the same request, and a write up to this much earlier causes a warning.
const WRITE_APART_MS: u64 = 100;

/// The state to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The state before the entry with this index, in an unsharded cluster.
    Before(u64),
    /// The state before this entry of a shard or of the root group.
    BeforeIn(ShardId, u64),
    /// The state after the last entry whose timestamp is at or before this time, in Unix
    /// milliseconds.
    Until(u64),
    /// The latest state in the backup location.
    End,
}

impl Target {
    /// True if the target precedes `point`, so that the state at `point` includes too much.
    pub(super) fn is_before(self, point: RecoveryPoint) -> bool {
        match self {
            Self::Before(index) | Self::BeforeIn(_, index) => index <= point.index,
            Self::Until(at_ms) => at_ms < point.at_ms,
            Self::End => false,
        }
    }

    /// True if the target includes no entry after `point`.
    pub(super) fn is_reached_at(self, point: RecoveryPoint) -> bool {
        self.is_before(RecoveryPoint { index: point.index.saturating_add(1), ..point })
    }

    /// Determines where the replay of each of `groups` stops.
    pub(super) fn of_groups(
        self,
        destination: &dyn Destination,
        groups: &[Group],
    ) -> Result<ResolvedTarget, ArchiveError> {
        let at_ms = match (self, groups.len()) {
            (Self::Before(index), 2..) => {
                return Err(ArchiveError::Failed(format!(
                    "the index {index} is ambiguous, because each shard has its own log. Specify \
                     SHARD:INDEX as `backup log` prints it, such as 1:{index} for shard 1, or \
                     0:{index} for an entry from before the first split"
                )));
            }
            (Self::BeforeIn(_, index), ..2) => {
                let why = format!(
                    "the cluster has no shards; specify the entry as {index}, without a shard \
                     number"
                );
                return Err(ArchiveError::Failed(why));
            }
            (Self::BeforeIn(shard, index), _) => {
                return around(destination, groups, (shard, index));
            }
            (Self::Until(at_ms), _) => at_ms,
            (Self::Before(_) | Self::End, _) => u64::MAX,
        };
        Ok(ResolvedTarget {
            wanted: self,
            at_ms,
            targets: vec![self; groups.len()],
            warnings: Vec::new(),
        })
    }
}

/// A restore target, resolved for each group.
pub(super) struct ResolvedTarget {
    wanted: Target,
    /// The time to which all groups are restored.
    pub(super) at_ms: u64,
    /// The target of each group, starting with the root group.
    targets: Vec<Target>,
    /// Warnings by shard. Each is shown only if its shard exists at the target.
    warnings: Vec<(ShardId, String)>,
}

impl ResolvedTarget {
    /// Returns the target of `shard`, even if the backup location has no file of that shard.
    pub(super) fn of(&self, shard: ShardId) -> Target {
        let other =
            if self.wanted == Target::End { Target::End } else { Target::Until(self.at_ms) };
        self.targets.get(usize::from(shard.0)).copied().unwrap_or(other)
    }

    /// True if the restored cluster must include `shard`. `groups` is the number of groups in the
    /// backup location.
    pub(super) fn needs(&self, shard: ShardId, groups: usize) -> bool {
        match self.wanted {
            Target::End => usize::from(shard.0) < groups,
            Target::BeforeIn(named, _) => shard <= named,
            Target::Before(_) | Target::Until(_) => false,
        }
    }

    pub(super) fn warn_about(&self, shard: ShardId) {
        let own = self.warnings.iter().filter(|(of, _)| *of == shard);
        own.for_each(|(_, warning)| tracing::warn!("warning: {warning}"));
    }
}

/// A write that the router may have sent to other groups, too. The log entries of one client
/// request yield equal `MultiGroupWrite` values in all of those groups.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MultiGroupWrite {
    /// The router has sent the whole command with this name to several groups.
    Broadcast(&'static str, WriteScope),
    /// A command in this database that is always divided by its keys, such as DEL.
    ByKeys(u8),
    /// MSET, or a transaction of simple writes, in this database. The router divides such a write
    /// among shards only for cache keys. The log does not show whether the keys were cache keys, so
    /// every such write in a namespace that is spread by hash slots counts.
    CacheWrite(u8),
}

/// The data that a broadcast command changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WriteScope {
    AllGroups,
    AllShards,
    Database(u8),
    /// The search index with this name. Every shard logs the command, but only one has the index.
    Index(Vec<u8>),
}

impl MultiGroupWrite {
    /// Derives from the command's routing whether `write` can have parts in other logs.
    fn of(write: &LoggedWrite<'_>) -> Option<Self> {
        let is_spread = matches!(write.scope, Some(Scope::Slots { .. }));
        match write.within {
            RequestKind::Nothing if !write.is_continuation() => Self::of_command(write, is_spread),
            RequestKind::Transaction if is_spread && write.spec.is_cache_write() => {
                Some(Self::CacheWrite(write.db))
            }
            RequestKind::Nothing | RequestKind::Transaction | RequestKind::Script => None,
        }
    }

    fn of_command(write: &LoggedWrite<'_>, is_spread: bool) -> Option<Self> {
        let has_database = matches!(write.scope, Some(Scope::Whole | Scope::Databases));
        let broadcast = |subject| Self::Broadcast(write.spec.name, subject);
        match write.spec.routing {
            Routing::AllGroups(_) => Some(broadcast(WriteScope::AllGroups)),
            Routing::AllShards(_) => Some(broadcast(WriteScope::AllShards)),
            Routing::Database(_) | Routing::Slot(_) => {
                (!has_database).then(|| broadcast(WriteScope::Database(write.db)))
            }
            Routing::Index => Some(broadcast(WriteScope::Index(write.args.at(1).to_vec()))),
            Routing::Divided(_) => Some(Self::ByKeys(write.db)),
            Routing::CacheWrite => {
                (is_spread && !write.spec.has_single_key()).then_some(Self::CacheWrite(write.db))
            }
            Routing::None
            | Routing::Keys
            | Routing::KeysAndDatabase
            | Routing::KeysAndPatterns
            | Routing::TwoDatabases
            | Routing::NewIndex
            | Routing::Root
            | Routing::Shared
            | Routing::OwnGroup => None,
        }
    }

    /// Returns the name of the command if the router sends the whole command to several groups.
    fn broadcast_name(&self) -> Option<&'static str> {
        if let Self::Broadcast(name, _) = self { Some(name) } else { None }
    }

    fn is_broadcast(&self) -> bool {
        self.broadcast_name().is_some()
    }

    /// Returns whether `group` can have a part of this write.
    fn reaches(&self, group: ShardId) -> bool {
        group != ShardId::ROOT || matches!(self, Self::Broadcast(_, WriteScope::AllGroups))
    }
}

/// Returns the writes in `entry` that the router may have sent to other groups, too. Returns none
/// for an undecodable entry of a later version, which is reported when it is replayed.
fn divided_writes(entry: &LogEntry) -> BTreeSet<MultiGroupWrite> {
    let mut kinds = BTreeSet::new();
    let read = logged::each_write(entry, &mut |write| kinds.extend(MultiGroupWrite::of(&write)));
    if read.is_ok() { kinds } else { BTreeSet::new() }
}

fn missing_part(group: ShardId, command: &str) -> String {
    format!(
        "{} has no matching command within {} s of the selected {command}, so it is restored to \
         the time of the selected entry. This is expected if the shard stores only other \
         databases. If `backup log` shows the command earlier in this group, that command is not \
         undone",
        group.name(),
        BROADCAST_APART_MS / 1000
    )
}

fn around(
    destination: &dyn Destination,
    groups: &[Group],
    (shard, index): (ShardId, u64),
) -> Result<ResolvedTarget, ArchiveError> {
    let Some(own) = groups.get(usize::from(shard.0)) else {
        let why = format!("there is no shard {shard}: the cluster has {}", groups.len() - 1);
        return Err(ArchiveError::Failed(why));
    };
    let mut entries = Entries::after(destination, own, index.saturating_sub(1));
    let (at_ms, entry) = loop {
        match entries.read()? {
            Some(ArchiveItem::Entry(point, entry)) if point.index == index => {
                break (point.at_ms, entry);
            }
            Some(ArchiveItem::Entry(point, _)) if point.index < index => {}
            Some(ArchiveItem::Missing(_)) => {}
            Some(ArchiveItem::Entry(..)) | None => {
                return Err(ArchiveError::Unreachable(format!(
                    "{destination} has no entry {index} of {} that contains writes; specify an \
                     entry that `backup log` prints, or a time",
                    shard.name()
                )));
            }
        }
    };
    let mut divided = divided_writes(&entry);
    // A command such as SCRIPT FLUSH deletes no keys. It must not decide where another shard's log
    // ends if it merely shares an entry with a write that does.
    let changes_keys = |kind: &MultiGroupWrite| !kind.reaches(ShardId::ROOT);
    if divided.iter().any(changes_keys) {
        divided.retain(changes_keys);
    }
    let broadcast_name = divided.iter().find_map(MultiGroupWrite::broadcast_name);
    let is_broadcast = broadcast_name.is_some();
    divided.retain(|kind| kind.is_broadcast() == is_broadcast);
    let (mut targets, mut earlier, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    for group in groups {
        let its = group.shard;
        let may_have_part = its != shard && divided.iter().any(|kind| kind.reaches(its));
        let part = if may_have_part { nearest(destination, group, &divided, at_ms)? } else { None };
        if may_have_part
            && part.is_none()
            && let Some(command) = broadcast_name
        {
            warnings.push((its, missing_part(its, command)));
        }
        targets.push(match part {
            _ if its == shard => Target::Before(index),
            Some(part) if is_broadcast || part.at_ms == at_ms => Target::Before(part.index),
            part => {
                earlier.extend(part.map(|part| (part.at_ms, its, part.index)));
                Target::Until(at_ms)
            }
        });
    }
    if let Some((first_ms, shard, index)) = earlier.into_iter().min() {
        tracing::warn!(
            "warning: the write in entry {shard}:{index} is {} ms earlier, and is not undone. \
             If it is a part of the same command, name that entry instead",
            at_ms - first_ms
        );
    }
    Ok(ResolvedTarget { wanted: Target::BeforeIn(shard, index), at_ms, targets, warnings })
}

/// Finds the entry of `group` that is nearest to `at_ms` and contains one of the writes in `kinds`.
/// Entries after `at_ms` are considered only if `kinds` has a broadcast command.
fn nearest(
    destination: &dyn Destination,
    group: &Group,
    kinds: &BTreeSet<MultiGroupWrite>,
    at_ms: u64,
) -> Result<Option<RecoveryPoint>, ArchiveError> {
    let (before_ms, after_ms) = if kinds.iter().any(MultiGroupWrite::is_broadcast) {
        (BROADCAST_APART_MS, BROADCAST_APART_MS)
    } else {
        (WRITE_APART_MS, 0)
    };
    let mut entries = Entries::since(destination, group, at_ms.saturating_sub(before_ms));
    let mut nearest = None::<RecoveryPoint>;
    while let Some(found) = entries.read()? {
        let ArchiveItem::Entry(point, entry) = found else { continue };
        let distance_ms = point.at_ms.abs_diff(at_ms);
        let is_nearer = nearest.is_none_or(|it| distance_ms < it.at_ms.abs_diff(at_ms));
        if point.at_ms > at_ms && (distance_ms > after_ms || !is_nearer) {
            break;
        }
        if is_nearer && !divided_writes(&entry).is_disjoint(kinds) {
            nearest = Some(point);
        }
    }
    Ok(nearest)
}

#[cfg(test)]
mod tests {
    use quorate_api::{CommandId, OwnedArgs, command};

    use super::*;

    #[test]
    fn only_the_first_log_entry_of_a_multi_step_ft_dropindex_is_a_restore_target() {
        for (position, is_target) in [("", true), ("position", false)] {
            let words = OwnedArgs::new(["FT.DROPINDEX", "x", "DD", "\0STEP", position]);
            let spec = command::spec(CommandId::FtDropindex);
            let write = LoggedWrite {
                db: 0,
                spec,
                args: words.as_args(),
                within: RequestKind::Nothing,
                scope: None,
            };
            assert_eq!(MultiGroupWrite::of(&write).is_some(), is_target);
        }
    }

    #[test]
    fn logged_writes_are_classified_as_broadcast_split_by_key_cache_or_single_group() {
        let shard = Scope::Shard { slots: 9 };
        let broadcast = |name, subject| Some(MultiGroupWrite::Broadcast(name, subject));
        let index = WriteScope::Index(b"x".into());
        for (name, within, scope, expected) in [
            ("FLUSHALL", RequestKind::Nothing, shard, broadcast("FLUSHALL", WriteScope::AllShards)),
            ("FLUSHDB", RequestKind::Nothing, shard, broadcast("FLUSHDB", WriteScope::Database(3))),
            ("FLUSHDB", RequestKind::Nothing, Scope::Databases, None),
            ("FLUSHDB", RequestKind::Nothing, Scope::Whole, None),
            ("FT.DROPINDEX", RequestKind::Nothing, Scope::Whole, broadcast("FT.DROPINDEX", index)),
            ("DEL", RequestKind::Nothing, Scope::Whole, Some(MultiGroupWrite::ByKeys(3))),
            ("DEL", RequestKind::Script, Scope::slot(1), None),
            ("MSET", RequestKind::Nothing, Scope::slot(1), Some(MultiGroupWrite::CacheWrite(3))),
            ("MSET", RequestKind::Nothing, Scope::Whole, None),
            ("SET", RequestKind::Transaction, Scope::slot(1), Some(MultiGroupWrite::CacheWrite(3))),
            ("SET", RequestKind::Nothing, Scope::slot(1), None),
            (
                "UNLINK",
                RequestKind::Transaction,
                Scope::slot(1),
                Some(MultiGroupWrite::CacheWrite(3)),
            ),
            ("INCR", RequestKind::Transaction, Scope::slot(1), None),
            (
                "SCRIPT.FLUSH",
                RequestKind::Nothing,
                shard,
                broadcast("SCRIPT.FLUSH", WriteScope::AllGroups),
            ),
        ] {
            let words = OwnedArgs::new([name, "x"]);
            let spec = command::lookup(name.as_bytes()).unwrap();
            let write =
                LoggedWrite { db: 3, spec, args: words.as_args(), within, scope: Some(scope) };
            assert_eq!(MultiGroupWrite::of(&write), expected, "{write:?}");
        }
    }
}
