//! A snapshot on its way to a member.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::snapshot::{Piece, decode_done};
use quorate_consensus::{NodeId, SnapshotMark};
use quorate_engine::EngineError;
use quorate_env::Mono;

use crate::effects::Stop;
use crate::jobs::Job;
use crate::local::Local;
use crate::scrub::Scrub;
use crate::snapshots::Durability;
use crate::snapshots::source::{ReadPiece, Source, Unreadable};

/// Bytes of a snapshot queued on a link at once.
const QUEUED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// A transfer without progress for longer has failed.
const TRANSFER_TIME: Duration = Duration::from_secs(60);
/// The pause before the next snapshot for a member that has refused one.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// A snapshot on its way to a member.
struct Sending {
    to: NodeId,
    mark: SnapshotMark,
    transfer: u64,
    source: Arc<Mutex<Source>>,
    reading: bool,
    all_sent: bool,
    progressed_at: Mono,
}

/// See the module.
#[derive(Default)]
pub(crate) struct SnapshotSender {
    sending: Vec<Sending>,
    /// Members that have refused a snapshot, and when to tell Raft.
    pub(super) refused: Vec<(NodeId, Mono)>,
    next_transfer: u64,
}

impl SnapshotSender {
    /// Leadership is lost: the next leader sends its own.
    pub(crate) fn stop(&mut self) {
        self.sending.clear();
        self.refused.clear();
    }

    /// On each tick: gives up transfers that are stuck, and reports refusals to Raft after a pause.
    /// Raft would send the next snapshot at once, and a full disk would still be full.
    pub(crate) fn on_tick(&mut self, on: &mut Local) {
        let now = on.now();
        while let Some(stuck) =
            self.sending.iter().find(|it| now.since(it.progressed_at) > TRANSFER_TIME)
        {
            self.link_down(on, stuck.to);
        }
        let due = |(_, at): &mut (NodeId, Mono)| *at <= now;
        for (node, _) in self.refused.extract_if(.., due) {
            if let Some(group) = &mut on.group {
                group.snapshot_sent(node, false);
            }
        }
    }

    /// Raft wants `to` to have the snapshot `mark`. `is_doubted`: this state differs from others.
    pub(crate) fn send(
        &mut self,
        on: &mut Local,
        durability: &mut Durability,
        (to, mark): (NodeId, SnapshotMark),
        is_doubted: bool,
    ) {
        let now = on.now();
        if self.sending.iter().any(|sending| sending.to == to) {
            return;
        }
        if is_doubted {
            // A state that may be wrong must not spread, or it could outvote the right one.
            self.refused.push((to, now + REFUSED_PAUSE));
            return;
        }
        let (source, mark) = match durability.source(on, mark) {
            Ok(source) => source,
            Err(error) => {
                tracing::warn!(error, "snapshot can't be sent");
                if let Some(group) = &mut on.group {
                    group.snapshot_sent(to, false);
                }
                durability.check(on);
                return;
            }
        };
        self.next_transfer += 1;
        let transfer = on.epoch.wrapping_add(self.next_transfer);
        tracing::info!(to = to.0, index = mark.index.0, "sending snapshot");
        self.sending.push(Sending {
            to,
            mark,
            transfer,
            source: Arc::new(Mutex::new(source)),
            reading: false,
            all_sent: false,
            progressed_at: now,
        });
    }

    /// Reads the next pieces for links that have space.
    pub(crate) fn feed(&mut self, on: &Local) -> bool {
        let mut any = false;
        for sending in &mut self.sending {
            let full = on.links.queued_bytes(sending.to) > QUEUED_BYTES_MAX;
            if sending.reading || sending.all_sent || full {
                continue;
            }
            sending.reading = true;
            any = true;
            let (source, transfer) = (Arc::clone(&sending.source), sending.transfer);
            on.jobs.run(&*on.lanes.old_entries, move || {
                let piece = source.lock().unwrap_or_else(PoisonError::into_inner).next_piece();
                Job::Piece { transfer, piece }
            });
        }
        any
    }

    pub(crate) fn piece_read(
        &mut self,
        on: &mut Local,
        durability: &mut Durability,
        scrub: &mut Scrub,
        transfer: u64,
        piece: Result<Option<ReadPiece>, Unreadable>,
    ) {
        let (now, term) = (on.now(), on.term());
        let Some(sending) = self.sending.iter_mut().find(|one| one.transfer == transfer) else {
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
                    Piece { group: on.id, term, index, transfer, offset, total_bytes, bytes };
                on.links.send(to, LinkKind::Bulk, FrameKind::Snapshot, &|out| piece.encode(out))
            }
            Err(error) => {
                tracing::warn!(%error, "snapshot can't be read");
                // Without a pause, the pieces up to here would be sent again and again.
                self.sending.retain(|sending| sending.to != to);
                self.refused.push((to, now + REFUSED_PAUSE));
                match error {
                    Unreadable::State(damage @ EngineError::Damage(_)) => {
                        scrub.found_damage(on, Stop::from(damage).0);
                    }
                    Unreadable::State(_) => {}
                    Unreadable::File(_) => durability.check(on),
                }
                return;
            }
        };
        if !sent {
            self.link_down(on, to);
        }
    }

    /// A transfer to `node` has failed.
    pub(crate) fn link_down(&mut self, on: &mut Local, node: NodeId) {
        let before = self.sending.len();
        self.sending.retain(|sending| sending.to != node);
        if self.sending.len() < before
            && let Some(group) = &mut on.group
        {
            group.snapshot_sent(node, false);
            // All of it may have arrived.
            on.dispel_doubts();
        }
    }

    /// The receiver has answered.
    pub(crate) fn done(
        &mut self,
        on: &mut Local,
        durability: &mut Durability,
        from: NodeId,
        payload: Bytes,
    ) {
        let Ok((group, transfer, arrived)) = decode_done(payload) else { return };
        if group != on.id {
            return;
        }
        let ours = |one: &Sending| one.transfer == transfer && one.to == from;
        if self.sending.iter().any(ours) {
            self.sending.retain(|one| !ours(one));
            if !arrived {
                let due = on.now() + REFUSED_PAUSE;
                self.refused.push((from, due));
                return durability.check(on);
            }
            if let Some(group) = &mut on.group {
                group.snapshot_sent(from, true);
                on.dispel_doubts();
            }
        }
    }
}
