//! On a full disk, refuses writes that may grow the data, and accepts deletions as long as
//! possible.
//!
//! A deletion needs space before it frees any: an entry in every log, and then a snapshot. So
//! growth ends early, and the rest is for deletions, expiry and FLUSHALL. The same commands are
//! refused as with full memory (`Spec::needs_free_space`).

pub(crate) mod estimate;

use quorate_api::Error;
use quorate_consensus::peers::LinkKind;

use crate::frames::{Frame, Refusal};
use crate::replica::Replica;
use crate::write::writes::FULL;

impl Replica {
    /// True when the remaining space should be kept for deletions.
    pub fn is_short_of_space(&self) -> bool {
        self.snapshots.disk_share.is_short()
            || self.group.as_ref().is_some_and(quorate_consensus::Group::is_short)
    }

    /// True when this leader or a majority has no space for writes that grow the data.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.is_short_of_space() || self.is_majority_without_space()
    }

    /// A leader without space refuses the writes that may grow the data. None of them was proposed.
    pub(crate) fn refuse_growth(&mut self) -> bool {
        if !self.is_disk_full() {
            return false;
        }
        let refused = self.writes.take_growing();
        let inbound = self.writes.take_growing_inbound();
        let any = !refused.is_empty() || !inbound.is_empty();
        self.answer_lost(refused, &Error::not_applied(FULL));
        for (from, number) in inbound {
            let refused = Frame::Refused { number, why: Refusal::Full };
            self.send_frame(from, LinkKind::Control, &refused);
        }
        any
    }

    /// True when too many voters have full disks for a proposal to find a majority.
    fn is_majority_without_space(&self) -> bool {
        let voters = &self.machine.configuration().voters;
        let without = |node: &&quorate_consensus::NodeId| {
            **node != self.node && self.without_space.contains(node)
        };
        let without = voters.iter().filter(without).count();
        without > 0 && voters.len() - without <= voters.len() / 2
    }
}
