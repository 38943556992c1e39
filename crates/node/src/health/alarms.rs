//! Raises and ends alarms, and logs that (`docs/decisions/0052`).
//!
//! Each member watches only its own condition, and sends the kinds that it has raised with its
//! health report. So every node knows the alarms of all members that it hears, without a leader and
//! without a write.

mod messages;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_api::alarm::{Alarm, AlarmKind, AlarmKinds, AlarmScope};
use quorate_api::backup::BackupStatus;
use quorate_consensus::NodeId;
use quorate_env::Mono;
use quorate_replica::Replica;

use crate::archive::{Archive, Coverage};
use crate::health::gossip::Gossip;
use crate::health::isolation::Isolation;
use crate::local::LocalNode;
use crate::shards::Table;
use crate::status::backup_status;

/// The pause between two checks for causes of alarms.
const PERIOD: Duration = Duration::from_millis(250);
/// A cause that also occurs briefly in a healthy cluster, such as an election, must last this long
/// to raise its alarm.
const RAISED_AFTER: Duration = Duration::from_secs(2);
/// How long a split or a move must be blocked. The restart of a node blocks them for less time.
const BLOCKED_AFTER: Duration = Duration::from_secs(30);
/// How long the alarm for full memory or a full disk outlasts its cause. A store at its limit
/// accepts a write whenever a key has gone, so the alarm would flicker.
const HELD_FOR: Duration = Duration::from_secs(3);
/// If an alarm comes back within this time, its next end is logged only once it has been gone this
/// long. This keeps a flickering alarm from flooding the log.
const LOG_QUIET: Duration = Duration::from_secs(60);

/// Turns the repeated checks of one cause into an alarm that does not flicker.
#[derive(Clone, Copy, Debug, Default)]
struct Debounce {
    since: Option<Mono>,
    seen_at: Mono,
}

impl Debounce {
    fn is_raised(&mut self, kind: AlarmKind, is_seen: bool, now: Mono) -> bool {
        let (after, held_for) = match kind {
            AlarmKind::MemoryFull | AlarmKind::DiskFull => (Duration::ZERO, HELD_FOR),
            AlarmKind::NoLeader
            | AlarmKind::NotServing
            | AlarmKind::DiskStalled
            | AlarmKind::OpenFiles => (RAISED_AFTER, Duration::ZERO),
            AlarmKind::ShardsBlocked => (BLOCKED_AFTER, Duration::ZERO),
            _ => (Duration::ZERO, Duration::ZERO),
        };
        if is_seen {
            (self.since, self.seen_at) = (self.since.or(Some(now)), now);
        } else if now.since(self.seen_at) >= held_for {
            self.since = None;
        }
        self.since.is_some_and(|since| now.since(since) >= after)
    }
}

/// What the log has said about one kind.
#[derive(Clone, Copy, Debug, Default)]
struct Logged {
    is_raised: bool,
    raised_at: Option<Mono>,
    /// How long the alarm must be gone before the log says so.
    quiet: Duration,
}

impl Logged {
    /// True if the log should now say that the alarm `is_raised`, or that it has ended.
    fn changes(&mut self, is_raised: bool, now: Mono) -> bool {
        let gone_for = self.raised_at.map_or(Duration::MAX, |at| now.since(at));
        let was_raised = self.is_raised;
        if is_raised && !was_raised {
            self.quiet = if gone_for < LOG_QUIET { LOG_QUIET } else { Duration::ZERO };
        }
        self.raised_at = if is_raised { Some(now) } else { self.raised_at };
        self.is_raised = is_raised || gone_for < self.quiet && was_raised;
        self.is_raised != was_raised
    }
}

#[derive(Debug, Default)]
pub(crate) struct Alarms {
    next: Mono,
    kinds: BTreeMap<AlarmKind, (Debounce, Logged)>,
    raised: Vec<Alarm>,
    /// The lowest `max-memory` at the last look.
    memory_limit: u64,
}

/// The causes that this node has at this moment.
fn look(
    local: &LocalNode,
    replica: &Replica,
    isolation: &Isolation,
    backup: Option<&BackupStatus>,
    coverage: &Coverage,
) -> AlarmKinds {
    let mut seen = replica.refusals();
    if replica.is_loading() {
        // A loading replica's state is old, so report only disk trouble, which may block the
        // loading.
        let mut of_disk = AlarmKinds::default();
        for kind in [AlarmKind::DiskFull, AlarmKind::DiskStalled] {
            of_disk.add_if(kind, seen.has(kind));
        }
        return of_disk;
    }
    // A node that serves no clients counts as cut off even if it leads, so don't raise `NoLeader`.
    let lacks_leader = isolation.is_cut_off() && !seen.has(AlarmKind::NotServing);
    seen.add_if(AlarmKind::NoLeader, lacks_leader);
    seen.add_if(AlarmKind::NotCatchingUp, replica.not_catching_up().is_some());
    // A shard has its own archive, but its backups are the root's.
    if let Some(backup) = backup.filter(|_| !local.is_shard()) {
        seen.add_if(AlarmKind::BackupFailed, backup.history.failure.is_some());
        seen.add_if(AlarmKind::BackupOverdue, backup.is_overdue);
        let is_beside_data = local.config.backups_on_data_volume.load(Ordering::Relaxed);
        seen.add_if(AlarmKind::BackupOnDataVolume, is_beside_data);
    }
    if let Some(archive) = backup.and_then(|backup| backup.archive.as_ref()) {
        seen.add_if(AlarmKind::ArchiveOverdue, archive.is_overdue);
        seen.add_if(AlarmKind::ArchiveGap, archive.gap.is_some_and(|gap| gap.first > 0));
    }
    seen.add_if(AlarmKind::BackupOverdue, coverage.backup_lapse().is_some());
    seen.add_if(AlarmKind::ArchiveOverdue, coverage.archive_lapse().is_some());
    seen
}

/// True if this node learns of the cause from the log or the leader. Other members' reports of it
/// are then ignored, because those members may be behind.
fn is_known_here(kind: AlarmKind, local: &LocalNode) -> bool {
    match kind {
        AlarmKind::Importing
        | AlarmKind::RaisedByHand
        | AlarmKind::NotCatchingUp
        | AlarmKind::ShardsBlocked => true,
        AlarmKind::BackupFailed | AlarmKind::BackupOverdue => local.config.backups.is_some(),
        AlarmKind::ArchiveOverdue | AlarmKind::ArchiveGap => {
            local.config.backups.as_ref().is_some_and(|it| it.archive_every.is_some())
        }
        _ => false,
    }
}

/// Whose clients are affected when the members `raisers` have raised `kind`.
fn scope(kind: AlarmKind, raisers: &[NodeId], replica: &Replica) -> AlarmScope {
    let (own, voters) = (replica.node(), &replica.configuration().voters);
    let is_fit =
        |node: &&NodeId| !raisers.contains(node) && (**node == own || replica.is_reachable(**node));
    // A follower that is beyond the memory limit still takes the leader's entries.
    let lacks_majority =
        kind != AlarmKind::MemoryFull && voters.iter().filter(is_fit).count() <= voters.len() / 2;
    if !kind.refuses_writes()
        || matches!(kind, AlarmKind::Importing | AlarmKind::RaisedByHand)
        || lacks_majority
        || replica.leader().is_some_and(|leader| raisers.contains(&leader))
    {
        AlarmScope::Cluster
    } else if raisers.contains(&own) {
        AlarmScope::ThisNode
    } else {
        AlarmScope::OtherNodes
    }
}

impl Alarms {
    /// The alarms of this node and of the members that it hears.
    pub(crate) fn raised(&self) -> &[Alarm] {
        &self.raised
    }

    /// On each tick.
    pub(crate) fn on_tick(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        gossip: &mut Gossip,
        isolation: &Isolation,
        archive: &Archive,
        table: &Table,
    ) {
        let now = replica.now();
        // A node in no cluster raises no alarms: its join status says what it waits for.
        if now < self.next || replica.group().is_none() {
            return;
        }
        self.next = now + PERIOD;
        let backup = backup_status(local, replica, archive);
        let coverage = &archive.coverage;
        let mut seen = look(local, replica, isolation, backup.as_ref(), coverage);
        let mut own = AlarmKinds::default();
        let obstacle = table.split_obstacle.as_deref().or(table.obstacle.as_deref());
        seen.add_if(AlarmKind::ShardsBlocked, obstacle.is_some());
        let archive = backup.and_then(|backup| backup.archive).unwrap_or_default();
        // If it were held, the alarm would say that the new limit is reached.
        if std::mem::replace(&mut self.memory_limit, replica.smallest_memory_bytes())
            < self.memory_limit
        {
            self.kinds.entry(AlarmKind::MemoryFull).or_default().0 = Debounce::default();
        }
        let details = messages::Details { archive: &archive, coverage, obstacle };
        self.raised.clear();
        for kind in AlarmKind::ALL {
            let (debounce, logged) = self.kinds.entry(kind).or_default();
            own.add_if(kind, debounce.is_raised(kind, seen.has(kind), now));
            let mut raisers = Vec::from_iter(own.has(kind).then(|| replica.node()));
            if !is_known_here(kind, local) {
                raisers.extend(gossip.raisers(kind, replica));
            }
            let alarm = (!raisers.is_empty()).then(|| {
                let scope = scope(kind, &raisers, replica);
                messages::alarm(kind, scope, &raisers, (local, replica, gossip), details)
            });
            match (logged.changes(alarm.is_some(), now), &alarm) {
                (true, Some(Alarm { text, advice, .. })) => {
                    tracing::warn!("alarm {}: {text}. To end it, {advice}", kind.as_str());
                }
                (true, None) => tracing::info!("alarm {} has ended", kind.as_str()),
                (false, _) => {}
            }
            self.raised.extend(alarm);
        }
        gossip.tell_alarms(own, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Mono {
        Mono(Duration::from_secs(second))
    }

    /// The seconds in which `kind` is raised, if its cause is there in the seconds `seen`.
    fn raised(kind: AlarmKind, seen: &[u64]) -> Vec<u64> {
        let mut debounce = Debounce::default();
        (0..20).filter(|now| debounce.is_raised(kind, seen.contains(now), at(*now))).collect()
    }

    #[test]
    fn an_election_raises_no_alarm_and_a_store_at_its_limit_raises_one() {
        assert_eq!(raised(AlarmKind::NoLeader, &[1, 2, 5, 6, 7, 8]), [7, 8]);
        assert_eq!(raised(AlarmKind::MemoryFull, &[1, 4, 7]), Vec::from_iter(1..10));
    }

    #[test]
    fn an_alarm_that_comes_and_goes_does_not_flood_the_log() {
        let mut logged = Logged::default();
        let is_raised = |now: u64| (now < 1000 && now % 10 == 5) || now == 2000;
        let lines = (0..3000).filter(|now| logged.changes(is_raised(*now), at(*now)));
        assert_eq!(Vec::from_iter(lines), [5, 6, 15, 995 + 60, 2000, 2001]);
    }
}
