//! Watches this node's disk, and hands leadership over if it is too slow.
//!
//! A node applies entries only when its own disk has them, so a leader with a slow disk answers
//! slowly however fast the others are. Each member measures how long its log writes take, including
//! the one under way (a disk that hangs completes none), and reports that once a second. A slow
//! leader hands over to a voter whose disk is much faster. If all are slow, or share one device,
//! the leader stays.

use std::time::Duration;

use quorate_api::{EventKind, duration};
use quorate_consensus::Index;
use quorate_env::Mono;
use quorate_replica::Replica;

use crate::events::Events;
use crate::health::gossip::{Gossip, NO_SPACE, SLOW};
use crate::local::LocalNode;

/// The delay that is reported for a disk that was full a moment ago.
const HAD_NO_SPACE: Duration = Duration::from_secs(3599);

/// Another voter's disk must be this many times faster to justify a handover.
const FASTER: u32 = 4;

/// The pause between two handovers because of the disk.
const PAUSE: Duration = Duration::from_secs(10);

/// A leader whose disk has become slow waits this long before it decides, to learn whether other
/// disks became slow at the same time.
const GRACE: Duration = Duration::from_millis(200);

/// The pause between two events about a slow disk.
const TOLD_EVERY: Duration = Duration::from_secs(60);

/// Half the time for which a slow write is remembered.
const MEMORY: Duration = Duration::from_secs(5);

/// The slowest write of the last [`MEMORY`], and of the one before.
#[derive(Debug, Default)]
struct WorstDelay {
    since: Mono,
    now: Duration,
    before: Duration,
}

impl WorstDelay {
    fn note(&mut self, delay: Duration, now: Mono) {
        if now.since(self.since) > MEMORY {
            (self.since, self.before, self.now) = (now, self.now, Duration::ZERO);
        }
        self.now = self.now.max(delay);
    }

    fn get(&self) -> Duration {
        self.now.max(self.before)
    }
}

#[derive(Debug, Default)]
pub(crate) struct DiskWatch {
    /// When this node last handed over because of its disk.
    for_disk_at: Option<Mono>,
    /// Since when this node's disk is too slow to lead.
    slow_since: Option<Mono>,
    /// When the last event about the slow disk was sent.
    told_at: Option<Mono>,
    worst: WorstDelay,
}

/// How long recent writes of the log took.
fn disk_delay(replica: &Replica) -> Duration {
    if replica.lacks_space() || replica.is_short_of_space() {
        NO_SPACE
    } else {
        // Cap the delay, or a machine that was suspended during a write would report a full disk.
        replica.log_delay().min(HAD_NO_SPACE / 2)
    }
}

impl DiskWatch {
    /// Why this node's disk makes it a bad leader, or made it one a moment ago.
    pub(crate) fn disk_trouble(&self, replica: &Replica) -> Option<String> {
        let delay = self.worst_disk_delay(replica);
        if delay >= HAD_NO_SPACE {
            return Some(
                "the disk is full or too small for more data, or was a moment ago".to_owned(),
            );
        }
        let text = || format!("a write of the log takes up to {}", duration::rounded(delay));
        (delay >= SLOW).then(text)
    }

    /// The time of the slowest write in the last seconds, for the health report.
    pub(crate) fn worst_disk_delay(&self, replica: &Replica) -> Duration {
        let now = disk_delay(replica);
        if now >= NO_SPACE { now } else { self.worst.get() }
    }

    /// On each tick: a leader whose disk is too slow hands over.
    pub(crate) fn watch_disk(
        &mut self,
        local: &LocalNode,
        replica: &mut Replica,
        gossip: &mut Gossip,
        events: &mut Events,
    ) {
        let (now, delay) = (replica.now(), disk_delay(replica));
        self.worst.note(delay.min(HAD_NO_SPACE), now);
        let Some(trouble) = self.disk_trouble(replica).filter(|_| delay >= SLOW) else {
            if self.slow_since.take().is_some() {
                // The leader needs to know whether a majority has disk space.
                gossip.hurry(now);
            }
            return;
        };
        let Some(since) = self.slow_since else {
            self.slow_since = Some(now);
            // The others need to know this when they choose a successor.
            gossip.hurry(now);
            if self.told_at.is_none_or(|at| now.since(at) > TOLD_EVERY) {
                self.told_at = Some(now);
                let (kind, name) = (EventKind::DiskSlow, local.identity.name.clone());
                events.tell(local, kind, Index(0), &name, format!("{name}: {trouble}"));
            }
            return;
        };
        let leads = replica.is_elected();
        let lately = |at: Mono| now.since(at) < PAUSE;
        let waits = now.since(since) < GRACE || self.for_disk_at.is_some_and(lately);
        if !leads || waits {
            return;
        }
        let worth_it = delay / FASTER;
        let target = gossip.successor_that(replica, |node| gossip.disk_delay(node) <= worth_it);
        if let Some(target) = target {
            let member = replica.name_of(target);
            tracing::warn!(member, to = target.0, trouble, "handing leadership over");
            self.for_disk_at = Some(now);
            replica.transfer(target);
        }
    }
}
