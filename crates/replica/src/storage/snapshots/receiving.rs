//! Manages an incoming snapshot from its first piece until Raft accepts it.

pub(crate) mod landing;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_consensus::snapshot::{
    CompletedTransfer, Receiver, SnapshotStore, TransferPiece, encode_done,
};
use quorate_consensus::{Index, NodeId, SnapshotMetadata};
use quorate_env::Mono;
use quorate_keyspace::Keyspace;

use self::landing::{SinkFactory, SnapshotSink};
use super::file::RestoredState;
use super::planted::overlay;
use crate::context::effects::FatalError;
use crate::context::local::{ReplicaContext, reserve};
use crate::context::memory_share::MemoryBudget;
use crate::encoding::frames::Frame;
use crate::storage::jobs::StorageJobResult;
use crate::storage::snapshots::PersistenceMode;
use crate::storage::snapshots::receiving::landing::ReceiveError;

/// The receiver abandons a transfer after this long without a piece. The sender has a shorter
/// timeout, so the sender has given up by then.
const ABANDONED_AFTER: Duration = Duration::from_secs(90);
/// How often the receiver tells the sender that it is still processing a long transfer.
const REPORTED_EVERY: Duration = Duration::from_secs(10);

const DOES_NOT_FIT: &str = "it does not fit on the disk together with this node's own state. \
    Delete data, enlarge the volume, or replace this member by an empty one";

fn lock(receiver: &Mutex<Receiver<SnapshotSink>>) -> MutexGuard<'_, Receiver<SnapshotSink>> {
    // Ignore lock poisoning: the worker thread runs one job at a time, and a panic in a job stops
    // the process.
    receiver.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The most recent response that told a sender whether its snapshot has arrived.
struct LastTransferAck {
    to: NodeId,
    transfer: u64,
    arrived: bool,
    /// True if the response could not be sent, or the link went down afterwards.
    is_lost: bool,
    /// This node's last log index, or that of the received snapshot, at the time of the response.
    end: Index,
}

/// The snapshot transfer to which the most recently received piece belongs.
struct IncomingTransfer {
    from: NodeId,
    transfer: u64,
    /// When a piece of this transfer was last received or processed.
    active_at: Mono,
    reported_at: Mono,
}

pub(crate) struct SnapshotReceiver {
    sink_factory: Arc<SinkFactory>,
    receiver: Arc<Mutex<Receiver<SnapshotSink>>>,
    incoming: Option<IncomingTransfer>,
    /// The received bytes of the incoming snapshot, and its size if known.
    pub(crate) arriving: Option<(u64, Option<u64>)>,
    /// The received state that was offered to Raft, and is waiting to be installed.
    restored: Option<Box<RestoredState>>,
    answer: Option<LastTransferAck>,
    pub(crate) installed: u64,
}

impl SnapshotReceiver {
    pub(crate) fn new(on: &ReplicaContext, store: SnapshotStore) -> Self {
        let (factory, engine_dir) =
            (Arc::clone(&on.settings.factory), on.settings.engine_dir.clone());
        let is_durable = on.keyspace().engine().is_durable();
        let sink_factory = Arc::new(SinkFactory { store, factory, engine_dir, is_durable });
        let (receiver, incoming, arriving, restored, answer) = Default::default();
        Self { sink_factory, receiver, incoming, arriving, restored, answer, installed: 0 }
    }

    /// Queues a snapshot piece from the leader for the worker thread. Returns true if the piece was
    /// queued, in which case [`StorageJobResult::PieceTaken`] follows.
    pub(crate) fn take_piece(&mut self, on: &ReplicaContext, from: NodeId, payload: Bytes) -> bool {
        let payload_bytes = payload.len();
        let piece = match TransferPiece::decode(payload) {
            Ok(piece) if piece.group == on.id => piece,
            _ => {
                tracing::warn!(
                    member = on.name_of(from),
                    from = from.0,
                    "malformed piece of a snapshot"
                );
                return false;
            }
        };
        if on.group.as_ref().is_none_or(|group| piece.term < group.term()) {
            return false;
        }
        // A sender that encodes the snapshot during the transfer knows its size only at the end.
        let total_bytes = Some(piece.total_bytes).filter(|total| *total < u64::MAX);
        self.arriving = Some((piece.offset + piece.bytes.len() as u64, total_bytes));
        let receiver = Arc::clone(&self.receiver);
        let (now, transfer) = (on.now(), piece.transfer);
        let before = self.incoming.take().filter(|it| (it.from, it.transfer) == (from, transfer));
        let reported_at = before.map_or(now, |it| it.reported_at);
        self.incoming = Some(IncomingTransfer { from, transfer, active_at: now, reported_at });
        let (jobs, sink_factory, memory_max) =
            (on.jobs.clone(), Arc::clone(&self.sink_factory), memory_max(on));
        on.lanes.snapshot_receive.submit(Box::new(move || {
            let taken = lock(&receiver).take(from, &piece, || sink_factory.open());
            drop(piece);
            // Report the piece as processed before restoring the state, so that the node accepts
            // pieces of the next snapshot meanwhile.
            jobs.tell(StorageJobResult::PieceTaken(payload_bytes));
            let Some(taken) = taken.transpose() else { return };
            let restored = taken.and_then(|(arrival, snapshot_sink)| {
                sink_factory
                    .finish(snapshot_sink, arrival.index, memory_max)
                    .map(|it| (arrival, it))
            });
            jobs.tell(StorageJobResult::Received { from, transfer, restored });
        }));
        true
    }

    /// Responds to the sender's request for the number of bytes of `transfer` that have arrived.
    pub(crate) fn asked(&self, on: &ReplicaContext, from: NodeId, transfer: u64) {
        // Do not respond while pieces are still queued for the worker thread. The sender will
        // repeat its request.
        if Arc::strong_count(&self.receiver) > 1 {
            return;
        }
        let receiver = Arc::clone(&self.receiver);
        on.jobs.run(&*on.lanes.snapshot_receive, move || {
            let offset = lock(&receiver).offset_of(from, transfer);
            StorageJobResult::TransferAt { to: from, transfer, offset }
        });
    }

    /// On each tick: tells the sender that the transfer is still being processed, because a large
    /// state takes long to restore. Also discards a partial snapshot whose sender has gone: the
    /// next leader may send entries instead, so no new snapshot would replace the partial one.
    pub(crate) fn on_tick(&mut self, on: &ReplicaContext) {
        self.repeat_lost_answer(on);
        let now = on.now();
        let Some(incoming) = &mut self.incoming else { return };
        // Each queued or running job holds a reference to the receiver. Slow jobs delay further
        // pieces, so the transfer counts as active while there is a job.
        if Arc::strong_count(&self.receiver) > 1 {
            incoming.active_at = now;
        }
        if incoming.active_at > incoming.reported_at
            && now.since(incoming.reported_at) >= REPORTED_EVERY
        {
            incoming.reported_at = now;
            report(on, (incoming.from, incoming.transfer), String::new());
        }
        if now.since(incoming.active_at) > ABANDONED_AFTER {
            (self.incoming, self.arriving) = (None, None);
            let receiver = Arc::clone(&self.receiver);
            on.lanes.snapshot_receive.submit(Box::new(move || lock(&receiver).give_up()));
        }
    }

    /// Resends the response to the last transfer if it may have been lost. Without the response,
    /// the sender sends nothing to this node until the transfer times out.
    fn repeat_lost_answer(&mut self, on: &ReplicaContext) {
        let Some(answer) = self.answer.as_mut().filter(|answer| answer.is_lost) else {
            return;
        };
        let (transfer, arrived) = (answer.transfer, answer.arrived);
        let encode = |out: &mut Vec<u8>| encode_done(out, on.id, transfer, arrived);
        answer.is_lost =
            !on.links.send(answer.to, LinkKind::Control, FrameKind::SnapshotDone, &encode);
    }

    /// Marks the last response to `node` as possibly lost, so that the next tick resends it.
    pub(crate) fn doubt_answer(&mut self, on: &ReplicaContext, node: NodeId) {
        let end = log_end(on);
        // If the log has grown since the response, the leader has received it and needs no
        // repetition.
        let open = |answer: &&mut LastTransferAck| answer.to == node && answer.end >= end;
        if let Some(answer) = self.answer.as_mut().filter(open) {
            answer.is_lost = true;
        }
    }

    /// Handles the result of a transfer, and responds to the sender. If the snapshot did not fit on
    /// the disk, this node reports its disk as full.
    pub(crate) fn received(
        &mut self,
        on: &mut ReplicaContext,
        durability: &mut PersistenceMode,
        (from, transfer): (NodeId, u64),
        restored: Result<(CompletedTransfer, Box<RestoredState>), ReceiveError>,
    ) {
        self.arriving = None;
        let arrived = restored.is_ok();
        on.availability.log_end_at_failed_snapshot = (!arrived).then(|| log_end(on));
        match restored {
            Ok((arrival, restored)) => {
                on.disk_share.no_space_at = None;
                durability.files().into_iter().for_each(|files| files.bytes = restored.bytes);
                self.offer_restored(on, &arrival, restored);
            }
            Err(ReceiveError { why, no_space: true }) => {
                on.disk_share.no_space_at = Some(on.now());
                let member = on.name_of(from);
                tracing::warn!(
                    member,
                    from = from.0,
                    error = why,
                    "a snapshot was not taken: {DOES_NOT_FIT}"
                );
                report(on, (from, transfer), DOES_NOT_FIT.replace("this node's", "the member's"));
            }
            Err(ReceiveError { why, .. }) => {
                let member = on.name_of(from);
                tracing::warn!(member, from = from.0, error = why, "a snapshot was not taken");
                report(on, (from, transfer), why);
            }
        }
        let offered = self.restored.as_ref().map(|restored| restored.mark.index);
        let end = log_end(on).max(offered.unwrap_or_default());
        self.answer = Some(LastTransferAck { to: from, transfer, arrived, is_lost: true, end });
        self.repeat_lost_answer(on);
    }

    /// Offers a received state to Raft, which may decline it because this node's log has caught up
    /// meanwhile. In both cases the file remains the newest snapshot, because it holds committed
    /// state.
    fn offer_restored(
        &mut self,
        on: &mut ReplicaContext,
        arrival: &CompletedTransfer,
        restored: Box<RestoredState>,
    ) {
        let mark = restored.mark.clone();
        on.offer_to_members(&mark);
        let is_taken = mark.index > on.applied()
            && on
                .group
                .as_mut()
                .is_some_and(|group| group.offer_snapshot(arrival.from, arrival.term, &mark));
        give_up(on, if is_taken { self.restored.replace(restored) } else { Some(restored) });
    }

    /// Returns the state of the snapshot `mark`, which Raft has accepted.
    pub(crate) fn take_accepted(
        &mut self,
        on: &ReplicaContext,
        mark: &SnapshotMetadata,
    ) -> Result<Keyspace, FatalError> {
        let Some(restored) = self.restored.take().filter(|restored| restored.mark == *mark) else {
            let index = mark.index;
            return Err(FatalError(format!(
                "raft accepted a snapshot at {index} that was not offered"
            )));
        };
        self.installed += 1;
        if planted::is(PlantedBug::SnapshotOverlays) {
            return Ok(overlay(&restored.keyspace, on.keyspace())?);
        }
        Ok(restored.keyspace)
    }
}

/// Reports that this node is still processing the transfer, or rejects it for the reason `refusal`.
fn report(on: &ReplicaContext, (to, transfer): (NodeId, u64), refusal: String) {
    on.send_frame(to, LinkKind::Control, &Frame::Transfer { transfer, refusal });
}

/// Returns the memory limit for a received state: the size to which writes could grow this node's
/// own state. A larger state would probably get the process killed repeatedly, with no message that
/// explains why.
fn memory_max(on: &ReplicaContext) -> u64 {
    let others = on.memory_share.as_ref().map_or(0, MemoryBudget::others_data);
    memory_max_beside(others, on.own_memory_limit(), on.keyspace().used_bytes())
}

/// Returns the limit for a received state if the other replicas of the process use `others` bytes.
/// The reserve is computed from the `limit` of the whole process. The other replicas alone may have
/// reached that limit, so the current size `own` is always allowed.
fn memory_max_beside(others: u64, limit: u64, own: u64) -> u64 {
    memory_max_at(limit).saturating_sub(others).max(memory_max_at(own))
}

/// Returns the most memory that a received state may use under `limit`: the limit and its reserve,
/// a quarter more, and one value. Version 0.3 does not round the sizes of values up, so a state
/// that fits the limit there may take a quarter more memory here.
fn memory_max_at(limit: u64) -> u64 {
    let written = limit.saturating_add(reserve(limit));
    written.saturating_add(written / 4).saturating_add(VALUE_BYTES_MAX as u64)
}

fn log_end(on: &ReplicaContext) -> Index {
    on.group.as_ref().map_or(Index(0), |group| group.last().0)
}

/// Discards a received state that will not be used. Its snapshot file stays, because it is the
/// newest one.
fn give_up(on: &ReplicaContext, restored: Option<Box<RestoredState>>) {
    let Some(mut restored) = restored else { return };
    restored.keyspace.engine_mut().retire();
    // Freeing a large state takes long, so do it on a worker thread.
    on.lanes.snapshot_make.submit(Box::new(move || drop(restored)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_snapshot_memory_limit_allows_for_rounding_values_up_to_size_classes() {
        let limit: u64 = 4 << 30;
        // A value of 4 KiB plus its header is rounded up to the allocator's next size class.
        assert!(memory_max_at(limit) > limit / 4096 * 5120);
        assert!(memory_max_at(limit) < limit / 2 * 3);
        assert_eq!(memory_max_at(u64::MAX), u64::MAX);
    }

    #[test]
    fn a_nearly_full_node_has_memory_for_a_shard_snapshot_but_less_than_half_its_limit() {
        let limit: u64 = 8 << 30;
        let shard = (limit + reserve(limit)) / 16;
        assert!((shard..limit / 2).contains(&memory_max_beside(15 * shard, limit, 0)));
    }
}
