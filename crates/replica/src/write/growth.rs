//! Growth: where the disk is full, what may grow the data is refused, and what frees some is taken
//! as long as possible.
//!
//! Deleting takes room, too, before it gives any back: an entry in every member's log, and then a
//! snapshot. So growth ends while some is left, and the rest is for deletions, expiry and FLUSHALL.
//! What may grow the data is what a full memory refuses as well ([`Flags::DENYOOM`]).

pub(crate) mod estimate;

use quorate_api::Error;
use quorate_consensus::peers::LinkKind;

use crate::frames::{Frame, Refusal};
use crate::replica::Replica;
use crate::write::writes::FULL;

impl Replica {
    /// True when what room there is should be left to what makes some.
    pub fn is_short_of_room(&self) -> bool {
        self.snapshots.room.is_short()
            || self.group.as_ref().is_some_and(quorate_consensus::Group::is_short)
    }

    /// On a leader without room: answers what may grow the data. Nothing of it was proposed.
    pub(crate) fn refuse_growth(&mut self) -> bool {
        if !self.is_short_of_room() && !self.is_majority_without_room() {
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

    /// True when so many voters have no room that what is proposed may find no majority.
    fn is_majority_without_room(&self) -> bool {
        let voters = &self.machine.configuration().voters;
        let without = |node: &&quorate_consensus::NodeId| {
            **node != self.node && self.without_room.contains(node)
        };
        let without = voters.iter().filter(without).count();
        without > 0 && voters.len() - without <= voters.len() / 2
    }
}
