//! The scrub: once a day every member reads all of its data again, to find damage early.
//!
//! Checksums find damage only when bytes are read, and the digest proves only that members *wrote*
//! the same. Both miss data that rot unread, in memory or on disk. So all members freeze their
//! state at the same entry, hash all records, and compare. A member that differs stops
//! ([`crate::divergence`]). Then each reads its own log and snapshot again.
//!
//! That entry is the first whose stamp is in a new day. The cluster's id decides when its days
//! begin, so that clusters on one machine do not scrub together. An idle leader proposes an entry
//! for it. The work is done in one small step per tick, on a lane with low priority.

pub(crate) mod state;

use std::time::Duration;

use quorate_consensus::Index;
use quorate_consensus::log::{LogEntry, LogError};
use quorate_consensus::peers::{ClusterId, LinkKind};
use quorate_engine::EngineError;
use quorate_keyspace::snapshot::Export;
use xxhash_rust::xxh3::Xxh3Default;

use crate::frames::Frame;
use crate::jobs::Job;
use crate::replica::{Replica, Stop};
use crate::scrub::state::{Finding, STEP_BYTES, Stage, Walk};

/// How long the result is reported, so that slower members can compare.
const TOLD: Duration = Duration::from_secs(3600);

/// Whether a day of the cluster ends between two stamps. A cluster's first stamp ends none.
fn day_ends(every: Duration, cluster: ClusterId, before_ms: u64, after_ms: u64) -> bool {
    let every_ms = u64::try_from(every.as_millis()).unwrap_or(u64::MAX).max(1);
    let day_of = |timestamp_ms: u64| timestamp_ms.saturating_add(cluster.0 % every_ms) / every_ms;
    before_ms != 0 && day_of(before_ms) != day_of(after_ms)
}

impl Replica {
    /// Whether an entry with the time `now_ms` would begin a scrub.
    pub(crate) fn is_scrub_due(&self, now_ms: u64) -> bool {
        let before_ms = self.machine.keyspace().timestamp_ms();
        day_ends(self.settings.scrub_every, self.cluster, before_ms, now_ms)
    }

    /// The entry just applied has advanced the state's time from `before_ms`. If a scrub is still
    /// running, the new day gets none.
    pub(crate) fn begin_scrub_if_due(&mut self, before_ms: u64) {
        let keyspace = self.machine.keyspace();
        let (every, cluster) = (self.settings.scrub_every, self.cluster);
        if !matches!(self.scrub.stage, Stage::Idle)
            || !day_ends(every, cluster, before_ms, keyspace.timestamp_ms())
        {
            return;
        }
        self.scrub.stage = Stage::Content(Some(Box::new(Walk {
            index: self.machine.applied(),
            export: Export::new(keyspace.view()),
            hash: Xxh3Default::new(),
            piece: Vec::with_capacity(STEP_BYTES),
        })));
    }

    /// On each tick: starts the next step, and acts on damage that was found.
    pub(crate) fn tick_scrub(&mut self) -> Result<(), Stop> {
        self.step_scrub();
        match self.scrub.damage.take() {
            Some(damage) if self.can_be_spared() => Err(Stop(damage)),
            damage => {
                self.scrub.damage = damage;
                Ok(())
            }
        }
    }

    fn step_scrub(&mut self) {
        match &mut self.scrub.stage {
            Stage::Content(walk) => {
                let Some(mut walk) = walk.take() else { return };
                let step = move || {
                    let more = walk.step();
                    Job::ContentScrubbed(walk, more)
                };
                self.jobs.run(&*self.lanes.scrub, step);
            }
            Stage::Log { next, end, reading } if !*reading => {
                let log = self.log.borrow();
                let low = (*next).max(log.first_index(self.id));
                let bytes_max = u64::try_from(STEP_BYTES).unwrap_or(u64::MAX);
                // No durable entries are left to check.
                let Some(reader) =
                    (low < *end).then(|| log.reader(self.id, low, *end, bytes_max).ok()).flatten()
                else {
                    drop(log);
                    return self.scrub_over();
                };
                *reading = true;
                let read = move || Job::LogScrubbed(reader.read());
                self.jobs.run(&*self.lanes.scrub, read);
            }
            Stage::Log { .. } | Stage::Idle => {}
        }
    }

    fn scrub_over(&mut self) {
        self.scrub.stage = Stage::Idle;
        self.scrub.done += 1;
        self.check_own_snapshot();
        let index = self.scrub.finding.map_or(0, |finding| finding.index.0);
        tracing::info!(node = self.name, index, "scrubbed");
    }

    /// A part of the content was read.
    pub(crate) fn content_scrubbed(&mut self, walk: Box<Walk>, more: Result<bool, EngineError>) {
        match more {
            Ok(true) => self.scrub.stage = Stage::Content(Some(walk)),
            Ok(false) => {
                let hash = walk.hash.digest();
                let finding = Finding { index: walk.index, hash, at: self.now() };
                self.scrub.finding = Some(finding);
                self.scrub.stage =
                    Stage::Log { next: Index(1), end: walk.index.next(), reading: false };
                self.tell_finding();
                self.compare_content();
            }
            Err(error) => {
                self.scrub.stage = Stage::Idle;
                self.found_damage(crate::apply::storage::stop_for_engine(&error).0);
            }
        }
    }

    /// A part of the log was read.
    pub(crate) fn log_scrubbed(&mut self, read: Result<Vec<LogEntry>, LogError>) {
        let Stage::Log { next, reading, .. } = &mut self.scrub.stage else { return };
        *reading = false;
        let wrong = match read {
            Ok(entries) => match entries.last() {
                Some(last) => {
                    *next = last.index.next();
                    return;
                }
                None => return self.scrub_over(),
            },
            // The segment was cut off meanwhile, which is normal, or it has vanished.
            Err(LogError::Purged { index, .. })
                if self.log.borrow().first_index(self.id) > index =>
            {
                return;
            }
            Err(error) => error,
        };
        if wrong.is_damage() || matches!(wrong, LogError::Purged { .. }) {
            self.scrub.stage = Stage::Idle;
            self.found_damage(wrong.to_string());
        } else {
            tracing::warn!(error = %wrong, "the log can't be read again now");
            self.scrub_over();
        }
    }

    /// A scrub, a backup or a snapshot transfer has found damage. Clients are safe, because their
    /// reads check the bytes too. So this node waits with stopping until the majority can do
    /// without it.
    pub fn found_damage(&mut self, what: String) {
        if self.scrub.damage.is_some() {
            return;
        }
        tracing::error!(
            node = self.name,
            what,
            "damage was found. This node stops as soon as all other voters can be reached; its \
             next start fetches the state from them. Alone, it goes on: take a backup now \
             (`quorate backup create`)"
        );
        self.scrub.damage = Some(what);
    }

    fn can_be_spared(&self) -> bool {
        let Some(group) = &self.group else { return false };
        let own = self.node;
        let voters = group.configuration().voters;
        let mut others = voters.iter().filter(|voter| **voter != own).peekable();
        others.peek().is_some() && others.all(|voter| self.is_reachable(*voter))
    }

    /// Tells the others what this node has found, as long as they may need it.
    pub fn tell_finding(&self) {
        let Some(Finding { index, hash, at }) = self.scrub.finding else { return };
        let Some(group) = &self.group else { return };
        if self.now().since(at) > TOLD {
            return;
        }
        let frame = Frame::Scrubbed { index, hash };
        let own = self.node;
        for node in group.configuration().members().into_iter().filter(|node| *node != own) {
            self.send_frame(node, LinkKind::Control, &frame);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);
    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn a_day_ends_once_for_all_members_and_not_with_the_first_stamp() {
        let ends =
            |cluster, before_ms, after_ms| day_ends(DAY, ClusterId(cluster), before_ms, after_ms);
        assert!(!ends(0, 0, 20_000 * DAY_MS), "the first stamp");
        assert!(!ends(0, DAY_MS, 2 * DAY_MS - 1));
        assert!(ends(0, 2 * DAY_MS - 1, 2 * DAY_MS));
        assert!(ends(0, DAY_MS, 9 * DAY_MS), "days without an entry count once");
        assert!(!ends(0, 5, 5));
        // Another cluster's days begin at another time.
        assert!(ends(1_000, 2 * DAY_MS - 1_001, 2 * DAY_MS - 1_000));
        assert!(!ends(1_000, 2 * DAY_MS - 1, 2 * DAY_MS));
    }
}
