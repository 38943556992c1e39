//! Decides when a follower may write its log directly on the event loop
//! (`docs/design/replication.md`).
//!
//! A direct write saves two thread wake-ups per entry. However, the follower can't respond to
//! anything while it waits for the disk, so it writes directly only when nothing but a commit is
//! waiting for it.
//!
//! A follower uses the worker thread instead in these cases. It has local clients, which would wait
//! for other clients' writes. The other voters form no majority without it, so one slow sync would
//! depose the leader. The leader's reads wait for its heartbeat responses. The write is large or
//! the disk is slow, so the follower would be unresponsive for too long. One risk remains: if the
//! leader delays appends to no follower, as between regions, all followers may write directly, and
//! the leader steps down if their disks hang together.

use raft::StateRole;

use super::Group;
use crate::log::LogBatch;
use crate::planted::{self, PlantedBug};

/// How many log writes run on the worker thread after each call of `keep_loop_free`.
const WRITES_ON_LANE: u8 = 8;

impl Group {
    /// Moves the next few log writes to the worker thread, because other work needs the event loop.
    pub fn keep_loop_free(&mut self) {
        self.writes_on_lane = WRITES_ON_LANE;
    }

    /// True if `batch` may be written directly on the event loop. Call it once per submitted batch.
    pub(super) fn may_block_for(&mut self, batch: &LogBatch) -> bool {
        let (Some(first), raft) = (batch.entries.first(), &self.raw.raft) else { return false };
        // If the entries are already committed, the quorum does not need this follower. It must
        // keep responding to heartbeats if all disks stall, so that the leader stays and serves
        // reads.
        let is_spare =
            first.index.0 <= raft.raft_log.committed && !planted::is(PlantedBug::SpareWritesOnLoop);
        if is_spare || raft.state != StateRole::Follower {
            self.keep_loop_free();
        }
        let left = self.writes_on_lane;
        self.writes_on_lane = left.saturating_sub(1);
        left == 0
    }
}
