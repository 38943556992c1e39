//! The snapshots that are being made, sent and received.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_consensus::snapshot::{Receiver, SnapshotStore};
use quorate_consensus::{Index, NodeId};
use quorate_env::Mono;

use crate::snapshots::disk_share::state::DiskShare;
use crate::snapshots::file::Restored;
use crate::snapshots::pace::Pace;
use crate::snapshots::receiving::landing::Landing;
use crate::snapshots::receiving::state::Answer;
use crate::snapshots::sending::state::Sending;

/// The last attempt to make a snapshot, if it has failed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failed {
    pub(super) at: Mono,
    pub(super) state_bytes: u64,
}

/// All work on snapshots.
pub(crate) struct Snapshots {
    pub(crate) store: SnapshotStore,
    pub(super) making: bool,
    pub(super) pace: Pace,
    /// The size of the state that is written, or was written last.
    pub(super) making_bytes: u64,
    pub(super) failed: Option<Failed>,
    /// When our own newest file was read again last.
    pub(super) checked_at: Option<Mono>,
    /// Our own file of this index is damaged.
    pub(super) damaged: Option<Index>,
    pub(super) receiver: Arc<Mutex<Receiver<Landing>>>,
    /// When the last piece came.
    pub(super) piece_at: Option<Mono>,
    pub(super) sending: Vec<Sending>,
    /// Members that have refused a snapshot, and when to tell Raft.
    pub(super) refused: Vec<(NodeId, Mono)>,
    pub(super) next_transfer: u64,
    pub(super) restored: Option<Box<Restored>>,
    pub(crate) bytes: u64,
    pub(crate) made: u64,
    pub(crate) installed: u64,
    /// The received bytes of the incoming snapshot, and its size if known.
    pub(crate) arriving: Option<(u64, Option<u64>)>,
    /// When one was refused last because there was no space for it.
    pub(super) no_space_at: Option<Mono>,
    /// To a sender.
    pub(super) answer: Option<Answer>,
    pub(crate) disk_share: DiskShare,
    /// The work of the entries since the last snapshot or flush that was asked for. A start would
    /// do it again.
    pub(crate) replay_records: u64,
}

/// After a failure (a full disk) the next attempt waits.
pub(super) const RETRY: Duration = Duration::from_secs(5);

impl Snapshots {
    /// The newest file in `store` has so many `bytes`.
    pub(crate) fn new(store: SnapshotStore, disk_share: DiskShare, bytes: u64) -> Self {
        Self {
            receiver: Arc::default(),
            piece_at: None,
            store,
            making: false,
            pace: Pace::default(),
            making_bytes: 0,
            failed: None,
            checked_at: None,
            damaged: None,
            sending: Vec::new(),
            refused: Vec::new(),
            next_transfer: 0,
            restored: None,
            bytes,
            made: 0,
            installed: 0,
            arriving: None,
            no_space_at: None,
            answer: None,
            disk_share,
            replay_records: 0,
        }
    }

    /// The size of a log of ordinary writes whose replay takes as long as that of ours. A few bytes
    /// of log can stand for seconds of work.
    pub(crate) fn replay_bytes(&self) -> u64 {
        const BYTES_PER_RECORD: u64 = 8;
        self.replay_records * BYTES_PER_RECORD
    }

    /// True when this node recently had no space for the leader's snapshot. The leader keeps
    /// retrying.
    pub(crate) fn lacks_space(&self, now: Mono) -> bool {
        self.no_space_at.is_some_and(|at| now.since(at) < 2 * RETRY)
    }

    /// Leadership is lost: the next leader sends its own.
    pub(crate) fn stop_sending(&mut self) {
        self.sending.clear();
        self.refused.clear();
    }
}
