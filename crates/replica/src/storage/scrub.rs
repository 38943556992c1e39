//! Implements the daily scrub, in which every member rereads all of its data to detect corruption
//! early.
//!
//! Checksums detect corruption only when data is read, and the state digest proves only that
//! members *wrote* the same data. Neither detects corruption of unread data, in memory or on disk.
//! So all members take a view of their state at the same entry, hash all records, and compare the
//! hashes. A member whose hash differs stops ([`crate::replica::divergence`]). Each member then
//! rereads its own log and snapshot.
//!
//! The scrub starts at the first entry whose timestamp falls into a new day; an idle leader
//! proposes an entry for this purpose. The start of the day is derived from the cluster ID, so that
//! clusters on one host do not scrub simultaneously. The scrub advances by one small step per tick,
//! on a low-priority worker thread.

use std::time::Duration;

use quorate_consensus::Index;
use quorate_consensus::log::{LogEntry, LogError};
use quorate_consensus::peers::LinkKind;
use quorate_engine::EngineError;
use quorate_env::Mono;
use quorate_keyspace::snapshot::SnapshotExporter;
use xxhash_rust::xxh3::Xxh3Default;

use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::context::scrub_time::day_ends;
use crate::encoding::frames::Frame;
use crate::storage::jobs::StorageJobResult;
use crate::storage::snapshots::PersistenceMode;

/// How long a member keeps sending the hash from its last scrub, so that slower members can compare
/// it with theirs.
const TOLD: Duration = Duration::from_secs(3600);

/// The bytes that one step of a scrub reads, so that the scrub takes a small share of each tick.
const STEP_BYTES: usize = 1024 * 1024;

/// An incremental pass that hashes all records in a keyspace view.
pub(crate) struct KeyspaceHashScan {
    index: Index,
    export: SnapshotExporter,
    hash: Xxh3Default,
    piece: Vec<u8>,
}

impl KeyspaceHashScan {
    /// Hashes the next chunk. Returns true if more remains.
    fn step(&mut self) -> Result<bool, EngineError> {
        self.piece.clear();
        let more = self.export.next(STEP_BYTES, &mut self.piece)?;
        self.hash.update(&self.piece);
        Ok(more)
    }
}

#[derive(Default)]
enum ScrubStage {
    #[default]
    Idle,
    /// Hashing the records. `None` while a worker thread runs a step.
    Content(Option<Box<KeyspaceHashScan>>),
    /// Rereading the log from `next` up to, but excluding, `end`.
    Log { next: Index, end: Index, reading: bool },
}

/// The result of a scrub.
#[derive(Clone, Copy, Debug)]
struct ScrubHash {
    index: Index,
    hash: u64,
    at: Mono,
}

/// The progress and the results of a replica's scrubs.
#[derive(Default)]
pub(crate) struct Scrubber {
    stage: ScrubStage,
    finding: Option<ScrubHash>,
    /// The corruption that was found. The node stops once all other voters are reachable.
    damage: Option<String>,
    pub(crate) done: u64,
}

impl Scrubber {
    /// The log index and the hash of all records from this node's last scrub.
    pub(crate) fn finding(&self) -> Option<(Index, u64)> {
        self.finding.map(|finding| (finding.index, finding.hash))
    }

    /// Starts a scrub if the entry just applied has advanced the state's time from `before_ms` into
    /// a new day. That day is skipped if a scrub is still running.
    pub(crate) fn begin_if_due(&mut self, on: &ReplicaContext, before_ms: u64) {
        let keyspace = on.keyspace();
        let (every, cluster) = (on.settings.scrub_every, on.cluster);
        if !matches!(self.stage, ScrubStage::Idle)
            || !day_ends(every, cluster, before_ms, keyspace.timestamp_ms())
        {
            return;
        }
        self.stage = ScrubStage::Content(Some(Box::new(KeyspaceHashScan {
            index: on.applied(),
            export: SnapshotExporter::new(keyspace.view()),
            hash: Xxh3Default::new(),
            piece: Vec::with_capacity(STEP_BYTES),
        })));
    }

    /// On each tick: starts the next step, and stops a corrupt node if all other voters are up.
    pub(crate) fn on_tick(
        &mut self,
        on: &ReplicaContext,
        durability: &mut PersistenceMode,
    ) -> Result<(), FatalError> {
        self.step(on, durability);
        let can_be_spared = |_: &mut String| {
            let mut voters =
                on.group().map(|group| group.configuration().voters).unwrap_or_default();
            voters.retain(|voter| *voter != on.node);
            !voters.is_empty() && voters.iter().all(|voter| on.is_reachable(*voter))
        };
        self.damage.take_if(can_be_spared).map_or(Ok(()), |damage| Err(FatalError(damage)))
    }

    fn step(&mut self, on: &ReplicaContext, durability: &mut PersistenceMode) {
        match &mut self.stage {
            ScrubStage::Content(walk) => {
                let Some(mut walk) = walk.take() else { return };
                let step = move || {
                    let more = walk.step();
                    StorageJobResult::ContentScrubbed(walk, more)
                };
                on.jobs.run(&*on.lanes.scrub, step);
            }
            ScrubStage::Log { next, end, reading } if !*reading => {
                let log = on.log.borrow();
                let low = (*next).max(log.first_index(on.id));
                let bytes_max = u64::try_from(STEP_BYTES).unwrap_or(u64::MAX);
                // End the scrub if no durable entries are left to check.
                let Some(reader) =
                    (low < *end).then(|| log.reader(on.id, low, *end, bytes_max).ok()).flatten()
                else {
                    drop(log);
                    return self.scrub_over(on, durability);
                };
                *reading = true;
                let read = move || StorageJobResult::LogScrubbed(reader.read());
                on.jobs.run(&*on.lanes.scrub, read);
            }
            ScrubStage::Log { .. } | ScrubStage::Idle => {}
        }
    }

    fn scrub_over(&mut self, on: &ReplicaContext, durability: &mut PersistenceMode) {
        self.stage = ScrubStage::Idle;
        self.done += 1;
        durability.check(on);
        let index = self.finding.map_or(0, |finding| finding.index.0);
        tracing::info!(node = on.name, index, "scrubbed");
    }

    /// Handles the result of hashing one chunk of the records.
    pub(crate) fn content_scrubbed(
        &mut self,
        on: &ReplicaContext,
        walk: Box<KeyspaceHashScan>,
        more: Result<bool, EngineError>,
    ) {
        match more {
            Ok(true) => self.stage = ScrubStage::Content(Some(walk)),
            Ok(false) => {
                let hash = walk.hash.digest();
                let finding = ScrubHash { index: walk.index, hash, at: on.now() };
                self.finding = Some(finding);
                self.stage =
                    ScrubStage::Log { next: Index(1), end: walk.index.next(), reading: false };
                self.tell_finding(on);
            }
            Err(error) => {
                self.stage = ScrubStage::Idle;
                self.found_damage(on, FatalError::from(error).0);
            }
        }
    }

    /// Handles the result of rereading one chunk of the log.
    pub(crate) fn log_scrubbed(
        &mut self,
        on: &ReplicaContext,
        durability: &mut PersistenceMode,
        read: Result<Vec<LogEntry>, LogError>,
    ) {
        let ScrubStage::Log { next, reading, .. } = &mut self.stage else { return };
        *reading = false;
        let wrong = match read {
            Ok(entries) => match entries.last() {
                Some(last) => {
                    *next = last.index.next();
                    return;
                }
                None => return self.scrub_over(on, durability),
            },
            // The log was compacted meanwhile, which is harmless. Any other missing segment is
            // corruption.
            Err(LogError::Purged { index, .. }) if on.log.borrow().first_index(on.id) > index => {
                return;
            }
            Err(error) => error,
        };
        if wrong.is_damage() || matches!(wrong, LogError::Purged { .. }) {
            self.stage = ScrubStage::Idle;
            self.found_damage(on, wrong.to_string());
        } else {
            tracing::warn!(error = %wrong, "the log can't be read again now");
            self.scrub_over(on, durability);
        }
    }

    /// Records corruption that a scrub, a backup or a snapshot transfer has found. Client reads
    /// verify checksums too, so this node safely keeps running until all other voters are
    /// reachable.
    pub(crate) fn found_damage(&mut self, on: &ReplicaContext, what: String) {
        if self.damage.is_some() {
            return;
        }
        tracing::error!(
            node = on.name,
            what,
            "damage was found. This node stops as soon as all other voters can be reached; its \
             next start fetches the state from them. Alone, it goes on: take a backup now \
             (`quorate backup create FILE`)"
        );
        self.damage = Some(what);
    }

    /// Sends the last scrub hash to the other members, unless it is too old to be needed.
    pub(crate) fn tell_finding(&self, on: &ReplicaContext) {
        let Some(ScrubHash { index, hash, at }) = self.finding else { return };
        let Some(group) = &on.group else { return };
        if on.now().since(at) > TOLD {
            return;
        }
        let frame = Frame::Scrubbed { index, hash };
        let own = on.node;
        for node in group.configuration().members().into_iter().filter(|node| *node != own) {
            on.send_frame(node, LinkKind::Control, &frame);
        }
    }
}
