//! Sends snapshots from the leader to members that can't catch up from the Raft log, and records
//! why a transfer failed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::size;
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::snapshot::{TransferPiece, decode_done};
use quorate_consensus::{NodeId, SnapshotMetadata};
use quorate_engine::EngineError;
use quorate_env::Mono;

use crate::context::effects::FatalError;
use crate::context::local::ReplicaContext;
use crate::encoding::frames::Frame;
use crate::storage::jobs::StorageJobResult;
use crate::storage::scrub::Scrubber;
use crate::storage::snapshots::PersistenceMode;
use crate::storage::snapshots::source::{PieceReadError, SnapshotPiece, SnapshotSource};
use crate::storage::snapshots::window::ResendBuffer;

/// A transfer fails if, for this long, no piece is sent and the receiver does not report that it is
/// still processing the snapshot.
const TRANSFER_TIME: Duration = Duration::from_secs(60);
/// The pause before the next snapshot for a member that has refused one.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// After a link failure, the sender requests the receiver's offset this often until it responds.
const ASKED_EVERY: Duration = Duration::from_millis(500);

/// A snapshot transfer to one member.
struct OutgoingTransfer {
    to: NodeId,
    mark: SnapshotMetadata,
    transfer: u64,
    source: Arc<Mutex<SnapshotSource>>,
    reading: bool,
    is_all_read: bool,
    window: ResendBuffer,
    /// When to request the receiver's offset next. Set only while a link failure pauses the
    /// transfer.
    asks_at: Option<Mono>,
    /// The offset that the receiver reported at the last resume.
    resumed_from: u64,
    progressed_at: Mono,
    /// The reason for a refusal, which the receiver reports before its final response.
    refusal: Option<String>,
}

impl OutgoingTransfer {
    /// Sends the pieces that have been read, until the link is busy or fails.
    fn send_pieces(&mut self, on: &ReplicaContext) {
        let (to, index, transfer) = (self.to, self.mark.index, self.transfer);
        while self.asks_at.is_none()
            && !on.links.is_busy(to)
            && let Some(&SnapshotPiece { offset, ref bytes, total_bytes }) =
                self.window.take_unsent()
        {
            let (group, term, bytes) = (on.id, on.term(), bytes.clone());
            let piece = TransferPiece { group, term, index, transfer, offset, total_bytes, bytes };
            if !on.links.send(to, LinkKind::Bulk, FrameKind::Snapshot, &|out| piece.encode(out)) {
                self.asks_at = Some(on.now());
            }
        }
    }

    /// True when the transfer has timed out, or its link has broken and it can't be resumed.
    fn has_failed(&self, on: &ReplicaContext) -> bool {
        let can_resume = on.members().get(self.to).is_some();
        on.now().since(self.progressed_at) > TRANSFER_TIME
            || (self.asks_at.is_some() && !can_resume)
    }
}

/// The failed transfers to a member since it last received a snapshot or caught up.
#[derive(Default)]
pub(super) struct TransferFailures {
    /// The reason to show to operators. `None` after a single interrupted transfer, which needs no
    /// action.
    pub(super) why: Option<String>,
    /// How many transfers were interrupted, or rejected by the member.
    failed_transfers: u64,
}

#[derive(Default)]
pub(crate) struct SnapshotSender {
    sending: Vec<OutgoingTransfer>,
    /// The members whose transfer was refused or aborted, and when to report the failure to Raft.
    pub(super) refused: Vec<(NodeId, Mono)>,
    pub(super) failures: BTreeMap<NodeId, TransferFailures>,
    /// The number of transfers that this replica has started.
    pub(crate) begun: u64,
}

impl SnapshotSender {
    /// Drops all transfers when this node loses leadership. The next leader sends its own
    /// snapshots.
    pub(crate) fn stop(&mut self) {
        self.sending.clear();
        self.refused.clear();
        self.failures.clear();
    }

    pub(crate) fn failed_transfers(&self, node: NodeId) -> u64 {
        self.failures.get(&node).map_or(0, |failure| failure.failed_transfers)
    }

    pub(super) fn is_sending_to(&self, node: NodeId) -> bool {
        self.sending.iter().any(|sending| sending.to == node)
    }

    /// Returns the snapshot bytes read so far for the transfer to `node`. Returns `None` if there
    /// is no such transfer, or if all its pieces have been read.
    pub(super) fn sent_bytes(&self, node: NodeId) -> Option<u64> {
        let sending = self.sending.iter().find(|it| it.to == node && !it.is_all_read)?;
        Some(sending.window.end())
    }

    /// Aborts the transfer to `to`, if there is one, and records `why`. The next transfer begins
    /// after a pause.
    pub(super) fn give_up(&mut self, on: &ReplicaContext, to: NodeId, why: String) {
        if self.is_sending_to(to) {
            tracing::warn!(member = on.name_of(to), to = to.0, why, "a snapshot is given up");
        }
        self.sending.retain(|sending| sending.to != to);
        self.refused.retain(|(node, _)| *node != to);
        self.refused.push((to, on.now() + REFUSED_PAUSE));
        self.failures.entry(to).or_default().why = Some(why);
    }

    /// On each tick: aborts stalled transfers, and reports refusals to Raft after a pause. Without
    /// the pause, Raft would send the next snapshot at once, to a disk that is still full.
    pub(crate) fn on_tick(&mut self, on: &mut ReplicaContext) {
        let now = on.now();
        while let Some(failed) = self.sending.iter().find(|it| it.has_failed(on)) {
            self.break_off(on, failed.to);
        }
        for OutgoingTransfer { to, transfer, asks_at, .. } in &mut self.sending {
            // Send the request on the link that carries the pieces, so that the reported offset
            // includes every piece that has arrived.
            if asks_at.is_some_and(|at| at <= now)
                && on.send_frame(*to, LinkKind::Bulk, &Frame::TransferAsk { transfer: *transfer })
            {
                *asks_at = Some(now + ASKED_EVERY);
            }
        }
        let due = |(_, at): &mut (NodeId, Mono)| *at <= now;
        for (node, _) in self.refused.extract_if(.., due) {
            if let Some(group) = &mut on.group {
                group.snapshot_sent(node, false);
            }
        }
    }

    /// Starts sending the snapshot `mark` to the member `to`, as Raft has requested. `is_doubted`
    /// is true if this node's state differs from another member's, and prevents the transfer.
    pub(crate) fn send(
        &mut self,
        on: &mut ReplicaContext,
        durability: &mut PersistenceMode,
        (to, mark): (NodeId, SnapshotMetadata),
        is_doubted: bool,
    ) {
        let now = on.now();
        if self.is_sending_to(to) {
            return;
        }
        if is_doubted {
            // Send no state that may be wrong: its copies could form a majority against the correct
            // state.
            let why = "the leader refuses to send a snapshot, because its own state differs from \
                another member's. Check the leader's log output";
            return self.give_up(on, to, why.to_owned());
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
        if !on.may_send_state(to, mark.index) {
            let why = "the member needs log entries from before a split, but the leader only has a \
                later state. The other members of the new shard can bring it up to date";
            return self.give_up(on, to, why.to_owned());
        }
        self.begun += 1;
        let transfer = on.epoch.wrapping_add(self.begun);
        tracing::info!(
            member = on.name_of(to),
            to = to.0,
            index = mark.index.0,
            "sending snapshot"
        );
        // Reporting an earlier refusal now would make Raft think that this transfer has failed.
        self.refused.retain(|(node, _)| *node != to);
        on.group.iter_mut().for_each(|group| group.snapshot_begun(to, mark.index));
        // Retain the entries after the snapshot now: the log may be compacted before the next tick.
        let kept_after = on.disk_share.kept_after.get_or_insert(mark.index);
        *kept_after = mark.index.min(*kept_after);
        self.sending.push(OutgoingTransfer {
            to,
            mark,
            transfer,
            source: Arc::new(Mutex::new(source)),
            reading: false,
            is_all_read: false,
            window: ResendBuffer::new(on.settings.share),
            asks_at: None,
            resumed_from: 0,
            progressed_at: now,
            refusal: None,
        });
    }

    /// Sends pieces on links that are not busy, and starts reading further pieces. Returns true if
    /// a read was started.
    pub(crate) fn feed(&mut self, on: &ReplicaContext) -> bool {
        let mut any = false;
        for sending in &mut self.sending {
            sending.send_pieces(on);
            let waits = sending.asks_at.is_some() || !sending.window.is_all_sent();
            if waits || sending.reading || sending.is_all_read {
                continue;
            }
            sending.reading = true;
            any = true;
            let (source, transfer) = (Arc::clone(&sending.source), sending.transfer);
            on.jobs.run(&*on.lanes.old_entries, move || {
                let piece = source.lock().unwrap_or_else(PoisonError::into_inner).next_piece();
                StorageJobResult::Piece { transfer, piece }
            });
        }
        any
    }

    pub(crate) fn piece_read(
        &mut self,
        on: &mut ReplicaContext,
        durability: &mut PersistenceMode,
        scrub: &mut Scrubber,
        transfer: u64,
        piece: Result<Option<SnapshotPiece>, PieceReadError>,
    ) {
        let Some(sending) = self.sending.iter_mut().find(|one| one.transfer == transfer) else {
            return;
        };
        sending.reading = false;
        sending.progressed_at = on.now();
        let to = sending.to;
        match piece {
            Ok(None) => sending.is_all_read = true,
            Ok(Some(piece)) => sending.window.push(piece),
            Err(error) => {
                // `give_up` pauses before the next transfer. Otherwise the pieces before the
                // unreadable one would be sent again and again.
                let why = format!(
                    "the leader's snapshot can't be read ({error}). Check the leader's disk"
                );
                self.give_up(on, to, why);
                match error {
                    PieceReadError::State(damage @ EngineError::Damage(_)) => {
                        scrub.found_damage(on, FatalError::from(damage).0);
                    }
                    PieceReadError::State(_) => {}
                    PieceReadError::File(_) => durability.check(on),
                }
            }
        }
    }

    /// Pauses the transfer to `node` after a link failure, until the receiver reports its offset.
    pub(crate) fn link_down(&mut self, on: &ReplicaContext, node: NodeId) {
        for sending in self.sending.iter_mut().filter(|it| it.to == node) {
            sending.asks_at = Some(on.now());
        }
    }

    /// Resumes `transfer` at `offset`, up to which the receiver has the bytes. An offset of 0, as
    /// after a restart of the receiver, ends the transfer.
    pub(crate) fn resume(
        &mut self,
        on: &mut ReplicaContext,
        (from, transfer): (NodeId, u64),
        offset: u64,
    ) {
        let waits = |it: &&mut OutgoingTransfer| {
            (it.to, it.transfer) == (from, transfer) && it.asks_at.is_some()
        };
        let Some(sending) = self.sending.iter_mut().find(waits) else { return };
        let skips = planted::is(PlantedBug::ResumeSkipsLostPieces);
        if offset == 0 || !(skips || sending.window.rewind(offset)) {
            return self.break_off(on, from);
        }
        tracing::info!(member = on.name_of(from), to = from.0, offset, "a snapshot resumes");
        sending.asks_at = None;
        if std::mem::replace(&mut sending.resumed_from, offset) < offset {
            sending.progressed_at = on.now();
        }
    }

    /// Drops the failed transfer to `node` and reports the failure to Raft, which starts a new one.
    fn break_off(&mut self, on: &mut ReplicaContext, node: NodeId) {
        let Some(broken) = self.sending.extract_if(.., |it| it.to == node).next() else { return };
        let again = |failure: &mut TransferFailures| {
            failure.why = Some(format!(
                "the snapshot transfer was interrupted again, after {}. Check the network link, \
                 and whether the member is running out of memory and restarting",
                size::rounded(broken.window.end())
            ));
        };
        self.failures.entry(node).and_modify(again).or_default().failed_transfers += 1;
        if let Some(group) = &mut on.group {
            group.snapshot_sent(node, false);
            // The snapshot may have arrived anyway, so the member may have skipped the entry that
            // confirms member removals. Request another such entry.
            on.dispel_doubts();
        }
    }

    /// Handles a receiver's report that it is still processing `transfer`. A non-empty `refusal` is
    /// the reason why the receiver is about to refuse the snapshot.
    pub(crate) fn reported(
        &mut self,
        on: &ReplicaContext,
        from: NodeId,
        transfer: u64,
        refusal: String,
    ) {
        let ours = self.sending.iter_mut().find(|it| it.transfer == transfer && it.to == from);
        if let Some(sending) = ours {
            sending.progressed_at = on.now();
            sending.refusal = Some(refusal).filter(|text| !text.is_empty());
        }
    }

    /// Handles the receiver's final response, which says whether it has accepted the snapshot.
    pub(crate) fn done(
        &mut self,
        on: &mut ReplicaContext,
        durability: &mut PersistenceMode,
        from: NodeId,
        payload: Bytes,
    ) {
        let Ok((group, transfer, arrived)) = decode_done(payload) else { return };
        if group != on.id {
            return;
        }
        let ours = |one: &mut OutgoingTransfer| one.transfer == transfer && one.to == from;
        let Some(ended) = self.sending.extract_if(.., ours).next() else { return };
        if !arrived {
            let why = ended
                .refusal
                .unwrap_or_else(|| "see the member's log output for the reason".to_owned());
            self.give_up(on, from, format!("the member did not accept the last snapshot: {why}"));
            self.failures.entry(from).or_default().failed_transfers += 1;
            return durability.check(on);
        }
        self.failures.remove(&from);
        if let Some(group) = &mut on.group {
            group.snapshot_sent(from, true);
            on.dispel_doubts();
        }
    }
}
