//! Rebuilds the state of each group by replaying the log's records in order.

use std::collections::BTreeMap;

use super::index::{GroupEntryIndex, LiveEntryCounter};
use super::record::{Position, RecordKind};
use super::segment::Segments;
use super::state::PossibleEntryLoss;
use super::torn_write::LostRecords;
use super::walk::{ScannedRecord, SegmentScan};
use crate::id::{GroupId, NodeId};

#[derive(Debug, Default)]
pub(super) struct ReplayedLogState {
    /// The state and index of each group, rebuilt from the records replayed so far.
    pub(super) groups: BTreeMap<GroupId, GroupEntryIndex>,
    /// Each segment's count of live entries. The caller inserts a segment before replaying it.
    pub(super) segments: Segments,
}

impl ReplayedLogState {
    /// Replays all records of a segment. If a record contradicts earlier records, returns its
    /// offset and the reason.
    pub(super) fn walk(&mut self, walk: &SegmentScan) -> Result<(), (u32, &'static str)> {
        for record in &walk.records {
            self.record(walk.segment, record).map_err(|what| (record.offset, what))?;
        }
        Ok(())
    }

    fn record(&mut self, segment: u64, record: &ScannedRecord) -> Result<(), &'static str> {
        let header = &record.header;
        if header.kind == RecordKind::End {
            return Ok(());
        }
        let group = self.groups.entry(header.group).or_default();
        let sink = &mut LiveEntryCounter { segments: &mut self.segments, batch: 0 };
        let point = (header.index, header.term);
        match header.kind {
            RecordKind::Entry => {
                if header.index <= group.state.purged.0 {
                    return Err("the entry's index is in the already purged part of the log");
                }
                if header.index > group.next() {
                    return Err("entries are missing before this one");
                }
                let at = Position { segment, offset: record.offset };
                group.append(header.index, header.term, header.data_bytes, at, sink);
                group.state.append(header.index);
            }
            RecordKind::HardState => {
                let hard = &mut group.state.hard;
                (hard.commit, hard.term, hard.vote) =
                    (header.index, header.term, NodeId(header.aux));
            }
            RecordKind::Purge => {
                group.purge(header.index, sink);
                group.state.purge(point);
            }
            RecordKind::Reset => {
                group.reset(header.index, sink);
                group.state.reset(point);
            }
            RecordKind::State => match record.state {
                Some(state) => group.adopt(state, sink),
                None => return Err("a group state record contains no data"),
            },
            RecordKind::Settled => group.state.doubt = None,
            RecordKind::End => {}
        }
        Ok(())
    }

    /// Checks that no group has a missing entry.
    pub(super) fn check(&self) -> Result<(), String> {
        for (id, group) in &self.groups {
            let state = &group.state;
            if group.first() != state.purged.0.next() || group.next() != state.last.next() {
                let (first, next) = (group.first(), group.next());
                let (purged, last) = (state.purged.0, state.last);
                return Err(format!(
                    "group {id} has the entries {first}..{next}, but should have all entries \
                     after {purged} up to {last}"
                ));
            }
        }
        Ok(())
    }

    /// Marks each group that may have lost acknowledged entries in the truncated records, and
    /// restores the terms and votes from the surviving headers.
    pub(super) fn doubt(&mut self, lost: &LostRecords) {
        for group in lost.seen.keys() {
            self.groups.entry(*group).or_default();
        }
        for (id, group) in &mut self.groups {
            // A truncated vote may already have been sent to the candidate, so it remains binding.
            if let Some((term, vote)) = lost.votes.get(id) {
                let hard = &mut group.state.hard;
                if *term > hard.term || (*term == hard.term && hard.vote == NodeId(0)) {
                    (hard.term, hard.vote) = (*term, *vote);
                }
            }
            let seen = lost.seen.get(id).copied().unwrap_or_default();
            if seen.term > group.state.hard.term {
                // This node has appended an entry of the truncated records' term, so it must not
                // follow a leader of an earlier term.
                (group.state.hard.term, group.state.hard.vote) = (seen.term, NodeId(0));
            }
            let last = group.state.last;
            let last_term = group.term(last).unwrap_or_default();
            let index = seen.reach(last, lost.missing);
            let mut term = seen.term.max(last_term);
            if index > seen.index {
                // The term of the missing entries is unknown. The node had seen that term, so it
                // can't be higher than the node's current term.
                term = term.max(group.state.hard.term);
            }
            // A lost entry of a later term matters even at a lower index, because it had replaced
            // all entries from that index on.
            if index > last || seen.term > last_term {
                group.raise_doubt(PossibleEntryLoss { index: index.max(last.next()), term });
            }
        }
    }

    /// Corrects the hard states to match the entries. A torn write may have kept entries of a new
    /// term without the hard state that follows them, and truncation may remove committed entries.
    pub(super) fn normalize(&mut self) {
        for group in self.groups.values_mut() {
            let last = group.state.last;
            let last_term = group.term(last).unwrap_or_default();
            let hard = &mut group.state.hard;
            if last_term > hard.term {
                // The node can't have voted in the last entry's term, because such a vote would
                // have become durable before the entry.
                (hard.term, hard.vote) = (last_term, NodeId(0));
            }
            let commit = hard.commit;
            hard.commit = commit.clamp(group.state.purged.0, last);
            if commit > last {
                group.raise_doubt(PossibleEntryLoss { index: commit, term: last_term });
            }
            group.placed = group.state;
        }
    }
}
