//! Raises and clears alarms, and logs each change (`docs/design/administration.md`).
//!
//! Each member checks only its own condition, and includes its active alarms in its health reports.
//! Every node therefore knows the alarms of all reachable members, even if the cluster has no
//! leader or can't accept writes.

mod messages;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_api::alarm::{Alarm, AlarmKind, AlarmKinds, AlarmScope};
use quorate_api::backup::BackupStatus;
use quorate_api::buffers::{Pool, SharedBufferKind};
use quorate_consensus::NodeId;
use quorate_env::Mono;
use quorate_replica::Replica;

use crate::cluster::archive::{ArchiveCoordinator, CoverageTracker};
use crate::cluster::health::gossip::Gossip;
use crate::cluster::health::isolation::PartitionDetector;
use crate::cluster::reports::StatusTable;
use crate::cluster::status::backup_status;
use crate::context::local::LocalNode;

/// How often a node checks the conditions that raise alarms.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Conditions that also occur briefly in a healthy cluster, such as having no leader during an
/// election, must last this long to raise an alarm.
const RAISE_DELAY: Duration = Duration::from_secs(2);
/// How long a shard split or move must be blocked to raise an alarm. A node restart blocks these
/// operations for a shorter time, and so raises no alarm.
const BLOCKED_RAISE_DELAY: Duration = Duration::from_secs(30);
/// How long the alarm for full memory or a full disk stays active after the condition has ended. A
/// full store accepts a write whenever a key is removed, so the alarm would otherwise flap.
const HOLD_TIME: Duration = Duration::from_secs(3);
/// How long the alarm for a refused client stays active, so that an operator can still find it.
const REFUSAL_HOLD_TIME: Duration = Duration::from_mins(5);
/// An alarm that recurs within this time is flapping. To avoid flooding the log, the node logs the
/// end of a flapping alarm only after the alarm has stayed clear for this time.
const FLAP_WINDOW: Duration = Duration::from_secs(60);

/// Delays raising or clearing one kind of alarm, so that brief changes don't make the alarm flap.
#[derive(Clone, Copy, Debug, Default)]
struct Debounce {
    /// When the alarm's condition began. `None` once the condition and its hold time have ended.
    since: Option<Mono>,
    /// When a check last detected the alarm's condition.
    seen_at: Mono,
}

impl Debounce {
    /// Records whether this check detected the condition, and returns whether the alarm is active.
    fn is_raised(&mut self, kind: AlarmKind, is_seen: bool, now: Mono) -> bool {
        let (raise_delay, hold_time) = match kind {
            AlarmKind::MemoryFull | AlarmKind::DiskFull => (Duration::ZERO, HOLD_TIME),
            AlarmKind::NoLeader
            | AlarmKind::NotServing
            | AlarmKind::DiskStalled
            | AlarmKind::OpenFiles => (RAISE_DELAY, Duration::ZERO),
            AlarmKind::ShardsBlocked => (BLOCKED_RAISE_DELAY, Duration::ZERO),
            _ => (Duration::ZERO, Duration::ZERO),
        };
        if is_seen {
            self.since = self.since.or(Some(now));
            self.seen_at = now;
        } else if now.since(self.seen_at) >= hold_time {
            self.since = None;
        }
        self.since.is_some_and(|since| now.since(since) >= raise_delay)
    }
}

/// Tracks whether one kind of alarm was last logged as raised or as ended.
#[derive(Clone, Copy, Debug, Default)]
struct LoggedAlarmState {
    is_raised: bool,
    /// The time of the last check at which the alarm was active.
    raised_at: Option<Mono>,
    /// How long the alarm must stay clear before its end is logged.
    clear_delay: Duration,
}

impl LoggedAlarmState {
    /// Records the alarm's current state. Returns true if the caller should log a state change.
    fn update(&mut self, is_raised: bool, now: Mono) -> bool {
        let clear_for = self.raised_at.map_or(Duration::MAX, |at| now.since(at));
        let was_raised = self.is_raised;
        if is_raised && !was_raised {
            self.clear_delay = if clear_for < FLAP_WINDOW { FLAP_WINDOW } else { Duration::ZERO };
        }
        if is_raised {
            self.raised_at = Some(now);
        }
        self.is_raised = is_raised || (clear_for < self.clear_delay && was_raised);
        self.is_raised != was_raised
    }
}

#[derive(Debug, Default)]
pub(crate) struct Alarms {
    next_check: Mono,
    kinds: BTreeMap<AlarmKind, (Debounce, LoggedAlarmState)>,
    raised: Vec<Alarm>,
    /// The lowest `max-memory` among the members at the previous alarm check.
    memory_limit: u64,
    /// For each use of the buffer pool, when its limit last caused a client to be rejected. Entries
    /// expire after [`REFUSAL_HOLD_TIME`].
    refusals: BTreeMap<SharedBufferKind, Mono>,
}

/// Returns the alarm conditions that currently hold on this node, before debouncing.
fn detect_conditions(
    local: &LocalNode,
    replica: &Replica,
    isolation: &PartitionDetector,
    backup: Option<&BackupStatus>,
    coverage: &CoverageTracker,
) -> AlarmKinds {
    let mut seen = replica.refusals();
    if replica.is_loading() {
        // A replica that is still loading has stale state. Report only disk problems, because they
        // can prevent the replica from loading.
        let mut disk_alarms = AlarmKinds::default();
        for kind in [AlarmKind::DiskFull, AlarmKind::DiskStalled] {
            disk_alarms.add_if(kind, seen.has(kind));
        }
        return disk_alarms;
    }
    // A node that is closed to clients counts as cut off even if it is the leader. Such a node
    // raises `NotServing` instead of `NoLeader`.
    let lacks_leader = isolation.is_cut_off() && !seen.has(AlarmKind::NotServing);
    seen.add_if(AlarmKind::NoLeader, lacks_leader);
    seen.add_if(AlarmKind::NotCatchingUp, replica.not_catching_up().is_some());
    // Only the root group raises these backup alarms. A shard has its own log archive, but the root
    // group manages its backups.
    if let Some(backup) = backup
        && !local.is_shard()
    {
        seen.add_if(AlarmKind::BackupFailed, backup.history.failure.is_some());
        seen.add_if(AlarmKind::BackupOverdue, backup.is_overdue);
        let is_on_data_volume = local.config.backups_on_data_volume.load(Ordering::Relaxed);
        seen.add_if(AlarmKind::BackupOnDataVolume, is_on_data_volume);
    }
    if let Some(archive) = backup.and_then(|backup| backup.archive.as_ref()) {
        seen.add_if(AlarmKind::ArchiveOverdue, archive.is_overdue);
        seen.add_if(AlarmKind::ArchiveGap, archive.gap.is_some_and(|gap| gap.first > 0));
    }
    seen.add_if(AlarmKind::BackupOverdue, coverage.backup_lapse().is_some());
    seen.add_if(AlarmKind::ArchiveOverdue, coverage.archive_lapse().is_some());
    seen
}

/// True if this node can evaluate the alarm `kind` itself, from the Raft log or from the leader.
/// The node then ignores that alarm in other members' health reports, because those members may
/// lag.
fn is_evaluated_locally(kind: AlarmKind, local: &LocalNode) -> bool {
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

/// Determines whether an alarm that the members `raisers` have raised affects the clients of the
/// whole cluster, of this node, or only of other nodes.
fn scope(kind: AlarmKind, raisers: &[NodeId], replica: &Replica) -> AlarmScope {
    let own = replica.node();
    let voters = &replica.configuration().voters;
    let is_healthy =
        |node: &&NodeId| !raisers.contains(node) && (**node == own || replica.is_reachable(**node));
    // A follower that exceeds its memory limit still appends entries, so `MemoryFull` can't cost
    // the cluster its quorum.
    let lacks_majority = kind != AlarmKind::MemoryFull
        && voters.iter().filter(is_healthy).count() <= voters.len() / 2;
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
    /// The active alarms of this node and of the other reachable members.
    pub(crate) fn raised(&self) -> &[Alarm] {
        &self.raised
    }

    /// Collects the refusals of `pool`, and returns the names of the limits that clients have
    /// reached recently.
    fn note_refusals(&mut self, pool: &Pool, now: Mono) -> Vec<&'static str> {
        self.refusals.retain(|_, at| now.since(*at) < REFUSAL_HOLD_TIME);
        for consumer in pool.take_refusals() {
            if self.refusals.insert(consumer, now).is_none() {
                // Log the alarm even if it is already active, because its message names an
                // additional limit.
                self.kinds.entry(AlarmKind::BuffersFull).or_default().1.is_raised = false;
            }
        }
        self.refusals.keys().map(|consumer| consumer.name()).collect()
    }

    /// Periodically re-evaluates all alarms, logs changes, and passes this node's alarms to
    /// `gossip`.
    pub(crate) fn on_tick(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        gossip: &mut Gossip,
        isolation: &PartitionDetector,
        archive: &ArchiveCoordinator,
        table: &StatusTable,
    ) {
        let now = replica.now();
        // A node that has not joined a cluster raises no alarms. Its join status explains the
        // delay.
        if now < self.next_check || replica.group().is_none() {
            return;
        }
        self.next_check = now + CHECK_INTERVAL;
        let backup = backup_status(local, replica, archive);
        let coverage = &archive.coverage;
        let mut seen = detect_conditions(local, replica, isolation, backup.as_ref(), coverage);
        // All groups of a node share one pool, so only the root group reports its refusals.
        let refusals = if local.is_shard() {
            Vec::new()
        } else {
            self.note_refusals(&local.config.buffers, now)
        };
        seen.add_if(AlarmKind::BuffersFull, !refusals.is_empty());
        let mut own = AlarmKinds::default();
        let obstacle = table.split_obstacle.as_deref().or(table.obstacle.as_deref());
        seen.add_if(AlarmKind::ShardsBlocked, obstacle.is_some());
        let archive = backup.and_then(|backup| backup.archive).unwrap_or_default();
        // Reset the `MemoryFull` alarm when `max-memory` is increased. During its hold time, the
        // alarm would wrongly report that the data has reached the new limit.
        let previous_limit = self.memory_limit;
        self.memory_limit = replica.smallest_memory_bytes();
        if previous_limit < self.memory_limit {
            self.kinds.entry(AlarmKind::MemoryFull).or_default().0 = Debounce::default();
        }
        let details =
            messages::MessageInputs { archive: &archive, coverage, obstacle, refusals: &refusals };
        self.raised.clear();
        for kind in AlarmKind::ALL {
            let (debounce, log_state) = self.kinds.entry(kind).or_default();
            own.add_if(kind, debounce.is_raised(kind, seen.has(kind), now));
            let mut raisers = Vec::from_iter(own.has(kind).then(|| replica.node()));
            if !is_evaluated_locally(kind, local) {
                raisers.extend(gossip.raisers(kind, replica));
            }
            let alarm = (!raisers.is_empty()).then(|| {
                let scope = scope(kind, &raisers, replica);
                messages::alarm(kind, scope, &raisers, (local, replica, gossip), details)
            });
            match (log_state.update(alarm.is_some(), now), &alarm) {
                (true, Some(Alarm { text, advice, .. })) => {
                    tracing::warn!("alarm {}: {text}. To clear the alarm, {advice}", kind.as_str());
                }
                (true, None) => tracing::info!("alarm {} has ended", kind.as_str()),
                (false, _) => {}
            }
            self.raised.extend(alarm);
        }
        gossip.set_own_alarms(own, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Mono {
        Mono(Duration::from_secs(second))
    }

    /// Returns the seconds at which the alarm is active if its condition holds at the seconds
    /// `seen`.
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
    fn each_exceeded_buffer_limit_is_logged_once_and_stays_in_the_alarm_five_minutes() {
        let (mut alarms, pool) = (Alarms::default(), Pool::default());
        let mut check = |second, refusing: Option<SharedBufferKind>| {
            refusing.into_iter().for_each(|it| pool.account_of(it).note_refusal());
            let names = alarms.note_refusals(&pool, at(second));
            let log_state = &mut alarms.kinds.entry(AlarmKind::BuffersFull).or_default().1;
            (log_state.update(!names.is_empty(), at(second)), names)
        };
        assert_eq!(check(0, Some(SharedBufferKind::Watchers)), (true, vec!["watchers"]));
        assert_eq!(check(1, Some(SharedBufferKind::Watchers)), (false, vec!["watchers"]));
        let both = vec!["subscriptions", "watchers"];
        assert_eq!(check(2, Some(SharedBufferKind::Subscriptions)), (true, both));
        assert_eq!(check(301, None), (false, vec!["subscriptions"]));
        assert_eq!(check(400, None), (true, vec![]));
    }

    #[test]
    fn an_alarm_that_comes_and_goes_does_not_flood_the_log() {
        let mut log_state = LoggedAlarmState::default();
        let is_raised = |now: u64| (now < 1000 && now % 10 == 5) || now == 2000;
        let lines = (0..3000).filter(|now| log_state.update(is_raised(*now), at(*now)));
        assert_eq!(Vec::from_iter(lines), [5, 6, 15, 995 + 60, 2000, 2001]);
    }
}
