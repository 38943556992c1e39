//! A snapshot that arrives, and how it replaces the state.

pub(crate) mod landing;
pub(crate) mod state;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus::peers::{FrameKind, LinkKind};
use quorate_consensus::planted::{self, Planted};
use quorate_consensus::snapshot::{Arrival, Piece, Receiver, encode_done};
use quorate_consensus::{Index, NodeId, SnapshotMark};
use quorate_env::Mono;

use self::landing::{Landing, Site};
use super::file::Restored;
use super::planted::overlay;
use crate::apply::machine::Machine;
use crate::effects::Effect;
use crate::jobs::Job;
use crate::replica::{Replica, Stop};
use crate::snapshots::receiving::state::{Answer, NotTaken};
use crate::tickets::Tickets;
use crate::write::batch::Lost;

/// A transfer without a piece for so long has lost its sender, which gives up earlier.
const ABANDONED_AFTER: Duration = Duration::from_secs(90);

fn lock(receiver: &Mutex<Receiver<Landing>>) -> MutexGuard<'_, Receiver<Landing>> {
    // A lane runs one job at a time; a panic in one stops the process.
    receiver.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Replica {
    /// A piece from the leader. True when it is on its way to the disk: [`Job::PieceTaken`]
    /// follows.
    pub fn snapshot_piece(&mut self, from: NodeId, payload: Bytes) -> bool {
        let payload_bytes = payload.len();
        let piece = match Piece::decode(payload) {
            Ok(piece) if piece.group == self.id => piece,
            _ => {
                tracing::warn!(from = from.0, "malformed piece of a snapshot");
                return false;
            }
        };
        if self.group.as_ref().is_none_or(|group| piece.term < group.term()) {
            return false;
        }
        // The sender of a view knows its length only at the end.
        let total_bytes = Some(piece.total_bytes).filter(|total| *total < u64::MAX);
        self.snapshots.arriving = Some((piece.offset + piece.bytes.len() as u64, total_bytes));
        let receiver = Arc::clone(&self.snapshots.receiver);
        self.snapshots.piece_at = Some(self.now());
        let jobs = self.jobs.clone();
        let site = Site {
            store: self.snapshots.store.clone(),
            factory: Arc::clone(&self.settings.factory),
            engine_dir: self.settings.engine_dir.clone(),
        };
        self.lanes.snapshot_receive.submit(Box::new(move || {
            let (taken, transfer) =
                (lock(&receiver).take(from, &piece, || site.open()), piece.transfer);
            drop(piece);
            // Order matters: there is space for the next snapshot's pieces while this one is
            // restored.
            jobs.tell(Job::PieceTaken(payload_bytes));
            let job = match taken {
                Ok(None) => return,
                Ok(Some((arrival, landing))) => {
                    let restored = site.finish(landing, arrival.index);
                    Job::Restored(arrival, restored)
                }
                Err(error) => Job::ReceiveFailed { from, transfer, error },
            };
            jobs.tell(job);
        }));
        true
    }

    /// On each tick: gives back the space of a snapshot whose sender has gone. The next leader may
    /// have the entries, and send no other one.
    pub(super) fn drop_abandoned_transfer(&mut self, now: Mono) {
        if self.snapshots.piece_at.take_if(|at| now.since(*at) > ABANDONED_AFTER).is_some() {
            self.snapshots.arriving = None;
            let receiver = Arc::clone(&self.snapshots.receiver);
            self.lanes.snapshot_receive.submit(Box::new(move || lock(&receiver).give_up()));
        }
    }

    pub(crate) fn answer_transfer(&mut self, to: NodeId, transfer: u64, arrived: bool) {
        let snapshot = self.snapshots.restored.as_ref().map(|restored| restored.mark.index);
        let end = self.log_end().max(snapshot.unwrap_or_default());
        self.snapshots.answer = Some(Answer { to, transfer, arrived, is_lost: true, end });
        self.repeat_lost_answer();
    }

    fn log_end(&self) -> Index {
        self.group.as_ref().map_or(Index(0), |group| group.last().0)
    }

    /// Sends the last answer again if it may be lost. Without it the sender sends nothing to this
    /// node until the transfer times out. That timeout is long, because a large state takes long to
    /// restore.
    pub(super) fn repeat_lost_answer(&mut self) {
        let Some(answer) = self.snapshots.answer.as_mut().filter(|answer| answer.is_lost) else {
            return;
        };
        let (transfer, arrived) = (answer.transfer, answer.arrived);
        let encode = |out: &mut Vec<u8>| encode_done(out, self.id, transfer, arrived);
        answer.is_lost =
            !self.links.send(answer.to, LinkKind::Control, FrameKind::SnapshotDone, &encode);
    }

    /// The last answer to `node` may not have arrived.
    pub(crate) fn doubt_answer(&mut self, node: NodeId) {
        let end = self.log_end();
        // A leader that sends later entries has received the answer.
        let open = |answer: &&mut Answer| answer.to == node && answer.end >= end;
        if let Some(answer) = self.snapshots.answer.as_mut().filter(open) {
            answer.is_lost = true;
        }
    }

    pub(crate) fn restored(
        &mut self,
        arrival: &Arrival,
        restored: Result<Box<Restored>, NotTaken>,
    ) {
        match restored {
            Ok(restored) => {
                (self.snapshots.arriving, self.snapshots.no_space_at) = (None, None);
                if !self.settings.is_on_disk() {
                    self.snapshots.bytes = restored.bytes;
                }
                self.offer_restored(arrival, restored);
                self.answer_transfer(arrival.from, arrival.transfer, true);
            }
            Err(error) => self.not_taken(arrival.from, arrival.transfer, &error),
        }
    }

    /// The leader's snapshot can't be taken. If the disk is too full for it, this node counts as
    /// full.
    pub(crate) fn not_taken(&mut self, from: NodeId, transfer: u64, error: &NotTaken) {
        self.snapshots.arriving = None;
        if error.no_space {
            self.snapshots.no_space_at = Some(self.now());
            tracing::warn!(
                from = from.0,
                error = error.why,
                "a snapshot was not taken: it does not fit on the disk together with this node's \
                 own state. Delete data, enlarge the volume, or replace this member by an empty one"
            );
        } else {
            tracing::warn!(from = from.0, error = error.why, "a snapshot was not taken");
        }
        self.answer_transfer(from, transfer, false);
    }

    /// Offers a state to raft. Its file is the newest there is, whether raft takes the state or not
    /// (our log may have caught up meanwhile): it is committed state.
    fn offer_restored(&mut self, arrival: &Arrival, restored: Box<Restored>) {
        let mark = restored.mark.clone();
        let behind = mark.index <= self.machine.applied();
        let Some(group) = &mut self.group else { return self.give_up(Some(restored)) };
        if group.snapshot().is_none_or(|known| known.index < mark.index) {
            group.snapshot_made(mark.clone());
        }
        if behind {
            return self.give_up(Some(restored));
        }
        if !group.offer_snapshot(arrival.from, arrival.term, &mark) {
            return self.give_up(Some(restored));
        }
        let older = self.snapshots.restored.replace(restored);
        self.give_up(older);
    }

    /// A state that will not be used. (A snapshot file stays: it is the newest there is.)
    fn give_up(&self, restored: Option<Box<Restored>>) {
        let Some(mut restored) = restored else { return };
        restored.keyspace.engine_mut().retire();
        // Freeing a large state takes long: not on this thread.
        self.lanes.snapshot_make.submit(Box::new(move || drop(restored)));
    }

    /// Raft has accepted the snapshot: switches to its state, at once and whole.
    pub(crate) fn install(&mut self, mark: &SnapshotMark) -> Result<(), Stop> {
        let offered = self.snapshots.restored.take().filter(|restored| restored.mark == *mark);
        let Some(restored) = offered else {
            return Err(Stop(format!(
                "raft accepted a snapshot at {} that was not offered",
                mark.index
            )));
        };
        let restored = if planted::is(Planted::SnapshotOverlays)
            && let Ok(keyspace) = overlay(&restored.keyspace, self.machine.keyspace())
        {
            Box::new(Restored { keyspace, ..*restored })
        } else {
            restored
        };
        let mut machine = Machine::of(restored.keyspace)
            .map_err(|error| Stop(format!("the snapshot's state can't be used: {error}")))?;
        (machine.writes, machine.entries) = (self.machine.writes, self.machine.entries);
        let before = self.machine.cluster_state();
        let mut old = std::mem::replace(&mut self.machine, machine);
        self.machine.keyspace_mut().take_listeners(old.keyspace_mut());
        self.machine.keyspace_mut().take_usage(old.keyspace());
        old.keyspace_mut().engine_mut().retire();
        if let Some(observer) = &self.observer {
            observer.stood(self.node, self.machine.keyspace());
        }
        // Freeing a large state takes long: not on this thread.
        self.lanes.snapshot_make.submit(Box::new(move || drop(old)));
        self.snapshots.installed += 1;
        self.storage_replaced();
        self.writes_lost_in_snapshot();
        self.effects.pause_for(Effect::Installed(Box::new((before, mark.clone()))));
        Ok(())
    }

    /// Fails the writes whose entries the snapshot has skipped: their answers are unknown.
    fn writes_lost_in_snapshot(&mut self) {
        let unknown =
            quorate_api::Error::unknown("this node fell behind and skipped the entry's answer");
        let sent = self.writes.take_sent(|_| true).into_iter().map(|sent| sent.batch.into());
        let proposed = self.writes.proposed.drain(..).map(Lost::from);
        let lost = sent.chain(proposed).collect();
        self.answer_lost(lost, &unknown);
        self.with_tickets(Tickets::snapshot_installed);
        self.spread_changes(Vec::new());
    }
}
