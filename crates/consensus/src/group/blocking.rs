//! Decides when a follower may write its log directly on the event loop
//! (`docs/design/replication.md`).
//!
//! A direct write saves two thread wake-ups per entry. However, the follower can't respond to
//! anything while it waits for the disk, so it writes directly only when nothing but a commit is
//! waiting for it.
//!
//! Each condition prevents one problem. Local clients would wait for other clients' writes. If the
//! other voters are no majority, one slow sync would depose the leader. Read rounds would wait for
//! this disk. A large write or a slow disk would keep the follower unresponsive for too long. Where
//! no follower receives bundles, as between regions, all followers may write directly, so the
//! leader steps down if their disks hang together.

use raft::StateRole;

use super::Group;
use crate::log::LogBatch;
use crate::planted::{self, Planted};

/// After a reason to keep the loop free, so many writes go to the lane.
const WRITES_ON_LANE: u8 = 8;

impl Group {
    /// Somebody else needs this node's loop: the next writes of the log must not block it.
    pub fn keep_loop_free(&mut self) {
        self.writes_on_lane = WRITES_ON_LANE;
    }

    /// True if `batch`, which is about to be submitted, may block the loop.
    pub(super) fn may_block_for(&mut self, batch: &LogBatch) -> bool {
        let (Some(first), raft) = (batch.entries.first(), &self.raw.raft) else { return false };
        // A spare follower gets entries that are committed. If all disks stall together, it still
        // answers heartbeats, so the leader stays and serves reads.
        let is_spare =
            first.index.0 <= raft.raft_log.committed && !planted::is(Planted::SpareWritesOnLoop);
        if is_spare || raft.state != StateRole::Follower {
            self.keep_loop_free();
        }
        let left = self.writes_on_lane;
        self.writes_on_lane = left.saturating_sub(1);
        left == 0
    }
}
