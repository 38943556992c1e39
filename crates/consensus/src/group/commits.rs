//! Delivers the commit index early to followers whose clients are waiting for commits.
//!
//! Raft sends the commit index with the next append or heartbeat, capped at the last entry that the
//! follower has acknowledged. A leader may also announce the index immediately, together with its
//! term. An entry of that term is identical in every log, and so are all earlier entries. A
//! follower can therefore commit up to such an entry as soon as it has the entry, whether the
//! announcement or the entry arrives first.

use raft::StateRole;

use super::Group;
use crate::planted::{self, PlantedBug};
use crate::{Index, Term};

impl Group {
    /// Records that the leader of `term` has committed its log up to `index`.
    pub fn learn_commit(&mut self, index: Index, term: Term) {
        self.learned_commit = self.learned_commit.max((term, index));
    }

    /// Raises the commit index to the [announced](Group::learn_commit) one, but not beyond the last
    /// local entry.
    pub(super) fn follow_commit(&mut self) {
        let ((term, index), raft) = (self.learned_commit, &mut self.raw.raft);
        if index.0 <= raft.raft_log.committed || raft.state != StateRole::Follower || term.0 == 0 {
            return;
        }
        let reached = index.0.min(raft.raft_log.last_index());
        if planted::is(PlantedBug::CommitWithoutTerm) {
            return raft.raft_log.commit_to(reached);
        }
        raft.raft_log.maybe_commit(reached, term.0);
    }
}
