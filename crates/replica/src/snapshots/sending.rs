//! A snapshot on its way to a member.

pub(crate) mod state;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::snapshot::{Piece, PieceSource, decode_done};
use quorate_consensus::{NodeId, SnapshotMark};
use quorate_engine::EngineError;
use quorate_env::Mono;

use crate::apply::storage::stop_for_engine;
use crate::jobs::Job;
use crate::replica::Replica;
use crate::snapshots::sending::state::{ReadPiece, Sending, Source, Unreadable, ViewSource};

/// Bytes of a snapshot queued on a link at once.
const QUEUED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// A transfer without progress for longer has failed.
const TRANSFER_TIME: Duration = Duration::from_secs(60);
/// The pause before the next snapshot for a member that has refused one.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

impl Replica {
    /// Transfers that are stuck have failed.
    pub(super) fn give_up_stuck_transfers(&mut self, now: Mono) {
        let stuck: Vec<_> = self
            .snapshots
            .sending
            .iter()
            .filter(|sending| now.since(sending.progressed_at) > TRANSFER_TIME)
            .map(|sending| sending.to)
            .collect();
        for to in stuck {
            self.snapshot_link_down(to);
        }
    }

    /// Reports refusals to Raft after a pause. Raft would send the next snapshot at once, and a
    /// full disk would still be full.
    pub(super) fn tell_of_refusals(&mut self, now: Mono) {
        let due = |(_, at): &mut (NodeId, Mono)| *at <= now;
        for (node, _) in self.snapshots.refused.extract_if(.., due) {
            if let Some(group) = &mut self.group {
                group.snapshot_sent(node, false);
            }
        }
    }

    /// Raft wants `to` to have the snapshot `mark`.
    pub(crate) fn send_snapshot(&mut self, to: NodeId, mark: SnapshotMark) {
        let now = self.now();
        if self.snapshots.sending.iter().any(|sending| sending.to == to) {
            return;
        }
        if self.divergence.trouble().is_some() {
            // Order matters: a state that may be wrong must not spread, or it could outvote the
            // right one.
            self.snapshots.refused.push((to, now + REFUSED_PAUSE));
            return;
        }
        let (source, mark) = match self.snapshot_source(mark) {
            Ok(source) => source,
            Err(error) => {
                tracing::warn!(error, "snapshot can't be sent");
                if let Some(group) = &mut self.group {
                    group.snapshot_sent(to, false);
                }
                self.check_own_snapshot();
                return;
            }
        };
        self.snapshots.next_transfer += 1;
        let transfer = self.epoch.wrapping_add(self.snapshots.next_transfer);
        tracing::info!(to = to.0, index = mark.index.0, "sending snapshot");
        self.snapshots.sending.push(Sending {
            to,
            mark,
            transfer,
            source: Arc::new(Mutex::new(source)),
            reading: false,
            all_sent: false,
            progressed_at: now,
        });
    }

    /// The snapshot of `mark`, or one of a later state: raft is content with either.
    fn snapshot_source(&self, mark: SnapshotMark) -> Result<(Source, SnapshotMark), String> {
        if !self.settings.is_on_disk() {
            let file = PieceSource::open(&self.snapshots.store, mark.index);
            return Ok((Source::File(file.map_err(|error| error.to_string())?), mark));
        }
        let index = self.machine.applied();
        let term = self.group.as_ref().and_then(|group| group.term_at(index));
        let Some(term) = term.filter(|_| index >= mark.index) else {
            return Err(format!("the state is at {index}, the snapshot at {}", mark.index));
        };
        let configuration = self.machine.configuration().clone();
        let mark = SnapshotMark { index, term, configuration };
        let source = ViewSource::new(self.id, self.machine.keyspace(), &mark);
        Ok((Source::View(Box::new(source)), mark))
    }

    /// Reads the next pieces for links that have space.
    pub fn feed_transfers(&mut self) -> bool {
        let mut any = false;
        for at in 0..self.snapshots.sending.len() {
            let Some(sending) = self.snapshots.sending.get_mut(at) else { break };
            let full = self.links.queued_bytes(sending.to) > QUEUED_BYTES_MAX;
            if sending.reading || sending.all_sent || full {
                continue;
            }
            sending.reading = true;
            any = true;
            let (source, transfer) = (Arc::clone(&sending.source), sending.transfer);
            self.jobs.run(&*self.lanes.old_entries, move || {
                let piece = source.lock().unwrap_or_else(PoisonError::into_inner).next_piece();
                Job::Piece { transfer, piece }
            });
        }
        any
    }

    pub(crate) fn piece_read(
        &mut self,
        transfer: u64,
        piece: Result<Option<ReadPiece>, Unreadable>,
    ) {
        let (now, term) = (self.now(), self.term());
        let Some(sending) = self.snapshots.sending.iter_mut().find(|one| one.transfer == transfer)
        else {
            return;
        };
        sending.reading = false;
        sending.progressed_at = now;
        let to = sending.to;
        let sent = match piece {
            Ok(None) => {
                sending.all_sent = true;
                true
            }
            Ok(Some(ReadPiece { offset, bytes, total_bytes })) => {
                let index = sending.mark.index;
                let piece =
                    Piece { group: self.id, term, index, transfer, offset, total_bytes, bytes };
                self.links.send(to, LinkKind::Bulk, FrameKind::Snapshot, &|out| piece.encode(out))
            }
            Err(error) => {
                tracing::warn!(%error, "snapshot can't be read");
                // Without a pause, the pieces up to here would be sent again and again.
                self.snapshots.sending.retain(|sending| sending.to != to);
                self.snapshots.refused.push((to, now + REFUSED_PAUSE));
                match error {
                    Unreadable::State(damage @ EngineError::Damage(_)) => {
                        self.found_damage(stop_for_engine(&damage).0);
                    }
                    Unreadable::State(_) => {}
                    Unreadable::File(_) => self.check_own_snapshot(),
                }
                return;
            }
        };
        if !sent {
            self.snapshot_link_down(to);
        }
    }

    /// A transfer to `node` has failed.
    pub(crate) fn snapshot_link_down(&mut self, node: NodeId) {
        let before = self.snapshots.sending.len();
        self.snapshots.sending.retain(|sending| sending.to != node);
        if self.snapshots.sending.len() < before
            && let Some(group) = &mut self.group
        {
            group.snapshot_sent(node, false);
            // All of it may have arrived.
            self.dispel_doubts();
        }
    }

    /// The receiver has answered.
    pub fn snapshot_done(&mut self, from: NodeId, payload: Bytes) {
        let Ok((group, transfer, arrived)) = decode_done(payload) else { return };
        if group != self.id {
            return;
        }
        let ours = |one: &Sending| one.transfer == transfer && one.to == from;
        if self.snapshots.sending.iter().any(ours) {
            self.snapshots.sending.retain(|one| !ours(one));
            if !arrived {
                let due = self.now() + REFUSED_PAUSE;
                self.snapshots.refused.push((from, due));
                return self.check_own_snapshot();
            }
            if let Some(group) = &mut self.group {
                group.snapshot_sent(from, true);
                self.dispel_doubts();
            }
        }
    }
}
