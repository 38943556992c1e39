//! Monitors this node's disk latency, and transfers leadership if the disk is too slow.
//!
//! A node applies an entry only after writing it to its own disk, so a leader with a slow disk
//! responds slowly regardless of its followers. Each member measures the latency of its log writes
//! and reports it once per second. The measurement includes the write in progress, because a hung
//! disk never completes a write. A slow leader transfers leadership to a voter with a much faster
//! disk. If all disks are slow, or the voters share one device, the leader does not change.
//!
//! A stalled or full disk causes a transfer almost immediately. A less severe slowdown must persist
//! for several seconds (see [`degradation`]).

mod degradation;
pub(crate) mod report;

use std::time::Duration;

use quorate_api::{EventKind, duration};
use quorate_consensus::Index;
use quorate_env::Mono;
use quorate_replica::Replica;
use quorate_replica::disk_state::{DiskState, HANDOVER_INTERVAL};

use self::degradation::SlowDiskDetector;
use self::report::DiskReport;
use crate::cluster::events::EventLog;
use crate::cluster::health::gossip::Gossip;
use crate::cluster::membership::votes::has_caught_up;
use crate::context::local::LocalNode;

/// Another voter's disk must be this many times faster to justify a leadership transfer.
const SPEEDUP_MIN: u32 = 4;

/// How long a leader with a slow disk waits before transferring leadership. During this time,
/// health reports show whether the other voters' disks have become slow as well.
const GRACE_PERIOD: Duration = Duration::from_millis(200);

/// The minimum interval between two `DiskSlow` events.
const EVENT_INTERVAL: Duration = Duration::from_secs(60);

/// The length of one window of disk latency measurements. A slow write counts for up to two
/// windows.
const WINDOW: Duration = Duration::from_secs(5);

/// The worst measurement in the current and the previous [`WINDOW`].
#[derive(Debug, Default)]
struct WorstReport {
    window_start: Mono,
    current: DiskReport,
    previous: DiskReport,
}

impl WorstReport {
    fn record(&mut self, report: DiskReport, now: Mono) {
        if now.since(self.window_start) > WINDOW {
            self.window_start = now;
            self.previous = std::mem::take(&mut self.current);
        }
        self.current = self.current.max(report);
    }

    fn get(&self) -> DiskReport {
        self.current.max(self.previous)
    }
}

#[derive(Debug, Default)]
pub(crate) struct DiskMonitor {
    /// When this node last started a leadership transfer because its disk was slow.
    last_transfer_at: Option<Mono>,
    /// When this node's disk became too slow for a leader. `None` while the latency is normal.
    slow_since: Option<Mono>,
    /// When this node last emitted a `DiskSlow` event.
    last_event_at: Option<Mono>,
    worst: WorstReport,
    /// The disk was stalled or lacked space on the previous tick.
    was_urgent: bool,
    degradation: SlowDiskDetector,
}

/// The lowest disk latency among the other reachable voters. Returns `None` on a learner, whose
/// disk delays no commit.
fn fastest_voter(replica: &Replica, gossip: &Gossip) -> Option<DiskReport> {
    let configuration = replica.configuration();
    if !configuration.is_voter(replica.node()) {
        return None;
    }
    let others = configuration.voters.iter().copied().filter(|node| {
        *node != replica.node() && replica.is_reachable(*node) && gossip.has_reported(*node)
    });
    others.map(|node| gossip.disk(node)).min()
}

/// Returns whether this node reaches a majority, but every such majority includes a voter whose
/// disk has recently stalled. A vote must be durable, so an election then waits for those disks.
fn is_majority_stalled(replica: &Replica, gossip: &Gossip, own: DiskReport) -> bool {
    let Some(group) = replica.group() else { return false };
    let has_majority_within = |worst: DiskReport| {
        group.configuration().has_quorum(|node| match node {
            _ if node == replica.node() => own <= worst,
            _ => replica.is_reachable(node) && gossip.disk(node) <= worst,
        })
    };
    has_majority_within(DiskReport::Stalled(Duration::MAX))
        && !has_majority_within(DiskReport::Degraded)
}

impl DiskMonitor {
    /// Describes the problem if this node's disk is slow or full, or was in the last few seconds.
    pub(crate) fn disk_trouble(&self, replica: &Replica) -> Option<String> {
        Some(match self.report(replica) {
            DiskReport::Fast(_) => return None,
            DiskReport::Degraded => {
                let latency = duration::rounded(self.degradation.latency()?);
                format!("writes to the Raft log take {latency}, much longer than on another voter")
            }
            DiskReport::Stalled(latency) => {
                format!("writes to the Raft log take up to {}", duration::rounded(latency))
            }
            DiskReport::RecentlyFull | DiskReport::NoSpace => {
                "the disk is full or too small for more data, or was a moment ago".to_owned()
            }
        })
    }

    /// Returns what this member's health reports say about its disk.
    pub(crate) fn report(&self, replica: &Replica) -> DiskReport {
        match replica.disk_state() {
            DiskState::LowOnSpace | DiskState::Full | DiskState::Unwritable => DiskReport::NoSpace,
            DiskState::Degraded | DiskState::Stalled => self.worst.get().max(DiskReport::Degraded),
            DiskState::Healthy => self.worst.get(),
        }
    }

    /// Records the disk latency on each tick. If this node is the leader and its disk is too slow,
    /// transfers leadership to a voter with a faster disk.
    pub(crate) fn watch_disk(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        gossip: &mut Gossip,
        events: &mut EventLog,
    ) {
        let now = replica.now();
        // `measured` is the state of this node's disk. `target_worst` is the worst disk state that
        // another voter may have for a leadership transfer to be worthwhile.
        let (measured, target_worst) = match replica.log_delay() {
            _ if replica.disk_state() >= DiskState::LowOnSpace => {
                (DiskReport::RecentlyFull, DiskReport::Stalled(Duration::MAX))
            }
            delay => (DiskReport::of(delay), DiskReport::of(delay / SPEEDUP_MIN)),
        };
        self.worst.record(measured, now);
        self.degradation.record(replica.last_log_write(), || fastest_voter(replica, gossip), now);
        replica.set_disk_degraded(self.degradation.latency().is_some());
        let lacks_leader = !replica.is_connected_to_leader();
        let is_stalled = lacks_leader && is_majority_stalled(replica, gossip, self.worst.get());
        replica.set_disks_stalled(is_stalled);
        let is_urgent = replica.disk_state() >= DiskState::Stalled;
        if std::mem::replace(&mut self.was_urgent, is_urgent) != is_urgent {
            // Report immediately even if the disk is already degraded, because the leader tracks
            // whether a majority has disk space.
            gossip.hurry(now);
        }
        let is_slow = replica.disk_state() != DiskState::Healthy;
        let trouble = if is_slow { self.disk_trouble(replica) } else { None };
        let Some(trouble) = trouble else {
            self.slow_since = None;
            return;
        };
        let Some(since) = self.slow_since else {
            self.slow_since = Some(now);
            // Report the slow disk immediately, so that the leader avoids this node as a transfer
            // target.
            gossip.hurry(now);
            if self.last_event_at.is_none_or(|at| now.since(at) > EVENT_INTERVAL) {
                self.last_event_at = Some(now);
                let kind = EventKind::DiskSlow;
                let name = local.identity.name.clone();
                events.tell(local, kind, Index(0), &name, format!("{name}: {trouble}"));
            }
            return;
        };
        let is_recent = |at: Mono| now.since(at) < HANDOVER_INTERVAL;
        let must_wait = now.since(since) < GRACE_PERIOD
            || self.last_transfer_at.is_some_and(is_recent)
            || (!is_urgent && self.degradation.is_cooling_down(now));
        if must_wait {
            return;
        }
        let target = gossip.successor_that(replica, |node| {
            gossip.disk(node) <= target_worst && (is_urgent || has_caught_up(replica, node))
        });
        if let Some(target) = target {
            let member = replica.name_of(target);
            tracing::warn!(member, to = target.0, trouble, "handing leadership over");
            self.last_transfer_at = Some(now);
            self.degradation.record_transfer();
            replica.transfer(target);
        }
    }
}
